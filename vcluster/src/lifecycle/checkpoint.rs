//! Takes checkpoints: when one is due, and its steps. They are those of parking, but the nodes stay, and go on.
//!
//! All nodes stop before any is copied. Copies that were taken at different moments can be restored, but their job hangs.

use super::cluster::Cluster;
use super::intent::Protection;
use super::parking::{failure, is_reached};
use super::polling::Reports;
use super::time::{Now, Timer};
use crate::error::{Error, Result};
use crate::order::{Epoch, Goal};
use crate::record::{Checkpoint, NodeState, Record, Stage};
use std::collections::BTreeSet;
use std::time::Duration;

/// The longest pause before a checkpoint that has failed is tried again.
const RETRY_S: u64 = 300;
/// No checkpoint is taken for so long after the last sign of a fetch.
const FETCH_QUIET: Duration = Duration::from_secs(60);
/// The time that a continued job needs to be told its new limit, before the old one strikes. At most a quarter of its lifetime.
const ALARM_MARGIN_S: u64 = 60;
/// How much longer than its nodes' clocks a cluster's lifetime is taken to stand still for a checkpoint.
const DRIFT_S: u64 = 2;

/// The longest that a checkpoint is put off for other clusters. At most a quarter of the lifetime that is left.
const MAX_DELAY: Duration = Duration::from_secs(3600);

/// When the next checkpoint of a cluster is due.
#[derive(Default)]
pub(crate) struct Schedule {
    due: Option<Duration>,
    /// One is wanted.
    put_off: Timer,
    /// The signs of failing hardware that have had their checkpoint, each by its host and beginning.
    signs: BTreeSet<(String, i64)>,
}

impl Schedule {
    /// Asks for a checkpoint if it is time, or if one of the cluster's hosts shows a new sign.
    pub(crate) fn advance(&mut self, cluster: &mut Cluster, reports: &Reports, now: Now) {
        let (record, would_queue) = (cluster.record(), would_queue(cluster, reports));
        let left = Duration::from_secs(record.until.unwrap_or(u64::MAX).saturating_sub(now.unix_s));
        let is_overdue = self.put_off.has_lasted(now, record.checkpoints.is_wanted, MAX_DELAY.min(left / 4));
        cluster.would_queue = would_queue && !is_overdue;
        let checkpoints = &cluster.record().checkpoints;
        let every_s = cluster.request.checkpoint_every_s.filter(|_| cluster.intent.has_job);
        let after = |seconds: u64| now.uptime.saturating_add(Duration::from_secs(seconds));
        let pause_s = every_s.map(|it| if checkpoints.failure.is_some() { it.min(RETRY_S) } else { it });
        if checkpoints.is_wanted || !cluster.is(Stage::Ready) {
            self.due = pause_s.map(after);
            return;
        }
        if let Some(pause_s) = pause_s {
            let age_s = checkpoints.whole.last().map_or(u64::MAX, |it| now.unix_s.saturating_sub(it.at));
            self.due = Some(self.due.unwrap_or(after(pause_s.saturating_sub(age_s))).min(after(pause_s)));
        }
        let mut is_due = self.due.is_some_and(|due| now.uptime >= due);
        if every_s.is_some() || cluster.is_protected() {
            for (host, status) in reports.statuses.iter().filter(|(host, _)| cluster.is_on(host)) {
                is_due |= status.sign.is_some_and(|since| self.signs.insert((host.clone(), since)));
            }
        }
        if is_due && check_useful(cluster, now).is_ok() {
            self.due = pause_s.map(after);
            cluster.want_checkpoint();
        }
    }
}

/// Checks that a checkpoint would neither hold up a fetch, nor replace a good one with one from which the job cannot be continued.
pub(crate) fn check_useful(cluster: &Cluster, now: Now) -> Result<()> {
    let (record, intent) = (cluster.record(), &cluster.intent);
    let margin_s = match &intent.protection {
        Some(it) if !record.checkpoints.whole.is_empty() => {
            it.drift_s + ALARM_MARGIN_S.min(cluster.request.lifetime_s.unwrap_or(u64::MAX) / 4)
        }
        _ => 0,
    };
    let alarm = record.until.zip(intent.alarm_s).map(|(until, alarm_s)| until.saturating_sub(alarm_s));
    let why = if cluster.has_fetched_within(FETCH_QUIET, now) {
        "its job has ended, and the files are being fetched"
    } else if record.checkpoints.needs_alarm {
        "its nodes have yet to be told the new time limit; attach to its job"
    } else if alarm.is_some_and(|alarm| now.unix_s + margin_s >= alarm) {
        "its job is too close to the time limit"
    } else {
        return Ok(());
    };
    Err(Error::BadRequest(why))
}

/// Whether a checkpoint is wanted and nothing is in its way.
pub(crate) fn is_due(cluster: &Cluster) -> bool {
    let is_quiet =
        cluster.is(Stage::Ready) && cluster.intent.moving.is_none() && cluster.intent.park.is_none();
    is_quiet && !cluster.would_queue && cluster.record().checkpoints.is_wanted
}

