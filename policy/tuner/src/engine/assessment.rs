//! Turns samples into a finding for each guest, and into the host's CPU load, score and workload profile.

use crate::family::{Families, original_weight};
use crate::host::{Guest, Host};
use crate::identify::features::{Features, History};
use crate::identify::{Finding, GuestRole, cache, profile};
use crate::knob::Knob;
use crate::objective::score;
use crate::rates::{RateTracker, Rates};
use crate::sample::{Sample, ThreadRole};
use crate::share::{idle_run, without};
use crate::trial::mean;
use serde::{Deserialize, Serialize};
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, MonoNs};

/// The weight of the newest second in a CPU's smoothed load, which averages over about three seconds.
const BUSY_SMOOTHING: f64 = 0.3;
/// The time over which the usual capacity is averaged.
const USUAL_MS: u64 = 30_000;
/// The time over which the lasting capacity is averaged. On two CPUs, a burst of two CPU seconds lowers that mean by less than 1 %.
const LASTING_MS: u64 = 120_000;
/// The most CPUs that the daemon and libvirt are taken to spend on a trial. On an emulated KVM host they took a third of one.
const TRIAL_CPUS: f64 = 0.5;
/// The work of setting a quota shows in the samples for this long after libvirt has answered.
const AFTERMATH_MS: u64 = 3_000;
/// Other processes have a burst while they leave the guests less than this part of the recent capacity.
const BURST: f64 = 0.85;
/// The ticks needed to assess a guest, since a single one may be an outlier.
const POINTS_MIN: usize = 2;
/// No further probe for spinning begins while this many vCPUs are probed, nor for vCPUs that wait less than this many CPUs.
const PROBED_VCPUS: u32 = 64;
const PROBED_WAIT: f64 = 0.1;

/// The recent measurements on which findings and trials are based.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Assessment {
    tracker: RateTracker,
    /// Rates of the last minute, guest by guest.
    pub(super) history: History,
    /// For each tick: its time, the CPUs available to regular guests (used or idle), and the CPUs used by transient
    /// guests.
    capacity: VecDeque<(MonoNs, f64, f64)>,
    /// The capacity that each recent tick would have had without trials and checks.
    usual: VecDeque<(MonoNs, f64)>,
    /// Until when the samples show the work of setting the last quota.
    pub(super) busy_until: MonoNs,
    /// The CPUs that idle guests have used in each recent tick.
    idle_run: VecDeque<(MonoNs, f64)>,
    /// The power of CPUs and memory in each tick, where it is known.
    watts: VecDeque<(MonoNs, f64)>,
    /// When the workload profile last changed.
    pub(super) profile_since: MonoNs,
    /// The number of usable CPUs, and since when it is so.
    cpus: (usize, MonoNs),
}

fn mean_since(ticks: &VecDeque<(MonoNs, f64)>, since: MonoNs) -> Option<f64> {
    mean(ticks.iter().filter(|(at, _)| *at > since).map(|(_, cpus)| *cpus))
}

impl Assessment {
    /// Time of the last sample.
    pub(super) fn last(&self) -> Option<MonoNs> {
        self.tracker.last().map(|sample| sample.at)
    }

    /// Takes note that libvirt has just set a guest's quota.
    pub(super) fn note_quota_set(&mut self, now: MonoNs) {
        self.busy_until = now.after_ms(AFTERMATH_MS);
    }

    /// Drops a guest's history after its process has ended.
    pub(super) fn forget(&mut self, guest: GuestId) {
        self.history.forget(guest);
    }

