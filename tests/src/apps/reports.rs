//! What an application has reported, and its figure over any span of time.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use trimtab_stats::sample::percentile;

/// Values in the order of their times: either the work done so far, or the latency of the request that was sent then. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Reports(Arc<Mutex<Vec<(Instant, f64)>>>);

impl Reports {
    pub(super) fn all(&self) -> MutexGuard<'_, Vec<(Instant, f64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether everything up to `time` is known.
    pub(super) fn reach(&self, time: Instant) -> bool {
        self.all().last().is_some_and(|(last, _)| *last > time)
    }

    /// Work per second, taken to be steady between two reports. `None` unless there are reports on both sides of the span.
    pub(super) fn rate(&self, span: &Range<Instant>) -> Option<f64> {
        let all = self.all();
        let work = |time: Instant| {
            let next = all.partition_point(|(at, _)| *at <= time);
            let ((from, before), (to, after)) = (all[next.checked_sub(1)?], *all.get(next)?);
            Some(before + (after - before) * (time - from).div_duration_f64(to - from))
        };
        Some((work(span.end)? - work(span.start)?) / (span.end - span.start).as_secs_f64())
    }

    /// The value below which the part `p` (0..=1) of those in the span lies.
    pub(super) fn percentile(&self, span: &Range<Instant>, p: f64) -> Option<f64> {
        let values: Vec<f64> = {
            let all = self.all();
            let [from, to] = [span.start, span.end].map(|time| all.partition_point(|(at, _)| *at < time));
            all[from..to].iter().map(|(_, value)| *value).collect()
        };
        percentile(&values, p)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_figure_is_of_its_span_alone() {
        let (start, reports) = (Instant::now(), Reports::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        reports.all().extend([(at(1), 0.0), (at(3), 20.0), (at(7), 24.0)]);
        assert_eq!(reports.rate(&(at(2)..at(5))), Some(4.0));
        assert_eq!(reports.rate(&(at(0)..at(5))), None);
        assert_eq!(reports.rate(&(at(2)..at(8))), None);
        assert_eq!(reports.percentile(&(at(0)..at(7)), 0.9), Some(20.0));
        assert_eq!(reports.percentile(&(at(4)..at(6)), 0.9), None);
    }
}
