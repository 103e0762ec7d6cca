//! The resident memory of a guest's qemu, which is less than the balloon size while the guest has untouched pages.

use super::Source;
use std::collections::BTreeMap;
use std::path::Path;
use trimtab_tuner::knob::Name;
use trimtab_tuner::metrics::{Get, Metric};

const RESIDENT: Name = Name::new("resident_kib");

static METRICS: [Metric; 1] = [Metric {
    name: "resident_kib",
    unit: "KiB",
    about: "Host memory that the guest's process occupies.",
    get: Get::Reading,
}];

/// Reads `/proc/PID/statm`.
#[derive(Debug)]
pub(super) struct Resident;

impl Source for Resident {
    fn metrics(&self) -> &'static [Metric] {
        &METRICS
    }

    fn read(&mut self, proc_root: &Path, pid: i32, readings: &mut BTreeMap<Name, f64>) {
        let text = std::fs::read_to_string(proc_root.join(pid.to_string()).join("statm"));
        // The second field is the resident set, in pages.
        let pages = text.ok().and_then(|text| text.split(' ').nth(1)?.parse::<f64>().ok());
        let page_kib = rustix::param::page_size() as f64 / 1024.0;
        readings.extend(pages.map(|pages| (RESIDENT, pages * page_kib)));
    }
}
