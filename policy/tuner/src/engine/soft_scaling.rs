//! The trial for gathering idle guests on few cores. It is judged by the energy counter, and undone as soon as one of them works.

use super::Engine;
use super::trials::{Blame, End};
use super::verdict::Aim;
use crate::decision::{BEFORE_THAT, Decision};
use crate::family::soft_scaling::{RECIPE, plan};
use crate::host::Guest;
use crate::propose::Proposal;
use crate::rates::Rates;
use trimtab_base::mode::Mode;

/// The pause between two attempts.
const RETRY_MS: u64 = 3_600_000;
/// A guest that wants this many CPUs in one tick has begun to work.
const WORKING: f64 = 0.25;

impl Engine {
    /// Starts or undoes the change.
    pub(super) fn scale_softly(&mut self, rates: &Rates) {
        let open = self.trials.open.iter().map(|trial| &trial.decision);
        let kept = self.trials.kept.values().filter(|it| it.recipe == RECIPE && self.holds(it));
        if let Some(decision) = open.chain(kept).find(|it| it.recipe == RECIPE) {
            if let Some(why) = self.why_scatter(decision, rates) {
                self.scatter(&why);
            }
        } else if rates.host.cpu_watts.is_some() && self.core.host.config.soft_scaling {
            self.gather();
        }
    }

    fn holds(&self, decision: &Decision) -> bool {
        decision.changes.iter().any(|step| self.core.host.held(step).is_some())
    }

    fn gather(&mut self) {
        let host = &self.core.host;
        let is_new = |guest: &Guest| host.now.ms_since(guest.stable_since) < host.config.trial.before_ms;
        // A guest that needs help comes first.
        let must_wait = host.config.mode != Mode::Enforce
            || self.core.paused
            || host.now < self.gather_at
            || host.present().any(|guest| guest.is_held_back() || is_new(guest))
            || self.taken().next().is_some()
            || !self.trials.closing.is_empty()
            || self.core.ledger.is_turning(host)
            || self.core.chooser.why_rate_limited(host.now, &host.config.arbiter).is_some();
        let Some(plan) = (!must_wait).then(|| plan(host)).flatten() else { return };
        let Some(family) = self.core.families.named(plan.family) else { return };
        self.gather_at = host.now.after_ms(RETRY_MS);
        let affects = host.present().map(|guest| guest.id).collect();
        let proposal = Proposal::without_gain(host, plan, host.score.clone());
        self.trials.begin(&mut self.core, &proposal, family.spec(), Aim::Energy, affects, None);
    }

    fn why_scatter(&self, decision: &Decision, rates: &Rates) -> Option<String> {
        if !self.core.host.config.soft_scaling || (rates.dt_s.is_some() && rates.host.cpu_watts.is_none()) {
            return Some("soft scaling is off".to_owned());
        }
        decision.changes.iter().find_map(|step| {
            let (guest, now) = (self.core.host.guests.get(&step.guest)?, rates.guests.get(&step.guest)?);
            let works = guest.finding.role.is_active() || now.run? + now.wait? > WORKING;
            works.then(|| format!("{} has begun to work", guest.name))
        })
    }

    /// Gives the gathered guests their CPUs back.
    pub(super) fn scatter(&mut self, why: &str) {
        let kept: Vec<_> = self.trials.kept.extract_if(.., |_, it| it.recipe == RECIPE).collect();
        for (_, decision) in kept {
            let outcome = format!("reverted: {why}{BEFORE_THAT}{}", decision.outcome);
            self.trials.revert(&mut self.core, decision, &outcome, Blame::Nothing, None);
        }
        self.trials.end(&mut self.core, |trial| trial.decision.recipe == RECIPE, &End::interrupted(why));
    }
}
