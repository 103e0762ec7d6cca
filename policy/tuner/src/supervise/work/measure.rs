//! The units in which a guest's work is measured.

use crate::figure::FigureKind;
use crate::identify::features::Point;
use crate::identify::service;
use trimtab_base::units::MonoNs;

/// Less overlap counts as this much, like the lowest speed. A job that has none could not be compared with itself.
const TOGETHER_MIN: f64 = 0.01;
/// A vCPU that runs or waits for less than this part of a tick has no rank.
const IDLE_VCPU: f64 = 0.25;
/// The factor by which a change may lengthen the tail of a guest's latency.
pub(super) const LONGER_TAIL: f64 = 1.2;

/// How a guest's work is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::supervise) enum Unit {
    /// The application's own figure: its work, or the inverse of its latency.
    Own(FigureKind),
    /// A service's speed by its wait per time slice.
    Latency,
    /// The same by the slowest tenth of its requests, or by their p99 as far as that is beyond a target.
    Tail { target_us: Option<u32> },
    /// CPU time without the part that is measured to be lost to spinning. It follows from two other measures.
    Unspun,
    /// Bytes to and from disks.
    Disk,
    /// Disk requests (a guest that only flushes moves no bytes).
    Requests,
    /// Bytes over the network.
    Network,
    /// Bytes that a node sends, which grow as fast as its job advances. Packets would not do: the slower the job, the more of them
    /// are mere acknowledgements. Beside burners, HPL, LU, FT and MG sent at most 1 % more bytes than alone, but 11 to 275 % more packets.
    Progress,
    /// Time in which all vCPUs run at once. Unless it `is_watched`, they are taken to be scheduled independently. `by_instructions`
    /// multiplies it by the instructions of a CPU second, which is all that shows a better core, cache or memory node.
    Together { is_watched: bool, by_instructions: bool },
    /// Instructions.
    Instructions,
    /// CPU time of the vCPUs.
    Cpu,
    /// The time in which an idle guest waits for no CPU.
    Promptness,
}

impl Unit {
    /// The work in one tick. Statistics of I/O can span several ticks, and count only if they begin after `since`.
    pub(in crate::supervise) fn of(self, p: &Point, since: MonoNs) -> Option<f64> {
        let io = |rate: Option<f64>| rate.filter(|_| p.stats_from.is_none_or(|from| from >= since));
        match self {
            Self::Own(kind) => {
                let value = p.figure.filter(|figure| figure.kind == kind && figure.from >= since)?.value;
                Some(as_speed(kind, value))
            }
            Self::Latency => p.wait_per_slice_s.map(service::speed),
            Self::Tail { target_us } => {
                let (tenth_s, p99_s) = p.tail_s?;
                let beyond = |us: u32| p99_s.max(f64::from(us) / 1e6 / LONGER_TAIL);
                Some(service::speed(target_us.map_or(tenth_s, beyond)))
            }
            Self::Unspun => None,
            Self::Disk => io(p.disk_bps),
            Self::Requests => io(p.ops_per_s),
            Self::Network => io(p.net_bps),
            Self::Progress => io(p.sent_bps),
            Self::Together { is_watched, by_instructions } => {
                let vcpus = p
                    .roles
                    .iter()
                    .filter(|load| !load.role.is_service() && load.run + load.wait >= IDLE_VCPU);
                let together = if is_watched { p.together? } else { vcpus.map(|load| load.run).product() };
                let pace = if by_instructions { p.instructions_per_s? / p.vcpu_run.max(1e-9) } else { 1.0 };
                Some(together.max(TOGETHER_MIN) * pace)
            }
            Self::Instructions => p.instructions_per_s,
            Self::Cpu => Some(p.vcpu_run),
            Self::Promptness => Some(1.0 - p.roles.iter().map(|load| load.wait).sum::<f64>()),
        }
    }

    /// Whether it is the time in which all vCPUs run.
    pub(in crate::supervise) fn is_together(self) -> bool {
        matches!(self, Self::Together { .. })
    }

