//! What the two hosts of a move tell each other, and the [`Findings`] by which the target judges it.

use super::cpu::Cpu;
use super::sight::Sight;
use crate::migration::Disks;
use crate::network::MAX_FRAME;
use crate::promise::MoveId;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use trimtab_base::units::GuestId;

/// Everything that a guest has, in its running and its stored definition, as its own host sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The domain UUID.
    pub guest: GuestId,
    /// The domain name.
    pub name: String,
    /// The contents of its `<allow>` elements.
    pub allowed: BTreeSet<String>,
    /// The source's `cluster.disks`.
    pub setting: Disks,
    /// The source's libvirt: major * 1,000,000 + minor * 1,000 + release.
    pub libvirt: u64,
    /// Its drives that have a medium.
    pub disks: Vec<Disk>,
    /// The file of its UEFI variables.
    pub nvram: Option<Layer>,
    /// The state of its emulated TPM.
    pub tpm: Option<Layer>,
    /// The host's CPU, if the guest is given all of it.
    pub cpu: Option<Cpu>,
    /// What it refers to by name, and what the source finds under that name.
    pub needs: BTreeMap<Need, Presence>,
    /// What no other host can give it.
    pub ties: Vec<Tie>,
    /// Its read-only images.
    pub media: BTreeMap<Source, Medium>,
    /// Where its display has to listen.
    pub listeners: BTreeSet<Listener>,
    /// The NFS exports that it writes to.
    pub exports: BTreeMap<Source, Export>,
    /// The fsid of the Ceph cluster behind each list of monitors; `None` if it is unknown. Empty if `ceph-address` is allowed.
    pub fsids: BTreeMap<Vec<String>, Option<String>>,
    /// It may run on a qemu before [`crate::channel::PARALLEL_QEMU`]. Not sent.
    #[serde(skip)]
    pub has_old_qemu: bool,
}

impl Inventory {
    /// All storage that the target has to look at.
    pub fn layers(&self) -> impl Iterator<Item = &Layer> {
        self.disks.iter().flat_map(|disk| &disk.chain).chain(&self.nvram).chain(&self.tpm)
    }

    /// The images that qemu writes to.
    pub fn written(&self) -> impl Iterator<Item = &Layer> {
        let disks = self.disks.iter().filter(|disk| !matches!(disk.role, Role::ReadOnly | Role::Defined));
        disks.filter_map(|disk| disk.chain.first()).chain(&self.nvram)
    }

    /// Whether it can be sent: at most 15 KiB, which is about 60 images.
    pub fn fits_frame(&self) -> bool {
        postcard::serialized_size(self).is_ok_and(|size| size <= MAX_FRAME - 1024)
    }
}

/// One drive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// Its target name, such as `vda`.
    pub name: String,
    /// Its image, then the backing files.
    pub chain: Vec<Layer>,
    /// Whether it could be copied.
    pub role: Role,
    /// The format of its image.
    pub format: String,
    /// qemu may punch holes into its image: `discard='unmap'`.
    pub discards: bool,
    /// Its size as the guest sees it, if known.
    pub capacity_bytes: Option<u64>,
    /// The space that each image of the chain takes; empty if unknown.
    pub used_bytes: Vec<u64>,
}

/// A read-only image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Medium {
    /// It is in a CD drive.
    pub is_removable: bool,
    /// Its `startupPolicy` lets libvirt eject it on a target that lacks it.
    pub is_optional: bool,
    /// The running guest does not have it.
    pub is_only_stored: bool,
    /// Its SHA-256, if it is a local file that the daemon has read.
    pub digest: Option<[u8; 32]>,
}

/// What a guest's VNC or SPICE server is bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Listener {
    /// An address that the host must have.
    Address(IpAddr),
    /// A TCP port that must be free.
    Port(u16),
}

/// Whether a move could copy a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It could.
    #[default]
    Writable,
    /// libvirt copies no read-only disk.
    ReadOnly,
    /// It is only in the stored definition, so qemu does not have it.
    Defined,
    /// It could not, because it is this: "encrypted", "shareable".
    Special(String),
}

