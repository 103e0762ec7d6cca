//! Drives the cluster node: feeds it reports from trimtab-link and the admin's commands, and turns its output into `Work`.

mod evacuation;
mod membership;

use super::Work;
use super::health::Health;
use super::moves::Moves;
use super::orders::Orders;
use super::power::Power;
use super::verdicts::Book;
use crate::cluster::link::LinkEvent;
use crate::cluster::member::{Member, random};
use crate::config::{ClusterMode, ClusterSection};
use crate::handle::{ClusterView, EvacuationView, MoveView, PeerView, RequestError};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::oneshot;
use trimtab_policy::cluster::link::{ASK_LIMIT_MS, LinkCommand, Origin, Port, Report};
use trimtab_policy::cluster::node::{Dispatch, Event, Node, Setup};
use trimtab_policy::cluster::peer::{HostId, Peer};
use trimtab_policy::cluster::plan::{Guest, Move, MovePlan};
use trimtab_policy::cluster::promise::MoveId;
use trimtab_policy::cluster::settle::Instance;
use trimtab_policy::cluster::summary::{Admission, Summary};
use trimtab_policy::cluster::wire::{Dropped, Message};
use trimtab_policy::decision::Effect;
use trimtab_policy::units::{GuestId, MonoNs, UnixMs};

/// The local host's identity and cluster settings.
#[derive(Clone, Debug, Default)]
pub struct ClusterOptions {
    /// The host's name.
    pub name: String,
    /// Hash of the CPU model.
    pub cpu_model: u32,
    /// The directory that holds the membership files.
    pub state_dir: PathBuf,
    /// The `[cluster]` section of the configuration.
    pub settings: ClusterSection,
}

/// The control loop's cluster state.
#[derive(Default)]
pub struct Cluster {
    pub(super) around: ClusterOptions,
    member: Option<Member>,
    pub(super) node: Option<Node>,
    /// Why clustering is not working at the moment.
    fault: Option<String>,
    joining: Option<membership::Joining>,
    /// Number of the last request sent to a peer.
    last_request: u32,
    waiting: BTreeMap<u32, AnswerSender>,
    /// Handover requests that still need a libvirt lookup: peer, request number, guest, the peer's instance.
    pub(super) handover_requests: Vec<(HostId, u32, GuestId, Instance)>,
    pub(super) moves: Moves,
    pub(super) book: Book,
    pub(super) orders: Orders,
    /// Cumulative run and wait time of each guest, in seconds.
    pub(super) times: BTreeMap<GuestId, (f64, f64)>,
    /// Cumulative CPU time of everything that is not a guest.
    pub(super) others_s: f64,
    /// Cumulative time that guests have stalled on memory.
    pub(super) memory_wait_s: f64,
    evacuation: evacuation::Progress,
    pub(super) plan: Arc<MovePlan>,
    /// The plan has not been acted on yet.
    plan_is_due: bool,
    /// The published view is out of date.
    pub(super) view_changed: bool,
    /// Guests whose recommended move is already in the journal.
    advised: BTreeSet<String>,
    /// The admin's reason for a cordon or an evacuation.
    pub(super) because: Option<String>,
    pub(super) health: Health,
    pub(super) power: Power,
    /// The machine's state file is out of date.
    pub(super) is_unsaved: bool,
}

/// Receives the answer to a request sent to a peer.
type AnswerSender = oneshot::Sender<Result<Message, String>>;

impl Cluster {
    /// `member` is the result of loading the membership files; `past` holds the journal's moves, newest first.
    pub fn new(around: ClusterOptions, member: Result<Option<Member>, String>, past: Vec<MoveView>) -> Self {
        let (member, fault) = match member {
            Ok(member) => (member, None),
            Err(error) => {
                tracing::error!(error, "this host takes no part in its cluster");
                (None, Some(error))
            }
        };
        Self { around, member, fault, moves: Moves::new(past), ..Self::default() }
    }

