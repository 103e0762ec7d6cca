//! Assigns a dedicated core to every vCPU of the busy guests (recipe `pin-all`).
//!
//! Each guest in turn goes into one last-level cache if it fits, else one NUMA node, else anywhere. Emptiest-first
//! gives each guest the most cache and memory bandwidth; tightest-first packs better, and is used only if it splits
//! fewer guests.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use trimtab_base::topology::{Cpu, CpuSet, Topology};

/// A physical core with its usable hardware threads.
#[derive(Clone, Debug)]
struct Core {
    core: u32,
    llc: u32,
    node: u32,
    cpus: CpuSet,
    speed: f64,
}

/// Maps a core to its domain at one level of the topology.
type Level = fn(&Core) -> (u32, u32);

/// The levels from smallest to largest: cache, NUMA node, host.
const LEVELS: [Level; 3] = [|c| (c.node, c.llc), |c| (c.node, 0), |_| (0, 0)];

/// Which domain to choose among those that are large enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prefer {
    Emptiest,
    Tightest,
}

/// The cores of every guest, one per vCPU, and how many guests are split between nodes and between caches.
struct Layout {
    seats: Vec<Vec<CpuSet>>,
    split: (usize, usize),
}

/// Returns a core for every vCPU, or `None` if there are too few. `guests` lists the allowed CPUs of each vCPU, by
/// guest in placement order. With `shares_cores`, too few cores are made up for by their second threads.
pub(super) fn pack(
    topology: &Topology,
    guests: &[Vec<CpuSet>],
    shares_cores: bool,
) -> Option<Vec<Vec<CpuSet>>> {
    if guests.iter().map(Vec::len).sum::<usize>() > topology.cpus.len() {
        return None;
    }
    let layouts = [Prefer::Emptiest, Prefer::Tightest].map(|prefer| lay_out(topology, guests, prefer));
    let whole = layouts.into_iter().flatten().min_by_key(|l| l.split).map(|l| l.seats);
    whole.or_else(|| lay_out_threads(topology, guests).filter(|_| shares_cores))
}

/// Hands out all cores, and only then their second threads, beginning with the cores that were handed out last.
fn lay_out_threads(topology: &Topology, guests: &[Vec<CpuSet>]) -> Option<Vec<Vec<CpuSet>>> {
    let (mut free, mut seats) = (cores(topology), Vec::<CpuSet>::new());
    for vcpus in guests {
        let mut together = choose_cores(&free, vcpus, Prefer::Tightest).unwrap_or_default().into_iter();
        for bound in vcpus {
            let any = || free.iter().find(|c| !c.cpus.and(bound).is_empty()).cloned();
            let seat = if let Some(core) = together.next().or_else(any) {
                free.retain(|c| c.core != core.core);
                core.cpus
            } else {
                let second = |seat: &CpuSet| seat.iter().skip(1).find(|cpu| bound.contains(*cpu));
                let (cpu, shared) = seats.iter_mut().rev().find_map(|seat| Some((second(seat)?, seat)))?;
                *shared = shared.minus(&CpuSet::one(cpu));
                CpuSet::one(cpu)
            };
            seats.push(seat);
        }
    }
    let mut seats = seats.into_iter();
    Some(guests.iter().map(|vcpus| seats.by_ref().take(vcpus.len()).collect()).collect())
}

fn lay_out(topology: &Topology, guests: &[Vec<CpuSet>], prefer: Prefer) -> Option<Layout> {
    let mut free = cores(topology);
    let mut layout = Layout { seats: Vec::new(), split: (0, 0) };
    for vcpus in guests {
        let taken = choose_cores(&free, vcpus, prefer)?;
        let split = |level: Level| taken.windows(2).any(|w| level(&w[0]) != level(&w[1]));
        layout.split.0 += usize::from(split(LEVELS[1]));
        layout.split.1 += usize::from(split(LEVELS[0]));
        free.retain(|c| taken.iter().all(|t| t.core != c.core));
        layout.seats.push(taken.into_iter().map(|c| c.cpus).collect());
    }
    Some(layout)
}

fn cores(topology: &Topology) -> Vec<Core> {
    let mut cores: BTreeMap<u32, Core> = BTreeMap::new();
    for &Cpu { cpu, core, llc, node, .. } in &topology.cpus {
        let new = || Core { core, llc, node, cpus: CpuSet::new(), speed: topology.speed(cpu) };
        cores.entry(core).or_insert_with(new).cpus.extend([cpu]);
    }
    cores.into_values().collect()
}

