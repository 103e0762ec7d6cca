//! Each guest's gain over all runs of the daemon and of the guest. The engine knows only the present run.

use std::collections::BTreeMap;
use trimtab_base::units::GuestId;
use trimtab_tuner::gain::{DISAGREEMENT, Gain};

/// Guests that do not run keep their gain, up to this number. Those that were measured longest stay.
const MAX_ABSENT: usize = 256;

/// One guest's gain in the runs that are over, and in the latest.
#[derive(Clone, Copy, Debug, Default)]
struct Runs {
    earlier: Option<Gain>,
    latest: Option<Gain>,
}

impl Runs {
    fn total(&self) -> Option<Gain> {
        self.earlier.into_iter().chain(self.latest).reduce(joined)
    }
}

/// The mean of two gains, weighted by time. So are the ends of the interval, which then holds even if both runs err in the same way.
fn joined(first: Gain, second: Gain) -> Gain {
    let seconds = first.seconds + second.seconds;
    let part = if seconds > 0.0 { second.seconds / seconds } else { 1.0 };
    let mean = |of: fn(&Gain) -> f64| (1.0 - part) * of(&first) + part * of(&second);
    let (low, high) = (mean(|it| it.low), mean(|it| it.high));
    // A run without an estimate matters until the other has narrowed the interval.
    let range_only = (first.range_only || second.range_only) && high - low > DISAGREEMENT;
    Gain { mean: mean(|it| it.mean), low, high, since: first.since, seconds, range_only }
}

/// The gains of all guests.
#[derive(Debug, Default)]
pub(super) struct Gains {
    guests: BTreeMap<GuestId, Runs>,
    is_unsaved: bool,
}

impl Gains {
    /// Continues from what the journal has.
    pub(super) fn new(saved: BTreeMap<GuestId, Gain>) -> Self {
        let runs = |(id, gain)| (id, Runs { earlier: Some(gain), latest: None });
        Self { guests: saved.into_iter().map(runs).collect(), is_unsaved: false }
    }

    /// Notes what the engine says of a guest now. Another `since` means that the engine has begun to count anew.
    pub(super) fn update(&mut self, id: GuestId, gain: Gain) {
        // JSON has no such numbers: the journal's row could not be read again.
        if ![gain.mean, gain.low, gain.high, gain.seconds].iter().all(|number| number.is_finite()) {
            return;
        }
        let runs = self.guests.entry(id).or_default();
        if runs.latest.is_some_and(|latest| latest.since != gain.since) {
            runs.earlier = runs.total();
        }
        self.is_unsaved |= runs.latest != Some(gain);
        runs.latest = Some(gain);
    }

    /// A guest's gain over all runs.
    pub(super) fn of(&self, id: GuestId) -> Option<Gain> {
        self.guests.get(&id)?.total()
    }

    /// All gains for the journal, if any has changed since the last call.
    pub(super) fn unsaved(&mut self, is_here: impl Fn(GuestId) -> bool) -> Option<BTreeMap<GuestId, Gain>> {
        if !std::mem::take(&mut self.is_unsaved) {
            return None;
        }
        let all = self.guests.iter().filter_map(|(&id, runs)| Some((id, runs.total()?)));
        let mut all: BTreeMap<GuestId, Gain> = all.collect();
        let mut absent: Vec<(GuestId, f64)> =
            all.iter().filter(|(id, _)| !is_here(**id)).map(|(id, gain)| (*id, gain.seconds)).collect();
        absent.sort_by(|a, b| b.1.total_cmp(&a.1));
        for (id, _) in absent.iter().skip(MAX_ABSENT) {
            self.guests.remove(id);
            all.remove(id);
        }
        Some(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_base::units::UnixMs;

    fn id(n: usize) -> GuestId {
        GuestId((n as u128).to_be_bytes())
    }

    fn gain(mean: f64, since: i64, seconds: f64) -> Gain {
        Gain { mean, low: mean - 0.125, high: mean + 0.125, since: UnixMs(since), seconds, range_only: false }
    }

    #[test]
    fn each_run_counts_once_and_by_its_length() {
        let mut gains = Gains::new([(id(1), gain(1.0, 5, 100.0))].into());
        assert_eq!((gains.of(id(1)), gains.of(id(2))), (Some(gain(1.0, 5, 100.0)), None));
        gains.update(id(1), gain(0.7, 10, 50.0));
        gains.update(id(1), gain(0.0, 10, 100.0));
        assert_eq!(gains.of(id(1)), Some(gain(0.5, 5, 200.0)));
        // The guest was restarted.
        gains.update(id(1), gain(-0.25, 20, 200.0));
        gains.update(id(1), gain(f64::NAN, 20, 201.0));
        assert_eq!(gains.of(id(1)), Some(gain(0.125, 5, 400.0)));
    }

    #[test]
    fn only_changes_are_saved_and_only_so_many_absent_guests() {
        let mut gains = Gains::default();
        assert_eq!(gains.unsaved(|_| true), None);
        (0..MAX_ABSENT + 3).for_each(|n| gains.update(id(n), gain(0.5, 0, n as f64)));
        let saved = gains.unsaved(|guest| guest == id(0)).unwrap();
        assert_eq!([0, 1, 2, 3].map(|n| saved.contains_key(&id(n))), [true, false, false, true]);
        gains.update(id(3), gain(0.5, 0, 3.0));
        assert_eq!((gains.unsaved(|_| true), gains.of(id(1))), (None, None));
    }
}
