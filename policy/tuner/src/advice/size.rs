//! How large a loss is. One that cannot be measured without curing it gets the figure that others have published.

/// The size of a loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// How much is lost.
    pub percent: u32,
    /// Of what, such as `speed`.
    pub of: &'static str,
    /// Where the figure comes from.
    pub basis: Basis,
    /// An estimate by which losses are ranked: the part that is lost, times the load that it concerns, in thousandths of a CPU.
    pub millicpus: u32,
}

/// Where the size of a loss comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Basis {
    /// There is no figure.
    #[default]
    Unknown,
    /// It follows from this host's counters.
    Measured,
    /// This host's counters show that it cannot be smaller.
    AtLeast,
    /// This host's counters show that it cannot be larger.
    AtMost,
    /// This source has measured it elsewhere.
    Published(&'static str),
}

impl Basis {
    /// Whether the loss was seen to happen here, and may pass.
    pub fn is_measured(self) -> bool {
        matches!(self, Self::Measured | Self::AtLeast)
    }
}

impl Size {
    /// A part of the speed, as seen on this host.
    pub(super) fn seen(basis: Basis, part: f64) -> Self {
        Self { percent: (100.0 * part.clamp(0.0, 1.0)).round() as u32, of: "speed", basis, millicpus: 0 }
    }

    /// The same loss, of a load of so many CPUs.
    pub(super) fn of_load(self, cpus: f64) -> Self {
        Self { millicpus: (10.0 * f64::from(self.percent) * cpus) as u32, ..self }
    }
}

const fn published(percent: u32, of: &'static str, source: &'static str) -> Size {
    Size { percent, of, basis: Basis::Published(source), millicpus: 0 }
}

const CERN: &str = "CERN, CPU optimizations in the CERN Cloud, 2016";
const PROXMOX: &str = "the manual of Proxmox VE, Qemu/KVM Virtual Machines";

pub(super) const NUMA: Size = published(9, "speed in HS06", CERN);
pub(super) const PINNING: Size = published(3, "speed in HS06", CERN);
pub(super) const SOCKETS: Size = published(0, "speed in HS06", CERN);
pub(super) const CPU_MODEL: Size = published(5, "speed in HS06", CERN);
pub(super) const KSM: Size = published(1, "speed in HS06", CERN);
pub(super) const EMULATION: Size =
    published(75, "speed in integer code", "Bellard, QEMU, a Fast and Portable Dynamic Translator, 2005");
pub(super) const HUGE_PAGES: Size = published(
    3,
    "speed",
    "Intel, Increase the Performance of VM Workloads by Enabling Transparent Huge Page",
);
/// A round trip took 34 µs without polling, and 26.7 µs with it.
pub(super) const HALT_POLLING: Size = published(21, "round trips in TCP_RR", "Linux commit aca6ff29c406");
pub(super) const EMULATED_DISK: Size = published(50, "sequential writes", PROXMOX);
pub(super) const EMULATED_NIC: Size = published(67, "network throughput", PROXMOX);
/// An IOThread brought 97 % more.
pub(super) const IO_THREADS: Size =
    published(49, "random writes", "github.com/kata-containers/runtime/pull/133");
/// That is for less polling. None at all was not measured.
pub(super) const IO_POLLING: Size =
    published(3, "disk throughput", "qemu-devel, aio-poll: improve aio-polling efficiency, 2026");
pub(super) const DISK_QUEUES: Size =
    published(4, "random reads", "qemu-devel, virtio-blk: default num_queues to -smp N, 2020");
/// 15.3 against 25.2 Gbit/s.
pub(super) const NIC_QUEUES: Size =
    published(39, "throughput in 8 streams", "github.com/virtio-win/kvm-guest-drivers-windows/issues/237");
/// 175 against 580 MB/s.
pub(super) const VHOST: Size =
    published(70, "throughput of nginx", "github.com/microvm-nix/microvm.nix/pull/463");
