//! The state of one cluster: what it is, what users ask of it, and when it ends.

use super::intent::{Cause, Intent, Protection, Reason, Step, Tenure};
use super::saving::{check_copyable, check_parkable};
use super::time::{Now, Timer};
use crate::config::Park;
use crate::data::Servers;
use crate::error::{Error, Result};
use crate::image::Image;
use crate::order::{Call, Epoch, Goal};
use crate::place::Parkable;
use crate::record::{Record, Request, Stage};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

/// The longest that a cluster is held parked for an urgent one without being asked again.
const MAX_HOLD_S: u64 = 3600;

/// The coordinator's state for one cluster, as it is saved and handed over. After a handover it only mirrors the record, for this
/// host's users.
#[derive(Serialize, Deserialize)]
pub(crate) struct Cluster {
    /// Unique across hosts, unlike the name.
    pub id: String,
    pub request: Request,
    /// The image that its nodes have booted; `None` if version 0.1.0 started them.
    #[serde(default)]
    pub(super) image: Option<Image>,
    /// Bus name of the client on this host that keeps a cluster without a lifetime alive.
    pub caller: Option<String>,
    /// Private and public ssh key.
    pub key: (String, String),
    /// The addresses of the hosts from which its nodes can be reached, if they are isolated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logins: Vec<Ipv4Addr>,
    /// The names of those hosts, if they are not all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub reached_from: BTreeSet<String>,
    /// See [`crate::order::BootConfig::is_tagged`].
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_tagged: bool,
    /// See [`crate::order::Allocation::mtus`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mtus: BTreeMap<String, u32>,
    /// Changed only through [`Self::update`].
    record: Record,
    /// The hosts that may hold an allocation.
    pub(super) places: Vec<Placement>,
    #[serde(default)]
    pub(super) intent: Intent,
    /// Why it has been asked to end at once.
    #[serde(skip)]
    pub stop: Option<Cause>,
    /// The uptime at which its user's program was last seen.
    #[serde(skip)]
    pub(super) seen: Option<Duration>,
    /// The uptime at which the host of that program last failed to answer.
    #[serde(skip)]
    pub(super) unheard: Option<Duration>,
    /// The uptime until which it stays parked for an urgent cluster, even if there is room.
    #[serde(skip)]
    pub(super) hold: Option<Duration>,
    #[serde(skip)]
    pub(super) tenure: Tenure,
    /// The uptime at which its job's files were last being fetched.
    #[serde(skip)]
    pub(super) fetched: Option<Duration>,
    /// Its nodes stay for a fetch.
    #[serde(skip)]
    pub(super) stay: Timer,
    /// Its job has been cut short, and the nodes are no longer needed.
    #[serde(skip)]
    pub(super) is_released: bool,
    /// A checkpoint would have to wait for another cluster's copies.
    #[serde(skip)]
    pub(super) would_queue: bool,
}

/// The nodes that are or were on one host, in the order of [`crate::order::Allocation::nodes`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    pub host: String,
    pub nodes: Vec<String>,
}

/// What a call has done to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applied {
    /// Nothing that needs to be saved or acted on.
    Noted,
    /// Its intent may have changed.
    Changed,
}

impl Cluster {
    /// A cluster that has been admitted, and has no hosts yet.
    pub(crate) fn new(
        id: String,
        request: Request,
        record: Record,
        mut image: Image,
        key: (String, String),
    ) -> Self {
        // The list would not fit into an order.
        image.packages.clear();
        let image = Some(image);
        let (places, intent, logins) = Default::default();
        Self {
            id,
            request,
            image,
            caller: None,
            key,
            logins,
            mtus: BTreeMap::new(),
            reached_from: BTreeSet::new(),
            is_tagged: false,
            record,
            places,
            intent,
            stop: None,
            seen: None,
            unheard: None,
            hold: None,
            tenure: Tenure::default(),
            fetched: None,
            stay: Timer::default(),
            is_released: false,
            would_queue: false,
        }
    }

    /// Completes a cluster that `host` has read from its files.
    pub(crate) fn adopt(&mut self, host: &str, outlives_reboots: bool) {
        // After a reboot its bus name may be somebody else's. A client that is still there attaches again.
        self.caller.take_if(|_| outlives_reboots);
        // Its state may not say whether its files have been fetched, and fetching them again does no harm.
        self.record.unfetched |=
            self.intent.has_job && self.record.stage < Stage::Ending && !self.record.is_kept();
        if self.record.coordinator.is_empty() {
            self.update(|record| record.coordinator = host.to_owned());
        }
    }

    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    pub(crate) fn intent(&self) -> &Intent {
        &self.intent
    }

    pub(crate) fn places(&self) -> &[Placement] {
        &self.places
    }

    /// The places whose hosts are polled: not those with nodes of an earlier epoch, whose lease has to expire.
    pub(crate) fn places_in_use(&self) -> Vec<Placement> {
        // A silent host makes each round wait, and the nodes with it.
        let is_wanted =
            |host: &str| !self.is_stale(host) && (!self.is(Stage::Checkpointing) || self.is_on(host));
        self.places.iter().filter(|place| is_wanted(&place.host)).cloned().collect()
    }

