//! Reads the kernel's error counters and device states. All files are world-readable, and stay open between scans.
//!
//! Sources in Linux 6.12: ABI/testing/sysfs-devices-edac, sysfs-bus-pci-devices-aer_stats and admin-guide/md.rst in Documentation/,
//! mm/memory-failure.c, arch/x86/kernel/irq.c and drivers/nvme/host/sysfs.c.

mod heat;

use super::files::{HostFile, children, file_name, text};
use heat::Socket;
use rustix::process::{Resource, getrlimit};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trimtab_cluster::health::{Kind, Reading};

/// Rounds between two scans for new devices and drivers.
const SCAN_EVERY: usize = 30;
/// /proc/interrupts has megabytes on a large host. It is skipped for one round per this many bytes.
const INTERRUPT_BYTES_PER_ROUND: usize = 64 << 10;

type Parser = fn(&str) -> Option<u64>;

/// One open file, and the reading that it gives a value to.
#[derive(Debug)]
struct Probe {
    path: PathBuf,
    file: HostFile,
    parse: Parser,
    reading: Reading,
}

/// The sensor for signs of failing hardware.
#[derive(Debug, Default)]
pub struct Hardware {
    proc_root: PathBuf,
    sys_root: PathBuf,
    probes: Vec<Probe>,
    /// The CPU sockets by their number.
    sockets: BTreeMap<String, Socket>,
    /// The NVMe controllers that have been seen, by their PCI device, each with the reading for the loss of its driver.
    controllers: BTreeMap<PathBuf, Reading>,
    round: usize,
    interrupts_due: usize,
    machine_checks: Option<u64>,
}

impl Hardware {
    /// A sensor for these mounts of procfs and sysfs. It opens nothing before the first reading.
    pub fn new(proc_root: &Path, sys_root: &Path) -> Self {
        Self { proc_root: proc_root.to_owned(), sys_root: sys_root.to_owned(), ..Self::default() }
    }

    /// One round of readings. What is missing or unreadable is left out.
    pub fn read(&mut self) -> Vec<Reading> {
        if self.round.is_multiple_of(SCAN_EVERY) {
            self.probes.clear();
            self.scan_memory();
            self.scan_storage();
            heat::scan(&self.sys_root, &mut self.sockets);
            self.scan_pci();
        }
        if self.round >= self.interrupts_due {
            let table = text(&self.proc_root.join("interrupts")).unwrap_or_default();
            self.interrupts_due = self.round + table.len() / INTERRUPT_BYTES_PER_ROUND;
            // Only online CPUs have a column. One that comes back must not look like growth.
            self.machine_checks = self.machine_checks.max(machine_checks(&table));
        }
        self.round += 1;
        let mut buffer = [0; 4096];
        let read = |probe: &Probe| {
            let value = (probe.parse)(str::from_utf8(probe.file.read(&mut buffer)?).ok()?)?;
            let mut reading = Reading { value, ..probe.reading.clone() };
            if value > 0 && reading.kind == Kind::ArrayDegraded {
                reading.detail = members(probe.path.parent()?);
            }
            Some(reading)
        };
        let cpus = self.machine_checks.map(|count| Reading::new(Kind::MachineCheck, "CPUs", count));
        let heat = self.sockets.values_mut().filter_map(Socket::read);
        self.controllers.retain(|device, _| device.exists());
        let dropped = self
            .controllers
            .iter()
            .map(|(device, it)| Reading { value: is_dropped(device).into(), ..it.clone() });
        self.probes.iter().filter_map(read).chain(cpus).chain(heat).chain(dropped).collect()
    }

    /// What this machine does not report, for `trimtabctl status`.
    pub fn status(&self) -> String {
        let lacks = |kind| !self.probes.iter().any(|probe| probe.reading.kind == kind);
        let all = [
            (lacks(Kind::MemoryCorrected), "memory errors (no EDAC driver)"),
            (self.machine_checks.is_none(), "machine checks"),
            (lacks(Kind::PcieFatal), "PCIe errors (no AER)"),
            (self.sockets.is_empty(), "throttling by heat"),
        ];
        let unwatched: Vec<&str> = all.iter().filter(|(lacks, _)| *lacks).map(|(_, what)| *what).collect();
        if unwatched.is_empty() { "on".to_owned() } else { format!("not watched: {}", unwatched.join("; ")) }
    }

