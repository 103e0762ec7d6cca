//! Collects the engine's effects and numbers its decisions.

use crate::decision::{Decision, DecisionId, Effect, GuestSpeed, Step, Verdict};
use crate::family::Plan;
use crate::host::Host;
use crate::objective::Term;
use crate::propose::Proposal;
use trimtab_base::units::{GuestId, UnixMs};

/// The effects that have not been returned yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    /// The wall time of the latest call into the engine.
    pub(super) wall: UnixMs,
    pub(super) next_decision: DecisionId,
    pub(super) effects: Vec<Effect>,
}

impl Log {
    pub(super) fn note(&mut self, guest: Option<GuestId>, text: String) {
        self.effects.push(Effect::Note { guest, text });
    }

    /// Creates a pending decision with the next number.
    pub(super) fn decide(&mut self, host: &Host, proposal: &Proposal) -> Decision {
        let Proposal { plan, expected, why, prediction, profile, .. } = proposal;
        let speed = |then: &Term| {
            let (guest, name) = (then.guest, then.name.clone());
            let before = host.score.term(guest)?.net_speed();
            Some(GuestSpeed { guest, name, before, expected: then.net_speed(), after: None })
        };
        let id = self.next_decision;
        self.next_decision += 1;
        let Plan { beneficiary, family, recipe, steps, .. } = plan;
        Decision {
            id,
            time: self.wall,
            guest: *beneficiary,
            guest_name: host.guests.get(beneficiary).map(|guest| guest.name.clone()).unwrap_or_default(),
            knob: *family,
            changes: steps.clone(),
            why: why.clone(),
            guests: prediction.score.terms.iter().filter_map(speed).collect(),
            profile: profile.clone(),
            recipe: recipe.clone(),
            expected: *expected,
            before: None,
            after: None,
            verdict: Verdict::Pending,
            outcome: String::new(),
            closed: None,
        }
    }
}

/// Formats a step for the admin.
pub(super) fn describe(step: &Step) -> String {
    format!("{} of {}: {} -> {}", step.knob, step.guest_name, step.from, step.to)
}
