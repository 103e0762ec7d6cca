//! The statistical test that decides whether a change helps (policy/examples/trial_rates prints its error rates).
//!
//! The input is pairs of neighbouring blocks, one without the change and one with it. Whatever changes slowly is the same in both, and
//! cancels. The test is Student's t on the differences. A few of them may agree by chance, so the scatter of the ticks within the blocks
//! serves as a prior for their variance.
//!
//! The test is sequential: it is evaluated at several *looks*, which share the allowed rate of errors. An inconclusive last look reverts,
//! because the earlier state is known to be harmless.

use crate::config::TrialConfig;
use std::borrow::Borrow;

/// The pairs that the first look needs.
pub const FIRST_PAIRS: usize = 3;
/// The factor by which the measured time grows from one look to the next.
const LOOK_GROWTH: f64 = 1.5;
/// The degrees of freedom that the scatter within the blocks is worth.
const PRIOR_DF: f64 = 2.0;
/// Neighbouring ticks are alike, so their scatter understates that of blocks: by this factor at a lag-1 autocorrelation of 0.35.
const WITHIN_TO_BETWEEN: f64 = 2.0;
/// The least relative standard deviation of a difference. Counters are only accurate to about one scheduler tick.
const NOISE_MIN: f64 = 0.005;

/// The work in two neighbouring blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Pair {
    /// Without the change.
    pub off: f64,
    /// With it.
    pub on: f64,
    /// The variance of their difference, as the ticks within the blocks suggest; `None` if a block has only one.
    pub noise: Option<f64>,
}

/// The mean of one block's ticks, and the variance of that mean if there are several; `None` without ticks.
pub fn block_mean(ticks: &[f64]) -> Option<(f64, Option<f64>)> {
    let m = mean(ticks)?;
    Some((m, variance(ticks).map(|variance| WITHIN_TO_BETWEEN * variance / ticks.len() as f64)))
}

/// The criteria for keeping a change.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Criteria {
    /// The smallest relative gain that is worth keeping.
    pub min_gain: f64,
    /// One-sided confidence at this look, 0.5..1.
    pub confidence: f64,
    /// No further look will follow.
    pub last_look: bool,
    /// The change only undoes former decisions: kept unless it is worse.
    pub undoes: bool,
    /// The change has passed a trial before: at the last look it stays if it seems to bring half of `min_gain`.
    pub was_kept: bool,
}

/// Whether an evaluation is due after measuring the change for `measured_ms` and evaluating `looks` times. `Some(true)` marks the
/// last one.
///
/// Looks run from `after_ms` to `after_max_ms`. They are few because each adds a chance of a false positive.
pub fn look_due(measured_ms: u64, looks: u64, config: &TrialConfig) -> Option<bool> {
    let times = LOOK_GROWTH.powi(i32::try_from(looks).unwrap_or(i32::MAX));
    let due_ms = (config.after_ms as f64 * times).min(config.after_max_ms as f64);
    (measured_ms as f64 >= due_ms).then_some(measured_ms >= config.after_max_ms)
}

/// The confidence of each look, such that all of them together have `confidence_pct` (Bonferroni).
pub fn look_confidence(config: &TrialConfig) -> f64 {
    let looks = (config.after_max_ms as f64 / config.after_ms as f64).log(LOOK_GROWTH).ceil().max(0.0) + 1.0;
    1.0 - (1.0 - config.confidence_pct / 100.0) / looks
}

/// The pairs after which the last look is due.
pub fn max_pairs(config: &TrialConfig) -> usize {
    (config.after_max_ms * FIRST_PAIRS as u64).div_ceil(config.after_ms) as usize
}

/// Whether a gain could still become significant by the time that there are `times` as many pairs, if it is a standard error larger
/// than it seems.
pub fn can_detect(evidence: &Evidence, times: f64) -> bool {
    evidence.gain + evidence.error >= 2.0 * evidence.error / times.sqrt()
}

/// The result of one look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// It helped.
    Keep,
    /// It did not help, or the last look was inconclusive.
    Revert,
    /// Keep measuring.
    Undecided,
}

/// The numbers behind a judgement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Evidence {
    /// Mean without the change.
    pub before: f64,
    /// Mean with it.
    pub after: f64,
    /// Relative gain.
    pub gain: f64,
    /// Its standard error.
    pub error: f64,
    /// The lower confidence bound of the gain.
    pub low: f64,
    /// The upper confidence bound of the gain.
    pub high: f64,
}

