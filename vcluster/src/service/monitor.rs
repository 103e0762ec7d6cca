//! Polls a cluster's hosts, has `lifecycle` decide the next step, and sends each host what it lacks.
//!
//! Each round starts from the hosts' reports and the saved intent, so a restart or a lost order only delays things.

use super::coordinator::Coordinator;
use super::registry::Handle;
use super::store::Store;
use super::{handover, restart};
use crate::error::{Error, Result};
use crate::lifecycle::checkpoint::{self, Schedule};
use crate::lifecycle::cluster::{Cluster, Placement};
use crate::lifecycle::intent::{Intent, Move, Reason};
use crate::lifecycle::moves::{self, Moves};
use crate::lifecycle::orders::{self, Directions};
use crate::lifecycle::parking::{self, Attempt, Parking};
use crate::lifecycle::polling::{Polling, Reports};
use crate::lifecycle::restart::{Restarting, after_loss, on_request};
use crate::lifecycle::saving::check_parkable;
use crate::lifecycle::time::Timer;
use crate::order::{Answer, Directive, Goal, Order};
use crate::record::{Request, Stage};
use futures_util::future::{join_all, try_join_all};
use std::time::Duration;

/// How often hosts are polled while nodes boot, or are being parked or unparked.
const BUSY_POLL: Duration = Duration::from_millis(200);
/// Many hosts are polled less often.
const POLL_PER_HOST: Duration = Duration::from_millis(20);
/// How often hosts are polled otherwise.
const IDLE_POLL: Duration = Duration::from_secs(1);

/// The rounds of one cluster, for as long as this host coordinates it.
pub(super) struct Monitor<'a> {
    own: &'a Coordinator,
    handle: &'a Handle,
    store: &'a Store<'a>,
    id: String,
    schedule: Schedule,
    restarting: Restarting,
    polling: Polling,
    moves: Moves,
    parking: Parking,
    handover: Timer,
    /// The intent and the revision in the cluster's file.
    saved: Option<(Intent, u64)>,
}

impl<'a> Monitor<'a> {
    pub(super) fn new(own: &'a Coordinator, handle: &'a Handle, store: &'a Store<'a>) -> Self {
        let (schedule, restarting, polling, moves, parking, handover) = Default::default();
        Self {
            own,
            handle,
            store,
            id: handle.id(),
            schedule,
            restarting,
            polling,
            moves,
            parking,
            handover,
            saved: None,
        }
    }

    /// Looks after the cluster until it has to end or is handed over.
    pub(super) async fn run(mut self) -> Result<()> {
        let Self { own, handle, .. } = self;
        while let Some(pause) = own.hosts.renewing(handle, self.round()).await? {
            handle.rest(pause).await;
        }
        Ok(())
    }

    /// Returns the pause before the next round; `None` if the cluster is being handed over.
    async fn round(&mut self) -> Result<Option<Duration>> {
        let Self { own, handle, store, .. } = *self;
        let (places, epoch) = handle.read(|cluster| (cluster.places_in_use(), cluster.epoch()));
        let answers = own.hosts.poll(handle, &places).await;
        if handle.read(|cluster| cluster.record().is_kept()) {
            // The hosts are polled only so that they keep its addresses.
            self.save().await;
            return Ok(Some(IDLE_POLL));
        }
        let reports = if handle.read(|cluster| cluster.is(Stage::Restarting)) {
            for answer in &answers {
                if let Err(Error::HostLost(host, _)) = answer {
                    handle.change(|cluster| Restarting::lost(cluster, host));
                }
            }
            let reports = Reports::of(places, answers);
            handle.change(|cluster| self.schedule.advance(cluster, &reports, own.now()));
            restart::advance((own, handle, store), &mut self.restarting, &reports).await?;
            reports
        } else {
            let is_patient = handle.read(|cluster| self.polling.excuses(cluster, &answers, own.now()));
            let excuse = |(place, answer)| self.is_excused(place, answer, is_patient);
            let excused = join_all(places.iter().zip(&answers).map(excuse)).await;
            let answers =
                places.into_iter().zip(answers).zip(excused).filter(|it| !it.1).map(|it| it.0).unzip();
            let reports =
                match handle.change(|it| self.polling.observe(it, answers, own.config.boot_s, own.now())) {
                    Ok(reports) => reports,
                    Err(why) => return self.survive(why).await.map(|()| Some(Duration::ZERO)),
                };
            if self.advance(&reports).await {
                return Ok(None);
            }
            reports
        };
        let mut has_ordered = false;
        // Reports of an earlier epoch call for no orders.
        if handle.read(|it| it.is_up() && (epoch.is_none() || it.epoch() == epoch)) {
            self.save().await;
            has_ordered = self.direct(&reports).await;
        }
        let is_idle = !has_ordered && handle.read(|it| it.is(Stage::Ready) || it.is(Stage::Parked));
        let busy = (POLL_PER_HOST * reports.places.len() as u32).clamp(BUSY_POLL, IDLE_POLL);
        Ok(Some(if is_idle { IDLE_POLL } else { busy }))
    }

