//! The knobs of one guest: their values, those that Trimtab holds, and the writes that are due.
//!
//! A knob is *held* from the first wish for it until it has its original again, the guest's process ends, or the admin changes it. The last
//! case is an *override*: that family of the guest is left alone until `restore`. Until the guest's values and its record have been read,
//! it is unknown, and nothing is written.

use super::held::Held;
use super::wanted::{Owner, Target};
use super::{Reading, Report, coupling};
use crate::decision::{Batch, Outcome, Step};
use crate::holdings::{HeldKnob, Holdings, Override};
use crate::knob::cpu::{PERIOD, QUOTA, SHARES};
use crate::knob::{FamilyName, Knob, KnobValue, is_context};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};

/// The first and the longest back-off after a failed write.
const RETRY_MS: (u64, u64) = (1_000, 300_000);

/// Whether two values of a knob mean the same on this host.
pub type Equivalent<'a> = &'a dyn Fn(Knob, &KnobValue, &KnobValue) -> bool;

/// A change that Trimtab did not make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignChange {
    /// The knob that is the admin's now.
    pub knob: Knob,
    /// The setting that changed: that knob, or one that it depends on.
    pub setting: Knob,
    /// Its previous value.
    pub expected: KnobValue,
    /// Its new value.
    pub found: KnobValue,
    /// Whether Trimtab had set the previous value.
    pub was_held: bool,
}

/// The reason recorded for the override.
impl fmt::Display for ForeignChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { setting, expected, found, was_held, .. } = self;
        let was = if *was_held { "Trimtab had set" } else { "it was" };
        write!(f, "{setting} was set to {found} by somebody else ({was} {expected})")
    }
}

/// Which writes a guest can take now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// None: it is missing, does not answer, or has a libvirt job.
    #[default]
    None,
    /// Only those that take something back: it does not run.
    BackOnly,
    /// All.
    Full,
}

/// A guest's place in the queue. Those that give values back go first, the newest value first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Back(Reverse<u64>),
    Forward(u64),
    RecordOnly,
}

/// The state of a guest's writes, which a recording leaves out.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Writing {
    access: Access,
    is_in_flight: bool,
    /// Whether the guest's metadata may lack the record that was saved last.
    is_record_in_doubt: bool,
    /// Whether the record differs from the one in the metadata.
    is_record_due: bool,
    /// How many batches in a row have failed, and when the next may start.
    backoff: Option<(u32, MonoNs)>,
}

/// The knobs of one guest. Only the reconciler can change those that are held.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Knobs {
    /// The value of every knob as last read or set; empty before the first reading.
    pub values: BTreeMap<Knob, KnobValue>,
    overrides: BTreeMap<FamilyName, Override>,
    held: BTreeMap<Knob, Held>,
    /// The record in the guest's metadata; `None` until it has been read.
    saved: Option<Holdings>,
    #[serde(skip)]
    writing: Writing,
}

impl Knobs {
    /// Knobs with these values, none of them held.
    pub fn untouched(values: BTreeMap<Knob, KnobValue>) -> Self {
        Self { values, saved: Some(Holdings::default()), ..Self::default() }
    }

    /// Knobs with these values, of which some daemon holds those in the record.
    pub fn recorded(values: &BTreeMap<Knob, KnobValue>, record: &Holdings) -> Self {
        let mut knobs = Self::default();
        let same = &|_, one: &KnobValue, other: &KnobValue| one == other;
        knobs.adopt(record, Reading { values, record: None, same, is_of_device: &|_| false });
        knobs
    }

    /// Whether the guest's knobs and its record have been read.
    pub fn is_known(&self) -> bool {
        self.saved.is_some()
    }

    /// The current value of a numeric knob.
    pub fn number(&self, knob: Knob) -> Option<i64> {
        self.values.get(&knob)?.number()
    }

    /// The families that the admin has taken over.
    pub fn overrides(&self) -> &BTreeMap<FamilyName, Override> {
        &self.overrides
    }

    /// The record of a knob, if Trimtab holds it. A decision may hold a knob at its original.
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

    /// Who wants the knob's value; `None` if nobody or a rule does.
    pub fn owner(&self, knob: Knob) -> Option<Owner> {
        self.held.get(&knob)?.owner
    }

