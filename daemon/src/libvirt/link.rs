//! Keeps libvirt connected, with one bus connection for calls and one for signals.
//!
//! The link goes up after a successful probe and emits `Connected`. It goes down when the bus closes, libvirt-dbus leaves or a call fails
//! with `Away`, and emits `Disconnected` then and whenever the reason changes.
//!
//! A dedicated task drains the signals, so neither a flood nor a slow consumer can delay a call. An idle link is probed, because
//! libvirt-dbus only notices a restarted libvirtd when it is called. `Connected` is repeated periodically in case events were lost.

use super::config::LibvirtConfig;
use super::events::EventSet;
use super::limits::{Limits, Subject};
use super::names::Names;
use super::proxies::{ConnectProxy, DomainProxy, SERVICE};
use super::{LibvirtError, LibvirtEvent};
use futures_util::StreamExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use trimtab_base::units::GuestId;
use zbus::{Connection, MatchRule, MessageStream, OwnedObjectPath, message, proxy::CacheProperties};

/// Initial retry delay. libvirt-dbus restarts within a second.
const FIRST_RETRY: Duration = Duration::from_millis(250);
/// Maximum retry delay.
const LONGEST_RETRY: Duration = Duration::from_secs(5);
/// Time that libvirt-dbus gets to come back from a restart before our calls trigger D-Bus activation.
const ACTIVATION_GRACE: Duration = Duration::from_secs(5);
const BUS_CLOSED: &str = "the bus closed the connection";

/// Connection state shared between the background task and callers.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) config: LibvirtConfig,
    pub(super) events: EventSet,
    pub(super) names: Names,
    pub(super) limits: Limits,
    state: Mutex<State>,
    /// Wakes the background task.
    wake: Notify,
}

#[derive(Debug)]
struct State {
    calls: Option<Connection>,
    /// Why the link is down.
    why: String,
    last_answer: Instant,
    failure: Option<String>,
    /// When the owner of libvirt-dbus's bus name last changed.
    owner_lost: Option<Instant>,
    /// libvirt's version at the last probe, or 0.
    version: u64,
}

impl Link {
    pub(super) fn new(config: LibvirtConfig) -> Self {
        let limits = Limits::new(config.max_in_flight);
        let why = "not connected yet".to_owned();
        let state = Mutex::new(State {
            calls: None,
            why,
            last_answer: Instant::now(),
            failure: None,
            owner_lost: None,
            version: 0,
        });
        Self {
            config,
            events: EventSet::default(),
            names: Names::default(),
            limits,
            state,
            wake: Notify::new(),
        }
    }

    /// Says that there will be no connection.
    pub(super) fn give_up(&self) {
        "libvirt-dbus is not installed".clone_into(&mut self.lock().why);
        self.events.push(LibvirtEvent::Absent);
    }

    /// The connection for calls.
    pub(super) fn calls(&self) -> Result<Connection, LibvirtError> {
        let state = self.lock();
        state.calls.clone().ok_or_else(|| LibvirtError::Away(state.why.clone()))
    }

    /// libvirt's version, or 0 before it has answered.
    pub(super) fn version(&self) -> u64 {
        self.lock().version
    }

    /// Records that libvirt has replied.
    pub(super) fn answered(&self) {
        self.lock().last_answer = Instant::now();
    }

    /// Has the background task take the link down and probe it.
    pub(super) fn report_failure(&self, why: String) {
        self.lock().failure = Some(why);
        self.wake();
    }

    /// Wakes the task up.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects and reconnects forever.
    pub(super) async fn maintain(self: Arc<Self>) {
        let mut retry = FIRST_RETRY;
        loop {
            match self.connect().await {
                Ok((calls, drain)) => {
                    retry = FIRST_RETRY;
                    self.serve(&calls, &drain).await;
                }
                Err(error) => self.fail(&mut false, format!("bus {}: {error}", self.config.bus)),
            }
            tokio::time::sleep(retry).await;
            retry = (retry * 2).min(LONGEST_RETRY);
        }
    }

