//! Whether a guest can go on writing to shared storage on the target.
//!
//! qemu opens an image for writing only when the guest resumes (the capability `late-block-activate`). By then the source has ended
//! its copy, so this has to be known beforehand.

use super::reasons::Reasons;
use super::report::{Findings, Layer, Unwritable};
use super::sight::Sight;

/// Keeps a guest that could not write there, or would write to another server's copy.
pub(super) fn judge(there: &Findings, reasons: &mut Reasons<'_>) {
    compare_ceph(there, reasons);
    for layer in reasons.guest.written() {
        let source = &layer.source;
        match there.unwritable.get(source) {
            Some(Unwritable::ReadOnly) => reasons.add(format!("{source} is read-only there")),
            Some(Unwritable::Denied) => reasons.unless_allowed(
                "qemu-user",
                &format!("qemu may not write to {source} there: check the export, and that trimtab-probe@.service has qemu's user"),
            ),
            None => {}
        }
        let Some((here, other)) = reasons.guest.exports.get(source).zip(there.exports.get(source)) else {
            continue;
        };
        if here.version == other.version && here.fsid != other.fsid {
            reasons.add(format!("{source} is in another NFS export there"));
        } else if lags(layer, there) {
            reasons.add(format!("{source} is older there than here, and may be a replica"));
        } else if here.server != other.server {
            // A replica of the whole file system has the same id, inodes and times.
            reasons.unless_allowed(
                "nfs-address",
                &format!("the NFS server of {source} has another address there, and may be a replica"),
            );
        }
    }
}

/// Separate storage networks often use the same addresses, and a mirror has the same images.
fn compare_ceph(there: &Findings, reasons: &mut Reasons<'_>) {
    for (monitors, here) in &reasons.guest.fsids {
        let names = monitors.join(", ");
        match (here, there.fsids.get(monitors).and_then(Option::as_ref)) {
            (Some(here), Some(other)) if here == other => {}
            (Some(_), Some(other)) => {
                reasons.add(format!("there, {names} is another Ceph cluster ({other})"));
            }
            _ => {
                let host = if here.is_some() { "there" } else { "here" };
                reasons.add(format!("the Ceph cluster of {names} cannot be identified on port 6789 {host}: see RBD in FAULTS.md"));
            }
        }
    }
}

/// The target has asked its server after the source, unless only libvirt's pool could tell.
fn lags(layer: &Layer, there: &Findings) -> bool {
    let stamps = layer.sight.stamp().zip(there.sights.get(&layer.source).and_then(Sight::stamp));
    stamps.is_some_and(|(here, there)| there.inode.is_some() && there.changed_ns < here.changed_ns)
}

#[cfg(test)]
mod tests {
    use super::super::{Disk, Export, Found, Inventory, Mount, Source, Stamp};
    use super::*;

    /// The server's address and file system id, and the second of the file's last change.
    type Seen = (&'static str, &'static str, i64);
    const HERE: Seen = ("a", "7:0", 100);

    fn found((server, fsid, changed_s): Seen) -> (Sight, Export) {
        let mount = Mount { kind: "nfs4".into(), origin: "nas:/vms".into(), ..Mount::default() };
        let stamp = Stamp { inode: Some((40, 12)), born_ns: None, changed_ns: changed_s * 1_000_000_000 + 1 };
        (
            Sight::Path(mount, Found::File(stamp)),
            Export { version: "v4".into(), server: server.into(), fsid: fsid.into() },
        )
    }

    fn verdict(there: Seen, unwritable: Option<Unwritable>, token: &str) -> String {
        let (source, here, there) = (|| Source::File("/vms/db".into()), found(HERE), found(there));
        let guest = Inventory {
            disks: vec![Disk { chain: vec![Layer { source: source(), sight: here.0 }], ..Disk::default() }],
            exports: [(source(), here.1)].into(),
            allowed: [token.into()].into(),
            ..Inventory::default()
        };
        let findings = Findings {
            sights: [(source(), there.0)].into(),
            exports: [(source(), there.1)].into(),
            unwritable: unwritable.map(|it| (source(), it)).into_iter().collect(),
            ..Findings::default()
        };
        super::super::judge(&guest, &findings).err().unwrap_or_else(|| "moves".into())
    }

    #[test]
    fn a_copy_on_another_server_of_the_same_name_is_not_the_disk() {
        for (there, token, expected) in [
            (("a", "7:0", 101), "", "moves"),
            (("b", "7:0", 100), "", "another address"),
            (("b", "7:0", 100), "nfs-address", "moves"),
            (("b", "7:0", 99), "nfs-address", "is older"),
            (("a", "8:0", 100), "nfs-address", "another NFS export"),
        ] {
            let said = verdict(there, None, token);
            assert!(said.contains(expected) && !said.contains("<allow>"), "{there:?}: {said}");
        }
    }

    #[test]
    fn both_hosts_have_to_reach_one_ceph_cluster() {
        let fsids = |fsid: Option<&str>| [(vec!["mon".into()], fsid.map(String::from))].into();
        for (here, there, expected) in [
            (Some("a"), Some("a"), "moves"),
            (Some("a"), Some("b"), "another Ceph cluster"),
            (Some("a"), None, "6789 there"),
            (None, None, "6789 here"),
        ] {
            let guest = Inventory { fsids: fsids(here), ..Inventory::default() };
            let findings = Findings { fsids: fsids(there), ..Findings::default() };
            let said = super::super::judge(&guest, &findings).err().unwrap_or_else(|| "moves".into());
            assert!(said.contains(expected) && !said.contains("<allow>"), "{here:?}, {there:?}: {said}");
        }
    }

    #[test]
    fn a_guest_goes_only_where_it_can_write() {
        assert_eq!(verdict(HERE, Some(Unwritable::ReadOnly), "qemu-user"), "/vms/db is read-only there");
        assert!(verdict(HERE, Some(Unwritable::Denied), "").starts_with("qemu may not write"));
        assert_eq!(verdict(HERE, Some(Unwritable::Denied), "qemu-user"), "moves");
    }
}
