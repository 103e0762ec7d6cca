//! A bus's Unix socket, read so that a message which is too large never is in memory.
//!
//! The layout of a message is in the D-Bus specification, "Message Format".

use crate::bus::Bus;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use std::io::{self, IoSlice, IoSliceMut, Read as _};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use zbus::address::transport::{Transport, UnixSocket};
use zbus::connection::socket::{ReadHalf, WriteHalf};
use zbus::export::async_trait::async_trait;
use zbus::message::Type;
use zbus::{Address, Message};

/// The part of a header that is always there. It ends with the length of the rest.
const FIXED_BYTES: usize = 16;
const BODY_LENGTH_AT: usize = 4;
const FIELDS_LENGTH_AT: usize = 12;
/// What is skipped is read in pieces of this size.
const BUFFER_BYTES: usize = 64 << 10;
/// dbus-daemon's `max_message_unix_fds`.
const MAX_FDS: usize = 16;

/// Connects to a bus.
pub(super) async fn connect(bus: &Bus) -> zbus::Result<(Reader, Writer)> {
    let address = match bus {
        Bus::System => Address::system()?,
        Bus::Session => Address::session()?,
        Bus::Address(address) => address.clone(),
    };
    let unsupported = || zbus::Error::Address(format!("{address} is no Unix socket, so callers are unknown"));
    let Transport::Unix(unix) = address.transport() else { return Err(unsupported()) };
    let stream = match unix.path() {
        UnixSocket::File(path) => UnixStream::connect(path).await?,
        UnixSocket::Abstract(name) => UnixStream::connect(format!("\0{}", name.display())).await?,
        _ => return Err(unsupported()),
    };
    let (reader, writer) = stream.into_split();
    Ok((Reader(reader), Writer(writer)))
}

/// A message, without its body if it is too large.
pub(super) struct Incoming {
    pub message: Message,
    /// Its size as it was sent.
    pub bytes: usize,
}

/// Never reads beyond the end of a message, so file descriptors belong to the one that is being read.
#[derive(Debug)]
pub(super) struct Reader(OwnedReadHalf);

