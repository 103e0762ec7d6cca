//! The generic OSU [`Kernel`]: for each message size, a timed loop followed by one untimed, verified exchange.

use std::marker::PhantomData;

use crate::error::Result;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Param, Reading, Spec, Variant};
use crate::result::Row;
use crate::setup::Setup;
use crate::team::Team;

use super::plan::{Counts, Plan, Requirements};
use super::text;

/// Tag of data messages.
pub(super) const DATA: i32 = 1;

/// The ranks that take part in a benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// Ranks 0 and 1.
    Pair,
    /// Every rank of the lower half with one of the upper half.
    Pairs,
    /// All ranks together.
    Collective,
}

/// The static description of an OSU benchmark.
pub(super) trait Benchmark: 'static {
    /// The kernel's description.
    const SPEC: Spec;
    /// First comment line of OSU's text.
    const TITLE: &'static str;
    /// Further comment lines.
    const NOTES: &'static [&'static str];
    /// Who takes part.
    const GROUP: Group;
    /// Sizes, counts, memory.
    const REQUIREMENTS: Requirements;
    /// A buffer holds a message for each rank.
    const PER_RANK: bool = false;

    /// Buffers for the sizes of the plan. Collective over the team.
    fn start(team: &Team, plan: &Plan) -> Result<Box<dyn Bench>>;
}

/// An OSU benchmark with its buffers allocated.
pub(super) trait Bench {
    /// Runs the timed loop for one size. Returns the seconds for [`Bench::figures`], valid on rank 0. Collective.
    fn time(&mut self, team: &Team, bytes: usize, counts: Counts) -> Vec<f64>;

    /// Communicates once with known data. Collective.
    fn exchange(&mut self, team: &Team, bytes: usize);

    /// Counts the wrong elements that this rank received in the last exchange.
    fn wrong(&self, team: &Team, bytes: usize) -> u64;

    /// Damages what the last exchange received.
    fn corrupt(&mut self);

    /// Figures of one size, one per metric of the spec: microseconds, unless the kernel says otherwise.
    fn figures(&self, _bytes: usize, _counts: Counts, seconds: &[f64]) -> Vec<f64> {
        seconds.iter().map(|s| 1e6 * s).collect()
    }

    /// Parameters beyond those of the plan.
    fn facts(&self) -> Facts {
        Facts::new()
    }
}

/// The spec of an OSU kernel. All have only the Mpi variant and need two ranks.
pub(super) const fn spec(
    name: &'static str,
    summary: &'static str,
    source: &'static str,
    metrics: &'static [Metric],
    params: &'static [Param],
) -> Spec {
    let (family, variants) = (Family::Osu, &[Variant::Mpi]);
    Spec { name, family, summary, source, variants, min_ranks: 2, metrics, params }
}

/// The metric of the latency tests.
pub(super) const LATENCY_METRIC: &[Metric] = &[Metric::cost("latency", "us")];
/// The metric of the bandwidth tests.
pub(super) const BANDWIDTH_METRIC: &[Metric] = &[Metric::rate("bandwidth", "MB/s")];

/// The kernel for benchmark `F`.
pub(super) struct Osu<F> {
    plan: Plan,
    bench: Box<dyn Bench>,
    wrong: u64,
    benchmark: PhantomData<F>,
}

impl<F: Benchmark> Kernel for Osu<F> {
    const SPEC: Spec = F::SPEC;

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let plan = setup.team.agree(Plan::new(setup, F::REQUIREMENTS))?;
        let bench = F::start(setup.team, &plan)?;
        Ok(Self { plan, bench, wrong: 0, benchmark: PhantomData })
    }

    fn params(&self) -> Facts {
        let mut facts = self.plan.facts();
        facts.extend(self.bench.facts());
        facts
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        self.wrong = 0;
        let mut lap = Vec::new();
        for &bytes in &self.plan.sizes {
            team.agree(Ok(()))?;
            team.barrier();
            lap.extend(self.bench.time(team, bytes, self.plan.counts(bytes)));
            // Idle ranks sleep, to leave their cores to the active ones.
            team.idle_barrier();
            self.bench.exchange(team, bytes);
            self.wrong += self.bench.wrong(team, bytes);
        }
        Ok(Lap(lap))
    }

    fn verify(&mut self, team: &Team) -> Result<Check> {
        // Check the last exchange again, since `corrupt` may have changed it.
        let wrong = self.wrong + self.bench.wrong(team, self.plan.largest());
        Ok(Check::exact("received elements", team.sum_u64(wrong)))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let times = lap.0.chunks(lap.0.len() / self.plan.sizes.len());
        let mut readings = Vec::new();
        for (&bytes, seconds) in self.plan.sizes.iter().zip(times) {
            let figures = self.bench.figures(bytes, self.plan.counts(bytes), seconds);
            readings.extend(F::SPEC.metrics.iter().zip(figures).map(|(metric, value)| {
                let reading = Reading::new(metric.name, value);
                let reading = reading.with("iterations", self.plan.counts(bytes).iterations);
                if bytes == 0 { reading } else { reading.with("bytes", bytes) }
            }));
        }
        readings
    }

    fn corrupt(&mut self, _team: &Team) {
        self.bench.corrupt();
    }

    fn render(rows: &[Row]) -> Option<String> {
        text::table(F::TITLE, F::NOTES, rows)
    }
}
