//! The process that serves a cluster's data sets, with its user's rights, until the cluster is gone.

use super::spec::check_unchanged;
use crate::client::Client;
use crate::output::Failure;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use trimtab_client::bus::Bus;
use trimtab_vc::data::{self, DataSet, Offer, nbdkit};
use trimtab_vc::error::Context as _;
use trimtab_vc::record::{Record, Stage};

/// How often the files and the servers are looked at, and how often the cluster.
const LOOK: Duration = Duration::from_secs(1);
const ASK: Duration = Duration::from_secs(5);
/// How many times in a row an absent trimtab-vcd is asked.
const MAX_FAILURES: u32 = 720;

/// Starts the process, and waits until it serves.
pub(crate) async fn spawn(bus: &Bus, name: &str) -> Result<(), Failure> {
    let mut command = Command::from(crate::detach::command(bus));
    command
        .args(["serve", "--foreground", name])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot serve the data sets")?;
    if let Some(out) = &mut child.stdout
        && out.read_u8().await.is_ok()
    {
        return Ok(());
    }
    let said = child.wait_with_output().await.context("cannot serve the data sets")?.stderr;
    Err(String::from_utf8_lossy(&said).trim().trim_start_matches("trimtab-vc: ").to_owned().into())
}

/// A private directory with the cluster's key for TLS.
async fn key_dir(client: &Client, name: &str) -> Result<TempDir, Failure> {
    let psk = data::psk(&client.key(name).await?.0);
    let dir = tempfile::Builder::new()
        .prefix("trimtab-vc")
        .permissions(std::fs::Permissions::from_mode(0o700))
        .tempdir();
    Ok(dir
        .and_then(|dir| std::fs::write(dir.path().join(data::PSK), psk).map(|()| dir))
        .context("cannot store a key")?)
}

/// Whether the cluster's data sets are being served.
pub(super) async fn answers(client: &Client, record: &Record) -> Result<bool, Failure> {
    let (dir, Some(first)) = (key_dir(client, &record.name).await?, record.data.servers.addresses.first())
    else {
        return Ok(false);
    };
    Ok(timeout(2 * ASK, nbdkit::probe(*first, dir.path())).await.is_ok_and(|size| matches!(size, Ok(Ok(_)))))
}

/// Serves one set on the first free port.
async fn start(set: &DataSet, offer: &Offer, dir: &Path) -> Result<(SocketAddr, Child), Failure> {
    let origin = set.origin.as_ref().ok_or_else(|| format!("the file of {} is not on record", set.name))?;
    std::fs::File::open(&origin.file).context(origin.file.display())?;
    let [first, last] = offer.ports;
    for address in (first..=last).map(|port| SocketAddr::new(offer.address, port)) {
        let Some(server) = nbdkit::serve(origin, address, dir).await? else { continue };
        // The filter gzip unpacks everything for its first client, which no host would wait for.
        if nbdkit::probe(address, dir).await? != Ok(set.bytes) {
            return Err(format!(
                "{}: nbdkit does not get {} bytes from it",
                origin.file.display(),
                set.bytes
            )
            .into());
        }
        return Ok((address, server));
    }
    Err(format!("nbdkit can listen on none of the ports {first} to {last} of {} (data.ports)", offer.address)
        .into())
}

/// `trimtab-vc serve --foreground`.
pub(crate) async fn run(bus: &Bus, name: &str) -> Result<u8, Failure> {
    loop {
        let client = Client::connect(bus).await?;
        let record = client.status(name).await?;
        // Its user has chosen the paths, so root must not open them for her.
        if record.owner != rustix::process::geteuid().as_raw() || record.data.sets.is_empty() {
            return Err(format!("{name} has no data sets of yours").into());
        }
        check_unchanged(&record.data.sets)?;
        let (offer, dir) = (client.data_offer().await?, key_dir(&client, name).await?);
        let (mut addresses, mut servers) = (Vec::new(), Vec::new());
        for set in &record.data.sets {
            let (address, server) = start(set, &offer, dir.path()).await?;
            addresses.push(address);
            servers.push(server);
        }
        client.serve_data(name, &addresses.iter().map(SocketAddr::port).collect::<Vec<_>>()).await?;
        // Nobody may be reading any more.
        drop(writeln!(std::io::stdout(), "The data sets of {name} are being served."));
        let until_broken = async {
            // Old files in /tmp may be cleaned away.
            while servers.iter_mut().all(|it| matches!(it.try_wait(), Ok(None)))
                && dir.path().join(data::PSK).exists()
            {
                sleep(LOOK).await;
                check_unchanged(&record.data.sets)?;
            }
            Ok::<_, Failure>(())
        };
        tokio::select! {
            broken = until_broken => broken?,
            () = until_needless(bus, &record, &addresses) => return Ok(0),
        }
    }
}

/// Waits until the cluster is gone, or reads from another process.
async fn until_needless(bus: &Bus, record: &Record, addresses: &[SocketAddr]) {
    let mut failures = 0;
    while failures < MAX_FAILURES {
        sleep(ASK).await;
        match async { Client::connect(bus).await?.status(&record.name).await }.await {
            Ok(now) if now.started != record.started || now.stage == Stage::Gone => return,
            Ok(now) if now.data.servers.addresses != addresses => return,
            Ok(_) => failures = 0,
            // A service that was stopped learns of a cluster with checkpoints again only a moment after its start.
            Err(why) => failures += if why.is_final { MAX_FAILURES / 12 } else { 1 },
        }
    }
}
