//! Searches for the best layout by simulated annealing. It shares no code with the tuner, and knows what no sensor shows: each guest's
//! sensitivity and pressure, and the host's constants. Like the tuner, it may make no guest more than 3 % slower.

use crate::world::host::{Constants, Draw, Guest, Load, numa};
use crate::world::{World, vcpu};
use std::collections::BTreeMap;
use trimtab_base::topology::CpuSet;
use trimtab_tuner::knob::KnobValue;
use trimtab_tuner::sample::ThreadRole;

const STEPS: u32 = 6_000;

struct Cell<'a> {
    guest: usize,
    it: &'a Guest,
    memory: &'a numa::Memory,
    vcpus: Vec<u32>,
}

struct Search<'a> {
    constants: &'a Constants,
    cells: Vec<Cell<'a>>,
    /// The node and the cores of each cache.
    caches: Vec<(u32, Vec<CpuSet>)>,
    /// The speed of each guest without pins.
    untouched: &'a [f64],
}

/// The cores of each cell in each cache. A last row has those that nobody gets.
type Counts = Vec<Vec<usize>>;

/// Pins the guests as well as it can.
pub(super) fn pin(w: &mut World, untouched: &[f64]) {
    let mut caches: BTreeMap<(u32, u32), BTreeMap<u32, CpuSet>> = BTreeMap::new();
    for cpu in &w.host.topology.cpus {
        caches.entry((cpu.node, cpu.llc)).or_default().entry(cpu.core).or_default().extend([cpu.cpu]);
    }
    let mut cells = Vec::new();
    for (guest, it) in w.host.guests.values().enumerate() {
        let vcpus =
            |cell| (0..it.vcpus).filter(|n| numa::cell_of(it, ThreadRole::Vcpu(*n)) == cell).collect();
        cells.extend(numa::memory(it).iter().enumerate().map(|(at, memory)| Cell {
            guest,
            it,
            memory,
            vcpus: vcpus(at),
        }));
    }
    let caches = caches.into_iter().map(|((node, _), cores)| (node, cores.into_values().collect())).collect();
    let mut search = Search { constants: &w.large.as_ref().unwrap().constants, cells, caches, untouched };
    let (counts, mut pins) = (search.anneal(), Vec::new());
    for (cell, counts) in search.cells.iter().zip(counts) {
        let own: Vec<CpuSet> =
            search.caches.iter_mut().zip(counts).flat_map(|(it, n)| it.1.drain(..n)).collect();
        let all: CpuSet = own.iter().flat_map(CpuSet::iter).collect();
        let cpus = |at: usize| if own.len() == cell.vcpus.len() { own[at].clone() } else { all.clone() };
        pins.extend(cell.vcpus.iter().enumerate().map(|(at, n)| (cell.guest, *n, cpus(at))));
    }
    for (guest, n, cpus) in pins {
        w.host.guests.values_mut().nth(guest).unwrap().knobs.insert(vcpu(n), KnobValue::Cpus(cpus));
    }
}

