//! Finds the host devices that back a guest's disks, so that volumes on one device are known to compete.
//!
//! A partition resolves to its disk, a volume (LVM, RAID, multipath, dm-crypt) to its `slaves`, and a file to the device of its mount. The
//! daemon's sandbox hides /dev and /home, so device names are looked up in sysfs and udev, and mounts in the table of PID 1.

use super::definition::child;
use roxmltree::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use trimtab_client::mounts::{Mount, read_table};
use trimtab_tuner::sample::DiskPlace;

pub(crate) use trimtab_client::mounts::{is_exported, is_mounted_read_only, mount_of};

/// Recursion limit for stacked volumes and symlinks.
const DEPTH_MAX: usize = 16;
/// Precedes the name of a libvirt storage pool, which stands in for the device of a volume whose path is not known.
const POOL: &str = "pool ";

/// A domain's writable disks: no CDs, floppies or `<readonly/>` disks.
pub(super) fn disks<'a, 'b>(domain: Node<'a, 'b>) -> impl Iterator<Item = Node<'a, 'b>> {
    let devices = domain.children().filter(|node| node.has_tag_name("devices"));
    let all = devices.flat_map(|devices| devices.children()).filter(|node| node.has_tag_name("disk"));
    all.filter(|disk| matches!(disk.attribute("device"), None | Some("disk")))
        .filter(|disk| child(*disk, "readonly").is_none())
}

/// The backing device of each writable disk that has a known kind of source.
pub(super) fn places(domain: Node<'_, '_>) -> Vec<DiskPlace> {
    let host = Host { root: "/".into() };
    let place = |disk| {
        let target = child(disk, "target")?.attribute("dev")?.to_owned();
        Some(DiskPlace { target, device: host.backing_device(&source(child(disk, "source")?)?, 0) })
    };
    disks(domain).filter_map(place).collect()
}

/// Replaces storage pools with backing devices, given the disks' paths by target name.
///
/// Even the live XML has only the names of pool and volume. The path is in the statistics, as `block.N.path`.
pub(crate) fn trace_volumes(places: &[DiskPlace], paths: &BTreeMap<String, String>) -> Vec<DiskPlace> {
    let host = Host { root: "/".into() };
    let trace = |place: &DiskPlace| match paths.get(&place.target) {
        Some(path) if place.device.starts_with(POOL) => {
            DiskPlace { target: place.target.clone(), device: host.backing_device(path, 0) }
        }
        _ => place.clone(),
    };
    places.iter().map(trace).collect()
}

/// Whether a block device is known to be one that no other host can have.
pub(crate) fn is_internal(path: &str) -> bool {
    let host = Host { root: "/".into() };
    host.device_number(path).is_some_and(|number| host.is_internal(&host.at("sys/dev/block").join(number), 0))
}

/// The number of a block device, and a name that it has on every host, if there is one.
pub(crate) fn identify(path: &str) -> Option<(String, Option<String>)> {
    let host = Host { root: "/".into() };
    let number = host.device_number(path)?;
    let name = host.worldwide_name(&number, 0);
    Some((number, name))
}

/// The disk's file or block device, the address of its server, or its libvirt storage pool.
fn source(source: Node<'_, '_>) -> Option<String> {
    let local = ["file", "dev"].iter().find_map(|name| source.attribute(*name)).map(str::to_owned);
    let server = || {
        let host = source.children().find(|node| node.has_tag_name("host"))?;
        let address: Vec<&str> = host.attributes().map(|attribute| attribute.value()).collect();
        Some(format!("{}://{}", source.attribute("protocol")?, address.join(":")))
    };
    let pool = || Some(format!("{POOL}{}", source.attribute("pool")?));
    local.or_else(server).or_else(pool)
}

/// The host's file system, or a test fixture.
struct Host {
    root: PathBuf,
}

