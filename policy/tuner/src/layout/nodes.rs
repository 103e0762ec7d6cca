//! Chooses the NUMA nodes of each cell.

use super::machine::{Machine, Node, presence};
use super::start::{self, Size, Wish};
use super::unpinned::{self, BALANCED, home};
use super::{Cell, Counts, Site, best};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

/// A node with less than this part has none to speak of.
const TRACE: f64 = 0.05;
/// Memory is drawn to a node only if it fits into this part of what is free there.
const ROOM: f64 = 0.9;
/// What speaks for a node, relative to its having all of the memory: caches of one's own, cores for all vCPUs, and being empty.
const OWN_CACHES: f64 = 0.5;
const ALL_CORES: f64 = 0.6;
const EMPTY: f64 = 0.2;

/// What a cell has on each node.
#[derive(Clone, Default)]
pub(super) struct Share {
    pub(super) cores: Vec<usize>,
    /// The parts of its memory. Where those are unknown, it is taken to be where the vCPUs are, which touched it first.
    pub(super) memory: Vec<f64>,
    /// The same before any layout.
    pub(super) first_memory: Vec<f64>,
    /// How strongly each node draws it. Memory that is on its way counts as there.
    pull: Vec<f64>,
    /// The parts of its vCPUs that the kernel would run there without pins.
    pub(super) unpinned: Vec<f64>,
    /// Whether the kernel may be left to bring the memory to the cores, and whether their nodes also have room for it.
    may_follow: bool,
    pub(super) follows: bool,
}

impl Share {
    /// The part of its memory that is on nodes where it has no cores.
    pub(super) fn away(&self) -> f64 {
        self.memory.iter().zip(&self.cores).filter(|it| *it.1 == 0).map(|it| it.0).sum()
    }

    /// The parts of its memory once this part has `arrived` from the nodes on which it has no cores.
    pub(super) fn memory_after(&self, arrived: f64) -> Vec<f64> {
        let each = || self.memory.iter().zip(&self.cores);
        let per_core = arrived * self.away() / self.cores.iter().sum::<usize>().max(1) as f64;
        each()
            .map(
                |(part, &cores)| {
                    if cores == 0 { (1.0 - arrived) * part } else { part + per_core * cores as f64 }
                },
            )
            .collect()
    }
}

/// The number of nodes that a cell may keep. Each brings its memory's bandwidth, which a guest without cells gives up only to its neighbours.
pub(super) fn due(machine: &Machine, cells: &[Cell], needs: &[usize], at: usize) -> usize {
    let is_whole = cells.iter().filter(|it| it.guest == cells[at].guest).count() == 1;
    if is_whole { machine.nodes.len() * needs[at] / needs.iter().sum::<usize>() } else { 1 }
}

/// Gives the shares the cores of these `counts`, and finds whose memory has room to follow.
pub(super) fn take_counts(
    site: Site<'_>,
    machine: &Machine,
    cells: &[Cell],
    counts: &Counts,
    shares: &mut [Share],
) {
    let mut nodes = Nodes::new(site, machine);
    for ((cell, counts), share) in cells.iter().zip(counts).zip(shares) {
        (share.cores, share.follows) = (machine.by_node(counts), share.may_follow);
        nodes.take(cell, share);
    }
}

/// The share of each cell, still without cores.
pub(super) fn locate(site: Site<'_>, machine: &Machine, cells: &[Cell]) -> Vec<Share> {
    let nodes = || machine.nodes.iter();
    let known = |parts: &BTreeMap<u32, f64>, otherwise: &[f64]| match parts.is_empty() {
        true => otherwise.to_vec(),
        false => {
            // No pin changes the distance to a node without CPUs.
            let has_cpus = |node: &u32| site.topology.cpus.iter().any(|it| it.node == *node);
            let all = parts.iter().filter(|it| has_cpus(it.0)).map(|it| it.1).sum::<f64>().max(1e-9);
            nodes().map(|node| parts.get(&node.id).map_or(0.0, |part| part / all)).collect()
        }
    };
    let shares = Vec::from_iter(cells.iter().map(|cell| {
        let now: Vec<f64> = nodes().map(|node| presence(cell, &node.cpus)).collect();
        let memory = known(&cell.memory, &now);
        let first_memory = known(&cell.first_memory, &memory);
        let away: f64 = memory.iter().zip(&now).filter(|it| *it.1 == 0.0).map(|it| it.0).sum();
        let is_under_way = cell.is_placed && away >= TRACE;
        let follows = site.numa.balances && cell.movable_kib.is_some() && (!cell.is_young || is_under_way);
        let pull = if follows && cell.is_placed { now } else { memory.clone() };
        Share {
            cores: vec![0; memory.len()],
            memory,
            first_memory,
            pull,
            unpinned: Vec::new(),
            may_follow: follows,
            follows,
        }
    }));
    let first = Vec::from_iter(shares.iter().map(|it| it.first_memory.clone()));
    let parts = unpinned::parts(machine, cells, &first, f64::from(site.numa.balances) * BALANCED[1]);
    shares.into_iter().zip(parts).map(|(share, unpinned)| Share { unpinned, ..share }).collect()
}

