//! A sparse matrix in a sliced ELLPACK layout, for fast matrix-vector products.
//!
//! Columns are split into blocks, so that a block's part of the vector stays in cache and column indices fit into 16
//! bits, which saves a sixth of the traffic. Within a block, rows are sorted by length and interleaved in slices of
//! [`LANES`] rows. Each SIMD lane then handles one row, without horizontal sums. Shorter rows are padded with zeroes.

use super::super::simd::dispatch;
use super::matrix::Rows;
#[cfg(target_arch = "x86_64")]
use crate::cpu::detected;
use crate::error::Result;
use crate::memory::{Array, Pages};
use crate::trial;

/// Rows of a slice: two vectors of AVX-512, whose sums are independent.
const LANES: usize = 16;

/// Target average of elements per row and block, to amortise the per-slice overhead.
const ELEMENTS_PER_BLOCK: usize = 32;

/// Narrowest block: 32 KiB of the vector, which fits the L1 cache beside the matrix passing through.
const NARROWEST: usize = 4096;

/// Widest block, limited by the 16-bit column indices.
const WIDEST: usize = 1 << 16;

/// Adds the matrix times `x` to `y`.
///
/// # Safety
/// It is one of [`loops`], and `x` is as long as the matrix is wide.
type Loop = unsafe fn(matrix: &Sliced, x: &[f64], y: &mut [f64]);

/// Every loop that this CPU can run. Whether gather instructions beat plain loads differs even among CPUs with AVX-512.
fn loops() -> Vec<Loop> {
    #[cfg(target_arch = "x86_64")]
    let vectors = [
        detected!("avx2", "fma").then_some::<Loop>(x86::multiply_avx2),
        detected!("avx512f", "avx2", "fma", "f16c").then_some::<Loop>(x86::multiply_avx512),
    ];
    #[cfg(not(target_arch = "x86_64"))]
    let vectors = [None; 0];
    vectors.into_iter().flatten().chain([multiply as Loop]).collect()
}

/// The matrix.
pub(super) struct Sliced {
    inner_loop: Loop,
    slices: Vec<Slice>,
    columns: Array<u16>,
    values: Array<f64>,
    row_count: usize,
    width: usize,
}

/// Rows that are computed together. Its elements follow those of the slice before it.
struct Slice {
    /// Elements of the longest row.
    steps: u32,
    /// First column of the block.
    base: u32,
    /// Each lane's row, or [`Sliced::row_count`] for an unused lane.
    rows: [u32; LANES],
}

impl Sliced {
    /// From sorted rows with columns below `width`. Tries each of the [`loops`] on them, and keeps the fastest.
    pub(super) fn new(rows: &Rows, width: usize) -> Result<Self> {
        let row_count = rows.starts.len() - 1;
        let per_row = rows.columns.len().div_ceil(row_count.max(1)).max(1);
        let block = (width * ELEMENTS_PER_BLOCK / per_row).clamp(NARROWEST, WIDEST);
        // Make the blocks equal, to avoid a narrow last one.
        let block = width.div_ceil(width.div_ceil(block));
        let mut planned = Vec::new();
        for base in (0..width).step_by(block) {
            let mut pieces: Vec<Piece> = (0..row_count).map(|row| piece(rows, row, base, block)).collect();
            pieces.sort_by_key(|piece| std::cmp::Reverse(piece.len));
            pieces.truncate(pieces.partition_point(|piece| piece.len > 0));
            planned.extend(pieces.chunks(LANES).map(|pieces| (base, pieces.to_vec())));
        }
        let elements = planned.iter().map(|(_, pieces)| pieces[0].len * LANES).sum();
        let mut sliced = Self {
            inner_loop: multiply,
            slices: Vec::with_capacity(planned.len()),
            columns: Array::zeroed(elements, Pages::Huge)?,
            values: Array::zeroed(elements, Pages::Huge)?,
            row_count,
            width,
        };
        let mut first = 0;
        for (base, pieces) in planned {
            for (lane, piece) in pieces.iter().enumerate() {
                for step in 0..piece.len {
                    let (from, to) = (piece.first + step, first + step * LANES + lane);
                    sliced.columns[to] = (rows.columns[from] as usize - base) as u16;
                    sliced.values[to] = rows.values[from];
                }
            }
            let row = |lane: usize| pieces.get(lane).map_or(row_count, |piece| piece.row) as u32;
            let steps = pieces[0].len;
            sliced.slices.push(Slice {
                steps: steps as u32,
                base: base as u32,
                rows: std::array::from_fn(row),
            });
            first += steps * LANES;
        }
        let (x, mut y) = (vec![1.0; width], vec![0.0; row_count]);
        [sliced.inner_loop] = trial::fastest(&loops(), |inner_loop| {
            sliced.inner_loop = inner_loop;
            [trial::timed(|| sliced.multiply(&x, &mut y))]
        });
        Ok(sliced)
    }

