//! The timed part of PTRANS. Blocks of A are packed into a buffer, sent if their transpose belongs to another rank, and added
//! to C from there. Both matrices are thus walked down their columns, and only the cached buffer is read across them.

use super::super::grid::Cyclic;
use crate::error::Result;
use crate::memory::{Array, Pages, prefetch};
use crate::mpi_raw::{irecv, isend};
use crate::team::Team;

/// Elements per message, unless a single block is larger: 256 KiB, so that the buffers stay in cache.
const MESSAGE: usize = 1 << 15;

/// Edge of the square that is transposed at a time: one cache line.
const TILE: usize = 8;

/// Prefetch distance when packing, in columns. A block's columns are pages apart, which defeats the hardware prefetcher.
const AHEAD: usize = 2;

/// Block row and block column.
type Block = (usize, usize);

/// The mapping of ranks to grid positions, and this rank's position.
#[derive(Debug, Clone)]
pub(super) struct Placement {
    /// Distribution of rows over P; of A and, the matrices being square, of C.
    pub(super) rows: Cyclic,
    /// Distribution of columns over Q.
    pub(super) cols: Cyclic,
    pub(super) row: usize,
    pub(super) col: usize,
    /// The rank at each grid position, row by row.
    ranks: Vec<i32>,
}

impl Placement {
    pub(super) fn new(rows: Cyclic, cols: Cyclic, ranks: Vec<i32>, rank: i32) -> Self {
        let at = ranks.iter().position(|&r| r == rank).unwrap_or(0);
        Self { rows, cols, row: at / cols.procs, col: at % cols.procs, ranks }
    }

    /// Blocks (i, j) of A that lie at place `from` and whose transposes (j, i) lie at place `to`, in an order both ends know.
    fn blocks(&self, from: (usize, usize), to: (usize, usize)) -> Vec<Block> {
        let (p, q) = (self.rows.procs, self.cols.procs);
        let mut list = Vec::new();
        for j in (from.1..self.cols.blocks()).step_by(q).filter(|j| j % p == to.0) {
            list.extend((from.0..self.rows.blocks()).step_by(p).filter(|i| i % q == to.1).map(|i| (i, j)));
        }
        list
    }

    /// Position of block (i, j)'s first element in the local array, and the distance between columns.
    fn position(&self, i: usize, j: usize) -> (usize, usize) {
        let ld = self.rows.local_len(self.row);
        (self.cols.local(j * self.cols.nb) * ld + self.rows.local(i * self.rows.nb), ld)
    }
}

/// C <- A^T + C. Collective.
pub(super) fn add_transposed(
    team: &Team,
    placement: &Placement,
    a: &[f64],
    c: &mut [f64],
    buffers: &mut Buffers,
) {
    let me = (placement.row, placement.col);
    for block in placement.blocks(me, me) {
        unpack(placement, &[block], pack(placement, &[block], a, &mut buffers.send), c);
    }
    for partner in partners(me, (placement.rows.procs, placement.cols.procs)).filter(|it| *it != me) {
        let (outgoing, incoming) = (placement.blocks(me, partner), placement.blocks(partner, me));
        let peer = placement.ranks[partner.0 * placement.cols.procs + partner.1];
        exchange(team, placement, peer, (&outgoing, &incoming), (a, c), buffers);
    }
}

/// The places of a P x Q grid that a place has blocks for: (P / g) (Q / g) of them, where g is the greatest common divisor. Its n-th
/// partner has it as the n-th, too, so that both send at once.
fn partners((row, col): (usize, usize), (p, q): (usize, usize)) -> impl Iterator<Item = (usize, usize)> {
    let (mut g, mut rest) = (p, q);
    while rest > 0 {
        (g, rest) = (rest, g % rest);
    }
    let opposite = move |step: usize, own: usize, all: usize| g * ((step + all / g - own / g) % (all / g));
    let steps = (0..p / g).flat_map(move |s| (0..q / g).map(move |t| (s, t)));
    steps.map(move |(s, t)| (col % g + opposite(s, row, p), row % g + opposite(t, col, q)))
}

/// Message buffers, allocated up front to keep their page faults out of the timed region.
pub(super) struct Buffers {
    send: Array<f64>,
    /// One message arrives while the previous one is added to C.
    receive: [Array<f64>; 2],
}

impl Buffers {
    /// Buffers for blocks of `nb` x `nb`.
    pub(super) fn new(nb: usize) -> Result<Self> {
        let buffer = || Array::scratch(MESSAGE.max(nb * nb), Pages::Huge);
        Ok(Self { send: buffer()?, receive: [buffer()?, buffer()?] })
    }
}