/// An image or a state file, and what a host finds in its place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// How the domain's XML names it.
    pub source: Source,
    /// What the source host finds there.
    pub sight: Sight,
}

/// How a domain's XML names storage.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Source {
    /// The path of a file or directory.
    File(String),
    /// The path of a block device.
    Block(String),
    /// A storage pool, and a volume in it.
    Volume(String, String),
    /// The protocol and name of a network disk, and its servers.
    Network(String, Vec<String>),
    /// The path of a server's Unix socket.
    Socket(String),
    /// Anything else, described for the admin.
    Other(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(text) | Self::Block(text) | Self::Socket(text) | Self::Other(text) => {
                f.write_str(text)
            }
            Self::Volume(pool, name) => write!(f, "{name} in pool {pool}"),
            Self::Network(name, servers) if servers.is_empty() => f.write_str(name),
            Self::Network(name, servers) => write!(f, "{name} at {}", servers.join(", ")),
        }
    }
}

/// Something that a guest refers to by name, and that every host has for itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Need {
    /// One of libvirt's networks.
    Network(String),
    /// A bridge or another interface of the host.
    Port(String),
    /// A file that qemu only reads, such as firmware, or a directory.
    File(String),
    /// The UUID of one of libvirt's secrets.
    Secret(String),
    /// One of libvirt's network filters.
    Filter(String),
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(name) => write!(f, "an active network {name}"),
            Self::Port(name) => write!(f, "the bridge or interface {name}"),
            Self::File(path) => f.write_str(path),
            Self::Secret(uuid) => write!(f, "libvirt's secret {uuid}"),
            Self::Filter(name) => write!(f, "the network filter {name}"),
        }
    }
}

/// What a host finds for a [`Need`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// It is there, or only libvirt can tell.
    #[default]
    Present,
    /// It is not there.
    Missing,
    /// It is this network of libvirt's, which reaches no guest of another host.
    EndsAtHost(String),
}

/// Something that keeps a guest on its host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tie {
    /// What `<allow>` has to say to waive it; `None` if libvirt would refuse the move anyway.
    pub token: Option<String>,
    /// The reason, as shown to the admin.
    pub why: String,
}

/// What the target finds for an [`Inventory`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Its libvirt, numbered as [`Inventory::libvirt`].
    pub libvirt: u64,
    /// Its installed qemu, numbered alike.
    pub qemu: u64,
    /// Its CPU.
    pub cpu: Cpu,
    /// What it has in the place of each layer.
    pub sights: BTreeMap<Source, Sight>,
    /// What it has for each need.
    pub needs: BTreeMap<Need, Presence>,
    /// Its active storage pools that are directories on local file systems.
    pub pools: Vec<Pool>,
    /// The paths on local file systems at which it has looked, and found nothing.
    pub vacant: BTreeSet<String>,
    /// The paths that the definitions of its other guests name, whether they run or not.
    pub claimed: BTreeSet<String>,
    /// Files that this guest has left there. They are only named: an overlay that nobody knows of may rest on one.
    pub old_copies: Vec<OldCopy>,
    /// A guest of the target that is in the way.
    pub twin: Option<Twin>,
    /// It has a definition with the guest's UUID.
    pub is_defined: bool,
    /// The SHA-256 of what it has in the place of each medium.
    pub digests: BTreeMap<Source, [u8; 32]>,
    /// The guest's listeners that it cannot offer.
    pub unavailable: BTreeSet<Listener>,
    /// The NFS exports that the guest would write to.
    pub exports: BTreeMap<Source, Export>,
    /// As [`Inventory::fsids`].
    pub fsids: BTreeMap<Vec<String>, Option<String>>,
    /// The shared storage that the guest could not write to.
    pub unwritable: BTreeMap<Source, Unwritable>,
}

/// Why a host could not write to an image or a block device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unwritable {
    /// The mount or the device is read-only.
    ReadOnly,
    /// The file server does not let qemu's user.
    Denied,
}

