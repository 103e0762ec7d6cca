//! STREAM: copy, scale, add, triad over three vectors, as HPCC runs it. Two kernels from one type: `stream` with plain loops,
//! and `stream-tuned` on huge pages, which may also use non-temporal stores. Each operation takes the fastest of its loops.
//!
//! n = M/24 elements; 10 rounds, the first not counted, the best of the rest; 16/16/24/24 bytes per element; valid when the
//! average relative error of each vector is at most 1e-13.

mod loops;
pub mod program;

use crate::crew::{Crew, THREADS};
use crate::error::Result;
use crate::kernel::{Check, Facts, Family, Join, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::linalg::max_or_nan;
use crate::memory::{Array, Pages};
use crate::setup::Setup;
use crate::team::Team;
use crate::watchdog::timed_out;
use loops::Loops;

const ROUNDS: usize = 10;
/// The threads' parts of a vector are multiples of this many elements: 4 KiB, so that they share no page.
const PAGE: usize = 512;
const SCALAR: f64 = 0.42;
/// The original's limit on the average relative error.
const TOLERANCE: f64 = 1e-13;
const NAMES: [&str; 4] = ["copy", "scale", "add", "triad"];
const BYTES: [f64; 4] = [16.0, 16.0, 24.0, 24.0];
const METRICS: &[Metric] = &[
    Metric::rate("copy", "GB/s").star(Join::Min),
    Metric::rate("scale", "GB/s").star(Join::Min),
    Metric::rate("add", "GB/s").star(Join::Min),
    Metric::rate("triad", "GB/s").star(Join::Min).headline("triad"),
];
const SPEC: Spec = Spec {
    name: "stream",
    family: Family::Hpcc,
    summary: "memory bandwidth, plain loops",
    source: "HPCC 1.5.0 STREAM 5.10",
    variants: &[Variant::Single, Variant::Star],
    min_ranks: 1,
    metrics: METRICS,
    params: &[param("n", "elements of each vector (default: from --size, 24 n bytes)"), THREADS],
};

/// The original begins with 1, 2 and 0, and doubles `a` to estimate its clock.
fn initialise([a, b, c]: [&mut [f64]; 3]) {
    a.fill(2.0);
    b.fill(2.0);
    c.fill(0.0);
}

/// Copy, scale, add or triad on the vectors a, b and c.
fn operation(loops: &Loops, which: usize, [a, b, c]: [&mut [f64]; 3], scalar: f64) {
    match which {
        0 => (loops.copy)(c, a),
        1 => (loops.scale)(b, c, scalar),
        2 => (loops.add)(c, a, b),
        _ => (loops.triad)(a, b, c, scalar),
    }
}

/// The value of every element of a, b and c after `rounds` rounds, starting from 2, 2 and 0.
fn expected(rounds: usize, scalar: f64) -> [f64; 3] {
    (0..rounds).fold([2.0, 2.0, 0.0], |[a, _, _], _| {
        let b = scalar * a;
        let c = a + b;
        [b + scalar * c, b, c]
    })
}

/// Sum of the absolute errors.
fn error(vector: &[f64], expected: f64) -> f64 {
    vector.iter().map(|x| (x - expected).abs()).sum()
}

/// The `stream` kernel, or `stream-tuned` if `TUNED`.
pub(super) struct Stream<const TUNED: bool> {
    loops: Loops,
    crew: Crew,
    a: Array<f64>,
    b: Array<f64>,
    c: Array<f64>,
}

impl<const TUNED: bool> Stream<TUNED> {
    /// The threads, and each one's part of a, b and c, initialised. The first call also places each part on its thread's NUMA node.
    fn parts(&mut self) -> (&Crew, Vec<[&mut [f64]; 3]>) {
        let share = self.a.len().div_ceil(self.crew.threads()).next_multiple_of(PAGE);
        let parts = self.a.chunks_mut(share).zip(self.b.chunks_mut(share)).zip(self.c.chunks_mut(share));
        let mut parts: Vec<_> = parts.map(|((a, b), c)| [a, b, c]).collect();
        self.crew.each(&mut parts, |[a, b, c]| initialise([a, b, c]));
        (&self.crew, parts)
    }
}

/// Has each thread do an operation on its part.
fn operate(crew: &Crew, parts: &mut [[&mut [f64]; 3]], loops: &Loops, which: usize) {
    if !timed_out() {
        crew.each(parts, |[a, b, c]| operation(loops, which, [a, b, c], SCALAR));
    }
}

impl<const TUNED: bool> Kernel for Stream<TUNED> {
    const SPEC: Spec = if TUNED {
        Spec { name: "stream-tuned", summary: "memory bandwidth, non-temporal stores and huge pages", ..SPEC }
    } else {
        SPEC
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let n = setup.get::<usize>("n")?.unwrap_or((setup.bytes_per_rank() / 24) as usize);
        if n == 0 {
            return Err(setup.invalid("n", n, "must be at least 1"));
        }
        setup.require_memory("n", n, (n as u64).saturating_mul(24))?;
        let vector = || Array::untouched(n, if TUNED { Pages::Huge } else { Pages::Default });
        let mut stream =
            Self { loops: loops::PLAIN, crew: setup.crew()?, a: vector()?, b: vector()?, c: vector()? };
        let sets = if TUNED { loops::candidates() } else { loops::plain() };
        let (crew, mut parts) = stream.parts();
        stream.loops = Loops::fastest(&sets, |loops, which| operate(crew, &mut parts, loops, which));
        Ok(stream)
    }

    fn params(&self) -> Facts {
        self.crew.described(facts! { "n": self.a.len(), "loops": self.loops.names() })
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        let (loops, (crew, mut parts)) = (self.loops, self.parts());
        let mut best = vec![f64::INFINITY; 4];
        for round in 0..ROUNDS {
            for (which, best) in best.iter_mut().enumerate() {
                team.barrier_with_peers();
                let begin = mpi::time();
                operate(crew, &mut parts, &loops, which);
                team.barrier_with_peers();
                let took = mpi::time() - begin;
                if round > 0 {
                    *best = best.min(took);
                }
            }
        }
        Ok(Lap(best))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        let vectors = [&self.a, &self.b, &self.c];
        let errors = vectors
            .into_iter()
            .zip(expected(ROUNDS, SCALAR))
            .map(|(vector, expected)| error(vector, expected) / vector.len() as f64 / expected.abs());
        let worst = errors.fold(0.0, max_or_nan);
        Ok(Check::at_most("average relative error", worst, TOLERANCE))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let n = self.a.len() as f64;
        (0..4).map(|i| Reading::new(NAMES[i], 1e-9 * BYTES[i] * n / lap.0[i])).collect()
    }

    fn corrupt(&mut self, _team: &Team) {
        let at = self.b.len() / 2;
        self.b[at] *= 3.0;
    }
}
