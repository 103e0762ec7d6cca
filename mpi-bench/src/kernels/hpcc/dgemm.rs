//! DGEMM: C <- beta C + alpha A B with n x n matrices, as HPCC's tstdgemm does it, by [`Product`] or, if that is faster, by
//! [`gemm_unpacked`].
//!
//! n = floor(sqrt(M/24 + 1/4) - 1/2) for M bytes; figure 2e-9 n^3 / t; residual |y|inf / (|C|inf |x|inf n eps) < 16 with
//! y = C x - (alpha A B x + beta C0 x). As in the original, A, B, C come from one seed and start equal.

use super::libc_rand::{LibcRand, RAND_MAX};
use super::{EPS, THRESHOLD};
use crate::crew::{Crew, THREADS};
use crate::error::Result;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::linalg::{Mat, MatMut, Product, gemm_unpacked, gemv, norm_inf};
use crate::memory::{Array, Pages};
use crate::setup::Setup;
use crate::team::Team;
use crate::trial;

/// Above this order, the product without packing is not tried: its matrices are in no L2 cache.
const MAX_UNPACKED_N: usize = 300;

/// The DGEMM kernel.
pub(super) struct Dgemm {
    n: usize,
    seed: u32,
    a: Array<f64>,
    b: Array<f64>,
    c: Array<f64>,
    crew: Crew,
    /// One for each thread, which computes its own columns of C.
    products: Vec<Product>,
    packs: bool,
}

impl Dgemm {
    fn scale(&self) -> (f64, f64) {
        (self.a[self.n / 2], self.b[self.n / 2])
    }

    /// Fills the matrices, calls `ready`, and multiplies them. Returns the seconds of the last.
    fn multiply(&mut self, ready: impl FnOnce()) -> f64 {
        for matrix in [&mut self.a, &mut self.b, &mut self.c] {
            fill(matrix, self.seed);
        }
        let (n, packs, (alpha, beta)) = (self.n, self.packs, self.scale());
        let (a, share) = (Mat { data: &self.a, ld: n }, n * n.div_ceil(self.crew.threads()));
        let mut parts: Vec<_> =
            self.b.chunks(share).zip(self.c.chunks_mut(share)).zip(&mut self.products).collect();
        ready();
        let begin = mpi::time();
        self.crew.each(&mut parts, |((b, c), product)| {
            let (shape, b) = ((n, c.len() / n, n), Mat { data: b, ld: n });
            let c = &mut MatMut { data: c, ld: n };
            match packs {
                true => product.gemm(shape, alpha, a, b, beta, c),
                false => gemm_unpacked(shape, alpha, a, b, beta, c),
            }
        });
        mpi::time() - begin
    }
}

fn fill(matrix: &mut [f64], seed: u32) {
    let mut rand = LibcRand::new(seed);
    for value in matrix {
        *value = f64::from(rand.next()) / RAND_MAX;
    }
}

impl Kernel for Dgemm {
    const SPEC: Spec = Spec {
        name: "dgemm",
        family: Family::Hpcc,
        summary: "dense matrix product, double precision",
        source: "HPCC 1.5.0 DGEMM",
        variants: &[Variant::Single, Variant::Star],
        min_ranks: 1,
        metrics: &[Metric::rate("gflops", "GF/s")],
        params: &[param("n", "order of the matrices (default: from --size, 24 n (n+1) bytes)"), THREADS],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let from_size = ((setup.bytes_per_rank() as f64 / 24.0 + 0.25).sqrt() - 0.5) as usize;
        let n = setup.get::<usize>("n")?.unwrap_or(from_size);
        if n == 0 {
            return Err(setup.invalid("n", n, "must be at least 1"));
        }
        let bytes = (n as u64).saturating_mul(n as u64).saturating_mul(24);
        setup.require_memory("n", n, bytes)?;
        let matrix = || Array::zeroed(n * n, Pages::Huge);
        let crew = setup.crew()?;
        let shape = (n, n.div_ceil(crew.threads()), n);
        setup.require_memory("n", n, bytes + 8 * (crew.threads() * Product::words(shape)) as u64)?;
        let products = (0..crew.threads()).map(|_| Product::new(shape)).collect::<Result<_>>()?;
        // The original seeds with time(), so any 32-bit value will do.
        let seed = setup.seed as u32;
        let mut dgemm =
            Self { n, seed, a: matrix()?, b: matrix()?, c: matrix()?, crew, products, packs: true };
        if n <= MAX_UNPACKED_N {
            [dgemm.packs] = trial::fastest(&[true, false], |packs| {
                dgemm.packs = packs;
                [dgemm.multiply(|| ())]
            });
        }
        Ok(dgemm)
    }

    fn params(&self) -> Facts {
        self.crew.described(facts! { "n": self.n })
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        Ok(Lap(vec![self.multiply(|| team.barrier_with_peers())]))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        let (n, (alpha, beta)) = (self.n, self.scale());
        let mut x = vec![0.0; n];
        fill(&mut x, self.seed);
        let norm_c = norm_inf((n, n), Mat { data: &self.c, ld: n });
        let norm_x = norm_inf((n, 1), Mat { data: &x, ld: n });
        let (mut y, mut z) = (vec![0.0; n], vec![0.0; n]);
        gemv((n, n), 1.0, Mat { data: &self.c, ld: n }, &x, 0.0, &mut y);
        gemv((n, n), 1.0, Mat { data: &self.b, ld: n }, &x, 0.0, &mut z);
        gemv((n, n), alpha, Mat { data: &self.a, ld: n }, &z, -1.0, &mut y);
        fill(&mut self.c, self.seed);
        gemv((n, n), beta, Mat { data: &self.c, ld: n }, &x, 1.0, &mut y);
        let norm_y = norm_inf((n, 1), Mat { data: &y, ld: n });
        Ok(Check::at_most("scaled residual", norm_y / norm_c / norm_x / n as f64 / EPS, THRESHOLD))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        vec![Reading::new("gflops", 2e-9 * (self.n as f64).powi(3) / lap.0[0])]
    }

    fn corrupt(&mut self, _team: &Team) {
        let at = self.c.len() / 3;
        self.c[at] += 1e-3;
    }
}
