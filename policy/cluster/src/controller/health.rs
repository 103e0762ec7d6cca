//! Takes readings of the hardware, and reports the signs of failure and what follows from them.

use super::event::Effect;
use super::facts::Facts;
use super::outbox::Outbox;
use crate::config::HealthSection;
use crate::health::{HealthNotice, Kind, Reading, Response, Severity, Sign, Signs, Stage};
use crate::link::LinkCommand;
use crate::machine::Job;
use crate::node::Node;
use std::collections::BTreeMap;
use std::fmt;
use trimtab_base::mode::Mode;
use trimtab_base::units::UnixMs;

/// Time between two readings of the kernel's counters.
const READ_EVERY_MS: i64 = 10_000;

/// What follows from the active signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Consequence {
    Alone,
    Cordoned,
    Queued,
    Emptying,
    Emptied,
    PartlyEmptied,
    StaysOpen,
    ShouldBeCordoned,
    ShouldBeEmptied,
}

impl fmt::Display for Consequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Alone => "this host is in no cluster, so its guests stay",
            Self::Cordoned => "this host is cordoned",
            Self::Queued => "this host is cordoned, and waits for its turn to be emptied",
            Self::Emptying => "this host is being emptied",
            Self::Emptied => "this host has been emptied",
            Self::PartlyEmptied => "this host has been emptied of all guests that can leave",
            Self::StaysOpen => "this host stays open, since half the cluster is cordoned",
            Self::ShouldBeCordoned => "this host should be cordoned",
            Self::ShouldBeEmptied => "this host should be emptied",
        })
    }
}

/// The health of the local host.
#[derive(Default)]
pub(super) struct Health {
    pub(super) settings: HealthSection,
    /// `sensors.health`.
    pub(super) is_watched: bool,
    /// Which drives are watched, once that is known.
    pub(super) drives: Option<String>,
    pub(super) signs: Signs,
    pub(super) response: Response,
    /// The metrics, as of the last reading.
    pub(super) totals: BTreeMap<Kind, f64>,
    /// The guests whose disks are on a failing part, by name, each with the explanation.
    pub(super) endangered: BTreeMap<String, String>,
    /// The wall-clock periods of the last reading and the last checks. All hosts thus look at the same moment, and see a common
    /// cause before one of them acts on it.
    read_in: Option<i64>,
    checked_in: Option<i64>,
    is_checking: bool,
    /// Why checks gave no result.
    problems: Vec<String>,
    /// The consequence that was last written to the journal.
    noted: Option<Consequence>,
}

impl Health {
    pub(super) fn wants_readings(&self, wall: UnixMs) -> bool {
        self.read_in != Some(wall.0 / READ_EVERY_MS)
    }

    /// Takes the tick's readings, and starts the checks if they are due.
    pub(super) fn on_tick(&mut self, facts: &Facts<'_>, readings: Option<Vec<Reading>>, out: &mut Outbox) {
        if let Some(readings) = readings {
            self.read_in = Some(facts.wall.0 / READ_EVERY_MS);
            self.observe(facts, &readings);
            out.push(Effect::Link(LinkCommand::ReadPorts));
        }
        let period = facts.wall.0 / (i64::from(self.settings.checks_every_s) * 1000);
        if self.is_watched && !self.is_checking && self.checked_in.replace(period) != Some(period) {
            self.is_checking = true;
            out.push(Effect::Machine(Job::RunChecks(self.settings.checks_dir.clone())));
        }
    }

    pub(super) fn observe(&mut self, facts: &Facts<'_>, readings: &[Reading]) {
        self.signs.observe(facts.now, facts.wall, readings);
        self.totals = self.signs.totals();
    }

    /// Ends a round of checks, and notes the problems that are new.
    pub(super) fn end_checks(&mut self, problems: Vec<String>, out: &mut Outbox) {
        self.is_checking = false;
        let before = std::mem::replace(&mut self.problems, problems);
        out.notes(self.problems.iter().filter(|problem| !before.contains(problem)).cloned());
    }

