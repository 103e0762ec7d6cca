//! The limits of size and rate on what users send to a service.
//!
//! They apply at the socket, before zbus parses a message or starts a task for it, and so also to properties, introspection and
//! members that do not exist. Size matters beyond memory: errors quote the request, and dbus-daemon disconnects a service whose answer
//! exceeds its `max_message_size`.

mod budget;
mod socket;

pub use budget::{BURST, CALLS_PER_S};

use crate::bus::Bus;
use budget::Budgets;
use nix::unistd::Uid;
use socket::{Incoming, Reader, Writer};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use zbus::connection::Builder;
use zbus::connection::socket::{ReadHalf, Split, WriteHalf};
use zbus::export::async_trait::async_trait;
use zbus::fdo::DBusProxy;
use zbus::message::{Flags, Header, Type};
use zbus::{Connection, Message};

const TOO_LARGE: &str = "org.trimtab1.Error.InvalidArgs";
const TOO_MANY: &str = "org.freedesktop.DBus.Error.LimitsExceeded";
/// A user who keeps calling although she is refused gets her refusals this late. Clients that repeat a call at once would otherwise keep
/// the bus and a CPU busy.
const LATE: Duration = Duration::from_secs(1);
/// The most refusals that wait. Further ones are sent at once.
const MAX_LATE: usize = 4096;

/// What a service accepts.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The size of a call, with its header.
    pub max_bytes: usize,
    /// The users whose rate is not limited, besides root and the service's own.
    pub unlimited: Vec<u32>,
}

/// A builder for the connection on which a service takes its users' calls. `side` is another connection to the same bus, on which the
/// bus is asked who is calling.
///
/// # Errors
/// The bus cannot be reached, or not through a Unix socket.
pub async fn builder(bus: &Bus, side: Connection, mut limits: Limits) -> zbus::Result<Builder<'static>> {
    limits.unlimited.extend([0, Uid::effective().as_raw()]);
    let (reader, writer) = socket::connect(bus).await?;
    let out = Out { writer: Arc::new(writer.into()), budgets: Arc::default() };
    let gate = Gate { reader, out: out.clone(), side, limits, late: Arc::new(Semaphore::new(MAX_LATE)) };
    Ok(Builder::socket(Split::<Box<dyn ReadHalf>, Box<dyn WriteHalf>>::new(Box::new(gate), Box::new(out))))
}

/// Whether a call was refused for the caller's rate, or by a bus that is overloaded. It may be repeated after a pause.
pub fn is_busy(error: &zbus::Error) -> bool {
    matches!(error, zbus::Error::FDO(error) if matches!(**error, zbus::fdo::Error::LimitsExceeded(_)))
}

/// The way out, which the gate shares with zbus.
#[derive(Clone, Debug)]
struct Out {
    writer: Arc<tokio::sync::Mutex<Writer>>,
    budgets: Arc<Mutex<Budgets>>,
}

impl Out {
    fn budgets<T>(&self, work: impl FnOnce(&mut Budgets) -> T) -> T {
        work(&mut self.budgets.lock().unwrap_or_else(PoisonError::into_inner))
    }

    async fn send_late(self, refusal: Message, _place: OwnedSemaphorePermit) {
        tokio::time::sleep(LATE).await;
        // A broken socket shows at the next read.
        drop(self.writer.lock().await.send_message(&refusal).await);
    }
}

#[async_trait]
impl WriteHalf for Out {
    async fn send_message(&mut self, message: &Message) -> zbus::Result<()> {
        if let Some(caller) = message.header().destination() {
            self.budgets(|budgets| budgets.charge_answer(caller, message.data().len()));
        }
        self.writer.lock().await.send_message(message).await
    }

    async fn sendmsg(&mut self, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<usize> {
        self.writer.lock().await.sendmsg(bytes, fds).await
    }

    async fn close(&mut self) -> io::Result<()> {
        self.writer.lock().await.close().await
    }

    fn can_pass_unix_fd(&self) -> bool {
        true
    }
}

/// The way in.
#[derive(Debug)]
struct Gate {
    reader: Reader,
    out: Out,
    side: Connection,
    limits: Limits,
    /// A place for each refusal that waits.
    late: Arc<Semaphore>,
}

impl Gate {
    /// The user behind a connection; `None` if that has left the bus.
    async fn uid(&self, header: &Header<'_>) -> Option<u32> {
        let sender = header.sender()?;
        if let Some(uid) = self.out.budgets(|budgets| budgets.uid(sender)) {
            return Some(uid);
        }
        let bus = DBusProxy::new(&self.side).await.ok()?;
        let uid = bus.get_connection_unix_user(sender.clone().into()).await.ok()?;
        self.out.budgets(|budgets| budgets.remember(sender, uid));
        Some(uid)
    }

    /// Whether a call of so many bytes may pass. If not, it has been answered.
    async fn admits(&self, call: &Message, bytes: usize) -> zbus::Result<bool> {
        let header = call.header();
        let Some(uid) = self.uid(&header).await else { return Ok(false) };
        let (now, max_bytes) = (Instant::now(), self.limits.max_bytes);
        let is_in_time =
            self.limits.unlimited.contains(&uid) || self.out.budgets(|budgets| budgets.spend(uid, now));
        // Takes in nothing while the bus takes no answers, which would pile up.
        let mut writer = self.out.writer.lock().await;
        let (name, why) = if bytes > max_bytes {
            (TOO_LARGE, format!("the request has {bytes} bytes, and the limit is {max_bytes}"))
        } else if !is_in_time {
            (TOO_MANY, format!("too many calls: a user may make {BURST} at once, and {CALLS_PER_S} a second"))
        } else {
            return Ok(true);
        };
        if let Some(calls) = self.out.budgets(|budgets| budgets.refusals_to_log(uid, now)) {
            tracing::warn!(uid, calls, why, "refused");
        }
        if !header.primary().flags().contains(Flags::NO_REPLY_EXPECTED) {
            let refusal = Message::error(&header, name).build(&(why,))?;
            let is_late = name == TOO_MANY && self.out.budgets(|budgets| budgets.is_persistent(uid));
            match is_late.then(|| self.late.clone().try_acquire_owned()) {
                Some(Ok(place)) => drop(tokio::spawn(self.out.clone().send_late(refusal, place))),
                _ => writer.send_message(&refusal).await?,
            }
        }
        Ok(false)
    }
}

#[async_trait]
impl ReadHalf for Gate {
    async fn receive_message(
        &mut self,
        sequence: u64,
        read_ahead: &mut Vec<u8>,
        _: &mut Vec<OwnedFd>,
    ) -> zbus::Result<Message> {
        loop {
            let next = self.reader.next(sequence, read_ahead, self.limits.max_bytes).await?;
            let Some(Incoming { message, bytes }) = next else { continue };
            let may_pass = match message.message_type() {
                Type::MethodCall => self.admits(&message, bytes).await?,
                Type::Signal => bytes <= self.limits.max_bytes,
                Type::MethodReturn | Type::Error => true,
            };
            if may_pass {
                return Ok(message);
            }
        }
    }

    async fn recvmsg(&mut self, bytes: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        self.reader.read(bytes).await
    }

    fn can_pass_unix_fd(&self) -> bool {
        true
    }
}
