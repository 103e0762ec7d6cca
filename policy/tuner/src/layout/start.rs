//! Cells and NUMA nodes for guests that are yet to start, and whose memory will be put where their cores are.

use std::cmp::Reverse;

/// What a NUMA node has left, or what a cell needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    /// Cores, or whatever else the caller hands out for vCPUs.
    pub cores: usize,
    /// Memory.
    pub kib: u64,
}

/// A cell that needs a NUMA node.
#[derive(Clone, Copy, Debug)]
pub struct Wish {
    /// A number that the cells of one guest have in common.
    pub guest: usize,
    /// What it needs.
    pub size: Size,
    /// The position of the node that has its memory or its PCI device.
    pub near: Option<usize>,
}

/// Those of these numbers of cells that divide the vCPUs evenly. A job would advance with its most crowded cell.
pub fn cell_counts(vcpus: u32, counts: std::ops::RangeInclusive<u32>) -> impl Iterator<Item = u32> {
    counts.filter(move |count| vcpus.is_multiple_of(*count))
}

/// The position of each cell's node; `None` if one finds no room. A cell goes `near` if it fits there, or else to the emptiest node on which
/// its guest has no cell yet.
pub fn nodes(mut free: Vec<Size>, wishes: &[Wish]) -> Option<Vec<usize>> {
    let (mut order, mut chosen) = (Vec::from_iter(0..wishes.len()), vec![None; wishes.len()]);
    order.sort_by_key(|&at| (wishes[at].near.is_none(), Reverse(wishes[at].size.cores)));
    for at in order {
        let Wish { guest, size, near } = wishes[at];
        let rank = |&node: &usize| {
            let own = || wishes.iter().zip(&chosen).filter(|it| it.0.guest == guest);
            let (has_cell, is_wanted) =
                (own().any(|it| *it.1 == Some(node)), own().any(|it| it.0.near == Some(node)));
            (near != Some(node), has_cell, is_wanted, Reverse(free[node].cores))
        };
        let fits = |node: &usize| free[*node].cores >= size.cores && free[*node].kib >= size.kib;
        let node = (0..free.len()).filter(fits).min_by_key(rank)?;
        free[node] = Size { cores: free[node].cores - size.cores, kib: free[node].kib - size.kib };
        chosen[at] = Some(node);
    }
    chosen.into_iter().collect()
}
