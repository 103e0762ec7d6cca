//! Transforms of [`WIDTH`] adjacent columns at once, by decimation in time. Each lane of a vector has a column of its own, so
//! nothing is transposed and a factor is the same for all lanes.
//!
//! The recursion is depth first: most passes stay in L1, and reading the matrix is spread over the arithmetic.

use std::array::from_fn;
use std::borrow::Cow;
use std::f64::consts::TAU;

use pulp::bytemuck::cast_slice_mut;
use pulp::{Simd, WithSimd};
use rustfft::num_complex::Complex64;

use super::split::{Pair, Split, align_stack, cut, dft, pairs, pairs_mut, twiddled_dft4};
use crate::cpu;
use crate::memory::prefetch_l2;

/// Columns at a time: two cache lines of each row.
pub(super) const WIDTH: usize = 8;
/// Complex numbers in a cache line.
const LINE: usize = 4;
/// A larger butterfly does not fit into 16 registers.
const RADIX: usize = 4;
/// Rows that are prefetched. They are a power of two apart, so a cache holds only as many as it has ways.
const AHEAD: usize = 16;
/// Up to so many rows, which fit into L1 together, go through each pass before the next one begins.
const GROUP: usize = 128;

/// One element of each column.
type Row = [Complex64; WIDTH];

/// The tables for columns of one length.
pub(super) struct Columns {
    /// The length of the innermost transforms: 1, 2, 4 or 8.
    leaf: usize,
    /// Where the rows start in the matrix, in the order in which they are read. [`AHEAD`] rows of the next columns follow.
    starts: Vec<usize>,
    /// Elements of the matrix up to the end of the last row.
    reach: usize,
    /// The rows that go through the inner passes together: the longest transform of up to [`GROUP`].
    group: usize,
    /// For each pass above the leaves, innermost first, and each row of the transforms that it joins: the factors of all but the first.
    passes: Vec<Vec<[Complex64; RADIX - 1]>>,
}

impl Columns {
    /// For columns of `len` elements, a power of two. Row j of the matrix starts at `start(j)`.
    pub(super) fn new(len: usize, start: impl Fn(usize) -> usize) -> Self {
        let passes = len.ilog2().saturating_sub(2) / RADIX.ilog2();
        let leaf = len / RADIX.pow(passes);
        let factors = |pass: u32| {
            let part = leaf * RADIX.pow(pass);
            let root = |e: usize| Complex64::from_polar(1.0, -TAU * e as f64 / (part * RADIX) as f64);
            (0..part).map(|k| from_fn(|i| root((i + 1) * k))).collect()
        };
        let reversed = |at: usize| {
            (0..passes)
                .fold((at % leaf, at / leaf), |(j, rest), _| (j * RADIX + rest % RADIX, rest / RADIX))
                .0
        };
        Self {
            leaf,
            starts: (0..len + AHEAD).map(|at| start(reversed(at % len)) + at / len * WIDTH).collect(),
            reach: (0..len).map(start).max().unwrap_or(0) + WIDTH,
            group: leaf * RADIX.pow(passes.min((GROUP / leaf).ilog(RADIX))),
            passes: (0..passes).map(factors).collect(),
        }
    }

    /// Transforms the first [`WIDTH`] columns of `matrix` into `rows`, and multiplies each result by its factor, if there are any.
    /// If the matrix is narrower, the results for the columns that it lacks mean nothing.
    pub(super) fn transform(&self, matrix: &[Complex64], factors: Option<&Factors>, rows: &mut [Complex64]) {
        let mut matrix = Cow::Borrowed(matrix);
        if matrix.len() < self.reach {
            matrix.to_mut().resize(self.reach, Complex64::ZERO);
        }
        cpu::arch().dispatch(Transform { columns: self, matrix: &matrix, factors, rows });
    }

    /// Transforms the first [`WIDTH`] columns of `matrix`, and leaves the rows as [`Split::parts`]. A matrix in the caches
    /// is read faster without `PREFETCH`.
    #[inline(always)]
    pub(super) fn split<S: Simd, const PREFETCH: bool>(
        &self,
        simd: S,
        matrix: &[Complex64],
        rows: &mut [Pair<S>],
    ) {
        assert!(matrix.len() >= self.reach, "columns: matrix too short");
        align_stack();
        let (vectors, group) = (WIDTH / S::F64_LANES, self.group);
        for first in (0..self.starts.len() - AHEAD).step_by(group) {
            let end = (first + group) * vectors;
            let (starts, to) = (&self.starts[first..], &mut rows[first * vectors..end]);
            // SAFETY: the rows that are read end within the matrix, by the assert.
            unsafe {
                match self.leaf {
                    1 => leaves::<S, 1, PREFETCH>(simd, matrix, starts, to),
                    2 => leaves::<S, 2, PREFETCH>(simd, matrix, starts, to),
                    4 => leaves::<S, 4, PREFETCH>(simd, matrix, starts, to),
                    _ => leaves::<S, 8, PREFETCH>(simd, matrix, starts, to),
                }
            }
            for factors in &self.passes {
                let len = group.max(factors.len() * RADIX) * vectors;
                if end & (len - 1) != 0 {
                    break;
                }
                pass(simd, &mut rows[end - len..end], factors);
            }
        }
    }
}