/// What a cluster's first checkpoint begins with.
pub(crate) fn first_protection(cluster: &Cluster) -> Protection {
    let record = cluster.record();
    Protection {
        epoch: Epoch { term: 1, restart: 0 },
        home: record.coordinator.clone(),
        spare_s: record.until.map_or(0, |until| until.saturating_sub(record.started)),
        awaits_first: true,
        ..Protection::default()
    }
}

/// Gives up all checkpoints but the latest, to make room for the next.
pub(crate) fn make_room(cluster: &mut Cluster) {
    if is_due(cluster) {
        cluster.update(|record| {
            let whole = &mut record.checkpoints.whole;
            whole.drain(..whole.len().saturating_sub(1));
        });
    }
}

/// Gives up checkpoints whose files have been touched.
pub(crate) fn drop_damaged(cluster: &mut Cluster, damaged: &[u32]) {
    cluster.update(|record| record.checkpoints.whole.retain(|it| !damaged.contains(&it.id)));
}

/// Whether its nodes would stand still behind the copy of a larger one. Smaller ones are not waited for, so that all get their turn.
fn would_queue(cluster: &Cluster, reports: &Reports) -> bool {
    let own_mib = cluster.record().shape.memory_mib;
    let own = || reports.statuses.iter().filter(|(host, _)| cluster.is_on(host)).map(|(_, status)| status);
    // On failing hardware, an early place in the queue counts for more.
    own().any(|it| it.copying_mib > own_mib) && own().all(|it| it.sign.is_none())
}

/// Stops the nodes for the checkpoint `id`, if it is still due. Returns whether it has begun.
pub(crate) fn begin(cluster: &mut Cluster, id: u32, now: Now) -> bool {
    let left_s = cluster.record().until.map(|until| until.saturating_sub(now.unix_s));
    let is_due = is_due(cluster) && check_useful(cluster, now).is_ok();
    let Some(protection) = cluster.intent.protection.as_mut().filter(|_| is_due) else { return false };
    protection.checkpoint = Some(Checkpoint { id, at: now.unix_s, left_s });
    cluster.intent.goal = Goal::Paused;
    cluster.update(|record| record.enter(Stage::Checkpointing));
    true
}

/// Takes the next step once all hosts have taken the last one. After any failure the nodes go on: libvirt copies none again before it
/// has run. Silence is no failure, since the copies fill the links; `polling` decides when a host is lost.
pub(crate) fn step(cluster: &mut Cluster, reports: &Reports, now: Now) {
    let Some(checkpoint) = cluster.intent.protection.as_ref().and_then(|it| it.checkpoint) else { return };
    let (record, goal) = (cluster.record(), cluster.intent.goal);
    let down = record.nodes.iter().find(|node| node.state == NodeState::Down);
    let problem =
        down.map(|node| format!("{} is down", node.name)).or_else(|| failure(record, goal, reports));
    match (goal, problem) {
        (Goal::Paused | Goal::Copied(_), Some(why)) => abort(cluster, why),
        _ if !is_reached(record, goal, reports) => {}
        (Goal::Paused, _) => cluster.intent.goal = Goal::Copied(checkpoint.id),
        (Goal::Copied(_), _) => {
            cluster.intent.goal = Goal::Running;
            if let Some(it) = &mut cluster.intent.protection {
                (it.fruitless, it.unrestorable, it.awaits_first) = (0, None, false);
            }
            cluster.update(|record| record.checkpoints.whole.push(checkpoint));
        }
        _ => go_on(cluster, now),
    }
}

/// Lets the nodes go on without the checkpoint that is being taken.
pub(crate) fn abort(cluster: &mut Cluster, why: String) {
    if cluster.is(Stage::Checkpointing) && cluster.intent.goal != Goal::Running {
        cluster.intent.goal = Goal::Running;
        cluster.update(|record| record.checkpoints.failure = Some(why));
    }
}

/// Notes that the nodes run again from the checkpoint in hand, with the lifetime that they had then.
pub(super) fn go_on(cluster: &mut Cluster, now: Now) {
    let until = cluster.record().until;
    let Some(protection) = &mut cluster.intent.protection else { return };
    let wanted =
        protection.checkpoint.take().and_then(|it| it.left_s).map(|it| now.unix_s.saturating_add(it));
    let more_s = wanted.zip(until).map_or(0, |(wanted, until)| wanted.saturating_sub(until));
    let more_s = more_s.min(protection.spare_s);
    protection.spare_s -= more_s;
    protection.drift_s += more_s.min(DRIFT_S);
    cluster.update(|record| {
        record.enter(Stage::Ready);
        record.until = until.map(|it| it + more_s);
    });
}

/// Takes in how the attempt at a checkpoint went.
pub(crate) fn conclude(cluster: &mut Cluster, done: Result<()>) {
    cluster.update(|Record { checkpoints, .. }| {
        if std::mem::take(&mut checkpoints.is_wanted) {
            checkpoints.failure = checkpoints.failure.take().or(done.err().map(|why| why.to_string()));
        }
    });
}
