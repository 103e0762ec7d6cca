//! Starts the plans of lent families. They help the host rather than a guest, so their trials have no baseline and only
//! watch for harm.

use super::Engine;
use super::measure::Baseline;
use super::trials::Trial;
use crate::mode::Mode;
use crate::tuner::model::Prediction;
use crate::tuner::propose::Proposal;
use crate::units::GuestId;
use std::collections::BTreeSet;

impl Engine {
    /// Starts at most one loan, and none on a guest that is part of an open trial.
    pub(super) fn start_loan(&mut self) {
        let host = &self.host;
        let busy = !self.trials.closing.is_empty() || self.ledger.is_turning(host);
        if host.config.mode != Mode::Enforce || self.paused || busy {
            return;
        }
        if self.chooser.why_rate_limited(host.now, &host.config.arbiter).is_some() {
            return;
        }
        let taken = self.trials.resources();
        let mut free = self.families.specs().filter(|spec| !taken.contains(&spec.resource));
        let Some((family, plan)) = free.find_map(|spec| Some((spec, spec.lent()?.next_loan(host)?))) else {
            return;
        };
        let affects: BTreeSet<GuestId> = plan.steps.iter().map(|step| step.guest).collect();
        if self.trials.affect_any(&affects) {
            return;
        }
        let mut score = host.score.clone();
        score.terms.retain(|term| affects.contains(&term.guest));
        let (why, prediction) = (plan.what.clone(), Prediction { score });
        let proposal = Proposal { plan, prediction, expected: 0.0, why };
        let decision = self.log.decide(host, &proposal);
        let trial = Trial::new(decision, family, affects, Baseline::default(), host.now);
        self.open(trial);
    }
}
