//! Applies the admin's rules: without a trial, only in `enforce` mode, and only while their conditions hold.
//!
//! A guest's metadata and the admin's manual changes take precedence over rules.

use super::Engine;
use super::core::Core;
use super::trials::{End, Trial};
use crate::host::Guest;
use crate::identify::Finding;
use crate::knob::{Knob, Name};
use crate::rates::Rates;
use crate::rules::{Condition, Moment, Rule, RuleSettings, Rules, name_to_match};
use std::collections::BTreeMap;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;

fn name_in_rules(guest: &Guest) -> &str {
    name_to_match(&guest.name, guest.meta.is_named_by_user)
}

impl Engine {
    /// Replaces the rules from the next sample on. They must be valid.
    pub fn set_rules(&mut self, rules: Rules) {
        self.watch.change(&self.rules, &rules);
        self.rules = rules;
    }

    /// Evaluates the rules and queues the knob changes that follow.
    pub(super) fn apply_rules(&mut self, rates: &Rates) {
        let mut all = self.evaluate_rules(rates);
        self.log_rule_changes(&all);
        let touched =
            |guest: &&Guest| all.contains_key(&guest.id) || guest.from_rules != RuleSettings::default();
        let ids: Vec<GuestId> =
            self.core.host.guests.values().filter(touched).map(|guest| guest.id).collect();
        for id in ids {
            self.enforce_rules(id, &all.remove(&id).unwrap_or_default());
        }
    }

    fn evaluate_rules(&mut self, rates: &Rates) -> BTreeMap<GuestId, RuleSettings> {
        let Self { core: Core { host, families, .. }, rules, watch, ignore_changes_until, .. } = self;
        if rules.is_empty() || host.now < *ignore_changes_until {
            return BTreeMap::new();
        }
        let guests: Vec<(GuestId, &str)> = host.guests.values().map(|g| (g.id, name_in_rules(g))).collect();
        let nothing = Finding::default();
        let value = |guest: Option<GuestId>, when: &Condition| match guest {
            Some(id) => {
                let finding = host.guests.get(&id).map_or(&nothing, |guest| &guest.finding);
                when.of_guest(rates.guests.get(&id)?, finding)
            }
            None => when.of_host(&rates.host),
        };
        let now = Moment { at: host.now, minute: host.minute(), guests: &guests, value: &value };
        let holding = watch.update(rules, &now);
        let mut all: BTreeMap<GuestId, RuleSettings> = BTreeMap::new();
        for (name, id) in holding.iter().flat_map(|(name, ids)| ids.iter().map(|id| (*name, *id))) {
            let (Some(rule), Some(guest)) = (rules.get(&name), host.guests.get(&id)) else { continue };
            if host.config.mode != Mode::Enforce || guest.meta.excluded || !guest.knobs.is_known() {
                continue;
            }
            let settings = all.entry(id).or_default();
            settings.by.insert(name);
            settings.weight = rule.weight.or(settings.weight);
            settings.memory_min_mib = rule.memory_min_mib.or(settings.memory_min_mib);
            settings.independent = rule.independent.or(settings.independent);
            settings.job = rule.job.clone().or(settings.job.take());
            for family in families.0 {
                let of = family.spec().name;
                if rule.exclude.contains(&of) {
                    settings.denied.insert(of, format!("excluded by rule {name}"));
                }
                let off_limits = guest.meta.excluded_knobs.contains(&of)
                    || guest.knobs.overrides.contains_key(&of)
                    || host.disabled.contains_key(&of);
                for (knob, value) in family.rule_values(host, guest, rule).into_iter().filter(|_| !off_limits)
                {
                    if guest.knobs.values.contains_key(&knob) {
                        let when = if guest.hands_off_until > host.now { " again soon" } else { "" };
                        settings.denied.insert(of, format!("rule {name} holds {knob}{when}"));
                    }
                    settings.knobs.insert(knob, value);
                }
            }
        }
        all
    }