    /// The sign for which the host takes no guests.
    pub(super) fn reason(&self) -> Option<String> {
        self.signs.worst().filter(|_| self.response.stage() != Stage::Open).map(Sign::to_string)
    }

    /// Advances the response to the signs. Returns what to tell the other hosts, and whether the signs have changed.
    pub(super) fn respond(
        &mut self,
        facts: &Facts<'_>,
        node: Option<&Node>,
        has_ended: bool,
        out: &mut Outbox,
    ) -> (HealthNotice, bool) {
        let mut notice = HealthNotice::default();
        match node {
            Some(node) if !self.signs.all().is_empty() => {
                let peers =
                    node.peers().filter_map(|(it, _)| Some((it.host, &node.board().get(it.host)?.health)));
                let (peers, hosts): (Vec<_>, _) = (peers.collect(), node.peers().count() + 1);
                self.response.enforces = self.settings.mode == Mode::Enforce;
                let own = node.own().host;
                notice = self.response.step(facts.now, &mut self.signs, own, &peers, hosts, has_ended);
            }
            _ => self.response = Response::default(),
        }
        let mut notes = self.signs.take_notes();
        let has_changed = !notes.is_empty();
        let consequence = self.consequence(node.is_some(), facts.guests.is_empty());
        let consequence = consequence.filter(|_| self.settings.mode != Mode::Observe);
        if std::mem::replace(&mut self.noted, consequence) != consequence {
            notes.extend(consequence.zip(self.signs.worst()).map(|(what, sign)| format!("{what}: {sign}")));
        }
        out.notes(notes);
        self.find_endangered_guests(facts, out);
        (notice, has_changed)
    }

    /// `None` if no sign is active.
    fn consequence(&self, is_member: bool, is_empty: bool) -> Option<Consequence> {
        Some(match (self.response.stage(), self.signs.worst()?.reading.kind.severity()) {
            _ if !is_member => Consequence::Alone,
            (Stage::Cordoned, _) => Consequence::Cordoned,
            (Stage::Queued, _) => Consequence::Queued,
            (Stage::Emptied, _) if is_empty => Consequence::Emptied,
            (Stage::Emptied, _) => Consequence::PartlyEmptied,
            (Stage::Emptying, _) => Consequence::Emptying,
            _ if self.response.enforces => Consequence::StaysOpen,
            (Stage::Open, Severity::Weak) => Consequence::ShouldBeCordoned,
            (Stage::Open, Severity::Strong) => Consequence::ShouldBeEmptied,
        })
    }

    /// One line on the host's health.
    pub(super) fn summary(&self, is_member: bool, is_empty: bool) -> String {
        let state = match (self.consequence(is_member, is_empty), self.signs.all()) {
            (Some(consequence), _) => consequence.to_string(),
            _ if !self.is_watched => "not watched".to_owned(),
            (_, []) => "no sign of failure is known".to_owned(),
            _ => "no sign calls for action".to_owned(),
        };
        let line = format!("{state} (mode {})", self.settings.mode);
        self.problems.iter().fold(line, |line, problem| format!("{line}; {problem}"))
    }

    /// Finds the guests with a disk on a failing part, and notes each once.
    fn find_endangered_guests(&mut self, facts: &Facts<'_>, out: &mut Outbox) {
        let before = std::mem::take(&mut self.endangered);
        for Reading { part, disks, .. } in self.signs.all().iter().map(|sign| &sign.reading) {
            let is_failing = |device: &str| device.split('+').any(|one| disks.iter().any(|disk| disk == one));
            for guest in &facts.guests {
                let Some(disk) = guest.disks.iter().find(|it| is_failing(&it.device)) else { continue };
                let (name, why) = (guest.name, format!("its disk {} is on the failing {part}", disk.target));
                if self.endangered.insert(name.to_owned(), why.clone()).is_none()
                    && !before.contains_key(name)
                {
                    let text = format!("{name} stays on this host, and needs a backup: {why}");
                    out.push(Effect::Note(Some(guest.id), text));
                }
            }
        }
    }
}