    /// Starts the node and connects to trimtab-link, if this host is a member.
    pub(super) fn begin(&mut self, now: MonoNs) -> Vec<Work> {
        let Some(member) = &self.member else { return Vec::new() };
        let seed = match random() {
            Ok(seed) => seed,
            Err(error) => {
                self.fault = Some(format!("no random numbers: {error}"));
                return Vec::new();
            }
        };
        let setup = Setup {
            own: Peer { host: member.host, boot: member.boot, rejoins: 0, address: member.address },
            name: self.around.name.clone(),
            keys: member.keys.ciphers(),
            // Contact no known address until the join has been accepted.
            known: if self.joining.is_some() { BTreeSet::new() } else { member.known.clone() },
            window_s: f64::from(self.around.settings.window_s),
            seed,
        };
        let mut node = Node::new(now, setup);
        node.set_history(self.moves.past().clone());
        node.on_notices(member.host, self.power.sleepers.clone());
        self.node = Some(node);
        self.plan = Arc::new(MovePlan::nothing(&[], "the first plan is made ten seconds after the start"));
        self.fault = Some("connecting to trimtab-link".to_owned());
        vec![Work::ConnectLink(member.address)]
    }

    pub(super) fn on_link(&mut self, now: MonoNs, wall: UnixMs, event: LinkEvent) -> Vec<Work> {
        let mut work = Vec::new();
        match event {
            LinkEvent::Disconnected(why) => {
                self.view_changed = true;
                if self.fault.as_ref() != Some(&why) {
                    tracing::warn!("other hosts cannot be reached: {why}");
                }
                self.waiting.clear();
                self.fault = self.node.is_some().then(|| why.clone());
                self.fail_join(now, why, &mut work);
            }
            LinkEvent::Report(Report::Listening) => {
                (self.fault, self.view_changed) = (None, true);
                self.continue_join(&mut work);
            }
            LinkEvent::Report(Report::Frame(origin, frame)) => {
                let taken = self.node.as_mut().map(|node| node.on_frame(now, &frame));
                if let Some(Err(why)) = taken {
                    report_dropped(origin, why, &mut work);
                }
            }
            LinkEvent::Report(Report::Question(origin, number, question)) => {
                let Some(node) = &mut self.node else { return work };
                let answer = match node.on_request(now, &question) {
                    Ok(Dispatch::Reply(answer)) => Some(answer),
                    Ok(Dispatch::Abort(answer, id)) => {
                        self.moves.abort(id);
                        Some(answer)
                    }
                    Ok(Dispatch::Instance(host, guest, copy)) => {
                        self.handover_requests.push((host, number, guest, copy));
                        return work;
                    }
                    Ok(Dispatch::Inspect(host, theirs, request)) => {
                        self.book.requests.push((host, number, theirs, request));
                        return work;
                    }
                    Ok(Dispatch::Order(host, order)) => {
                        self.orders.receive(now, host, number, order);
                        return work;
                    }
                    Err(why) => {
                        report_dropped(origin, why, &mut work);
                        None
                    }
                };
                work.push(Work::Link(LinkCommand::Reply(number, answer)));
            }
            LinkEvent::Report(Report::Answer(number, answer)) => {
                self.on_answer(now, number, answer, &mut work);
            }
            LinkEvent::Report(Report::Blocked(address)) => {
                tracing::warn!(
                    "{address} sends frames that no key of this cluster opens; it is not heard for a minute"
                );
            }
            LinkEvent::Report(Report::Ports(ports)) => {
                self.on_ports(now, wall, &ports);
            }
            // Already converted to `LinkEvent::Disconnected`.
            LinkEvent::Report(Report::Failed(_)) => {}
        }
        self.drain_node(now, wall, &mut work);
        work
    }

    fn on_ports(&mut self, now: MonoNs, wall: UnixMs, ports: &[Port]) {
        self.power.macs = ports.iter().filter(|port| port.has_link).filter_map(|port| port.mac).collect();
        if self.health.hardware.is_some() {
            self.health.observe(now, wall, &ports.iter().flat_map(Port::readings).collect::<Vec<_>>());
        }
    }

    /// Sends a request to a peer; the answer goes to `reply`.
    pub(super) fn ask(&mut self, host: HostId, question: Message, reply: AnswerSender, work: &mut Vec<Work>) {
        match self.node.as_mut().and_then(|node| node.seal_request(host, question)) {
            Some((to, frame)) => {
                let number = self.register_request(Some(reply));
                work.push(Work::Link(LinkCommand::Ask { number, to, frame, limit_ms: ASK_LIMIT_MS }));
            }
            // The caller may have given up.
            None => drop(reply.send(Err("that host is not there any more".to_owned()))),
        }
    }

    /// Allocates a request number and registers who gets the answer. The node's own requests use 0.
    fn register_request(&mut self, waiting: Option<AnswerSender>) -> u32 {
        self.last_request = self.last_request.wrapping_add(1).max(1);
        self.waiting.extend(waiting.map(|waiting| (self.last_request, waiting)));
        self.last_request
    }

