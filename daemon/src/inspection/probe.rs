//! Both ends of trimtab-probe.socket. `trimtabd --probe` answers the questions that the daemon's sandbox cannot: which addresses
//! a storage server's name has, which Ceph cluster is at an address, and whether qemu's user may write to a file.
//!
//! Must not: open the file, or send a server anything that the daemon has chosen.

use super::files::{PATIENCE, patiently};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read as _};
use std::net::{IpAddr, Shutdown, ToSocketAddrs as _};
use std::os::unix::net::UnixStream;

/// trimtabd.service sets this variable to the socket's path.
const SOCKET: &str = "TRIMTAB_PROBE";
/// The longest question or answer.
const MAX_BYTES: u64 = 32 << 10;

#[derive(Serialize, Deserialize)]
enum Question {
    Addresses(String),
    Fsid(Vec<IpAddr>),
    MayWrite(String),
}

impl Question {
    fn answer(&self) -> Value {
        match self {
            Self::Addresses(name) => {
                let all = (name.as_str(), 0).to_socket_addrs().into_iter().flatten();
                json!(all.map(|it| it.ip().to_canonical()).collect::<BTreeSet<_>>())
            }
            Self::Fsid(monitors) => json!(super::ceph::fsid(monitors.iter().copied())),
            // Every mount is read-only in the sandbox. Linux says so only once the server has given its permission
            // (`do_faccessat` in fs/open.c).
            Self::MayWrite(path) => {
                json!(matches!(
                    rustix::fs::access(path, rustix::fs::Access::WRITE_OK),
                    Ok(()) | Err(Errno::ROFS)
                ))
            }
        }
    }

    fn send(&self) -> io::Result<Value> {
        let stream = match (std::env::var_os(SOCKET), self) {
            (Some(socket), _) => UnixStream::connect(socket)?,
            // A daemon that was started by hand has no sandbox, and cannot ask in the name of qemu's user.
            (None, Self::Addresses(_) | Self::Fsid(_)) => return Ok(self.answer()),
            (None, Self::MayWrite(_)) => return Ok(true.into()),
        };
        serde_json::to_writer(&stream, self)?;
        stream.shutdown(Shutdown::Write)?;
        Ok(serde_json::from_reader(stream.take(MAX_BYTES))?)
    }

    async fn ask<T: DeserializeOwned>(self, about: &str) -> Result<T, String> {
        let answer = patiently(PATIENCE, about, move |_| self.send()).await;
        let answer = answer.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        answer
            .and_then(|answer| Ok(serde_json::from_value(answer)?))
            .map_err(|error| format!("trimtab-probe.socket has no answer about {about}: {error}"))
    }
}

/// The addresses that a name has on this host; none if it cannot be resolved.
pub(super) async fn addresses(name: &str) -> Result<BTreeSet<IpAddr>, String> {
    Question::Addresses(name.to_owned()).ask(name).await
}

/// The id of the Ceph cluster whose monitors have these addresses, if one of them tells it.
pub(super) async fn fsid(monitors: Vec<IpAddr>) -> Result<Option<String>, String> {
    let about = format!("the Ceph monitors {monitors:?}");
    Question::Fsid(monitors).ask(&about).await
}

/// Whether qemu's usual user has the permission to write to a file.
pub(super) async fn may_write(path: &str) -> Result<bool, String> {
    Question::MayWrite(path.to_owned()).ask(path).await
}

/// Answers the question on standard input.
///
/// # Errors
/// It is none, or the daemon has gone.
pub fn serve() -> serde_json::Result<()> {
    let question: Question = serde_json::from_reader(io::stdin().take(MAX_BYTES))?;
    serde_json::to_writer(io::stdout(), &question.answer())
}