    /// Assesses all guests from a new sample. `host.guests` must already be in sync with it. `is_trying` says whether a trial or
    /// check has run during the tick.
    pub(super) fn update(
        &mut self,
        host: &mut Host,
        families: Families,
        sample: Sample,
        is_trying: bool,
    ) -> Rates {
        let rates = self.tracker.next(sample, host.config.identify.gap_max_ms);
        let Some(dt_s) = rates.dt_s else {
            self.history.clear();
            self.capacity.clear();
            self.usual.clear();
            mark_disturbed(host, None, host.now);
            return rates;
        };
        host.tick_ms = Some((dt_s * 1e3).round() as u64);
        let trial = &host.config.trial;
        let keep_ms = trial.before_max_ms.max(trial.after_max_ms).max(2 * trial.after_ms).max(USUAL_MS)
            + host.config.identify.window_ms;
        self.history.push(&rates, keep_ms);
        self.measure_capacity(host, &rates, keep_ms);
        let weight = 1.0 - (1.0 - BUSY_SMOOTHING).powf(dt_s);
        for (&cpu, &busy) in &rates.host.cpus {
            let smooth = host.busy.entry(cpu).or_insert(busy);
            *smooth += weight * (busy - *smooth);
        }
        self.watts.retain(|(at, _)| host.now.ms_since(*at) <= keep_ms);
        self.watts.extend(rates.host.cpu_watts.map(|watts| (rates.at, watts)));
        for (id, of_guest) in &rates.guests {
            let Some(guest) = host.guests.get_mut(id) else { continue };
            guest.clients.update(of_guest, rates.at);
            guest.spin.add(of_guest.spin);
        }
        let idle = ByAffinity::new(host);
        let findings: Vec<(GuestId, Finding)> = host
            .present()
            .filter_map(|guest| Some((guest.id, self.assess_guest(host, families, guest, &idle)?)))
            .collect();
        for (id, finding) in findings {
            let Some(guest) = host.guests.get_mut(&id) else { continue };
            guest.active_since = finding.role.is_active().then(|| guest.active_since.unwrap_or(rates.at));
            guest.finding = finding;
        }
        host.memory_kib = rates.host.ordinary_kib().or(host.memory_kib);
        families.monitors().for_each(|family| family.observe(host, &rates));
        for (id, bottleneck, lost) in
            families.monitors().flat_map(|it| it.bottlenecks(host)).collect::<Vec<_>>()
        {
            host.guests.entry(id).and_modify(|guest| guest.finding.blame(bottleneck, lost));
        }
        let known = |guest: &Guest| {
            let not_ruled = |knob: &&Knob| !guest.from_rules.knobs.contains_key(*knob);
            let serves = |knob: &&Knob| {
                families
                    .of(**knob)
                    .and_then(|family| family.spec().fitted)
                    .is_none_or(|family| family.serves_neighbours(guest))
            };
            let mut held = guest.knobs.all_held().map(|(knob, _)| knob).filter(not_ruled).filter(serves);
            let limited = held.any(|knob| families.is_temporary(guest.knobs.all_held(), *knob));
            (guest.id, original_weight(host, guest), limited)
        };
        let all: Vec<_> = host.present().map(known).collect();
        for (id, weight, limited) in all {
            host.guests
                .entry(id)
                .and_modify(|guest| (guest.original_weight, guest.limited) = (weight, limited));
        }
        self.update_usual_capacity(host, is_trying);
        self.update_usual_idle_run(host);
        self.assess_host(host);
        begin_probes(host);
        rates
    }

    /// Records the CPU time that guests used or left idle. The rest went to other processes or was stolen by an outer
    /// hypervisor.
    fn measure_capacity(&mut self, host: &Host, rates: &Rates, keep_ms: u64) {
        let all = host.topology.cpus.len();
        if rates.host.cpus.len() == all && all > 0 {
            let idle: f64 = rates.host.cpus.values().map(|busy| 1.0 - busy).sum();
            let (mut guests, mut transient) = (0.0, 0.0);
            for (id, rates) in &rates.guests {
                let is_transient = host.guests.get(id).is_some_and(|guest| guest.is_transient);
                *(if is_transient { &mut transient } else { &mut guests }) += rates.run.unwrap_or_default();
            }
            let all = all as f64;
            self.capacity.push_back((rates.at, (guests + idle).clamp(0.1 * all, all), transient));
        }
        while self.capacity.front().is_some_and(|&(at, ..)| host.now.ms_since(at) > keep_ms) {
            self.capacity.pop_front();
        }
    }

    /// What a trial or a refit costs ends with it. A quota that followed this cost would be too low afterwards, and each step back
    /// would cause the next.
    fn update_usual_capacity(&mut self, host: &mut Host, is_trying: bool) {
        let all = host.topology.cpus.len();
        if self.cpus.0 != all {
            self.cpus = (all, host.now);
        }
        if let Some(&(at, cpus, _)) = self.capacity.back().filter(|(at, ..)| Some(*at) == self.last()) {
            let before = host.usual_capacity.filter(|_| is_trying || host.now <= self.busy_until);
            self.usual.push_back((at, before.map_or(cpus, |usual| usual.max(cpus).min(cpus + TRIAL_CPUS))));
        }
        let since = self.since(host, LASTING_MS);
        self.usual.retain(|(at, _)| *at > since);
        host.usual_capacity = Some(mean_since(&self.usual, self.since(host, USUAL_MS)).unwrap_or(all as f64));
    }

