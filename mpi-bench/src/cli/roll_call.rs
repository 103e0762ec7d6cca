//! Tries the paths between ranks before the first collective call, which would hang on a dead one without saying where.
//!
//! Partners send each other their host's name, a message of several packets, and a receipt. Nothing here waits for a single rank, so
//! a dead path holds up only its own ends. They complain to rank 0 in messages that fit one small packet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mpi::traits::{Communicator as _, CommunicatorCollectives as _, Source as _};
use serde::{Deserialize, Serialize};

use crate::mpi_raw::{Pending, irecv, isend};
use crate::team::Team;
use crate::verdict::{Finding, KERNEL};
use crate::{host, say, watchdog};

const SHORT_TAG: i32 = 32_002;
const LONG_TAG: i32 = 32_003;
/// Longer than a jumbo frame.
static LONG: [u8; 16 << 10] = [0; 16 << 10];
const POLL: Duration = Duration::from_millis(10);

#[derive(Serialize, Deserialize)]
enum Short {
    Name(String),
    Receipt,
    /// The ends of a dead path, each with its host if that is known.
    Complaint([(i32, Option<String>); 2]),
}

/// Both ways round a circle: the 16 nearest ranks and 16 at even distances, which reach other nodes however the ranks are dealt out,
/// and those at powers of two, which collectives use.
fn partners(rank: usize, ranks: usize) -> BTreeSet<usize> {
    let steps = (1..=16).flat_map(|n| [n, n * ranks / 32]).chain((0..=ranks.ilog2()).map(|bit| 1 << bit));
    let others = steps.map(|step| step % ranks).flat_map(|step| [rank + step, rank + ranks - step]);
    others.map(|other| other % ranks).filter(|other| *other != rank).collect()
}

struct Call<'a> {
    world: &'a Team,
    sent: Vec<Pending<'static>>,
    /// The partners whose receipt is missing.
    silent: BTreeSet<i32>,
    hosts: BTreeMap<i32, String>,
    /// Filled on rank 0.
    dead: BTreeSet<[i32; 2]>,
}

impl Call<'_> {
    /// Leaks the few bytes, since the send may never end.
    fn send(&mut self, to: i32, message: &Short) {
        let bytes: &[u8] = serde_json::to_vec(message).unwrap_or_default().leak();
        self.sent.push(isend(self.world.comm(), bytes, to, SHORT_TAG));
    }

    fn listen(&mut self) {
        let comm = self.world.comm();
        while let Some(status) = comm.any_process().immediate_probe_with_tag(SHORT_TAG) {
            let from = status.source_rank();
            let (bytes, _) = comm.process_at_rank(from).receive_vec_with_tag::<u8>(SHORT_TAG);
            match serde_json::from_slice(&bytes) {
                Ok(Short::Name(name)) => {
                    self.hosts.insert(from, name);
                    self.sent.push(isend(comm, &LONG, from, LONG_TAG));
                }
                Ok(Short::Receipt) => _ = self.silent.remove(&from),
                Ok(Short::Complaint(ends)) if self.world.is_root() => {
                    self.dead.insert([ends[0].0, ends[1].0]);
                    self.hosts.extend(ends.into_iter().filter_map(|(rank, host)| Some((rank, host?))));
                }
                Ok(complaint) => self.send(0, &complaint),
                // A garbled message counts as lost.
                Err(_) => {}
            }
        }
    }

    /// Also by way of two other ranks, since the path to rank 0 may be the dead one.
    fn complain(&mut self, others: BTreeSet<i32>) {
        let (me, ranks) = (self.world.rank(), self.world.size());
        // A node that is cut off altogether cannot tell anybody its name.
        if self.hosts.values().all(|host| *host == self.hosts[&me]) {
            say::warn(&format!("rank {me} on {} hears from no other node", self.hosts[&me]));
        }
        for other in others {
            let ends = [me.min(other), me.max(other)].map(|rank| (rank, self.hosts.get(&rank).cloned()));
            let complaint = Short::Complaint(ends);
            (0..3).for_each(|third| self.send(third * ranks / 3, &complaint));
        }
    }

    fn findings(&self, patience: Duration) -> Vec<Finding> {
        if self.dead.is_empty() {
            let text = "some ranks do not answer, and none has reported a dead path";
            return vec![Finding::general(KERNEL, text.to_owned())];
        }
        let host = |rank: i32| self.hosts.get(&rank).cloned().unwrap_or_else(|| format!("rank {rank}"));
        let seconds = patience.as_secs();
        let path = |&[a, b]: &[i32; 2]| {
            ([a, b].map(host), format!("no 16 KiB got through between ranks {a} and {b} in {seconds} s"))
        };
        Finding::of_paths("the path hangs", self.dead.iter().map(path))
    }
}

