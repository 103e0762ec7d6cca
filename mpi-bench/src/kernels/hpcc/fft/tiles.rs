//! Copies from a small buffer into a large row-major matrix, as they are or transposed in 4 x 4 tiles.
//!
//! Writes are non-temporal: whole lines are written and not reused soon, and reading them first would add 50 % traffic. Call
//! `stream_end` before MPI or another thread reads them.

use pulp::bytemuck::{cast, cast_mut};
use rustfft::num_complex::Complex64;

#[cfg(target_arch = "x86_64")]
use crate::cpu::detected;
use crate::memory::{Line, stream};

/// Edge of a tile: four complex numbers are a cache line.
const TILE: usize = 4;

/// Part of a matrix: `rows` rows of `width` elements, `stride` apart.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) rows: usize,
    pub(super) width: usize,
    pub(super) stride: usize,
}

impl Shape {
    fn fits(&self, len: usize) -> bool {
        self.rows == 0 || (self.rows - 1) * self.stride + self.width <= len
    }

    fn whole_tiles(&self) -> bool {
        self.rows.is_multiple_of(TILE) && self.width.is_multiple_of(TILE) && self.stride.is_multiple_of(TILE)
    }
}

/// Transposes one tile.
trait TransposeTile {
    /// # Safety
    /// Four elements at each of four places `from_stride` (to_stride) apart are readable (writable), the CPU has the
    /// instructions, and for streaming the places written to are aligned to what is stored.
    unsafe fn tile(from: *const Complex64, from_stride: usize, to: *mut Complex64, to_stride: usize);
}

/// Copies element by element.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
struct Plain;

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
impl TransposeTile for Plain {
    #[inline(always)]
    unsafe fn tile(from: *const Complex64, from_stride: usize, to: *mut Complex64, to_stride: usize) {
        for i in 0..TILE {
            for j in 0..TILE {
                // SAFETY: the caller's contract. A copy, not a load of two numbers: it stays one vector.
                unsafe {
                    to.add(i * to_stride + j).copy_from_nonoverlapping(from.add(j * from_stride + i), 1);
                }
            }
        }
    }
}

/// `matrix[row * stride + column] = buffer[row * pitch + column]`.
///
/// # Panics
/// A slice is too short for the shape.
pub(super) fn copy(buffer: &[Complex64], pitch: usize, matrix: &mut [Complex64], shape: Shape) {
    for row in 0..shape.rows {
        let (lines, rest) = buffer[row * pitch..][..shape.width].as_chunks::<TILE>();
        let (places, end) = matrix[row * shape.stride..][..shape.width].as_chunks_mut::<TILE>();
        for (place, line) in places.iter_mut().zip(lines) {
            stream(cast_mut(place), &Line(cast(*line)));
        }
        if !rest.is_empty() {
            end.copy_from_slice(rest);
        }
    }
}

/// `matrix[row * stride + column] = buffer[column * pitch + row]`.
///
/// # Panics
/// A slice is too short for the shape.
pub(super) fn transpose(buffer: &[Complex64], pitch: usize, matrix: &mut [Complex64], shape: Shape) {
    let across = Shape { rows: shape.width, width: shape.rows, stride: pitch };
    assert!(shape.fits(matrix.len()) && across.fits(buffer.len()), "transpose: slice too short");
    if shape.whole_tiles() && matrix.as_ptr().align_offset(64) == 0 {
        let (from, to) = (buffer.as_ptr(), matrix.as_mut_ptr());
        // SAFETY: the shapes fit their slices (asserted), consist of whole tiles, and each tile row starts on a cache line.
        return unsafe { transpose_tiles(from, pitch, to, shape) };
    }
    for row in 0..shape.rows {
        for column in 0..shape.width {
            matrix[row * shape.stride + column] = buffer[column * pitch + row];
        }
    }
}

/// # Safety
/// See [`transpose`]: whole tiles within both arrays, the matrix on a cache line.
unsafe fn transpose_tiles(buffer: *const Complex64, pitch: usize, matrix: *mut Complex64, shape: Shape) {
    #[cfg(target_arch = "x86_64")]
    if detected!("avx512f", "avx2", "fma", "f16c") {
        // SAFETY: the caller's contract, and the CPU has the features.
        return unsafe { x86::transpose_avx512(buffer, pitch, matrix, shape) };
    }
    #[cfg(target_arch = "x86_64")]
    type Baseline = x86::Sse2Stream;
    #[cfg(target_arch = "aarch64")]
    type Baseline = aarch64::NeonStream;
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    type Baseline = Plain;
    // SAFETY: the caller's contract.
    unsafe { transpose_with::<Baseline>(buffer, pitch, matrix, shape) };
}

