//! Runs one kernel in one variant: setup, warm-up, timed laps and verification. The ranks agree on the outcome after
//! each phase, so a failure on one stops all.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::tally::Tally;
use super::{Item, Options, Star, free_bytes_per_rank, rows, setup_for};
use crate::entry::Job;
use crate::error::Result;
use crate::kernel::{Check, Facts, Reading, Variant};
use crate::nodes::Nodes;
use crate::result::Outcome;
use crate::spread::Spread;
use crate::team::Team;
use crate::verdict::{FAULTS, Finding, KERNEL};
use crate::watchdog;

/// One kernel in one variant.
pub(super) struct Run<'a> {
    pub(super) world: &'a Team,
    pub(super) nodes: &'a Nodes,
    pub(super) item: &'a Item,
    pub(super) variant: Variant,
    /// The rank that runs [`Variant::Single`].
    pub(super) single_rank: i32,
    pub(super) options: &'a Options,
}

/// A rank's results of one lap.
#[derive(Debug, Serialize, Deserialize)]
struct RankLap {
    rank: usize,
    readings: Vec<Reading>,
    check: Check,
}

/// The team and kernel instance of a participating rank.
struct Active<'a> {
    team: &'a Team,
    job: Box<dyn Job>,
}

impl Run<'_> {
    /// Runs all phases. Only rank 0 gets the full outcome and the spreads, but `verified` is valid on every rank.
    /// Rank 0 calls `begun` after the set-up.
    pub(super) fn execute(&self, begun: impl FnOnce()) -> Result<(Outcome, Vec<Spread>)> {
        let solo = match self.variant {
            Variant::Star if self.options.star == Star::All => Team::star(self.world),
            Variant::Star => Team::star(&self.nodes.mine),
            Variant::Single | Variant::Mpi => Team::solo(),
        };
        // If only some ranks take part, they get their own communicator.
        let part =
            self.item.ranks.filter(|_| self.variant == Variant::Mpi && self.some_are_idle()).map(|ranks| {
                let takes_part = self.world.index() < ranks;
                (takes_part, self.world.split(i32::from(!takes_part)))
            });
        let team = match self.variant {
            Variant::Mpi => match &part {
                None => Some(self.world),
                Some((takes_part, team)) => takes_part.then_some(team),
            },
            Variant::Star => Some(&solo),
            Variant::Single => (self.world.rank() == self.single_rank).then_some(&solo),
        };
        let mut active = self.set_up(team)?;
        if self.world.is_root() {
            begun();
        }
        for _ in 0..self.options.warmup {
            self.phase("a warm-up lap");
            self.timed(&mut active, 0)?;
        }
        let mut laps: Vec<Vec<Reading>> = Vec::new();
        let mut checks: Vec<Check> = Vec::new();
        let (mut tally, mut faults) = (Tally::default(), BTreeMap::new());
        let begin = Instant::now();
        loop {
            self.phase("a lap");
            let readings = self.timed(&mut active, laps.len())?;
            self.phase("a verification");
            let check = self.verify(&mut active)?;
            let (lap, check) = self.collect(readings, check, &mut tally, &mut faults);
            laps.push(lap);
            checks.push(check);
            if self.enough(&laps, &checks, &tally, begin.elapsed()) {
                break;
            }
        }
        self.phase("a report");
        let (params, mut facts) = self.describe(active.as_ref());
        if !faults.is_empty() {
            facts.insert(FAULTS.to_owned(), serde_json::json!(faults.values().collect::<Vec<_>>()));
        }
        let mut outcome = rows::outcome(self.item.entry.spec, self.variant, &params, facts, &laps, &checks);
        if outcome.verified && self.world.is_root() {
            outcome.rendered = (self.item.entry.render)(&outcome.rows);
        }
        let spreads = tally.spreads(outcome.spec, &outcome.rows, self.nodes);
        Ok((outcome, spreads))
    }

    fn phase(&self, what: &str) {
        let name = format!("{what} of {} ({})", self.item.entry.spec.name, self.variant.name());
        watchdog::phase(&name, self.options.timeout);
    }

    fn set_up<'t>(&self, team: Option<&'t Team>) -> Result<Option<Active<'t>>>
    where
        Self: 't,
    {
        self.phase("the set-up");
        let free = free_bytes_per_rank(self.world)?;
        let job = team.map(|team| {
            let job = self.item.entry.setup(&setup_for(self, team, free))?;
            Ok(Active { team, job })
        });
        self.world.agree(job.transpose())
    }

    /// Whether ranks sleep while others run.
    fn some_are_idle(&self) -> bool {
        match self.variant {
            Variant::Single => true,
            Variant::Star => self.options.star != Star::All,
            Variant::Mpi => self.item.ranks.is_some_and(|ranks| ranks < self.world.len()),
        }
    }

    /// Runs one lap. Ranks that do not take part sleep meanwhile. Each lap starts its turns with another node, since the first
    /// ones run while a shared host still recovers from the verification.
    fn timed(&self, active: &mut Option<Active<'_>>, lap_number: usize) -> Result<Vec<Reading>> {
        self.world.idle_barrier();
        let in_turns = self.variant == Variant::Star && self.options.star == Star::InTurns;
        let mut lap = Ok(None);
        for turn in 0..if in_turns { self.nodes.count } else { 1 } {
            if !in_turns || (turn + lap_number) % self.nodes.count == self.nodes.index {
                lap = active.as_mut().map(|a| a.job.run(a.team)).transpose();
            }
            if self.some_are_idle() {
                self.world.idle_barrier();
            }
        }
        let lap = self.world.agree(lap)?;
        Ok(match (lap, active) {
            (Some(lap), Some(a)) if a.team.is_root() => a.job.report(&lap),
            _ => Vec::new(),
        })
    }

    fn verify(&self, active: &mut Option<Active<'_>>) -> Result<Option<Check>> {
        if let (true, Some(a)) = (corruption_wanted(), active.as_mut()) {
            a.job.corrupt(a.team);
        }
        let check = active.as_mut().map(|a| a.job.verify(a.team)).transpose();
        if self.some_are_idle() {
            self.world.idle_barrier();
        }
        self.world.agree(check)
    }

    /// Combines the readings and checks of all ranks. Only rank 0 gets them, but all know whether the check passed.
    /// `faults` gets the first wrong result of each node.
    fn collect(
        &self,
        readings: Vec<Reading>,
        check: Option<Check>,
        tally: &mut Tally,
        faults: &mut BTreeMap<String, Finding>,
    ) -> (Vec<Reading>, Check) {
        // A report that cannot be read is left out, and must not take a failure with it.
        let has_failed = check.as_ref().is_some_and(|check| !check.passed);
        let mine = check.map(|check| RankLap { rank: self.world.index(), readings, check });
        let mut ranks: Vec<RankLap> = self.world.gather_on_root(&mine).into_iter().flatten().collect();
        for RankLap { rank, readings, check } in &mut ranks {
            if self.variant == Variant::Star {
                tally.add(*rank, readings);
            }
            if self.variant != Variant::Mpi && !check.passed {
                let node = self.nodes.name_of(*rank);
                check.detail = format!("rank {rank} on {node}: {}", check.detail);
                faults.entry(node.to_owned()).or_insert_with(|| Finding {
                    nodes: vec![node.to_owned()],
                    what: KERNEL.to_owned(),
                    text: format!("{} did not verify: {}", self.item.entry.spec.name, check.detail),
                });
            }
        }
        let (readings, checks): (Vec<_>, Vec<_>) =
            ranks.into_iter().map(|rank| (rank.readings, rank.check)).unzip();
        let mut check = rows::join_checks(&checks);
        check.passed = !self.world.any(has_failed || (self.world.is_root() && !check.passed));
        (rows::join_ranks(self.item.entry.spec, readings), check)
    }

    /// Whether to stop, because a lap failed or the repeat rule is satisfied. Rank 0 decides.
    fn enough(&self, laps: &[Vec<Reading>], checks: &[Check], tally: &Tally, spent: Duration) -> bool {
        let failed = checks.iter().any(|c| !c.passed);
        let is_clear = self.options.until_clear.is_none_or(|rule| {
            let readings = laps.first().into_iter().flatten().enumerate();
            let mut deciding =
                readings.filter(|(_, reading)| rule.metrics.contains(&reading.metric.as_str()));
            let nodes_are_clear =
                deciding.all(|(at, _)| tally.is_clear(at, rule.tolerance, &self.nodes.of_rank));
            rule.gives_up(laps.len(), spent)
                || (nodes_are_clear && (rule.links_are_clear)(laps, rule.tolerance))
        });
        let enough = failed || (self.options.repeat.satisfied(laps) && is_clear);
        self.world.broadcast_bytes(vec![u8::from(enough)]) == [1]
    }

    /// Parameters and facts of the lowest rank that takes part.
    fn describe(&self, active: Option<&Active<'_>>) -> (Facts, Facts) {
        self.world.first(active.map(|a| (a.job.params(), a.job.facts())).as_ref()).unwrap_or_default()
    }
}

/// True in a binary built with `fault-injection` when `TRIMTAB_BENCH_CORRUPT` is set.
#[must_use]
pub fn corruption_wanted() -> bool {
    cfg!(feature = "fault-injection") && std::env::var_os("TRIMTAB_BENCH_CORRUPT").is_some()
}
