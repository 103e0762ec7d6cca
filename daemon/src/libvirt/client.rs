//! The `Hypervisor` implementation for libvirt-dbus.
//!
//! How libvirt 9.0 behaves when a qemu hangs (checked with SIGSTOP in `tests/tests/live/libvirt/`):
//! - The first call to its monitor blocks, holding the domain's job lock and a libvirt-dbus thread. Other calls that need the lock
//!   hold a thread for 30 s and then fail.
//! - `GetAllDomainStats` visits domains one by one, so the first one blocks too. NOWAIT only skips domains that are already locked.
//! - While that call is stuck, later NOWAIT calls return at once, with only state, interfaces and disk names for the hung domain.
//! - vCPU and emulator pins, scheduler parameters and metadata can be read without the lock; IOThreads cannot.
//!
//! So the bulk call times out in less than a tick and is repeated without the groups that need a monitor, which costs one sample of disk
//! statistics. While it remains stuck, a guest with incomplete statistics counts as busy, and if that persists as hung; it gets no calls
//! until it recovers. When several guests hang at once, each blocks a bulk call before it can be identified. Until all are, every
//! per-guest call first fetches that guest's statistics with NOWAIT, which reveals a hang without blocking.

use super::config::{BULK_TIMEOUT_PER_GUEST, LibvirtConfig};
use super::held::{self, Change};
use super::knobs::{KnobIo, Target, shift_period};
use super::limits::{Diagnosis, Subject};
use super::link::{Link, connect_proxy, domain_proxy, guest_of};
use super::moving::{self, Act, DomainStatus, Migration};
use super::proxies::{AFFECT_LIVE, BACKUP, ConnectProxy, DomainProxy, LIST_ACTIVE, METADATA_ELEMENT};
use super::stats::Coverage;
use super::{
    Found, GuestRef, GuestStats, Hypervisor, KnobValues, LibvirtError, LibvirtEvent, Metadata, metadata,
    stats,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use trimtab_base::units::GuestId;
use trimtab_tuner::knob::Knob;

/// XML prefix of the element that Trimtab writes.
const HELD_PREFIX: &str = "trimtab-held";
/// Statistics groups that do not use the qemu monitor and so cannot block.
const SAFE_GROUPS: u32 = stats::STATE | stats::INTERFACE;
/// Omits `VIR_DOMAIN_STATS_VCPU`: its `query-stats` interrupts every vCPU in qemu 7.1 to 8.0 (fixed by "kvm: reuse per-vcpu stats fd to
/// avoid vcpu interruption"). vCPUs are counted by their threads instead.
const ALL_GROUPS: u32 = SAFE_GROUPS | stats::BALLOON | stats::BLOCK;

/// A client of libvirt-dbus. A background task keeps it connected until it is dropped.
pub struct LibvirtDbus {
    pub(super) link: Arc<Link>,
    task: tokio::task::JoinHandle<()>,
    knobs: &'static [&'static dyn KnobIo],
}

impl std::fmt::Debug for LibvirtDbus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LibvirtDbus").field("link", &self.link).finish_non_exhaustive()
    }
}

impl Drop for LibvirtDbus {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl LibvirtDbus {
    /// Starts connecting in the background. Calls fail with `Away` until the `Connected` event. Needs a tokio runtime.
    pub fn start(config: LibvirtConfig, knobs: &'static [&'static dyn KnobIo]) -> Self {
        let link = Arc::new(Link::new(config));
        let task = tokio::spawn(link.clone().maintain());
        Self { link, task, knobs }
    }

    /// A client for a host without libvirt-dbus. Its only event is `Absent`, and all calls fail with `Away`.
    pub fn absent(config: LibvirtConfig) -> Self {
        let link = Arc::new(Link::new(config));
        link.give_up();
        Self { link, task: tokio::spawn(async {}), knobs: &[] }
    }

    /// The PID of the guest's qemu, if it has one.
    pub(crate) async fn pid(&self, id: GuestId) -> Result<Option<i32>, LibvirtError> {
        Ok(super::qemu_pid(&self.link.config.pid_dir, &self.name(id).await?))
    }

