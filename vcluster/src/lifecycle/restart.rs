//! Brings a cluster back from a checkpoint: ends all nodes, makes sure of that, finds room, restores all, and only then lets them run.
//!
//! Whatever goes wrong on the way begins a new epoch, in which every host first discards what it has. So no node is ever on two hosts.

use super::checkpoint;
use super::cluster::{Cluster, Placement};
use super::parking::{self, is_reached};
use super::polling::Reports;
use super::time::{HOST_TIMEOUT, NODE_LEASE, Now, Timer};
use crate::config::Config;
use crate::error::{Error, Result};
use crate::order::{Answer, Epoch, Goal};
use crate::place::Room;
use crate::record::{NodeState, Restart, Stage};
use std::collections::BTreeMap;
use std::time::Duration;

/// A cluster ends rather than go back to the same checkpoint more often than this.
const MAX_FRUITLESS: u32 = 3;
/// A host that has not been polled for this long has ended its nodes, even if its trimtab-vcd was restarted meanwhile.
const FENCE: Duration = NODE_LEASE.saturating_add(Duration::from_secs(15));
/// Pause before looking for room again.
const PLAN_RETRY: Duration = Duration::from_secs(5);

/// Takes in what would end a cluster, and has it restarted instead.
///
/// # Errors
/// It has to end all the same.
pub(crate) fn after_loss(cluster: &mut Cluster, why: Error, now: Now) -> Result<()> {
    match &cluster.intent.protection {
        Some(protection) if !cluster.record().checkpoints.whole.is_empty() => {
            // The upgrade of many hosts, one by one, says nothing against the job.
            let counts = !why.is_for_version();
            if counts && protection.fruitless >= MAX_FRUITLESS {
                return Err(Error::Fruitless(Box::new(why), MAX_FRUITLESS));
            }
            begin(cluster, why.to_string(), counts, now);
            Ok(())
        }
        _ => Err(why),
    }
}

/// Carries out a user's wish for a restart, once the checkpoints have been looked at.
pub(crate) fn on_request(cluster: &mut Cluster, verified: Result<()>, now: Now) {
    cluster.intent.protection.iter_mut().for_each(|it| it.is_restart_wanted = false);
    let failure = match verified {
        Ok(()) if cluster.record().checkpoints.whole.is_empty() => "its checkpoints are damaged".to_owned(),
        Ok(()) => {
            cluster.intent.park = None;
            return begin(cluster, "its user has asked for it".to_owned(), false, now);
        }
        Err(why) => why.to_string(),
    };
    cluster.update(|record| record.checkpoints.failure = Some(failure));
}

pub(super) fn begin(cluster: &mut Cluster, why: String, is_for_loss: bool, now: Now) {
    let is_new = !cluster.is(Stage::Restarting);
    cluster.intent.protection.iter_mut().for_each(|it| it.is_for_loss = is_for_loss);
    next_epoch(cluster);
    cluster.expect_files();
    cluster.update(|record| {
        record.end_parking(now.unix_s);
        record.enter(Stage::Restarting);
        record.failure = None;
        let checkpoints = &mut record.checkpoints;
        if std::mem::take(&mut checkpoints.is_wanted) {
            checkpoints.failure = Some("the cluster is restarted".to_owned());
        }
        if is_new {
            checkpoints.restarts += 1;
            checkpoints.last_restart = Some(Restart { why, from: None });
        }
    });
}

/// Has all hosts discard the nodes that they have.
pub(super) fn next_epoch(cluster: &mut Cluster) {
    let target = cluster.intent.moving.take().map(|it| it.to);
    let has_none = |place: &Placement| !cluster.is_on(&place.host) && target.as_ref() != Some(&place.host);
    let hosts: Vec<(String, bool)> =
        cluster.places.iter().map(|it| (it.host.clone(), has_none(it))).collect();
    let Some(protection) = &mut cluster.intent.protection else { return };
    for (host, is_fenced) in hosts {
        protection.stale.entry(host).or_insert(is_fenced);
    }
    (protection.epoch.restart, protection.checkpoint) = (protection.epoch.restart + 1, None);
    cluster.intent.goal = Goal::Paused;
    cluster.intent.lenders.clear();
    cluster.update(|record| {
        for node in &mut record.nodes {
            (node.state, node.moving_to, node.last_line) = (NodeState::Down, None, String::new());
        }
    });
}

/// Says what a restart is waiting for.
pub(crate) fn waits(cluster: &mut Cluster, why: Option<String>) {
    if cluster.is(Stage::Restarting) {
        cluster.update(|record| record.failure = why);
    }
}

/// Makes sure that the nodes of earlier epochs have ended.
#[derive(Default)]
pub(crate) struct Fence {
    /// The epoch, and when it was first seen.
    begun: Option<(Epoch, Duration)>,
    /// When each host last said that it still has nodes.
    heard: BTreeMap<String, Duration>,
}

