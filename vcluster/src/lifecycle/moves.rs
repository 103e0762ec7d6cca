//! Moves a cluster's nodes, one at a time: running ones off hosts that are crowded or being evacuated, saved ones to hosts with room.
//!
//! For a running node the target gets the image and the boot files first. Then the node's metadata lets trimtabd migrate it there.

use super::balance;
use super::cluster::Cluster;
use super::intent::{Move, Step};
use super::polling::Reports;
use super::time::{HOST_TIMEOUT, Now, Timer};
use crate::error::{Error, Result};
use crate::order::{HostState, Leave};
use crate::record::{NodeState, Stage};
use std::collections::BTreeMap;
use std::time::Duration;

/// Why a host refuses to vacate a node. Refusals travel as text.
pub(crate) const GUEST_IS_HERE: &str = "its guest is here";
/// Pause before looking for a target again.
const PLAN_RETRY: Duration = Duration::from_secs(10);
/// If trimtabd has not begun a migration by then, the evacuations of other hosts stop waiting for it.
const STUCK: Duration = Duration::from_secs(60);
/// If it still has not by then, the target is given up and chosen anew.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// The same for a crowded node. Checkpoints wait for its move.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause before a crowded node is tried again, after its move has been given up.
const BALANCE_RETRY: Duration = Duration::from_secs(1800);

/// What has been tried lately to move a cluster's nodes.
#[derive(Default)]
pub(crate) struct Moves {
    /// The hosts that would not take a node, with the reason.
    pub(super) refusals: BTreeMap<String, String>,
    /// Why no node can leave.
    blocked: Option<String>,
    /// A search for room has failed since the last move began.
    has_found_none: bool,
    plan: Timer,
    /// The target does not report the node.
    silent: Timer,
    /// The node is on neither host.
    missing: Timer,
    /// The node is released, but its migration has not begun.
    unmoved: Timer,
    /// The target is not ready yet.
    unready: Timer,
    /// The uptime before which no target is sought for a crowded node.
    next_balance: Duration,
    /// The target of the last such move, if that was given up. The next search leaves it out.
    failed_target: Option<String>,
}

/// A node that needs a new host.
pub(crate) struct Leaver {
    pub node: String,
    /// The hosts that need not be asked.
    pub excluded: Vec<String>,
    /// The number of nodes that must find room.
    pub count: u32,
    /// See [`Move::is_optional`].
    pub is_optional: bool,
}

/// A move that is given up as soon as its target is sure that the node is not coming.
pub(crate) struct Recall {
    it: Move,
    /// The node's index on the target, which is to be told to vacate it.
    pub index: usize,
    is_target_silent: bool,
}

impl Recall {
    /// Takes in the target's answer. One that was only slow, and has the node, is no silent one.
    pub(crate) fn conclude(&self, cluster: &mut Cluster, vacated: &Result<()>) {
        let has_node = vacated.as_ref().is_err_and(|why| why.to_string().ends_with(GUEST_IS_HERE));
        if vacated.is_ok() || self.is_target_silent && !has_node {
            finish(cluster, &self.it, &self.it.from);
        }
    }
}

impl Moves {
    /// The next node whose host is being evacuated or crowded, if it is time to look for a target.
    pub(crate) fn leaver(&mut self, cluster: &Cluster, reports: &Reports, now: Now) -> Option<Leaver> {
        if !cluster.is(Stage::Ready) || cluster.intent.moving.is_some() || cluster.intent.park.is_some() {
            return None;
        }
        if cluster.record().tie().is_some() || cluster.record().checkpoints.is_wanted {
            return None;
        }
        let is_evacuating = |host: &String| reports.is(host, HostState::Evacuating);
        // If a node has died during its move, the record learns of that only in the round after the move.
        let nodes = cluster.record().nodes.iter();
        let mut nodes = nodes.filter(|it| reports.state(&it.host, &it.name) != Some(NodeState::Down));
        let Some(node) = nodes.find(|it| it.state == NodeState::Up && is_evacuating(&it.host)) else {
            (self.blocked, self.has_found_none, self.plan, self.refusals) = Default::default();
            return self.crowded(cluster, reports, now);
        };
        let excluded = reports.statuses.keys().filter(|host| is_evacuating(host)).chain(self.refusals.keys());
        let leaver = Leaver {
            node: node.name.clone(),
            excluded: excluded.cloned().collect(),
            count: 1,
            is_optional: false,
        };
        self.plan.is_due(now, PLAN_RETRY).then_some(leaver)
    }

