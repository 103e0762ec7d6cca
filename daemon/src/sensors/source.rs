//! Pluggable per-guest data sources.
//!
//! To add one, implement [`Source`] in a new file and list it in [`all`]. Its metrics then appear on D-Bus and in `trimtabctl`. A source
//! must not block, not even on a hung guest.

mod huge_pages;
mod memory;

use std::collections::BTreeMap;
use std::path::Path;
use trimtab_tuner::knob::Name;
use trimtab_tuner::metrics::Metric;

/// One data source.
pub trait Source: Send + std::fmt::Debug {
    /// The metrics that it provides.
    fn metrics(&self) -> &'static [Metric];
    /// Adds the available values for the qemu process `pid` to `readings`.
    fn read(&mut self, proc_root: &Path, pid: i32, readings: &mut BTreeMap<Name, f64>);
}

/// All sources of this version.
pub fn all() -> Vec<Box<dyn Source>> {
    vec![Box::new(memory::Resident), Box::<huge_pages::HugePages>::default()]
}
