//! Has clusters parked to make room for an urgent one.

use super::coordinator::Coordinator;
use crate::error::{Error, Result};
use crate::order::{Answer, Call, CoordinatorOrder};
use crate::place::{self, Capacity, Parkable, Room};
use crate::record::{Request, Stage};
use futures_util::future::{join_all, try_join_all};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// How long the room of a parked cluster is kept for the urgent one, should that never say that it has it.
const HOLD_S: u64 = 60;
/// How often a cluster that is being parked is asked how far it is.
const POLL: Duration = Duration::from_millis(200);

/// Has as few clusters parked as make room for the one called `name`, and returns them. `full` lists the hosts that have refused
/// their share.
pub(super) async fn preempt(
    own: &Coordinator,
    name: &str,
    request: &Request,
    full: &[String],
) -> Result<Vec<Parkable>> {
    let chosen = choose(own, request, full).await;
    let mut call = Call::Preempt(format!("for {name}"), HOLD_S);
    let mut holds = tokio::time::interval(Duration::from_secs(HOLD_S / 3));
    loop {
        match try_join_all(chosen.iter().map(|it| is_out_of_the_way(own, it, call.clone()))).await {
            Ok(done) if done.contains(&false) => {}
            Ok(_) => return Ok(chosen),
            Err(why) => {
                let_return(own, name, &chosen).await;
                return Err(Error::NoRoom {
                    details: format!("no room could be made: {why}"),
                    is_final: false,
                });
            }
        }
        call = tokio::select! {
            biased;
            _ = holds.tick() => Call::Preempt(format!("for {name}"), HOLD_S),
            () = sleep(POLL) => Call::Show,
        };
    }
}

async fn choose(own: &Coordinator, request: &Request, full: &[String]) -> Vec<Parkable> {
    let mut rooms = own.hosts.rooms(&own.config).await;
    for room in rooms.iter_mut().filter(|room| full.contains(&room.host)) {
        room.free = Capacity { vcpus: 0, memory_mib: 0, ..room.free };
    }
    let hosts: Vec<String> = own.hosts.peers.names().into_iter().chain([own.name().to_owned()]).collect();
    let answers = join_all(hosts.iter().map(|host| own.ask(host, CoordinatorOrder::ListParkable))).await;
    let silent = Vec::from_iter(hosts.iter().zip(&answers).filter(|it| it.1.is_err()).map(|it| it.0));
    let mut all = parkable(answers);
    let chosen = choose_among(own, &rooms, request, &all).await;
    if !chosen.is_empty() {
        return chosen;
    }
    // A host without room on offer is down, or takes no nodes.
    let slow = Vec::from_iter(silent.into_iter().filter(|host| rooms.iter().any(|it| it.host == **host)));
    all.extend(parkable(
        join_all(slow.iter().map(|host| own.insist(host, CoordinatorOrder::ListParkable))).await,
    ));
    // Busy nodes want more CPU than their share, so parking them frees more than that.
    own.hosts.use_allocated(&mut rooms, |host| all.iter().any(|it| it.nodes.contains_key(host))).await;
    choose_among(own, &rooms, request, &all).await
}

/// A [`Parkable`] does not say whether the cluster lends its addresses, so those chosen are asked if the choice depends on that.
async fn choose_among(
    own: &Coordinator,
    rooms: &[Room],
    request: &Request,
    all: &[Parkable],
) -> Vec<Parkable> {
    let (nodes, shape) = (request.nodes, request.shape);
    let without_loans = place::preempt_with(rooms, nodes, shape, all.to_vec(), |_| false);
    let mut keepers: BTreeSet<String> = BTreeSet::new();
    loop {
        let chosen = place::preempt_with(rooms, nodes, shape, all.to_vec(), |it| !keepers.contains(&it.id));
        if chosen == without_loans {
            return chosen;
        }
        let (known, answers) = (keepers.len(), join_all(chosen.iter().map(|it| lends(own, it))).await);
        keepers.extend(chosen.iter().zip(answers).filter(|it| !it.1).map(|it| it.0.id.clone()));
        if keepers.len() == known {
            return chosen;
        }
    }
}

/// Whether a cluster is known to lend its addresses. Its hosts keep them from the first attempt at a checkpoint, even if that fails.
async fn lends(own: &Coordinator, it: &Parkable) -> bool {
    match own.insist(&it.coordinator, CoordinatorOrder::Call(it.id.clone(), Call::Show)).await {
        Ok(Answer::Record(record, _)) => {
            let checkpoints = &record.checkpoints;
            checkpoints.whole.is_empty() && !checkpoints.is_wanted && checkpoints.failure.is_none()
        }
        Ok(Answer::Ended) => true,
        _ => false,
    }
}

fn parkable(answers: Vec<Result<Answer>>) -> Vec<Parkable> {
    answers
        .into_iter()
        .flat_map(|it| if let Ok(Answer::Parkable(listed)) = it { listed } else { Vec::new() })
        .collect()
}

async fn is_out_of_the_way(own: &Coordinator, it: &Parkable, call: Call) -> Result<bool> {
    match own.insist(&it.coordinator, CoordinatorOrder::Call(it.id.clone(), call)).await? {
        Answer::Ended => Ok(true),
        Answer::Record(record, _) => match record.failure {
            _ if matches!(record.stage, Stage::Parked | Stage::Gone) => Ok(true),
            Some(why) => Err(Error::Remote(format!("{} could not be parked: {why}", record.name))),
            None => Ok(false),
        },
        other => Err(other.into_error().on(&it.coordinator)),
    }
}

/// Lets preempted clusters come back as soon as there is room.
pub(super) async fn let_return(own: &Coordinator, name: &str, preempted: &[Parkable]) {
    let call = |it: &Parkable| CoordinatorOrder::Call(it.id.clone(), Call::Preempt(format!("for {name}"), 0));
    // If this is lost, the hold expires.
    join_all(preempted.iter().map(|it| own.ask(&it.coordinator, call(it)))).await;
}
