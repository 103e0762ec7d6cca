//! Asks each controller what it wants, and has its kept decisions follow. That needs no trial, but must not disturb one.

use super::gains::Outcomes;
use super::trial::End;
use super::{Blame, Key};
use super::{Core, Supervisor};
use crate::control::{Kind, Proof, Scope, Situation, Undo, Want};
use crate::decision::{DecisionId, Effect, Step};
use crate::host::{Guest, Host};
use crate::rates::Rates;
use crate::reconcile::Wish;
use std::collections::{BTreeMap, BTreeSet};

impl Supervisor {
    /// Grants what the controllers want, of those that `is_asked` selects.
    pub(crate) fn follow_controllers(&mut self, core: &mut Core, rates: &Rates, is_asked: fn(&Kind) -> bool) {
        let (mut is_quiet, is_starting) = (self.is_quiet(&core.host), core.is_starting());
        for kind in core.families.kinds().filter(is_asked) {
            let tried = self.decisions.open.iter().filter(|trial| trial.kind == kind);
            let kept = self.decisions.kept.values().filter(|kept| kept.kind == kind);
            let situation = Situation {
                rates,
                tried: tried.map(|trial| &trial.decision).collect(),
                kept: kept.map(|kept| &kept.decision).collect(),
                knowledge: &core.chooser.knowledge,
                is_paused: core.paused,
                is_quiet,
                is_starting,
            };
            let Some(controller) = core.controllers.get_mut(kind) else { continue };
            let wants = controller.want(&mut core.host, &situation);
            is_quiet &= wants.is_empty();
            self.grant(core, kind, wants);
        }
    }

    fn grant(&mut self, core: &mut Core, kind: Kind, wants: Vec<Want>) {
        let must_wait = !wants.is_empty() && awaits_other_knobs(&core.host, kind);
        let (mut changed, mut released) = (BTreeSet::new(), BTreeMap::<_, BTreeSet<Key>>::new());
        for want in wants {
            match want {
                Want::Value(step) if !must_wait && self.make_way(core, kind, step.key()) => {
                    changed.extend(self.set(core, kind, &step));
                }
                Want::Release { guest, knob, why, is_failure }
                    if !must_wait && self.make_way(core, kind, (guest, knob)) =>
                {
                    released.entry((why, is_failure)).or_default().insert((guest, knob));
                }
                Want::Value(_) | Want::Release { .. } => {}
                Want::End { id, why, is_failure } => self.end(core, kind, id, why, blame(is_failure)),
                Want::Observed(id, text) => self.add_to_outcome(core, id, &text),
                Want::Note(guest, text) => core.log.note(guest, text),
            }
        }
        for ((why, is_failure), keys) in released {
            // Only the newest wish for a knob ends. The controller will say so if an older one has to go, too.
            let owner = |&(guest, knob): &Key| {
                Some(((guest, knob), core.host.guests.get(&guest)?.knobs.owner(knob)?))
            };
            let owners: BTreeMap<_, _> =
                keys.iter().filter_map(owner).filter(|(_, owner)| owner.family == kind.family.name).collect();
            let ends = |key: Key, wish: &Wish| owners.get(&key) == Some(&wish.owner);
            let left = self.decisions.release(core, ends, why, blame(is_failure));
            changed.extend(left.into_iter().filter(|_| is_computed(kind)));
        }
        changed.into_iter().for_each(|id| self.record(core, id));
    }

    /// Whether a knob may change now. A computed change ends the trials that are in its way, and any other waits for them.
    fn make_way(&mut self, core: &mut Core, kind: Kind, key: Key) -> bool {
        if is_computed(kind) {
            self.interrupt(core, key.0, "the layout changes");
            return true;
        }
        let mut trials = self.decisions.open.iter();
        !self.probations.lifts(kind.family.name, key)
            && !trials.any(|trial| {
                trial.keys().any(|other| other == key)
                    || (trial.decision.knob == kind.family.name && trial.affects.contains(&key.0))
            })
    }