#[inline(always)]
unsafe fn transpose_with<M: TransposeTile>(
    buffer: *const Complex64,
    pitch: usize,
    matrix: *mut Complex64,
    shape: Shape,
) {
    for row in (0..shape.rows).step_by(TILE) {
        for column in (0..shape.width).step_by(TILE) {
            // SAFETY: the tile lies within both arrays; its rows start on cache lines.
            unsafe {
                let to = matrix.add(row * shape.stride + column);
                M::tile(buffer.add(column * pitch + row), pitch, to, shape.stride);
            }
        }
    }
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use std::arch::x86_64::{
        _mm_loadu_pd, _mm_stream_pd, _mm512_loadu_pd, _mm512_shuffle_f64x2, _mm512_stream_pd,
    };

    use super::{Complex64, Shape, TILE, TransposeTile, transpose_with};

    pub(super) struct Sse2Stream;
    struct Avx512Stream;

    impl TransposeTile for Sse2Stream {
        #[inline(always)]
        unsafe fn tile(from: *const Complex64, from_stride: usize, to: *mut Complex64, to_stride: usize) {
            for i in 0..TILE {
                for j in 0..TILE {
                    // SAFETY: the caller's contract; SSE2 is part of the x86-64 baseline.
                    unsafe {
                        let value = _mm_loadu_pd(from.add(j * from_stride + i).cast());
                        _mm_stream_pd(to.add(i * to_stride + j).cast(), value);
                    }
                }
            }
        }
    }

    impl TransposeTile for Avx512Stream {
        #[inline(always)]
        unsafe fn tile(from: *const Complex64, from_stride: usize, to: *mut Complex64, to_stride: usize) {
            // SAFETY: the caller's contract.
            unsafe {
                let row = |j: usize| _mm512_loadu_pd(from.add(j * from_stride).cast());
                let (r0, r1, r2, r3) = (row(0), row(1), row(2), row(3));
                let (a, b) = (_mm512_shuffle_f64x2::<0x44>(r0, r1), _mm512_shuffle_f64x2::<0xee>(r0, r1));
                let (c, d) = (_mm512_shuffle_f64x2::<0x44>(r2, r3), _mm512_shuffle_f64x2::<0xee>(r2, r3));
                let columns = [
                    _mm512_shuffle_f64x2::<0x88>(a, c),
                    _mm512_shuffle_f64x2::<0xdd>(a, c),
                    _mm512_shuffle_f64x2::<0x88>(b, d),
                    _mm512_shuffle_f64x2::<0xdd>(b, d),
                ];
                for (i, column) in columns.into_iter().enumerate() {
                    _mm512_stream_pd(to.add(i * to_stride).cast(), column);
                }
            }
        }
    }

    #[target_feature(enable = "avx512f")]
    pub(super) unsafe fn transpose_avx512(
        buffer: *const Complex64,
        pitch: usize,
        matrix: *mut Complex64,
        shape: Shape,
    ) {
        // SAFETY: the caller's contract.
        unsafe { transpose_with::<Avx512Stream>(buffer, pitch, matrix, shape) }
    }
}

#[cfg(target_arch = "aarch64")]
mod aarch64 {
    use std::arch::aarch64::vld1q_f64;

    use super::{Complex64, TILE, TransposeTile};
    use crate::memory::stream_pair;

    pub(super) struct NeonStream;

    impl TransposeTile for NeonStream {
        #[inline(always)]
        unsafe fn tile(from: *const Complex64, from_stride: usize, to: *mut Complex64, to_stride: usize) {
            for i in 0..TILE {
                for j in (0..TILE).step_by(2) {
                    // SAFETY: the caller's contract; NEON is part of the aarch64 baseline.
                    unsafe {
                        let value = |j: usize| vld1q_f64(from.add(j * from_stride + i).cast());
                        stream_pair(to.add(i * to_stride + j).cast(), [value(j), value(j + 1)]);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rustfft::num_complex::Complex64;

    use super::{Shape, copy, transpose};
    use crate::memory::{Array, Pages};

    #[test]
    fn whole_and_broken_tiles_arrive_and_nothing_else_changes() {
        for (rows, width, stride, pitch) in [(8, 4, 16, 8), (64, 8, 64, 72), (5, 3, 7, 6), (1, 1, 1, 1)] {
            let shape = Shape { rows, width, stride };
            let buffer: Vec<_> = (1..=rows * pitch).map(|i| Complex64::new(i as f64, -(i as f64))).collect();
            let [mut straight, mut across] =
                [(); 2].map(|()| Array::<Complex64>::zeroed(rows * stride, Pages::Default).expect("small"));
            copy(&buffer, pitch, &mut straight, shape);
            transpose(&buffer, pitch, &mut across, shape);
            for (row, column) in (0..rows * stride).map(|at| (at / stride, at % stride)) {
                let expected = match column < width {
                    true => [buffer[row * pitch + column], buffer[column * pitch + row]],
                    false => [Complex64::ZERO; 2],
                };
                assert_eq!([straight[row * stride + column], across[row * stride + column]], expected);
            }
        }
    }
}
