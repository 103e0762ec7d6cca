//! The moves to and from this host: opens them, steers their tasks, and records how they end.

use super::back_off::BackOffs;
use super::call::Done;
use super::contact::Asker;
use super::context::Context;
use super::event::{CommandError, Effect, Level};
use super::facts::Facts;
use super::outbox::{Outbox, Owner};
use super::outcome::{Outcome, Stop};
use super::tasks::journey::Journey;
use super::tasks::open::{MoveSpec, OpenMove, Signals};
use crate::domain::Ending;
use crate::migration::{CompletedMove, History};
use crate::peer::HostId;
use crate::plan::Move;
use crate::promise::{MoveId, Question};
use crate::settle::{Mark, Side};
use crate::state::{MoveState, Stage};
use crate::view::MoveView;
use crate::wire::Message;
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};

/// A move that has stopped its guest for longer says nothing about ordinary ones.
const USUAL_DOWNTIME_S: f64 = 5.0;

/// A move that is over.
pub(super) struct Ended {
    pub(super) mark: Mark,
    pub(super) side: Side,
    pub(super) outcome: Outcome,
    pub(super) ending: Ending,
}

/// Current and past migrations.
#[derive(Default)]
pub(super) struct Moves {
    open: BTreeMap<GuestId, (OpenMove, Journey)>,
    /// Moves that the journal listed as unfinished at start-up.
    unfinished: Vec<MoveView>,
    /// Successful outgoing moves, by target.
    pub(super) past: BTreeMap<HostId, History>,
    pub(super) back_offs: BackOffs,
    /// The last move that has brought a guest here. Its mark may still be in an answer of libvirt.
    arrived: Option<MoveId>,
}

impl Moves {
    /// Initialises from the journal's moves, newest first.
    pub(super) fn new(past: Vec<MoveView>) -> Self {
        let mut moves = Self::default();
        for (to, completed) in past.iter().rev().filter_map(completed) {
            moves.past.entry(to).or_default().add(completed);
        }
        moves.unfinished = past.into_iter().filter(|it| it.seconds.is_none()).collect();
        moves
    }