    /// Has the controller's decision want another value. Returns that decision if its steps have to be recorded anew.
    fn set(&mut self, core: &mut Core, kind: Kind, step: &Step) -> Option<DecisionId> {
        let key = step.key();
        let knobs = &core.host.guests.get(&step.guest)?.knobs;
        if knobs.goal(step.knob) == Some(&step.to) && !is_computed(kind) {
            return None;
        }
        let (rank, id) = (self.decisions.ranks.take(1), self.decision_for(&core.host, kind, step)?);
        let kept = self.decisions.kept.get_mut(&id)?;
        // It may be waiting for another knob.
        let is_wanted = |wish: &Wish| wish.value == step.to && knobs.owner(step.knob) == Some(wish.owner);
        if kept.wishes.get(&key).is_some_and(is_wanted) && !is_computed(kind) {
            return None;
        }
        if !kept.wishes.contains_key(&key) && core.host.held(step).is_some() {
            // From now on it shares a probation with the decision that holds the knob.
            self.decisions.newly_kept.push((id, Outcomes::default()));
        }
        kept.wish(key, step.to.clone(), rank);
        if kind.spec.scope != Scope::Host && is_large(step) {
            core.log.note(Some(step.guest), format!("{step}, fitted to what the guests want now"));
        }
        if is_computed(kind) {
            self.decisions.loose.remove(&key);
        }
        if kept.decision.changes.iter().any(|listed| listed.key() == key) {
            return is_computed(kind).then_some(id);
        }
        kept.decision.changes.push(step.clone());
        Some(id)
    }

    /// The kept decision that has the step's knob, or else the newest that the step extends. Without one, nothing would ever ask whether the
    /// value helps.
    fn decision_for(&self, host: &Host, kind: Kind, step: &Step) -> Option<DecisionId> {
        let own = || self.decisions.kept.values().rev().filter(|kept| kept.kind == kind);
        let extended = || {
            if kind.spec.scope == Scope::Host {
                return own().next();
            }
            let near = kind.family.resource.affected(host, step.guest, std::slice::from_ref(step));
            own().find(|kept| kept.decision.changes.iter().any(|listed| near.contains(&listed.guest)))
        };
        Some(own().find(|kept| kept.wishes.contains_key(&step.key())).or_else(extended)?.decision.id)
    }

    /// Brings a kept decision's steps in line with its wishes, and records it. A trial's values stay as they were tried.
    fn record(&mut self, core: &mut Core, id: DecisionId) {
        let Some(kept) = self.decisions.kept.get_mut(&id) else { return };
        kept.decision.changes.retain(|step| kept.wishes.contains_key(&step.key()));
        for step in kept.decision.changes.iter_mut().filter(|_| is_computed(kept.kind)) {
            let original =
                core.host.guests.get(&step.guest).and_then(|guest| guest.knobs.original(step.knob));
            (step.from, step.to) =
                (original.unwrap_or(&step.from).clone(), kept.wishes[&step.key()].value.clone());
        }
        core.log.effects.push(Effect::Record(kept.decision.clone()));
    }

    fn end(&mut self, core: &mut Core, kind: Kind, id: DecisionId, why: String, blame: Blame) {
        if kind.spec.scope == Scope::Host && self.decisions.kept.contains_key(&id) {
            self.decisions.end_trials(
                core,
                |_| true,
                &End::interrupted(format!("decision {id} ends: {why}")),
            );
        }
        self.decisions.withdraw(core, id, "reverted: ", &why, blame);
        self.decisions.end_trials(core, |trial| trial.decision.id == id, &End::Revert { why, blame });
    }

    fn add_to_outcome(&mut self, core: &mut Core, id: DecisionId, observed: &str) {
        let Some(kept) = self.decisions.kept.get_mut(&id) else { return };
        let Proof::Computed(summary) = kept.kind.spec.proof else { return };
        kept.decision.outcome = format!("{}: {summary}; {observed}", kept.decision.verdict.as_str());
        core.log.effects.push(Effect::Record(kept.decision.clone()));
    }
}

fn blame(is_failure: bool) -> Blame {
    if is_failure { Blame::Recipe } else { Blame::Nothing }
}

fn is_computed(kind: Kind) -> bool {
    matches!(kind.spec.proof, Proof::Computed(_))
}

/// Whether a guest under this controller's limits is just getting other knobs back, as in each pair of another trial. It may not be tuned
/// meanwhile, so new limits would give its part to the others. None waits for a write that has failed, and lent memory never waits.
fn awaits_other_knobs(host: &Host, kind: Kind) -> bool {
    let is_switching = |guest: &Guest| {
        guest.knobs.going_back().any(|(knob, _)| !(kind.family.owns)(knob) && guest.knobs.is_pending(knob))
            && guest.knobs.all_held().any(|(knob, _)| guest.knobs.is_owned_by(*knob, kind.family.name))
    };
    kind.family.undo == Undo::AtEveryExit && kind.spec.proof.is_measured() && host.present().any(is_switching)
}

/// Whether a step is worth a note.
fn is_large(step: &Step) -> bool {
    match (step.from.number(), step.to.number()) {
        (Some(from), Some(to)) => from <= 0 || to <= 0 || !(0.5..2.0).contains(&(to as f64 / from as f64)),
        _ => true,
    }
}