impl Evidence {
    /// What these pairs show, with bounds of this one-sided confidence. `None` if their noise is unknown or no work was done.
    pub fn of(pairs: &[Pair], confidence: f64) -> Option<Self> {
        let before = work_without(pairs)?;
        let differences: Vec<f64> = pairs.iter().map(|pair| pair.on - pair.off).collect();
        let noises: Vec<f64> = pairs.iter().filter_map(|pair| pair.noise).collect();
        let (difference, error) = mean_and_error(&differences, &noises)?;
        let (gain, error) =
            (difference / before, (error / before).max(NOISE_MIN / (pairs.len() as f64).sqrt()));
        let df = (pairs.len() - 1) as f64 + PRIOR_DF.min(2.0 * noises.len() as f64);
        let half = t_quantile(confidence, df) * error;
        Some(Self { before, after: before + difference, gain, error, low: gain - half, high: gain + half })
    }
}

/// The relative gain in these pairs, whatever their noise; `None` if no work was done.
pub(crate) fn gain(pairs: &[Pair]) -> Option<f64> {
    Some(mean(pairs.iter().map(|pair| pair.on - pair.off))? / work_without(pairs)?)
}

fn work_without(pairs: &[Pair]) -> Option<f64> {
    mean(pairs.iter().map(|pair| pair.off)).filter(|work| *work > 0.0)
}

/// No adjustment is made if the standard deviation of the transient guests' load is below this, in CPUs.
const MIN_TRANSIENT_SPREAD: f64 = 0.05;

/// The work in one block, and the CPU time that transient guests used in it.
pub type Tick = (f64, f64);

/// Adjusts the work in the blocks without and with a change to a constant load from transient guests, by analysis of covariance with one
/// common slope.
pub fn adjust_for_transients(before: &[Tick], after: &[Tick]) -> [Vec<f64>; 2] {
    let mean = |ticks: &[Tick], of: fn(&Tick) -> f64| mean(ticks.iter().map(of)).unwrap_or(0.0);
    let (mut covariance, mut variance) = (0.0, 0.0);
    for window in [before, after] {
        let (value, passed) = (mean(window, |tick| tick.0), mean(window, |tick| tick.1));
        for tick in window {
            covariance += (tick.1 - passed) * (tick.0 - value);
            variance += (tick.1 - passed).powi(2);
        }
    }
    let all = [before, after].concat();
    let explains = variance > MIN_TRANSIENT_SPREAD * MIN_TRANSIENT_SPREAD * all.len() as f64;
    let slope = if explains { covariance / variance } else { 0.0 };
    let usual = mean(&all, |tick| tick.1);
    [before, after].map(|window| window.iter().map(|tick| tick.0 - slope * (tick.1 - usual)).collect())
}

/// Judges a change by its pairs; `None` if they are no [`Evidence`].
pub fn judge(pairs: &[Pair], criteria: &Criteria) -> Option<(Judgement, Evidence)> {
    let e = Evidence::of(pairs, criteria.confidence)?;
    let Criteria { min_gain, last_look, .. } = *criteria;
    let (keep, revert) = if criteria.undoes {
        (e.low > -min_gain || (last_look && e.gain > -min_gain), e.high < 0.0)
    } else {
        let seems_to_help = criteria.was_kept && last_look && e.gain >= min_gain / 2.0;
        ((e.low > 0.0 && e.gain >= min_gain) || seems_to_help, e.high < min_gain)
    };
    let judgement = match (keep, revert || last_look) {
        (true, _) => Judgement::Keep,
        (false, true) => Judgement::Revert,
        (false, false) => Judgement::Undecided,
    };
    Some((judgement, e))
}

/// The mean of independent samples and its standard error. `priors` are other estimates of one sample's variance, which can only raise
/// it. `None` without samples, and for a single one without a prior.
pub fn mean_and_error(samples: &[f64], priors: &[f64]) -> Option<(f64, f64)> {
    let df = samples.len().checked_sub(1)? as f64;
    let variance = match (variance(samples), mean(priors)) {
        (Some(own), Some(prior)) => own.max((df * own + PRIOR_DF * prior) / (df + PRIOR_DF)),
        (own, prior) => own.or(prior)?,
    };
    Some((mean(samples)?, (variance / samples.len() as f64).sqrt()))
}

/// The arithmetic mean; `None` without values.
pub(crate) fn mean(values: impl IntoIterator<Item = impl Borrow<f64>>) -> Option<f64> {
    let (sum, count) = values.into_iter().fold((0.0, 0u32), |(sum, count), x| (sum + *x.borrow(), count + 1));
    (count > 0).then(|| sum / f64::from(count))
}

/// The sample variance; `None` for fewer than two values.
fn variance(values: &[f64]) -> Option<f64> {
    let m = mean(values).filter(|_| values.len() > 1)?;
    Some(values.iter().map(|x| (x - m).powi(2)).sum::<f64>() / (values.len() - 1) as f64)
}