    /// `y` = matrix times `x`.
    ///
    /// # Panics
    /// `x` or `y` is not as long as the matrix was made for.
    pub(super) fn multiply(&self, x: &[f64], y: &mut [f64]) {
        assert!(x.len() == self.width && y.len() == self.row_count, "vectors of the matrix's size");
        y.fill(0.0);
        // SAFETY: the loop is one of `loops`, and the length of x is checked above.
        unsafe { (self.inner_loop)(self, x, y) };
    }
}

/// The part of a row within a block.
#[derive(Debug, Clone, Copy)]
struct Piece {
    row: usize,
    first: usize,
    len: usize,
}

fn piece(rows: &Rows, row: usize, base: usize, block: usize) -> Piece {
    let (start, end) = (rows.starts[row], rows.starts[row + 1]);
    let columns = &rows.columns[start..end];
    let from = columns.partition_point(|column| (*column as usize) < base);
    let to = columns.partition_point(|column| (*column as usize) < base + block);
    Piece { row, first: start + from, len: to - from }
}

/// Adds the sums of a slice to its rows.
#[inline(always)]
fn add(y: &mut [f64], slice: &Slice, sums: &[f64; LANES]) {
    for (row, sum) in slice.rows.iter().zip(sums) {
        if let Some(y) = y.get_mut(*row as usize) {
            *y += sum;
        }
    }
}

