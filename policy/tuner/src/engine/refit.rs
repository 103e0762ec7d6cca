//! Keeps the two placements that span the host in line with the load: service cores, and guests on their home nodes.
//!
//! Both were kept after a trial. Guests that come later are added to the decision on service cores, so that undoing it
//! undoes everything.

use super::Engine;
use super::trials::{Blame, End};
use crate::decision::{BEFORE_THAT, DecisionId, Effect, Step};
use crate::family::{Families, home_node, service_cores};
use crate::host::Host;
use crate::model::Baseline;
use std::collections::BTreeSet;
use trimtab_base::mode::Mode;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// The pause between two refits, unless two windows are longer: a whole one must show what the last refit did.
const REFIT_MS: u64 = 10_000;

impl Engine {
    /// Ends, resizes or extends what is in force.
    pub(super) fn refit_placement(&mut self) {
        let kept = self.trials.kept.values().find(|it| it.recipe == service_cores::RECIPE);
        let Some(decision) = kept else {
            self.core.host.service_cpus = CpuSet::new();
            if self.is_refit_due() {
                self.release_outgrown();
            }
            return;
        };
        let (id, host) = (decision.id, &self.core.host);
        // After a crash, what the guests carry has to be read before it can be put back.
        let is_starting = self.core.started_at.is_some_and(|at| host.now.ms_since(at) < REFIT_MS);
        if is_starting && host.present().any(|guest| !guest.knobs.is_known()) {
            return;
        }
        let enforces = host.config.mode == Mode::Enforce;
        if let Some(why) =
            if enforces { service_cores::why_end(host) } else { Some("the mode is not enforce") }
        {
            return self.end_service_cores(why);
        }
        if host.service_cpus.is_empty() {
            self.core.host.service_cpus = service_cores::cpus_of(host, &decision.changes);
        }
        if self.is_refit_due() && !self.core.paused {
            self.refit_service_cores(id);
        }
    }

    /// Whether it is time for a refit, which must not disturb a trial or a check. If so, the next pause begins.
    fn is_refit_due(&mut self) -> bool {
        let is_due = self.core.host.now >= self.next_refit_at
            && self.taken().next().is_none()
            && !self.core.ledger.is_turning(&self.core.host);
        if is_due {
            self.next_refit_at =
                self.core.host.now.after_ms(REFIT_MS.max(2 * self.core.host.config.identify.window_ms));
        }
        is_due
    }

    fn refit_service_cores(&mut self, id: DecisionId) {
        let Some(decision) = self.trials.kept.get_mut(&id) else { return };
        let host = &self.core.host;
        // The trial's verdict holds for the load that it saw.
        if host.profile != decision.profile && is_in_the_way(host, self.core.families, &decision.changes) {
            return self.end_service_cores("under the present load they cost more than they bring");
        }
        let (cpus, mut steps) = service_cores::refit(host);
        if cpus.len() > host.service_cpus.len() && harms(host, self.core.families, &steps) {
            return self.end_service_cores("more of them would push a guest below its floor");
        }
        steps
            .retain(|step| host.guests.get(&step.guest).is_some_and(|it| it.knobs.goal(step.knob).is_none()));
        let held = || decision.changes.iter().filter(|step| host.held(step).is_some());
        let known: BTreeSet<_> = held().map(|step| (step.guest, step.knob)).collect();
        let new: Vec<&Step> = steps.iter().filter(|step| !known.contains(&(step.guest, step.knob))).collect();
        if !new.is_empty() {
            decision.changes = held().chain(new).cloned().collect();
            self.core.log.effects.push(Effect::Record(decision.clone()));
        }
        if cpus != host.service_cpus {
            let was = &host.service_cpus;
            self.core.log.note(
                None,
                format!("service cores: CPUs {was} -> {cpus}, fitted to the I/O that there is now"),
            );
        }
        self.core.host.service_cpus = cpus;
        self.core.ledger.fit(&mut self.core.host, &steps);
    }

    /// Gives the service cores back to everybody.
    pub(super) fn end_service_cores(&mut self, why: &str) {
        let kept: Vec<_> =
            self.trials.kept.extract_if(.., |_, it| it.recipe == service_cores::RECIPE).collect();
        for (_, decision) in kept {
            self.trials.end_all(&mut self.core, &End::interrupted(why));
            let outcome = format!("reverted: {why}{BEFORE_THAT}{}", decision.outcome);
            self.trials.revert(&mut self.core, decision, &outcome, Blame::Nothing, None);
        }
        self.core.host.service_cpus = CpuSet::new();
    }

    /// Frees the guests that no longer fit on the node to which they were confined.
    fn release_outgrown(&mut self) {
        let host = &self.core.host;
        let kept = self.trials.kept.values().filter(|it| it.recipe == home_node::RECIPE);
        let in_force = |step: &&Step| {
            let is_there = host.guests.get(&step.guest).is_some_and(|guest| host.is_present(guest));
            is_there && host.held(step).is_some_and(|held| held.set == step.to && held.restore_to.is_none())
        };
        let steps: Vec<&Step> = kept.flat_map(|it| &it.changes).filter(in_force).collect();
        if steps.is_empty() {
            return;
        }
        let mut freed: BTreeSet<GuestId> = BTreeSet::new();
        for step in home_node::outgrown(host, &steps) {
            self.core.ledger.put_back(&mut self.core.host, step.guest, step.knob, &step.from);
            if freed.insert(step.guest) {
                let text = format!("{} no longer fits on its NUMA node, and may leave it", step.guest_name);
                self.core.log.note(Some(step.guest), text);
            }
        }
    }
}

/// Whether the model expects the guests to do better with the knobs as they were before these steps.
fn is_in_the_way(host: &Host, families: Families, steps: &[Step]) -> bool {
    let back: Vec<Step> = steps.iter().map(|step| Step { to: step.from.clone(), ..step.clone() }).collect();
    let then = Baseline::of(host, families).predict(host, &back);
    then.is_some_and(|then| then.gain(&host.score) > 0.0)
}

/// Whether the steps would push a guest that computes below its floor.
fn harms(host: &Host, families: Families, steps: &[Step]) -> bool {
    let computes = |id| host.guests.get(&id).is_some_and(|guest| !guest.finding.role.does_io());
    let then = Baseline::of(host, families).predict(host, steps);
    then.is_some_and(|then| then.harmed(&host.score).any(computes))
}
