//! `trimtabctl cluster`: membership, key rotation and the migration check.

use crate::exit::{Failure, Kind};
use crate::output::Output;
use crate::table::{Align, Table};
use crate::text::{number, or_absent};
use clap::Subcommand;
use serde_json::json;
use std::fmt;
use std::io::Write;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use trimtabd::dbus::proxy::{
    CLUSTER_PORT, CUT_OFF, Client, ClusterRecord, NO_CERTIFICATE, PeerRecord, USE_NEXT_KEY, expand_uri,
};

/// The subcommands of `trimtabctl cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Make this host a cluster of its own, which others can join
    Init {
        /// Where the others reach this host [default: its address towards the default route]
        #[arg(long, value_name = "ADDRESS")]
        address: Option<String>,
    },
    /// Let this host join a cluster
    Join {
        /// A host that is in it: name or IP address, with a port unless it is the usual one
        host: String,
        /// Copy of that host's key file, /var/lib/trimtab/cluster.key
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        /// Where the others reach this host [default: its address towards HOST]
        #[arg(long, value_name = "ADDRESS")]
        address: Option<String>,
    },
    /// Take this host out of its cluster, and forget the key
    Leave,
    /// List the other hosts that are alive
    Peers,
    /// Have a small guest that never runs go to each other host and back, and say what is missing; as root
    Check,
    /// Change the cluster's key, in three steps: this makes the next one; with --key the other hosts take it; with --use the first host
    /// begins to use it
    RotateKey {
        /// Copy of the first host's key file
        #[arg(long, value_name = "FILE", conflicts_with = "use_next")]
        key: Option<PathBuf>,
        /// Use the next key, which all other hosts have taken
        #[arg(long = "use")]
        use_next: bool,
        /// Even if other hosts have not taken it, and are cut off
        #[arg(long, requires = "use_next")]
        force: bool,
    },
}

/// Runs a cluster subcommand.
pub(crate) async fn run(client: &Client, output: &Output, command: &ClusterCommand) -> Result<(), Failure> {
    let cluster = client.cluster().await?;
    let reply = match command {
        ClusterCommand::Init { address } => {
            let address = advertised_address(address.as_deref(), None)?;
            client.write(cluster.init(&address.to_string())).await?
        }
        ClusterCommand::Join { host, key, address } => {
            let to = resolve(host)?;
            let address = advertised_address(address.as_deref(), Some(to))?;
            let keys = read(key)?;
            let joined = client.write(cluster.join(&to.to_string(), &address.to_string(), &keys)).await;
            joined.map_err(|error| match Failure::from(error) {
                // Errors that do not name the peer are local, and need no network hint.
                Failure { kind: Kind::Failed, message } if message.contains(&to.to_string()) => {
                    Failure::failed(format!("{message}; {}", diagnose_join(to)))
                }
                other => other,
            })?
        }
        ClusterCommand::Leave => client.write(cluster.leave()).await?,
        ClusterCommand::RotateKey { key, use_next, force } => {
            let keys = match key {
                _ if *force => CUT_OFF.to_owned(),
                _ if *use_next => USE_NEXT_KEY.to_owned(),
                Some(key) => read(key)?,
                None => String::new(),
            };
            client.write(cluster.rotate_key(&keys)).await?
        }
        ClusterCommand::Peers => return peers(client, output).await,
        ClusterCommand::Check => return check(client, output).await,
    };
    output.print(&json!({ "text": reply }), |_| reply.clone())
}

/// The D-Bus policy file that allows trimtabd to migrate guests.
const POLICY_FILE: &str = "/etc/dbus-1/system.d/trimtab-moves.conf";
/// Timeout of each virsh call.
const LIMIT_S: &str = "30";

/// The URIs by which guests reach a host.
struct Route {
    libvirt_uri: String,
    /// Empty if guests travel over the network of `libvirt_uri`.
    migrate_uri: String,
}

impl Route {
    fn to(host: &str, config: &toml::Table) -> Self {
        let uri = |key: &str| {
            let template = config.get("cluster").and_then(|cluster| cluster.get(key)?.as_str());
            expand_uri(template.unwrap_or_default(), host)
        };
        Self { libvirt_uri: uri("libvirt_uri"), migrate_uri: uri("migrate_uri") }
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let over = if self.migrate_uri.is_empty() { "" } else { " over " };
        write!(f, "{}{over}{}", self.libvirt_uri, self.migrate_uri)
    }
}

