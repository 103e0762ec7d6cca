//! The control loop's state machine: it takes ticks, libvirt replies and requests, feeds the engine, and returns [`Work`].
//!
//! ```text
//! tick ──> read host + threads ──> request bulk statistics ──┬─ answer ──┐
//!                                                            └─ deadline ┴─> engine ──> effects
//! ```
//! Tick timing never depends on libvirt: /proc is read at the tick, and the engine gets the sample by the deadline, with or without fresh
//! statistics. Nothing here waits or reads a clock; `run` passes the time in and performs the work.

pub mod cluster;
mod figures;
mod gains;
pub mod guests;
mod jobs;
pub(crate) mod layout;
pub mod legacy;
mod polling;
mod query_queue;
mod recording;
pub mod requests;
mod stops;
#[cfg(test)]
mod tests;
mod tryout;
pub mod undo;
mod view;
mod work;

pub use work::{JournalQuery, Work};

use crate::actuators::Written;
use crate::figures::Directory;
use crate::handle::View;
use crate::libvirt::{LibvirtEvent, Processes};
use crate::local_time::utc_offset_s;
use crate::sensors::{Energy, Hardware, Sensors, StallsFor};
use cluster::{Clients, Cluster};
use gains::Gains;
use guests::{GuestQuery, TrackedGuest};
use legacy::Legacy;
use query_queue::QueryQueue;
use recording::Recordings;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_client::records::TryEnd;
use trimtab_client::records::states::LIBVIRT_UNUSED;
use trimtab_cluster::controller::Event;
use trimtab_cluster::state::LibvirtState;
use trimtab_tuner::config::OnStop;
use trimtab_tuner::decision::{Batch, Decision, Effect};
use trimtab_tuner::engine::Engine;
use trimtab_tuner::gain::Gain;
use trimtab_tuner::metrics::Catalogue;
use trimtab_tuner::rates::Rates;
use trimtab_tuner::sample::{HostSample, PsiSet, Sample, ThreadSample};

/// Time between two writes of the gains to the journal. A crash loses at most so much of them.
const SAVE_GAINS_MS: u64 = 300_000;

/// The part of a sample that was read from /proc, waiting for libvirt's statistics.
#[derive(Debug)]
struct PendingSample {
    at: MonoNs,
    wall: UnixMs,
    host: HostSample,
    /// Thread samples and cgroup pressure of each guest.
    threads: BTreeMap<GuestId, (Vec<ThreadSample>, PsiSet)>,
}

/// Settings of the control loop.
#[derive(Clone, Debug)]
pub struct LoopOptions {
    /// Directory of qemu's pid files.
    pub pid_dir: PathBuf,
    /// Finds the name and the PID of each qemu by those files, for the times when libvirt does not list the guests. `None` if
    /// they cannot be known.
    pub running: fn(&Path) -> Option<Processes>,
    /// The time between two ticks.
    pub interval_ms: u64,
    /// Ticks between two samples written to the journal.
    pub journal_every_ticks: u64,
    /// Maximum number of per-guest queries in flight. Fewer than the libvirt call slots, to leave one for the bulk statistics.
    pub max_queries: usize,
}

impl LoopOptions {
    /// The number of ticks in this time, but at least one.
    fn ticks(&self, ms: u64) -> u64 {
        (ms / self.interval_ms).max(1)
    }
}

/// The state of the control loop.
pub struct ControlLoop {
    engine: Engine,
    stopped: stops::Stopped,
    tryout: Option<tryout::Tryout>,
    sensors: Sensors,
    options: LoopOptions,
    guests: BTreeMap<GuestId, TrackedGuest>,
    query_queue: QueryQueue,
    tick: u64,
    /// Consecutive ticks during which knob changes were in progress.
    busy_ticks: u64,
    pending: Option<PendingSample>,
    stats_in_flight: bool,
    /// When the bulk statistics were last requested, and the earliest time for the next request.
    stats_requested: MonoNs,
    stats_due: MonoNs,
    /// The moving mean of the time that reading a guest's knobs takes.
    readback_time: Duration,
    list_in_flight: bool,
    list_wanted: bool,
    /// Whether libvirt has listed the guests since it was last connected.
    is_listed: bool,
    libvirt: LibvirtState,
    store_health: String,
    rates: Arc<Rates>,
    /// Recent decisions, newest first. In `Arc`s because every view shares them.
    decisions: Vec<Arc<Decision>>,
    gains: Gains,
    figures_dir: Option<Directory>,
    figures_status: Option<String>,
    alignments: BTreeMap<GuestId, jobs::Alignment>,
    restore_waiters: Vec<undo::RestoreWaiter>,
    recordings: Recordings,
    view: watch::Sender<Arc<View>>,
    policy_toml: String,
    /// Changed configuration keys that need a restart.
    awaits_restart: Vec<String>,
    catalogue: Arc<Catalogue>,
    legacy: Legacy,
    cluster: Cluster,
    clients: Clients,
    /// `None` if `sensors.health` is off.
    hardware: Option<Hardware>,
    energy: Energy,
    /// The energy used since the daemon started, if the machine reports its power draw.
    joules: Option<f64>,
}

