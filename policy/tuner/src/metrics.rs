//! The catalogue of metrics, which drives the counters on D-Bus, the journal's samples and `trimtabctl`'s descriptions.
//!
//! A data source adds metrics of its own and stores their values in `GuestSample::readings`.

use crate::identify::shown::Shown;
use crate::rates::{GuestRates, HostRates, RoleRates};
use crate::sample::ThreadRole;
use trimtab_base::sign_kind::Kind;

/// Where a metric's value comes from.
#[derive(Clone, Copy, Debug)]
pub enum Get {
    /// One value per guest.
    Guest(fn(&GuestRates, &Shown) -> Option<f64>),
    /// One value per thread role, which prefixes the name: `vcpu0.run`.
    Thread(fn(&RoleRates) -> Option<f64>),
    /// One value for the host.
    Host(fn(&HostRates) -> Option<f64>),
    /// Busy share of each usable CPU: `cpu0.busy`.
    Cpu,
    /// One value per guest, which a data source stores under the metric's name.
    Reading,
}

/// One metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Name, never changed once released.
    pub name: &'static str,
    /// Unit of the value; `share` is 0 to 1.
    pub unit: &'static str,
    /// A one-sentence description.
    pub about: &'static str,
    /// Where the value comes from.
    pub get: Get,
}

const fn metric(name: &'static str, unit: &'static str, about: &'static str, get: Get) -> Metric {
    Metric { name, unit, about, get }
}

impl Metric {
    /// Its largest possible value, if it has one.
    pub fn max(&self) -> Option<f64> {
        match self.unit {
            "share" => Some(1.0),
            "%" => Some(100.0),
            _ => None,
        }
    }
}

/// Below this CPU demand, a guest's run delay is meaningless. An idle qemu uses 0.001 to 0.003 CPUs.
const IDLE_CORES: f64 = 0.01;

/// Share of the wanted CPU time that was spent in a run queue; absent for an idle guest.
fn run_delay(rates: &GuestRates) -> Option<f64> {
    let (run, wait) = (rates.run?, rates.wait?);
    (run + wait >= IDLE_CORES).then(|| wait / (run + wait))
}

fn unused_pct(rates: &GuestRates) -> Option<f64> {
    let stats = rates.memory.filter(|stats| stats.total_kib > 0)?;
    Some(100.0 * stats.unused_kib as f64 / stats.total_kib as f64)
}

fn available_pct(rates: &HostRates) -> Option<f64> {
    let (total, available) = rates.ordinary_kib()?;
    Some(100.0 * available as f64 / total as f64)
}

/// The metric of a kind of sign.
macro_rules! sign {
    ($kind:ident) => {{
        let spec = Kind::$kind.spec();
        metric(spec.metric, spec.unit, spec.about, Get::Host(|h| h.health.get(&Kind::$kind).copied()))
    }};
}

/// The metric of what a guest loses to one resource. It is absent unless the guest is active.
macro_rules! lost {
    ($resource:ident, $to:literal) => {
        metric(
            concat!("lost.", stringify!($resource)),
            "share",
            concat!("Speed lost to ", $to, "."),
            Get::Guest(|_, shown| Some(shown.lost?.$resource)),
        )
    };
}

