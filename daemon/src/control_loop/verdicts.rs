//! Keeps the planner told which guests cannot go where, and the admin what stays on an emptied host.
//!
//! One guest is checked at a time, in the background. A pair of guest and host that has not been checked counts as possible, but its
//! move waits for the check. A verdict only steers the plan: the move itself checks everything again.

use super::guests::TrackedGuest;
use super::{ControlLoop, Work};
use crate::inspection::Conditions;
use crate::moves::{Candidate, Task, Verdicts};
use std::collections::BTreeMap;
use trimtab_policy::cluster::node::Node;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::plan::{Move, Obstacles};
use trimtab_policy::cluster::safety::Request;
use trimtab_policy::units::{GuestId, MonoNs, UnixMs};

/// Seconds until a guest is checked again: at least, and for each guest of the host.
const AGAIN_S: (f64, f64) = (20.0, 5.0);
/// The same for a guest that an evacuation is waiting for.
const SOON_S: (f64, f64) = (5.0, 1.0);
/// How long a refusal at the start of a move stands. That check looks at more than the others, which would overrule it.
const FINAL_MS: u64 = 600_000;
/// The most hosts that are asked in one check. Half of them may be hosts that have refused before.
const MAX_ASKED: usize = 8;
/// Time between two reminders to the targets of failed moves.
const SWEEP_MS: u64 = 60_000;

/// What is known about moving this host's guests.
#[derive(Default)]
pub(super) struct Book {
    guests: BTreeMap<GuestId, Checked>,
    /// The settings under which they were checked.
    conditions: Conditions,
    is_checking: bool,
    /// The plan has to be made again, once the node has the new verdicts.
    pub(super) has_news: bool,
    /// Requests of other hosts that need a task: host, trimtab-link's number, the host's number.
    pub(super) requests: Vec<(HostId, u32, u64, Request)>,
    /// What stays on this host besides running guests; `None` if that has to be listed again.
    pub(super) leftovers: Option<Vec<String>>,
    /// A listing is under way; `false` if a move has outdated it since.
    listing: Option<bool>,
    /// The leftovers that the journal has for this evacuation.
    noted: Vec<String>,
    next_sweep: MonoNs,
}

#[derive(Default)]
struct Checked {
    /// `None` if it is due.
    at: Option<MonoNs>,
    /// Why no host could take it.
    tie: Option<String>,
    /// For each host: from when it may be asked again, and the MiB of disks to copy or the reason against it.
    hosts: BTreeMap<HostId, (MonoNs, Result<u64, String>)>,
}

impl Checked {
    fn is_hindered(&self) -> bool {
        self.tie.is_some() || self.hosts.values().any(|(_, verdict)| verdict.is_err())
    }
}

impl Book {
    /// Forgets everything, so that what the admin has mended counts at once.
    pub(super) fn clear(&mut self) {
        self.guests.clear();
        self.noted.clear();
        self.outdate_leftovers();
    }

    pub(super) fn outdate_leftovers(&mut self) {
        (self.leftovers, self.listing) = (None, self.listing.map(|_| false));
    }

    /// Has a guest checked again soon if anything was against it, because its metadata or devices have changed.
    pub(super) fn on_change(&mut self, guest: GuestId) {
        self.guests.get_mut(&guest).filter(|it| it.is_hindered()).into_iter().for_each(|it| it.at = None);
    }

    /// Records the refusal of a move that was about to begin.
    pub(super) fn refuse(&mut self, now: MonoNs, guest: GuestId, host: HostId, why: &str) {
        self.guests
            .entry(guest)
            .or_default()
            .hosts
            .insert(host, (now.after_ms(FINAL_MS), Err(why.to_owned())));
    }