/// Sends `outgoing` blocks of A to a peer while adding its `incoming` ones.
fn exchange(
    team: &Team,
    placement: &Placement,
    peer: i32,
    (outgoing, incoming): (&[Block], &[Block]),
    (a, c): (&[f64], &mut [f64]),
    buffers: &mut Buffers,
) {
    let per_message = (MESSAGE / (placement.rows.nb * placement.cols.nb)).max(1);
    let mut sends = outgoing.chunks(per_message);
    let mut receives = incoming.chunks(per_message);
    let Buffers { send, receive: [current, previous] } = buffers;
    let mut arrived: &[Block] = &[];
    loop {
        let (sending, receiving) = (sends.next(), receives.next());
        let requests = (
            receiving.map(|blocks| irecv(team.comm(), &mut current[..elements(placement, blocks)], peer, 0)),
            sending.map(|blocks| isend(team.comm(), pack(placement, blocks, a, send), peer, 0)),
        );
        unpack(placement, arrived, previous, c);
        drop(requests);
        if sending.is_none() && receiving.is_none() {
            return;
        }
        arrived = receiving.unwrap_or_default();
        std::mem::swap(current, previous);
    }
}

fn elements(placement: &Placement, blocks: &[Block]) -> usize {
    blocks.iter().map(|&(i, j)| placement.rows.block_len(i) * placement.cols.block_len(j)).sum()
}

/// Copies blocks of A into `out`, column by column, and returns the filled part.
fn pack<'a>(placement: &Placement, blocks: &[Block], a: &[f64], out: &'a mut [f64]) -> &'a [f64] {
    let mut len = 0;
    for &(i, j) in blocks {
        let (at, ld) = placement.position(i, j);
        let rows = placement.rows.block_len(i);
        for column in a[at..].chunks(ld).take(placement.cols.block_len(j)) {
            for line in (0..rows).step_by(TILE) {
                prefetch(column.as_ptr().wrapping_add(AHEAD * ld + line));
            }
            out[len..len + rows].copy_from_slice(&column[..rows]);
            len += rows;
        }
    }
    &out[..len]
}

/// Adds the transposes of packed blocks to C.
fn unpack(placement: &Placement, blocks: &[Block], packed: &[f64], c: &mut [f64]) {
    let mut packed = packed;
    for &(i, j) in blocks {
        let shape = (placement.rows.block_len(i), placement.cols.block_len(j));
        let (block, rest) = packed.split_at(shape.0 * shape.1);
        let (at, ld) = placement.position(j, i);
        add_block(shape, block, shape.0, &mut c[at..], ld);
        packed = rest;
    }
}

/// `c(j, i) += a(i, j)` for a block of m x n elements of A.
fn add_block((m, n): (usize, usize), a: &[f64], lda: usize, c: &mut [f64], ldc: usize) {
    let (tiled_m, tiled_n) = (m / TILE * TILE, n / TILE * TILE);
    for top in (0..tiled_m).step_by(TILE) {
        for left in (0..tiled_n).step_by(TILE) {
            let mut tile = [[0.0; TILE]; TILE];
            for (j, column) in tile.iter_mut().enumerate() {
                column.copy_from_slice(&a[top + (left + j) * lda..][..TILE]);
            }
            for i in 0..TILE {
                let target = &mut c[left + (top + i) * ldc..][..TILE];
                prefetch(target.as_ptr().wrapping_add(TILE * ldc));
                for (sum, column) in target.iter_mut().zip(&tile) {
                    *sum += column[i];
                }
            }
        }
    }
    // The edges that do not fill a tile.
    for i in 0..m {
        let first = if i < tiled_m { tiled_n } else { 0 };
        for j in first..n {
            c[j + i * ldc] += a[i + j * lda];
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{add_block, partners};

    #[test]
    fn partners_meet_in_the_same_step_and_have_all_transposed_blocks() {
        for (p, q) in [(1, 1), (1, 7), (3, 3), (2, 4), (6, 4), (5, 7), (316, 316), (250, 400)] {
            for me @ (row, col) in [(0, 0), (p / 2, q / 3), (p - 1, q - 1)] {
                let transposed = |i| (0..p).map(move |n| ((col + n * q) % p, i % q));
                let needed: BTreeSet<_> = (0..q).flat_map(|n| transposed(row + n * p)).collect();
                let planned: Vec<_> = partners(me, (p, q)).collect();
                assert!(planned.len() == needed.len() && needed.iter().all(|it| planned.contains(it)));
                for (step, partner) in planned.into_iter().enumerate() {
                    assert_eq!(partners(partner, (p, q)).nth(step), Some(me), "{p} x {q}");
                }
            }
        }
    }

    #[test]
    fn a_block_of_any_shape_is_added_transposed() {
        for (m, n) in [(1, 1), (16, 16), (5, 33), (40, 17)] {
            let (lda, ldc) = (m + 3, n + 2);
            let a: Vec<f64> = (0..lda * n).map(|x| x as f64).collect();
            let mut c = vec![0.5; ldc * m];
            add_block((m, n), &a, lda, &mut c, ldc);
            for i in 0..m {
                for j in 0..n {
                    assert_eq!(c[j + i * ldc], a[i + j * lda] + 0.5, "({i},{j}) of {m} x {n}");
                }
                assert_eq!(c[n + i * ldc], 0.5, "padding untouched");
            }
        }
    }
}
