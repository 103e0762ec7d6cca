//! The host of one sequence: its guests, the faults in force, and what happens to them from outside the daemon.

use super::load::{Counters, Load};
use super::oracle::{Findings, Setting, Watch};
use crate::libvirt::LibvirtEvent;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::control::disk::Limit;
use trimtab_tuner::control::gang::{NO_LIMIT, QUOTA, RESERVATION};
use trimtab_tuner::control::placement::{EMULATOR, vcpu};
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::decision::{Decision, DecisionId};
use trimtab_tuner::knob::{Knob, KnobValue};

pub(super) const CPUS: u32 = 2;
pub(super) const VCPUS: u32 = 2;

pub(super) fn id(guest: usize) -> GuestId {
    GuestId([guest as u8 + 1; 16])
}

pub(super) fn index(id: GuestId) -> usize {
    usize::from(id.0[0]) - 1
}

/// The limit of the guest's nth disk.
pub(super) fn disk(n: u8) -> Knob {
    Limit::Bytes.of(&format!("vd{}", char::from(b'a' + n))).unwrap()
}

/// The value that a knob has when its guest boots.
pub(super) fn default_of(knob: Knob) -> KnobValue {
    match knob {
        _ if knob == SHARES => KnobValue::Number(1024),
        _ if knob == QUOTA || knob == RESERVATION => KnobValue::Number(NO_LIMIT),
        _ if knob.to_string().ends_with("affinity") => KnobValue::Cpus(CpuSet::first(CPUS)),
        _ => KnobValue::Number(0),
    }
}

/// What a write is aimed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Knob(Knob),
    Record,
    Any,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Refused,
    /// No answer comes, and nothing is written.
    Lost,
    /// No answer comes, but the write takes effect.
    Landed,
}

/// Writes that fail.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    pub(super) target: Target,
    pub(super) failure: Failure,
    pub(super) is_once: bool,
}

/// Something that happens to a guest.
#[derive(Clone, Debug)]
pub(super) enum Incident {
    Fails(Fault),
    Hangs,
    /// A libvirt job begins, such as a migration.
    Job,
    Recovers,
    AdminSets(Knob, KnobValue),
    RecordRemoved,
    /// The helper ends, and the guest's reservation with it. The helper is back at once, or when the guest recovers.
    HelperEnds {
        is_restarted: bool,
    },
    /// Its last vCPU is unplugged, or plugged in again.
    Vcpu,
    DiskAdded,
    DiskRemoved,
    /// A managed save, or the end of a migration to another host. Its values and its record go with it, unless a manager owns it.
    Leaves,
    /// It starts from a managed save, or migrates in.
    Arrives,
    ShutsDown,
    Works(Load),
}

/// Something that happens at any moment, even between two calls.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The daemon or `trimtabd --restore` dies.
    Kill,
    LibvirtGoes,
    /// libvirt is back, and every guest recovers.
    FaultsEnd,
    Guest(usize, Incident),
}

pub(super) struct Guest {
    pub(super) name: String,
    /// The admin's element in its metadata.
    pub(super) settings: String,
    pub(super) knobs: BTreeMap<Knob, Setting>,
    /// Trimtab's element in its metadata.
    pub(super) record: Option<String>,
    pub(super) load: Load,
    pub(super) counters: Counters,
    pub(super) pid: i32,
    pub(super) is_running: bool,
    /// The daemon still lists its last process. Real pid files would tell it of a new one, so here none starts yet.
    pub(super) is_listed: bool,
    pub(super) is_hung: bool,
    pub(super) has_job: bool,
    pub(super) fault: Option<Fault>,
    pub(super) watch: Watch,
    /// A manager owns it, so it is tuned on the host.
    pub(super) is_managed: bool,
    /// The host backend has found that its manager has a job on it.
    pub(super) is_job_known: bool,
    is_helper_away: bool,
    disks: u8,
}

impl Guest {
    pub(super) fn new(name: String, settings: String, load: Load) -> Self {
        let knobs = (0..VCPUS).map(vcpu).chain([EMULATOR, SHARES, QUOTA, disk(0)]);
        Self {
            name,
            settings,
            knobs: knobs.map(|knob| (knob, Setting::new(default_of(knob)))).collect(),
            record: None,
            load,
            counters: Counters::default(),
            pid: 100,
            is_running: true,
            is_listed: false,
            is_hung: false,
            has_job: false,
            fault: None,
            watch: Watch::new(),
            is_managed: false,
            is_job_known: false,
            is_helper_away: false,
            disks: 1,
        }
    }

