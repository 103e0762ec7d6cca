//! The demand on each host CPU.
//!
//! Demand is the run and wait time of the guests' threads, spread within their affinities as the load balancer would.
//! Guests without measurements are assumed to be saturated. Other processes only show up in `idle`.

use super::classes;
use super::spread::spread;
use crate::host::{Guest, Host};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// The excess demand or idle time, in CPUs, that is too large to be chance.
const MARGIN: f64 = 0.25;

/// The load of one CPU.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct CpuLoad {
    /// The CPU number.
    pub cpu: u32,
    /// The guests' demand: 2.0 means two threads that are always runnable.
    pub demand: f64,
    /// The smoothed idle fraction, if known.
    pub idle: Option<f64>,
}

impl CpuLoad {
    /// Whether the demand clearly exceeds the CPU's capacity.
    pub fn is_over_committed(&self) -> bool {
        self.demand >= 1.0 + MARGIN
    }
    /// Whether the CPU has significant idle time.
    pub fn is_idle(&self) -> bool {
        self.idle.is_some_and(|idle| idle >= MARGIN)
    }
}

/// The load of one CPU, broken down by guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CpuUse {
    /// The total load.
    pub load: CpuLoad,
    /// Each guest's non-zero demand, largest first.
    pub guests: Vec<(GuestId, f64)>,
}

/// The load of every usable CPU, in numerical order.
pub fn cpu_loads(host: &Host) -> Vec<CpuLoad> {
    let mut demand: BTreeMap<u32, f64> = BTreeMap::new();
    demands(host, |cpu, _, wants| *demand.entry(cpu).or_default() += wants);
    let load = |cpu: u32| CpuLoad {
        cpu,
        demand: demand.get(&cpu).copied().unwrap_or_default(),
        idle: host.busy.get(&cpu).map(|busy| 1.0 - busy),
    };
    host.topology.cpus.iter().map(|c| load(c.cpu)).collect()
}

/// Like [`cpu_loads`], with a breakdown by guest.
pub fn cpu_uses(host: &Host) -> Vec<CpuUse> {
    let mut by_guest: BTreeMap<(u32, GuestId), f64> = BTreeMap::new();
    demands(host, |cpu, guest, wants| *by_guest.entry((cpu, guest)).or_default() += wants);
    let of = |load: CpuLoad| {
        let all = (load.cpu, GuestId([0; 16]))..=(load.cpu, GuestId([u8::MAX; 16]));
        let wants = by_guest.range(all).filter(|(_, wants)| **wants > 0.0);
        let mut guests: Vec<_> = wants.map(|(&(_, guest), &wants)| (guest, wants)).collect();
        guests.sort_by(|a, b| b.1.total_cmp(&a.1));
        CpuUse { load, guests }
    };
    cpu_loads(host).into_iter().map(of).collect()
}

/// Calls `report` with (CPU, guest, demand) for each thread class on each CPU.
fn demands(host: &Host, mut report: impl FnMut(u32, GuestId, f64)) {
    let cpus: Vec<u32> = host.topology.cpus.iter().map(|c| c.cpu).collect();
    let guests: Vec<&Guest> = host.present().collect();
    let (classes, ..) = classes(host, &guests, &BTreeMap::new());
    let loads: Vec<(&CpuSet, f64)> = classes.iter().map(|c| (&c.affinity, c.runnable)).collect();
    let spread = spread(&cpus, &loads);
    for (class, parts) in classes.iter().zip(&spread.parts) {
        for &(g, f) in parts {
            for &cpu in &spread.groups[g] {
                report(cpu, guests[class.guest].id, class.runnable * f / spread.sizes[g]);
            }
        }
    }
}
