//! Estimates what a layout could cost a guest. No trial will tell, and without a PMU nobody knows which neighbour floods a cache.
//!
//! So each neighbour in turn is taken to be the one, and the guest is compared with what the kernel would give it on average.

use super::machine::Machine;
use super::nodes::Share;
use super::{Cell, Counts, Site, best};
use std::collections::BTreeSet;

/// How many cores' part of a cache a running thread fills: one of the worst neighbour, and any other.
const FLOODING: f64 = 4.0;
const USUAL: f64 = 1.0;
/// How much longer a sensitive guest's work takes once all its data has been displaced.
const SENSITIVITY: f64 = 0.5;
/// What remote memory is taken to cost where a layout ends it, and where a layout causes it.
const REMOTE_LEAST: f64 = 0.05;
const REMOTE_MOST: f64 = 0.3;
/// The most that a guest may lose in that worst case. Lower values harmed no fewer simulated guests, since layouts then end more often.
const TOLERATED: f64 = 0.14;
/// From this loss on, a node is pooled. That costs all its guests their own caches, so other nodes are tried first.
const POOLED: f64 = 0.18;

struct Risks<'a> {
    machine: &'a Machine,
    cells: &'a [Cell],
    shares: &'a [Share],
    counts: &'a Counts,
    site: Site<'a>,
}

/// The nodes whose cells have to share all caches alike, because one of them could lose by a fixed neighbour. Then the cell that
/// could still lose most, if that is too much.
pub(super) fn assess(
    site: Site<'_>,
    machine: &Machine,
    cells: &[Cell],
    shares: &[Share],
    counts: &Counts,
) -> (BTreeSet<usize>, Option<usize>) {
    let risks = Risks { machine, cells, shares, counts, site };
    let mut pooled = BTreeSet::new();
    for (n, node) in machine.nodes.iter().enumerate().filter(|(_, node)| node.caches.len() > 1) {
        let is_worse = |at: usize| {
            let fixed = node.caches.clone().filter(|it| counts[at][*it] > 0);
            fixed.map(|cache| risks.loss(at, cache, false)).any(|loss| loss > POOLED)
        };
        pooled.extend((0..cells.len()).any(is_worse).then_some(n));
    }
    let loss = |at: usize| {
        let own = machine.caches.iter().enumerate().filter(|(cache, _)| counts[at][*cache] > 0);
        // A job advances with its slowest rank.
        own.map(|(cache, it)| risks.loss(at, cache, pooled.contains(&it.node))).fold(f64::MIN, f64::max)
    };
    let at_risk = best(0..cells.len(), |at| loss(*at)).filter(|at| loss(*at) > TOLERATED);
    (pooled, at_risk)
}

impl Risks<'_> {
    /// So many cores as a part of all that a cell has.
    fn part(&self, at: usize, cores: usize) -> f64 {
        cores as f64 / self.shares[at].cores.iter().sum::<usize>() as f64
    }

    /// How much longer the work of a cell's vCPUs in this cache could take than without a layout.
    fn loss(&self, at: usize, cache: usize, is_pooled: bool) -> f64 {
        let (nodes, it) = (&self.machine.nodes, &self.machine.caches[cache]);
        // For each other guest: its running threads for each core around this cell, without and with the layout.
        let mut densities = vec![(0.0, 0.0); self.cells.iter().map(|it| it.guest + 1).max().unwrap_or(0)];
        for (other, cell) in self.cells.iter().enumerate().filter(|(_, it)| it.guest != self.cells[at].guest)
        {
            let meets = |n: usize| {
                self.shares[at].unpinned[n] * self.shares[other].unpinned[n] / nodes[n].cores as f64
            };
            let fixed = if is_pooled {
                self.part(other, self.shares[other].cores[it.node]) / nodes[it.node].cores as f64
            } else {
                self.part(other, self.counts[other][cache]) / (it.cores.len() + it.closed) as f64
            };
            densities[cell.guest].0 += cell.load * (0..nodes.len()).map(meets).sum::<f64>();
            densities[cell.guest].1 += cell.load * fixed;
        }
        let all = densities.iter().fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        let displaced = |all: f64, worst: f64| 1.0 - 1.0 / (1.0 + USUAL * (all - worst) + FLOODING * worst);
        let more = densities.iter().map(|it| displaced(all.1, it.1) - displaced(all.0, it.0));
        // A guest that is not sensitive gains nothing by a better cache.
        SENSITIVITY * more.fold(0.0, f64::max) + self.remoteness(at)
    }

    /// The same for the distance to its memory; below 0 for a gain.
    fn remoteness(&self, at: usize) -> f64 {
        let share = &self.shares[at];
        let nearer =
            |n: usize| share.memory[n] * (self.part(at, share.cores[n]) - self.shares[at].unpinned[n]);
        let nearer: f64 = (0..share.cores.len()).map(nearer).sum();
        let cost = match nearer > 0.0 {
            true => REMOTE_LEAST,
            false if share.follows && self.site.moves_memory => 0.0,
            false => REMOTE_MOST,
        };
        // The kernel has sorted the pages on every node to the vCPUs there, which a node without cores undoes.
        let is_sorted = self.site.numa.balances && self.cells[at].movable_kib.is_some() && !share.follows;
        let left_behind =
            share.cores.iter().zip(&share.memory).filter(|(cores, _)| is_sorted && **cores == 0);
        REMOTE_LEAST * left_behind.map(|(_, part)| part).sum::<f64>() - nearer * cost
    }
}
