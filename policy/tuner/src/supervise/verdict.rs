//! Judges a change by its pairs of blocks: those that it is for must gain, those that pay must lose less, and nobody may suffer.

use super::work::{Compared, GuestPair, Harm, Measure, Side, Unit, harm};
use crate::control::{Kind, Proof, Resource, Throughput};
use crate::host::Host;
use crate::trial::{
    Criteria, Evidence, FIRST_PAIRS, Judgement, Pair, Tick, adjust_for_transients, can_detect, gain, judge,
    look_confidence, max_pairs, mean,
};
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

/// The chance that harm is wrongly taken as proven, at one look. In a trial that only costs the trial.
const FALSE_ALARMS: f64 = 0.05;
const FALSE_ALARMS_KEPT: f64 = 0.01;
/// The confidence with which a kept change clears itself of a doubt.
const CONFIDENCE_KEPT: f64 = 0.95;
/// A single pair ends a trial if nobody gains and the guests together lose this much, by this many standard errors.
const CLEAR_LOSS: f64 = 0.1;
const CLEAR_ERRORS: f64 = 3.0;
/// A trial of limits ends if the guests together lose this much in its latest pair, in bytes or by weight. The limits stand
/// still during a trial, so a guest whose load has grown would go on paying while the earlier pairs hide that.
const SUDDEN_LOSS: f64 = 0.25;
/// The smallest saving of energy that is worth a change.
const MIN_SAVING: f64 = 0.01;
/// A larger gain gets no figure: the work without the change is then too small to be measured.
const GAIN_MAX: f64 = 9.0;
/// The maximum number of guests listed in a verdict.
const MAX_NAMED: usize = 4;

/// What a change is meant to achieve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aim {
    /// Some guests gain more than others lose.
    Gain,
    /// Guests get back to their floors, which may cost others a little more.
    Floors,
    /// Earlier changes are undone, unless that is worse.
    Undo,
    /// The host draws less power.
    Energy,
}

/// What the pairs say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ruling {
    /// The change has proved itself.
    Keep,
    /// It has not, for this reason.
    Revert(String),
    /// More pairs are needed.
    Undecided,
}

/// A change and its pairs.
#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub(super) host: &'a Host,
    pub(super) kind: Kind,
    pub(super) aim: Aim,
    /// The name of the guest that it was made for.
    pub(super) beneficiary: &'a str,
    /// Whether it is on probation.
    pub(super) was_kept: bool,
    pub(super) compared: &'a [Compared],
}

