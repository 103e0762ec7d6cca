//! A team is the set of ranks that run a kernel together: a communicator plus common collectives.

mod gather;

use std::time::Duration;

use mpi::collective::SystemOperation;
use mpi::datatype::Equivalence;
use mpi::topology::{Communicator, Rank, SimpleCommunicator};
use mpi::traits::{CommunicatorCollectives, Root};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, Kind, Result};
use crate::{mpi_raw, watchdog};

/// Polling interval of idle ranks.
const IDLE_POLL: Duration = Duration::from_millis(2);

/// A communicator with its size and rank read once.
pub struct Team {
    comm: SimpleCommunicator,
    rank: Rank,
    size: Rank,
    /// In the Star variant, all ranks that run the kernel at the same time.
    peers: Option<SimpleCommunicator>,
}

impl Team {
    /// Wraps a communicator.
    #[must_use]
    pub fn new(comm: SimpleCommunicator) -> Self {
        let (rank, size) = (comm.rank(), comm.size());
        Self { comm, rank, size, peers: None }
    }

    /// A single-rank team that synchronises with the other ranks of `world`. Collective.
    #[must_use]
    pub fn star(world: &Self) -> Self {
        Self { peers: Some(world.comm.duplicate()), ..Self::solo() }
    }

    /// All ranks that keep step with this team. Collective over those.
    pub(crate) fn with_peers(&self) -> Self {
        Self::new(self.peers.as_ref().unwrap_or(&self.comm).duplicate())
    }

    /// A team of only this rank.
    #[must_use]
    pub fn solo() -> Self {
        Self::new(SimpleCommunicator::self_comm())
    }

    /// The communicator, for calls of the `mpi` crate and of `mpi_raw`.
    #[must_use]
    pub fn comm(&self) -> &SimpleCommunicator {
        &self.comm
    }

    /// This rank, from 0.
    #[must_use]
    pub fn rank(&self) -> Rank {
        self.rank
    }

    /// Number of ranks, at least 1.
    #[must_use]
    pub fn size(&self) -> Rank {
        self.size
    }

    /// This rank as an index.
    #[must_use]
    pub fn index(&self) -> usize {
        usize::try_from(self.rank).unwrap_or_default()
    }

    /// Number of ranks as a length.
    #[must_use]
    pub fn len(&self) -> usize {
        usize::try_from(self.size).unwrap_or(1)
    }

