//! The knobs of one guest: their values, and the state of those that Trimtab holds.
//!
//! ```text
//!          set_for_trial, set_for_rule, fit             next              done
//!   free ---------------------------------> has a goal ----> in flight --------> held (commit keeps it)
//!     ^                                         ^                |                 |
//!     |                                         +--- put_back ---|-----------------+
//!     +-------------------- done, at its original ---------------+
//! ```
//!
//! Probation *lifts* a held knob to its original for a moment, and then *resumes* it. Any other request ends the lift.
//!
//! A knob is *held* from its first change until it is restored, the guest's process ends, or the admin changes it. The
//! last case is an *override*: that family of the guest is left alone until `restore`.
//!
//! Held knobs are recorded in the guest's metadata before each change. The record is valid whenever the daemon dies,
//! because a knob always has either its `set` or its `restore_to` value.

use crate::decision::{Outcome, Step};
use crate::holdings::{HeldKnob, Holdings, Override};
use crate::knob::{FamilyName, Knob, KnobValue};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use trimtab_base::units::UnixMs;

/// Whether two values of a knob mean the same on this host.
pub type Equivalent<'a> = &'a dyn Fn(Knob, &KnobValue, &KnobValue) -> bool;

/// A knob change that Trimtab did not make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignChange {
    /// The knob that changed.
    pub knob: Knob,
    /// Its previous value.
    pub expected: KnobValue,
    /// Its new value.
    pub found: KnobValue,
    /// Whether Trimtab held it.
    pub was_held: bool,
}

/// The reason recorded for the override.
impl fmt::Display for ForeignChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { knob, expected, found, was_held } = self;
        let was = if *was_held { "Trimtab had set" } else { "it was" };
        write!(f, "{knob} was set to {found} by somebody else ({was} {expected})")
    }
}

/// The state of one knob that Trimtab holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Held {
    /// The part that is saved in the guest's metadata.
    record: HeldKnob,
    /// The value still to be written; `None` once the knob has it.
    goal: Option<KnobValue>,
    /// The other value that the knob may have after a write that got no answer.
    unconfirmed: Option<KnobValue>,
    /// A write is in progress.
    in_flight: bool,
    /// The goal follows the load: once reached it stays, without a trial.
    fitted: bool,
    /// The value to come back to, while the knob is lifted.
    #[serde(default)]
    lifted: Option<KnobValue>,
}

impl Held {
    fn new(record: HeldKnob) -> Self {
        Self {
            goal: record.restore_to.clone(),
            record,
            unconfirmed: None,
            in_flight: false,
            fitted: false,
            lifted: None,
        }
    }

    fn restores_to(&self, value: &KnobValue) -> bool {
        self.record.restore_to.as_ref() == Some(value)
    }

    /// Clears the goal if the knob is known to have reached it. Returns whether the knob is still held.
    fn settle(&mut self) -> bool {
        if self.in_flight || self.unconfirmed.is_some() || self.goal.as_ref() != Some(&self.record.set) {
            return true;
        }
        self.goal = None;
        if self.lifted.is_some() {
            return true;
        }
        let is_final = std::mem::take(&mut self.fitted) || self.restores_to(&self.record.set);
        !is_final || self.commit()
    }

    /// Makes the current value permanent. Returns whether the knob is still held.
    fn commit(&mut self) -> bool {
        self.record.restore_to = None;
        self.record.set != self.record.original
    }
}

/// The knobs of one guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Knobs {
    /// The value of every knob as last read or set; empty before the first reading.
    pub values: BTreeMap<Knob, KnobValue>,
    /// The families that the admin has taken over.
    pub overrides: BTreeMap<FamilyName, Override>,
    held: BTreeMap<Knob, Held>,
    /// The record in the guest's metadata. Nothing is changed until it has been read.
    saved: Option<Holdings>,
}

impl Knobs {
    /// Knobs with these values, none of them held.
    pub fn untouched(values: BTreeMap<Knob, KnobValue>) -> Self {
        Self { values, saved: Some(Holdings::default()), ..Self::default() }
    }