    /// Whether a round waits for a slow answer of this host. Others may be off, and would hold up every step.
    pub(crate) fn waits_for(&self, host: &str) -> bool {
        let is_target =
            self.intent.moving.as_ref().is_some_and(|it| it.to == host && it.step != Step::Cancelling);
        let is_at_work = match self.record.stage {
            Stage::Parked => {
                let is_preempted = |reason: &Reason| reason.returns && self.hold.is_some();
                self.intent.park.as_ref().is_none_or(is_preempted) && !self.record.is_kept()
            }
            // Its nodes may still be writing a checkpoint.
            Stage::Ending => matches!(self.intent.goal, Goal::Copied(_)),
            _ => self.intent.goal != Goal::Parked,
        };
        is_at_work && (is_target || self.is_on(host))
    }

    /// Whether a host has yet to discard nodes of an earlier epoch.
    pub(crate) fn is_stale(&self, host: &str) -> bool {
        self.intent.protection.as_ref().is_some_and(|it| it.stale.contains_key(host))
    }

    /// Notes that a host may get a node.
    pub(super) fn add_place(&mut self, node: &str, host: &str) {
        match self.places.iter_mut().find(|place| place.host == host) {
            Some(place) if place.nodes.iter().any(|name| name == node) => {}
            Some(place) => place.nodes.push(node.to_owned()),
            None => self.places.push(Placement { host: host.to_owned(), nodes: vec![node.to_owned()] }),
        }
    }

    /// The state as another host would read it.
    pub(crate) fn copy(&self) -> Result<Self> {
        serde_json::to_value(self).and_then(serde_json::from_value).map_err(Error::Protocol)
    }

