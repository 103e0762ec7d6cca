//! The trial for gathering idle guests on few cores. It is judged by the energy counter, and undone as soon as one of them works.

use super::Engine;
use super::measure::Baseline;
use super::trials::{Blame, End, Phase, Trial};
use crate::mode::Mode;
use crate::tuner::decision::{BEFORE_THAT, Decision};
use crate::tuner::family::soft_scaling::{RECIPE, plan};
use crate::tuner::model::Prediction;
use crate::tuner::propose::Proposal;
use crate::tuner::rates::Rates;
use crate::tuner::trial::{Criteria, Judgement, judge};
use crate::units::{GuestId, MonoNs};
use std::collections::BTreeMap;

/// What is measured before and after the change: this many ticks, and at least as many seconds.
const TICKS: usize = 30;
/// The pause between two attempts.
const RETRY_MS: u64 = 3_600_000;
/// The smallest saving that is worth the pins.
const MIN_SAVING: f64 = 0.01;
/// More waiting than before by this much, in CPUs, is no longer noise.
const MORE_WAIT: f64 = 0.005;
/// A guest that wants this many CPUs in one tick has begun to work.
const WORKING: f64 = 0.25;

/// The power in each tick, and means over all of them.
#[derive(Clone, Debug, Default)]
struct Window {
    watts: Vec<f64>,
    seconds: f64,
    busy_cpus: f64,
    waits: BTreeMap<GuestId, f64>,
}

/// The measurements of the current attempt.
#[derive(Clone, Debug, Default)]
pub(super) struct SoftScaling {
    before: Window,
    current: Window,
    not_before: MonoNs,
}

impl Engine {
    /// Measures, starts, judges or undoes the change.
    pub(super) fn scale_softly(&mut self, rates: &Rates) {
        let open = self.trials.open.iter().find(|trial| trial.decision.recipe == RECIPE);
        let kept = self.trials.kept.values().filter(|it| it.recipe == RECIPE);
        let mut in_force =
            open.map(|trial| &trial.decision).into_iter().chain(kept.filter(|it| self.holds(it)));
        let in_force = in_force.next();
        if let Some(why) = in_force.and_then(|decision| self.why_scatter(decision, rates)) {
            return self.scatter(&why);
        }
        let host = &self.host;
        let measures = match open {
            Some(trial) => matches!(trial.phase, Phase::Measuring(from) if host.now >= from),
            None => {
                let may = host.config.soft_scaling && host.config.mode == Mode::Enforce && !self.paused;
                let is_quiet = self.trials.open.is_empty() && self.trials.closing.is_empty();
                may && is_quiet && in_force.is_none() && host.now >= self.soft_scaling.not_before
            }
        };
        let window = &mut self.soft_scaling.current;
        let Some(watts) = rates.host.cpu_watts.filter(|_| measures) else {
            *window = Window::default();
            return;
        };
        window.watts.push(watts);
        window.busy_cpus += rates.host.cpus.values().sum::<f64>();
        window.seconds += rates.dt_s.unwrap_or_default();
        for (id, guest) in &rates.guests {
            *window.waits.entry(*id).or_default() += guest.wait.unwrap_or_default();
        }
        if window.watts.len() >= TICKS && window.seconds.round() >= TICKS as f64 {
            let mut window = std::mem::take(window);
            let ticks = window.watts.len() as f64;
            window.waits.values_mut().chain([&mut window.busy_cpus]).for_each(|sum| *sum /= ticks);
            if open.is_some() {
                let end = self.judge_saving(&window).map_or_else(End::failed, End::Keep);
                self.end_trials(|trial| trial.decision.recipe == RECIPE, &end);
            } else {
                self.soft_scaling.before = window;
                self.gather();
            }
        }
    }

    fn holds(&self, decision: &Decision) -> bool {
        decision.changes.iter().any(|step| self.host.held(step).is_some())
    }

    fn gather(&mut self) {
        let host = &self.host;
        // A guest that needs help comes first.
        let must_wait = host.present().any(crate::tuner::host::Guest::is_held_back)
            || self.ledger.is_turning(host)
            || self.chooser.why_rate_limited(host.now, &host.config.arbiter).is_some();
        let Some(plan) = plan(host).filter(|_| !must_wait) else { return };
        let Some(family) = self.families.named(plan.family) else { return };
        self.soft_scaling.not_before = host.now.after_ms(RETRY_MS);
        let affects = host.present().map(|guest| guest.id).collect();
        let (why, prediction) = (plan.what.clone(), Prediction { score: host.score.clone() });
        let decision = self.log.decide(host, &Proposal { plan, prediction, expected: 0.0, why });
        let trial = Trial::new(decision, family.spec(), affects, Baseline::default(), host.now);
        self.open(trial);
    }

    fn judge_saving(&self, after: &Window) -> Result<String, String> {
        let before = &self.soft_scaling.before;
        let wait = |window: &Window, id| window.waits.get(&id).copied().unwrap_or_default();
        if let Some(guest) =
            self.host.present().find(|it| wait(after, it.id) > wait(before, it.id) + MORE_WAIT)
        {
            return Err(format!("{} waits longer for a CPU", guest.name));
        }
        if after.busy_cpus < before.busy_cpus * (1.0 - MIN_SAVING) - WORKING {
            return Err("the load fell while measuring".to_owned());
        }
        let confidence = self.host.config.trial.confidence_pct / 100.0;
        let criteria = Criteria {
            min_gain: MIN_SAVING,
            confidence,
            last_look: true,
            undoes: false,
            floors_restored: false,
            tick_ms: self.host.tick_ms(),
        };
        // Less is better, so the windows change places.
        let (judgement, evidence) =
            judge(&after.watts, &before.watts, &criteria).ok_or("the energy counter stands still")?;
        let summary =
            format!("CPUs and memory draw {:.1} W, before {:.1} W", evidence.before, evidence.after);
        if judgement == Judgement::Keep {
            Ok(summary)
        } else {
            Err(format!("no saving beyond the noise: {summary}"))
        }
    }

    fn why_scatter(&self, decision: &Decision, rates: &Rates) -> Option<String> {
        if !self.host.config.soft_scaling || (rates.dt_s.is_some() && rates.host.cpu_watts.is_none()) {
            return Some("soft scaling is off".to_owned());
        }
        decision.changes.iter().find_map(|step| {
            let (guest, now) = (self.host.guests.get(&step.guest)?, rates.guests.get(&step.guest)?);
            let works = guest.finding.role.is_active() || now.run? + now.wait? > WORKING;
            works.then(|| format!("{} has begun to work", guest.name))
        })
    }

    /// Gives the gathered guests their CPUs back.
    pub(super) fn scatter(&mut self, why: &str) {
        let kept: Vec<_> = self.trials.kept.extract_if(.., |_, it| it.recipe == RECIPE).collect();
        for (_, decision) in kept {
            let outcome = format!("reverted: {why}{BEFORE_THAT}{}", decision.outcome);
            self.revert(decision, &outcome, Blame::Nothing, None);
        }
        self.end_trials(|trial| trial.decision.recipe == RECIPE, &End::interrupted(why));
    }
}