    /// Whether a controller of this family wants the knob's value.
    pub fn is_owned_by(&self, knob: Knob, family: FamilyName) -> bool {
        self.owner(knob).is_some_and(|owner| owner.family == family)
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
    /// A held knob may be missing from the guest, because its vCPU was unplugged or only a newer Trimtab knows it. Its goal is then
    /// suspended until it reappears, so that it blocks nothing else.
    pub fn goal(&self, knob: Knob) -> Option<&KnobValue> {
        self.held.get(&knob)?.goal.as_ref().filter(|_| self.values.contains_key(&knob))
    }

    /// The knobs that are being restored, with their target values.
    pub fn going_back(&self) -> impl Iterator<Item = (Knob, &KnobValue)> {
        let back = self.held.iter().filter(|(_, held)| held.is_back);
        back.filter_map(|(&knob, _)| Some((knob, self.goal(knob)?)))
    }

    /// The record that the guest's metadata should have now.
    pub fn record(&self) -> Holdings {
        self.record_during(&[])
    }

    /// Whether the guest has been read, and has all that is wanted.
    pub fn is_settled(&self) -> bool {
        self.is_known() && !self.writing.is_in_flight && !self.has_work()
    }

    /// Whether a batch is under way, or could start now.
    pub fn is_writing(&self, now: MonoNs) -> bool {
        self.writing.is_in_flight || self.is_ready(now)
    }

    /// Whether a write to the knob is under way, or awaits its first attempt.
    pub fn is_pending(&self, knob: Knob) -> bool {
        let is_untried = |held: &Held| self.writing.backoff.is_none() && self.is_due(knob, held);
        self.held.get(&knob).is_some_and(|held| held.is_in_flight || is_untried(held))
    }

    /// Whether the last attempt to write the knob was the first in a row to fail.
    pub(crate) fn has_just_failed(&self, knob: Knob) -> bool {
        self.goal(knob).is_some() && self.writing.backoff.is_some_and(|(failures, _)| failures == 1)
    }

    /// Says which writes the guest can take.
    pub fn set_access(&mut self, access: Access) {
        self.writing.access = access;
    }

    /// Ends the back-off after a failed write.
    pub fn retry_now(&mut self) {
        self.writing.backoff = None;
    }
}

/// What the reconciler does.
impl Knobs {
    /// Takes over the record left by an earlier daemon. Returns the knobs that someone else has changed since.
    pub(super) fn adopt(&mut self, record: &Holdings, reading: Reading<'_>) -> Vec<ForeignChange> {
        (self.saved, self.overrides) = (Some(record.clone()), record.overrides.clone());
        for (&knob, entry) in &record.knobs {
            let is_at = |value: &KnobValue| {
                reading.values.get(&knob).is_some_and(|found| (reading.same)(knob, value, found))
            };
            let held = Held::adopt(entry, is_at);
            // One that is missing or has another value is left to `read`.
            let held =
                held.or_else(|| Held::adopt(entry, |value| *value == entry.set && !is_at(&entry.original)));
            self.held.extend(held.map(|held| (knob, held)));
        }
        coupling::end_with_quota(record, &mut self.held);
        self.read(Reading { record: None, ..reading })
    }

    /// Stores freshly read values, and returns the knobs that someone else has changed.
    pub(super) fn read(&mut self, reading: Reading<'_>) -> Vec<ForeignChange> {
        let before = std::mem::replace(&mut self.values, reading.values.clone());
        let (mut changes, holds_quota) = (Vec::new(), self.held.contains_key(&QUOTA));
        for (&knob, found) in reading.values {
            let is_found = |value: &KnobValue| (reading.same)(knob, value, found);
            let change = |expected: &KnobValue, was_held| {
                let matters = !is_context(knob) || (knob == PERIOD && holds_quota);
                let is_foreign = matters && !coupling::is_swapped(knob, &before, reading.values);
                let (expected, found) = (expected.clone(), found.clone());
                is_foreign.then_some(ForeignChange { knob, setting: knob, expected, found, was_held })
            };
            let Some(held) = self.held.get_mut(&knob) else {
                changes.extend(
                    before.get(&knob).filter(|old| !is_found(old)).and_then(|old| change(old, false)),
                );
                continue;
            };
            let has_lapsed = coupling::is_lease(knob) && *found == held.record.original;
            if has_lapsed || coupling::is_rescaled(knob, &held.record.set, found, &before, reading.values) {
                held.record.set = found.clone();
            }
            if !held.read(is_found) {
                changes.extend(change(&held.record.set, true));
                self.held.remove(&knob);
            } else if let Some((setting, found)) =
                coupling::added_burst(knob, &held.record.original, reading.values)
            {
                let expected = held.record.original.clone();
                changes.push(ForeignChange { knob, setting, expected, found, was_held: false });
                self.held.remove(&knob);
            } else {
                // The next step starts from the value as it was written, rather than from its equivalent.
                self.values.insert(knob, held.record.set.clone());
            }
        }
        self.held.retain(|knob, _| {
            reading.values.contains_key(knob) || !((reading.is_of_device)(*knob) || coupling::is_lease(*knob))
        });
        if let Some((found, saved)) = reading.record.zip(self.saved.as_ref()) {
            self.writing.is_record_in_doubt |= saved.knobs.keys().any(|knob| !found.knobs.contains_key(knob))
                || saved.overrides.keys().any(|family| !found.overrides.contains_key(family));
        }
        self.update_record();
        changes
    }

