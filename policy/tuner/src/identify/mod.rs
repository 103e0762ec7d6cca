//! Classifies each guest's load and finds its bottleneck.
//!
//! The role comes from the features, with hysteresis. The speed is estimated as in docs/internals/TUNER.md.
//! The bottleneck is the resource to which the guest loses most.

pub mod cache;
pub mod disks;
pub mod features;
pub mod footprint;
pub mod habits;
pub mod lost;
pub mod memory;
pub mod network;
pub mod profile;
pub mod service;
pub mod shown;

use crate::config::IdentifyConfig;
use crate::sample::ThreadRole;
use features::{Features, RoleLoad};
use lost::Lost;
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a guest mainly does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GuestRole {
    /// Not enough is known: counters missing or too few ticks.
    #[default]
    Unknown,
    /// Uses almost no CPU, or is paused.
    Idle,
    /// Computes or serves requests, with little I/O.
    Cpu,
    /// Mostly waits for its own serial I/O.
    Io,
    /// A vCPU runs all the time and there is I/O too.
    Mixed,
}

impl GuestRole {
    /// Whether the guest is known to be doing work.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Cpu | Self::Io | Self::Mixed)
    }
    /// Whether the guest does sustained I/O.
    pub fn does_io(self) -> bool {
        matches!(self, Self::Io | Self::Mixed)
    }
}

impl fmt::Display for GuestRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "unknown",
            Self::Idle => "idle",
            Self::Cpu => "cpu",
            Self::Io => "io",
            Self::Mixed => "mixed",
        })
    }
}

/// Where a guest loses time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Bottleneck {
    /// Not enough is known.
    #[default]
    Unknown,
    /// It loses no significant time.
    None,
    /// Its vCPUs wait for host CPUs that others use.
    Cpu,
    /// The threads that serve its I/O (and with them its vCPUs) wait for host CPUs.
    IoService,
    /// It waits though CPUs that it may not use are idle: its affinity is too narrow.
    PinnedIn,
    /// Its ranks spin while they wait for one whose vCPU does not run.
    CoScheduling,
    /// It shares a device with other guests, and their throughputs do not match their weights.
    Disk,
    /// A limit on its disk.
    DiskLimit,
    /// It is short of memory and pages data back in.
    Memory,
    /// It waits for memory that the host has put into its swap.
    Swap,
    /// All its vCPUs are busy and none waits, while the host has idle CPUs.
    Vcpus,
    /// It is throttled by a CPU quota that is not Trimtab's to lift.
    Quota,
    /// It shares cores or a last-level cache with other threads, and gets less done in its CPU time.
    Cache,
    /// Its packets wait: for a full link, for the admin's limit on its card, or for a vhost thread that gets no CPU.
    Network,
}

impl fmt::Display for Bottleneck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "unknown",
            Self::None => "none",
            Self::Cpu => "cpu",
            Self::IoService => "io-service",
            Self::PinnedIn => "pinned-in",
            Self::CoScheduling => "co-scheduling",
            Self::Disk => "disk",
            Self::DiskLimit => "disk-limit",
            Self::Memory => "memory",
            Self::Swap => "swap",
            Self::Vcpus => "vcpus",
            Self::Quota => "quota",
            Self::Cache => "cache",
            Self::Network => "network",
        })
    }
}

