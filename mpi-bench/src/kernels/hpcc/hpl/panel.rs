//! Recursive factorisation of one block column, with partial pivoting, by the ranks of a process column.
//!
//! A panel is a single buffer, so it can be broadcast without packing. It holds the pivoted top block (`jb` x `jb`, with L11 below the
//! diagonal and U11 on and above it), then the pivot row indices, then W (`m` x `jb`), the rows that this process row owns. In the
//! process row that holds the diagonal block, the first `jb` rows of W are unused after pivoting: their values have moved to the top
//! block, of which every process row keeps a copy.

use super::super::doubling::hops;
use super::super::grid::Cyclic;
use super::columns::{eliminate, scale};
use super::matrix::{Grid, Matrix};
use crate::error::Result;
use crate::linalg::{Mat, MatMut, Product};
use crate::memory::Buffer;
use crate::mpi_raw::sendrecv_counted;

const TAG: i32 = 19;
/// Panel width at which the recursion stops.
pub(super) const BASE: usize = 12;

/// Block column `j0 .. j0 + jb`, factorised or about to be received.
#[derive(Debug)]
pub(super) struct Panel {
    pub(super) j0: usize,
    pub(super) jb: usize,
    /// How the matrix's rows are distributed, the distance between its local columns, and the local row at which W begins.
    rows: Cyclic,
    ld: usize,
    pub(super) first_row: usize,
    /// Number of local rows of W.
    pub(super) m: usize,
    /// The first row of W that belongs to L21.
    pub(super) skip: usize,
    pub(super) buffer: Buffer<f64>,
}

/// Buffer length for a panel of `jb` columns and `m` rows of W.
pub(super) fn words(jb: usize, m: usize) -> usize {
    jb * (jb + 1 + m)
}

impl Panel {
    /// Allocates for the largest block column of the matrix.
    pub(super) fn new(matrix: &Matrix) -> Result<Self> {
        let buffer = Buffer::new(words(matrix.rows.nb, matrix.height()))?;
        Ok(Self { j0: 0, jb: 0, rows: matrix.rows, ld: matrix.ld, first_row: 0, m: 0, skip: 0, buffer })
    }

    /// Resizes the panel for block column `block`, leaving its content undefined.
    pub(super) fn shape(&mut self, matrix: &Matrix, block: usize) {
        self.j0 = block * matrix.rows.nb;
        self.jb = matrix.rows.block_len(block);
        self.first_row = matrix.first_row(self.j0);
        self.m = matrix.height() - self.first_row;
        self.skip = if matrix.rows.owner(self.j0) == matrix.row { self.jb } else { 0 };
        self.buffer.set_len(words(self.jb, self.m));
    }

    /// L11 and U11, jb x jb.
    pub(super) fn top(&self) -> &[f64] {
        &self.buffer[..self.jb * self.jb]
    }

    /// For each row of the block, the global row that it was exchanged with.
    pub(super) fn pivots(&self) -> impl Iterator<Item = usize> + '_ {
        self.buffer[self.jb * self.jb..][..self.jb].iter().map(|&row| row as usize)
    }

    /// This process row's part of L21: `m - skip` rows, column-major with leading dimension `m`.
    pub(super) fn l21(&self) -> &[f64] {
        let start = self.jb * (self.jb + 1) + self.skip;
        self.buffer.get(start..).unwrap_or_default()
    }

    /// Takes the block column out of the matrix's local `columns`, which begin with it. Factorises it, and writes U11 back for the final
    /// back substitution.
    pub(super) fn factorise(&mut self, columns: &mut [f64], grid: &Grid, product: &mut Product) {
        let Self { jb, m, rows, ld, first_row, .. } = *self;
        let (head, w) = self.buffer.split_at_mut(jb * (jb + 1));
        for (c, column) in w.chunks_exact_mut(m.max(1)).enumerate() {
            column.copy_from_slice(&columns[first_row + c * ld..][..m]);
        }
        let (top, pivots) = head.split_at_mut(jb * jb);
        let mut work = Work {
            jb,
            m,
            diagonal: self.skip > 0,
            first_row,
            rows,
            grid,
            top,
            pivots,
            w,
            best: Vec::new(),
            theirs: Vec::new(),
            product,
        };
        work.recurse(0, jb);
        if self.skip > 0 {
            for c in 0..jb {
                let target = &mut columns[first_row + c * ld..][..jb];
                target.copy_from_slice(&self.buffer[c * jb..][..jb]);
            }
        }
    }
}

/// A panel being factorised.
struct Work<'a> {
    jb: usize,
    m: usize,
    /// Whether this process row holds the diagonal block.
    diagonal: bool,
    first_row: usize,
    rows: Cyclic,
    grid: &'a Grid,
    top: &'a mut [f64],
    pivots: &'a mut [f64],
    w: &'a mut [f64],
    /// The best pivot so far: its size, its global row, its `jb` values, and those of the row that it replaces once they are known.
    best: Vec<f64>,
    /// The same from another process row.
    theirs: Vec<f64>,
    product: &'a mut Product,
}