impl ControlLoop {
    /// Creates the loop. `newest` are the journal's most recent decisions, newest first.
    pub fn new(
        engine: Engine,
        sensors: Sensors,
        options: LoopOptions,
        newest: Vec<Decision>,
        policy_toml: String,
        legacy: Legacy,
        view: watch::Sender<Arc<View>>,
    ) -> Self {
        let catalogue = Arc::new(sensors.catalogue());
        Self {
            stopped: stops::Stopped::new(engine.host().config.mode),
            tryout: None,
            engine,
            sensors,
            query_queue: QueryQueue::default(),
            options,
            guests: BTreeMap::new(),
            tick: 0,
            busy_ticks: 0,
            pending: None,
            stats_in_flight: false,
            stats_requested: MonoNs(0),
            stats_due: MonoNs(0),
            readback_time: Duration::ZERO,
            list_in_flight: false,
            list_wanted: true,
            is_listed: false,
            libvirt: LibvirtState::Connecting,
            store_health: "ok".to_owned(),
            rates: Arc::default(),
            decisions: newest.into_iter().map(Arc::new).collect(),
            gains: Gains::default(),
            figures_dir: None,
            figures_status: None,
            alignments: BTreeMap::new(),
            restore_waiters: Vec::new(),
            recordings: Recordings::default(),
            view,
            policy_toml,
            awaits_restart: Vec::new(),
            catalogue,
            legacy,
            cluster: Cluster::default(),
            clients: Clients::default(),
            hardware: None,
            energy: Energy::default(),
            joules: None,
        }
    }

    /// Continues the gains that the journal has.
    #[must_use]
    pub fn with_gains(self, saved: BTreeMap<GuestId, Gain>) -> Self {
        Self { gains: Gains::new(saved), ..self }
    }

    /// Joins the cluster, resumes interrupted moves and publishes an initial view.
    pub fn begin(&mut self, now: MonoNs, wall: UnixMs, store_health: String) -> Vec<Work> {
        self.store_health = store_health;
        let mut work = Vec::new();
        self.apply_stops(now, wall, &mut work);
        self.tell_cluster(now, wall, Event::Begin, &mut work);
        self.publish(wall);
        work
    }

    /// Starts a tick: samples the host and its guests, and requests libvirt's statistics.
    pub fn on_tick(&mut self, at: MonoNs, wall: UnixMs, store_health: String) -> Vec<Work> {
        let mut work = Vec::new();
        self.answer_restore_waiters(at);
        self.advance_try(at, wall, &mut work);
        self.store_health = store_health;
        self.finish_sample(&mut work);
        self.tick += 1;
        self.busy_ticks = if self.engine.is_busy() { self.busy_ticks + 1 } else { 0 };
        for (&id, guest) in &mut self.guests {
            guest.tick();
            self.query_queue.enqueue(id, guest, []);
        }
        self.tick_figures(at, wall);
        self.tick_cluster(at, wall, &mut work);
        self.sensors.set_time(at);
        let host = HostSample {
            utc_offset_s: utc_offset_s(wall),
            health: self.cluster.health_totals().clone(),
            cpu_joules: self.energy.cpu_joules(),
            machine_watts: self.energy.machine_watts(),
            ..self.sensors.host()
        };
        let (mut threads, mut demand) = (BTreeMap::new(), StallsFor::Nobody);
        for (&id, guest) in &mut self.guests {
            let Some(pid) = guest.next.pid else { continue };
            let mut wanted = self.engine.wanted(id, at);
            wanted.limits |= std::mem::take(&mut guest.is_retuned);
            if wanted.stalls {
                demand = StallsFor::Tuner;
            } else if self.engine.host().guests.get(&id).is_some_and(|it| it.finding.role.is_active()) {
                demand = demand.max(StallsFor::Display);
            }
            match self.sensors.read(pid, wanted) {
                Some(reading) => {
                    threads.insert(id, guest.apply_reading(reading));
                }
                None => {
                    // qemu has exited; refresh the list of guests.
                    (guest.next.pid, guest.has_exited) = (None, true);
                    self.list_wanted = true;
                }
            }
        }
        let all: Vec<_> = threads.iter().map(|(id, (threads, _))| (*id, &threads[..])).collect();
        let mut stalls = self.sensors.stalls(&all, demand);
        self.guests.iter_mut().for_each(|(id, guest)| guest.next.stalls = stalls.remove(id));
        self.pending = Some(PendingSample { at, wall, host, threads });
        self.schedule_queries(&mut work);
        self.align(at, &mut work);
        if self.is_listed {
            if !self.stats_in_flight && (at < self.stats_due || self.stats_must_wait()) {
                self.finish_sample(&mut work);
            } else if !self.stats_in_flight {
                (self.stats_in_flight, self.stats_requested) = (true, at);
                work.push(Work::BulkStats);
            }
        } else {
            // The engine would treat missing guests as stopped.
            self.pending = None;
            self.publish(wall);
            work.push(Work::Heartbeat);
        }
        work
    }

