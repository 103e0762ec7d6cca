//! What a running Slurm says of itself: its version and its settings.

use super::PROGRAMS;
use std::collections::BTreeMap;

/// A Slurm release as (year, month).
pub(crate) type Version = (u32, u32);

/// Parses a version line such as `slurm-wlm 22.05.8`.
pub(crate) fn version(reply: &str) -> Option<Version> {
    let mut parts = reply.split_whitespace().last()?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// The parsed output of `scontrol show config`.
#[derive(Debug)]
pub(crate) struct LiveConfig(BTreeMap<String, String>);

impl LiveConfig {
    pub(crate) fn parse(reply: &str) -> Self {
        let pair =
            |line: &str| line.split_once(" = ").map(|(key, value)| (key.trim().into(), value.trim().into()));
        Self(reply.lines().filter_map(pair).collect())
    }

    /// The value of a setting, or `None` if it is unset.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        // Since 24.05, prologs are listed with an index.
        let value = self.0.get(name).or_else(|| self.0.get(&format!("{name}[0]"))).map(String::as_str);
        value.filter(|value| !["", "(null)", "none"].contains(value))
    }

    /// Whether a comma-separated setting contains this option, regardless of the option's value.
    pub(crate) fn has(&self, name: &str, option: &str) -> bool {
        let key = |option: &str| option.split('=').next().unwrap_or_default().to_ascii_lowercase();
        self.get(name).is_some_and(|list| list.split(',').any(|other| key(other) == key(option)))
    }

    /// Whether SuspendProgram is unset or ours.
    pub(crate) fn has_no_other_provider(&self) -> bool {
        self.get("SuspendProgram").is_none_or(|program| program.starts_with(PROGRAMS))
    }

    /// Whether a global SuspendTime is set, which applies to physical nodes too.
    pub(crate) fn suspends_all(&self) -> bool {
        self.number("SuspendTime").is_some()
    }

    pub(super) fn number(&self, name: &str) -> Option<u32> {
        self.get(name)?.split(' ').next()?.parse().ok()
    }
}
