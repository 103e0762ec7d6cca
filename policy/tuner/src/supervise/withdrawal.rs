//! What decisions take over from a guest's record, and what they give up when the admin, another tuner or the host steps in.

use super::decisions::Kept;
use super::gains::Outcomes;
use super::trial::{End, Trial};
use super::{Blame, Key};
use super::{Core, Supervisor};
use crate::control::{Family, Proof};
use crate::decision::{Decision, DecisionId, Effect, Step};
use crate::host::Guest;
use crate::knob::{FamilyName, Knob, KnobValue};
use crate::reconcile::{Lifetime, Wish};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::GuestId;

impl Supervisor {
    /// Wants the values that a guest has from an earlier daemon, as far as they outlast that. Each goes to the kept decisions that led to it.
    pub(crate) fn adopt(&mut self, core: &Core, id: GuestId) {
        let Some(guest) = core.host.guests.get(&id) else { return };
        let usable = core.host.cpus();
        let is_possible = |value: &KnobValue| value.cpus().is_none_or(|pin| pin.is_subset(&usable));
        for (knob, value) in core.families.lasting(&guest.knobs).filter(|(_, value)| is_possible(value)) {
            let (history, first) = self.history(core, guest, knob, value);
            if let Some(family) =
                core.families.of(knob).filter(|_| guest.knobs.original(knob) != Some(&first))
            {
                self.decisions.wish_loose((id, knob), first, family.name, Lifetime::Lasting);
            }
            for (decision, value) in history.into_iter().rev() {
                self.revive(core, decision);
                let rank = self.decisions.ranks.take(1);
                self.decisions.kept.entry(decision).and_modify(|kept| kept.wish((id, knob), value, rank));
            }
        }
    }

    /// The decisions that have brought a knob to this value, newest first and each with its own value, and the value before them.
    fn history(
        &self,
        core: &Core,
        guest: &Guest,
        knob: Knob,
        value: &KnobValue,
    ) -> (Vec<(DecisionId, KnobValue)>, KnobValue) {
        // There is only one layout at a time.
        let may_revive = |decision: &&Decision| {
            core.families.kind_of(decision).is_some_and(|kind| {
                !matches!(kind.spec.proof, Proof::Computed(_))
                    || self.decisions.kept.values().all(|kept| kept.kind != kind)
            })
        };
        let lasting =
            self.decisions.kept.values().filter(|kept| !kept.kind.is_temporary()).map(|kept| &kept.decision);
        let mut known: Vec<&Decision> =
            self.decisions.dormant.values().filter(may_revive).chain(lasting).collect();
        known.sort_by_key(|decision| decision.id);
        let (mut history, mut value) = (Vec::new(), value);
        for decision in known.into_iter().rev() {
            let led_to_it = |step: &&Step| step.key() == (guest.id, knob) && step.to == *value;
            if let Some(step) =
                decision.changes.iter().find(led_to_it).filter(|_| guest.knobs.original(knob) != Some(value))
            {
                history.push((decision.id, step.to.clone()));
                value = &step.from;
            }
        }
        (history, value.clone())
    }

    fn revive(&mut self, core: &Core, id: DecisionId) {
        let Some(decision) = self.decisions.dormant.remove(&id) else { return };
        let Some(kind) = core.families.kind_of(&decision) else { return };
        self.decisions.kept.insert(id, Kept { decision, kind, wishes: BTreeMap::new() });
        self.decisions.newly_kept.push((id, Outcomes::default()));
    }

    /// Forgets a guest whose process has ended.
    pub(crate) fn forget_guest(&mut self, core: &mut Core, id: GuestId) {
        core.accounts.close(id, self.probations.outcomes(&mut self.decisions));
        self.probations.end_checks_if(core, |keys| keys.iter().any(|(guest, _)| *guest == id));
        self.decisions.forget(core, |(guest, _)| guest == id);
        self.decisions.memory.forget(id);
    }

    /// Forgets the knobs of a guest's devices that have been unplugged or swapped, and so are not held any more.
    pub(crate) fn forget_unheld(&mut self, core: &mut Core, id: GuestId, were_held: &[Knob]) {
        let Some(guest) = core.host.guests.get(&id) else { return };
        let gone: Vec<Key> = were_held
            .iter()
            .filter(|knob| guest.knobs.held(**knob).is_none())
            .map(|knob| (id, *knob))
            .collect();
        if !gone.is_empty() {
            self.decisions.forget(core, |key| gone.contains(&key));
        }
    }

