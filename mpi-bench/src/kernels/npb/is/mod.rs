//! IS: ranks integer keys by value, in ten iterations that each change two keys first.
//!
//! Keys start evenly distributed and are sent, bucket by bucket, to the process that owns their value range. One
//! iteration is untimed. Each iteration checks the ranks of five test keys (partial verification); at the end, the keys
//! are sorted by rank and checked within and across processes (full verification).

mod ranking;

use super::class::{ByClass, Class};
use super::randlc::{Randlc, SEED};
use super::shares::{require_countable, share};
use crate::error::Result;
use crate::kernel::{Check, Facts, Kernel, Lap, Reading, Spec};
use crate::memory::{Array, Pages};
use crate::setup::Setup;
use crate::team::Team;
use ranking::{Fullest, Ranking, Sizes, TESTS};

/// Timed iterations.
const ITERATIONS: u32 = 10;

/// Indices of the test keys, by class.
const PLACES: ByClass<[usize; TESTS]> = [
    [48_427, 17_148, 23_627, 62_548, 4431],
    [357_773, 934_767, 875_723, 898_999, 404_505],
    [2_112_377, 662_041, 5_336_171, 3_642_833, 4_250_760],
    [41_869, 812_306, 5_102_857, 18_232_239, 26_860_214],
    [44_172_927, 72_999_161, 74_326_391, 129_606_274, 21_736_814],
    [1_317_351_170, 995_930_646, 1_157_283_250, 1_503_301_535, 1_453_734_525],
    [21_492_309_536, 24_606_226_181, 12_608_530_949, 4_065_943_607, 3_324_513_396],
];

/// Initial ranks of the test keys, by class.
const RANKS: ByClass<[i64; TESTS]> = [
    [0, 18, 346, 64_917, 65_463],
    [1249, 11_698, 1_039_987, 1_043_896, 1_048_018],
    [104, 17_523, 123_928, 8_288_932, 8_388_264],
    [33_422_937, 10_244, 59_149, 33_135_281, 99],
    [61_147, 882_988, 266_290, 133_997_595, 133_525_895],
    [1, 36_538_729, 1_978_098_519, 2_145_192_618, 2_147_425_337],
    [3, 27_580_354, 3_248_475_153, 30_048_754_302, 31_485_259_697],
];

/// (sign, offset) by class: iteration i shifts a test key's rank by sign * (i + offset).
const DRIFTS: ByClass<[(i64, i64); TESTS]> = [
    [(1, 0), (1, 0), (1, 0), (-1, 0), (-1, 0)],
    [(1, -2), (1, -2), (-1, 0), (-1, 0), (-1, 0)],
    [(1, -1), (1, -1), (1, -1), (-1, -1), (-1, -1)],
    [(-1, 0), (1, 0), (1, 0), (-1, 0), (1, 0)],
    [(1, 0), (1, 0), (1, 0), (-1, 0), (-1, 0)],
    [(1, 0), (1, 0), (-1, 0), (-1, 0), (-1, 0)],
    [(1, -2), (1, -2), (1, -2), (-1, -2), (-1, -2)],
];

/// The ranks of the test keys after an iteration.
fn official_ranks(class: Class, iteration: u32) -> [i64; TESTS] {
    let mut ranks = class.pick(RANKS);
    for (rank, (sign, offset)) in ranks.iter_mut().zip(class.pick(DRIFTS)) {
        *rank += sign * (i64::from(iteration) + offset);
    }
    if class == Class::E {
        // NPB's only exception to a steady drift.
        ranks[2] -= i64::from(iteration >= 3) + i64::from(iteration >= 5);
    }
    ranks
}

/// The IS kernel.
pub(super) struct Is {
    class: Class,
    sizes: Sizes,
    ranking: Ranking,
    /// The first keys as generated: the iterations overwrite them.
    pristine: Vec<u32>,
    /// Partial verifications that passed on this process, over all iterations.
    passed_tests: u64,
    has_run: bool,
}

