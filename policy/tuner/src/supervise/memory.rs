//! What trials have shown of a guest under one kind of load, for when that load returns.
//!
//! A change that has proved itself is made again at once, and a trial that was cut short, as by a job's next stage, goes on where it stopped.
//! Lessons only rank recipes. This holds measurements, so it ends with the guest's process and with the daemon.

use super::Key;
use super::gains::Outcomes;
use super::work::Compared;
use crate::decision::{Decision, DecisionId, Step};
use crate::host::Host;
use crate::knob::KnobValue;
use crate::knob::cpu::{SHARES, is_turn_limit};
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

/// A change, and the load that it was measured under.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Setting {
    guest: GuestId,
    recipe: String,
    profile: String,
    /// The program that the guest ran.
    program: u32,
    /// Its values and all shares that are held beside it, whatever the order in which they came. The length of turns follows the load.
    values: BTreeMap<Key, Option<KnobValue>>,
}

impl Setting {
    /// This decision under the present load.
    pub(super) fn of(host: &Host, decision: &Decision) -> Self {
        let value = |step: &Step| (step.key(), (!is_turn_limit(step.knob)).then(|| step.to.clone()));
        let shares = host.present().filter_map(|guest| {
            let held = guest.knobs.held(SHARES).filter(|held| held.set != held.original)?;
            Some(((guest.id, SHARES), Some(held.set.clone())))
        });
        Self {
            guest: decision.guest,
            recipe: decision.recipe.clone(),
            profile: decision.profile.clone(),
            program: host.guests.get(&decision.guest).map_or(0, |guest| guest.spin.program),
            values: shares.chain(decision.changes.iter().map(value)).collect(),
        }
    }
}

/// What a trial has left.
pub(super) enum Shown {
    /// The decision was kept, with these tallies.
    Proven(DecisionId, Outcomes),
    /// Its pairs so far, and the looks at them.
    Unfinished(Vec<Compared>, u64),
}

/// The latest of that for each guest and recipe.
#[derive(Default)]
pub(super) struct Memory(BTreeMap<(GuestId, String), (Setting, Shown)>);

impl Memory {
    pub(super) fn note(&mut self, setting: Setting, shown: Shown) {
        self.0.insert((setting.guest, setting.recipe.clone()), (setting, shown));
    }

    /// Takes out what is known of this setting.
    pub(super) fn take(&mut self, setting: &Setting) -> Option<Shown> {
        self.0.extract_if(.., |_, (known, _)| known == setting).next().map(|(_, (_, shown))| shown)
    }

    /// Forgets what concerns a guest whose process has ended.
    pub(super) fn forget(&mut self, guest: GuestId) {
        self.0.retain(|_, (it, _)| it.guest != guest && it.values.keys().all(|(id, _)| *id != guest));
    }
}