    /// The same guest on a host with or without the helper, which makes reservations.
    pub(super) fn with_helper(mut self, has_helper: bool) -> Self {
        self.knobs.extend(has_helper.then(|| (RESERVATION, Setting::new(default_of(RESERVATION)))));
        self
    }

    /// The same guest under a manager, or under plain libvirt.
    pub(super) fn managed(mut self, is_managed: bool) -> Self {
        self.is_managed = is_managed;
        self.knobs.retain(|knob, _| !is_managed || ![EMULATOR, disk(0)].contains(knob));
        self
    }

    /// Starts anew, with no value and no record of Trimtab's.
    fn loses_process(&mut self) {
        let new = Self::new(self.name.clone(), self.settings.clone(), self.load)
            .with_helper(self.knobs.contains_key(&RESERVATION))
            .managed(self.is_managed);
        *self = Self { is_running: false, pid: self.pid, is_listed: self.is_listed, ..new };
    }

    /// Ends its reservation without a write of the daemon's, and without an event.
    pub(super) fn end_reservation(&mut self) {
        self.knobs.entry(RESERVATION).and_modify(|setting| setting.value = default_of(RESERVATION));
    }

    /// Only a running guest without pins has the knob of a reservation, and only while the helper answers.
    fn update_reservation(&mut self) {
        let is_free = |knob| !self.knobs[&knob].is_plugged || self.knobs[&knob].value == default_of(knob);
        let is_possible = self.is_running && !self.is_helper_away && (0..VCPUS).map(vcpu).all(is_free);
        self.knobs.entry(RESERVATION).and_modify(|setting| setting.is_plugged = is_possible);
        if !is_possible {
            self.end_reservation();
        }
    }

    /// The knobs that libvirt shows.
    pub(super) fn plugged(&self) -> impl Iterator<Item = (Knob, &Setting)> {
        self.knobs.iter().filter(|(_, it)| it.is_plugged).map(|(knob, it)| (*knob, it))
    }

    pub(super) fn number(&self, knob: Knob) -> i64 {
        self.knobs[&knob].value.number().unwrap()
    }

    pub(super) fn vcpus(&self) -> u32 {
        VCPUS - u32::from(!self.knobs[&vcpu(VCPUS - 1)].is_plugged)
    }

    /// Applies the incident if it is possible now, and returns the event that libvirt sends.
    fn undergo(&mut self, incident: Incident, is_away: bool) -> Option<fn(GuestId) -> LibvirtEvent> {
        let is_free = self.is_running && !is_away && !self.is_hung && !self.has_job;
        match incident {
            Incident::Fails(fault) => self.fault = Some(fault),
            Incident::Hangs => self.is_hung = self.is_running,
            Incident::Job => self.has_job |= is_free,
            Incident::Recovers => {
                (self.fault, self.is_hung, self.has_job, self.is_helper_away) = (None, false, false, false);
            }
            Incident::HelperEnds { is_restarted } => {
                self.is_helper_away = !is_restarted;
                self.end_reservation();
            }
            Incident::Works(load) => self.load = load,
            Incident::AdminSets(knob, value) if is_free => {
                // The host backend watches only the cgroups of guests that hold knobs.
                let is_watched = [SHARES, QUOTA].contains(&knob)
                    && self.record.as_ref().is_some_and(|xml| xml.contains("<knob"));
                return (self.admin_sets(knob, value) && (is_watched || !self.is_managed))
                    .then_some(LibvirtEvent::Tunable);
            }
            Incident::RecordRemoved | Incident::DiskAdded if self.is_managed => {}
            Incident::RecordRemoved if is_free => {
                self.record.take()?;
                self.loses_record();
                return Some(LibvirtEvent::Metadata);
            }
            // libvirt keeps the pin of an unplugged vCPU.
            Incident::Vcpu if is_free => {
                let last = self.knobs.get_mut(&vcpu(VCPUS - 1))?;
                (last.is_plugged, last.is_replugged) = (!last.is_plugged, true);
                if self.is_managed {
                    // A pin on the host ends with its thread.
                    let (is_plugged, is_replugged) = (last.is_plugged, true);
                    *last = Setting::new(default_of(vcpu(0)));
                    (last.is_plugged, last.is_replugged) = (is_plugged, is_replugged);
                }
                last.plugged = Some(Instant::now());
                return Some(LibvirtEvent::Metadata);
            }
            Incident::DiskAdded if is_free => {
                self.knobs.insert(disk(self.disks), Setting::new(KnobValue::Number(0)));
                self.disks += 1;
                return Some(LibvirtEvent::Metadata);
            }
            Incident::DiskRemoved if is_free => {
                (0..self.disks).rev().find_map(|n| self.knobs.remove(&disk(n)))?;
                return Some(LibvirtEvent::Metadata);
            }
            Incident::Leaves if self.is_running && !is_away && !self.is_hung => {
                (self.is_running, self.has_job) = (false, false);
                self.end_reservation();
                self.is_forgotten();
                if self.is_managed {
                    self.loses_process();
                }
                return Some(LibvirtEvent::Lifecycle);
            }
            Incident::ShutsDown if is_free => {
                self.loses_process();
                return Some(LibvirtEvent::Lifecycle);
            }
            Incident::Arrives if !self.is_running && !self.is_listed && !is_away => {
                (self.is_running, self.pid, self.counters) = (true, self.pid + 10, Counters::default());
                self.watch.arrived = Some(Instant::now());
                return Some(LibvirtEvent::Lifecycle);
            }
            _ => {}
        }
        None
    }
}

