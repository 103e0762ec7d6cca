//! Estimates what a layout brings, and how likely it is to slow each guest. No trial will tell.
//!
//! Nobody knows which guest floods a cache, which one minds that, or what remote memory costs. So a layout is compared with the kernel's
//! own placement in a fixed set of scenarios that cover the plausible values.
//!
//! The simulator has the same ranges and the same form of the losses, so it cannot show that they are wrong. All remote nodes count as
//! equally far.

use super::division::Division;
use super::machine::Machine;
use super::nodes::Share;
use super::unpinned::{self, BALANCED};
use super::{Cell, Site, mix};
use std::array::from_fn;
use std::ops::Range;

const SCENARIOS: usize = 256;
/// How many cores' part of a cache a running thread fills. Each order of magnitude is equally likely.
const PRESSURE: Range<f32> = 0.1..8.0;
/// How much longer a guest's work takes once all its data has been displaced, distributed likewise.
const SENSITIVITY: Range<f32> = 0.02..1.0;
/// How much longer work takes with all its memory on another node.
const REMOTE: Range<f32> = 0.05..0.35;
/// The same with its NIC or GPU on another node.
const REMOTE_CARD: f32 = 0.2;
/// What the second thread of a core adds to the first.
const SECOND_THREAD: f64 = 0.2;
/// The part of the memory that counts as having followed the vCPUs. The rest stands for the time until it has.
const ARRIVED: f64 = 0.95;
/// A guest counts as slowed if it loses about 3 % of its speed. A gradual limit shows the search the way.
const SLOWED: Range<f32> = 0.02..0.04;

/// A value for each scenario.
type Row = [f32; SCENARIOS];

/// A guest's speed as the mean over its vCPUs, and as that of its slowest vCPU, with which a job advances.
type Speeds = [Row; 2];

/// Some vCPUs of a cell that fare alike.
struct Group {
    cell: usize,
    /// Their part of the cell's vCPUs.
    part: f64,
    /// The position of their node.
    node: usize,
    /// A number for the caches that they share with other guests, and the cores of those.
    shared: Option<(usize, usize)>,
    /// The part of the cell's memory on their node, and on all nodes where the cell runs. NUMA balancing sorts the pages among those.
    local: f64,
    reached: f64,
}

/// A placement compared with the kernel's.
#[derive(Clone)]
pub(super) struct Odds {
    /// The expected gain of all vCPUs.
    pub(super) gain: f64,
    /// For each guest, the chance that it gets slower.
    pub(super) harm: Vec<f64>,
}

/// The scenarios for one host.
pub(super) struct Risks<'a> {
    site: Site<'a>,
    machine: &'a Machine,
    cells: &'a [Cell],
    /// The busy vCPUs and the pressure of each guest.
    busy: Vec<f64>,
    pressures: Vec<Row>,
    /// A guest's sensitivity concerns no other, so all can have the same.
    sensitivity: Row,
    remote: Row,
    balanced: Row,
    untouched: Vec<Speeds>,
}

/// Numbers that cover 0..1 evenly, in an order that is unrelated to that of any other `series` (a Latin hypercube).
fn strata(series: usize) -> Row {
    let mut order: [usize; SCENARIOS] = from_fn(|at| at);
    order.sort_by_cached_key(|at| mix(series * SCENARIOS + at));
    order.map(|at| (at as f32 + 0.5) / SCENARIOS as f32)
}

/// It adds in eight lanes, which the compiler turns into vector instructions.
fn mean(row: &Row) -> f64 {
    let sums = row.as_chunks::<8>().0.iter().fold([0.0; 8], |sums, it| from_fn(|at| sums[at] + it[at]));
    f64::from(sums.iter().sum::<f32>()) / SCENARIOS as f64
}

