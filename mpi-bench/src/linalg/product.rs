//! Cache blocking of the matrix product, after Goto.
//!
//! One panel of B stays in L1 while the panels of a packed block of A stream past it from L2; the packed block of B
//! lives in L3. Each panel of B is packed just before its first use. Nothing is allocated after `new`.

use super::cache::Caches;
use super::tile::{CHUNK, LARGEST, Operands, Tile, candidates};
use super::{Mat, MatMut, fits};
use crate::error::Result;
use crate::memory::{Array, Pages};
use crate::watchdog::timed_out;

/// Maximum bytes of a packed block of B. A larger block means repacking A less often.
const MAX_B_BYTES: usize = 10 << 20;
/// With up to this many panels of B, reading A in place is cheaper than packing it.
const THIN: usize = 6;
/// Elements of a cache line.
const LINE: usize = 8;

/// A GEMM micro-kernel with its packing buffers, allocated up front to keep page faults out of timed regions.
pub struct Product {
    tile: &'static Tile,
    /// Maximum block length along k.
    depth: usize,
    a: Array<f64>,
    b: Array<f64>,
}

impl std::fmt::Debug for Product {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Product({}, {} steps)", self.tile.name, self.depth)
    }
}

/// The block length along k with which a panel of B fills half of L1.
fn max_depth(tile: &Tile, caches: Caches) -> usize {
    (caches.l1 / 2 / 8 / tile.cols).clamp(64, 512) / 8 * 8
}

/// Lengths of the packing buffers for A and B, for an m x k by k x n product.
fn buffer_lens(
    tile: &Tile,
    depth: usize,
    caches: Caches,
    (m, n, k): (usize, usize, usize),
) -> (usize, usize) {
    // The L2 cache also holds the panels of B and the tiles of C that pass through it.
    let rows = caches.l2 / 8 * 3 / 8 / depth / tile.rows * tile.rows;
    let cols = (caches.l3_share / 2).min(MAX_B_BYTES) / 8 / depth / tile.cols * tile.cols;
    let steps = depth.min(k.max(1));
    let words_of = |most: usize, all: usize, unit: usize| {
        (most.max(unit) * depth).min(all.max(1).next_multiple_of(unit) * steps)
    };
    (words_of(rows, m, tile.rows), words_of(cols, n, tile.cols))
}

impl Product {
    /// Allocates for products of up to m x k by k x n. Larger ones still work, but more slowly.
    ///
    /// # Errors
    /// Out of memory.
    pub fn new(most: (usize, usize, usize)) -> Result<Self> {
        // The list is never empty, because it ends with a portable tile.
        let tile = candidates()[0];
        Self::with(tile, Caches::detect(), most)
    }

    /// The total length of the buffers that [`Self::new`] allocates.
    pub(crate) fn words(most: (usize, usize, usize)) -> usize {
        let (tile, caches) = (candidates()[0], Caches::detect());
        let (a, b) = buffer_lens(tile, max_depth(tile, caches), caches, most);
        a + b
    }

    fn with(tile: &'static Tile, caches: Caches, most: (usize, usize, usize)) -> Result<Self> {
        let depth = max_depth(tile, caches);
        let (a, b) = buffer_lens(tile, depth, caches, most);
        Ok(Self { tile, depth, a: Array::scratch(a, Pages::Huge)?, b: Array::scratch(b, Pages::Huge)? })
    }

    /// `C <- beta C + alpha A B`, with A m x k, B k x n, C m x n. As in BLAS, C is not read if beta is zero, nor A and B
    /// if alpha is. Returns early on a timeout.
    ///
    /// # Panics
    /// A slice is too short for its shape.
    pub fn gemm(
        &mut self,
        (m, n, k): (usize, usize, usize),
        alpha: f64,
        a: Mat<'_>,
        b: Mat<'_>,
        beta: f64,
        c: &mut MatMut<'_>,
    ) {
        assert!(fits(a.data.len(), m, k, a.ld) && fits(b.data.len(), k, n, b.ld), "gemm: operand too short");
        assert!(fits(c.data.len(), m, n, c.ld), "gemm: result too short");
        if m == 0 || n == 0 {
            return;
        }
        if k == 0 || alpha == 0.0 {
            return scale((m, n), beta, c);
        }
        let most = self.depth.min(self.a.len() / self.tile.rows).min(self.b.len() / self.tile.cols);
        let depth = block_size(k, most, 8);
        let width = block_size(n, self.b.len() / depth, self.tile.cols);
        for left in (0..n).step_by(width) {
            for start in (0..k).step_by(depth) {
                if timed_out() {
                    return;
                }
                let mut block = Block {
                    alpha,
                    a: a.rest(0, start),
                    b: b.rest(start, left),
                    beta: if start == 0 { beta } else { 1.0 },
                    c: MatMut { data: &mut c.data[left * c.ld..], ld: c.ld },
                    height: m,
                    width: width.min(n - left),
                    depth: depth.min(k - start),
                };
                self.block(&mut block);
            }
        }
    }