    /// Completes the tick without libvirt's statistics if they are still outstanding.
    pub fn on_deadline(&mut self, tick: u64) -> Vec<Work> {
        let mut work = Vec::new();
        if tick == self.tick {
            self.finish_sample(&mut work);
        }
        work
    }

    /// Number of the last tick.
    pub fn tick(&self) -> u64 {
        self.tick
    }

    /// Number of tracked guests.
    pub fn guest_count(&self) -> usize {
        self.guests.len()
    }

    /// Handles an event from libvirt.
    pub fn on_libvirt(&mut self, now: MonoNs, event: LibvirtEvent) -> Vec<Work> {
        let mut work = Vec::new();
        match event {
            LibvirtEvent::Connected => {
                tracing::info!("libvirt is connected");
                self.libvirt = LibvirtState::Connected;
                self.list_wanted = true;
                for (&id, guest) in &mut self.guests {
                    self.query_queue.enqueue(id, guest, GuestQuery::ALL);
                }
                self.list_guests(&mut work);
            }
            LibvirtEvent::Absent => {
                tracing::info!("libvirt-dbus is not installed; all guests are tuned on the host");
                self.libvirt = LibvirtState::Away(LIBVIRT_UNUSED.to_owned());
                self.list_guests(&mut work);
            }
            LibvirtEvent::Disconnected(why) => {
                tracing::warn!(why, "libvirt is away; sensing goes on, nothing is written");
                (self.libvirt, self.is_listed) = (LibvirtState::Away(why), false);
            }
            LibvirtEvent::Lifecycle(id) => {
                self.tell_cluster(now, self.last_wall(), Event::Lifecycle(id), &mut work);
                if let Some(guest) = self.guests.get_mut(&id) {
                    self.query_queue.enqueue(id, guest, [GuestQuery::Knobs, GuestQuery::Job]);
                }
                self.list_wanted = true;
                self.list_guests(&mut work);
            }
            LibvirtEvent::Tunable(id) => {
                self.guests.entry(id).and_modify(|guest| guest.is_retuned = true);
                self.enqueue(id, GuestQuery::Knobs, &mut work);
            }
            LibvirtEvent::Metadata(id) => {
                self.tell_cluster(now, self.last_wall(), Event::Changed(id), &mut work);
                self.enqueue(id, GuestQuery::Metadata, &mut work);
            }
        }
        work
    }

    /// Handles the result of changing one guest's knobs.
    pub fn on_written(&mut self, now: MonoNs, wall: UnixMs, batch: &Batch, written: &Written) -> Vec<Work> {
        let mut work = Vec::new();
        work.extend(self.legacy.on_saved(batch, written));
        self.query_queue.mark_stale(batch.guest);
        if let Some(guest) = self.guests.get_mut(&batch.guest) {
            guest.forget_read_back();
            self.query_queue.enqueue(batch.guest, guest, GuestQuery::ALL);
        }
        let effects = self.engine.written(now, wall, batch, written.saved, &written.outcomes);
        self.perform(wall, effects, &mut work);
        self.align(now, &mut work);
        self.send_queries(&mut work);
        self.answer_restore_waiters(now);
        work
    }

    /// Runs the timers that are due.
    pub fn on_timeout(&mut self, now: MonoNs, wall: UnixMs) -> Vec<Work> {
        let mut work = Vec::new();
        if self.engine.next_timeout().is_some_and(|at| at <= now) {
            let effects = self.engine.wake(now, wall);
            self.perform(wall, effects, &mut work);
        }
        self.answer_restore_waiters(now);
        self.advance_try(now, wall, &mut work);
        self.send_letters(now, wall, &mut work);
        self.tell_cluster(now, wall, Event::Timeout, &mut work);
        self.publish_cluster_changes(wall);
        work
    }