/// Generates the keys from index `first` on. Each is a scaled sum of four uniform numbers, so roughly Gaussian.
fn generate(keys: &mut [u32], first: usize, log_max_key: u32) {
    let mut random = Randlc::new(SEED).skipping(4 * first as u64);
    let scale = f64::from(1u32 << (log_max_key - 2));
    for key in keys {
        let sum = random.next() + random.next() + random.next() + random.next();
        *key = (scale * sum) as u32;
    }
}

impl Is {
    /// Keys that iterations write: `iteration` and `iteration` + ITERATIONS.
    const CHANGED: usize = 2 * ITERATIONS as usize + 1;

    /// Changes two keys, ranks all, and looks up the tests.
    fn iterate(&mut self, team: &Team, iteration: u32) {
        if team.is_root() {
            self.ranking.keys[iteration as usize] = iteration;
            self.ranking.keys[(iteration + ITERATIONS) as usize] = (1 << self.sizes.log_max_key) - iteration;
        }
        let found = self.ranking.rank(team);
        for (found, expected) in found.into_iter().zip(official_ranks(self.class, iteration)) {
            self.passed_tests += u64::from(found == Some(expected));
        }
    }
}

impl Kernel for Is {
    const SPEC: Spec = super::spec("npb-is", "ranking of integer keys", "NPB 3.4 IS");

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let class = Class::of(setup)?;
        let sizes = Sizes {
            keys: 1 << class.pick([16, 20, 23, 25, 27, 31, 35]),
            log_max_key: class.pick([11, 16, 19, 21, 23, 27, 31]),
            log_buckets: class.pick([9, 10, 10, 10, 10, 10, 10]),
            places: class.pick(PLACES),
        };
        let own = share(sizes.keys, setup.team.index(), setup.team.len());
        require_countable(setup, class, |ranks| sizes.fullest(ranks).keys)?;
        // Four bytes a key: as generated, in buckets, received, in order. Four for the count of each value.
        let Fullest { keys, values } = sizes.fullest(setup.team.len());
        setup.require_memory("size", class, 4 * (2 * own.len() + 2 * keys + values) as u64)?;
        // The first rank must have the keys that the iterations change.
        let most = sizes.keys / Self::CHANGED;
        if setup.team.len() > most {
            let why = format!("class {class} runs on at most {most} ranks; these are {}", setup.team.len());
            return Err(setup.unsupported(why));
        }
        let mut keys = Array::zeroed(own.len(), Pages::Huge)?;
        generate(&mut keys, own.start, sizes.log_max_key);
        let pristine = keys[..Self::CHANGED.min(keys.len())].to_vec();
        let ranking = Ranking::new(sizes, keys, setup.team)?;
        Ok(Self { class, sizes, ranking, pristine, passed_tests: 0, has_run: false })
    }

    fn params(&self) -> Facts {
        super::params(self.class)
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        self.ranking.keys[..self.pristine.len()].copy_from_slice(&self.pristine);
        if !std::mem::replace(&mut self.has_run, true) {
            self.ranking.choose_scatter(team);
        }
        self.iterate(team, 1);
        self.passed_tests = 0;
        team.barrier();
        let begin = mpi::time();
        let mut steps = team.steps();
        for iteration in 1..=ITERATIONS {
            steps.next(team)?;
            self.iterate(team, iteration);
        }
        Ok(Lap(vec![team.max(mpi::time() - begin)]))
    }

    fn verify(&mut self, team: &Team) -> Result<Check> {
        let count_misplaced = team.sum_u64(self.ranking.count_misplaced(team));
        let tests = u64::from(ITERATIONS) * TESTS as u64;
        let wrong_tests = tests.abs_diff(team.sum_u64(self.passed_tests));
        Ok(Check::exact("ranks of test keys and places of all", wrong_tests + count_misplaced))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        super::readings(f64::from(ITERATIONS) * self.sizes.keys as f64 * 1e-6, lap)
    }

    fn corrupt(&mut self, _team: &Team) {
        self.ranking.corrupt();
    }
}