    /// What the planner has to know about a guest: its obstacles, and the most MiB of disks that a move would copy.
    pub(super) fn for_planner(&self, guest: GuestId, node: Option<&Node>) -> (Obstacles, u64) {
        let Some(it) = self.guests.get(&guest) else { return Default::default() };
        let named = |(host, (_, verdict)): (&HostId, &(MonoNs, Result<u64, String>))| {
            Some((node?.summary_of(*host)?.name.clone(), verdict.clone().err()?))
        };
        let mib = it.hosts.values().filter_map(|(_, verdict)| verdict.as_ref().ok().copied()).max();
        (
            Obstacles { everywhere: it.tie.clone(), at: it.hosts.iter().filter_map(named).collect() },
            mib.unwrap_or(0),
        )
    }

    /// Whether a guest may go to a host; `None` if that has not been checked.
    pub(super) fn allows(&self, guest: GuestId, host: HostId) -> Option<bool> {
        let it = self.guests.get(&guest)?;
        if it.tie.is_some() { Some(false) } else { it.hosts.get(&host).map(|(_, verdict)| verdict.is_ok()) }
    }
}

impl ControlLoop {
    /// The guest and target of a planned move, if both are still there.
    pub(super) fn pair(&self, it: &Move) -> Option<(GuestId, HostId)> {
        let (&guest, _) = self.guests.iter().find(|(_, guest)| guest.next.name == it.guest)?;
        let mut peers = self.cluster.node.as_ref()?.peers();
        Some((guest, peers.find(|(_, summary)| summary.is_some_and(|host| host.name == it.to))?.0.host))
    }

    /// The first planned move that has not been checked.
    pub(super) fn unchecked_move(&self) -> Option<(GuestId, HostId)> {
        let mut pairs = self.cluster.plan.moves.iter().filter_map(|it| self.pair(it));
        pairs.find(|(guest, host)| {
            self.cluster.book.allows(*guest, *host).is_none() && !self.cluster.moves.has(*guest)
        })
    }

    /// Starts the check and the sweep that are due.
    pub(super) fn start_checks(&mut self, now: MonoNs, work: &mut Vec<Work>) {
        let conditions = self.conditions();
        let lists = self.cluster.has_stopped_moving(self.guests.is_empty());
        let book = &mut self.cluster.book;
        if std::mem::replace(&mut book.conditions, conditions) != conditions {
            book.guests.clear();
        }
        book.guests.retain(|id, _| self.guests.contains_key(id));
        let lists = lists && book.listing.is_none() && (book.leftovers.is_none() || now >= book.next_sweep);
        if lists || now >= book.next_sweep {
            (book.next_sweep, book.listing) =
                (now.after_ms(SWEEP_MS), lists.then_some(true).or(book.listing));
            self.task(Task::Sweep(lists), work);
        }
        if self.cluster.book.is_checking {
            return;
        }
        let next = self
            .unchecked_move()
            .map(|(guest, host)| (guest, Some(host)))
            .or_else(|| Some((self.due(now)?, None)));
        let Some((guest, first)) = next else { return };
        let hosts = self.candidates(now, guest, first);
        if !hosts.is_empty() {
            self.cluster.book.is_checking = true;
            self.task(Task::Inspect(guest, conditions, hosts), work);
        } else if let Some(it) = self.cluster.book.guests.get_mut(&guest) {
            it.at = Some(now);
        }
    }

    /// The settings that a guest is checked under.
    pub(super) fn conditions(&self) -> Conditions {
        let settings = &self.cluster.around.settings;
        Conditions { disks: settings.disks, is_rdma: settings.migrate_uri.starts_with("rdma:") }
    }

