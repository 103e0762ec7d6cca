//! What the benchmarks and tests of moves have in common.

use crate::{Disk, GuestSpec, Place};

/// Configuration for hosts whose guests are [`moving`]: libvirt does not recognise the site's shared directory as shared.
pub const SHARED: &str = "disks = 'assume-shared'\n";

/// A migratable guest with this load and a shared disk. It has one vCPU, because qemu 7.2 loses memory writes when it migrates an emulated
/// guest with two.
pub fn moving(load: &str) -> GuestSpec {
    GuestSpec {
        disk: Some(Disk { mib: 16, place: Place::Shared }),
        lends: true,
        ..GuestSpec::new("g").vcpus(1).load(load)
    }
}

/// The virsh command that migrates a guest with the same options as trimtabd.
pub fn migrate(guest: &str, uri: &str, copies_disks: bool) -> String {
    let disks = if copies_disks { "--copy-storage-all" } else { "--unsafe" };
    format!("migrate --live --p2p --persistent --undefinesource --auto-converge {disks} {guest} {uri}")
}
