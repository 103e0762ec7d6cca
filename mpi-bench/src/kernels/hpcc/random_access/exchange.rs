//! RandomAccess over all ranks: each generates its part of the stream in chunks and hands updates to their owners.
//!
//! A chunk is at most 1024 values, the look-ahead that the rules allow. Updates travel around the ring of ranks in hops
//! of halving distance, so a chunk takes ceil(log2 P) messages on any number of ranks.

use mpi::datatype::PartitionMut;
use mpi::topology::SimpleCommunicator;
use mpi::traits::CommunicatorCollectives;

use super::super::doubling::{Hop, hops};
use super::sequence::Sequence;
use crate::error::Result;
use crate::memory::prefetch_for_write;
use crate::mpi_raw;
use crate::team::Team;

/// Updates generated per exchange. With two ranks about half are sent: 3.6 KB, below MPI's usual eager limit of 4 KiB.
const CHUNK: usize = 900;

/// Capacity for the updates that arrive at one rank. One chunk is expected, with a deviation of about its square root,
/// so 16 is ample.
const CAPACITY: usize = 16 * CHUNK;

/// HPCC's distribution of the table: the first `remainder` ranks hold one extra entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Layout {
    pub(super) log_size: u32,
    ranks: u64,
    rank: u64,
    least: u64,
    remainder: u64,
}

impl Layout {
    pub(super) fn new(log_size: u32, ranks: u64, rank: u64) -> Self {
        let size = 1u64 << log_size;
        Self { log_size, ranks, rank, least: size / ranks, remainder: size % ranks }
    }

    /// First global index of this rank.
    pub(super) fn first(&self) -> u64 {
        self.rank * self.least + self.rank.min(self.remainder)
    }

    /// Entries on this rank.
    pub(super) fn len(&self) -> usize {
        (self.least + u64::from(self.rank < self.remainder)) as usize
    }

    /// How far a global index is ahead of this rank's first, around the end of the table.
    #[inline]
    fn ahead(&self, index: u64) -> u64 {
        index.wrapping_sub(self.first()) & ((1 << self.log_size) - 1)
    }

    /// The rank that holds a global index.
    fn owner(&self, index: usize) -> usize {
        let index = index as u64;
        let top = (self.least + 1) * self.remainder;
        let owner =
            if index < top { index / (self.least + 1) } else { (index - self.remainder) / self.least };
        owner as usize
    }
}

/// Applies `updates` updates of this rank's part of the stream wherever they belong. Collective; `rounds` is the same on every
/// rank and covers the longest part.
///
/// # Errors
/// The phase timed out.
pub(super) fn update<S: Sequence>(
    team: &Team,
    layout: &Layout,
    table: &mut [u64],
    updates: u64,
    rounds: u64,
) -> Result<()> {
    let mut router = Router::new(team, layout);
    let mut value = S::at(4 * layout.first());
    let mut left = updates;
    let mut steps = team.steps();
    for _ in 0..rounds {
        steps.next(team)?;
        let now = left.min(CHUNK as u64) as usize;
        left -= now as u64;
        for slot in &mut router.data[..now] {
            value = S::next(value);
            *slot = value;
        }
        let mine = router.deliver::<S>(now);
        apply::<S>(table, mine, layout);
    }
    Ok(())
}

/// Rounds that `updates` need.
pub(super) fn rounds(updates: u64) -> u64 {
    updates.div_ceil(CHUNK as u64)
}

fn apply<S: Sequence>(table: &mut [u64], updates: &[u64], layout: &Layout) {
    const AHEAD: usize = 64;
    let first = layout.first() as usize;
    let local = |value: u64| S::index(value, layout.log_size) - first;
    for &value in updates.iter().take(AHEAD) {
        prefetch_for_write(table, local(value));
    }
    for (at, &value) in updates.iter().enumerate() {
        if let Some(&later) = updates.get(at + AHEAD) {
            prefetch_for_write(table, local(later));
        }
        table[local(value)] ^= value;
    }
}

