//! The control loop's bookkeeping of migrations: starts planned moves, tracks their progress and records their outcome.
//!
//! The libvirt calls run in separate tasks (`crate::moves`).

mod cancel;
mod closing;

use super::cluster::Cluster;
use super::{ControlLoop, Work};
use crate::config::ClusterMode;
use crate::handle::{MoveView, RequestError};
use crate::libvirt::moving::{Migration, is_cpu_mismatch};
use crate::moves::{JOB_ACTIVE, MoveEvent, MoveSpec, PAUSED, Signals, Stage, Task};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use trimtab_policy::cluster::link::LinkCommand;
use trimtab_policy::cluster::migration::{CompletedMove, History, MOVED, expand_uri};
use trimtab_policy::cluster::node::Node;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::plan::Move;
use trimtab_policy::cluster::promise::MoveId;
use trimtab_policy::cluster::settle::{IN_DOUBT, Mark, Side};
use trimtab_policy::decision::Effect;
use trimtab_policy::engine::Command;
use trimtab_policy::units::{GuestId, MonoNs, UnixMs};

/// How long a guest is left alone if someone else moves it back.
const MOVED_BACK_S: f64 = 86_400.0;
/// Initial delay before a failed move is retried. It doubles with each failure.
const RETRY_S: u64 = 60;
/// The longest delay, which also follows a move that was cancelled or cost its guest too much.
const MAX_RETRY_S: u64 = 3_840;

/// A migration in progress, to or from this host.
struct ActiveMove {
    mark: Mark,
    side: Side,
    /// `None` if a previous daemon started the move.
    begun: Option<MonoNs>,
    /// When the guest was paused on the source for the final transfer.
    stopped: Option<MonoNs>,
    signals: Arc<Signals>,
    stage: Stage,
    /// Whether the journal already says that the move is in doubt.
    doubt_reported: bool,
    view: MoveView,
}

/// The back-off of a guest whose last move failed.
struct Failed {
    until: MonoNs,
    seconds: u64,
    why: String,
}

/// Current and past migrations.
#[derive(Default)]
pub(super) struct Moves {
    open: BTreeMap<GuestId, ActiveMove>,
    /// Moves that the journal listed as unfinished at start-up.
    unfinished: Vec<MoveView>,
    /// Successful outgoing moves, by target.
    past: BTreeMap<HostId, History>,
    failed: BTreeMap<GuestId, Failed>,
    /// The daemon is stopping, so no new move may start.
    is_stopping: bool,
    /// When each guest was migrated away from this host.
    sent_away: BTreeMap<GuestId, MonoNs>,
    /// The last move that has brought a guest here. Its mark may still be in an answer of libvirt.
    arrived: Option<MoveId>,
    /// For each guest, the host CPU models on which libvirt has refused to run it.
    pub(super) incompatible_cpus: BTreeMap<GuestId, BTreeSet<u32>>,
    /// A move has ended since the last tick, so plans rest on an outdated list of guests.
    pub(super) just_ended: bool,
}

impl Moves {
    /// Initialises from the journal's moves, newest first.
    pub(super) fn new(past: Vec<MoveView>) -> Self {
        let mut moves = Self::default();
        past.iter()
            .rev()
            .filter_map(completed)
            .for_each(|(to, completed)| moves.past.entry(to).or_default().add(completed));
        moves.unfinished = past.into_iter().filter(|it| it.seconds.is_none()).collect();
        moves
    }

    /// Successful outgoing moves, by target.
    pub(super) fn past(&self) -> &BTreeMap<HostId, History> {
        &self.past
    }

    /// Call on a lifecycle event. During an outgoing transfer it marks the start of the guest's downtime.
    pub(super) fn note_downtime_start(&mut self, now: MonoNs, guest: GuestId) {
        let it = self.open.get_mut(&guest).filter(|it| it.side == Side::Source);
        if let Some(it) = it.filter(|it| matches!(it.stage, Stage::Copying(_))) {
            it.stopped.get_or_insert(now);
        }
    }

