//! The state that the control loop keeps for each guest between ticks.

use crate::figures::Feed;
use crate::libvirt::held::Saved;
use crate::libvirt::metadata;
use crate::libvirt::{Backend, GuestRef, GuestStats, LibvirtError, Metadata, trace_volumes};
use crate::sensors::GuestReading;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_tuner::knob::{Knob, KnobValue, is_context};
use trimtab_tuner::sample::{DiskPlace, GuestMeta, GuestSample, GuestState, PsiSet, ThreadSample};

/// A guest's libvirt metadata, with the parsed record of the knobs that Trimtab holds.
pub type GuestMetadata = (Metadata, Saved);

/// A libvirt query about one guest. At most one of each kind is in flight per guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuestQuery {
    /// Knob values.
    Knobs,
    /// Metadata element.
    Metadata,
    /// Active job.
    Job,
    /// Time of halt polling.
    Polling,
}

impl GuestQuery {
    /// What has to be known of every guest.
    pub(super) const ALL: [Self; 3] = [Self::Knobs, Self::Metadata, Self::Job];
}

/// A guest that the loop is tracking.
#[derive(Clone, Debug, Default)]
pub struct TrackedGuest {
    /// The guest's next sample, filled in as data arrives.
    pub next: GuestSample,
    /// Whether its metadata was read; until then it is treated as excluded.
    pub is_known: bool,
    /// Whether its qemu has exited. It is then missing from the samples until its next one is known, because libvirt already lists a
    /// guest that is still starting, and the new process's knobs would look like an admin's changes to the old one.
    pub has_exited: bool,
    /// The backend that tunes it, once its metadata has been read.
    pub backend: Backend,
    /// Knob values read since the last tick. They are delayed by one tick so that they are never newer than the host sample: otherwise an
    /// affinity narrowed by CPUs going offline would look like an admin's change.
    pub fresh_knobs: Option<BTreeMap<Knob, KnobValue>>,
    /// Whether libvirt has reported a changed tunable since the last tick, which may be a new CPU quota.
    pub is_retuned: bool,
    /// The last knob values as text, cached for the view.
    pub knobs: Arc<BTreeMap<String, String>>,
    /// Queries waiting for a free slot.
    pub wanted: BTreeSet<GuestQuery>,
    /// Queries that timed out or found no slot, to be retried at the next tick.
    pub retry: BTreeSet<GuestQuery>,
    /// Whether the guest is being migrated to or from this host.
    pub migrating: bool,
    /// Whether this host has promised room to it, and waits for its migration to end.
    pub is_incoming: bool,
    /// Resident memory of its qemu process, once libvirt has reported it.
    pub resident_kib: Option<u64>,
    /// Its disks according to its XML, which does not say where the volumes of a storage pool are.
    pub places: Vec<DiskPlace>,
    /// The paths of its disks by target name, according to its statistics. Either these or `places` may arrive first.
    pub paths: BTreeMap<String, String>,
    /// Its application's own figure, if one is supplied.
    pub feed: Option<Box<Feed>>,
}

impl TrackedGuest {
    /// A newly discovered guest, with all queries pending.
    pub fn new(name: String) -> Self {
        let meta = Arc::new(GuestMeta { excluded: true, ..GuestMeta::default() });
        let next = GuestSample { name, meta, state: GuestState::Unknown, ..GuestSample::default() };
        Self { next, wanted: GuestQuery::ALL.into(), ..Self::default() }
    }

    /// The name that libvirt has for it, or Proxmox's number.
    pub fn listed_name(&self) -> &str {
        self.next.meta.alias.as_deref().unwrap_or(&self.next.name)
    }

    fn set_listed_name(&mut self, name: String) {
        match &self.next.meta.alias {
            None => self.next.name = name,
            Some(alias) if *alias == name => {}
            Some(_) => Arc::make_mut(&mut self.next.meta).alias = Some(name),
        }
    }

    /// Resets the state for a new qemu process, whose knobs and metadata may all differ.
    pub fn restarted(&mut self, pid: i32) {
        *self = Self::new(self.listed_name().to_owned());
        self.next.pid = Some(pid);
    }

    /// Updates whether the guest is responsive, and schedules a retry if needed.
    pub fn answered<T>(&mut self, query: GuestQuery, answer: &Result<T, LibvirtError>) {
        match answer {
            Ok(_) => self.next.unresponsive = false,
            Err(LibvirtError::Timeout { .. } | LibvirtError::BackedOff { .. }) => {
                self.next.unresponsive = true;
                self.retry.insert(query);
            }
            // The call was never made, so the guest is not to blame.
            Err(LibvirtError::NoSlot { .. } | LibvirtError::Busy { .. }) => {
                self.retry.insert(query);
            }
            // The resync after a reconnect or lifecycle event repeats the query.
            Err(LibvirtError::Gone(_) | LibvirtError::Away(_)) => {}
            Err(LibvirtError::Refused { .. }) => {}
        }
    }

    /// Applies bulk statistics received at `at`. A busy domain reports no disks; its other counters are then ignored as well.
    pub fn apply_stats(&mut self, stats: GuestStats, at: MonoNs) {
        self.resident_kib = stats.resident_kib.or(self.resident_kib);
        self.set_listed_name(stats.name);
        let next = &mut self.next;
        next.state = stats.state;
        let Some(blocks) = stats.blocks else { return };
        let paths: BTreeMap<_, _> =
            blocks.iter().filter_map(|it| Some((it.name.clone(), it.path.clone()?))).collect();
        if self.paths != paths {
            self.paths = paths;
            next.disks = trace_volumes(&self.places, &self.paths).into();
        }
        next.stats_at = Some(at);
        next.blocks = blocks;
        next.nets = stats.nets.unwrap_or(std::mem::take(&mut next.nets));
        next.balloon_kib = stats.balloon_kib.or(next.balloon_kib);
        next.memory_stats = stats.memory.or(next.memory_stats);
    }

