//! Network matrix: throughput between ranks, each pair alone or all pairs of a round at the same time, as a heat map
//! (within a guest, between guests of a host, between hosts, several guests at once). `plan` chooses the pairs.

mod plan;

use std::collections::BTreeMap;

use trimtab_stats::chart::Chart;
use trimtab_stats::sample;

use crate::error::Result;
use crate::heat_map;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::mpi_raw::sendrecv;
use crate::nodes::Nodes;
use crate::result::Row;
use crate::setup::{Setup, Size};
use crate::team::Team;
use plan::{Between, Schedule};

const BYTES: u64 = 1 << 20;
const REPETITIONS: usize = 50;
const REPETITIONS_QUICK: usize = 10;
/// With more ranks taking part, one pair at a time would take minutes.
const MOST_ALONE: usize = 32;
/// Exchanges of which the median is a pair's latency.
const PINGS: usize = 101;
const TAG: i32 = 31;

/// The network matrix kernel.
pub(super) struct NetMatrix {
    /// The ranks that take part; `None` on the others.
    ends: Option<Team>,
    /// On rank 0, each end's rank and host.
    places: Vec<(usize, String)>,
    schedule: Schedule,
    /// The number of ranks that take part, unless every pair of all ranks is measured.
    sampled: Option<usize>,
    bytes: usize,
    repetitions: usize,
    /// All pairs of a round at once.
    together: bool,
    latency: bool,
    out: Vec<u8>,
    into: Vec<u8>,
    /// The fill byte of the last message received.
    expected: u8,
    wrong: u64,
}

/// The fill byte of messages from rank `from` to rank `to`.
fn pattern(from: usize, to: usize) -> u8 {
    (from.wrapping_mul(31).wrapping_add(to).wrapping_mul(7).wrapping_add(1) & 0xff) as u8
}

impl NetMatrix {
    fn wrong_now(&self) -> u64 {
        self.into.iter().filter(|&&b| b != self.expected).count() as u64
    }

    /// Exchanges messages with `other` and returns bytes per second in each direction.
    fn exchange(&mut self, team: &Team, other: usize) -> f64 {
        let (comm, peer) = (team.comm(), other as i32);
        self.out.fill(pattern(team.index(), other));
        self.into.fill(0);
        sendrecv(comm, (&self.out, peer), (&mut self.into, peer), TAG);
        let begin = mpi::time();
        for _ in 0..self.repetitions {
            sendrecv(comm, (&self.out, peer), (&mut self.into, peer), TAG);
        }
        let took = mpi::time() - begin;
        self.expected = pattern(other, team.index());
        self.wrong += self.wrong_now();
        self.bytes as f64 * self.repetitions as f64 / took
    }

    /// The median seconds of an exchange of 8 bytes with `other`.
    fn ping(&mut self, team: &Team, other: usize) -> f64 {
        let (peer, mut seconds) = (other as i32, [0.0; PINGS]);
        for (number, seconds) in (1u64..).zip(&mut seconds) {
            let (mut answer, begin) = ([0], mpi::time());
            // Two at a time: the ranks take turns in being ahead, so single ones are alternately short and long.
            for _ in 0..2 {
                sendrecv(team.comm(), (&[number], peer), (&mut answer, peer), TAG);
            }
            *seconds = (mpi::time() - begin) / 2.0;
            self.wrong += u64::from(answer != [number]);
        }
        sample::median(&seconds).unwrap_or(f64::NAN)
    }

    /// The rate and, if wanted, the latency to `other`.
    fn pair(&mut self, team: &Team, other: usize) -> [f64; 2] {
        let mine = [self.exchange(team, other), if self.latency { self.ping(team, other) } else { f64::NAN }];
        let (mut theirs, peer) = ([0.0; 2], other as i32);
        sendrecv(team.comm(), (&mine, peer), (&mut theirs, peer), TAG);
        // Both ranks timed the exchange; the slower one saw all of it.
        [mine[0].min(theirs[0]), mine[1].max(theirs[1])]
    }