    /// Whether the guest's knobs and its metadata record have been read.
    pub fn is_known(&self) -> bool {
        self.saved.is_some()
    }

    /// The current value of a numeric knob.
    pub fn number(&self, knob: Knob) -> Option<i64> {
        self.values.get(&knob)?.number()
    }

    /// The record of a knob, if Trimtab holds it.
    pub fn held(&self, knob: Knob) -> Option<&HeldKnob> {
        self.held.get(&knob).map(|held| &held.record)
    }

    /// Every held knob with its record.
    pub fn all_held(&self) -> impl Iterator<Item = (&Knob, &HeldKnob)> {
        self.held.iter().map(|(knob, held)| (knob, &held.record))
    }

    /// Whether Trimtab holds any knob.
    pub fn holds_any(&self) -> bool {
        !self.held.is_empty()
    }

    /// The value of a knob before Trimtab changed it; the current value if it is not held.
    pub fn original(&self, knob: Knob) -> Option<&KnobValue> {
        self.held(knob).map(|held| &held.original).or_else(|| self.values.get(&knob))
    }

    /// Whether the admin's own limit is already at or below `max`. A rule never loosens such a limit.
    pub fn is_limited_to(&self, knob: Knob, max: i64) -> bool {
        self.original(knob).and_then(KnobValue::number).is_some_and(|limit| limit > 0 && limit <= max)
    }

    /// The value still to be written to a knob.
    ///
    /// A held knob may be missing from the guest, because its vCPU was unplugged or only a newer Trimtab knows it. Its
    /// goal is then suspended until it reappears, so that it blocks nothing else.
    pub fn goal(&self, knob: Knob) -> Option<&KnobValue> {
        self.held.get(&knob)?.goal.as_ref().filter(|_| self.values.contains_key(&knob))
    }

    /// The knobs that are being restored, with their target values.
    pub fn going_back(&self) -> impl Iterator<Item = (Knob, &KnobValue)> {
        self.held
            .iter()
            .filter_map(|(&knob, held)| Some((knob, self.goal(knob).filter(|goal| held.restores_to(goal))?)))
    }

    /// Takes over the record left by an earlier daemon, on this host or another. Returns the knobs that someone else has
    /// changed since, which are no longer held.
    pub fn adopt(
        &mut self,
        saved: &Holdings,
        values: &BTreeMap<Knob, KnobValue>,
        same: Equivalent<'_>,
    ) -> Vec<ForeignChange> {
        let mut changes = Vec::new();
        (self.saved, self.values) = (Some(saved.clone()), values.clone());
        self.overrides.clone_from(&saved.overrides);
        for (&knob, record) in &saved.knobs {
            let mut record = record.clone();
            if let Some(value) = values.get(&knob) {
                if !same(knob, &record.set, value) {
                    if let Some(restored) = record.restore_to.take_if(|to| same(knob, to, value)) {
                        record.set = restored;
                    } else {
                        if !same(knob, &record.original, value) {
                            changes.push(ForeignChange {
                                knob,
                                expected: record.set,
                                found: value.clone(),
                                was_held: true,
                            });
                        }
                        continue;
                    }
                }
                if record.set == record.original {
                    continue;
                }
                self.values.insert(knob, record.set.clone());
            }
            self.held.insert(knob, Held::new(record));
        }
        changes
    }

    /// Stores freshly read values and returns the knobs that someone else has changed.
    pub fn read_back(
        &mut self,
        values: &BTreeMap<Knob, KnobValue>,
        same: Equivalent<'_>,
    ) -> Vec<ForeignChange> {
        let mut changes = Vec::new();
        for (&knob, value) in values {
            let previous = self.values.insert(knob, value.clone());
            let change =
                |expected, was_held| ForeignChange { knob, expected, found: value.clone(), was_held };
            let Some(held) = self.held.get_mut(&knob) else {
                changes.extend(previous.filter(|old| !same(knob, old, value)).map(|old| change(old, false)));
                continue;
            };
            let unconfirmed = held.unconfirmed.take();
            if !same(knob, &held.record.set, value) {
                let Some(confirmed) = unconfirmed.filter(|other| same(knob, other, value)) else {
                    changes.push(change(held.record.set.clone(), true));
                    self.held.remove(&knob);
                    continue;
                };
                held.record.set = confirmed;
            }
            // Keep the value as we wrote it rather than its equivalent, so that the next step starts from it.
            self.values.insert(knob, held.record.set.clone());
        }
        self.values.retain(|knob, _| values.contains_key(knob));
        self.held.retain(|_, held| held.settle());
        changes
    }

