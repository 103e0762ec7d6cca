//! The connection to trimtab-link, which does this daemon's networking.
//!
//! ```text
//! connecting ──> talking ──(it ends, or cannot listen)──> waiting (1 s, doubled up to 30 s) ─> connecting
//! ```
//! Sending never blocks; frames are dropped when the queue is full.

pub use trimtab_cluster::link::LinkEvent;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use trimtab_cluster::link::{LinkCommand, Report, length, pack, unpack};

/// Initial and maximum delay between connection attempts.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// Capacity of the queue in each direction.
const QUEUE_LEN: usize = 256;

/// A self-reconnecting connection. Dropping it makes trimtab-link exit.
#[derive(Debug)]
pub struct Link {
    commands: mpsc::Sender<LinkCommand>,
    events: mpsc::Receiver<LinkEvent>,
}

impl Link {
    /// Connects to trimtab-link at `socket` and tells it to listen on `address`.
    pub fn open(socket: PathBuf, address: SocketAddr) -> Self {
        let (commands, command_queue) = mpsc::channel(QUEUE_LEN);
        let (event_sender, events) = mpsc::channel(QUEUE_LEN);
        tokio::spawn(run(socket, address, command_queue, event_sender));
        Self { commands, events }
    }

    /// Queues a command, or drops it if the queue is full.
    pub fn send(&self, command: LinkCommand) {
        let _ = self.commands.try_send(command);
    }

    /// Waits for the next event.
    pub async fn next(&mut self) -> LinkEvent {
        match self.events.recv().await {
            Some(event) => event,
            // The task ends only when this is dropped.
            None => std::future::pending().await,
        }
    }
}

async fn run(
    socket: PathBuf,
    address: SocketAddr,
    mut commands: mpsc::Receiver<LinkCommand>,
    events: mpsc::Sender<LinkEvent>,
) {
    let mut backoff = BACKOFF.0;
    loop {
        let why = match run_connection(&socket, address, &mut commands, &events).await {
            Ok(()) => return,
            Err(Ended { why, has_listened }) => {
                if has_listened {
                    backoff = BACKOFF.0;
                }
                why
            }
        };
        if events.send(LinkEvent::Disconnected(why)).await.is_err() {
            return;
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF.1);
        // Commands queued during the outage are stale.
        while commands.try_recv().is_ok() {}
    }
}

/// Why a connection ended.
struct Ended {
    why: String,
    has_listened: bool,
}

/// Runs one connection. Returns `Ok` only when the `Link` has been dropped.
async fn run_connection(
    socket: &Path,
    address: SocketAddr,
    commands: &mut mpsc::Receiver<LinkCommand>,
    events: &mpsc::Sender<LinkEvent>,
) -> Result<(), Ended> {
    let stream = UnixStream::connect(socket).await.map_err(|error| Ended {
        why: format!("{}: {error}; is trimtab-link.socket started?", socket.display()),
        has_listened: false,
    })?;
    let (reader, mut writer) = stream.into_split();
    let mut has_listened = false;
    let listen = pack(&LinkCommand::Listen(address));
    let ended = tokio::select! {
        done = async {
            writer.write_all(&listen).await?;
            write(&mut writer, commands).await
        } => done.map_err(|error| error.to_string()),
        why = read(reader, events, &mut has_listened) => Err(why),
    };
    ended.map_err(|why| Ended { why: format!("trimtab-link: {why}"), has_listened })
}

async fn write(
    writer: &mut OwnedWriteHalf,
    commands: &mut mpsc::Receiver<LinkCommand>,
) -> std::io::Result<()> {
    while let Some(command) = commands.recv().await {
        writer.write_all(&pack(&command)).await?;
    }
    Ok(())
}

/// Forwards reports until the connection ends, and returns the reason.
async fn read(
    mut reader: OwnedReadHalf,
    events: &mpsc::Sender<LinkEvent>,
    has_listened: &mut bool,
) -> String {
    loop {
        let mut prefix = [0; 4];
        if reader.read_exact(&mut prefix).await.is_err() {
            return "has ended".to_owned();
        }
        let Some(length) = length(prefix) else { return "is of another version".to_owned() };
        let mut body = vec![0; length];
        if reader.read_exact(&mut body).await.is_err() {
            return "has ended".to_owned();
        }
        match unpack(&body) {
            Some(Report::Failed(why)) => return why,
            Some(report) => {
                *has_listened |= report == Report::Listening;
                // The receiver is only gone at shutdown.
                let _ = events.send(LinkEvent::Report(report)).await;
            }
            None => return "is of another version".to_owned(),
        }
    }
}
