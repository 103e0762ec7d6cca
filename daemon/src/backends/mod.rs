//! Gives each guest its backend: libvirt-dbus for a guest of plain libvirt, and the host for all others.
//!
//! So Trimtab never changes the definition of a guest that a manager owns. Where libvirt-dbus knows such a guest, it is still read there.

mod moves;
mod route;

use crate::helper::{Helper, guests_without_libvirt};
use crate::host::{self, Process, Records, Watch};
use crate::libvirt::events::EventSet;
use crate::libvirt::held::Change;
use crate::libvirt::knobs::KnobIo;
use crate::libvirt::moving::{Act, DomainStatus, Migration};
use crate::libvirt::{
    self, Backend, Found, GuestRef, GuestStats, Hypervisor, KnobValues, LibvirtConfig, LibvirtDbus,
    LibvirtError, LibvirtEvent, Metadata, Processes,
};
use crate::qemu::plain_name;
use route::Routes;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};
use trimtab_base::units::GuestId;
use trimtab_client::bus::Bus;
use trimtab_tuner::knob::Knob;

type Result<T> = std::result::Result<T, LibvirtError>;

/// Where packages and `meson install` put libvirt-dbus. That it does not answer is no reason to do without it.
const LIBVIRT_DBUS: [&str; 2] = ["/usr/sbin/libvirt-dbus", "/usr/local/sbin/libvirt-dbus"];
/// The directory of the host backend's records, which systemd-tmpfiles makes.
const RECORDS: &str = "/run/trimtab/held";
/// The time between two looks for guests that have started or changed without an event.
const SCAN_EVERY: Duration = Duration::from_secs(1);

/// All guests that have a qemu, or `None` if that cannot be known. It needs no answer from libvirt.
pub fn running_guests(pid_dir: &Path) -> Option<Processes> {
    let others = guests_without_libvirt().ok()?.into_keys().map(|pid| (format!("process {pid}"), pid));
    Some(libvirt::running_guests(pid_dir)?.into_iter().chain(others).collect())
}

/// Both backends as one hypervisor.
#[derive(Debug)]
pub struct Backends {
    libvirt: LibvirtDbus,
    has_libvirt: bool,
    /// `None` for a daemon of a user's session, which has no business with the host's guests.
    unlisted: Option<host::Guests>,
    records: Records,
    helper: Helper,
    routes: Routes,
    watch: Watch,
    events: EventSet,
    scans: tokio::sync::Mutex<Interval>,
}

