//! Applies the admin's rules: without a trial, only in `enforce` mode, and only while their conditions hold.
//!
//! A guest's metadata and the admin's manual changes take precedence over rules.

use crate::control::Families;
use crate::host::{Guest, Host};
use crate::knob::{Knob, KnobValue, Name};
use crate::rates::Rates;
use crate::reconcile::Wanted;
use crate::rules::{Condition, Moment, Rule, RuleSettings, Rules, Watch, name_to_match};
use crate::supervise::Log;
use std::collections::BTreeMap;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;

fn name_in_rules(guest: &Guest) -> &str {
    name_to_match(&guest.name, guest.meta.is_named_by_user)
}

fn names_in_rules(guest: &Guest) -> impl Iterator<Item = (GuestId, &str)> {
    [name_in_rules(guest)].into_iter().chain(guest.meta.alias.as_deref()).map(|name| (guest.id, name))
}

/// The rules, and the values that they want.
#[derive(Default)]
pub(super) struct Enforcer {
    rules: Rules,
    watch: Watch,
    values: BTreeMap<GuestId, BTreeMap<Knob, KnobValue>>,
}

impl Enforcer {
    pub(super) fn new(rules: Rules) -> Self {
        Self { rules, ..Self::default() }
    }

    pub(super) fn replace(&mut self, rules: Rules) {
        self.watch.change(&self.rules, &rules);
        self.rules = rules;
    }

    /// Adds the values that the rules want.
    pub(super) fn wish(&self, wanted: &mut Wanted) {
        for (&guest, values) in &self.values {
            values.iter().for_each(|(knob, value)| wanted.rule(guest, *knob, value.clone()));
        }
    }

    /// Wants nothing of one guest, or of any, until rules are applied to it again.
    pub(super) fn release(&mut self, only: Option<GuestId>) {
        self.values.retain(|id, _| only.is_some_and(|only| only != *id));
    }

    /// The same for one knob.
    pub(super) fn give_up(&mut self, guest: GuestId, knob: Knob) {
        self.values.entry(guest).and_modify(|values| drop(values.remove(&knob)));
    }

    /// Evaluates the rules, unless they are suspended. A guest that rests after a command gets no new values.
    pub(super) fn update(
        &mut self,
        host: &mut Host,
        families: Families,
        rates: &Rates,
        is_suspended: bool,
        log: &mut Log,
    ) {
        let mut all = if self.rules.is_empty() || is_suspended {
            BTreeMap::new()
        } else {
            self.evaluate(host, families, rates)
        };
        self.log_changes(host, families, &all, log);
        for guest in host.guests.values_mut() {
            guest.from_rules = all.remove(&guest.id).unwrap_or_default();
            let mut values = self.values.remove(&guest.id).unwrap_or_default();
            if guest.hands_off_until <= host.now {
                values.clone_from(&guest.from_rules.knobs);
            }
            values.retain(|knob, _| guest.from_rules.knobs.contains_key(knob));
            self.values.extend((!values.is_empty()).then_some((guest.id, values)));
        }
    }

    fn evaluate(
        &mut self,
        host: &Host,
        families: Families,
        rates: &Rates,
    ) -> BTreeMap<GuestId, RuleSettings> {
        let Self { rules, watch, .. } = self;
        let guests: Vec<(GuestId, &str)> = host.guests.values().flat_map(names_in_rules).collect();
        let value = |guest: Option<GuestId>, when: &Condition| match guest {
            Some(id) => when.of_guest(rates.guests.get(&id)?, &host.guests.get(&id)?.shown()),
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
            settings.latency_target_ms = rule.latency_target_ms.or(settings.latency_target_ms);
            settings.job = rule.job.clone().or(settings.job.take());
            for family in families.iter() {
                let of = family.name;
                if rule.exclude.contains(&of) {
                    settings.denied.insert(of, format!("excluded by rule {name}"));
                }
                let off_limits = guest.meta.excluded_knobs.contains(&of)
                    || guest.knobs.overrides().contains_key(&of)
                    || host.disabled.contains_key(&of);
                for (knob, value) in
                    (family.rule_values)(host, guest, rule).into_iter().filter(|_| !off_limits)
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
    fn log_changes(
        &self,
        host: &Host,
        families: Families,
        all: &BTreeMap<GuestId, RuleSettings>,
        log: &mut Log,
    ) {
        let (mut begun, mut ended) = (BTreeMap::<Name, Vec<&str>>::new(), BTreeMap::<Name, Vec<&str>>::new());
        let (nothing, mut warnings, mut lines) = (RuleSettings::default(), Vec::new(), Vec::new());
        for guest in host.guests.values() {
            let (was, is) = (&guest.from_rules, all.get(&guest.id).unwrap_or(&nothing));
            for name in is.by.difference(&was.by) {
                begun.entry(*name).or_default().push(&guest.name);
                warnings
                    .extend(self.tuner_conflicts(host, families, *name, guest).map(|text| (guest.id, text)));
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
        lines.into_iter().for_each(|text| log.note(None, text));
        warnings.into_iter().for_each(|(guest, text)| log.note(Some(guest), text));
    }

    /// A message for each family in which the rule cannot act because another tuner runs on the host.
    fn tuner_conflicts<'a>(
        &'a self,
        host: &'a Host,
        families: Families,
        name: Name,
        guest: &'a Guest,
    ) -> impl Iterator<Item = String> + 'a {
        let rule = self.rules.get(&name);
        families.iter().filter_map(move |family| {
            let why = host.disabled.get(&family.name)?;
            let (knob, value) = (family.rule_values)(host, guest, rule?).into_iter().next()?;
            Some(format!("rule {name} cannot hold {knob} of {} at {value}: {why}", guest.name))
        })
    }
}
