//! The host's mounts and NFS exports, by which the daemon and `trimtabctl cluster check` tell local storage from a share.

use procfs_core::process::MountInfo;
use std::path::Path;
use trimtab_cluster::safety;

/// The file system on which a path is, as the process `1` or `self` sees it. Its number is only the device's.
pub fn mount_of(process: &str, path: &Path) -> Option<safety::Mount> {
    mount_in(&read_table(format!("/proc/{process}/mountinfo")), &read_table("/etc/fstab"), path)
}

/// Reads a table of mounts or exports; it is empty if the file is unreadable. A name that is not UTF-8 does not hide the other lines.
pub fn read_table(file: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()).into_owned()
}

/// Under a mount point of `fstab` that is not mounted, the type is none that counts as local: mounting it would hide a copy.
fn mount_in(table: &str, fstab: &str, path: &Path) -> Option<safety::Mount> {
    let Mount { number, root, point, kind, source, .. } = Mount::find(table, path)?;
    let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut points = entries.filter_map(|line| line.split_whitespace().nth(1).map(plain));
    let awaited = points.find(|it| path.starts_with(it) && !Path::new(&point).starts_with(it));
    let kind = awaited.map_or(kind, |point| format!("the unmounted {point}"));
    let inner = Path::new(&root).join(path.strip_prefix(point).ok()?).to_str()?.to_owned();
    Some(safety::Mount { kind, number, origin: source, inner })
}

/// Whether the host's own mount of a path is read-only. In the sandbox, all are.
pub fn is_mounted_read_only(path: &Path) -> bool {
    Mount::find(&read_table("/proc/1/mountinfo"), path).is_some_and(|mount| mount.is_read_only)
}

/// Whether this host's NFS server lets others write to a path, by the table that exportfs(8) keeps.
pub fn is_exported(path: &Path) -> bool {
    is_exported_in(&read_table("/var/lib/nfs/etab"), path)
}

fn is_exported_in(table: &str, path: &Path) -> bool {
    let mut exports = table.lines().filter_map(|line| line.split_once(char::is_whitespace));
    exports.any(|(dir, client)| {
        path.starts_with(plain(dir)) && client.split(['(', ',', ')']).any(|it| it == "rw")
    })
}

/// A path from a table of mounts or exports, without its escapes, which procfs-core leaves in.
fn plain(text: &str) -> String {
    text.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

/// A line of `mountinfo` (proc_pid_mountinfo(5)).
pub struct Mount {
    /// The `MAJOR:MINOR` of its device.
    pub number: String,
    /// The directory of the file system that is mounted.
    root: String,
    /// Where it is mounted.
    pub point: String,
    /// The type of the file system.
    pub kind: String,
    /// What was mounted, such as a device or `server:/export`.
    pub source: String,
    is_read_only: bool,
}

impl Mount {
    fn find(table: &str, path: &Path) -> Option<Self> {
        let mounts = table.lines().filter_map(Self::read).filter(|mount| path.starts_with(&mount.point));
        mounts.max_by_key(|mount| mount.point.len())
    }

    /// Whether paths on it can be looked up without asking a server.
    pub fn is_local(&self) -> bool {
        !self.number.starts_with("0:")
            || ["btrfs", "zfs", "tmpfs", "overlay", "rootfs"].contains(&self.kind.as_str())
    }

    /// Parses a line; `None` if it is malformed.
    pub fn read(line: &str) -> Option<Self> {
        let info = MountInfo::from_line(line).ok()?;
        Some(Self {
            number: info.majmin,
            root: plain(&info.root),
            point: plain(info.mount_point.to_str()?),
            kind: info.fs_type,
            source: plain(info.mount_source.as_deref().unwrap_or("none")),
            is_read_only: info.mount_options.contains_key("ro") || info.super_options.contains_key("ro"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_mount_point_is_not_local() {
        let table = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n23 22 8:2 / /data rw - xfs /dev/sda2 rw";
        let fstab = "LABEL=a / ext4\nLABEL=b /data/ xfs\nLABEL=c none swap\n#nas:/ /old nfs\nnas:/ /data/my\\040vms nfs";
        let found = ["/a", "/data/a", "/old/a", "/data/my vms/a"]
            .map(|path| mount_in(table, fstab, Path::new(path)).unwrap().is_local());
        assert_eq!(found, [true, true, true, false]);
    }

    #[test]
    fn odd_mount_points_are_found_and_hide_no_others() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = b"22 1 8:1 / / ro shared:1 - ext4 /dev/sda1 rw\n\
            23 22 8:2 / /caf\xe9 rw - xfs /dev/sda2 rw\n\
            24 22 0:9 / /a\\040b\\012\\134040 rw - nfs4 nas:/my\\040vms ro,vers=4.2\n\
            25 22 0:8 / /run rw - tmpfs none rw\n";
        std::fs::write(&file, lines).unwrap();
        let found = ["/x", "/a b\n\\040/x", "/run/x"]
            .map(|path| Mount::find(&read_table(&file), Path::new(path)).unwrap());
        assert_eq!(found.each_ref().map(|mount| mount.source.as_str()), ["/dev/sda1", "nas:/my vms", "none"]);
        assert_eq!(found.map(|mount| mount.is_read_only), [true, true, false]);
    }

    #[test]
    fn only_a_writable_export_counts() {
        let table = "/vms\t*(rw,sync)\n/\tbackup(ro,sync)\n";
        assert_eq!(["/vms/a", "/vms2/a"].map(|path| is_exported_in(table, Path::new(path))), [true, false]);
    }
}
