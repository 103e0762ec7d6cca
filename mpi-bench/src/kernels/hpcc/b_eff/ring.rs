//! Rings: every rank exchanges with its left and right neighbour in both directions at once.

use rustix::param::page_size;

use super::{FILL, Part, SHORTEST_S, first_byte, longer};
use crate::error::Result;
use crate::memory::{Array, Pages};
use crate::mpi_raw::{irecv, isend, sendrecv, wait_all};
use crate::rng::Rng;
use crate::team::Team;

const TO_RIGHT: i32 = 200;
const TO_LEFT: i32 = 201;

/// Added to the marker bytes of leftward messages, to tell the directions apart.
const LEFTWARD: u8 = 2;

/// Buffers and results of one message length.
pub(super) struct Ring {
    pub(super) part: Part,
    /// Backs the four [`Buffers`].
    memory: Array<u8>,
    /// First bytes that the two incoming buffers must hold after the last loop.
    expected: [u8; 2],
    wrong: u64,
}

/// One send and one receive buffer for each direction.
struct Buffers<'a> {
    out_left: &'a mut [u8],
    out_right: &'a mut [u8],
    from_left: &'a mut [u8],
    from_right: &'a mut [u8],
}

impl<'a> Buffers<'a> {
    /// Takes the first `bytes` of each quarter of `memory`.
    fn split(memory: &'a mut [u8], bytes: usize) -> Self {
        let mut quarters = memory.chunks_exact_mut(memory.len() / 4);
        let mut next = || &mut quarters.next().unwrap_or_default()[..bytes];
        Self { out_left: next(), out_right: next(), from_left: next(), from_right: next() }
    }
}

/// This rank's neighbours.
#[derive(Debug, Clone, Copy)]
struct Neighbours {
    left: i32,
    right: i32,
}

impl Ring {
    /// # Errors
    /// No memory for the buffers.
    pub(super) fn new(part: Part) -> Result<Self> {
        // Mirror the original's `malloc`: short buffers share a page (page-aligned ones would compete for one cache set).
        let alignment = if part.bytes < page_size() { 64 } else { page_size() };
        let mut memory = Array::zeroed(4 * part.bytes.next_multiple_of(alignment), Pages::Default)?;
        let Buffers { out_left, out_right, .. } = Buffers::split(&mut memory, part.bytes);
        out_left.fill(FILL);
        out_right.fill(FILL);
        Ok(Self { part, memory, expected: [0; 2], wrong: 0 })
    }

    /// Number of corrupt bytes received.
    pub(super) fn wrong_bytes(&mut self) -> u64 {
        let differ = |buffer: &[u8], first: u8| {
            let end = buffer.len() - 1;
            let middle = buffer[1..end].iter().filter(|&&b| b != FILL).count() as u64;
            middle + u64::from(buffer[0] != first) + u64::from(buffer[end] != first + 1)
        };
        let buffers = Buffers::split(&mut self.memory, self.part.bytes);
        self.wrong
            + differ(buffers.from_left, self.expected[0])
            + differ(buffers.from_right, self.expected[1])
    }

    pub(super) fn flip_a_bit(&mut self) {
        Buffers::split(&mut self.memory, self.part.bytes).from_left[self.part.bytes / 2] ^= 1;
    }

    /// Seconds per message: naturally ordered ring, and geometric mean of the random rings. Every rank gets both.
    pub(super) fn measure(&mut self, team: &Team, rng: &mut Rng) -> (f64, f64) {
        self.wrong = 0;
        let rings = rings(team.rank(), team.size(), self.part.random_rings, rng);
        let mut best = vec![f64::INFINITY; rings.len()];
        let mut loops = self.part.ring_loops;
        for _ in 0..self.part.measurements {
            for (neighbours, best) in rings.iter().zip(&mut best) {
                let seconds = self.one_ring(team, *neighbours, &mut loops);
                *best = best.min(team.max(seconds));
            }
        }
        let logs: f64 = best[1..].iter().map(|s| s.ln()).sum();
        (best[0], (logs / (best.len() - 1) as f64).exp())
    }