    /// Opens both connections and starts the task that drains signals.
    async fn connect(self: &Arc<Self>) -> zbus::Result<(Connection, tokio::task::JoinHandle<()>)> {
        let open = || self.config.bus.builder().build();
        let limit = self.config.read_timeout;
        let late = |_| zbus::Error::from(std::io::Error::from(std::io::ErrorKind::TimedOut));
        tokio::time::timeout(limit, async {
            let (calls, signals) = (open().await?, open().await?);
            let stream = MessageStream::from(&signals);
            let bus = zbus::fdo::DBusProxy::new(&signals).await?;
            for rule in self.rules()? {
                bus.add_match_rule(rule).await?;
            }
            let drain = tokio::spawn(self.clone().drain(stream));
            Ok((calls, drain))
        })
        .await
        .map_err(late)?
    }

    fn rules(&self) -> zbus::Result<Vec<MatchRule<'_>>> {
        let rule = || MatchRule::builder().msg_type(message::Type::Signal);
        let libvirt = || rule().sender(SERVICE).path_namespace(self.config.path.as_str());
        let mut rules = vec![
            libvirt().interface("org.libvirt.Connect").member("DomainEvent").build()?,
            rule().sender("org.freedesktop.DBus").member("NameOwnerChanged").arg(0, SERVICE).build()?,
        ];
        for member in ["Tunable", "MetadataChange", "DeviceAdded", "DeviceRemoved"] {
            rules.push(libvirt().interface("org.libvirt.Domain").member(member).build()?);
        }
        Ok(rules)
    }

    /// Handles signals until the connection closes.
    async fn drain(self: Arc<Self>, mut stream: MessageStream) {
        while let Some(Ok(message)) = stream.next().await {
            self.handle_signal(&message);
        }
        self.report_failure(BUS_CLOSED.to_owned());
    }

    fn handle_signal(&self, message: &zbus::Message) {
        let header = message.header();
        if header.message_type() != message::Type::Signal {
            return;
        }
        let push = |event: fn(GuestId) -> LibvirtEvent| {
            if let Some(id) = header.path().and_then(|path| guest_of(path.as_str())) {
                self.events.push(event(id));
            }
        };
        match header.member().map(zbus::names::MemberName::as_str) {
            Some("DomainEvent") => {
                let Ok((path, _, _)) = message.body().deserialize::<(OwnedObjectPath, i32, i32)>() else {
                    return;
                };
                let Some(id) = guest_of(path.as_str()) else { return };
                self.names.forget(id);
                self.events.push(LibvirtEvent::Lifecycle(id));
            }
            Some("Tunable") => push(LibvirtEvent::Tunable),
            // Devices are read from the same XML as the metadata.
            Some("MetadataChange" | "DeviceAdded" | "DeviceRemoved") => push(LibvirtEvent::Metadata),
            Some("NameOwnerChanged") => {
                self.lock().owner_lost = Some(Instant::now());
                self.report_failure("libvirt-dbus left the bus or is new on it".to_owned());
            }
            _ => {}
        }
    }

    /// Probes libvirt and tracks whether it is up, until the bus connection closes.
    async fn serve(self: &Arc<Self>, calls: &Connection, drain: &tokio::task::JoinHandle<()>) {
        let mut up = false;
        let mut retry = FIRST_RETRY;
        let mut last_resync = Instant::now();
        loop {
            if drain.is_finished() {
                self.down(&mut up, BUS_CLOSED.to_owned());
                return;
            }
            let failure = self.lock().failure.take();
            if let Some(why) = failure {
                // Report it even if the probe succeeds, because signals may have been lost.
                self.down(&mut up, why);
            }
            // With all slots stuck the probe fails immediately, which reports the outage without delay.
            if !up || self.is_idle() || self.limits.all_stuck() {
                match self.probe(calls).await {
                    Ok(()) if !up => {
                        self.up(&mut up, calls);
                        (retry, last_resync) = (FIRST_RETRY, Instant::now());
                    }
                    Ok(()) => {}
                    Err(why) => self.fail(&mut up, why),
                }
            } else if last_resync.elapsed() >= self.config.resync_every {
                self.up(&mut up, calls);
                last_resync = Instant::now();
            }
            let pause = if up { self.config.probe_every } else { retry };
            if !up {
                retry = (retry * 2).min(LONGEST_RETRY);
            }
            // A wake-up and a timeout are handled alike.
            let _ = tokio::time::timeout(pause, self.wake.notified()).await;
        }
    }

    fn up(&self, up: &mut bool, calls: &Connection) {
        self.names.clear();
        self.limits.reset_backoffs();
        self.lock().calls = Some(calls.clone());
        *up = true;
        self.events.push(LibvirtEvent::Connected);
    }

    fn down(&self, up: &mut bool, why: String) {
        {
            let mut state = self.lock();
            state.calls = None;
            state.why.clone_from(&why);
        }
        if std::mem::take(up) {
            self.events.push(LibvirtEvent::Disconnected(why));
        }
    }

    /// Takes the link down after a failed attempt. If it was down already, reports the reason only if it has changed, ignoring numbers.
    fn fail(&self, up: &mut bool, why: String) {
        let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
        let is_new = words(&self.lock().why) != words(&why);
        *up |= is_new;
        self.down(up, why);
    }

    fn is_idle(&self) -> bool {
        self.lock().last_answer.elapsed() >= self.config.probe_every
    }

    /// Asks for libvirt's version, which also makes libvirt-dbus reconnect to a restarted libvirtd.
    async fn probe(self: &Arc<Self>, calls: &Connection) -> Result<(), String> {
        if self.lock().owner_lost.is_some_and(|since| since.elapsed() < ACTIVATION_GRACE)
            && !self.has_owner(calls).await
        {
            return Err("libvirt-dbus is not on the bus".to_owned());
        }
        let path = self.config.path.clone();
        let limit = self.config.read_timeout;
        let version =
            self.call_on(calls.clone(), "LibVersion", Subject::Host, limit, move |bus| async move {
                connect_proxy(&bus, path).await?.lib_version().await
            });
        let silence = || self.lock().last_answer.elapsed().as_secs();
        version.await.map(|version| self.lock().version = version).map_err(|error| match error {
            LibvirtError::Away(why) if self.limits.all_stuck() => format!("libvirt does not answer: {why}"),
            // `NoSlot` means that calls with longer timeouts hold all slots, so libvirt is unresponsive then too.
            LibvirtError::Timeout { .. } | LibvirtError::NoSlot { .. } => {
                format!("libvirt does not answer: nothing for {} s", silence())
            }
            error => error.to_string(),
        })
    }

    async fn has_owner(&self, calls: &Connection) -> bool {
        let Ok(bus) = zbus::fdo::DBusProxy::new(calls).await else { return false };
        let Ok(name) = zbus::names::BusName::try_from(SERVICE) else { return false };
        let answer = tokio::time::timeout(self.config.read_timeout, bus.name_has_owner(name)).await;
        matches!(answer, Ok(Ok(true)))
    }
}