impl Host {
    fn at(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Resolves a disk source to its backing device: `sda`, `sda+sdb` for a volume that spans both, a pool or a server.
    fn backing_device(&self, source: &str, depth: usize) -> String {
        if !source.starts_with('/') || depth > DEPTH_MAX {
            source.to_owned()
        } else if source.starts_with("/dev/") {
            self.device_number(source).map_or_else(|| source.to_owned(), |number| self.disks(&number, depth))
        } else {
            self.file_device(source, depth)
        }
    }

    /// The `MAJOR:MINOR` of a block device, given any of its paths in /dev.
    fn device_number(&self, path: &str) -> Option<String> {
        let node = std::fs::metadata(self.at(path)).ok().filter(|node| node.file_type().is_block_device());
        let seen =
            node.map(|node| format!("{}:{}", rustix::fs::major(node.rdev()), rustix::fs::minor(node.rdev())));
        let name = path.strip_prefix("/dev/")?;
        // sysfs replaces `/` in device names with `!`.
        let own = || {
            std::fs::read_to_string(self.at("sys/class/block").join(name.replace('/', "!")).join("dev")).ok()
        };
        // udev's database lists the symlinks of each device.
        let linked = || {
            let entries = std::fs::read_dir(self.at("run/udev/data")).ok()?;
            let names: Vec<String> =
                entries.flatten().map(|e| e.file_name().to_string_lossy().into_owned()).collect();
            let has_link = |file: &&String| {
                file.starts_with('b') && self.links(&file[1..]).iter().any(|link| link == name)
            };
            Some(names.iter().find(has_link)?[1..].to_owned())
        };
        seen.or_else(own).or_else(linked).map(|number| number.trim().to_owned())
    }

    /// A device's symlinks, relative to /dev.
    fn links(&self, number: &str) -> Vec<String> {
        let text =
            std::fs::read_to_string(self.at("run/udev/data").join(format!("b{number}"))).unwrap_or_default();
        text.lines().filter_map(|line| Some(line.strip_prefix("S:")?.to_owned())).collect()
    }

    /// The physical disks under a block device. Falls back to the device number.
    fn disks(&self, number: &str, depth: usize) -> String {
        let Ok(dir) = std::fs::canonicalize(self.at("sys/dev/block").join(number)) else {
            return number.to_owned();
        };
        let dir = if dir.join("partition").exists() { dir.parent().unwrap_or(&dir).to_owned() } else { dir };
        let slaves = std::fs::read_dir(dir.join("slaves")).into_iter().flatten().flatten();
        let below = slaves.filter_map(|slave| std::fs::read_to_string(slave.path().join("dev")).ok());
        let below: BTreeSet<String> =
            below.filter(|_| depth < DEPTH_MAX).map(|number| self.disks(number.trim(), depth + 1)).collect();
        if !below.is_empty() {
            // The slaves of a thin pool or a snapshot may share disks.
            let disks: BTreeSet<&str> = below.iter().flat_map(|disks| disks.split('+')).collect();
            return Vec::from_iter(disks).join("+");
        }
        // A loop device resolves through its backing file. A ZFS volume has no slaves, but its symlinks name the pool.
        if let Ok(file) = std::fs::read_to_string(dir.join("loop/backing_file")) {
            return self.backing_device(file.trim_end(), depth + 1);
        }
        let pool = self
            .links(number)
            .iter()
            .find_map(|link| Some(link.strip_prefix("zvol/")?.split('/').next()?.to_owned()));
        pool.or_else(|| Some(dir.file_name()?.to_string_lossy().into_owned()))
            .unwrap_or_else(|| number.to_owned())
    }

    /// The names that their makers gave to the disks under a block device, and its place on them. The UUID of a volume alone would
    /// not do, since cloned hosts share it.
    fn worldwide_name(&self, number: &str, depth: usize) -> Option<String> {
        let dir = std::fs::canonicalize(self.at("sys/dev/block").join(number))
            .ok()
            .filter(|_| depth < DEPTH_MAX)?;
        let read = |file: PathBuf| Some(std::fs::read_to_string(file).ok()?.trim().to_owned());
        let of = |dir: &Path| self.worldwide_name(&read(dir.join("dev"))?, depth + 1);
        if let Some(start) = read(dir.join("start")) {
            return Some(format!("{} from {start}", of(dir.parent()?)?));
        }
        if let Some(uuid) = read(dir.join("dm/uuid")).filter(|uuid| !uuid.is_empty()) {
            let slaves = std::fs::read_dir(dir.join("slaves")).ok()?.flatten();
            let below: BTreeSet<String> = slaves.map(|slave| of(&slave.path())).collect::<Option<_>>()?;
            return (!below.is_empty()).then(|| format!("{uuid} on {}", Vec::from_iter(below).join("+")));
        }
        let name = read(dir.join("wwid")).or_else(|| read(dir.join("device/wwid")))?;
        // Some NVMe drives of one make share their identifier.
        let serial = read(dir.join("device/serial")).unwrap_or_default();
        ["naa.", "eui.", "uuid."].iter().any(|kind| name.starts_with(kind)).then(|| name + &serial)
    }

    /// `dir` is the device's directory in sysfs. Only LVM and RAID are followed down: DRBD makes shared storage of internal disks.
    fn is_internal(&self, dir: &Path, depth: usize) -> bool {
        let Some(dir) = std::fs::canonicalize(dir).ok().filter(|_| depth < DEPTH_MAX) else { return false };
        let read = |file: &str| Some(std::fs::read_to_string(dir.join(file)).ok()?.trim_end().to_owned());
        if read("partition").is_some() {
            return self.is_internal(&dir.join(".."), depth + 1);
        }
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        match name.trim_end_matches(|c: char| c.is_ascii_digit()) {
            "dm-" | "md" => {
                let mut slaves = std::fs::read_dir(dir.join("slaves")).into_iter().flatten().flatten();
                slaves.any(|slave| self.is_internal(&slave.path(), depth + 1))
            }
            "loop" => read("loop/backing_file")
                .and_then(|file| mount_of("1", Path::new(&file)))
                .is_some_and(|it| it.is_local()),
            "zd" | "ram" | "zram" => true,
            _ => {
                dir.to_string_lossy().contains("/ata") || read("device/transport").as_deref() == Some("pcie")
            }
        }
    }

    /// The backing device of a file, following symlinks on local file systems.
    fn file_device(&self, file: &str, depth: usize) -> String {
        let mounts = read_table(self.at("proc/1/mountinfo"));
        let mounts: Vec<Mount> = mounts.lines().filter_map(Mount::read).collect();
        // The last of several mounts on one directory hides the others.
        let mount_of = |path: &Path| {
            mounts.iter().filter(|mount| path.starts_with(&mount.point)).max_by_key(|mount| mount.point.len())
        };
        // Not `canonicalize`: it fails on links into our empty /dev, and would block the daemon on a hung file server.
        let (mut real, mut rest) = (PathBuf::new(), Path::new(file).components());
        while let Some(component) = rest.next() {
            if component == Component::ParentDir {
                real.pop();
                continue;
            }
            real.push(component);
            if mount_of(&real).is_some_and(Mount::is_local)
                && let Ok(target) = std::fs::read_link(self.at(&real.to_string_lossy()))
            {
                real.pop();
                real.extend(target.components().chain(rest));
                return self.backing_device(&real.to_string_lossy(), depth + 1);
            }
        }
        if real.starts_with("/dev") {
            return self.backing_device(&real.to_string_lossy(), depth + 1);
        }
        let Some(mount) = mount_of(&real) else { return file.to_owned() };
        match mount.source.as_str() {
            _ if !mount.number.starts_with("0:") => self.disks(&mount.number, depth),
            // Btrfs subvolumes have anonymous device numbers.
            device if device.starts_with("/dev/") => self.backing_device(device, depth + 1),
            pool if mount.kind == "zfs" => pool.split('/').next().unwrap_or(pool).to_owned(),
            // NFS, Ceph, Lustre, SMB.
            server if server.contains(':') || server.starts_with("//") => server.to_owned(),
            _ => mount.number.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    /// (target, source) of each disk that may be limited.
    fn found(disks: &str) -> Vec<(String, String)> {
        let xml = format!("<domain><devices>{disks}</devices></domain>");
        let document = roxmltree::Document::parse(&xml).unwrap();
        let of = |disk| {
            let target = child(disk, "target")?.attribute("dev")?.to_owned();
            Some((target, source(child(disk, "source")?)?))
        };
        super::disks(document.root_element()).filter_map(of).collect()
    }

    #[test]
    fn disks_that_are_only_read_do_not_count() {
        let cd = "<disk device='cdrom'><source file='/a.iso'/><target dev='sda'/></disk>";
        let seed = "<disk device='disk'><source file='/seed.iso'/><target dev='vdb'/><readonly/></disk>";
        let disk = "<disk type='block' device='disk'><source dev='/dev/vg0/a'/><target dev='vda'/></disk>";
        let net = "<disk type='network'><source protocol='nbd' name='x'><host name='10.0.0.1' port='10809'/></source><target dev='vdc'/></disk>";
        let pair = |target: &str, source: &str| (target.to_owned(), source.to_owned());
        let all = [pair("vda", "/dev/vg0/a"), pair("vdc", "nbd://10.0.0.1:10809")];
        assert_eq!(found(&[cd, seed, disk, net].concat()), all);
    }

    /// A host with two disks: LVM, RAID and ZFS on them, and mounts, as Linux 6.12 and udev of Debian 13 show them. Its /dev is empty.
    fn host() -> (tempfile::TempDir, Host) {
        let dir = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        let devices = [
            ("8:0", "pci/block/sda", ""),
            ("8:1", "pci/block/sda/sda1", ""),
            ("8:16", "pci/block/sdb", ""),
            ("253:0", "virtual/block/dm-0", "pci/block/sda/sda1"),
            ("253:1", "virtual/block/dm-1", "pci/block/sdb"),
            ("253:2", "virtual/block/dm-2", "virtual/block/dm-0"),
            ("9:0", "virtual/block/md0", "pci/block/sda pci/block/sdb"),
            ("253:3", "virtual/block/dm-3", "virtual/block/dm-0 virtual/block/md0"),
            ("7:0", "virtual/block/loop0", ""),
            ("230:0", "virtual/block/zd0", ""),
        ];
        let base = dir.path().join("sys/devices");
        for (number, place, slaves) in devices {
            put(&format!("sys/devices/{place}/dev"), &format!("{number}\n"));
            std::fs::create_dir_all(dir.path().join("sys/dev/block")).unwrap();
            std::fs::create_dir_all(dir.path().join("sys/class/block")).unwrap();
            std::fs::create_dir_all(base.join(place).join("slaves")).unwrap();
            let name = place.rsplit('/').next().unwrap();
            symlink(base.join(place), dir.path().join("sys/dev/block").join(number)).unwrap();
            symlink(base.join(place), dir.path().join("sys/class/block").join(name)).unwrap();
            for slave in slaves.split_whitespace() {
                let name = slave.rsplit('/').next().unwrap();
                symlink(base.join(slave), base.join(place).join("slaves").join(name)).unwrap();
            }
        }
        put("sys/devices/pci/block/sda/sda1/partition", "1\n");
        put("sys/devices/virtual/block/loop0/loop/backing_file", "/srv/loop.img\n");
        put("run/udev/data/b253:0", "S:mapper/vg0-a\nS:vg0/a\nE:DM_NAME=vg0-a\n");
        put("run/udev/data/b253:1", "S:mapper/vg1-b\nS:vg1/b\n");
        put("run/udev/data/b230:0", "S:zvol/tank/vm1\n");
        put(
            "proc/1/mountinfo",
            "22 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
             23 22 0:30 /vms /srv/my\\040vms rw - btrfs /dev/sdb rw\n\
             24 22 0:31 / /tank/vms rw - zfs tank/vms rw\n\
             25 22 0:32 / /mnt/nfs rw - nfs4 filer:/export rw\n\
             26 22 0:33 / /run rw - tmpfs tmpfs rw\n",
        );
        let root = std::fs::canonicalize(dir.path()).unwrap();
        (dir, Host { root })
    }

    #[test]
    fn volumes_of_one_disk_are_on_one_disk() {
        let (_dir, host) = host();
        for (source, device) in [
            ("/dev/vg0/a", "sda"),
            ("/dev/mapper/vg0-a", "sda"),
            ("/dev/vg1/b", "sdb"),
            ("/dev/dm-2", "sda"),
            ("/dev/sda1", "sda"),
            ("/dev/md0", "sda+sdb"),
            ("/dev/dm-3", "sda+sdb"),
            ("/dev/loop0", "sda"),
            ("/dev/zvol/tank/vm1", "tank"),
            ("/dev/none", "/dev/none"),
            ("/home/hidden/a.qcow2", "sda"),
            ("/srv/my vms/a.qcow2", "sdb"),
            ("/tank/vms/a.raw", "tank"),
            ("/mnt/nfs/a.raw", "filer:/export"),
            ("/run/a.raw", "0:33"),
            ("nbd://10.0.0.1:10809", "nbd://10.0.0.1:10809"),
        ] {
            assert_eq!(host.backing_device(source, 0), device, "{source}");
        }
    }

    /// OpenNebula and oVirt give libvirt a symlink to the logical volume.
    #[test]
    fn symlinks_are_followed_into_an_empty_dev_but_never_on_a_file_server() {
        let (dir, host) = host();
        for (link, target, source, device) in [
            ("one/disk.0", "/dev/vg1/b", "/one/disk.0", "sdb"),
            ("one/disk.1", "../dev/vg1/b", "/one/disk.1", "sdb"),
            ("one/images", "../tank/vms", "/one/images/a.raw", "tank"),
            ("one/loop", "loop", "/one/loop", "/one/loop"),
            ("mnt/nfs/vms", "../../one", "/mnt/nfs/vms/a.raw", "filer:/export"),
        ] {
            let link = dir.path().join(link);
            std::fs::create_dir_all(link.parent().unwrap()).unwrap();
            symlink(target, link).unwrap();
            assert_eq!(host.backing_device(source, 0), device, "{source}");
        }
    }

    #[test]
    fn a_volume_is_internal_only_if_a_disk_under_it_is_known_to_be() {
        let (_dir, host) = host();
        let found = || {
            ["zd0", "dm-2", "md0", "dm-1"]
                .map(|name| host.is_internal(&host.at("sys/class/block").join(name), 0))
        };
        assert_eq!(found(), [true, false, false, false]);
        std::fs::create_dir(host.at("sys/class/block/sda/device")).unwrap();
        std::fs::write(host.at("sys/class/block/sda/device/transport"), "pcie\n").unwrap();
        assert_eq!(found(), [true, true, true, false]);
    }

    #[test]
    fn a_volume_is_on_its_storage_pool() {
        let disk = "<disk type='volume'><source pool='default' volume='a.qcow2'/><target dev='vda'/></disk>";
        assert_eq!(found(disk), [("vda".to_owned(), "pool default".to_owned())]);
    }

    #[test]
    fn this_machine_can_be_asked() {
        let host = Host { root: "/".into() };
        assert!(host.backing_device("/proc/self/none/a.raw", 0).starts_with("0:"), "/proc is on no disk");
    }
}