    /// Whether a host is silent, but a job that could not be restarted may still be there.
    async fn is_excused(&self, place: &Placement, answer: &Result<Answer>, is_patient: bool) -> bool {
        match answer {
            Err(Error::HostLost(..) | Error::NoRelay(_)) if is_patient => true,
            Err(why) if why.is_for_version() => {
                self.handle.read(|it| it.is_up() && it.record().checkpoints.whole.is_empty())
            }
            Err(Error::HostLost(..) | Error::NoRelay(_)) | Ok(Answer::Refused(_)) => {
                self.handle.read(|it| it.is(Stage::Ready) && it.record().checkpoints.whole.is_empty())
                    && self.own.has_nodes(self.handle, &place.host).await
            }
            _ => false,
        }
    }

    /// Takes the steps that a round's reports allow. Returns whether the cluster is being handed over.
    async fn advance(&mut self, reports: &Reports) -> bool {
        let Self { own, handle, .. } = *self;
        if !handle.read(Cluster::is_up) {
            return false;
        }
        if handle.read(|it| it.intent().protection.as_ref().is_some_and(|it| it.is_restart_wanted)) {
            let verified = self.store.verify_contents().await;
            handle.change(|cluster| on_request(cluster, verified, own.now()));
            self.forget();
            return false;
        }
        handle.change(|cluster| {
            self.schedule.advance(cluster, reports, own.now());
            checkpoint::step(cluster, reports, own.now());
        });
        self.advance_move(reports).await;
        self.advance_parking(reports).await;
        if handover::begin(own, handle, &mut self.handover).await {
            return true;
        }
        self.begin_move(reports).await;
        false
    }

    /// Restarts the cluster after a loss, if it has a checkpoint that is whole.
    async fn survive(&mut self, why: Error) -> Result<()> {
        let text = why.to_string();
        if self.handle.read(Cluster::is_protected) {
            // If none is, the nodes that are left must stay for their files. Otherwise the restart looks again.
            drop(self.store.verify().await);
        }
        self.handle.change(|cluster| after_loss(cluster, why, self.own.now()))?;
        tracing::warn!(cluster = self.id, why = text, "is restarted");
        self.forget();
        Ok(())
    }

    /// Drops what was known of the nodes that a restart ends.
    fn forget(&mut self) {
        (self.polling, self.moves, self.parking) = Default::default();
    }

    /// Saves the cluster, and again if it has changed meanwhile: no host may hear of an intent that is not saved.
    async fn save(&mut self) {
        loop {
            let state = Some(self.handle.read(|it| (it.intent().clone(), it.record().revision)));
            if self.saved == state || !self.own.saved.commit(self.handle).await {
                return;
            }
            self.saved = state;
        }
    }

    fn moving(&self) -> Option<Move> {
        self.handle.read(|cluster| cluster.intent().moving.clone())
    }

    /// Chooses a target for the next node that should leave its host.
    async fn begin_move(&mut self, reports: &Reports) {
        let Self { own, handle, .. } = *self;
        let Some(leaver) = handle.read(|cluster| self.moves.leaver(cluster, reports, own.now())) else {
            return;
        };
        let request = Request { nodes: leaver.count, ..handle.read(|cluster| cluster.request.clone()) };
        match own.hosts.plan(&own.config, &request, &leaver.excluded).await {
            Ok(plan) => {
                if let Some((host, _)) = plan.into_iter().next() {
                    handle.change(|cluster| self.moves.start(cluster, reports, &leaver.node, &host));
                }
                self.hurry_move();
            }
            Err(_) if leaver.is_optional => {}
            Err(why) => self.moves.block(&why),
        }
    }

    /// If a move has just begun, has its target told in a round that begins at once.
    fn hurry_move(&self) {
        if let Some(Move { node, from, to, is_optional, .. }) = self.moving() {
            tracing::info!(node, from, to, is_crowded = is_optional, "is to move");
            self.handle.wake();
        }
    }

    /// Does what is due in this round for the node that is moving.
    async fn advance_move(&mut self, reports: &Reports) {
        let Self { own, handle, .. } = *self;
        let Some(it) = self.moving() else { return };
        let is_unannounced = handle.read(|cluster| moves::is_unannounced(cluster, reports));
        let announced = if is_unannounced { self.announce(&it).await } else { Ok(()) };
        if let Some(recall) =
            handle.change(|cluster| self.moves.advance(cluster, reports, announced, own.now()))
        {
            let vacated = own.hosts.order(&it.to, Order::Vacate(self.id.clone(), recall.index)).await;
            handle.change(|cluster| recall.conclude(cluster, &vacated));
        }
        if self.moving().is_none()
            && let Some(node) = handle.record().nodes.iter().find(|node| node.name == it.node)
        {
            let outcome = if node.host == it.to { "has moved" } else { "has not moved" };
            tracing::info!(node = it.node, host = node.host, "{outcome}");
        }
    }