    /// Never: a team has at least this rank.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        false
    }

    /// True on rank 0.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.rank == 0
    }

    /// Waits for every rank (busy, as MPI does: for use around timed regions).
    pub fn barrier(&self) {
        self.comm.barrier();
    }

    /// Waits for every rank that runs this kernel now: the team, or in Star all teams. For use around timed regions.
    pub fn barrier_with_peers(&self) {
        self.peers.as_ref().unwrap_or(&self.comm).barrier();
    }

    /// Waits for every rank without using the core: for ranks that have nothing to do.
    pub fn idle_barrier(&self) {
        mpi_raw::idle_barrier(&self.comm, IDLE_POLL);
    }

    /// Largest value over the ranks, on every rank.
    #[must_use]
    pub fn max(&self, value: f64) -> f64 {
        self.reduce(value, SystemOperation::max())
    }

    /// Smallest value over the ranks, on every rank.
    #[must_use]
    pub fn min(&self, value: f64) -> f64 {
        self.reduce(value, SystemOperation::min())
    }

    /// Sum over the ranks, on every rank.
    #[must_use]
    pub fn sum(&self, value: f64) -> f64 {
        self.reduce(value, SystemOperation::sum())
    }

    /// Sum of counters over the ranks, on every rank.
    #[must_use]
    pub fn sum_u64(&self, value: u64) -> u64 {
        self.reduce(value, SystemOperation::sum())
    }

    /// Smallest counter over the ranks, on every rank.
    #[must_use]
    pub fn min_u64(&self, value: u64) -> u64 {
        self.reduce(value, SystemOperation::min())
    }

    /// Largest counter over the ranks, on every rank.
    #[must_use]
    pub fn max_u64(&self, value: u64) -> u64 {
        self.reduce(value, SystemOperation::max())
    }

    /// Whether `condition` holds on any rank. Collective.
    #[must_use]
    pub fn any(&self, condition: bool) -> bool {
        self.max_u64(condition.into()) > 0
    }

    /// The largest number of ranks on one node. Collective.
    #[must_use]
    pub fn ranks_per_node(&self) -> u64 {
        self.max_u64(self.node().len() as u64)
    }

    fn reduce<T: Equivalence + Copy>(&self, value: T, op: SystemOperation) -> T {
        let mut all = [value];
        mpi_raw::all_reduce_in_place(&self.comm, &mut all, op);
        all[0]
    }

    /// Broadcasts rank 0's bytes.
    #[must_use]
    pub fn broadcast_bytes(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        let root = self.comm.process_at_rank(0);
        let mut len = bytes.len() as u64;
        root.broadcast_into(&mut len);
        bytes.resize(usize::try_from(len).unwrap_or_default(), 0);
        // An empty slice has address 1, which Open MPI takes for MPI_IN_PLACE.
        if len > 0 {
            root.broadcast_into(&mut bytes[..]);
        }
        bytes
    }

    /// Every rank's bytes, in rank order, on every rank. For small reports, never inside a timed region.
    #[must_use]
    pub fn gather_bytes(&self, mine: &[u8]) -> Vec<Vec<u8>> {
        let mut lens = vec![0u64; self.len()];
        self.comm.all_gather_into(&(mine.len() as u64), &mut lens[..]);
        let lens: Vec<usize> = lens.iter().map(|&n| usize::try_from(n).unwrap_or_default()).collect();
        // Open MPI rejects an entirely empty gather.
        if lens.iter().all(|&len| len == 0) {
            return vec![Vec::new(); lens.len()];
        }
        let counts: Vec<i32> = lens.iter().map(|&n| mpi_raw::count(n)).collect();
        let displs = mpi_raw::displacements(&counts);
        let mut all = vec![0u8; lens.iter().sum()];
        let mut partition = mpi::datatype::PartitionMut::new(&mut all[..], counts, &displs[..]);
        self.comm.all_gather_varcount_into(mine, &mut partition);
        displs.iter().zip(lens).map(|(&start, len)| all[start as usize..][..len].to_vec()).collect()
    }

    /// Every rank's value, in rank order, on every rank. The values travel as JSON, so one that contains a
    /// non-finite `f64` is left out. Not for timed regions. All ranks together hold the square of their number, so
    /// prefer [`Team::gather_on_root`].
    #[must_use]
    pub fn gather<T: Serialize + DeserializeOwned>(&self, mine: &T) -> Vec<T> {
        let all = self.gather_bytes(&serde_json::to_vec(mine).unwrap_or_default());
        all.iter().filter_map(|bytes| serde_json::from_slice(bytes).ok()).collect()
    }

    /// Runs `work` on rank 0. The other ranks get `T::default()`. Collective.
    ///
    /// # Errors
    /// Every rank fails if `work` does.
    pub fn on_root<T: Default>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.agree(if self.is_root() { work() } else { Ok(T::default()) })
    }

    /// Propagates errors: if any rank has failed or timed out, every rank returns an error. Collective.
    ///
    /// # Errors
    /// This rank's own error, or a copy of the lowest failing rank's.
    pub fn agree<T>(&self, mine: Result<T>) -> Result<T> {
        // Star teams share barriers, so one must not time out alone. The driver checks for all of them.
        let mine = match self.peers {
            None => mine.and_then(|value| watchdog::check_deadline().map(|()| value)),
            Some(_) => mine,
        };
        let failed_rank = if mine.is_err() { self.rank } else { self.size };
        let mut first = [failed_rank];
        mpi_raw::all_reduce_in_place(&self.comm, &mut first, SystemOperation::min());
        if first[0] == self.size {
            return mine;
        }
        let (kind, text) = match &mine {
            Err(error) => (error.kind(), error.to_string()),
            Ok(_) => (Kind::Environment, String::new()),
        };
        let root = self.comm.process_at_rank(first[0]);
        let mut head = [kind as u64, text.len() as u64];
        root.broadcast_into(&mut head[..]);
        let mut bytes = text.into_bytes();
        bytes.resize(usize::try_from(head[1]).unwrap_or_default(), 0);
        root.broadcast_into(&mut bytes[..]);
        match mine {
            Err(error) if self.rank == first[0] => Err(error),
            _ => Err(Error::Remote {
                rank: first[0],
                text: String::from_utf8_lossy(&bytes).into_owned(),
                kind: Kind::ALL.into_iter().find(|&k| k as u64 == head[0]).unwrap_or(Kind::Environment),
            }),
        }
    }

    /// A timeout checker for a loop that communicates.
    #[must_use]
    pub fn steps(&self) -> TimeoutChecker {
        TimeoutChecker { done: 0, stride: 1, next: 1, since: mpi::time() }
    }

    /// A new team of the ranks that pass the same colour, in rank order.
    ///
    /// # Panics
    /// On a negative colour.
    #[must_use]
    pub fn split(&self, colour: Rank) -> Self {
        let colour = mpi::topology::Color::with_value(colour);
        Self::new(self.comm.split_by_color(colour).expect("a defined colour always gives a communicator"))
    }

    /// The ranks that share this rank's memory (its node).
    #[must_use]
    pub fn node(&self) -> Self {
        Self::new(self.comm.split_shared(self.rank))
    }
}

/// Target interval between timeout checks, in seconds.
const CHECK_INTERVAL_S: f64 = 1.0;

/// Lets all ranks leave a loop at the same step after a timeout. It checks about once a second, however short the steps
/// are.
#[derive(Debug)]
pub struct TimeoutChecker {
    done: u64,
    /// Steps between checks; `next` is the step of the next check.
    stride: u64,
    next: u64,
    since: f64,
}

impl TimeoutChecker {
    /// Call before each step. Collective.
    ///
    /// # Errors
    /// Any rank has timed out.
    pub fn next(&mut self, team: &Team) -> Result<()> {
        if self.done == self.next {
            team.agree(Ok(()))?;
            let now = mpi::time();
            let most = self.stride as f64 * CHECK_INTERVAL_S / team.max(now - self.since).max(1e-9);
            self.stride = (most as u64).clamp(1, 2 * self.stride);
            (self.next, self.since) = (self.done + self.stride, now);
        }
        self.done += 1;
        Ok(())
    }
}

impl std::fmt::Debug for Team {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Team").field("rank", &self.rank).field("size", &self.size).finish_non_exhaustive()
    }
}