    /// Stops holding knobs that the guest no longer has, if `may_forget` allows it.
    pub fn forget_missing(&mut self, may_forget: impl Fn(Knob) -> bool) {
        self.held.retain(|&knob, _| self.values.contains_key(&knob) || !may_forget(knob));
    }

    /// Holds a knob and sets its goal. If it was not held, `restore_to` becomes its original value.
    fn set_goal(&mut self, knob: Knob, goal: &KnobValue, restore_to: KnobValue) -> &mut Held {
        let new = HeldKnob { original: restore_to.clone(), set: restore_to.clone(), restore_to: None };
        let held = self.held.entry(knob).or_insert(Held::new(new));
        (held.goal, held.record.restore_to, held.lifted) = (Some(goal.clone()), Some(restore_to), None);
        held
    }

    /// Requests a value for a trial: unless committed, the knob returns to its current value. Returns `false` if the
    /// guest has no such knob.
    pub fn set_for_trial(&mut self, knob: Knob, to: &KnobValue) -> bool {
        let Some(current) = self.values.get(&knob).cloned() else { return false };
        self.set_goal(knob, to, current).fitted = false;
        true
    }

    /// Requests a value that is committed as soon as it has been written.
    pub fn fit(&mut self, knob: Knob, to: &KnobValue) {
        if let Some(current) = self.values.get(&knob).cloned() {
            self.set_goal(knob, to, current).fitted = true;
        }
    }

    /// Requests a value for an admin's rule. It is never committed, so the next daemon restores the original unless the
    /// rule still applies. Returns `false` if nothing changes or the guest has no such knob.
    pub fn set_for_rule(&mut self, knob: Knob, to: &KnobValue) -> bool {
        let Some(original) = self.original(knob).filter(|_| self.values.contains_key(&knob)).cloned() else {
            return false;
        };
        let unchanged = self.held.get(&knob).map_or(original == *to, |held| {
            held.goal.as_ref().unwrap_or(&held.record.set) == to && held.restores_to(&original)
        });
        if !unchanged {
            self.set_goal(knob, to, original).fitted = false;
            self.settle(knob);
        }
        !unchanged
    }

    /// Whether all these steps were requested by [`Self::fit`].
    pub fn is_fitted(&self, steps: &[Step]) -> bool {
        !steps.is_empty()
            && steps.iter().all(|step| self.held.get(&step.knob).is_some_and(|held| held.fitted))
    }

    /// Requests an earlier value for a held knob. Returns its current value, or `None` if it is not held.
    pub fn put_back(&mut self, knob: Knob, to: &KnobValue) -> Option<KnobValue> {
        let from = self.held(knob)?.set.clone();
        self.set_goal(knob, to, to.clone()).fitted = false;
        self.settle(knob);
        Some(from)
    }

    /// Requests the original of a knob that a kept decision holds, until [`Self::resume`]. A daemon that dies meanwhile leaves it there.
    pub fn lift(&mut self, knob: Knob) {
        if let Some(HeldKnob { original, set, restore_to: None }) = self.held(knob).cloned() {
            self.set_goal(knob, &original, original.clone()).lifted = Some(set);
        }
    }

    /// Whether the knob is lifted.
    pub fn is_lifted(&self, knob: Knob) -> bool {
        self.held.get(&knob).is_some_and(|held| held.lifted.is_some())
    }

    /// Requests the value that a lifted knob had.
    pub fn resume(&mut self, knob: Knob) {
        if let Some(to) = self.held.get(&knob).and_then(|held| held.lifted.clone()) {
            self.fit(knob, &to);
            self.settle(knob);
        }
    }

