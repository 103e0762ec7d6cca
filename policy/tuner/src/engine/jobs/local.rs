//! What a job's round does to this host's own trials and checks.

use crate::decision::DecisionId;
use crate::engine::blocks::Clock;
use crate::engine::core::Core;
use crate::engine::probation::Probations;
use crate::engine::trials::{Blame, End, Trials};
use crate::propose::Proposal;
use std::collections::BTreeSet;
use trimtab_base::units::GuestId;

/// The parts of the engine that know only this host.
pub(in crate::engine) struct Local<'e> {
    pub(in crate::engine) core: &'e mut Core,
    pub(in crate::engine) trials: &'e mut Trials,
    pub(in crate::engine) probations: &'e mut Probations,
}

impl Local<'_> {
    /// Starts this host's part of a job's trial, or returns why it cannot.
    pub(super) fn start(&mut self, proposal: &Proposal, clock: Clock) -> Result<DecisionId, &'static str> {
        let taken: Vec<GuestId> =
            self.probations.measured(self.trials).flat_map(|(_, guests)| guests).copied().collect();
        self.trials.start(self.core, proposal, Some(clock), &taken)
    }

    /// Keeps a change that all hosts have voted for. `agreed` ends its summary.
    pub(super) fn carry(&mut self, decision: DecisionId, agreed: &str) {
        self.trials.carry(self.core, decision, agreed);
        self.probations.admit_kept(self.core, self.trials);
    }

    /// Reverts a change that is being tried or is kept.
    pub(super) fn take_back(&mut self, decision: DecisionId, why: &str, blame: Blame) {
        self.trials.end(
            self.core,
            |it| it.decision.id == decision,
            &End::Revert { why: why.to_owned(), blame },
        );
        self.probations.dismiss(self.core, self.trials, decision, why);
    }

    /// Ends the trials and checks of these guests.
    pub(super) fn clear(&mut self, guests: &BTreeSet<GuestId>) {
        let end = End::interrupted("a job's hosts begin to measure");
        self.trials.end(self.core, |it| !it.affects.is_disjoint(guests), &end);
        self.probations.end_checks_of(self.core, guests);
    }
}