/// Buffers and route of one rank.
struct Router<'a> {
    comm: &'a SimpleCommunicator,
    layout: &'a Layout,
    data: Vec<u64>,
    outgoing: Vec<u64>,
    /// Each hop, farthest first, with the number of entries from this rank's first to the first of the rank ahead.
    hops: Vec<(Hop, u64)>,
}

impl<'a> Router<'a> {
    fn new(team: &'a Team, layout: &'a Layout) -> Self {
        let with_reach = |hop: Hop| (hop, layout.ahead(Layout { rank: hop.ahead as u64, ..*layout }.first()));
        let hops = hops(team.index(), team.len()).rev().map(with_reach).collect();
        Self { comm: team.comm(), layout, data: vec![0; CAPACITY], outgoing: vec![0; CAPACITY], hops }
    }

    /// Routes the first `count` values of `data` to their owners and returns the updates for this rank.
    fn deliver<S: Sequence>(&mut self, mut count: usize) -> &[u64] {
        let layout = *self.layout;
        for &(hop, reach) in &self.hops {
            let (mut kept, mut sent) = (0, 0);
            for at in 0..count {
                let value = self.data[at];
                let away = usize::from(layout.ahead(S::index(value, layout.log_size) as u64) >= reach);
                // Store to both and advance one counter, which avoids an unpredictable branch.
                self.outgoing[sent] = value;
                self.data[kept] = value;
                sent += away;
                kept += 1 - away;
            }
            let outgoing = (&self.outgoing[..sent], hop.ahead as i32);
            let incoming = (&mut self.data[kept..], hop.behind as i32);
            count = kept + mpi_raw::sendrecv_counted(self.comm, outgoing, incoming, 0);
        }
        &self.data[..count]
    }
}

/// Undoes the updates with an independent algorithm (MPI_Alltoallv, owner by division) and counts the wrong local
/// entries.
pub(super) fn errors_after_replay<S: Sequence>(
    team: &Team,
    layout: &Layout,
    table: &mut [u64],
    updates: u64,
) -> u64 {
    const BLOCK: u64 = 1 << 16;
    let blocks = team.max(updates.div_ceil(BLOCK) as f64) as u64;
    let mut value = S::at(4 * layout.first());
    let mut left = updates;
    let first = layout.first() as usize;
    for _ in 0..blocks {
        let now = left.min(BLOCK);
        left -= now;
        let mut buckets = vec![Vec::new(); team.len()];
        for _ in 0..now {
            value = S::next(value);
            buckets[layout.owner(S::index(value, layout.log_size))].push(value);
        }
        for value in all_to_all(team, &buckets) {
            table[S::index(value, layout.log_size) - first] ^= value;
        }
    }
    super::local::wrong_entries(table, layout.first())
}

fn all_to_all(team: &Team, buckets: &[Vec<u64>]) -> Vec<u64> {
    let counts: Vec<i32> = buckets.iter().map(|b| mpi_raw::count(b.len())).collect();
    let mut incoming = vec![0; counts.len()];
    team.comm().all_to_all_into(&counts[..], &mut incoming[..]);
    let out = buckets.concat();
    let mut into = vec![0u64; incoming.iter().sum::<i32>() as usize];
    let (out_starts, into_starts) = (mpi_raw::displacements(&counts), mpi_raw::displacements(&incoming));
    let sent = mpi::datatype::Partition::new(&out[..], &counts[..], &out_starts[..]);
    let mut received = PartitionMut::new(&mut into[..], &incoming[..], &into_starts[..]);
    team.comm().all_to_all_varcount_into(&sent, &mut received);
    into
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Layout;

    proptest! {
        #[test]
        fn every_entry_has_one_owner_that_holds_it(log_size in 4u32..12, ranks in 1u64..16) {
            let layouts: Vec<Layout> = (0..ranks).map(|rank| Layout::new(log_size, ranks, rank)).collect();
            prop_assert_eq!(layouts.iter().map(Layout::len).sum::<usize>(), 1 << log_size);
            for index in 0..1usize << log_size {
                let owner = layouts[0].owner(index);
                let first = layouts[owner].first() as usize;
                prop_assert!((first..first + layouts[owner].len()).contains(&index));
            }
        }
    }
}