/// Migrates a test guest to every peer and back, with the URIs that trimtabd would use.
async fn check(client: &Client, output: &Output) -> Result<(), Failure> {
    let text = client.read(client.manager().policy_show()).await?;
    let config: toml::Table =
        text.parse().map_err(|error| Failure::failed(format!("the daemon sent no TOML: {error}")))?;
    let own = Route::to(&sysinfo::System::host_name().unwrap_or_default(), &config);
    let mut found = Vec::new();
    if !Path::new(POLICY_FILE).exists() {
        let why =
            format!("trimtabd may not move guests: cp /usr/share/trimtab/trimtab-moves.conf {POLICY_FILE}");
        found.push(("this host".to_owned(), Err(why)));
    }
    for peer in client.objects().await?.peers {
        let Some(name) = peer.name else { continue };
        let route = Route::to(&name, &config);
        found.push((name, round_trip(&route, &own)));
    }
    if found.is_empty() {
        return Err(Failure::failed("no other host is there to try it with".to_owned()));
    }
    let missing: Vec<_> = found
        .iter()
        .filter_map(|(host, it)| Some(json!({ "host": host, "why": it.as_ref().err()? })))
        .collect();
    let open = found.iter().filter_map(|(host, it)| Some((host, it.as_ref().ok()?.as_ref()?)));
    let open: Vec<_> = open.map(|(host, why)| json!({ "host": host, "why": why })).collect();
    output.print(&json!({ "hosts": found.len(), "missing": missing, "unencrypted": open }), |_| {
        let works = "guests can move there and back; disks were not tried";
        let line = |(host, it): &(String, Result<Unencrypted, String>)| match it {
            Ok(None) => format!("{host}: {works}"),
            Ok(Some(why)) => format!("{host}: {works}; their memory is not encrypted on the way: {why}"),
            Err(why) => format!("{host}: {why}"),
        };
        found.iter().map(line).collect::<Vec<_>>().join("\n")
    })?;
    if missing.is_empty() {
        Ok(())
    } else {
        Err(Failure::failed(format!("{} of {} failed", missing.len(), found.len())))
    }
}

/// The XML of a diskless test guest, which is only ever started paused.
fn test_guest_xml(name: &str) -> String {
    format!(
        "<domain type='qemu'><name>{name}</name><memory unit='MiB'>16</memory><os><type>hvm</type></os>\
         <metadata><trimtab:guest xmlns:trimtab='urn:trimtab:guest:1'><trimtab:off/></trimtab:guest></metadata>\
         <devices><controller type='usb' model='none'/><memballoon model='none'/></devices></domain>"
    )
}

/// Why the migration stream is not encrypted; `None` if it is.
type Unencrypted = Option<String>;

fn round_trip(there: &Route, back: &Route) -> Result<Unencrypted, String> {
    let name = format!("trimtab-check-{}", std::process::id());
    virsh(None, &["create", "/dev/stdin", "--paused"], &test_guest_xml(&name))
        .map_err(|error| format!("no guest to try it with: {error}"))?;
    let went = migrate(None, &name, there);
    let came = went.as_ref().map_or(Ok(None), |_| migrate(Some(&there.libvirt_uri), &name, back));
    // Clean up on whichever host has the guest now.
    drop(virsh(Some(there.libvirt_uri.as_str()).filter(|_| came.is_err()), &["destroy", &name], ""));
    let went = went.map_err(|error| format!("from here to {there}: {error}"))?;
    let came = came.map_err(|error| format!("from there to {back}: {error}"))?;
    Ok(went.or(came))
}

/// Migrates as trimtabd does: with TLS, falling back to plain text if certificates are missing.
fn migrate(from: Option<&str>, guest: &str, to: &Route) -> Result<Unencrypted, String> {
    let mut command = vec!["migrate", "--live", "--p2p", guest, &to.libvirt_uri];
    if !to.migrate_uri.is_empty() {
        command.extend(["--migrateuri", &to.migrate_uri]);
    }
    command.push("--tls");
    match virsh(from, &command, "") {
        Err(why) if why.contains(NO_CERTIFICATE) => {
            virsh(from, &command[..command.len() - 1], "").map(|()| Some(why))
        }
        done => done.map(|()| None),
    }
}

