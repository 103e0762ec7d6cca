//! The trait [`Kernel`]: what a benchmark is to the driver. A kernel computes and times; it must not print, read the
//! command line, split communicators for Single/Star variants, or repeat itself: all of that is the driver's.
//!
//! # Adding a kernel
//! 1. Write `kernels/<family>/<name>.rs` (file kernels: `io/`) with a type that implements [`Kernel`]:
//!    - [`Kernel::SPEC`]: name, family, source, variants, metrics, parameters. The name is what users type.
//!    - [`Kernel::setup`]: check parameters, size and allocate. Sizes come from [`Setup`]: `setup.get("n")?` for a
//!      parameter the user gave (`--param n=..`), `setup.bytes_per_rank()` or `setup.class()` for `--size`. Say with
//!      `setup.require_memory("n", n, bytes)?` how much memory this rank will touch *before* allocating it. A number of ranks that it
//!      cannot use is `setup.unsupported(why)`: a suite then goes on without the kernel.
//!    - [`Kernel::run`]: restore the input, synchronise, do the timed work, return the raw seconds as a [`Lap`]. On a team
//!      of several ranks, reduce the times as the original does: **rank 0 of the team must hold the final numbers**.
//!    - [`Kernel::verify`]: check the lap just run by the original's criterion. Every rank returns the same [`Check`] or
//!      its own part of it: the driver joins them (all must pass, the worst residual counts).
//!    - [`Kernel::report`]: pure formula from lap to figures; called on rank 0 of each team.
//!    - [`Kernel::corrupt`]: damage the result as a bit flip would (one element; more where the original's criterion forgives
//!      some), on a rank that is sure to hold a part of it. Tests call it
//!      between run and verify and expect `verify` to fail.
//! 2. Register it: one line `entry::<MyKernel>()` in the family's `mod.rs` (`pub fn entries()`), nothing else.
//! 3. `tests/mpi/corruption.rs` runs every registered kernel by itself; give it a case in the family's own test file for what is
//!    particular to it (official verification values, bad parameters).
//!
//! # Variants
//! The driver derives them: **Single** runs the kernel on one random rank with a team of one while the others sleep;
//! **Star** runs it on every rank at once, each with a team of one, and joins the figures by [`Metric::star`]; **Mpi** runs it
//! once over all ranks. The kernel only ever sees its [`Team`].
//!
//! # Errors
//! An `Err` may come from one rank alone only before the team communicates again. Inside a kernel, wrap local fallible work
//! with `team.agree(result)?`: it gives every rank the same outcome. The driver does that around each phase.
//!
//! # Time-outs
//! Loops must check for a timeout: `team.steps()` where ranks talk to each other, so that all stop at the same step;
//! `watchdog::timed_out()` where one computes alone, and may just stop.
//!
//! # Files
//! Files go under `setup.scratch_dir()`; name them through `janitor::TempPath`, which removes them on drop and
//! however else the rank ends.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use trimtab_stats::chart::Chart;

use crate::error::Result;
use crate::result::Row;
use crate::setup::Setup;
use crate::team::Team;

pub use crate::result::Facts;
pub use crate::spec::{Family, Join, Metric, Param, Spec, Variant, param};

/// Builds [`Facts`] from `"name": value` pairs.
macro_rules! facts {
    ($($name:literal: $value:expr),+ $(,)?) => {
        $crate::result::Facts::from([$(($name.to_owned(), serde_json::Value::from($value))),+])
    };
}
pub(crate) use facts;

/// Raw measurements of one timed run, mostly seconds, in a kernel-specific order. Only the team's rank 0 is reported.
#[derive(Debug, Clone, PartialEq)]
pub struct Lap(pub Vec<f64>);

/// One metric's value in one lap.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reading {
    /// Name of a [`Metric`] of the kernel's spec.
    pub metric: String,
    /// In the metric's unit.
    pub value: f64,
    /// Distinguishes rows of the same metric, such as `{"bytes": 8}`. Usually empty.
    pub params: BTreeMap<String, Value>,
}

impl Reading {
    /// A reading without parameters.
    #[must_use]
    pub fn new(metric: &str, value: f64) -> Self {
        Self { metric: metric.to_owned(), value, params: BTreeMap::new() }
    }

    /// Adds a parameter.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.params.insert(key.to_owned(), value.into());
        self
    }
}

/// The result of verifying a lap.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Check {
    /// Whether the result is correct and may be reported.
    pub passed: bool,
    /// The original's scaled residual, error fraction or deviation; `None` where the check is exact.
    pub residual: Option<f64>,
    /// The criterion in words, with the numbers: `residual 0.003 < 16`.
    pub detail: String,
}

impl Check {
    /// Passes when `residual <= limit` (a NaN fails).
    #[must_use]
    pub fn at_most(what: &str, residual: f64, limit: f64) -> Self {
        let passed = residual <= limit;
        let detail = format!("{what} {residual:.3e}, limit {limit:.3e}");
        Self { passed, residual: Some(residual), detail }
    }

    /// An exact comparison, which passes if no element is `wrong`.
    #[must_use]
    pub fn exact(what: &str, wrong: u64) -> Self {
        Self { passed: wrong == 0, residual: None, detail: format!("{what}: {wrong} wrong") }
    }
}

/// One benchmark. See the module's guide.
pub trait Kernel: Sized + 'static {
    /// The kernel's description.
    const SPEC: Spec;

    /// Checks parameters, chooses sizes, allocates. Collective over the team.
    ///
    /// # Errors
    /// A parameter out of range, not enough memory, a missing path.
    fn setup(setup: &Setup<'_>) -> Result<Self>;

    /// The effective parameters, enough to reproduce the run.
    fn params(&self) -> Facts;

    /// One timed run on fresh input. Collective over the team.
    ///
    /// # Errors
    /// An I/O or allocation failure.
    fn run(&mut self, team: &Team) -> Result<Lap>;

    /// Verifies the result of the last [`Kernel::run`]. Collective over the team.
    ///
    /// # Errors
    /// An I/O or allocation failure. A wrong result is a failed [`Check`], not an error.
    fn verify(&mut self, team: &Team) -> Result<Check>;

    /// Computes the metrics from a lap's raw measurements.
    fn report(&self, lap: &Lap) -> Vec<Reading>;

    /// Damages the result so that [`Kernel::verify`] must fail. Called between run and verify by tests only.
    fn corrupt(&mut self, team: &Team);

    /// Extra values for reports in the original's format, after a verified lap. Only rank 0's are used. After a failed
    /// lap only `faults` is kept: a list of findings that say where.
    fn facts(&self) -> Facts {
        Facts::new()
    }

    /// Output in the original's format, printed instead of the default table. Gets verified rows only.
    #[must_use]
    fn render(_rows: &[Row]) -> Option<String> {
        None
    }

    /// Kernel-specific charts, replacing the default bars or lines. Gets verified rows only.
    #[must_use]
    fn charts(_rows: &[Row]) -> Vec<Chart> {
        Vec::new()
    }
}