    /// Multiplies one block of B by the matching columns of A.
    fn block(&mut self, block: &mut Block<'_>) {
        let (tile, depth) = (self.tile, block.depth);
        let thin = block.width <= THIN * tile.cols;
        let step = if thin { tile.rows } else { block_size(block.height, self.a.len() / depth, tile.rows) };
        let (panels, chunks) = (block.width.div_ceil(tile.cols), (depth / CHUNK).max(1));
        for top in (0..block.height).step_by(step) {
            let height = step.min(block.height - top);
            let a = block.a.rest(top, 0);
            let in_place = thin && height == tile.rows;
            if !in_place {
                (tile.pack_a)(a, height, depth, &mut self.a);
            }
            // All divisions stay out here: on a Xeon, a few for each tile cost 2 % of the time.
            let beside = height.div_ceil(tile.rows);
            let (b_share, a_step) = (tile.cols * depth / beside, (height + LINE).div_ceil(chunks).min(LINE));
            let mut tiles_left = panels * beside;
            for left in (0..panels).map(|panel| panel * tile.cols) {
                let cols = tile.cols.min(block.width - left);
                let b = &mut self.b[left * depth..];
                if top == 0 {
                    (tile.pack_b)(block.alpha, block.b.rest(0, left), cols, depth, b);
                }
                for (at, row) in (0..beside).map(|at| (at, at * tile.rows)) {
                    let a = if in_place { a } else { Mat { data: &self.a[row * depth..], ld: tile.rows } };
                    // Its share of the next panel of B, which on the first pass is not packed yet.
                    let next_b = match top {
                        0 => block.b.rest(0, left + tile.cols + at.min(tile.cols - 1)).data.as_ptr(),
                        _ => b.as_ptr().wrapping_add(tile.cols * depth + at * b_share),
                    };
                    // A column of the next block of A. Only the last tiles fetch one, or it would be evicted again.
                    let next_a = match depth.checked_sub(tiles_left).filter(|_| top + height < block.height) {
                        Some(column) => (block.a.rest(top + height, column).data.as_ptr(), a_step),
                        None => (b.as_ptr(), 0),
                    };
                    tiles_left -= 1;
                    let operands = Operands { depth, a, b, cols, next_a, next_b };
                    block.tile(tile, &operands, (top + row, left), tile.rows.min(height - row));
                }
            }
        }
    }
}

/// A product whose B fits into its buffer.
struct Block<'a> {
    alpha: f64,
    a: Mat<'a>,
    b: Mat<'a>,
    beta: f64,
    c: MatMut<'a>,
    height: usize,
    width: usize,
    depth: usize,
}

impl Block<'_> {
    /// Computes the tile of C at (`top`, `left`), of which `rows` rows are inside the matrix.
    fn tile(&mut self, tile: &Tile, operands: &Operands<'_>, (top, left): (usize, usize), rows: usize) {
        let ld = self.c.ld;
        let c = &mut self.c.data[top + left * ld..];
        if rows == tile.rows {
            return (tile.run)(operands, self.beta, c, ld);
        }
        let mut whole = [0.0; LARGEST];
        (tile.run)(operands, 0.0, &mut whole, tile.rows);
        for (column, from) in c.chunks_mut(ld).zip(whole.chunks(tile.rows)).take(operands.cols) {
            for (value, &sum) in column[..rows].iter_mut().zip(from) {
                *value = if self.beta == 0.0 { sum } else { self.beta * *value + sum };
            }
        }
    }
}

/// A block size that splits `all` evenly, is a multiple of `unit` and does not exceed `most`.
fn block_size(all: usize, most: usize, unit: usize) -> usize {
    let most = (most / unit * unit).max(1);
    all.div_ceil(all.div_ceil(most)).next_multiple_of(unit).min(most)
}

