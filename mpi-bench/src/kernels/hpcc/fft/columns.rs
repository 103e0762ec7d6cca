//! Short transforms of [`WIDTH`] adjacent columns at once, by decimation in time. Each lane of a vector has a column of its own, so
//! nothing is transposed and a factor is the same for all lanes.
//!
//! The recursion is depth first: most passes stay in L1, and reading the matrix is spread over the arithmetic.

use std::array::from_fn;
use std::f64::consts::{FRAC_1_SQRT_2, TAU};

use pulp::{Simd, WithSimd};
use rustfft::num_complex::Complex64;

use crate::cpu;
use crate::memory::prefetch_l2;

/// Columns at a time: two cache lines of each row.
pub(super) const WIDTH: usize = 8;
/// Complex numbers in a cache line.
const LINE: usize = 4;
const RADIX: usize = 8;
/// Rows that are prefetched. They are a power of two apart, so a cache holds only as many as it has ways.
const AHEAD: usize = 16;

/// One element of each column.
#[derive(Debug, Clone, Copy, Default)]
#[repr(C, align(64))]
struct Row([Complex64; WIDTH]);

// SAFETY: sixteen f64 without padding, of which every bit pattern is a value.
unsafe impl pulp::bytemuck::Zeroable for Row {}
// SAFETY: as above.
unsafe impl pulp::bytemuck::Pod for Row {}

/// Tables and the buffer for columns of one length.
pub(super) struct Columns {
    /// The length of the innermost transforms: 1, 2, 4 or 8.
    leaf: usize,
    /// For each row of the buffer, where it starts in the matrix.
    starts: Vec<usize>,
    /// The factors of each pass above the leaves, innermost first.
    passes: Vec<Vec<[Complex64; RADIX]>>,
    rows: Vec<Row>,
}

impl Columns {
    /// For columns of `len` elements, a power of two. Row j of the matrix starts at `start(j)`.
    pub(super) fn new(len: usize, start: impl Fn(usize) -> usize) -> Self {
        let passes = len.ilog2().saturating_sub(1) / RADIX.ilog2();
        let leaf = len / RADIX.pow(passes);
        let factors = |pass: u32| {
            let part = leaf * RADIX.pow(pass);
            let root = |e: usize| Complex64::from_polar(1.0, -TAU * e as f64 / (part * RADIX) as f64);
            (0..part).map(|k| from_fn(|i| root(i * k))).collect()
        };
        let reversed = |at: usize| {
            (0..passes)
                .fold((at % leaf, at / leaf), |(j, rest), _| (j * RADIX + rest % RADIX, rest / RADIX))
                .0
        };
        Self {
            leaf,
            starts: (0..len).map(|at| start(reversed(at))).collect(),
            passes: (0..passes).map(factors).collect(),
            rows: vec![Row::default(); len],
        }
    }

    /// Transforms the first `width` columns of `matrix`, and multiplies each result by its factor, if there are any. Returns the rows,
    /// [`WIDTH`] apart.
    pub(super) fn transform(
        &mut self,
        matrix: &[Complex64],
        width: usize,
        factors: Option<&Factors>,
    ) -> &[Complex64] {
        cpu::arch().dispatch(Transform { columns: self, matrix, width, factors });
        pulp::bytemuck::cast_slice(&self.rows)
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
                *row = Row(from_fn(|column| power(column, k * step)));
            }
        }
    }
}

struct Transform<'a> {
    columns: &'a mut Columns,
    matrix: &'a [Complex64],
    width: usize,
    factors: Option<&'a Factors>,
}

impl WithSimd for Transform<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let Columns { leaf, starts, passes, rows } = self.columns;
        for first in (0..rows.len()).step_by(*leaf) {
            let end = first + *leaf;
            for at in first..end {
                // After these columns come the next ones.
                let later = starts[(at + AHEAD) & (starts.len() - 1)]
                    + if at + AHEAD < starts.len() { 0 } else { WIDTH };
                for line in (0..WIDTH).step_by(LINE) {
                    prefetch_l2(self.matrix.as_ptr().wrapping_add(later + line));
                }
                let from = &self.matrix[starts[at]..];
                match from.first_chunk().filter(|_| self.width == WIDTH) {
                    Some(whole) => rows[at].0 = *whole,
                    None => rows[at].0[..self.width].copy_from_slice(&from[..self.width]),
                }
            }
            match *leaf {
                2 => innermost(simd, &mut rows[first..][..2], dft2),
                4 => innermost(simd, &mut rows[first..][..4], dft4),
                8 => innermost(simd, &mut rows[first..][..8], dft8),
                _ => {}
            }
            for factors in &*passes {
                let len = factors.len() * RADIX;
                if end & (len - 1) != 0 {
                    break;
                }
                pass(simd, &mut rows[end - len..end], factors);
            }
        }
        if let Some(Factors { coarse, fine }) = self.factors {
            for (rows, coarse) in rows.chunks_exact_mut(fine.len()).zip(coarse) {
                for (row, fine) in rows.iter_mut().zip(fine) {
                    for v in 0..WIDTH / S::C64_LANES {
                        let factor = simd.mul_e_c64s(coarse.get::<S>(v), fine.get::<S>(v));
                        row.set::<S>(v, simd.mul_e_c64s(factor, row.get::<S>(v)));
                    }
                }
            }
        }
    }
}

