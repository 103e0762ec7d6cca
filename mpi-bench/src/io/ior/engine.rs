//! Runs one phase of a test (write, read, or read and compare) on all ranks. As in IOR, bandwidth is measured from the
//! first open to the last close.

use std::path::Path;
use std::time::Instant;

use super::test::Test;
use super::walk::Walk;
use crate::error::Result;
use crate::io::backend::{self, Access, Backend, Delays, Target};
use crate::io::clock::Clock;
use crate::io::pattern::Pattern;
use crate::io::pool::Pool;
use crate::team::Team;
use crate::watchdog;

/// What a phase does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Writes.
    Write,
    /// Reads, checking each transfer's offset stamps if this run wrote the file.
    Read,
    /// Reads and compares every byte.
    Check,
}

/// The result of a phase, the same on every rank.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Phase {
    /// Bytes moved by all ranks.
    pub bytes: u64,
    /// Transfers of all ranks.
    pub transfers: u64,
    /// First open to last close, seconds.
    pub seconds: f64,
    /// First to last open, seconds.
    pub open: f64,
    /// First start to last end of the transfers, including the sync, in seconds.
    pub transfer: f64,
    /// First to last close, seconds.
    pub close: f64,
    /// Mean seconds per transfer on the fastest rank.
    pub latency: f64,
    /// Corrupt words, or corrupt transfers for [`Operation::Read`].
    pub wrong: u64,
    /// Progress at the deadline, if there is one.
    pub stonewall: Option<AtDeadline>,
}

/// The ranks' progress at the stonewall deadline.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct AtDeadline {
    /// Seconds until the last rank stopped.
    pub seconds: f64,
    /// Bytes transferred by all ranks.
    pub bytes: u64,
    /// Minimum and maximum transfers per rank.
    pub transfers: (u64, u64),
}

impl Phase {
    /// MiB/s.
    #[must_use]
    pub fn mib_per_second(&self) -> f64 {
        self.bytes as f64 / (1u64 << 20) as f64 / self.seconds
    }

    /// Transfers per second.
    #[must_use]
    pub fn iops(&self) -> f64 {
        self.transfers as f64 / self.transfer
    }
}

/// State shared by the phases of one test.
#[derive(Debug)]
pub struct Engine {
    test: Test,
    clock: Clock,
    pool: Pool,
    signature: u64,
    /// Transfers written by each rank, or one number for all if they agree; `None` before the write phase.
    written: Option<Vec<u64>>,
    /// When this rank's open, transfers and close began and ended in the last phase.
    own: [f64; 6],
}

/// One rank's result of a phase.
#[derive(Debug, Default)]
struct RankResult {
    transfers: u64,
    wrong: u64,
    /// Seconds until the deadline, and transfers by then.
    stonewall: Option<(f64, u64)>,
    times: [f64; 6],
}

impl Engine {
    /// Collective.
    ///
    /// # Errors
    /// No memory for the buffers.
    pub fn new(team: &Team, mut test: Test) -> Result<Self> {
        if let Access::Dummy(delays) = &mut test.access
            && delays.first_only
            && !team.is_root()
        {
            *delays = Delays::default();
        }
        let pool = Self::pool(&test);
        Ok(Self {
            clock: Clock::new(team),
            pool: team.agree(pool)?,
            test,
            signature: 0,
            written: None,
            own: [0.0; 6],
        })
    }

    fn pool(test: &Test) -> Result<Pool> {
        Pool::new(test.access.slots(), usize::try_from(test.transfer).unwrap_or(usize::MAX))
    }

    /// The test.
    #[must_use]
    pub fn test(&self) -> &Test {
        &self.test
    }

    /// Starts a repetition with a new data signature.
    pub fn begin(&mut self, signature: u64) {
        self.signature = signature;
        self.written = None;
    }

    /// The largest number of transfers that any rank wrote; 0 before the write phase.
    #[must_use]
    pub fn most_written(&self) -> u64 {
        self.written.iter().flatten().copied().max().unwrap_or(0)
    }

    /// This rank's seconds in the last phase, with and without open and close.
    #[must_use]
    pub fn own_seconds(&self) -> [f64; 2] {
        let [open, _, begin, end, _, closed] = self.own;
        [closed - open, end - begin]
    }

    /// When this rank's open, transfers and close began and ended in the last phase, in seconds.
    #[must_use]
    pub fn own_times(&self) -> [f64; 6] {
        self.own
    }