impl Backends {
    /// Starts connecting to libvirt-dbus, if that is installed. Needs a tokio runtime.
    pub fn start(config: LibvirtConfig, knobs: &'static [&'static dyn KnobIo]) -> Self {
        let is_system = config.bus == Bus::System;
        let has_libvirt = !is_system || LIBVIRT_DBUS.iter().any(|program| Path::new(program).exists());
        let mut scans = tokio::time::interval(SCAN_EVERY);
        scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            has_libvirt,
            unlisted: is_system.then(|| host::Guests::new((!has_libvirt).then(|| config.pid_dir.clone()))),
            records: Records(RECORDS.into()),
            helper: config.helper.clone(),
            routes: Routes::default(),
            watch: Watch::default(),
            events: EventSet::default(),
            scans: scans.into(),
            libvirt: if has_libvirt {
                LibvirtDbus::start(config, knobs)
            } else {
                LibvirtDbus::absent(config)
            },
        }
    }

    fn scan(&self) -> io::Result<()> {
        self.watch.changed().into_iter().for_each(|id| self.events.push(LibvirtEvent::Tunable(id)));
        let events = self.unlisted.as_ref().map(host::Guests::scan).transpose()?;
        events.into_iter().flatten().for_each(|event| self.events.push(event));
        Ok(())
    }

    /// The table that has the guest, and its process. `None` if libvirt-dbus is to be asked about it.
    fn unlisted(&self, id: GuestId) -> Result<Option<(&host::Guests, Process)>> {
        match self.unlisted.as_ref().and_then(|table| Some((table, table.process(id)?))) {
            None if !self.has_libvirt => Err(LibvirtError::Gone(id.to_string())),
            found => Ok(found),
        }
    }

    async fn process(&self, id: GuestId) -> Result<Option<Process>> {
        match self.unlisted(id)? {
            Some((_, process)) => Ok(Some(process)),
            None if self.unlisted.is_none() => Ok(None),
            None => Ok(self.libvirt.pid(id).await?.and_then(Process::of)),
        }
    }

    fn failure(&self, call: &'static str, process: Process) -> impl FnOnce(io::Error) -> LibvirtError {
        move |error| host::failure(&self.helper, call, process, &error)
    }

    /// The guest's process, if the guest is tuned on the host.
    async fn on_host(&self, id: GuestId) -> Result<Option<Process>> {
        let backend = match self.routes.of(id) {
            Some(backend) => backend,
            None => self.metadata(id).await?.backend,
        };
        if backend == Backend::Libvirt {
            return Ok(None);
        }
        self.process(id).await?.map(Some).ok_or_else(|| LibvirtError::Gone(id.to_string()))
    }

    /// Chooses the guest's backend, and gives the metadata that backend's record. `saves` is from before the metadata was read.
    async fn route(&self, id: GuestId, saves: u64, mut metadata: Metadata) -> Result<Metadata> {
        let process = self.process(id).await?;
        let read = |process| self.records.read(process).map_err(self.failure("read the record", process));
        let on_host = process.map(read).transpose()?.flatten();
        let due =
            if metadata.manager.is_some() || !self.has_libvirt { Backend::Host } else { Backend::Libvirt };
        let backend =
            self.routes.settle(id, saves, route::choose(due, metadata.held.as_deref(), on_host.as_deref()));
        if backend == Backend::Libvirt && !self.has_libvirt {
            let text = "it carries values that were set through libvirt-dbus; install that to put them back"
                .to_owned();
            return Err(LibvirtError::Refused { call: "read the record", subject: id.to_string(), text });
        }
        if backend == Backend::Host {
            self.watch.follow(id, process.filter(|_| route::holds_knobs(on_host.as_deref())));
            // What libvirt has may still list the admin's overrides.
            metadata.held = on_host.or(metadata.held);
        }
        let shown_name = metadata.shown_name.as_deref().and_then(plain_name);
        let hands_off = match backend {
            _ if backend != due => Some("its knobs go back first, since it is now tuned in another way"),
            Backend::Host if self.routes.has_job(id) => Some("its manager is migrating or saving it"),
            _ => metadata.hands_off,
        };
        Ok(Metadata { backend, hands_off, shown_name, ..metadata })
    }

    /// Without the helper, a guest has only the knobs that may have to go back.
    async fn host_knobs(&self, process: Process) -> Result<KnobValues> {
        let has_record =
            || self.records.read(process).is_ok_and(|record| route::holds_knobs(record.as_deref()));
        if !self.helper.is_privileged() && !has_record() {
            return Ok(KnobValues::new());
        }
        process.knobs(&self.helper).await.map_err(self.failure("read", process))
    }
}

impl Hypervisor for Backends {
    async fn guests(&self) -> Result<Vec<GuestRef>> {
        let mut guests = if self.has_libvirt { self.libvirt.guests().await? } else { Vec::new() };
        let unreadable = |error: io::Error| LibvirtError::Refused {
            call: "list",
            subject: "host".to_owned(),
            text: error.to_string(),
        };
        self.scan().map_err(unreadable)?;
        if let Some(table) = &self.unlisted {
            guests.extend(table.list());
            // A guest that cannot be seen would pass for clean.
            self.records.sweep().map_err(unreadable)?;
        }
        self.routes.retain(&guests.iter().map(|guest| guest.id).collect());
        Ok(guests)
    }

    async fn bulk_stats(&self) -> Result<Vec<GuestStats>> {
        let mut stats = if self.has_libvirt { self.libvirt.bulk_stats().await? } else { Vec::new() };
        stats.extend(self.unlisted.iter().flat_map(host::Guests::stats));
        Ok(stats)
    }

    async fn knobs(&self, id: GuestId) -> Result<KnobValues> {
        match self.on_host(id).await? {
            Some(process) => self.host_knobs(process).await,
            None => self.libvirt.knobs(id).await,
        }
    }

