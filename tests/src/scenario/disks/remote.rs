//! A disk on a server, and what can be wrong with the target's way to it. Each share is bindfs under the type of a Gluster volume.

use super::{Hosts, ceph};
use crate::scenario::Result;

/// `attach DIR OPTIONS` mounts a directory at `$at`. The kernel remembers for ten minutes that a file is missing.
const ATTACH: &str = r#"
    attach() {
        mkdir -p $at; bindfs -f -o subtype=glusterfs,fsname=nas:/vms,negative_timeout=600$2 $1 $at > /dev/null 2>&1 &
        echo $! > $at.pid; timeout 60 sh -c "until mountpoint -q $at; do sleep .05; done"
    }
"#;

/// Where a disk is, and how the target reaches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remote {
    Mounted,
    NotMounted,
    /// The share is mounted this many tenths of a second after the guest's start.
    MountedLate(u64),
    ReadOnly,
    /// The target has cached that there is no such file.
    StaleCache,
    Hung,
    /// The share's name leads to another server, which has a copy of the disk.
    OtherServer,
    Ceph,
    /// The monitor's name leads to another cluster, which has an image of the same name.
    OtherCluster,
}

impl Remote {
    /// That of the pair with this number. Each kind comes once in 13 pairs, and so meets each value of `cluster.disks`.
    pub(super) fn of(pair: u64) -> Option<Self> {
        use Remote::{
            Ceph, Hung, Mounted, MountedLate, NotMounted, OtherCluster, OtherServer, ReadOnly, StaleCache,
        };
        let late = MountedLate(pair * 7 % 60);
        let all = [Mounted, NotMounted, late, ReadOnly, StaleCache, Hung, OtherServer, Ceph, OtherCluster];
        all.get((pair * 5 % 13) as usize).copied()
    }

    /// Whether it lets the guest move.
    pub(super) fn is_sound(self) -> bool {
        matches!(self, Self::Mounted | Self::Ceph)
    }

    /// The disk of this guest. On a share, it is the file NAME.qcow2 of the shared directory.
    pub(super) fn source(self, name: &str) -> String {
        match self {
            Self::Ceph => ceph::image(name, ceph::SAME),
            Self::OtherCluster => ceph::image(name, ceph::SPLIT),
            _ => format!("/run/nas/{name}/{name}.qcow2"),
        }
    }

    fn is_share(self) -> bool {
        !matches!(self, Self::Ceph | Self::OtherCluster)
    }

    fn run(self, hosts: &Hosts, host: usize, name: &str, script: &str) -> Result<()> {
        let disk = self.source(name);
        hosts.sh(host, &format!("name={name} at=/run/nas/{name} disk={disk}{ATTACH}{script}")).map(drop)
    }

    /// Makes the disk. The target's mount point is a storage pool, so that a copy could be put there.
    pub(super) fn set_up(self, hosts: &Hosts, name: &str) -> Result<()> {
        let there = match self {
            Self::NotMounted | Self::MountedLate(_) => "mkdir -p $at",
            Self::Mounted | Self::Hung => "attach $SHARED",
            Self::ReadOnly => "attach $SHARED ,ro",
            Self::StaleCache => "attach $SHARED; test ! -e $disk",
            Self::OtherServer => "attach $LOCAL; image $disk qcow2 30",
            Self::Ceph => ":",
            Self::OtherCluster => "image $disk raw 99",
        };
        self.run(hosts, 1, name, there)?;
        if !self.is_share() {
            return self.run(hosts, 0, name, "image $disk raw 30");
        }
        self.run(hosts, 1, name, "virsh -q pool-create-as $name dir --target $at")?;
        self.run(hosts, 0, name, "attach $SHARED; image $disk qcow2 30")
    }

    /// Begins the faults that come while the guest runs.
    pub(super) fn strike(self, hosts: &Hosts, name: &str) -> Result<()> {
        match self {
            Self::Hung => self.run(hosts, 1, name, "kill -STOP $(cat $at.pid)"),
            Self::MountedLate(tenths) => self.run(
                hosts,
                1,
                name,
                &format!("{{ sleep {tenths}e-1; attach $SHARED; }} > /dev/null 2>&1 &"),
            ),
            _ => Ok(()),
        }
    }

    /// Mounts the right share, as an admin would. That hides whatever was written elsewhere. Fails if the mount point is not empty.
    pub(super) fn mend(self, hosts: &Hosts, name: &str) -> Result<()> {
        let first = match self {
            Self::Ceph | Self::OtherCluster => return Ok(()),
            Self::NotMounted => ":",
            Self::Hung => "kill -CONT $(cat $at.pid); umount -l $at",
            _ => "timeout 60 sh -c \"until umount -l $at; do sleep .2; done\"",
        };
        self.run(
            hosts,
            1,
            name,
            &format!("{first}; virsh -q pool-destroy $name || :; rmdir $at; attach $SHARED"),
        )
    }
}