    /// Returns a function that wraps the guest's proxy in the `Target` on which knobs operate. Its name leads to its process, and is
    /// forgotten at every new connection.
    async fn target(
        &self,
        id: GuestId,
    ) -> Result<impl FnOnce(DomainProxy<'static>) -> Target + Send + use<>, LibvirtError> {
        let (name, pid_dir) = (self.name(id).await?, self.link.config.pid_dir.clone());
        let (helper, scheduler, xml) = (self.link.config.helper.clone(), OnceCell::new(), OnceCell::new());
        Ok(move |domain| Target { domain, name, pid_dir, helper, scheduler, xml })
    }

    /// Reads the knobs of these families. `xml` is the guest's live XML, if that has just been read.
    async fn read_knobs(
        &self,
        id: GuestId,
        families: Vec<&'static dyn KnobIo>,
        xml: Option<String>,
    ) -> Result<Found, LibvirtError> {
        let limit = self.link.config.read_timeout;
        let target = self.target(id).await?;
        self.domain("read", id, limit, move |domain| async move {
            let target = Target { xml: OnceCell::new_with(xml), ..target(domain) };
            let mut values = BTreeMap::new();
            for io in families {
                values.extend(io.read(&target).await?);
            }
            Ok(Found { values, target: Some(Arc::new(target)) })
        })
        .await
    }

    async fn xml(&self, id: GuestId) -> Result<String, LibvirtError> {
        let limit = self.link.config.read_timeout;
        self.domain("GetXMLDesc", id, limit, |domain| async move { domain.get_xml_desc(0).await }).await
    }

    fn parse_metadata(&self, id: GuestId, xml: &str) -> Result<Metadata, LibvirtError> {
        metadata::of_domain(xml).map_err(|error| LibvirtError::Refused {
            call: "GetXMLDesc",
            subject: self.link.names.label(id),
            text: error.to_string(),
        })
    }

