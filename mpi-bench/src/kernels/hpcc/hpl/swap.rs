//! A panel's row swaps in the columns to its right. The pivot rows become U, and the rows of the block take their places.
//!
//! Pivot rows are scattered, so each of their elements costs a cache miss. With several process rows, the block's rows therefore travel
//! first: one pass then takes a pivot row out and puts the other row in its place.

use std::collections::BTreeMap;
use std::ops::Range;

use super::super::doubling::{Scattered, hops};
use super::super::grid::Cyclic;
use super::matrix::{Grid, Matrix};
use super::panel::Panel;
use crate::memory::prefetch_l2;
use crate::mpi_raw::{recv, send, sendrecv};

const TAG: i32 = 18;
/// Elements of a cache line.
const LINE: usize = 8;
/// The block's rows are prefetched so many columns ahead.
const AHEAD: usize = 4;

/// Where a panel's pivoting takes the rows.
#[derive(Debug)]
pub(super) struct Swaps {
    /// The local rows of the block. They are on one process row, the holder, and the range is empty on the others.
    block: Range<usize>,
    /// Distance between the matrix's columns.
    ld: usize,
    /// The rows whose content becomes a row of the block. This process row's part is the first.
    pivots: Parts,
    /// The rows below the block that receive the old content of a row of the block. The holder's part is the first.
    displaced: Parts,
    /// This process row's part of `displaced`.
    own: usize,
}

/// A row on its process row, and the row of the block that it gives to or takes from.
#[derive(Debug, Clone, Copy)]
struct Move {
    local: usize,
    block_row: usize,
}

/// Rows on their way between process rows: one part for each of those, column by column.
#[derive(Debug)]
struct Parts {
    /// In the order of the parts.
    moves: Vec<Move>,
    /// The first of `moves` in each part, and their number at the end.
    starts: Vec<usize>,
    width: usize,
}

impl Parts {
    /// From (global row, block row). The first part is that of process row `first`.
    fn new(mut rows: Vec<(usize, usize)>, map: Cyclic, first: usize, width: usize) -> Self {
        let part = |&(row, _): &(usize, usize)| (map.owner(row) + map.procs - first) % map.procs;
        rows.sort_by_cached_key(part);
        let starts = (0..=map.procs).map(|at| rows.partition_point(|row| part(row) < at)).collect();
        let moves = rows.iter().map(|&(row, block_row)| Move { local: map.local(row), block_row });
        Self { moves: moves.collect(), starts, width }
    }

    /// Where these parts lie in the buffer.
    fn span(&self, parts: Range<usize>) -> Range<usize> {
        self.starts[parts.start] * self.width..self.starts[parts.end] * self.width
    }

    /// The moves of a part, and where its values for column `c` lie in the buffer.
    fn column(&self, part: usize, c: usize) -> (&[Move], Range<usize>) {
        let moves = &self.moves[self.starts[part]..self.starts[part + 1]];
        let first = self.starts[part] * self.width + c * moves.len();
        (moves, first..first + moves.len())
    }

    fn count(&self) -> usize {
        self.starts.len() - 1
    }
}

impl Swaps {
    /// For `width` local columns.
    pub(super) fn of(panel: &Panel, matrix: &Matrix, width: usize) -> Self {
        let (j0, jb, rows) = (panel.j0, panel.jb, matrix.rows);
        let mut content = BTreeMap::new();
        for (r, pivot) in panel.pivots().enumerate() {
            let here = content.get(&(j0 + r)).copied().unwrap_or(j0 + r);
            let there = content.get(&pivot).copied().unwrap_or(pivot);
            content.insert(j0 + r, there);
            content.insert(pivot, here);
        }
        let pivots = (0..jb).map(|r| (content.get(&(j0 + r)).copied().unwrap_or(j0 + r), r)).collect();
        // A row outside the block can only get what was in the block: contents move by exchanges with block rows.
        let displaced = content.range(j0 + jb..).map(|(&row, &from)| (row, from - j0)).collect();
        Self {
            block: panel.first_row..panel.first_row + panel.skip,
            ld: matrix.ld,
            pivots: Parts::new(pivots, rows, matrix.row, width),
            displaced: Parts::new(displaced, rows, rows.owner(j0), width),
            own: (matrix.row + rows.procs - rows.owner(j0)) % rows.procs,
        }
    }