impl Fence {
    /// Takes in the answers to `Discard`. Returns whether it is time to try the old nodes' addresses, and then to [`Self::pass`].
    ///
    /// # Errors
    /// The cluster has to end.
    pub(crate) fn observe(
        &mut self,
        cluster: &mut Cluster,
        (epoch, answers): (Epoch, Vec<(String, Result<Answer>)>),
        config: &Config,
        now: Now,
    ) -> Result<bool> {
        let addresses: Vec<_> = cluster.record().nodes.iter().filter_map(|node| node.address).collect();
        let Some(protection) = cluster.intent.protection.as_mut().filter(|it| it.epoch == epoch) else {
            return Ok(false);
        };
        let (_, begun) =
            *self.begun.insert(self.begun.filter(|it| it.0 == epoch).unwrap_or((epoch, now.uptime)));
        let owns =
            |host: &str| config.range(host).is_ok_and(|it| addresses.iter().any(|at| it.contains(*at)));
        for (host, answer) in answers {
            match answer {
                Ok(Answer::Ended) if owns(&host) => return Err(Error::AddressesLost.on(&host)),
                Ok(Answer::Done | Answer::Ended) => drop(protection.stale.remove(&host)),
                Ok(_) => drop(self.heard.insert(host, now.uptime)),
                Err(_) => {}
            }
        }
        if protection.is_fenced() {
            return Ok(false);
        }
        let open = || protection.stale.iter().filter(|(_, is_fenced)| !**is_fenced).map(|(host, _)| host);
        let since = open().filter_map(|host| self.heard.get(host).copied()).fold(begun, Duration::max);
        let is_due = now.since(since) >= FENCE;
        let hosts = open().map(String::as_str).collect::<Vec<_>>().join(", ");
        let hosts = if hosts.is_empty() { "all hosts" } else { &hosts };
        let why = format!("waits until the old nodes on {hosts} have surely ended");
        if !is_due {
            waits(cluster, Some(why));
        }
        Ok(is_due)
    }

    /// Notes that the leases have expired, and that no old node answers.
    pub(crate) fn pass(cluster: &mut Cluster, epoch: Epoch) {
        if let Some(protection) = cluster.intent.protection.as_mut().filter(|it| it.epoch == epoch) {
            protection.is_taken_over = false;
            protection.stale.values_mut().for_each(|is_fenced| *is_fenced = true);
        }
    }
}

/// What a restart needs next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Wait,
    /// Verify the checkpoints, look for room, and [`Restarting::place`].
    Place,
    /// Have these nodes restored by their hosts.
    Announce(Vec<(String, String)>),
}

/// What has been tried lately to restart a cluster.
#[derive(Default)]
pub(crate) struct Restarting {
    /// The hosts that would not take a node, with the reason.
    refusals: BTreeMap<String, String>,
    /// A checkpoint that one host could not restore, and why.
    suspect: Option<(u32, Error)>,
    /// There is no room.
    plan: Timer,
    /// A host with restored nodes does not report.
    silent: Timer,
}

impl Restarting {
    /// Takes the step that the reports allow.
    ///
    /// # Errors
    /// The cluster has to end.
    pub(crate) fn advance(&mut self, cluster: &mut Cluster, reports: &Reports, now: Now) -> Result<Next> {
        let Some(protection) = &cluster.intent.protection else { return Ok(Next::Wait) };
        let Some(checkpoint) = protection.checkpoint else {
            self.silent = Timer::default();
            let is_due = protection.is_fenced() && self.plan.is_due(now, PLAN_RETRY);
            return Ok(if is_due { Next::Place } else { Next::Wait });
        };
        self.plan = Timer::default();
        cluster.update(|record| {
            record.data.is_starved = reports.is_starved(record);
            for node in &mut record.nodes {
                node.state = match (node.state, reports.state(&node.host, &node.name)) {
                    (NodeState::Pending, Some(NodeState::Away)) | (_, None) => continue,
                    (_, Some(NodeState::Away)) => NodeState::Down,
                    (_, Some(state)) => state,
                };
            }
        });
        let (record, goal) = (cluster.record(), cluster.intent.goal);
        let is_silent = record.nodes.iter().any(|node| !reports.statuses.contains_key(&node.host));
        let fault = |host: String| {
            let why = Error::Remote(reports.statuses.get(&host)?.fault.clone()?).on(&host);
            Some((host, why))
        };
        let unannounced = record.nodes.iter().filter(|node| node.state == NodeState::Pending);
        let unannounced: Vec<_> = unannounced.map(|node| (node.name.clone(), node.host.clone())).collect();
        if let Some((host, why)) = cluster.hosts().into_iter().find_map(fault) {
            self.failed(cluster, &host, &why);
            // The first failure may be the host's.
            if self.suspect.replace((checkpoint.id, why)).is_some_and(|(id, _)| id == checkpoint.id) {
                self.blame(cluster, now)?;
            }
        } else if self.silent.has_lasted(now, is_silent, HOST_TIMEOUT)
            || record.nodes.iter().any(|node| node.state == NodeState::Down)
        {
            next_epoch(cluster);
        } else if !unannounced.is_empty() {
            return Ok(Next::Announce(unannounced));
        } else if !is_reached(record, goal, reports) {
            let problem = parking::problem(record, goal, reports);
            waits(cluster, problem);
        } else if goal == Goal::Paused {
            cluster.intent.goal = Goal::Running;
        } else {
            *self = Self::default();
            finish(cluster, checkpoint.id, now);
        }
        Ok(Next::Wait)
    }