    /// Makes a call on a guest's domain object, first probing the guest if it may be hung.
    pub(super) async fn domain<T, F, W>(
        &self,
        call: &'static str,
        id: GuestId,
        limit: Duration,
        work: W,
    ) -> Result<T, LibvirtError>
    where
        T: Send + 'static,
        F: Future<Output = zbus::Result<T>> + Send + 'static,
        W: FnOnce(DomainProxy<'static>) -> F + Send + 'static,
    {
        let path = self.path_of(id);
        let may_hang = self.link.limits.may_hang(id);
        let answer = self.link.call(call, Subject::Guest(id), limit, move |bus| async move {
            let domain = domain_proxy(&bus, path).await?;
            if may_hang
                && domain.get_stats(ALL_GROUPS, stats::NOWAIT).await?.coverage == Coverage::WithoutMonitor
            {
                return Ok(None);
            }
            work(domain).await.map(Some)
        });
        let Some(answer) = answer.await? else {
            let subject = self.link.names.label(id);
            return Err(match self.mark_incomplete(id, &subject) {
                Diagnosis::Busy => LibvirtError::Busy { call, subject },
                Diagnosis::Hung { .. } => {
                    let retry_in_ms = self.link.config.bulk_timeout.as_millis() as u64;
                    LibvirtError::BackedOff { subject, retry_in_ms }
                }
            });
        };
        if may_hang {
            self.mark_responsive(id);
        }
        Ok(answer)
    }

    /// Records that a guest's statistics were incomplete while a bulk call is stuck.
    fn mark_incomplete(&self, id: GuestId, name: &str) -> Diagnosis {
        let diagnosis = self.link.limits.mark_incomplete(id);
        if diagnosis == (Diagnosis::Hung { is_new: true }) {
            tracing::warn!(guest = name, "qemu does not answer: not tuned until it does");
        }
        diagnosis
    }

    /// Records that a guest's monitor responds.
    fn mark_responsive(&self, id: GuestId) {
        if self.link.limits.mark_complete(id) {
            tracing::info!(guest = self.link.names.label(id), "answers again");
        }
    }

    pub(super) fn path_of(&self, id: GuestId) -> String {
        format!("{}/domain/_{}", self.link.config.path, id.to_string().replace('-', "_"))
    }

    /// Makes a call on libvirt's connection object.
    async fn connection<T: Send + 'static, F: Future<Output = zbus::Result<T>> + Send + 'static>(
        &self,
        call: &'static str,
        subject: Subject,
        work: impl FnOnce(ConnectProxy<'static>) -> F + Send + 'static,
    ) -> Result<T, LibvirtError> {
        let (config, guests) = (&self.link.config, u32::try_from(self.link.names.len()).unwrap_or(u32::MAX));
        let limit = match subject {
            Subject::Bulk => config.bulk_timeout + BULK_TIMEOUT_PER_GUEST.saturating_mul(guests),
            _ => config.read_timeout,
        };
        let path = config.path.clone();
        let work = move |bus| async move { work(connect_proxy(&bus, path).await?).await };
        self.link.call(call, subject, limit, work).await
    }

    async fn all_stats(&self, groups: u32) -> Result<stats::Records, LibvirtError> {
        let flags = stats::ACTIVE | stats::NOWAIT;
        let get =
            move |host: ConnectProxy<'static>| async move { host.get_all_domain_stats(groups, flags).await };
        self.connection("GetAllDomainStats", Subject::Bulk, get).await
    }

    /// Looks up a guest's UUID by name, using the cache. `None` if the guest is gone.
    async fn resolve(&self, name: &str) -> Result<Option<GuestId>, LibvirtError> {
        if let Some(id) = self.link.names.id_of(name) {
            return Ok(Some(id));
        }
        let wanted = name.to_owned();
        let lookup = |host: ConnectProxy<'static>| async move { host.domain_lookup_by_name(&wanted).await };
        match self.connection("DomainLookupByName", Subject::Host, lookup).await {
            Ok(path) => Ok(guest_of(path.as_str()).inspect(|id| self.link.names.learn(*id, name))),
            // It has just stopped.
            Err(LibvirtError::Gone(_) | LibvirtError::Refused { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Looks up a guest's current name, using the cache.
    async fn name(&self, id: GuestId) -> Result<String, LibvirtError> {
        if let Some(name) = self.link.names.name_of(id) {
            return Ok(name);
        }
        let limit = self.link.config.read_timeout;
        // `Subject::Host` bypasses the guest's back-off: reading the name needs no monitor.
        let path = self.path_of(id);
        let get = move |bus| async move { domain_proxy(&bus, path).await?.name().await };
        let name = self.link.call("Name", Subject::Host, limit, get).await?;
        self.link.names.learn(id, &name);
        Ok(name)
    }

    /// Updates which guests count as hung, based on the bulk statistics.
    fn update_hung_guests(&self, records: &stats::Records) {
        let stuck = self.link.limits.bulk_is_stuck();
        for (name, record) in records {
            let Some(id) = record.stats.id else { continue };
            match record.coverage {
                Coverage::Complete => self.mark_responsive(id),
                Coverage::WithoutMonitor if stuck => {
                    self.mark_incomplete(id, name);
                }
                _ => {}
            }
        }
    }
}

impl Hypervisor for LibvirtDbus {
    async fn guests(&self) -> Result<Vec<GuestRef>, LibvirtError> {
        let list = |host: ConnectProxy<'static>| async move { host.list_domains(LIST_ACTIVE).await };
        let paths = self.connection("ListDomains", Subject::Host, list).await?;
        let mut guests = Vec::with_capacity(paths.len());
        for id in paths.iter().filter_map(|path| guest_of(path.as_str())) {
            match self.name(id).await {
                Ok(name) => guests.push(GuestRef { id, name, pid: None }),
                Err(LibvirtError::Gone(_) | LibvirtError::Refused { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(guests)
    }

    async fn bulk_stats(&self) -> Result<Vec<GuestStats>, LibvirtError> {
        let deep = if self.link.limits.bulk_may_ask_monitors() { ALL_GROUPS } else { SAFE_GROUPS };
        let mut records = match self.all_stats(deep).await {
            Err(LibvirtError::Timeout { .. } | LibvirtError::NoSlot { .. }) if deep == ALL_GROUPS => {
                self.all_stats(SAFE_GROUPS).await?
            }
            other => other?,
        };
        for (name, record) in &mut records {
            record.stats.id = self.resolve(name).await?;
        }
        if deep == ALL_GROUPS {
            self.update_hung_guests(&records);
        }
        Ok(records.into_iter().map(|(name, record)| GuestStats { name, ..record.stats }).collect())
    }

    async fn knobs(&self, id: GuestId) -> Result<KnobValues, LibvirtError> {
        Ok(self.read_knobs(id, self.knobs.to_vec(), None).await?.values)
    }

    async fn metadata_and_knobs(
        &self,
        id: GuestId,
    ) -> (Result<Metadata, LibvirtError>, Result<KnobValues, LibvirtError>) {
        let xml = self.xml(id).await;
        let found = self.read_knobs(id, self.knobs.to_vec(), xml.as_ref().ok().cloned()).await;
        (xml.and_then(|xml| self.parse_metadata(id, &xml)), found.map(|found| found.values))
    }

    async fn some_knobs(&self, id: GuestId, wanted: &[Knob]) -> Result<Found, LibvirtError> {
        let families = self.knobs.iter().filter(|io| wanted.iter().any(|&knob| (io.family().owns)(knob)));
        self.read_knobs(id, families.copied().collect(), None).await
    }

    async fn set_knob(&self, change: &Change, found: &Found) -> Result<(), LibvirtError> {
        let step = change.step().clone();
        let refused =
            |text: String| LibvirtError::Refused { call: "set", subject: step.guest_name.clone(), text };
        let io = self.knobs.iter().copied().find(|io| (io.family().owns)(step.knob));
        let io = io.ok_or_else(|| refused(format!("there is no knob {}", step.knob)))?;
        let (target, limit) = (self.target(step.guest).await?, self.link.config.write_timeout);
        let read = found.target.clone();
        self.domain("set", change.step().guest, limit, move |domain| async move {
            let target = read.unwrap_or_else(|| Arc::new(target(domain)));
            io.write(&target, step.knob, &step.to).await
        })
        .await
    }

    async fn shift_period(&self, id: GuestId, ms: i64) -> Result<(), LibvirtError> {
        let (target, limit) = (self.target(id).await?, self.link.config.write_timeout);
        self.domain("SetSchedulerParameters", id, limit, move |domain| async move {
            shift_period(&target(domain), ms).await
        })
        .await
    }

    async fn metadata(&self, id: GuestId) -> Result<Metadata, LibvirtError> {
        self.parse_metadata(id, &self.xml(id).await?)
    }

    async fn set_held(&self, id: GuestId, xml: &str) -> Result<(), LibvirtError> {
        let (limit, xml) = (self.link.config.write_timeout, xml.to_owned());
        self.domain("SetMetadata", id, limit, move |domain| async move {
            domain.set_metadata(METADATA_ELEMENT, &xml, HELD_PREFIX, held::NAMESPACE, AFFECT_LIVE).await
        })
        .await
    }

    async fn job_active(&self, id: GuestId) -> Result<bool, LibvirtError> {
        let limit = self.link.config.read_timeout;
        let (kind, stats) = self
            .domain("GetJobStats", id, limit, |domain| async move { domain.get_job_stats(0).await })
            .await?;
        // Backups can take hours and do not conflict with knob changes.
        let operation = stats.get("operation").and_then(|value| stats::number(value));
        Ok(kind != 0 && operation != Some(BACKUP))
    }

    async fn polled_ns(&self, id: GuestId) -> Result<Option<u64>, LibvirtError> {
        let limit = self.link.config.read_timeout;
        let get = |domain: DomainProxy<'static>| async move {
            domain.get_stats(stats::CPU_TOTAL, stats::NOWAIT).await
        };
        Ok(self.domain("GetStats", id, limit, get).await?.polled_ns)
    }

    async fn domain_status(&self, id: GuestId) -> Result<Option<DomainStatus>, LibvirtError> {
        moving::domain_status(&self.link, id, self.path_of(id)).await
    }

    async fn migrate(&self, id: GuestId, migration: &Migration) -> Result<(), LibvirtError> {
        moving::migrate(&self.link, id, self.path_of(id), self.pid(id).await?, migration).await
    }

    async fn act(&self, id: GuestId, act: Act) -> Result<(), LibvirtError> {
        moving::act(&self.link, self.path_of(id), act).await
    }

    async fn may_act(&self) -> bool {
        moving::may_act(&self.link, self.path_of(GuestId::default())).await
    }

    async fn next_event(&self) -> LibvirtEvent {
        self.link.events.next().await
    }
}
