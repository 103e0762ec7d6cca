//! Explains why hosts cannot take a guest, with figures and a possible remedy.

use super::obstacles::{by_reason, list};
use super::purpose::Purpose;
use super::unit::Unit;
use crate::summary::{Summary, signed};
use std::collections::BTreeMap;
use std::fmt;

/// The largest `cluster.memory_factor` that the configuration accepts.
const MAX_FACTOR: f64 = 10.0;

/// Why a host cannot take a guest, in the order in which reasons are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Refusal {
    Unsafe,
    Short,
    Memory,
    Swapping,
    Gain,
    Cost,
    Evacuating,
    Cordoned,
    Only,
    Apart,
    Together,
    TooManyLabels,
    CpuModel,
    CpuUnknown,
    MemoryUnknown,
    Unavailable,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unsafe => "cannot move there safely",
            Self::Short => "would be short of CPU",
            Self::Memory => "not enough memory",
            Self::Swapping => "its guests wait for memory",
            Self::Gain => "as much waiting there",
            Self::Cost => "not paid back within 10 min",
            Self::Evacuating => "being evacuated",
            Self::Cordoned => "cordoned",
            Self::Only => "ruled out by 'only'",
            Self::Apart => "ruled out by 'apart'",
            Self::Together => "ruled out by 'together'",
            Self::TooManyLabels => "more rules than it can tell",
            Self::CpuModel => "other CPU model",
            Self::CpuUnknown => "number of CPUs unknown",
            Self::MemoryUnknown => "memory unknown",
            Self::Unavailable => "unavailable for now",
        })
    }
}

/// The refusals of all candidate hosts for one unit.
pub(super) struct Refusals<'a> {
    asked_mib: u64,
    /// Number of guests in the unit.
    guests: usize,
    purpose: Purpose,
    /// Errors in the host names of `only`.
    names: Vec<String>,
    /// The unit's obstacles, by host.
    obstacles: BTreeMap<String, String>,
    hosts: BTreeMap<Refusal, Vec<&'a Summary>>,
}

impl<'a> Refusals<'a> {
    pub(super) fn new(unit: &Unit<'_>, purpose: Purpose, names: Vec<String>) -> Self {
        Self {
            asked_mib: unit.memory_mib,
            guests: unit.guests.len(),
            purpose,
            names,
            obstacles: unit.obstacles(),
            hosts: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, refusal: Refusal, host: &'a Summary) {
        self.hosts.entry(refusal).or_default().push(host);
    }

    /// Describes a refusal that these hosts share.
    pub(super) fn text(&self, refusal: Refusal, hosts: &[&Summary]) -> String {
        let figures = if refusal == Refusal::Memory { self.memory(hosts) } else { None };
        figures.map_or_else(|| refusal.to_string(), |figures| format!("{refusal} ({figures})"))
    }

    /// Memory figures and remedies for the host that comes closest to fitting.
    fn memory(&self, hosts: &[&Summary]) -> Option<String> {
        let usable_share = if self.purpose.is_must() { 1.0 } else { 0.9 };
        let sized = hosts.iter().filter_map(|host| {
            let total = host.memory?.total_mib;
            let promised = (signed(total) - host.balance_mib()).max(0).unsigned_abs();
            let missing = (self.asked_mib as f64 + promised as f64) / usable_share - total as f64;
            Some((missing, promised, total, host))
        });
        let (missing, promised, total, host) = sized.min_by(|a, b| a.0.total_cmp(&b.0))?;
        let asked = match self.guests {
            1 => "asked for".to_owned(),
            guests => format!("asked for by {guests} guests that stay together"),
        };
        let there = if hosts.len() > 1 { format!(" on {}", host.name) } else { String::new() };
        let used = host.used_mib.map(|used| format!(", {} used", gib(used))).unwrap_or_default();
        let kept = if self.purpose.is_must() { "" } else { ", a tenth stays free" };
        // Round up, so that the suggested values really suffice.
        let percent = 100.0 + f64::from(host.overcommit_percent);
        let factor = ((total as f64 + missing) * percent / total as f64).ceil() / 100.0;
        let or_factor = if factor <= MAX_FACTOR {
            format!(", or cluster.memory_factor = {factor}")
        } else {
            String::new()
        };
        let [size, promised, total] = [self.asked_mib, promised, total].map(gib);
        let missing = (missing * 10.0 / 1024.0).ceil() / 10.0;
        Some(format!(
            "{size} GiB {asked}, {promised} of {total} GiB promised{there}{used}{kept}; {missing} GiB more would do{or_factor}"
        ))
    }
}

impl fmt::Display for Refusals<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut reasons = self.names.clone();
        for (refusal, hosts) in &self.hosts {
            // A misspelt name rules out every host; listing them would only be noise.
            if *refusal == Refusal::Only && !self.names.is_empty() {
                continue;
            }
            if *refusal == Refusal::Unavailable {
                let why = |host: &&Summary| Some(format!("{} {}", host.name, host.unavailable.as_ref()?));
                reasons.extend(hosts.iter().filter_map(why));
                continue;
            }
            if *refusal == Refusal::Unsafe {
                reasons.extend(by_reason(
                    hosts.iter().filter_map(|host| self.obstacles.get_key_value(&host.name)),
                ));
                continue;
            }
            let names = list(&hosts.iter().map(|host| host.name.as_str()).collect::<Vec<_>>());
            reasons.push(format!("{names}: {}", self.text(*refusal, hosts)));
        }
        f.write_str(if reasons.is_empty() { "there is no other host" } else { "" })?;
        f.write_str(&reasons.join("; "))
    }
}

/// Formats MiB as GiB, with one decimal unless the result is whole.
fn gib(mib: u64) -> String {
    let gib = mib as f64 / 1024.0;
    if mib.is_multiple_of(1024) { format!("{gib}") } else { format!("{gib:.1}") }
}
