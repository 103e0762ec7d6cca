//! Feeds each guest's load to the habits and logs anomalies. Anomalies are only reported, never acted on.

use crate::decision::Effect;
use crate::host::{Guest, Host};
use crate::identify::habits::{Habits, Window};
use crate::rates::Rates;
use trimtab_base::units::{GuestId, MonoNs};

/// Consecutive anomalous windows needed for a report, since a single one may be a fluke.
const ANOMALY_WINDOWS: u32 = 2;
/// How often the habits are saved.
const SAVE_INTERVAL_MS: u64 = 600_000;

/// A guest that waits for less than this many CPUs counts as uncontended.
const UNCONTENDED_WAIT: f64 = 0.05;
/// The weight of the newest window in the uncontended disk throughput.
const UNCONTENDED_SMOOTHING: f64 = 0.3;

fn is_uncontended(guest: &Guest) -> bool {
    guest.finding.features.wait < UNCONTENDED_WAIT
}

/// The habits of the host's guests.
#[derive(Default)]
pub(crate) struct HabitTracker {
    pub(crate) habits: Habits,
    /// When they were last updated, and when they were last saved.
    pub(crate) at: (MonoNs, MonoNs),
}

impl HabitTracker {
    pub(crate) fn new(habits: Habits) -> Self {
        Self { habits, ..Self::default() }
    }

    /// Once per window, compares each active guest with its habit.
    pub(crate) fn update(&mut self, host: &mut Host, rates: &Rates) -> Vec<Effect> {
        let (now, mut effects) = (host.now, Vec::new());
        if now.ms_since(self.at.0) < host.config.identify.window_ms {
            return effects;
        }
        self.at.0 = now;
        let ids: Vec<GuestId> = host.present().map(|guest| guest.id).collect();
        let is_lone = host.present().filter(|guest| guest.finding.role.is_active()).count() == 1;
        for id in ids {
            let guests = &mut host.guests;
            let (Some(guest), Some(rates)) = (guests.get(&id), rates.guests.get(&id)) else {
                continue;
            };
            let (faults, swapped) = guest.memory_use.paging_rates();
            let window = Window::of(&guest.finding, rates, faults, swapped);
            if let Some(evicted) = window.and_then(|window| self.habits.evicted_by(&window.shape)) {
                for guest in guests.values_mut() {
                    guest.uncontended_bps.remove(&evicted);
                    guest.usual_pace.remove(&evicted);
                }
            }
            let Some(guest) = guests.get_mut(&id) else { continue };
            let anomaly = window.and_then(|window| self.habits.update(&window));
            guest.current_habit.update(window.and_then(|window| self.habits.nearest(&window.shape)), now);
            let rate = guest.finding.features.disk_bps.filter(|bps| *bps > 0.0);
            if let (Some(habit), Some(bps), true) =
                (guest.current_habit.habit, rate, is_lone || is_uncontended(guest))
            {
                // Use a moving average rather than the maximum, because disks can get slower.
                let known = guest.uncontended_bps.entry(habit).or_insert(bps);
                *known += UNCONTENDED_SMOOTHING * (bps - *known);
            }
            if let Some((habit, pace)) = guest.current_habit.habit.zip(guest.finding.features.pace()) {
                guest.usual_pace.entry(habit).or_default().update(pace);
            }
            let Some(anomaly) = anomaly else {
                guest.anomaly = (0, None);
                continue;
            };
            guest.anomaly = (guest.anomaly.0.saturating_add(1), Some(anomaly));
            if guest.anomaly.0 == ANOMALY_WINDOWS {
                let text = format!("{} {anomaly}", guest.name);
                effects.push(Effect::Note { guest: Some(id), text });
            }
        }
        if now.ms_since(self.at.1) >= SAVE_INTERVAL_MS {
            self.at.1 = now;
            effects.push(Effect::Remember(self.habits.clone()));
        }
        effects
    }
}

/// The guest's current anomaly, worded to follow its name.
pub(crate) fn anomaly(guest: &Guest) -> Option<String> {
    let (row, anomaly) = guest.anomaly;
    anomaly.filter(|_| row >= ANOMALY_WINDOWS).map(|anomaly| anomaly.to_string())
}