    /// Comes after the capacity, and subtracts what idle guests use from its lasting mean.
    fn update_usual_idle_run(&mut self, host: &mut Host) {
        let since = self.since(host, LASTING_MS);
        self.idle_run.retain(|(at, _)| *at > since);
        self.idle_run.push_back((host.now, idle_run(host)));
        host.usual_idle_run = mean_since(&self.idle_run, self.since(host, USUAL_MS)).unwrap_or_default();
        let idle_run = mean_since(&self.idle_run, since).unwrap_or_default();
        host.lasting_shared_capacity = mean_since(&self.usual, since).map(|cpus| without(cpus, idle_run));
    }

    fn since(&self, host: &Host, ms: u64) -> MonoNs {
        host.now.before_ms(ms).max(self.cpus.1)
    }

    /// The usual capacity, less what trials have cost.
    pub(super) fn recent_capacity(&self, host: &Host) -> f64 {
        self.capacity_since(host, self.since(host, USUAL_MS))
    }

    /// Mean capacity since `start`, the number of CPUs if unknown.
    pub(super) fn capacity_since(&self, host: &Host, start: MonoNs) -> f64 {
        let values = self.capacity.iter().filter(|(at, ..)| *at > start).map(|(_, cpus, _)| *cpus);
        mean(values).unwrap_or(host.topology.cpus.len() as f64)
    }

    /// Whether other processes have taken much more CPU time in the last tick than they usually do.
    pub(super) fn is_burst(&self, host: &Host) -> bool {
        let last = self.capacity.back().map(|(_, cpus, transient)| cpus + transient);
        last.is_some_and(|last| last < BURST * self.recent_capacity(host))
    }

    /// The mean CPU time of transient guests since `start`.
    pub(super) fn transients_since(&self, start: MonoNs) -> f64 {
        mean(self.capacity.iter().filter(|(at, ..)| *at > start).map(|(.., transient)| *transient))
            .unwrap_or(0.0)
    }

    /// The power in each tick since `start`.
    pub(super) fn watts_since(&self, start: MonoNs) -> Vec<f64> {
        self.watts.iter().filter(|(at, _)| *at > start).map(|(_, watts)| *watts).collect()
    }

    /// A guest's averages over the last `window_ms`, ignoring ticks up to `since`.
    fn features(&self, host: &Host, guest: &Guest, window_ms: u64, since: MonoNs) -> Option<Features> {
        let mut features = self.history.features(guest.id, host.now, window_ms, since)?;
        features.uncontended_bps =
            guest.current_habit.habit.and_then(|habit| guest.uncontended_bps.get(&habit)).copied();
        features.usual_pace =
            guest.current_habit.habit.and_then(|habit| guest.usual_pace.get(&habit)).copied();
        features.is_queued = guest.traffic.is_queued;
        features.answers = guest.clients.are_answered(host.now) && !guest.is_mpi();
        features.spinning = features.overlap().map_or(0.0, |it| guest.coupling().loss_apart() * (1.0 - it));
        Some(if guest.limited { features.throttling_as_wait() } else { features })
    }

    /// A new finding for the guest, or `None` to keep the previous one.
    fn assess_guest(
        &self,
        host: &Host,
        families: Families,
        guest: &Guest,
        idle: &ByAffinity,
    ) -> Option<Finding> {
        if guest.state.is_stopped() {
            return Some(Finding::stopped());
        }
        let config = &host.config.identify;
        let features = self.features(host, guest, config.window_ms, guest.stable_since);
        match features.filter(|f| f.points >= POINTS_MIN) {
            Some(mut features) => {
                let cpus = host.topology.cpus.len();
                // Computed lazily, since it is only needed for guests that wait.
                let scheduling = OnceCell::new();
                let of_guest = || families.scheduling(host, guest, |_| None);
                if idle.has_crowded_cores && features.run > 0.0 {
                    let cpus = scheduling.get_or_init(of_guest).cpus_of(ThreadRole::Vcpu(0));
                    let alone = cache::crowded(features.run, idle.cores as f64);
                    features.shared_cores = (idle.shared_cores(host, cpus) - alone).max(0.0);
                }
                let idle_outside =
                    |role| idle.idle_outside(host, scheduling.get_or_init(of_guest).cpus_of(role));
                Some(Finding::of(features, guest.finding.role, cpus, idle_outside, config))
            }
            // Right after a decision there are no usable ticks yet.
            None if host.now.ms_since(guest.stable_since) < config.window_ms
                && guest.finding.role != GuestRole::Unknown =>
            {
                None
            }
            None => Some(Finding::default()),
        }
    }

