//! Mean, confidence interval, ratio, median, percentile and rank correlation of samples.
//!
//! The interval of a mean is Student's t at 95 %. The ratio of two means uses the delta method on logarithms with Welch's
//! degrees of freedom: laps of two machines have different variances.

/// Mean and spread of a set of samples.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Summary {
    /// Number of samples, at least 1.
    pub n: usize,
    /// Arithmetic mean.
    pub mean: f64,
    /// Standard deviation of the sample (n - 1); 0 for one sample.
    pub sd: f64,
}

/// Summary of the samples; `None` if there are none.
#[must_use]
pub fn summary(samples: &[f64]) -> Option<Summary> {
    if samples.is_empty() {
        return None;
    }
    let n = samples.len();
    let mean = samples.iter().sum::<f64>() / n as f64;
    let squares: f64 = samples.iter().map(|x| (x - mean).powi(2)).sum();
    let sd = if n > 1 { (squares / (n - 1) as f64).sqrt() } else { 0.0 };
    Some(Summary { n, mean, sd })
}

impl Summary {
    /// Half the width of the 95 % interval of the mean; `None` for one sample.
    #[must_use]
    pub fn half_width(&self) -> Option<f64> {
        (self.n > 1).then(|| t_975((self.n - 1) as f64) * self.sd / (self.n as f64).sqrt())
    }

    /// The 95 % interval of the mean; `None` for one sample.
    #[must_use]
    pub fn ci95(&self) -> Option<[f64; 2]> {
        self.half_width().map(|h| [self.mean - h, self.mean + h])
    }
}

/// Ratio `numerator / denominator` of two means.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Ratio {
    /// The ratio.
    pub value: f64,
    /// Its 95 % interval; `None` when one side has a single sample.
    pub ci95: Option<[f64; 2]>,
}

impl Ratio {
    /// The denominator over the numerator.
    #[must_use]
    pub fn inverse(self) -> Self {
        Self { value: 1.0 / self.value, ci95: self.ci95.map(|[low, high]| [1.0 / high, 1.0 / low]) }
    }
}

/// Ratio of the means; `None` unless both means are above 0.
#[must_use]
pub fn ratio(numerator: &Summary, denominator: &Summary) -> Option<Ratio> {
    if !(numerator.mean > 0.0 && denominator.mean > 0.0) {
        return None;
    }
    let value = numerator.mean / denominator.mean;
    if numerator.n < 2 || denominator.n < 2 {
        return Some(Ratio { value, ci95: None });
    }
    let part = |s: &Summary| (s.sd / s.mean).powi(2) / s.n as f64;
    let (a, b) = (part(numerator), part(denominator));
    if a + b == 0.0 {
        return Some(Ratio { value, ci95: Some([value, value]) });
    }
    let degrees = (a + b).powi(2) / (a * a / (numerator.n - 1) as f64 + b * b / (denominator.n - 1) as f64);
    let spread = (t_975(degrees) * (a + b).sqrt()).exp();
    Some(Ratio { value, ci95: Some([value / spread, value * spread]) })
}

/// Geometric mean of the ratios of pairs measured back to back, in which slow drift cancels out. The interval is Student's t on the
/// logarithms. `None` without pairs, or if a value is not positive.
#[must_use]
pub fn paired_ratio(pairs: &[(f64, f64)]) -> Option<Ratio> {
    if !pairs.iter().all(|(a, b)| *a > 0.0 && *b > 0.0) {
        return None;
    }
    let logarithms: Vec<f64> = pairs.iter().map(|(a, b)| (a / b).ln()).collect();
    let summary = summary(&logarithms)?;
    Some(Ratio { value: summary.mean.exp(), ci95: summary.ci95().map(|[low, high]| [low.exp(), high.exp()]) })
}

