//! Debounces the conditions of rules.
//!
//! ```text
//!            conditions hold for `for_s`
//!   does not hold ----------------------> holds
//!        ^                                  |
//!        +---- they do not for `for_s` -----+
//! ```
//!
//! A fluctuating load thus switches a rule at most once per `for_s`. While a value is briefly missing, the last result
//! stands.

use super::{Condition, Rule, Rules};
use crate::knob::Name;
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs};

/// A condition becomes false once its value has been missing for this long and for this many ticks. A busy libvirt
/// delivers statistics a few seconds late.
const UNKNOWN_MS: u64 = 10_000;
const UNKNOWN_TICKS: u32 = 3;

/// The inputs for evaluating rules at one point in time.
pub struct Moment<'a> {
    /// The current time.
    pub at: MonoNs,
    /// Minute of the local day, 0..1440.
    pub minute: u16,
    /// Guests with their names, in order of identity.
    pub guests: &'a [(GuestId, &'a str)],
    /// Returns the value of a condition's metric for a guest, or for the host if the guest is `None`.
    pub value: &'a dyn Fn(Option<GuestId>, &Condition) -> Option<f64>,
}

/// The debounce state of one rule, either for one guest or for all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    holds: bool,
    /// The last known result of the conditions, and its time.
    seen: (bool, MonoNs),
    /// The ticks without a result since then.
    missed: u32,
    /// When that result began to differ from `holds`.
    differs_since: Option<MonoNs>,
}

impl State {
    fn update(&mut self, at: MonoNs, is: Option<bool>, for_s: u32) -> bool {
        self.missed = if is.is_some() { 0 } else { self.missed.saturating_add(1) };
        match is {
            Some(is) => self.seen = (is, at),
            None if at.ms_since(self.seen.1) > UNKNOWN_MS && self.missed >= UNKNOWN_TICKS => {
                self.seen.0 = false;
            }
            None => {}
        }
        if self.seen.0 == self.holds {
            self.differs_since = None;
        } else if at.ms_since(*self.differs_since.get_or_insert(at)) >= u64::from(for_s) * 1000 {
            (self.holds, self.differs_since) = (self.seen.0, None);
        }
        self.holds
    }
}

/// The debounce state of all rules.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    states: BTreeMap<Name, BTreeMap<Option<GuestId>, State>>,
}

impl Watch {
    /// Switches to new rules, keeping the state of those whose conditions are unchanged.
    pub fn change(&mut self, old: &Rules, new: &Rules) {
        let same = |a: &Rule, b: &Rule| (&a.watch, &a.when, a.for_s) == (&b.watch, &b.when, b.for_s);
        self.states.retain(|name, _| old.get(name).zip(new.get(name)).is_some_and(|(a, b)| same(a, b)));
    }

    /// Evaluates the rules and returns those that apply, sorted by name, each with its guests.
    pub fn update(&mut self, rules: &Rules, now: &Moment<'_>) -> Vec<(Name, Vec<GuestId>)> {
        let is_here = |id: GuestId| now.guests.binary_search_by_key(&id, |(guest, _)| *guest).is_ok();
        let mut all = Vec::new();
        for (&name, rule) in rules {
            let meant = now.guests.iter().filter(|(_, guest)| rule.guests.matches(guest)).map(|(id, _)| *id);
            let mut guests: Vec<GuestId> = meant.collect();
            guests.dedup();
            let states = self.states.entry(name).or_default();
            states.retain(|guest, _| guest.is_none_or(is_here));
            let mut holds = |guest: Option<GuestId>, is: &dyn Fn() -> Option<bool>| {
                rule.when.is_empty() || states.entry(guest).or_default().update(now.at, is(), rule.for_s)
            };
            let per_guest = rule.watch.is_none() && rule.when.iter().any(|when| !when.is_of_host());
            if per_guest {
                guests.retain(|&id| holds(Some(id), &|| conditions_met(rule, Some(id), now)));
            } else if !holds(None, &|| any_watched_meets(rule, now)) {
                continue;
            }
            if !guests.is_empty() && rule.hours.is_none_or(|hours| hours.contain(now.minute)) {
                all.push((name, guests));
            }
        }
        all
    }
}

/// Whether all conditions hold for a guest; `None` if none is false but one is unknown.
fn conditions_met(rule: &Rule, guest: Option<GuestId>, now: &Moment<'_>) -> Option<bool> {
    let mut all = Some(true);
    for when in &rule.when {
        let of = guest.filter(|_| !when.is_of_host());
        match (now.value)(of, when).map(|value| when.holds(value)) {
            Some(true) => {}
            Some(false) => return Some(false),
            None => all = None,
        }
    }
    all
}