/// How the cells get their nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Each goes to its memory if it fits there. Otherwise it is gathered if its memory can follow, and spread if not.
    Usual,
    /// The same, but it is gathered even if its memory stays behind. A job then meets the worst neighbour of fewer nodes.
    Gathered,
    /// Each is spread as its memory is.
    Spread,
    /// Each is spread as the kernel would spread it.
    Unpinned,
}

/// What is left of a node.
struct Room {
    cores: usize,
    /// The cores in caches that nobody has yet.
    unshared: usize,
    /// The cores that are needed by the cells that are at home here, and have yet to choose.
    claimed: usize,
    kib: f64,
}

struct Nodes<'a> {
    site: Site<'a>,
    machine: &'a Machine,
    rooms: Vec<Room>,
}

/// The share of each cell; `None` if the admin's bounds leave one too few cores.
pub(super) fn share_out(
    site: Site<'_>,
    machine: &Machine,
    cells: &[Cell],
    needs: &[usize],
    rule: Rule,
    mut shares: Vec<Share>,
) -> Option<Vec<Share>> {
    let mut nodes = Nodes::new(site, machine);
    let spreads = matches!(rule, Rule::Spread | Rule::Unpinned);
    let pulls = Vec::from_iter(shares.iter().map(|it| it.pull.clone()));
    let claim = |at: usize| home(&pulls[at]).map(|node| (node, needs[at]));
    (0..cells.len()).filter_map(claim).for_each(|(node, cores)| nodes.rooms[node].claimed += cores);
    let fits_at_home = |nodes: &Nodes, at: usize, follows: bool| {
        let must_share = |node: usize| nodes.rooms[node].unshared < needs[at] && site.moves_memory && follows;
        home(&pulls[at]).filter(|node| nodes.free(&cells[at], *node) >= needs[at] && !must_share(*node))
    };
    let mut order: Vec<usize> = (0..cells.len()).collect();
    order.sort_by_key(|&at| {
        let cell = &cells[at];
        // Those that are spread choose from the smallest on, since a few cores more or less change little for a large one.
        let size = if spreads { needs[at] } else { 0 };
        (cell.barred.is_empty(), size, !cell.is_placed, cell.movable_kib.is_some(), Reverse(needs[at]))
    });
    // Those that fit at home choose before the others.
    let mut queue: VecDeque<(usize, bool)> =
        order.into_iter().map(|at| (at, !spreads && cells[at].barred.is_empty())).collect();
    while let Some((at, may_wait)) = queue.pop_front() {
        let (cell, share, need, pull) = (&cells[at], &mut shares[at], needs[at], &pulls[at]);
        let home = fits_at_home(&nodes, at, share.follows);
        if home.is_none() && may_wait {
            queue.push_back((at, false));
            continue;
        }
        claim(at).into_iter().for_each(|(node, cores)| nodes.rooms[node].claimed -= cores);
        match home {
            _ if rule == Rule::Unpinned => share.cores = nodes.spread(cell, &share.unpinned, need)?,
            _ if rule == Rule::Spread => share.cores = nodes.spread(cell, &share.memory, need)?,
            Some(node) => share.cores[node] = need,
            None => {
                let width =
                    due(machine, cells, needs, at).min(pull.iter().filter(|part| **part >= TRACE).count());
                share.cores = nodes.gather(cell, share.follows, pull, need, width)?;
                share.follows &= nodes.has_memory(cell, share);
                // Threads that do I/O change places all the time, so none of them has its pages near anyway.
                if !share.follows && !cell.does_io() && rule == Rule::Usual {
                    share.cores = nodes.spread(cell, &share.memory, need)?;
                }
            }
        }
        nodes.take(cell, share);
    }
    Some(shares)
}

