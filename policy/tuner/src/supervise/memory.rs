//! What trials have shown of a guest under one kind of load, for when that load returns.
//!
//! A change that has proved itself is made again at once, and a trial that was cut short, as by a job's next stage, goes on where it stopped.
//! Lessons only rank recipes. This holds measurements, so it ends with the guest's process and with the daemon.

use super::Key;
use super::gains::Outcomes;
use super::work::Compared;
use crate::decision::{Decision, DecisionId, Step};
use crate::host::{Guest, Host};
use crate::knob::KnobValue;
use crate::knob::cpu::{SHARES, is_turn_limit};
use crate::spin::Coupling;
use std::collections::{BTreeMap, BTreeSet};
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
    /// The guests that it affects, and what they are guarded by: their tail, a latency target, and their time together.
    guarded: BTreeMap<GuestId, (bool, Option<f64>, bool)>,
}

impl Setting {
    /// This decision under the present load.
    pub(super) fn of(host: &Host, decision: &Decision, affects: &BTreeSet<GuestId>) -> Self {
        let guards = |guest: &Guest| {
            let spins = matches!(guest.coupling(), Coupling::Spinning(_));
            (guest.id, (guest.finding.features.has_tail, guest.latency_target_ms(), spins))
        };
        let value = |step: &Step| (step.key(), (!is_turn_limit(step.knob)).then(|| step.to.clone()));
        let shares = host.present().filter_map(|guest| {
            let held = guest.knobs.held(SHARES).filter(|held| held.set != held.original)?;
            Some(((guest.id, SHARES), Some(held.set.clone())))
        });
        Self {
            guarded: affects.iter().filter_map(|id| host.guests.get(id)).map(guards).collect(),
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

    /// Forgets what spoke for a decision that has failed, or that the admin has undone.
    pub(super) fn refute(&mut self, decision: &Decision) {
        self.0.remove(&(decision.guest, decision.recipe.clone()));
    }

    /// Forgets what concerns a guest whose process has ended.
    pub(super) fn forget(&mut self, guest: GuestId) {
        self.0.retain(|_, (setting, _)| setting.guest != guest && !setting.guarded.contains_key(&guest));
    }
}
