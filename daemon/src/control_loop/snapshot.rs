//! Builds the snapshot of this host that the cluster node gets after each tick.

use super::guests::TrackedGuest;
use super::{ControlLoop, Work};
use crate::config::ClusterMode;
use trimtab_policy::cluster::migration::Disks;
use trimtab_policy::cluster::own::{GuestSnapshot, HostSnapshot};
use trimtab_policy::cluster::plan::Constraints;
use trimtab_policy::cluster::room::Memory;
use trimtab_policy::rates::RoleRates;
use trimtab_policy::sample::GuestSample;
use trimtab_policy::units::{GuestId, MonoNs};

/// Memory withheld even from evacuees, for host processes and qemu's overhead. Matches Nova's default `reserved_host_memory_mb`
/// (nova/conf/compute.py).
const RESERVE_MIB: u64 = 512;

impl ControlLoop {
    /// Adds the last interval to the running totals of CPU time and waiting.
    fn accumulate_load(&mut self) {
        let (latest, times) = (&self.rates, &mut self.cluster.times);
        let dt_s = latest.dt_s.unwrap_or_default();
        times.retain(|id, _| self.guests.contains_key(id));
        for (id, rates) in &latest.guests {
            let (run_s, wait_s) = times.entry(*id).or_default();
            *run_s += rates.run.unwrap_or_default() * dt_s;
            // Absent where a thread's counters are missing.
            let missed = rates.wait.map(|_| rates.roles.iter().map(RoleRates::missed).sum::<f64>());
            *wait_s += missed.unwrap_or_default() * dt_s;
        }
        // A paused guest has no rates, and uses next to nothing.
        let runs = |id: &GuestId| self.guests.get(id).is_none_or(|guest| !guest.next.state.is_stopped());
        let run: Option<f64> =
            latest.guests.iter().filter(|(id, _)| runs(id)).map(|(_, rates)| rates.run).sum();
        // A guest's threads are read a moment later than the CPUs.
        let others = latest.host.cpus.values().sum::<f64>() - run.unwrap_or(f64::INFINITY);
        self.cluster.others_s += others.max(0.0) * dt_s;
        let waits = latest.guests.values().filter_map(|rates| rates.pressure.memory).reduce(f64::max);
        // cgroup v1 has no per-guest pressure.
        let waits = waits.or(latest.host.pressure.memory).unwrap_or_default();
        self.cluster.memory_wait_s += waits * dt_s;
    }

    /// Passes the last interval's measurements to the cluster node.
    pub(super) fn update_cluster_node(&mut self, now: MonoNs, work: &mut Vec<Work>) {
        if self.cluster.node.is_none() {
            return;
        }
        self.accumulate_load();
        self.cluster.moves.incompatible_cpus.retain(|id, _| self.guests.contains_key(id));
        let sample = self.host_snapshot(now);
        let Some(node) = &mut self.cluster.node else { return };
        node.observe(now, sample);
        if std::mem::take(&mut self.cluster.moves.just_ended)
            | std::mem::take(&mut self.cluster.book.has_news)
        {
            node.plan_soon(now);
        }
        self.start_checks(now, work);
        self.update_evacuation(now, false);
    }

    pub(super) fn host_snapshot(&self, now: MonoNs) -> HostSnapshot {
        let (latest, times, moves) = (&self.rates, &self.cluster.times, &self.cluster.moves);
        let snapshot = |(id, guest): (&GuestId, &TrackedGuest)| {
            let (run_s, wait_s) = times.get(id).copied().unwrap_or_default();
            let meta = &guest.next.meta;
            // A guest whose metadata has not been read yet also counts as excluded.
            let stay = meta.rules.stay
                || meta.excluded
                || self.cluster.why_must_stay(&guest.next.name).is_some()
                || is_unsafe_to_migrate(&guest.next);
            let manager = meta.rules.manager.filter(|_| !self.cluster.around.settings.move_managed);
            let has_named_cpu = guest.next.definition.as_ref().is_some_and(|it| it.has_named_cpu);
            let incompatible_cpus = moves.incompatible_cpus.get(id).cloned().unwrap_or_default();
            let (mut obstacles, disks_mib) = self.cluster.book.for_planner(*id, self.cluster.node.as_ref());
            obstacles.everywhere =
                obstacles.everywhere.or_else(|| moves.why_held_back(now, *id).map(str::to_owned));
            let rules = Constraints {
                stay,
                manager,
                has_named_cpu,
                incompatible_cpus,
                obstacles,
                ..meta.rules.clone()
            };
            Some(GuestSnapshot {
                id: *id,
                name: guest.next.name.clone(),
                memory_mib: guest.next.balloon_kib? >> 10,
                used_mib: guest.resident_kib.map(|kib| kib >> 10),
                disks_mib,
                rules,
                run_s,
                wait_s,
                moved_by_other: moves.moved_back(now, *id),
            })
        };
        let guests: Vec<GuestSnapshot> = self.guests.iter().filter_map(snapshot).collect();
        let used: u64 = guests.iter().map(|guest| guest.memory_mib).sum();
        let total = latest.host.memory_kib.filter(|_| guests.len() == self.guests.len());
        // Host processes use memory too, and guests may still touch the rest of theirs. Guests on huge pages appear to have
        // touched nothing.
        let untouched = |guest: &GuestSnapshot| guest.memory_mib.saturating_sub(guest.used_mib.unwrap_or(0));
        let untouched: u64 = guests.iter().map(untouched).sum();
        let factor = self.cluster.around.settings.memory_factor;
        let total =
            total.map(|(total, available)| (total >> 10, (available >> 10).saturating_sub(RESERVE_MIB)));
        let memory = total.map(|(installed_mib, available_mib)| {
            // The extra capacity that overcommitting adds.
            let overcommit_mib = (installed_mib as f64 * (factor - 1.0)) as u64;
            let total_mib = installed_mib + overcommit_mib;
            let mut free_mib = total_mib.saturating_sub(used);
            if latest.host.huge_kib == 0 {
                free_mib = free_mib.min((available_mib + overcommit_mib).saturating_sub(untouched));
            }
            Memory { total_mib, free_mib }
        });
        HostSnapshot {
            cores: (!latest.host.cpus.is_empty()).then_some(latest.host.cpus.len() as f64),
            others_s: self.cluster.others_s,
            memory,
            used_mib: latest.host.memory_kib.map(|(total, available)| total.saturating_sub(available) >> 10),
            normal_pages_mib: total
                .filter(|_| latest.host.huge_kib > 0)
                .map(|(_, available_mib)| available_mib),
            memory_wait_s: self.cluster.memory_wait_s,
            may_move_guests: self.cluster.around.settings.mode == ClusterMode::Enforce,
            copies_disks: self.cluster.around.settings.disks == Disks::Copied,
            admission: self.cluster.admission(),
            cpu_model: self.cluster.around.cpu_model,
            cpu_groups: self.engine.host().cpu_groups,
            guests,
            outgoing: moves.outgoing().map(str::to_owned),
            overcommit_percent: ((factor - 1.0) * 100.0).round() as u16,
        }
    }
}

/// Whether it would lose memory on its way: qemu copies what it emulates while several vCPUs write to it, and misses some of that (seen with
/// 7.2; docs/guide/CLUSTER.md).
fn is_unsafe_to_migrate(guest: &GuestSample) -> bool {
    let is_emulated = guest.definition.as_ref().is_some_and(|definition| !definition.is_kvm);
    is_emulated && guest.vcpus.is_none_or(|vcpus| vcpus > 1)
}