dispatch! {
    fn multiply<M: Arithmetic>(matrix: &Sliced, x: &[f64], y: &mut [f64]) {
        let (columns, _) = matrix.columns.as_chunks::<LANES>();
        let (values, _) = matrix.values.as_chunks::<LANES>();
        let mut elements = columns.iter().zip(values);
        for slice in &matrix.slices {
            let x = &x[slice.base as usize..];
            let mut sums = [0.0; LANES];
            for (columns, values) in elements.by_ref().take(slice.steps as usize) {
                for lane in 0..LANES {
                    sums[lane] = M::mul_add(values[lane], x[usize::from(columns[lane])], sums[lane]);
                }
            }
            add(y, slice, &sums);
        }
    }
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use std::arch::x86_64::{
        __m256i, _mm256_fmadd_pd, _mm256_loadu_pd, _mm256_loadu_si256, _mm256_setr_pd, _mm256_setzero_pd,
        _mm256_storeu_pd, _mm512_castsi512_si256, _mm512_cvtepu16_epi32, _mm512_extracti64x4_epi64,
        _mm512_fmadd_pd, _mm512_i32gather_pd, _mm512_loadu_pd, _mm512_setzero_pd, _mm512_storeu_pd,
    };

    use super::{LANES, Sliced, add};

    /// The portable loop compiles to sixteen scalar sums, which spill. This one loads `x` element by element, because
    /// gather instructions are slow on many AVX2 CPUs.
    ///
    /// # Safety
    /// `x` is as long as the matrix is wide.
    #[target_feature(enable = "avx2,fma")]
    pub(super) unsafe fn multiply_avx2(matrix: &Sliced, x: &[f64], y: &mut [f64]) {
        let (columns, _) = matrix.columns.as_chunks::<LANES>();
        let (values, _) = matrix.values.as_chunks::<LANES>();
        let mut elements = columns.iter().zip(values);
        for slice in &matrix.slices {
            let x = &x[slice.base as usize..];
            let mut vectors = [_mm256_setzero_pd(); LANES / 4];
            for (columns, values) in elements.by_ref().take(slice.steps as usize) {
                for (at, sum) in vectors.iter_mut().enumerate() {
                    // SAFETY: 4 at + 4 <= LANES, and `new` only stores columns below the width, the length of x.
                    unsafe {
                        let x = |lane: usize| *x.get_unchecked(usize::from(columns[4 * at + lane]));
                        let gathered = _mm256_setr_pd(x(0), x(1), x(2), x(3));
                        *sum = _mm256_fmadd_pd(_mm256_loadu_pd(values.as_ptr().add(4 * at)), gathered, *sum);
                    }
                }
            }
            let mut sums = [0.0; LANES];
            for (four, vector) in sums.as_chunks_mut::<4>().0.iter_mut().zip(vectors) {
                // SAFETY: four doubles are one vector.
                unsafe { _mm256_storeu_pd(four.as_mut_ptr(), vector) };
            }
            add(y, slice, &sums);
        }
    }

    /// # Safety
    /// `x` is as long as the matrix is wide.
    #[target_feature(enable = "avx512f")]
    pub(super) unsafe fn multiply_avx512(matrix: &Sliced, x: &[f64], y: &mut [f64]) {
        let (columns, _) = matrix.columns.as_chunks::<LANES>();
        let (values, _) = matrix.values.as_chunks::<LANES>();
        let mut elements = columns.iter().zip(values);
        for slice in &matrix.slices {
            let x = &x[slice.base as usize..];
            let (mut low, mut high) = (_mm512_setzero_pd(), _mm512_setzero_pd());
            for (columns, values) in elements.by_ref().take(slice.steps as usize) {
                // SAFETY: 16 columns are 32 bytes, 16 values two vectors; every column lies within x: `new` made them
                // of columns below the width, which is the length of x by the caller's contract.
                unsafe {
                    let columns =
                        _mm512_cvtepu16_epi32(_mm256_loadu_si256(columns.as_ptr().cast::<__m256i>()));
                    let (left, right) =
                        (_mm512_castsi512_si256(columns), _mm512_extracti64x4_epi64::<1>(columns));
                    let left = _mm512_i32gather_pd::<8>(left, x.as_ptr());
                    let right = _mm512_i32gather_pd::<8>(right, x.as_ptr());
                    low = _mm512_fmadd_pd(_mm512_loadu_pd(values.as_ptr()), left, low);
                    high = _mm512_fmadd_pd(_mm512_loadu_pd(values.as_ptr().add(8)), right, high);
                }
            }
            let mut sums = [0.0; LANES];
            // SAFETY: the array has room for two vectors.
            unsafe {
                _mm512_storeu_pd(sums.as_mut_ptr(), low);
                _mm512_storeu_pd(sums.as_mut_ptr().add(8), high);
            }
            add(y, slice, &sums);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::matrix::{Problem, rows};
    use super::{Sliced, loops};

    #[test]
    fn the_product_of_every_loop_is_that_of_the_rows() {
        // Wide enough for two blocks; parts that leave the last slice incomplete.
        let problem = Problem { n: 5000, nonzeros: 3, shift: 10.0 };
        let x: Vec<f64> = (0..problem.n).map(|i| (i as f64).sin()).collect();
        for range in [0..problem.n, 100..107, 4000..4999] {
            let rows = rows(&problem, range.clone());
            let mut sliced = Sliced::new(&rows, problem.n).expect("small");
            for (which, inner_loop) in loops().into_iter().enumerate() {
                let mut y = vec![f64::NAN; range.len()];
                sliced.inner_loop = inner_loop;
                sliced.multiply(&x, &mut y);
                for (row, y) in y.iter().enumerate() {
                    let elements = rows.starts[row]..rows.starts[row + 1];
                    let expected: f64 =
                        elements.map(|at| rows.values[at] * x[rows.columns[at] as usize]).sum();
                    assert!((y - expected).abs() < 1e-12, "loop {which}, row {row}: {y} {expected}");
                }
            }
        }
    }
}