pub(super) struct Host {
    pub(super) guests: Vec<Guest>,
    pub(super) is_away: bool,
    /// How long each call takes.
    pub(super) latency: Duration,
    /// Counts the processes of Trimtab that have ended. The calls of an earlier one never reach libvirt.
    pub(super) process: u32,
    /// The events that the daemon has not received yet.
    pub(super) events: BTreeSet<LibvirtEvent>,
    /// What happens after so many further calls of a writer.
    pub(super) armed: Option<(u32, Event)>,
    pub(super) journal: BTreeMap<DecisionId, Decision>,
    pub(super) findings: Findings,
    /// When the guests' counters were last advanced, and the busy and idle time of each CPU until then.
    pub(super) cpu_time: (Instant, u64, u64),
    /// Wakes the process that runs, for an event or its death.
    pub(super) wake: Arc<Notify>,
}

impl Host {
    /// What the pid files say.
    pub(super) fn running(&self) -> Vec<(String, i32)> {
        self.guests
            .iter()
            .filter(|guest| guest.is_running)
            .map(|guest| (guest.name.clone(), guest.pid))
            .collect()
    }

    pub(super) fn new(guests: Vec<Guest>, latency: Duration, findings: Findings) -> Self {
        Self {
            guests,
            is_away: false,
            latency,
            process: 0,
            events: BTreeSet::new(),
            armed: None,
            journal: BTreeMap::new(),
            findings,
            cpu_time: (Instant::now(), 0, 0),
            wake: Arc::default(),
        }
    }

    pub(super) fn send(&mut self, event: LibvirtEvent) {
        self.events.insert(event);
        self.wake.notify_one();
    }

    pub(super) fn happen(&mut self, event: Event) {
        self.findings.log(|| format!("{event:?}"));
        self.note_faults();
        match event {
            Event::Kill => {
                self.process += 1;
                self.wake.notify_one();
            }
            Event::LibvirtGoes if self.is_away => {}
            Event::LibvirtGoes => {
                self.is_away = true;
                self.events.clear();
                self.send(LibvirtEvent::Disconnected("cut".to_owned()));
            }
            Event::FaultsEnd => {
                self.armed = None;
                for guest in &mut self.guests {
                    guest.undergo(Incident::Recovers, false);
                }
                if std::mem::take(&mut self.is_away) {
                    self.send(LibvirtEvent::Connected);
                }
            }
            Event::Guest(n, incident) => {
                if let Some(event) = self.guests[n].undergo(incident, self.is_away) {
                    self.send(event(id(n)));
                }
            }
        }
        self.guests.iter_mut().for_each(Guest::update_reservation);
        self.note_faults();
    }
}

/// A handle on the host.
#[derive(Clone)]
pub(super) struct Shared(Arc<Mutex<Host>>);

impl Shared {
    pub(super) fn new(host: Host) -> Self {
        Self(Arc::new(Mutex::new(host)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Host> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
