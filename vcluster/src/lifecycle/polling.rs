//! Turns a round of the hosts' answers into the cluster's record, and notices what ends it: a lost host, a dead node, a late boot.

use super::cluster::{Cluster, Placement};
use super::time::{FIRST_PATIENCE, HOST_TIMEOUT, LEASE_S, Now, Timer};
use crate::error::{Error, Result};
use crate::order::{Answer, HostState, Status};
use crate::record::{NodeState, Record, Stage};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a start may go without another percent of its image, or another node that gets its turn.
const STALL_MINUTES: u64 = 10;
/// Why a node is down that its host no longer has.
const LOST: &str = "its host has lost it";

/// The reports of one round of polling, by host. Silent hosts are missing.
pub(crate) struct Reports {
    /// The places that were polled.
    pub places: Vec<Placement>,
    pub statuses: BTreeMap<String, Status>,
}

impl Reports {
    /// Those of the answers that are reports.
    pub(crate) fn of(places: Vec<Placement>, answers: Vec<Result<Answer>>) -> Self {
        let status = |(place, answer): (&Placement, _)| match answer {
            Ok(Answer::Status(status)) => Some((place.host.clone(), status)),
            _ => None,
        };
        Self { statuses: places.iter().zip(answers).filter_map(status).collect(), places }
    }

    /// Whether a host with nodes cannot read the data sets.
    pub(super) fn is_starved(&self, record: &Record) -> bool {
        record.nodes.iter().any(|node| self.statuses.get(&node.host).is_some_and(|it| it.is_starved))
    }

    /// A node's index on a host.
    pub(super) fn index(&self, host: &str, node: &str) -> Option<usize> {
        self.places.iter().find(|place| place.host == host)?.nodes.iter().position(|name| name == node)
    }

    /// What a host says about a node.
    pub(super) fn state(&self, host: &str, node: &str) -> Option<NodeState> {
        Some(self.statuses.get(host)?.nodes.get(self.index(host, node)?)?.0)
    }

    /// Whether a host says that it is in this state.
    pub(super) fn is(&self, host: &str, state: HostState) -> bool {
        self.statuses.get(host).is_some_and(|status| status.host == state)
    }
}

/// How long hosts have been silent, and nodes have been booting.
#[derive(Default)]
pub(crate) struct Polling {
    silent_since: BTreeMap<String, Duration>,
    /// No order leaves this host.
    cut_off: Timer,
    /// A host is silent during the first checkpoint.
    excused: Timer,
    /// How far the start has come: the image's percentage, and the nodes that still wait for their turn.
    progress: (u8, usize),
    /// It has not come any further.
    stalled: Timer,
}

impl Polling {
    /// Whether the hosts that have not answered are waited for, because the cluster is taking its first checkpoint.
    pub(crate) fn excuses(&mut self, cluster: &Cluster, answers: &[Result<Answer>], now: Now) -> bool {
        let is_waiting = cluster.awaits_first()
            && cluster.is(Stage::Checkpointing)
            && answers.iter().any(|it| matches!(it, Err(Error::HostLost(..) | Error::NoRelay(_))));
        !self.excused.has_lasted(now, is_waiting, FIRST_PATIENCE) && is_waiting
    }

    /// Takes in the answers to `Status`, in the order of [`Cluster::places_in_use`] when the round began.
    ///
    /// # Errors
    /// The cluster has to end.
    pub(crate) fn observe(
        &mut self,
        cluster: &mut Cluster,
        (places, answers): (Vec<Placement>, Vec<Result<Answer>>),
        boot_s: u64,
        now: Now,
    ) -> Result<Reports> {
        let reports = self.collect(cluster, places, answers, now)?;
        cluster.update(|record| apply_statuses(record, &reports));
        let is_job = cluster.request.lifetime_s.is_none() || cluster.intent.has_job;
        // A host ends the nodes of a cluster with checkpoints on the understanding that it is restarted.
        let record = cluster.record();
        let is_given_up =
            !record.checkpoints.whole.is_empty() && record.nodes.iter().any(|it| it.last_line == LOST);
        fatal_error(record, &reports, is_job || is_given_up).map_or(Ok(()), Err)?;
        let mut leaving = reports.statuses.iter().filter(|(_, it)| it.is_leaving && record.parked.is_none());
        if let Some((host, _)) = leaving.find(|(host, _)| cluster.is_on(host)) {
            return Err(Error::Remote(format!("{host} shuts down")));
        }
        self.check_start(cluster.record(), boot_s, now).map(|()| reports)
    }

