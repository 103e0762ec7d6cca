//! Brings the ranks' reports to rank 0 along a binomial tree. Unlike `MPI_Gatherv` it has no displacements that could
//! overflow, and no rank talks to more than log2(ranks) others.

use mpi::topology::Communicator as _;
use mpi::traits::Root as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Team;
use crate::mpi_raw::{recv, send};

/// Above the kernels' tags, and below 32767, which every MPI library allows.
const TAG: i32 = 32_001;

/// The ranks that report to `rank`, ascending. Each brings the ranks between itself and the next one.
fn children(rank: usize, ranks: usize) -> impl Iterator<Item = usize> {
    let steps = (0..rank.trailing_zeros()).map(|bit| 1 << bit);
    steps.map(move |step| rank + step).take_while(move |child| *child < ranks)
}

/// The rank that `rank` reports to.
fn parent(rank: usize) -> Option<usize> {
    Some(rank & rank.checked_sub(1)?)
}

impl Team {
    /// Every rank's value, in rank order, on rank 0; empty on the others. The values travel as JSON, so one that
    /// contains a non-finite `f64` is left out. Collective; not for timed regions.
    #[must_use]
    pub fn gather_on_root<T: Serialize + DeserializeOwned>(&self, mine: &T) -> Vec<T> {
        // A line for each rank: compact JSON has no line breaks.
        let mut lines = serde_json::to_vec(mine).unwrap_or_default();
        lines.push(b'\n');
        for child in children(self.index(), self.len()) {
            let (mut len, end) = ([0u64], lines.len());
            recv(&self.comm, &mut len, child as i32, TAG);
            lines.resize(end + len[0] as usize, 0);
            recv(&self.comm, &mut lines[end..], child as i32, TAG);
        }
        let Some(parent) = parent(self.index()) else {
            return lines
                .split(|byte| *byte == b'\n')
                .filter_map(|l| serde_json::from_slice(l).ok())
                .collect();
        };
        send(&self.comm, &[lines.len() as u64], parent as i32, TAG);
        send(&self.comm, &lines, parent as i32, TAG);
        Vec::new()
    }

    /// The value of the lowest rank that has one, on every rank. Collective; not for timed regions.
    #[must_use]
    pub fn first<T: Serialize + DeserializeOwned>(&self, mine: Option<&T>) -> Option<T> {
        let owner = self.min_u64(mine.map_or(self.len(), |_| self.index()) as u64);
        let owner = i32::try_from(owner).ok().filter(|owner| *owner < self.size)?;
        let mut bytes = serde_json::to_vec(&mine).unwrap_or_else(|_| b"null".to_vec());
        let mut len = bytes.len() as u64;
        let root = self.comm.process_at_rank(owner);
        root.broadcast_into(&mut len);
        bytes.resize(len as usize, 0);
        root.broadcast_into(&mut bytes[..]);
        serde_json::from_slice(&bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::{children, parent};

    fn arrive(rank: usize, ranks: usize, order: &mut Vec<usize>) {
        order.push(rank);
        assert!(children(rank, ranks).count() <= ranks.next_power_of_two().ilog2() as usize);
        for child in children(rank, ranks) {
            assert_eq!(parent(child), Some(rank));
            arrive(child, ranks, order);
        }
    }

    #[test]
    fn every_report_arrives_once_and_in_order_over_few_links() {
        for ranks in (1..70).chain([513, 65_536, 99_999, 100_000]) {
            let mut order = Vec::new();
            arrive(0, ranks, &mut order);
            assert!(order.into_iter().eq(0..ranks), "{ranks} ranks");
        }
        assert_eq!(parent(0), None);
    }
}
