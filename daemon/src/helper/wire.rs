//! What the daemon and the helper say to each other: one packet of JSON for a request, and one with descriptors for its answer.

use super::perf::{Event, Found, TraceFormat};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};

/// The longest packet, and the most descriptors in one.
const MAX_BYTES: usize = 16 << 10;
const MAX_FILES: usize = 64;

/// All that the helper can be asked for. `pid` is a qemu, and `tid` one of its threads. The methods of `Helper` say what each does.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Probe,
    Counters { pid: i32, tid: i32, guest_only: bool },
    Switches { pid: i32, tid: i32, is_sampling: bool },
    Scheduler { cpu: u32 },
    Energy,
    WorkingSets,
    Follow { pid: i32, before: String },
    Reservation { pid: i32 },
    Reserve { pid: i32, runtime_us: u64 },
    Release { pid: i32 },
    Set { pid: i32, setting: Setting },
    Taps { pid: i32 },
    Status { pid: i32, name: String },
    BoundStreams { pid: i32 },
}

/// A setting of a guest that ends with its process.
#[derive(Debug, Serialize, Deserialize)]
pub enum Setting {
    /// The shares or the weight of its cgroup.
    Shares(u64),
    /// The quota of its cgroup, in microseconds for each 100 ms.
    Quota(Option<u64>),
    /// The memory of its cgroup that the kernel reclaims last, in KiB.
    Protection(u64),
    /// All that the kernel has been asked to reclaim from its cgroup, in KiB. A higher value asks for the difference.
    Offload(u64),
    /// The nice value of those of its threads that have this one. Any other is the admin's.
    Nice {
        /// The value that they have.
        from: i32,
        /// The value that they get.
        to: i32,
    },
    /// The affinity of the vCPU with this number.
    Pin(u32, Vec<u32>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Done,
    Found(Found),
    Counters(Vec<Event>),
    Format(TraceFormat),
    Scales(Vec<f64>),
    Taps(Vec<String>),
    Reserved(u64),
    Reservable,
    Unreservable,
    /// With the kernel's error number, if the kernel has refused.
    Failed(Option<i32>, String),
}

pub(super) type Reply = (Answer, Vec<OwnedFd>);

/// Sends a packet without waiting.
pub(super) fn send(socket: impl AsFd, message: &impl Serialize, files: &[OwnedFd]) -> io::Result<()> {
    let files: Vec<_> = files.iter().map(AsFd::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FILES))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !files.is_empty() && !control.push(SendAncillaryMessage::ScmRights(&files)) {
        return Err(io::Error::other("too many descriptors"));
    }
    let bytes = serde_json::to_vec(message)?;
    sendmsg(socket, &[IoSlice::new(&bytes)], &mut control, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives a packet without waiting.
pub(super) fn receive<T: DeserializeOwned>(socket: impl AsFd) -> io::Result<(T, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FILES))];
    let (mut bytes, mut control) = (vec![0; MAX_BYTES], RecvAncillaryBuffer::new(&mut space));
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    let length = recvmsg(socket, &mut [IoSliceMut::new(&mut bytes)], &mut control, flags)?.bytes;
    let mut files = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(some) = message {
            files.extend(some);
        }
    }
    if length == 0 {
        return Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed"));
    }
    bytes.truncate(length);
    Ok((serde_json::from_slice(&bytes)?, files))
}
