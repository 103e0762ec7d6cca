//! What a job's round does to this host's own trials and checks.

use crate::decision::DecisionId;
use crate::supervise::Blame;
use crate::supervise::Core;
use crate::supervise::blocks::Clock;
use crate::supervise::decisions::Decisions;
use crate::supervise::probation::Probations;
use crate::supervise::propose::Proposal;
use crate::supervise::trial::End;
use std::collections::BTreeSet;
use trimtab_base::units::GuestId;

/// The parts of the supervisor that know only this host.
pub(in crate::supervise) struct Local<'e> {
    pub(in crate::supervise) core: &'e mut Core,
    pub(in crate::supervise) decisions: &'e mut Decisions,
    pub(in crate::supervise) probations: &'e mut Probations,
}

impl Local<'_> {
    /// Starts this host's part of a job's trial, or returns why it cannot.
    pub(super) fn start(&mut self, proposal: &Proposal, clock: Clock) -> Result<DecisionId, &'static str> {
        let taken: Vec<GuestId> =
            self.probations.measured(self.decisions).flat_map(|(_, guests)| guests).copied().collect();
        self.decisions.start(self.core, proposal, Some(clock), &taken)
    }

    /// Keeps a change that all hosts have voted for. `agreed` ends its summary.
    pub(super) fn carry(&mut self, decision: DecisionId, agreed: &str) {
        self.decisions.carry(self.core, decision, agreed);
    }

    /// Reverts a change that is being tried or is kept.
    pub(super) fn take_back(&mut self, decision: DecisionId, why: &str, blame: Blame) {
        self.decisions.end_trials(
            self.core,
            |trial| trial.decision.id == decision,
            &End::Revert { why: why.to_owned(), blame },
        );
        self.probations.dismiss(self.core, self.decisions, decision, why);
    }

    /// Ends the trials and checks of these guests.
    pub(super) fn clear(&mut self, guests: &BTreeSet<GuestId>) {
        let end = End::interrupted("a job's hosts begin to measure");
        self.decisions.end_trials(self.core, |trial| !trial.affects.is_disjoint(guests), &end);
        self.probations.end_checks_of(self.core, guests);
    }
}