    fn assess_host(&mut self, host: &mut Host) {
        let active = |guest: &&Guest| guest.is_counted() && guest.finding.speed.is_some();
        let members =
            host.present().filter(active).map(|guest| (guest.finding.role, guest.vcpus, guest.weight()));
        let profile = profile::key(host.topology.cpus.len(), members);
        if profile != host.profile {
            host.profile = profile;
            self.profile_since = host.now;
        }
        let capacity = self.capacity_since(host, host.now.before_ms(host.config.identify.window_ms));
        host.score =
            score(host.present().filter_map(Guest::term).collect(), capacity, host.config.arbiter.floor_pct);
    }
}

/// Begins the probes for spinning that are due. A guest whose vCPUs do not wait for CPUs is left in peace.
fn begin_probes(host: &mut Host) {
    let now = host.now;
    let mut vcpus: u32 = host.present().filter(|it| it.spin.is_probed(now)).map(Guest::known_vcpus).sum();
    for guest in host.guests.values_mut().filter(|it| !it.is_marked_independent()) {
        let features = &guest.finding.features;
        if features.busy_vcpus() < 2 {
            guest.spin.sleeps();
        } else if vcpus < PROBED_VCPUS && guest.spin.is_probe_due(now) && features.vcpu().1 >= PROBED_WAIT {
            vcpus += guest.known_vcpus();
            guest.spin.begin_probe(now);
        }
    }
}

/// What depends on an affinity, computed once a tick: thousands of threads share a few affinities.
struct ByAffinity {
    cores: usize,
    /// Whether any core runs two threads at once.
    has_crowded_cores: bool,
    idle_outside: RefCell<BTreeMap<CpuSet, f64>>,
    shared_cores: RefCell<BTreeMap<Option<CpuSet>, f64>>,
}

impl ByAffinity {
    fn new(host: &Host) -> Self {
        let cores = host.topology.cores_in(&host.cpus());
        let everywhere = if cores < host.topology.cpus.len() {
            cache::shared_cores(&host.topology, &host.busy, None)
        } else {
            0.0
        };
        let shared_cores = RefCell::new([(None, everywhere)].into());
        Self { cores, has_crowded_cores: everywhere > 0.0, idle_outside: RefCell::default(), shared_cores }
    }

    /// The idle capacity outside the affinity, in CPUs.
    fn idle_outside(&self, host: &Host, confined_to: Option<&CpuSet>) -> f64 {
        let Some(cpus) = confined_to else { return 0.0 };
        // Service cores are meant to have idle time.
        let outside = |cpu: u32| !cpus.contains(cpu) && !host.service_cpus.contains(cpu);
        let idle = || host.busy.iter().filter(|(cpu, _)| outside(**cpu)).map(|(_, busy)| 1.0 - busy).sum();
        *self.idle_outside.borrow_mut().entry(cpus.clone()).or_insert_with(idle)
    }

    fn shared_cores(&self, host: &Host, cpus: Option<&CpuSet>) -> f64 {
        let shared = || cache::shared_cores(&host.topology, &host.busy, cpus);
        *self.shared_cores.borrow_mut().entry(cpus.cloned()).or_insert_with(shared)
    }
}

/// Marks the measurements before `at` as outdated, of `only` some guests or of all, because their conditions have changed.
pub(super) fn mark_disturbed(host: &mut Host, only: Option<&BTreeSet<GuestId>>, at: MonoNs) {
    for guest in host.guests.values_mut().filter(|guest| only.is_none_or(|only| only.contains(&guest.id))) {
        guest.stable_since = guest.stable_since.max(at);
    }
}
