//! Tells the programs of a guest apart by where their samples fall, so that each has its own verdict (docs/internals/TUNER.md).
//!
//! There is no threshold for being the same program. A tick belongs to the program that it resembles clearly more than the present one.
//! It begins a new program if it resembles the tick before clearly more than any known program. So a guest whose code never repeats, as
//! in a build, stays one program.

use super::code::{BINS, Bin, Code};
use std::collections::BTreeMap;
use trimtab_tuner::spin::{PROGRAMS, SpinSample};

/// The factor by which one resemblance has to exceed another.
const CLEARLY: f32 = 1.25;
/// Fewer samples in a tick say nothing about the program.
const SAMPLES_MIN: usize = 100;
/// The weight of a tick in a program's profile.
const NEWEST: f32 = 0.2;

/// The part of the samples in each bin.
#[derive(Clone)]
struct Shares(Vec<f32>);

impl Shares {
    fn of(bins: &[Bin]) -> Option<Self> {
        let mut shares = vec![0.0; BINS];
        bins.iter().for_each(|bin| shares[bin.number()] += 1.0 / bins.len() as f32);
        (bins.len() >= SAMPLES_MIN).then_some(Self(shares))
    }

    /// Bhattacharyya's coefficient: 1 for the same shares, 0 without a bin in common. One hot loop does not outweigh all else in it.
    fn resemblance(&self, other: &Self) -> f32 {
        self.0.iter().zip(&other.0).map(|(one, other)| (one * other).sqrt()).sum()
    }
}

/// The shares while the vCPUs ran apart, and while they ran together. A job's differ, so only like is compared with like.
#[derive(Clone, Default)]
struct Profile([Option<Shares>; 2]);

impl Profile {
    fn resemblance(&self, tick: &Self, kind: usize) -> Option<f32> {
        Some(self.0[kind].as_ref()?.resemblance(tick.0[kind].as_ref()?))
    }

    fn learn(&mut self, tick: &Self) {
        for (own, new) in self.0.iter_mut().zip(&tick.0).filter_map(|(own, new)| Some((own, new.as_ref()?))) {
            let own = own.get_or_insert_with(|| new.clone());
            own.0.iter_mut().zip(&new.0).for_each(|(own, new)| *own += NEWEST * (new - *own));
        }
    }
}

#[derive(Default)]
struct Program {
    number: u32,
    profile: Profile,
    /// What has been learned of each vCPU's thread.
    code: BTreeMap<i32, Code>,
}

/// The recent programs of one guest.
#[derive(Default)]
pub(super) struct Programs {
    present: Program,
    /// The latest first.
    earlier: Vec<Program>,
    begun: u32,
    /// The last tick. It is learned only once the next has shown that it was not the beginning of another program.
    last: Profile,
}

impl std::fmt::Debug for Programs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Programs").field("present", &self.present.number).finish_non_exhaustive()
    }
}

impl Programs {
    /// Counts a tick's samples of these threads, each with whether all vCPUs ran.
    pub(super) fn count(&mut self, tids: &[i32], samples: &[Vec<(Bin, bool)>]) -> SpinSample {
        let bins = [false, true].map(|kind| {
            Vec::from_iter(samples.iter().flatten().filter(|(_, it)| *it == kind).map(|(bin, _)| *bin))
        });
        let tick = Profile([Shares::of(&bins[0]), Shares::of(&bins[1])]);
        let last = std::mem::replace(&mut self.last, tick);
        match self.next(&last, usize::from(bins[1].len() > bins[0].len())) {
            Some(next) => {
                self.earlier.insert(0, std::mem::replace(&mut self.present, next));
                self.earlier.truncate(PROGRAMS - 1);
            }
            None => self.present.profile.learn(&last),
        }
        let mut sum = SpinSample { program: self.present.number, ..SpinSample::default() };
        for (tid, samples) in tids.iter().zip(samples) {
            self.present.code.entry(*tid).or_default().count(samples, &mut sum);
        }
        sum
    }

    /// The program that the newest tick belongs to by its samples of this `kind`, unless that is the present one.
    fn next(&mut self, before: &Profile, kind: usize) -> Option<Program> {
        let resemblance = |profile: &Profile| profile.resemblance(&self.last, kind);
        let present = resemblance(&self.present.profile)?;
        let earlier =
            self.earlier.iter().enumerate().filter_map(|(at, it)| Some((at, resemblance(&it.profile)?)));
        let (at, best) = earlier.max_by(|a, b| a.1.total_cmp(&b.1)).unwrap_or_default();
        if resemblance(before).is_some_and(|new| new > CLEARLY * present.max(best)) {
            self.begun += 1;
            return Some(Program { number: self.begun, profile: self.last.clone(), code: BTreeMap::new() });
        }
        (best > CLEARLY * present).then(|| self.earlier.remove(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The program found in each tick. A tick is the first of 300 lines of code, the percentage of samples in a waiting loop, and whether
    /// the vCPUs ran together. A fifth of the samples are in code that all programs share.
    fn found(ticks: impl IntoIterator<Item = (u64, u64, bool)>) -> Vec<u32> {
        let (mut programs, mut seed) = (Programs::default(), 1u64);
        let mut below = |end: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % end
        };
        let count = |(first, spins_pct, is_together)| {
            let sample = |_| {
                let work = if below(5) == 0 { 999_000 + below(20) } else { first + below(300) };
                (Bin::of(64 * if below(100) < spins_pct { first + 500 } else { work }, false), is_together)
            };
            programs.count(&[1], &[(0..600).map(sample).collect()]).program
        };
        ticks.into_iter().map(count).collect()
    }

    #[test]
    fn a_new_stage_takes_two_ticks_to_be_found_and_a_known_one_takes_one() {
        let stages = [0, 7_000, 0, 7_000].into_iter().flat_map(|first| [(first, 0, false); 5]);
        assert_eq!(found(stages), [0, 0, 0, 0, 0, 0, 1, 1, 1, 1, 0, 0, 0, 0, 0, 1, 1, 1, 1, 1]);
    }

    #[test]
    fn neither_turns_nor_code_that_never_repeats_are_another_program() {
        let turns = [(0, 95, false), (0, 5, true), (0, 80, false)].into_iter().flat_map(|tick| [tick; 5]);
        assert_eq!(found(turns), [0; 15]);
        assert_eq!(found((0..50).map(|n| (1_000 * n, 0, false))), [0; 50]);
    }
}