    pub(super) fn record_override(&mut self, family: FamilyName, why: String, time: UnixMs) {
        self.overrides.entry(family).or_insert(Override { why, time });
        self.update_record();
    }

    pub(super) fn clear_overrides(&mut self) -> usize {
        let count = std::mem::take(&mut self.overrides).len();
        self.update_record();
        count
    }

    /// Gives each knob its target, and the others their originals. `reachable` maps a value to the nearest that can be set now. Returns
    /// the guest's place in the queue if anything has changed.
    pub(super) fn want(
        &mut self,
        targets: &BTreeMap<Knob, Target>,
        reachable: impl Fn(&KnobValue) -> KnobValue,
    ) -> Option<Order> {
        for (knob, target) in targets {
            let is_claimed = |now: &&KnobValue| target.owner.is_some() || target.value.as_ref() != Some(*now);
            if let Some(now) = self.values.get(knob).filter(is_claimed) {
                self.held.entry(*knob).or_insert_with(|| Held::untouched(now.clone()));
            }
        }
        let (lacks_quota, nobody) =
            (coupling::lacks_quota(targets, &self.held, &self.values), Target::default());
        let (mut back, mut forward, mut is_changed) = (None, None, false);
        for (knob, held) in &mut self.held {
            let target = targets.get(knob).unwrap_or(&nobody);
            let wished = target.value.as_ref().filter(|_| !(lacks_quota && *knob == SHARES));
            let value = reachable(wished.unwrap_or(&held.record.original));
            let lasting = target.lasting.as_ref().map_or(&held.record.original, |(_, value)| value);
            let (is_new, rank) = (value != *held.target(), wished.map_or(0, |_| target.rank));
            if held.record.restore_to.as_ref() != Some(lasting) {
                (held.record.restore_to, is_changed) = (Some(lasting.clone()), true);
            }
            if is_new && rank >= held.rank.max(1) {
                forward = forward.max(Some(rank));
            } else if rank < held.rank || is_new {
                back = back.max(Some(held.rank));
            }
            // A value that follows the load is new all the time, and must not defeat the back-off.
            if rank != held.rank && !(held.is_fit && target.is_kept && rank > held.rank) {
                self.writing.backoff = None;
            }
            held.is_back = rank == 0 || rank < held.rank || (rank == held.rank && held.is_back);
            (held.rank, held.owner, held.is_fit) = (rank, target.owner, target.is_kept && !held.is_back);
            let had_goal = held.goal.is_some();
            held.aim_at(value);
            is_changed |= had_goal != held.goal.is_some();
        }
        self.held.retain(|_, held| held.is_needed());
        let order = back.map(|rank| Order::Back(Reverse(rank))).or(forward.map(Order::Forward));
        let order = order.or(is_changed.then_some(Order::RecordOnly))?;
        self.update_record();
        Some(order)
    }

    /// The record for the guest's metadata while the knobs that are `written` get their goals.
    fn record_during(&self, written: &[Knob]) -> Holdings {
        let entry = |(knob, held): (&Knob, &Held)| Some((*knob, held.entry(written.contains(knob))?));
        Holdings {
            knobs: self.held.iter().filter_map(entry).collect(),
            overrides: self.overrides.clone(),
            unread: self.saved.as_ref().map(|saved| saved.unread.clone()).unwrap_or_default(),
        }
    }

