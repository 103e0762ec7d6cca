//! Judges read-only images, which libvirt never copies: the target has the same contents, or the guest can do without.

use super::report::{Disk, Findings, Inventory, Layer, Medium, Role};
use super::sight::{Found, Sight};

/// What `<allow>` has to say so that a guest leaves its CDs behind.
const EJECT: &str = "eject";

fn medium<'a>(disk: &'a Disk, guest: &'a Inventory) -> Option<(&'a Layer, &'a Medium)> {
    let (Role::ReadOnly, [image]) = (&disk.role, &disk.chain[..]) else { return None };
    Some((image, guest.media.get(&image.source)?))
}

/// Whether the target has the same contents under the same name.
pub(super) fn is_equal(disk: &Disk, guest: &Inventory, there: &Findings) -> bool {
    medium(disk, guest).is_some_and(|(image, medium)| {
        medium.digest.is_some() && medium.digest.as_ref() == there.digests.get(&image.source)
    })
}

/// Whether it is a CD that the guest arrives without. One on a share that the target has not mounted is not given up.
pub(super) fn is_ejected(disk: &Disk, guest: &Inventory, there: &Findings) -> bool {
    medium(disk, guest).is_some_and(|(image, medium)| {
        let is_missing = matches!(there.sights.get(&image.source), Some(Sight::Path(mount, Found::Nothing)) if mount.is_local());
        is_missing && image.sight.is_local() && medium.is_removable && (medium.is_optional || guest.allowed.contains(EJECT))
    })
}

/// What would let a guest with this read-only disk leave. It must not lead anybody to overwrite the target's file.
pub(super) fn remedy(disk: &Disk, guest: &Inventory) -> &'static str {
    match medium(disk, guest).map(|(_, it)| it) {
        Some(it) if !it.is_removable => "detach it, or share it",
        Some(it) if it.is_only_stored => {
            "eject it from the stored definition too, with virsh change-media --config"
        }
        _ => "eject it, or share it",
    }
}
