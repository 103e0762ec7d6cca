//! What Trimtab has really brought a guest (docs/internals/TUNER.md).
//!
//! The gain leaves out the daemon's own sampling, and what a switch costs while it settles. Two changes that cure the same wait are each
//! measured while the other is on, so their joint gain is understated.

use crate::objective::Term;
use crate::trial::{Pair, t_quantile};
use serde::{Deserialize, Serialize};
use trimtab_base::units::UnixMs;

/// A guest's work under Trimtab, relative to what it would have done untouched: 0.1 is 10 % more. Failed trials, and the time in
/// which kept changes were lifted, are part of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gain {
    /// The estimate.
    pub mean: f64,
    /// The lower end of its 95 % confidence interval.
    pub low: f64,
    /// The upper end.
    pub high: f64,
    /// When this daemon began the first trial that concerned the guest.
    pub since: UnixMs,
    /// The seconds since then in which the guest worked. The gain is a mean over these.
    pub seconds: f64,
    /// Only the interval is known: where the gain lies in it depends on spinning that was not measured.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub range_only: bool,
}

/// Two measures of a gain that differ by more than this give no estimate.
pub const DISAGREEMENT: f64 = 0.1;

/// The one-sided confidence of each end of a gain's interval.
const CONFIDENCE: f64 = 0.975;
/// A guest is owed once it may well have lost this part of its work,
const OWED_LOSS: f64 = 0.02;
/// while the part of its entitlement that it got is below the floor plus this margin,
const OWED_MARGIN: f64 = 0.055;
/// both over at least this time. A shorter account is too noisy.
const OWED_AFTER_S: f64 = 600.0;
/// What guests that wait for their own I/O would use alone is only estimated, so one of them may be entitled to this much more.
const SERIAL_DOUBT: f64 = 1.3;

/// What one change does to one measure of one guest's work: a ratio estimator over its pairs, each weighted by the time that it stands for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// The seconds in which the change was on, and those of them that have passed since the last pair.
    seconds: f64,
    recent: f64,
    pairs: f64,
    /// Sums over the pairs: of the weights and their squares; of the weighted blocks; of the blocks' products; of the noises.
    weights: (f64, f64),
    weighted: (f64, f64),
    products: [f64; 3],
    noise: f64,
    /// The relative half-width of the interval of the changes that this one has replaced, and the weight of the pairs that it concerns.
    inherited: (f64, f64),
    /// Work with the change over work without, and half of its interval; `None` before the first pair.
    ratio: Option<(f64, f64)>,
}

impl Tally {
    /// Counts a time in which the change was on.
    pub(crate) fn pass(&mut self, seconds: f64) {
        self.seconds += seconds;
        self.recent += seconds;
    }

    /// Adds a pair, which stands for the time since the one before.
    pub(crate) fn add(&mut self, Pair { off, on, noise }: Pair) {
        let weight = std::mem::take(&mut self.recent).max(1.0);
        self.pairs += 1.0;
        self.weights = (self.weights.0 + weight, self.weights.1 + weight * weight);
        self.weighted = (self.weighted.0 + weight * off, self.weighted.1 + weight * on);
        let [offs, both, ons] = self.products;
        self.products = [offs + off * off, both + off * on, ons + on * on];
        self.noise += noise.unwrap_or_default();
        self.estimate();
    }

    fn estimate(&mut self) {
        let (off, on) = self.weighted;
        if off <= 0.0 {
            return;
        }
        let (ratio, [offs, both, ons]) = (on / off, self.products);
        let residuals = (ons - 2.0 * ratio * both + ratio * ratio * offs).max(0.0);
        // The scatter within the blocks counts as one more pair.
        let variance = (residuals + self.noise / self.pairs * ratio.max(1.0)) / self.pairs;
        let variance = variance.max(residuals / (self.pairs - 1.0).max(1.0));
        let half = t_quantile(CONFIDENCE, self.pairs) * (variance * self.weights.1).sqrt() / off;
        let inherited = ratio * self.inherited.0 * self.inherited.1 / self.weights.0;
        self.ratio = Some((ratio, combined(half, inherited)));
    }

    /// The work with the change over that without; 1 if unknown.
    pub(crate) fn ratio(&self) -> f64 {
        self.ratio.map_or(1.0, |(ratio, _)| ratio)
    }