    /// Checks that a start gets on. The time in which nodes wait for their turn is no part of `boot_s`.
    fn check_start(&mut self, record: &Record, boot_s: u64, now: Now) -> Result<()> {
        let count = |state| record.nodes.iter().filter(|node| node.state == state).count();
        let progress = (record.image_percent, count(NodeState::Pending));
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.stalled = Timer::default();
        }
        let is_booting = count(NodeState::Booting) > 0;
        let limit_s = if is_booting { boot_s } else { boot_s.max(60 * STALL_MINUTES) };
        match self.stalled.has_lasted(now, record.stage < Stage::Ready, Duration::from_secs(limit_s)) {
            true if is_booting => Err(boot_timeout(record, boot_s)),
            true => Err(Error::Stalled { stage: record.to_string(), minutes: limit_s / 60 }),
            false => Ok(()),
        }
    }

    fn collect(
        &mut self,
        cluster: &Cluster,
        places: Vec<Placement>,
        answers: Vec<Result<Answer>>,
        now: Now,
    ) -> Result<Reports> {
        let (mut statuses, mut own_fault) = (BTreeMap::new(), None);
        for (Placement { host, .. }, answer) in places.iter().zip(answers) {
            // A host that cannot tell may still have the nodes.
            let answer = answer
                .and_then(|it| if matches!(it, Answer::Refused(_)) { Err(it.into_error()) } else { Ok(it) });
            // Hosts without nodes, or with parked ones, may be rebooting.
            let may_be_silent = !cluster.is_on(host) || cluster.record().parked.is_some();
            if answer.is_ok() || may_be_silent || matches!(answer, Err(Error::NoRelay(_))) {
                self.silent_since.remove(host);
            }
            match answer {
                Ok(Answer::Status(status)) => drop(statuses.insert(host.clone(), status)),
                Ok(other) if cluster.is_on(host) => return Err(other.into_error().on(host)),
                Ok(_) => {}
                Err(why @ Error::NoRelay(_)) => own_fault = own_fault.or((!may_be_silent).then_some(why)),
                Err(why @ Error::HostLost(..)) if !may_be_silent => return Err(why),
                Err(why) => {
                    if now.since(*self.silent_since.entry(host.clone()).or_insert(now.uptime)) > HOST_TIMEOUT
                    {
                        return Err(Error::HostLost(host.clone(), why.into()));
                    }
                }
            }
        }
        // By then the other hosts have removed their nodes, unless they are lost themselves.
        let is_over =
            self.cut_off.has_lasted(now, own_fault.is_some(), Duration::from_secs(LEASE_S) + HOST_TIMEOUT);
        own_fault.filter(|_| is_over).map_or(Ok(Reports { places, statuses }), Err)
    }
}

/// Merges the hosts' status reports into the record and advances its stage.
fn apply_statuses(record: &mut Record, reports: &Reports) {
    let mut reported = BTreeMap::new();
    for Placement { host, nodes } in &reports.places {
        let states = reports.statuses.get(host).into_iter().flat_map(|status| &status.nodes);
        reported.extend(nodes.iter().map(|name| (host, name)).zip(states));
    }
    // A node that moves is gone from its host before it runs on the next.
    for node in record.nodes.iter_mut().filter(|node| node.moving_to.is_none()) {
        if let Some((state, last_line)) = reported.get(&(&node.host, &node.name)) {
            (node.state, node.last_line) = match (node.state, *state) {
                // Its host has ended it for want of a coordinator. Or it has rebooted, and knows the cluster again only from the next
                // node that was to move there.
                (NodeState::Up | NodeState::Down | NodeState::Paused | NodeState::Saved, NodeState::Away) => {
                    (NodeState::Down, LOST.to_owned())
                }
                // It has left its last host, and has not arrived.
                (NodeState::Up | NodeState::Down, NodeState::Expected) => (NodeState::Down, LOST.to_owned()),
                _ => (*state, last_line.clone()),
            };
        }
    }
    record.data.is_starved = reports.is_starved(record);
    let percent = reports.statuses.values().map(|status| status.image_percent).min();
    if let Some(percent) = percent.filter(|_| record.stage < Stage::Ready) {
        record.image_percent = percent;
    }
    let is_ready = record.up() == record.nodes.len();
    record.enter(match record.stage {
        Stage::Image if record.image_percent == 100 => Stage::Boot,
        Stage::Boot if is_ready => Stage::Ready,
        stage => stage,
    });
}

