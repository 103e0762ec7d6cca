//! Groups the CPUs that nothing tells apart, and spreads CPU time over the groups as the kernel's balancer does.

use super::mask::{Mask, members};
use std::collections::BTreeMap;
use trimtab_base::topology::{CpuSet, Topology};

/// CPUs of one cache that are in the same affinities, as are their SMT siblings.
#[derive(Default)]
pub(super) struct Cell {
    pub(super) cpus: Vec<u32>,
    /// The position of its cache.
    pub(super) cache: usize,
    pub(super) node: u32,
    /// The cell with the other threads of its cores, which may be this one.
    pub(super) sibling: Option<usize>,
}

pub(super) struct Cells {
    pub(super) all: Vec<Cell>,
    /// The CPUs of each cell.
    pub(super) sizes: Vec<f64>,
    /// The cells and the number of cores of each last-level cache.
    pub(super) caches: Vec<(Mask, f64)>,
}

impl Cells {
    pub(super) fn new<'a>(topology: &Topology, affinities: impl Iterator<Item = &'a CpuSet>) -> Self {
        let mut affinities: Vec<&CpuSet> = affinities.collect();
        affinities.dedup();
        affinities.sort();
        affinities.dedup();
        let within = |cpu| affinities.iter().map(|set| u8::from(set.contains(cpu))).collect::<Vec<_>>();
        let mut by_key: BTreeMap<_, (Cell, Option<u32>)> = BTreeMap::new();
        for cpu in &topology.cpus {
            let other = topology.cpus.iter().find(|it| it.core == cpu.core && it.cpu != cpu.cpu);
            let other = other.map(|it| it.cpu);
            let (cell, sibling) = by_key.entry((cpu.llc, within(cpu.cpu), other.map(within))).or_default();
            (cell.node, *sibling) = (cpu.node, other);
            cell.cpus.push(cpu.cpu);
        }
        let cpus = by_key
            .values()
            .enumerate()
            .flat_map(|(at, (cell, _))| cell.cpus.iter().map(move |cpu| (*cpu, at)));
        let positions: BTreeMap<u32, usize> = cpus.collect();
        let cell_of = |cpu| positions.get(&cpu).copied();
        let siblings: Vec<_> = by_key.values().map(|(_, other)| other.and_then(cell_of)).collect();
        let (mut cells, mut last) = (Self { all: Vec::new(), sizes: Vec::new(), caches: Vec::new() }, None);
        for (at, (((llc, ..), (cell, _)), sibling)) in by_key.into_iter().zip(siblings).enumerate() {
            if last.replace(llc) != Some(llc) {
                cells.caches.push((Mask::default(), 0.0));
            }
            let (cache, size) = (cells.caches.len() - 1, cell.cpus.len() as f64);
            cells.caches[cache].0 = cells.caches[cache].0 | Mask::one(at);
            cells.caches[cache].1 += if sibling.is_some() { size / 2.0 } else { size };
            cells.sizes.push(size);
            cells.all.push(Cell { cache, sibling, ..cell });
        }
        cells
    }

    pub(super) fn mask(&self, cpus: &CpuSet) -> Mask {
        let inside = self.all.iter().enumerate().filter(|(_, cell)| cpus.contains(cell.cpus[0]));
        inside.fold(Mask::default(), |set, (at, _)| set | Mask::one(at))
    }

    pub(super) fn size(&self, set: Mask) -> f64 {
        members(set).map(|cell| self.sizes[cell]).sum()
    }

    /// For each affinity, the part of its CPU time that runs on each cell. The narrowest must come first.
    pub(super) fn spread(&self, affinities: &[Mask], times: &[f64]) -> Vec<Vec<f64>> {
        let mut parts = vec![vec![0.0; self.all.len()]; affinities.len()];
        let mut busy = vec![0.0; self.all.len()];
        // Where affinities overlap, the earlier ones have to make room for the later ones.
        for _ in 0..affinities.len().min(3) {
            for ((&set, &time), parts) in affinities.iter().zip(times).zip(&mut parts) {
                members(set).for_each(|cell| busy[cell] -= time * parts[cell]);
                self.pour(set, time, &busy, parts);
                members(set).for_each(|cell| busy[cell] += time * parts[cell]);
            }
        }
        parts
    }

    /// Adds CPU time to the emptiest cores of a set, until they are level.
    fn pour(&self, set: Mask, time: f64, busy: &[f64], parts: &mut [f64]) {
        // For each cell: the threads that run on each of its cores, the time that adds one more, and its idle time.
        let vessel = |cell: usize| {
            let (size, sibling) = (self.sizes[cell], self.all[cell].sibling);
            let base = (busy[cell] + sibling.map_or(0.0, |other| busy[other])) / size;
            let width = if sibling.is_some_and(|other| set.contains(other)) { size / 2.0 } else { size };
            (base, width, (size - busy[cell]).max(1e-9 * size))
        };
        let vessels: Vec<(f64, f64, f64)> = members(set).map(vessel).collect();
        let at = |level: f64| {
            vessels.iter().map(move |(base, width, idle)| ((level - base) * width).max(0.0).min(*idle))
        };
        let (mut low, mut high) = (0.0, 4.0);
        if vessels.iter().any(|vessel| *vessel != vessels[0]) {
            for _ in 0..24 {
                let level = f64::midpoint(low, high);
                *(if at(level).sum::<f64>() < time { &mut low } else { &mut high }) = level;
            }
        }
        let sum: f64 = at(high).sum();
        members(set).zip(at(high)).for_each(|(cell, time)| parts[cell] = time / sum);
    }
}