    fn add(&mut self, path: PathBuf, kind: Kind, part: &str, parse: Parser) -> Option<&mut Reading> {
        let allowed = getrlimit(Resource::Nofile).current.map_or(u64::MAX, |limit| limit / 32);
        let file = HostFile::open(&path);
        if file.descriptors() == 0 || self.probes.len() as u64 >= allowed {
            return None;
        }
        self.probes.push(Probe { path, file, parse, reading: Reading::new(kind, part, 0) });
        self.probes.last_mut().map(|probe| &mut probe.reading)
    }

    fn scan_memory(&mut self) {
        self.add(self.proc_root.join("meminfo"), Kind::MemoryRetired, "memory", retired_kib);
        for node in children(&self.sys_root.join("devices/system/node"), "node") {
            let part = format!("memory of NUMA {}", file_name(&node));
            self.add(node.join("memory_failure/failed"), Kind::MemoryUncorrected, &part, last_number);
        }
        for controller in children(&self.sys_root.join("devices/system/edac/mc"), "mc") {
            let name = file_name(&controller);
            let dimms = [children(&controller, "dimm"), children(&controller, "rank")].concat();
            for (errors, kind) in [("ce", Kind::MemoryCorrected), ("ue", Kind::MemoryUncorrected)] {
                for dimm in &dimms {
                    // Labels need not be unique.
                    let label = text(&dimm.join("dimm_label")).or_else(|| text(&dimm.join("dimm_location")));
                    let label = label.as_deref().unwrap_or("without a label");
                    let part = format!("DIMM {label} ({name}/{})", file_name(dimm));
                    self.add(dimm.join(format!("dimm_{errors}_count")), kind, &part, last_number);
                }
                let rest = if dimms.is_empty() { "count" } else { "noinfo_count" };
                let part = format!("memory controller {name}");
                self.add(controller.join(format!("{errors}_{rest}")), kind, &part, last_number);
            }
        }
    }

    fn scan_pci(&mut self) {
        let slots = children(&self.sys_root.join("bus/pci/slots"), "");
        // Only a hot-plug driver gives its slots this file (drivers/pci/hotplug/pci_hotplug_core.c).
        let hot_plug = slots.iter().filter(|slot| slot.join("adapter").exists());
        let hot_plug: Vec<String> = hot_plug.filter_map(|slot| text(&slot.join("address"))).collect();
        let slots: Vec<_> =
            slots.iter().filter_map(|slot| Some((text(&slot.join("address"))?, file_name(slot)))).collect();
        for device in children(&self.sys_root.join("bus/pci/devices"), "") {
            if !device.join("aer_dev_fatal").exists() {
                continue;
            }
            let address = file_name(&device);
            let slot = slots.iter().find(|(prefix, _)| address.starts_with(prefix));
            let slot = slot.map(|(_, name)| format!(" in slot {name}")).unwrap_or_default();
            let part = format!("PCI device {address}{slot}");
            let is_hot_plug =
                bus_below(&device).is_some_and(|bus| hot_plug.iter().any(|slot| slot.starts_with(&bus)));
            let fatal = if is_hot_plug { without_removals } else { last_number };
            self.add(device.join("aer_dev_fatal"), Kind::PcieFatal, &part, fatal);
            self.add(device.join("aer_dev_nonfatal"), Kind::PcieNonFatal, &part, last_number);
            self.add(device.join("aer_dev_correctable"), Kind::PcieCorrected, &part, last_number);
        }
    }