    fn on_answer(&mut self, now: MonoNs, number: u32, answer: Result<Vec<u8>, String>, work: &mut Vec<Work>) {
        let Some(node) = &mut self.node else { return };
        if self.joining.as_ref().is_some_and(|joining| joining.request == Some(number)) {
            let result = answer.and_then(|answer| node.on_join_answer(now, &answer));
            return self.on_join_answer(now, result.map(drop), work);
        }
        let answer =
            answer.and_then(|answer| node.on_answer(now, &answer).map_err(|why| format!("its answer {why}")));
        // Nobody waits for answers to the node's own requests, and a caller may have given up.
        if let Some(waiting) = self.waiting.remove(&number) {
            drop(waiting.send(answer));
        }
    }

    /// Writes the membership state to disk.
    fn save(&self) -> Work {
        Work::SaveMember(self.member.clone(), None)
    }

    /// Whether this host is being evacuated.
    pub(super) fn is_evacuating(&self) -> bool {
        self.admission() == Admission::Evacuating
    }

    /// The progress of the evacuation, if there is one.
    pub(super) fn evacuation(&self) -> Option<&EvacuationView> {
        self.is_evacuating().then_some(&self.evacuation.view)
    }

    /// The strictest of what the admin and the host itself want.
    pub(super) fn admission(&self) -> Admission {
        self.admins_admission().and(self.health.response.stage().admission()).and(self.power.admission())
    }

    /// Why this host takes no guests, if a reason is known.
    pub(super) fn reason(&self) -> Option<String> {
        let because = self.because.clone().filter(|_| self.admins_admission() != Admission::Open);
        [because, self.health.reason(), self.power.reason()]
            .into_iter()
            .flatten()
            .reduce(|a, b| format!("{a}; {b}"))
    }

    /// Adds to a plan what the planner does not know: why the host is being emptied, and why that leaves guests behind.
    fn explain(&self, plan: &mut MovePlan) {
        if let Some(reason) = self.reason().filter(|_| self.is_evacuating()) {
            plan.moves.iter_mut().for_each(|it| it.why = format!("{}: {reason}", it.why));
        }
        for it in &mut plan.rejected {
            if let Some(why) = self.why_must_stay(&it.guest) {
                it.why.clone_from(why);
            }
        }
    }

    pub(super) fn admins_admission(&self) -> Admission {
        self.member.as_ref().map_or(Admission::Open, |member| member.admission)
    }

    /// Whether the guest kept running here after this move failed, which makes the target's instance stale.
    pub(super) fn kept_running(&self, guest: GuestId, id: MoveId) -> bool {
        let of = |member: &Member| member.runs_on.get(&guest.to_string()) == Some(&id.to_string());
        self.member.as_ref().is_some_and(of)
    }

    /// Records on disk that the guest kept running after move `id`; `None` clears the record.
    pub(super) fn set_kept_running(&mut self, guest: GuestId, id: Option<MoveId>, work: &mut Vec<Work>) {
        let Some(member) = &mut self.member else { return };
        let before = match id {
            Some(id) => member.runs_on.insert(guest.to_string(), id.to_string()),
            None => member.runs_on.remove(&guest.to_string()),
        };
        if before != id.map(|id| id.to_string()) {
            work.push(self.save());
        }
    }

    /// Returns each new plan once.
    pub(super) fn take_plan(&mut self) -> Option<Arc<MovePlan>> {
        std::mem::take(&mut self.plan_is_due).then(|| Arc::clone(&self.plan))
    }

    /// Announces to the peers that this host is leaving.
    pub(super) fn on_stop(&mut self, now: MonoNs, work: &mut Vec<Work>) {
        if let Some(node) = &mut self.node {
            node.leave(now);
            work.extend(node.take_outbox().into_iter().map(Work::Link));
        }
    }

    /// Returns and clears the flag that the view is out of date.
    pub(super) fn take_view_changed(&mut self) -> bool {
        std::mem::take(&mut self.view_changed)
    }

    /// When `on_timeout` is next due.
    pub(super) fn next_timeout(&self) -> Option<MonoNs> {
        self.node.as_ref().map(Node::next_timeout)
    }

    pub(super) fn on_timeout(&mut self, now: MonoNs, wall: UnixMs, work: &mut Vec<Work>) {
        if let Some(node) = self.node.as_mut().filter(|node| node.next_timeout() <= now) {
            node.tick(now);
            self.orders.on_timeout(now, work);
            self.drain_node(now, wall, work);
        }
    }