    /// When `on_timeout` should be called next.
    pub fn next_timeout(&self) -> Option<MonoNs> {
        let waiters = self.restore_waiters.iter().map(undo::RestoreWaiter::deadline);
        let letters = self.engine.has_letters().then(MonoNs::default);
        let tryout = self.tryout.as_ref().and_then(tryout::Tryout::deadline);
        let others = [letters, tryout, self.engine.next_timeout(), self.cluster.next_timeout()];
        waiters.chain(others.into_iter().flatten()).min()
    }

    /// Begins shutdown. With `keep`, as on a restart, knobs that may outlive the daemon are not restored.
    pub fn on_stop(&mut self, now: MonoNs, wall: UnixMs, keep: bool) -> Vec<Work> {
        let mut work = Vec::new();
        self.end_try(now, wall, TryEnd::Stop, &mut work);
        self.save_gains(&mut work);
        let effects = self.engine.stop(now, wall, keep);
        self.perform(wall, effects, &mut work);
        self.send_letters(now, wall, &mut work);
        self.tell_cluster(now, wall, Event::Stop, &mut work);
        work
    }

    /// Whether the configuration says to keep knob values on a final stop.
    pub fn keeps_on_stop(&self) -> bool {
        self.engine.host().config.on_stop == OnStop::Keep
    }

    /// Whether knob changes or migrations are in progress.
    pub fn is_busy(&self) -> bool {
        self.engine.is_busy() || self.cluster.is_busy()
    }

    /// Completes the pending sample, if any, passes it to the engine and publishes the result.
    fn finish_sample(&mut self, work: &mut Vec<Work>) {
        let Some(PendingSample { at, wall, host, mut threads }) = self.pending.take() else { return };
        let guests = self
            .guests
            .iter_mut()
            .filter(|(_, guest)| !guest.has_exited)
            .map(|(&id, guest)| {
                let (threads, psi) = threads.remove(&id).unwrap_or_default();
                (id, guest.sample(threads, psi))
            })
            .collect();
        #[cfg(test)]
        let (host, guests) = tests::promise::sensed(host, guests);
        let tick = self.recordings.observe(&mut self.engine, Sample { at, wall, host, guests });
        self.update_rates(tick.rates);
        self.report_interval(at, wall, work);
        self.perform(wall, tick.effects, work);
        self.answer_restore_waiters(at);
        if self.tick.is_multiple_of(self.options.journal_every_ticks) {
            work.push(Work::Samples(self.sample_rows(wall)));
        }
        for (id, gain) in self.engine.host().guests.values().filter_map(|it| Some((it.id, it.gain?))) {
            self.gains.update(id, gain);
        }
        if self.tick.is_multiple_of(self.options.ticks(SAVE_GAINS_MS)) {
            self.save_gains(work);
        }
        self.publish(wall);
        work.push(Work::Heartbeat);
    }

    fn save_gains(&mut self, work: &mut Vec<Work>) {
        work.extend(self.gains.unsaved(|id| self.guests.contains_key(&id)).map(Work::RecordGains));
    }

    /// Stores the new rates. Context switches, CPU migrations and storage I/O are sampled rarely, so their last values carry over.
    fn update_rates(&mut self, mut rates: Rates) {
        for (id, now) in &mut rates.guests {
            let Some(before) = self.rates.guests.get(id) else { continue };
            let (before, storage_bps) = (before.perf, before.storage_bps);
            now.perf.context_switches = now.perf.context_switches.or(before.context_switches);
            now.perf.cpu_migrations = now.perf.cpu_migrations.or(before.cpu_migrations);
            now.storage_bps = now.storage_bps.or(storage_bps);
        }
        if let Some((watts, seconds)) = rates.host.watts().zip(rates.dt_s) {
            *self.joules.get_or_insert(0.0) += watts * seconds;
        }
        self.rates = Arc::new(rates);
    }

    /// Queues the engine's effects as work, and caches the decisions among them.
    fn perform(&mut self, wall: UnixMs, effects: Vec<Effect>, work: &mut Vec<Work>) {
        self.recordings.note(&effects);
        self.tryout.iter_mut().for_each(|it| it.follow(&self.engine, &effects));
        for effect in &effects {
            if let Effect::Record(decision) = effect {
                self.cache_decision(decision.clone());
            }
        }
        if !effects.is_empty() {
            work.push(Work::Perform(wall, effects));
        }
    }

    /// Adds or updates a decision in the list of recent ones.
    fn cache_decision(&mut self, decision: Decision) {
        match self.decisions.iter_mut().find(|d| d.id == decision.id) {
            Some(known) => *known = Arc::new(decision),
            None => self.decisions.insert(0, Arc::new(decision)),
        }
        self.decisions.truncate(view::DECISIONS);
    }
}