/// Classifies a guest. For hysteresis, the thresholds move by half in favour of its previous role `was`.
pub fn role(features: &Features, was: GuestRole, config: &IdentifyConfig) -> GuestRole {
    let io_ease = if was.does_io() { 0.5 } else { 1.0 };
    let unseen = features.ops_per_s.is_none() && features.disk_bps.is_none() && features.net_bps.is_none();
    let enough_bytes = config.io_min_kib_per_s * 1024.0 * io_ease;
    let does_io = (unseen && was.does_io())
        || features.ops_per_s.is_some_and(|ops| ops >= config.io_min_ops_per_s * io_ease)
        || features.disk_bps.is_some_and(|bps| bps >= enough_bytes)
        || features.net_bps.is_some_and(|bps| bps >= enough_bytes);
    // A vCPU that is always runnable does not wait for its I/O. With hysteresis around 0.9, since a contended writer's
    // vCPU comes close to it.
    let saturated = features.busiest_vcpu() >= if was == GuestRole::Io { 0.97 } else { 0.90 };
    // Every guest is busy while it boots, so a lower threshold on the way down would keep one with a costly idle loop busy for ever.
    let idle_ease = if was == GuestRole::Idle { 1.5 } else { 1.0 };
    let is_idle = features.own_demand() < config.idle_cpu_pct / 100.0 * idle_ease;
    // Without request counters, assume that a guest that is neither idle nor saturated waits for I/O.
    let does_io = does_io || (features.uncounted_disk && !saturated && !is_idle);
    match (does_io, saturated) {
        (true, false) => GuestRole::Io,
        (true, true) => GuestRole::Mixed,
        (false, false) if is_idle && features.is_queued => GuestRole::Io,
        (false, false) if features.serves() => GuestRole::Cpu,
        // A saturated vCPU is never idle, however little CPU it gets.
        (false, false) if is_idle => GuestRole::Idle,
        (false, _) => GuestRole::Cpu,
    }
}

/// The speed relative to running alone as far as it follows from waiting for CPUs, 0.01..=1.
///
/// `cpus` is the number of host CPUs, which limits a guest even when it runs alone.
pub fn speed(features: &Features, role: GuestRole, cpus: usize) -> Option<f64> {
    let speed = match role {
        GuestRole::Unknown | GuestRole::Idle => return None,
        _ if features.serves() => service::speed(features.wait_per_slice_s?),
        GuestRole::Cpu | GuestRole::Mixed => {
            let (run, wait) = features.vcpu();
            let alone = (run + wait).min(cpus as f64);
            if alone <= 0.0 { 1.0 } else { run / alone }
        }
        // For serial I/O, elapsed = run + wait + device, so the waits are lost time. Cap them at the time in which no
        // thread ran, since helper threads also wait off the critical path. With several requests in flight, waits
        // overlap and count less.
        GuestRole::Io => {
            let deep = features.in_flight.unwrap_or(1.0).max(1.0);
            let lost = (features.wait / deep).min((1.0 - features.run / deep).max(0.0));
            // Both estimates can only be too low: the first counts hand-overs between the guest's own threads as
            // waiting, and the second a slower device as contention.
            (1.0 - lost).max(features.uncontended_ratio().unwrap_or(0.0))
        }
    };
    Some(speed.clamp(0.01, 1.0))
}

/// The assessment of one guest at one tick.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Finding {
    /// What it does.
    pub role: GuestRole,
    /// Estimated speed relative to running alone, 0.01..=1; absent unless active.
    pub speed: Option<f64>,
    /// The part of its speed that it loses although it has a CPU: to spinning, to shared cores and caches, to a full link, and to Trimtab's limit on its disk.
    pub other_loss: f64,
    /// Whether it loses enough to waiting for CPUs that something may be done about it.
    pub waits_for_cpus: bool,
    /// What it loses to each resource.
    pub lost: Lost,
    /// Where it loses most.
    pub bottleneck: Bottleneck,
    /// Means over the window.
    pub features: Features,
    /// The idle CPUs outside the affinity of its waiting threads, averaged by how much each thread waits.
    pub idle_elsewhere: f64,
}

/// With this much idle capacity outside a waiting guest's affinity, the affinity is the bottleneck. A busy host has
/// less left over by chance.
const IDLE_ELSEWHERE_MIN: f64 = 0.25;

