//! Computes where the threads of guests belong on a host that has room for all of them (docs/internals/TUNER.md).
//!
//! [`compute`] decides in turn how many cores each cell gets, on which NUMA nodes, in which caches, and which core each vCPU takes.

mod caches;
mod choice;
mod division;
mod machine;
mod nodes;
mod pins;
mod risk;
pub mod start;
mod unpinned;

use crate::sample::Numa;
use division::Division;
use machine::Machine;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::topology::{CpuSet, Topology};

/// A node with this part of the memory of a guest or a cell is its home.
pub(crate) const HOME: f64 = 0.75;
/// Where cores are shared, rounding leaves each cell at least this part of its even share of them.
const ROUNDED: f64 = 0.97;

/// The host, as far as a layout depends on it.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    /// Its CPUs, caches and nodes.
    pub topology: &'a Topology,
    /// The CPUs that may be handed out.
    pub open: &'a CpuSet,
    /// What its kernel does with memory, and how much is free.
    pub numa: &'a Numa,
    /// Whether a cell may be sent away from its memory, so that it gets caches of its own.
    pub moves_memory: bool,
    /// Whether its guests have more vCPUs than it has threads, so that a layout lasts only while some are idle.
    pub is_overcommitted: bool,
}

/// One NUMA cell of a guest. A guest without cells is a single one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cell {
    /// A number that the cells of one guest have in common.
    pub guest: usize,
    /// Where each vCPU is now: its pin, or the CPU on which it last ran. The set is empty if that is unknown.
    pub vcpus: Vec<CpuSet>,
    /// Whether those are the pins of an earlier layout.
    pub is_placed: bool,
    /// How many consecutive vCPUs the guest takes for the threads of one core; 0 counts as 1.
    pub threads_per_core: usize,
    /// The number of vCPUs that have work.
    pub busy: usize,
    /// The CPUs that the vCPUs want.
    pub load: f64,
    /// The CPUs that its share of the guest's emulator, I/O and vhost threads want.
    pub service: f64,
    /// The part of its memory on each node; empty if that is unknown.
    pub memory: BTreeMap<u32, f64>,
    /// The same before any layout drew it elsewhere; empty if none has.
    pub first_memory: BTreeMap<u32, f64>,
    /// The node of its passed-through NIC or GPU.
    pub card: Option<u32>,
    /// The size of its memory, if the kernel can move that.
    pub movable_kib: Option<u64>,
    /// Whether its place is too new for such a move to be likely to pay.
    pub is_young: bool,
    /// The nodes on which its admin does not let it run.
    pub barred: BTreeSet<u32>,
}

impl Cell {
    /// Whether its busy vCPUs rest now and then, so that the kernel keeps choosing new CPUs for them.
    pub(crate) fn sleeps(&self) -> bool {
        self.load < 0.9 * self.busy as f64
    }

    /// Whether its work keeps passing between vCPUs and service threads, each of which then needs any idle CPU at once.
    pub(crate) fn does_io(&self) -> bool {
        self.sleeps() && self.service > 0.25 * self.load
    }

    /// Whether NUMA balancing can keep its threads and pages together without pins.
    fn is_balanced(&self) -> bool {
        self.movable_kib.is_some() && !self.does_io()
    }

    fn cpus(&self) -> CpuSet {
        union(&self.vcpus)
    }
}

/// The affinities of one cell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pins {
    /// Those of its vCPUs, in their order.
    pub vcpus: Vec<CpuSet>,
    /// The CPUs for emulator, I/O and vhost threads; `None` if no cores are spare for them.
    pub service: Option<CpuSet>,
}

/// Why there is no layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Misfit {
    /// The guests compete for cores.
    #[error("the busy guests do not fit on the cores")]
    Full,
    /// Whoever got the slow cores would lose.
    #[error("the host's cores differ in speed")]
    UnevenCores,
    /// The guest of this number might get slower.
    #[error("a guest would be further from its memory, or more exposed to one neighbour in its cache")]
    Risky(usize),
}

/// The cores that each cell has in each cache, as `[cell][cache]`.
type Counts = Vec<Vec<usize>>;

