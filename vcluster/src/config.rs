//! The configuration of trimtab-vcd. Client programs ask the service instead of reading it.

use crate::address::Range;
use crate::device::Devices;
use crate::error::{Error, Result};

use serde::Deserialize;
use std::net::Ipv4Addr;
use std::num::NonZeroU16;
use std::path::{Component, Path, PathBuf};

/// Default path of the configuration file.
pub const FILE: &str = "/etc/trimtab/vcluster.toml";

/// See systemd/vcluster.toml for what each key means.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Bridge that nodes are connected to.
    pub bridge: String,
    /// First node address, with the subnet's prefix length.
    pub addresses: String,
    /// Number of node addresses, across all hosts.
    pub count: u32,
    /// The nodes' default gateway; empty for none.
    pub gateway: String,
    /// The nodes' DNS servers.
    pub dns: Vec<Ipv4Addr>,
    /// Whether clusters are kept apart on the network.
    pub isolate: bool,
    /// The addresses and subnets that isolated nodes reach besides their cluster, the hosts, the gateway and the DNS servers.
    pub reach: Vec<String>,
    /// The bandwidth that clusters can book on each host; 0 for the speed of its link.
    pub link_mbit: u32,
    /// Hosts that split the address range; empty if this host owns all of it.
    pub hosts: Vec<String>,
    /// Directories that exist on every host and are mounted in the nodes.
    pub shared: Vec<PathBuf>,
    /// Whether file locks in shared directories apply across nodes.
    pub shared_locks: bool,
    /// KVM or emulation.
    pub accel: Accel,
    /// Whether the nodes' kernels guard against the CPU's side channels.
    pub mitigations: bool,
    /// Overcommit ratio: vCPUs per host CPU.
    pub vcpus_per_cpu: f64,
    /// Count SMT threads rather than cores as host CPUs.
    pub threads: bool,
    /// Boot timeout.
    pub boot_s: u64,
    /// How long a job outlives a lost `trimtab-vc run`, and how long its nodes stay for its files to be fetched.
    pub grace_s: u64,
    /// TCP port for serving images to other hosts.
    pub port: u16,
    /// Size limit of the cache of images fetched from other hosts.
    pub cache_gib: u64,
    /// Per-user limits.
    pub quota: Quota,
    /// Where and for how long clusters are parked.
    pub park: Park,
    /// How data sets are served and cached.
    pub data: DataSets,
    /// Optional second network.
    pub mpi: Mpi,
    /// The cards that nodes can have.
    pub devices: Devices,
    /// Directory on a local disk for the nodes' scratch disks; empty if they can have none.
    pub scratch_dir: PathBuf,
    /// Settings for nodes started by Slurm.
    pub slurm: Slurm,
}

/// The `[park]` section.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Park {
    /// Directory for the saved memory of nodes; empty if clusters cannot be parked.
    pub dir: PathBuf,
    /// A cluster that is parked for longer ends.
    pub days: NonZeroU16,
    /// Park clusters when the service stops, instead of ending them.
    pub at_shutdown: bool,
}

impl Park {
    /// How long a cluster may be parked.
    pub fn limit_s(&self) -> u64 {
        u64::from(self.days.get()) * 86_400
    }
}

impl Default for Park {
    fn default() -> Self {
        Self { dir: PathBuf::new(), days: const { NonZeroU16::new(7).unwrap() }, at_shutdown: false }
    }
}

/// The `[data]` section.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DataSets {
    /// The first and the last TCP port on which users serve data sets.
    pub ports: [u16; 2],
    /// What all caches of a host may take.
    pub cache_gib: u64,
    /// Further filters of nbdkit that `--data` offers.
    pub filters: Vec<String>,
    /// The user that libvirt runs qemu as; empty for the distribution's.
    pub qemu_user: String,
}

impl Default for DataSets {
    fn default() -> Self {
        Self { ports: [7250, 7349], cache_gib: 100, filters: Vec::new(), qemu_user: String::new() }
    }
}

/// A dedicated network for MPI traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Mpi {
    /// Bridge for the nodes' second interface.
    pub bridge: String,
    /// First address on that network, with its prefix length.
    pub addresses: String,
}

/// Limits on the sum of one user's clusters, on all hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Quota {
    /// Number of nodes.
    pub nodes: u32,
    /// Total vCPUs.
    pub vcpus: u32,
    /// Total memory.
    pub memory_gib: u64,
    /// Number of nodes in urgent clusters.
    pub urgent_nodes: u32,
    /// Total memory of the clusters that are parked or offer to be, and of checkpoints.
    pub parked_gib: u64,
    /// Total size of scratch disks.
    pub scratch_gib: u64,
    /// The lifetime of one cluster.
    pub days: NonZeroU16,
}

/// The `[slurm]` section.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Slurm {
    /// Where nodes reach slurmctld, `ADDRESS:PORT`.
    pub slurmctld: String,
    /// A copy of the cluster's munge key that trimtab-vcd can read.
    pub munge_key: PathBuf,
    /// SlurmUser, the only user besides root who may start nodes for Slurm.
    pub user: String,
}

/// The accelerator that qemu uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Accel {
    /// KVM if available, otherwise TCG.
    Auto,
    /// Always KVM.
    Kvm,
    /// Slow software emulation, for tests.
    Tcg,
}