    /// Forgets all failures, so that every guest is retried at once.
    pub(super) fn clear_back_offs(&mut self) {
        self.failed.clear();
        self.incompatible_cpus.clear();
    }

    /// Why the guest's last move failed.
    pub(super) fn last_failure(&self, guest: GuestId) -> Option<&str> {
        self.failed.get(&guest).map(|it| it.why.as_str())
    }

    /// Why a guest is not tried again for now.
    pub(super) fn why_held_back(&self, now: MonoNs, guest: GuestId) -> Option<&str> {
        self.failed.get(&guest).filter(|it| it.until > now).map(|it| it.why.as_str())
    }

    /// Whether this guest is on its way.
    pub(super) fn has(&self, guest: GuestId) -> bool {
        self.open.contains_key(&guest)
    }

    /// Decides what to avoid after a failed move: the guest, its target, or that pair of guest and CPU model.
    fn back_off(&mut self, now: MonoNs, node: &mut Node, guest: GuestId, target: HostId, why: &str) {
        let other_model = node
            .summary_of(target)
            .map(|host| host.cpu_model)
            .filter(|model| *model != node.summary().cpu_model);
        let seconds = if let Some(model) = other_model
            && is_cpu_mismatch(why)
        {
            self.incompatible_cpus.entry(guest).or_default().insert(model);
            0
        } else {
            if ![PAUSED, JOB_ACTIVE].contains(&why) {
                node.back_off_from(now, target, why);
            }
            self.failed.get(&guest).map_or(0, |failed| failed.seconds * 2).clamp(RETRY_S, MAX_RETRY_S)
        };
        self.failed
            .insert(guest, Failed { until: now.after_ms(seconds * 1000), seconds, why: why.to_owned() });
    }

    /// Whether someone else has brought back a guest that this host recently migrated away.
    pub(super) fn moved_back(&self, now: MonoNs, guest: GuestId) -> bool {
        let sent_away = self.sent_away.get(&guest).filter(|_| !self.open.contains_key(&guest));
        sent_away.is_some_and(|at| now.secs_since(*at) < MOVED_BACK_S)
    }

    /// The moves in progress.
    pub(super) fn view(&self) -> Vec<MoveView> {
        self.open.values().map(|it| it.view.clone()).collect()
    }

    /// Whether a move is in progress, not counting those in doubt.
    pub(super) fn is_busy(&self) -> bool {
        self.open.values().any(|it| it.stage != Stage::InDoubt)
    }

    /// Name of the guest that is being migrated away.
    pub(super) fn outgoing(&self) -> Option<&str> {
        let it = self.open.values().find(|it| it.side == Side::Source && it.stage != Stage::InDoubt)?;
        Some(&it.view.guest)
    }

    /// Whether a move is in progress or in doubt.
    pub(super) fn is_any_open(&self) -> bool {
        !self.open.is_empty()
    }
}

/// The target and measurements of a successful outgoing move; `None` for any other, or if a restart delayed it.
fn completed(it: &MoveView) -> Option<(HostId, CompletedMove)> {
    let seconds = it.seconds.filter(|_| it.state == MOVED && it.memory_mib > 0)?;
    let mark: Mark = it.mark.parse().ok()?;
    let MoveView { memory_mib, disks_mib, cores, downtime_s, .. } = *it;
    Some((mark.to, CompletedMove { memory_mib, disks_mib, cores, seconds, downtime_s }))
}

/// Writes a line about a guest to the log and the journal.
fn note(wall: UnixMs, guest: GuestId, text: String) -> Work {
    Work::Perform(wall, vec![Effect::Note { guest: Some(guest), text }])
}

impl Stage {
    fn text(self) -> String {
        match self {
            Self::Preparing => "preparing".to_owned(),
            Self::Asking => "asking for room".to_owned(),
            Self::Copying(None) => "copying".to_owned(),
            Self::Copying(Some(mib)) => format!("copying, {mib} MiB left"),
            Self::Aborting => "giving up".to_owned(),
            Self::Settling => "handing over".to_owned(),
            Self::InDoubt => IN_DOUBT.to_owned(),
        }
    }
}

