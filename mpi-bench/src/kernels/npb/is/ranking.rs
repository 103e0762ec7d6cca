//! One ranking of all keys: buckets, redistribution, counts, prefix sums.
//!
//! Keys that stay on their rank are counted where the bucket sort has put them; only the others are sent. (The original
//! sends a rank its own keys, too, and counts the copy.)

use std::ops::Range;

use mpi::collective::SystemOperation;

use super::super::shares::{Parts, all_gather, all_to_all, share};
use crate::error::Result;
use crate::memory::{self, Array, LINE, Line, Pages};
use crate::team::Team;
use crate::{mpi_raw, trial};

/// Keys that are looked up in each iteration.
pub(super) const TESTS: usize = 5;

/// Separate histograms, so that consecutive keys of the same bucket do not stall on each other.
const TABLES: usize = 4;

/// Prefetch distance in keys. Hardware prefetchers stop at the end of each base page.
const AHEAD: usize = 1024;

/// Copies the keys into `sorted` in bucket order. A key's bucket is `key >> shift`, and `sizes` has each bucket's count.
type Scatter = fn(keys: &[u32], sizes: &[u32], shift: u32, sorted: &mut [u32]);

/// Which one is fastest depends on the CPU, and on whose caches hold the lines that were sent. The first is the original's loop.
const SCATTERS: [Scatter; 3] = [scatter_direct::<false>, scatter_direct::<true>, scatter_combining];

/// The most buckets of any class. Tables of this length, with masked indices, need no bounds checks.
const MAX_BUCKETS: usize = 1 << 10;

#[inline(always)]
fn bucket(key: u32, shift: u32) -> usize {
    (key >> shift) as usize % MAX_BUCKETS
}

/// Sizes of a class.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    /// Total number of keys.
    pub(super) keys: usize,
    /// Keys are below 2^this.
    pub(super) log_max_key: u32,
    pub(super) log_buckets: u32,
    /// Indices of the test keys.
    pub(super) places: [usize; TESTS],
}

/// The most that any rank has to hold once the keys are redistributed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fullest {
    pub(super) keys: usize,
    /// The width of a range of values.
    pub(super) values: usize,
}

impl Sizes {
    /// What to expect on this many ranks. A key is a sum of four uniform numbers, so the middle buckets are the fullest, and the outer
    /// ranks have the widest ranges. Chance can move the end of a range by one bucket.
    pub(super) fn fullest(&self, ranks: usize) -> Fullest {
        let buckets = 1usize << self.log_buckets;
        // The Irwin-Hall distribution.
        let below = |bucket: usize| {
            let x = 4.0 * bucket as f64 / buckets as f64;
            let terms = [1.0, -4.0, 6.0, -4.0].into_iter().zip(0..);
            let sum: f64 = terms.map(|(factor, k)| factor * (x - f64::from(k)).max(0.0).powi(4)).sum();
            (self.keys as f64 * sum / 24.0).round() as usize
        };
        let totals: Vec<u32> =
            (0..buckets).map(|at| below(at + 1).saturating_sub(below(at)) as u32).collect();
        let widest =
            assign_buckets(&totals, self.keys, ranks).iter().map(Range::len).max().unwrap_or(buckets);
        Fullest {
            keys: self.keys.min(self.keys.div_ceil(ranks) + totals[buckets / 2] as usize),
            values: buckets.min(widest + 1) << (self.log_max_key - self.log_buckets),
        }
    }
}

/// This rank's keys and the ranks of those in its range of values.
pub(super) struct Ranking {
    sizes: Sizes,
    /// This rank's part of the sequence.
    pub(super) keys: Array<u32>,
    /// The global indices of `keys`.
    own: Range<usize>,
    /// The keys in the order of their buckets.
    sorted: Array<u32>,
    scatter: Scatter,
    /// Keys of our range from other ranks.
    received: Vec<u32>,
    /// Part of `sorted` that is in our range.
    kept: Range<usize>,
    /// Buckets of our range.
    buckets: Range<usize>,
    /// For each value of our range, how many keys here are not above it.
    cumulative_counts: Vec<u32>,
}