    fn scan_storage(&mut self) {
        for array in children(&self.sys_root.join("block"), "md") {
            let part = format!("array {}", file_name(&array));
            if let Some(it) = self.add(array.join("md/degraded"), Kind::ArrayDegraded, &part, last_number) {
                it.disks = disks_below(&array);
            }
        }
        for controller in children(&self.sys_root.join("class/nvme"), "nvme") {
            let about = |file| text(&controller.join(file)).unwrap_or_default();
            // A controller across a fabric is no part of this machine.
            if about("transport") != "pcie" {
                continue;
            }
            let part = format!("{} ({}, serial {})", file_name(&controller), about("model"), about("serial"));
            let is_dead = |state: &str| Some(u64::from(state.trim() == "dead"));
            let disks: Vec<String> =
                children(&controller, "nvme").iter().map(|it| namespace(file_name(it))).collect();
            if let Some(it) = self.add(controller.join("state"), Kind::DiskFailed, &part, is_dead) {
                it.disks.clone_from(&disks);
            }
            if let Ok(device) = controller.join("device").canonicalize() {
                let detail = "its driver has let go of it".to_owned();
                self.controllers
                    .insert(device, Reading { detail, disks, ..Reading::new(Kind::DiskWarning, &part, 0) });
            }
        }
    }
}

/// Whether an NVMe controller's PCI device has been left without a driver, as a dead one is by Linux 6.1 (`nvme_remove_dead_ctrl`). An
/// admin can do that too, so it is only a warning. One that is being passed through names its next driver first.
fn is_dropped(device: &Path) -> bool {
    !device.join("driver").exists()
        && text(&device.join("driver_override")).is_none_or(|next| next == "(null)")
}

/// The start of the addresses on the bus that a PCI bridge leads to: `0000:3b:`.
fn bus_below(bridge: &Path) -> Option<String> {
    let bus: u8 = text(&bridge.join("secondary_bus_number"))?.parse().ok()?;
    Some(format!("{}:{bus:02x}:", file_name(bridge).split(':').next()?))
}

/// The total of a table of PCIe errors, less those of the kind Surprise Down. At a hot-plug slot, that is somebody pulling a drive.
fn without_removals(table: &str) -> Option<u64> {
    let removals = table.lines().find_map(|line| last_number(line.strip_prefix("SDES ")?));
    Some(last_number(table)?.saturating_sub(removals.unwrap_or(0)))
}

/// The block device of an NVMe namespace. With multipath, `nvme0c1n2` is a path to `nvme0n2`.
fn namespace(name: &str) -> String {
    let (subsystem, path) = name.split_once('c').unwrap_or((name, ""));
    format!("{subsystem}{}", path.trim_start_matches(|c: char| c.is_ascii_digit()))
}

/// The whole disks on which a block device rests.
fn disks_below(device: &Path) -> Vec<String> {
    let Ok(mut device) = device.canonicalize() else { return Vec::new() };
    if device.join("partition").exists() {
        device.pop();
    }
    match &children(&device.join("slaves"), "")[..] {
        [] => vec![file_name(&device).to_owned()],
        below => below.iter().flat_map(|device| disks_below(device)).collect(),
    }
}

/// The members of an array with their states: `sda1 in_sync, sdb1 faulty`.
fn members(md: &Path) -> String {
    let member = |dir: &PathBuf| {
        Some(format!("{} {}", file_name(dir).strip_prefix("dev-")?, text(&dir.join("state"))?))
    };
    children(md, "dev-").iter().filter_map(member).collect::<Vec<_>>().join(", ")
}

/// A plain counter, or the total that ends a table of PCIe errors.
fn last_number(text: &str) -> Option<u64> {
    text.split_ascii_whitespace().next_back()?.parse().ok()
}

fn retired_kib(meminfo: &str) -> Option<u64> {
    meminfo.rsplit_once("HardwareCorrupted:")?.1.split_ascii_whitespace().next()?.parse().ok()
}

/// The highest count of any CPU, since one machine check may interrupt them all.
fn machine_checks(interrupts: &str) -> Option<u64> {
    interrupts.rsplit_once("MCE:")?.1.split_ascii_whitespace().map_while(|count| count.parse().ok()).max()
}

#[cfg(test)]
mod tests;