/// Chooses one guest's cores from the smallest level at which it fits.
fn choose_cores(free: &[Core], vcpus: &[CpuSet], prefer: Prefer) -> Option<Vec<Core>> {
    let room = |level: Level, core: &Core| free.iter().filter(|other| level(other) == level(core)).count();
    let mut near: Vec<&Core> = free.iter().collect();
    // A guest that spans domains starts in the emptiest, so that it spans as few as possible.
    near.sort_by_cached_key(|c| {
        let slowness = (1000.0 * (1.0 - c.speed)) as u32;
        (slowness, Reverse(room(LEVELS[1], c)), c.node, Reverse(room(LEVELS[0], c)), c.llc, c.core)
    });
    LEVELS.into_iter().find_map(|level| {
        let mut places: BTreeMap<(u32, u32), Vec<&Core>> = BTreeMap::new();
        for &core in &near {
            places.entry(level(core)).or_default().push(core);
        }
        let mut places: Vec<Vec<&Core>> = places.into_values().collect();
        match prefer {
            Prefer::Emptiest => places.sort_by_cached_key(|p| Reverse((room(LEVELS[1], p[0]), p.len()))),
            Prefer::Tightest => places.sort_by_key(Vec::len),
        }
        places.iter().find_map(|place| assign(place, vcpus))
    })
}

/// Gives each vCPU a core from `place` that its affinity allows.
fn assign(place: &[&Core], vcpus: &[CpuSet]) -> Option<Vec<Core>> {
    let mut left = place.to_vec();
    vcpus
        .iter()
        .map(|bound| {
            let at = left.iter().position(|c| !c.cpus.and(bound).is_empty())?;
            Some(left.remove(at).clone())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One core per CPU; `llcs` has the number of cores of each cache, `per_node` caches to a node.
    fn host(llcs: &[u32], per_node: u32) -> Topology {
        let all = llcs.iter().zip(0..).flat_map(|(&n, llc)| (0..n).map(move |_| llc));
        let cpus =
            all.zip(0..).map(|(llc, cpu)| Cpu { cpu, core: cpu, llc, package: 0, node: llc / per_node });
        Topology { cpus: cpus.collect(), ..Topology::default() }
    }

    fn packed(topology: &Topology, sizes: &[usize]) -> Vec<String> {
        let guests: Vec<Vec<CpuSet>> = sizes.iter().map(|&n| vec![topology.cpu_set(); n]).collect();
        let union = |seats: &Vec<CpuSet>| seats.iter().flat_map(CpuSet::iter).collect::<CpuSet>().to_string();
        pack(topology, &guests, false).unwrap_or_default().iter().map(union).collect()
    }

    #[test]
    fn every_guest_gets_one_cache_where_it_fits() {
        assert_eq!(packed(&host(&[4, 4], 1), &[3, 3]), ["0-2", "4-6"]);
        assert_eq!(
            packed(&host(&[4, 4], 1), &[2, 2]),
            ["0-1", "4-5"],
            "and one of its own while there is room"
        );
        assert_eq!(packed(&host(&[4, 4], 1), &[4, 3, 1]), ["0-3", "4-6", "7"]);
    }

    #[test]
    fn one_node_where_no_cache_is_large_enough() {
        assert_eq!(packed(&host(&[2, 2, 2, 2], 2), &[3, 3]), ["0-2", "4-6"]);
        assert_eq!(packed(&host(&[2, 2, 2, 2], 2), &[5]), ["0-4"], "and all nodes for who needs them");
        assert_eq!(packed(&host(&[2, 2, 2, 2], 2), &[2, 2]), ["0-1", "4-5"], "nodes fill evenly");
    }

    #[test]
    fn packs_tighter_where_room_for_all_would_split_one() {
        // The emptiest first would leave one core in each cache for the last two vCPUs.
        assert_eq!(packed(&host(&[6, 6], 1), &[3, 3, 2, 2, 2]), ["0-2", "3-5", "6-7", "8-9", "10-11"]);
    }

    #[test]
    fn bounds_are_kept_and_too_few_cores_are_no_layout() {
        let topology = host(&[4, 4], 1);
        let bound: CpuSet = "2-6".parse().unwrap();
        let seats = pack(&topology, &[vec![bound.clone(); 3]], false).unwrap();
        assert_eq!(seats[0], [4, 5, 6].map(CpuSet::one), "the cache that has three of them");
        assert!(pack(&topology, &[vec![bound; 6]], true).is_none() && packed(&topology, &[5, 4]).is_empty());
    }
}
