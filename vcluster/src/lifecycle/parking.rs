//! Parks a cluster and lets it go on, all or nothing.
//!
//! No host takes a step before all have taken the one before: all nodes stop before any is saved, and all are restored before any runs.
//! So no node waits for another long enough to give up on it.

use super::cluster::Cluster;
use super::intent::{Intent, Reason};
use super::moves::Moves;
use super::polling::Reports;
use super::time::{Now, Timer};
use crate::error::{Error, Result};
use crate::order::{Goal, HostState};
use crate::place::{Capacity, Room};
use crate::record::{NodeRecord, NodeState, Parked, Record, Shape, Stage};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Pause between attempts to bring a cluster back that has no room.
const UNPARK_RETRY: Duration = Duration::from_secs(2);
/// How long trimtabd may take to notice the room that parking has freed.
const SUMMARY_LAG: Duration = Duration::from_secs(2);
/// How long `unpark` keeps trying.
const UNPARK_PATIENCE: Duration = Duration::from_secs(6);
/// Pause before a cluster that could not be parked is stopped again for a host's shutdown.
const PARK_RETRY: Duration = Duration::from_secs(60);
/// The least time that a user has to unpark a cluster whose addresses were lent.
const AFTER_LOAN_S: u64 = 3 * 86_400;

/// A first step, which needs the hosts' consent.
#[derive(Debug)]
pub(crate) enum Attempt {
    /// Ask whether the nodes can be saved, and then [`begin`].
    Park(Reason),
    /// Look for room, as its user has asked. The last attempt reports its failure.
    Unpark { is_last: bool },
    /// Look for room, for a cluster that comes back by itself.
    Return,
}

/// What has been tried lately to park or unpark a cluster.
#[derive(Default)]
pub(crate) struct Parking {
    park: Timer,
    unpark: Timer,
    /// Its user is waiting for it.
    wanted_back: Timer,
    /// A host has refused to take its nodes back.
    refused: Timer,
}

impl Parking {
    /// Takes the step that the reports allow, or returns the attempt that is due. `own` is the state of the coordinator's host.
    pub(crate) fn advance(
        &mut self,
        cluster: &mut Cluster,
        reports: &Reports,
        own: HostState,
        now: Now,
    ) -> Option<Attempt> {
        let stage = cluster.record().stage;
        let stopping = cluster.hosts().into_iter().find(|host| reports.is(host, HostState::Stopping));
        // A host lends only while its goal is `Parked`, and takes no other before it has the addresses back.
        let has_stopped_lending =
            |host: &String| reports.statuses.get(host).is_some_and(|it| it.directive.goal == Goal::Running);
        cluster.intent.lenders.retain(|host| !has_stopped_lending(host));
        if reports.statuses.values().any(|status| status.is_lent) {
            cluster.update(|record| record.parked.iter_mut().for_each(|parked| outlast_loan(parked, now)));
        }
        if stage == Stage::Parked {
            self.park = Timer::default();
        } else {
            self.refused = Timer::default();
        }
        if let Some(host) = &stopping
            && stage == Stage::Ready
            && self.park.is_due(now, PARK_RETRY)
        {
            cluster.intent.park.get_or_insert_with(|| Reason::shutdown(host));
        }
        let is_held = cluster.hold.is_some_and(|until| now.uptime < until);
        let may_return = !is_held && stopping.is_none() && own != HostState::Stopping;
        let is_wanted_back = stage == Stage::Parked && cluster.intent.park.is_none();
        let is_last = self.wanted_back.has_lasted(now, is_wanted_back, UNPARK_PATIENCE);
        let attempt = match (stage, &cluster.intent.park) {
            _ if cluster.intent.moving.is_some() => None,
            (Stage::Ready, Some(reason)) => Some(Attempt::Park(reason.clone())),
            (Stage::Parked, None) => Some(Attempt::Unpark { is_last }),
            (Stage::Parked, Some(reason))
                if reason.returns && may_return && self.unpark.is_due(now, UNPARK_RETRY) =>
            {
                Some(Attempt::Return)
            }
            (Stage::Parking | Stage::Unparking, _) => {
                let mut intent = cluster.intent.clone();
                cluster.update(|record| step(record, &mut intent, reports, now.unix_s));
                cluster.intent = intent;
                None
            }
            _ => None,
        };
        if attempt.is_none() {
            publish(cluster, None);
        }
        attempt
    }

