//! The path of every libvirt call: admission, a call slot and a timeout. Calls are never retried here.
//!
//! Each call runs in its own task and holds its slot until the reply arrives, even after a timeout or cancellation, because libvirt-dbus
//! is still working on it.
//!
//! Nudges: the threads of libvirt-dbus share one connection to libvirtd, and one of them does the I/O for all. Before libvirt 10.2 that
//! thread can miss a wake-up ("I/O stall when multiple threads issue RPC calls") and sleep until other traffic or the 5 s keep-alive
//! arrives. Each D-Bus call makes two or three RPCs, so while one call is stuck this hits up to every second call (measured: 3 of 40 calls
//! took 5.0 s, the others 6 ms). An overdue call is therefore followed by cheap calls, nudges, which wake that thread.
//!
//! At most one nudge is in flight, in its own slot. With three calls and the reserve that makes five, libvirtd's limit per client.
//! libvirt-dbus has four threads by default, so the nudge may queue there, but it only occupies a thread for milliseconds.

use super::limits::{Limits, Subject};
use super::link::{Link, connect_proxy, guest_of};
use super::proxies::LIST_ACTIVE;
use super::{LibvirtError, errors};
use errors::Kind;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout, timeout_at};
use zbus::Connection;

/// An error after this long is taken for libvirt's 30 s timeout on the domain's job lock.
const JOB_WAIT: Duration = Duration::from_secs(25);
/// Delay before the first nudge. A healthy call takes 5 to 20 ms.
const NUDGE_AFTER: Duration = Duration::from_millis(50);
/// The first libvirt without the stall.
const NEVER_STALLS: u64 = 10_002_000;
/// The delay from that version on. There a call is late because the host is busy, and nudges only add to its load; but libvirt-dbus may
/// still have the library from before an upgrade.
const NUDGE_LATE: Duration = Duration::from_secs(1);
/// Minimum delay between nudges. It grows to the elapsed time divided by `NUDGE_DIVISOR`.
const NUDGE_EVERY: Duration = Duration::from_millis(25);
const NUDGE_DIVISOR: u32 = 8;

impl Link {
    /// Makes a call. `limit` applies separately to waiting for a slot and for the reply, so that a long wait for a slot does not make the
    /// guest look hung.
    pub(super) async fn call<T, F, W>(
        self: &Arc<Self>,
        call: &'static str,
        subject: Subject,
        limit: Duration,
        work: W,
    ) -> Result<T, LibvirtError>
    where
        T: Send + 'static,
        F: Future<Output = zbus::Result<T>> + Send + 'static,
        W: FnOnce(Connection) -> F + Send + 'static,
    {
        let connection = self.calls()?;
        let result = self.call_on(connection, call, subject, limit, work).await;
        if let (Err(LibvirtError::Away(why)), false) = (&result, self.limits.all_stuck()) {
            self.report_failure(why.clone());
        }
        result
    }

    /// Like `call`, but on the given connection, which also works while the link is down.
    pub(super) async fn call_on<T, F, W>(
        self: &Arc<Self>,
        connection: Connection,
        call: &'static str,
        subject: Subject,
        limit: Duration,
        work: W,
    ) -> Result<T, LibvirtError>
    where
        T: Send + 'static,
        F: Future<Output = zbus::Result<T>> + Send + 'static,
        W: FnOnce(Connection) -> F + Send + 'static,
    {
        self.limits.admit(subject, || self.label(subject))?;
        let limit_ms = limit.as_millis() as u64;
        let permit = timeout(limit, self.limits.acquire(subject)).await;
        // Check again: other calls may have got stuck while this one was waiting.
        self.limits.admit(subject, || self.label(subject))?;
        let Ok(Some(permit)) = permit else {
            return Err(LibvirtError::NoSlot { call, subject: self.label(subject), waited_ms: limit_ms });
        };
        let ticket = Limits::ticket(subject);
        let mut task = tokio::spawn({
            let (link, ticket, connection) = (self.clone(), ticket.clone(), connection.clone());
            async move {
                let asked = Instant::now();
                let result = match work(connection.clone()).await {
                    Ok(value) => Ok(value),
                    Err(error) => {
                        Err((link.kind(&error, subject, &connection, asked.elapsed()).await, error))
                    }
                };
                let kind = result.as_ref().err().map(|(kind, _)| *kind);
                if kind != Some(Kind::Away) {
                    link.answered();
                }
                let answered = !matches!(kind, Some(Kind::Away | Kind::Busy));
                if link.limits.release(&ticket, permit, answered) {
                    link.wake();
                }
                result
            }
        });
        match self.wait_with_nudges(&mut task, &connection, limit).await {
            Ok(Ok(Ok(value))) => Ok(value),
            Ok(Ok(Err((kind, error)))) => {
                if let (Kind::Gone, Subject::Guest(id)) = (kind, subject) {
                    self.limits.forget(id);
                }
                let (subject, text) = (self.label(subject), errors::text(&error));
                Err(match kind {
                    Kind::Away => LibvirtError::Away(text),
                    Kind::Gone => LibvirtError::Gone(subject),
                    Kind::Busy | Kind::Refused => LibvirtError::Refused { call, subject, text },
                })
            }
            Ok(Err(lost)) => Err(LibvirtError::Away(format!("{call}: {lost}"))),
            Err(_) => {
                self.limits.timed_out(&ticket);
                tracing::debug!(call, subject = self.label(subject), "stuck");
                if self.limits.all_stuck() {
                    self.wake();
                }
                Err(LibvirtError::Timeout { call, subject: self.label(subject), timeout_ms: limit_ms })
            }
        }
    }