/// What an NFS client knows of a mounted file system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// The protocol's version. Each has its own form of `fsid`.
    pub version: String,
    /// The address of the server.
    pub server: String,
    /// The server's id for the file system.
    pub fsid: String,
}

/// A storage pool that is a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool {
    /// Its name.
    pub name: String,
    /// Its directory, without a final slash.
    pub dir: String,
    /// Equal for pools that take their space from one file system.
    pub file_system: String,
    /// The size of that file system.
    pub size_bytes: u64,
    /// The free space on it.
    pub free_bytes: u64,
}

/// A file that a guest used before it left the target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldCopy {
    /// The disk's target name; empty for UEFI variables.
    pub disk: String,
    /// Where it is.
    pub path: String,
    /// Its format.
    pub format: String,
    /// Its size as the guest sees it.
    pub capacity_bytes: u64,
    /// The space that it takes.
    pub used_bytes: u64,
}

/// A guest of the target that is in the way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Twin {
    /// It has the same name and another UUID.
    Name,
    /// It has the same UUID, and is active.
    Active,
    /// It has the same UUID, and a managed save.
    Saved,
    /// It has the same UUID, and another name.
    Renamed,
}

/// How a guest can move safely.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passage {
    /// The disks to copy. All others are shared.
    pub copies: Vec<DiskCopy>,
    /// libvirt is told that the others are shared, even where it does not recognise the file system.
    pub vouches: bool,
    /// The target's own file for the UEFI variables; `None` if there are none, or if their file is shared.
    pub nvram: Option<String>,
    /// The CDs that the target lacks, and that the guest may lose.
    pub ejected: BTreeSet<Source>,
    /// The target's qemu is [`crate::channel::PARALLEL_QEMU`] or later.
    pub takes_streams: bool,
    /// The target has a definition of the guest already, which a failed move must leave there.
    pub is_defined: bool,
}

impl Passage {
    /// The data of all copied disks.
    pub fn copied_mib(&self) -> u64 {
        self.copies.iter().fold(0, |sum: u64, copy| sum.saturating_add(copy.data_bytes)).div_ceil(1 << 20)
    }
}

/// The copy of one disk, with its backing files, into one image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskCopy {
    /// The disk's target name.
    pub disk: String,
    /// Its image on the source.
    pub from: Source,
    /// The storage pool on the target.
    pub pool: String,
    /// The file that the target creates.
    pub path: String,
    /// The format of both images.
    pub format: String,
    /// The size of both as the guest sees it.
    pub capacity_bytes: u64,
    /// How much data the source has.
    pub data_bytes: u64,
    /// libvirt is to send zeroes as holes, which keeps a raw image thin.
    pub keeps_holes: bool,
}

/// A guest's persistent definition. If a move's last steps are interrupted, libvirt leaves it on both hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The guest.
    pub guest: GuestId,
    /// Its name.
    pub name: String,
}

impl Definition {
    /// The note of the host that has removed the second one, or has failed to for this reason.
    pub fn note(&self, id: MoveId, failure: Option<&str>) -> String {
        let Self { guest, name } = self;
        let what = match failure {
            None => "which has been removed".to_owned(),
            Some(why) => format!(
                "which could start it twice, and cannot be removed ({why}): virsh undefine --keep-nvram --keep-tpm {guest}"
            ),
        };
        format!("move {id} has left a second definition of {name} here, {what}")
    }
}

/// What a source asks of a target. It repeats a request, under the same number, for as long as the response is pending.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Judge this guest, and change nothing.
    Judge(Box<Inventory>),
    /// Judge it for this move, which is about to begin, and create the files for its copies.
    Prepare(MoveId, Box<Inventory>),
    /// The guest has stayed on the source: delete the files that were created for this move. Remove this definition too, which the
    /// source has and the target did not have before.
    Abandon(MoveId, Option<Definition>),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The target is still at work.
    Pending,
    /// The request is done. After `Abandon` the passage is empty.
    Done(Passage),
    /// The guest stays, or the files do, for this reason.
    Refused(String),
}
