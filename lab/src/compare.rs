//! Compares arms with a baseline, by ratios of runs of the same repetition.

use crate::spec::file::{Better, Measure};
use crate::spec::template::Names;
use crate::tune::SEARCH_ARM;
use indexmap::{IndexMap, IndexSet};
use trimtab_stats::sample::{self, Ratio};

/// There is no verdict on fewer pairs.
pub(crate) const MIN_PAIRS: usize = 8;

/// The figures of a successful run.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) run: i64,
    pub(crate) arm: String,
    pub(crate) params: Names,
    pub(crate) repetition: u32,
    pub(crate) values: IndexMap<String, f64>,
}

/// Result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Better,
    Worse,
    /// For a measure without `better`.
    Higher,
    Lower,
    NoDifference,
    TooFewPairs,
    /// A value is not above 0.
    NoRatio,
    /// Output of some runs could not be read, so the rest may be misleading.
    NotAllRead,
}

impl Verdict {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Better => "better",
            Self::Worse => "worse",
            Self::Higher => "higher",
            Self::Lower => "lower",
            Self::NoDifference => "no difference shown",
            Self::TooFewPairs => "too few pairs",
            Self::NoRatio => "no ratio to 0",
            Self::NotAllRead => "not all figures could be read",
        }
    }
}

/// One arm against the baseline in one measure, with the factors' values where there are any.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    pub(crate) measure: String,
    pub(crate) arm: String,
    pub(crate) params: Names,
    /// Arm to baseline; `None` without pairs, or where a value is not above 0.
    pub(crate) ratio: Option<Ratio>,
    pub(crate) pairs: usize,
    pub(crate) verdict: Verdict,
}

/// Every arm but the baseline, in every measure and combination of factors.
pub(crate) fn compare(
    samples: &[Sample],
    measures: &IndexMap<String, Measure>,
    baseline: &str,
) -> Vec<Comparison> {
    // The baseline has no runs to pair with those of a search.
    let is_compared = |sample: &&Sample| sample.arm != baseline && sample.arm != SEARCH_ARM;
    let settings: IndexSet<(&Names, &str)> =
        samples.iter().filter(is_compared).map(|sample| (&sample.params, sample.arm.as_str())).collect();
    let mut by_params: IndexMap<&Names, Vec<&Sample>> = IndexMap::new();
    samples.iter().for_each(|sample| by_params.entry(&sample.params).or_default().push(sample));
    let mut comparisons = Vec::new();
    for (name, measure) in measures {
        for (params, arm) in &settings {
            let pairs = pairs(&by_params[params], name, arm, baseline);
            let ratio = sample::paired_ratio(&pairs);
            comparisons.push(Comparison {
                measure: name.clone(),
                arm: (*arm).to_owned(),
                params: (*params).clone(),
                ratio,
                pairs: pairs.len(),
                verdict: verdict(ratio, &pairs, measure.better),
            });
        }
    }
    comparisons
}

/// Values of the arm and the baseline in the same repetition, among the samples of one combination of factors.
fn pairs(samples: &[&Sample], measure: &str, arm: &str, baseline: &str) -> Vec<(f64, f64)> {
    let values = |arm: &str| -> IndexMap<u32, f64> {
        let value = |sample: &&Sample| Some((sample.repetition, *sample.values.get(measure)?));
        samples.iter().filter(|sample| sample.arm == arm).filter_map(value).collect()
    };
    let others = values(baseline);
    values(arm).iter().filter_map(|(repetition, value)| Some((*value, *others.get(repetition)?))).collect()
}

fn verdict(ratio: Option<Ratio>, pairs: &[(f64, f64)], better: Better) -> Verdict {
    if pairs.len() < MIN_PAIRS {
        return Verdict::TooFewPairs;
    }
    let (is_higher, is_lower) = match ratio.map(|ratio| ratio.ci95) {
        Some(Some([low, high])) => (low > 1.0, high < 1.0),
        Some(None) => return Verdict::TooFewPairs,
        // There is no ratio to 0, but all pairs may point in the same direction.
        None => (pairs.iter().all(|(arm, other)| arm > other), pairs.iter().all(|(arm, other)| arm < other)),
    };
    if ratio.is_none() && !is_higher && !is_lower && pairs.iter().any(|(arm, other)| arm != other) {
        return Verdict::NoRatio;
    }
    match (is_higher, is_lower, better) {
        (true, _, Better::Higher) | (_, true, Better::Lower) => Verdict::Better,
        (true, _, Better::Lower) | (_, true, Better::Higher) => Verdict::Worse,
        (true, _, Better::Neither) => Verdict::Higher,
        (_, true, Better::Neither) => Verdict::Lower,
        _ => Verdict::NoDifference,
    }
}

/// Half the width of the widest 95 % interval of a combination, as a share of the value: of the ratios to the baseline, or of the
/// values where there is only one arm. `None`: there is not yet an interval for everything.
pub(crate) fn width(
    samples: &[Sample],
    measures: &IndexMap<String, Measure>,
    params: &Names,
    arms: &[&str],
    baseline: &str,
) -> Option<f64> {
    let samples: Vec<&Sample> = samples.iter().filter(|sample| sample.params == *params).collect();
    let mut widest: f64 = 0.0;
    for name in measures.keys() {
        if let [arm] = arms {
            let of_arm = samples.iter().filter(|sample| sample.arm == *arm);
            let values: Vec<f64> = of_arm.filter_map(|sample| sample.values.get(name).copied()).collect();
            let summary = sample::summary(&values)?;
            let half = summary.half_width()?;
            widest = widest.max(if half == 0.0 { 0.0 } else { half / summary.mean.abs() });
        }
        for arm in arms.iter().filter(|arm| **arm != baseline && arms.len() > 1) {
            let pairs = pairs(&samples, name, arm, baseline);
            // Where a measure is 0 there is no ratio, and more repetitions would not help.
            let Some(ratio) = sample::paired_ratio(&pairs) else { continue };
            let [low, high] = ratio.ci95?;
            widest = widest.max((high / low).sqrt() - 1.0);
        }
    }
    Some(widest)
}
