//! Divides the caches of each node among the cells that have cores there.

use super::machine::{Cache, Machine, presence};
use super::nodes::Share;
use super::{Cell, Counts, best};
use std::cmp::Reverse;

/// The cores of a cell on one node.
struct Part<'a> {
    cell: &'a Cell,
    at: usize,
    /// Those that have no cache yet.
    left: usize,
    /// By cache: its cores, and the part of its vCPUs that is there now.
    cores: Vec<usize>,
    now: &'a [f64],
}

/// The part of each cell's vCPUs that is in each cache now.
pub(super) fn presences(machine: &Machine, cells: &[Cell]) -> Vec<Vec<f64>> {
    cells.iter().map(|cell| machine.caches.iter().map(|it| presence(cell, &it.cpus)).collect()).collect()
}

/// The cores of each cell in each cache. Cells share a cache only if their node has too few.
pub(super) fn share_out(machine: &Machine, cells: &[Cell], shares: &[Share], now: &[Vec<f64>]) -> Counts {
    let mut counts = vec![vec![0; machine.caches.len()]; cells.len()];
    for (n, node) in machine.nodes.iter().enumerate() {
        let caches = &machine.caches[node.caches.clone()];
        let part = |at: usize| {
            let now = &now[at][node.caches.clone()];
            Part { cell: &cells[at], at, left: shares[at].cores[n], cores: vec![0; caches.len()], now }
        };
        let mut parts: Vec<Part> = (0..cells.len()).filter(|at| shares[*at].cores[n] > 0).map(part).collect();
        fill(caches, &mut parts);
        widen(caches, &mut parts);
        for part in parts {
            counts[part.at][node.caches.clone()].copy_from_slice(&part.cores);
        }
    }
    counts
}

fn used(parts: &[Part], cache: usize) -> usize {
    parts.iter().map(|part| part.cores[cache]).sum()
}

/// How much a part would rather have this cache than another, between -1 and 1: its vCPUs are there, and those of no placed cell are.
fn liking(parts: &[Part], at: usize, cache: usize) -> f64 {
    let placed = parts.iter().filter(|it| it.cell.is_placed && it.at != parts[at].at);
    // A cell that has been spread over more caches than it needs has few of its vCPUs in each.
    let others = placed.map(|it| it.now[cache]).fold(0.0, f64::max);
    let own = parts[at].now[cache];
    if parts[at].cell.is_placed && own > 0.0 { 0.5 + own / 2.0 } else { own / 1e3 - others }
}

/// Again and again, gives the part that lacks most the emptiest cache.
fn fill(caches: &[Cache], parts: &mut [Part]) {
    let next = |parts: &[Part]| {
        let lacking = (0..parts.len()).filter(|at| parts[*at].left > 0);
        lacking.min_by_key(|at| (Reverse(parts[*at].left), !parts[*at].cell.is_placed))
    };
    while let Some(at) = next(parts) {
        let free = |cache: usize| caches[cache].cores.len() - used(parts, cache);
        let score = |&cache: &usize| {
            liking(parts, at, cache) - 2.0 * (used(parts, cache) + caches[cache].closed) as f64
        };
        let Some(cache) = best((0..caches.len()).filter(|cache| free(*cache) > 0), score) else { return };
        let taken = free(cache).min(parts[at].left);
        parts[at].cores[cache] += taken;
        parts[at].left -= taken;
    }
}

/// Hands out the caches that are left over, and spreads each part evenly over those that it has to itself. A guest would otherwise
/// lose the size of these caches, and on AMD's CPUs their links to memory. Nobody who has been placed is moved for that.
fn widen(caches: &[Cache], parts: &mut [Part]) {
    let own = |part: &Part| -> Vec<usize> {
        (0..caches.len()).filter(|it| part.cores[*it] > 0 && part.cores[*it] == used(parts, *it)).collect()
    };
    let mut owned: Vec<Vec<usize>> = parts.iter().map(own).collect();
    let cores: Vec<usize> =
        parts.iter().zip(&owned).map(|(part, own)| own.iter().map(|it| part.cores[*it]).sum()).collect();
    for cache in (0..caches.len()).filter(|it| used(parts, *it) + caches[*it].closed == 0) {
        let is_there = |at: usize| parts[at].cell.is_placed && parts[at].now[cache] > 0.0;
        let wants = |&at: &usize| {
            let is_new = !parts[at].cell.is_placed && !parts[at].cell.does_io();
            cores[at] > owned[at].len() && (is_new || is_there(at))
        };
        let crowding = |&at: &usize| cores[at] as f64 / owned[at].len() as f64;
        if let Some(at) = best((0..parts.len()).filter(wants), crowding) {
            owned[at].push(cache);
        }
    }
    for ((part, own), cores) in parts.iter_mut().zip(owned).zip(cores) {
        own.iter().for_each(|cache| part.cores[*cache] = 0);
        for _ in 0..cores {
            let open = own.iter().filter(|it| part.cores[**it] < caches[**it].cores.len());
            let Some(&cache) = best(open, |it| part.now[**it] / 2.0 - part.cores[**it] as f64) else { break };
            part.cores[cache] += 1;
        }
    }
}
