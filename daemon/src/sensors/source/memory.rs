//! The memory that a guest's qemu occupies, which is less than the balloon size while the guest has untouched pages, and its use of that.

use super::{Source, value};
use crate::helper::working_set_kib;
use std::collections::BTreeMap;
use std::path::Path;
use trimtab_tuner::identify::footprint::{COLD, RESERVED, RESIDENT, WORKING_SET};
use trimtab_tuner::knob::Name;
use trimtab_tuner::metrics::{Get, Metric};

const fn kib(name: &'static str, about: &'static str) -> Metric {
    Metric { name, unit: "KiB", about, get: Get::Reading }
}

static METRICS: [Metric; 4] = [
    kib("resident_kib", "Host memory that the guest's process occupies."),
    kib("reserved_kib", "Reserved huge pages that the guest's process occupies besides."),
    kib("working_set_kib", "Memory that the guest has touched within a minute, by a sample of its pages."),
    kib("cold_kib", "Host memory that the guest occupies outside of its working set."),
];

/// Reads `/proc/PID/status`, and what the helper has measured.
#[derive(Debug)]
pub(super) struct Resident;

impl Source for Resident {
    fn metrics(&self) -> &'static [Metric] {
        &METRICS
    }

    fn read(&mut self, proc_root: &Path, pid: i32, readings: &mut BTreeMap<Name, f64>) {
        // A process may have any bytes in its name.
        let status = std::fs::read(proc_root.join(format!("{pid}/status"))).unwrap_or_default();
        let status = String::from_utf8_lossy(&status);
        let Some(resident) = value(&status, "VmRSS:") else { return };
        let reserved = value(&status, "HugetlbPages:").filter(|kib| *kib > 0.0);
        readings.insert(RESIDENT, resident);
        readings.extend(reserved.map(|kib| (RESERVED, kib)));
        if let Some(used) = working_set_kib(pid).map(|kib| kib as f64) {
            let cold = (resident + reserved.unwrap_or(0.0) - used).max(0.0);
            readings.extend([(WORKING_SET, used), (COLD, cold)]);
        }
    }
}
