//! Pluggable per-guest data sources.
//!
//! To add one, implement [`Source`] in a new file and list it in [`all`]. Its metrics then appear on D-Bus and in `trimtabctl`. A source
//! must not block, not even on a hung guest.

mod huge_pages;
mod memory;
mod swap;

use std::collections::BTreeMap;
use std::path::Path;
use trimtab_base::units::MonoNs;
use trimtab_tuner::knob::Name;
use trimtab_tuner::metrics::Metric;

/// One data source.
pub trait Source: Send + std::fmt::Debug {
    /// The metrics that it provides.
    fn metrics(&self) -> &'static [Metric];
    /// Learns the time of the reads that follow.
    fn set_time(&mut self, _now: MonoNs) {}
    /// Adds the available values for the qemu process `pid` to `readings`.
    fn read(&mut self, proc_root: &Path, pid: i32, readings: &mut BTreeMap<Name, f64>);
}

/// All sources of this version.
pub fn all() -> Vec<Box<dyn Source>> {
    vec![Box::new(memory::Resident), Box::<huge_pages::HugePages>::default(), Box::<swap::Swap>::default()]
}

/// The number after `key` in a file whose lines begin with a key, such as `memory.stat`.
fn value(text: &str, key: &str) -> Option<f64> {
    let mut lines = text.lines().map(str::split_ascii_whitespace);
    lines.find_map(|mut words| (words.next()? == key).then(|| words.next()?.parse().ok())?)
}
