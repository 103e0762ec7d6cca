//! Measures a change in blocks with and without it, and pairs neighbouring blocks. Trials and probation both use this.
//!
//! ```text
//!   switch --knobs written--> settle --> measure --first of a pair--> switch to the other arm
//!                                          +-----second of a pair--> a `Compared`
//! ```

use super::work::{Compared, CpuTime, GuestPair, Measure, Side, Subject, Subjects, Unit};
use crate::control::{Kind, Proof, Resource};
use crate::decision::Decision;
use crate::host::Host;
use crate::identify::{GuestRole, cache, role};
use crate::knob::KnobValue;
use crate::observe::Observer;
use crate::reach;
use crate::trial::{FIRST_PAIRS, Pair, block_mean, mean};
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs};

/// Tolerance for tick jitter, so that a block is not longer by a whole tick.
const TICK_SLACK_MS: u64 = 250;
/// The least ticks in a block, which show its noise.
const MIN_TICKS: u64 = 2;
/// The blocks of a knob that is slow to take effect are this many times as long.
const SLOW_TIMES: u64 = 2;
/// How much longer a block waits for statistics of I/O, which a busy libvirt gives only every few seconds.
const STATISTICS_MAX_MS: u64 = 15_000;
/// The most time that a block gives up because of bursts of other processes.
const DISCARDED_MAX_MS: u64 = 8_000;
/// A guest starves below this fraction of its floor, or of its earlier CPU time if that was less.
const STARVING: f64 = 0.5;

/// Whether a change is in force in a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arm {
    On,
    Off,
}

impl Arm {
    /// One of the two, by chance.
    pub(super) fn toss(now: MonoNs, salt: u64) -> Self {
        if chance(now, salt) < 0.5 { Self::On } else { Self::Off }
    }

    fn other(self) -> Self {
        if self == Self::On { Self::Off } else { Self::On }
    }
}

/// A number in 0..1 that no load is correlated with: the clock's nanoseconds, mixed by splitmix64 (Steele, Lea, Flood 2014).
pub(super) fn chance(now: MonoNs, salt: u64) -> f64 {
    let mut z = now.0.wrapping_add(salt.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((z ^ (z >> 31)) >> 11) as f64 / (1u64 << 53) as f64
}

/// Blocks that several hosts measure together: their bounds and their order follow from the clock alone.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    start: MonoNs,
    block_ms: u64,
    /// The same on every host.
    seed: u64,
    /// The number of the present block.
    block: u64,
}

impl Clock {
    pub(super) fn new(start: MonoNs, block_ms: u64, seed: u64) -> Self {
        Self { start, block_ms, seed, block: 0 }
    }

    fn arm(&self) -> Arm {
        let first = Arm::toss(MonoNs(self.seed), self.block / 2);
        if self.block.is_multiple_of(2) { first } else { first.other() }
    }

    fn end(&self) -> MonoNs {
        self.start.after_ms((self.block + 1) * self.block_ms)
    }

    /// Ticks that end after this are measured. The time before is for the last host to switch, and for that to settle.
    fn settled(&self) -> MonoNs {
        self.end().before_ms(self.block_ms * 6 / 11)
    }
}

/// The block that this host needs if the [`Clock`] sets its bounds, which its ticks miss by up to one at each end.
pub(super) fn clock_block_ms(host: &Host) -> u32 {
    let (config, tick_ms) = (&host.config.trial, host.tick_ms());
    let measured_ms = (config.after_ms / FIRST_PAIRS as u64).max(MIN_TICKS * tick_ms) + tick_ms;
    u32::try_from((measured_ms * 11 / 6).max((tick_ms + config.settle_ms) * 11 / 5)).unwrap_or(u32::MAX)
}

/// A mean over a block, and the variance of that mean if known.
type Mean = (f64, Option<f64>);

/// One guest in one block.
#[derive(Clone, Debug)]
struct Worked {
    /// Its speed by each of its measures.
    speeds: Vec<Option<Mean>>,
    /// The CPU time that it got, that it was entitled to, and the part of that which it could use.
    run: f64,
    entitled: f64,
    due: f64,
    /// What its CPU time is worth on the cores that it shares; 1 if the change moves no threads.
    core_speed: f64,
}

/// One block. Guests that were idle or did not answer are missing.
#[derive(Clone, Debug)]
struct Block {
    guests: BTreeMap<GuestId, Worked>,
    watts: Option<Mean>,
    transients: f64,
}

