//! One long complex transform as two short ones (the six-step method), over one rank or a power of two of ranks.
//!
//! n = n1 n2 points x[j], j = j1 n2 + j2, lie in blocks over the ranks, and so does the result X[k], k = k2 n1 + k1:
//! columns of the n1 x n2 matrix are transformed over j1, multiplied by w^(j2 k1), then rows over j2. Between ranks the
//! matrix is transposed by three MPI_Alltoall. On one rank those vanish, and two passes over memory remain, from one array
//! into the other and back.
//! Factors w^e come from two tables of about sqrt(n) entries, never n.

use rustfft::num_complex::Complex64;

use super::columns::{Columns, Factors, WIDTH};
use super::tiles::{Shape, copy, transpose};
use crate::error::Result;
use crate::memory::{Array, Pages, as_reals, as_reals_mut, stream_end};
use crate::mpi_raw::all_to_all;
use crate::team::Team;
use crate::watchdog::timed_out;

/// Sizes, tables and buffers of a transform.
pub(super) struct Plan {
    n1: usize,
    n2: usize,
    ranks: usize,
    rank: usize,
    first: Columns,
    second: Columns,
    roots: Roots,
    factors: Factors,
    /// The results for [`WIDTH`] columns.
    rows: Array<Complex64>,
    /// Seconds of each step of the last transform: sort, send, columns, send, rows, send, sort.
    pub(super) steps: [f64; 7],
}

impl Plan {
    /// For 2^`log_n` points over `ranks` ranks, a power of two whose square divides 2^`log_n`.
    pub(super) fn new(log_n: u32, ranks: usize, rank: usize) -> Result<Self> {
        let n1 = 1usize << (log_n / 2);
        let n2 = 1usize << (log_n - log_n / 2);
        let (m1, m2) = (n1 / ranks, n2 / ranks);
        Ok(Self {
            n1,
            n2,
            ranks,
            rank,
            first: Columns::new(n1, |j1| j1 * m2),
            second: Columns::new(n2, |j2| row_in_strip(j2, m1, m2)),
            roots: Roots::new(log_n),
            factors: Factors::new(n1),
            rows: Array::scratch(n2 * WIDTH, Pages::Huge)?,
            steps: [0.0; 7],
        })
    }

    /// Points on each rank.
    pub(super) fn local_len(&self) -> usize {
        self.n1 * self.n2 / self.ranks
    }

    /// Transforms this rank's block in `data`, leaving the result there in natural order. `work` is scratch; the two
    /// arrays may be swapped.
    pub(super) fn forward(&mut self, team: &Team, data: &mut Array<Complex64>, work: &mut Array<Complex64>) {
        let (m1, m2) = (self.n1 / self.ranks, self.n2 / self.ranks);
        let mut begin = mpi::time();
        let mut lap = || {
            let now = mpi::time();
            now - std::mem::replace(&mut begin, now)
        };
        if self.ranks == 1 {
            self.transform_columns(data, work, 0);
            self.steps[2] = lap();
            self.transform_rows(work, data);
            self.steps[4] = lap();
            return;
        }
        for (j1, row) in data.chunks_exact(self.n2).enumerate() {
            for (to, segment) in row.chunks_exact(m2).enumerate() {
                work[(to * m1 + j1) * m2..][..m2].copy_from_slice(segment);
            }
        }
        self.steps[0] = lap();
        all_to_all(team.comm(), as_reals(work), as_reals_mut(data));
        self.steps[1] = lap();
        self.transform_columns(data, work, self.rank * m2);
        self.steps[2] = lap();
        all_to_all(team.comm(), as_reals(work), as_reals_mut(data));
        self.steps[3] = lap();
        self.transform_rows(data, work);
        self.steps[4] = lap();
        all_to_all(team.comm(), as_reals(work), as_reals_mut(data));
        self.steps[5] = lap();
        for (from, block) in data.chunks_exact(m1 * m2).enumerate() {
            for (k2, segment) in block.chunks_exact(m1).enumerate() {
                work[k2 * self.n1 + from * m1..][..m1].copy_from_slice(segment);
            }
        }
        std::mem::swap(data, work);
        self.steps[6] = lap();
    }