    /// Takes in whether the hosts have reserved room for their saved nodes, and if so begins to restore them.
    pub(crate) fn reserved(
        &mut self,
        cluster: &mut Cluster,
        moves: &mut Moves,
        refusal: Option<(String, Error)>,
        now: Now,
    ) {
        if let Some((host, why)) = refusal {
            // The next round takes back what was reserved, and before long tries without that host.
            if self.refused.has_lasted(now, true, SUMMARY_LAG) {
                moves.refusals.insert(host, why.to_string());
            }
            return;
        }
        moves.refusals.clear();
        cluster.intent.lenders.clear();
        cluster.hold.take_if(|until| *until <= now.uptime);
        // Its user may have parked it for good meanwhile.
        cluster.intent.park.take_if(|reason| reason.returns);
        cluster.intent.goal = Goal::Paused;
        cluster.update(|record| {
            record.enter(Stage::Unparking);
            record.failure = None;
        });
    }
}

impl Attempt {
    /// Takes in how the attempt went.
    pub(crate) fn conclude(self, cluster: &mut Cluster, done: Result<()>) {
        let failure = match (self, done) {
            (_, Ok(())) | (Self::Unpark { is_last: false }, _) => None,
            (Self::Park(_), Err(why)) => {
                cluster.intent.park = None;
                Some(why)
            }
            (Self::Unpark { is_last: true }, Err(why)) => {
                // A preempted cluster still comes back by itself.
                let parked = cluster.record().parked.clone();
                cluster.intent.park = parked.map(|Parked { why, returns, .. }| Reason { why, returns });
                Some(why)
            }
            (Self::Return, Err(why)) => Some(why),
        };
        publish(cluster, failure);
    }
}

/// Puts off the end of a cluster that cannot be unparked for another's sake. It goes by hours, so that the record is seldom saved.
fn outlast_loan(parked: &mut Parked, now: Now) {
    parked.until = parked.until.max((now.unix_s + AFTER_LOAN_S).next_multiple_of(3600));
}

/// Puts a failure, and the present reason for parking, into the record.
fn publish(cluster: &mut Cluster, failure: Option<Error>) {
    let reason = cluster.intent.park.clone();
    cluster.update(|record| {
        record.failure = failure.map(|why| why.to_string()).or(record.failure.take());
        if let (Some(parked), Some(Reason { why, returns })) = (&mut record.parked, reason) {
            (parked.why, parked.returns) = (why, returns);
        }
    });
}

/// Begins to park a cluster, for at most `limit_s`.
pub(crate) fn begin(cluster: &mut Cluster, reason: &Reason, limit_s: u64, now: Now) {
    let (since, Reason { why, returns }) = (now.unix_s, reason.clone());
    let parked = Parked { since, until: since + limit_s, why, returns };
    cluster.intent.goal = Goal::Paused;
    cluster.update(|record| {
        record.enter(Stage::Parking);
        (record.parked, record.failure) = (Some(parked), None);
    });
}

/// Takes [`begin`] back, before any host has heard of it.
pub(crate) fn undo_begin(cluster: &mut Cluster) {
    cluster.intent.goal = Goal::Running;
    cluster.update(|record| {
        record.enter(Stage::Ready);
        record.parked = None;
    });
}

/// Takes in that a host has refused its directive. A cluster that is being parked turns back.
pub(crate) fn refused(cluster: &mut Cluster, why: &Error) {
    if cluster.is(Stage::Parking) {
        cluster.intent.park = None;
        cluster.update(|record| record.failure = Some(why.to_string()));
    }
}