impl Ranking {
    /// Takes this rank's part of the key sequence.
    pub(super) fn new(sizes: Sizes, keys: Array<u32>, team: &Team) -> Result<Self> {
        let own = share(sizes.keys, team.index(), team.len());
        let sorted = Array::zeroed(keys.len(), Pages::Huge)?;
        Ok(Self {
            sizes,
            keys,
            own,
            sorted,
            scatter: SCATTERS[0],
            received: vec![],
            kept: 0..0,
            buckets: 0..0,
            cumulative_counts: vec![],
        })
    }

    /// Tries whole rankings with each [`Scatter`], and keeps the fastest. Collective.
    pub(super) fn choose_scatter(&mut self, team: &Team) {
        [self.scatter] = trial::fastest(&SCATTERS, |scatter| {
            self.scatter = scatter;
            [team.max(trial::timed(|| _ = self.rank(team)))]
        });
    }

    fn shift(&self) -> u32 {
        self.sizes.log_max_key - self.sizes.log_buckets
    }

    /// Ranks the keys. For each test key in this rank's range of values, how many keys of all ranks are below it.
    pub(super) fn rank(&mut self, team: &Team) -> [Option<i64>; TESTS] {
        let sizes = count_buckets(&self.keys, self.shift(), 1 << self.sizes.log_buckets);
        // Piggyback the test keys on the reduction.
        let mut totals = sizes.clone();
        totals.extend(self.sizes.places.map(|place| match self.own.contains(&place) {
            true => self.keys[place - self.own.start],
            false => 0,
        }));
        mpi_raw::all_reduce_in_place(team.comm(), &mut totals, SystemOperation::sum());
        let tests = totals.split_off(sizes.len());
        let ranges = assign_buckets(&totals, self.sizes.keys, team.len());
        self.buckets = ranges[team.index()].clone();
        (self.scatter)(&self.keys, &sizes, self.shift(), &mut self.sorted);
        self.exchange(team, &sizes, &ranges);
        self.count();
        let below_us: u64 = totals[..self.buckets.start].iter().map(|size| u64::from(*size)).sum();
        std::array::from_fn(|test| {
            let key = tests[test] as usize;
            let place = self.values().contains(&key).then(|| key - self.values().start)?;
            let below = place.checked_sub(1).map_or(0, |place| self.cumulative_counts[place]);
            Some(below_us as i64 + i64::from(below))
        })
    }

    /// Values of our range.
    fn values(&self) -> Range<usize> {
        self.buckets.start << self.shift()..self.buckets.end << self.shift()
    }

    /// Sends every key to the rank of its bucket.
    fn exchange(&mut self, team: &Team, sizes: &[u32], ranges: &[Range<usize>]) {
        let len =
            |range: &Range<usize>| sizes[range.clone()].iter().map(|size| *size as usize).sum::<usize>();
        let all = Parts::new(ranges.iter().map(len));
        self.kept = all.range(team.index());
        if team.len() == 1 {
            return;
        }
        let mut out: Vec<u32> = ranges.iter().map(|range| len(range) as u32).collect();
        out[team.index()] = 0;
        let mut incoming = vec![0u32; out.len()];
        let single = Parts::even(out.len(), 1, out.len());
        all_to_all(team, (&out, &single), (&mut incoming, &single));
        let incoming = Parts::new(incoming.into_iter().map(|count| count as usize));
        // Only ever grows, in the untimed iteration: the buckets hardly change from one to the next.
        self.received.resize(incoming.total(), 0);
        let sent = all.without(team.index());
        all_to_all(team, (&self.sorted, &sent), (&mut self.received, &incoming));
    }

    /// Builds the histogram of our value range and its prefix sums.
    fn count(&mut self) {
        let start = self.values().start as u32;
        self.cumulative_counts.clear();
        self.cumulative_counts.resize(self.values().len(), 0);
        let counts = &mut self.cumulative_counts[..];
        for keys in [&self.sorted[self.kept.clone()], &self.received] {
            for group in keys.chunks(LINE) {
                memory::prefetch_l2(group.as_ptr().wrapping_add(AHEAD));
                group.iter().for_each(|key| counts[(key - start) as usize] += 1);
            }
        }
        let mut sum = 0;
        for count in &mut self.cumulative_counts {
            sum += *count;
            *count = sum;
        }
    }