impl<'a> Risks<'a> {
    /// `memory` has the parts of each cell's memory on each node.
    pub(super) fn new(site: Site<'a>, machine: &'a Machine, cells: &'a [Cell], memory: &[Vec<f64>]) -> Self {
        let mut busy = vec![0.0; cells.iter().map(|it| it.guest + 1).max().unwrap_or(0)];
        cells.iter().for_each(|cell| busy[cell.guest] += cell.busy as f64);
        let by_magnitude =
            |series, it: Range<f32>| strata(series).map(|at| it.start * (it.end / it.start).powf(at));
        let risks = Self {
            site,
            machine,
            cells,
            pressures: (0..busy.len()).map(|guest| by_magnitude(guest + 2, PRESSURE)).collect(),
            busy,
            sensitivity: by_magnitude(0, SENSITIVITY),
            remote: strata(1).map(|at| REMOTE.start + (REMOTE.end - REMOTE.start) * at),
            balanced: from_fn(|at| f32::from(site.numa.balances) * BALANCED[at % BALANCED.len()] as f32),
            untouched: Vec::new(),
        };
        Self { untouched: risks.unpinned(memory), ..risks }
    }

    /// The odds of a layout.
    pub(super) fn of_layout(&self, shares: &[Share], division: &Division) -> Odds {
        let (mut groups, mut cores_speed) = (Vec::<Group>::new(), vec![0.0; self.busy.len()]);
        let speed = |crowding: f64| SECOND_THREAD + (1.0 - SECOND_THREAD) / crowding.max(1.0);
        let (usual, shared) = (speed(self.machine.crowding(self.cells)), self.shared(division));
        for (cell, (it, share)) in self.cells.iter().zip(shares).enumerate() {
            let (all, busy) = (share.cores.iter().sum::<usize>() as f64, it.busy as f64);
            cores_speed[it.guest] += speed(busy / all) / usual * busy / self.busy[it.guest];
            let memory = share.memory_after(match share.follows {
                true if self.site.moves_memory => 1.0,
                true => ARRIVED,
                false => 0.0,
            });
            let reached = memory.iter().zip(&share.cores).filter(|it| *it.1 > 0).map(|it| it.0).sum();
            let first = groups.len();
            for (cache, cores) in division.counts[cell].iter().enumerate().filter(|it| *it.1 > 0) {
                let (node, shared, part) =
                    (self.machine.caches[cache].node, shared[cache], *cores as f64 / all);
                match groups[first..].iter_mut().find(|it| (it.node, it.shared) == (node, shared)) {
                    Some(group) => group.part += part,
                    None => groups.push(Group { cell, part, node, shared, local: memory[node], reached }),
                }
            }
        }
        let mut speeds = vec![[[0.0; SCENARIOS], [1.0; SCENARIOS]]; self.busy.len()];
        self.rate(&mut groups, |guest, part, speed| {
            // Wherever cores are shared, the slowest rank of a job shares one.
            let ([mean, slowest], part) = (&mut speeds[guest], part * cores_speed[guest] as f32);
            for at in 0..SCENARIOS {
                mean[at] += part * speed[at];
                slowest[at] = speed[at].min(slowest[at]);
            }
        });
        self.compare(&speeds)
    }

    /// [`Group::shared`] for each cache.
    fn shared(&self, Division { counts, pooled }: &Division) -> Vec<Option<(usize, usize)>> {
        let (mut all, mut numbers) = (Vec::new(), 0..);
        let cores = |cache: &usize| self.machine.caches[*cache].cores.len();
        for node in &self.machine.nodes {
            let size = pooled.range(node.caches.clone()).map(cores).reduce(|a, b| a + b);
            let pool = size.and_then(|size| Some((numbers.next()?, size)));
            all.extend(node.caches.clone().map(
                |cache| match counts.iter().filter(|it| it[cache] > 0).count() {
                    _ if pooled.contains(&cache) => pool,
                    0 | 1 => None,
                    _ => Some((numbers.next()?, cores(&cache))),
                },
            ));
        }
        all
    }

    /// The odds without pins, if the cells' `memory` is where a layout has drawn it.
    pub(super) fn without_pins(&self, memory: &[Vec<f64>]) -> Odds {
        self.compare(&self.unpinned(memory))
    }