impl Work<'_> {
    /// The first row of W that is still unpivoted once `done` columns have been factorised.
    fn first_active_row(&self, done: usize) -> usize {
        if self.diagonal { done } else { 0 }
    }

    /// Factorises columns `from .. from + width`: recurses into the left half, computes U12, updates the right half and recurses into it.
    fn recurse(&mut self, from: usize, width: usize) {
        if width <= BASE {
            return self.base(from, width);
        }
        let half = width / 2;
        let middle = from + half;
        self.recurse(from, half);
        for j in middle..from + width {
            self.forward(from, middle, j);
        }
        let rows = self.first_active_row(middle);
        let (jb, m) = (self.jb, self.m);
        let (left, right) = self.w.split_at_mut(middle * m);
        if m > rows {
            let l = Mat { data: &left[from * m + rows..], ld: m };
            let u = Mat { data: &self.top[from + middle * jb..], ld: jb };
            let mut c = MatMut { data: &mut right[rows..], ld: m };
            self.product.gemm((m - rows, width - half, half), -1.0, l, u, 1.0, &mut c);
        }
        self.recurse(middle, width - half);
    }

    /// Forward substitution with the unit lower triangle, on rows `from .. to` of the top block's column `j`.
    fn forward(&mut self, from: usize, to: usize, j: usize) {
        let (left, column) = self.top.split_at_mut(j * self.jb);
        for i in from..to {
            let u = column[i];
            let l = &left[i * self.jb..][..to];
            for row in i + 1..to {
                column[row] -= l[row] * u;
            }
        }
    }

    /// Base case: updates each column with the previous ones in one pass, then pivots and scales it.
    fn base(&mut self, from: usize, width: usize) {
        for j in from..from + width {
            self.forward(from, j, j);
            let (rows, m) = (self.first_active_row(j), self.m);
            let (left, right) = self.w.split_at_mut(j * m);
            let factors = &self.top[from + j * self.jb..][..j - from];
            let earlier = left.get(from * m + rows..).unwrap_or_default();
            let at = eliminate(&mut right[rows..m], earlier, m, factors).map(|at| at + rows);
            self.pivot(j, at);
            let rows = self.first_active_row(j + 1);
            let pivot = self.top[j + j * self.jb];
            if pivot != 0.0 {
                scale(&mut self.w[j * m + rows..(j + 1) * m], 1.0 / pivot);
            }
        }
    }

    /// Swaps the best pivot candidate of all process rows with row `j`.
    fn pivot(&mut self, j: usize, candidate: Option<usize>) {
        if self.grid.p == 1 {
            // One process row: it holds the diagonal, and a candidate exists because row j itself is one.
            let at = candidate.unwrap_or(j);
            self.pivots[j] = self.global(at);
            for c in 0..self.jb {
                self.top[j + c * self.jb] = self.w[at + c * self.m];
                self.w[at + c * self.m] = self.w[j + c * self.m];
            }
            return;
        }
        self.select_pivot(j, candidate);
        let (pivot_row, displaced) = self.best[2..].split_at(self.jb);
        self.pivots[j] = self.best[1];
        for (c, value) in pivot_row.iter().enumerate() {
            self.top[j + c * self.jb] = *value;
        }
        if let Some(at) = candidate.filter(|&at| self.global(at).total_cmp(&self.best[1]).is_eq()) {
            for (c, value) in displaced.iter().enumerate() {
                self.w[at + c * self.m] = *value;
            }
        }
    }

    /// The global index of a row of W, as it is stored and sent.
    fn global(&self, at: usize) -> f64 {
        self.rows.global(self.first_row + at, self.grid.row) as f64
    }

    /// Leaves the largest candidate of all process rows in `best`, and row `j` behind it. Ties go to the lowest global row.
    fn select_pivot(&mut self, j: usize, candidate: Option<usize>) {
        let (w, m, jb, short) = (&*self.w, self.m, self.jb, 2 + self.jb);
        let row = |at: usize| (0..jb).map(move |c| w[at + c * m]);
        let head = candidate.map_or([-1.0, 0.0], |at| [w[at + j * m].abs(), self.global(at)]);
        let (best, theirs) = (&mut self.best, &mut self.theirs);
        best.clear();
        best.extend(head.into_iter().chain(candidate.into_iter().flat_map(row)));
        best.resize(short, 0.0);
        if self.diagonal {
            best.extend(row(j));
        }
        theirs.resize(short + jb, 0.0);
        for hop in hops(self.grid.row, self.grid.p) {
            let (out, into) = ((&best[..], hop.ahead as i32), (&mut theirs[..], hop.behind as i32));
            if sendrecv_counted(self.grid.in_col.comm(), out, into, TAG) > best.len() {
                best.extend(&theirs[short..]);
            }
            if theirs[0].total_cmp(&best[0]).then(best[1].total_cmp(&theirs[1])).is_gt() {
                best[..short].copy_from_slice(&theirs[..short]);
            }
        }
    }
}