/// Geometric mean of the ratios of independent measurements; `None` if there are none. Its interval needs that of each.
#[must_use]
pub fn mean_ratio(ratios: &[Ratio]) -> Option<Ratio> {
    let n = ratios.len() as f64;
    let value = mean(&ratios.iter().map(|r| r.value.ln()).collect::<Vec<_>>())?.exp();
    // The half widths of the logarithms add in quadrature.
    let squares: Option<f64> = ratios.iter().map(|r| Some((r.ci95?[1] / r.value).ln().powi(2))).sum();
    let spread = squares.map(|squares| (squares.sqrt() / n).exp());
    Some(Ratio { value, ci95: spread.map(|spread| [value / spread, value * spread]) })
}

/// Arithmetic mean; `None` if there are no values.
#[must_use]
pub fn mean(values: &[f64]) -> Option<f64> {
    summary(values).map(|s| s.mean)
}

/// The middle value, or the mean of the two middle ones; `None` if there are no values.
#[must_use]
pub fn median(values: &[f64]) -> Option<f64> {
    let sorted = sorted(values);
    let middle = sorted.len() / 2;
    let upper = *sorted.get(middle)?;
    Some(if sorted.len().is_multiple_of(2) { f64::midpoint(sorted[middle - 1], upper) } else { upper })
}

/// Value below which the share `p` (0..=1) of the values lies: nearest rank, as OSU's P99 does. `None` if there are none.
#[must_use]
pub fn percentile(values: &[f64], p: f64) -> Option<f64> {
    let rank = (p * values.len() as f64).ceil() as usize;
    sorted(values).get(rank.saturating_sub(1).min(values.len().saturating_sub(1))).copied()
}

fn sorted(values: &[f64]) -> Vec<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted
}

/// Spearman's rank correlation of pairs, -1..=1; `None` for fewer than two pairs or without any variation.
#[must_use]
pub fn rank_correlation(pairs: &[(f64, f64)]) -> Option<f64> {
    let (a, b): (Vec<f64>, Vec<f64>) = pairs.iter().copied().unzip();
    let (a, b) = (ranks(&a), ranks(&b));
    let (mean_a, mean_b) = (mean(&a)?, mean(&b)?);
    let covariance: f64 = a.iter().zip(&b).map(|(x, y)| (x - mean_a) * (y - mean_b)).sum();
    let spread = |ranks: &[f64], mean: f64| -> f64 { ranks.iter().map(|x| (x - mean).powi(2)).sum() };
    let both = spread(&a, mean_a) * spread(&b, mean_b);
    (both > 0.0).then(|| covariance / both.sqrt())
}

/// Ranks from 1, ties share their mean rank.
fn ranks(values: &[f64]) -> Vec<f64> {
    let sorted = sorted(values);
    let rank = |value: &f64| {
        let below = sorted.partition_point(|v| v < value);
        let through = sorted.partition_point(|v| v <= value);
        (below + through + 1) as f64 / 2.0
    };
    values.iter().map(rank).collect()
}

/// 97.5 % quantile of Student's t. Between 1 and 1.5 degrees of freedom it is up to 18 % too large, which only widens an interval.
fn t_975(degrees: f64) -> f64 {
    // Rounding can leave Welch's degrees just below 1, where the library has no answer.
    distrs::StudentsT::ppf(0.975, degrees.max(1.0))
}

#[cfg(test)]
mod tests {
    use super::{
        Ratio, mean_ratio, median, paired_ratio, percentile, rank_correlation, ranks, ratio, summary, t_975,
    };

    #[test]
    fn t_quantiles_match_the_printed_table() {
        for (degrees, t) in [
            (1.0 - f64::EPSILON, 12.706),
            (2.0, 4.303),
            (4.0, 2.776),
            (5.0, 2.571),
            (10.0, 2.228),
            (30.0, 2.042),
        ] {
            assert!((t_975(degrees) - t).abs() < 0.001, "{degrees}: {} != {t}", t_975(degrees));
        }
    }

