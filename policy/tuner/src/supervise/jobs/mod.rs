//! The jobs that have nodes on this host, and the reports by which their hosts find each other (docs/internals/DECISIONS.md).

mod local;
mod members;
mod offer;
mod round;

pub(super) use local::Local;

use super::blocks::clock_block_ms;
use super::probation::Claims;
use super::{Core, Supervisor};
use crate::control::Kind;
use crate::decision::DecisionId;
use crate::host::Host;
use members::Members;
use round::{Part, Stage};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::job::{Ending, Heard, JobKey, Letter, Report};
use trimtab_base::units::{GuestId, MonoNs, UnixMs};

/// The time between two reports outside a round.
const REPORT_MS: u64 = 5_000;
/// The search for further hosts pauses for this part of the time in which none was found, up to a minute.
const SEARCH_PART: u64 = 8;
const SEARCH_MAX_MS: u64 = 60_000;
/// The longest reason that is sent, in bytes.
const WHY_MAX: usize = 400;
/// The most letters that wait to be taken. A host in no cluster may never take any.
const OUTBOX_MAX: usize = 1_024;

/// One job, as this host sees it.
#[derive(Clone, Debug, Default)]
struct Job {
    name: String,
    /// Its nodes on this host.
    nodes: BTreeSet<GuestId>,
    members: Members,
    /// One of those nodes needs turns and cannot have them.
    lacks_turns: bool,
    /// The round that this host takes part in.
    part: Option<Part>,
    /// The last round that it has left or declined.
    ended: Option<Ending>,
    /// How many rounds in a row have not begun, and when the next may be called.
    unanswered: u32,
    calls_at: MonoNs,
    /// When the next report is due, and the next announcement.
    report_at: MonoNs,
    announce_at: MonoNs,
}

impl Job {
    /// Whether more than one node is known.
    fn has_several_nodes(&self) -> bool {
        self.nodes.len() + self.members.ids().len() > 1
    }

    /// Why no node of the job may take turns: they would slow it unless all that need them have them.
    fn why_no_turns(&self) -> Option<String> {
        let host = if self.lacks_turns { "this host" } else { self.members.lacking_turns()? };
        Some(format!("a node on {host} waits for CPUs and may not take turns"))
    }

    fn end(&mut self, mut ending: Ending) {
        ending.why.truncate(ending.why.floor_char_boundary(WHY_MAX));
        (self.ended, self.report_at) = (Some(ending), MonoNs::default());
    }

    /// The letter that is due at this tick, if any.
    fn letter(&mut self, key: JobKey, host: &Host) -> Option<Letter> {
        let now = host.now;
        let is_active = |id| host.guests.get(id).is_some_and(|guest| guest.finding.role.is_active());
        let is_announced = now >= self.announce_at && self.nodes.iter().any(is_active);
        if is_announced {
            let pause_ms = now.ms_since(self.members.changed) / SEARCH_PART;
            self.announce_at = now.after_ms(pause_ms.clamp(REPORT_MS, SEARCH_MAX_MS));
        }
        let hosts: Vec<_> = self.members.ids().collect();
        let mut to = hosts.clone();
        if now >= self.report_at || is_announced {
            self.report_at = now.after_ms(REPORT_MS);
            to.extend(self.members.take_hearsay());
        } else if self.part.is_none() {
            return None;
        }
        let report = Report {
            job: key,
            sent: UnixMs::default(),
            has_nodes: !self.nodes.is_empty(),
            hosts,
            block_ms: clock_block_ms(host),
            round: self.part.as_ref().map(|part| part.round),
            has_change: self.part.as_ref().is_some_and(|part| part.decision.is_some()),
            is_for: self.part.as_ref().is_some_and(|part| part.is_for),
            check: self.part.as_ref().and_then(|part| part.check).map(|check| check.start),
            ended: self.ended.clone(),
            lacks_turns: self.lacks_turns,
        };
        (is_announced || !to.is_empty()).then_some(Letter { to, is_announced, report })
    }
}

/// All jobs of the host.
#[derive(Clone, Debug, Default)]
pub(super) struct Jobs {
    all: BTreeMap<JobKey, Job>,
    outbox: Vec<Letter>,
}

impl Jobs {
    /// The guests that are kept free for a job's trial or check, whether or not this host turns any knob in it.
    pub(super) fn reserved(&self) -> impl Iterator<Item = GuestId> {
        self.all.values().filter_map(|job| job.part.as_ref()).flat_map(Part::reserved)
    }

    /// What probation has to leave to the jobs.
    pub(super) fn claims(&self) -> Claims {
        let decisions = self.all.values().filter_map(|job| Some((job.part.as_ref()?.decision?, false)));
        Claims { guests: self.reserved().collect(), decisions: decisions.collect() }
    }