    /// Waits up to `limit` for a call's task, and sends nudges while it is overdue.
    async fn wait_with_nudges<T>(
        &self,
        task: &mut JoinHandle<T>,
        connection: &Connection,
        limit: Duration,
    ) -> Result<Result<T, JoinError>, Elapsed> {
        let started = Instant::now();
        let deadline = started + limit;
        let mut pause = if self.version() < NEVER_STALLS { NUDGE_AFTER } else { NUDGE_LATE };
        loop {
            let next = deadline.min(Instant::now() + pause);
            match timeout_at(next, &mut *task).await {
                Err(_) if next < deadline => self.nudge_io(connection),
                outcome => return outcome,
            }
            pause = NUDGE_EVERY.max(started.elapsed() / NUDGE_DIVISOR);
        }
    }

    /// Classifies an error. libvirt's messages are localized, so this checks the list of running domains instead of parsing them.
    async fn kind(
        &self,
        error: &zbus::Error,
        subject: Subject,
        connection: &Connection,
        took: Duration,
    ) -> Kind {
        if let Some(kind) = errors::kind(error) {
            return kind;
        }
        if took >= JOB_WAIT {
            return Kind::Busy;
        }
        let path = self.config.path.clone();
        let running = async { connect_proxy(connection, path).await?.list_domains(LIST_ACTIVE).await };
        match (running.await, subject) {
            (Err(_), _) => Kind::Away,
            (Ok(paths), Subject::Guest(id))
                if !paths.iter().any(|path| guest_of(path.as_str()) == Some(id)) =>
            {
                Kind::Gone
            }
            _ => Kind::Refused,
        }
    }

    /// Sends a cheap call to wake libvirt's I/O thread, unless one is already in flight.
    fn nudge_io(&self, connection: &Connection) {
        let Some(slot) = self.limits.nudge_slot() else { return };
        let (connection, path) = (connection.clone(), self.config.path.clone());
        let limit = self.config.read_timeout;
        tokio::spawn(async move {
            let version = async { connect_proxy(&connection, path).await?.lib_version().await };
            tokio::pin!(version);
            // The result is irrelevant, but the slot is held until it arrives.
            let answer = match timeout(limit, &mut version).await {
                Ok(answer) => answer,
                Err(_) => {
                    tracing::debug!("a nudge is not answered either: no other until it is");
                    version.await
                }
            };
            if let Err(error) = answer {
                tracing::debug!(%error, "nudge");
            }
            drop(slot);
        });
    }

    fn label(&self, subject: Subject) -> String {
        match subject {
            Subject::Guest(id) => self.names.label(id),
            Subject::Bulk | Subject::Host => "host".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::config::LibvirtConfig;
    use super::*;
    use trimtab_base::units::GuestId;

    const A: GuestId = GuestId([1; 16]);
    const LIMIT: Duration = Duration::from_secs(2);

    /// A connection whose other end knows nothing.
    async fn connection() -> (Connection, Connection) {
        let (client_end, theirs) = std::os::unix::net::UnixStream::pair().unwrap();
        let server = zbus::connection::Builder::unix_stream(theirs).server(zbus::Guid::generate());
        let client = zbus::connection::Builder::unix_stream(client_end);
        tokio::try_join!(client.p2p().build(), server.p2p().build()).unwrap()
    }

    /// A call about a guest that takes as long as a healthy one.
    async fn ask(link: &Arc<Link>, connection: &Connection) -> Result<(), LibvirtError> {
        let work = |_| async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            Ok(())
        };
        link.call_on(connection.clone(), "GetVcpuPinInfo", Subject::Guest(A), LIMIT, work).await
    }

    #[tokio::test]
    async fn who_waited_long_for_a_slot_is_not_taken_for_hung() {
        let (connection, _other_end) = connection().await;
        tokio::time::pause();
        let link = Arc::new(Link::new(LibvirtConfig { max_in_flight: 1, ..LibvirtConfig::default() }));
        let permit = link.limits.acquire(Subject::Bulk).await.unwrap();
        let free = async {
            tokio::time::sleep(LIMIT - Duration::from_millis(1)).await;
            drop(permit);
        };
        let (answer, ()) = tokio::join!(ask(&link, &connection), free);
        assert!(answer.is_ok(), "{answer:?}");
        // Without a slot it is not even made, and nobody is to blame.
        let _place = link.limits.acquire(Subject::Bulk).await.unwrap();
        let late = ask(&link, &connection).await.unwrap_err();
        assert!(matches!(late, LibvirtError::NoSlot { waited_ms: 2000, .. }), "{late}");
        assert!(link.limits.admit(Subject::Guest(A), String::new).is_ok());
    }
}
