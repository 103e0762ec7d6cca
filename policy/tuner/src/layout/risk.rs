//! Estimates what a layout brings, and how likely it is to slow each guest. No trial will tell.
//!
//! Nobody knows which guest floods a cache, which one minds that, or what remote memory costs. So a layout is compared with the kernel's
//! own placement in a fixed set of scenarios that cover the plausible values.

use super::machine::Machine;
use super::nodes::Share;
use super::unpinned::{self, BALANCED};
use super::{Cell, Counts, Site};
use std::collections::BTreeSet;
use std::ops::Range;

const SCENARIOS: usize = 48;
/// How many cores' part of a cache a running thread fills. Each order of magnitude is equally likely.
const PRESSURE: Range<f64> = 0.1..8.0;
/// How much longer a guest's work takes once all its data has been displaced, distributed likewise, and the mean of that.
const SENSITIVITY: Range<f64> = 0.02..1.0;
const MEAN_SENSITIVITY: f64 = 0.25;
/// How much longer work takes with all its memory on another node.
const REMOTE: Range<f64> = 0.05..0.35;
/// The same with its NIC or GPU on another node.
const REMOTE_CARD: f64 = 0.2;
/// What the second thread of a core adds to the first.
const SECOND_THREAD: f64 = 0.2;
/// The part of the memory that counts as having followed the vCPUs. The rest stands for the time until it has.
const ARRIVED: f64 = 0.8;
/// A guest counts as slowed if it loses more than this part of its speed.
const TOLERATED: f64 = 0.03;
/// The loss of this part counts so many times more.
const SEVERE: f64 = 0.07;
const SEVERE_WEIGHT: f64 = 3.0;

/// Some vCPUs of a cell that fare alike.
struct Group {
    cell: usize,
    /// Their part of the cell's vCPUs.
    part: f64,
    /// The position of their node.
    node: usize,
    /// A number for their cache, or for all caches of a node, and its cores.
    place: usize,
    cores: f64,
    /// The part of the cell's memory on other nodes, and how much of that NUMA balancing can sort to the vCPUs there.
    remote: f64,
    sortable: f64,
}

/// What slows vCPUs in one scenario.
#[derive(Clone, Copy, Default)]
struct Drag {
    /// The part of their data that others displace from the cache.
    displaced: f64,
    /// How much longer their work takes because of remote memory and devices.
    remote: f64,
}

impl Drag {
    fn time(self, sensitivity: f64) -> f64 {
        1.0 + sensitivity * self.displaced + self.remote
    }

    fn plus(self, other: Self, part: f64) -> Self {
        Self { displaced: self.displaced + part * other.displaced, remote: self.remote + part * other.remote }
    }
}

/// For each scenario and guest: the mean over its vCPUs, and its slowest vCPU, with which a job advances.
type Drags = Vec<Vec<[Drag; 2]>>;

/// A placement compared with the kernel's.
pub(super) struct Odds {
    /// The expected gain of all vCPUs.
    pub(super) gain: f64,
    /// For each guest, the chance that it gets slower, weighted by how much.
    pub(super) harm: Vec<f64>,
}

/// The scenarios for one host.
pub(super) struct Risks<'a> {
    site: Site<'a>,
    machine: &'a Machine,
    cells: &'a [Cell],
    /// The busy vCPUs of each guest, and its pressure in each scenario.
    busy: Vec<f64>,
    pressures: Vec<[f64; SCENARIOS]>,
    untouched: Drags,
}

/// Numbers that cover 0..1 evenly, in an order that is unrelated to that of any other `series` (a Latin hypercube).
fn strata(series: usize) -> [f64; SCENARIOS] {
    let mut order: [usize; SCENARIOS] = std::array::from_fn(|at| at);
    let mix = |it: u64| (it ^ it >> 31).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    order.sort_by_key(|at| mix(mix((series * SCENARIOS + at + 1) as u64)));
    order.map(|at| (at as f64 + 0.5) / SCENARIOS as f64)
}

/// The part of the sensitivities for which `excess`, a linear function of them, is positive.
fn chance(excess: impl Fn(f64) -> f64) -> f64 {
    let Range { start, end } = SENSITIVITY;
    let (low, high) = (excess(start), excess(end));
    if (low > 0.0) == (high > 0.0) {
        return f64::from(low > 0.0);
    }
    let below = (1.0 + (end / start - 1.0) * low / (low - high)).log(end / start);
    if low > 0.0 { below } else { 1.0 - below }
}