    /// Sorts our keys by their ranks and counts positions that are empty or out of order, including against the previous
    /// process. Consumes the counts.
    pub(super) fn count_misplaced(&mut self, team: &Team) -> u64 {
        /// Above every key.
        const EMPTY: u32 = u32::MAX;
        let mine = &self.sorted[self.kept.clone()];
        let start = self.values().start as u32;
        let mut ordered = vec![EMPTY; mine.len() + self.received.len()];
        let mut wrong = 0;
        for key in mine.iter().chain(&self.received) {
            let place = self.cumulative_counts.get_mut((key - start) as usize);
            let place = place.and_then(|cumulative_counts| {
                *cumulative_counts = cumulative_counts.checked_sub(1)?;
                ordered.get_mut(*cumulative_counts as usize)
            });
            match place {
                Some(place) => *place = *key,
                None => wrong += 1,
            }
        }
        wrong += ordered.iter().filter(|key| **key == EMPTY).count() as u64;
        wrong += ordered.windows(2).filter(|pair| pair[0] > pair[1]).count() as u64;
        let edges = [
            ordered.len() as u32,
            ordered.first().copied().unwrap_or(0),
            ordered.last().copied().unwrap_or(0),
        ];
        let mut all = vec![0u32; 3 * team.len()];
        all_gather(team, &edges, &mut all, &Parts::even(team.len(), 3, team.len()));
        let (before, _) = all.as_chunks::<3>();
        let last_before = before[..team.index()].iter().rev().find(|[len, _, _]| *len > 0);
        wrong + u64::from(last_before.is_some_and(|[_, _, last]| !ordered.is_empty() && *last > edges[1]))
    }

    /// Flips one bit of the result.
    pub(super) fn corrupt(&mut self) {
        let start = self.values().start as u32;
        let key = self.sorted[self.kept.clone()].first().or(self.received.first());
        if let Some(key) = key {
            self.cumulative_counts[(key - start) as usize] ^= 1;
        }
    }
}

/// Keys in each bucket.
fn count_buckets(keys: &[u32], shift: u32, buckets: usize) -> Vec<u32> {
    let mut tables = [[0u32; MAX_BUCKETS]; TABLES];
    let (groups, single) = keys.as_chunks::<LINE>();
    for group in groups {
        memory::prefetch_l2(group.as_ptr().wrapping_add(AHEAD));
        for (at, key) in group.iter().enumerate() {
            tables[at % TABLES][bucket(*key, shift)] += 1;
        }
    }
    for key in single {
        tables[0][bucket(*key, shift)] += 1;
    }
    (0..buckets).map(|bucket| tables.iter().map(|table| table[bucket]).sum()).collect()
}

/// Where each bucket starts.
fn starts(sizes: &[u32]) -> [u32; MAX_BUCKETS] {
    let mut end = 0;
    std::array::from_fn(|bucket| {
        let start = end;
        end += sizes.get(bucket).unwrap_or(&0);
        start
    })
}

/// A [`Scatter`] with one ordinary store per key. It may prefetch each bucket's next line, since no hardware prefetcher follows
/// a thousand streams.
fn scatter_direct<const PREFETCH: bool>(keys: &[u32], sizes: &[u32], shift: u32, sorted: &mut [u32]) {
    let mut heads = starts(sizes);
    for &key in keys {
        let head = &mut heads[bucket(key, shift)];
        let at = *head as usize;
        *head += 1;
        sorted[at] = key;
        if PREFETCH {
            memory::prefetch_l2(sorted.as_ptr().wrapping_add(at + LINE));
        }
    }
}

