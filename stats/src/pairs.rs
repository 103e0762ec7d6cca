//! The runner of pairs, with which every benchmark and demo compares two arms.
//!
//! A shared machine's speed drifts by more than most gains. So the arms are measured in quick succession, and each ratio is taken within
//! its pair. The caller's closure switches the arm, lets it settle and measures; this module has no clock.
//!
//! ```
//! use trimtab_stats::pairs::{Order, Runner};
//!
//! let pairs = Runner::new(Order::Swapped, 4).run(|phase| Ok::<_, ()>(phase.arm.pick(10.0, 15.0)))?;
//! assert_eq!(pairs.median_ratio().value, Some(1.5));
//! # Ok::<(), ()>(())
//! ```

use crate::row::Estimate;
use crate::sample::{Ratio, mean, paired_ratio};
use std::fmt;

/// One side of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arm {
    /// The yardstick, such as untouched guests or the original program.
    Base,
    /// What is judged against it.
    Changed,
}

impl Arm {
    /// The value that belongs to this arm.
    pub fn pick<T>(self, base: T, changed: T) -> T {
        if self == Self::Base { base } else { changed }
    }
}

/// The order of the arms, whose measurements are of type `T`.
#[derive(Debug)]
pub enum Order<T> {
    /// AB BA AB: drift favours each arm in every other pair. This suits arms that are cheap to switch.
    Swapped,
    /// AB AB AB: for a changed arm that has to begin anew in each pair. Drift stays in the result.
    BaseFirst,
    /// A B A B A: the same without linear drift. A pair's base is the mean, by this function, of the measurements before and after.
    Enclosed(fn(&T, &T) -> T),
}

/// The mean of each figure, for [`Order::Enclosed`].
pub fn midpoints<const N: usize>(before: &[f64; N], after: &[f64; N]) -> [f64; N] {
    std::array::from_fn(|at| f64::midpoint(before[at], after[at]))
}

/// The measurement that is due. It is shown as `pair 2 of 5`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Phase {
    /// The arm to measure.
    pub arm: Arm,
    /// Whether the other arm was measured last. The base counts as being in force at the start.
    pub is_switch: bool,
    /// The number of its pair, from 1.
    pub pair: u32,
    /// The number of pairs that are planned.
    pub of: u32,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pair {} of {}", self.pair, self.of)
    }
}

/// Measures pairs in an order.
#[derive(Debug)]
pub struct Runner<T> {
    order: Order<T>,
    planned: u32,
    in_force: Arm,
    /// The base that has closed the last enclosed pair, and opens the next.
    last_base: Option<T>,
    /// What has been measured so far.
    pub pairs: Pairs<T>,
}

impl<T> Runner<T> {
    /// A runner that has measured nothing yet.
    pub fn new(order: Order<T>, planned: u32) -> Self {
        Self { order, planned, in_force: Arm::Base, last_base: None, pairs: Pairs::default() }
    }

    /// Measures all planned pairs.
    ///
    /// # Errors
    /// The first error of `measure`, after which it is not called again.
    pub fn run<E>(mut self, mut measure: impl FnMut(Phase) -> Result<T, E>) -> Result<Pairs<T>, E> {
        while self.pairs.0.len() < self.planned as usize {
            self.add(&mut measure)?;
        }
        Ok(self.pairs)
    }

    /// Measures one more pair, for a caller that does other work between the pairs.
    ///
    /// # Errors
    /// The first error of `measure`. The pair is then dropped.
    pub fn add<E>(&mut self, mut measure: impl FnMut(Phase) -> Result<T, E>) -> Result<(), E> {
        let (pair, of) = (self.pairs.0.len() as u32 + 1, self.planned);
        let mut measure = |arm| {
            let is_switch = std::mem::replace(&mut self.in_force, arm) != arm;
            measure(Phase { arm, is_switch, pair, of })
        };
        let (base, changed) = match self.order {
            Order::Swapped if pair.is_multiple_of(2) => {
                let changed = measure(Arm::Changed)?;
                (measure(Arm::Base)?, changed)
            }
            Order::Swapped | Order::BaseFirst => (measure(Arm::Base)?, measure(Arm::Changed)?),
            Order::Enclosed(mean) => {
                let before = self.last_base.take().map_or_else(|| measure(Arm::Base), Ok)?;
                let changed = measure(Arm::Changed)?;
                (mean(&before, self.last_base.insert(measure(Arm::Base)?)), changed)
            }
        };
        self.pairs.0.push(Pair { base, changed });
        Ok(())
    }
}

/// Both arms, measured in quick succession.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pair<T> {
    /// The measurement of [`Arm::Base`].
    pub base: T,
    /// The measurement of [`Arm::Changed`].
    pub changed: T,
}

impl Pair<f64> {
    /// Changed over base.
    pub fn ratio(self) -> f64 {
        self.changed / self.base
    }
}

/// Pairs in the order in which they were measured.
#[derive(Clone, Debug, PartialEq)]
pub struct Pairs<T>(pub Vec<Pair<T>>);

impl<T> Default for Pairs<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> FromIterator<Pair<T>> for Pairs<T> {
    fn from_iter<I: IntoIterator<Item = Pair<T>>>(pairs: I) -> Self {
        Self(pairs.into_iter().collect())
    }
}