/// Fills `rows` with the transforms of `LEN` rows of the matrix at a time.
///
/// # Safety
/// For each of `rows`, the matrix has [`WIDTH`] elements from its start on.
#[inline(always)]
unsafe fn leaves<S: Simd, const LEN: usize, const PREFETCH: bool>(
    simd: S,
    matrix: &[Complex64],
    starts: &[usize],
    rows: &mut [Pair<S>],
) {
    let vectors = WIDTH / S::F64_LANES;
    let (now, later) = (starts.as_chunks::<LEN>().0, starts[AHEAD..].as_chunks::<LEN>().0);
    for ((rows, now), later) in rows.chunks_exact_mut(LEN * vectors).zip(now).zip(later) {
        let mut from: [&[Pair<S>]; LEN] = [&[]; LEN];
        for j in 0..LEN {
            // SAFETY: the caller's contract.
            from[j] = pairs::<S>(unsafe { matrix.get_unchecked(now[j]..now[j] + WIDTH) });
            if PREFETCH {
                for line in 0..WIDTH / LINE {
                    prefetch_l2(matrix.as_ptr().wrapping_add(later[j] + line * LINE));
                }
            }
        }
        for v in 0..vectors {
            let result = dft(
                LEN,
                #[inline(always)]
                |j| Split::load(simd, from[j][v]),
            );
            for k in 0..LEN {
                rows[k * vectors + v] = result[k].parts();
            }
        }
    }
}

/// Joins each four adjacent transforms in `rows` to one.
#[inline(always)]
fn pass<S: Simd>(simd: S, rows: &mut [Pair<S>], factors: &[[Complex64; RADIX - 1]]) {
    let mut rest: &mut [Row] = cast_slice_mut(rows);
    while let Some(joined) = rest.split_off_mut(..RADIX * factors.len()) {
        let [a, b, c, d] = cut(joined, factors.len());
        for ((((a, b), c), d), w) in a.iter_mut().zip(b).zip(c).zip(d).zip(factors) {
            let w = [Split::splat(simd, w[0]), Split::splat(simd, w[1]), Split::splat(simd, w[2])];
            let parts = [pairs_mut::<S>(a), pairs_mut::<S>(b), pairs_mut::<S>(c), pairs_mut::<S>(d)];
            for v in 0..WIDTH / S::F64_LANES {
                let mut x = [w[0]; RADIX];
                for j in 0..RADIX {
                    x[j] = Split::new(simd, parts[j][v]);
                }
                let result = twiddled_dft4(w, x);
                for k in 0..RADIX {
                    parts[k][v] = result[k].parts();
                }
            }
        }
    }
}

/// A factor for each element of the columns. Row k has `coarse[k / fine.len()] * fine[k % fine.len()]`.
pub(super) struct Factors {
    coarse: Vec<Row>,
    fine: Vec<Row>,
}

impl Factors {
    pub(super) fn new(len: usize) -> Self {
        let fine = 1 << (len.ilog2() / 2);
        Self { coarse: vec![Row::default(); len / fine], fine: vec![Row::default(); fine] }
    }

    /// `power(column, k)` must be the k-th power of a number that depends on the column alone.
    pub(super) fn set(&mut self, power: impl Fn(usize, usize) -> Complex64) {
        for (step, table) in [(self.fine.len(), &mut self.coarse), (1, &mut self.fine)] {
            for (k, row) in table.iter_mut().enumerate() {
                *row = from_fn(|column| power(column, k * step));
            }
        }
    }
}

struct Transform<'a> {
    columns: &'a Columns,
    matrix: &'a [Complex64],
    factors: Option<&'a Factors>,
    rows: &'a mut [Complex64],
}

impl WithSimd for Transform<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let vectors = WIDTH / S::F64_LANES;
        let rows = pairs_mut::<S>(&mut self.rows[..(self.columns.starts.len() - AHEAD) * WIDTH]);
        self.columns.split::<S, true>(simd, self.matrix, rows);
        let Some(Factors { coarse, fine }) = self.factors else {
            for pair in rows {
                *pair = Split::new(simd, *pair).numbers();
            }
            return;
        };
        for (rows, coarse) in rows.chunks_exact_mut(fine.len() * vectors).zip(coarse) {
            for (row, fine) in rows.chunks_exact_mut(vectors).zip(fine) {
                for (v, pair) in row.iter_mut().enumerate() {
                    let factor =
                        Split::load(simd, pairs::<S>(coarse)[v]) * Split::load(simd, pairs::<S>(fine)[v]);
                    *pair = (factor * Split::new(simd, *pair)).numbers();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_of_every_length_agree_with_the_definition() {
        for (len, width) in (0..=10).map(|log| (1usize << log, [WIDTH, 1, 4][log % 3])) {
            let root = |e: usize| Complex64::from_polar(1.0, -TAU * (e % len) as f64 / len as f64);
            let matrix: Vec<_> =
                (0..len * width).map(|at| Complex64::new((at as f64).sin(), (at % 7) as f64)).collect();
            let (mut result, mut factors) = (vec![Complex64::ZERO; len * WIDTH], Factors::new(len));
            factors.set(|column, k| root(column * k));
            Columns::new(len, |j| j * width).transform(&matrix, Some(&factors), &mut result);
            for (k, column) in (0..len).map(|k| (k, k % width)) {
                let sum: Complex64 = (0..len).map(|j| matrix[j * width + column] * root(j * k)).sum();
                let off = (result[k * WIDTH + column] - sum * root(column * k)).norm();
                assert!(off < 1e-10, "{len} x {width}: ({k}, {column}) is off by {off}");
            }
        }
    }
}