impl Row {
    /// Its v-th vector.
    #[inline(always)]
    fn get<S: Simd>(&self, v: usize) -> S::c64s {
        S::as_simd_c64s(&self.0).0[v]
    }

    #[inline(always)]
    fn set<S: Simd>(&mut self, v: usize, value: S::c64s) {
        S::as_mut_simd_c64s(&mut self.0).0[v] = value;
    }
}

#[inline(always)]
fn innermost<S: Simd, const N: usize>(
    simd: S,
    rows: &mut [Row],
    dft: impl Fn(S, [S::c64s; N]) -> [S::c64s; N],
) {
    for v in 0..WIDTH / S::C64_LANES {
        let result = dft(simd, from_fn(|i| rows[i].get::<S>(v)));
        for i in 0..N {
            rows[i].set::<S>(v, result[i]);
        }
    }
}

/// Joins the transforms in the eight parts of `rows` to one.
#[inline(always)]
fn pass<S: Simd>(simd: S, rows: &mut [Row], factors: &[[Complex64; RADIX]]) {
    let mut parts = rows.chunks_exact_mut(factors.len());
    let parts: [&mut [Row]; RADIX] = from_fn(|_| parts.next().unwrap_or_default());
    for (k, factors) in factors.iter().enumerate() {
        for v in 0..WIDTH / S::C64_LANES {
            let mut values = [parts[0][k].get::<S>(v); RADIX];
            for i in 1..RADIX {
                values[i] = simd.mul_e_c64s(simd.splat_c64s(factors[i]), parts[i][k].get::<S>(v));
            }
            let result = dft8(simd, values);
            for i in 0..RADIX {
                parts[i][k].set::<S>(v, result[i]);
            }
        }
    }
}

#[inline(always)]
fn times_minus_i<S: Simd>(simd: S, x: S::c64s) -> S::c64s {
    simd.conj_c64s(simd.swap_re_im_c64s(x))
}

#[inline(always)]
fn dft2<S: Simd>(simd: S, [a, b]: [S::c64s; 2]) -> [S::c64s; 2] {
    [simd.add_c64s(a, b), simd.sub_c64s(a, b)]
}

#[inline(always)]
fn dft4<S: Simd>(simd: S, [a, b, c, d]: [S::c64s; 4]) -> [S::c64s; 4] {
    let (even, odd) = (dft2(simd, [a, c]), dft2(simd, [b, d]));
    let [x0, x2] = dft2(simd, [even[0], odd[0]]);
    let [x1, x3] = dft2(simd, [even[1], times_minus_i(simd, odd[1])]);
    [x0, x1, x2, x3]
}

#[inline(always)]
fn dft8<S: Simd>(simd: S, [a, b, c, d, e, f, g, h]: [S::c64s; 8]) -> [S::c64s; 8] {
    let (even, odd) = (dft4(simd, [a, c, e, g]), dft4(simd, [b, d, f, h]));
    let first = simd.splat_c64s(Complex64::new(FRAC_1_SQRT_2, -FRAC_1_SQRT_2));
    let third = simd.splat_c64s(Complex64::new(-FRAC_1_SQRT_2, -FRAC_1_SQRT_2));
    let [x0, x4] = dft2(simd, [even[0], odd[0]]);
    let [x1, x5] = dft2(simd, [even[1], simd.mul_e_c64s(first, odd[1])]);
    let [x2, x6] = dft2(simd, [even[2], times_minus_i(simd, odd[2])]);
    let [x3, x7] = dft2(simd, [even[3], simd.mul_e_c64s(third, odd[3])]);
    [x0, x1, x2, x3, x4, x5, x6, x7]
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
            let (mut columns, mut factors) = (Columns::new(len, |j| j * width), Factors::new(len));
            factors.set(|column, k| root(column * k));
            let result = columns.transform(&matrix, width, Some(&factors));
            for (k, column) in (0..len).map(|k| (k, k % width)) {
                let sum: Complex64 = (0..len).map(|j| matrix[j * width + column] * root(j * k)).sum();
                let off = (result[k * WIDTH + column] - sum * root(column * k)).norm();
                assert!(off < 1e-10, "{len} x {width}: ({k}, {column}) is off by {off}");
            }
        }
    }
}
