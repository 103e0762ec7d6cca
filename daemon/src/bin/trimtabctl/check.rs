//! `trimtabctl cluster check`: sends a test guest that never runs to every other host, without a disk and with one in each
//! directory that holds disks.
//!
//! Must not: touch a file or a guest that it has not made.

use crate::exit::Failure;
use crate::output::Output;
use quick_xml::escape::escape;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};
use trimtab_client::host::certificates;
use trimtab_client::proxy::{expand_uri, leak, with_advice};
use trimtab_client::{Client, mounts};

/// The D-Bus policy file that allows trimtabd to migrate guests.
const POLICY_FILE: &str = "/etc/dbus-1/system.d/trimtab-moves.conf";
/// Timeout of each virsh call.
const LIMIT_S: &str = "30";
/// The size of the test guest's disk.
const DISK_BYTES: u64 = 1 << 20;

/// The URIs by which guests reach a host.
struct Route {
    libvirt_uri: String,
    /// Empty if guests travel over the network of `libvirt_uri`.
    migrate_uri: String,
    /// `cluster.encrypt`.
    is_encrypted: bool,
}

impl Route {
    fn to(host: &str, config: &toml::Table) -> Self {
        let uri = |key: &str| expand_uri(setting(config, key), host);
        let is_encrypted = config.get("cluster").and_then(|it| it.get("encrypt")?.as_bool()).unwrap_or(true);
        Self { libvirt_uri: uri("libvirt_uri"), migrate_uri: uri("migrate_uri"), is_encrypted }
    }

    fn is_rdma(&self) -> bool {
        self.migrate_uri.starts_with("rdma:")
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let over = if self.migrate_uri.is_empty() { "" } else { " over " };
        write!(f, "{}{over}{}", self.libvirt_uri, self.migrate_uri)
    }
}

fn setting<'a>(config: &'a toml::Table, key: &str) -> &'a str {
    config.get("cluster").and_then(|cluster| cluster.get(key)?.as_str()).unwrap_or_default()
}

/// What was found about one host.
struct Report {
    host: String,
    guests: Result<Unencrypted, String>,
    disks: Vec<Directory>,
}

/// What a move does with the disks in a directory, or why it can do nothing.
struct Directory {
    path: String,
    /// Running guests have disks in it.
    is_used: bool,
    found: Result<&'static str, String>,
}

impl Report {
    fn problems(&self) -> impl Iterator<Item = String> {
        let used = self.disks.iter().filter(|it| it.is_used);
        let disks = used.filter_map(|it| Some(format!("disks in {}: {}", it.path, it.found.as_ref().err()?)));
        self.guests.clone().err().into_iter().chain(disks)
    }

    fn text(&self) -> String {
        let (host, works) = (&self.host, "guests can move there and back");
        let first = match &self.guests {
            Ok(None) => format!("{host}: {works}"),
            Ok(Some(why)) => format!("{host}: {works}; their memory is not encrypted on the way: {why}"),
            Err(why) => format!("{host}: {why}"),
        };
        self.disks.iter().fold(first, |text, Directory { path, is_used, found }| match found {
            Ok(how) => format!("{text}\n  disks in {path} are {how}"),
            Err(why) if *is_used => format!("{text}\n  guests with disks in {path} cannot move there: {why}"),
            Err(why) => format!(
                "{text}\n  {path} has no disk of a running guest, and one could not move there: {why}"
            ),
        })
    }
}

