//! A division of the caches among the cells, and the small changes by which it may be improved.

use super::machine::Machine;
use super::nodes::Share;
use super::{Cell, Counts, best, mix};
use std::collections::BTreeSet;
use std::ops::Range;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Division {
    pub(super) counts: Counts,
    /// The cells in these caches of a node share all of them alike, because one could lose by a fixed neighbour.
    pub(super) pooled: BTreeSet<usize>,
}

impl Division {
    pub(super) fn of(counts: Counts) -> Self {
        Self { counts, pooled: BTreeSet::new() }
    }

    /// The division that the cells' pins make now. Cells without pins get what is left, near their memory.
    pub(super) fn present(
        machine: &Machine,
        cells: &[Cell],
        needs: &[usize],
        shares: &[Share],
    ) -> Option<Self> {
        let (caches, cpus) = (&machine.caches, Vec::from_iter(cells.iter().map(Cell::cpus)));
        let is_pooled = |cache: &usize| {
            let computing = cells.iter().zip(&cpus).filter(|(cell, _)| cell.is_placed && !cell.does_io());
            computing.filter(|it| caches[*cache].cpus.is_subset(it.1)).count() > 1
        };
        let pooled: BTreeSet<usize> = (0..caches.len()).filter(is_pooled).collect();
        let mut counts = vec![vec![0; caches.len()]; cells.len()];
        let mut free = Vec::from_iter(caches.iter().map(|it| it.cores.len()));
        let mut order = Vec::from_iter(0..cells.len());
        order.sort_by_key(|at| (!cells[*at].is_placed, cpus[*at].len()));
        for at in order {
            let (cell, own) = (&cells[at], &mut counts[at]);
            let within = Vec::from_iter(caches.iter().map(|it| it.cpus.and(&cpus[at])));
            for core in 0..needs[at] {
                let pin = &cell.vcpus[(core * cell.vcpus.len()).div_ceil(needs[at])];
                let score = |&cache: &usize| {
                    let is_left = own[cache] * machine.threads < within[cache].len();
                    let room = 1e-4 * free[cache] as f64;
                    if cell.is_placed && is_left && !pin.and(&within[cache]).is_empty() {
                        return 3.0 - f64::from(pooled.contains(&cache)) + room;
                    }
                    shares[at].memory[caches[cache].node] + 0.05 * f64::from(own[cache] > 0) + room
                };
                let is_open =
                    |it: &usize| free[*it] > 0 && !cell.barred.contains(&machine.nodes[caches[*it].node].id);
                let cache = best((0..caches.len()).filter(is_open), score)?;
                own[cache] += 1;
                free[cache] -= 1;
            }
        }
        Some(Self { counts, pooled })
    }

    /// The division after the `n`th of an endless series of arbitrary changes.
    pub(super) fn changed(&self, machine: &Machine, n: usize) -> Self {
        let (mut next, mut number) = (self.clone(), mix(n));
        let mut any = |count: usize| {
            number = mix(number);
            number % count
        };
        // A last row has the cores that nobody gets.
        let free =
            |at: usize| machine.caches[at].cores.len() - self.counts.iter().map(|it| it[at]).sum::<usize>();
        next.counts.push((0..machine.caches.len()).map(free).collect());
        let cell = n % self.counts.len();
        let own = Vec::from_iter((0..machine.caches.len()).filter(|it| self.counts[cell][*it] > 0));
        let (from, to) = (own[any(own.len())], any(machine.caches.len()));
        let [leaves, comes] = [from, to].map(|cache| {
            let inside = Vec::from_iter((0..next.counts.len()).filter(|it| next.counts[*it][cache] > 0));
            inside[any(inside.len())]
        });
        let [here, there] = [from, to].map(|it| machine.nodes[machine.caches[it].node].caches.clone());
        let most = next.counts[leaves][from].min(next.counts[comes][to]);
        match any(12) {
            0 if here.len() > 1 => next.pooled.extend(here),
            1 if here.len() > 1 => next.pooled.extend([from, here.start + any(here.len())]),
            2 if self.pooled.contains(&from) => _ = next.pooled.remove(&from),
            3..=4 if here != there => next.swap([leaves, comes], here, there, usize::MAX),
            5..=6 if here != there => next.swap([leaves, comes], 0..machine.caches.len(), there, usize::MAX),
            _ => next.swap(
                [leaves, comes],
                from..from + 1,
                to..to + 1,
                [most, most, most.div_ceil(2), 1][any(4)],
            ),
        }
        next.counts.pop();
        next
    }

    /// Exchanges up to so many `cores` that `a` has in the caches `from` with those that `b` has in the caches `to`.
    fn swap(&mut self, [a, b]: [usize; 2], from: Range<usize>, to: Range<usize>, mut cores: usize) {
        for (from, to) in
            from.filter(|it| !to.contains(it)).flat_map(|from| to.clone().map(move |to| (from, to)))
        {
            let count = cores.min(self.counts[a][from]).min(self.counts[b][to]);
            for (cell, from, to) in [(a, from, to), (b, to, from)] {
                self.counts[cell][from] -= count;
                self.counts[cell][to] += count;
            }
            cores -= count;
        }
    }
}