    /// Runs all rounds. On the first end, returns the two ends, the rate and the latency of every pair, in ascending order.
    fn measure(&mut self, ends: &Team) -> Result<Lap> {
        let (me, mut mine) = (ends.index(), Vec::new());
        let turns = if self.together { 1 } else { self.schedule.turns() };
        for round in 0..self.schedule.rounds {
            ends.agree(Ok(()))?;
            let meeting = self.schedule.meeting(round, me);
            for turn in 0..turns {
                if let Some(meeting) = meeting.filter(|meeting| self.together || meeting.turn == turn) {
                    mine.push((me, meeting.partner, self.pair(ends, meeting.partner).map(f64::to_bits)));
                }
                if !self.together {
                    // Waiting ranks sleep, since they may share a host with the pair.
                    ends.idle_barrier();
                }
            }
        }
        mine.retain(|(me, partner, _)| me < partner);
        mine.sort_unstable();
        let pairs = ends.gather_on_root(&mine).into_iter().flatten();
        let numbers =
            |(a, b, bits): (usize, usize, [u64; 2])| [[a as f64, b as f64], bits.map(f64::from_bits)];
        Ok(Lap(pairs.flat_map(numbers).flatten().collect()))
    }
}

fn between(setup: &Setup<'_>) -> Result<Between> {
    match setup.get::<String>("between")?.as_deref() {
        None => Ok(Between::Sample),
        Some("nodes") => Ok(Between::Nodes),
        Some("ranks") => Ok(Between::Ranks),
        Some(other) => Err(setup.invalid("between", other, "must be ranks or nodes")),
    }
}

fn rounds(setup: &Setup<'_>) -> Result<usize> {
    match setup.get::<String>("rounds")?.as_deref() {
        None => Ok(plan::ROUNDS),
        Some("all") => Ok(usize::MAX),
        Some(text) => {
            let rounds = text.parse().ok().filter(|rounds| *rounds > 0);
            rounds.ok_or_else(|| setup.invalid("rounds", text, "must be at least 1, or all"))
        }
    }
}

impl Kernel for NetMatrix {
    const SPEC: Spec = Spec {
        name: "net-matrix",
        family: Family::Micro,
        summary: "throughput between pairs of ranks, both directions at once",
        source: "rank-pair matrix of inter-VM studies",
        variants: &[Variant::Mpi],
        min_ranks: 2,
        metrics: &[
            Metric::rate("slowest_pair", "GB/s"),
            Metric::rate("pair", "GB/s"),
            Metric::cost("pair_latency", "us"),
        ],
        params: &[
            param("bytes", "message length (default 1MiB)"),
            param("repetitions", "messages each way per pair (default 50, quick 10)"),
            param(
                "mode",
                "alone: one pair at a time (default if up to 32 ranks take part); together: a whole round",
            ),
            param(
                "between",
                "ranks: all; nodes: one rank of each; default: 8 ranks, or one of each node if that is more",
            ),
            param("rounds", "partners of each rank, or all (default 7)"),
            param("latency", "yes: also time exchanges of 8 bytes (default no)"),
        ],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let default = if setup.size() == Size::Quick { REPETITIONS_QUICK } else { REPETITIONS };
        let bytes = setup.get_bytes("bytes")?.unwrap_or(BYTES) as usize;
        let repetitions = setup.get::<usize>("repetitions")?.unwrap_or(default);
        if repetitions == 0 {
            return Err(setup.invalid("repetitions", repetitions, "must be at least 1"));
        }
        if bytes > 1 << 30 {
            return Err(setup.invalid("bytes", bytes, "must be at most 1 GiB"));
        }
        let together = match setup.get::<String>("mode")?.as_deref() {
            None => None,
            Some("alone") => Some(false),
            Some("together") => Some(true),
            Some(other) => return Err(setup.invalid("mode", other, "must be alone or together")),
        };
        setup.require_memory("bytes", bytes, 2 * bytes as u64)?;
        let (between, rounds) = (between(setup)?, rounds(setup)?);
        let (team, nodes) = (setup.team, Nodes::of(setup.team));
        let is_end = between.includes((nodes.mine.index(), nodes.mine.len()), team.len(), nodes.count);
        let count = team.sum_u64(is_end.into()) as usize;
        if count < 2 {
            return Err(setup.unsupported("are all on one node, so there is no link between nodes"));
        }
        let ends = Some(team.split(i32::from(!is_end))).filter(|_| is_end);
        let ranks = ends.as_ref().map(|ends| ends.gather_on_root(&team.index())).unwrap_or_default();
        let schedule = Schedule::new(count, rounds);
        let is_whole = count == team.len() && schedule.rounds == Schedule::new(count, usize::MAX).rounds;
        Ok(Self {
            ends,
            places: ranks.into_iter().map(|rank| (rank, nodes.name_of(rank).to_owned())).collect(),
            schedule,
            sampled: (!is_whole).then_some(count),
            bytes,
            repetitions,
            together: together.unwrap_or(count > MOST_ALONE),
            latency: setup.flag("latency", false)?,
            out: vec![0; bytes],
            into: vec![0; bytes],
            expected: 0,
            wrong: 0,
        })
    }