    /// Applies this tick's sensor reading. Returns the thread samples and cgroup pressure for the pending sample.
    pub fn apply_reading(&mut self, reading: GuestReading) -> (Vec<ThreadSample>, PsiSet) {
        let next = &mut self.next;
        next.vcpus = vcpus(&reading.threads).or(next.vcpus);
        (next.together, next.spin) = (reading.together, reading.spin);
        next.throttled_ns = reading.throttled_ns;
        next.memory = reading.memory;
        if let Some(readings) = reading.readings {
            next.readings = readings;
        }
        (reading.threads, reading.psi)
    }

    /// Starts a tick, before the host is sampled: moves the knob values read so far into the sample, and requeues failed queries.
    pub fn tick(&mut self) {
        if let Some(knobs) = self.fresh_knobs.take() {
            self.next.knobs = Some(knobs);
        }
        self.wanted.append(&mut self.retry);
    }

    /// Stores knob values read from libvirt.
    pub fn apply_knobs(&mut self, knobs: BTreeMap<Knob, KnobValue>) {
        let text = |(knob, value): (&Knob, &KnobValue)| (knob.to_string(), value.to_string());
        self.knobs = Arc::new(knobs.iter().filter(|(knob, _)| !is_context(**knob)).map(text).collect());
        self.fresh_knobs = Some(knobs);
    }

    /// Applies the result of a metadata query. After a timeout the old metadata stays; after a refusal the guest is excluded.
    pub fn apply_metadata(&mut self, answer: Result<GuestMetadata, LibvirtError>) {
        match answer {
            Ok((metadata, saved)) => {
                let mut meta = parse_settings(&self.next.name, metadata.settings.as_deref());
                meta.rules.manager = metadata.manager;
                meta.is_named_by_user = metadata.is_named_by_user;
                if let Some(why) = metadata.hands_off {
                    (meta.excluded, meta.unclear) = (true, Some(why.to_owned()));
                }
                let listed = self.listed_name().to_owned();
                (self.next.name, meta.alias) = match metadata.shown_name {
                    Some(shown) => (shown, Some(listed)),
                    None => (listed, None),
                };
                (self.next.meta, self.backend) = (Arc::new(meta), metadata.backend);
                self.places = metadata.disks;
                self.next.disks = trace_volumes(&self.places, &self.paths).into();
                self.next.definition = Some(Arc::new(metadata.definition));
                self.next.holdings = Some(Arc::new(saved.into_holdings()));
                self.is_known = true;
            }
            Err(error) => {
                // The start of the back-off has already been logged.
                if !matches!(error, LibvirtError::BackedOff { .. }) {
                    tracing::warn!(%error, guest = self.next.name, "metadata not read");
                }
                if matches!(error, LibvirtError::Refused { .. }) {
                    Arc::make_mut(&mut self.next.meta).excluded = true;
                    self.is_known = false;
                }
            }
        }
    }

    /// Discards the values and the record that were read before our own write, which would look like somebody else's change.
    pub fn forget_read_back(&mut self) {
        self.fresh_knobs = None;
        (self.next.knobs, self.next.holdings) = (None, None);
    }

    /// Builds this tick's sample of the guest. Statistics and knob values are consumed, so each appears in only one sample. Knob
    /// values wait for the record, without which they mean nothing.
    pub fn sample(&mut self, threads: Vec<ThreadSample>, psi: PsiSet) -> GuestSample {
        let (blocks, nets) = (std::mem::take(&mut self.next.blocks), std::mem::take(&mut self.next.nets));
        let (stats_at, knobs) =
            (self.next.stats_at.take(), self.next.knobs.take_if(|_| self.next.holdings.is_some()));
        let job_active = self.next.job_active || self.migrating;
        GuestSample { threads, psi, blocks, nets, stats_at, knobs, job_active, ..self.next.clone() }
    }
}

/// Parses the admin's settings in a guest's metadata, and logs any errors.
fn parse_settings(name: &str, xml: Option<&str>) -> GuestMeta {
    let (mut meta, problems) = xml.map(|xml| metadata::parse(name, xml)).unwrap_or_default();
    meta.unclear =
        problems.first().map(|problem| format!("metadata, {}: {}", problem.element, problem.problem));
    for problem in problems {
        tracing::warn!("{problem}");
    }
    meta
}

/// Counts the online vCPUs by their threads. Single-threaded TCG counts as one.
fn vcpus(threads: &[ThreadSample]) -> Option<u32> {
    let count = threads.iter().filter(|thread| !thread.role.is_service()).count();
    u32::try_from(count).ok().filter(|&count| count > 0)
}

/// Brings the table in line with the list of active domains. Returns the guests that are new and those that are gone.
pub fn reconcile(
    table: &mut BTreeMap<GuestId, TrackedGuest>,
    active: Vec<GuestRef>,
) -> (Vec<GuestId>, Vec<GuestId>) {
    let present: BTreeSet<GuestId> = active.iter().map(|g| g.id).collect();
    let gone: Vec<GuestId> = table.keys().filter(|id| !present.contains(id)).copied().collect();
    for id in &gone {
        table.remove(id);
    }
    let mut new = Vec::new();
    for GuestRef { id, name, .. } in active {
        match table.get_mut(&id) {
            Some(guest) => guest.set_listed_name(name),
            None => {
                table.insert(id, TrackedGuest::new(name));
                new.push(id);
            }
        }
    }
    (new, gone)
}
