//! Network matrix: throughput between ranks, each pair alone or all pairs of a round at the same time, as a heat map
//! (within a guest, between guests of a host, between hosts, several guests at once). `plan` chooses the pairs.

mod end;
mod plan;
mod wire;

use std::collections::BTreeMap;
use std::num::NonZero;

use trimtab_stats::chart::Chart;

use crate::error::{Error, Result};
use crate::heat_map;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Param, Reading, Spec, Variant, facts, param};
use crate::nodes::Nodes;
use crate::result::Row;
use crate::setup::{Setup, Size};
use crate::team::Team;
use crate::verdict::{FAULTS, Finding};
use end::{End, Link};
use plan::{Between, Schedule};
use wire::Wire;

const BYTES: u64 = 1 << 20;
const REPETITIONS: usize = 50;
const REPETITIONS_QUICK: usize = 10;
/// With more ranks taking part, one pair at a time would take minutes.
const MOST_ALONE: usize = 32;
/// The parameter that says when a path hangs.
pub(crate) const PATIENCE: Param =
    param("patience", "seconds without a message after which a path counts as dead (default 20)");
/// Its default.
pub(crate) const PATIENCE_S: NonZero<u32> = NonZero::new(20).expect("not 0");
/// A pair's numbers in a lap: its two ends, rate, latency and best rate.
const NUMBERS: usize = 5;

/// The network matrix kernel.
pub(super) struct NetMatrix {
    /// `None` on the ranks that do not take part.
    end: Option<End>,
    schedule: Schedule,
    /// The number of ranks that take part, unless every pair of all ranks is measured.
    sampled: Option<usize>,
    bytes: usize,
    repetitions: usize,
    /// All pairs of a round at once.
    together: bool,
    latency: bool,
    /// The share by which a pair must be slow to be tested again.
    retest: Option<f64>,
    /// On rank 0, the pairs whose figures did not reach it, and where messages were damaged.
    lost: usize,
    faults: Vec<Finding>,
}

impl NetMatrix {
    /// Runs all rounds. On the first end, returns the [`NUMBERS`] of every pair, in ascending order.
    fn measure(&mut self) -> Result<Lap> {
        let Some(end) = &mut self.end else { return Ok(Lap(Vec::new())) };
        let turns = if self.together { 1 } else { self.schedule.turns() };
        end.measure_rates(turns)?;
        if let Some(tolerance) = self.retest {
            end.retest(tolerance)?;
        }
        if self.latency {
            end.measure_latencies(turns)?;
        }
        let me = end.team.index();
        let pair = |(round, link): (usize, &Link)| {
            let partner = self.schedule.meeting(round, me)?.partner;
            (me < partner).then_some((me, partner, [link.rate, link.latency_s, link.best].map(f64::to_bits)))
        };
        let mut mine: Vec<_> = end.links.iter().enumerate().filter_map(pair).collect();
        mine.sort_unstable();
        let pairs = end.team.gather_on_root(&mine).concat();
        if end.team.is_root() {
            self.lost = pairs.len().abs_diff(self.schedule.rounds * (end.team.len() / 2));
        }
        let numbers = |(a, b, bits): (usize, usize, [u64; 3])| {
            [a as f64, b as f64].into_iter().chain(bits.map(f64::from_bits))
        };
        Ok(Lap(pairs.into_iter().flat_map(numbers).collect()))
    }
}

