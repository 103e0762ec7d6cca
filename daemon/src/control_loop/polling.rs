//! Schedules libvirt queries about guests and applies their results.

use super::guests::{GuestMetadata, GuestQuery, TrackedGuest, reconcile};
use super::{ControlLoop, Work};
use crate::libvirt::{GuestRef, GuestStats, LibvirtError, manager_by_agent, qemu_pid};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_client::records::states::LIBVIRT_UNUSED;
use trimtab_cluster::controller::Event;
use trimtab_cluster::state::LibvirtState;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::rates::{GuestRates, RoleRates};
use trimtab_tuner::sample::GuestState;

/// Time between refreshes of the guest list, in case a lifecycle event was lost.
const RESYNC_MS: u64 = 30_000;
/// Time between periodic reads of a guest's knobs.
const READBACK_MS: u64 = 30_000;
/// Time between reads of a guest whose knobs Trimtab has changed: an admin's override must be noticed soon, even if its event is lost.
const READBACK_TURNED_MS: u64 = 5_000;
/// While reads take longer than this, a guest with changed knobs is read only as often as the others, because the reads take CPU time
/// from the guests. A write still checks the knob first, so an override that is noticed late is not overwritten.
const SLOW_READBACK: Duration = Duration::from_millis(READBACK_TURNED_MS / 20);
/// Time between checks for an active libvirt job, retries of unread metadata and readings of halt polling.
const JOB_MS: u64 = 5_000;
/// Maximum number of guests per second for each periodic query, which stretches the periods above 50 guests. Assumes that libvirt handles
/// about 100 queries per second (200 guests, two cores), some of which admins need.
const GUESTS_PER_S: u64 = 10;
/// The longest time for which knob changes hold back queries. They only take longer when libvirt is slow or rejects them.
const WRITE_PRIORITY_MS: u64 = 10_000;

impl ControlLoop {
    /// Applies the bulk statistics. If they missed the deadline, they go into the next sample with their arrival time.
    pub fn on_stats(&mut self, now: MonoNs, answer: Result<Vec<GuestStats>, LibvirtError>) -> Vec<Work> {
        let mut work = Vec::new();
        self.stats_in_flight = false;
        // Wait as long as the call took, so that libvirt is free at least half of the time.
        self.stats_due = MonoNs(now.0 + now.0.saturating_sub(self.stats_requested.0));
        match answer {
            Ok(stats) => {
                for record in stats {
                    match record.id.and_then(|id| self.guests.get_mut(&id)) {
                        Some(guest) => guest.apply_stats(record, now),
                        None => self.list_wanted = true,
                    }
                }
            }
            Err(error) => tracing::debug!(%error, "no statistics"),
        }
        self.finish_sample(&mut work);
        work
    }

    /// Applies the list of active domains.
    pub fn on_guests(&mut self, answer: Result<Vec<GuestRef>, LibvirtError>) -> Vec<Work> {
        self.list_in_flight = false;
        let mut work = Vec::new();
        let active = match answer {
            Ok(active) => active,
            Err(error) => {
                tracing::warn!(%error, "cannot list the guests");
                self.list_wanted = true;
                return work;
            }
        };
        self.is_listed = true;
        let pids: BTreeMap<_, _> = active.iter().filter_map(|guest| Some((guest.id, guest.pid?))).collect();
        let (new, gone) = reconcile(&mut self.guests, active);
        work.extend(self.legacy.retain(|id| self.guests.contains_key(id)));
        for id in gone {
            tracing::info!(guest = %id, "guest is gone");
            self.query_queue.mark_stale(id);
        }
        for id in &new {
            tracing::info!(guest = %id, name = self.guests[id].next.name, "guest found");
        }
        for (&id, guest) in &mut self.guests {
            let pid = pids.get(&id).copied().or_else(|| qemu_pid(&self.options.pid_dir, guest.listed_name()));
            if let Some(pid) = pid.filter(|_| pid != guest.next.pid) {
                guest.restarted(pid);
                self.query_queue.mark_stale(id);
            }
            guest.is_incoming = self.cluster.expects(guest.listed_name());
            // Pacemaker can take over a running guest without any event in libvirt.
            let is_plain = guest.next.meta.rules.manager.is_none();
            let manager = manager_by_agent(Path::new("/"), guest.listed_name()).filter(|_| is_plain);
            if manager.is_some() {
                Arc::make_mut(&mut guest.next.meta).rules.manager = manager;
            }
            self.query_queue.enqueue(id, guest, manager.map(|_| GuestQuery::Metadata));
        }
        self.send_queries(&mut work);
        work
    }

