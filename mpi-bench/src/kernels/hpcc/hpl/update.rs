//! The trailing update: row swaps, triangular solve and rank-jb update of the columns to the right of a panel. The rank's threads take
//! these columns piece by piece.

use std::mem::take;
use std::sync::{Mutex, PoisonError};

use super::matrix::{Grid, Matrix};
use super::panel::Panel;
use super::swap::Swaps;
use crate::error::Result;
use crate::linalg::{Mat, MatMut, Product};
use crate::memory::Buffer;

/// Order of the diagonal blocks of L11 that are inverted: larger ones cost flops, smaller ones make thin products. It is a
/// multiple of the rows of every tile.
const INVERTED_BLOCK_SIZE: usize = 48;
/// U is gathered, solved and stored so many columns at a time, which stay in L2 meanwhile.
const SOLVED_COLUMNS: usize = 96;
const BLOCK_WORDS: usize = INVERTED_BLOCK_SIZE * SOLVED_COLUMNS;
/// The fewest columns that a thread takes. L21 is packed anew for each piece.
const MIN_PIECE: usize = 96;

/// The rows of U, and as much room for their way between process rows.
#[derive(Debug)]
pub(super) struct Rows {
    u: Buffer<f64>,
    travelling: Buffer<f64>,
}

/// What one thread needs for the update and for a panel.
#[derive(Debug)]
pub(super) struct Workspace {
    pub(super) product: Product,
    /// Some rows of a piece of U.
    block: Buffer<f64>,
}

/// Total length of [`Rows`] and the workspaces, for a local matrix of this size, block size `nb` and `p` process rows.
pub(super) fn words(nb: usize, (height, width): (usize, usize), p: usize, threads: usize) -> usize {
    let product = Product::words(largest_product(nb, (height, width), threads));
    p.min(2) * nb * width + threads * (BLOCK_WORDS + product)
}

fn largest_product(nb: usize, (height, width): (usize, usize), threads: usize) -> (usize, usize, usize) {
    (height, piece_width(width, threads).max(nb), nb)
}

/// The columns that a thread takes of those that are `left`. Pieces shrink, so that all threads end together.
fn piece_width(left: usize, threads: usize) -> usize {
    left.div_ceil(threads).max(MIN_PIECE).min(left)
}

impl Rows {
    /// Allocates for the largest panel of the matrix.
    pub(super) fn new(matrix: &Matrix, grid: &Grid) -> Result<Self> {
        let words = matrix.rows.nb * matrix.width();
        Ok(Self { u: Buffer::new(words)?, travelling: Buffer::new(if grid.p > 1 { words } else { 0 })? })
    }
}

impl Workspace {
    /// Allocates for one of `threads` threads.
    pub(super) fn new(matrix: &Matrix, threads: usize) -> Result<Self> {
        let (nb, width) = (matrix.rows.nb, matrix.width());
        Ok(Self {
            product: Product::new(largest_product(nb, (matrix.height(), width), threads))?,
            block: Buffer::new(BLOCK_WORDS)?,
        })
    }
}

/// Whole local columns, and their part of U.
#[derive(Debug)]
pub(super) struct Piece<'a> {
    pub(super) columns: &'a mut [f64],
    u: &'a mut [f64],
    /// The number of U's columns before them.
    first: usize,
}

/// The update by one panel.
#[derive(Debug)]
pub(super) struct Update<'a> {
    jb: usize,
    top: &'a [f64],
    l21: Mat<'a>,
    /// The first local row of the panel, and how many from there on belong to U.
    first_row: usize,
    skip: usize,
    /// Distance between the matrix's columns.
    ld: usize,
    /// Inverses of the diagonal blocks of L11, `INVERTED_BLOCK_SIZE` x `INVERTED_BLOCK_SIZE` each.
    inverses: Vec<f64>,
    swaps: Swaps,
    /// The pivot rows of all process rows. If there is only one, each piece makes its own swaps instead.
    gathered: Option<&'a [f64]>,
    threads: usize,
    /// The columns that no thread has taken yet.
    rest: Mutex<Piece<'a>>,
}

impl<'a> Update<'a> {
    /// Does what needs other ranks. Collective over the process column.
    pub(super) fn begin(
        matrix: &'a mut Matrix,
        grid: &Grid,
        panel: &'a Panel,
        rows: &'a mut Rows,
        threads: usize,
    ) -> Self {
        let (jb, ld, from) = (panel.jb, matrix.ld, matrix.first_col(panel.j0 + panel.jb));
        let width = matrix.width() - from;
        let (swaps, columns) = (Swaps::of(panel, matrix, width), &mut matrix.data[from * ld..]);
        rows.u.set_len(jb * width);
        if grid.p > 1 && width > 0 {
            rows.travelling.set_len(rows.u.len());
            swaps.exchange(columns, grid, &mut rows.u, &mut rows.travelling);
        }
        Self {
            jb,
            top: panel.top(),
            l21: Mat { data: panel.l21(), ld: panel.m },
            first_row: panel.first_row,
            skip: panel.skip,
            ld,
            inverses: inverses(jb, panel.top()),
            swaps,
            gathered: (grid.p > 1).then_some(&rows.travelling[..]),
            threads,
            rest: Mutex::new(Piece { columns, u: &mut rows.u, first: 0 }),
        }
    }

