//! Collects readings of the hardware, and reports the signs of failure and what follows from them.

use super::{ControlLoop, Work};
use crate::config::HealthSection;
use crate::machine::Job;
use crate::records::SignRecord;
use crate::sensors::Hardware;
use std::collections::BTreeMap;
use trimtab_policy::cluster::link::LinkCommand;
use trimtab_policy::cluster::summary::Admission;
use trimtab_policy::decision::{Effect, Mode};
use trimtab_policy::health::{HealthNotice, Kind, Reading, Response, Severity, Sign, Signs, Stage, Standing};
use trimtab_policy::units::{MonoNs, UnixMs};

/// Time between two readings of the kernel's counters.
const READ_EVERY_MS: i64 = 10_000;

/// The control loop's state about the health of its host.
#[derive(Default)]
pub(super) struct Health {
    pub(super) settings: HealthSection,
    /// `None` if `sensors.health` is off.
    pub(super) hardware: Option<Hardware>,
    /// Which drives are watched, once that is known.
    pub(super) drives: Option<String>,
    pub(super) signs: Signs,
    pub(super) response: Response,
    /// The metrics, as of the last reading.
    pub(super) totals: BTreeMap<Kind, f64>,
    /// The wall-clock periods of the last reading and the last checks. All hosts thus look at the same moment, and see a common
    /// cause before one of them acts on it.
    read_in: Option<i64>,
    checked_in: Option<i64>,
    is_checking: bool,
    /// Why checks gave no result.
    problems: Vec<String>,
    /// The consequence that was last written to the journal.
    noted: Option<&'static str>,
    /// The guests whose disks are on a failing part, by name, each with the explanation.
    pub(super) endangered: BTreeMap<String, String>,
}

impl Health {
    pub(super) fn observe(&mut self, now: MonoNs, wall: UnixMs, readings: &[Reading]) {
        self.signs.observe(now, wall, readings);
        self.totals = self.signs.totals();
    }

    /// Ends a round of checks, and returns the problems that are new.
    pub(super) fn end_checks(&mut self, problems: Vec<String>) -> Vec<String> {
        self.is_checking = false;
        let before = std::mem::replace(&mut self.problems, problems);
        self.problems.iter().filter(|problem| !before.contains(problem)).cloned().collect()
    }

    /// The sign for which the host takes no guests.
    pub(super) fn reason(&self) -> Option<String> {
        self.signs.worst().filter(|_| self.response.stage() != Stage::Open).map(Sign::to_string)
    }

    pub(super) fn records(&self) -> Vec<SignRecord> {
        let record = |sign: &Sign| SignRecord {
            kind: sign.reading.kind.name().to_owned(),
            part: sign.reading.part.to_string(),
            strong: sign.reading.kind.severity() == Severity::Strong,
            silenced: sign.standing == Standing::Silenced,
            widespread: sign.standing == Standing::Widespread,
            since: sign.since.0,
            text: sign.to_string(),
        };
        self.signs.all().iter().map(record).collect()
    }
}

impl ControlLoop {
    /// Takes the readings and starts the checks that are due.
    pub(super) fn read_health(&mut self, now: MonoNs, wall: UnixMs, work: &mut Vec<Work>) {
        let health = &mut self.cluster.health;
        let is_due = |last: &mut Option<i64>, ms: i64| last.replace(wall.0 / ms) != Some(wall.0 / ms);
        if is_due(&mut health.read_in, READ_EVERY_MS) {
            let readings = health.hardware.as_mut().map(Hardware::read).unwrap_or_default();
            health.observe(now, wall, &readings);
            work.push(Work::Link(LinkCommand::ReadPorts));
        }
        let every_ms = i64::from(health.settings.checks_every_s) * 1000;
        if health.hardware.is_some() && !health.is_checking && is_due(&mut health.checked_in, every_ms) {
            health.is_checking = true;
            work.push(Work::Machine(Job::RunChecks(health.settings.checks_dir.clone())));
        }
    }