/// The failure that ends the cluster, if any. Once ready, a cluster survives losing a node unless it exists for a job.
fn fatal_error(record: &Record, reports: &Reports, is_job: bool) -> Option<Error> {
    let is_starting = record.stage < Stage::Ready;
    let fault = reports.statuses.iter().find_map(|(host, status)| Some((host, status.fault.clone()?)));
    if let Some((host, why)) = fault.filter(|_| is_starting) {
        return Some(Error::Remote(why).on(host));
    }
    let dead = record.nodes.iter().find(|node| node.state == NodeState::Down);
    let dead = dead.filter(|_| is_job || is_starting)?.clone();
    Some(Error::NodeDown { node: dead.name, host: dead.host, reason: dead.last_line })
}

fn boot_timeout(record: &Record, seconds: u64) -> Error {
    let silent = record.nodes.iter().filter(|node| node.state == NodeState::Booting);
    let said = |line: &str| if line.is_empty() { "its console is silent" } else { line }.to_owned();
    let nodes =
        silent.map(|node| format!("{} on {} ({})", node.name, node.host, said(&node.last_line))).collect();
    Error::BootTimeout { seconds, nodes }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::tests::{cluster, record, reports};

    /// The second at which a cluster ends, and why, if its hosts give these answers at each second.
    fn end(mut cluster: Cluster, answers: impl Fn(u64) -> [Result<Answer>; 2]) -> Option<(u64, String)> {
        let mut polling = Polling::default();
        (0..4000).find_map(|second| {
            let now = Now { uptime: Duration::from_secs(second), unix_s: second };
            let answers = (cluster.places_in_use(), answers(second).into());
            Some((second, polling.observe(&mut cluster, answers, 100, now).err()?.to_string()))
        })
    }

    fn says(image_percent: u8, state: NodeState) -> Result<Answer> {
        Ok(Answer::Status(Status { image_percent, nodes: vec![(state, "hi".into())], ..Status::default() }))
    }

    #[test]
    fn every_stage_of_a_start_has_its_time() {
        use NodeState::{Booting, Pending, Up};
        let second = |at: u64, turn: u64, up: u64| {
            [
                says(100, Up),
                says(
                    100,
                    if at < turn {
                        Pending
                    } else if at < up {
                        Booting
                    } else {
                        Up
                    },
                ),
            ]
        };
        let stalled = |stage| format!("its start has got no further than '{stage}' in 10 minutes");
        assert_eq!(end(cluster(), |at| second(at, 500, 590)), None, "the queue is no part of boot_s");
        let late = "no answer within 100 s from x-2 on b (hi)".to_owned();
        assert_eq!(end(cluster(), |at| second(at, 500, 700)), Some((600, late)));
        assert_eq!(end(cluster(), |at| second(at, 700, 700)), Some((600, stalled("boot 1/2"))));
        let download = |at: u64| [says(100, Up), says((at / 50).min(40) as u8, Pending)];
        assert_eq!(end(cluster(), download), Some((2600, stalled("image 40 %"))));
    }

    #[test]
    fn a_failure_of_this_host_is_not_the_loss_of_another() {
        let during = |seconds: u64, error: fn(String) -> Error| {
            let up = || says(100, NodeState::Up);
            end(cluster(), |at| {
                [up(), if (5..5 + seconds).contains(&at) { Err(error("x".into())) } else { up() }]
            })
        };
        assert_eq!(during(50, Error::Remote), Some((21, "b is lost: x".to_owned())));
        assert_eq!(during(50, Error::NoRelay), None);
        let why = "trimtabd on this host passes on no orders: x";
        assert_eq!(during(99, Error::NoRelay), Some((80, why.to_owned())));
    }

    #[test]
    fn a_cluster_is_ready_when_all_nodes_are_up() {
        let mut record = record(Stage::Image);
        let status = |image_percent, state| {
            Some(Status { image_percent, nodes: vec![(state, "hi".into())], ..Status::default() })
        };
        let mut poll = |all| {
            let reports = reports(all);
            apply_statuses(&mut record, &reports);
            (
                record.stage,
                record.to_string(),
                fatal_error(&record, &reports, true).map(|error| error.to_string()),
            )
        };
        let (boots, up, down) = (NodeState::Booting, NodeState::Up, NodeState::Down);
        assert_eq!(poll([status(100, boots), status(60, boots)]), (Stage::Image, "image 60 %".into(), None));
        assert_eq!(poll([status(100, boots), status(100, boots)]), (Stage::Boot, "boot 0/2".into(), None));
        assert_eq!(poll([None, status(100, up)]), (Stage::Boot, "boot 1/2".into(), None));
        assert_eq!(poll([status(100, up), status(100, up)]), (Stage::Ready, "ready".into(), None));
        assert_eq!(poll([status(100, up), status(100, down)]).2.as_deref(), Some("x-2 on b: hi"));
    }
}