    /// The guest whose check is longest overdue. Guests that are never moved are not checked.
    fn due(&self, now: MonoNs) -> Option<GuestId> {
        let cluster = &self.cluster;
        let is_due = |it: &Checked| {
            let (least_s, each_s) =
                if it.is_hindered() && cluster.is_evacuating() { SOON_S } else { AGAIN_S };
            it.at.is_none_or(|at| now.secs_since(at) >= least_s.max(each_s * self.guests.len() as f64))
        };
        let may_move = |guest: &TrackedGuest| {
            let meta = &guest.next.meta;
            !meta.rules.stay
                && !meta.excluded
                && (meta.rules.manager.is_none() || cluster.around.settings.move_managed)
        };
        let ids = self
            .guests
            .iter()
            .filter(|(id, guest)| may_move(guest) && !cluster.moves.has(**id))
            .map(|(id, _)| *id);
        let checked = |id: &GuestId| cluster.book.guests.get(id);
        ids.filter(|id| checked(id).is_none_or(is_due)).min_by_key(|id| checked(id).and_then(|it| it.at))
    }

    /// The hosts to ask: `first`, then some that have refused, then those that have not.
    fn candidates(&self, now: MonoNs, guest: GuestId, first: Option<HostId>) -> Vec<Candidate> {
        let known = |it: &Candidate| self.cluster.book.guests.get(&guest)?.hosts.get(&it.host);
        let peers = self.cluster.node.iter().flat_map(Node::peers);
        let all = peers
            .filter_map(|(peer, summary)| Some(Candidate { host: peer.host, inspects: summary?.inspects }));
        let (mut asked, mut rest): (Vec<_>, Vec<_>) = all.partition(|it| Some(it.host) == first);
        rest.retain(|it| known(it).is_none_or(|(from, _)| *from <= now));
        rest.sort_by_key(|it| (known(it).is_none(), known(it).map(|(from, _)| *from)));
        let (refusing, others): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|it| known(it).is_some_and(|(_, it)| it.is_err()));
        asked.extend(refusing.into_iter().take(MAX_ASKED / 2).chain(others));
        asked.truncate(MAX_ASKED);
        asked
    }

    /// Takes the result of a check.
    pub(super) fn on_verdicts(
        &mut self,
        now: MonoNs,
        guest: GuestId,
        verdicts: Verdicts,
        work: &mut Vec<Work>,
    ) {
        let is_awaited =
            self.may_move() && self.unchecked_move().is_some_and(|(planned, _)| planned == guest);
        let (book, node) = (&mut self.cluster.book, self.cluster.node.as_ref());
        let before = book.for_planner(guest, node).0;
        let it = book.guests.entry(guest).or_default();
        (it.at, it.tie) = (Some(now), verdicts.as_ref().err().cloned());
        it.hosts.extend(verdicts.into_iter().flatten().map(|(host, verdict)| (host, (now, verdict))));
        it.hosts.retain(|host, _| node.is_some_and(|node| node.summary_of(*host).is_some()));
        // Reasons have figures that change all the time. They wait for the next plan.
        let after = book.for_planner(guest, node).0;
        let is_same =
            before.everywhere.is_some() == after.everywhere.is_some() && before.at.keys().eq(after.at.keys());
        (book.is_checking, book.has_news) = (false, book.has_news || is_awaited || !is_same);
        if self.unchecked_move().is_some() {
            self.start_checks(now, work);
        }
    }

    /// Takes the list of what stays on this host, and writes what is new in it to the journal.
    pub(super) fn on_leftovers(&mut self, wall: UnixMs, lines: Vec<String>, work: &mut Vec<Work>) {
        let book = &mut self.cluster.book;
        if book.listing.take() == Some(true) {
            let new = lines.iter().filter(|line| !book.noted.contains(line));
            work.extend(Work::notes(wall, new.map(|line| format!("left on this host: {line}")).collect()));
            book.noted.clone_from(&lines);
            book.leftovers = Some(lines);
        }
    }

    /// Starts a task for each request of another host.
    pub(super) fn answer_requests(&mut self, work: &mut Vec<Work>) {
        for (host, question, number, request) in std::mem::take(&mut self.cluster.book.requests) {
            self.task(Task::Respond(host, question, number, request), work);
        }
    }
}
