//! The messages between two ends. Each has contents of its own and arrives in a place of its own, so that all are checked after the
//! clock has stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use mpi::datatype::Equivalence;
use trimtab_stats::sample;

use crate::error::Result;
use crate::memory::{Array, Pages};
use crate::mpi_raw::sendrecv;
use crate::rng::{Rng, mix};
use crate::team::Team;
use crate::watchdog::Stall;

/// The most bytes and messages between two checks.
const BATCH_BYTES: u64 = 64 << 20;
const BATCH_MESSAGES: usize = 1024;
/// Each message of a batch begins a cache line further into the same random bytes.
const SHIFT: usize = 64;
/// Exchanges of which the median is a pair's latency.
const PINGS: usize = 101;
const TAG: i32 = 31;

/// Messages from one partner.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Count {
    pub(super) all: u64,
    pub(super) damaged: u64,
}

/// One end's buffers and counts.
pub(super) struct Wire {
    bytes: usize,
    repetitions: usize,
    out: Array<u8>,
    into: Array<u8>,
    /// Whether all of `into` has been used. RDMA registers memory at its first use, which must not be timed.
    is_warm: bool,
    /// The partner of the last batch.
    last: usize,
    pub(super) received: BTreeMap<usize, Count>,
    pub(super) stall: Arc<Stall>,
}

impl Wire {
    /// All ends must give the same values.
    pub(super) fn new(bytes: usize, repetitions: usize, free_bytes: u64, patience_s: u64) -> Result<Self> {
        let slots =
            (BATCH_BYTES.min(free_bytes / 2) as usize / bytes).clamp(1, repetitions.min(BATCH_MESSAGES));
        Ok(Self {
            bytes,
            repetitions,
            out: Array::zeroed((bytes + slots * SHIFT).next_multiple_of(8), Pages::Default)?,
            into: Array::zeroed(bytes * slots, Pages::Default)?,
            is_warm: false,
            last: 0,
            received: BTreeMap::new(),
            // A long message gets a second more for each MiB.
            stall: Stall::start(patience_s + (bytes >> 20) as u64)?,
        })
    }

    /// The source of the next contents from end `from` to end `to`, of which one is `other`. Both have counted the same messages.
    fn contents(&self, [from, to]: [usize; 2], other: usize) -> Rng {
        let earlier = self.received.get(&other).map_or(0, |count| count.all);
        Rng::new(mix(mix(mix(from as u64 + 1) ^ to as u64) ^ earlier))
    }

    fn fill(&mut self, mut contents: Rng) {
        self.out.as_chunks_mut().0.fill_with(|| contents.next_u64().to_le_bytes());
    }

    fn count(&mut self, other: usize, all: usize, damaged: usize) {
        let count = self.received.entry(other).or_default();
        *count = Count { all: count.all + all as u64, damaged: count.damaged + damaged as u64 };
    }

    /// Compares the first `messages` places with `out`, which has what the partner has sent.
    fn check(&mut self, messages: usize) {
        let pairs = self.into.chunks(self.bytes).zip(self.out.windows(self.bytes).step_by(SHIFT));
        let damaged = pairs.take(messages).filter(|(got, sent)| got != sent).count();
        self.count(self.last, messages, damaged);
    }

    /// Damages a message that has arrived, and checks it again.
    pub(super) fn corrupt(&mut self) {
        self.into[0] ^= 1;
        self.check(1);
    }

    fn swap<T: Equivalence + Copy>(&self, team: &Team, other: usize, mine: T) -> T {
        let mut theirs = [mine];
        sendrecv(team.comm(), (&[mine], other as i32), (&mut theirs, other as i32), TAG);
        self.stall.moved();
        theirs[0]
    }

    /// Exchanges and checks `messages` messages, and returns the seconds of the exchange.
    fn batch(&mut self, team: &Team, other: usize, messages: usize) -> f64 {
        self.fill(self.contents([team.index(), other], other));
        // The partner may still be filling or checking.
        self.swap(team, other, 0u8);
        let pairs = self.into.chunks_mut(self.bytes).zip(self.out.windows(self.bytes).step_by(SHIFT));
        let begin = mpi::time();
        for (into, out) in pairs.take(messages) {
            sendrecv(team.comm(), (out, other as i32), (into, other as i32), TAG);
            self.stall.moved();
        }
        let mine = mpi::time() - begin;
        // Both ranks timed the exchange; the slower one saw all of it.
        let took = mine.max(self.swap(team, other, mine));
        self.fill(self.contents([other, team.index()], other));
        self.last = other;
        self.check(messages);
        took
    }

    /// Bytes per second in each direction; the same on both ends.
    pub(super) fn rate(&mut self, team: &Team, other: usize) -> f64 {
        let (slots, all) = (self.into.len() / self.bytes, self.repetitions);
        let are_warm = self.swap(team, other, u8::from(self.is_warm)) == 1 && self.is_warm;
        self.batch(team, other, if are_warm { 1 } else { slots });
        self.is_warm = true;
        let took: f64 =
            (0..all).step_by(slots).map(|done| self.batch(team, other, slots.min(all - done))).sum();
        self.bytes as f64 * all as f64 / took
    }

    /// The median seconds of an exchange of 8 bytes.
    pub(super) fn latency(&mut self, team: &Team, other: usize) -> f64 {
        let mut mine = self.contents([team.index(), other], other);
        let mut theirs = self.contents([other, team.index()], other);
        let seconds = [(); PINGS].map(|()| {
            // Two at a time: the ranks take turns in being ahead, so single ones are alternately short and long.
            let (words, begin) = ([mine.next_u64(), mine.next_u64()], mpi::time());
            let answers = words.map(|word| self.swap(team, other, word));
            let took = mpi::time() - begin;
            self.count(other, 2, answers.iter().filter(|answer| **answer != theirs.next_u64()).count());
            took / 2.0
        });
        let median = sample::median(&seconds).unwrap_or(f64::NAN);
        median.max(self.swap(team, other, median))
    }
}
