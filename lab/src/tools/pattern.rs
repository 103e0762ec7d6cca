//! Parses the output of any other tool with the user's pattern. Patterns are written after a look at a few lines, so two things keep
//! the other lines from being misread or lost:
//!
//! - A group that matches part of a number is extended to all of it: `([0-9]+)` alone would find 1 in `1,900` and 13 in `13.4k`.
//! - A line that fails to match only because of its value (`-5`, `nan`, `GB/s` for `MB/s`) still becomes a row.

mod analysis;

use super::{Parser, RowBuilder, number};
use crate::units;
use analysis::Analysis;
use regex::{Captures, Regex};
use rusqlite::types::Value;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

/// A duration in several units: `1 min 50 s`, `2h 5m`, `1s 500ms`, `1h30`.
static COMPOUND_DURATION: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let large = "d|days?|h|hrs?|hours?|m|mins?|minutes?";
    let leading = format!("(?:[0-9]+ *(?:{large})[ ,:]*(?:and )?)+");
    let last = format!("[0-9][0-9.,]* *(?:{large}|s|secs?|seconds?)");
    Regex::new(&format!(r"(?:{leading}{last}|[0-9]+ ?s ?[0-9]+ ?ms|[0-9]+h[0-9]+)(?-u:\b)")).ok()
});

/// The `record`, `columns` and `decimal` of a run or profiler.
pub(crate) struct Pattern {
    record: Regex,
    pub(crate) columns: Vec<String>,
    pub(crate) decimal: Option<number::Decimal>,
    analysis: Analysis,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.record.as_str() == other.record.as_str()
            && self.columns == other.columns
            && self.decimal == other.decimal
    }
}

impl Pattern {
    pub(crate) fn new(record: Regex, columns: Vec<String>, decimal: Option<number::Decimal>) -> Arc<Self> {
        Arc::new(Self { analysis: analysis::analyse(record.as_str()), record, columns, decimal })
    }

    /// Extends a group to the whole number, on the sides (left, right) that the pattern leaves `open`.
    fn extend(&self, line: &str, group: Range<usize>, open: (bool, bool)) -> Range<usize> {
        let text = &line[group.clone()];
        let mut whole = group.clone();
        if open.0 && text.starts_with(is_digit) {
            whole.start = self.start_of_number(line, group.start);
        }
        if open.1 && text.ends_with(is_digit) {
            whole.end = self.end_of_number(line, group.end);
        }
        // `5,7,9` and `1.5,2.5` are lists, whatever the language.
        let is_list = line[..whole.start].ends_with(',') || line[whole.end..].starts_with(',');
        let number = &line[whole.clone()];
        let is_several = !text.contains(',')
            && number.contains(',')
            && !number.contains(':')
            && (is_list || !number::is_number(number));
        if is_several { group } else { whole }
    }

    /// Whether a number continues after this mark.
    fn joins(&self, mark: char, next: Option<char>, has_joined: bool) -> bool {
        let is_mark =
            self.analysis.marks.contains(&mark) || has_joined && mark != ' ' && number::is_mark(mark);
        is_mark && next.is_some_and(|c| c.is_ascii_digit())
    }

    /// Start of the number that has a digit at `start`.
    fn start_of_number(&self, line: &str, mut start: usize) -> usize {
        let mut has_joined = false;
        loop {
            let mut before = line[..start].chars().rev();
            let (Some(last), other) = (before.next(), before.next()) else { return start };
            let unsigned = line[..start].strip_suffix(['+', '-']).unwrap_or(&line[..start]);
            if is_digit(last) {
                start -= 1;
            } else if let Some(mantissa) =
                unsigned.strip_suffix(['e', 'E', 'D']).filter(|text| text.ends_with(is_digit))
            {
                start = mantissa.len();
            } else if line[..start].strip_suffix("0m").is_some_and(|text| !text.ends_with(is_digit)) {
                // The shell's `time` prints `0m1.5s`.
                return start;
            } else if self.joins(last, other, has_joined)
                && (last != ':' || starts_with_seconds(&line[start..]))
            {
                (start, has_joined) = (start - last.len_utf8(), true);
            } else {
                // A sign, or the point of `.5` as bc prints it; but not `node-5` or `done...5`.
                let belongs = matches!(last, '-' | '−' | '.')
                    && !other.is_some_and(|c| c.is_alphanumeric() || c == last);
                return if belongs { start - last.len_utf8() } else { start };
            }
        }
    }

    /// End of the number that has a digit before `end`, including its exponent or suffix.
    fn end_of_number(&self, line: &str, mut end: usize) -> usize {
        let mut has_joined = false;
        while let Some(c) = line[end..].chars().next() {
            if !c.is_ascii_digit() {
                let after = &line[end + c.len_utf8()..];
                let is_joined = self.joins(c, after.chars().next(), has_joined);
                if !is_joined || c == ':' && !starts_with_seconds(after) {
                    break;
                }
                has_joined = true;
            }
            end += c.len_utf8();
        }
        let rest = &line[end..];
        let word = |text: &str| text.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(text.len());
        if let Some(power) = rest.strip_prefix(['e', 'E', 'D']) {
            let digits = power.trim_start_matches(['+', '-']);
            let length = word(digits);
            if length > 0 && digits[..length].bytes().all(|byte| byte.is_ascii_digit()) {
                return line.len() - digits.len() + length;
            }
        }
        let length = word(rest);
        let is_hexadecimal = length > 1 && rest.starts_with('x') && line[..end].ends_with(" 0");
        let is_factor = is_hexadecimal
            || matches!(&rest[..length], "k" | "K" | "M" | "G" | "T" | "Ki" | "Mi" | "Gi" | "Ti");
        if is_factor && !rest[length..].starts_with('/') { end + length } else { end }
    }
}