/// Computes [`Finding::idle_elsewhere`] from the threads that determine the guest's speed. They are weighted by their
/// wait, because a free emulator does not help a pinned vCPU.
fn idle_elsewhere(features: &Features, role: GuestRole, idle_outside: impl Fn(ThreadRole) -> f64) -> f64 {
    let counts = |load: &&RoleLoad| role == GuestRole::Io || !load.role.is_service();
    let waiting = features.roles.iter().filter(counts).filter(|load| load.wait > 0.0);
    let (idle, wait) = waiting.fold((0.0, 0.0), |(idle, wait), load| {
        (idle + load.wait * idle_outside(load.role), wait + load.wait)
    });
    if wait > 0.0 { idle / wait } else { 0.0 }
}

impl Finding {
    /// The finding for a guest whose vCPUs stand still.
    pub fn stopped() -> Self {
        Self { role: GuestRole::Idle, bottleneck: Bottleneck::None, ..Self::default() }
    }

    /// Assesses a guest. `cpus` is the number of host CPUs, and `idle_outside` gives the idle CPUs outside a thread
    /// role's affinity.
    pub fn of(
        features: Features,
        was: GuestRole,
        cpus: usize,
        idle_outside: impl Fn(ThreadRole) -> f64,
        config: &IdentifyConfig,
    ) -> Self {
        let role = role(&features, was, config);
        let speed = speed(&features, role, cpus);
        let lost = Lost { cpu: 1.0 - speed.unwrap_or(1.0) * (1.0 - features.spinning), ..Lost::default() };
        let is_prompt = features.serves() && features.wait_per_slice_s < Some(service::WAIT_MIN_S);
        let waits = (lost.cpu * 100.0 >= config.contention_pct && !is_prompt) || features.misses_target;
        let idle_elsewhere = if waits { idle_elsewhere(&features, role, idle_outside) } else { 0.0 };
        let bottleneck = match speed {
            None if role == GuestRole::Idle => Bottleneck::None,
            None => Bottleneck::Unknown,
            Some(_) if !waits => Bottleneck::None,
            Some(_) if idle_elsewhere >= IDLE_ELSEWHERE_MIN => Bottleneck::PinnedIn,
            Some(_) if features.spinning > 0.0 && features.vcpus_rarely_overlap() => Bottleneck::CoScheduling,
            Some(_) if role == GuestRole::Io && features.vhost_wait().is_some() => Bottleneck::Network,
            Some(_) if role == GuestRole::Io => Bottleneck::IoService,
            Some(_) => Bottleneck::Cpu,
        };
        let mut finding = Self {
            role,
            speed,
            other_loss: 0.0,
            waits_for_cpus: waits,
            lost,
            bottleneck,
            features,
            idle_elsewhere,
        };
        if speed.is_some() {
            let Features { throttled, run, wait, .. } = finding.features;
            let quota = throttled / (throttled + run + wait).max(1e-9);
            // Instructions per cycle show what siblings cost, too.
            let cache = finding.features.lost_to_misses().max(finding.features.lost_to_siblings());
            for (bottleneck, lost) in [(Bottleneck::Quota, quota), (Bottleneck::Cache, cache)] {
                if lost * 100.0 >= config.contention_pct {
                    finding.blame(bottleneck, lost);
                }
            }
            (finding.lost.quota, finding.lost.cache) = (quota, cache);
            finding.slow_by(0.0);
        }
        finding
    }

    /// Notes what the guest loses to a cause other than waiting for CPUs, which becomes its bottleneck if it loses to nothing more.
    pub fn blame(&mut self, bottleneck: Bottleneck, lost: f64) {
        if self.bottleneck == Bottleneck::None
            || (self.bottleneck != Bottleneck::Unknown && lost > self.lost.largest())
        {
            self.bottleneck = bottleneck;
        }
        let part = match bottleneck {
            Bottleneck::Disk | Bottleneck::DiskLimit => &mut self.lost.disk,
            Bottleneck::Memory | Bottleneck::Swap => &mut self.lost.memory,
            Bottleneck::Quota => &mut self.lost.quota,
            Bottleneck::Cache => &mut self.lost.cache,
            Bottleneck::Network => &mut self.lost.network,
            _ => return,
        };
        *part = part.max(lost);
    }