/// The built-in metrics.
pub static METRICS: [Metric; 73] = [
    metric("cpu_cores", "cores", "CPU time that the guest's threads got.", Get::Guest(|r, _| r.run)),
    metric(
        "cpu_guest_cores",
        "cores",
        "CPU time in which the guest's own code ran; only under KVM.",
        Get::Guest(|r, _| r.in_guest()),
    ),
    metric(
        "cpu_hypervisor_cores",
        "cores",
        "CPU time that the vCPUs spent in KVM and qemu: exits, page faults, emulated devices; only under KVM.",
        Get::Guest(|r, _| r.in_hypervisor()),
    ),
    metric(
        "cpu_io_threads_cores",
        "cores",
        "CPU time of qemu's main thread and workers, IOThreads and vhost.",
        Get::Guest(|r, _| r.in_io_threads()),
    ),
    metric(
        "cpu_waiting_cores",
        "cores",
        "Time in which the guest's threads were ready to run and had no CPU.",
        Get::Guest(|r, _| r.wait),
    ),
    metric(
        "cpu_polling_cores",
        "cores",
        "CPU time in which KVM polled for halted vCPUs. It counts as idle, for the guest and for the host.",
        Get::Guest(|r, _| r.polling),
    ),
    metric(
        "run_delay",
        "share",
        "Part of the wanted CPU time that was spent waiting for a CPU.",
        Get::Guest(|r, _| run_delay(r)),
    ),
    metric(
        "wait_per_slice_ms",
        "ms",
        "Time that the guest's threads waited for a CPU before each time slice.",
        Get::Guest(|r, _| Some(1e3 * r.wait_per_slice_s()?)),
    ),
    metric(
        "wait_p99_ms",
        "ms",
        "Wait for CPUs that 99 of 100 requests to the guest do not exceed.",
        Get::Guest(|_, shown| shown.wait_p99_ms),
    ),
    metric(
        "latency_target_ms",
        "ms",
        "The admin's target for the p99 of the guest's wait for CPUs.",
        Get::Guest(|_, shown| shown.latency_target_ms),
    ),
    metric(
        "throttled",
        "cores",
        "Time in which limits on CPU time kept the guest's threads from running.",
        Get::Guest(|r, _| r.throttled),
    ),
    metric(
        "vcpus_together",
        "share",
        "Part of the time in which all vCPUs ran at once; measured of gangs that wait for CPUs.",
        Get::Guest(|r, _| r.together),
    ),
    metric("speed", "share", "Estimated speed relative to running alone.", Get::Guest(|_, it| it.speed)),
    lost!(cpu, "waiting for CPUs, or spinning while another vCPU does"),
    lost!(quota, "a limit on CPU time that is not Trimtab's"),
    lost!(disk, "a device that others use, or to a limit on the disk"),
    lost!(memory, "reading back what a shortage of memory has displaced"),
    lost!(cache, "cores and caches that other threads share"),
    lost!(network, "the queue of a full link, or to a limit on the NIC"),
    metric(
        "disk_read_bytes_per_s",
        "bytes/s",
        "Bytes read from the guest's disks.",
        Get::Guest(|r, _| Some(r.disk.as_ref()?.read_bytes_per_s)),
    ),
    metric(
        "disk_written_bytes_per_s",
        "bytes/s",
        "Bytes written to the guest's disks.",
        Get::Guest(|r, _| Some(r.disk.as_ref()?.write_bytes_per_s)),
    ),
    metric(
        "disk_requests_per_s",
        "1/s",
        "Reads, writes and flushes of the guest's disks.",
        Get::Guest(|r, _| Some(r.disk.as_ref()?.ops_per_s)),
    ),
    metric(
        "disk_requests_in_flight",
        "requests",
        "Disk requests that are waited for, on average.",
        Get::Guest(|r, _| r.disk.as_ref()?.in_flight),
    ),
    metric(
        "disk_wait_pct",
        "%",
        "Part of the time in which a disk request was waited for.",
        Get::Guest(|r, _| Some(100.0 * r.disk.as_ref()?.in_flight?.min(1.0))),
    ),
    metric(
        "net_received_bytes_per_s",
        "bytes/s",
        "Bytes that the guest received.",
        Get::Guest(|r, _| Some(r.net_bps?.0)),
    ),
    metric(
        "net_sent_bytes_per_s",
        "bytes/s",
        "Bytes that the guest sent.",
        Get::Guest(|r, _| Some(r.net_bps?.1)),
    ),
    metric(
        "net_sent_packets_per_s",
        "1/s",
        "Packets that the guest sent.",
        Get::Guest(|r, _| r.cards.values().map(|card| card.packets).reduce(|a, b| a + b)),
    ),
    metric(
        "host_link_bytes_per_s",
        "bytes/s",
        "Bytes on the busiest of the guests' links, in its busier direction.",
        Get::Host(|h| h.links.values().flat_map(|link| link.bps).reduce(f64::max)),
    ),
    metric(
        "block_delay",
        "s/s",
        "Time that the guest's threads were blocked on block I/O.",
        Get::Guest(|r, _| r.block_delay),
    ),
    metric(
        "storage_read_bytes_per_s",
        "bytes/s",
        "Bytes that the guest's threads made the host read from storage.",
        Get::Guest(|r, _| Some(r.storage_bps?.0)),
    ),
    metric(
        "storage_written_bytes_per_s",
        "bytes/s",
        "Bytes that the guest's threads made the host write to storage.",
        Get::Guest(|r, _| Some(r.storage_bps?.1)),
    ),
    metric(
        "balloon_kib",
        "KiB",
        "Memory that the guest has after ballooning.",
        Get::Guest(|r, _| Some(r.balloon_kib? as f64)),
    ),
    metric(
        "memory_unused_pct",
        "%",
        "Part of its memory that the guest uses for nothing, not even as a cache.",
        Get::Guest(|r, _| unused_pct(r)),
    ),
    metric(
        "instructions_per_s",
        "1/s",
        "Instructions that the vCPUs retired.",
        Get::Guest(|r, _| r.perf.instructions),
    ),
    metric("cycles_per_s", "1/s", "CPU cycles of the vCPUs.", Get::Guest(|r, _| r.perf.cycles)),
    metric(
        "llc_misses_per_s",
        "1/s",
        "Reads of the vCPUs that missed the last-level cache.",
        Get::Guest(|r, _| r.perf.llc_misses),
    ),
    metric(
        "l2_misses_per_s",
        "1/s",
        "Accesses of the vCPUs that missed the second-level cache.",
        Get::Guest(|r, _| r.perf.l2_misses),
    ),
    metric(
        "context_switches_per_s",
        "1/s",
        "Context switches of the guest's threads.",
        Get::Guest(|r, _| r.perf.context_switches),
    ),
    metric(
        "cpu_migrations_per_s",
        "1/s",
        "Moves of the guest's threads between host CPUs.",
        Get::Guest(|r, _| r.perf.cpu_migrations),
    ),
    metric(
        "pressure.cpu",
        "share",
        "Time in which some thread of the guest waited for a CPU (PSI).",
        Get::Guest(|r, _| r.pressure.cpu),
    ),
    metric(
        "pressure.io",
        "share",
        "Time in which some thread of the guest waited for I/O (PSI).",
        Get::Guest(|r, _| r.pressure.io),
    ),
    metric(
        "pressure.memory",
        "share",
        "Time in which some thread of the guest waited for memory (PSI).",
        Get::Guest(|r, _| r.pressure.memory),
    ),
    metric("run", "cores", "CPU time of the threads of one role.", Get::Thread(|r| Some(r.run))),
    metric(
        "wait",
        "cores",
        "Time in which threads of one role were ready to run and had no CPU.",
        Get::Thread(|r| Some(r.wait)),
    ),
    metric(
        "slices_per_s",
        "1/s",
        "Times that threads of one role were scheduled in.",
        Get::Thread(|r| r.slices_per_s),
    ),
    metric(
        "last_cpu",
        "number",
        "Host CPU that a thread of this role ran on last.",
        Get::Thread(|r| r.last_cpu.map(f64::from)),
    ),
    metric("busy", "share", "Part of the time in which a host CPU was busy.", Get::Cpu),
    metric(
        "host_busy",
        "share",
        "Part of the time in which the host's CPUs were busy.",
        Get::Host(|h| h.busy),
    ),
    metric("memory_total_kib", "KiB", "Memory of the host.", Get::Host(|h| Some(h.memory_kib?.0 as f64))),
    metric(
        "memory_available_kib",
        "KiB",
        "Memory of the host that could be had without swapping.",
        Get::Host(|h| Some(h.memory_kib?.1 as f64)),
    ),
    metric(
        "memory_available_pct",
        "%",
        "Part of the host's memory that could be had without swapping.",
        Get::Host(available_pct),
    ),
    metric(
        "host_pressure.cpu",
        "share",
        "Time in which some task of the host waited for a CPU (PSI).",
        Get::Host(|h| h.pressure.cpu),
    ),
    metric(
        "host_pressure.io",
        "share",
        "Time in which some task of the host waited for I/O (PSI).",
        Get::Host(|h| h.pressure.io),
    ),
    metric(
        "host_pressure.memory",
        "share",
        "Time in which some task of the host waited for memory (PSI).",
        Get::Host(|h| h.pressure.memory),
    ),
    metric("machine_power_watts", "W", "Power that the whole machine draws.", Get::Host(|h| h.machine_watts)),
    metric("cpu_power_watts", "W", "Power that CPUs and memory draw.", Get::Host(|h| h.cpu_watts)),
    metric(
        "estimated_power_watts",
        "W",
        "An estimate of the guest's share of the host's power, by CPU time.",
        Get::Guest(|r, _| r.watts),
    ),
    sign!(MemoryRetired),
    sign!(MemoryCorrected),
    sign!(MemoryUncorrected),
    sign!(MachineCheck),
    sign!(Throttled),
    sign!(PcieCorrected),
    sign!(PcieNonFatal),
    sign!(PcieFatal),
    sign!(ArrayDegraded),
    sign!(DiskWarning),
    sign!(DiskFailed),
    sign!(LinkDown),
    sign!(LinkFlaps),
    sign!(LinkCorrupts),
    sign!(CheckWarning),
    sign!(CheckCritical),
];