    /// Reverts the trials that are for this guest or change it.
    pub(crate) fn interrupt(&mut self, core: &mut Core, guest: GuestId, why: &str) {
        self.decisions.end_trials(core, |trial| trial.concerns(guest), &End::interrupted(why));
    }

    /// Reverts all trials, and ends all checks.
    pub(crate) fn interrupt_all(&mut self, core: &mut Core, why: &str) {
        self.probations.end_checks_if(core, |_| true);
        self.decisions.end_trials(core, |_| true, &End::interrupted(why));
    }

    /// Gives up a knob, and what the same decisions want of its guest.
    pub(crate) fn give_up(&mut self, core: &mut Core, guest: GuestId, knob: Knob, why: &str) {
        let (key, family) = ((guest, knob), core.families.of(knob).map(|family| family.name));
        let is_hit = |trial: &Trial| {
            trial
                .keys()
                .any(|other| other == key || (other.0 == guest && Some(trial.decision.knob) == family))
        };
        self.decisions.end_trials(core, is_hit, &End::interrupted(why));
        self.probations.end_checks_if(core, |keys| keys.contains(&key));
        // The rest of a decision may not work without this knob.
        let owners = self.decisions.kept.values().filter(|kept| kept.wishes.contains_key(&key));
        let owners: Vec<_> = owners.map(|kept| Some(kept.decision.id)).collect();
        let ends = |other: Key, wish: &Wish| {
            other == key || (other.0 == guest && owners.contains(&wish.owner.decision))
        };
        self.release_and_note(core, ends, why);
    }

    /// Takes a guest out of a decision if it is off limits for the decision's family, or for that of one of its knobs. That is so after an
    /// override, an exclusion or a rule, and beside another tuner.
    pub(crate) fn yield_forbidden(&mut self, core: &mut Core) {
        let wishes = self.decisions.kept.values().flat_map(|kept| &kept.wishes).chain(&self.decisions.loose);
        let kept = wishes.map(|(key, wish)| (*key, wish.owner.family));
        let tried =
            self.decisions.open.iter().flat_map(|trial| trial.keys().map(|key| (key, trial.decision.knob)));
        let forbidden = forbidden(core, kept.chain(tried).chain(self.probations.stand_ins()));
        for ((id, family), why) in forbidden {
            let name = core.host.guests.get(&id).map_or("", |guest| &guest.name);
            let why = format!("{name} is not to be tuned: {why}");
            let is_hit =
                |trial: &Trial| trial.decision.knob == family && trial.keys().any(|(guest, _)| guest == id);
            self.decisions.end_trials(core, is_hit, &End::interrupted(&why));
            self.probations.end_checks_if(core, |keys| keys.iter().any(|(guest, _)| *guest == id));
            self.release_and_note(core, |(guest, _), wish| guest == id && wish.owner.family == family, &why);
        }
    }

    /// Gives up the pins to CPUs that the host no longer has, and the decisions that they are part of.
    pub(crate) fn yield_to_topology(&mut self, core: &mut Core, why: &str) {
        self.interrupt_all(core, why);
        let usable = core.host.cpus();
        let is_lost = |_, wish: &Wish| wish.value.cpus().is_some_and(|pin| !pin.is_subset(&usable));
        for id in self.decisions.release(core, is_lost, why, Blame::Nothing) {
            self.decisions.withdraw(core, id, "reverted: ", why, Blame::Nothing);
        }
    }

    fn release_and_note(&mut self, core: &mut Core, ends: impl Fn(Key, &Wish) -> bool, why: &str) {
        let wishes = self.decisions.kept.values().flat_map(|kept| &kept.wishes).chain(&self.decisions.loose);
        let keys: BTreeSet<Key> =
            wishes.filter(|(key, wish)| ends(**key, wish)).map(|(key, _)| *key).collect();
        for (id, knob) in keys {
            let Some(guest) = core.host.guests.get(&id).filter(|guest| guest.knobs.held(knob).is_some())
            else {
                continue;
            };
            core.log.note(Some(id), format!("{knob} of {} goes back, because {why}", guest.name));
        }
        self.decisions.release(core, ends, why, Blame::Nothing);
    }