/// The guest of an object path such as `/org/libvirt/QEMU/domain/_0c4f7a3e_...`.
pub(super) fn guest_of(path: &str) -> Option<GuestId> {
    let (parent, last) = path.rsplit_once('/')?;
    if parent.ends_with("/domain") { last.parse().ok() } else { None }
}

/// The connection object, without a property cache.
pub(super) async fn connect_proxy(bus: &Connection, path: String) -> zbus::Result<ConnectProxy<'static>> {
    ConnectProxy::builder(bus).path(path).cache_properties(CacheProperties::No).build().await
}

pub(super) async fn domain_proxy(bus: &Connection, path: String) -> zbus::Result<DomainProxy<'static>> {
    DomainProxy::builder(bus).path(path).cache_properties(CacheProperties::No).build().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_are_told_by_their_object_path() {
        let id = guest_of("/org/libvirt/QEMU/domain/_3993f8bd_2762_49a3_5d44_d19925d766ef").unwrap();
        assert_eq!(id.to_string(), "3993f8bd-2762-49a3-5d44-d19925d766ef");
        for path in ["/", "", "/org/libvirt/QEMU/network/_3993f8bd_2762_49a3_5d44_d19925d766ef", "/domain/_1"]
        {
            assert_eq!(guest_of(path), None, "{path}");
        }
    }
}
