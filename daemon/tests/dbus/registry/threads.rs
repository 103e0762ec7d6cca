//! The example data source: counts the threads of a guest's qemu.

use std::collections::BTreeMap;
use std::path::Path;
use trimtab_tuner::knob::Name;
use trimtab_tuner::metrics::{Get, Metric};
use trimtabd::sensors::source::Source;

static METRICS: [Metric; 1] = [Metric {
    name: "threads_total",
    unit: "threads",
    about: "Threads of the guest's process.",
    get: Get::Reading,
}];

#[derive(Debug)]
pub(super) struct Threads;

impl Source for Threads {
    fn metrics(&self) -> &'static [Metric] {
        &METRICS
    }

    fn read(&mut self, proc_root: &Path, pid: i32, readings: &mut BTreeMap<Name, f64>) {
        let tasks = std::fs::read_dir(proc_root.join(pid.to_string()).join("task"));
        readings.extend(tasks.map(|tasks| (Name::new("threads_total"), tasks.count() as f64)));
    }
}