    /// Gives up all knobs of one guest, or of all. A decision that stays in force for other guests says so if the admin has asked for that.
    pub(crate) fn release_guests(&mut self, core: &mut Core, only: Option<GuestId>, why: &str, blame: Blame) {
        let left =
            self.decisions.release(core, |(guest, _), _| only.is_none_or(|only| only == guest), why, blame);
        let Some(guest) = only.and_then(|id| core.host.guests.get(&id)).filter(|_| blame == Blame::Veto)
        else {
            return;
        };
        for id in left {
            let Some(Kept { decision, .. }) = self.decisions.kept.get_mut(&id) else { continue };
            decision.outcome.push_str(&format!("; the knobs of {} were restored by command", guest.name));
            core.log.effects.push(Effect::Record(decision.clone()));
        }
    }

    /// Ends all that must not outlive the daemon, and tells the other hosts of jobs.
    pub(crate) fn stop(&mut self, core: &mut Core) {
        let (jobs, mut local) = self.jobs(core);
        jobs.leave_rounds(&mut local, "trimtabd is stopping");
        self.interrupt_all(core, "trimtabd is stopping");
        let is_temporary = |_, wish: &Wish| wish.lifetime != Lifetime::Lasting;
        self.decisions.release(core, is_temporary, "trimtabd was stopped", Blame::Nothing);
    }

    /// Undoes a decision for the admin. Returns a line for each of its knobs, and its guests.
    ///
    /// # Errors
    /// Nothing of it is in force. The lines say why.
    pub(crate) fn undo(
        &mut self,
        core: &mut Core,
        decision: &Decision,
    ) -> Result<(Vec<String>, Vec<GuestId>), Vec<String>> {
        let id = decision.id;
        // It may have grown since the caller read it.
        let steps = self.decisions.find(id).unwrap_or(decision).changes.clone();
        let is_tried = self.tried().any(|tried| tried.id == id);
        let wishes = || self.decisions.kept.values().flat_map(|kept| &kept.wishes);
        let newest: BTreeMap<Key, &Wish> = {
            let mut all: Vec<_> = wishes().collect();
            all.sort_by_key(|(_, wish)| wish.rank);
            all.into_iter().map(|(key, wish)| (*key, wish)).collect()
        };
        let is_own = |step: &Step| {
            is_tried || newest.get(&step.key()).is_some_and(|wish| wish.owner.decision == Some(id))
        };
        let line = |step: &Step| match newest.get(&step.key()) {
            _ if is_own(step) => {
                Step { from: step.to.clone(), to: step.from.clone(), ..step.clone() }.to_string()
            }
            Some(wish) => {
                format!("{} of {}: left, turned again, to {}", step.knob, step.guest_name, wish.value)
            }
            None => format!("{} of {}: left, not Trimtab's any more", step.knob, step.guest_name),
        };
        let lines = steps.iter().rev().map(line).collect();
        if !steps.iter().any(is_own) {
            return Err(lines);
        }
        if is_tried {
            let end = End::Revert { why: "by command".to_owned(), blame: Blame::Veto };
            self.decisions.end_trials(core, |trial| trial.decision.id == id, &end);
        } else {
            self.interrupt_all(core, "an earlier decision was reverted by command");
            self.decisions.withdraw(core, id, "", "reverted by command", Blame::Veto);
        }
        Ok((lines, steps.iter().map(|step| step.guest).collect()))
    }
}

/// Of these knobs, each with the family that wants it, the guests that are off limits for that family, with the reason.
fn forbidden(
    core: &Core,
    knobs: impl Iterator<Item = (Key, FamilyName)>,
) -> BTreeMap<(GuestId, FamilyName), String> {
    let (mut of_guests, mut found) = (BTreeMap::<GuestId, Vec<_>>::new(), BTreeMap::new());
    for ((id, knob), owner) in knobs {
        let Some(guest) = core.host.guests.get(&id) else { continue };
        let why = |family: &'static Family| Some((family, core.host.why_forbidden(guest, family.name)?));
        let off_limits =
            of_guests.entry(id).or_insert_with(|| core.families.iter().filter_map(why).collect());
        if let Some((_, why)) =
            off_limits.iter().find(|(family, _)| family.name == owner || (family.owns)(knob))
        {
            found.entry((id, owner)).or_insert_with(|| why.clone());
        }
    }
    found
}
