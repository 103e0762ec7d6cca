//! Finds hosts for a new cluster: what is tried, in which order, when its nodes do not fit.

use super::cluster::{Cluster, Placement};
use crate::error::Error;
use crate::record::{NodeRecord, NodeState, Request, Stage};
use std::net::Ipv4Addr;

/// How often placement is retried, since room may be about to be freed and peers' figures lag behind.
const RETRIES: u32 = 5;

/// What to do about a lack of room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// Have other clusters parked.
    Preempt,
    /// Try again in a moment.
    Wait,
    /// Have hosts woken.
    Wake,
    /// Have other guests moved aside.
    MakeRoom,
}

/// The search for hosts so far.
#[derive(Default)]
pub(crate) struct Placing {
    /// The hosts that have refused their share in this attempt, with the reason.
    refusals: Vec<(String, String)>,
    /// A host for each order that has got no answer.
    silences: Vec<String>,
    tries: u32,
    has_preempted: bool,
}

impl Placing {
    /// The hosts to leave out.
    pub(crate) fn full(&self) -> Vec<String> {
        self.refusals.iter().map(|(host, _)| host.clone()).collect()
    }

    /// Notes that a host has refused its share.
    pub(crate) fn refused(&mut self, host: String, why: &Error) {
        self.silences.extend(matches!(why, Error::HostLost(..)).then(|| host.clone()));
        self.refusals.push((host, why.to_string()));
    }

    /// Whether to wait for a late answer of this host. The first silent host is only passed over, since another may have room at once.
    pub(crate) fn waits_for(&self, host: &str) -> bool {
        (self.has_preempted || !self.silences.is_empty())
            && self.silences.iter().filter(|it| *it == host).count() < 2
    }

    /// What to try, until one can be done. `is_final`: the nodes would not fit on empty hosts either.
    pub(crate) fn remedies(&self, request: &Request, is_final: bool) -> &'static [Remedy] {
        match self.tries {
            // Nobody's guests are moved, and no host is woken, for what may lack a card or a disk rather than CPUs.
            tries if request.tie().is_some() && (is_final || tries >= RETRIES) => &[],
            _ if is_final => &[Remedy::Wake],
            1 if request.urgent && !self.has_preempted => &[Remedy::Preempt],
            ..RETRIES => &[Remedy::Wait],
            RETRIES => &[Remedy::Wake, Remedy::MakeRoom],
            _ => &[Remedy::Wake],
        }
    }

    /// Starts over after a remedy. Returns false, and changes nothing, if the next remedy is to be tried instead.
    pub(crate) fn retry(&mut self, remedy: Remedy, has_helped: bool) -> bool {
        self.tries = match (remedy, has_helped) {
            // Counting starts again if there is new room, which peers take a moment to report.
            (Remedy::Preempt | Remedy::Wake, true) => 0,
            (Remedy::Preempt | Remedy::Wait, _) | (Remedy::MakeRoom, true) => self.tries + 1,
            (Remedy::Wake | Remedy::MakeRoom, false) => return false,
        };
        self.has_preempted |= remedy == Remedy::Preempt && has_helped;
        self.refusals.clear();
        true
    }

    /// The error that ends the cluster when no remedy is left.
    pub(crate) fn give_up(&self, details: &str, is_final: bool) -> Error {
        let refusals: String = self.refusals.iter().map(|(host, why)| format!("{host}: {why}; ")).collect();
        Error::NoRoom { details: refusals + details, is_final }
    }
}

/// Gives each host of the plan its number of nodes, named NAME-1, NAME-2 and so on. A Slurm node is just NAME.
pub(crate) fn assign(cluster: &mut Cluster, plan: Vec<(String, u32)>) {
    let (name, slurm, mut numbers) = (cluster.record().name.clone(), cluster.request.slurm, 1..);
    let mut next = || match numbers.next() {
        Some(number) if !slurm => format!("{name}-{number}"),
        _ => name.clone(),
    };
    let place =
        |(host, count): (String, u32)| Placement { host, nodes: (0..count).map(|_| next()).collect() };
    cluster.places = plan.into_iter().map(place).collect();
    let node = |host: &str, name: &String| NodeRecord {
        name: name.clone(),
        host: host.to_owned(),
        address: None,
        state: NodeState::Pending,
        last_line: String::new(),
        moving_to: None,
    };
    let nodes =
        cluster.places.iter().flat_map(|place| place.nodes.iter().map(|name| node(&place.host, name)));
    let nodes = nodes.collect();
    cluster.update(|record| {
        record.enter(Stage::Image);
        record.nodes = nodes;
    });
}

/// Records the addresses that the hosts have assigned, in the order of the nodes.
pub(crate) fn set_addresses(cluster: &mut Cluster, addresses: &[Ipv4Addr]) {
    cluster.update(|record| {
        record.nodes.iter_mut().zip(addresses).for_each(|(node, address)| node.address = Some(*address));
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::tests::request;
    use Remedy::{MakeRoom, Preempt, Wait, Wake};

    /// The remedies for a cluster that never fits, if only `helpful` can be done.
    fn tried(urgent: bool, is_final: bool, helpful: Remedy) -> Vec<Remedy> {
        let (request, mut placing, mut tried) =
            (Request { urgent, ..request() }, Placing::default(), Vec::new());
        while placing.remedies(&request, is_final).iter().any(|&remedy| {
            tried.push(remedy);
            placing.retry(remedy, remedy == helpful)
        }) {}
        tried
    }

    #[test]
    fn the_gentlest_remedy_comes_first_and_the_search_ends() {
        assert_eq!(tried(true, true, Preempt), [Wake]);
        assert_eq!(tried(false, false, MakeRoom), [Wait, Wait, Wait, Wait, Wait, Wake, MakeRoom, Wake]);
        assert_eq!(tried(true, false, Wait), [Wait, Preempt, Wait, Wait, Wait, Wake, MakeRoom]);
        assert_eq!(
            tried(true, false, Preempt),
            [Wait, Preempt, Wait, Wait, Wait, Wait, Wait, Wake, MakeRoom]
        );
    }
}
