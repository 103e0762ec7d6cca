//! Finds the values of a figure that are too far from their reference.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_stats::text::{short, significant};

use super::figures::{Figure, KINDS, Kind};
use crate::kernel::Reading;
use crate::verdict::Finding;

/// A latency may be this many times its reference: a further switch on the way is no fault.
const LATENCY_FACTOR: f64 = 2.0;

/// A link that is bad in the best of so many laps is not just disturbed.
const LINK_LAPS: usize = 15;

/// The worst value that passes beside this reference.
pub(super) fn bound(kind: &Kind, tolerance: f64, reference: f64) -> f64 {
    reference * if kind.is_time { LATENCY_FACTOR } else { 1.0 - tolerance }
}

pub(super) fn is_bad(kind: &Kind, tolerance: f64, (value, reference): (f64, f64)) -> bool {
    kind.misses((value, bound(kind, tolerance, reference)))
}

/// Whether no link stands out in its best lap, or there have been laps enough to believe it.
#[must_use]
pub fn links_are_clear(laps: &[Vec<Reading>], tolerance: f64) -> bool {
    let is_clear = |kind: &Kind| {
        let metric = kind.metric(|metric| laps.iter().flatten().any(|reading| reading.metric == metric));
        let links = laps
            .first()
            .into_iter()
            .flatten()
            .enumerate()
            .filter(|(_, reading)| Some(reading.metric.as_str()) == metric);
        let best = |(at, _): (usize, _)| {
            laps.iter().filter_map(|lap| lap.get(at)).map(|it: &Reading| it.value).reduce(kind.better())
        };
        let values: Vec<f64> = links.filter_map(best).collect();
        let reference = (!values.is_empty()).then(|| kind.typical(values.iter().copied()));
        reference
            .is_none_or(|reference| !values.iter().any(|value| is_bad(kind, tolerance, (*value, reference))))
    };
    laps.len() >= LINK_LAPS || KINDS.iter().filter(|kind| kind.is_link).all(is_clear)
}

/// The nodes that have no value.
pub(super) fn unmeasured<'a>(figure: &Figure<'_>, nodes: impl Iterator<Item = &'a str>) -> Vec<Finding> {
    let (measured, what) = (figure.by_node(), figure.kind.what);
    let finding = |node: &str| Finding::of_node(node, what, "was not measured");
    nodes.filter(|node| !measured.contains_key(node)).map(finding).collect()
}

pub(super) fn against_peers(figure: &Figure<'_>, tolerance: f64) -> Vec<Finding> {
    let reference = figure.reference();
    outliers(figure, |values| is_bad(figure.kind, tolerance, values), "its peers", |_| reference)
}

pub(super) fn against_limit(figure: &Figure<'_>, limit: f64) -> Vec<Finding> {
    let whose = if figure.kind.is_link { "the limit" } else { "the limit for a whole node" };
    outliers(figure, |values| figure.kind.misses(values), whose, |_| limit)
}

/// Compares with the stored value of the same node or link, or with the typical one if the stored run lacks it.
pub(super) fn against_stored(figure: &Figure<'_>, stored: &Figure<'_>, tolerance: f64) -> Vec<Finding> {
    let what = figure.kind.what;
    if let Some((key, value)) =
        figure.params.iter().find(|(key, value)| stored.params.get(*key) != Some(value))
    {
        let before = stored.params.get(key).unwrap_or_default();
        let text = format!("{what} cannot be compared: {key} is {value}, and {before} in the stored run");
        return vec![Finding::general(what, text)];
    }
    let typical = stored.reference();
    let is_bad = |values| is_bad(figure.kind, tolerance, values);
    outliers(figure, is_bad, "the stored run", |ends| stored.values.get(ends).copied().unwrap_or(typical))
}

/// Names a node instead of its links if most of them are bad.
fn outliers<'a>(
    figure: &Figure<'a>,
    is_bad: impl Fn((f64, f64)) -> bool,
    whose: &str,
    reference: impl Fn(&[&'a str]) -> f64,
) -> Vec<Finding> {
    let Figure { kind, unit, .. } = figure;
    let is_bad = |values: &(f64, f64)| is_bad(*values);
    let finding = |ends: &[&str], (value, reference): (f64, f64), more: &str| {
        let side = if kind.is_time { "above" } else { "below" };
        let percent = 100.0 * (value / reference - 1.0).abs();
        let (shown, digits): (fn(f64) -> String, _) =
            if percent < 1.0 { (significant, 2) } else { (short, 0) };
        let (who, what, value, reference) = (ends.join(" - "), kind.what, shown(value), shown(reference));
        Finding {
            nodes: ends.iter().map(|end| (*end).to_owned()).collect(),
            what: what.to_owned(),
            text: format!(
                "{who}: {what} {value} {unit}, {percent:.digits$} % {side} {whose} ({reference}){more}"
            ),
        }
    };
    let all = || figure.values.iter().map(|(ends, value)| (ends, (*value, reference(ends))));
    let mut links: BTreeMap<&str, Vec<(f64, f64)>> = BTreeMap::new();
    for (ends, values) in all().filter(|_| kind.is_link) {
        ends.iter().for_each(|end| links.entry(end).or_default().push(values));
    }
    let (mut findings, mut blamed) = (Vec::new(), BTreeSet::new());
    for (node, links) in links {
        let mut bad: Vec<_> = links.iter().copied().filter(is_bad).collect();
        if bad.len() > 1 && 2 * bad.len() > links.len() {
            bad.sort_by(|a, b| a.0.total_cmp(&b.0));
            let more = format!(", on {} of its {} links", bad.len(), links.len());
            findings.push(finding(&[node], bad[bad.len() / 2], &more));
            blamed.insert(node);
        }
    }
    let others =
        all().filter(|(ends, values)| is_bad(values) && !ends.iter().any(|end| blamed.contains(end)));
    findings.extend(others.map(|(ends, values)| finding(ends, values, "")));
    findings
}
