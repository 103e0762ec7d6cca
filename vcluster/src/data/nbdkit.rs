//! The command lines of nbdkit and nbdinfo, as of nbdkit 1.32 and libnbd 1.14. The first filter on one is the farthest from the plugin.

use super::{IDENTITY, Origin, PSK};
use crate::error::{Context as _, Result};
use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

const MISSING: &str = "data sets need the packages nbdkit and libnbd-bin";
/// Where caches are, as files without a name.
pub(crate) const CACHE_DIR: &str = "/var/tmp";

/// Whether this host has both programs.
pub(crate) fn is_installed() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    ["nbdkit", "nbdinfo"].iter().all(|name| std::env::split_paths(&path).any(|dir| dir.join(name).exists()))
}

fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

fn add_origin(command: &mut Command, origin: &Origin) {
    command.arg("--readonly").args(origin.filters.iter().rev().map(|it| format!("--filter={it}")));
    command.arg("file").arg(format!("file={}", origin.file.display())).args(&origin.parameters);
}

/// The number that a command prints, or its first complaint.
async fn size(command: &mut Command) -> Result<Result<u64, String>> {
    let output = command.output().await.context(MISSING)?;
    let complaint =
        |_| String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("nbdinfo has failed").to_owned();
    Ok(String::from_utf8_lossy(&output.stdout).trim().parse().map_err(complaint))
}

/// The size of a file after its filters.
///
/// # Errors
/// nbdkit refuses the file or an option.
pub async fn measure(origin: &Origin) -> Result<u64> {
    if let Some(at) = origin.filters.iter().position(|it| it == "gzip") {
        // That filter ends after the first member of a file, without an error.
        let alone = Origin { filters: vec!["gzip".to_owned()], parameters: Vec::new(), ..origin.clone() };
        let refuse = |why| Err(io::Error::other(why)).context(origin.file.display());
        if at > 0 {
            return refuse("gzip must be its first filter");
        }
        let whole = size(command("sh").args(["-c", "gzip -dc < \"$0\" | wc -c"]).arg(&origin.file)).await?;
        let bytes = filtered_size(&alone).await?;
        if whole != Ok(bytes) {
            return refuse(
                "it has several members, as from bgzip or cat, and nbdkit would unpack only one; use xz, or no filter",
            );
        } else if alone == *origin {
            return Ok(bytes);
        }
    }
    filtered_size(origin).await
}

async fn filtered_size(origin: &Origin) -> Result<u64> {
    let mut nbdkit = command("nbdkit");
    add_origin(nbdkit.args(["--unix", "-", "--run", "nbdinfo --size \"$uri\""]), origin);
    size(&mut nbdkit).await?.map_err(io::Error::other).context(origin.file.display())
}

/// The size of what a server offers, or why it does not answer. `dir` has the key.
///
/// # Errors
/// nbdinfo is missing.
pub async fn probe(server: SocketAddr, dir: &Path) -> Result<Result<u64, String>> {
    let uri = format!("nbds://{IDENTITY}@{server}/?tls-psk-file={PSK}");
    size(command("nbdinfo").current_dir(dir).args(["--size", &uri])).await
}

/// Starts an nbdkit that ends with this process, and waits until it listens; `None` if it gives up.
async fn start(mut nbdkit: Command, dir: &Path) -> Result<Option<Child>> {
    let sign = dir.join("nbdkit.pid");
    drop(fs::remove_file(&sign));
    nbdkit.args(["--exit-with-parent", "--pidfile"]).arg(&sign).stdout(Stdio::null());
    let mut child = nbdkit.env_remove("POSIXLY_CORRECT").spawn().context(MISSING)?;
    while child.try_wait().context("nbdkit")?.is_none() {
        if sign.exists() {
            return Ok(Some(child));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(None)
}

/// Serves a file to those who have the key in `dir`; `None` if the port is taken.
///
/// # Errors
/// nbdkit is missing.
pub async fn serve(origin: &Origin, address: SocketAddr, dir: &Path) -> Result<Option<Child>> {
    let mut nbdkit = command("nbdkit");
    nbdkit.args([format!("--ipaddr={}", address.ip()), format!("--port={}", address.port())]);
    nbdkit.args(["--tls=require", "--tls-psk"]).arg(dir.join(PSK)).stderr(Stdio::null());
    add_origin(&mut nbdkit, origin);
    start(nbdkit, dir).await
}

/// Caches a server's data for these users, at a socket in `dir`, which has the key.
pub(crate) async fn cache(
    server: SocketAddr,
    (dir, index): (&Path, usize),
    uids: &[u32],
    mib: u64,
) -> Result<Child> {
    let (mut nbdkit, socket) = (command("nbdkit"), super::socket(dir, index));
    drop(fs::remove_file(&socket));
    nbdkit.env("TMPDIR", CACHE_DIR).args(["--readonly", "--threads=4", "--unix"]).arg(&socket);
    nbdkit
        .args(["ip", "blocksize", "cache", "truncate", "retry"].map(|it| format!("--filter={it}")))
        .arg("nbd");
    nbdkit.args([format!("hostname={}", server.ip()), format!("port={}", server.port())]);
    nbdkit.args([
        "tls=require",
        &format!("tls-username={IDENTITY}"),
        &format!("tls-psk={}", dir.join(PSK).display()),
    ]);
    nbdkit.args(uids.iter().map(|uid| format!("allow=uid:{uid}"))).arg("deny=all");
    // The cache frees at most two blocks for each read, so larger reads would make it outgrow its limit.
    nbdkit.arg("maxdata=128K");
    // The cache cuts a disk down to whole blocks of 64 KiB.
    nbdkit.args(["cache-on-read=true", &format!("cache-max-size={mib}M"), "round-up=65536"]);
    // Only to connect again. A read must fail soon, since qemu can neither stop nor move a node that waits for one.
    nbdkit.args(["retries=1", "retry-delay=1"]);
    let child = start(nbdkit, dir)
        .await?
        .ok_or_else(|| io::Error::other("see the system log"))
        .context("nbdkit has ended")?;
    // The filter decides who may connect: libvirt would not give the socket to qemu's user.
    fs::set_permissions(&socket, Permissions::from_mode(0o666)).context(socket.display())?;
    Ok(child)
}