/// A single node for each cell: the one that its memory is tied to, or else the emptiest. It is `None` if a cell finds no room.
pub(super) fn one_each(
    site: Site<'_>,
    machine: &Machine,
    cells: &[Cell],
    needs: &[usize],
) -> Option<Vec<Share>> {
    let free = |node: &Node| Size {
        cores: node.cores,
        kib: site.numa.free_kib.get(&node.id).copied().unwrap_or_default(),
    };
    let wishes = Vec::from_iter(cells.iter().zip(needs).map(|(cell, &cores)| Wish {
        size: Size { cores, kib: cell.movable_kib.unwrap_or_default() },
        near: machine.nodes.iter().position(|node| cell.memory.contains_key(&node.id)),
    }));
    let share = |(at, node): (usize, usize)| {
        let cores = (0..machine.nodes.len()).map(|it| if it == node { needs[at] } else { 0 }).collect();
        (cells[at].memory.is_empty() || wishes[at].near == Some(node))
            .then(|| Share { cores, ..Share::default() })
    };
    start::nodes(machine.nodes.iter().map(free).collect(), &wishes)?
        .into_iter()
        .enumerate()
        .map(share)
        .collect()
}

impl<'a> Nodes<'a> {
    fn new(site: Site<'a>, machine: &'a Machine) -> Self {
        let free = |node: &Node| ROOM * site.numa.free_kib.get(&node.id).map_or(0.0, |kib| *kib as f64);
        let room =
            |node: &Node| Room { cores: node.cores, unshared: node.cores, claimed: 0, kib: free(node) };
        Self { site, machine, rooms: machine.nodes.iter().map(room).collect() }
    }

    fn free(&self, cell: &Cell, node: usize) -> usize {
        if cell.barred.contains(&self.machine.nodes[node].id) { 0 } else { self.rooms[node].cores }
    }

    /// Cores on as few nodes as possible, but on at least `width`.
    fn gather(
        &self,
        cell: &Cell,
        follows: bool,
        pull: &[f64],
        need: usize,
        width: usize,
    ) -> Option<Vec<usize>> {
        let largest = self.machine.nodes.iter().map(|node| node.cores).max()?;
        let (mut cores, mut left) = (vec![0; pull.len()], need);
        let each = need.div_ceil(width.max(need.div_ceil(largest)));
        while left > 0 {
            let wanted = each.min(left);
            let free = |node: usize| self.free(cell, node) - cores[node];
            let score = |&node: &usize| {
                let may_go = follows && self.site.moves_memory;
                let Room { unshared, claimed, .. } = self.rooms[node];
                let spare = free(node).saturating_sub(claimed);
                let has_caches = unshared >= claimed + wanted && (may_go || pull[node] >= TRACE);
                let near = if may_go { EMPTY * pull[node] } else { pull[node] };
                let new = if cores[node] == 0 { near + OWN_CACHES * f64::from(has_caches) } else { 0.0 };
                new + ALL_CORES * spare.min(wanted) as f64 / wanted as f64
                    + EMPTY * spare as f64 / largest as f64
            };
            let node = best((0..pull.len()).filter(|node| free(*node) > 0), score)?;
            let taken = wanted.min(free(node));
            cores[node] += taken;
            left -= taken;
        }
        Some(cores)
    }

    /// Cores in proportion to these parts.
    fn spread(&self, cell: &Cell, parts: &[f64], need: usize) -> Option<Vec<usize>> {
        let mut cores = vec![0; parts.len()];
        for _ in 0..need {
            let open = (0..parts.len()).filter(|node| cores[*node] < self.free(cell, *node));
            let room = |node: usize| 1.0 + 1e-4 * (self.free(cell, node) - cores[node]) as f64;
            let node = best(open, |&node| (parts[node] + 1e-6) * room(node) / (2 * cores[node] + 1) as f64)?;
            cores[node] += 1;
        }
        Some(cores)
    }

    fn has_memory(&self, cell: &Cell, share: &Share) -> bool {
        incoming_kib(cell, share).zip(&self.rooms).all(|(kib, room)| kib <= room.kib)
    }

    fn take(&mut self, cell: &Cell, share: &mut Share) {
        share.follows &= self.has_memory(cell, share);
        for (at, kib) in incoming_kib(cell, share).enumerate() {
            let (room, node) = (&mut self.rooms[at], &self.machine.nodes[at]);
            let in_whole_caches = share.cores[at].next_multiple_of(node.cores.div_ceil(node.caches.len()));
            room.cores -= share.cores[at];
            room.unshared = room.unshared.saturating_sub(in_whole_caches);
            room.kib -= if share.follows { kib } else { 0.0 };
        }
    }
}

/// The memory that would follow the cell's cores to each node.
fn incoming_kib(cell: &Cell, share: &Share) -> impl Iterator<Item = f64> {
    let (all, kib) = (share.cores.iter().sum::<usize>().max(1), cell.movable_kib.unwrap_or_default());
    let lacking = move |(cores, part): (&usize, &f64)| (*cores as f64 / all as f64 - part).max(0.0);
    share.cores.iter().zip(&share.memory).map(move |it| lacking(it) * kib as f64)
}
