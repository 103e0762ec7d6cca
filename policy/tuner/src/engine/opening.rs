//! Opens trials.

use super::blocks::{Arm, Blocks, Clock};
use super::core::Core;
use super::trials::{Trial, Trials};
use super::verdict::Aim;
use super::work::subjects;
use crate::decision::{DecisionId, Effect};
use crate::family::Spec;
use crate::host::Host;
use crate::propose::Proposal;
use std::collections::BTreeSet;
use trimtab_base::units::{GuestId, MonoNs};

impl Trials {
    /// Starts a trial, or returns why it has to wait. With a `clock` it is this host's part of a job's trial.
    /// It must affect none of the `taken` guests.
    pub(super) fn start(
        &mut self,
        core: &mut Core,
        proposal: &Proposal,
        clock: Option<Clock>,
        taken: &[GuestId],
    ) -> Result<DecisionId, &'static str> {
        let host = &core.host;
        let unknown = "is not known to this version";
        let family = core.families.named(proposal.plan.family).ok_or(unknown)?.spec();
        let affects = family.tried().ok_or(unknown)?.affected_guests(host, &proposal.plan);
        if taken.iter().any(|id| affects.contains(id)) {
            return Err("waits for the end of another trial");
        }
        if clock.is_none() && host.now.ms_since(stable_since(host, &affects)) < host.config.trial.before_ms {
            return Err("waits until there is enough to compare with");
        }
        let aim = match (proposal.plan.undoes, core.chooser.restores_floors(proposal, host)) {
            (true, _) => Aim::Undo,
            (false, true) => Aim::Floors,
            (false, false) => Aim::Gain,
        };
        Ok(self.begin(core, proposal, family, aim, affects, clock))
    }

    /// Records the decision, and begins its trial: with the change on, or as the `clock` says.
    pub(super) fn begin(
        &mut self,
        core: &mut Core,
        proposal: &Proposal,
        family: &'static Spec,
        aim: Aim,
        affects: BTreeSet<GuestId>,
        clock: Option<Clock>,
    ) -> DecisionId {
        let host = &core.host;
        let decision = core.log.decide(host, proposal);
        let judged = if family.tried().is_some() { &affects } else { &BTreeSet::new() };
        let mut blocks = Blocks::new(
            host,
            family,
            core.families.recipe(&decision.recipe),
            subjects(host, core.families, family, &[&decision], judged),
            Arm::Off,
        )
        .by(clock);
        let id = decision.id;
        let arm = if clock.is_some() {
            blocks.toss(host.now, id)
        } else {
            let earliest =
                stable_since(host, &affects).max(host.now.before_ms(host.config.trial.before_max_ms));
            blocks.look_back(host, &core.assessment, earliest);
            Arm::On
        };
        core.log.effects.push(Effect::Record(decision.clone()));
        core.chooser.decided(host.now);
        if blocks.begin(arm, host.now) {
            core.ledger.start(&mut core.host, &decision.changes);
        }
        self.open.push(Trial::new(decision, family, aim, affects, blocks));
        id
    }
}

/// The time of the latest disturbance of any of these guests.
fn stable_since(host: &Host, guests: &BTreeSet<GuestId>) -> MonoNs {
    guests
        .iter()
        .filter_map(|id| host.guests.get(id))
        .map(|guest| guest.stable_since)
        .max()
        .unwrap_or_default()
}