    /// Limits the number of transfers per rank in later phases.
    pub fn read_at_most(&mut self, transfers: u64) {
        self.test.stonewall.transfers = Some(transfers);
    }

    /// Runs a phase in which this rank accesses `writer`'s part of `file`. Collective.
    ///
    /// # Errors
    /// An I/O error on any rank.
    pub fn phase(&mut self, team: &Team, operation: Operation, file: &Path, writer: u64) -> Result<Phase> {
        let ranks = team.len() as u64;
        let mut walk = self.test.walk(writer, ranks);
        if operation != Operation::Write && self.written.is_none() && !self.test.access.is_dummy() {
            // A device has no length. If stat fails, the open below reports the error.
            if let Some(there) = file.metadata().ok().filter(std::fs::Metadata::is_file) {
                walk = walk.within_file(there.len());
            }
        }
        let pattern = Pattern::new(self.signature, writer).scrambled(self.test.scrambled);
        let pool = self.take_pool(operation, pattern);
        let pool = team.agree(pool)?;
        let solo = Team::solo();
        let target = Target {
            path: file,
            write: operation == Operation::Write,
            team: if self.test.file_per_process { &solo } else { team },
            bytes: self.test.layout(ranks).file_bytes(),
            view: self.test.view(writer, ranks),
        };
        let limit = self.limit(operation, &walk, writer);
        team.barrier();
        let share = self.work(team, operation, &target, pool, (&walk, limit), pattern);
        let share = team.agree(share)?;
        if operation == Operation::Write {
            let even = team.min_u64(share.transfers) == team.max_u64(share.transfers);
            self.written = Some(if even { vec![share.transfers] } else { team.gather(&share.transfers) });
        }
        self.own = share.times;
        Ok(self.join(team, &share))
    }

    /// Takes the buffers and initialises them for the phase, reallocating them if an earlier error dropped them.
    fn take_pool(&mut self, operation: Operation, pattern: Pattern) -> Result<Pool> {
        let mut pool = std::mem::take(&mut self.pool);
        if pool.slots() == 0 {
            pool = Self::pool(&self.test)?;
        }
        for at in 0..pool.slots() {
            match operation {
                Operation::Write => pattern.fill(pool.slot(at), 0),
                // Stale content must not be mistaken for data that were read.
                Operation::Read | Operation::Check => pool.slot(at).fill(0),
            }
        }
        Ok(pool)
    }

    /// The number of transfers to do, which is less than the whole walk if the write was cut short.
    fn limit(&self, operation: Operation, walk: &Walk, writer: u64) -> u64 {
        let there = match (&self.written, operation) {
            (Some(written), Operation::Read | Operation::Check) => {
                usize::try_from(writer).ok().and_then(|w| written.get(w).or(written.first()).copied())
            }
            _ => None,
        };
        [there, self.test.stonewall.transfers].into_iter().flatten().fold(walk.len(), u64::min)
    }

    /// Opens, transfers and closes. Every rank must reach every barrier and reduction here, even after an error.
    fn work(
        &mut self,
        team: &Team,
        operation: Operation,
        target: &Target<'_>,
        pool: Pool,
        (walk, limit): (&Walk, u64),
        pattern: Pattern,
    ) -> Result<RankResult> {
        let between = |team: &Team| {
            if self.test.barriers {
                team.barrier();
            }
        };
        let mut share = RankResult::default();
        share.times[0] = self.clock.now();
        let opened = backend::open(self.test.access, target, pool);
        share.times[1] = self.clock.now();
        between(team);
        share.times[2] = self.clock.now();
        let (mut file, mut status) = match opened {
            Ok(file) => (Some(file), Ok(())),
            Err(error) => (None, Err(error)),
        };
        let check_stamps = operation == Operation::Read && self.written.is_some();
        let mut mover =
            Mover { test: &self.test, walk, operation, pattern, check_stamps, moved: 0, wrong: 0 };
        if let Some(file) = file.as_mut() {
            status = mover.transfer_until(team, file.as_mut(), limit, true);
        }
        if self.test.stonewall.deadline.is_some() && operation != Operation::Check {
            share.stonewall = Some((self.clock.now() - share.times[2], mover.moved));
        }
        if self.test.stonewall.wear_out && operation == Operation::Write {
            let most = team.max_u64(mover.moved);
            if let (Some(file), Ok(())) = (file.as_mut(), &status) {
                status = mover.transfer_until(team, file.as_mut(), limit.min(most), false);
            }
        }
        if let Some(file) = file.as_mut() {
            let drained = mover.finish(file.as_mut());
            status = status.and(drained);
        }
        share.times[3] = self.clock.now();
        between(team);
        share.times[4] = self.clock.now();
        (share.transfers, share.wrong) = (mover.moved, mover.wrong);
        if let Some(file) = file {
            let (pool, closed) = file.close();
            self.pool = pool;
            status = status.and(closed);
        }
        share.times[5] = self.clock.now();
        status.map(|()| share)
    }

