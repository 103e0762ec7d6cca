//! Keeps the planner told which guests cannot go where.
//!
//! One guest is checked at a time, in the background. A pair of guest and host that has not been checked counts as possible, but its
//! move waits for the check. A verdict only steers the plan: the move itself checks everything again.

use super::context::Context;
use super::facts::GuestFacts;
use super::moves::Moves;
use super::tasks::check::Verdicts;
use crate::domain::Conditions;
use crate::node::Node;
use crate::peer::HostId;
use crate::plan::Obstacles;
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs};

/// Seconds until a guest is checked again: at least, and for each guest of the host.
const AGAIN_S: (f64, f64) = (20.0, 5.0);
/// The same for a guest that an evacuation is waiting for.
const SOON_S: (f64, f64) = (5.0, 1.0);
/// How long a refusal at the start of a move stands. That check looks at more than the others, which would overrule it.
const FINAL_MS: u64 = 600_000;
/// The most hosts that are asked in one check. Half of them may be hosts that have refused before.
const MAX_ASKED: usize = 8;

/// What is known about moving this host's guests.
#[derive(Default)]
pub(super) struct Book {
    guests: BTreeMap<GuestId, Checked>,
    /// The settings under which they were checked.
    conditions: Conditions,
    pub(super) is_checking: bool,
    /// The plan has to be made again, once the node has the new verdicts.
    pub(super) has_news: bool,
}