    /// The same pairs, for the time from now on.
    pub(crate) fn continued(self) -> Self {
        Self { seconds: 0.0, recent: 0.0, ..self }
    }

    /// The tally of this change and the `earlier` one together, where this one was measured with the earlier one on.
    pub(crate) fn on_top_of(mut self, earlier: &Self) -> Self {
        let Some((ratio, half)) = earlier.ratio.filter(|(ratio, _)| *ratio > 0.0) else { return self };
        if self.ratio.is_none() {
            return earlier.continued();
        }
        self.weighted.0 /= ratio;
        self.products = [self.products[0] / (ratio * ratio), self.products[1] / ratio, self.products[2]];
        self.inherited = (combined(self.inherited.0, half / ratio), self.weights.0);
        self.estimate();
        self
    }

    /// The seconds that the guest would have needed more without the change, and how far their interval reaches down and up. The error
    /// of a ratio is a factor, so a large gain that is measured roughly is no possible loss. What was never measured may have cost all its time.
    fn saved(&self) -> [f64; 3] {
        let each = |(ratio, half): (f64, f64)| [ratio - 1.0, ratio * half / (ratio + half).max(1e-9), half];
        self.ratio.map_or([0.0, 1.0, 1.0], each).map(|part| self.seconds * part)
    }
}

/// The tallies of one change for one guest. Where the guest may spin, they differ: one counts the time in which all
/// its vCPUs run, the other its CPU time.
pub(crate) type Tallies = [Tally; 2];

/// One guest's gains and losses from the changes that are over.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Account {
    pub(crate) since: UnixMs,
    /// The seconds in which the guest has worked.
    pub(crate) seconds: f64,
    /// For each of [`Tallies`], the seconds saved and the reach of their interval.
    booked: [[f64; 3]; 2],
    /// The CPU time that it has had, and that it was entitled to and could have used, in seconds of running alone.
    cpu: (f64, f64),
    has_pairs: bool,
}

impl Account {
    /// An empty account that begins now.
    pub(crate) fn new(since: UnixMs) -> Self {
        Self { since, ..Self::default() }
    }

    /// Counts `seconds` of work. `term` is the guest's line in the score, and `used_level` is that of the score.
    pub(crate) fn pass(&mut self, seconds: f64, term: Option<&Term>, used_level: f64) {
        self.seconds += seconds;
        if let Some(term @ &Term { run, want, entitled, is_serial, .. }) = term.filter(|it| it.want > 0.0) {
            let entitled = if is_serial { SERIAL_DOUBT * entitled } else { term.due(used_level) };
            self.cpu = (self.cpu.0 + seconds * run / want, self.cpu.1 + seconds * entitled.min(want) / want);
        }
    }

    /// Whether losses that were each allowed have added up to too much. `floor` is the part of its entitlement that a guest must get.
    pub(crate) fn is_owed(&self, gain: &Gain, floor: f64) -> bool {
        self.seconds >= OWED_AFTER_S
            && f64::midpoint(gain.mean, gain.low) < -OWED_LOSS
            && self.cpu.0 < (floor + OWED_MARGIN).min(1.0) * self.cpu.1
    }

    /// Closes the tallies of a change.
    pub(crate) fn book(&mut self, tallies: &Tallies) {
        for (booked, tally) in self.booked.iter_mut().zip(tallies) {
            let [saved, down, up] = tally.saved();
            *booked = [booked[0] + saved, combined(booked[1], down), combined(booked[2], up)];
            self.has_pairs |= tally.ratio.is_some();
        }
    }