    /// Moves this process row's pivot rows from whole `columns` to `pivots`, and fills their places: on the holder from the block, and
    /// elsewhere from what has `arrived`. On a single process row, that is all, and `pivots` is U.
    pub(super) fn apply(&self, columns: &mut [f64], arrived: &[f64], pivots: &mut [f64]) {
        for (c, column) in columns.chunks_exact_mut(self.ld).enumerate() {
            let (next, (moves, place)) = (column.as_ptr().wrapping_add(self.ld), self.pivots.column(0, c));
            self.prefetch_block(column);
            for (value, row) in pivots[place].iter_mut().zip(moves) {
                // The stores below hit the same lines.
                prefetch_l2(next.wrapping_add(row.local));
                *value = column[row.local];
            }
            let (moves, place) = self.displaced.column(self.own, c);
            if self.own == 0 {
                moves.iter().for_each(|row| column[row.local] = column[self.block.start + row.block_row]);
            } else {
                moves.iter().zip(&arrived[place]).for_each(|(row, value)| column[row.local] = *value);
            }
        }
    }

    fn prefetch_block(&self, column: &[f64]) {
        for row in self.block.clone().step_by(LINE) {
            prefetch_l2(column.as_ptr().wrapping_add(AHEAD * self.ld + row));
        }
    }

    /// Swaps the rows of all `columns` between process rows, in at most 2 log2(P) messages. `gathered` gets the pivot rows, for
    /// [`Self::sort`]. It and `scratch` are as long as U. Collective over the process column.
    pub(super) fn exchange(
        &self,
        columns: &mut [f64],
        grid: &Grid,
        scratch: &mut [f64],
        gathered: &mut [f64],
    ) {
        let comm = grid.in_col.comm();
        for (c, column) in columns.chunks_exact(self.ld).enumerate().take_while(|_| self.own == 0) {
            self.prefetch_block(column);
            let block = &column[self.block.clone()];
            for (moves, place) in (1..grid.p).map(|part| self.displaced.column(part, c)) {
                scratch[place].iter_mut().zip(moves).for_each(|(value, row)| *value = block[row.block_row]);
            }
        }
        for hop in hops(grid.row, grid.p).rev() {
            match hop.scattered(self.own, grid.p) {
                Some(Scattered::GoAhead(parts)) => {
                    send(comm, &scratch[self.displaced.span(parts)], hop.ahead as i32, TAG);
                }
                Some(Scattered::ComeFromBehind(parts)) => {
                    recv(comm, &mut scratch[self.displaced.span(parts)], hop.behind as i32, TAG);
                }
                None => {}
            }
        }
        self.apply(columns, scratch, gathered);
        for hop in hops(grid.row, grid.p) {
            let parts = hop.gathered(grid.p);
            let (sent, received) = (self.pivots.span(0..parts.len()), self.pivots.span(parts));
            let (held, rest) = gathered.split_at_mut(received.start);
            let into = (&mut rest[..received.len()], hop.ahead as i32);
            sendrecv(comm, (&held[sent], hop.behind as i32), into, TAG);
        }
    }

    /// Fills `u`, the columns of U from `first` on, with the pivot rows that [`Self::exchange`] has `gathered`.
    pub(super) fn sort(&self, gathered: &[f64], first: usize, u: &mut [f64]) {
        for (u, c) in u.chunks_exact_mut(self.pivots.moves.len()).zip(first..) {
            for (moves, place) in (0..self.pivots.count()).map(|part| self.pivots.column(part, c)) {
                moves.iter().zip(&gathered[place]).for_each(|(row, value)| u[row.block_row] = *value);
            }
        }
    }
}
