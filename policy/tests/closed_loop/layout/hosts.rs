//! Random HPC hosts: 32 to 512 threads on 1 to 8 nodes, and unmarked guests that fit.

use crate::hosts::{self, Shape};
use crate::world::World;
use crate::world::host::{Constants, Draw, Load, Traits, numa};
use trimtab_base::units::GuestId;
use trimtab_tuner::sample::GuestMeta;

const BYTES_PER_VCPU: u64 = 2 << 30;

pub(crate) struct Site {
    pub(crate) w: World,
    pub(crate) shape: Shape,
    pub(crate) draw: Draw,
    /// The vCPUs that its admin hands out.
    budget: u32,
    started: u32,
}

impl Site {
    /// Three in four admins count cores and fill half to all of them. The others sell every thread.
    pub(crate) fn random(seed: u64) -> Self {
        let mut draw = Draw(seed);
        let cpus = draw.of(&[32, 48, 64, 96, 128, 128, 192, 256, 384, 512]);
        let threads_per_core = if cpus > 256 { 2 } else { draw.of(&[1, 2, 2]) };
        let cores = cpus / threads_per_core;
        let counts: Vec<u32> =
            [1, 2, 2, 4, 8].into_iter().filter(|it| (8..=128).contains(&(cores / it))).collect();
        let nodes = draw.of(&counts);
        let shape = Shape { cpus, threads_per_core, nodes, cores_per_cache: draw.of(&[4, 8, 8, 128, 128]) };
        let constants = Constants { has_pmu: Draw(!seed).chance(0.3), ..Constants::drawn(&mut draw) };
        let mut w = shape.host(constants.clone(), seed);
        if !constants.has_pmu {
            hosts::deny_perf(&mut w);
        }
        let part = draw.of(&[0.5, 0.75, 0.9, 1.0, 1.0]);
        let budget = if draw.chance(0.25) { cpus } else { (part * f64::from(cores)) as u32 };
        let mut site = Self { w, shape, draw, budget, started: 0 };
        while site.start().is_some() {}
        site
    }

    /// Starts a guest of 4 vCPUs up to all that are left. One in five has a size that is no multiple of anything.
    pub(crate) fn start(&mut self) -> Option<GuestId> {
        let Self { w, shape, draw, budget, started } = self;
        let left = *budget - w.host.guests.values().map(|it| it.vcpus).sum::<u32>();
        let sizes = [4, 8, 12, 16, 24, 32, 48, 64, 96, 128, 192, 256, left];
        let sizes: Vec<u32> = sizes.into_iter().filter(|it| (4..=left).contains(it)).collect();
        let odd = draw.log_between(4.0, f64::from(*sizes.last()?) + 1.0) as u32;
        let vcpus = if draw.chance(0.2) { odd } else { draw.of(&sizes) };
        let cores = shape.cpus / shape.threads_per_core;
        let width = vcpus.div_ceil((*budget).max(cores) / shape.nodes);
        let memory = first_touch(w, shape.nodes, width, vcpus, draw);
        *started += 1;
        let load = draw.of(&[Load::Ranks, Load::Burner]);
        let id = w.guest_with(&format!("g{started:03}"), load, vcpus, GuestMeta::default());
        let it = hosts::guest(w, id);
        it.program.traits = Traits::drawn(draw);
        it.program.threads_per_core = (*budget > cores && vcpus % 2 == 0 && draw.chance(0.5)).then_some(2);
        if width > 1 && vcpus % (2 * width) == 0 && draw.chance(0.5) {
            it.program.cells = memory;
        } else {
            memory.iter().flatten().for_each(|(node, bytes)| *it.memory.entry(*node).or_default() += bytes);
            it.card = it.memory.keys().next().copied().filter(|_| it.memory.len() == 1 && draw.chance(0.1));
        }
        Some(id)
    }
}

/// The memory of a guest that needs `width` nodes, in as many parts. It is mostly on the emptiest nodes, where the guest has booted,
/// but may be on any, or on all.
fn first_touch(w: &World, nodes: u32, width: u32, vcpus: u32, draw: &mut Draw) -> Vec<numa::Memory> {
    let used = |node: &u32| {
        w.host.guests.values().flat_map(numa::untouched).filter_map(|it| it.get(node)).sum::<u64>()
    };
    let mut order: Vec<u32> = (0..nodes).collect();
    order.sort_by_key(used);
    let (kind, bytes) = (draw.share(), BYTES_PER_VCPU * u64::from(vcpus) / u64::from(width));
    if kind < 0.15 {
        order.rotate_left((draw.share() * f64::from(nodes)) as usize);
    }
    let everywhere = || (0..nodes).map(|node| (node, bytes / u64::from(nodes))).collect();
    order[..width as usize]
        .iter()
        .map(|node| if kind > 0.75 { everywhere() } else { [(*node, bytes)].into() })
        .collect()
}