impl Cluster {
    /// Whether a guest of this name is to arrive by migration.
    pub(super) fn expects(&self, name: &str) -> bool {
        self.node.as_ref().and_then(Node::expected) == Some(name)
    }

    /// The name of a live peer.
    fn name_of(&self, host: HostId) -> Option<String> {
        Some(self.node.as_ref()?.summary_of(host)?.name.clone())
    }
}

impl ControlLoop {
    /// Starts the first feasible move of a new plan, if moves are allowed and no other guest is leaving.
    pub(super) fn begin_moves(&mut self, now: MonoNs, wall: UnixMs, work: &mut Vec<Work>) {
        let Some(plan) = self.cluster.take_plan().filter(|_| !self.cluster.moves.is_stopping) else { return };
        let is_idle = self.cluster.moves.outgoing().is_none() && !self.cluster.moves.just_ended;
        // A move may depend on those before it, so none overtakes one that has yet to be checked.
        let is_checked = |it: &&Move| {
            self.pair(it).is_none_or(|(guest, to)| self.cluster.book.allows(guest, to).is_some())
        };
        let checked = plan.moves.iter().take_while(is_checked).count();
        if self.may_move()
            && is_idle
            && let Some((it, spec)) =
                plan.moves[..checked].iter().find_map(|it| Some((it, self.spec(now, it)?)))
        {
            self.migrate(now, wall, it, spec, work);
        }
        self.start_checks(now, work);
        self.update_evacuation(now, true);
    }

    /// Whether plans are carried out.
    pub(super) fn may_move(&self) -> bool {
        self.cluster.around.settings.mode == ClusterMode::Enforce || self.cluster.is_evacuating()
    }

    fn spec(&mut self, now: MonoNs, it: &Move) -> Option<MoveSpec> {
        let (guest, _) =
            self.pair(it).filter(|(guest, to)| self.cluster.book.allows(*guest, *to) == Some(true))?;
        if self.cluster.moves.has(guest) || self.cluster.moves.why_held_back(now, guest).is_some() {
            return None;
        }
        let settings = &self.cluster.around.settings;
        let uri = expand_uri(&settings.libvirt_uri, &it.to);
        let migrate_uri = expand_uri(&settings.migrate_uri, &it.to);
        let (conditions, limits) = (self.conditions(), settings.limits());
        let node = self.cluster.node.as_mut()?;
        let (to, needs) = node.needs(now, it)?;
        let mark = Mark { id: node.next_move_id(), to, autostart: false };
        let migration =
            Migration { uri, migrate_uri, limits, cpu_groups: node.cpu_groups(to), ..Migration::default() };
        Some(MoveSpec {
            guest,
            mark,
            needs,
            migration,
            conditions,
            target_inspects: node.summary_of(to)?.inspects,
        })
    }

    fn migrate(&mut self, now: MonoNs, wall: UnixMs, it: &Move, spec: MoveSpec, work: &mut Vec<Work>) {
        tracing::info!("{} goes to {} (move {}): {}", it.guest, it.to, spec.mark.id, it.why);
        let view = MoveView {
            guest: it.guest.clone(),
            from: self.cluster.around.name.clone(),
            to: it.to.clone(),
            why: it.why.clone(),
            began: wall,
            expected_s: it.predicted_s,
            expected_downtime_s: it.predicted_downtime_ms.map(|ms| ms / 1000.0),
            memory_mib: spec.needs.guest.copied_mib(),
            disks_mib: spec.needs.guest.disks_mib,
            cores: spec.needs.guest.cores,
            ..MoveView::default()
        };
        let (guest, mark) = (spec.guest, spec.mark);
        let signals = self.open(Some(now), guest, mark, Side::Source, view, work);
        self.task(Task::Migrate(Box::new(spec), signals), work);
    }

    /// Settles the moves that a previous daemon left unfinished.
    pub(super) fn resume_moves(&mut self, work: &mut Vec<Work>) {
        let Some(own) = self.cluster.node.as_ref().map(|node| node.own().host) else { return };
        for view in std::mem::take(&mut self.cluster.moves.unfinished) {
            let Ok(mark) = view.mark.parse::<Mark>() else { continue };
            if let (Some(side), false) = (mark.side(own), self.cluster.moves.open.contains_key(&view.uuid)) {
                let guest = view.uuid;
                let signals = self.open(None, guest, mark, side, view, work);
                self.task(Task::Settle(guest, mark, signals), work);
            }
        }
    }