    /// Without pins, a group's part is only the chance that a vCPU is there.
    fn unpinned(&self, memory: &[Vec<f64>]) -> Vec<Speeds> {
        let mut speeds = vec![[[0.0; SCENARIOS]; 2]; self.busy.len()];
        for first in 0..BALANCED.len() {
            let parts = unpinned::parts(self.machine, self.cells, memory, self.balanced[first].into());
            let (mut groups, mut lots) = (Vec::new(), vec![Vec::new(); self.busy.len()]);
            for (cell, (parts, memory)) in parts.iter().zip(memory).enumerate() {
                let reached = memory.iter().zip(parts).filter(|it| *it.1 > 0.0).map(|it| it.0).sum();
                groups.extend(parts.iter().enumerate().filter(|it| *it.1 > 1e-4).map(|(node, &part)| {
                    let shared = Some((node, self.machine.nodes[node].cores));
                    Group { cell, part, node, shared, local: memory[node], reached }
                }));
            }
            self.rate(&mut groups, |guest, part, speed| lots[guest].push((part, *speed)));
            for (([mean, slowest], lots), busy) in speeds.iter_mut().zip(&lots).zip(&self.busy) {
                let mut lots = Vec::from_iter(lots);
                for at in (first..SCENARIOS).step_by(BALANCED.len()) {
                    lots.sort_by(|a, b| a.1[at].total_cmp(&b.1[at]));
                    // The part of the vCPUs in better places, and the chance that all are there.
                    let (mut better, mut all_better) = (1.0_f32, 1.0);
                    for (part, speed) in &lots {
                        better -= part;
                        let rest = if all_better < 1e-3 { 0.0 } else { better.max(0.0).powi(*busy as i32) };
                        mean[at] += part * speed[at];
                        slowest[at] += (all_better - rest) * speed[at];
                        all_better = rest;
                    }
                }
            }
        }
        speeds
    }

    /// Calls `found` for each group, with its guest, its part of that guest's vCPUs, and its speed.
    fn rate(&self, groups: &mut [Group], mut found: impl FnMut(usize, f32, &Row)) {
        let guest = |it: &Group| self.cells[it.cell].guest;
        let fill = |filled: &mut [Row], groups: &[Group], sign: f64| {
            for (it, (place, cores)) in groups.iter().filter_map(|it| Some((it, it.shared?))) {
                let load = (sign * self.cells[it.cell].load * it.part / cores as f64) as f32;
                filled[place]
                    .iter_mut()
                    .zip(&self.pressures[guest(it)])
                    .for_each(|(sum, it)| *sum += load * it);
            }
        };
        groups.sort_by_key(guest);
        let places = groups.iter().filter_map(|it| it.shared).max().map_or(0, |it| it.0 + 1);
        let mut filled = vec![[0.0; SCENARIOS]; places];
        fill(&mut filled, groups, 1.0);
        for own in groups.chunk_by(|a, b| guest(a) == guest(b)) {
            fill(&mut filled, own, -1.0);
            for it in own {
                let (cell, node) = (&self.cells[it.cell], self.machine.nodes[it.node].id);
                let others = it.shared.map_or(&[0.0; SCENARIOS], |it| &filled[it.0]);
                let sortable = f32::from(cell.is_balanced()) * (it.reached - it.local) as f32;
                let card = REMOTE_CARD * f32::from(cell.card.is_some_and(|it| it != node));
                let speed = from_fn(|at| {
                    let remote = self.remote[at] * (1.0 - it.local as f32 - self.balanced[at] * sortable);
                    1.0 / (1.0 + card + remote + self.sensitivity[at] * others[at] / (1.0 + others[at]))
                });
                found(cell.guest, (it.part * cell.busy as f64 / self.busy[cell.guest]) as f32, &speed);
            }
            fill(&mut filled, own, 1.0);
        }
    }

    fn compare(&self, speeds: &[Speeds]) -> Odds {
        let mut odds = Odds { gain: 0.0, harm: vec![0.0; self.busy.len()] };
        let all: f64 = self.busy.iter().sum();
        let slowed = |gain: f32| ((-gain - SLOWED.start) / (SLOWED.end - SLOWED.start)).clamp(0.0, 1.0);
        for (guest, busy) in self.busy.iter().enumerate().filter(|it| *it.1 > 0.0) {
            for (now, untouched) in speeds[guest].iter().zip(&self.untouched[guest]) {
                let gains: Row = from_fn(|at| now[at] / untouched[at] - 1.0);
                odds.gain += mean(&gains) / 2.0 * busy / all;
                odds.harm[guest] += mean(&gains.map(slowed)) / 2.0;
            }
        }
        odds
    }
}