/// Checks that every host with saved nodes is there to restore them, and that no other cluster has or may get their addresses.
pub(crate) fn check_present(cluster: &Cluster, reports: &Reports) -> Result<()> {
    for host in cluster.hosts().union(&cluster.intent.lenders) {
        match reports.statuses.get(host) {
            None => return Err(Error::Remote("does not answer".to_owned()).on(host)),
            Some(status) if status.is_lent => return Err(Error::AddressesLent.on(host)),
            // Those with nodes refuse to reserve their room if they have lent an address meanwhile.
            Some(_) if cluster.is_on(host) => {}
            Some(_) => return Err(Error::Remote("has yet to give up its nodes".to_owned()).on(host)),
        }
    }
    Ok(())
}

/// Whether all saved nodes fit where they are. If not, the first that does not is given to a host with room.
///
/// # Errors
/// They do not fit in any way.
pub(crate) fn rehouse(
    cluster: &mut Cluster,
    moves: &mut Moves,
    reports: &Reports,
    mut rooms: Vec<Room>,
) -> Result<bool> {
    rooms.iter_mut().for_each(|room| room.limit_to(&cluster.request));
    let rooms = rooms.into_iter().filter(|room| !moves.refusals.contains_key(&room.host));
    let relocation = relocation(cluster.record(), rooms.collect()).map_err(|why| moves.explain(&why))?;
    let Some((node, host)) = relocation else { return Ok(true) };
    moves.start(cluster, reports, &node, &host);
    cluster.intent.lenders.extend(cluster.intent.moving.as_ref().map(|it| it.from.clone()));
    Ok(false)
}

/// Why a host with nodes does not get to the goal, if any says so or is silent.
pub(super) fn problem(record: &Record, goal: Goal, reports: &Reports) -> Option<String> {
    let silent = record.nodes.iter().find(|node| !reports.statuses.contains_key(&node.host));
    failure(record, goal, reports).or(silent.map(|node| format!("{} does not answer", node.host)))
}

/// The same only if one says so.
pub(super) fn failure(record: &Record, goal: Goal, reports: &Reports) -> Option<String> {
    let hosts: BTreeSet<&String> = record.nodes.iter().map(|node| &node.host).collect();
    hosts.into_iter().find_map(|host| {
        let status = reports.statuses.get(host).filter(|it| it.directive.goal == goal)?;
        Some(format!("{host}: {}", status.error.as_ref()?))
    })
}

fn is_done(node: &NodeRecord, goal: Goal, reports: &Reports) -> bool {
    let wanted = match goal {
        Goal::Running => NodeState::Up,
        Goal::Paused | Goal::Copied(_) => NodeState::Paused,
        Goal::Saved | Goal::Parked => NodeState::Saved,
    };
    let is_told = reports.statuses.get(&node.host).is_some_and(|it| it.directive.goal == goal);
    is_told && (node.state == wanted || node.state == NodeState::Down)
}

/// Whether all nodes that are left have reached the goal.
pub(super) fn is_reached(record: &Record, goal: Goal, reports: &Reports) -> bool {
    record.nodes.iter().all(|node| is_done(node, goal, reports))
}