    /// Takes spinning and shared cores and caches into the speed, and the part of it that a full link or Trimtab's limit on its disk costs.
    pub fn slow_by(&mut self, limit: f64) {
        let cpu_speed = self.cpu_speed();
        self.other_loss =
            (1.0 - (1.0 - self.features.spinning) * (1.0 - self.lost.cache) * (1.0 - limit)).min(0.99);
        self.speed = cpu_speed.map(|speed| speed * (1.0 - self.other_loss));
    }

    /// Its speed as far as it follows from waiting for CPUs.
    pub fn cpu_speed(&self) -> Option<f64> {
        self.speed.map(|speed| speed / (1.0 - self.other_loss))
    }

    /// Explains the finding with its figures, worded to follow the guest's name.
    pub fn reason(&self) -> String {
        let Some(speed) = self.cpu_speed() else {
            return if self.role == GuestRole::Idle { "is idle" } else { "is not known well enough yet" }
                .to_owned();
        };
        let Features { run, throttled, disk_bps, ops_per_s, together, .. } = self.features;
        let (lost, disk) =
            ((1.0 - speed * (1.0 - self.features.spinning)) * 100.0, disk_bps.unwrap_or_default() / 1e6);
        let (requests, overlap) = (ops_per_s.unwrap_or_default(), together.unwrap_or_default() * 100.0);
        let (vcpus, service) = (self.features.vcpu().1, self.features.service().1);
        // vCPUs that are always busy may also spin, which only counts where it was measured.
        let least =
            if self.features.busy_vcpus() > 1 && self.features.spinning <= 0.0 { "at least " } else { "" };
        let waits = format!(
            "loses {least}{lost:.0} % of its speed to waiting for CPUs (vCPUs {vcpus:.2}, service threads {service:.2} seconds a second, while it runs {run:.2})"
        );
        match self.bottleneck {
            Bottleneck::None => format!("loses {lost:.0} % of its speed to waiting, not worth acting on"),
            Bottleneck::Disk => format!(
                "waits for its disk: it gets {disk:.1} MB/s of a device that others use, too, and its part is not that of its weight"
            ),
            Bottleneck::DiskLimit => {
                format!("gets all that its disk is allowed: {disk:.1} MB/s, {requests:.0} requests/s")
            }
            Bottleneck::Vcpus => "keeps all its vCPUs busy while the host has idle CPUs".to_owned(),
            Bottleneck::Memory => "has too little memory and reads back what it had to give up".to_owned(),
            Bottleneck::Swap => {
                format!("loses {:.0} % of its speed to the host's swap", self.lost.memory * 100.0)
            }
            Bottleneck::Quota => format!(
                "is limited by its quota: kept from running {throttled:.2} seconds a second, while it runs {run:.2}"
            ),
            Bottleneck::Cpu | Bottleneck::IoService if self.features.serves() => format!(
                "serves requests, and waits {:.2} ms for a CPU before each time slice",
                1e3 * service::wait_per_slice_s(speed)
            ),
            Bottleneck::IoService => {
                format!("{waits}; its I/O is serial, so that every wait delays the next request")
            }
            Bottleneck::CoScheduling => format!(
                "{waits}; all its vCPUs run at once during {overlap:.0} % of the time, and its ranks spin during the rest"
            ),
            Bottleneck::PinnedIn => {
                format!("{waits} though {:.1} CPUs that it may not use there are idle", self.idle_elsewhere)
            }
            Bottleneck::Cache => format!(
                "loses {:.0} % of its speed to the cores and caches that it shares",
                self.lost.cache * 100.0
            ),
            Bottleneck::Network if self.lost.network > 0.0 => {
                format!("loses {:.0} % of its speed to waiting for the network", self.lost.network * 100.0)
            }
            Bottleneck::Network => format!("{waits}; most of all the vhost threads, which carry its packets"),
            Bottleneck::Cpu | Bottleneck::Unknown => waits,
        }
    }
}