/// What a tick has led to.
pub(super) enum Progress {
    /// The block goes on.
    Measuring,
    /// The first block of a pair has ended: the other arm is due.
    Halfway(Arm),
    /// A pair is complete.
    Paired(Compared),
}

/// The blocks of one change.
#[derive(Clone, Debug)]
pub(super) struct Blocks {
    pub(super) subjects: Subjects,
    settle_ms: u64,
    block_ms: u64,
    moves_threads: bool,
    /// When the first block began, and the usual capacity then.
    pub(super) began: MonoNs,
    usual_capacity: f64,
    /// The arm of the present block.
    pub(super) arm: Arm,
    /// When that arm was asked for.
    pub(super) switched: MonoNs,
    /// When its knobs were all written.
    written: Option<MonoNs>,
    /// Ticks that end after this belong to the block, which has measured this many ticks and milliseconds.
    from: MonoNs,
    measured: (u64, u64),
    /// The time that it has measured in vain.
    discarded_ms: u64,
    /// The pair's other block, if this is the second.
    first: Option<Block>,
    clock: Option<Clock>,
}

impl Blocks {
    /// Blocks that begin now, in the arm that the knobs have.
    pub(super) fn new(host: &Host, kind: Kind, decision: &Decision, subjects: Subjects, arm: Arm) -> Self {
        let config = &host.config.trial;
        let is_slow = kind.family.resource == Resource::Vcpus || matches!(kind.spec.proof, Proof::Locality);
        Self {
            subjects,
            settle_ms: kind.family.settle_ms.max(config.settle_ms),
            block_ms: config.after_ms / FIRST_PAIRS as u64 * if is_slow { SLOW_TIMES } else { 1 },
            moves_threads: reach::moves_threads(&decision.changes),
            began: host.now,
            usual_capacity: host.usual_capacity.unwrap_or(host.capacity()),
            arm,
            switched: host.now,
            written: Some(MonoNs::default()),
            from: host.now,
            measured: (0, 0),
            discarded_ms: 0,
            first: None,
            clock: None,
        }
    }

    /// The same, but bounded and ordered by the `clock` if there is one.
    pub(super) fn by(self, clock: Option<Clock>) -> Self {
        Self { clock, ..self }
    }

    /// Whether other hosts measure in the same blocks.
    pub(super) fn is_by_clock(&self) -> bool {
        self.clock.is_some()
    }

    /// The arm with which the next pair begins.
    pub(super) fn toss(&self, now: MonoNs, salt: u64) -> Arm {
        self.clock.map_or_else(|| Arm::toss(now, salt), |clock| clock.arm())
    }

    /// The time after which ticks belong to the block.
    fn from(&self) -> MonoNs {
        self.clock.map_or(self.from, |clock| self.from.max(clock.settled()))
    }

    /// Takes the time that has just passed as the first block of a pair, going back no further than `earliest`.
    pub(super) fn look_back(&mut self, host: &Host, observer: &Observer, earliest: MonoNs) {
        let length_ms = self.block_ms.max(MIN_TICKS * host.tick_ms()) - TICK_SLACK_MS.min(host.tick_ms() / 4);
        let mut from = host.now.before_ms(length_ms).max(earliest);
        while from > earliest && !self.has_statistics(host, observer, from, earliest) {
            from = from.before_ms(host.tick_ms()).max(earliest);
        }
        self.first = Some(self.block(host, observer, from, earliest.before_ms(host.tick_ms())));
    }

    /// Begins the next block, and returns whether knobs have to be written for it.
    pub(super) fn begin(&mut self, arm: Arm, now: MonoNs) -> bool {
        (self.from, self.measured, self.discarded_ms) = (now, (0, 0), 0);
        let switches = std::mem::replace(&mut self.arm, arm) != arm;
        if switches {
            (self.switched, self.written) = (now, None);
        }
        switches
    }

    /// Whether the block waits for its knobs.
    pub(super) fn is_switching(&self) -> bool {
        self.written.is_none()
    }

    /// Notes that the knobs have been written, and returns when they will have taken effect.
    pub(super) fn written(&mut self, now: MonoNs) -> MonoNs {
        (self.written, self.from) = (Some(now), now.after_ms(self.settle_ms));
        self.from
    }

    /// The time that a block usually takes with its settling.
    pub(super) fn length_ms(&self, host: &Host) -> u64 {
        self.settle_ms / host.tick_ms() * host.tick_ms() + self.block_ms.max(MIN_TICKS * host.tick_ms())
    }

