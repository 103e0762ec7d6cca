//! The sites that are measured.

use crate::Site;
use trimtab_cluster::config::ClusterMode;

/// Equal hosts that move guests by themselves.
pub fn enforcing(hosts: usize, cores: u32, memory_gib: u64, seed: u64) -> Site {
    let mut site = Site::new(hosts, seed);
    for host in &mut site.hosts {
        (host.cores, host.memory_mib, host.settings.cluster.mode) =
            (cores, memory_gib << 10, ClusterMode::Enforce);
    }
    site
}

/// The same for long runs: the daemons look at their guests as rarely as the configuration allows, and 5 % of the frames get lost.
pub(super) fn large(hosts: usize, cores: u32, memory_gib: u64) -> Site {
    let mut site = enforcing(hosts, cores, memory_gib, 1);
    site.hosts.iter_mut().for_each(|host| host.interval_ms = 10_000);
    site.network.loss = 0.05;
    site
}