/// Whether all conditions hold for at least one watched guest.
fn any_watched_meets(rule: &Rule, now: &Moment<'_>) -> Option<bool> {
    let Some(watch) = &rule.watch else { return conditions_met(rule, None, now) };
    let mut any = Some(false);
    for (id, _) in now.guests.iter().filter(|(_, name)| watch.matches(name)) {
        match conditions_met(rule, Some(*id), now) {
            Some(true) => return Some(true),
            Some(false) => {}
            None => any = None,
        }
    }
    any
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NAMES: [&str; 3] = ["db1", "backup1", "backup2"];

    fn id(n: usize) -> GuestId {
        GuestId([n as u8; 16])
    }

    fn rule(watch: Option<&str>, when: &str, for_s: u32) -> Rules {
        let rule = Rule {
            watch: watch.map(|text| text.parse().unwrap()),
            when: vec![when.parse().unwrap()],
            for_s,
            guests: "backup*".parse().unwrap(),
            weight: Some(1),
            ..Rule::default()
        };
        [(Name::new("r"), rule)].into()
    }

    /// Guests that a rule is for at each second, by what each guest's metric, or the host's, was then.
    fn play(rules: &Rules, values: &[[Option<f64>; 3]]) -> Vec<usize> {
        let guests: Vec<(GuestId, &str)> = NAMES.iter().enumerate().map(|(n, name)| (id(n), *name)).collect();
        let mut watch = Watch::default();
        let mut second = |(s, values): (usize, &[Option<f64>; 3])| {
            let value =
                |guest: Option<GuestId>, _: &Condition| values[guest.map_or(0, |id| id.0[0] as usize)];
            let at = MonoNs(s as u64 * 1_000_000_000);
            let now = Moment { at, minute: 0, guests: &guests, value: &value };
            watch.update(rules, &now).iter().map(|(_, guests)| guests.len()).sum()
        };
        values.iter().enumerate().map(&mut second).collect()
    }

    #[test]
    fn all_backups_yield_when_one_database_waits_for_long_enough() {
        let rules = rule(Some("db*"), "disk_wait_pct > 20", 3);
        let (waits, rests) = ([Some(30.0), None, None], [Some(5.0), Some(99.0), None]);
        let day = [rests, waits, waits, waits, waits, waits, rests, waits, rests, rests, rests, rests, rests];
        assert_eq!(play(&rules, &day), [0, 0, 0, 0, 2, 2, 2, 2, 2, 2, 2, 0, 0]);
    }

    #[test]
    fn without_a_watch_each_guest_stands_for_itself() {
        let rules = rule(None, "disk_wait_pct > 20", 1);
        assert_eq!(play(&rules, &[[Some(99.0), Some(99.0), Some(1.0)]; 3]), [0, 1, 1]);
        let host = rule(None, "memory_available_pct > 20", 1);
        assert_eq!(play(&host, &[[Some(99.0), Some(1.0), Some(1.0)]; 3]), [0, 2, 2], "one value for all");
    }

    #[test]
    fn a_value_that_is_missing_for_a_moment_says_nothing_and_for_long_no() {
        let rules = rule(Some("db*"), "disk_wait_pct > 20", 1);
        let mut day = vec![[Some(30.0), None, None]; 3];
        day.extend([[None; 3]; 20]);
        let seen = play(&rules, &day);
        assert!(seen[2..12].iter().all(|&n| n == 2) && seen[15..].iter().all(|&n| n == 0), "{seen:?}");
    }

    #[test]
    fn hours_need_no_patience_and_no_conditions_always_hold() {
        let mut rules = rule(None, "speed > 1", 99);
        let it = rules.get_mut(&Name::new("r")).unwrap();
        (it.when, it.hours) = (Vec::new(), Some("00:00-00:01".parse().unwrap()));
        assert_eq!(play(&rules, &[[None; 3]]), [2]);
        rules.get_mut(&Name::new("r")).unwrap().hours = Some("00:01-00:00".parse().unwrap());
        assert_eq!(play(&rules, &[[None; 3]]), [0]);
    }

    proptest! {
        #[test]
        fn whatever_the_load_does_a_rule_changes_at_most_once_in_its_time(
            load in proptest::collection::vec(proptest::option::of(any::<bool>()), 0..200),
            for_s in 1..20u32,
        ) {
            let rules = rule(Some("db*"), "disk_wait_pct > 20", for_s);
            let values: Vec<_> = load.iter().map(|waits| [waits.map(|w| if w { 30.0 } else { 0.0 }), None, None]).collect();
            let seen = play(&rules, &values);
            let changes: Vec<usize> = (1..seen.len()).filter(|&s| seen[s] != seen[s - 1]).collect();
            prop_assert!(changes.windows(2).all(|two| two[1] - two[0] >= for_s as usize), "{:?}", changes);
        }
    }
}