    /// The mean capacity that quotas follow during these blocks, whose switching takes CPU time from the guests.
    fn capacity(&self, host: &Host, observer: &Observer) -> f64 {
        observer.recent_capacity(host).min(observer.capacity_since(host, self.began))
    }

    /// That capacity as a part of the one before.
    pub(super) fn part_left(&self, host: &Host, observer: &Observer) -> f64 {
        self.capacity(host, observer) / self.usual_capacity.max(1e-9)
    }

    /// How long the present block has been measured.
    pub(super) fn measured_ms(&self) -> u64 {
        self.measured.1
    }

    /// Counts a tick, unless the block is still settling. After a burst of other processes the block begins anew: the guests with the
    /// lowest shares bear all of it, which would pass for the effect of the change.
    pub(super) fn count(&mut self, host: &Host, observer: &Observer) {
        if self.written.is_none() || host.sampled_at <= self.from() {
            return;
        }
        self.measured = (self.measured.0 + 1, self.measured.1 + host.tick_ms());
        let discarded_ms = self.discarded_ms + self.measured.1;
        if !self.is_by_clock() && discarded_ms <= DISCARDED_MAX_MS && observer.is_burst(host) {
            (self.from, self.measured, self.discarded_ms) = (host.now, (0, 0), discarded_ms);
        }
    }

    /// Ends the block if it is long enough.
    pub(super) fn advance(&mut self, host: &Host, observer: &Observer) -> Progress {
        if !self.is_complete(host, observer) {
            return Progress::Measuring;
        }
        let compared = self.cut_short(host, observer);
        if let Some(clock) = &mut self.clock {
            clock.block += 1;
        }
        compared.map_or(Progress::Halfway(self.arm.other()), Progress::Paired)
    }

    fn is_complete(&self, host: &Host, observer: &Observer) -> bool {
        if let Some(clock) = self.clock {
            return host.sampled_at >= clock.end();
        }
        let (ticks, ms) = self.measured;
        let waits = ms < self.block_ms + STATISTICS_MAX_MS;
        ticks >= MIN_TICKS
            && ms + TICK_SLACK_MS >= self.block_ms
            && (!waits || self.has_statistics(host, observer, self.from, self.clean_since(host)))
    }

    /// Ends the block now, and returns the pair if it was the second.
    pub(super) fn cut_short(&mut self, host: &Host, observer: &Observer) -> Option<Compared> {
        let from = if self.is_by_clock() && self.is_switching() { host.now } else { self.from() };
        let block = self.block(host, observer, from, self.clean_since(host));
        let Some(first) = self.first.take() else {
            self.first = Some(block);
            return None;
        };
        let (off, on) = if self.arm == Arm::On { (first, block) } else { (block, first) };
        Some(self.compare(&off, &on))
    }

    /// A guest that the change is for, and that has gone over to another program. Blocks of two programs cannot be compared.
    pub(super) fn changed_program(&self, host: &Host) -> Option<&str> {
        let mut gainers =
            self.subjects.iter().filter(|(_, subject)| subject.side == Side::Gains && !self.is_by_clock());
        let (_, subject) = gainers.find(|(id, subject)| {
            host.guests.get(id).is_some_and(|guest| guest.spin.program != subject.program)
        })?;
        Some(&subject.name)
    }

    /// Describes a guest that the change has starved in the last ticks, which cannot wait for statistics.
    pub(super) fn starving(&self, host: &Host, observer: &Observer) -> Option<String> {
        if self.arm == Arm::Off || self.measured.0 < MIN_TICKS {
            return None;
        }
        let from = self.from().max(host.now.before_ms(MIN_TICKS * host.tick_ms() + TICK_SLACK_MS));
        self.subjects.iter().find_map(|(&id, subject)| {
            let points = || observer.history.points(id, from, host.now);
            let run = mean(points().map(|p| p.run)).filter(|run| *run < STARVING * subject.least)?;
            // One that has ended its work does not wait.
            let waits =
                mean(points().map(|p| p.throttled + p.roles.iter().map(|load| load.wait).sum::<f64>()))?;
            let is_silent = host.guests.get(&id)?.unresponsive_since.is_some();
            let harm = || format!("{} fell to {run:.2} CPU, from {:.2} or more", subject.name, subject.least);
            (waits > STARVING && !is_silent).then(harm)
        })
    }