    /// Notes that it has a directory for checkpoints.
    pub(crate) fn protect(&mut self, protection: Protection) {
        self.intent.protection = Some(protection);
    }

    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.intent.protection.as_ref().map(|it| it.epoch)
    }

    pub(crate) fn is_protected(&self) -> bool {
        self.intent.protection.is_some()
    }

    /// Whether it has begun to take checkpoints, but none has been whole yet.
    pub(super) fn awaits_first(&self) -> bool {
        self.intent.protection.as_ref().is_some_and(|it| it.awaits_first)
    }

    /// Whether a deputy may take it over. A mirror may know that only from the record.
    pub(crate) fn outlives_coordinator(&self) -> bool {
        self.is_protected() || !self.record.checkpoints.whole.is_empty()
    }

    /// Notes how far its job's output has been shown. That changes too often to count as a revision.
    pub(super) fn note_shown(&mut self, lines: [u64; 2]) {
        self.record
            .checkpoints
            .shown
            .iter_mut()
            .zip(lines)
            .for_each(|(shown, lines)| *shown = lines.max(*shown));
    }

    /// Changes the record, and raises its revision if that makes a difference.
    pub(super) fn update(&mut self, update: impl FnOnce(&mut Record)) {
        let before = self.record.clone();
        update(&mut self.record);
        self.record.revision += u64::from(self.record != before);
    }

    pub(crate) fn is(&self, stage: Stage) -> bool {
        self.record.stage == stage
    }

    /// Whether its nodes run, or only stand still for a checkpoint.
    pub(super) fn runs(&self) -> bool {
        self.is(Stage::Ready) || self.is(Stage::Checkpointing)
    }

    /// Whether it has booted and is not ending.
    pub(crate) fn is_up(&self) -> bool {
        (Stage::Ready..Stage::Ending).contains(&self.record.stage)
    }

    /// Whether a node is on this host.
    pub(crate) fn is_on(&self, host: &str) -> bool {
        self.record.nodes.iter().any(|node| node.host == host)
    }

    /// Whether a host could coordinate it: probe its nodes, and let its user attach.
    pub(crate) fn is_reached_from(&self, host: &str) -> bool {
        self.reached_from.is_empty() || self.reached_from.contains(host)
    }

    /// The hosts that have nodes.
    pub(crate) fn hosts(&self) -> BTreeSet<String> {
        self.record.nodes.iter().map(|node| node.host.clone()).collect()
    }

    /// Whether this host coordinates the cluster, rather than mirroring it.
    pub(crate) fn is_coordinated_by(&self, host: &str) -> bool {
        self.record.coordinator == host
    }

    /// Carries out what a user or another coordinator asks. `ending` continues a job that is kept.
    ///
    /// # Errors
    /// The cluster is not of that kind, or not in that stage. Nothing has changed then.
    pub(crate) fn apply(&mut self, call: Call, park: &Park, now: Now) -> Result<Applied> {
        match call {
            Call::Show => return Ok(Applied::Noted),
            Call::KeepAlive => {
                self.see_user(now);
                return Ok(Applied::Noted);
            }
            Call::Shown(lines) => {
                self.note_shown(lines);
                return Ok(Applied::Noted);
            }
            Call::Attach => self.attach(),
            Call::End(why) => self.stop = Some(why.into()),
            Call::EndAfterFetch(why) => self.end_after_fetch(why),
            Call::Fetched => self.update(|record| record.unfetched = false),
            Call::Fetching => {
                self.fetched = Some(now.uptime);
                return Ok(Applied::Noted);
            }
            Call::Alarm(alarm_s) => self.note_alarm(alarm_s),
            Call::Serve(addresses) => {
                self.update(|record| record.data.servers = Servers { addresses, revision: record.revision });
            }
            Call::Keep => self.is_released = !self.record.is_kept(),
            Call::Continue(..) => {
                return Err(Error::BadRequest("the cluster has no job that waits at a checkpoint"));
            }
            Call::Park | Call::Unpark | Call::Checkpoint | Call::Restart if self.record.is_kept() => {
                return Err(Error::BadRequest("its job waits at a checkpoint; see trimtab-vc continue"));
            }
            Call::Park | Call::Unpark | Call::Preempt(..) | Call::Checkpoint | Call::Restart
                if !self.is_up() =>
            {
                return Err(Error::BadRequest("the cluster is starting or ending"));
            }
            Call::Park => {
                check_parkable(&self.record, park)?;
                self.want_parked(Some(Reason::by_user()));
            }
            Call::Unpark => self.want_parked(None),
            Call::Checkpoint | Call::Restart if self.is(Stage::Restarting) => {
                return Err(Error::BadRequest("the cluster is being restarted"));
            }
            Call::Checkpoint if self.record.parked.is_some() || self.intent.park.is_some() => {
                return Err(Error::BadRequest("the cluster is parked"));
            }
            Call::Checkpoint => {
                check_copyable(&self.record, park)?;
                // One that is being taken counts, and so does its failure.
                if !self.record.checkpoints.is_wanted {
                    self.want_checkpoint();
                }
            }
            Call::Restart => {
                let protection =
                    self.intent.protection.as_mut().filter(|_| !self.record.checkpoints.whole.is_empty());
                protection.ok_or(Error::BadRequest("the cluster has no checkpoint"))?.is_restart_wanted =
                    true;
                self.update(|record| record.checkpoints.failure = None);
            }
            Call::Preempt(..) if !self.request.may_park => {
                return Err(Error::BadRequest("the cluster was not started with --may-park"));
            }
            Call::Preempt(why, hold_s) => {
                self.hold = Some(now.uptime + Duration::from_secs(hold_s.min(MAX_HOLD_S)));
                if hold_s > 0 && self.intent.park.is_none() && self.runs() {
                    self.want_parked(Some(Reason { why, returns: true }));
                }
            }
        }
        Ok(Applied::Changed)
    }

    fn attach(&mut self) {
        if !std::mem::replace(&mut self.intent.has_job, true) {
            self.expect_files();
        }
        self.intent.protection.iter_mut().for_each(|it| it.has_lost_client = false);
    }

    fn note_alarm(&mut self, alarm_s: u64) {
        self.intent.alarm_s = Some(alarm_s);
        self.intent.protection.iter_mut().for_each(|it| it.drift_s = 0);
        self.update(|record| record.checkpoints.needs_alarm = false);
    }

    pub(super) fn has_fetched_within(&self, time: Duration, now: Now) -> bool {
        self.fetched.is_some_and(|at| now.since(at) < time)
    }

    /// Asks for a cluster that runs to be parked, because its coordinator's host shuts down.
    pub(crate) fn park_for_shutdown(&mut self, host: &str) {
        if self.runs() {
            let reason = self.intent.park.take().unwrap_or_else(|| Reason::shutdown(host));
            self.want_parked(Some(reason));
        }
    }

    pub(super) fn want_checkpoint(&mut self) {
        self.update(|record| (record.checkpoints.is_wanted, record.checkpoints.failure) = (true, None));
    }

    fn want_parked(&mut self, reason: Option<Reason>) {
        self.intent.park = reason;
        self.update(|record| record.failure = None);
    }

    /// Whether it is being parked, or about to be.
    pub(crate) fn is_parking(&self) -> bool {
        let is_wanted = self.record.failure.is_none() && self.intent.park.is_some();
        self.is(Stage::Parking) || self.runs() && is_wanted
    }

    /// Its description for urgent clusters, if they may have it parked now.
    pub(crate) fn parkable(&self, now: Now) -> Option<Parkable> {
        (self.request.may_park && self.runs() && self.intent.park.is_none()).then(|| {
            let mut nodes = BTreeMap::new();
            self.record.nodes.iter().for_each(|node| *nodes.entry(node.host.clone()).or_default() += 1);
            Parkable {
                id: self.id.clone(),
                coordinator: self.record.coordinator.clone(),
                age_s: now.unix_s.saturating_sub(self.record.started),
                shape: self.record.shape,
                nodes,
            }
        })
    }
}
