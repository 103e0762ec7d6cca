//! The admin's rules (`rules.d/*.toml`). `rule_check.rs` validates them.
//!
//! A rule is applied without a trial. While its conditions hold, the guests that it names get its settings, and the
//! families tune whatever it leaves open.

mod text;
mod watch;

pub use text::{BadText, Condition, Hours, Pattern};
pub use watch::{Moment, Watch};

use crate::knob::{FamilyName, Knob, KnobValue, Name};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The range of a latency target. Shorter and longer waits than these are not told apart.
pub const LATENCY_TARGET_MS: RangeInclusive<f64> = 0.1..=500.0;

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
    /// The CPU quota of each guest, in CPUs, 0.01..=10000, in steps of 0.01.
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
    /// Whether the vCPUs of each guest never spin while they wait for each other, so that their CPU time is work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub independent: Option<bool>,
    /// The wait for CPUs that 99 of 100 requests to each guest should not exceed, in [`LATENCY_TARGET_MS`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_target_ms: Option<f64>,
    /// The MPI job that the guests are nodes of; 1 to 128 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The families that must not tune these guests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<FamilyName>,
    /// The obstacles in spite of which these guests may move, as in `<allow>`. This applies always, and in every mode.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
}

/// The name that rules match. Users of virtual clusters must not choose their rules with their nodes' names.
pub fn name_to_match(name: &str, is_named_by_user: bool) -> &str {
    if is_named_by_user { "trimtab-vc" } else { name }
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
            independent: None,
            latency_target_ms: None,
            job: None,
            exclude: Vec::new(),
            allow: Vec::new(),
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
}

/// The combined settings of the rules that currently apply to one guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleSettings {
    /// Its weight.
    pub weight: Option<u32>,
    /// The memory below which it is never ballooned.
    pub memory_min_mib: Option<u64>,
    /// Whether its vCPUs are independent of each other.
    pub independent: Option<bool>,
    /// The wait for CPUs that 99 of 100 requests should not exceed.
    pub latency_target_ms: Option<f64>,
    /// The job that it is a node of.
    pub job: Option<String>,
    /// The knob values that rules set.
    pub knobs: BTreeMap<Knob, KnobValue>,
    /// Knob families that are not tuned, and why.
    pub denied: BTreeMap<FamilyName, String>,
    /// The names of the rules that apply.
    pub by: BTreeSet<Name>,
}