    /// Starts the handover for a guest found with a move's mark: an incoming guest, or one left by a previous daemon.
    pub(super) fn on_mark(&mut self, now: MonoNs, wall: UnixMs, guest: GuestId, mark: Mark) -> Vec<Work> {
        let mut work = Vec::new();
        let Some(own) = self.cluster.node.as_ref().map(|node| node.own().host) else { return work };
        let moves = &self.cluster.moves;
        let is_known = moves.open.contains_key(&guest) || moves.arrived == Some(mark.id);
        let (Some(side), false) = (mark.side(own), is_known) else { return work };
        let name = self.guests.get(&guest).map(|guest| guest.next.name.clone()).unwrap_or_default();
        let other = mark.other(side);
        let other = self.cluster.name_of(other).unwrap_or_else(|| other.to_string());
        let own = self.cluster.around.name.clone();
        let (from, to) = if side == Side::Source { (own, other) } else { (other, own) };
        tracing::info!("{name} is on its way from {from} to {to} (move {})", mark.id);
        let node = self.cluster.node.as_mut().filter(|_| side == Side::Target);
        let promise = node.and_then(|node| node.mark_incoming(mark.id));
        let begun = promise.map_or(now, |promise| promise.since);
        let began = UnixMs(wall.0 - (now.secs_since(begun) * 1000.0) as i64);
        let expected_s = promise.map(|promise| promise.needs.expected_s).filter(|seconds| *seconds > 0.0);
        let view = MoveView { guest: name, from, to, began, expected_s, ..MoveView::default() };
        let signals = self.open(Some(begun), guest, mark, side, view, &mut work);
        self.task(Task::Settle(guest, mark, signals), &mut work);
        work
    }

    fn open(
        &mut self,
        begun: Option<MonoNs>,
        guest: GuestId,
        mark: Mark,
        side: Side,
        view: MoveView,
        work: &mut Vec<Work>,
    ) -> Arc<Signals> {
        let signals = Arc::new(Signals::new(self.cluster.around.settings.limits()));
        let stage = Stage::Preparing;
        let state = stage.text();
        let view = MoveView { id: mark.id.to_string(), uuid: guest, mark: mark.to_string(), state, ..view };
        work.push(Work::RecordMove(view.clone()));
        let entry = ActiveMove {
            mark,
            side,
            begun,
            stopped: None,
            signals: signals.clone(),
            stage,
            doubt_reported: false,
            view,
        };
        self.cluster.moves.open.insert(guest, entry);
        self.cluster.view_changed = true;
        signals
    }

    pub(super) fn task(&self, task: Task, work: &mut Vec<Work>) {
        work.extend(self.cluster.node.as_ref().map(|node| Work::SpawnMoveTask(*node.own(), task)));
    }

    /// Starts a task for each pending handover request. A request suggests a change on the peer, so the local move is woken too.
    pub(super) fn answer_handover_requests(&mut self, work: &mut Vec<Work>) {
        for (host, number, guest, copy) in std::mem::take(&mut self.cluster.handover_requests) {
            self.wake_move(guest);
            let runs_on = self.cluster.kept_running(guest, copy.id);
            self.task(Task::Answer(host, number, guest, copy, runs_on), work);
        }
    }

    /// Makes the guest's handover task, if any, check again at once.
    pub(super) fn wake_move(&self, guest: GuestId) {
        if let Some(it) = self.cluster.moves.open.get(&guest) {
            it.signals.wake.notify_one();
        }
    }