    /// Takes note of the time that reading one guest's knobs has taken. A single late answer counts little.
    pub(crate) fn note_readback_time(&mut self, took: Duration) {
        self.readback_time = (3 * self.readback_time + took.min(3 * SLOW_READBACK)) / 4;
    }

    /// Applies the knob values read from one guest.
    pub fn on_knobs(
        &mut self,
        id: GuestId,
        answer: Result<BTreeMap<Knob, KnobValue>, LibvirtError>,
    ) -> Vec<Work> {
        if let Some(guest) = self.answered(id, GuestQuery::Knobs, &answer) {
            match answer {
                // Another read is queued, so this result may predate a change.
                Ok(_) if guest.wanted.contains(&GuestQuery::Knobs) => {}
                Ok(knobs) => guest.apply_knobs(knobs),
                Err(error) => tracing::debug!(%error, "knobs not read back"),
            }
        }
        self.send_next_queries(id)
    }

    /// Applies a guest's metadata, and starts the handover if it has a move mark. If libvirt refuses to return the metadata, the guest is
    /// not tuned, because it might be excluded.
    pub fn on_metadata(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        id: GuestId,
        answer: Result<GuestMetadata, LibvirtError>,
    ) -> Vec<Work> {
        let mut work = Vec::new();
        let current = self.query_queue.answered(id, GuestQuery::Metadata);
        let mark = answer.as_ref().ok().and_then(|(metadata, _)| metadata.mark).filter(|_| current);
        if let Some(guest) = self.guests.get_mut(&id).filter(|_| current) {
            guest.answered(GuestQuery::Metadata, &answer);
            let carried = answer.as_ref().ok();
            work.extend(carried.and_then(|(_, saved)| self.legacy.migrate(id, &guest.next.name, saved)));
            // Keep the guest excluded until its schema 4 records are in its metadata.
            if !matches!(work[..], [Work::Perform(..)]) {
                guest.apply_metadata(answer);
            }
        }
        work.extend(self.send_next_queries(id));
        if let Some(mark) = mark {
            self.tell_cluster(now, wall, Event::Marked(id, mark), &mut work);
            self.publish_cluster_changes(wall);
        }
        work
    }

    /// Whether the engine has taken over the record of held knobs in this run of the guest.
    pub(crate) fn has_adopted(&self, id: GuestId) -> bool {
        let both = self.guests.get(&id).zip(self.engine.host().guests.get(&id));
        both.is_some_and(|(tracked, guest)| {
            tracked.is_known
                && guest.knobs.is_known()
                && tracked.next.pid.is_none_or(|pid| guest.pid == Some(pid))
        })
    }

    /// Records whether a guest has an active libvirt job.
    pub fn on_job(&mut self, id: GuestId, answer: &Result<bool, LibvirtError>) -> Vec<Work> {
        if let Some(guest) = self.answered(id, GuestQuery::Job, answer)
            && let Ok(active) = answer
        {
            guest.next.job_active = *active;
        }
        self.send_next_queries(id)
    }

    /// Records a guest's time of halt polling.
    pub fn on_polling(
        &mut self,
        now: MonoNs,
        id: GuestId,
        answer: &Result<Option<u64>, LibvirtError>,
    ) -> Vec<Work> {
        if let Some(guest) = self.answered(id, GuestQuery::Polling, answer)
            && let Ok(Some(ns)) = answer
        {
            guest.next.polled = Some((now, *ns));
        }
        self.send_next_queries(id)
    }

    /// Marks a query as complete and returns its guest, or `None` if the reply is stale.
    fn answered<T>(
        &mut self,
        id: GuestId,
        query: GuestQuery,
        answer: &Result<T, LibvirtError>,
    ) -> Option<&mut TrackedGuest> {
        let current = self.query_queue.answered(id, query);
        let guest = self.guests.get_mut(&id).filter(|_| current)?;
        guest.answered(query, answer);
        Some(guest)
    }

    pub(super) fn enqueue(&mut self, id: GuestId, query: GuestQuery, work: &mut Vec<Work>) {
        if let Some(guest) = self.guests.get_mut(&id) {
            self.query_queue.enqueue(id, guest, [query]);
        }
        self.send_queries(work);
    }