    /// Whether it is time on a CPU, which does not show how fast that CPU is.
    pub(in crate::supervise) fn is_time(self) -> bool {
        matches!(self, Self::Cpu | Self::Together { by_instructions: false, .. })
    }

    /// Whether it counts spinning as work.
    pub(in crate::supervise) fn is_cpu(self) -> bool {
        matches!(self, Self::Cpu | Self::Instructions)
    }

    /// Whether it is a service's latency, by the host's measure or by its own.
    pub(in crate::supervise) fn is_latency(self) -> bool {
        matches!(self, Self::Latency | Self::Own(FigureKind::Latency))
    }

    /// Whether it is the tail of a guest's waits.
    pub(in crate::supervise) fn is_tail(self) -> bool {
        matches!(self, Self::Tail { .. })
    }

    /// Whether it may be several ticks until its next value.
    pub(in crate::supervise) fn is_rare(self) -> bool {
        self.is_io() || matches!(self, Self::Own(_))
    }

    /// Whether it comes from libvirt's statistics.
    pub(in crate::supervise) fn is_io(self) -> bool {
        matches!(self, Self::Disk | Self::Requests | Self::Network | Self::Progress)
    }
}

/// A figure as a value that grows with the speed. The limits keep sums of squares finite, whatever an application says.
pub(in crate::supervise) fn as_speed(kind: FigureKind, value: f64) -> f64 {
    let value = value.clamp(1e-18, 1e18);
    if kind == FigureKind::Latency { 1.0 / value } else { value }
}

/// One measure of a guest's work.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::supervise) struct Measure {
    pub(in crate::supervise) unit: Unit,
    /// Turns the work into a speed relative to running alone.
    pub(in crate::supervise) scale: f64,
}

impl Measure {
    /// Describes the speeds without and with a change in the measure's own unit.
    pub(in crate::supervise) fn describe(self, name: &str, off: f64, on: f64) -> String {
        let (was, is) = (off / self.scale, on / self.scale);
        match self.unit {
            // Every user may read a decision, but not a figure.
            Unit::Own(_) => format!("{name} {:+.0} % by its own figure", (on / off - 1.0) * 100.0),
            Unit::Latency => {
                let [was, is] = [was, is].map(|speed| 1e3 * service::wait_per_slice_s(speed));
                format!("{name} waits {was:.2} -> {is:.2} ms a time slice")
            }
            Unit::Tail { target_us } => {
                let [was, is] = [was, is].map(|speed| 1e3 * service::wait_per_slice_s(speed));
                let which =
                    if target_us.is_some() { "p99 of the waits" } else { "slowest tenth of the waits" };
                format!("the {which} of {name} {was:.1} -> {is:.1} ms")
            }
            Unit::Unspun => format!("{name} {:+.0} % without its spinning", (on / off - 1.0) * 100.0),
            Unit::Disk => format!("{name} {:.1} -> {:.1} MB/s", was / 1e6, is / 1e6),
            Unit::Network if was.max(is) < 1e5 => {
                format!("{name} {:.1} -> {:.1} kB/s of network", was / 1e3, is / 1e3)
            }
            Unit::Progress => format!("{name} sends {:.1} -> {:.1} kB/s", was / 1e3, is / 1e3),
            Unit::Network => format!("{name} {:.1} -> {:.1} MB/s of network", was / 1e6, is / 1e6),
            Unit::Requests => format!("{name} {was:.0} -> {is:.0} requests/s"),
            Unit::Together { by_instructions: true, .. } => {
                format!("{name} {:+.0} %", (on / off - 1.0) * 100.0)
            }
            Unit::Together { .. } => {
                format!("all vCPUs of {name} at once {:.0} -> {:.0} % of the time", was * 100.0, is * 100.0)
            }
            Unit::Instructions => format!("{name} {:.2} -> {:.2} G instructions/s", was / 1e9, is / 1e9),
            Unit::Cpu => format!("{name} {was:.2} -> {is:.2} CPU"),
            Unit::Promptness => {
                format!("{name} waits {:.1} -> {:.1} %", (1.0 - was) * 100.0, (1.0 - is) * 100.0)
            }
        }
    }
}
