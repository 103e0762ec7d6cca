//! Keeps every node busy for a given time. A round writes a pattern into most of the memory, runs and verifies a kernel, and reads the
//! pattern back. Nodes do not wait for each other, so a fault ends only its own node's burn-in.

mod pattern;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{Item, Options, corruption_wanted, free_bytes_per_rank, laps, setup_for, threads};
use crate::burn_in::BurnIn;
use crate::error::{Error, Result};
use crate::host::health;
use crate::kernel::Variant;
use crate::nodes::Nodes;
use crate::setup::Setup;
use crate::team::Team;
use crate::{host, say, watchdog};
use pattern::Pattern;

/// In two rounds each bit has had both values.
const MIN_ROUNDS: u64 = 2;
const PROGRESS_EVERY_S: f64 = 300.0;

/// How long, and over which share of the memory that the kernel leaves free.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) duration: Duration,
    pub(crate) memory: f64,
}

/// The rates of rounds by equal slices of the time.
struct Slices {
    count: u32,
    end_s: f64,
    /// When the last round ended, the rounds, and the sum of their inverse rates: all rounds do the same work.
    sums: BTreeMap<u32, (f64, f64, f64)>,
}

impl Slices {
    fn new(count: u32, end_s: f64) -> Self {
        Self { count, end_s, sums: BTreeMap::new() }
    }

    fn add(&mut self, at_s: f64, rate: f64) {
        let slice = (f64::from(self.count) * at_s / self.end_s) as u32;
        let sums = self.sums.entry(slice.min(self.count - 1)).or_default();
        *sums = (at_s, sums.1 + 1.0, sums.2 + rate.recip());
    }

    fn rates(self) -> impl Iterator<Item = (f64, f64)> {
        self.sums.into_values().map(|(at_s, rounds, sum)| (at_s, rounds / sum))
    }
}

/// One rank's part.
struct Rounds<'a> {
    run: &'a laps::Run<'a>,
    setup: Setup<'a>,
    pattern: Pattern,
}

/// Returns each node's result on rank 0. The first metric of `item` is the rate. Collective.
///
/// # Errors
/// The burn-in cannot begin on some node.
pub(crate) fn run(world: &Team, item: &Item, options: &Options, plan: Plan) -> Result<Vec<BurnIn>> {
    watchdog::phase("the set-up of the burn-in", options.timeout);
    let (nodes, (items, _)) = (&Nodes::of(world), threads::assign(world, std::slice::from_ref(item)));
    let run = laps::Run { world, nodes, item: &items[0], variant: Variant::Star, single_rank: 0, options };
    let team = Team::star(&nodes.mine);
    let setup = setup_for(&run, &team, free_bytes_per_rank(world)?);
    let job = world.agree(item.entry.setup(&setup))?;
    let bytes = (plan.memory * world.agree(free_bytes_per_rank(&world.node()))? as f64) as u64;
    let empty = BurnIn { params: job.params(), bytes: nodes.mine.sum_u64(bytes), ..BurnIn::default() };
    drop(job);
    let pattern = world.agree(Pattern::new(bytes, options.seed ^ ((world.index() as u64) << 32)))?;
    let burn = || Rounds { run: &run, setup, pattern }.until(plan.duration.as_secs_f64(), empty);
    let mine = if nodes.mine.is_root() {
        let (result, health) = health::during(Path::new("/sys"), burn);
        Some(BurnIn { health, ..result })
    } else {
        burn();
        None
    };
    // A round may begin just before the time is over.
    watchdog::phase("the other nodes' burn-in", options.timeout.map(|limit| plan.duration + 2 * limit));
    world.idle_barrier();
    let all = world.gather_on_root(&mine.map(|result| (world.index(), result))).into_iter().flatten();
    Ok(all.map(|(rank, result)| BurnIn { node: nodes.name_of(rank).to_owned(), ..result }).collect())
}

impl Rounds<'_> {
    fn until(mut self, end_s: f64, mut result: BurnIn) -> BurnIn {
        let laps::Run { world, nodes, options, .. } = self.run;
        let (begin, name, mut told_s) = (Instant::now(), host::hostname().unwrap_or_default(), f64::MIN);
        let (mut course, mut quarters) = (Slices::new(60, end_s), Slices::new(4, end_s));
        while result.fault.is_none() && (result.rounds < MIN_ROUNDS || result.seconds < end_s) {
            if world.is_root() && result.seconds >= told_s + PROGRESS_EVERY_S {
                told_s = result.seconds;
                say::warn(&format!("burn-in: {told_s:.0} of {end_s:.0} s"));
            }
            watchdog::phase("a round of the burn-in", options.timeout);
            if nodes.mine.is_root() {
                watchdog::speak_for(&name);
            }
            let rate = self.round(result.rounds);
            result.seconds = nodes.mine.max(begin.elapsed().as_secs_f64());
            match rate {
                Ok(rate) => {
                    course.add(result.seconds, rate);
                    quarters.add(result.seconds, rate);
                    result.rounds += 1;
                }
                Err(Error::Remote { text, .. }) => result.fault = Some(text),
                Err(error) => result.fault = Some(error.to_string()),
            }
        }
        // The node may crash, or the job be killed, before there is a verdict.
        if let Some(fault) = result.fault.as_ref().filter(|_| nodes.mine.is_root()) {
            say::warn(&format!("burn-in: {name} stops after {:.0} s: {fault}", result.seconds));
        }
        BurnIn {
            gflops: quarters
                .rates()
                .map(|(_, rate)| rate)
                .reduce(f64::min)
                .filter(|_| result.fault.is_none()),
            course: course.rates().collect(),
            ..result
        }
    }

    /// Returns the kernel's rate. The kernel is set up anew, because only one crew of threads can be bound at a time.
    fn round(&mut self, round: u64) -> Result<f64> {
        let (node, team, entry) = (&self.run.nodes.mine, self.setup.team, self.run.item.entry);
        self.pattern.write(&node.agree(self.setup.crew())?, round);
        let mut job = node.agree(entry.setup(&self.setup))?;
        let lap = node.agree(job.run(team))?;
        if corruption_wanted() {
            job.corrupt(team);
        }
        let (check, rate) = (node.agree(job.verify(team))?, job.report(&lap)[0].value);
        drop(job);
        let wrong = (!check.passed).then(|| format!("{} did not verify: {}", entry.spec.name, check.detail));
        let fault = self.pattern.fault(&node.agree(self.setup.crew())?, round).or(wrong);
        let rank = self.run.world.rank();
        node.agree(fault.map_or(Ok(rate), |fault| Err(Error::Environment(format!("rank {rank}: {fault}")))))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_slice_has_its_work_over_its_time_and_the_last_takes_what_ends_late() {
        let mut slices = super::Slices::new(4, 100.0);
        [(10.0, 8.0), (80.0, 8.0), (130.0, 2.0)].into_iter().for_each(|(at, rate)| slices.add(at, rate));
        assert_eq!(slices.rates().collect::<Vec<_>>(), [(10.0, 8.0), (130.0, 3.2)]);
    }
}