    fn update_record(&mut self) {
        let is_outdated = self.saved.as_ref().is_some_and(|saved| *saved != self.record());
        self.writing.is_record_due = is_outdated || self.writing.is_record_in_doubt;
    }

    fn is_due(&self, knob: Knob, held: &Held) -> bool {
        let access = self.writing.access;
        self.goal(knob).is_some() && (access == Access::Full || (access == Access::BackOnly && held.is_back))
    }

    /// The knobs that the next batch would write, in order.
    fn due(&self) -> Vec<Knob> {
        let mut due: Vec<Knob> = self
            .held
            .iter()
            .filter(|(knob, held)| self.is_due(**knob, held))
            .map(|(knob, _)| *knob)
            .collect();
        if let Some((later, first)) = coupling::order(&self.held).filter(|(later, _)| due.contains(later)) {
            due.retain(|knob| *knob != later);
            due.extend((due.contains(&first) || self.goal(first).is_none()).then_some(later));
        }
        due
    }

    /// Whether a knob or the record has to be written.
    pub(super) fn has_work(&self) -> bool {
        self.writing.is_record_due || self.held.keys().any(|knob| self.goal(*knob).is_some())
    }

    pub(super) fn is_ready(&self, now: MonoNs) -> bool {
        let Writing { access, is_in_flight, is_record_due, .. } = self.writing;
        access != Access::None
            && !is_in_flight
            && self.retry_at().is_none_or(|at| at <= now)
            && (is_record_due || !self.due().is_empty())
    }

    pub(super) fn retry_at(&self) -> Option<MonoNs> {
        self.writing.backoff.map(|(_, at)| at)
    }

    pub(super) fn begin_batch(&mut self, guest: GuestId, name: &str) -> Batch {
        let due = self.due();
        let record = self.record_during(&due);
        let save =
            (self.writing.is_record_in_doubt || self.saved.as_ref() != Some(&record)).then_some(record);
        let needs =
            coupling::order(&self.held).filter(|(later, first)| due.contains(later) && due.contains(first));
        let step = |knob: Knob| {
            let held = self.held.get_mut(&knob)?;
            held.is_in_flight = true;
            let (from, to) = (held.start().clone(), held.target().clone());
            Some(Step { guest, guest_name: name.to_owned(), knob, from, to })
        };
        let steps = due.into_iter().filter_map(step).collect();
        self.writing.is_in_flight = true;
        Batch { guest, guest_name: name.to_owned(), save, steps, needs: needs.into_iter().collect() }
    }

    pub(super) fn end_batch(
        &mut self,
        now: MonoNs,
        batch: &Batch,
        saved: bool,
        outcomes: &[Outcome],
    ) -> Report {
        let mut report = Report::default();
        for (step, outcome) in batch.steps.iter().zip(outcomes) {
            let Some(held) = self.held.get_mut(&step.knob) else { continue };
            held.written(&step.to, outcome);
            self.values.entry(step.knob).and_modify(|value| value.clone_from(&held.record.set));
            report.failed.extend(outcome.failure().map(|why| (step.clone(), why.to_owned())));
            if *outcome == Outcome::Done {
                report.changed.push(step.clone());
                report.disturbs |= !held.is_fit;
            }
        }
        self.held.retain(|_, held| held.is_needed());
        if saved && batch.save.is_some() {
            self.saved.clone_from(&batch.save);
        }
        let failures =
            self.writing.backoff.filter(|_| report.changed.is_empty()).map_or(0, |(count, _)| count);
        let longest_ms = if coupling::is_unsafe(&self.held, &self.values) { RETRY_MS.0 } else { RETRY_MS.1 };
        let pause_ms = (RETRY_MS.0 << failures.min(20)).min(longest_ms);
        let has_failed = !saved || !report.failed.is_empty();
        self.writing.backoff = has_failed.then(|| (failures.saturating_add(1), now.after_ms(pause_ms)));
        let was_in_doubt = self.writing.is_record_in_doubt && batch.save.is_none();
        (self.writing.is_in_flight, self.writing.is_record_in_doubt) = (false, was_in_doubt || !saved);
        self.update_record();
        report
    }
}