    /// Handles an event from a migration task.
    pub fn on_move(&mut self, now: MonoNs, wall: UnixMs, event: MoveEvent) -> Vec<Work> {
        let mut work = Vec::new();
        match event {
            MoveEvent::RestoreKnobs(guest, reply) => {
                self.undo(now, wall, &Command::LetGo(guest), reply, &mut work);
            }
            MoveEvent::Ask(host, question, reply) => self.cluster.ask(host, question, reply, &mut work),
            MoveEvent::Reply(host, number, answer) => {
                let frame =
                    self.cluster.node.as_mut().zip(answer).map(|(node, it)| node.seal_reply(host, it));
                work.push(Work::Link(LinkCommand::Reply(number, frame)));
            }
            MoveEvent::Stage(guest, stage) => self.on_stage(wall, guest, stage, &mut work),
            MoveEvent::MayReceive(may) => {
                let takes = may && !self.cluster.moves.is_stopping;
                self.cluster.node.iter_mut().for_each(|node| node.accept_migrations(takes));
            }
            MoveEvent::KeptRunning(guest, id) => self.cluster.set_kept_running(guest, Some(id), &mut work),
            MoveEvent::Waiting(guest, mark) => work.extend(self.on_mark(now, wall, guest, mark)),
            MoveEvent::SplitBrain(guest) => {
                if let Some(it) = self.cluster.moves.open.get(&guest) {
                    let text =
                        format!("{} runs twice, on {} and {}", it.view.guest, it.view.from, it.view.to);
                    tracing::error!("{text}");
                    work.push(note(wall, guest, text));
                }
            }
            MoveEvent::Inspected(guest, verdicts) => self.on_verdicts(now, guest, verdicts, &mut work),
            MoveEvent::Leftovers(lines) => self.on_leftovers(wall, lines, &mut work),
            MoveEvent::Note(line) => work.extend(Work::notes(wall, vec![line])),
            MoveEvent::Ended(guest, outcome) => self.close(now, wall, guest, &outcome, &mut work),
        }
        self.publish_cluster_changes(wall);
        work
    }

    /// Records a move's new stage. A move in doubt is noted in the journal once, since the guest may stay paused until the peer
    /// answers.
    fn on_stage(&mut self, wall: UnixMs, guest: GuestId, stage: Stage, work: &mut Vec<Work>) {
        if let Some(tracked) = self.guests.get_mut(&guest) {
            tracked.migrating = stage != Stage::Preparing;
        }
        let Some(it) = self.cluster.moves.open.get(&guest) else { return };
        // After a restart, the peer's name may only be known by now.
        let name = self.cluster.name_of(it.mark.other(it.side));
        let Some(it) = self.cluster.moves.open.get_mut(&guest) else { return };
        let other = if it.side == Side::Source { &mut it.view.to } else { &mut it.view.from };
        name.into_iter().for_each(|name| *other = name);
        if stage == Stage::InDoubt && !std::mem::replace(&mut it.doubt_reported, true) {
            let text = format!(
                "{} is in doubt: {other} does not answer, and only one of both hosts may let it run (move {})",
                it.view.guest, it.view.id
            );
            work.push(note(wall, guest, text));
        }
        (it.stage, it.view.state) = (stage, stage.text());
        self.cluster.view_changed = true;
    }

    /// Resolves a move in doubt in favour of the local instance. The admin vouches that the other host is down.
    pub(super) fn adopt(&mut self, name: &str) -> Result<String, RequestError> {
        let mut open = self.cluster.moves.open.iter();
        let (guest, it) = open.find(|(_, it)| it.view.guest == name).ok_or_else(|| {
            RequestError::NotFound(format!("no guest {name} is on its way: trimtabctl moves"))
        })?;
        if it.stage != Stage::InDoubt {
            return Err(RequestError::Conflict(format!("{name} is not in doubt: {}", it.view.state)));
        }
        if !self.guests.contains_key(guest) {
            let there = if it.side == Side::Source { &it.view.to } else { &it.view.from };
            let why =
                format!("this host has no copy of {name}: adopt it on {there}, which may have the only one");
            return Err(RequestError::Conflict(why));
        }
        it.signals.adopt.store(true, Ordering::Relaxed);
        it.signals.wake.notify_one();
        Ok(format!(
            "{name} goes on here if its copy is whole. The one on the other host must never run again."
        ))
    }
}