    fn crowded(&mut self, cluster: &Cluster, reports: &Reports, now: Now) -> Option<Leaver> {
        let all = balance::crowded(cluster.record(), reports, now);
        let node = all.first().filter(|_| now.uptime >= self.next_balance)?.node.clone();
        self.next_balance = now.uptime + PLAN_RETRY;
        let excluded = reports
            .statuses
            .iter()
            .filter(|it| it.1.crowded.is_some())
            .map(|it| it.0.clone())
            .chain(self.failed_target.take())
            .collect();
        Some(Leaver { node, excluded, count: all.len() as u32, is_optional: true })
    }

    /// Notes that no host has room for the node that should leave.
    pub(crate) fn block(&mut self, why: &Error) {
        // A host that has just been uncordoned is not yet known to have room, and a reason would end `evacuate --wait`.
        if std::mem::replace(&mut self.has_found_none, true) || !self.refusals.is_empty() {
            self.blocked = Some(self.explain(why).to_string());
        }
    }

    /// Adds the refusals to the reason why there is no room. Those hosts are asked again next time.
    pub(super) fn explain(&mut self, why: &Error) -> Error {
        let refusals = std::mem::take(&mut self.refusals);
        let refusals: String = refusals.values().map(|refusal| format!("{refusal}; ")).collect();
        Error::NoRoom { details: format!("{refusals}{why}"), is_final: false }
    }

    /// Records that a node is to move. The target hears of it in the next round, when this is saved.
    pub(crate) fn start(&mut self, cluster: &mut Cluster, reports: &Reports, node: &str, to: &str) {
        // The node has only just left that host, whose old report would look like its arrival.
        // Or a checkpoint has begun during the search for room.
        if reports.state(to, node).is_some_and(|state| state != NodeState::Away)
            || cluster.is(Stage::Checkpointing)
        {
            self.plan = Timer::default();
            return;
        }
        let Some(at) = cluster.record().nodes.iter().position(|it| it.name == node) else { return };
        cluster.add_place(node, to);
        cluster.update(|record| record.nodes[at].moving_to = Some(to.to_owned()));
        let (node, from, to) = (node.to_owned(), cluster.record().nodes[at].host.clone(), to.to_owned());
        let is_optional = cluster.is(Stage::Ready) && !reports.is(&from, HostState::Evacuating);
        cluster.intent.moving = Some(Move { node, from, to, step: Step::Preparing, is_optional });
        self.unready = Timer::default();
        (self.blocked, self.has_found_none, self.plan, self.silent, self.missing, self.unmoved) =
            Default::default();
    }

    /// Takes the next step for the node that is moving. `announced` is the target's answer, if the move [`is_unannounced`].
    pub(crate) fn advance(
        &mut self,
        cluster: &mut Cluster,
        reports: &Reports,
        announced: Result<()>,
        now: Now,
    ) -> Option<Recall> {
        let it = cluster.intent.moving.clone()?;
        let has_arrived = reports.state(&it.to, &it.node) == Some(NodeState::Up);
        self.failed_target = (it.is_optional && !has_arrived).then(|| it.to.clone());
        self.next_balance =
            now.uptime + if self.failed_target.is_some() { BALANCE_RETRY } else { PLAN_RETRY };
        match (reports.state(&it.to, &it.node), announced) {
            (Some(NodeState::Up | NodeState::Down | NodeState::Saved), _) => finish(cluster, &it, &it.to),
            (Some(NodeState::Arriving), _) => (self.missing, self.unmoved) = Default::default(),
            // A saved node may be with a silent target already, so only a refusal ends its move.
            (_, Err(why @ (Error::OnHost(..) | Error::BadRequest(_)))) => {
                self.refusals.insert(it.to.clone(), why.to_string());
                finish(cluster, &it, &it.from);
            }
            _ if cluster.is(Stage::Parked) => {}
            _ => return self.await_migration(cluster, reports, it, now),
        }
        None
    }