    /// Sends as many queued queries as there are free slots. Writes hold back all but a guest's first reading, so what their own events
    /// call for is read once, at the end.
    pub(super) fn send_queries(&mut self, work: &mut Vec<Work>) {
        let (is_writing, known) = (self.writes_have_priority(), &self.engine.host().guests);
        let must_wait = |id| is_writing && known.get(&id).is_some_and(|guest| guest.knobs.is_known());
        self.query_queue.send_queries(&mut self.guests, self.options.max_queries, must_wait, work);
    }

    /// Whether the bulk statistics are held back for writes. A guest whose state they have not told yet could not be tuned.
    pub(super) fn stats_must_wait(&self) -> bool {
        self.writes_have_priority()
            && self.guests.values().all(|guest| guest.next.state != GuestState::Unknown)
    }

    /// Whether queries are held back while knobs are being changed. With two calls in flight, libvirt-dbus often stalls one until it is
    /// nudged (see `libvirt::calls`), and 160 changes would take half a minute.
    fn writes_have_priority(&self) -> bool {
        self.engine.is_busy() && self.busy_ticks < self.options.ticks(WRITE_PRIORITY_MS)
    }

    /// Requeues the guest if it has more queries, and fills the slot that its reply has freed.
    fn send_next_queries(&mut self, id: GuestId) -> Vec<Work> {
        let mut work = Vec::new();
        if let Some(guest) = self.guests.get_mut(&id) {
            self.query_queue.enqueue(id, guest, []);
        }
        self.send_queries(&mut work);
        work
    }

    /// Whether queries about guests can be answered.
    pub(super) fn can_ask(&self) -> bool {
        match &self.libvirt {
            LibvirtState::Away(why) => why == LIBVIRT_UNUSED,
            state => *state == LibvirtState::Connected,
        }
    }

    pub(super) fn list_guests(&mut self, work: &mut Vec<Work>) {
        if self.list_wanted && !self.list_in_flight && self.can_ask() {
            self.list_wanted = false;
            self.list_in_flight = true;
            work.push(Work::ListGuests);
        }
    }

    /// Queues the periodic queries, staggered across ticks by each guest's index.
    pub(super) fn schedule_queries(&mut self, work: &mut Vec<Work>) {
        if !self.can_ask() {
            return;
        }
        if self.tick.is_multiple_of(self.options.ticks(RESYNC_MS)) {
            self.list_wanted = true;
        }
        self.list_guests(work);
        let least_ms = (self.guests.len() as u64).div_ceil(GUESTS_PER_S) * 1000;
        let every = |ms: u64| self.options.ticks(ms.max(least_ms));
        for (slot, (&id, guest)) in self.guests.iter_mut().enumerate() {
            guest.is_incoming = self.cluster.expects(guest.listed_name());
            let phase = self.tick + slot as u64;
            let may_be_turned =
                self.readback_time < SLOW_READBACK && phase.is_multiple_of(every(READBACK_TURNED_MS));
            let known = self.engine.host().guests.get(&id).filter(|_| may_be_turned);
            let turned = known.is_some_and(|known| known.knobs.holds_any());
            let knobs = (turned || phase.is_multiple_of(every(READBACK_MS))).then_some(GuestQuery::Knobs);
            let often = phase.is_multiple_of(every(JOB_MS));
            // A write waits for the end of the job, or for any answer.
            let is_blocked = guest.next.job_active || guest.next.unresponsive;
            let has_work =
                || self.engine.host().guests.get(&id).is_some_and(|known| !known.knobs.is_settled());
            let job = (often || (is_blocked && has_work())).then_some(GuestQuery::Job);
            let metadata = (often && !guest.is_known).then_some(GuestQuery::Metadata);
            // Asking may interrupt its vCPUs. That is nothing to a guest that leaves guest mode all the time, unless it is isolated.
            let is_isolated =
                |vcpu: &RoleRates| vcpu.last_cpu.is_none_or(|cpu| self.sensors.is_isolated(cpu));
            let may_poll = |rates: &GuestRates| rates.may_poll() && !rates.vcpus().any(is_isolated);
            let polling =
                (often && self.rates.guests.get(&id).is_some_and(may_poll)).then_some(GuestQuery::Polling);
            self.query_queue.enqueue(id, guest, [knobs, job, metadata, polling].into_iter().flatten());
        }
        self.send_queries(work);
    }
}
