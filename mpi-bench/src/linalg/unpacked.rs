//! The matrix product for operands that are in the caches. It reads them where they are, because packing them would take a large part
//! of its time. One source serves every width of vector.
//!
//! Tiles shrink at the edges, so nothing is padded. The last vector of a column is moved up until it ends with the column: it then
//! overlaps the one before it, which is in the same tile and gets the same values.

use pulp::{Simd, WithSimd};

use super::{Mat, MatMut, fits};
use crate::cpu;

/// As [`Product::gemm`](super::Product::gemm) without its packing, but A and B are read even if alpha is zero.
///
/// # Panics
/// A slice is too short for its shape.
pub fn gemm_unpacked(
    shape: (usize, usize, usize),
    alpha: f64,
    a: Mat<'_>,
    b: Mat<'_>,
    beta: f64,
    c: &mut MatMut<'_>,
) {
    cpu::arch().dispatch(Task::new(shape, alpha, a, b, beta, c));
}

struct Task<'a> {
    shape: (usize, usize, usize),
    alpha: f64,
    a: Mat<'a>,
    b: Mat<'a>,
    beta: f64,
    c: MatMut<'a>,
}

/// The number of vector registers. Emulated vectors of eight lanes count as those of AVX-512, so that any CPU can test its tiles.
const fn registers<S: Simd>() -> usize {
    if S::F64_LANES >= 8 { 32 } else { S::REGISTER_COUNT }
}

impl WithSimd for Task<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(mut self, simd: S) {
        let (m, lanes) = (self.shape.0, S::F64_LANES);
        if m <= lanes {
            return (0..m).for_each(|row| self.rows(pulp::Scalar, [row]));
        }
        let mut top = 0;
        while top < m {
            let last = m - lanes;
            // One vector must not be left over, since it would overlap another tile.
            let vectors = (m - top).div_ceil(lanes);
            if matches!(vectors, 2 | 4) || (vectors != 3 && registers::<S>() < 32) {
                self.rows(simd, [top, last.min(top + lanes)]);
                top += 2 * lanes;
            } else {
                self.rows(simd, [top, top + lanes, last.min(top + 2 * lanes)]);
                top += 3 * lanes;
            }
        }
    }
}

impl<'a> Task<'a> {
    /// Checks that the slices fit their shapes.
    fn new(
        (m, n, k): (usize, usize, usize),
        alpha: f64,
        a: Mat<'a>,
        b: Mat<'a>,
        beta: f64,
        c: &'a mut MatMut<'_>,
    ) -> Self {
        assert!(fits(a.data.len(), m, k, a.ld) && fits(b.data.len(), k, n, b.ld), "gemm: operand too short");
        assert!(fits(c.data.len(), m, n, c.ld), "gemm: result too short");
        Self { shape: (m, n, k), alpha, a, b, beta, c: MatMut { data: c.data, ld: c.ld } }
    }

    /// Computes the vectors that begin at the rows `tops`, in all columns. Those rows of A stay in L1 meanwhile.
    #[inline(always)]
    fn rows<S: Simd, const VECTORS: usize>(&mut self, simd: S, tops: [usize; VECTORS]) {
        let mut left = 0;
        while left < self.shape.1 {
            // Beside the sums, the registers hold the vectors of A and two elements of B. The narrowest tiles wait for their own
            // results, so the last two columns are not left to them.
            let rest = self.shape.1 - left;
            let suits = |cols: usize| {
                (cols + 1) * VECTORS + 2 <= registers::<S>() && (rest == cols || rest > cols + 2)
            };
            left += match () {
                () if suits(8) => self.tile::<S, VECTORS, 8>(simd, tops, left),
                () if suits(6) => self.tile::<S, VECTORS, 6>(simd, tops, left),
                () if suits(4) => self.tile::<S, VECTORS, 4>(simd, tops, left),
                () if suits(3) => self.tile::<S, VECTORS, 3>(simd, tops, left),
                () => self.tile::<S, VECTORS, 1>(simd, tops, left),
            };
        }
    }

    /// Computes these vectors in `COLS` columns from `left` on, and returns `COLS`.
    #[inline(always)]
    fn tile<S: Simd, const VECTORS: usize, const COLS: usize>(
        &mut self,
        simd: S,
        tops: [usize; VECTORS],
        left: usize,
    ) -> usize {
        let Self { shape: (m, n, k), alpha, a, b, beta, .. } = *self;
        assert!(tops.iter().all(|top| top + S::F64_LANES <= m) && left + COLS <= n);
        let mut sums = [[simd.splat_f64s(0.0); VECTORS]; COLS];
        for step in 0..k {
            let mut pieces = [simd.splat_f64s(0.0); VECTORS];
            for v in 0..VECTORS {
                // SAFETY: A fits its shape, and the vector lies within its column: the asserts here and in `new`.
                pieces[v] =
                    unsafe { a.data.as_ptr().add(step * a.ld + tops[v]).cast::<S::f64s>().read_unaligned() };
            }
            for (j, sums) in sums.iter_mut().enumerate() {
                // SAFETY: B fits its shape, and has this column, by the same asserts.
                let factor = simd.splat_f64s(unsafe { *b.data.get_unchecked(step + (left + j) * b.ld) });
                for v in 0..VECTORS {
                    sums[v] = simd.mul_add_e_f64s(pieces[v], factor, sums[v]);
                }
            }
        }
        for (j, sums) in sums.iter_mut().enumerate() {
            // SAFETY: C fits its shape, and the vectors lie within this column of it, by the same asserts.
            unsafe {
                let column = self.c.data.as_mut_ptr().add((left + j) * self.c.ld);
                for v in 0..VECTORS {
                    sums[v] = simd.mul_f64s(simd.splat_f64s(alpha), sums[v]);
                    if beta != 0.0 {
                        let old = column.add(tops[v]).cast::<S::f64s>().read_unaligned();
                        sums[v] = simd.mul_add_e_f64s(simd.splat_f64s(beta), old, sums[v]);
                    }
                }
                // Only after all are read, since they may overlap.
                for v in 0..VECTORS {
                    column.add(tops[v]).cast::<S::f64s>().write_unaligned(sums[v]);
                }
            }
        }
        COLS
    }
}

#[cfg(test)]
pub(super) mod tests {
    use pulp::{Scalar, Scalar128b, Scalar512b, WithSimd};

    use super::{Mat, MatMut, Task, gemm_unpacked};

    type Shape = (usize, usize, usize);
    type Gemm = fn(Shape, f64, Mat<'_>, Mat<'_>, f64, &mut MatMut<'_>);

    /// The product with this CPU's vectors, and with emulated ones of other widths.
    pub(in crate::linalg) const WIDTHS: [(&str, Gemm); 4] = [
        ("native", gemm_unpacked),
        ("1 lane", |shape, alpha, a, b, beta, c| Task::new(shape, alpha, a, b, beta, c).with_simd(Scalar)),
        ("2 lanes", |shape, alpha, a, b, beta, c| {
            Task::new(shape, alpha, a, b, beta, c).with_simd(Scalar128b);
        }),
        ("8 lanes", |shape, alpha, a, b, beta, c| {
            Task::new(shape, alpha, a, b, beta, c).with_simd(Scalar512b);
        }),
    ];
}
