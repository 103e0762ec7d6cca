//! Lends PCI functions to nodes, and sees to it that the host gets them back.
//!
//! libvirt detaches and resets a function when its guest starts, and resets and reattaches it when that ends (`managed='yes'`). If libvirtd
//! dies in between, the function stays with vfio-pci. So each loan is on record first, and the function is lent again only when it is back.

use super::book::Book;
use super::card::Card;
use super::hypervisor::Queued;
use crate::config::Config;
use crate::device::Device;
use crate::error::{Error, Result};
use crate::locked;
use crate::machine::{Files, Machine};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const SYSFS: &str = "/sys/bus/pci/devices";
/// Extension of a loan's file, which holds the name of the driver that the function had.
const LOAN: &str = "loan";
/// The class of PCI bridges, which VFIO tolerates in an IOMMU group.
const BRIDGE: &str = "0x0604";

fn read(files: &dyn Files, path: &Path) -> String {
    String::from_utf8_lossy(&files.read(path).unwrap_or_default()).trim().to_owned()
}

fn driver(files: &dyn Files, sysfs: &Path, function: &str) -> String {
    let uevent = read(files, &sysfs.join(function).join("uevent"));
    uevent.lines().find_map(|line| line.strip_prefix("DRIVER=")).unwrap_or_default().to_owned()
}

/// Whether a function with this driver is not the host's. libvirt may choose a variant of vfio-pci, such as mlx5_vfio_pci.
fn is_detached(driver: &str) -> bool {
    driver.is_empty() || driver == "pci-stub" || driver.contains("vfio")
}