    /// Brings the jobs in line with the guests, advances their rounds, and writes the reports.
    pub(super) fn step(&mut self, local: &mut Local<'_>) {
        self.note_reverted(local);
        let host = &local.core.host;
        for job in self.all.values_mut() {
            job.nodes.clear();
            job.members.expire(host.now);
        }
        for guest in host.present().filter(|guest| !guest.meta.gang && !guest.state.is_stopped()) {
            let Some(name) = guest.job() else { continue };
            let new = || Job { name: name.to_owned(), members: Members::new(host.now), ..Job::default() };
            self.all.entry(JobKey::of(name)).or_insert_with(new).nodes.insert(guest.id);
        }
        self.mark_nodes(local);
        if self.all.is_empty() {
            return;
        }
        self.note_lack_of_turns(local.core);
        self.drop_lone_changes(local);
        for key in self.all.keys().copied().collect::<Vec<_>>() {
            self.step_round(local, key);
        }
        self.mark_nodes(local);
        let host = &local.core.host;
        for job in self.all.values_mut().filter(|job| job.nodes.is_empty()) {
            job.report_at = MonoNs::default();
        }
        let letters: Vec<Letter> =
            self.all.iter_mut().filter_map(|(key, job)| job.letter(*key, host)).collect();
        self.post(letters);
        self.all.retain(|_, job| !job.nodes.is_empty());
    }

    fn mark_nodes(&mut self, local: &mut Local<'_>) {
        let (host, decisions) = (&mut local.core.host, &local.decisions);
        host.guests.values_mut().for_each(|guest| (guest.is_node, guest.takes_turns) = (false, false));
        for job in self.all.values().filter(|job| job.has_several_nodes()) {
            let decision = job.part.as_ref().and_then(|part| decisions.find(part.decision?));
            let turns = decision
                .filter(|decision| local.core.families.kind_of(decision).is_some_and(Kind::coschedules))
                .map_or(&[][..], |decision| &decision.changes);
            for id in &job.nodes {
                let Some(guest) = host.guests.get_mut(id) else { continue };
                (guest.is_node, guest.takes_turns) = (true, turns.iter().any(|step| step.guest == *id));
            }
        }
    }

    fn part_of(&mut self, decision: DecisionId) -> Option<&mut Part> {
        self.all.values_mut().filter_map(|job| job.part.as_mut()).find(|part| part.decision == Some(decision))
    }

    fn of_node(&self, guest: GuestId) -> Option<(JobKey, &Job)> {
        self.all.iter().find(|(_, job)| job.nodes.contains(&guest)).map(|(key, job)| (*key, job))
    }

    fn post(&mut self, letters: impl IntoIterator<Item = Letter>) {
        self.outbox.extend(letters);
        self.outbox.drain(..self.outbox.len().saturating_sub(OUTBOX_MAX));
    }
}

impl Supervisor {
    /// Takes in another host's report of a job.
    pub(crate) fn hear(&mut self, core: &Core, now: MonoNs, wall: UnixMs, heard: Heard) {
        let key = heard.report.job;
        if let Some(job) = self.jobs.all.get_mut(&key) {
            if job.members.hear(now, wall, heard) {
                job.report_at = MonoNs::default();
            }
        } else if heard.counts_on_us && heard.report.has_nodes && knows_all_guests(core) {
            let report = Report { job: key, ..Report::default() };
            self.jobs.post([Letter { to: vec![heard.from], is_announced: false, report }]);
        }
    }

    /// The reports for other hosts, which are to be sent at once: they bear the time `wall`.
    pub(crate) fn take_letters(&mut self, wall: UnixMs) -> Vec<Letter> {
        let mut letters = std::mem::take(&mut self.jobs.outbox);
        for letter in &mut letters {
            letter.report.sent = wall;
        }
        letters
    }

    /// Whether there are any such reports.
    pub(crate) fn has_letters(&self) -> bool {
        !self.jobs.outbox.is_empty()
    }

    /// One sentence on the job that the guest is a node of.
    pub(crate) fn job_state(&self, now: MonoNs, guest: GuestId) -> Option<String> {
        let (_, job) = self.jobs.of_node(guest)?;
        let hosts = match job.members.ids().len() {
            0 if job.nodes.len() == 1 => return Some("no other node of it is known".to_owned()),
            0 => "this host".to_owned(),
            others => format!("{} hosts", others + 1),
        };
        let state = match job.part.as_ref().map(|part| (part.stage, part.decision)) {
            Some((Stage::Called, _)) => "a trial is about to begin".to_owned(),
            Some((Stage::Tried, _)) => "a change is being tried".to_owned(),
            Some((Stage::Kept, Some(id))) => format!("a change is kept, here by decision {id}"),
            Some((Stage::Kept, None)) => "a change is kept, and none is needed here".to_owned(),
            None => job.members.why_not_one(now, None).unwrap_or_else(|| "no change is in force".to_owned()),
        };
        Some(format!("its nodes run on {hosts}; {state}"))
    }
}

/// Whether the metadata of every guest has been read, so that none can turn out to be a node.
fn knows_all_guests(core: &Core) -> bool {
    core.started_at.is_some() && core.host.present().all(|guest| guest.knobs.is_known())
}