/// The built-in metrics together with those of the data sources.
#[derive(Clone, Debug)]
pub struct Catalogue(pub Vec<&'static [Metric]>);

impl Default for Catalogue {
    fn default() -> Self {
        Self(vec![&METRICS])
    }
}

impl Catalogue {
    /// Iterates over all metrics.
    pub fn metrics(&self) -> impl Iterator<Item = &'static Metric> + '_ {
        self.0.iter().copied().flatten()
    }

    /// Values of a guest by name; what is absent is left out.
    pub fn guest(&self, rates: &GuestRates, shown: &Shown) -> Vec<(String, f64)> {
        let mut values = Vec::new();
        for metric in self.metrics() {
            let value = match metric.get {
                Get::Guest(get) => get(rates, shown),
                Get::Reading => metric.name.parse().ok().and_then(|name| rates.readings.get(&name).copied()),
                Get::Thread(get) => {
                    let of = |r: &RoleRates| Some((format!("{}.{}", thread(r.role), metric.name), get(r)?));
                    values.extend(rates.roles.iter().filter_map(of));
                    None
                }
                Get::Host(_) | Get::Cpu => None,
            };
            values.extend(value.map(|value| (metric.name.to_owned(), value)));
        }
        values
    }

    /// Values of the host by name.
    pub fn host(&self, rates: &HostRates) -> Vec<(String, f64)> {
        let mut values = Vec::new();
        for metric in self.metrics() {
            match metric.get {
                Get::Host(get) => values.extend(get(rates).map(|value| (metric.name.to_owned(), value))),
                Get::Cpu => values.extend(
                    rates.cpus.iter().map(|(cpu, &busy)| (format!("cpu{cpu}.{}", metric.name), busy)),
                ),
                Get::Guest(_) | Get::Thread(_) | Get::Reading => {}
            }
        }
        values
    }
}

/// One value of a guest, by the name of its metric.
pub fn of_guest(name: &str, rates: &GuestRates, shown: &Shown) -> Option<f64> {
    METRICS.iter().find(|metric| metric.name == name).and_then(|metric| match metric.get {
        Get::Guest(get) => get(rates, shown),
        _ => None,
    })
}

fn thread(role: ThreadRole) -> String {
    match role {
        ThreadRole::Vcpu(n) => format!("vcpu{n}"),
        ThreadRole::Emulator => "emulator".to_owned(),
        ThreadRole::Iothread(n) => format!("iothread{n}"),
        ThreadRole::Vhost => "vhost".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_metric_has_a_name_of_its_own_and_says_what_it_is() {
        let names: BTreeSet<&str> = METRICS.iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), METRICS.len());
        assert!(METRICS.iter().all(|m| m.about.ends_with('.') && !m.unit.is_empty()));
    }

    #[test]
    fn the_manual_has_what_rules_can_ask_for() {
        let manual = include_str!("../../../docs/reference/METRICS.md");
        let usable = METRICS.iter().filter(|metric| matches!(metric.get, Get::Guest(_) | Get::Host(_)));
        let row = |m: &Metric| format!("| `{}` | {} | {} |\n", m.name, m.unit, m.about.trim_end_matches('.'));
        let rows: String = usable.map(row).collect();
        assert!(manual.ends_with(&format!("---|\n{rows}")), "docs/reference/METRICS.md must end in:\n{rows}");
    }

    #[test]
    fn what_part_of_next_to_nothing_a_guest_waits_is_not_told() {
        let delay = |run, wait| {
            let rates = GuestRates { run: Some(run), wait: Some(wait), ..GuestRates::default() };
            of_guest("run_delay", &rates, &Shown::default())
        };
        assert_eq!((delay(0.002, 0.001), delay(0.0, 0.0)), (None, None));
        assert_eq!((delay(0.3, 0.1), delay(0.0, 0.5)), (Some(0.25), Some(1.0)));
    }
}