/// Quantile of Student's t with (real) `df >= 1` degrees of freedom.
pub(crate) fn t_quantile(p: f64, df: f64) -> f64 {
    distrs::StudentsT::ppf(p, df)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULE: Criteria =
        Criteria { min_gain: 0.03, confidence: 0.99, last_look: false, undoes: false, was_kept: false };
    const LAST: Criteria = Criteria { last_look: true, ..RULE };

    /// The judgement of blocks whose difference has this standard deviation, going by their ticks.
    fn judged(blocks: &[(f64, f64)], sd: f64, criteria: &Criteria) -> Judgement {
        let pairs: Vec<Pair> =
            blocks.iter().map(|&(off, on)| Pair { off, on, noise: Some(sd * sd) }).collect();
        judge(&pairs, criteria).unwrap().0
    }

    #[test]
    fn t_quantiles_match_the_tables() {
        for (p, df, expected) in [
            (0.95, 1.0, 6.314),
            (0.95, 2.0, 2.920),
            (0.95, 3.0, 2.353),
            (0.95, 5.0, 2.015),
            (0.95, 10.0, 1.812),
            (0.975, 4.0, 2.776),
            (0.99, 7.0, 2.998),
            (0.9, 30.0, 1.310),
        ] {
            let got = t_quantile(p, df);
            assert!((got - expected).abs() < 0.001, "t({p}, {df}) = {got}, tables say {expected}");
        }
    }

    #[test]
    fn phases_of_the_load_cancel() {
        assert_eq!(judged(&[(0.2, 0.3), (0.8, 0.91), (0.4, 0.49)], 0.01, &RULE), Judgement::Keep);
        assert_eq!(judged(&[(0.2, 0.2), (0.5, 0.5), (0.9, 0.9)], 0.001, &RULE), Judgement::Revert);
    }

    #[test]
    fn a_phase_that_begins_within_a_pair_is_no_gain() {
        let blocks = [(0.2, 0.2), (0.2, 0.9), (0.9, 0.9)];
        assert_eq!(judged(&blocks, 0.001, &RULE), Judgement::Undecided);
        assert_eq!(judged(&blocks, 0.001, &LAST), Judgement::Revert);
    }

    #[test]
    fn noisy_blocks_that_agree_by_chance_prove_nothing() {
        let blocks = [(0.4, 0.45); 3];
        assert_eq!(judged(&blocks, 0.005, &RULE), Judgement::Keep);
        assert_eq!(judged(&blocks, 0.1, &RULE), Judgement::Undecided);
    }

    #[test]
    fn what_was_kept_stays_while_it_seems_to_help() {
        let kept = Criteria { was_kept: true, ..LAST };
        assert_eq!(judged(&[(0.4, 0.45); 3], 0.1, &kept), Judgement::Keep);
        assert_eq!(judged(&[(0.4, 0.4); 3], 0.1, &kept), Judgement::Revert);
    }

    #[test]
    fn undoing_is_kept_unless_worse() {
        let undo = Criteria { undoes: true, ..LAST };
        assert_eq!(judged(&[(0.4, 0.4); 3], 0.05, &undo), Judgement::Keep);
        assert_eq!(judged(&[(0.4, 0.2); 3], 0.05, &undo), Judgement::Revert);
    }

    #[test]
    fn looks_are_few() {
        let config = TrialConfig::default();
        let mut taken = Vec::new();
        for second in 0..40u64 {
            if let Some(last) = look_due(second * 1000, taken.len() as u64, &config) {
                taken.push((second, last));
                if last {
                    break;
                }
            }
        }
        assert_eq!(taken, [(6, false), (9, false), (14, false), (21, false), (30, true)]);
        assert!((look_confidence(&config) - 0.996).abs() < 1e-9 && max_pairs(&config) == 15);
    }

    #[test]
    fn too_little_is_no_judgement() {
        assert_eq!(judge(&[Pair { off: 0.4, on: 0.5, noise: None }], &RULE), None);
        assert_eq!(judge(&[Pair { off: 0.0, on: 0.5, noise: Some(0.1) }; 3], &RULE), None);
    }

    #[test]
    fn what_passing_guests_cost_is_no_noise_and_no_gain() {
        // One takes half a CPU for most of the time before, and hardly ever after; the change itself brings a tenth.
        let tick =
            |speed: f64, is_transient: bool| if is_transient { (speed - 0.2, 0.5) } else { (speed, 0.0) };
        let before: Vec<Tick> = (0..20).map(|n| tick(0.5, n % 4 != 0)).collect();
        let after: Vec<Tick> = (0..20).map(|n| tick(0.55, n % 4 == 0)).collect();
        let [b, a] = adjust_for_transients(&before, &after);
        let gains: Vec<f64> = a.iter().zip(&b).map(|(a, b)| a - b).collect();
        assert!(gains.iter().all(|gain| (gain - 0.05).abs() < 1e-9), "{gains:?}");
        // Who passed nowhere explains nothing.
        let still = [(0.5, 0.0), (0.6, 0.01)];
        assert_eq!(adjust_for_transients(&still, &still)[0], [0.5, 0.6]);
    }
}