impl Search<'_> {
    /// The cells one after the other, each with its part of the cores.
    fn first(&self) -> Counts {
        let mut free: Vec<usize> = self.caches.iter().map(|it| it.1.len()).collect();
        let mut vcpus: usize = self.cells.iter().map(|it| it.vcpus.len()).sum();
        let mut counts = Vec::new();
        for cell in &self.cells {
            let mut left = cell.vcpus.len().min(cell.vcpus.len() * free.iter().sum::<usize>() / vcpus);
            vcpus -= cell.vcpus.len();
            let take = |free: &mut usize| {
                let taken = left.min(*free);
                (left, *free) = (left - taken, *free - taken);
                taken
            };
            counts.push(free.iter_mut().map(take).collect());
        }
        counts.push(free);
        counts
    }

    fn anneal(&self) -> Counts {
        let (draw, first) = (&mut Draw(1), self.first());
        let mut now = (self.worth(&first), first);
        let mut best = now.clone();
        for step in 0..STEPS {
            let next = self.changed(now.1.clone(), draw);
            let (worth, heat) =
                (self.worth(&next), 0.02 * 0.003_f64.powf(f64::from(step) / f64::from(STEPS)));
            if draw.chance(((worth - now.0) / heat).exp()) {
                now = (worth, next);
            }
            if now.0 > best.0 {
                best = now.clone();
            }
        }
        best.1
    }

    /// Swaps two nodes, two caches, or some cores of two cells.
    fn changed(&self, mut counts: Counts, draw: &mut Draw) -> Counts {
        let [a, b] = [(); 2].map(|()| (draw.share() * self.caches.len() as f64) as usize);
        let node =
            |at: usize| (0..self.caches.len()).filter(move |it| self.caches[*it].0 == self.caches[at].0);
        let kind = draw.share();
        if kind < 0.1 {
            node(a).zip(node(b)).for_each(|(a, b)| counts.iter_mut().for_each(|row| row.swap(a, b)));
        } else if kind < 0.3 && self.caches[a].1.len() == self.caches[b].1.len() {
            counts.iter_mut().for_each(|row| row.swap(a, b));
        } else if a != b {
            let [x, y] = [a, b]
                .map(|at| draw.of(&(0..counts.len()).filter(|it| counts[*it][at] > 0).collect::<Vec<_>>()));
            let cores = if draw.chance(0.7) { counts[x][a].min(counts[y][b]) } else { 1 };
            for (cell, from, to) in [(x, a, b), (y, b, a)] {
                counts[cell][from] -= cores;
                counts[cell][to] += cores;
            }
        }
        counts
    }

    /// The mean speed of all vCPUs once memory has followed them, less a price for harm.
    fn worth(&self, counts: &Counts) -> f64 {
        let crowding: Vec<f64> = self
            .cells
            .iter()
            .zip(counts)
            .map(|(it, row)| it.vcpus.len() as f64 / row.iter().sum::<usize>() as f64)
            .collect();
        // For each guest: its vCPUs, the sum of their speeds, the least, and whether that sets its pace.
        let mut guests = vec![(0.0, 0.0, 1.0_f64, false); self.untouched.len()];
        for (at, cell) in self.cells.iter().enumerate() {
            let own = || self.caches.iter().enumerate().filter(|(cache, _)| counts[at][*cache] > 0);
            let nodes = own().fold(0_u32, |nodes, (_, it)| nodes | 1 << it.0);
            let core = (1.0 + (crowding[at] - 1.0).min(1.0) * self.constants.second_thread) / crowding[at];
            for (cache, (node, cores)) in own() {
                let others = self.cells.iter().enumerate().filter(|(_, it)| it.guest != cell.guest);
                let pressure: f64 = others
                    .map(|(n, it)| counts[n][cache] as f64 * crowding[n] * it.it.program.traits.pressure)
                    .sum();
                let displaced =
                    cell.it.program.traits.sensitivity * pressure / (cores.len() as f64 + pressure);
                let speed = core / (1.0 + displaced + self.remoteness(cell, *node, nodes));
                let (vcpus, it) = (counts[at][cache] as f64 * crowding[at], &mut guests[cell.guest]);
                *it = (it.0 + vcpus, it.1 + vcpus * speed, it.2.min(speed), cell.it.load == Load::Ranks);
            }
        }
        let all: f64 = guests.iter().map(|it| it.0).sum();
        let each = guests.iter().zip(self.untouched).map(|(&(vcpus, sum, least, is_job), untouched)| {
            // The mean shows the way where the slowest rank does not change.
            let speed = if is_job { 0.95 * least + 0.05 * sum / vcpus } else { sum / vcpus };
            speed * vcpus / all - 5.0 * (0.975 - speed / untouched).max(0.0)
        });
        each.sum()
    }

    fn remoteness(&self, cell: &Cell, node: u32, nodes: u32) -> f64 {
        let all = cell.memory.values().sum::<u64>() as f64;
        let part = |at: u32| cell.memory.get(&at).map_or(0.0, |it| *it as f64 / all);
        let Constants { remote_memory, remote_card, numa_balancing, .. } = *self.constants;
        if numa_balancing == 0.0 || cell.it.card.is_some() {
            return remote_memory * (1.0 - part(node))
                + remote_card * f64::from(cell.it.card.is_some_and(|it| it != node));
        }
        let away: f64 = cell.memory.keys().filter(|at| nodes >> **at & 1 == 0).map(|at| part(*at)).sum();
        // Moving memory takes time, so of two equal layouts the one that moves less is better.
        remote_memory
            * ((1.0 - numa_balancing) * (1.0 - part(node) - away / f64::from(nodes.count_ones()))
                + 0.03 * away)
    }
}