impl<'a> Risks<'a> {
    /// `memory` has the parts of each cell's memory on each node.
    pub(super) fn new(site: Site<'a>, machine: &'a Machine, cells: &'a [Cell], memory: &[Vec<f64>]) -> Self {
        let mut busy = vec![0.0; cells.iter().map(|it| it.guest + 1).max().unwrap_or(0)];
        cells.iter().for_each(|cell| busy[cell.guest] += cell.busy as f64);
        let pressure = |at: f64| PRESSURE.start * (PRESSURE.end / PRESSURE.start).powf(at);
        let pressures = (0..busy.len()).map(|guest| strata(guest).map(pressure)).collect();
        let risks = Self { site, machine, cells, busy, pressures, untouched: Vec::new() };
        Self { untouched: risks.unpinned(memory), ..risks }
    }

    /// The odds of a layout. On the `pooled` nodes, all cells share all caches alike.
    pub(super) fn of_layout(&self, shares: &[Share], counts: &Counts, pooled: &BTreeSet<usize>) -> Odds {
        let (mut groups, mut cores_speed) = (Vec::new(), vec![0.0; self.busy.len()]);
        let speed = |crowding: f64| SECOND_THREAD + (1.0 - SECOND_THREAD) / crowding.max(1.0);
        let usual = speed(self.machine.crowding(self.cells));
        for (cell, (it, share)) in self.cells.iter().zip(shares).enumerate() {
            let (all, busy) = (share.cores.iter().sum::<usize>() as f64, it.busy as f64);
            cores_speed[it.guest] += speed(busy / all) / usual * busy / self.busy[it.guest];
            let memory = share.memory_after(match share.follows {
                true if self.site.moves_memory => 1.0,
                true => ARRIVED,
                false => 0.0,
            });
            let reached: f64 = memory.iter().zip(&share.cores).filter(|it| *it.1 > 0).map(|it| it.0).sum();
            for (n, node) in self.machine.nodes.iter().enumerate().filter(|(n, _)| share.cores[*n] > 0) {
                let (remote, sortable) = (1.0 - memory[n], reached - memory[n]);
                let mut add = |place, own: usize, cores: usize| {
                    groups.push(Group {
                        cell,
                        part: own as f64 / all,
                        node: n,
                        place,
                        cores: cores as f64,
                        remote,
                        sortable,
                    });
                };
                if pooled.contains(&n) {
                    add(node.caches.start, share.cores[n], node.cores);
                    continue;
                }
                let is_shared =
                    |at: &usize| counts.iter().map(|it| it[*at]).sum::<usize>() > counts[cell][*at];
                let (shared, own): (Vec<_>, Vec<_>) =
                    node.caches.clone().filter(|at| counts[cell][*at] > 0).partition(is_shared);
                shared.iter().for_each(|&at| add(at, counts[cell][at], self.machine.caches[at].cores.len()));
                if let Some(&first) = own.first() {
                    add(first, own.iter().map(|at| counts[cell][*at]).sum(), node.cores);
                }
            }
        }
        groups.sort_by_key(|it| self.cells[it.cell].guest);
        self.compare(&(0..SCENARIOS).map(|it| self.drags(&groups, it, true)).collect(), &cores_speed)
    }

    /// The odds without pins, if the cells' `memory` is where a layout has drawn it.
    pub(super) fn without_pins(&self, memory: &[Vec<f64>]) -> Odds {
        self.compare(&self.unpinned(memory), &vec![1.0; self.busy.len()])
    }

    fn balanced(&self, scenario: usize) -> f64 {
        f64::from(self.site.numa.balances) * BALANCED[scenario % BALANCED.len()]
    }