/// Takes the next step of parking or unparking once all hosts have taken the last one, or turns back after a failure.
fn step(record: &mut Record, intent: &mut Intent, reports: &Reports, now_s: u64) {
    let (problem, is_reached) =
        (problem(record, intent.goal, reports), is_reached(record, intent.goal, reports));
    let is_out =
        |node: &NodeRecord| is_done(node, intent.goal, reports) || !reports.statuses.contains_key(&node.host);
    let has_freed_room = record.nodes.iter().all(is_out);
    let turns_back = problem.is_some() || intent.park.is_none();
    let (stage, goal) = match (record.stage, intent.goal) {
        (Stage::Parking, goal @ (Goal::Paused | Goal::Saved)) if turns_back => {
            (record.failure, intent.park) = (problem.or(record.failure.take()), None);
            (Stage::Unparking, if goal == Goal::Paused { Goal::Running } else { Goal::Paused })
        }
        (Stage::Parking, Goal::Paused) if is_reached => (Stage::Parking, Goal::Saved),
        (Stage::Parking, Goal::Saved) if is_reached => (Stage::Parking, Goal::Parked),
        // All nodes are saved, so a host may be off already.
        (Stage::Parking, Goal::Parked) if has_freed_room => (Stage::Parked, Goal::Parked),
        (Stage::Unparking, Goal::Paused) if intent.park.is_some() => (Stage::Parking, Goal::Saved),
        (Stage::Unparking, Goal::Paused) if is_reached => (Stage::Unparking, Goal::Running),
        (Stage::Unparking, Goal::Running) if is_reached => {
            record.end_parking(now_s);
            (Stage::Ready, Goal::Running)
        }
        // Nothing to turn back to: the hosts keep trying.
        unchanged => {
            record.failure = record.failure.take().or(problem);
            unchanged
        }
    };
    record.enter(stage);
    intent.goal = goal;
}

/// The first node whose host has no room for it, and a host that has. `None` if all fit where they are.
fn relocation(record: &Record, rooms: Vec<Room>) -> Result<Option<(String, String)>> {
    // A node that is down has no memory to take elsewhere.
    let saved = record.nodes.iter().filter(|node| node.state != NodeState::Down);
    Ok(relocations(saved, record.shape, rooms)?.into_iter().next())
}