/// Returns if all paths work. Otherwise rank 0 calls `report`, and the job ends, for MPI cannot take a message back. Collective.
pub(super) fn hold(world: &Team, patience: Duration, report: impl FnOnce(Vec<Finding>)) {
    let name = host::hostname().unwrap_or_default();
    let silent: BTreeSet<i32> =
        partners(world.index(), world.len()).into_iter().map(|it| it as i32).collect();
    let mut room = vec![0u8; LONG.len() * silent.len()];
    let places = silent.iter().zip(room.chunks_mut(LONG.len()));
    let mut coming: BTreeMap<i32, Pending<'_>> =
        places.map(|(&from, into)| (from, irecv(world.comm(), into, from, LONG_TAG))).collect();
    let hosts = [(world.rank(), name.clone())].into();
    let mut call = Call { world, sent: Vec::new(), silent, hosts, dead: BTreeSet::new() };
    coming.keys().for_each(|to| call.send(*to, &Short::Name(name.clone())));
    // Sleeps are added up, so that a suspended job loses no time.
    let (mut waited, mut since_complaint) = (Duration::ZERO, Duration::ZERO);
    let (mut barrier, mut is_settled) = (None, false);
    // The others outlast rank 0, since launchers kill the job when the first rank exits.
    let longest = if world.is_root() { 2 * patience } else { 5 * patience / 2 };
    while waited < longest && since_complaint < patience / 4 {
        let open = coming.len() + call.silent.len();
        call.listen();
        coming.extract_if(.., |_, long| long.test()).for_each(|(from, _)| call.send(from, &Short::Receipt));
        waited = if coming.len() + call.silent.len() < open { Duration::ZERO } else { waited + POLL };
        if !is_settled && open == 0 {
            (barrier, is_settled) = (Some(world.comm().immediate_barrier()), true);
        } else if !is_settled && waited >= patience {
            call.complain(coming.keys().chain(&call.silent).copied().collect());
            is_settled = true;
        }
        if let Some(request) = barrier.take() {
            let Err(request) = request.test() else { return };
            barrier = Some(request);
        }
        if !call.dead.is_empty() {
            since_complaint += POLL;
        }
        std::thread::sleep(POLL);
    }
    if world.is_root() {
        report(call.findings(patience));
    }
    watchdog::leave();
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, partners};

    #[test]
    fn partners_are_mutual_and_few() {
        for ranks in (1..70).chain([513, 100_000]) {
            let mine = partners(ranks / 3, ranks);
            assert!(mine.iter().all(|other| partners(*other, ranks).contains(&(ranks / 3))), "{ranks}");
            assert!(mine.len() < 100 && (ranks > 33 || mine.len() == ranks - 1), "{ranks}");
        }
    }

    #[test]
    fn a_node_reaches_all_of_32_whether_ranks_are_dealt_in_blocks_or_in_turn() {
        for node_of in [|rank: usize| rank / 64, |rank: usize| rank % 32] {
            let own = (0..2048).filter(|rank| node_of(*rank) == 5);
            assert_eq!(
                own.flat_map(|rank| partners(rank, 2048)).map(node_of).collect::<BTreeSet<_>>().len(),
                32
            );
        }
    }
}
