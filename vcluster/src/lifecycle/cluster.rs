//! The state of one cluster: what it is, what users ask of it, and when it ends.

use super::intent::{Cause, Intent, Reason};
use super::time::{HOST_TIMEOUT, Now};
use crate::config::Park;
use crate::error::{Error, Result};
use crate::image::Image;
use crate::order::Call;
use crate::place::Parkable;
use crate::record::{Record, Request, Stage};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

/// The longest that a cluster is held parked for an urgent one without being asked again.
const MAX_HOLD_S: u64 = 3600;
/// How long the record of a finished cluster can still be queried.
pub(crate) const RECORD_RETENTION: Duration = Duration::from_secs(60);
/// The same for a cluster that has ended while nobody was watching its job.
const UNWATCHED_RETENTION: Duration = Duration::from_secs(7 * 86_400);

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
    /// The addresses of the hosts from which its nodes can be reached; empty if they are not isolated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logins: Vec<Ipv4Addr>,
    /// Changed only through [`Self::update`].
    record: Record,
    /// The hosts that may hold an allocation.
    pub(super) places: Vec<Placement>,
    #[serde(default)]
    pub(super) intent: Intent,
    /// Why it has been asked to end.
    #[serde(skip)]
    pub stop: Option<Cause>,
    /// The uptime at which its user's program was last seen.
    #[serde(skip)]
    seen: Option<Duration>,
    /// The uptime until which it stays parked for an urgent cluster, even if there is room.
    #[serde(skip)]
    pub(super) hold: Option<Duration>,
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
            record,
            places,
            intent,
            stop: None,
            seen: None,
            hold: None,
        }
    }

    /// Completes a cluster that `host` has read from its files.
    pub(crate) fn adopt(&mut self, host: &str, outlives_reboots: bool) {
        // After a reboot its bus name may be somebody else's. A client that is still there attaches again.
        self.caller.take_if(|_| outlives_reboots);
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

    /// Changes the record, and raises its revision if that makes a difference.
    pub(super) fn update(&mut self, update: impl FnOnce(&mut Record)) {
        let before = self.record.clone();
        update(&mut self.record);
        self.record.revision += u64::from(self.record != before);
    }

    pub(crate) fn is(&self, stage: Stage) -> bool {
        self.record.stage == stage
    }

    /// Whether it has booted and is not ending.
    pub(crate) fn is_up(&self) -> bool {
        (Stage::Ready..Stage::Ending).contains(&self.record.stage)
    }

    /// Whether a node is on this host.
    pub(crate) fn is_on(&self, host: &str) -> bool {
        self.record.nodes.iter().any(|node| node.host == host)
    }

    /// The hosts that have nodes.
    pub(crate) fn hosts(&self) -> BTreeSet<String> {
        self.record.nodes.iter().map(|node| node.host.clone()).collect()
    }

    /// Whether this host coordinates the cluster, rather than mirroring it.
    pub(crate) fn is_coordinated_by(&self, host: &str) -> bool {
        self.record.coordinator == host
    }

    /// Carries out what a user or another coordinator asks.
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
            Call::Attach => self.intent.has_job = true,
            Call::End(why) => self.stop = Some(why.into()),
            Call::Park | Call::Unpark | Call::Preempt(..) if !self.is_up() => {
                return Err(Error::BadRequest("the cluster is starting or ending"));
            }
            Call::Park => {
                check_parkable(&self.record, park)?;
                self.want_parked(Some(Reason::by_user()));
            }
            Call::Unpark => self.want_parked(None),
            Call::Preempt(..) if !self.request.may_park => {
                return Err(Error::BadRequest("the cluster was not started with --may-park"));
            }
            Call::Preempt(why, hold_s) => {
                self.hold = Some(now.uptime + Duration::from_secs(hold_s.min(MAX_HOLD_S)));
                if hold_s > 0 && self.intent.park.is_none() && self.is(Stage::Ready) {
                    self.want_parked(Some(Reason { why, returns: true }));
                }
            }
        }
        Ok(Applied::Changed)
    }

    /// Asks for a cluster that runs to be parked, because its coordinator's host shuts down.
    pub(crate) fn park_for_shutdown(&mut self, host: &str) {
        if self.is(Stage::Ready) {
            let reason = self.intent.park.take().unwrap_or_else(|| Reason::shutdown(host));
            self.want_parked(Some(reason));
        }
    }

    fn want_parked(&mut self, reason: Option<Reason>) {
        self.intent.park = reason;
        self.update(|record| record.failure = None);
    }

    /// Whether it is being parked, or about to be.
    pub(crate) fn is_parking(&self) -> bool {
        let is_wanted = self.record.failure.is_none() && self.intent.park.is_some();
        self.is(Stage::Parking) || self.is(Stage::Ready) && is_wanted
    }

    /// Its description for urgent clusters, if they may have it parked now.
    pub(crate) fn parkable(&self, now: Now) -> Option<Parkable> {
        (self.request.may_park && self.is(Stage::Ready) && self.intent.park.is_none()).then(|| {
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

    /// Why it has to end by the wall clock, if it does.
    pub(crate) fn expiry(&self, now: Now) -> Option<Cause> {
        let cause = if self.record.parked.is_some() { Cause::ParkedTooLong } else { Cause::TimeUp };
        self.record.deadline().filter(|deadline| now.unix_s >= *deadline).map(|_| cause)
    }

    /// Whether it lives only as long as its user's program.
    pub(crate) fn needs_client(&self) -> bool {
        self.request.lifetime_s.is_none() && self.record.parked.is_none()
    }

    /// Starts the wait for a lost client anew.
    pub(crate) fn see_user(&mut self, now: Now) {
        self.seen = Some(now.uptime);
    }

    /// Whether its user's program has been gone for too long. A job has `grace_s` to be attached again.
    pub(crate) fn is_abandoned(&self, grace_s: u64, now: Now) -> bool {
        // After a handover, the client is seen only through another host.
        let delay = if self.intent.handovers > 0 { HOST_TIMEOUT } else { Duration::ZERO };
        let grace = Duration::from_secs(if self.intent.has_job { grace_s } else { 0 });
        self.seen.is_none_or(|seen| now.since(seen) >= grace.max(delay))
    }

    /// Whether the next start of the service adopts it, so that it need not end with this one.
    pub(crate) fn outlives_service(&self, is_restarting: bool) -> bool {
        self.record.parked.is_some() || is_restarting && self.is(Stage::Ready)
    }

    /// Begins the teardown. Returns how long the record is to be kept after it.
    pub(crate) fn begin_ending(&mut self, cause: &Cause) -> Duration {
        self.update(|record| (record.stage, record.why) = (Stage::Ending, Some(cause.to_string())));
        let is_unwatched = *cause != Cause::User && (self.intent.has_job || self.intent.park.is_some());
        if is_unwatched { UNWATCHED_RETENTION } else { RECORD_RETENTION }
    }

    /// Whether its nodes run, and hold the files of a job: `run --out` names no directory.
    pub(crate) fn has_results(&self) -> bool {
        self.intent.has_job && self.request.dir.is_none() && self.record.parked.is_none()
    }

    /// Whether a host would keep saved memory or addresses for days, unless it hears of the end.
    pub(crate) fn has_long_lease(&self) -> bool {
        self.record.parked.is_some() || self.places.iter().any(|place| !self.is_on(&place.host))
    }

    /// Notes that the teardown is over.
    pub(crate) fn finish_ending(&mut self) {
        self.update(|record| record.stage = Stage::Gone);
    }
}

/// Checks what can be known about parking a cluster without asking the hosts.
pub(crate) fn check_parkable(record: &Record, park: &Park) -> Result<()> {
    let why = if record.slurm {
        "it is a Slurm node, and slurmctld would kill the jobs of a silent node after SlurmdTimeout"
    } else if record.shared {
        "it mounts shared directories, and could not be restored if one of its open files were deleted or renamed; \
         start it from another directory, or with --out"
    } else if park.dir.as_os_str().is_empty() {
        "the admin has not set park.dir in vcluster.toml"
    } else {
        return Ok(());
    };
    Err(Error::Unparkable(record.name.clone(), why))
}