/// Those of the nodes whose hosts have no room for them, each with the host that has most.
pub(super) fn relocations<'a>(
    nodes: impl Iterator<Item = &'a NodeRecord>,
    shape: Shape,
    rooms: Vec<Room>,
) -> Result<Vec<(String, String)>> {
    // The nodes have their addresses.
    let mut free: BTreeMap<String, Capacity> =
        rooms.into_iter().map(|room| (room.host, Capacity { addresses: u32::MAX, ..room.free })).collect();
    let mut take = |host: Option<&String>| {
        let fits = |(name, free): &(&String, &mut Capacity)| {
            host.is_none_or(|it| it == *name) && free.fits(shape) > 0
        };
        let (name, free) = free.iter_mut().filter(fits).min_by_key(|(_, free)| Reverse(free.fits(shape)))?;
        *free = free.minus(shape);
        Some(name.clone())
    };
    let homeless: Vec<&NodeRecord> = nodes.filter(|node| take(Some(&node.host)).is_none()).collect();
    let targets = homeless.iter().map(|NodeRecord { name, host, .. }| {
        let details = format!("there is no room for {name} on {host} or elsewhere");
        take(None).map(|target| (name.clone(), target)).ok_or(Error::NoRoom { details, is_final: false })
    });
    targets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::tests::{cluster, record, reports, room};
    use crate::order::{Directive, Status};

    /// A cluster that has just begun parking at the time 100, with its lifetime ending at 500.
    fn parking() -> (Record, Intent) {
        let parked = Some(Parked { since: 100, until: 9000, why: String::new(), returns: false });
        let record = Record { parked, until: Some(500), ..record(Stage::Parking) };
        (record, Intent { park: Some(Reason::by_user()), goal: Goal::Paused, ..Intent::default() })
    }

    /// One round in which both hosts know the goal and report these states; host b also this error.
    fn round(
        (record, intent): &mut (Record, Intent),
        states: [NodeState; 2],
        error: Option<&str>,
    ) -> (Stage, Goal) {
        record.nodes.iter_mut().zip(states).for_each(|(node, state)| node.state = state);
        let directive = Directive { goal: intent.goal, ..Directive::default() };
        let a = Status { directive, ..Status::default() };
        let b = Status { error: error.map(str::to_owned), ..a.clone() };
        step(record, intent, &reports([Some(a), Some(b)]), 1100);
        (record.stage, intent.goal)
    }

    #[test]
    fn no_node_is_saved_or_runs_before_all_are_paused_and_the_lifetime_stands_still() {
        use NodeState::{Paused, Saved, Up};
        let mut it = parking();
        assert_eq!(round(&mut it, [Paused, Up], None), (Stage::Parking, Goal::Paused));
        assert_eq!(round(&mut it, [Paused, Paused], None), (Stage::Parking, Goal::Saved));
        assert_eq!(round(&mut it, [Saved, Paused], None), (Stage::Parking, Goal::Saved));
        assert_eq!(round(&mut it, [Saved, Saved], None), (Stage::Parking, Goal::Parked));
        assert_eq!(round(&mut it, [Saved, Saved], None), (Stage::Parked, Goal::Parked));
        assert_eq!(it.0.deadline(), Some(9000));
        (it.0.stage, it.1) = (Stage::Unparking, Intent { goal: Goal::Paused, ..Intent::default() });
        assert_eq!(round(&mut it, [Paused, Saved], Some("busy")), (Stage::Unparking, Goal::Paused));
        assert_eq!(round(&mut it, [Paused, Paused], None), (Stage::Unparking, Goal::Running));
        assert_eq!(round(&mut it, [Up, Up], None), (Stage::Ready, Goal::Running));
        assert_eq!(it.0.deadline(), Some(1500));
    }

    #[test]
    fn all_go_on_if_one_cannot_be_saved() {
        use NodeState::{Paused, Saved, Up};
        let mut it = parking();
        round(&mut it, [Paused, Paused], None);
        assert_eq!(round(&mut it, [Saved, Paused], Some("disk full")), (Stage::Unparking, Goal::Paused));
        assert_eq!(round(&mut it, [Saved, Paused], None), (Stage::Unparking, Goal::Paused));
        round(&mut it, [Paused, Paused], None);
        assert_eq!(round(&mut it, [Up, Up], None), (Stage::Ready, Goal::Running));
        assert_eq!((it.0.failure.as_deref(), it.1.park), (Some("b: disk full"), None));
    }

    #[test]
    fn nodes_stay_with_their_hosts_if_they_fit_and_move_only_if_all_do() {
        let relocate = |free: &[(&str, u32)]| {
            let found = relocation(&record(Stage::Parked), free.iter().copied().map(room).collect());
            found.map(|it| it.map(|(node, host)| format!("{node} {host}"))).map_err(|why| why.to_string())
        };
        assert_eq!(relocate(&[("a", 1), ("b", 1)]), Ok(None));
        assert_eq!(relocate(&[("a", 0), ("b", 1), ("c", 1)]), Ok(Some("x-1 c".to_owned())));
        assert_eq!(relocate(&[("b", 2)]), Ok(Some("x-1 b".to_owned())));
        assert_eq!(relocate(&[("c", 1)]), Err("there is no room for x-2 on b or elsewhere".to_owned()));
    }

    #[test]
    fn a_host_that_a_saved_node_has_left_must_stop_lending_before_it_runs() {
        let mut cluster = cluster();
        cluster.update(|record| (record.stage, record.nodes[1].host) = (Stage::Parked, "a".to_owned()));
        cluster.intent.lenders.insert("b".to_owned());
        let mut may_go_on = |b: Option<(Goal, bool)>| {
            let status = |(goal, is_lent)| Status {
                directive: Directive { goal, ..Directive::default() },
                is_lent,
                ..Status::default()
            };
            let reports = reports([Some((Goal::Parked, false)), b].map(|it| it.map(status)));
            Parking::default().advance(&mut cluster, &reports, HostState::Open, Now::default());
            check_present(&cluster, &reports).is_ok()
        };
        let b = [
            None,
            Some((Goal::Parked, true)),
            Some((Goal::Parked, false)),
            Some((Goal::Running, false)),
            None,
        ];
        assert_eq!(b.map(&mut may_go_on), [false, false, false, true, true]);
    }

    #[test]
    fn a_node_that_is_down_is_not_relocated() {
        let mut record = record(Stage::Parked);
        record.nodes[0].state = NodeState::Down;
        assert_eq!(relocation(&record, [("b", 1), ("c", 1)].map(room).into()).unwrap(), None);
    }
}