    fn params(&self) -> Facts {
        let mut params = facts! {
            "bytes": self.bytes,
            "repetitions": self.repetitions,
            "mode": if self.together { "together" } else { "alone" },
        };
        // So that `compare` does not take a sample for the whole matrix.
        if let Some(ends) = self.sampled {
            params.extend(facts! { "ends": ends, "rounds": self.schedule.rounds });
        }
        params
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        self.wrong = 0;
        let ends = self.ends.take();
        let lap = ends.as_ref().map_or(Ok(Lap(Vec::new())), |ends| self.measure(ends));
        self.ends = ends;
        team.idle_barrier();
        team.agree(lap)
    }

    fn verify(&mut self, team: &Team) -> Result<Check> {
        Ok(Check::exact("received bytes", team.sum_u64(self.wrong + self.wrong_now())))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let reading = |pair: &[f64], metric: &str, value: f64| {
            let [(from, from_host), (to, to_host)] = [pair[0], pair[1]].map(|end| &self.places[end as usize]);
            let reading = Reading::new(metric, value).with("from", *from).with("to", *to);
            reading.with("from_host", from_host.as_str()).with("to_host", to_host.as_str())
        };
        let mut pairs: Vec<Reading> =
            lap.0.chunks(4).map(|pair| reading(pair, "pair", 1e-9 * pair[2])).collect();
        let slowest = pairs.iter().map(|p| p.value).fold(f64::INFINITY, f64::min);
        pairs.insert(0, Reading::new("slowest_pair", slowest));
        if self.latency {
            pairs.extend(lap.0.chunks(4).map(|pair| reading(pair, "pair_latency", 1e6 * pair[3])));
        }
        pairs
    }

    fn corrupt(&mut self, _team: &Team) {
        self.into[0] ^= 1;
    }

    fn charts(rows: &[Row]) -> Vec<Chart> {
        let mut pairs = Vec::new();
        let mut hosts: BTreeMap<u64, &str> = BTreeMap::new();
        for row in rows.iter().filter(|r| r.metric == "pair") {
            let number = |key: &str| row.params.get(key).and_then(serde_json::Value::as_u64);
            let host = |key: &str| row.params.get(key).and_then(|v| v.as_str()).unwrap_or("");
            let (Some(from), Some(to), Some(value)) = (number("from"), number("to"), row.value) else {
                continue;
            };
            pairs.push((from, to, value));
            hosts.extend([(from, host("from_host")), (to, host("to_host"))]);
        }
        let several = hosts.values().any(|host| Some(host) != hosts.values().next());
        let row =
            |(rank, host): (&u64, &&str)| if several { format!("{host} {rank}") } else { rank.to_string() };
        let ends: Vec<_> = hosts.iter().map(|end| (end.0.to_string(), row(end))).collect();
        let places: BTreeMap<u64, usize> = hosts.keys().copied().zip(0..).collect();
        let pairs = pairs.iter().map(|(from, to, value)| (places[from], places[to], *value));
        vec![Chart {
            name: "net-matrix".to_owned(),
            title: "Throughput between ranks, each direction".to_owned(),
            plot: heat_map::of_pairs(("rank", "GB/s"), &ends, pairs, f64::min),
        }]
    }
}