    /// Forwards the node's outgoing frames and handles its events.
    fn drain_node(&mut self, now: MonoNs, wall: UnixMs, work: &mut Vec<Work>) {
        work.extend(self.node.iter_mut().flat_map(Node::take_outbox).map(Work::Link));
        while let Some(event) = self.node.as_mut().and_then(Node::next_event) {
            match event {
                Event::Up(peer) => {
                    self.view_changed = true;
                    tracing::info!("host {} is there, at {}", peer.host, peer.address);
                }
                Event::Down(peer) if self.power.sleepers.iter().any(|it| it.host == peer.host) => {
                    self.view_changed = true;
                    tracing::info!("host {} is off on purpose", peer.host);
                }
                Event::Down(peer) => {
                    self.view_changed = true;
                    tracing::warn!("host {} is gone, last at {}", peer.host, peer.address);
                }
                Event::Plan(mut plan) => {
                    let node = self.node.as_ref().filter(|_| plan.moves.is_empty());
                    if let Some(relief) = node.and_then(|node| node.spread(now, &self.power.settings)) {
                        plan = plan.with_moves_first(vec![relief]);
                    }
                    self.explain(&mut plan);
                    self.advise(wall, &plan, work);
                    (self.plan, self.plan_is_due) = (Arc::new(plan), true);
                    self.save_known_addresses(work);
                }
                Event::KeyChanged => {
                    if let Some(member) = &mut self.member
                        && let Some(next) = member.keys.next.take()
                    {
                        member.keys.used = next;
                        work.push(self.save());
                    }
                }
            }
        }
    }

    /// Saves the peers' addresses for the next start, if they have changed.
    fn save_known_addresses(&mut self, work: &mut Vec<Work>) {
        if let (Some(member), Some(node)) = (&mut self.member, &self.node)
            && member.known != *node.known()
        {
            member.known.clone_from(node.known());
            work.push(self.save());
        }
    }

    /// In advise mode, writes each newly recommended move to the journal.
    pub(super) fn advise(&mut self, wall: UnixMs, plan: &MovePlan, work: &mut Vec<Work>) {
        if self.around.settings.mode != ClusterMode::Advise {
            return;
        }
        let note = |it: &Move| {
            let text = format!("{} should run on {}: {}", it.guest, it.to, it.why);
            Effect::Note { guest: None, text }
        };
        let new = plan.moves.iter().filter(|it| !self.advised.contains(&it.guest));
        let notes: Vec<Effect> = new.map(note).collect();
        if !notes.is_empty() {
            work.push(Work::Perform(wall, notes));
        }
        self.advised = plan.moves.iter().map(|it| it.guest.clone()).collect();
    }

    /// Chooses a host for a new guest.
    pub(super) fn place(&self, now: MonoNs, guest: &Guest) -> Result<MovePlan, RequestError> {
        let none = || RequestError::Conflict("this host is in no cluster".to_owned());
        self.node.as_ref().map(|node| node.place(now, guest)).ok_or_else(none)
    }

    /// The cluster state as published on D-Bus.
    pub(super) fn view(&self) -> ClusterView {
        let peer = |(peer, summary): (&Peer, Option<&Summary>)| {
            let reason = self.node.as_ref().and_then(|node| node.board().get(peer.host)?.reason.clone());
            (peer.host, PeerView { address: peer.address, reason, summary: summary.cloned() })
        };
        let state = match (&self.fault, &self.member) {
            (Some(fault), _) => fault.clone(),
            (None, Some(_)) => "ok".to_owned(),
            (None, None) => "alone".to_owned(),
        };
        ClusterView {
            state,
            address: self.member.as_ref().map(|member| member.address),
            admission: self.admission(),
            reason: self.reason(),
            moves: self.moves.view(),
            evacuation: self.evacuation().cloned(),
            peers: self.node.iter().flat_map(Node::peers).map(peer).collect(),
            plan: match &self.node {
                Some(_) => Arc::clone(&self.plan),
                None => Arc::new(MovePlan::nothing(&[], "this host is in no cluster")),
            },
        }
    }
}

/// Logs a dropped frame. Forged and replayed frames count towards blocking their sender.
fn report_dropped(origin: Origin, why: Dropped, work: &mut Vec<Work>) {
    tracing::debug!("a frame from {} {why}", origin.address);
    if matches!(why, Dropped::Forged | Dropped::Replayed) {
        work.push(Work::Link(LinkCommand::BadFrame(origin)));
    }
}
