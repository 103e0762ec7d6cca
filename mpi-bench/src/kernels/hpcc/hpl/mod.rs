//! HPL: dense linear system by LU with partial pivoting on a P x Q grid, in Gflop/s.
//!
//! (N/1e9) (N/t) (2/3 N + 3/2); |Ax-b|inf / (eps (|A|inf |x|inf + |b|inf) N) < 16. Matrix and right-hand side from HPL's
//! generator. Right-looking, recursive panels, look-ahead of 0 or 1 panel, five panel broadcasts, row exchange by gathering
//! pivot rows in each process column.

mod bcast;
mod columns;
mod matrix;
mod panel;
mod solve;
mod swap;
pub mod text;
mod update;

use super::grid::{Cyclic, MAX_N, block_size, shape};
use super::{EPS, THRESHOLD};
use crate::crew::{Crew, THREADS};
use crate::error::Result;
use crate::io::head;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::setup::Setup;
use crate::team::Team;
use bcast::Topology;
use matrix::{Grid, Matrix, Norms};
use solve::{Algorithm, Buffers, back_substitute, buffer_words, factorise};

const DEFAULT_NB: usize = 192;

/// The HPL kernel.
pub(in crate::kernels) struct Hpl {
    n: usize,
    nb: usize,
    grid: Grid,
    column_major: bool,
    algorithm: Algorithm,
    matrix: Matrix,
    buffers: Buffers,
    crew: Crew,
    x: Vec<f64>,
    norms: Norms,
    seconds: f64,
    /// Start and end of the timed part, in `ctime` format.
    wall: [String; 2],
    threshold: f64,
}

impl Hpl {
    fn gflops(&self, seconds: f64) -> f64 {
        let n = self.n as f64;
        (n / 1e9) * (n / seconds) * (2.0 / 3.0 * n + 1.5)
    }
}

impl Kernel for Hpl {
    const SPEC: Spec = Spec {
        name: "hpl",
        family: Family::Hpcc,
        summary: "dense linear system, LU with partial pivoting",
        source: "HPCC 1.5.0 HPL 2.0",
        variants: &[Variant::Mpi],
        min_ranks: 1,
        metrics: &[Metric::rate("gflops", "GF/s"), Metric::cost("time", "s")],
        params: &[
            param("n", "order of the system (default: from --size, 8 n^2 bytes over all ranks)"),
            param("nb", "block size, 1 to n (default 192)"),
            param("p", "process rows (default: nearest to a square)"),
            param("q", "process columns"),
            param("pmap", "ranks on the grid: row (default) or column"),
            param("depth", "look-ahead, 0 or 1 (default 1)"),
            param("bcast", "panel broadcast: 1rg, 1rm (default), 2rg, 2rm or lng"),
            param("threshold", "the scaled residual must be below (default 16)"),
            THREADS,
        ],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let (p, q) = shape(setup)?;
        let words = setup.bytes_per_rank() as f64 / 8.0 * setup.team.len() as f64;
        let nb = setup.get::<usize>("nb")?.unwrap_or(DEFAULT_NB);
        let whole_blocks = (words.sqrt() as usize / nb.max(1) * nb).max(1);
        let n = setup.get::<usize>("n")?.unwrap_or(whole_blocks);
        if n == 0 || n > MAX_N {
            return Err(setup.invalid("n", n, "must be 1 to 2^30"));
        }
        let nb = block_size(setup, n, DEFAULT_NB)?;
        let column_major = match setup.get::<String>("pmap")?.as_deref() {
            None | Some("row") => false,
            Some("column") => true,
            Some(other) => return Err(setup.invalid("pmap", other, "must be row or column")),
        };
        let look_ahead = match setup.get::<u32>("depth")? {
            None | Some(1) => true,
            Some(0) => false,
            Some(other) => return Err(setup.invalid("depth", other, "must be 0 or 1")),
        };
        let threshold = setup.get::<f64>("threshold")?.unwrap_or(THRESHOLD);
        if threshold.is_nan() || threshold <= 0.0 {
            return Err(setup.invalid("threshold", threshold, "must be above 0"));
        }
        let topology = setup.get::<Topology>("bcast")?.unwrap_or(Topology::RingModified);
        let (rows, cols) = (Cyclic { n, nb, procs: p }, Cyclic { n: n + 1, nb, procs: q });
        let crew = setup.team.agree(setup.crew())?;
        let buffers = buffer_words(nb, (rows.local_len(0), cols.local_len(0)), p, crew.threads());
        let words = matrix::local_words(rows, cols) + buffers;
        setup.require_memory("n", n, (words as u64).saturating_mul(8))?;
        let grid = Grid::new(setup.team, p, q, column_major);
        let matrix = Matrix::new(n, nb, &grid)?;
        let buffers = Buffers::new(&matrix, &grid, crew.threads())?;
        Ok(Self {
            n,
            nb,
            grid,
            column_major,
            algorithm: Algorithm { topology, look_ahead },
            matrix,
            buffers,
            crew,
            x: Vec::new(),
            norms: Norms::default(),
            seconds: f64::NAN,
            wall: Default::default(),
            threshold,
        })
    }

    fn params(&self) -> Facts {
        self.crew.described(facts! {
            "n": self.n,
            "nb": self.nb,
            "p": self.grid.p,
            "q": self.grid.q,
            "pmap": if self.column_major { "column" } else { "row" },
            "depth": u32::from(self.algorithm.look_ahead),
            "bcast": self.algorithm.topology.name(),
        })
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        self.matrix.generate();
        team.barrier();
        self.wall[0] = head::time();
        let begin = mpi::time();
        factorise(team, &self.crew, &mut self.matrix, &self.grid, self.algorithm, &mut self.buffers)?;
        self.x = back_substitute(&self.matrix, &self.grid);
        self.seconds = team.max(mpi::time() - begin);
        self.wall[1] = head::time();
        Ok(Lap(vec![self.seconds]))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        self.matrix.generate();
        self.norms = self.matrix.norms(&self.grid, &self.x);
        let Norms { a_inf, x_inf, b_inf, residual_inf, .. } = self.norms;
        let residual = residual_inf / (EPS * (a_inf * x_inf + b_inf) * self.n as f64);
        Ok(Check::at_most("|Ax-b|/(eps(|A||x|+|b|)N)", residual, self.threshold))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        vec![Reading::new("gflops", self.gflops(lap.0[0])), Reading::new("time", lap.0[0])]
    }

    fn corrupt(&mut self, _team: &Team) {
        let middle = self.x.len() / 2;
        self.x[middle] += 1e-3;
    }

    fn facts(&self) -> Facts {
        let norms = self.norms;
        facts! {
            "time": self.seconds,
            "rnorm_inf": norms.residual_inf,
            "anorm_1": norms.a_one,
            "anorm_inf": norms.a_inf,
            "xnorm_1": norms.x_one,
            "xnorm_inf": norms.x_inf,
            "bnorm_inf": norms.b_inf,
            "began": self.wall[0].as_str(),
            "ended": self.wall[1].as_str(),
            // The recursion halves a panel down to `BASE` columns.
            "ndiv": 2,
            "nbmin": panel::BASE,
            "ctop": self.algorithm.topology as usize,
        }
    }
}
