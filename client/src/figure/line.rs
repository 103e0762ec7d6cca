//! One line of Prometheus's text format (<https://prometheus.io/docs/instrumenting/exposition_formats/>).
//!
//! The crate prometheus-parse skips malformed lines without a word, and an admin has to be told of them.

use std::collections::BTreeMap;

/// An error quotes at most so many characters.
const QUOTED: usize = 60;
/// A larger value is no measurement, and sums of such values could overflow.
const MAX_VALUE: f64 = 1e30;

/// The values of labels by name, with their escapes as they were written.
pub(super) type Labels<'a> = BTreeMap<&'a str, &'a str>;

/// The beginning of `text`, for an error.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.chars().take(QUOTED).collect::<String>().escape_debug())
}

/// Splits off the name of a metric or label, which is empty if there is none.
pub(super) fn name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    let ends = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':';
    text.split_at(text.find(ends).unwrap_or(text.len()))
}

/// Splits off the labels that may follow a name.
pub(super) fn labels(text: &str) -> Result<(Labels<'_>, &str), String> {
    let mut labels = Labels::new();
    let Some(mut rest) = text.trim_start().strip_prefix('{') else { return Ok((labels, text)) };
    loop {
        rest = rest.trim_start();
        if let Some(rest) = rest.strip_prefix('}') {
            return Ok((labels, rest));
        }
        let (name, value, after) =
            label(rest).ok_or_else(|| format!("want label=\"value\" at {}", quoted(rest)))?;
        if labels.insert(name, value).is_some() {
            return Err(format!("the label {} is there twice", quoted(name)));
        }
        rest = after;
    }
}

/// A label's name and value, and what follows its comma.
fn label(text: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = Some(name(text)).filter(|(name, _)| !name.is_empty())?;
    let rest = rest.trim_start().strip_prefix('=')?.trim_start().strip_prefix('"')?;
    let mut is_escaped = false;
    let end = rest.bytes().position(|byte| {
        let ends = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        ends
    })?;
    let after = rest[end + 1..].trim_start();
    let after = if after.starts_with('}') { after } else { after.strip_prefix(',')? };
    Some((name, &rest[..end], after))
}

/// The value that follows the labels, and its time stamp in ms since the Unix epoch.
pub(super) fn value(text: &str) -> Result<(f64, Option<i64>), String> {
    // OpenMetrics puts an exemplar after a `#`.
    let mut words = text.split_whitespace().take_while(|word| *word != "#");
    let word = words.next().ok_or("the value is missing")?;
    let value = word.parse::<f64>().ok().filter(|value| (0.0..=MAX_VALUE).contains(value));
    let value =
        value.ok_or_else(|| format!("want a number from 0 to {MAX_VALUE:e}, not {}", quoted(word)))?;
    let time = |word: &str| {
        word.parse::<i64>().map_err(|_| format!("want a time stamp in ms, not {}", quoted(word)))
    };
    let time_ms = words.next().map(time).transpose()?;
    match words.next() {
        Some(word) => Err(format!("{} follows the time stamp", quoted(word))),
        None => Ok((value, time_ms)),
    }
}