/// Migrates a test guest to every peer and back, with the URIs that trimtabd would use.
pub(crate) async fn run(client: &Client, output: &Output) -> Result<(), Failure> {
    let text = client.read(client.manager().policy_show()).await?;
    let config: toml::Table =
        text.parse().map_err(|error| Failure::failed(format!("the daemon sent no TOML: {error}")))?;
    let own = Route::to(&sysinfo::System::host_name().unwrap_or_default(), &config);
    let (disks, mut found) = (setting(&config, "disks"), Vec::new());
    let lacks = match std::fs::read_to_string(POLICY_FILE) {
        Err(_) if !Path::new(POLICY_FILE).exists() => Some("move guests"),
        Ok(policy) if !policy.contains("Undefine") => Some("clean up after an interrupted move"),
        _ => None,
    };
    let lacks = lacks.map(|what| {
        format!("trimtabd may not {what}: cp /usr/share/trimtab/trimtab-moves.conf {POLICY_FILE}")
    });
    for why in lacks.into_iter().chain(certificates::exposure(Path::new("/")).map(str::to_owned)) {
        found.push(Report { host: "this host".to_owned(), guests: Err(why), disks: Vec::new() });
    }
    let directories = directories();
    for peer in client.objects().await?.peers {
        let Some(host) = peer.name.clone() else { continue };
        if !peer.takes_part() {
            found.push(Report { host, guests: Err(peer.reason.unwrap_or_default()), disks: Vec::new() });
            continue;
        }
        let route = Route::to(&host, &config);
        let guests = round_trip(&route, &own);
        let tried = |(path, is_used): (&String, &bool)| Directory {
            path: path.clone(),
            is_used: *is_used,
            found: try_disk(path, &route, disks),
        };
        let disks = directories.iter().filter(|_| guests.is_ok()).map(tried).collect();
        found.push(Report { host, guests, disks });
    }
    if found.is_empty() {
        return Err(Failure::failed("no other host is there to try it with".to_owned()));
    }
    print(&found, output)?;
    match found.iter().filter(|it| it.problems().next().is_some()).count() {
        0 => Ok(()),
        failed => Err(Failure::failed(format!("{failed} of {} failed", found.len()))),
    }
}

fn print(found: &[Report], output: &Output) -> Result<(), Failure> {
    let (mut missing, mut open, mut disks) = (Vec::new(), Vec::new(), Vec::new());
    for it in found {
        missing.extend(it.problems().map(|why| json!({ "host": it.host, "why": why })));
        open.extend(it.guests.iter().flatten().map(|why| json!({ "host": it.host, "why": why })));
        disks.extend(it.disks.iter().map(|Directory { path, found, .. }| {
            json!({ "host": it.host, "directory": path, "are": found.as_ref().ok(), "why": found.as_ref().err() })
        }));
    }
    output.print(
        &json!({ "hosts": found.len(), "missing": missing, "unencrypted": open, "disks": disks }),
        |_| {
            let hint =
                "For block devices, network disks and each guest's other devices, see: trimtabctl plan"
                    .to_owned();
            found.iter().map(Report::text).chain([hint]).collect::<Vec<_>>().join("\n")
        },
    )
}

/// The directories of this host's storage pools and of its running guests' disks, each with whether it has such a disk.
fn directories() -> BTreeMap<String, bool> {
    let lines = |command: &[&str]| -> Vec<String> {
        let text = virsh(None, command, "").unwrap_or_default();
        text.lines().map(|line| line.trim().to_owned()).filter(|line| !line.is_empty()).collect()
    };
    let (mut pools, mut all) = (BTreeMap::new(), BTreeMap::new());
    for pool in lines(&["pool-list", "--name", "--type", "dir,fs,netfs"]) {
        let xml = virsh(None, &["pool-dumpxml", &pool], "").unwrap_or_default();
        let Ok(xml) = roxmltree::Document::parse(&xml) else { continue };
        let path = xml.descendants().find(|it| it.has_tag_name("path")).and_then(|it| it.text());
        pools.extend(path.map(|path| (pool, path.trim_end_matches('/').to_owned())));
    }
    all.extend(pools.values().map(|dir| (dir.clone(), false)));
    for guest in lines(&["list", "--uuid"]) {
        let xml = virsh(None, &["dumpxml", &guest], "").unwrap_or_default();
        let Ok(xml) = roxmltree::Document::parse(&xml) else { continue };
        let disks = xml
            .descendants()
            .filter(|it| it.has_tag_name("disk") && !it.children().any(|it| it.has_tag_name("readonly")));
        for source in disks.flat_map(|disk| disk.children()).filter(|it| it.has_tag_name("source")) {
            let dir = source.attribute("file").and_then(|file| Some(file.rsplit_once('/')?.0.to_owned()));
            all.extend(dir.or_else(|| pools.get(source.attribute("pool")?).cloned()).map(|dir| (dir, true)));
        }
    }
    all
}