/// `C <- beta C`
fn scale((m, n): (usize, usize), beta: f64, c: &mut MatMut<'_>) {
    for column in c.data.chunks_mut(c.ld).take(n) {
        for value in &mut column[..m] {
            *value = if beta == 0.0 { 0.0 } else { beta * *value };
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::unpacked::tests::WIDTHS;
    use super::{Caches, Mat, MatMut, Product, block_size, candidates};

    /// Small enough for many blocks in small products.
    const SMALL: Caches = Caches { l1: 1 << 10, l2: 96 << 10, l3_share: 64 << 10 };

    fn numbers(len: usize, seed: f64) -> Vec<f64> {
        (0..len).map(|i| (i as f64 * 0.7 + seed).sin()).collect()
    }

    type Shape = (usize, usize, usize);

    fn compare(product: &mut Product, shape: Shape, more: Shape, (alpha, beta): (f64, f64)) {
        let name = format!("{product:?}");
        check(&name, |a, b, c| product.gemm(shape, alpha, a, b, beta, c), shape, more, (alpha, beta));
    }

    /// Compares `gemm` with the definition. The columns of A, B and C are `more` longer than the matrices.
    fn check(
        name: &str,
        gemm: impl FnOnce(Mat<'_>, Mat<'_>, &mut MatMut<'_>),
        (m, n, k): (usize, usize, usize),
        more: (usize, usize, usize),
        (alpha, beta): (f64, f64),
    ) {
        let (lda, ldb, ldc) = (m + more.0, k + more.1, m + more.2);
        let (a, b) = (numbers(lda * k, 1.0), numbers(ldb * n, 2.0));
        let mut before = numbers(ldc * n, 3.0);
        if beta == 0.0 {
            before.fill(f64::NAN);
        }
        let mut c = before.clone();
        let (of_a, of_b) = (Mat { data: &a, ld: lda }, Mat { data: &b, ld: ldb });
        gemm(of_a, of_b, &mut MatMut { data: &mut c, ld: ldc });
        for (at, (got, old)) in c.iter().zip(&before).enumerate() {
            let (i, j) = (at % ldc, at / ldc);
            if i >= m {
                assert_eq!(got.to_bits(), old.to_bits(), "{name}: ({i}, {j}) is not of the matrix");
                continue;
            }
            let sum: f64 = (0..k).map(|l| a[i + l * lda] * b[l + j * ldb]).sum();
            let want = alpha * sum + if beta == 0.0 { 0.0 } else { beta * old };
            let close = (got - want).abs() <= 1e-13 * (k as f64 + 1.0) * (1.0 + alpha.abs());
            assert!(close, "{name}: {m} x {n} x {k}: ({i}, {j}) is {got}, not {want}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]
        #[test]
        fn every_tile_agrees_with_the_definition_on_any_shape(
            shape in (0..150_usize, 0..90_usize, 0..150_usize),
            more in (0..9_usize, 0..9_usize, 0..9_usize),
            alpha in prop_oneof![Just(1.0), Just(-1.0), Just(0.0), -2.0..2.0],
            beta in prop_oneof![Just(1.0), Just(0.0), -2.0..2.0],
        ) {
            for tile in candidates() {
                let mut product = Product::with(tile, SMALL, shape).expect("small");
                compare(&mut product, shape, more, (alpha, beta));
            }
        }
    }

    #[test]
    fn the_unpacked_product_agrees_with_the_definition_at_every_edge() {
        for (name, gemm) in WIDTHS {
            for (m, n) in (0..60).flat_map(|m| [(m, m % 21), (m, 15)]) {
                let (shape, beta) = ((m, n, (m + n) % 5), [0.0, 1.0, -0.5][m % 3]);
                check(name, |a, b, c| gemm(shape, 1.5, a, b, beta, c), shape, (m % 2, 1, n % 3), (1.5, beta));
            }
        }
    }

    #[test]
    fn a_product_larger_than_said_is_computed_too() {
        for tile in candidates() {
            for said in [(0, 0, 0), (1, 1, 1), (30, 500, 3)] {
                let mut product = Product::with(tile, SMALL, said).expect("small");
                compare(&mut product, (70, 41, 90), (0, 1, 2), (1.5, -0.5));
            }
        }
    }

    #[test]
    fn one_set_of_buffers_serves_products_of_all_kinds() {
        let mut product = Product::new((300, 200, 500)).expect("small");
        for shape in [(300, 200, 500), (1, 1, 1), (300, 8, 40), (49, 24, 500), (24, 200, 1), (300, 200, 7)] {
            compare(&mut product, shape, (3, 0, 5), (-1.0, 1.0));
        }
    }

    #[test]
    fn neither_factor_is_read_when_alpha_is_zero() {
        let (a, mut c) = ([f64::NAN; 4], [1.0, 2.0, 3.0, 4.0]);
        let of_a = Mat { data: &a, ld: 2 };
        let mut product = Product::new((2, 2, 2)).expect("small");
        product.gemm((2, 2, 2), 0.0, of_a, of_a, 2.0, &mut MatMut { data: &mut c, ld: 2 });
        assert_eq!(c, [2.0, 4.0, 6.0, 8.0]);
    }

    #[test]
    fn columns_of_a_that_follow_each_other_in_place_are_taken_as_such() {
        for tile in candidates() {
            for more in [0, 1] {
                let shape = (tile.rows, tile.cols + 1, 75);
                let mut product = Product::with(tile, SMALL, shape).expect("small");
                compare(&mut product, shape, (more, 0, 0), (1.5, -0.5));
            }
        }
    }

    #[test]
    fn parts_are_even() {
        assert_eq!(
            (block_size(3264, 384, 8), block_size(3264, 240, 24), block_size(5, 384, 8)),
            (368, 240, 8)
        );
        assert_eq!((block_size(192, 384, 8), block_size(1, 7, 8), block_size(100, 50, 10)), (192, 1, 50));
    }
}