    fn unpinned(&self, memory: &[Vec<f64>]) -> Drags {
        let groups = Vec::from_iter((0..BALANCED.len()).map(|scenario| {
            let mut groups = Vec::new();
            for (cell, parts) in
                unpinned::parts(self.machine, self.cells, memory, self.balanced(scenario)).iter().enumerate()
            {
                let reached: f64 =
                    memory[cell].iter().zip(parts).filter(|it| *it.1 > 0.0).map(|it| it.0).sum();
                groups.extend(parts.iter().enumerate().map(|(place, &part)| {
                    let (cores, remote) = (self.machine.nodes[place].cores as f64, 1.0 - memory[cell][place]);
                    Group {
                        cell,
                        part,
                        node: place,
                        place,
                        cores,
                        remote,
                        sortable: reached - memory[cell][place],
                    }
                }));
            }
            groups.sort_by_key(|it| self.cells[it.cell].guest);
            groups
        }));
        (0..SCENARIOS).map(|it| self.drags(&groups[it % groups.len()], it, false)).collect()
    }

    /// What slows each guest in one scenario. Without pins, a group's part is only the chance that a vCPU is there.
    fn drags(&self, groups: &[Group], scenario: usize, is_pinned: bool) -> Vec<[Drag; 2]> {
        let guest = |it: &Group| self.cells[it.cell].guest;
        let fills =
            |it: &Group| self.cells[it.cell].load * it.part / it.cores * self.pressures[guest(it)][scenario];
        let remote = REMOTE.start + (REMOTE.end - REMOTE.start) * (scenario as f64 + 0.5) / SCENARIOS as f64;
        let mut filled = vec![0.0; self.machine.caches.len()];
        groups.iter().for_each(|it| filled[it.place] += fills(it));
        let (mut drags, mut lots) = (vec![[Drag::default(); 2]; self.busy.len()], Vec::new());
        for own in groups.chunk_by(|a, b| guest(a) == guest(b)) {
            let ([mean, slowest], busy) = (&mut drags[guest(&own[0])], self.busy[guest(&own[0])]);
            own.iter().for_each(|it| filled[it.place] -= fills(it));
            lots.extend(own.iter().map(|it| {
                let (cell, others) = (&self.cells[it.cell], filled[it.place]);
                let sorted = f64::from(cell.is_balanced()) * self.balanced(scenario) * it.sortable;
                let card =
                    REMOTE_CARD * f64::from(cell.card.is_some_and(|id| id != self.machine.nodes[it.node].id));
                let drag =
                    Drag { displaced: others / (1.0 + others), remote: remote * (it.remote - sorted) + card };
                (drag, it.part * cell.busy as f64 / busy)
            }));
            own.iter().for_each(|it| filled[it.place] += fills(it));
            // It is the sensitive guests that are at risk.
            lots.sort_by(|a, b| {
                b.0.time(2.0 * MEAN_SENSITIVITY).total_cmp(&a.0.time(2.0 * MEAN_SENSITIVITY))
            });
            // The part of the vCPUs in better places, and the chance that all are there.
            let (mut better, mut all_better) = (1.0_f64, 1.0);
            for (drag, part) in lots.drain(..) {
                better -= part;
                let rest = if is_pinned { 0.0 } else { better.max(0.0).powi(busy as i32) };
                (*mean, *slowest, all_better) =
                    (mean.plus(drag, part), slowest.plus(drag, all_better - rest), rest);
            }
        }
        drags
    }

    /// `cores_speed` is each guest's mean speed by its share of the cores, over that without pins.
    fn compare(&self, drags: &Drags, cores_speed: &[f64]) -> Odds {
        let mut odds = Odds { gain: 0.0, harm: vec![0.0; self.busy.len()] };
        let (all, weight) = (self.busy.iter().sum::<f64>().max(1.0), 0.5 / SCENARIOS as f64);
        for (now, untouched) in drags.iter().zip(&self.untouched) {
            for (guest, (now, untouched)) in now.iter().zip(untouched).enumerate() {
                // Wherever cores are shared, the slowest rank of a job shares one.
                for ((now, untouched), speed) in now.iter().zip(untouched).zip([cores_speed[guest], 1.0]) {
                    let gain = speed * untouched.time(MEAN_SENSITIVITY) / now.time(MEAN_SENSITIVITY) - 1.0;
                    odds.gain += weight * gain * self.busy[guest] / all;
                    let loses =
                        |part: f64| chance(|it| (1.0 - part) * now.time(it) - speed * untouched.time(it));
                    odds.harm[guest] += weight * (loses(TOLERATED) + SEVERE_WEIGHT * loses(SEVERE));
                }
            }
        }
        odds
    }
}