    async fn metadata_and_knobs(&self, id: GuestId) -> (Result<Metadata>, Result<KnobValues>) {
        if !matches!(self.unlisted(id), Ok(None)) || self.routes.of(id) == Some(Backend::Host) {
            return (self.metadata(id).await, self.knobs(id).await);
        }
        let saves = self.routes.saves(id);
        let (metadata, knobs) = self.libvirt.metadata_and_knobs(id).await;
        let metadata = match metadata {
            Ok(metadata) => self.route(id, saves, metadata).await,
            failed => failed,
        };
        let is_on_host = self.routes.of(id) == Some(Backend::Host);
        (metadata, if is_on_host { self.knobs(id).await } else { knobs })
    }

    async fn some_knobs(&self, id: GuestId, wanted: &[Knob]) -> Result<Found> {
        match self.on_host(id).await? {
            Some(process) => self.host_knobs(process).await.map(Found::from),
            None => self.libvirt.some_knobs(id, wanted).await,
        }
    }

    async fn set_knob(&self, change: &Change, found: &Found) -> Result<()> {
        let step = change.step();
        let Some(process) = self.on_host(step.guest).await? else {
            return self.libvirt.set_knob(change, found).await;
        };
        // A hard reboot since the record was saved has made a new process.
        if self.records.read(process).map_err(self.failure("set", process))?.is_none() {
            return Err(LibvirtError::Gone(step.guest_name.clone()));
        }
        self.watch.follow(step.guest, Some(process));
        let written = process.set(&self.helper, step.knob, &step.to).await;
        self.events.push(LibvirtEvent::Tunable(step.guest));
        written.map_err(self.failure("set", process))
    }

    /// systemd would scale a scope's quota with its period, so the turns of a guest on the host are not aligned with other hosts'.
    async fn shift_period(&self, id: GuestId, ms: i64) -> Result<()> {
        match self.on_host(id).await? {
            Some(_) => Ok(()),
            None => self.libvirt.shift_period(id, ms).await,
        }
    }

    async fn metadata(&self, id: GuestId) -> Result<Metadata> {
        let saves = self.routes.saves(id);
        let metadata = match self.unlisted(id)? {
            Some((table, process)) => {
                table.describe(id, &self.helper).await.map_err(self.failure("read", process))?.metadata
            }
            None => self.libvirt.metadata(id).await?,
        };
        self.route(id, saves, metadata).await
    }

    async fn set_held(&self, id: GuestId, xml: &str) -> Result<()> {
        // This finds the backend, which then cannot change until the record is saved.
        self.on_host(id).await?;
        let _saving = self.routes.saving(id);
        match self.on_host(id).await? {
            Some(process) => {
                self.records.write(process, xml).map_err(self.failure("save the record", process))
            }
            None => self.libvirt.set_held(id, xml).await,
        }
    }

    /// A job is no obstacle to a write on the host. Rather, a limit would slow it down, so the guest gets its knobs back.
    async fn job_active(&self, id: GuestId) -> Result<bool> {
        let has_job = match self.unlisted(id)? {
            Some((table, process)) => {
                table.describe(id, &self.helper).await.map_err(self.failure("read", process))?.has_job
            }
            None => self.libvirt.job_active(id).await?,
        };
        if self.routes.of(id) != Some(Backend::Host) {
            return Ok(has_job);
        }
        if self.routes.note_job(id, has_job) {
            self.events.push(LibvirtEvent::Metadata(id));
        }
        Ok(false)
    }

    async fn polled_ns(&self, id: GuestId) -> Result<Option<u64>> {
        if self.unlisted(id)?.is_some() { Ok(None) } else { self.libvirt.polled_ns(id).await }
    }

    async fn domain_status(&self, id: GuestId) -> Result<Option<DomainStatus>> {
        self.libvirt.domain_status(id).await
    }

    async fn migrate(&self, id: GuestId, migration: &Migration) -> Result<()> {
        self.libvirt.migrate(id, migration).await
    }

    async fn act(&self, id: GuestId, act: Act) -> Result<()> {
        self.libvirt.act(id, act).await
    }

    async fn may_act(&self) -> bool {
        self.libvirt.may_act().await
    }

    async fn next_event(&self) -> LibvirtEvent {
        loop {
            tokio::select! {
                biased;
                event = self.libvirt.next_event() => return event,
                event = self.events.next() => return event,
                // A failure shows when the guests are listed.
                _ = async { self.scans.lock().await.tick().await } => drop(self.scan()),
            }
        }
    }
}