    /// Takes the next columns; `width` gets the number of those that are left.
    pub(super) fn take(&self, width: impl FnOnce(usize) -> usize) -> Piece<'a> {
        let mut rest = self.rest.lock().unwrap_or_else(PoisonError::into_inner);
        let width = width(rest.u.len() / self.jb);
        let (columns, u);
        (columns, rest.columns) = take(&mut rest.columns).split_at_mut(width * self.ld);
        (u, rest.u) = take(&mut rest.u).split_at_mut(width * self.jb);
        rest.first += width;
        Piece { columns, u, first: rest.first - width }
    }

    /// Updates the next piece, of at most so many columns. Returns whether there was one.
    pub(super) fn step(&self, most: usize, workspace: &mut Workspace) -> bool {
        let mut piece = self.take(|left| piece_width(left, self.threads).min(most));
        let is_any = !piece.u.is_empty();
        if is_any {
            self.apply(&mut piece, workspace);
        }
        is_any
    }

    /// Updates pieces until none is left.
    pub(super) fn finish(&self, workspace: &mut Workspace) {
        while self.step(usize::MAX, workspace) {}
    }

    /// Updates a piece, which must not be empty.
    pub(super) fn apply(&self, Piece { columns, u, first }: &mut Piece<'_>, workspace: &mut Workspace) {
        let (jb, ld) = (self.jb, self.ld);
        let parts = columns.chunks_mut(SOLVED_COLUMNS * ld).zip(u.chunks_mut(SOLVED_COLUMNS * jb));
        for ((columns, u), first) in parts.zip((*first..).step_by(SOLVED_COLUMNS)) {
            match self.gathered {
                Some(gathered) => self.swaps.sort(gathered, first, u),
                None => self.swaps.apply(columns, &[], u),
            }
            self.solve(u, workspace);
            if self.skip > 0 {
                for (column, u) in columns.chunks_exact_mut(ld).zip(u.chunks_exact(jb)) {
                    column[self.first_row..][..jb].copy_from_slice(u);
                }
            }
        }
        let shape = (self.l21.ld - self.skip, u.len() / jb, jb);
        if shape.0 > 0 {
            let mut c = MatMut { data: &mut columns[self.first_row + self.skip..], ld };
            workspace.product.gemm(shape, -1.0, self.l21, Mat { data: u, ld: jb }, 1.0, &mut c);
        }
    }

    /// U <- L11^-1 U, block by block from the top: the rows above are subtracted, then the inverted block is applied.
    fn solve(&self, u: &mut [f64], Workspace { product, block }: &mut Workspace) {
        let (jb, width) = (self.jb, u.len() / self.jb);
        for start in (0..jb).step_by(INVERTED_BLOCK_SIZE) {
            let order = INVERTED_BLOCK_SIZE.min(jb - start);
            block.set_len(order * width);
            for (c, column) in block.chunks_exact_mut(order).enumerate() {
                column.copy_from_slice(&u[start + c * jb..][..order]);
            }
            if start > 0 {
                let (l, above) = (Mat { data: &self.top[start..], ld: jb }, Mat { data: u, ld: jb });
                product.gemm(
                    (order, width, start),
                    -1.0,
                    l,
                    above,
                    1.0,
                    &mut MatMut { data: block, ld: order },
                );
            }
            let inverse =
                Mat { data: &self.inverses[start * INVERTED_BLOCK_SIZE..], ld: INVERTED_BLOCK_SIZE };
            let mut solved = MatMut { data: &mut u[start..], ld: jb };
            product.gemm(
                (order, width, order),
                1.0,
                inverse,
                Mat { data: block, ld: order },
                0.0,
                &mut solved,
            );
        }
    }
}

/// Inverts the diagonal blocks of the unit lower triangle of `top`.
fn inverses(jb: usize, top: &[f64]) -> Vec<f64> {
    const WORDS: usize = INVERTED_BLOCK_SIZE * INVERTED_BLOCK_SIZE;
    let mut inverses = vec![0.0; jb.div_ceil(INVERTED_BLOCK_SIZE) * WORDS];
    for (block, inverse) in inverses.as_chunks_mut::<WORDS>().0.iter_mut().enumerate() {
        let start = block * INVERTED_BLOCK_SIZE;
        let order = INVERTED_BLOCK_SIZE.min(jb - start);
        for c in 0..order {
            let column = &mut inverse[c * INVERTED_BLOCK_SIZE..][..order];
            column[c] = 1.0;
            for k in c..order {
                let value = column[k];
                let l = &top[start + (start + k) * jb..][..order];
                for row in k + 1..order {
                    column[row] -= l[row] * value;
                }
            }
        }
    }
    inverses
}