    #[test]
    fn interval_of_a_known_sample() {
        let s = summary(&[1.0, 2.0, 3.0]).expect("three samples");
        assert_eq!((s.n, s.mean, s.sd), (3, 2.0, 1.0));
        let [low, high] = s.ci95().expect("three samples");
        assert!((low - (2.0 - 4.303 / 3f64.sqrt())).abs() < 1e-3 && (high + low - 4.0).abs() < 1e-12);
        assert_eq!(summary(&[5.0]).and_then(|s| s.ci95()), None);
        assert_eq!(summary(&[]), None);
    }

    #[test]
    fn ratio_holds_the_truth_and_needs_two_samples() {
        let a = summary(&[2.0, 2.02, 1.98, 2.01]).expect("samples");
        let b = summary(&[1.0, 1.01, 0.99, 1.0]).expect("samples");
        let r = ratio(&a, &b).expect("positive");
        let [low, high] = r.ci95.expect("enough samples");
        assert!(low < 2.0 && 2.0 < high && high - low < 0.1, "{r:?}");
        let one = summary(&[1.0]).expect("sample");
        assert_eq!(ratio(&a, &one).and_then(|r| r.ci95), None);
    }

    #[test]
    fn pairs_take_out_what_drifts() {
        // Both sides get ten times as fast, their ratio stays at 2 within 1 %.
        let pairs: Vec<(f64, f64)> =
            (1..=10).map(|n| (2.0 * f64::from(n) * (1.0 + 0.01 * f64::from(n % 2)), f64::from(n))).collect();
        let ratio = paired_ratio(&pairs).expect("positive");
        let [low, high] = ratio.ci95.expect("ten pairs");
        assert!(low < ratio.value && ratio.value < high && high - low < 0.02, "{ratio:?}");
        assert!((ratio.value - 2.01).abs() < 0.001, "{ratio:?}");
        assert_eq!(paired_ratio(&[(1.0, 0.0)]), None);
        assert_eq!(paired_ratio(&[]), None);
        assert_eq!(paired_ratio(&[(1.0, 2.0)]).and_then(|ratio| ratio.ci95), None);
    }

    #[test]
    fn many_ratios_are_known_better_than_one() {
        let one = Ratio { value: 2.0, ci95: Some([1.0, 4.0]) };
        let four = mean_ratio(&[one; 4]).expect("ratios");
        let [low, high] = four.ci95.expect("intervals");
        assert!(
            (four.value - 2.0).abs() < 1e-9
                && (low - 2f64.sqrt()).abs() < 1e-9
                && (high - 8f64.sqrt()).abs() < 1e-9
        );
        assert_eq!(mean_ratio(&[one, Ratio { ci95: None, ..one }]).and_then(|r| r.ci95), None);
        let opposite = Ratio { value: 0.5, ..one };
        assert!((mean_ratio(&[one, opposite]).expect("ratios").value - 1.0).abs() < 1e-9);
    }

    #[test]
    fn percentile_is_the_nearest_rank() {
        let v: Vec<f64> = (1..=100).rev().map(f64::from).collect();
        assert_eq!(percentile(&v, 0.99), Some(99.0));
        assert_eq!(percentile(&v, 1.0), Some(100.0));
        assert_eq!(percentile(&[7.0], 0.5), Some(7.0));
        assert_eq!(percentile(&[], 0.5), None);
    }

    #[test]
    fn median_of_odd_and_even() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(median(&[]), None);
    }

    #[test]
    fn correlation_of_ranks() {
        assert_eq!(rank_correlation(&[(1.0, 10.0), (2.0, 20.0), (3.0, 25.0)]), Some(1.0));
        assert_eq!(rank_correlation(&[(1.0, 3.0), (2.0, 2.0), (3.0, 1.0)]), Some(-1.0));
        assert_eq!(rank_correlation(&[(1.0, 3.0), (1.0, 2.0)]), None);
        assert_eq!(ranks(&[5.0, 1.0, 5.0]), [2.5, 1.0, 2.5]);
    }
}