    /// Releases a running node when its target is ready, and takes that back if either side has changed its mind.
    fn await_migration(
        &mut self,
        cluster: &mut Cluster,
        reports: &Reports,
        it: Move,
        now: Now,
    ) -> Option<Recall> {
        let (here, there) = (reports.state(&it.from, &it.node), reports.state(&it.to, &it.node));
        let (source, target) = (reports.statuses.get(&it.from), reports.statuses.get(&it.to));
        // Reports lag behind, so a node may seem to be nowhere for a moment.
        // A host that has ended it for want of a coordinator reports it as away.
        if self.missing.has_lasted(
            now,
            matches!(here, Some(NodeState::Down | NodeState::Away)),
            2 * HOST_TIMEOUT,
        ) {
            // It may run on a silent target, which a restart must then wait for like any other host.
            let may_have_arrived = target.is_none() && cluster.intent.protection.is_some();
            finish(cluster, &it, if may_have_arrived { &it.to } else { &it.from });
            return None;
        }
        let is_target_silent =
            self.silent.has_lasted(now, matches!(there, None | Some(NodeState::Away)), HOST_TIMEOUT);
        let refusal = match target {
            _ if is_target_silent => Some("does not answer".to_owned()),
            Some(status) if status.host != HostState::Open => Some("takes no guests".to_owned()),
            status => status.and_then(|status| status.fault.clone()),
        };
        let (reason, limit) = if it.is_optional {
            (HostState::Open, OPTIONAL_TIMEOUT)
        } else {
            (HostState::Evacuating, START_TIMEOUT)
        };
        let is_unwanted = cluster.intent.park.is_some()
            || source.is_some_and(|status| status.host != reason)
            || self.unmoved.has_lasted(now, it.step == Step::Released, limit)
            || self.unready.has_lasted(
                now,
                it.step == Step::Preparing && (it.is_optional || target.is_some_and(|it| it.is_starved)),
                START_TIMEOUT,
            );
        let is_ready = there == Some(NodeState::Expected)
            && target.is_some_and(|it| it.image_percent == 100 && !it.needs_boot && !it.is_starved);
        let step = match it.step {
            Step::Cancelling => {
                // Only once the node's metadata holds it again.
                let is_held = source.is_some_and(|it| !matches!(it.directive.leave, Leave::To(..)));
                let index =
                    reports.index(&it.to, &it.node).filter(|_| is_held && here == Some(NodeState::Up));
                return index.map(|index| Recall { it, index, is_target_silent });
            }
            _ if refusal.is_some() || is_unwanted => Step::Cancelling,
            Step::Preparing if is_ready => Step::Released,
            step => step,
        };
        self.refusals.extend(refusal.map(|why| (it.to.clone(), format!("{}: {why}", it.to))));
        cluster.intent.moving = Some(Move { step, ..it });
        None
    }

    /// What the metadata of a host's nodes should say about migrating them.
    pub(super) fn leave(&self, cluster: &Cluster, reports: &Reports, host: &str, now: Now) -> Leave {
        if let Some(tie) = cluster.record().tie() {
            return Leave::Blocked(format!("it is a node of {}, and {tie}", cluster.record().name));
        }
        let is_source = cluster.intent.moving.as_ref().is_some_and(|it| it.is_optional && it.from == host);
        if !(is_source || reports.is(host, HostState::Evacuating))
            || !cluster.is(Stage::Ready)
            || !cluster.is_on(host)
        {
            return Leave::No;
        }
        match (&cluster.intent.moving, &self.blocked) {
            (Some(Move { node, from, to, step: Step::Released, .. }), _) => match reports.index(host, node) {
                Some(index) if from == host => Leave::To(index, to.clone()),
                _ if !self.unmoved.has_run_for(now, STUCK) => Leave::Pending,
                _ => Leave::Blocked(format!("waits for {node} to leave {from} first")),
            },
            (None, Some(why)) => Leave::Blocked(why.clone()),
            _ => Leave::Pending,
        }
    }
}

/// Whether the target of a move has yet to make room for the node.
pub(crate) fn is_unannounced(cluster: &Cluster, reports: &Reports) -> bool {
    let is_unknown = |it: &Move| matches!(reports.state(&it.to, &it.node), None | Some(NodeState::Away));
    cluster.intent.moving.as_ref().is_some_and(|it| it.step == Step::Preparing && is_unknown(it))
}

/// Ends a move, with the node on this host. The other host is told to vacate with its next directions.
fn finish(cluster: &mut Cluster, it: &Move, host: &str) {
    cluster.intent.moving = None;
    cluster.update(|record| {
        for node in record.nodes.iter_mut().filter(|node| node.name == it.node) {
            (node.host, node.moving_to) = (host.to_owned(), None);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_second_search_shows_that_there_is_no_room() {
        let (mut moves, why) =
            (Moves::default(), Error::NoRoom { details: "no room".into(), is_final: false });
        moves.block(&why);
        assert_eq!(moves.blocked, None);
        moves.block(&why);
        assert_eq!(moves.blocked, Some(why.to_string()));
    }
}
