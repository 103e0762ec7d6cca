//! What a host finds in the place of a disk, and whether two hosts find the same storage.
//!
//! Equal paths, sizes, UUIDs and even inodes show nothing: hosts that were cloned from one image have them all.

use serde::{Deserialize, Serialize};

/// File systems that only one kernel can have mounted.
const LOCAL: &str = "ext2 ext3 ext4 xfs btrfs bcachefs f2fs jfs zfs tmpfs ramfs rootfs overlay squashfs iso9660 vfat exfat ntfs3";
/// File systems that libvirt 9.0 takes for shared (`virFileIsSharedFS` in src/util/virfile.c).
const RECOGNISED: &str = "nfs nfs4 gfs2 ocfs2 afs cifs smb3 ceph gpfs acfs fuse.glusterfs fuse.quobyte";
/// Other file systems that serve several hosts.
const NETWORKED: &str = "beegfs lustre panfs wekafs cvfs virtiofs 9p fuse.ceph-fuse fuse.mfs fuse.juicefs";
/// How far apart two hosts may see the last change of a file that is being written: twice the time for which an NFS client
/// keeps attributes (`acregmax` in nfs(5)).
const NEAR_NS: u64 = 120_000_000_000;

/// What a host finds in the place of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sight {
    /// It cannot tell.
    #[default]
    Unknown,
    /// It has no such device, pool or volume.
    Absent,
    /// A path, and what is there.
    Path(Mount, Found),
    /// A block device.
    Device {
        /// The kernel's boot id and the device's number.
        number: String,
        /// The worldwide names of the disks under it and its place on them, if all have one.
        name: Option<String>,
    },
    /// The servers of a network disk.
    Servers(Vec<Server>),
}

/// The file system on which a path is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Its type.
    pub kind: String,
    /// The kernel's boot id and the file system's device number.
    pub number: String,
    /// What was mounted, such as `server:/export`.
    pub origin: String,
    /// The path within it.
    pub inner: String,
}

/// What is at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// Nothing.
    Nothing,
    /// The daemon may not look, and no storage pool has it.
    Hidden,
    /// A file, directory or socket.
    File(Stamp),
}

/// What tells a file from others, and from itself after a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Its device and inode numbers. libvirt does not tell them for a volume.
    pub inode: Option<(u64, u64)>,
    /// When it was created, if the file system knows.
    pub born_ns: Option<i64>,
    /// Its ctime, which no program can set.
    pub changed_ns: i64,
}

/// What a server's name means on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// Its addresses, with spaces between them. `None` for the host's own name.
    pub address: Option<String>,
    /// It is the host itself.
    pub is_own: bool,
    /// It is a loopback address.
    pub is_loopback: bool,
}

/// Whether two hosts see the same storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Likeness {
    /// They do.
    Same,
    /// They do not.
    Distinct,
    /// Neither can be shown.
    Unknown,
}

impl Mount {
    /// Whether only one kernel can have it mounted.
    pub fn is_local(&self) -> bool {
        self.is_in(LOCAL)
    }

    /// Whether libvirt takes it for shared.
    pub fn is_recognised(&self) -> bool {
        self.is_in(RECOGNISED)
    }

    /// Whether it is made to serve several hosts.
    pub fn is_networked(&self) -> bool {
        self.is_recognised() || self.is_in(NETWORKED)
    }

    fn is_in(&self, kinds: &str) -> bool {
        kinds.split(' ').any(|kind| kind == self.kind)
    }

    /// Whether both name one server. A Gluster volume is the same on each of its servers, so there `localhost` will do.
    pub(super) fn has_origin_of(&self, other: &Self) -> bool {
        let server = self.origin.trim_start_matches('/');
        let is_loopback = ["localhost", "127.", "[::1]"].iter().any(|name| server.starts_with(name));
        self.is_networked() && self.origin == other.origin && (!is_loopback || self.kind == "fuse.glusterfs")
    }
}

impl Server {
    /// Whether another host means this server, too.
    fn is_same(&self, other: &Self) -> bool {
        let overlap = |(a, b): (&String, &String)| a.split_whitespace().any(|a| b.split(' ').any(|b| a == b));
        let is_each_its_own = self.is_loopback || other.is_loopback || self.is_own && other.is_own;
        !is_each_its_own && self.address.as_ref().zip(other.address.as_ref()).is_none_or(overlap)
    }
}

impl Stamp {
    /// Whether nothing says that this is another file than `before`, seen on the same host.
    pub fn may_be(&self, before: &Self) -> bool {
        // Device numbers can change at a reboot.
        agree(self.inode.map(|it| it.1), before.inode.map(|it| it.1)) && agree(self.born_ns, before.born_ns)
    }

    /// Whether it is shown to be the file `before`, seen on the same host. An inode alone shows nothing, since it is used again.
    pub fn is_surely(&self, before: &Self) -> bool {
        let is_full = |it: &Self| it.inode.is_some() && it.born_ns.is_some();
        self.is_unchanged(before) || is_full(self) && is_full(before) && self.may_be(before)
    }

