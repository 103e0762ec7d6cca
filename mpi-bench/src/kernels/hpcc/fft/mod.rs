//! FFT: one complex double-precision transform, in Gflop/s.
//!
//! n = the power of two up to M/32 on one rank, P^2 times that up to M/(64 P) over MPI (on the largest power of two of ranks,
//! as in the original); 5e-9 n log2(n) / t; the inverse must give back x: max|x - x0| / ln(n) / eps < 16. Since an error in
//! the order of the result would cancel in the inverse, one coefficient is also summed by the definition.

mod bcnrand;
mod cached;
mod columns;
mod plan;
mod split;
mod tiles;

use mpi::collective::SystemOperation;
use rustfft::num_complex::Complex64;

use super::{EPS, THRESHOLD};
use crate::error::Result;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::linalg::max_or_nan;
use crate::memory::{Array, Pages, as_reals_mut};
use crate::mpi_raw::all_reduce_in_place;
use crate::rng::Rng;
use crate::setup::Setup;
use crate::team::Team;
use crate::trial;
use cached::Cached;
use plan::{Plan, Roots};

/// The largest log2(n) for which the generator is exact: 3^33 + 53 * 2 n stays below 3^34.
const MAX_LOG_N: u32 = 46;

/// The FFT kernel.
pub(super) struct Fft {
    log_n: u32,
    /// This rank's share of the work; `None` on ranks beyond the largest power of two.
    part: Option<Part>,
    ranks: usize,
    seed: u64,
    max_error: f64,
    /// [`Plan::steps`] of the last lap, on this rank.
    steps: [f64; 7],
}

struct Part {
    team: Team,
    plan: Plan,
    /// Takes the place of the plan where it is faster.
    cached: Option<Cached>,
    data: Array<Complex64>,
    work: Array<Complex64>,
}

impl Part {
    /// For 2^`log_n` points over `team`. A single rank tries both ways to transform them.
    fn new(log_n: u32, team: Team) -> Result<Self> {
        let plan = Plan::new(log_n, team.len(), team.index())?;
        let array = || Array::zeroed(plan.local_len(), Pages::Huge);
        let mut part = Self { data: array()?, work: array()?, plan, cached: None, team };
        if part.team.len() == 1 && cached::LOG_N.contains(&log_n) {
            let cached = Cached::new(log_n)?;
            let [is_faster] = trial::fastest(&[true, false], |is_cached| {
                part.generate();
                [trial::timed(|| match is_cached {
                    true => cached.forward(&mut part.data, &mut part.work),
                    false => part.forward(),
                })]
            });
            part.cached = is_faster.then_some(cached);
        }
        Ok(part)
    }

    fn forward(&mut self) {
        match &self.cached {
            Some(cached) => cached.forward(&mut self.data, &mut self.work),
            None => self.plan.forward(&self.team, &mut self.data, &mut self.work),
        }
    }

    /// [`Plan::steps`] of the last transform, which took `seconds`. All of one in the caches counts as the step for the columns.
    fn steps(&self, seconds: f64) -> [f64; 7] {
        if self.cached.is_some() { [0.0, 0.0, seconds, 0.0, 0.0, 0.0, 0.0] } else { self.plan.steps }
    }

    fn generate(&mut self) {
        let reals = as_reals_mut(&mut self.data);
        let first = 53 * (reals.len() * self.team.index()) as u64;
        bcnrand::fill(reals, first);
    }

    /// How far coefficient `k`, which is `found` on one rank and 0 on the others, is from the DFT's definition. Collective.
    fn distance(&self, log_n: u32, k: usize, found: Complex64) -> f64 {
        let roots = Roots::new(log_n);
        let first = self.data.len() * self.team.index();
        let terms = self.data.iter().enumerate().map(|(j, x)| x * roots.power((first + j).wrapping_mul(k)));
        let mut off = [terms.sum::<Complex64>() - found];
        all_reduce_in_place(self.team.comm(), as_reals_mut(&mut off), SystemOperation::sum());
        off[0].norm()
    }
}