/// A name that no guest or file of any host has.
fn test_name() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("trimtab-check-{}-{:x}", std::process::id(), now.as_micros())
}

/// The XML of a test guest, which is only ever started paused.
fn test_guest_xml(name: &str, route: &Route, disk: Option<&str>) -> String {
    // RDMA locks the guest's memory, which libvirt allows only up to a stated limit.
    let limit = if route.is_rdma() { "<memtune><hard_limit unit='GiB'>2</hard_limit></memtune>" } else { "" };
    let disk = disk.map_or_else(String::new, |path| {
        let path = escape(path);
        format!("<disk type='file'><driver type='raw'/><source file='{path}'/><target dev='vda' bus='virtio'/></disk>")
    });
    format!(
        "<domain type='qemu'><name>{name}</name><memory unit='MiB'>16</memory>{limit}<os><type>hvm</type></os>\
         <metadata><trimtab:guest xmlns:trimtab='urn:trimtab:guest:1'><trimtab:off/></trimtab:guest></metadata>\
         <devices>{disk}<controller type='usb' model='none'/><memballoon model='none'/></devices></domain>"
    )
}

fn create(uri: Option<&str>, xml: &str) -> Result<(), String> {
    virsh(uri, &["create", "/dev/stdin", "--paused"], xml)
        .map(drop)
        .map_err(|error| format!("no guest to try it with: {error}"))
}

/// Why the migration stream is not encrypted; `None` if it is.
type Unencrypted = Option<&'static str>;

fn round_trip(there: &Route, back: &Route) -> Result<Unencrypted, String> {
    if let Some(why) = leak(&there.libvirt_uri, &there.migrate_uri).filter(|_| there.is_encrypted) {
        return Err(format!("no guest can move, since {why}"));
    }
    let name = test_name();
    create(None, &test_guest_xml(&name, there, None))?;
    let went = migrate(None, &name, there, &[]);
    let came = went.as_ref().map_or(Ok(()), |()| migrate(Some(&there.libvirt_uri), &name, back, &[]));
    // Clean up on whichever host has the guest now.
    drop(virsh(came.is_err().then_some(there.libvirt_uri.as_str()), &["destroy", &name], ""));
    went.map_err(|error| format!("from here to {there}: {error}"))?;
    came.map_err(|error| format!("from there to {back}: {error}"))?;
    Ok((!there.is_encrypted).then_some("cluster.encrypt is false"))
}

/// Moves a guest with a new disk in this directory, as `cluster.disks` allows.
fn try_disk(dir: &str, there: &Route, setting: &str) -> Result<&'static str, String> {
    let (name, uri) = (test_name(), Some(there.libvirt_uri.as_str()));
    let path = format!("{dir}/{name}.raw");
    let file = match std::fs::File::create_new(&path) {
        // NFS with root_squash.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            return Ok("not tried, since root may not create a file there");
        }
        file => file.map_err(|error| format!("{path}: {error}"))?,
    };
    let attempt = || {
        file.set_len(DISK_BYTES)
            .and_then(|()| file.sync_all())
            .map_err(|error| format!("{path}: {error}"))?;
        let xml = test_guest_xml(&name, there, Some(&path));
        // Only a host that sees this very directory has the file.
        let is_shared = create(uri, &xml).is_ok() && virsh(uri, &["destroy", &name], "").is_ok();
        let options = disk_options(is_shared, possible_share(Path::new(dir)), setting)?;
        create(None, &xml)?;
        let went = migrate(None, &name, there, options);
        drop(virsh(uri.filter(|_| went.is_ok()), &["destroy", &name], ""));
        if !is_shared {
            drop(virsh(uri, &["vol-delete", &path], ""));
        }
        let hint = match options {
            [] => " (it is shared: see cluster.disks = \"assume-shared\")",
            _ if is_shared => "",
            _ => " (a copy needs a running storage pool for that directory there: see virsh pool-define-as)",
        };
        went.map(|()| if is_shared { "shared" } else { "copied" }).map_err(|error| error + hint)
    };
    let found = attempt();
    std::fs::remove_file(&path).map_err(|error| format!("{path} is left: {error}"))?;
    found
}