    /// Transforms the columns of the n1 x m2 matrix over j1, and multiplies by w^(j2 k1). Column 0 is j2 = `first`. `to` gets strips of
    /// [`WIDTH`] values of k1, each as [j2][k1], so that the next step reads one stretch of memory from each rank.
    fn transform_columns(&mut self, from: &[Complex64], to: &mut [Complex64], first: usize) {
        let (m1, m2) = (self.n1 / self.ranks, self.n2 / self.ranks);
        let (strip, width) = (WIDTH.min(m1), WIDTH.min(m2));
        for left in (0..m2).step_by(width).take_while(|_| !timed_out()) {
            self.factors.set(|column, k1| self.roots.power((first + left + column) * k1));
            self.first.transform(&from[left..], Some(&self.factors), &mut self.rows);
            for (rows, to) in self.rows.chunks_exact(strip * WIDTH).zip(to.chunks_exact_mut(strip * m2)) {
                transpose(
                    rows,
                    WIDTH,
                    &mut to[left * strip..],
                    Shape { rows: width, width: strip, stride: strip },
                );
            }
        }
        stream_end();
    }

    /// Transforms over j2: `from` holds the strips of each rank, and `to` gets [k2][k1].
    fn transform_rows(&mut self, from: &[Complex64], to: &mut [Complex64]) {
        let (m1, m2) = (self.n1 / self.ranks, self.n2 / self.ranks);
        let width = WIDTH.min(m1);
        for left in (0..m1).step_by(width).take_while(|_| !timed_out()) {
            self.second.transform(&from[left * m2..], None, &mut self.rows);
            copy(&self.rows, WIDTH, &mut to[left..], Shape { rows: self.n2, width, stride: m1 });
        }
        stream_end();
    }
}

/// Where row `j2` of the first strip starts, among the blocks of m1 x m2 that have come from the ranks.
fn row_in_strip(j2: usize, m1: usize, m2: usize) -> usize {
    j2 / m2 * m1 * m2 + j2 % m2 * WIDTH.min(m1)
}

/// w^e, w = exp(-2 pi i / n), from a coarse and a fine table.
pub(super) struct Roots {
    mask: usize,
    shift: u32,
    coarse: Vec<Complex64>,
    fine: Vec<Complex64>,
}

impl Roots {
    pub(super) fn new(log_n: u32) -> Self {
        let shift = log_n / 2;
        let n = (1u64 << log_n) as f64;
        let root = |e: usize| Complex64::from_polar(1.0, -std::f64::consts::TAU * e as f64 / n);
        Self {
            mask: (1 << log_n) - 1,
            shift,
            coarse: (0..1usize << (log_n - shift)).map(|e| root(e << shift)).collect(),
            fine: (0..1usize << shift).map(root).collect(),
        }
    }

    /// w^e, any e.
    pub(super) fn power(&self, e: usize) -> Complex64 {
        let e = e & self.mask;
        self.coarse[e >> self.shift] * self.fine[e & ((1 << self.shift) - 1)]
    }
}

#[cfg(test)]
mod tests {
    use super::{WIDTH, row_in_strip};

    #[test]
    fn the_strips_cover_a_ranks_block_once_on_any_number_of_ranks() {
        for (ranks, m1, m2) in [(1, 16, 32), (4, 2, 4), (512, 16, 16), (65_536, 1, 2), (131_072, 4, 4)] {
            let (width, mut seen) = (WIDTH.min(m1), vec![0u8; ranks * m1 * m2]);
            for (left, j2) in
                (0..m1).step_by(width).flat_map(|left| (0..ranks * m2).map(move |j2| (left, j2)))
            {
                seen[left * m2 + row_in_strip(j2, m1, m2)..][..width]
                    .iter_mut()
                    .for_each(|count| *count += 1);
            }
            assert!(seen.iter().all(|count| *count == 1), "{ranks} ranks");
        }
    }
}
