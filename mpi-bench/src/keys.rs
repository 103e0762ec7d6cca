//! Keys that identify result rows, for matching them within a run or across runs.

use std::collections::{BTreeMap, BTreeSet};

use crate::result::Row;
use crate::spec::Variant;

/// The parameter that records the page cache state.
pub const PAGE_CACHE: &str = "page_cache";

/// Parameters that depend on timing, chance or rank placement. They are not part of a row's key and do not prevent
/// comparison.
pub(crate) const INCIDENTAL: &[&str] = &[
    "iterations",
    "loops",
    "updates",
    "latency_pairs",
    "bandwidth_pairs",
    "from_host",
    "to_host",
    "cpu",
    PAGE_CACHE,
];

/// Identifies a row: kernel, variant, metric and distinguishing parameters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Kernel.
    pub name: String,
    /// Variant.
    pub variant: Variant,
    /// Metric.
    pub metric: String,
    /// The distinguishing parameters, such as `bytes=8`; empty if the metric has one row.
    pub which: String,
}

/// Pairs each row with its key. Only parameters that vary within a metric become part of the key.
#[must_use]
pub fn keyed(rows: &[Row]) -> Vec<(Key, &Row)> {
    let mut metrics: BTreeMap<(&str, Variant, &str), Vec<&Row>> = BTreeMap::new();
    for row in rows {
        metrics.entry((&row.name, row.variant, &row.metric)).or_default().push(row);
    }
    let varying: BTreeMap<_, Vec<&String>> = metrics
        .into_iter()
        .map(|(metric, rows)| {
            let first = rows[0];
            let all: BTreeSet<&String> = rows.iter().flat_map(|row| row.params.keys()).collect();
            let varies =
                |key: &&String| rows.iter().any(|row| row.params.get(*key) != first.params.get(*key));
            (
                metric,
                all.into_iter().filter(|key| !INCIDENTAL.contains(&key.as_str())).filter(varies).collect(),
            )
        })
        .collect();
    let key = |row: &Row| {
        let varying = &varying[&(row.name.as_str(), row.variant, row.metric.as_str())];
        let which = varying.iter().filter_map(|key| Some(format!("{key}={}", row.params.get(*key)?)));
        Key {
            name: row.name.clone(),
            variant: row.variant,
            metric: row.metric.clone(),
            which: which.collect::<Vec<_>>().join(" "),
        }
    };
    rows.iter().map(|row| (key(row), row)).collect()
}

/// The parameters in which two rows differ, ignoring incidental ones.
#[must_use]
pub fn differences<'a>(a: &'a Row, b: &'a Row) -> Vec<&'a str> {
    let names: BTreeSet<&str> = a.params.keys().chain(b.params.keys()).map(String::as_str).collect();
    names
        .into_iter()
        .filter(|name| !INCIDENTAL.contains(name) && a.params.get(*name) != b.params.get(*name))
        .collect()
}

/// Message size of a row of a series over sizes.
#[must_use]
pub fn message_size(key: &Key, row: &Row) -> Option<u64> {
    key.which.strip_prefix("bytes=")?;
    row.params.get("bytes")?.as_u64()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use super::{INCIDENTAL, differences, keyed, message_size};
    use crate::result::Row;
    use crate::spec::Variant;

    /// A verified row of HPL.
    pub(crate) fn row(metric: &str, n: u64, samples: &[f64]) -> Row {
        Row {
            name: "hpl".to_owned(),
            variant: Variant::Mpi,
            params: BTreeMap::from([("n".to_owned(), n.into())]),
            metric: metric.to_owned(),
            unit: "GF/s".to_owned(),
            value: samples.first().copied(),
            ci95: None,
            samples: samples.to_vec(),
            verified: true,
            residual: None,
        }
    }

    /// A row of a series over message sizes.
    pub(crate) fn sized(name: &str, bytes: u64, value: f64) -> Row {
        let params = BTreeMap::from([("bytes".to_owned(), bytes.into()), ("window".to_owned(), 64.into())]);
        Row { name: name.to_owned(), params, unit: "us".to_owned(), ..row("latency", 0, &[value]) }
    }

    #[test]
    fn rows_of_one_metric_are_told_apart_by_what_varies() {
        let rows = [row("gflops", 8, &[1.0]), row("gflops", 16, &[2.0]), row("time", 8, &[1.0])];
        let keys: Vec<String> = keyed(&rows).into_iter().map(|(key, _)| key.which).collect();
        assert_eq!(keys, ["n=8", "n=16", ""]);
    }

    #[test]
    fn how_it_came_about_neither_tells_rows_apart_nor_makes_them_differ() {
        for how in INCIDENTAL {
            let with = |value: &str| {
                let mut row = row("gflops", 8, &[1.0]);
                row.params.insert((*how).to_owned(), value.into());
                row
            };
            let rows = [with("a"), with("b")];
            assert!(keyed(&rows).iter().all(|(key, _)| key.which.is_empty()), "{how}");
            assert!(differences(&rows[0], &rows[1]).is_empty(), "{how}");
        }
        assert_eq!(differences(&row("gflops", 8, &[1.0]), &row("gflops", 9, &[1.0])), ["n"]);
    }

    #[test]
    fn a_series_over_sizes_has_sizes() {
        let rows = [sized("osu-latency", 1, 0.5), sized("osu-latency", 1024, 0.7), row("gflops", 8, &[1.0])];
        let sizes: Vec<Option<u64>> = keyed(&rows).iter().map(|(key, row)| message_size(key, row)).collect();
        assert_eq!(sizes, [Some(1), Some(1024), None]);
    }
}
