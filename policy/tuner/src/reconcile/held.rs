//! One knob that Trimtab holds: the values that it may have, the one that it should have, and its entry in the guest's record.

use super::wanted::Owner;
use crate::decision::Outcome;
use crate::holdings::HeldKnob;
use crate::knob::KnobValue;
use serde::{Deserialize, Serialize};

/// The state of one held knob.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Held {
    /// Here `set` is the value that the knob is known to have had last, and `or` has those of unanswered writes since, oldest first.
    pub(super) record: HeldKnob,
    /// The value still to be written; `None` once the knob is known to have it.
    pub(super) goal: Option<KnobValue>,
    #[serde(default)]
    pub(super) owner: Option<Owner>,
    /// The rank of the wish that it follows; 0 for none.
    #[serde(default)]
    pub(super) rank: u64,
    /// Whether its goal is an older wish, or the original, because a newer wish has ended.
    #[serde(default)]
    pub(super) is_back: bool,
    /// Whether its goal only makes a kept decision follow the load.
    #[serde(skip)]
    pub(super) is_fit: bool,
    #[serde(skip)]
    pub(super) is_in_flight: bool,
    /// Whether its last write failed.
    #[serde(skip)]
    pub(super) has_failed: bool,
}

impl Held {
    /// A knob that has its original.
    pub(super) fn untouched(original: KnobValue) -> Self {
        Self::of(HeldKnob::new(original.clone(), original), 0)
    }

    fn of(record: HeldKnob, rank: u64) -> Self {
        let (is_back, is_fit, is_in_flight, has_failed) = Default::default();
        Self { record, goal: None, owner: None, rank, is_back, is_fit, is_in_flight, has_failed }
    }

    /// Takes over an earlier daemon's entry; `None` if the knob has none of the values that it names. That daemon may have died during a
    /// write, which libvirt may yet carry out, so the other values stay possible until a write of this one is answered.
    pub(super) fn adopt(entry: &HeldKnob, is_found: impl Fn(&KnobValue) -> bool) -> Option<Self> {
        let written = || [&entry.set].into_iter().chain(&entry.or);
        let set = written().chain(&entry.restore_to).find(|value| is_found(value))?.clone();
        let or = written().filter(|value| **value != set).cloned().collect();
        let restore_to = Some(entry.lasting().clone());
        Some(Self::of(HeldKnob { original: entry.original.clone(), set, restore_to, or }, u64::MAX))
    }

    /// The value that it is to have.
    pub(super) fn target(&self) -> &KnobValue {
        self.goal.as_ref().unwrap_or(&self.record.set)
    }

    /// Sets the value that it is to have. There is something to write unless it is certain to have that.
    pub(super) fn aim_at(&mut self, target: KnobValue) {
        let is_there = !self.is_in_flight && self.record.or.is_empty() && target == self.record.set;
        self.goal = (!is_there).then_some(target);
    }

    /// Whether it differs from its original, may come to, or a decision has a claim on it.
    pub(super) fn is_needed(&self) -> bool {
        self.owner.is_some() || self.goal.is_some() || self.record.set != self.record.original
    }

    /// Takes in a reading. Returns `false` if the knob has none of the values that Trimtab has written.
    pub(super) fn read(&mut self, is_found: impl Fn(&KnobValue) -> bool) -> bool {
        if is_found(&self.record.set) {
            return true;
        }
        let Some(landed) = self.record.or.iter().position(is_found) else { return false };
        let target = self.target().clone();
        // libvirt carries out a guest's writes in order, so the earlier ones are past.
        self.record.set = self.record.or.remove(landed);
        self.record.or.drain(..landed);
        self.aim_at(target);
        true
    }

    /// The value that a write starts from. The actuator refuses it unless the knob has that value or the new one.
    pub(super) fn start(&self) -> &KnobValue {
        self.record.or.last().filter(|_| *self.target() == self.record.set).unwrap_or(&self.record.set)
    }

    /// Takes in the outcome of writing the value `to`.
    pub(super) fn written(&mut self, to: &KnobValue, outcome: &Outcome) {
        let (target, record) = (self.target().clone(), &mut self.record);
        match outcome {
            Outcome::Done | Outcome::AlreadySo => (record.set, record.or) = (to.clone(), Vec::new()),
            Outcome::Unknown(_) if *to != record.set && !record.or.contains(to) => record.or.push(to.clone()),
            Outcome::Unknown(_) | Outcome::Refused(_) => {}
        }
        (self.is_in_flight, self.has_failed) = (false, outcome.failure().is_some());
        self.aim_at(target);
    }

    /// Its entry in the guest's record, which names every value that the knob can have until the next batch, so that it is valid whenever
    /// the daemon dies. `is_written` says whether its goal is about to be written. `None` if the knob is sure to keep its original.
    pub(super) fn entry(&self, is_written: bool) -> Option<HeldKnob> {
        let HeldKnob { original, set: now, or: unanswered, .. } = &self.record;
        let (lasting, goal) = (self.record.lasting(), self.goal.as_ref().filter(|_| is_written));
        if goal.is_none() && unanswered.is_empty() && now == original {
            return None;
        }
        let set = goal.filter(|goal| !self.is_back || *goal != lasting).unwrap_or(now);
        let restore_to = Some(lasting).filter(|lasting| *lasting != set);
        let or = [now].into_iter().chain(unanswered).filter(|value| *value != set && *value != lasting);
        Some(HeldKnob {
            original: original.clone(),
            set: set.clone(),
            restore_to: restore_to.cloned(),
            or: or.cloned().collect(),
        })
    }
}