    /// The gain, with the changes that are still `open`. They may share pairs with booked ones, so their errors add up in full. Of two
    /// measures of work the lower one counts, and the interval spans both.
    ///
    /// A gang is known to wait for its vCPUs, but not how often. It gains as much as its time together if that is many times in a time
    /// slice, and as its CPU time if it is seldom, so the estimate lies midway. A loss of time together counts in full.
    pub(crate) fn gain(&self, open: &[&Tallies], is_gang: bool) -> Option<Gain> {
        let is_measured = self.has_pairs || open.iter().any(|tallies| tallies[0].ratio.is_some());
        let [one, other] = [0, 1].map(|n| {
            let each = open.iter().map(|tallies| tallies[n].saved());
            let [saved, down, up] = each.fold(self.booked[n], |sum, it| [0, 1, 2].map(|i| sum[i] + it[i]));
            [saved, saved - down, saved + up].map(|seconds| (seconds / self.seconds).max(-1.0))
        });
        let other = if is_gang && one[0] < 0.0 { one } else { other };
        let midway = ((1.0 + one[0]) * (1.0 + other[0])).sqrt() - 1.0;
        (is_measured && self.seconds > 0.0).then(|| Gain {
            mean: if is_gang { midway } else { one[0].min(other[0]) },
            low: one[1].min(other[1]),
            high: one[2].max(other[2]),
            since: self.since,
            seconds: self.seconds,
            range_only: (one[0] - other[0]).abs() > DISAGREEMENT,
        })
    }
}

/// The error of a sum whose two terms have these independent errors.
fn combined(one: f64, other: f64) -> f64 {
    (one * one + other * other).sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change that was on for `seconds` before each of these pairs.
    fn tally(seconds: f64, pairs: &[(f64, f64)]) -> Tally {
        let mut tally = Tally::default();
        for &(off, on) in pairs {
            tally.pass(seconds);
            tally.add(Pair { off, on, noise: Some(1e-6) });
        }
        tally
    }

    #[test]
    fn a_failed_trial_and_the_time_without_a_change_are_costs() {
        let mut account = Account { seconds: 100.0, ..Account::default() };
        assert_eq!(account.gain(&[], false), None);
        account.book(&[tally(5.0, &[(0.4, 0.2); 2]); 2]);
        let gain = account.gain(&[&[tally(20.0, &[(0.4, 0.8); 3]); 2]], false).unwrap();
        assert!((gain.mean - 0.55).abs() < 1e-9 && gain.low > 0.54 && gain.high < 0.56, "{gain:?}");
    }

    #[test]
    fn a_pair_counts_by_the_time_that_it_stands_for() {
        let mut tally = tally(1.0, &[(0.4, 0.8); 10]);
        tally.pass(90.0);
        tally.add(Pair { off: 0.4, on: 0.4, noise: None });
        assert!((tally.ratio() - 1.1).abs() < 1e-9);
    }

    #[test]
    fn a_large_gain_that_is_measured_roughly_is_no_possible_loss() {
        let mut tally = tally(3.0, &[(0.03, 0.38), (0.11, 0.40), (0.06, 0.37)]);
        tally.pass(150.0);
        tally.add(Pair { off: 0.07, on: 0.39, noise: Some(1e-3) });
        let gain = Account { seconds: 170.0, ..Account::default() }.gain(&[&[tally; 2]], false).unwrap();
        assert!(gain.low > 0.5, "{gain:?}");
    }

    #[test]
    fn changes_on_top_of_each_other_multiply() {
        let both = tally(3.0, &[(0.6, 0.9); 3]).on_top_of(&tally(3.0, &[(0.3, 0.6); 3]));
        assert!((both.ratio() - 3.0).abs() < 1e-9);
    }

    #[test]
    fn the_interval_spans_both_measures_of_a_guest_that_may_spin() {
        let account = Account { seconds: 30.0, ..Account::default() };
        let tallies = [tally(10.0, &[(0.1, 0.4); 3]), tally(10.0, &[(0.5, 0.5); 3])];
        for (is_gang, mean) in [(false, 0.0), (true, 1.0)] {
            let gain = account.gain(&[&tallies], is_gang).unwrap();
            assert!((gain.mean - mean).abs() < 1e-9 && gain.low < 0.0 && gain.high > 3.0, "{gain:?}");
            assert!(gain.range_only && !account.gain(&[&[tallies[0]; 2]], is_gang).unwrap().range_only);
        }
    }

    #[test]
    fn a_gang_has_lost_when_its_time_together_has() {
        let account = Account { seconds: 30.0, ..Account::default() };
        let tallies = [tally(10.0, &[(0.4, 0.2); 3]), tally(10.0, &[(0.5, 0.5); 3])];
        let gain = account.gain(&[&tallies], true).unwrap();
        assert!((gain.mean + 0.5).abs() < 1e-9 && gain.high < 0.0, "{gain:?}");
    }
}
