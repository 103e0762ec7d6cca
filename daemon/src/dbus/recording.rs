//! Hands a recording to its client through a socket of their own, so that none of it passes the bus.

use crate::handle::Chunk;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

/// A client that takes this long for one chunk is dropped, which frees what waits for it.
const STALL: Duration = Duration::from_secs(60);

/// Returns the client's end of the socket, and copies the chunks to it until either side ends.
pub(super) fn stream(mut chunks: mpsc::UnboundedReceiver<Chunk>) -> io::Result<OwnedFd> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    let mut socket = UnixStream::from_std(ours)?;
    tokio::spawn(async move {
        loop {
            let chunk = tokio::select! {
                chunk = chunks.recv() => chunk,
                // The client sends nothing, so it has closed its end.
                _ = socket.read_u8() => None,
            };
            let Some(chunk) = chunk else { return };
            if !matches!(tokio::time::timeout(STALL, socket.write_all(&chunk.bytes)).await, Ok(Ok(()))) {
                return;
            }
        }
    });
    Ok(theirs.into())
}
