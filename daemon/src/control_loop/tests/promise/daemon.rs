//! The processes of Trimtab in virtual time. This file mirrors `setup.rs`, `run.rs` and `restore::restore`, and must change with them.

use super::host::{Shared, index};
use super::libvirt::Connection;
use crate::actuators::{Actuator, Written};
use crate::cli::RestoreScope;
use crate::config::Config;
use crate::control_loop::guests::{GuestMetadata, GuestQuery};
use crate::control_loop::legacy::Legacy;
use crate::control_loop::{ControlLoop, LoopOptions, Work};
use crate::handle::{Request, View};
use crate::libvirt::{GuestRef, GuestStats, Hypervisor, KnobValues, LibvirtError, LibvirtEvent};
use crate::run::STOP_TIMEOUTS;
use crate::sensors::Sensors;
use crate::setup::loop_options;
use crate::stops::Stops;
use crate::sweep::{finish_stop, restore_all};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use trimtab_base::topology::CpuGroups;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_tuner::control::Families;
use trimtab_tuner::decision::{Batch, Effect, Verdict};
use trimtab_tuner::engine::{Engine, Start};
use trimtab_tuner::knob::{Knob, KnobValue};

pub(super) const TICK: Duration = Duration::from_secs(1);
/// How long a tick waits for statistics, and the first one for the list of guests.
const DEADLINE: Duration = Duration::from_millis(400);

enum Event {
    Tick,
    Deadline,
    Timeout,
    Stats(Result<Vec<GuestStats>, LibvirtError>),
    Guests(Result<Vec<GuestRef>, LibvirtError>),
    Knobs(GuestId, Result<BTreeMap<Knob, KnobValue>, LibvirtError>),
    Metadata(GuestId, Box<Result<GuestMetadata, LibvirtError>>),
    Read(GuestId, Box<Result<GuestMetadata, LibvirtError>>, Result<KnobValues, LibvirtError>),
    Job(GuestId, Result<bool, LibvirtError>),
    Polling(GuestId, Result<Option<u64>, LibvirtError>),
    Libvirt(LibvirtEvent),
    Written(Batch, Written),
}

/// Why the daemon has stopped running for the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Break {
    TimeIsUp,
    Killed,
    /// It has handled an event.
    Handled,
    /// It has completed a tick.
    Ticked,
}

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    Success,
    Failure,
    Killed,
}

pub(super) struct Daemon {
    control: ControlLoop,
    pub(super) view: watch::Receiver<Arc<View>>,
    host: Shared,
    libvirt: Arc<Connection>,
    /// Reads the records for the loop's queries.
    reader: Actuator<Connection>,
    actuator: Actuator<Connection>,
    tasks: FuturesUnordered<LocalBoxFuture<'static, Event>>,
    pub(super) started: Instant,
    next_tick: Instant,
    deadline: Option<Instant>,
    /// A timeout that has been served, but is still asked for. The real loop would spin until its next event.
    stuck: Option<MonoNs>,
}

fn actuator(libvirt: Arc<Connection>, sys: &Path) -> Actuator<Connection> {
    Actuator::new(libvirt, sys.to_owned()).with_groups(CpuGroups::V1)
}

/// `trimtabd --restore`.
pub(super) async fn restore(host: &Shared, sys: &Path, scope: RestoreScope) -> Exit {
    let (libvirt, records) = (Arc::new(Connection::new(host, true)), BTreeMap::new());
    let (actuator, settled) = (actuator(libvirt.clone(), sys), BTreeSet::new());
    tokio::select! {
        biased;
        () = async { while libvirt.event_or_death().await.is_some() {} } => Exit::Killed,
        left = restore_all(&actuator, UnixMs(0), scope, Families::default(), &records, &settled) => {
            if left.is_ok_and(|left| left.is_empty()) { Exit::Success } else { Exit::Failure }
        }
    }
}