    /// Reduces the ranks' results.
    fn join(&self, team: &Team, share: &RankResult) -> Phase {
        let [open, opened, begin, end, close, closed] = share.times;
        let spread = |from: f64, to: f64| team.max(to) - team.min(from);
        let transfers = team.sum_u64(share.transfers);
        let own_latency = match share.transfers {
            0 => f64::INFINITY,
            n => (end - begin) / n as f64,
        };
        let stonewall = share.stonewall.map(|(seconds, moved)| AtDeadline {
            seconds: team.max(seconds),
            bytes: team.sum_u64(moved) * self.test.transfer,
            transfers: (team.min_u64(moved), team.max_u64(moved)),
        });
        Phase {
            bytes: transfers * self.test.transfer,
            transfers,
            seconds: spread(open, closed),
            open: spread(open, opened),
            transfer: spread(begin, end),
            close: spread(close, closed),
            latency: team.min(own_latency),
            wrong: team.sum_u64(share.wrong),
            stonewall,
        }
    }
}

/// Performs the transfers of a walk.
struct Mover<'a> {
    test: &'a Test,
    walk: &'a Walk,
    operation: Operation,
    pattern: Pattern,
    /// Check the offset stamps of each transfer that is read.
    check_stamps: bool,
    moved: u64,
    wrong: u64,
}

impl Mover<'_> {
    /// Transfers until `limit` or the deadline. With collective I/O a rank continues after an error, because the others
    /// wait for it.
    fn transfer_until(
        &mut self,
        team: &Team,
        file: &mut dyn Backend,
        limit: u64,
        stop_early: bool,
    ) -> Result<()> {
        let collective = self.test.access.is_collective() && !self.test.file_per_process;
        let deadline =
            self.test.stonewall.deadline.filter(|_| stop_early && self.operation != Operation::Check);
        let begin = Instant::now();
        let mut outcome = Ok(());
        let mut steps = team.steps();
        while self.moved < limit {
            let check_deadline = if collective { steps.next(team) } else { watchdog::check_deadline() };
            if check_deadline.is_err() {
                return outcome.and(check_deadline);
            }
            let step = self.step(file);
            self.moved += 1;
            if step.is_err() {
                outcome = outcome.and(step);
                if !collective {
                    break;
                }
            }
            if let Some(deadline) = deadline {
                let mut timed_out = begin.elapsed() > deadline;
                if collective {
                    timed_out = team.any(timed_out);
                }
                if timed_out {
                    break;
                }
            }
        }
        outcome
    }

    fn step(&mut self, file: &mut dyn Backend) -> Result<()> {
        let at = self.walk.offset(self.moved);
        if self.operation == Operation::Write {
            let pattern = self.pattern;
            file.write(at, &mut |at, buffer| pattern.stamp(buffer, at))?;
            return if self.test.fsync_each { file.sync() } else { Ok(()) };
        }
        file.read(at, &mut error_counter(self.operation, self.pattern, self.check_stamps, &mut self.wrong))
    }

    /// Completes what is in flight, and syncs.
    fn finish(&mut self, file: &mut dyn Backend) -> Result<()> {
        file.drain(&mut error_counter(self.operation, self.pattern, self.check_stamps, &mut self.wrong))?;
        if self.operation == Operation::Write && self.test.fsync { file.sync() } else { Ok(()) }
    }
}

/// Returns a read callback that adds data errors to `wrong`.
fn error_counter(
    operation: Operation,
    pattern: Pattern,
    check_stamps: bool,
    wrong: &mut u64,
) -> impl FnMut(u64, &[u8]) {
    move |at, buffer| {
        *wrong += match operation {
            Operation::Check => pattern.wrong_words(buffer, at),
            Operation::Read if check_stamps => u64::from(!pattern.is_stamped(buffer, at)),
            Operation::Read | Operation::Write => 0,
        };
    }
}
