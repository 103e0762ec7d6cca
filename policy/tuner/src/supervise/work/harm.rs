//! Whether a change costs any guest more than it may (docs/internals/TUNER.md).
//!
//! A guest may lose what it has beyond its entitlement, and a little in any case. One that spins must not lose time in which all its vCPUs
//! run, whatever CPU time it keeps. A service must not answer more slowly than it did untouched, and nobody who answers packets may have
//! a longer tail. One that is owed may lose no more.

use super::measure::LONGER_TAIL;
use super::{Compared, GuestPair, Measure, Side, Unit};
use crate::host::Host;
use crate::trial::{Evidence, Pair, mean};
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

/// The loss of work that is no harm.
const TOLERATED: f64 = 0.02;
/// The same for a service's speed, which is noisier. It stands for a tenth more of a typical wait.
const SLOWER_ANSWERS: f64 = 0.04;
/// A time together below this is too small to be compared. The CPU time then stands for it, of which each vCPU's loss counts.
const STALLED: f64 = 0.03;
/// An idle guest may wait this much longer, in CPUs.
const MORE_WAIT: f64 = 0.005;
/// The chance that some guest is in doubt although all are just at their limits.
const FALSE_DOUBTS: f64 = 0.3;

/// What a change does to the guests that pay for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::supervise) enum Harm {
    /// Nobody loses too much.
    None,
    /// Somebody seems to.
    Doubtful(String),
    /// Somebody does.
    Proven(String),
}

/// One measure of one guest over several pairs.
struct Series<'p> {
    guest: &'p GuestPair,
    measure: Measure,
    /// Whether it stands for a time together that is too small to be compared.
    stands_in: bool,
    is_owed: bool,
    pairs: Vec<Pair>,
    /// Sums of its CPU time without the change, and of what it was entitled to.
    run: f64,
    due: f64,
    /// The sums of its work without and with the change.
    work: (f64, f64),
}

impl Series<'_> {
    /// The part of its work that it may lose.
    fn allowance(&self, host: &Host) -> f64 {
        match self.measure.unit {
            Unit::Together { .. } | Unit::Unspun | Unit::Progress => TOLERATED,
            unit if unit.is_latency() => 1.0 - (1.0 - SLOWER_ANSWERS) / self.guest.subject.granted,
            // Requests to a job that stands still between its turns wait longer, but are done sooner by as much as it gains.
            Unit::Tail { .. } => {
                let gain = if self.guest.spins() { self.work.1 / self.work.0.max(1e-9) } else { 1.0 };
                1.0 - 1.0 / (LONGER_TAIL * self.guest.subject.granted_tail * gain.max(1.0))
            }
            _ if self.stands_in => TOLERATED / f64::from(self.guest.subject.vcpus),
            Unit::Promptness => MORE_WAIT,
            _ if self.is_owed => TOLERATED,
            _ => TOLERATED.max(1.0 - host.config.arbiter.kept_part() * self.due / self.run.max(1e-9)),
        }
    }

    fn describe(&self, e: &Evidence) -> String {
        let (name, what) =
            (&self.guest.subject.name, self.measure.describe(&self.guest.subject.name, e.before, e.after));
        match self.measure.unit {
            unit if unit.is_together() || self.stands_in => {
                format!("{name} may be spinning, and its vCPUs run together less ({what})")
            }
            unit if unit.is_latency() || unit.is_tail() => format!("{name} answers more slowly ({what})"),
            Unit::Progress | Unit::Unspun => format!("the job of {name} advances more slowly ({what})"),
            Unit::Promptness => format!("{name} waits longer for a CPU"),
            _ if self.is_owed => format!("{name} has paid enough for others, and pays again ({what})"),
            _ => format!("{name} fell to less than it is entitled to ({what})"),
        }
    }
}

