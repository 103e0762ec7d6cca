//! What the service needs of its operating system: the wall clock, tasks, randomness, accounts, keys and consoles.

use super::credentials;
use crate::config;
use crate::error::{Context as _, Result};
use crate::order::{Slurm, User, now_s};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, unfold};
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::net::{TcpSocket, UnixListener};
use tokio::task::JoinHandle;
use trimtab_client::host::{Cpu, host_cpu, random};
use zbus::Connection;
use zbus::fdo::DBusProxy;

/// Enough for TCP to ask twice.
const PROBE_TIMEOUT: Duration = Duration::from_millis(2500);

/// What one qemu writes to its console. It ends when that qemu exits.
pub type ConsoleOutput = Box<dyn AsyncRead + Send + Unpin>;

/// An operating system.
#[async_trait]
pub trait System: Send + Sync {
    /// The wall clock.
    fn unix_s(&self) -> u64;
    /// Starts a task that ends with the process at the latest.
    fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()>;
    /// Does work that may block on a thread of its own.
    async fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        drop(tokio::task::spawn_blocking(work).await);
    }
    /// A number that nobody can guess.
    fn random(&self) -> Result<u32>;
    /// The host's CPU.
    fn cpu(&self) -> Cpu;
    /// The address from which this host would talk to another one; `None` if it has no route.
    fn address_towards(&self, other: Ipv4Addr) -> Option<Ipv4Addr>;
    /// Whether a node at this address accepts a connection to its ssh port.
    async fn answers(&self, node: Ipv4Addr) -> bool;
    /// The account and groups of a user of this host.
    fn user(&self, uid: u32) -> Result<User>;
    /// What slurmd needs to join the site's Slurm.
    fn slurm(&self, config: &config::Slurm) -> Result<Slurm>;
    /// A new ssh key pair: (private, public).
    async fn generate_key(&self) -> Result<(String, String)>;
    /// Whether a user's program is still connected to the bus under this name.
    async fn is_connected(&self, caller: &str) -> bool;
    /// Opens a socket for consoles, and yields each connection. Dropping the stream closes the socket.
    fn listen(&self, path: &Path) -> io::Result<BoxStream<'static, ConsoleOutput>>;
}

/// The system that this process runs on.
pub(super) struct Linux {
    pub bus: Connection,
}

#[async_trait]
impl System for Linux {
    fn unix_s(&self) -> u64 {
        now_s()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        tokio::spawn(task)
    }

    fn random(&self) -> Result<u32> {
        random().map(u32::from_be_bytes).context("cannot read random numbers")
    }

    fn cpu(&self) -> Cpu {
        host_cpu()
    }

    fn address_towards(&self, other: Ipv4Addr) -> Option<Ipv4Addr> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
        // This only looks up the route, and sends nothing.
        socket.connect((other, 22)).ok()?;
        if let IpAddr::V4(own) = socket.local_addr().ok()?.ip() { Some(own) } else { None }
    }

    async fn answers(&self, node: Ipv4Addr) -> bool {
        // For want of a descriptor, an old node must not be taken for dead.
        let Ok(socket) = TcpSocket::new_v4() else { return true };
        matches!(tokio::time::timeout(PROBE_TIMEOUT, socket.connect((node, 22).into())).await, Ok(Ok(_)))
    }

    fn user(&self, uid: u32) -> Result<User> {
        credentials::user(uid)
    }

    fn slurm(&self, config: &config::Slurm) -> Result<Slurm> {
        credentials::slurm(config)
    }

    async fn generate_key(&self) -> Result<(String, String)> {
        tokio::task::spawn_blocking(generate_key).await.context("a thread has failed")?
    }

    async fn is_connected(&self, caller: &str) -> bool {
        let there = async {
            let bus = DBusProxy::new(&self.bus).await?;
            bus.name_has_owner(caller.try_into()?).await.map_err(zbus::Error::from)
        };
        // Bus errors can be ignored: the service exits when it loses the bus.
        there.await.unwrap_or(true)
    }

    fn listen(&self, path: &Path) -> io::Result<BoxStream<'static, ConsoleOutput>> {
        let accept = |socket: UnixListener| async move {
            let (stream, _) = socket.accept().await.ok()?;
            Some((Box::new(stream) as ConsoleOutput, socket))
        };
        Ok(Box::pin(unfold(UnixListener::bind(path)?, accept)))
    }
}

fn generate_key() -> Result<(String, String)> {
    let failed = "cannot generate an ssh key";
    let dir = tempfile::tempdir().context(failed)?;
    let file = dir.path().join("key");
    let mut make = Command::new("ssh-keygen");
    make.args(["-q", "-t", "ed25519", "-N", "", "-C", "", "-f"]).arg(&file);
    let made = make.output().context(failed)?;
    if !made.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&made.stderr).trim())).context(failed);
    }
    let read = |file| std::fs::read_to_string(file).context(failed);
    Ok((read(file.clone())?, read(file.with_extension("pub"))?))
}