impl Reader {
    pub(super) async fn read(&self, bytes: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        let stream: &UnixStream = self.0.as_ref();
        let receive = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
            let (mut control, mut fds) = (RecvAncillaryBuffer::new(&mut space), Vec::new());
            let got = recvmsg(stream, &mut [IoSliceMut::new(bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(more) = message {
                    fds.extend(more);
                }
            }
            Ok((got.bytes, fds))
        };
        stream.async_io(Interest::READABLE, receive).await
    }

    /// Fills `bytes`, first from `read_ahead`. Returns the file descriptors that came along.
    async fn fill(&self, bytes: &mut [u8], read_ahead: &mut Vec<u8>) -> io::Result<Vec<OwnedFd>> {
        let (mut at, mut fds) = (read_ahead.as_slice().read(bytes)?, Vec::new());
        read_ahead.drain(..at);
        while at < bytes.len() {
            let (length @ 1.., more) = self.read(&mut bytes[at..]).await? else {
                return Err(io::ErrorKind::UnexpectedEof.into());
            };
            at += length;
            fds.extend(more);
        }
        Ok(fds)
    }

    /// The next message; `None` if its header alone is too large, or zbus cannot parse it. Only replies may be of any size and bring
    /// file descriptors, as the bus's own do: it passes on none that was not asked for. `read_ahead` has what the handshake has read
    /// beyond its end.
    pub(super) async fn next(
        &mut self,
        sequence: u64,
        read_ahead: &mut Vec<u8>,
        max_bytes: usize,
    ) -> io::Result<Option<Incoming>> {
        let mut data = vec![0; FIXED_BYTES];
        let mut fds = self.fill(&mut data, read_ahead).await?;
        let number = |at: usize| {
            let bytes = [data[at], data[at + 1], data[at + 2], data[at + 3]];
            (if data[0] == b'l' { u32::from_le_bytes(bytes) } else { u32::from_be_bytes(bytes) }) as usize
        };
        let header = (FIXED_BYTES + number(FIELDS_LENGTH_AT)).next_multiple_of(8);
        let bytes = header + number(BODY_LENGTH_AT);
        let is_reply = [Type::MethodReturn as u8, Type::Error as u8].contains(&data[1]);
        let kept = [bytes, header].into_iter().find(|kept| is_reply || *kept <= max_bytes);
        data.resize(kept.unwrap_or(FIXED_BYTES), 0);
        fds.extend(self.fill(&mut data[FIXED_BYTES..], read_ahead).await?);
        fds.retain(|_| is_reply);
        if data.len() < bytes {
            let mut piece = vec![0; BUFFER_BYTES];
            for at in (data.len()..bytes).step_by(BUFFER_BYTES) {
                self.fill(&mut piece[..BUFFER_BYTES.min(bytes - at)], read_ahead).await?;
            }
            data[BODY_LENGTH_AT..][..4].fill(0);
        }
        let (mut whole, mut no_bytes, mut no_fds) =
            (Whole(io::Cursor::new(data), fds), Vec::new(), Vec::new());
        let parsed = whole.receive_message(sequence, &mut no_bytes, &mut no_fds).await;
        Ok(parsed.ok().map(|message| Incoming { message, bytes }))
    }
}

/// A message that has been read already, as a socket from which zbus parses it.
#[derive(Debug)]
struct Whole(io::Cursor<Vec<u8>>, Vec<OwnedFd>);

#[async_trait]
impl ReadHalf for Whole {
    async fn recvmsg(&mut self, bytes: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        Ok((self.0.read(bytes)?, std::mem::take(&mut self.1)))
    }
}

#[derive(Debug)]
pub(super) struct Writer(OwnedWriteHalf);

#[async_trait]
impl WriteHalf for Writer {
    async fn sendmsg(&mut self, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<usize> {
        let stream: &UnixStream = self.0.as_ref();
        let send = || {
            let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(fds.len()))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !fds.is_empty() {
                control.push(SendAncillaryMessage::ScmRights(fds));
            }
            Ok(sendmsg(stream, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?)
        };
        stream.async_io(Interest::WRITABLE, send).await
    }

    async fn close(&mut self) -> io::Result<()> {
        self.0.shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From version 1.16, dbus-daemon tells who is calling with a file descriptor of the process.
    #[tokio::test]
    async fn a_reply_keeps_its_file_descriptor() {
        let fd = zbus::OwnedFd::from(OwnedFd::from(std::fs::File::open("/dev/null").unwrap()));
        let call = Message::method_call("/", "Plan").build(&()).unwrap();
        let reply = Message::method_return(&call.header()).build(&(fd,)).unwrap();
        let [(reader, _ours), (_theirs, writer)] =
            <[_; 2]>::from(UnixStream::pair().unwrap()).map(UnixStream::into_split);
        Writer(writer).send_message(&reply).await.unwrap();
        let got = Reader(reader).next(1, &mut Vec::new(), 1000).await.unwrap().unwrap();
        assert_eq!(got.message.data().fds().len(), 1);
    }

    #[tokio::test]
    async fn what_is_too_large_is_skipped_and_the_next_message_is_whole() {
        let call = |path: &str, body: &str| Message::method_call(path, "Plan").build(&(body,)).unwrap();
        let long = "a".repeat(300_000);
        let sent = [call("/", "first"), call("/", &long), call(&format!("/{long}"), ""), call("/", "last")];
        let mut bytes: Vec<u8> = sent.iter().flat_map(|message| message.data().to_vec()).collect();
        let mut read_ahead: Vec<u8> = bytes.drain(..100).collect();
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        tokio::spawn(async move { theirs.write_all(&bytes).await });
        let (reader, _writer) = ours.into_split();
        let (mut reader, mut seen) = (Reader(reader), Vec::new());
        while let Ok(next) = reader.next(1, &mut read_ahead, 1000).await {
            seen.push(next.map(|it| (it.bytes, it.message.body().deserialize::<String>().ok())));
        }
        let expected = |at: usize, text: Option<&str>| Some((sent[at].data().len(), text.map(str::to_owned)));
        assert_eq!(seen, [expected(0, Some("first")), expected(1, None), None, expected(3, Some("last"))]);
    }
}
