//! Judges UEFI variables and TPM state. qemu carries both in its stream; the danger is in what happens to their files.

use super::disks::likeness;
use super::reasons::Reasons;
use super::report::{Findings, Source};
use super::sight::{Found, Likeness, Mount, Sight};
use crate::promise::MoveId;

/// libvirt 9.0 deletes a shared TPM state when a move fails, on any file system (`qemuMigrationDstFinishActive`). This version
/// keeps it on those that it recognises.
const KEEPS_SHARED_TPM: u64 = 11_003_000;

/// The path, beside `path`, that can only be for the UEFI variables of the guest with this UUID.
pub fn own_nvram(guest: &str, path: &str) -> String {
    let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
    format!("{dir}/{guest}_VARS.{}", if path.ends_with(".qcow2") { "qcow2" } else { "fd" })
}

/// The file into which a move has the variables written, given the `path` that the target has chosen.
///
/// libvirt writes into whatever file is there. A target answers [`own_nvram`] unless it has seen that the path is vacant, and an
/// earlier stay may have left that file. So it is replaced by a name that only this move can have.
pub fn new_nvram(guest: &str, path: &str, id: MoveId) -> String {
    if path == own_nvram(guest, path) {
        own_nvram(&format!("{guest}-{:x}-{:x}-{}", id.host.0, id.boot, id.count), path)
    } else {
        path.to_owned()
    }
}

/// Returns the target's file for the variables, which qemu overwrites; `None` if it needs none.
pub(super) fn judge_nvram(there: &Findings, reasons: &mut Reasons<'_>) -> Option<String> {
    let guest = reasons.guest;
    let layer = guest.nvram.as_ref().filter(|it| likeness(it, there) != Likeness::Same)?;
    let source = &layer.source;
    let (other, likeness) = (there.sights.get(source), likeness(layer, there));
    // libvirt makes a file that it does not find from the template, even on top of a shared one.
    let is_written = likeness == Likeness::Distinct || matches!(other, Some(Sight::Path(_, Found::Nothing)));
    if is_written && !(layer.sight.is_local() && other.is_some_and(Sight::is_local)) {
        reasons.add(format!(
            "its UEFI variables ({source}) are neither found there nor on local storage of both hosts: check the mounts"
        ));
        return None;
    }
    let (Source::File(path), Likeness::Distinct) = (source, likeness) else {
        // libvirt's directory is closed to the daemon, but the mount table still shows a shared one.
        let mounts = layer.sight.mount().zip(other.and_then(Sight::mount));
        if !mounts.is_some_and(|(a, b)| a.has_origin_of(b) && a.inner == b.inner) {
            let why = format!("its UEFI variables ({source}) cannot be shown to be the same storage there");
            reasons.unless_allowed("nvram", &why);
        }
        return None;
    };
    let is_free = there.vacant.contains(path);
    let own = own_nvram(&guest.guest.to_string(), path);
    let found =
        [is_free.then_some(path), Some(&own)].into_iter().flatten().find(|it| !there.claimed.contains(*it));
    if found.is_none() {
        reasons.add(format!("its UEFI variables would overwrite {own}, which another guest there uses"));
    }
    found.cloned()
}

/// libvirt deletes the state on the host that the guest leaves, or fails to reach. If it is shared, that is the only one.
pub(super) fn judge_tpm(there: &Findings, reasons: &mut Reasons<'_>) {
    let guest = reasons.guest;
    let Some(layer) = &guest.tpm else { return };
    let path = layer.source.to_string();
    let other = there.sights.get(&layer.source);
    let mounts = layer.sight.mount().zip(other.and_then(|it| it.mount()));
    let both = |is: fn(&Mount) -> bool| mounts.is_some_and(|(a, b)| is(a) && is(b));
    let is_kept = both(Mount::is_recognised) && guest.libvirt.min(there.libvirt) >= KEEPS_SHARED_TPM;
    match likeness(layer, there) {
        Likeness::Same if is_kept => {}
        // A network file system may not show a new directory at once.
        Likeness::Distinct if both(Mount::is_local) => {
            if !path.contains(&guest.guest.to_string()) && !there.vacant.contains(&path) {
                reasons.add(format!("its TPM state would overwrite {path} there"));
            }
        }
        _ => reasons.add(format!(
            "its TPM state ({path}) may be shared with that host, where libvirt would delete it: keep it on each host's own disk"
        )),
    }
}
