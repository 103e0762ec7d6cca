//! `trimtabctl cluster`: membership and key rotation.

use crate::exit::{Failure, Kind};
use crate::output::Output;
use crate::table::{Align, Table};
use crate::text::{number, or_absent};
use clap::Subcommand;
use serde_json::json;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;
use trimtab_client::Client;
use trimtab_client::proxy::{CLUSTER_PORT, CUT_OFF, USE_NEXT_KEY};
use trimtab_client::records::states::{Admission, ClusterState};
use trimtab_client::records::{ClusterRecord, PeerRecord};

/// The subcommands of `trimtabctl cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Make this host a cluster of its own, which others can join
    Init {
        /// Where the others reach this host [default: its address towards the default route, or else that of its name]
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
        ClusterCommand::Check => return crate::check::run(client, output).await,
    };
    output.print(&json!({ "text": reply }), |_| reply.clone())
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
    const MAX_BYTES: u64 = 4 << 10;
    trimtab_cli::file::read_to_string(key, MAX_BYTES)
        .map_err(|error| usage(format!("{}: {error}", key.display())))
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

/// The address to advertise: the given one, or else the source address of the route to `to`, or else that of the host's name.
fn advertised_address(given: Option<&str>, to: Option<SocketAddr>) -> Result<SocketAddr, Failure> {
    if let Some(given) = given {
        return resolve(given);
    }
    // A documentation address (RFC 5737) selects the default route. Connecting a UDP socket sends nothing.
    let to = to.unwrap_or(SocketAddr::from(([192, 0, 2, 1], CLUSTER_PORT)));
    let any: IpAddr = if to.is_ipv4() { [0; 4].into() } else { [0; 16].into() };
    let local =
        UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(to).and_then(|()| socket.local_addr()));
    // The networks of many clusters have no default route.
    let named =
        || (sysinfo::System::host_name().ok()?, 0).to_socket_addrs().ok()?.find(|it| !it.ip().is_loopback());
    let local = local
        .or_else(|error| named().ok_or(error))
        .map_err(|error| usage(format!("where do others reach this host? Say --address ({error})")))?;
    Ok(SocketAddr::new(local.ip(), CLUSTER_PORT))
}

/// A one-line cluster status.
pub(crate) fn summary(cluster: &ClusterRecord, peers: &[PeerRecord]) -> String {
    let (members, outsiders): (Vec<_>, Vec<_>) = peers.iter().partition(|peer| peer.takes_part());
    let mut others = match (cluster.state(), members.len()) {
        (ClusterState::Ok, 0) if !outsiders.is_empty() => "no other host takes part".to_owned(),
        (ClusterState::Ok, 0) => "no other host is there".to_owned(),
        (ClusterState::Ok, 1) => "1 other host".to_owned(),
        (ClusterState::Ok, count) => format!("{count} other hosts"),
        (other, _) => other.to_string(),
    };
    if !outsiders.is_empty() {
        let names: Vec<_> = outsiders.iter().filter_map(|peer| peer.name.as_deref()).collect();
        others += &format!("; another version runs on {}", names.join(", "));
    }
    let reason = cluster.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    match cluster.admission() {
        Some(Admission::Open) => others,
        _ => format!("{others}; this host is {}{reason}", cluster.admission),
    }
}

async fn peers(client: &Client, output: &Output) -> Result<(), Failure> {
    let objects = client.objects().await?;
    output.print(&objects.peers, |output| {
        if objects.peers.is_empty() {
            return match objects.cluster.state() {
                ClusterState::Ok => "No other host is there.".to_owned(),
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
            or_absent(peer.version.as_deref().or(peer.other_protocol.map(|_| "other"))).into(),
        ]);
    }
    table
}