    /// The value that a held knob will have once any trial is undone and any lift is over.
    pub fn lasting(&self, knob: Knob) -> Option<&KnobValue> {
        let Held { record, goal, fitted, lifted, .. } = self.held.get(&knob)?;
        let coming = lifted.as_ref().or(goal.as_ref().filter(|_| *fitted));
        coming.or(record.restore_to.as_ref()).or(Some(&record.set))
    }

    /// Makes a trial's value permanent.
    pub fn commit(&mut self, knob: Knob) {
        if self.held.get_mut(&knob).is_some_and(|held| held.goal.is_none() && !held.commit()) {
            self.held.remove(&knob);
        }
    }

    /// Records that the admin has taken over a family.
    pub fn take_over(&mut self, family: FamilyName, why: String, time: UnixMs) {
        self.overrides.entry(family).or_insert(Override { why, time });
    }

    /// Whether a knob or the guest's metadata has to be written.
    pub fn has_work(&self) -> bool {
        let is_stale =
            |saved: &Holdings| saved.overrides != self.overrides || self.all_held().ne(&saved.knobs);
        self.held.keys().any(|&knob| self.goal(knob).is_some()) || self.saved.as_ref().is_some_and(is_stale)
    }

    /// Starts the pending writes. Returns the record to save first, unless it is saved already, and the steps as (knob,
    /// from, to). `reachable` maps a goal to the nearest value that can be set now.
    pub fn next(
        &mut self,
        reachable: impl Fn(&KnobValue) -> KnobValue,
    ) -> (Option<Holdings>, Vec<(Knob, KnobValue, KnobValue)>) {
        self.held.retain(|_, held| {
            if let Some(goal) = held.goal.take() {
                held.goal = Some(reachable(&goal));
                if held.restores_to(&goal) {
                    held.record.restore_to.clone_from(&held.goal);
                }
            }
            held.settle()
        });
        let (mut steps, mut knobs) = (Vec::new(), BTreeMap::new());
        for (&knob, held) in &mut self.held {
            let record = knobs.entry(knob).or_insert(held.record.clone());
            let goal = held.goal.as_ref().filter(|_| self.values.contains_key(&knob));
            held.in_flight = goal.is_some();
            let Some(goal) = goal else { continue };
            // The actuator refuses a step unless the knob is at `from` or `to`.
            let from = held.unconfirmed.as_ref().filter(|_| record.set == *goal).unwrap_or(&record.set);
            steps.push((knob, from.clone(), goal.clone()));
            // The record must name both values that the knob can have during the write.
            if !held.restores_to(goal) {
                record.set = goal.clone();
            }
        }
        let unread = self.saved.as_ref().map(|saved| saved.unread.clone()).unwrap_or_default();
        let record = Holdings { knobs, overrides: self.overrides.clone(), unread };
        (Some(record).filter(|record| self.saved.as_ref() != Some(record)), steps)
    }

    /// Notes that the guest's metadata now contains `record`.
    pub fn saved(&mut self, record: &Holdings) {
        self.saved = Some(record.clone());
    }

    /// Records the outcome of a write.
    pub fn done(&mut self, knob: Knob, to: &KnobValue, outcome: &Outcome) {
        let Some(held) = self.held.get_mut(&knob) else { return };
        held.in_flight = false;
        match outcome {
            Outcome::Done | Outcome::AlreadySo => {
                (held.record.set, held.unconfirmed) = (to.clone(), None);
                self.values.insert(knob, to.clone());
            }
            Outcome::Refused(_) => {}
            Outcome::Unknown(_) if held.restores_to(to) => held.unconfirmed = Some(to.clone()),
            Outcome::Unknown(_) => {
                held.unconfirmed = Some(std::mem::replace(&mut held.record.set, to.clone()));
            }
        }
        self.settle(knob);
    }

    fn settle(&mut self, knob: Knob) {
        if self.held.get_mut(&knob).is_some_and(|held| !held.settle()) {
            self.held.remove(&knob);
        }
    }
}
