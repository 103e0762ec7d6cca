//! The kinds of sign of failing hardware, each with its threshold and its metric.

use serde::{Deserialize, Serialize};

const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;

/// How serious a sign is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The host should take no more guests.
    Weak,
    /// The host should be emptied.
    Strong,
}

/// When readings amount to a sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A counter grows by this much within this many seconds.
    Grows(u64, u64),
    /// The value is above 0.
    IsSet,
    /// The value was 0, and has been above it for two readings.
    StaysSet,
}

/// The static description of a kind.
pub struct Spec {
    /// How serious the sign is.
    pub severity: Severity,
    /// When readings amount to the sign.
    pub trigger: Trigger,
    /// The name of its metric.
    pub metric: &'static str,
    /// The unit of its metric.
    pub unit: &'static str,
    /// The description of its metric.
    pub about: &'static str,
    /// Follows the name of the part; `{}` is the amount.
    pub text: &'static str,
}

macro_rules! kinds {
    ($($kind:ident: $severity:ident, $trigger:expr, $metric:literal, $unit:literal, $text:literal, $about:literal;)+) => {
        /// What a reading measures.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Kind {
            $(#[doc = $about] #[serde(rename = $metric)] $kind,)+
        }

        impl Kind {
            /// The description of this kind.
            pub const fn spec(self) -> Spec {
                use Trigger::{Grows, IsSet, StaysSet};
                match self {$(
                    Self::$kind => Spec {
                        severity: Severity::$severity, trigger: $trigger, metric: $metric, unit: $unit, about: $about, text: $text,
                    },
                )+}
            }
        }
    };
}

// The thresholds for a DIMM are those of mcelog.conf.
kinds! {
    MemoryRetired: Weak, Grows(1, DAY_S), "memory_retired_kib", "KiB", "{} KiB taken out of use",
        "Memory that the kernel has taken out of use after errors.";
    MemoryCorrected: Weak, Grows(10, DAY_S), "memory_errors_corrected", "number", "{} corrected errors",
        "Memory errors that were corrected.";
    MemoryUncorrected: Strong, Grows(1, DAY_S), "memory_errors_uncorrected", "number", "uncorrectable errors: {}",
        "Memory errors that could not be corrected or contained.";
    MachineCheck: Strong, Grows(1, DAY_S), "machine_checks", "number", "machine checks: {}",
        "Machine check exceptions on the CPU that had most.";
    Throttled: Weak, Grows(6, 600), "thermal_throttling_seconds", "s", "too hot, throttled for {} s",
        "Time for which CPU sockets were slowed down by heat.";
    PcieCorrected: Weak, Grows(1_000, HOUR_S), "pcie_errors_corrected", "number", "{} corrected PCIe errors",
        "PCIe errors that were corrected.";
    PcieNonFatal: Weak, Grows(10, DAY_S), "pcie_errors_nonfatal", "number", "{} failed PCIe transactions",
        "PCIe errors that lost a transaction.";
    PcieFatal: Strong, Grows(1, DAY_S), "pcie_errors_fatal", "number", "fatal PCIe errors: {}",
        "PCIe errors that broke a link.";
    ArrayDegraded: Weak, IsSet, "array_disks_missing", "number", "degraded, disks missing: {}",
        "Disks that software RAID arrays lack.";
    DiskWarning: Weak, IsSet, "disk_warnings", "number", "may fail soon",
        "SMART and NVMe warnings of disks that still work.";
    DiskFailed: Strong, IsSet, "disks_failed", "number", "has failed",
        "NVMe disks that are dead or have become read-only.";
    LinkDown: Weak, StaysSet, "links_down", "number", "has lost its link",
        "Network ports that are enabled but have no link.";
    LinkFlaps: Weak, Grows(5, HOUR_S), "link_losses", "number", "lost its link {} times",
        "Times that network ports have lost their link.";
    LinkCorrupts: Weak, Grows(100, HOUR_S), "link_crc_errors", "number", "{} corrupt frames",
        "Frames that arrived with a wrong checksum.";
    CheckWarning: Weak, IsSet, "checks_warning", "number", "warns",
        "Health checks of the admin's that exit with 1.";
    CheckCritical: Strong, IsSet, "checks_critical", "number", "is critical",
        "Health checks of the admin's that exit with 2.";
}

impl Kind {
    /// The name of the kind and of its metric.
    pub fn name(self) -> &'static str {
        self.spec().metric
    }

    /// How serious signs of this kind are.
    pub fn severity(self) -> Severity {
        self.spec().severity
    }
}