    /// Seconds per message on this rank, with the faster of blocking and non-blocking calls.
    fn one_ring(&mut self, team: &Team, neighbours: Neighbours, loops: &mut u32) -> f64 {
        let blocking = loop {
            *loops = team.max(f64::from(*loops)) as u32;
            let took = self.timed(team, neighbours, *loops, two_sendrecv);
            if team.max(took) >= SHORTEST_S {
                break took;
            }
            *loops = longer(*loops);
        };
        let non_blocking = self.timed(team, neighbours, *loops, four_non_blocking);
        blocking.min(non_blocking) / f64::from(2 * *loops)
    }

    fn timed(
        &mut self,
        team: &Team,
        neighbours: Neighbours,
        loops: u32,
        exchange: impl Fn(&mut Buffers<'_>, &Team, Neighbours),
    ) -> f64 {
        let end = self.part.bytes - 1;
        let mut buffers = Buffers::split(&mut self.memory, self.part.bytes);
        let rank = team.rank();
        let mut begin = 0.0;
        for at in -1..i64::from(loops) {
            if at == 0 {
                begin = mpi::time();
            }
            let own = first_byte(at, rank);
            (buffers.out_right[0], buffers.out_right[end]) = (own, own + 1);
            (buffers.out_left[0], buffers.out_left[end]) = (own + LEFTWARD, own + LEFTWARD + 1);
            exchange(&mut buffers, team, neighbours);
            self.expected = [first_byte(at, neighbours.left), first_byte(at, neighbours.right) + LEFTWARD];
            let [left, right] = self.expected;
            let good = buffers.from_left[0] == left && buffers.from_left[end] == left + 1;
            let good = good && buffers.from_right[0] == right && buffers.from_right[end] == right + 1;
            self.wrong += u64::from(!good);
        }
        mpi::time() - begin
    }
}

#[inline]
fn two_sendrecv(buffers: &mut Buffers<'_>, team: &Team, Neighbours { left, right }: Neighbours) {
    let comm = team.comm();
    sendrecv(comm, (buffers.out_right, right), (buffers.from_left, left), TO_RIGHT);
    sendrecv(comm, (buffers.out_left, left), (buffers.from_right, right), TO_LEFT);
}

#[inline]
fn four_non_blocking(buffers: &mut Buffers<'_>, team: &Team, Neighbours { left, right }: Neighbours) {
    let comm = team.comm();
    let from_left = irecv(comm, buffers.from_left, left, TO_RIGHT);
    let from_right = irecv(comm, buffers.from_right, right, TO_LEFT);
    let to_right = isend(comm, buffers.out_right, right, TO_RIGHT);
    let to_left = isend(comm, buffers.out_left, left, TO_LEFT);
    wait_all([from_left, from_right, to_right, to_left]);
}

/// The neighbours of `rank` in the natural ring and in `random` others. Only one order exists at a time.
fn rings(rank: i32, ranks: i32, random: usize, rng: &mut Rng) -> Vec<Neighbours> {
    let ring = |number: usize| {
        let mut order: Vec<i32> = (0..ranks).collect();
        if number > 0 {
            rng.shuffle(&mut order);
        }
        neighbours(&order, rank)
    };
    (0..=random).map(ring).collect()
}

fn neighbours(order: &[i32], rank: i32) -> Neighbours {
    let at = order.iter().position(|&r| r == rank).unwrap_or(0);
    let ranks = order.len();
    Neighbours { left: order[(at + ranks - 1) % ranks], right: order[(at + 1) % ranks] }
}

#[cfg(test)]
mod tests {
    use super::{Rng, neighbours, rings};

    #[test]
    fn neighbours_agree_on_each_ring_of_many_ranks() {
        let of = |rank| rings(rank, 100_000, 3, &mut Rng::new(1));
        let mine = of(99_999);
        assert_eq!((mine.len(), mine[0].left, mine[0].right), (4, 99_998, 0));
        for (ring, neighbours) in mine.iter().enumerate().skip(1) {
            assert_eq!(of(neighbours.right)[ring].left, 99_999);
            assert_ne!(neighbours.right, mine[ring - 1].right);
        }
    }

    #[test]
    fn neighbours_close_the_ring() {
        let n = neighbours(&[2, 0, 1], 2);
        assert_eq!((n.left, n.right), (1, 0));
        let pair = neighbours(&[0, 1], 1);
        assert_eq!((pair.left, pair.right), (0, 0));
    }
}