impl Case<'_> {
    /// A reason to end the change without waiting for a look.
    pub(super) fn alarm(&self) -> Option<String> {
        if self.aim == Aim::Undo {
            return None;
        }
        if let Harm::Proven(harm) = self.harm() {
            return Some(harm);
        }
        if let Some(why) = self.family_alarm() {
            return Some(why);
        }
        let (own, all) = (self.own()?, self.evidence(|_| true)?);
        let is_clear = own.gain < self.min_gain() && all.gain + CLEAR_ERRORS * all.error < -CLEAR_LOSS;
        is_clear.then(|| self.no_help())
    }

    /// Limits cost their payers much, so they get no more time than a first look to meet their family's goal.
    fn family_alarm(&self) -> Option<String> {
        let verdict = self.family_verdict()?;
        let last = Case { compared: &self.compared[self.compared.len().saturating_sub(1)..], ..*self };
        let (off, on) = last
            .throughputs()
            .iter()
            .fold((0.0, 0.0), |sum, guest| (sum.0 + guest.before, sum.1 + guest.after));
        let net = gain(&last.pairs(|side| side != Side::Beside)).unwrap_or_default();
        if !self.was_kept && (on < (1.0 - SUDDEN_LOSS) * off || net < -SUDDEN_LOSS) {
            return Some("the limits hold the guests far below what they get without".to_owned());
        }
        verdict
            .err()
            .filter(|_| self.compared.len() >= FIRST_PAIRS)
            .map(|summary| format!("it does not help: {summary}"))
    }

    /// Whether the pairs, however few, look as they would if the change no longer helped.
    pub(super) fn is_suspicious(&self) -> bool {
        // With rare statistics a single pair has no known noise, and is taken at face value.
        let net = self.pairs(|side| side != Side::Beside);
        let error = Evidence::of(&net, self.confidence()).map_or(0.0, |net| net.error);
        gain(&self.own_pairs()).is_some_and(|own| own < self.min_gain())
            || gain(&net).is_some_and(|net| net + error < -self.min_gain())
            || self.harm() != Harm::None
            || self.family_verdict().is_some_and(|verdict| verdict.is_err())
    }

    /// The ruling at a look.
    pub(super) fn look(&self, last_look: bool) -> Ruling {
        if let Some(why) = self.alarm() {
            return Ruling::Revert(why);
        }
        let (undoes, was_kept) = (self.aim == Aim::Undo, self.was_kept);
        let criteria = Criteria {
            min_gain: self.min_gain(),
            confidence: self.confidence(),
            last_look,
            undoes,
            was_kept,
        };
        let times = max_pairs(&self.host.config.trial) as f64 / self.compared.len() as f64;
        let doubt = match judge(&self.own_pairs(), &criteria) {
            None => Some("nothing could be measured".to_owned()),
            Some((Judgement::Revert, _)) => return Ruling::Revert(self.no_help()),
            Some((Judgement::Undecided, own)) if undoes || was_kept || can_detect(&own, times) => {
                return Ruling::Undecided;
            }
            Some((Judgement::Undecided, _)) => return Ruling::Revert(self.no_help()),
            Some((Judgement::Keep, _)) if undoes => None,
            Some((Judgement::Keep, own)) => self.objection(&own),
        };
        match doubt {
            None => Ruling::Keep,
            // Whoever may be suffering does so for as long as the trial lasts.
            Some(why) if last_look || (times <= 3.0 && self.harm() != Harm::None) => Ruling::Revert(why),
            Some(_) => Ruling::Undecided,
        }
    }

    /// What speaks against a change although those that it is for gain.
    fn objection(&self, own: &Evidence) -> Option<String> {
        if let Some(verdict) = self.family_verdict() {
            return verdict.err().map(|summary| format!("it does not help: {summary}"));
        }
        if let Harm::Doubtful(harm) | Harm::Proven(harm) = self.harm() {
            return Some(harm);
        }
        if self.aim == Aim::Energy {
            return None;
        }
        let (net, all) = (self.evidence(|side| side != Side::Beside)?, self.evidence(|_| true)?);
        let min_gain = self.min_gain();
        let pays_off = if self.aim == Aim::Floors || self.was_kept {
            net.gain > -min_gain && all.high > -min_gain
        } else {
            net.after - net.before >= min_gain * own.before && net.low > -min_gain && all.high > 0.0
        };
        (!pays_off).then(|| "the others may lose as much as it brings".to_owned())
    }

    /// The family's own judgement of the guests that share its disk or link, which stands for their floors.
    pub(super) fn family_verdict(&self) -> Option<Result<String, String>> {
        let Proof::Shares(verdict) = self.kind.spec.proof else { return None };
        Some(verdict(&self.throughputs()))
    }

    fn throughputs(&self) -> Vec<Throughput> {
        let throughput = |(guest, measure, pair): (&GuestPair, Measure, Pair)| Throughput {
            weight: guest.subject.weight,
            before: pair.off / measure.scale,
            after: pair.on / measure.scale,
        };
        self.means().into_values().filter(|(guest, ..)| self.is_shared(guest)).map(throughput).collect()
    }

    /// Whether the family's own verdict covers the guest. All others are guarded against harm like under any change.
    fn is_shared(&self, guest: &GuestPair) -> bool {
        let unit = if self.kind.family.resource == Resource::Link { Unit::Network } else { Unit::Disk };
        guest.subject.side != Side::Beside && guest.work.is_some_and(|(measure, _)| measure.unit == unit)
    }

    fn harm(&self) -> Harm {
        let false_alarms = if self.was_kept { FALSE_ALARMS_KEPT } else { FALSE_ALARMS };
        let awaits_samples = !self.was_kept && self.compared.len() < FIRST_PAIRS && self.host.can_sample();
        if self.family_verdict().is_none() {
            return harm(self.host, self.compared, false_alarms, awaits_samples);
        }
        let mut others = self.compared.to_vec();
        for guest in others
            .iter_mut()
            .flat_map(|compared| compared.guests.values_mut())
            .filter(|guest| self.is_shared(guest))
        {
            guest.work = None;
            guest.guards.retain(|(measure, _)| measure.unit.is_tail());
        }
        harm(self.host, &others, false_alarms, awaits_samples)
    }

    fn no_help(&self) -> String {
        match self.aim {
            Aim::Energy => "no saving beyond the noise".to_owned(),
            Aim::Undo => "the guests do worse without the earlier changes".to_owned(),
            _ => format!("no gain beyond the noise for {}, which it was for", self.beneficiary),
        }
    }

    fn min_gain(&self) -> f64 {
        if self.aim == Aim::Energy { MIN_SAVING } else { self.host.config.arbiter.min_gain_pct / 100.0 }
    }

    fn confidence(&self) -> f64 {
        let of_trial = look_confidence(&self.host.config.trial);
        if self.was_kept { of_trial.min(CONFIDENCE_KEPT) } else { of_trial }
    }

    /// The pairs that have to show a gain.
    fn own_pairs(&self) -> Vec<Pair> {
        match self.aim {
            // Less is better, so the blocks change places.
            Aim::Energy => self
                .compared
                .iter()
                .filter_map(|compared| compared.watts)
                .map(|pair| Pair { off: pair.on, on: pair.off, ..pair })
                .collect(),
            Aim::Undo => self.pairs(|_| true),
            Aim::Gain | Aim::Floors => self.pairs(|side| side == Side::Gains),
        }
    }

    fn own(&self) -> Option<Evidence> {
        Evidence::of(&self.own_pairs(), self.confidence())
    }

    fn evidence(&self, counts: impl Fn(Side) -> bool) -> Option<Evidence> {
        Evidence::of(&self.pairs(counts), self.confidence())
    }

    /// The weighted sum of some guests' speeds in each pair. What payers trade among themselves cancels in it, so only the scatter of
    /// the gainers' ticks counts as its noise, unless there are none.
    fn pairs(&self, counts: impl Fn(Side) -> bool) -> Vec<Pair> {
        let (mut off, mut on, mut noises) = (Vec::<Tick>::new(), Vec::<Tick>::new(), Vec::new());
        for compared in self.compared {
            let guests = compared.guests.values().filter(|guest| counts(guest.subject.side));
            // What a service may lose is a matter of harm, and what it gains on the way pays for nobody.
            let guests = guests.filter(|guest| {
                guest.subject.side != Side::Beside || guest.work.is_none_or(|(by, _)| !by.unit.is_latency())
            });
            let works: Vec<(f64, Side, Pair)> = guests
                .filter_map(|guest| {
                    Some((f64::from(guest.subject.weight), guest.subject.side, guest.work?.1))
                })
                .collect();
            if works.is_empty() {
                continue;
            }
            let sum = |of: fn(&Pair) -> f64| works.iter().map(|(weight, _, pair)| weight * of(pair)).sum();
            off.push((sum(|pair| pair.off), compared.transients.0));
            on.push((sum(|pair| pair.on), compared.transients.1));
            let has_gainer = works.iter().any(|(_, side, _)| *side == Side::Gains);
            let noisy = works.iter().filter(|(_, side, _)| *side == Side::Gains || !has_gainer);
            let known = noisy.filter_map(|(weight, _, pair)| Some(weight * weight * pair.noise?));
            noises.push(known.reduce(|sum, noise| sum + noise));
        }
        let [off, on] = adjust_for_transients(&off, &on);
        off.into_iter().zip(on).zip(noises).map(|((off, on), noise)| Pair { off, on, noise }).collect()
    }

    /// Each guest's mean speeds without and with the change, by its latest measure.
    fn means(&self) -> BTreeMap<GuestId, (&GuestPair, Measure, Pair)> {
        let mut all: BTreeMap<GuestId, (&GuestPair, Measure, Pair, f64)> = BTreeMap::new();
        for (id, guest) in self.compared.iter().rev().flat_map(|compared| &compared.guests) {
            let Some((measure, pair)) = guest.work else { continue };
            let (_, latest, mean, count) = all.entry(*id).or_insert((guest, measure, Pair::default(), 0.0));
            if latest.unit == measure.unit {
                let rescaled = latest.scale / measure.scale;
                *count += 1.0;
                mean.off += (pair.off * rescaled - mean.off) / *count;
                mean.on += (pair.on * rescaled - mean.on) / *count;
            }
        }
        all.into_iter().map(|(id, (guest, measure, mean, _))| (id, (guest, measure, mean))).collect()
    }

    /// Each guest's weight, and the mean speeds that reports may claim for it.
    pub(super) fn reported(&self) -> BTreeMap<GuestId, (f64, Pair)> {
        let of = |(id, (guest, ..)): (GuestId, (&GuestPair, Measure, Pair))| {
            let pairs = || self.compared.iter().filter_map(|compared| compared.guests.get(&id)?.reported());
            let (off, on) = (mean(pairs().map(|pair| pair.off))?, mean(pairs().map(|pair| pair.on))?);
            Some((id, (f64::from(guest.subject.weight), Pair { off, on, noise: None })))
        };
        self.means().into_iter().filter_map(of).collect()
    }

    /// The objective of the guests that were measured, without and with the change, rescaled to at most 1. A higher value only means
    /// that their speeds were overestimated.
    pub(super) fn objective(&self) -> Option<(f64, f64)> {
        let (mut weights, mut off, mut on) = (0.0, 0.0, 0.0);
        for (weight, pair) in self.reported().into_values() {
            (weights, off, on) = (weights + weight, off + weight * pair.off, on + weight * pair.on);
        }
        let scale = f64::max(weights, off.max(on));
        (scale > 0.0 && self.aim != Aim::Energy).then(|| (off / scale, on / scale))
    }

    /// What all who gain or pay get together, relative to the work of those that it is for, and the standard error of that.
    pub(super) fn worth(&self) -> Option<(f64, f64)> {
        let own = self.own()?;
        let net =
            self.evidence(|side| side != Side::Beside).filter(|_| self.aim != Aim::Energy).unwrap_or(own);
        Some((net.gain * net.before / own.before, net.error * net.before / own.before))
    }

    /// The gain that a verdict states. Its interval also covers the spinning that the samples may have missed.
    fn stated(&self) -> Option<Evidence> {
        let of =
            |case: Case<'_>| Evidence::of(&case.own_pairs(), self.host.config.trial.confidence_pct / 100.0);
        let mut compared = self.compared.to_vec();
        compared.iter_mut().flat_map(|compared| compared.guests.values_mut()).for_each(GuestPair::tighten);
        let own = of(*self)?;
        let tighter = of(Case { compared: &compared, ..*self }).unwrap_or(own);
        let low = if tighter.gain < own.gain { own.low.min(tighter.low) } else { own.low };
        Some(Evidence { low, high: own.high.max(tighter.high), ..own })
    }

    /// Describes the gain, and the guests whose work changed most.
    pub(super) fn summary(&self) -> String {
        let pairs = match self.compared.len() {
            1 => "1 pair of blocks".to_owned(),
            count => format!("{count} pairs of blocks"),
        };
        let Some(own) = self.stated() else {
            return pairs;
        };
        if self.aim == Aim::Energy {
            return format!(
                "CPUs and memory draw {:.1} W, without it {:.1} W, in {pairs}",
                own.before, own.after
            );
        }
        let change = |pair: &Pair| (pair.on / pair.off.max(1e-9) - 1.0).abs();
        let mut guests: Vec<_> = self.means().into_values().collect();
        guests.sort_by(|a, b| change(&b.2).total_cmp(&change(&a.2)));
        let named = guests
            .iter()
            .take(MAX_NAMED)
            .map(|(guest, measure, pair)| measure.describe(&guest.subject.name, pair.off, pair.on));
        let named = named.collect::<Vec<_>>().join(", ");
        if guests
            .iter()
            .any(|(guest, measure, _)| guest.subject.side == Side::Gains && measure.unit.is_together())
        {
            return format!(
                "{named}, in {pairs}; what time together is worth to the application was not measured"
            );
        }
        if own.low <= -1.0 && own.high > 0.0 {
            return format!("{named}, in {pairs}; the work scatters too much to state a gain");
        }
        if own.gain > GAIN_MAX {
            return format!(
                "more than {} times the work for those it is for in {pairs}; {named}",
                GAIN_MAX + 1.0
            );
        }
        format!(
            "{:+.1} % (between {:+.1} and {:+.1} %) for {} in {pairs}; {named}",
            own.gain * 100.0,
            own.low.max(-1.0) * 100.0,
            own.high * 100.0,
            if self.aim == Aim::Undo { "the guests" } else { "those it is for" },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::{Families, disk, gang};
    use crate::identify::GuestRole;
    use crate::spin::Coupling;
    use crate::supervise::work::{CpuTime, Subject};

    /// Disk limits that bring two writers to their weights, beside a third guest that loses as much as the lighter of them.
    fn ruling(unit: Unit, side: Side) -> Ruling {
        let guest = |n: u8, weight, side, unit, on| {
            let pair = Pair { off: 0.5, on, noise: Some(1e-6) };
            let subject = Subject {
                name: format!("g{n}"),
                weight,
                vcpus: 1,
                role: GuestRole::Io,
                side,
                coupling: Coupling::Independent,
                measures: vec![Measure { unit, scale: 1e-7 }],
                granted: 1.0,
                granted_tail: 1.0,
                program: 0,
                least: 0.0,
                seems_idle: false,
            };
            let cpu = CpuTime { off: 0.1, on: 0.1, entitled: 0.1, due: 0.1 };
            (GuestId([n; 16]), GuestPair::new(subject, vec![Some(pair)], cpu))
        };
        let guests = [
            guest(1, 3072, Side::Gains, Unit::Disk, 0.9),
            guest(2, 1024, Side::Pays, Unit::Disk, 0.3),
            guest(3, 1024, side, unit, 0.3),
        ];
        let compared = vec![Compared { guests: guests.into(), watts: None, transients: (0.0, 0.0) }; 3];
        let (host, compared) = (&Host::default(), &compared[..]);
        let kind = Families::default().kind(disk::FAMILY.name, "").unwrap();
        Case { host, kind, aim: Aim::Gain, beneficiary: "g1", was_kept: false, compared }.look(true)
    }

    #[test]
    fn a_verdicts_interval_covers_spinning_that_the_samples_missed() {
        let units = [Unit::Together { is_watched: true, by_instructions: false }, Unit::Cpu];
        let subject = Subject {
            name: "job".to_owned(),
            weight: 1024,
            vcpus: 2,
            role: GuestRole::Cpu,
            side: Side::Gains,
            coupling: Coupling::Spinning(Some(0.5)),
            measures: units.map(|unit| Measure { unit, scale: 1.0 }).into(),
            granted: 1.0,
            granted_tail: 1.0,
            program: 0,
            least: 0.0,
            seems_idle: false,
        };
        let speeds = [(0.1, 0.4), (0.5, 0.5)].map(|(off, on)| Some(Pair { off, on, noise: Some(1e-6) }));
        let job = GuestPair::new(subject, speeds.into(), CpuTime::default());
        let guests = [(GuestId([1; 16]), job)].into();
        let compared = &vec![Compared { guests, watts: None, transients: (0.0, 0.0) }; 3];
        let (host, kind) = (&Host::default(), Families::default().kind(gang::FAMILY.name, "").unwrap());
        let case = Case { host, kind, aim: Aim::Gain, beneficiary: "job", was_kept: false, compared };
        // A loss of a half gives 0.45 / 0.3, and one of three quarters 0.425 / 0.2.
        let Evidence { gain, low, high, .. } = case.stated().unwrap();
        assert!((gain - 0.5).abs() < 1e-6 && low > 0.4 && (1.125..1.3).contains(&high), "{}", case.summary());
    }

    #[test]
    fn disk_limits_must_not_harm_a_guest_that_has_no_share_in_them() {
        assert_eq!(ruling(Unit::Disk, Side::Pays), Ruling::Keep);
        for (unit, side) in
            [(Unit::Requests, Side::Pays), (Unit::Cpu, Side::Pays), (Unit::Disk, Side::Beside)]
        {
            let ruling = ruling(unit, side);
            assert!(
                matches!(&ruling, Ruling::Revert(why) if why.starts_with("g3 fell")),
                "{unit:?}: {ruling:?}"
            );
        }
    }
}
