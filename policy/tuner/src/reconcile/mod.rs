//! The reconciler: the only code that writes knobs.
//!
//! It is told what is [`Wanted`], compares that with what has been read, and returns batches of writes until there is no difference. A knob
//! that nobody wants goes back to its original, so nothing has to be undone step by step. A failed write is repeated with exponential
//! back-off for as long as the difference lasts.
//!
//! Guests are written one at a time, but a slow one does not block the others. Values are written in the order in which they came to be
//! wanted, and withdrawn in the reverse order.

mod coupling;
mod held;
mod knobs;
mod wanted;

pub use knobs::{Access, Equivalent, ForeignChange, Knobs};
pub use wanted::{Lifetime, Owner, Wanted, Wish};

use crate::decision::{Batch, Outcome, Step};
use crate::holdings::Holdings;
use crate::knob::{FamilyName, Knob, KnobValue};
use std::collections::{BTreeMap, VecDeque};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};

/// After this long, a batch no longer blocks the queue. A healthy guest takes tens of milliseconds.
const SLOW_BATCH_MS: u64 = 1_000;
/// After this long, a batch is considered lost. Each of its calls may wait up to 120 s (the largest configurable timeout) for a slot, and
/// again for libvirt.
const ANSWER_MAX_MS: u64 = 600_000;

/// A guest, as far as the reconciler knows it.
pub trait HasKnobs {
    /// Its present name.
    fn name(&self) -> &str;
    /// Its knobs.
    fn knobs(&self) -> &Knobs;
    /// The same, for the reconciler to change.
    fn knobs_mut(&mut self) -> &mut Knobs;
}

/// What has been read of one guest.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    /// The values of its knobs.
    pub values: &'a BTreeMap<Knob, KnobValue>,
    /// The record in its metadata, if that has been read since its last batch.
    pub record: Option<&'a Holdings>,
    /// Whether two values of a knob mean the same.
    pub same: Equivalent<'a>,
    /// Whether a knob belongs to a device, and so ends when that is unplugged.
    pub is_of_device: &'a dyn Fn(Knob) -> bool,
}

/// What a batch has led to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The steps that changed a value.
    pub changed: Vec<Step>,
    /// Whether one of them does more than make a kept value follow the load.
    pub disturbs: bool,
    /// The steps that were refused or not answered, each with the reason.
    pub failed: Vec<(Step, String)>,
}

/// The queue of guests whose knobs differ from what is wanted.
#[derive(Clone, Debug, Default)]
pub struct Reconciler {
    queue: VecDeque<GuestId>,
    /// Unanswered batches with their start times.
    in_flight: BTreeMap<GuestId, (Batch, MonoNs)>,
    usable: CpuSet,
    /// CPUs that used to be usable and no longer are.
    vanished: CpuSet,
}

impl Reconciler {
    /// Takes note of the host's usable CPUs.
    pub fn set_cpus(&mut self, usable: CpuSet) {
        self.vanished = self.vanished.or(&self.usable).minus(&usable);
        self.usable = usable;
    }

    /// Takes in a reading, and returns the changes that someone else has made. The first reading that has a record takes over the knobs
    /// that an earlier daemon held, on this host or another.
    pub fn read(&mut self, id: GuestId, knobs: &mut Knobs, reading: Reading<'_>) -> Vec<ForeignChange> {
        if self.in_flight.contains_key(&id) {
            return Vec::new();
        }
        let changes = match reading.record {
            _ if knobs.is_known() => knobs.read(reading),
            Some(record) => {
                let pins = record.knobs.values().filter_map(|held| held.set.cpus());
                self.vanished = pins.fold(self.vanished.clone(), |all, pin| all.or(pin)).minus(&self.usable);
                knobs.adopt(record, reading)
            }
            None => Vec::new(),
        };
        self.enqueue(id, knobs);
        changes
    }

    /// Records that the admin has taken over a family of the guest's knobs.
    pub fn record_override(
        &mut self,
        id: GuestId,
        knobs: &mut Knobs,
        of: FamilyName,
        why: String,
        at: UnixMs,
    ) {
        knobs.record_override(of, why, at);
        self.enqueue(id, knobs);
    }

    /// Ends the guest's overrides, and returns how many there were.
    pub fn clear_overrides(&mut self, id: GuestId, knobs: &mut Knobs) -> usize {
        let count = knobs.clear_overrides();
        self.enqueue(id, knobs);
        count
    }

