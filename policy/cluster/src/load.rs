//! Sliding-window averages of the guests' CPU demand.

use std::collections::{BTreeMap, VecDeque};
use trimtab_base::units::{GuestId, MonoNs};

/// A reading of a guest's cumulative run and wait times.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Reading {
    at: MonoNs,
    run_s: f64,
    wait_s: f64,
}

/// One guest's averages, in cores.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Mean {
    /// Run plus wait time, averaged over the observed part of the window.
    pub wanted: f64,
    /// The part of `wanted` spent waiting.
    pub waiting: f64,
    /// Share of the window for which the guest has been observed; used to discount new guests.
    pub share: f64,
}

impl Mean {
    /// Scales the averages by `share`, as if the guest had been idle before it was observed.
    pub fn discounted(self) -> Self {
        Self { wanted: self.wanted * self.share, waiting: self.waiting * self.share, share: 1.0 }
    }
}

/// Recent readings for every guest of a host.
#[derive(Debug)]
pub struct Load {
    window_s: f64,
    guests: BTreeMap<GuestId, VecDeque<Reading>>,
}

impl Load {
    /// Creates an empty tracker with this window length.
    pub fn new(window_s: f64) -> Self {
        Self { window_s, guests: BTreeMap::new() }
    }

    /// Records a guest's cumulative run and wait times. A decrease means that the guest was restarted, and clears its history.
    pub fn add(&mut self, now: MonoNs, guest: GuestId, run_s: f64, wait_s: f64) {
        let readings = self.guests.entry(guest).or_default();
        if readings.back().is_some_and(|last| run_s < last.run_s || wait_s < last.wait_s) {
            readings.clear();
        }
        readings.push_back(Reading { at: now, run_s, wait_s });
        while readings.get(1).is_some_and(|second| now.secs_since(second.at) >= self.window_s) {
            readings.pop_front();
        }
    }

    /// Backfills the window of a migrated guest with its demand on the source, so that it is not treated as new.
    pub fn arrived(&mut self, now: MonoNs, guest: GuestId, cores: f64, run_s: f64, wait_s: f64) {
        let before = MonoNs(now.0.saturating_sub((self.window_s * 1e9) as u64));
        let run_then = run_s - cores * now.secs_since(before);
        self.guests.insert(guest, VecDeque::from([Reading { at: before, run_s: run_then, wait_s }]));
        self.add(now, guest, run_s, wait_s);
    }

    /// Drops the history of guests for which the predicate is false.
    pub fn retain(&mut self, present: impl Fn(&GuestId) -> bool) {
        self.guests.retain(|guest, _| present(guest));
    }

    /// A guest's averages; `None` until there are two readings.
    pub fn mean(&self, guest: &GuestId) -> Option<Mean> {
        self.mean_over(guest, self.window_s)
    }

    /// A guest's averages over the later half of the window.
    pub fn recent(&self, guest: &GuestId) -> Option<Mean> {
        self.mean_over(guest, self.window_s / 2.0)
    }

    fn mean_over(&self, guest: &GuestId, span_s: f64) -> Option<Mean> {
        let readings = self.guests.get(guest)?;
        let last = readings.back()?;
        let older = readings.partition_point(|reading| last.at.secs_since(reading.at) >= span_s);
        let first = readings.get(older.saturating_sub(1))?;
        let seconds = last.at.secs_since(first.at);
        if seconds <= 0.0 {
            return None;
        }
        let waiting = (last.wait_s - first.wait_s) / seconds;
        let wanted = (last.run_s - first.run_s) / seconds + waiting;
        Some(Mean { wanted, waiting, share: (seconds / span_s).min(1.0) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUEST: GuestId = GuestId([1; 16]);

    fn at(s: u64) -> MonoNs {
        MonoNs(s * 1_000_000_000)
    }

    #[test]
    fn the_window_slides() {
        let mut load = Load::new(60.0);
        assert_eq!(load.mean(&GUEST), None);
        for s in (0..=120u64).step_by(10) {
            // Idle for a minute, then two cores, a quarter of the time waiting.
            let busy = s.saturating_sub(60) as f64;
            load.add(at(s), GUEST, busy * 1.5, busy * 0.5);
            let mean = load.mean(&GUEST).unwrap_or_default();
            assert_eq!(mean.wanted, busy * 2.0 / s.clamp(1, 60) as f64, "{s}");
            assert_eq!(mean.share, (s as f64 / 60.0).min(1.0));
        }
        assert_eq!(load.mean(&GUEST).unwrap().waiting, 0.5);
        load.retain(|_| false);
        assert_eq!(load.mean(&GUEST), None);
    }

    #[test]
    fn a_guest_brings_its_mean_along_and_a_restart_ends_it() {
        let mut load = Load::new(60.0);
        load.arrived(at(100), GUEST, 3.0, 0.0, 0.0);
        let mean = load.mean(&GUEST).unwrap();
        assert!((mean.wanted - 3.0).abs() < 1e-9 && mean.share == 1.0, "{mean:?}");
        load.add(at(110), GUEST, 10.0, 0.0);
        assert!((load.mean(&GUEST).unwrap().wanted - 190.0 / 70.0).abs() < 1e-9);
        load.add(at(120), GUEST, 1.0, 0.0);
        assert_eq!(load.mean(&GUEST), None);
    }
}