/// The best pins of each cell, in the order of `cells`. If none are worth their risk, it gives the safest with the guest that is most at risk.
///
/// # Errors
/// The kernel should place these guests.
pub fn compute(site: Site<'_>, cells: &[Cell]) -> Result<(Vec<Pins>, Option<usize>), Misfit> {
    let (machine, needs) = measure(site, cells)?;
    let (division, at_risk) = choice::choose(site, &machine, cells, &needs)?;
    Ok((pins::of(&machine, cells, &division), at_risk))
}

/// The pins for guests that are yet to start, and whose memory will be put where their cores are. Each cell gets a single node.
///
/// # Errors
/// The cells do not fit like that.
pub fn compute_for_start(site: Site<'_>, cells: &[Cell]) -> Result<Vec<Pins>, Misfit> {
    let (machine, needs) = measure(site, cells)?;
    let shares = nodes::one_each(site, &machine, cells, &needs).ok_or(Misfit::Full)?;
    let counts = caches::share_out(&machine, cells, &shares, &caches::presences(&machine, cells));
    Ok(pins::of(&machine, cells, &Division::of(counts)))
}

/// The cores that there are, and how many of them each cell gets.
fn measure(site: Site<'_>, cells: &[Cell]) -> Result<(Machine, Vec<usize>), Misfit> {
    if site.open.iter().any(|cpu| site.topology.slow.contains_key(&cpu)) {
        return Err(Misfit::UnevenCores);
    }
    let machine = Machine::of(site);
    let needs = needs(&machine, cells).ok_or(Misfit::Full)?;
    Ok((machine, needs))
}

/// The cores of each cell: one for each vCPU if there are enough, or else one for each busy vCPU, or else an even share.
fn needs(machine: &Machine, cells: &[Cell]) -> Option<Vec<usize>> {
    let (cores, busy) = (machine.cores(), cells.iter().map(|cell| cell.busy).sum::<usize>());
    // A vCPU that sleeps leaves its core to the sibling, and only the kernel can follow that.
    if busy > cores && cells.iter().any(Cell::sleeps) {
        return None;
    }
    let part = if busy > cores { ROUNDED * cores as f64 / busy as f64 } else { 1.0 };
    let least = |cell: &Cell| {
        ((part * cell.busy as f64).ceil() as usize).max(cell.vcpus.len().div_ceil(machine.threads))
    };
    let mut needs: Vec<usize> = cells.iter().map(least).collect();
    for _ in 0..cores.checked_sub(needs.iter().sum())? {
        let crowding = |at: &usize| cells[*at].busy as f64 / needs[*at] as f64;
        let has_room = |barred: &BTreeSet<u32>| {
            let within = cells.iter().zip(&needs).filter(|it| it.0.barred.is_superset(barred)).map(|it| it.1);
            let open = machine.nodes.iter().filter(|it| !barred.contains(&it.id)).map(|it| it.cores);
            barred.is_empty() || within.sum::<usize>() < open.sum()
        };
        let short =
            (0..cells.len()).filter(|at| needs[*at] < cells[*at].vcpus.len() && has_room(&cells[*at].barred));
        let Some(at) = best(short, crowding) else { break };
        needs[at] += 1;
    }
    Some(needs)
}

/// The first item with the highest score.
fn best<T>(items: impl Iterator<Item = T>, score: impl Fn(&T) -> f64) -> Option<T> {
    items.map(|item| (score(&item), item)).min_by(|a, b| b.0.total_cmp(&a.0)).map(|(_, item)| item)
}

/// A number that looks unrelated to those for any other `n`.
fn mix(n: usize) -> usize {
    ((0..3).fold(n as u64 + 1, |it, _| (it ^ it >> 31).wrapping_mul(0x9e37_79b9_7f4a_7c15)) >> 32) as usize
}

/// The CPUs that are in any of these sets.
pub(crate) fn union<'a>(sets: impl IntoIterator<Item = &'a CpuSet>) -> CpuSet {
    sets.into_iter().fold(CpuSet::new(), |all, set| all.or(set))
}