impl Accel {
    /// Whether guests are to run under KVM.
    pub fn is_kvm(self) -> bool {
        match self {
            Self::Auto => Path::new("/sys/class/misc/kvm").exists(),
            Self::Kvm => true,
            Self::Tcg => false,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            bridge: String::new(),
            addresses: String::new(),
            count: 100,
            gateway: String::new(),
            dns: Vec::new(),
            isolate: true,
            reach: Vec::new(),
            link_mbit: 0,
            data: DataSets::default(),
            hosts: Vec::new(),
            shared: Vec::new(),
            shared_locks: false,
            accel: Accel::Auto,
            mitigations: true,
            vcpus_per_cpu: 1.0,
            threads: false,
            boot_s: 180,
            grace_s: 180,
            port: 7248,
            cache_gib: 20,
            quota: Quota::default(),
            park: Park::default(),
            mpi: Mpi::default(),
            devices: Devices::default(),
            scratch_dir: PathBuf::new(),
            slurm: Slurm::default(),
        }
    }
}

impl Default for Slurm {
    fn default() -> Self {
        let munge_key = "/var/lib/trimtab-vc/munge.key".into();
        Self { slurmctld: String::new(), munge_key, user: "slurm".to_owned() }
    }
}

impl Default for Quota {
    fn default() -> Self {
        let days = const { NonZeroU16::new(30).unwrap() };
        Self {
            nodes: 64,
            vcpus: 128,
            memory_gib: 256,
            urgent_nodes: 0,
            parked_gib: 256,
            scratch_gib: 1024,
            days,
        }
    }
}

impl Config {
    /// Parses the contents of a configuration file.
    ///
    /// # Errors
    /// `FILE:LINE: what`.
    pub fn parse(file: &Path, text: &str) -> Result<Self> {
        let config: Self = trimtab_cli::toml_file::parse(file, text)
            .map_err(|error| Error::ConfigFile(error.to_string()))?;
        let is_plain = |dir: &PathBuf| {
            let mut parts = dir.components();
            parts.next() == Some(Component::RootDir)
                && parts.clone().count() > 0
                && parts.all(|part| matches!(part, Component::Normal(_)))
        };
        let own = [("park.dir", &config.park.dir), ("scratch_dir", &config.scratch_dir)];
        let own = || own.into_iter().filter(|(_, dir)| !dir.as_os_str().is_empty());
        let dirs = || config.shared.iter().map(|dir| ("shared", dir)).chain(own());
        let bad = |key, reason: &str| Err(Error::ConfigFile(format!("{}: {key}: {reason}", file.display())));
        if let Some((key, dir)) = dirs().find(|(_, dir)| !is_plain(dir)) {
            return bad(key, &format!("{} is not a plain absolute path, such as /home", dir.display()));
        }
        if !(1024..=config.data.ports[1]).contains(&config.data.ports[0]) {
            return bad("data.ports", "expected the first and the last port, from 1024 on");
        }
        if config.park.at_shutdown && config.park.dir.as_os_str().is_empty() {
            return bad("park.at_shutdown", "needs park.dir");
        }
        if let Some((key, _)) = own().find(|(_, dir)| config.is_shared(dir)) {
            return bad(key, "must not be visible to nodes (`shared`)");
        }
        Ok(config)
    }

    /// Whether nodes can see this directory.
    pub fn is_shared(&self, dir: &Path) -> bool {
        self.shared.iter().any(|shared| dir.starts_with(shared))
    }

    /// The share of the address range that belongs to `host`.
    ///
    /// # Errors
    /// Names the key that is missing or invalid.
    pub fn range(&self, host: &str) -> Result<Range> {
        for (key, text) in [("bridge", &self.bridge), ("addresses", &self.addresses)] {
            if text.is_empty() {
                return Err(Error::key(key, format!("not set, so {host} cannot run virtual clusters")));
            }
        }
        let all = Range::new(&self.addresses, self.count).map_err(|error| Error::key("addresses", error))?;
        if self.hosts.is_empty() {
            return Ok(all);
        }
        let index = self.hosts.iter().position(|name| name == host);
        let index = index.ok_or_else(|| Error::key("hosts", format!("{host} is not listed")))?;
        Ok(all.share(index as u32, self.hosts.len() as u32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKAGED: &str = include_str!("../../systemd/vcluster.toml");

    #[test]
    fn the_commented_defaults_are_those_of_the_code() {
        let keys =
            PACKAGED.lines().filter_map(|line| line.strip_prefix('#').filter(|rest| !rest.starts_with(' ')));
        let text: String = keys.map(|line| format!("{line}\n")).collect();
        assert!(text.lines().count() > 10, "{text}");
        let path = Path::new(FILE);
        assert_eq!(Config::parse(path, &text).unwrap(), Config::default());
        assert_eq!(Config::parse(path, PACKAGED).unwrap(), Config::default());
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        let error =
            Config::parse(Path::new("/x.toml"), "port = 1\nbrigde = 'br0'\n").unwrap_err().to_string();
        assert!(error.starts_with("/x.toml:2:1: brigde: unknown field `brigde`"), "{error}");
        for bad in ["home", "/", "/home/../etc"] {
            let error =
                Config::parse(Path::new("/x.toml"), &format!("shared = ['{bad}']")).unwrap_err().to_string();
            assert!(error.starts_with(&format!("/x.toml: shared: {bad} is")), "{error}");
        }
        let config = Config::parse(Path::new("/x.toml"), "shared = ['/home', '/data/all']").unwrap();
        assert!(config.is_shared(Path::new("/data/all/x")) && !config.is_shared(Path::new("/data/allover")));
    }

    #[test]
    fn hosts_share_the_range() {
        let config = Config::default();
        assert!(config.range("a").unwrap_err().to_string().contains("bridge: not set"));
        let hosts = ["a", "b"].map(str::to_owned).to_vec();
        let config = Config { bridge: "br0".into(), addresses: "10.0.0.1/24".into(), hosts, ..config };
        assert_eq!(config.range("b").unwrap().first.to_string(), "10.0.0.51");
        assert!(config.range("c").unwrap_err().to_string().contains("c is not listed"));
    }
}