/// A [`Scatter`] with software write-combining: each bucket fills a cached line, which is then written non-temporally.
/// That saves fetching the lines of `sorted`.
fn scatter_combining(keys: &[u32], sizes: &[u32], shift: u32, sorted: &mut [u32]) {
    let starts = starts(sizes);
    let mut heads = starts;
    let mut lines = vec![Line([0; LINE]); MAX_BUCKETS];
    for &key in keys {
        let bucket = bucket(key, shift);
        let (at, line) = (heads[bucket] as usize, &mut lines[bucket]);
        line.0[at % LINE] = key;
        heads[bucket] += 1;
        if at % LINE == LINE - 1 {
            let (from, start) = (at + 1 - LINE, starts[bucket] as usize);
            match sorted[from..=at].first_chunk_mut() {
                Some(to) if from >= start => memory::stream(to, line),
                // The line's beginning belongs to the bucket before.
                _ => sorted[start..=at].copy_from_slice(&line.0[start - from..]),
            }
        }
    }
    memory::stream_end();
    for ((head, line), start) in heads.iter().map(|head| *head as usize).zip(&lines).zip(starts) {
        let from = (head - head % LINE).max(start as usize);
        sorted[from..head].copy_from_slice(&line.0[from % LINE..][..head - from]);
    }
}

/// Assigns consecutive buckets to ranks. Each range ends once the cumulative key count reaches that rank's even share.
fn assign_buckets(totals: &[u32], keys: usize, ranks: usize) -> Vec<Range<usize>> {
    let mut cumulative = 0u64;
    let up_to: Vec<u64> = totals
        .iter()
        .map(|total| {
            cumulative += u64::from(*total);
            cumulative
        })
        .collect();
    let mut start = 0;
    (0..ranks)
        .map(|rank| {
            let goal = share(keys, rank, ranks).end as u64;
            let end = (up_to.partition_point(|sum| *sum < goal) + 1).min(totals.len()).max(start);
            let end = if rank + 1 == ranks { totals.len() } else { end };
            std::mem::replace(&mut start, end)..end
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Fullest, SCATTERS, Sizes, TESTS, assign_buckets, count_buckets};

    #[test]
    fn the_fullest_rank_is_as_expected() {
        let sizes = Sizes { keys: 1 << 20, log_max_key: 16, log_buckets: 10, places: [0; TESTS] };
        let mut keys = vec![0; sizes.keys];
        super::super::generate(&mut keys, 0, sizes.log_max_key);
        let totals = count_buckets(&keys, 6, 1024);
        for ranks in [1, 2, 7, 64, 300, 5000] {
            let ranges = assign_buckets(&totals, sizes.keys, ranks);
            let held = ranges.iter().map(|range| totals[range.clone()].iter().sum::<u32>()).max().unwrap();
            let widest = ranges.iter().map(|range| range.len() << 6).max().unwrap();
            let Fullest { keys, values } = sizes.fullest(ranks);
            let ratios = [keys as f64 / f64::from(held), values as f64 / widest as f64];
            assert!(ratios.iter().all(|ratio| (0.97..1.3).contains(ratio)), "{ranks} ranks: {ratios:?}");
        }
    }

    proptest! {
        #[test]
        fn buckets_hold_every_key_once(keys in prop::collection::vec(0u32..1 << 10, 0..500), which in 0..SCATTERS.len()) {
            let sizes = count_buckets(&keys, 6, 16);
            let mut sorted = vec![0; keys.len()];
            SCATTERS[which](&keys, &sizes, 6, &mut sorted);
            prop_assert!(sorted.is_sorted_by_key(|key| key >> 6));
            let (mut before, mut after) = (keys, sorted);
            before.sort_unstable();
            after.sort_unstable();
            prop_assert_eq!(before, after);
        }

        #[test]
        fn every_bucket_has_one_rank(totals in prop::collection::vec(0u32..50, 1..40), ranks in 1usize..12) {
            let keys = totals.iter().map(|total| *total as usize).sum();
            let ranges = assign_buckets(&totals, keys, ranks);
            let mut next = 0;
            for range in &ranges {
                prop_assert_eq!(range.start, next);
                prop_assert!(range.end >= range.start);
                next = range.end;
            }
            prop_assert_eq!(next, totals.len());
        }
    }
}
