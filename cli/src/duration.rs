//! Reads durations, so that all programs accept the same ones.

use jiff::{Span, SpanRelativeTo};
use std::time::Duration;

/// Parses `500ms`, `90s`, `1h30m` or `2d`; a day has 24 hours. `None` if it has no unit, is negative, or counts months or years.
pub fn parse(text: &str) -> Option<Duration> {
    text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}