fn is_digit(c: char) -> bool {
    c.is_ascii_digit()
}

/// The number together with those that a single space separates from it on an `open` side: `1 900` may be one number or two.
fn with_neighbours(line: &str, number: Range<usize>, open: (bool, bool)) -> Option<&str> {
    let is_digits = |word: &&str| !word.is_empty() && word.chars().all(is_digit);
    let Range { mut start, mut end } = number;
    if open.0
        && let Some(before) = line[..start].strip_suffix(' ')
    {
        start -= before.rsplit(' ').take_while(is_digits).map(|word| word.len() + 1).sum::<usize>();
    }
    while open.1
        && let Some(rest) = line[end..].strip_prefix(' ').filter(|rest| rest.starts_with(is_digit))
    {
        let word = rest.split(|c| !is_digit(c) && c != '.' && c != ',').next().unwrap_or(rest);
        end += 1 + word.trim_end_matches(['.', ',']).len();
    }
    (end - start > number.len()).then(|| &line[start..end])
}

/// Whether every comma is followed by three digits. Where the pattern expects an integer, `5,7` may be two numbers.
fn commas_group_thousands(number: &str) -> bool {
    number.split(',').skip(1).all(|part| part.find('.').unwrap_or(part.len()) == 3)
}

/// Whether a text begins with minutes or seconds, as after the colon of `1:02.5`.
fn starts_with_seconds(text: &str) -> bool {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    digits == 2 && text.as_bytes()[0] < b'6'
}

/// The word that follows a number, which may be its unit.
fn unit(after: &str) -> Option<&str> {
    let after = after.trim_start();
    if !after.starts_with(|c: char| c.is_alphabetic() || c == '%') {
        return None;
    }
    let end = after.find(|c: char| !c.is_alphabetic() && !matches!(c, '/' | '%')).unwrap_or(after.len());
    Some(&after[..end])
}

/// The duration of which this number is only a part, unless the other parts are zero or have groups of their own.
fn enclosing_duration<'a>(line: &'a str, number: &Range<usize>, found: &Captures<'_>) -> Option<&'a str> {
    let duration = COMPOUND_DURATION.as_ref()?.find_iter(line).find(|duration| {
        duration.range().contains(&number.start) && !line[..duration.start()].ends_with('.')
    })?;
    let is_read = |at: usize| {
        number.contains(&at) || found.iter().skip(1).flatten().any(|group| group.range().contains(&at))
    };
    let loses_digits = duration.range().any(|at| matches!(line.as_bytes()[at], b'1'..=b'9') && !is_read(at));
    loses_digits.then_some(duration.as_str())
}

impl Parser for Arc<Pattern> {
    fn line(&mut self, line: &str, row: &mut RowBuilder) -> bool {
        let exact = self.record.captures(line);
        let is_exact = exact.is_some();
        let is_certain = is_exact || self.analysis.has_label;
        let relaxed = || self.analysis.relaxed.as_ref().filter(|regex| regex.is_match(line))?.captures(line);
        let Some(found) = exact.or_else(relaxed) else { return line.trim().is_empty() };
        let all = found.get(0).map_or(0..0, |all| all.range());
        for ((column, group), capture) in
            self.columns.iter().zip(&self.analysis.groups).zip(found.iter().skip(1))
        {
            let Some(capture) = capture else {
                row.set_value(column, || Value::Null);
                continue;
            };
            let open = (
                capture.start() == all.start || group.wildcard_before,
                capture.end() == all.end || group.wildcard_after,
            );
            let whole = self.extend(line, capture.range(), open);
            let text = &line[whole.clone()];
            if !is_certain {
                row.set_value(column, || Value::Text(line.trim().to_owned()));
                continue;
            }
            let unit = unit(&line[whole.end..]);
            let refused = match unit {
                _ if group.integer && !commas_group_thousands(text) => Some(text.to_owned()),
                Some(word) if (open.1 || !is_exact) && units::is_multiplier(word) => {
                    number::is_number(text).then(|| format!("{text} {word}"))
                }
                Some(word) if units::may_be_time(word) => {
                    enclosing_duration(line, &whole, &found).map(str::to_owned)
                }
                _ => None,
            };
            let covers_word = is_exact && all.end > line.len() - line[whole.end..].trim_start().len();
            // Even a value that is refused is evidence of the column's notation.
            row.figure(column, text, unit, with_neighbours(line, whole, open), covers_word);
            if let Some(text) = refused {
                row.set_value(column, || Value::Text(text));
            }
        }
        row.end();
        true
    }
}
