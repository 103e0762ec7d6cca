//! Builds the snapshot of this host that the node gets after each tick.

use super::admission::Gate;
use super::context::Context;
use super::facts::{Facts, GuestFacts, Interval};
use super::moves::Moves;
use super::verdicts::Book;
use crate::migration::Route;
use crate::own::{GuestSnapshot, HostSnapshot};
use crate::plan::Constraints;
use crate::room::Memory;
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

/// Memory withheld even from evacuees, for host processes and qemu's overhead. Matches Nova's default `reserved_host_memory_mb`
/// (nova/conf/compute.py).
pub const RESERVE_MIB: u64 = 512;

/// Running totals of CPU time and waiting, in seconds.
#[derive(Default)]
pub(super) struct Totals {
    /// Run and wait time of each guest.
    guests: BTreeMap<GuestId, (f64, f64)>,
    /// CPU time of everything that is not a guest.
    others_s: f64,
    /// Time that guests have stalled on memory.
    memory_wait_s: f64,
}

impl Totals {
    pub(super) fn add(&mut self, interval: &Interval, facts: &Facts<'_>) {
        let dt_s = interval.seconds.unwrap_or_default();
        self.guests.retain(|id, _| facts.has_guest(*id));
        for guest in &interval.guests {
            let (run_s, wait_s) = self.guests.entry(guest.id).or_default();
            *run_s += guest.run_cores.unwrap_or_default() * dt_s;
            *wait_s += guest.missed_cores.unwrap_or_default() * dt_s;
        }
        // A paused guest has no rates, and uses next to nothing.
        let running = interval.guests.iter().filter(|it| facts.guest(it.id).is_none_or(|it| !it.is_stopped));
        let run: Option<f64> = running.map(|it| it.run_cores).sum();
        // A guest's threads are read a moment later than the CPUs.
        self.others_s += (interval.busy_cores - run.unwrap_or(f64::INFINITY)).max(0.0) * dt_s;
        let waits = interval.guests.iter().filter_map(|it| it.memory_pressure).reduce(f64::max);
        // cgroup v1 has no per-guest pressure.
        self.memory_wait_s += waits.or(interval.memory_pressure).unwrap_or_default() * dt_s;
    }

    pub(super) fn snapshot(
        &self,
        interval: &Interval,
        gate: &Gate,
        moves: &Moves,
        book: &Book,
        cx: &Context<'_>,
    ) -> HostSnapshot {
        let (facts, settings, back_offs) = (cx.facts, &cx.options.settings, &moves.back_offs);
        let snapshot = |it: &GuestFacts<'_>| {
            let (run_s, wait_s) = self.guests.get(&it.id).copied().unwrap_or_default();
            let (mut obstacles, disks_mib) = book.for_planner(it.id, cx.node());
            obstacles.everywhere =
                obstacles.everywhere.or_else(|| back_offs.why_held_back(facts.now, it.id).map(str::to_owned));
            let rules = Constraints {
                stay: it.rules.stay
                    || it.is_excluded
                    || gate.why_must_stay(cx.contact, it.name).is_some()
                    || is_unsafe_to_migrate(it),
                manager: it.rules.manager.filter(|_| !settings.move_managed),
                has_named_cpu: it.has_named_cpu,
                has_old_qemu: book.has_old_qemu(it.id),
                incompatible_cpus: back_offs.incompatible_cpus(it.id),
                obstacles,
                ..it.rules.clone()
            };
            Some(GuestSnapshot {
                id: it.id,
                name: it.name.to_owned(),
                memory_mib: it.memory_kib? >> 10,
                used_mib: it.resident_kib.map(|kib| kib >> 10),
                disks_mib,
                rules,
                run_s,
                wait_s,
                moved_by_other: !moves.has(it.id) && back_offs.was_sent_away(facts.now, it.id),
            })
        };
        let guests: Vec<GuestSnapshot> = facts.guests.iter().filter_map(snapshot).collect();
        let known = interval.memory_kib.filter(|_| guests.len() == facts.guests.len());
        let known =
            known.map(|(total, available)| (total >> 10, (available >> 10).saturating_sub(RESERVE_MIB)));
        // A network for moves alone is none of the guests' links.
        let link_mbit_per_s = interval.link_mbit_per_s.filter(|_| settings.migrate_uri.is_empty());
        HostSnapshot {
            route: Route { link_mbit_per_s, limits: cx.limits() },
            cores: (facts.cpus > 0).then_some(facts.cpus as f64),
            others_s: self.others_s,
            memory: known.map(|it| memory(it, &guests, settings.memory_factor, interval.has_huge_pages)),
            used_mib: interval.memory_kib.map(|(total, available)| total.saturating_sub(available) >> 10),
            normal_pages_mib: known
                .filter(|_| interval.has_huge_pages)
                .map(|(_, available_mib)| available_mib),
            memory_wait_s: self.memory_wait_s,
            may_move_guests: cx.may_move_guests(),
            admission: gate.admission(cx.contact),
            cpu_model: cx.options.cpu_model,
            cpu_groups: interval.cpu_groups,
            copy_mib_per_s: interval.copy_mib_per_s,
            guests,
            outgoing: moves.outgoing().map(str::to_owned),
            overcommit_percent: ((settings.memory_factor - 1.0) * 100.0).round() as u16,
        }
    }
}

/// The memory that the host offers.
fn memory(
    (installed_mib, available_mib): (u64, u64),
    guests: &[GuestSnapshot],
    factor: f64,
    has_huge_pages: bool,
) -> Memory {
    // The extra capacity that overcommitting adds.
    let overcommit_mib = (installed_mib as f64 * (factor - 1.0)) as u64;
    let total_mib = installed_mib + overcommit_mib;
    let mut free_mib = total_mib.saturating_sub(guests.iter().map(|guest| guest.memory_mib).sum());
    // Host processes use memory too, and guests may still touch the rest of theirs. Guests on huge pages appear to have touched nothing.
    if !has_huge_pages {
        let untouched = |guest: &GuestSnapshot| guest.memory_mib.saturating_sub(guest.used_mib.unwrap_or(0));
        free_mib =
            free_mib.min((available_mib + overcommit_mib).saturating_sub(guests.iter().map(untouched).sum()));
    }
    Memory { total_mib, free_mib }
}

/// Whether it would lose memory on its way: qemu copies what it emulates while several vCPUs write to it, and misses some of that (seen with
/// 7.2; docs/guide/FAULTS.md).
fn is_unsafe_to_migrate(guest: &GuestFacts<'_>) -> bool {
    guest.is_emulated && guest.vcpus.is_none_or(|vcpus| vcpus > 1)
}