    /// Compares what is wanted with what the guests have, and queues the differences.
    pub fn want<G: HasKnobs>(&mut self, guests: &mut BTreeMap<GuestId, G>, wanted: &Wanted) {
        let mut changed = Vec::new();
        for (&id, guest) in guests.iter_mut() {
            let order = guest.knobs_mut().want(wanted.of(id), |value| self.reachable(value));
            changed.extend(order.map(|order| (order, id)));
        }
        changed.sort_unstable();
        for (_, id) in changed {
            self.enqueue(id, guests[&id].knobs());
        }
    }

    /// Restricts an affinity to usable CPUs if some of its CPUs have vanished. Other affinities are unchanged, even if they name CPUs that
    /// this host never had.
    fn reachable(&self, value: &KnobValue) -> KnobValue {
        match value {
            KnobValue::Cpus(pin) if !self.vanished.is_empty() && !pin.and(&self.vanished).is_empty() => {
                let left = pin.and(&self.usable);
                KnobValue::Cpus(if left.is_empty() { self.usable.clone() } else { left })
            }
            other => other.clone(),
        }
    }

    /// Moves the guest to the back of the queue, if there is anything to write.
    fn enqueue(&mut self, id: GuestId, knobs: &Knobs) {
        if knobs.has_work() && self.queue.back() != Some(&id) {
            self.queue.retain(|queued| *queued != id);
            self.queue.push_back(id);
        }
    }

    /// Drops the pending work of a guest whose process has ended.
    pub fn forget(&mut self, id: GuestId) {
        self.queue.retain(|queued| *queued != id);
        self.in_flight.remove(&id);
    }

    /// Starts the batches that are ready, and returns them.
    pub fn next_batches<G: HasKnobs>(
        &mut self,
        guests: &mut BTreeMap<GuestId, G>,
        now: MonoNs,
    ) -> Vec<Batch> {
        self.queue.retain(|id| guests.get(id).is_some_and(|guest| guest.knobs().has_work()));
        let mut batches = Vec::new();
        while self.in_flight.values().all(|(_, since)| now.ms_since(*since) >= SLOW_BATCH_MS) {
            let ready = self.queue.iter().position(|id| guests[id].knobs().is_ready(now));
            let Some(id) = ready.and_then(|at| self.queue.remove(at)) else { break };
            let Some(guest) = guests.get_mut(&id) else { continue };
            let name = guest.name().to_owned();
            let batch = guest.knobs_mut().begin_batch(id, &name);
            self.in_flight.insert(id, (batch.clone(), now));
            batches.push(batch);
        }
        batches
    }

    /// Takes in the result of a batch: whether its record was saved, and the outcome of each step. An unexpected answer is ignored, since
    /// the next reading shows the real values.
    pub fn written<G: HasKnobs>(
        &mut self,
        guests: &mut BTreeMap<GuestId, G>,
        now: MonoNs,
        batch: &Batch,
        saved: bool,
        outcomes: &[Outcome],
    ) -> Report {
        if self.in_flight.get(&batch.guest).is_none_or(|(in_flight, _)| in_flight != batch) {
            return Report::default();
        }
        self.in_flight.remove(&batch.guest);
        let Some(guest) = guests.get_mut(&batch.guest) else { return Report::default() };
        let report = guest.knobs_mut().end_batch(now, batch, saved, outcomes);
        self.enqueue(batch.guest, guest.knobs());
        report
    }

    /// The batches that have been unanswered for too long.
    pub fn timed_out(&self, now: MonoNs) -> Vec<Batch> {
        let timed_out = self.in_flight.values().filter(|(_, since)| now.ms_since(*since) >= ANSWER_MAX_MS);
        timed_out.map(|(batch, _)| batch.clone()).collect()
    }

    /// When a back-off ends or a slow batch stops blocking the queue.
    pub fn next_timeout<G: HasKnobs>(&self, guests: &BTreeMap<GuestId, G>, now: MonoNs) -> Option<MonoNs> {
        let slow = self.in_flight.values().map(|(_, since)| since.after_ms(SLOW_BATCH_MS));
        let retries = self.queue.iter().filter_map(|id| guests.get(id)?.knobs().retry_at());
        slow.chain(retries).filter(|at| *at > now).min()
    }
}
