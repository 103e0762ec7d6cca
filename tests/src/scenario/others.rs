//! How much of a scenario's CPUs the rest of the machine takes: other programs, and the hypervisor if the machine is a guest itself.

use super::{Result, rig};
use crate::Host;
use crate::testbed::proc;
use std::time::Instant;

/// Others that take more CPUs than this make the machine busy. The kernel's own threads, which count as others, stay well below it.
pub const BUSY_CPUS: f64 = 0.25;

/// A running measurement.
pub struct Others<'a> {
    host: &'a Host,
    cpus: [u32; 2],
    start: Instant,
    not_theirs_s: Option<f64>,
}

impl<'a> Others<'a> {
    /// Begins to measure on the CPUs of [`rig::two_cpus`], which `host` runs on.
    pub fn watch(host: &'a Host) -> Result<Self> {
        let cpus = rig::cpus()?;
        Ok(Self { host, cpus, start: Instant::now(), not_theirs_s: not_theirs_s(host, &cpus) })
    }

    /// The CPUs that they have taken since, on average.
    pub fn taken(&self) -> Option<f64> {
        let not_theirs_s = not_theirs_s(self.host, &self.cpus)? - self.not_theirs_s?;
        Some((self.cpus.len() as f64 - not_theirs_s / self.start.elapsed().as_secs_f64()).max(0.0))
    }
}

/// The seconds in which these CPUs were idle, or ran the host or this program. A process that has ended counts with its parent.
fn not_theirs_s(host: &Host, cpus: &[u32]) -> Option<f64> {
    let own = host.all_processes().into_iter().chain(i32::try_from(std::process::id()).ok());
    Some(proc::idle_s(cpus)? + own.filter_map(proc::cpu_with_children_s).sum::<f64>())
}
