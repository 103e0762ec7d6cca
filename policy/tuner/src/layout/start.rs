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
    /// What it needs.
    pub size: Size,
    /// The position of the node that has its memory or its PCI device.
    pub near: Option<usize>,
}

/// Those of these numbers of cells that divide the vCPUs evenly. A job would advance with its most crowded cell.
pub fn cell_counts(vcpus: u32, counts: std::ops::RangeInclusive<u32>) -> impl Iterator<Item = u32> {
    counts.filter(move |count| vcpus.is_multiple_of(*count))
}

/// The position of each cell's node; `None` if one finds no room. A cell goes `near` if it fits there, or else to the emptiest node.
pub fn nodes(mut free: Vec<Size>, wishes: &[Wish]) -> Option<Vec<usize>> {
    let fits = |at: usize, free: Size| free.cores >= wishes[at].size.cores && free.kib >= wishes[at].size.kib;
    let (mut order, mut chosen) = (Vec::from_iter(0..wishes.len()), vec![0; wishes.len()]);
    order.sort_by_key(|&at| {
        (wishes[at].near.is_none_or(|node| !fits(at, free[node])), Reverse(wishes[at].size.cores))
    });
    for at in order {
        let Wish { size, near } = wishes[at];
        let open = (0..free.len()).filter(|node| fits(at, free[*node]));
        let node = open.min_by_key(|&node| (near != Some(node), Reverse(free[node].cores)))?;
        free[node] = Size { cores: free[node].cores - size.cores, kib: free[node].kib - size.kib };
        chosen[at] = node;
    }
    Some(chosen)
}