/// The hosts of each path on which this end has received damaged messages, and how many.
fn damaged_paths(end: &End) -> Vec<([String; 2], String)> {
    let counts = end.wire.received.iter().filter(|(_, count)| count.damaged > 0);
    let paths = counts.map(|(other, wire::Count { all, damaged })| {
        let [(from, on_from), (to, on_to)] = [*other, end.team.index()].map(|at| end.places[at].clone());
        let detail = format!("{damaged} of {all} from rank {from} on {on_from} to rank {to} on {on_to}");
        ([on_from, on_to], detail)
    });
    paths.collect()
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
            Metric::rate("pair_best", "GB/s"),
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
            param(
                "retest",
                "in mode together: test pairs that are slow by this share (0.08) again with less load, for pair_best",
            ),
            PATIENCE,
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
        let retest = setup.get::<f64>("retest")?;
        if let Some(share) = retest.filter(|share| !(0.0..=1.0).contains(share)) {
            return Err(setup.invalid("retest", share, "must be 0 to 1"));
        }
        let patience_s = setup.get(PATIENCE.name)?.unwrap_or(PATIENCE_S).get().into();
        setup.require_memory("bytes", bytes, 2 * bytes as u64)?;
        let (between, rounds) = (between(setup)?, rounds(setup)?);
        let (team, nodes) = (setup.team, Nodes::of(setup.team));
        let is_end = between.includes((nodes.mine.index(), nodes.mine.len()), team.len(), nodes.count);
        let count = team.sum_u64(is_end.into()) as usize;
        if count < 2 {
            return Err(setup.unsupported("all ranks are on one node, so there is no link between nodes"));
        }
        // Every rank takes part in the split.
        let part = team.split(i32::from(!is_end));
        let ends = is_end.then_some(part);
        let schedule = Schedule::new(count, rounds);
        let is_whole = count == team.len() && schedule.rounds == Schedule::new(count, usize::MAX).rounds;
        let end = ends.map(|ends| -> Result<End> {
            let ranks = ends.gather_on_root(&team.index());
            let places: Vec<_> =
                ranks.into_iter().map(|rank| (rank, nodes.name_of(rank).to_owned())).collect();
            let places = ends.first(ends.is_root().then_some(&places)).filter(|all| all.len() == count);
            let garbled = || Error::Environment("net-matrix: the list of hosts arrived damaged".to_owned());
            let places = places.ok_or_else(garbled)?;
            let wire = Wire::new(bytes, repetitions, setup.free_bytes_per_rank, patience_s)?;
            Ok(End { team: ends, places, schedule, wire, links: vec![Link::default(); schedule.rounds] })
        });
        let together = together.unwrap_or(count > MOST_ALONE);
        Ok(Self {
            end: end.transpose()?,
            schedule,
            sampled: (!is_whole).then_some(count),
            bytes,
            repetitions,
            together,
            latency: setup.flag("latency", false)?,
            retest: retest.filter(|_| together),
            lost: 0,
            faults: Vec::new(),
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
        let lap = self.measure();
        team.idle_barrier();
        team.agree(lap)
    }

    fn verify(&mut self, team: &Team) -> Result<Check> {
        let mine = self.end.as_ref().map(damaged_paths).unwrap_or_default();
        let mut check =
            Check::exact("paths, by every received byte", team.sum_u64((mine.len() + self.lost) as u64));
        if !check.passed {
            self.faults =
                Finding::of_paths("damaged messages", team.gather_on_root(&mine).into_iter().flatten());
            check.detail.extend(self.faults.iter().take(8).map(|fault| format!("; {}", fault.text)));
        }
        Ok(check)
    }

    fn facts(&self) -> Facts {
        [(FAULTS.to_owned(), serde_json::json!(self.faults))].into()
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let Some(End { places, .. }) = &self.end else { return Vec::new() };
        let reading = |pair: &[f64], metric: &str, value: f64| {
            let [(from, from_host), (to, to_host)] = [pair[0], pair[1]].map(|end| &places[end as usize]);
            let reading = Reading::new(metric, value).with("from", *from).with("to", *to);
            reading.with("from_host", from_host.as_str()).with("to_host", to_host.as_str())
        };
        let mut pairs: Vec<Reading> =
            lap.0.chunks(NUMBERS).map(|pair| reading(pair, "pair", 1e-9 * pair[2])).collect();
        let slowest = pairs.iter().map(|p| p.value).fold(f64::INFINITY, f64::min);
        pairs.insert(0, Reading::new("slowest_pair", slowest));
        if self.latency {
            pairs.extend(lap.0.chunks(NUMBERS).map(|pair| reading(pair, "pair_latency", 1e6 * pair[3])));
        }
        if self.retest.is_some() {
            pairs.extend(lap.0.chunks(NUMBERS).map(|pair| reading(pair, "pair_best", 1e-9 * pair[4])));
        }
        pairs
    }

    fn corrupt(&mut self, _team: &Team) {
        if let Some(end) = &mut self.end {
            end.wire.corrupt();
        }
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