    /// The earliest time at which statistics of I/O may begin.
    fn clean_since(&self, host: &Host) -> MonoNs {
        let slack_ms = host.tick_ms() + 500;
        let own = self.written.unwrap_or(host.now).after_ms(self.settle_ms.saturating_sub(slack_ms));
        self.clock.map_or(own, |clock| own.max(clock.settled().before_ms(slack_ms)))
    }

    /// Whether the I/O or the figure of every guest that the change is for has been measured.
    fn has_statistics(&self, host: &Host, observer: &Observer, from: MonoNs, since: MonoNs) -> bool {
        let gainers = self.subjects.iter().filter(|(_, subject)| subject.side == Side::Gains);
        let answers = |id: &GuestId| {
            host.guests.get(id).is_some_and(|guest| host.is_present(guest) && guest.is_counted())
        };
        gainers.filter(|(id, subject)| subject.measures[0].unit.is_rare() && answers(id)).all(
            |(&id, subject)| {
                observer
                    .history
                    .points(id, from, host.now)
                    .any(|p| subject.measures[0].unit.of(p, since).is_some())
            },
        )
    }

    fn block(&self, host: &Host, observer: &Observer, from: MonoNs, since: MonoNs) -> Block {
        // Another host may have switched since the clock's block has ended.
        let until = self.clock.map_or(host.now, |clock| clock.end().min(host.now));
        // Quotas follow a mean of the capacity, so a calm block entitles nobody to more.
        let recent = self.capacity(host, observer);
        let capacity = observer.capacity_since(host, from).min(recent) / host.capacity().max(1e-9);
        let worked = |(&id, subject): (&GuestId, &Subject)| {
            let guest = host.guests.get(&id).filter(|guest| guest.unresponsive_since.is_none())?;
            let features = observer.history.features(id, until, until.ms_since(from) + 1, from)?;
            let is_idle = role(&features, subject.role, &host.config.identify) == GuestRole::Idle;
            if is_idle && !subject.seems_idle && subject.measures[0].unit != Unit::Promptness {
                return None;
            }
            let speed = |measure: &Measure| {
                let points = observer.history.points(id, from, until);
                let ticks = points.filter_map(|p| Some(measure.unit.of(p, since)? * measure.scale));
                block_mean(&ticks.collect::<Vec<_>>())
            };
            let term = host.score.term(id);
            let entitled = term.map_or(features.run, |term| term.entitled * capacity);
            let due = term.map_or(entitled, |term| term.want.min(entitled));
            let speeds = subject.measures.iter().map(speed).collect();
            let cpus = guest.knobs.values.get(&reach::vcpu(0)).and_then(KnobValue::cpus);
            let on_its_cores = || cache::core_speed(&host.topology, &host.busy, cpus, features.run);
            let core_speed = if self.moves_threads { on_its_cores() } else { 1.0 };
            Some((id, Worked { speeds, run: features.run, entitled, due, core_speed }))
        };
        Block {
            guests: self.subjects.iter().filter_map(worked).collect(),
            watts: block_mean(&observer.watts_since(from)),
            transients: observer.transients_since(from),
        }
    }

    fn compare(&self, off: &Block, on: &Block) -> Compared {
        let pair = |off: Option<Mean>, on: Option<Mean>| {
            let (off, on) = off.zip(on)?;
            Some(Pair { off: off.0, on: on.0, noise: off.1.zip(on.1).map(|(off, on)| off + on) })
        };
        let guest = |(id, subject): (&GuestId, &Subject)| {
            let (off, on) = (off.guests.get(id)?, on.guests.get(id)?);
            let speeds = off.speeds.iter().zip(&on.speeds).map(|(off, on)| pair(*off, *on));
            // What busier siblings cost is assumed, not measured, so it can only speak against a change.
            let crowding = (on.core_speed / off.core_speed).min(1.0);
            let worth = |(measure, pair): (&Measure, Option<Pair>)| {
                pair.map(|pair| Pair {
                    on: pair.on * if measure.unit.is_time() { crowding } else { 1.0 },
                    ..pair
                })
            };
            let speeds = subject.measures.iter().zip(speeds).map(worth).collect();
            let cpu = CpuTime { off: off.run, on: on.run, entitled: on.entitled, due: on.due };
            Some((*id, GuestPair::new(subject.clone(), speeds, cpu)))
        };
        Compared {
            guests: self.subjects.iter().filter_map(guest).collect(),
            watts: pair(off.watts, on.watts),
            transients: (off.transients, on.transients),
        }
    }
}
