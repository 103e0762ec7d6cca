//! Collects the engine's effects and numbers its decisions.

use crate::control::Plan;
use crate::decision::{Decision, DecisionId, Effect, GuestSpeed, Verdict};
use crate::host::Host;
use crate::objective::Term;
use crate::supervise::propose::Proposal;
use trimtab_base::units::{GuestId, UnixMs};

/// The effects that have not been returned yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The wall time of the latest call into the engine.
    pub(crate) wall: UnixMs,
    pub(crate) next_decision: DecisionId,
    pub(crate) effects: Vec<Effect>,
}

impl Log {
    pub(crate) fn note(&mut self, guest: Option<GuestId>, text: String) {
        self.effects.push(Effect::Note { guest, text });
    }

    /// Creates a pending decision with the next number.
    pub(crate) fn decide(&mut self, host: &Host, proposal: &Proposal) -> Decision {
        let Proposal { plan, expected, why, prediction, profile, .. } = proposal;
        let speed = |then: &Term| {
            let (guest, name) = (then.guest, then.name.clone());
            let before = host.score.term(guest)?.net_speed();
            let ratio_only = host.guests.get(&guest)?.shown_speed().is_none();
            Some(GuestSpeed { guest, name, before, expected: then.net_speed(), after: None, ratio_only })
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
            was_kept: false,
            closed: None,
        }
    }
}