/// Runs virsh against the given URI, or the local libvirt.
fn virsh(uri: Option<&str>, command: &[&str], input: &str) -> Result<(), String> {
    let mut virsh = Command::new("timeout");
    virsh.args([LIMIT_S, "virsh", "-q", "-c", uri.unwrap_or("qemu:///system")]).args(command);
    let describe = |error: std::io::Error| format!("virsh: {error}");
    virsh.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = virsh.spawn().map_err(describe)?;
    // If virsh has already exited, its stderr says why.
    child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output().map_err(describe)?;
    match output.status.code() {
        Some(0) => Ok(()),
        Some(124) => Err(format!("no answer within {LIMIT_S} s")),
        _ => Err(String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ")),
    }
}

/// Probes a member's ports after a failed join, and suggests the likely cause.
fn diagnose_join(host: SocketAddr) -> String {
    let reaches =
        |port| TcpStream::connect_timeout(&SocketAddr::new(host.ip(), port), Duration::from_secs(3));
    for port in [host.port(), host.port() + 1] {
        match reaches(port) {
            Ok(_) => continue,
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                return format!("nothing listens at its port {port}: is it in a cluster?");
            }
            Err(error) => {
                return format!("its port {port} cannot be reached ({error}): is there a firewall?");
            }
        }
    }
    "it can be reached: is this its key, and can it reach this host?".to_owned()
}

fn read(key: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(key).map_err(|error| usage(format!("{}: {error}", key.display())))
}

fn usage(message: String) -> Failure {
    Failure { kind: Kind::Usage, message }
}

/// Resolves a host name or IP address with an optional port.
fn resolve(host: &str) -> Result<SocketAddr, Failure> {
    let has_port = host.parse::<IpAddr>().is_err() && host.contains(':');
    let mut found = if has_port { host.to_socket_addrs() } else { (host, CLUSTER_PORT).to_socket_addrs() }
        .map_err(|error| usage(format!("'{host}' is not a valid address: {error}")))?;
    found.next().ok_or_else(|| usage(format!("'{host}' has no address")))
}

/// The address to advertise: the given one, or else the source address of the route to `to`.
fn advertised_address(given: Option<&str>, to: Option<SocketAddr>) -> Result<SocketAddr, Failure> {
    if let Some(given) = given {
        return resolve(given);
    }
    // A documentation address (RFC 5737) selects the default route. Connecting a UDP socket sends nothing.
    let to = to.unwrap_or(SocketAddr::from(([192, 0, 2, 1], CLUSTER_PORT)));
    let any: IpAddr = if to.is_ipv4() { [0; 4].into() } else { [0; 16].into() };
    let local =
        UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(to).and_then(|()| socket.local_addr()));
    let local =
        local.map_err(|error| usage(format!("where do others reach this host? Say --address ({error})")))?;
    Ok(SocketAddr::new(local.ip(), CLUSTER_PORT))
}

/// A one-line cluster status.
pub(crate) fn summary(cluster: &ClusterRecord, peers: usize) -> String {
    let others = match (cluster.state.as_str(), peers) {
        ("ok", 0) => "no other host is there".to_owned(),
        ("ok", 1) => "1 other host".to_owned(),
        ("ok", _) => format!("{peers} other hosts"),
        (other, _) => other.to_owned(),
    };
    let reason = cluster.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    match cluster.admission.as_str() {
        "open" => others,
        closed => format!("{others}; this host is {closed}{reason}"),
    }
}

async fn peers(client: &Client, output: &Output) -> Result<(), Failure> {
    let objects = client.objects().await?;
    output.print(&objects.peers, |output| {
        if objects.peers.is_empty() {
            return match objects.cluster.state.as_str() {
                "ok" => "No other host is there.".to_owned(),
                state => format!("No other host: {state}."),
            };
        }
        let reason = |it: &PeerRecord| Some(format!("{}: {}\n", it.name.as_ref()?, it.reason.as_ref()?));
        table(&objects.peers).render(output) + &objects.peers.iter().filter_map(reason).collect::<String>()
    })
}

fn table(peers: &[PeerRecord]) -> Table {
    use Align::{Left, Right};
    let mut table = Table::new(&[
        ("HOST", Left),
        ("ADDRESS", Left),
        ("ADMISSION", Left),
        ("CPUS", Right),
        ("WANTED", Right),
        ("WAITING", Right),
        ("FREE GiB", Right),
        ("OF", Right),
        ("VERSION", Left),
    ]);
    let gib = |mib: Option<u64>| number(mib.map(|mib| mib as f64 / 1024.0), 1);
    for peer in peers {
        table.row(vec![
            or_absent(peer.name.as_deref()).into(),
            peer.address.as_str().into(),
            or_absent(peer.admission.as_deref()).into(),
            number(peer.cpus, 1).into(),
            number(peer.cpus_wanted, 2).into(),
            number(peer.cpus_waiting, 2).into(),
            gib(peer.memory_free_mib).into(),
            gib(peer.memory_mib).into(),
            or_absent(peer.version.as_deref()).into(),
        ]);
    }
    table
}
