//! Starts the plans of lent families. They help the host rather than a guest, so their trials are one block, which only
//! watches for harm.

use super::Engine;
use super::verdict::Aim;
use crate::family::Spec;
use crate::propose::Proposal;
use std::collections::BTreeSet;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;

impl Engine {
    /// Starts at most one loan, and none on a guest that is part of an open trial.
    pub(super) fn start_loan(&mut self) {
        let host = &self.core.host;
        let busy = !self.trials.closing.is_empty() || self.core.ledger.is_turning(host);
        if host.config.mode != Mode::Enforce || self.core.paused || busy {
            return;
        }
        if self.core.chooser.why_rate_limited(host.now, &host.config.arbiter).is_some() {
            return;
        }
        let is_tried = |spec: &Spec| self.trials.open.iter().any(|trial| trial.family.name == spec.name);
        let mut free = self.core.families.specs().filter(|spec| !is_tried(spec));
        let Some((family, plan)) = free.find_map(|spec| Some((spec, spec.lent()?.next_loan(host)?))) else {
            return;
        };
        let affects: BTreeSet<GuestId> = plan.steps.iter().map(|step| step.guest).collect();
        if affects.iter().any(|id| self.is_taken(*id)) {
            return;
        }
        let mut score = host.score.clone();
        score.terms.retain(|term| affects.contains(&term.guest));
        let proposal = Proposal::without_gain(host, plan, score);
        self.trials.begin(&mut self.core, &proposal, family, Aim::Gain, affects, None);
    }
}