/// The measures by which each guest must not suffer.
fn series<'p>(
    host: &Host,
    compared: &'p [Compared],
    awaits_samples: bool,
) -> BTreeMap<(GuestId, Unit, bool), Series<'p>> {
    let mut all = BTreeMap::new();
    for (id, guest) in compared.iter().flat_map(|compared| &compared.guests) {
        let is_early = awaits_samples && !guest.spins();
        let measures = || {
            guest
                .work
                .iter()
                .chain(&guest.guards)
                .filter(|(measure, _)| !(is_early && measure.unit.is_together()))
        };
        let is_stalled =
            |(measure, pair): &(Measure, Pair)| measure.unit.is_together() && pair.off.max(pair.on) < STALLED;
        let is_any_stalled = measures().any(is_stalled);
        let has_target =
            measures().any(|(measure, _)| matches!(measure.unit, Unit::Tail { target_us: Some(_) }));
        for &(measure, pair) in measures().filter(|measured| !is_stalled(measured)) {
            let stands_in = is_any_stalled && measure.unit.is_cpu();
            let is_spinning = guest.spins() && measure.unit.is_cpu() && !stands_in;
            if is_spinning || (has_target && measure.unit == Unit::Latency) {
                continue;
            }
            let is_owed = host.guests.get(id).is_some_and(|guest| guest.is_owed);
            let (pairs, run, due, work) = Default::default();
            let new = Series { guest, measure, stands_in, is_owed, pairs, run, due, work };
            let series = all.entry((*id, measure.unit, stands_in)).or_insert(new);
            series.pairs.push(pair);
            (series.run, series.due) = (series.run + guest.cpu.off, series.due + guest.cpu.due);
            let work = guest.bounds().map_or_else(Pair::default, |[most, _]| most);
            series.work = (series.work.0 + work.off, series.work.1 + work.on);
        }
    }
    all
}

/// Looks for harm in these pairs. `false_alarms` is the chance of a wrong proof, for all guests together. `awaits_samples` says
/// that it is about to be known whose vCPUs spin, so that a mere suspicion does not count yet.
pub(in crate::supervise) fn harm(
    host: &Host,
    compared: &[Compared],
    false_alarms: f64,
    awaits_samples: bool,
) -> Harm {
    let all = series(host, compared, awaits_samples);
    let confidence = |chance: f64| 1.0 - chance / all.len().max(1) as f64;
    let mut doubt = None;
    // What each payer has left of its allowance, by the kind of measure: a burner's surplus must not hide a writer's loss.
    let mut margins: BTreeMap<_, Vec<(f64, &Series<'_>, Evidence)>> = BTreeMap::new();
    for ((id, ..), series) in &all {
        let Some(e) = Evidence::of(&series.pairs, confidence(false_alarms)) else { continue };
        let allowance = series.allowance(host);
        if e.high < -allowance {
            return Harm::Proven(series.describe(&e));
        }
        let likely = Evidence::of(&series.pairs, confidence(FALSE_DOUBTS));
        if doubt.is_none() && likely.is_some_and(|likely| likely.high < -allowance) {
            doubt = Some(series.describe(&e));
        }
        let unit = series.measure.unit;
        let is_together =
            unit.is_together() || matches!(unit, Unit::Progress | Unit::Unspun) || series.stands_in;
        let is_at_risk = match series.guest.subject.side {
            _ if unit.is_tail() => true,
            Side::Pays => true,
            Side::Beside => is_together || unit.is_latency(),
            // Time together is worth nothing to a guest that turns out not to spin.
            Side::Gains => {
                unit.is_cpu() && series.guest.work.is_some_and(|(measure, _)| measure.unit.is_together())
            }
        };
        if is_at_risk {
            // Nobody's tail makes up for another's.
            let kind = (is_together, unit.is_latency(), unit.is_io(), unit.is_tail().then_some(id));
            margins.entry(kind).or_default().push((e.gain + allowance, series, e));
        }
    }
    // Equal guests trade CPU time for seconds on end, which their mean does not show.
    let too_little =
        margins.values().filter(|each| mean(each.iter().map(|(margin, ..)| *margin)) < Some(0.0));
    let worst = too_little.flatten().min_by(|a, b| a.0.total_cmp(&b.0));
    doubt.or_else(|| worst.map(|(_, series, e)| series.describe(e))).map_or(Harm::None, Harm::Doubtful)
}