impl Daemon {
    pub(super) fn start(host: &Shared, sys: &Path, sensors: Sensors, config: &Config, stops: Stops) -> Self {
        let newest: Vec<_> = host.lock().journal.values().rev().cloned().collect();
        let is_open = |verdict| matches!(verdict, Verdict::Kept | Verdict::Pending);
        let engine = Engine::new(Start {
            config: config.policy_in_force().0,
            rules: config.rules.clone(),
            next_decision: newest.first().map_or(1, |it| it.id + 1),
            decisions: newest.iter().filter(|it| is_open(it.verdict)).cloned().collect(),
            ..Start::default()
        });
        let (sender, view) = watch::channel(Arc::default());
        let running =
            |_: &Path| super::HOST.with_borrow(|host| host.as_ref().map(|host| host.lock().running()));
        let options = LoopOptions { running, ..loop_options(config, sys.join("pids")) };
        let control =
            ControlLoop::new(engine, sensors, options, newest, String::new(), Legacy::default(), sender);
        let libvirt = Arc::new(Connection::new(host, false));
        let mut daemon = Self {
            control: control.with_stops((stops, None)),
            view,
            host: host.clone(),
            reader: actuator(libvirt.clone(), sys),
            actuator: actuator(Arc::new(Connection::new(host, true)), sys),
            libvirt,
            tasks: FuturesUnordered::new(),
            started: Instant::now(),
            next_tick: Instant::now() + DEADLINE,
            deadline: None,
            stuck: None,
        };
        let (now, wall) = daemon.clocks();
        let work = daemon.control.begin(now, wall, "ok".to_owned());
        daemon.start_all(work);
        daemon
    }

    /// Ends the process. Opening the sensors is slow, so the next one gets them.
    pub(super) fn end(self) -> (Sensors, Stops) {
        let stops = self.control.stops();
        (self.control.sensors, stops)
    }

    fn clocks(&self) -> (MonoNs, UnixMs) {
        let wall = 1_800_000_000_000 + self.host.lock().findings.elapsed().as_millis() as i64;
        (MonoNs(self.started.elapsed().as_nanos() as u64 + 1), UnixMs(wall))
    }

    pub(super) fn request(&mut self, request: Request) {
        let (now, wall) = self.clocks();
        let work = self.control.on_request(now, wall, request);
        self.start_all(work);
    }

    pub(super) fn reload(&mut self, config: Config) {
        let (now, wall) = self.clocks();
        let work = self.control.reconfigure(now, wall, config);
        self.start_all(work);
    }

    async fn next(&mut self, until: Instant, is_stopping: bool) -> Result<Event, Break> {
        let timeout = self.control.next_timeout().filter(|at| Some(*at) != self.stuck);
        let timeout = timeout.map(|at| self.started + Duration::from_millis(at.0 / 1_000_000));
        let timers = [
            ((!is_stopping).then_some(self.next_tick), Ok(Event::Tick)),
            (self.deadline.filter(|_| !is_stopping), Ok(Event::Deadline)),
            (timeout, Ok(Event::Timeout)),
            (Some(until), Err(Break::TimeIsUp)),
        ];
        let timers = timers.into_iter().filter_map(|(at, event)| Some((at?, event)));
        let (at, timer) = timers.min_by_key(|(at, _)| *at).unwrap();
        if until <= Instant::now() {
            return Err(Break::TimeIsUp);
        }
        tokio::select! {
            biased;
            Some(event) = self.tasks.next() => Ok(event),
            event = self.libvirt.event_or_death() => event.map(Event::Libvirt).ok_or(Break::Killed),
            () = async { tokio::time::sleep_until(at).await } => timer,
        }
    }

    /// Handles the next event, if one comes in time.
    pub(super) async fn step(&mut self, until: Instant) -> Break {
        match self.next(until, false).await {
            Ok(event) => {
                let work = self.handle(event);
                let has_ticked = work.iter().any(|it| matches!(it, Work::Heartbeat));
                self.deadline.take_if(|_| has_ticked && self.control.pending.is_none());
                self.start_all(work);
                if has_ticked { Break::Ticked } else { Break::Handled }
            }
            Err(why) => why,
        }
    }