    /// Chooses the checkpoint, and a host for each node: the one that it had, if that has room. Returns whether all fit.
    ///
    /// # Errors
    /// No checkpoint is left that can be restored.
    pub(crate) fn place(&mut self, cluster: &mut Cluster, mut rooms: Vec<Room>, now: Now) -> Result<bool> {
        let (Some(protection), record) = (&cluster.intent.protection, cluster.record()) else {
            return Ok(false);
        };
        let whole = &record.checkpoints.whole;
        let chosen = whole.iter().rfind(|it| Some(it.id) != protection.unrestorable).or(whole.last());
        let Some(&chosen) = chosen else {
            let why = record.checkpoints.last_restart.as_ref().map_or("", |it| &it.why);
            return Err(Error::Remote(format!("{why}; its checkpoints are damaged")));
        };
        // It was damaged, so the host that found that out is not to blame.
        if self.suspect.take_if(|(id, _)| whole.iter().all(|it| it.id != *id)).is_some() {
            self.refusals.clear();
        }
        rooms.retain(|it| !self.refusals.contains_key(&it.host) && !protection.stale.contains_key(&it.host));
        rooms.iter_mut().for_each(|room| room.limit_to(&cluster.request));
        let moved = match parking::relocations(record.nodes.iter(), record.shape, rooms) {
            Ok(moved) => moved,
            // No other host can try it.
            Err(_) if self.suspect.is_some() => return self.blame(cluster, now).map(|()| false),
            Err(why) => {
                let refusals: String =
                    std::mem::take(&mut self.refusals).into_values().map(|it| it + "; ").collect();
                waits(cluster, Some(format!("{refusals}{why}")));
                return Ok(false);
            }
        };
        cluster.intent.protection.iter_mut().for_each(|it| it.checkpoint = Some(chosen));
        moved.iter().for_each(|(node, host)| cluster.add_place(node, host));
        cluster.update(|record| {
            record.failure = None;
            record.checkpoints.last_restart.iter_mut().for_each(|it| it.from = Some(chosen.at));
            for node in &mut record.nodes {
                let target = moved.iter().find(|(name, _)| *name == node.name);
                node.host = target.map_or(&node.host, |(_, host)| host).clone();
                node.state = NodeState::Pending;
            }
        });
        Ok(true)
    }

    /// Takes in that a host has not answered at all.
    pub(crate) fn lost(cluster: &mut Cluster, host: &str) {
        if cluster.is_on(host) && cluster.intent.protection.as_ref().is_some_and(|it| it.checkpoint.is_some())
        {
            next_epoch(cluster);
        }
    }

    /// Takes the suspect for a checkpoint that cannot be restored, and lets all hosts try the other.
    fn blame(&mut self, cluster: &mut Cluster, now: Now) -> Result<()> {
        let Some((id, why)) = self.suspect.take() else { return Ok(()) };
        self.refusals.clear();
        for protection in cluster.intent.protection.iter_mut() {
            (protection.fruitless, protection.unrestorable) = (protection.fruitless + 1, Some(id));
        }
        after_loss(cluster, why, now)
    }

    /// Takes in that a host has not taken its node, or may not have.
    pub(crate) fn failed(&mut self, cluster: &mut Cluster, host: &str, why: &Error) {
        self.refusals.insert(host.to_owned(), why.to_string());
        next_epoch(cluster);
    }
}

/// Notes that all nodes run again. Checkpoints that are later than theirs belong to a course that the job has left.
fn finish(cluster: &mut Cluster, id: u32, now: Now) {
    cluster.intent.protection.iter_mut().for_each(|it| it.fruitless += u32::from(it.is_for_loss));
    checkpoint::go_on(cluster, now);
    let is_outdated = cluster.intent.protection.as_ref().is_some_and(|it| it.outdated.contains(&id));
    cluster.update(|record| {
        record.checkpoints.needs_alarm = is_outdated;
        let whole = &mut record.checkpoints.whole;
        whole.truncate(whole.iter().position(|it| it.id == id).map_or(whole.len(), |at| at + 1));
        record.failure = None;
    });
}