impl<T> Pairs<T> {
    /// One figure of each measurement.
    pub fn of<U>(&self, figure: impl Fn(&T) -> U) -> Pairs<U> {
        self.0.iter().map(|pair| Pair { base: figure(&pair.base), changed: figure(&pair.changed) }).collect()
    }

    /// One value for each pair.
    pub fn each<U>(&self, value: impl Fn(&Pair<T>) -> U) -> Vec<U> {
        self.0.iter().map(value).collect()
    }
}

impl Pairs<Option<f64>> {
    /// All pairs, or none if a figure is missing: the rest would be a biased sample.
    pub fn complete(&self) -> Pairs<f64> {
        let both = |pair: &Pair<Option<f64>>| Some(Pair { base: pair.base?, changed: pair.changed? });
        self.0.iter().map(both).collect::<Option<_>>().unwrap_or_default()
    }
}

impl Pairs<f64> {
    /// The geometric mean of the pairs' ratios, with its interval. `None` without pairs, or if a figure is not positive.
    pub fn mean_ratio(&self) -> Option<Ratio> {
        paired_ratio(&self.each(|pair| (pair.changed, pair.base)))
    }

    /// The median of the pairs' ratios, with their range.
    pub fn median_ratio(&self) -> Estimate {
        Estimate::median(&self.each(|pair| pair.ratio()))
    }

    /// Sums up each arm by itself, with a statistic such as [`mean`].
    pub fn by_arm(&self, statistic: impl Fn(&[f64]) -> Option<f64>) -> Option<Pair<f64>> {
        let (base, changed) = (self.each(|pair| pair.base), self.each(|pair| pair.changed));
        Some(Pair { base: statistic(&base)?, changed: statistic(&changed)? })
    }

    /// The ratio of the arms' means, for phases that are so short that a figure may be 0.
    pub fn ratio_of_means(&self) -> Option<f64> {
        self.by_arm(mean).map(Pair::ratio)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arms as they are measured, with a capital for a switch and the number of the pair.
    fn sequence(order: Order<[f64; 1]>) -> String {
        let mut seen = Vec::new();
        let pairs = Runner::new(order, 3).run(|phase| {
            let letter = if phase.is_switch { phase.arm.pick('A', 'B') } else { phase.arm.pick('a', 'b') };
            seen.push(format!("{letter}{}", phase.pair));
            Ok::<_, ()>([phase.arm.pick(1.0, 2.0)])
        });
        assert_eq!(pairs.unwrap().0, [Pair { base: [1.0], changed: [2.0] }; 3]);
        seen.join(" ")
    }

    #[test]
    fn each_order_measures_its_sequence_and_sorts_the_arms() {
        assert_eq!(sequence(Order::Swapped), "a1 B1 b2 A2 a3 B3");
        assert_eq!(sequence(Order::BaseFirst), "a1 B1 A2 B2 A3 B3");
        assert_eq!(sequence(Order::Enclosed(midpoints)), "a1 B1 A1 B2 A2 B3 A3");
    }

    /// A change that doubles the speed, on a machine whose speed is a function of the phase's number.
    fn doubled(order: Order<[f64; 1]>, speed: fn(f64) -> f64) -> Ratio {
        let mut number = 0.0;
        let pairs = Runner::new(order, 4).run(|phase| {
            number += 1.0;
            Ok::<_, ()>([phase.arm.pick(1.0, 2.0) * speed(number)])
        });
        pairs.unwrap().of(|[speed]| *speed).mean_ratio().unwrap()
    }

    #[test]
    fn a_machine_that_gets_faster_adds_nothing_to_the_gain() {
        let swapped = doubled(Order::Swapped, |number| 1.1_f64.powf(number));
        assert!((swapped.value - 2.0).abs() < 1e-9 && swapped.ci95.unwrap()[0] < 1.9, "{swapped:?}");
        assert!((doubled(Order::Enclosed(midpoints), |number| 5.0 + number).value - 2.0).abs() < 1e-9);
        assert!(doubled(Order::BaseFirst, |number| 5.0 + number).value > 2.1);
    }

    #[test]
    fn an_error_ends_the_run() {
        let mut calls = 0;
        let failed = Runner::new(Order::Swapped, 5).run(|phase| {
            calls += 1;
            if phase.pair == 2 { Err(phase.to_string()) } else { Ok(1.0) }
        });
        assert_eq!((failed, calls), (Err("pair 2 of 5".to_owned()), 3));
    }

    #[test]
    fn a_ratio_is_taken_within_its_pair() {
        let pairs = [(1.0, 2.0), (10.0, 10.0), (4.0, 6.0)].map(|(base, changed)| Pair { base, changed });
        let pairs = Pairs(pairs.into());
        assert_eq!(pairs.median_ratio(), Estimate { value: Some(1.5), ci95: None, range: Some([1.0, 2.0]) });
        assert_eq!(pairs.ratio_of_means(), Some(1.2));
    }

    #[test]
    fn one_missing_figure_leaves_no_ratio() {
        let whole = Pair { base: Some(1.0), changed: Some(2.0) };
        assert_eq!(Pairs(vec![whole]).complete().median_ratio().value, Some(2.0));
        let gap = Pairs(vec![whole, Pair { changed: None, ..whole }]).complete();
        assert_eq!((gap.mean_ratio(), gap.median_ratio().value, gap.ratio_of_means()), (None, None, None));
    }
}
