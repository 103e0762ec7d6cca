//! A transform on one rank that stays in the caches. The vector is a matrix of only eight columns, so [`Columns`] does all but the last
//! pass, which transforms the rows. Nothing is copied, and no store bypasses the caches.

use std::hint::black_box;
use std::ops::RangeInclusive;

use pulp::{Simd, WithSimd};
use rustfft::num_complex::Complex64;

use super::columns::{Columns, WIDTH};
use super::plan::Roots;
use super::split::{Pair, Split, cut, join8, number_in, pairs, pairs_mut, transpose, twiddled_dft4};
use crate::cpu;
use crate::error::Result;
use crate::memory::{Array, Pages};

/// The sizes that [`Cached`] is for: from one square of the widest vectors to 32 MiB of arrays. Its tables add half as much.
pub(super) const LOG_N: RangeInclusive<u32> = 6..=20;

/// The tables of a transform.
pub(super) struct Cached {
    /// The vectors that `factors` is laid out for.
    arch: pulp::Arch,
    columns: Columns,
    /// For as many rows k at a time as a vector has lanes: w^(j k) of all columns j but the first, as [`Split::parts`].
    factors: Array<Complex64>,
}

impl Cached {
    /// For 2^`log_n` points, within [`LOG_N`].
    pub(super) fn new(log_n: u32) -> Result<Self> {
        let (arch, rows) = (cpu::arch(), (1 << log_n) / WIDTH);
        let mut factors = Array::scratch(rows * (WIDTH - 1), Pages::Huge)?;
        arch.dispatch(Fill { roots: Roots::new(log_n), factors: &mut factors });
        Ok(Self { arch, columns: Columns::new(rows, |j| j * WIDTH), factors })
    }

    /// Transforms `data`, leaving the result there in natural order. `work` is scratch of the same length.
    pub(super) fn forward(&self, data: &mut [Complex64], work: &mut [Complex64]) {
        self.arch.dispatch(Forward { tables: self, data, work });
    }
}

struct Fill<'a> {
    roots: Roots,
    factors: &'a mut [Complex64],
}

impl WithSimd for Fill<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        for (at, numbers) in self.factors.chunks_exact_mut(S::F64_LANES).enumerate() {
            let (first, column) = (at / (WIDTH - 1) * S::F64_LANES, at % (WIDTH - 1) + 1);
            numbers
                .iter_mut()
                .zip(first..)
                .for_each(|(number, row)| *number = self.roots.power(column * row));
            let pair = &mut pairs_mut::<S>(numbers)[0];
            *pair = Split::load(simd, *pair).parts();
        }
    }
}

struct Forward<'a> {
    tables: &'a Cached,
    data: &'a mut [Complex64],
    work: &'a mut [Complex64],
}

impl WithSimd for Forward<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let rows = pairs_mut::<S>(self.work);
        self.tables.columns.split::<S, false>(simd, self.data, rows);
        let factors = pairs::<S>(&self.tables.factors).as_chunks::<{ WIDTH - 1 }>().0;
        let results = cut::<_, WIDTH>(pairs_mut::<S>(self.data), factors.len());
        for (at, rows) in (0..factors.len()).zip(rows.as_chunks::<WIDTH>().0) {
            let (w, x) = (split(simd, &factors[at]), transposed(simd, rows));
            let mut even = twiddled_dft4([w[1], w[3], w[5]], [x[0], x[2], x[4], x[6]]);
            if S::REGISTER_COUNT < 32 {
                // This half waits in memory. Left to itself, the compiler mixes both, and spills twice as much.
                black_box(&mut even);
            }
            let (w, x) = (split(simd, &factors[at]), transposed(simd, rows));
            let result = join8(even, twiddled_dft4([w[2], w[4], w[6]], [w[0] * x[1], x[3], x[5], x[7]]));
            for k in 0..WIDTH {
                results[k][at] = result[k].numbers();
            }
        }
    }
}

#[inline(always)]
fn split<S: Simd, const N: usize>(simd: S, parts: &[Pair<S>; N]) -> [Split<S>; N] {
    let mut numbers = [Split::new(simd, parts[0]); N];
    for (number, parts) in numbers.iter_mut().zip(parts) {
        *number = Split::new(simd, *parts);
    }
    numbers
}

/// The columns of as many rows as a vector has lanes, with a row in each lane.
#[inline(always)]
fn transposed<S: Simd>(simd: S, rows: &[Pair<S>; WIDTH]) -> [Split<S>; WIDTH] {
    let (lanes, vectors, rows) = (S::F64_LANES, WIDTH / S::F64_LANES, split(simd, rows));
    let (mut square, mut columns) = (rows, rows);
    for v in 0..vectors {
        for lane in 0..lanes {
            square[lane] = rows[number_in::<S>(lane) * vectors + v];
        }
        transpose(&mut square);
        for lane in 0..lanes {
            columns[v * lanes + number_in::<S>(lane)] = square[lane];
        }
    }
    columns
}

#[cfg(test)]
mod tests {
    use pulp::{Scalar, Scalar128b, Scalar512b, Simd, WithSimd};
    use rustfft::FftPlannerScalar;

    use super::{Cached, Complex64, Fill, Forward, Roots};

    fn emulate<S: Simd>(simd: S, tables: &mut Cached, data: &mut [Complex64], work: &mut [Complex64]) {
        Fill { roots: Roots::new(data.len().ilog2()), factors: &mut tables.factors }.with_simd(simd);
        Forward { tables, data, work }.with_simd(simd);
    }

    /// Emulated vectors have the lanes of NEON and AVX-512 on any CPU.
    #[test]
    fn vectors_of_every_width_agree_with_another_library() {
        for log_n in 6..=12 {
            let tables = &mut Cached::new(log_n).expect("small");
            let points: Vec<_> = (0..1i32 << log_n)
                .map(|j| Complex64::new(f64::from(j * j).sin(), f64::from(j % 7)))
                .collect();
            let mut expected = points.clone();
            FftPlannerScalar::new().plan_fft_forward(points.len()).process(&mut expected);
            for lanes in [None, Some(1), Some(2), Some(8)] {
                let (data, work) = (&mut points.clone(), &mut points.clone());
                match lanes {
                    None => tables.forward(data, work),
                    Some(1) => emulate(Scalar, tables, data, work),
                    Some(2) => emulate(Scalar128b, tables, data, work),
                    Some(_) => emulate(Scalar512b, tables, data, work),
                }
                let is_right = data.iter().zip(&expected).all(|(a, b)| (a - b).norm() < 1e-10);
                assert!(is_right, "2^{log_n} points, {lanes:?} lanes");
            }
        }
    }
}
