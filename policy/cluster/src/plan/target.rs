//! Chooses the target host for a unit.

use super::purpose::{MIN_GAIN_CORES, PAYBACK_S, Purpose};
use super::refusal::{Refusal, Refusals};
use super::unit::Unit;
use crate::room::Cpu;
use crate::summary::{Admission, Summary};
use rand::RngExt;
use rand::rngs::StdRng;

/// The target is drawn from this many top candidates, so that hosts planning at the same time do not all pick the same one.
pub(super) const TOP_CANDIDATES: usize = 3;

/// A host that can take the unit.
#[derive(Clone, Copy)]
pub(super) struct Target {
    /// Index into the list of hosts.
    pub(super) host: usize,
    /// The host's CPU load once the unit has arrived.
    pub(super) after: Cpu,
}

/// Picks one of the best hosts for a unit that runs on `hosts[source]`, or is new.
///
/// # Errors
/// Every host's reason for refusing.
pub(super) fn choose<'a>(
    hosts: &'a [Summary],
    unit: &Unit<'_>,
    source: Option<usize>,
    purpose: Purpose,
    random: &mut StdRng,
) -> Result<Target, Refusals<'a>> {
    let others = || hosts.iter().enumerate().filter(|(at, _)| source != Some(*at));
    // Part of a split group must join the rest; a complete group may go anywhere.
    let together = unit.together.filter(|label| others().any(|(_, host)| host.anchors_group(*label)));
    let model = source.map(|source| hosts[source].cpu_model);
    let only = unit.only(hosts);
    let mut refusals = Refusals::new(unit, purpose, only.errors);
    let mut fit = Vec::new();
    for (at, host) in others() {
        let verdict = if together.is_some_and(|label| !host.anchors_group(label)) {
            Err(Refusal::Together)
        } else if model.is_some_and(|model| !unit.may_run_on_model(host.cpu_model, model)) {
            Err(Refusal::CpuModel)
        } else if only.hosts.as_ref().is_some_and(|hosts| !hosts.contains(&at)) {
            Err(Refusal::Only)
        } else {
            check_host(host, unit, purpose)
        };
        match verdict {
            Ok(after) => fit.push(Target { host: at, after }),
            Err(refusal) => refusals.add(refusal, host),
        }
    }
    let has_room = |target: &Target| !target.after.is_short();
    let any_has_room = fit.iter().any(has_room);
    if any_has_room {
        fit.retain(has_room);
    }
    fit.sort_by(|a, b| b.after.spare_share().total_cmp(&a.after.spare_share()));
    // If every host would be short of CPU, take only the best: the runner-up may be much worse.
    fit.truncate(if any_has_room { TOP_CANDIDATES } else { 1 });
    if fit.is_empty() { Err(refusals) } else { Ok(fit[random.random_range(0..fit.len())]) }
}

/// Checks one host, and returns its CPU load with the unit added.
pub(super) fn check_host(host: &Summary, unit: &Unit<'_>, purpose: Purpose) -> Result<Cpu, Refusal> {
    match host.admission {
        Admission::Open => {}
        Admission::Evacuating => return Err(Refusal::Evacuating),
        Admission::Cordoned => return Err(Refusal::Cordoned),
    }
    if !unit.may_run_on(&host.name) {
        return Err(Refusal::Only);
    }
    if unit.has_obstacle_at(&host.name) {
        return Err(Refusal::Unsafe);
    }
    if host.unavailable.is_some() {
        return Err(Refusal::Unavailable);
    }
    if unit.is_contradictory() || unit.apart.iter().any(|label| host.labels.contains(label)) {
        return Err(Refusal::Apart);
    }
    if host.more_labels && !(unit.apart.is_empty() && unit.together.is_none()) {
        return Err(Refusal::TooManyLabels);
    }
    let cpu = host.cpu.ok_or(Refusal::CpuUnknown)?;
    if !host.memory.ok_or(Refusal::MemoryUnknown)?.fits(unit.memory_mib, purpose.is_must()) {
        return Err(Refusal::Memory);
    }
    if host.is_short_of_memory() && !purpose.is_must() {
        return Err(Refusal::Swapping);
    }
    let after = cpu.with(unit.cores);
    match purpose {
        Purpose::Must | Purpose::Start => Ok(after),
        Purpose::Room if after.is_short() => Err(Refusal::Short),
        Purpose::Room => Ok(after),
        Purpose::Relief(back) => {
            let gain = back - (after.waiting - cpu.waiting);
            if after.waits_long() {
                Err(Refusal::Short)
            } else if gain < MIN_GAIN_CORES {
                Err(Refusal::Gain)
            } else if gain * PAYBACK_S < unit.cost * host.calibration.factor {
                Err(Refusal::Cost)
            } else {
                Ok(after)
            }
        }
    }
}