/// Looks at a listed function. A slip in the list must not take the host's disk or network away.
fn inspect(
    files: &(dyn Files + 'static),
    sysfs: &Path,
    kind: Device,
    function: &str,
) -> Result<Card, String> {
    let dir = sysfs.join(function);
    let class = read(files, &dir.join("class"));
    // From include/linux/pci_ids.h. A GPU is a display controller or a processing accelerator.
    let classes: &[&str] = match kind {
        Device::Network => &["0x0200"],
        Device::Infiniband => &["0x0207", "0x0c06"],
        Device::Gpu => &["0x03", "0x1200"],
    };
    let names = |dir: PathBuf| -> Vec<String> {
        files.list(&dir).iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect()
    };
    let is_the_hosts = |function: &&String| !is_detached(&driver(files, sysfs, function));
    let (driver, is_virtual) = (driver(files, sysfs, function), files.exists(&dir.join("physfn")));
    let mut group = names(dir.join("iommu_group/devices"));
    let has_iommu = !group.is_empty();
    group.retain(|it| it != function && !read(files, &sysfs.join(it).join("class")).starts_with(BRIDGE));
    group.sort();
    let slot = |address: &str| address.rsplit_once('.').map(|(slot, _)| slot.to_owned());
    let stranger = group.iter().find(|it| kind != Device::Gpu || slot(it) != slot(function));
    let is_up = |name: &String| {
        let flags = read(files, &dir.join("net").join(name).join("flags"));
        u32::from_str_radix(flags.trim_start_matches("0x"), 16).is_ok_and(|flags| flags & 1 == 1)
    };
    Err(if class.is_empty() {
        "does not exist".to_owned()
    } else if !classes.iter().any(|it| class.starts_with(it)) {
        format!("is of another kind (PCI class {class})")
    } else if kind == Device::Network && !is_virtual {
        "is not a virtual function".to_owned()
    } else if read(files, &dir.join("sriov_numvfs")).parse().is_ok_and(|count: u32| count > 0) {
        "has virtual functions, which would go with it".to_owned()
    } else if !has_iommu {
        "has no IOMMU; see intel_iommu=on".to_owned()
    } else if let Some(other) = stranger {
        format!("shares its IOMMU group with {other}")
    } else if let Some(name) = names(dir.join("net")).into_iter().find(is_up) {
        format!("is in use: the host's interface {name} is up")
    } else if read(files, &dir.join("boot_vga")) == "1" {
        "is the host's display".to_owned()
    } else if !is_virtual && !is_detached(&driver) {
        // Nothing shows whether a program uses it, and some drivers do not let go until that has ended.
        format!("has the host's driver {driver}; bind it to vfio-pci")
    } else if let Some(other) = group.iter().find(is_the_hosts) {
        // It may be a USB controller with the host's keyboard or disk.
        format!("would take {other} along, which has a driver of the host; bind that to vfio-pci")
    } else if driver.contains("vfio")
        && read(files, &dir.join("enable")).parse().is_ok_and(|users: u32| users > 0)
    {
        "is in use by another guest".to_owned()
    } else {
        let functions = [function.to_owned()].into_iter().chain(group).collect();
        return Ok(Card { kind, functions, numa: read(files, &dir.join("numa_node")).parse().ok() });
    })
}

/// Gives each of `nodes` one card of each kind: from the NUMA node that has most left, and all from the same one if it can.
fn deal(mut free: Vec<Card>, kinds: &BTreeSet<Device>, nodes: usize) -> Result<Vec<Vec<Card>>, Device> {
    let mut of_node = || {
        let mut cards: Vec<Card> = Vec::new();
        for &kind in kinds {
            let left = |numa| free.iter().filter(|it| it.kind == kind && it.numa == numa).count();
            let rank = |it: &Card| (cards.first().is_some_and(|first| first.numa == it.numa), left(it.numa));
            let best = free
                .iter()
                .enumerate()
                .rev()
                .filter(|(_, it)| it.kind == kind)
                .max_by_key(|(_, it)| rank(it));
            let at = best.ok_or(kind)?.0;
            cards.push(free.remove(at));
        }
        Ok(cards)
    };
    (0..nodes).map(|_| of_node()).collect()
}

/// This host's cards.
pub(super) struct Cards {
    config: Arc<Config>,
    machine: Arc<Machine>,
    book: Arc<Book>,
    libvirt: Arc<Queued>,
    /// The functions that have a loan's file.
    loans: Mutex<BTreeSet<String>>,
    /// Held while cards are taken back.
    taking_back: tokio::sync::Mutex<()>,
}

impl Cards {
    pub(super) fn new(
        config: Arc<Config>,
        machine: Arc<Machine>,
        book: Arc<Book>,
        libvirt: Arc<Queued>,
    ) -> Self {
        let function = |file: &PathBuf| Some(file.file_stem()?.to_str()?.to_owned());
        let loans =
            Mutex::new(machine.files.find(&machine.dirs.state, LOAN).iter().filter_map(function).collect());
        Self { config, machine, book, libvirt, loans, taking_back: tokio::sync::Mutex::default() }
    }

    fn loan_file(&self, function: &str) -> PathBuf {
        self.machine.dirs.state.join(format!("{function}.{LOAN}"))
    }

    fn is_assigned(&self, function: &str) -> bool {
        let allocations = self.book.lock();
        let mut cards = allocations.entries().flat_map(|entry| entry.cards.iter().flatten());
        cards.any(|card| card.functions.iter().any(|it| it == function))
    }

    /// The listed functions that no node has, each as a card or with the reason why it cannot be lent.
    fn unassigned(&self) -> impl Iterator<Item = Result<Card, String>> {
        let listed =
            |kind| self.config.devices.listed(kind, &self.machine.name).iter().map(move |it| (kind, it));
        let files = &*self.machine.files;
        Device::ALL.into_iter().flat_map(listed).filter(|(_, it)| !self.is_assigned(it)).map(
            move |(kind, function)| {
                let card = inspect(files, Path::new(SYSFS), kind, function).and_then(|card| {
                    let is_out = |it: &String| locked(&self.loans).contains(it) || self.is_assigned(it);
                    if card.functions.iter().any(is_out) {
                        Err("is not back yet".to_owned())
                    } else {
                        Ok(card)
                    }
                });
                card.map_err(|why| format!("{function} {why}"))
            },
        )
    }

    /// The number of free cards of each kind, and why others are not offered.
    pub(super) fn free(&self) -> (BTreeMap<Device, u32>, Vec<String>) {
        let (mut counts, mut reasons) = (BTreeMap::new(), Vec::new());
        for card in self.unassigned() {
            match card {
                Ok(card) => *counts.entry(card.kind).or_default() += 1,
                Err(why) => reasons.push(why),
            }
        }
        (counts, reasons)
    }

    /// Chooses the cards for new nodes. They must be entered in an allocation before anything is awaited.
    pub(super) fn choose(&self, kinds: &BTreeSet<Device>, nodes: usize) -> Result<Vec<Vec<Card>>> {
        if kinds.is_empty() {
            return Ok(Vec::new());
        }
        let mut seen = BTreeSet::new();
        let free = self
            .unassigned()
            .flatten()
            .filter(|card| card.functions.iter().all(|it| seen.insert(it.clone())));
        deal(free.collect(), kinds, nodes)
            .map_err(|kind| Error::Remote(format!("too few {kind} devices are free")))
    }

    /// Puts on record that these cards are about to be lent.
    pub(super) async fn note_loans(&self, cards: &[Card]) -> Result<()> {
        for function in cards.iter().flat_map(|card| &card.functions) {
            let (file, driver) =
                (self.loan_file(function), driver(&*self.machine.files, Path::new(SYSFS), function));
            self.machine.blocking(move |it| it.files.save(&file, &driver)).await?;
            locked(&self.loans).insert(function.clone());
        }
        Ok(())
    }

    /// Closes the loans of nodes that have ended, and has libvirt return what it has left detached. It refuses while a guest has that.
    pub(super) async fn take_back(&self) {
        let (files, _turn) = (&*self.machine.files, self.taking_back.lock().await);
        let loans = locked(&self.loans).clone();
        for function in loans {
            if self.is_assigned(&function) || self.book.check_readable().is_err() {
                continue;
            }
            let [read, file] = [(); 2].map(|()| self.loan_file(&function));
            let before = self.machine.blocking(move |it| Ok(it.files.load::<String>(&read))).await;
            let before = before.ok().flatten().unwrap_or_default();
            let now = || driver(files, Path::new(SYSFS), &function);
            // Any other driver is the host's, and may be using it by now.
            if now() != before && is_detached(&now()) {
                if let Err(why) = self.libvirt.reattach(&function).await {
                    tracing::warn!(function, %why, "is not back yet");
                    continue;
                }
                tracing::warn!(function, "had been left detached, and is reset and returned");
            }
            let close = move |it: &Machine| {
                it.files.load_or_set_aside::<String>(&file).map(|_| it.files.delete(&file))
            };
            if self.machine.blocking(close).await.is_ok() {
                locked(&self.loans).remove(&function);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn what_the_host_needs_is_not_lent() {
        let sysfs = tempfile::tempdir().unwrap();
        let files = crate::machine::disk(sysfs.path());
        let add = |function: &str, class: &str, more: &[(&str, &str)]| {
            let group = format!("iommu_group/devices/{function}");
            for (file, text) in [("class", class), (&group, ""), ("numa_node", "1")].iter().chain(more) {
                let path = sysfs.path().join(function).join(file);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, format!("{text}\n")).unwrap();
            }
        };
        let look = |kind, function| inspect(&*files, sysfs.path(), kind, function);
        add("vf.0", "0x020000", &[("physfn", ""), ("net/eth5/flags", "0x1002")]);
        add("gpu.0", "0x030200", &[("iommu_group/devices/gpu.1", ""), ("iommu_group/devices/bridge.0", "")]);
        add("bridge.0", "0x060400", &[]);
        let card = |kind, functions: &[&str]| Card {
            kind,
            functions: functions.iter().map(|it| (*it).to_owned()).collect(),
            numa: Some(1),
        };
        assert_eq!(look(Device::Network, "vf.0"), Ok(card(Device::Network, &["vf.0"])));
        assert_eq!(look(Device::Gpu, "gpu.0"), Ok(card(Device::Gpu, &["gpu.0", "gpu.1"])));
        add("nvme.0", "0x010802", &[]);
        add("pf.0", "0x020000", &[]);
        add("used.0", "0x020000", &[("physfn", ""), ("net/eth6/flags", "0x1003")]);
        add("vga.0", "0x030000", &[("boot_vga", "1")]);
        add("crowded.0", "0x030200", &[("iommu_group/devices/nvme.0", "")]);
        add("parent.0", "0x020700", &[("sriov_numvfs", "4")]);
        add("busy.0", "0x030200", &[("uevent", "DRIVER=nvidia")]);
        add("lent.0", "0x030200", &[("uevent", "DRIVER=vfio-pci"), ("enable", "1")]);
        add("combo.0", "0x030200", &[("iommu_group/devices/combo.2", "")]);
        add("combo.2", "0x0c0330", &[("uevent", "DRIVER=xhci_hcd")]);
        for (kind, function, why) in [
            (Device::Gpu, "combo.0", "would take combo.2 along"),
            (Device::Gpu, "busy.0", "has the host's driver nvidia"),
            (Device::Gpu, "lent.0", "is in use by another guest"),
            (Device::Gpu, "none.0", "does not exist"),
            (Device::Gpu, "nvme.0", "is of another kind"),
            (Device::Network, "pf.0", "is not a virtual function"),
            (Device::Network, "used.0", "is in use"),
            (Device::Gpu, "vga.0", "is the host's display"),
            (Device::Gpu, "crowded.0", "shares its IOMMU group with nvme.0"),
            (Device::Infiniband, "parent.0", "has virtual functions"),
        ] {
            assert!(look(kind, function).unwrap_err().starts_with(why), "{function}");
        }
    }

    #[test]
    fn a_node_gets_its_cards_from_one_numa_node_and_no_card_goes_twice() {
        let card = |kind, name: &str, numa| Card { kind, functions: vec![name.to_owned()], numa: Some(numa) };
        let free = vec![
            card(Device::Network, "n0", 0),
            card(Device::Network, "n1", 0),
            card(Device::Network, "n2", 1),
            card(Device::Network, "n3", 1),
            card(Device::Gpu, "g1", 1),
            card(Device::Gpu, "g0", 0),
        ];
        let kinds = [Device::Network, Device::Gpu].into();
        let dealt = deal(free.clone(), &kinds, 2).unwrap();
        let names: Vec<&str> = dealt.iter().flatten().map(|card| card.functions[0].as_str()).collect();
        assert_eq!(names, ["n0", "g0", "n2", "g1"]);
        assert_eq!(deal(free, &kinds, 3), Err(Device::Gpu));
    }
}
