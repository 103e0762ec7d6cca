//! The admin's rules (`rules.d/*.toml`) and their validation.
//!
//! A rule is applied without a trial. While its conditions hold, the guests that it names get its settings, and the
//! families tune whatever it leaves open.

mod text;
mod watch;

pub use text::{BadText, Condition, Hours, Pattern};
pub use watch::{Moment, Watch};

use crate::section::check_range;
use crate::tuner::family::FAMILIES;
use crate::tuner::knob::{FamilyName, Knob, KnobValue, Name};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// All rules by name. If two conflict on a guest, the name that sorts last wins.
pub type Rules = BTreeMap<Name, Rule>;

/// One `[rule.NAME]` table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rule {
    /// The guests on which the conditions are evaluated; one that meets them all is enough. If unset, each of `guests`
    /// is evaluated separately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watch: Option<Pattern>,
    /// The conditions, all of which must hold. Without any, the rule always applies.
    pub when: Vec<Condition>,
    /// How long the conditions must be true, or false, before the rule switches, 1..=86400. The default of 10 outlasts
    /// the pauses of a busy disk.
    pub for_s: u32,
    /// The local time of day during which the rule can apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hours: Option<Hours>,
    /// The guests that the settings apply to.
    pub guests: Pattern,
    /// The weight, 1..=1000000, which also sets the CPU shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// The CPU quota of each guest, in CPUs, 0.01..=10000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_max: Option<f64>,
    /// The throughput limit of each disk, in 10^6 bytes per second, 0.1..=1000000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_mb_per_s: Option<f64>,
    /// The request limit of each disk, per second, 1..=1000000000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_iops: Option<u32>,
    /// The memory below which a guest is never ballooned, 1..=1000000000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_min_mib: Option<u64>,
    /// The families that must not tune these guests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<FamilyName>,
}

impl Default for Rule {
    fn default() -> Self {
        Self {
            watch: None,
            when: Vec::new(),
            for_s: 10,
            hours: None,
            guests: Pattern::default(),
            weight: None,
            cpu_max: None,
            disk_mb_per_s: None,
            disk_iops: None,
            memory_min_mib: None,
            exclude: Vec::new(),
        }
    }
}

/// What is wrong with a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The invalid key; `None` if the rule is incomplete.
    pub key: Option<&'static str>,
    /// What is wrong.
    pub text: String,
}

impl Rule {
    /// Describes when the rule applies.
    pub fn reason(&self) -> String {
        let whose = |when: &Condition| match &self.watch {
            Some(watch) if !when.is_of_host() => format!("{when} on {watch}"),
            _ => when.to_string(),
        };
        let hours = self.hours.map(|hours| hours.to_string());
        let all: Vec<String> = self.when.iter().map(whose).chain(hours).collect();
        if all.is_empty() { "always".to_owned() } else { all.join(", ") }
    }

    /// Validates the rule. A later file may still supply missing keys.
    pub fn problems(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        let mut bad = |key: &'static str, text: String| found.push(Problem { key: Some(key), text });
        let ranges = [
            ("for_s", Some(f64::from(self.for_s)), 1.0, 86_400.0),
            ("weight", self.weight.map(f64::from), 1.0, 1e6),
            ("cpu_max", self.cpu_max, 0.01, 1e4),
            ("disk_mb_per_s", self.disk_mb_per_s, 0.1, 1e6),
            ("disk_iops", self.disk_iops.map(f64::from), 1.0, 1e9),
            ("memory_min_mib", self.memory_min_mib.map(|mib| mib as f64), 1.0, 1e9),
        ];
        for (key, value, min, max) in ranges {
            if let Some(text) = value.and_then(|value| check_range(value, &(min..=max))) {
                bad(key, text);
            }
        }
        let known = || FAMILIES.iter().map(|family| family.spec().name);
        for family in self.exclude.iter().filter(|name| known().all(|known| known != **name)) {
            let known: Vec<String> = known().map(|name| name.to_string()).collect();
            bad("exclude", format!("'{family}' is not a knob family: {}", known.join(", ")));
        }
        let does = [
            self.weight.is_some(),
            self.cpu_max.is_some(),
            self.disk_mb_per_s.is_some(),
            self.disk_iops.is_some(),
            self.memory_min_mib.is_some(),
        ];
        if self.watch.is_some() && self.when.iter().all(Condition::is_of_host) {
            let text = "watches guests, but 'when' has no condition about them";
            found.push(Problem { key: None, text: text.to_owned() });
        }
        if self.guests == Pattern::default() {
            found.push(Problem { key: None, text: "does not say which guests it is for".to_owned() });
        } else if !does.contains(&true) && self.exclude.is_empty() {
            let text =
                "does nothing: want weight, cpu_max, disk_mb_per_s, disk_iops, memory_min_mib or exclude";
            found.push(Problem { key: None, text: text.to_owned() });
        }
        found
    }
}

/// The combined settings of the rules that currently apply to one guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleSettings {
    /// Its weight.
    pub weight: Option<u32>,
    /// The memory below which it is never ballooned.
    pub memory_min_mib: Option<u64>,
    /// The knob values that rules set.
    pub knobs: BTreeMap<Knob, KnobValue>,
    /// Knob families that are not tuned, and why.
    pub denied: BTreeMap<FamilyName, String>,
    /// The names of the rules that apply.
    pub by: BTreeSet<Name>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_makes_no_sense_is_named() {
        let text = |rule: Rule| -> Vec<String> {
            let line = |p: Problem| format!("{}: {}", p.key.unwrap_or("-"), p.text);
            rule.problems().into_iter().map(line).collect()
        };
        let guests: Pattern = "db*".parse().unwrap();
        let good = Rule { guests: guests.clone(), weight: Some(7), ..Rule::default() };
        assert_eq!(text(good.clone()), [""; 0]);
        assert_eq!(text(Rule::default()), ["-: does not say which guests it is for"]);
        assert_eq!(
            text(Rule { watch: Some(guests.clone()), ..good.clone() }),
            ["-: watches guests, but 'when' has no condition about them"]
        );
        assert_eq!(
            text(Rule { guests, ..Rule::default() }),
            ["-: does nothing: want weight, cpu_max, disk_mb_per_s, disk_iops, memory_min_mib or exclude"]
        );
        let bad = Rule { cpu_max: Some(f64::NAN), for_s: 0, exclude: vec![Name::new("dsik")], ..good };
        let found = text(bad);
        assert_eq!(found[..2], ["for_s: 0 is outside 1..=86400", "cpu_max: NaN is outside 0.01..=10000"]);
        assert!(found[2].starts_with("exclude: 'dsik' is not a knob family: placement, "), "{found:?}");
    }
}
