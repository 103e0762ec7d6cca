//! What the names of storage servers mean on this host.

use super::{Result, files, probe};
use crate::cluster::addresses;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use trimtab_cluster::safety::{Export, Server, Sight, Source};

/// The servers of a network disk.
pub(super) async fn sight(names: &[String]) -> Result<Sight> {
    let (own_name, own) =
        (sysinfo::System::host_name().unwrap_or_default(), addresses::own(Path::new("/proc")));
    let mut all = Vec::new();
    for name in names {
        let found = match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => [address.to_canonical()].into(),
            Err(_) => probe::addresses(name).await?,
        };
        all.push(server(name, &found, &own_name, &own));
    }
    Ok(Sight::Servers(all))
}

fn server(name: &str, found: &BTreeSet<IpAddr>, own_name: &str, own: &[IpAddr]) -> Server {
    let is_loopback = found.iter().any(|it| it.is_loopback() || it.is_unspecified());
    // Debian lists a host's own name under a loopback address.
    if is_loopback && name.split('.').next() == own_name.split('.').next() && name != "localhost" {
        return Server { address: None, is_own: true, is_loopback: false };
    }
    let address = Vec::from_iter(found.iter().map(IpAddr::to_string)).join(" ");
    Server {
        address: Some(address),
        is_own: is_loopback || own.iter().any(|it| found.contains(it)),
        is_loopback,
    }
}

/// Adds the fsid of the Ceph cluster, if the source is an RBD image whose monitors have not been asked yet.
pub(super) async fn add_fsid(
    fsids: &mut BTreeMap<Vec<String>, Option<String>>,
    source: &Source,
    sight: &Sight,
) -> Result<()> {
    if let (Source::Network(image, names), Sight::Servers(servers)) = (source, sight)
        && image.starts_with("rbd ")
        && !fsids.contains_key(names)
    {
        let known = servers.iter().flat_map(|it| &it.address).flat_map(|all| all.split(' '));
        let mut monitors: Vec<IpAddr> = known.flat_map(str::parse).collect();
        // The host's own name has no address in a sight.
        if servers.iter().any(|it| it.address.is_none()) {
            monitors.extend(addresses::own(Path::new("/proc")));
        }
        fsids.insert(names.clone(), probe::fsid(monitors).await?);
    }
    Ok(())
}

/// The NFS export on which a path is.
pub(super) fn export(sight: &Sight) -> Option<Export> {
    let device = files::device_of(&sight.mount()?.number);
    export_in(&std::fs::read_to_string("/proc/1/net/nfsfs/volumes").ok()?, device)
}

/// The table's columns are those of `nfs_volume_list_show` in fs/nfs/client.c.
fn export_in(table: &str, device: &str) -> Option<Export> {
    table.lines().find_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
        [version, server, _, number, fsid, ..] if number == device => {
            Some(Export { version: version.to_owned(), server: server.to_owned(), fsid: fsid.to_owned() })
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_known_for_the_host_itself() {
        let own = [IpAddr::from([192, 168, 122, 1])];
        for (name, found, is_told, is_own, is_loopback) in [
            ("::1", "::1", true, true, true),
            ("store", "127.0.0.1", true, true, true),
            ("192.168.122.1", "192.168.122.1", true, true, false),
            ("a.x.org", "127.0.1.1", false, true, false),
            ("nas", "10.0.0.9 fd00::9", true, false, false),
            ("gone.x.org", "", true, false, false),
        ] {
            let expected = Server { address: is_told.then(|| found.to_owned()), is_own, is_loopback };
            let found = found.split_whitespace().map(|it| it.parse().unwrap()).collect();
            assert_eq!(server(name, &found, "a", &own), expected, "{name}");
        }
    }

    #[test]
    fn an_export_is_found_by_its_device() {
        let table = "NV SERVER   PORT DEV          FSID                              FSC\n\
                     v3 0a000009  801 0:4          7:0                               no\n\
                     v4 0a000002  801 0:45         1b2c3d4e5f607182:93a4b5c6d7e8f901 no\n";
        let expected = Export { version: "v3".into(), server: "0a000009".into(), fsid: "7:0".into() };
        assert_eq!((export_in(table, "0:4"), export_in(table, "0:5")), (Some(expected), None));
    }
}
