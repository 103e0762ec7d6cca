//! Steps on a loaded network. As in GPCNeT, a random fifth of the nodes are the *canaries*, which are timed, and the others are the
//! *congestors*. No node has both, so that only the network is shared.

use trimtab_stats::sample::{mean, percentile};

use super::steps::{Groups, Stepper, sizes};
use crate::mpi_raw::{Immediate, Requests, all_to_all};
use crate::nodes::Nodes;
use crate::rng::Rng;
use crate::team::Team;

/// Two canaries and two congestors. With fewer nodes than this, ranks take their place.
pub(super) const FEWEST: usize = 4;

/// The words of a congestor's message: 4 KiB, as in GPCNeT.
const WORDS: usize = 512;

/// The messages that each congestor has under way to the one that they all flood.
const WINDOW: usize = 16;

const TAG: i32 = 0;

/// This rank's part in the steps on a loaded network.
pub(super) struct Congestion {
    /// The ranks of all canaries.
    canaries: usize,
    role: Role,
}

enum Role {
    Canary(Groups),
    Congestor(Congestor),
}

impl Congestion {
    /// Chooses the canaries. Collective.
    pub(super) fn new(team: &Team, nodes: &Nodes, seed: u64) -> Self {
        // A congestor talks to the ranks that have its place on the other nodes, so that all of its messages cross the network.
        let (count, mine, place) = match nodes.count >= FEWEST {
            true => (nodes.count, nodes.index, nodes.mine.rank()),
            false => (team.len(), team.index(), 0),
        };
        let mut order: Vec<usize> = (0..count).collect();
        Rng::new(seed).shuffle(&mut order);
        let is_canary = order[..(count / 5).max(2)].contains(&mine);
        let part = team.split(if is_canary { 0 } else { 1 + place });
        let role = match is_canary {
            true => Role::Canary(Groups::new(&part, 2)),
            false => Role::Congestor(Congestor::new(part)),
        };
        Self { canaries: team.sum_u64(is_canary.into()) as usize, role }
    }

    /// The sizes of the canaries' groups.
    pub(super) fn sizes(&self) -> impl Iterator<Item = usize> {
        sizes(2, self.canaries)
    }

    /// Words that have arrived damaged in the last lap.
    pub(super) fn wrong(&self) -> u64 {
        match &self.role {
            Role::Canary(_) => 0,
            Role::Congestor(congestor) => congestor.wrong,
        }
    }

    /// The slowdown under load for each size; by what factor the load lengthens an allreduce in the mean, and at the 99th percentile; and the
    /// congestors' GB/s. Collective.
    pub(super) fn measure(&mut self, team: &Team, stepper: &mut Stepper, seconds: f64) -> Vec<f64> {
        let sizes = self.sizes().count();
        let (figures, rate) = match &mut self.role {
            Role::Canary(groups) => {
                let quiet = groups.time(stepper, seconds).latencies;
                team.idle_barrier();
                team.barrier();
                let mut loaded = groups.time(stepper, seconds);
                team.idle_barrier();
                let factor = |of: fn(&[f64]) -> Option<f64>| {
                    of(&loaded.latencies).zip(of(&quiet)).map_or(1.0, |(loaded, quiet)| loaded / quiet)
                };
                let factors = [factor(mean), factor(|all| percentile(all, 0.99))];
                loaded.slowdowns.extend(factors);
                (loaded.slowdowns, 0.0)
            }
            Role::Congestor(congestor) => {
                team.idle_barrier();
                team.barrier();
                (vec![0.0; sizes + 2], congestor.run(team))
            }
        };
        let mut figures: Vec<f64> = figures.into_iter().map(|figure| team.max(figure)).collect();
        figures.push(team.sum(rate) * 1e-9);
        figures
    }
}

/// A rank that loads the network together with its peers.
struct Congestor {
    peers: Team,
    /// A message for each peer; every word is this rank's number.
    out: Vec<u64>,
    into: Vec<u64>,
    wrong: u64,
}

impl Congestor {
    fn new(peers: Team) -> Self {
        let out = vec![peers.index() as u64; WORDS * peers.len()];
        Self { into: out.clone(), out, peers, wrong: 0 }
    }

    /// Alternates all-to-alls, which load the switches, with an incast, which floods one card, until the canaries have reached an idle
    /// barrier of `team`. Returns the bytes per second that this rank has sent.
    fn run(&mut self, team: &Team) -> f64 {
        let (peers, mut requests) = (&self.peers, Requests::new(WINDOW));
        let mut barrier = Immediate::Barrier.prepare::<u8>(team.comm(), &[], &mut []);
        let mut end = barrier.start();
        let (begin, mut messages) = (mpi::time(), 0);
        loop {
            // As many as take the time of the incast.
            for _ in 0..WINDOW {
                all_to_all(peers.comm(), &self.out, &mut self.into);
            }
            messages += WINDOW * (peers.len() - 1);
            if peers.is_root() {
                for (message, from) in self.into.as_chunks_mut::<WORDS>().0.iter_mut().zip(0..).skip(1) {
                    requests.window(peers.comm(), Some((&mut message[..], from)), None, TAG, WINDOW);
                }
            } else {
                requests.window(peers.comm(), None, Some((&self.out[..WORDS], 0)), TAG, WINDOW);
                messages += WINDOW;
            }
            if peers.any(end.test()) {
                break;
            }
        }
        let rate = (messages * WORDS * size_of::<u64>()) as f64 / (mpi::time() - begin);
        let words = self.into.iter().enumerate();
        self.wrong = words.filter(|(at, word)| **word != (at / WORDS) as u64).count() as u64;
        rate
    }
}