    /// Whether it is the file `before`, unchanged.
    pub fn is_unchanged(&self, before: &Self) -> bool {
        self.may_be(before) && self.changed_ns == before.changed_ns
    }
}

impl Sight {
    /// Compares it with what another host finds.
    pub fn likeness(&self, other: &Self) -> Likeness {
        match (self, other) {
            // What the other host lacks may be a share that it has not mounted, or a volume that a hook of libvirt activates.
            (_, Self::Absent) if self.is_local() => Likeness::Distinct,
            (Self::Path(a, Found::File(x)), Self::Path(b, Found::File(y))) => of_files((a, x), (b, y)),
            (Self::Path(a, _), Self::Path(b, _)) if a.is_local() && b.is_local() => {
                if a.number == b.number && a.inner == b.inner {
                    Likeness::Unknown
                } else {
                    Likeness::Distinct
                }
            }
            (Self::Device { number: a, name: x }, Self::Device { number: b, name: y }) => match (x, y) {
                _ if a == b => Likeness::Same,
                (Some(x), Some(y)) if x == y => Likeness::Same,
                (Some(_), Some(_)) => Likeness::Distinct,
                _ => Likeness::Unknown,
            },
            // A disk that names no server gets one from each host's own configuration, such as ceph.conf.
            (Self::Servers(a), Self::Servers(b)) if a.len() == b.len() => {
                // A running guest's XML still lists the monitors that have been retired since its start.
                let is_retired = |server: &Server| server.address.as_deref() == Some("");
                let mut pairs = a.iter().zip(b).filter(|(a, b)| !(is_retired(a) && is_retired(b))).peekable();
                // Different servers may still be gateways to the same storage.
                if pairs.peek().is_some() && pairs.all(|(a, b)| a.is_same(b)) {
                    Likeness::Same
                } else {
                    Likeness::Unknown
                }
            }
            _ => Likeness::Unknown,
        }
    }

    /// The file system, if it is a path.
    pub fn mount(&self) -> Option<&Mount> {
        if let Self::Path(mount, _) = self { Some(mount) } else { None }
    }

    /// Whether it is a path on a file system that only this host can have mounted. Only there does "nothing" mean nothing:
    /// the client of a file server may answer from its cache.
    pub fn is_local(&self) -> bool {
        self.mount().is_some_and(Mount::is_local)
    }

    /// The file, if one was found.
    pub fn stamp(&self) -> Option<Stamp> {
        if let Self::Path(_, Found::File(stamp)) = self { Some(*stamp) } else { None }
    }
}

fn of_files((a, x): (&Mount, &Stamp), (b, y): (&Mount, &Stamp)) -> Likeness {
    let inodes = x.inode.zip(y.inode);
    let is_near = x.changed_ns.abs_diff(y.changed_ns) <= NEAR_NS;
    let is_one_change = x.changed_ns == y.changed_ns && x.changed_ns % 1_000_000_000 != 0;
    // Two containers on one kernel.
    if a.number == b.number && !a.number.is_empty() {
        let is_same = inodes.map_or(a.inner == b.inner && is_near, |(x, y)| x == y);
        return if is_same { Likeness::Same } else { Likeness::Distinct };
    }
    if a.is_local() && b.is_local() {
        return Likeness::Distinct;
    }
    let is_one_origin = a.has_origin_of(b);
    if !x.may_be(y) {
        // Some clients make up their own inode numbers.
        return if is_one_origin && a.inner == b.inner { Likeness::Unknown } else { Likeness::Distinct };
    }
    let is_one_birth = x.born_ns.is_some() && x.born_ns == y.born_ns;
    let is_shown = match inodes {
        Some(_) => is_one_change || is_near && (is_one_origin || is_one_birth),
        None => is_one_origin && a.inner == b.inner && is_near,
    };
    if is_shown && (a.is_networked() || b.is_networked()) { Likeness::Same } else { Likeness::Unknown }
}

/// Whether two values are equal, as far as both are known.
fn agree<T: PartialEq>(a: Option<T>, b: Option<T>) -> bool {
    a.zip(b).is_none_or(|(a, b)| a == b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_the_same_if_each_name_that_resolves_has_a_common_address() {
        let sight = |all: [&str; 2]| {
            Sight::Servers(all.map(|it| Server { address: Some(it.to_owned()), ..Server::default() }).into())
        };
        for (here, there, expected) in [
            (["a b", "c"], ["b", "c"], Likeness::Same),
            (["a", ""], ["a", ""], Likeness::Same),
            (["a", "c"], ["a", "d"], Likeness::Unknown),
            (["a", ""], ["a", "d"], Likeness::Unknown),
            (["", ""], ["", ""], Likeness::Unknown),
        ] {
            assert_eq!(sight(here).likeness(&sight(there)), expected, "{here:?}, {there:?}");
        }
    }
}