    /// Advances the response to the signs, and returns what to tell the other hosts.
    pub(super) fn respond_to_signs(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        work: &mut Vec<Work>,
    ) -> HealthNotice {
        let has_ended = self.cluster.evacuation().is_some_and(|it| it.ended);
        let health = &mut self.cluster.health;
        let mut notice = HealthNotice::default();
        match &self.cluster.node {
            Some(node) if !health.signs.all().is_empty() => {
                let peers =
                    node.peers().filter_map(|(it, _)| Some((it.host, &node.board().get(it.host)?.health)));
                let (peers, hosts): (Vec<_>, _) = (peers.collect(), node.peers().count() + 1);
                health.response.enforces = health.settings.mode == Mode::Enforce;
                notice =
                    health.response.step(now, &mut health.signs, node.own().host, &peers, hosts, has_ended);
            }
            _ => health.response = Response::default(),
        }
        let mut notes = health.signs.take_notes();
        self.cluster.is_unsaved |= !notes.is_empty();
        let consequence = self.consequence().filter(|_| self.cluster.health.settings.mode != Mode::Observe);
        let health = &mut self.cluster.health;
        if std::mem::replace(&mut health.noted, consequence) != consequence {
            notes.extend(consequence.zip(health.signs.worst()).map(|(what, sign)| format!("{what}: {sign}")));
        }
        work.extend(Work::notes(wall, notes));
        self.find_endangered_guests(wall, work);
        notice
    }

    /// What follows from the active signs; `None` if there are none.
    fn consequence(&self) -> Option<&'static str> {
        let health = &self.cluster.health;
        Some(match (health.response.stage(), health.signs.worst()?.reading.kind.severity()) {
            _ if self.cluster.node.is_none() => "this host is in no cluster, so its guests stay",
            (Stage::Cordoned, _) => "this host is cordoned",
            (Stage::Queued, _) => "this host is cordoned, and waits for its turn to be emptied",
            (Stage::Emptied, _) if self.guests.is_empty() => "this host has been emptied",
            (Stage::Emptied, _) => "this host has been emptied of all guests that can leave",
            (Stage::Emptying, _) => "this host is being emptied",
            _ if health.response.enforces => "this host stays open, since half the cluster is cordoned",
            (Stage::Open, Severity::Weak) => "this host should be cordoned",
            (Stage::Open, Severity::Strong) => "this host should be emptied",
        })
    }

    /// One line on the host's health.
    pub(super) fn health_summary(&self) -> String {
        let health = &self.cluster.health;
        let state = self.consequence().unwrap_or(match health.signs.all() {
            _ if health.hardware.is_none() => "not watched",
            [] => "no sign of failure is known",
            _ => "no sign calls for action",
        });
        let line = format!("{state} (mode {})", health.settings.mode);
        health.problems.iter().fold(line, |line, problem| format!("{line}; {problem}"))
    }

    /// Finds the guests with a disk on a failing part, and notes each once.
    fn find_endangered_guests(&mut self, wall: UnixMs, work: &mut Vec<Work>) {
        let health = &mut self.cluster.health;
        let before = std::mem::take(&mut health.endangered);
        for Reading { part, disks, .. } in health.signs.all().iter().map(|sign| &sign.reading) {
            let is_failing = |device: &str| device.split('+').any(|one| disks.iter().any(|disk| disk == one));
            for (id, guest) in &self.guests {
                let Some(disk) = guest.next.disks.iter().find(|it| is_failing(&it.device)) else { continue };
                let name = &guest.next.name;
                let why = format!("its disk {} is on the failing {part}", disk.target);
                if health.endangered.insert(name.clone(), why.clone()).is_none() && !before.contains_key(name)
                {
                    let text = format!("{name} stays on this host, and needs a backup: {why}");
                    work.push(Work::Perform(wall, vec![Effect::Note { guest: Some(*id), text }]));
                }
            }
        }
    }
}

impl super::Cluster {
    /// Why a guest must stay whatever the planner would like. Only the admin may risk copying from a failing disk.
    pub(super) fn why_must_stay(&self, guest: &str) -> Option<&String> {
        self.health.endangered.get(guest).filter(|_| self.admins_admission() != Admission::Evacuating)
    }
}