    fn handle(&mut self, event: Event) -> Vec<Work> {
        let ((now, wall), control) = (self.clocks(), &mut self.control);
        self.stuck = None;
        match event {
            Event::Tick => {
                (self.next_tick, self.deadline) = (self.next_tick + TICK, Some(Instant::now() + DEADLINE));
                control.on_tick(now, wall, "ok".to_owned())
            }
            Event::Deadline => {
                self.deadline = None;
                control.on_deadline(control.tick())
            }
            Event::Timeout => {
                let work = control.on_timeout(now, wall);
                self.stuck = control.next_timeout().filter(|at| work.is_empty() && *at <= now);
                if self.stuck.is_some() {
                    self.host
                        .lock()
                        .findings
                        .violate("the loop spins on a timeout that has passed", String::new);
                }
                work
            }
            Event::Stats(answer) => control.on_stats(now, answer),
            Event::Guests(answer) => {
                if let Ok(listed) = &answer {
                    self.host.lock().note_listed(listed);
                    self.next_tick = if control.tick() == 0 { Instant::now() } else { self.next_tick };
                }
                control.on_guests(answer)
            }
            Event::Knobs(id, answer) => control.on_knobs(id, answer),
            Event::Metadata(id, answer) => control.on_metadata(now, wall, id, *answer),
            Event::Read(id, metadata, knobs) => {
                let mut work = control.on_metadata(now, wall, id, *metadata);
                work.extend(control.on_knobs(id, knobs));
                work
            }
            Event::Job(id, answer) => control.on_job(id, &answer),
            Event::Polling(id, answer) => control.on_polling(now, id, &answer),
            Event::Libvirt(event) => control.on_libvirt(now, event),
            Event::Written(batch, written) => control.on_written(now, wall, &batch, &written),
        }
    }

    fn start_all(&mut self, work: Vec<Work>) {
        for item in work {
            let (h, reader) = (self.libvirt.clone(), self.reader.clone());
            self.tasks.push(match item {
                Work::ListGuests => async move { Event::Guests(h.guests().await) }.boxed_local(),
                Work::BulkStats => async move { Event::Stats(h.bulk_stats().await) }.boxed_local(),
                Work::QueryGuest(id, name, query) => async move {
                    match query {
                        GuestQuery::Knobs => Event::Knobs(id, h.knobs(id).await),
                        GuestQuery::Metadata => {
                            Event::Metadata(id, Box::new(reader.carried(id, &name).await))
                        }
                        GuestQuery::Job => Event::Job(id, h.job_active(id).await),
                        GuestQuery::Polling => Event::Polling(id, h.polled_ns(id).await),
                    }
                }
                .boxed_local(),
                Work::ReadGuest(id, name) => Box::pin(async move {
                    let (metadata, knobs) = reader.carried_and_knobs(id, &name).await;
                    Event::Read(id, Box::new(metadata), knobs)
                }),
                Work::Perform(_, effects) => {
                    effects.into_iter().for_each(|effect| self.perform(effect));
                    continue;
                }
                _ => continue,
            });
        }
    }

    fn perform(&self, effect: Effect) {
        let mut host = self.host.lock();
        match effect {
            Effect::Write(batch) => {
                host.guests[index(batch.guest)].set_checked(false);
                let actuator = self.actuator.clone();
                self.tasks.push(Box::pin(async move {
                    let written = actuator.write(&batch).await;
                    Event::Written(batch, written)
                }));
            }
            Effect::Record(decision) => host.note_decision(decision),
            Effect::Note { text, .. } => host.findings.log(|| format!("    note: {text}")),
            _ => {}
        }
    }

    /// SIGTERM. With `keep`, systemd is restarting the service, and a failure is only logged.
    pub(super) async fn stop(&mut self, keep: bool) -> Exit {
        let ([until, end], (now, wall)) =
            (STOP_TIMEOUTS.map(|timeout| Instant::now() + timeout), self.clocks());
        let mut work = self.control.on_stop(now, wall, keep);
        loop {
            work.retain(|item| matches!(item, Work::Perform(..)));
            self.start_all(work);
            if !self.control.is_busy() {
                break;
            }
            work = match self.next(until, true).await {
                Ok(event @ (Event::Written(..) | Event::Timeout)) => self.handle(event),
                Ok(_) => Vec::new(),
                Err(Break::Killed) => return Exit::Killed,
                Err(_) => break,
            };
        }
        let scope = if keep { RestoreScope::Temporary } else { RestoreScope::All };
        let left = self.control.leftovers();
        tokio::select! {
            biased;
            () = async { while self.libvirt.event_or_death().await.is_some() {} } => Exit::Killed,
            () = async { while self.tasks.next().await.is_some() {} std::future::pending().await } => Exit::Failure,
            result = finish_stop(&self.actuator, UnixMs(0), scope, Families::default(), left, end) => {
                if result.is_ok() { Exit::Success } else { Exit::Failure }
            }
        }
    }
}
