//! Formats the kernel list and the result tables.

use std::fmt::Write as _;

use serde_json::{Value, json};
use trimtab_stats::text::significant;

use crate::burn_in::{self, BurnIn};
use crate::document::Document;
use crate::entry::Entry;
use crate::result::{Outcome, Row};
use crate::spread::{NODE_HPL, Spread};

/// Every kernel with metrics, units, variants, parameters and source.
#[must_use]
pub fn list(entries: &[Entry], as_json: bool) -> String {
    if as_json {
        let kernels: Vec<Value> = entries.iter().map(describe).collect();
        return format!("{:#}\n", Value::from(kernels));
    }
    let mut text = String::new();
    for entry in entries {
        let spec = entry.spec;
        let variants: Vec<&str> = spec.variants.iter().map(|v| v.name()).collect();
        let _ =
            writeln!(text, "{:<18} {} [{}; {}]", spec.name, spec.summary, variants.join(" "), spec.source);
        let metrics: Vec<String> = spec.metrics.iter().map(|m| format!("{} ({})", m.name, m.unit)).collect();
        let _ = writeln!(text, "{:<18}   {}", "", metrics.join(", "));
        for param in spec.params {
            let _ = writeln!(text, "{:<18}   --param {}: {}", "", param.name, param.help);
        }
    }
    text
}

fn describe(entry: &Entry) -> Value {
    let spec = entry.spec;
    let metrics = spec
        .metrics
        .iter()
        .map(|m| json!({"name": m.name, "unit": m.unit, "higher_is_better": m.higher_is_better}));
    let params = spec.params.iter().map(|p| json!({"name": p.name, "help": p.help}));
    json!({
        "name": spec.name,
        "family": spec.family,
        "summary": spec.summary,
        "source": spec.source,
        "variants": spec.variants,
        "min_ranks": spec.min_ranks,
        "metrics": metrics.collect::<Vec<_>>(),
        "params": params.collect::<Vec<_>>(),
    })
}

/// Formats an outcome and its verdict, in the kernel's own format if it has one. Unverified values are not shown.
#[must_use]
pub fn outcome(outcome: &Outcome) -> String {
    if let Some(own) = &outcome.rendered {
        return format!("{own}# {}\n", verdict(outcome).trim_start());
    }
    rows(&outcome.rows) + &verdict(outcome) + "\n"
}

/// A line per metric.
#[must_use]
pub fn rows(rows: &[Row]) -> String {
    rows.iter().map(|row| line(row) + "\n").collect()
}

/// How ranks and nodes differ, and the verdict if there is one. Unless `all`, only the widest spread, or those that a
/// verdict rests on.
#[must_use]
pub fn closing(document: &Document, all: bool) -> String {
    let mut spreads: Vec<&Spread> = document
        .spreads
        .iter()
        .filter(|spread| {
            spread.min < spread.max || (spread.name == NODE_HPL && document.acceptance.is_some())
        })
        .collect();
    if !all && document.acceptance.is_some() {
        spreads.retain(|spread| matches!(spread.metric.as_str(), "gflops" | "triad"));
    } else if !all {
        spreads = spreads.into_iter().max_by(|a, b| a.gap().total_cmp(&b.gap())).into_iter().collect();
    }
    let lines: String = spreads
        .iter()
        .map(|spread| spread.line())
        .chain(burn_in::line(&BurnIn::of(document)))
        .map(|line| wrapped(&line) + "\n")
        .collect();
    lines + &document.acceptance.as_ref().map_or_else(String::new, |verdict| verdict.text(all))
}

/// Wraps text at 100 columns.
#[must_use]
pub fn wrapped(text: &str) -> String {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.is_empty() => *line += word,
            Some(line) if line.len() + 1 + word.len() <= 100 => *line += &format!(" {word}"),
            _ => lines.push(format!("  {word}")),
        }
    }
    lines.join("\n")
}

fn verdict(outcome: &Outcome) -> String {
    let word = if outcome.verified { "verified" } else { "VERIFICATION FAILED, figures withheld" };
    format!("  {} {}: {word} ({})", outcome.spec.name, outcome.variant.name(), outcome.detail)
}

fn line(row: &Row) -> String {
    let params: Vec<String> =
        row.params.iter().map(|(key, value)| format!("{key}={}", plain(value))).collect();
    let figure = match row.value {
        Some(value) => format!("{:>12} {:<8}", significant(value), row.unit),
        None => format!("{:>12} {:<8}", "invalid", ""),
    };
    let spread = match row.ci95 {
        Some([low, high]) => format!(" [{} .. {}]", significant(low), significant(high)),
        None => String::new(),
    };
    let name = format!("{} {}", row.name, row.variant.name());
    format!("{name:<24} {:<14} {figure}{spread}  {}", row.metric, params.join(" "))
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// As C's `%.*e`: the exponent has a sign and two digits or more.
#[must_use]
pub fn scientific(value: f64, decimals: usize) -> String {
    let text = format!("{value:.decimals$e}");
    match text.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>().unwrap_or(0))) {
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
        // Not a number, or infinite.
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::scientific;

    #[test]
    fn exponents_as_in_c() {
        for (value, text) in [(8126.1, "8.1261e+03"), (0.004_121_4, "4.1214e-03"), (f64::NAN, "NaN")] {
            assert_eq!(scientific(value, 4), text);
        }
    }
}