impl Kernel for Fft {
    const SPEC: Spec = Spec {
        name: "fft",
        family: Family::Hpcc,
        summary: "one-dimensional complex FFT, double precision",
        source: "HPCC 1.5.0 FFT",
        variants: &[Variant::Single, Variant::Star, Variant::Mpi],
        min_ranks: 1,
        metrics: &[Metric::rate("gflops", "GF/s")],
        params: &[param("log_n", "log2 of the points of the (whole) vector (default: from --size)")],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let ranks = 1usize << setup.team.len().ilog2();
        let log_ranks = ranks.ilog2();
        let bytes = setup.bytes_per_rank();
        let from_size = match setup.variant {
            Variant::Mpi => (bytes / (64 * ranks as u64)).max(1).ilog2() + 2 * log_ranks,
            Variant::Single | Variant::Star => (bytes / 32).max(1).ilog2(),
        };
        let log_n = setup.get::<u32>("log_n")?.unwrap_or(from_size.min(MAX_LOG_N));
        let least = (2 * log_ranks).max(2);
        if !(least..=MAX_LOG_N).contains(&log_n) {
            return Err(setup.invalid(
                "log_n",
                log_n,
                format!("must be {least} to {MAX_LOG_N} on {ranks} ranks"),
            ));
        }
        let local = (1usize << log_n) / ranks;
        setup.require_memory("log_n", log_n, 32 * local as u64)?;
        let team = setup.team.split(i32::from(setup.team.len() > ranks && setup.team.index() >= ranks));
        let part = (setup.team.index() < ranks).then(|| Part::new(log_n, team)).transpose()?;
        Ok(Self { log_n, part, ranks, seed: setup.seed, max_error: f64::NAN, steps: [0.0; 7] })
    }

    fn params(&self) -> Facts {
        facts! { "n": 1u64 << self.log_n, "ranks": self.ranks }
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        if let Some(part) = &mut self.part {
            // The original plans just before it generates and transforms, so its tables are in the caches too.
            if part.cached.is_some() {
                part.forward();
            }
            part.generate();
        }
        team.barrier_with_peers();
        let begin = mpi::time();
        if let Some(part) = &mut self.part {
            part.forward();
        }
        let seconds = team.max(mpi::time() - begin);
        self.steps = self.part.as_ref().map_or([0.0; 7], |part| part.steps(seconds));
        Ok(Lap(vec![seconds]))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        let Some(part) = &mut self.part else { return Ok(Check::exact("idle rank", 0)) };
        let n = 1usize << self.log_n;
        let k = Rng::new(self.seed).below(n as u64) as usize;
        let local = part.plan.local_len();
        let mine = if k / local == part.team.index() { part.data[k % local] } else { Complex64::default() };
        // The inverse is the conjugate of the transform of the conjugate, over n.
        for value in &mut *part.data {
            *value = value.conj();
        }
        part.forward();
        part.work.copy_from_slice(&part.data);
        part.generate();
        let error = part.work.iter().zip(&*part.data).map(|(back, x)| (back.conj() / n as f64 - x).norm());
        let error = error.fold(0.0, max_or_nan);
        self.max_error = part.team.max(error);
        let ln_n = (n as f64).ln();
        let residual = self.max_error / ln_n / EPS;
        let off = part.distance(self.log_n, k, mine);
        // The sum of n terms below 1 in size carries a rounding error of about sqrt(n) eps; 1000 times that is still far
        // below any other coefficient's distance.
        if off > 1000.0 * (n as f64).sqrt() * EPS * ln_n {
            let detail = format!("coefficient {k} is off by {off:.3e}");
            return Ok(Check { passed: false, residual: Some(residual), detail });
        }
        Ok(Check::at_most("max|x-x0|/ln(n)/eps", residual, THRESHOLD))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let n = (1u64 << self.log_n) as f64;
        vec![Reading::new("gflops", 5e-9 * n * f64::from(self.log_n) / lap.0[0])]
    }

    fn corrupt(&mut self, _team: &Team) {
        if let Some(part) = &mut self.part {
            part.data[0].re += 1.0;
        }
    }

    fn facts(&self) -> Facts {
        let steps =
            self.steps.iter().enumerate().map(|(at, seconds)| (format!("time{at}"), (*seconds).into()));
        steps.chain([("max_error".to_owned(), self.max_error.into())]).collect()
    }
}