    /// Has the target make room for a node.
    async fn announce(&self, it: &Move) -> Result<()> {
        let own = self.own;
        own.protect(self.handle, &it.to).await?;
        let sources = own.hosts.peers.sources(std::slice::from_ref(&it.from), own.config.port);
        let order = self.handle.read(|cluster| orders::receive(cluster, it, sources, own.now()))?;
        own.hosts.order(&it.to, order).await
    }

    /// Does what is due in this round to park or unpark the cluster.
    async fn advance_parking(&mut self, reports: &Reports) {
        let Self { own, handle, .. } = *self;
        let (stage, state) = (handle.read(|cluster| cluster.record().stage), own.hosts.own.state());
        if let Some(attempt) =
            handle.change(|cluster| self.parking.advance(cluster, reports, state, own.now()))
        {
            let done = match &attempt {
                Attempt::Park(reason) => self.begin_parking(reason).await,
                Attempt::Unpark { .. } | Attempt::Return => self.begin_unparking(reports).await,
            };
            handle.change(|cluster| attempt.conclude(cluster, done));
        }
        if !handle.read(|cluster| cluster.is(stage)) {
            let record = handle.record();
            tracing::info!(cluster = record.name, failure = record.failure, "{record}");
        }
    }

    async fn begin_parking(&self, reason: &Reason) -> Result<()> {
        let Self { own, handle, .. } = *self;
        handle.read(|cluster| check_parkable(cluster.record(), &own.config.park))?;
        let hosts = handle.read(Cluster::hosts);
        try_join_all(hosts.iter().map(|host| own.hosts.order(host, Order::CheckPark(self.id.clone()))))
            .await?;
        // Its user may have changed her mind meanwhile, and a checkpoint have begun.
        if !handle.read(|cluster| cluster.is(Stage::Ready)) {
            return Ok(());
        }
        handle.change(|cluster| parking::begin(cluster, reason, own.config.park.limit_s(), own.now()));
        let saved = async {
            handle.read(|cluster| own.saved.try_save(cluster))?;
            own.saved.flush(handle).await
        };
        saved.await.inspect_err(|_| handle.change(parking::undo_begin))
    }

    /// Reserves room for all nodes, or first gives one to a host that has some.
    async fn begin_unparking(&mut self, reports: &Reports) -> Result<()> {
        let Self { own, handle, .. } = *self;
        handle.read(|cluster| parking::check_present(cluster, reports))?;
        let hosts = handle.read(Cluster::hosts);
        let mut rooms = own.hosts.rooms(&own.config).await;
        // trimtabd's summaries lag behind, so the nodes' own hosts get the chance to refuse.
        own.hosts.use_allocated(&mut rooms, |host| hosts.contains(host)).await;
        if !handle.change(|cluster| parking::rehouse(cluster, &mut self.moves, reports, rooms))? {
            self.hurry_move();
            return Ok(());
        }
        let reserve = Order::Set(
            self.id.clone(),
            Directive { goal: Goal::Saved, epoch: handle.read(Cluster::epoch), ..Directive::default() },
        );
        let reserved = join_all(hosts.iter().map(|host| own.hosts.order(host, reserve.clone()))).await;
        let refusal =
            hosts.into_iter().zip(reserved).find_map(|(host, reserved)| Some((host, reserved.err()?)));
        handle.change(|cluster| self.parking.reserved(cluster, &mut self.moves, refusal, own.now()));
        Ok(())
    }

    /// Sends each host what its report lacks, to all at the same moment. Returns whether a directive was taken.
    async fn direct(&self, reports: &Reports) -> bool {
        let all =
            self.handle.read(|cluster| orders::directions(cluster, &self.moves, reports, self.own.now()));
        let log = |why: &Error| tracing::debug!(cluster = self.id, %why, "an order will be repeated");
        let taken = join_all(all.into_iter().map(|directions| self.direct_host(directions))).await;
        taken
            .into_iter()
            .filter_map(|taken| taken.inspect_err(log).ok())
            .fold(false, |any, taken| any | taken)
    }

    async fn direct_host(
        &self,
        Directions { host, limit_s, needs_boot, vacate, directive }: Directions,
    ) -> Result<bool> {
        let Self { own, handle, .. } = *self;
        if let Some(limit_s) = limit_s {
            // The next report shows whether it has arrived.
            drop(own.hosts.send(&host, Order::Limit(self.id.clone(), limit_s)).await);
        }
        if needs_boot {
            own.hosts.insist(&host, own.boot_order(handle).await?).await?;
        }
        for index in vacate {
            own.hosts.order(&host, Order::Vacate(self.id.clone(), index)).await?;
        }
        let Some(directive) = directive else { return Ok(false) };
        let set = own.hosts.order(&host, Order::Set(self.id.clone(), directive)).await;
        if let Err(why @ Error::OnHost(..)) = &set {
            handle.change(|cluster| parking::refused(cluster, why));
            handle.change(|cluster| checkpoint::abort(cluster, why.to_string()));
        }
        set.map(|()| true)
    }
}