    fn all(&self) -> impl Iterator<Item = &OpenMove> {
        self.open.values().map(|(it, _)| it)
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut OpenMove> {
        self.open.values_mut().map(|(it, _)| it)
    }

    /// The moves in progress.
    pub(super) fn views(&self) -> impl Iterator<Item = &MoveView> {
        self.all().map(|it| &it.view)
    }

    /// Whether this guest is on its way.
    pub(super) fn has(&self, guest: GuestId) -> bool {
        self.open.contains_key(&guest)
    }

    /// Whether a call to libvirt that migrates this guest is in flight.
    pub(super) fn is_copying(&self, guest: GuestId) -> bool {
        self.open.get(&guest).is_some_and(|(_, journey)| journey.is_copying())
    }

    /// Whether a move is in progress, not counting those in doubt.
    pub(super) fn is_busy(&self) -> bool {
        self.all().any(|it| !it.is_in_doubt())
    }

    /// Whether a move is in progress or in doubt.
    pub(super) fn is_any_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Name of the guest that is being migrated away.
    pub(super) fn outgoing(&self) -> Option<&str> {
        Some(&self.all().find(|it| it.side == Side::Source && !it.is_in_doubt())?.view.guest)
    }

    /// Starts a planned move.
    pub(super) fn depart(&mut self, planned: &Move, spec: MoveSpec, cx: &mut Context<'_>) {
        let Move { guest, to, why, .. } = planned;
        cx.out.log(Level::Info, format!("{guest} goes to {to} (move {}): {why}", spec.mark.id));
        let view = MoveView {
            uuid: spec.guest,
            guest: guest.clone(),
            from: cx.options.name.clone(),
            to: to.clone(),
            why: why.clone(),
            began: cx.facts.wall,
            expected_s: planned.predicted_s,
            expected_downtime_s: planned.predicted_downtime_ms.map(|ms| ms / 1000.0),
            memory_mib: spec.needs.guest.copied_mib(),
            disks_mib: spec.needs.guest.disks_mib,
            cores: spec.needs.guest.cores,
            ..MoveView::default()
        };
        self.open(Some(cx.facts.now), spec.mark, view, Some(spec), cx);
    }

    /// Settles the moves that a previous daemon left unfinished.
    pub(super) fn resume_unfinished(&mut self, cx: &mut Context<'_>) {
        if cx.node().is_none() {
            return;
        }
        for view in std::mem::take(&mut self.unfinished) {
            if let (Ok(mark), false) = (view.mark.parse(), self.has(view.uuid)) {
                self.open(None, mark, view, None, cx);
            }
        }
    }

    /// Starts the handover for a guest found with a move's mark: an incoming guest, or one left by a previous daemon.
    pub(super) fn on_mark(&mut self, guest: GuestId, mark: Mark, cx: &mut Context<'_>) {
        let is_known = self.has(guest) || self.arrived == Some(mark.id);
        let (Some(side), false) = (cx.node().and_then(|node| mark.side(node.own().host)), is_known) else {
            return;
        };
        let name = cx.facts.guest(guest).map(|it| it.name.to_owned()).unwrap_or_default();
        let other = mark.other(side);
        let (own, other) =
            (cx.options.name.clone(), cx.contact.name_of(other).unwrap_or_else(|| other.to_string()));
        let (from, to) = if side == Side::Source { (own, other) } else { (other, own) };
        cx.out.log(Level::Info, format!("{name} is on its way from {from} to {to} (move {})", mark.id));
        let node = cx.contact.node.as_mut().filter(|_| side == Side::Target);
        let promise = node.and_then(|node| node.mark_incoming(mark.id));
        let begun = promise.map_or(cx.facts.now, |promise| promise.since);
        let began = UnixMs(cx.facts.wall.0 - (cx.facts.now.secs_since(begun) * 1000.0) as i64);
        let expected_s = promise.map(|promise| promise.needs.expected_s).filter(|seconds| *seconds > 0.0);
        let view = MoveView { uuid: guest, guest: name, from, to, began, expected_s, ..MoveView::default() };
        self.open(Some(begun), mark, view, None, cx);
    }

    /// Opens a move, unless it is between other hosts. Without `spec`, it only has to be settled.
    fn open(
        &mut self,
        begun: Option<MonoNs>,
        mark: Mark,
        view: MoveView,
        spec: Option<MoveSpec>,
        cx: &mut Context<'_>,
    ) {
        let Some((own, side)) = cx.node().and_then(|node| Some((*node.own(), mark.side(node.own().host)?)))
        else {
            return;
        };
        let state = MoveState::Open(Stage::Preparing);
        let view = MoveView { id: mark.id.to_string(), mark: mark.to_string(), state, ..view };
        cx.out.push(Effect::RecordMove(Box::new(view.clone())));
        let (guest, limits, signals) = (view.uuid, cx.options.settings.limits(), Signals::default());
        let mut it = OpenMove {
            guest,
            mark,
            side,
            own,
            limits,
            has_to_leave: cx.has_to_be_emptied(),
            begun,
            paused_at: None,
            is_paused_for_copy: false,
            view,
            signals,
            is_doubt_noted: false,
        };
        let io = &mut cx.io(Owner::Move(guest));
        let journey = match spec {
            Some(spec) => Journey::depart(spec, &mut it, io),
            None => Journey::settle(&mut it, io),
        };
        self.open.insert(guest, (it, journey));
    }

    /// Makes the guest's task, if any, look again at once.
    pub(super) fn wake(&mut self, guest: GuestId, out: &mut Outbox) {
        if let Some((it, _)) = self.open.get_mut(&guest) {
            it.signals.wake(out);
        }
    }

    /// During an outgoing transfer, a lifecycle event marks the start of the guest's downtime.
    pub(super) fn on_lifecycle(&mut self, now: MonoNs, guest: GuestId, out: &mut Outbox) {
        if let Some((it, _)) = self.open.get_mut(&guest)
            && matches!((it.side, &it.view.state), (Side::Source, MoveState::Open(Stage::Copying(_))))
        {
            it.paused_at.get_or_insert(now);
        }
        self.wake(guest, out);
    }

    /// Aborts a migration because its target asks for that.
    pub(super) fn abort(&mut self, id: MoveId, out: &mut Outbox) {
        self.all_mut().filter(|it| it.mark.id == id).for_each(|it| it.signals.stop(Stop::Target, out));
    }

    /// Aborts the outgoing migration, because the evacuation that it serves has been called off.
    pub(super) fn call_off(&mut self, out: &mut Outbox) {
        self.all_mut()
            .filter(|it| it.side == Side::Source)
            .for_each(|it| it.signals.stop(Stop::Uncordon, out));
    }

    /// Stops the move of the guest with this name or UUID, or all moves. Only the source can abort one safely, so the target asks it to.
    pub(super) fn stop(&mut self, guest: Option<&str>, why: Stop, cx: &mut Context<'_>) -> Vec<MoveId> {
        let is_meant =
            |it: &OpenMove| guest.is_none_or(|guest| guest == it.view.guest || guest == it.guest.to_string());
        let mut stopped = Vec::new();
        for it in self.all_mut().filter(|it| is_meant(it)) {
            let id = it.mark.id;
            it.signals.stop(why, cx.out);
            if it.side == Side::Target {
                cx.contact.ask(id.host, Message::Ask(Question::Release(id)), Asker::Nobody, cx.out);
            }
            stopped.push(id);
        }
        stopped
    }

    /// Stops moves for the admin, and returns their ids.
    pub(super) fn cancel(
        &mut self,
        guest: Option<&str>,
        cx: &mut Context<'_>,
    ) -> Result<Vec<String>, CommandError> {
        match (self.stop(guest, Stop::Cancel, cx), guest) {
            (ids, Some(name)) if ids.is_empty() => Err(not_on_its_way(name)),
            (ids, _) => Ok(ids.iter().map(MoveId::to_string).collect()),
        }
    }

    /// Resolves a move in doubt in favour of the local instance. The admin vouches that the other host is down.
    pub(super) fn adopt(
        &mut self,
        name: &str,
        facts: &Facts<'_>,
        out: &mut Outbox,
    ) -> Result<String, CommandError> {
        let it = self.all_mut().find(|it| it.view.guest == name).ok_or_else(|| not_on_its_way(name))?;
        if !it.is_in_doubt() {
            return Err(CommandError::Conflict(format!("{name} is not in doubt: {}", it.view.state)));
        }
        if !facts.has_guest(it.guest) {
            let there = if it.side == Side::Source { &it.view.to } else { &it.view.from };
            let why =
                format!("this host has no copy of {name}: adopt it on {there}, which may have the only one");
            return Err(CommandError::Conflict(why));
        }
        it.signals.adopt(out);
        Ok(format!(
            "{name} goes on here if its copy is whole. The one on the other host must never run again."
        ))
    }

    /// Gives a move's task what it has waited for, and closes the move if that ends it.
    pub(super) fn resume(&mut self, guest: GuestId, done: Done, cx: &mut Context<'_>) -> Option<Ended> {
        let (it, journey) = self.open.get_mut(&guest)?;
        let (outcome, ending) = journey.resume(done, it, &mut cx.io(Owner::Move(guest)))?;
        let (it, _) = self.open.remove(&guest)?;
        let (mark, side) = (it.mark, it.side);
        self.learn(&it, &outcome, cx);
        self.record(it, &outcome, cx);
        cx.out.view_changed = true;
        cx.out.push(Effect::Migrating(guest, false));
        // A refusal comes so fast that a read of the mark may still be in flight, which would reopen the move.
        if matches!(outcome, Outcome::Refused(_) | Outcome::Unsafe(_)) {
            cx.out.push(Effect::ReadAgain(guest));
        }
        Some(Ended { mark, side, outcome, ending })
    }

    /// Notes what the next plans have to know of a move that has ended.
    fn learn(&mut self, it: &OpenMove, outcome: &Outcome, cx: &mut Context<'_>) {
        let (now, guest) = (cx.facts.now, it.guest);
        if it.side == Side::Source {
            cx.contact.set_kept_running(guest, None, cx.out);
        }
        match (it.side, outcome, &mut cx.contact.node) {
            (Side::Target, _, Some(node)) => {
                node.end_incoming(now, it.mark.id, (*outcome == Outcome::Moved).then_some(guest));
            }
            (_, Outcome::Stayed(why), Some(node)) => {
                self.back_offs.on_setback(now, node, guest, it.mark.to, why);
            }
            (_, Outcome::GivenUp(why), Some(_)) => self.back_offs.on_given_up(now, guest, why.clone()),
            _ => {}
        }
        match (it.side, outcome) {
            (Side::Source, Outcome::Moved) => self.back_offs.on_sent_away(now, guest),
            (Side::Target, Outcome::Moved) => {
                self.arrived = Some(it.mark.id);
                self.back_offs.on_arrival(guest);
            }
            _ => {}
        }
    }

    /// Writes the end of a move to the journal, and calibrates the estimates with it.
    fn record(&mut self, it: OpenMove, outcome: &Outcome, cx: &mut Context<'_>) {
        let (OpenMove { guest, side, begun, paused_at, mut view, .. }, now) = (it, cx.facts.now);
        let since_began = || (cx.facts.wall.0 - view.began.0).max(0) as f64 / 1000.0;
        let seconds = begun.map_or_else(since_began, |begun| now.secs_since(begun));
        (view.seconds, view.state) = (Some(seconds), outcome.state(side));
        // The downtime ends now: the target has just confirmed that the guest runs.
        view.downtime_s = paused_at.filter(|_| *outcome == Outcome::Moved).map(|at| now.secs_since(at));
        let expected = view.expected_s.map(|s| format!(", {s:.1} s expected")).unwrap_or_default();
        let text = format!(
            "{} from {} to {}: {}, {seconds:.1} s{expected} (move {})",
            view.guest, view.from, view.to, view.state, view.id
        );
        cx.out.push(Effect::Note(Some(guest), text));
        if begun.is_none() {
            // The duration includes a daemon restart, so keep it out of the calibration.
            view.memory_mib = 0;
        }
        if let (Some((to, completed)), Some(node)) = (completed(&view), &mut cx.contact.node) {
            self.past.entry(to).or_default().add(completed);
            node.set_history(self.past.clone());
        }
        cx.out.push(Effect::RecordMove(Box::new(view)));
    }
}

/// The target and measurements of a successful outgoing move; `None` for any other, or if a restart or a pause delayed it.
fn completed(it: &MoveView) -> Option<(HostId, CompletedMove)> {
    let is_usual = it.memory_mib > 0 && it.downtime_s.is_none_or(|seconds| seconds <= USUAL_DOWNTIME_S);
    let seconds = it.seconds.filter(|_| it.state == MoveState::Moved && is_usual)?;
    let mark: Mark = it.mark.parse().ok()?;
    let MoveView { memory_mib, disks_mib, cores, downtime_s, .. } = *it;
    Some((mark.to, CompletedMove { memory_mib, disks_mib, cores, seconds, downtime_s }))
}

fn not_on_its_way(name: &str) -> CommandError {
    CommandError::NotFound(format!("no guest {name} is on its way: trimtabctl moves"))
}