    /// Logs the rules that start or stop applying, and the knobs that they cannot set.
    fn log_rule_changes(&mut self, all: &BTreeMap<GuestId, RuleSettings>) {
        let (mut begun, mut ended) = (BTreeMap::<Name, Vec<&str>>::new(), BTreeMap::<Name, Vec<&str>>::new());
        let (nothing, mut warnings, mut lines) = (RuleSettings::default(), Vec::new(), Vec::new());
        for guest in self.core.host.guests.values() {
            let (was, is) = (&guest.from_rules, all.get(&guest.id).unwrap_or(&nothing));
            for name in is.by.difference(&was.by) {
                begun.entry(*name).or_default().push(&guest.name);
                warnings.extend(self.tuner_conflicts(*name, guest).map(|text| (guest.id, text)));
            }
            for name in was.by.difference(&is.by) {
                ended.entry(*name).or_default().push(&guest.name);
            }
            for (knob, value) in &is.knobs {
                if was.knobs.get(knob).is_some_and(|before| before != value) {
                    let by: Vec<String> = is.by.iter().map(Name::to_string).collect();
                    lines.push(format!("by rule {}, {knob} of {} is now {value}", by.join(", "), guest.name));
                }
            }
            let new = is.knobs.keys().filter(|knob| !was.knobs.contains_key(*knob));
            let missing = new.filter(|knob| !guest.knobs.values.contains_key(*knob));
            let text = |knob: &Knob| format!("{} has no {knob} that a rule could hold", guest.name);
            warnings.extend(missing.map(|knob| (guest.id, text(knob))));
        }
        let reason = |name: &Name| self.rules.get(name).map_or_else(|| "changed".to_owned(), Rule::reason);
        for (name, guests) in begun {
            lines.push(format!("rule {name} holds for {} ({})", guests.join(", "), reason(&name)));
        }
        for (name, guests) in ended {
            lines.push(format!("rule {name} no longer holds for {}", guests.join(", ")));
        }
        lines.into_iter().for_each(|text| self.core.log.note(None, text));
        warnings.into_iter().for_each(|(guest, text)| self.core.log.note(Some(guest), text));
    }

    /// A message for each family in which the rule cannot act because another tuner runs on the host.
    fn tuner_conflicts<'a>(&'a self, name: Name, guest: &'a Guest) -> impl Iterator<Item = String> + 'a {
        let rule = self.rules.get(&name);
        self.core.families.0.iter().filter_map(move |family| {
            let why = self.core.host.disabled.get(&family.spec().name)?;
            let (knob, value) = family.rule_values(&self.core.host, guest, rule?).into_iter().next()?;
            Some(format!("rule {name} cannot hold {knob} of {} at {value}: {why}", guest.name))
        })
    }

    /// Applies the rules' current settings to one guest.
    fn enforce_rules(&mut self, id: GuestId, settings: &RuleSettings) {
        let Some(guest) = self.core.host.guests.get_mut(&id) else { return };
        let was = std::mem::replace(&mut guest.from_rules, settings.clone());
        let (name, families) = (guest.name.clone(), self.core.families);
        // Restore knobs that a rule excludes, no longer sets, or that are coupled to one that it sets.
        let must_restore = |knob: Knob| {
            let denied = families.of(knob).is_some_and(|of| settings.denied.contains_key(&of.spec().name));
            let tied = || settings.knobs.keys().any(|&other| families.are_coupled(other, knob));
            !settings.knobs.contains_key(&knob) && (denied || tied() || was.knobs.contains_key(&knob))
        };
        if was != *settings {
            let concerns = |knob| settings.knobs.contains_key(&knob) || must_restore(knob);
            let conflicts = |trial: &Trial| {
                trial.decision.changes.iter().any(|step| step.guest == id && concerns(step.knob))
            };
            self.trials.end(
                &mut self.core,
                conflicts,
                &End::interrupted(format!("other rules hold for {name}")),
            );
        }
        self.core.ledger.restore(&mut self.core.host, Some(id), |guest, knob| {
            must_restore(knob) && guest.knobs.goal(knob) != guest.knobs.original(knob)
        });
        let Some(guest) = self.core.host.guests.get_mut(&id) else { return };
        let free = guest.obstacle().is_none() && guest.unresponsive_since.is_none();
        if free && guest.hands_off_until <= self.core.host.now && guest.seen_at == self.core.host.sampled_at {
            for (&knob, value) in &settings.knobs {
                if guest.knobs.set_for_rule(knob, value) {
                    self.core.ledger.enqueue(id);
                }
            }
        }
    }
}