#[derive(Default)]
struct Checked {
    /// `None` if it is due.
    at: Option<MonoNs>,
    /// Why no host could take it.
    tie: Option<String>,
    has_old_qemu: bool,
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
    }

    /// Forgets guests that have gone, and verdicts that were reached under other settings.
    pub(super) fn forget_outdated(&mut self, cx: &Context<'_>) {
        let conditions = cx.options.settings.conditions();
        if std::mem::replace(&mut self.conditions, conditions) != conditions {
            self.guests.clear();
        }
        self.guests.retain(|id, _| cx.facts.has_guest(*id));
    }

    /// Has a guest checked again soon if anything was against it, because its metadata or devices have changed.
    pub(super) fn on_change(&mut self, guest: GuestId) {
        self.guests.get_mut(&guest).filter(|it| it.is_hindered()).into_iter().for_each(|it| it.at = None);
    }

    /// Records the refusal of a move that was about to begin.
    pub(super) fn refuse(&mut self, now: MonoNs, guest: GuestId, host: HostId, why: String) {
        self.guests.entry(guest).or_default().hosts.insert(host, (now.after_ms(FINAL_MS), Err(why)));
    }

    /// What the planner has to know about a guest: its obstacles, and the most MiB of disks that a move would copy.
    pub(super) fn for_planner(&self, guest: GuestId, node: Option<&Node>) -> (Obstacles, u64) {
        let Some(it) = self.guests.get(&guest) else { return Default::default() };
        let named = |(host, (_, verdict)): (&HostId, &(MonoNs, Result<u64, String>))| {
            let why = verdict.as_ref().err()?;
            Some((node?.summary_of(*host)?.name.clone(), why.clone()))
        };
        let mib = it.hosts.values().filter_map(|(_, verdict)| verdict.as_ref().ok().copied()).max();
        (
            Obstacles { everywhere: it.tie.clone(), at: it.hosts.iter().filter_map(named).collect() },
            mib.unwrap_or(0),
        )
    }

    pub(super) fn has_old_qemu(&self, guest: GuestId) -> bool {
        self.guests.get(&guest).is_some_and(|it| it.has_old_qemu)
    }

    /// Whether a guest may go to a host; `None` if that has not been checked.
    pub(super) fn allows(&self, guest: GuestId, host: HostId) -> Option<bool> {
        let it = self.guests.get(&guest)?;
        if it.tie.is_some() { Some(false) } else { it.hosts.get(&host).map(|(_, verdict)| verdict.is_ok()) }
    }

    /// Begins the next check, if any: that of a planned move, or else the one that is longest overdue. Returns its guest and whom to ask.
    pub(super) fn begin_check(
        &mut self,
        planned: Option<(GuestId, HostId)>,
        moves: &Moves,
        cx: &Context<'_>,
    ) -> Option<(GuestId, Vec<HostId>)> {
        let guest = planned.map(|(guest, _)| guest).or_else(|| self.due(moves, cx))?;
        let hosts = self.candidates(guest, planned.map(|(_, host)| host), cx);
        if hosts.is_empty() {
            self.guests.get_mut(&guest)?.at = Some(cx.facts.now);
            return None;
        }
        self.is_checking = true;
        Some((guest, hosts))
    }

    /// The guest whose check is longest overdue. Guests that are never moved are not checked.
    fn due(&self, moves: &Moves, cx: &Context<'_>) -> Option<GuestId> {
        let (now, guests) = (cx.facts.now, &cx.facts.guests);
        let is_due = |it: &Checked| {
            let (least_s, each_s) = if it.is_hindered() && cx.is_evacuating { SOON_S } else { AGAIN_S };
            it.at.is_none_or(|at| now.secs_since(at) >= least_s.max(each_s * guests.len() as f64))
        };
        let may_move = |it: &GuestFacts<'_>| {
            !it.rules.stay
                && !it.is_excluded
                && (it.rules.manager.is_none() || cx.options.settings.move_managed)
        };
        let ids = guests.iter().filter(|it| may_move(it) && !moves.has(it.id)).map(|it| it.id);
        let checked = |id: &GuestId| self.guests.get(id);
        ids.filter(|id| checked(id).is_none_or(is_due)).min_by_key(|id| checked(id).and_then(|it| it.at))
    }

    /// The hosts to ask: `first`, then some that have refused, then those that have not.
    fn candidates(&self, guest: GuestId, first: Option<HostId>, cx: &Context<'_>) -> Vec<HostId> {
        let known = |it: &HostId| self.guests.get(&guest)?.hosts.get(it);
        let peers = cx.node().into_iter().flat_map(Node::peers);
        let all = peers.filter_map(|(peer, summary)| summary.and(Some(peer.host)));
        let (mut asked, mut rest): (Vec<_>, Vec<_>) = all.partition(|it| Some(*it) == first);
        rest.retain(|it| known(it).is_none_or(|(from, _)| *from <= cx.facts.now));
        rest.sort_by_key(|it| (known(it).is_none(), known(it).map(|(from, _)| *from)));
        let (refusing, others): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|it| known(it).is_some_and(|(_, it)| it.is_err()));
        asked.extend(refusing.into_iter().take(MAX_ASKED / 2).chain(others));
        asked.truncate(MAX_ASKED);
        asked
    }

    /// Takes the result of a check. `is_awaited` says that a planned move waits for it.
    pub(super) fn end_check(
        &mut self,
        guest: GuestId,
        verdicts: Verdicts,
        has_old_qemu: bool,
        is_awaited: bool,
        cx: &Context<'_>,
    ) {
        let (now, node) = (cx.facts.now, cx.node());
        let before = self.for_planner(guest, node).0;
        let it = self.guests.entry(guest).or_default();
        (it.at, it.tie, it.has_old_qemu) = (Some(now), verdicts.as_ref().err().cloned(), has_old_qemu);
        it.hosts.extend(verdicts.into_iter().flatten().map(|(host, verdict)| (host, (now, verdict))));
        it.hosts.retain(|host, _| node.is_some_and(|node| node.summary_of(*host).is_some()));
        // Reasons have figures that change all the time. They wait for the next plan.
        let after = self.for_planner(guest, node).0;
        let is_same =
            before.everywhere.is_some() == after.everywhere.is_some() && before.at.keys().eq(after.at.keys());
        (self.is_checking, self.has_news) = (false, self.has_news || is_awaited || !is_same);
    }
}
