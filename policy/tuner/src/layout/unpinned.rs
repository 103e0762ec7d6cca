//! Estimates on which NUMA nodes the kernel runs vCPUs that have no pins.

use super::machine::Machine;
use super::{Cell, HOME};

/// The part of the threads and pages that the kernel's NUMA balancing brings together.
pub(super) const BALANCED: [f64; 3] = [0.55, 0.7, 0.85];

/// The node that has most of these parts, if it is a home.
pub(super) fn home(parts: &[f64]) -> Option<usize> {
    parts.iter().position(|part| *part >= HOME)
}

/// The part of each cell's vCPUs on each node. NUMA balancing draws the `balanced` part of the threads to their `memory` while its node has
/// cores, and the others go to the emptiest nodes.
pub(super) fn parts(machine: &Machine, cells: &[Cell], memory: &[Vec<f64>], balanced: f64) -> Vec<Vec<f64>> {
    let nodes = || machine.nodes.iter().enumerate();
    let homes = Vec::from_iter(cells.iter().zip(memory).map(|(cell, it)| {
        home(it).filter(|n| cell.is_balanced() && !cell.barred.contains(&machine.nodes[*n].id))
    }));
    let at_home = |node| cells.iter().zip(&homes).filter(move |it| *it.1 == Some(node)).map(|it| it.0);
    let crowding = machine.crowding(cells);
    let stays = Vec::from_iter(nodes().map(|(n, node)| {
        balanced.min(crowding * node.cores as f64 / at_home(n).map(|it| it.busy).sum::<usize>().max(1) as f64)
    }));
    let drawn = Vec::from_iter(nodes().map(|(n, _)| stays[n] * at_home(n).map(|it| it.load).sum::<f64>()));
    // The load for each core to which the other threads fill the nodes.
    let (all, mut level) = (cells.iter().map(|it| it.load).sum::<f64>(), f64::INFINITY);
    for _ in nodes() {
        let (full, open): (Vec<_>, Vec<_>) = nodes().partition(|(n, it)| drawn[*n] > level * it.cores as f64);
        let cores = open.iter().map(|(_, it)| it.cores).sum::<usize>().max(1);
        level = (all - full.iter().map(|(n, _)| drawn[*n]).sum::<f64>()) / cores as f64;
    }
    let of = |(cell, home): (&Cell, &Option<usize>)| {
        let room = Vec::from_iter(nodes().map(|(n, it)| {
            f64::from(!cell.barred.contains(&it.id)) * (level * it.cores as f64 - drawn[n]).max(1e-6)
        }));
        let (stays, all) = (home.map_or(0.0, |n| stays[n]), room.iter().sum::<f64>().max(1e-9));
        nodes().map(|(n, _)| stays * f64::from(*home == Some(n)) + (1.0 - stays) * room[n] / all).collect()
    };
    cells.iter().zip(&homes).map(of).collect()
}
