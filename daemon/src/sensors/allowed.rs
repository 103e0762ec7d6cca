//! Tracks which host CPUs guests may use.
//!
//! These are the cpuset of libvirt's machine partition minus the isolated CPUs, across which the scheduler does not balance. If that
//! leaves none, they are all non-isolated CPUs. The affinity of PID 1 is only a fallback without a partition, because `CPUAffinity=` and
//! tuned often keep services off the guests' CPUs. Everything is read at every tick, so that a lost CPU is noticed here before it shows in
//! a guest's pins.

use super::SensorsConfig;
use super::cgroup::Hierarchies;
use super::files::HostFile;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use trimtab_base::topology::{CpuSet, Topology};
use trimtab_client::host::parse::cpu_list;
use trimtab_client::host::topology;

/// The partition for guests: Proxmox's, and libvirt's under systemd and without.
const PARTITIONS: [&str; 3] = ["qemu.slice", "machine.slice", "machine"];
/// CPUs taken from the scheduler at boot (`isolcpus=`), below the sysfs root.
const ISOLATED: &str = "devices/system/cpu/isolated";

/// CPUs that run without the kernel's tick (`nohz_full=`), below the sysfs root.
const TICKLESS: &str = "devices/system/cpu/nohz_full";

/// The CPUs that the admin wants nobody to interrupt.
pub(super) fn undisturbed(sys_root: &Path) -> CpuSet {
    let lists = [ISOLATED, TICKLESS].map(|file| cpu_list(&std::fs::read(sys_root.join(file)).ok()?));
    lists.into_iter().flatten().fold(CpuSet::new(), |all, cpus| all.or(&cpus))
}

/// The cached topology, and the CPU sets that invalidate it.
#[derive(Debug)]
pub(super) struct TopologySensor {
    sys_root: PathBuf,
    proc_root: PathBuf,
    given: Option<CpuSet>,
    /// Partition files in order of preference.
    partitions: Vec<PathBuf>,
    online_file: HostFile,
    online: Vec<u8>,
    allowed: Option<CpuSet>,
    topology: Arc<Topology>,
}

impl TopologySensor {
    /// Reads the initial topology.
    pub(super) fn open(config: &SensorsConfig, hierarchies: &Hierarchies) -> Self {
        let online_file = HostFile::open(&config.sys_root.join(topology::ONLINE));
        let mut sensor = Self {
            sys_root: config.sys_root.clone(),
            proc_root: config.proc_root.clone(),
            given: config.allowed.clone(),
            partitions: partitions(&config.proc_root, hierarchies),
            online_file,
            online: Vec::new(),
            allowed: None,
            topology: Arc::default(),
        };
        sensor.online = sensor.read_online().unwrap_or_default();
        sensor.allowed = sensor.read_allowed();
        sensor.topology = Arc::new(topology::read(&sensor.sys_root, sensor.allowed.as_ref()));
        sensor
    }

    /// The current topology; the same `Arc` as before as long as neither set has changed.
    pub(super) fn topology(&mut self) -> Arc<Topology> {
        let online = self.read_online();
        // Read this second: the kernel removes offline CPUs from the allowed set.
        let allowed = self.read_allowed();
        let online_changed = online.as_ref().is_some_and(|online| *online != self.online);
        if online_changed || allowed != self.allowed {
            self.online = online.unwrap_or_default();
            self.allowed = allowed;
            self.topology = Arc::new(topology::read(&self.sys_root, self.allowed.as_ref()));
        }
        Arc::clone(&self.topology)
    }

    /// Number of open file descriptors.
    pub(super) fn descriptors(&self) -> usize {
        self.online_file.descriptors()
    }

    fn read_online(&self) -> Option<Vec<u8>> {
        let mut buf = [0; 4096];
        self.online_file.read(&mut buf).map(<[u8]>::to_vec)
    }

    fn read_allowed(&self) -> Option<CpuSet> {
        if self.given.is_some() {
            return self.given.clone();
        }
        let partition =
            self.partitions.iter().find_map(|file| std::fs::read(file).ok()).and_then(|text| cpu_list(&text));
        let isolated = std::fs::read(self.sys_root.join(ISOLATED)).ok().and_then(|text| cpu_list(&text));
        let free = |cpus: CpuSet| match &isolated {
            Some(isolated) => cpus.iter().filter(|cpu| !isolated.contains(*cpu)).collect(),
            None => cpus,
        };
        let rest = || topology::online(&self.sys_root).map(free).unwrap_or_default();
        let of_partition = |cpus| Some(free(cpus)).filter(|free| !free.is_empty()).unwrap_or_else(rest);
        partition.map(of_partition).or_else(|| init_affinity(&self.proc_root))
    }
}

/// Candidate files for the partition's effective CPUs. They are relative to the cgroup of PID 1, which in a container is not the root.
fn partitions(proc_root: &Path, hierarchies: &Hierarchies) -> Vec<PathBuf> {
    let (root, file) = match (&hierarchies.v1_cpuset, &hierarchies.v2) {
        (Some(v1), _) => (super::cgroup::group_dir(proc_root, 1, v1, "cpuset"), "cpuset.effective_cpus"),
        (None, Some(v2)) => (super::cgroup::group_dir(proc_root, 1, v2, ""), "cpuset.cpus.effective"),
        (None, None) => return Vec::new(),
    };
    // systemd itself runs in init.scope, a sibling of the slices.
    let base = if root.ends_with("init.scope") { root.parent().unwrap_or(&root) } else { &root };
    PARTITIONS.iter().map(|name| base.join(name).join(file)).collect()
}

/// `Cpus_allowed_list` of process 1.
fn init_affinity(proc_root: &Path) -> Option<CpuSet> {
    let text = std::fs::read(proc_root.join("1/status")).ok()?;
    text.split(|&byte| byte == b'\n').find_map(|line| cpu_list(line.strip_prefix(b"Cpus_allowed_list:")?))
}