/// Where a directory is, unless it is local storage of this host. trimtabd copies no disk from such a place.
fn possible_share(dir: &Path) -> Option<String> {
    let dir = std::fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
    let mount = mounts::mount_of("self", &dir).unwrap_or_default();
    if mount.is_local() {
        mounts::is_exported(&dir).then(|| "in an NFS export".to_owned())
    } else {
        Some(format!("on {}", mount.kind))
    }
}

/// The options with which trimtabd would migrate a disk, or why it would not.
fn disk_options(
    is_shared: bool,
    share: Option<String>,
    setting: &str,
) -> Result<&'static [&'static str], String> {
    match (is_shared, share, setting) {
        (true, _, "shared") => Ok(&[]),
        (true, _, _) => Ok(&["--unsafe"]),
        (false, Some(share), _) => Err(format!(
            "it is {share} but not shared with that host, and only local storage is copied: check the mounts"
        )),
        (false, None, "copied") => Ok(&["--copy-storage-all"]),
        (false, None, _) => Err("it is not shared, and cluster.disks is not \"copied\"".to_owned()),
    }
}

/// Migrates as trimtabd does: with TLS, unless the admin has allowed clear text.
fn migrate(from: Option<&str>, guest: &str, to: &Route, options: &[&str]) -> Result<(), String> {
    let mut command = [&["migrate", "--live", "--p2p", guest, &to.libvirt_uri], options].concat();
    if !to.migrate_uri.is_empty() {
        command.extend(["--migrateuri", &to.migrate_uri]);
    }
    if to.is_encrypted {
        command.push("--tls");
    }
    virsh(from, &command, "").map(drop).map_err(with_advice)
}

/// Runs virsh against the given URI, or the local libvirt, and returns what it prints.
fn virsh(uri: Option<&str>, command: &[&str], input: &str) -> Result<String, String> {
    let mut virsh = Command::new("timeout");
    virsh.args([LIMIT_S, "virsh", "-q", "-c", uri.unwrap_or("qemu:///system")]).args(command);
    let describe = |error: std::io::Error| format!("virsh: {error}");
    virsh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = virsh.spawn().map_err(describe)?;
    // If virsh has already exited, its stderr says why.
    child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output().map_err(describe)?;
    match output.status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Some(124) => Err(format!("no answer within {LIMIT_S} s")),
        _ => Err(String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_that_the_other_host_lacks_is_not_copied() {
        // Like a share, /proc is none of the local file systems.
        let share = possible_share(Path::new("/proc"));
        let why = disk_options(false, share.clone(), "copied").unwrap_err();
        assert!(why.starts_with("it is on proc ") && why.ends_with("check the mounts"), "{why}");
        assert_eq!(disk_options(true, share, "copied").unwrap(), ["--unsafe"]);
        assert_eq!(disk_options(false, None, "copied").unwrap(), ["--copy-storage-all"]);
    }

    #[test]
    fn only_for_rdma_does_the_test_guest_have_a_limit() {
        for (uri, has_limit) in [("rdma://b-ib", true), ("tcp://b-ib", false)] {
            let route =
                Route { libvirt_uri: String::new(), migrate_uri: uri.to_owned(), is_encrypted: false };
            assert_eq!(test_guest_xml("g", &route, None).contains("<hard_limit"), has_limit);
        }
    }
}
