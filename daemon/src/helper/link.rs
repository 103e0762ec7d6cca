//! The daemon's end of trimtab-helper.socket. A helper that hangs costs one time-out, and one that has ended none.

use super::wire::{self, Answer, Reply, Request};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Link {
    socket: Option<OwnedFd>,
    /// The answer to an earlier request has yet to come. Closing the connection instead would end its reservations.
    is_overdue: bool,
    /// Whether a reservation has been asked for on this connection.
    has_reserved: bool,
    failure: Option<String>,
}

impl Link {
    /// Why the last request had no answer.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.clone()
    }

    pub(super) fn ask(&mut self, path: &Path, patience: Duration, request: &Request) -> io::Result<Reply> {
        let was_connected = self.socket.is_some();
        let mut reply = self.exchange(path, patience, request);
        if was_connected && reply.as_ref().is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
            reply = self.exchange(path, patience, request);
        }
        self.failure = reply.as_ref().err().map(|error| match error.kind() {
            ErrorKind::WouldBlock => "trimtab-helper.service does not answer".to_owned(),
            _ => format!("{}: {error}", path.display()),
        });
        match reply {
            Ok((Answer::Failed(Some(errno), _), _)) => Err(io::Error::from_raw_os_error(errno)),
            Ok((Answer::Failed(None, why), _)) => Err(io::Error::other(why)),
            Ok(reply) => Ok(reply),
            Err(_) => Err(io::Error::new(ErrorKind::NotConnected, self.failure().unwrap_or_default())),
        }
    }

    fn exchange(&mut self, path: &Path, patience: Duration, request: &Request) -> io::Result<Reply> {
        let socket = match self.socket.take() {
            Some(socket) => socket,
            None => {
                let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
                let socket = socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
                connect(&socket, &SocketAddrUnix::new(path)?)?;
                (self.is_overdue, self.has_reserved) = (false, false);
                socket
            }
        };
        let mut is_sent = false;
        let mut exchange = || -> io::Result<Reply> {
            if self.is_overdue {
                wire::receive::<Answer>(&socket)?;
            }
            wire::send(&socket, request, &[])?;
            is_sent = true;
            let patience = Timespec::try_from(patience).map_err(io::Error::other)?;
            rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&patience)))?;
            wire::receive(&socket)
        };
        let reply = exchange();
        self.is_overdue = reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        // The caller takes a reservation for gone if a request about it has no answer, so none must last.
        self.has_reserved |= is_sent && matches!(request, Request::Reserve { .. });
        let is_in_doubt = self.has_reserved
            && matches!(
                request,
                Request::Reserve { .. } | Request::Reservation { .. } | Request::Release { .. }
            );
        if reply.is_ok() || (self.is_overdue && !is_in_doubt) {
            self.socket = Some(socket);
        }
        reply
    }
}
