//! Converts the control loop's types to D-Bus records, and method arguments to the loop's types.
//!
//! Fractions are rounded to 0.001, CPUs to 0.01 and rates to whole bytes. Otherwise noise would change every property at every tick, even
//! for idle guests.

use super::proxy::{
    CLUSTER_PATH, ChangeRecord, CpuLoadRecord, DecisionRecord, DemandRecord, Error, GUEST_PATH, GuestRecord,
    GuestSpeedRecord, ManagerRecord, MigrationRecord, MoveRecord, PlanRecord,
};
use crate::handle::{CONNECTED, Filter, MoveView, View};
use std::collections::HashMap;
use std::sync::Arc;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::plan::{Move, MovePlan};
use trimtab_policy::decision::{Decision, GuestSpeed, Mode, Step};
use trimtab_policy::model::CpuUse;
use trimtab_policy::units::GuestId;
use zbus::OwnedVariant;

/// Object path of a guest.
pub(super) fn guest_path(id: GuestId) -> String {
    format!("{GUEST_PATH}/{}", id.to_string().replace('-', "_"))
}

/// Object path of another host.
pub(super) fn peer_path(id: HostId) -> String {
    format!("{CLUSTER_PATH}/{id}")
}

/// Rounded to 0.001.
pub(super) fn share(value: f64) -> f64 {
    rounded(value, 1000.0)
}

/// Rounded to 0.01.
pub(super) fn cpus(value: f64) -> f64 {
    rounded(value, 100.0)
}

fn rounded(value: f64, steps: f64) -> f64 {
    // Adding 0.0 turns the -0.0 of an empty sum into 0.0.
    (value * steps).round() / steps + 0.0
}

impl GuestRecord {
    /// The record as clients see it.
    pub(super) fn rounded(&self) -> Self {
        Self {
            cpu_cores: self.cpu_cores.map(cpus),
            run_delay: self.run_delay.map(share),
            read_bytes_per_s: self.read_bytes_per_s.map(f64::round),
            write_bytes_per_s: self.write_bytes_per_s.map(f64::round),
            speed: self.speed.map(share),
            ..self.clone()
        }
    }
}

impl ManagerRecord {
    /// The record as clients see it.
    pub(super) fn rounded(&self) -> Self {
        Self {
            host_busy: self.host_busy.map(share),
            host_pressure: self.host_pressure.map(share),
            objective: self.objective.map(share),
            ..self.clone()
        }
    }
}

/// Whether a client would see a difference.
pub(super) fn differ(a: &GuestRecord, b: &GuestRecord) -> bool {
    a != b && a.rounded() != b.rounded()
}

/// Parses a mode argument.
pub(super) fn parse_mode(text: &str) -> Result<Mode, Error> {
    match text {
        "observe" => Ok(Mode::Observe),
        "advise" => Ok(Mode::Advise),
        "enforce" => Ok(Mode::Enforce),
        _ => Err(Error::InvalidArgs(format!("'{text}' is not a mode: want observe, advise or enforce"))),
    }
}

impl From<&Step> for ChangeRecord {
    fn from(change: &Step) -> Self {
        Self {
            guest: change.guest.to_string(),
            guest_name: change.guest_name.clone(),
            knob: change.knob.to_string(),
            from: change.from.to_string(),
            to: change.to.to_string(),
        }
    }
}

impl From<&GuestSpeed> for GuestSpeedRecord {
    fn from(speed: &GuestSpeed) -> Self {
        Self {
            guest: speed.guest.to_string(),
            guest_name: speed.name.clone(),
            before: share(speed.before),
            expected: share(speed.expected),
            after: speed.after.map(share),
        }
    }
}

impl From<&Decision> for DecisionRecord {
    fn from(decision: &Decision) -> Self {
        Self {
            id: decision.id,
            time: decision.time.0,
            guest: decision.guest.to_string(),
            guest_name: decision.guest_name.clone(),
            knob: decision.knob.to_string(),
            changes: decision.changes.iter().map(ChangeRecord::from).collect(),
            why: decision.why.clone(),
            guests: decision.guests.iter().map(GuestSpeedRecord::from).collect(),
            profile: decision.profile.clone(),
            expected: decision.expected,
            before: decision.before,
            after: decision.after,
            verdict: decision.verdict.as_str().to_owned(),
            outcome: decision.outcome.clone(),
            closed: decision.closed.map(|at| at.0),
        }
    }
}

/// The record for one CPU, with guest names looked up in `view`.
pub(super) fn cpu_load(CpuUse { load, guests }: &CpuUse, view: &View) -> CpuLoadRecord {
    let demand = |(id, demand): &(GuestId, f64)| DemandRecord {
        guest: id.to_string(),
        guest_name: view.guests.get(id).map(|guest| guest.name.clone()).unwrap_or_default(),
        demand: cpus(*demand),
    };
    CpuLoadRecord {
        cpu: load.cpu,
        demand: cpus(load.demand),
        idle: load.idle.map(share),
        over_committed: load.is_over_committed(),
        has_room: load.is_idle(),
        guests: guests.iter().map(demand).collect(),
    }
}

impl From<&MovePlan> for PlanRecord {
    fn from(plan: &MovePlan) -> Self {
        let record = |it: &Move| MoveRecord {
            guest: it.guest.clone(),
            from: it.from.clone(),
            to: it.to.clone(),
            why: it.why.clone(),
            gain_cores: it.gain_cores,
            predicted_s: it.predicted_s,
            predicted_downtime_ms: it.predicted_downtime_ms,
        };
        Self {
            moves: plan.moves.iter().map(record).collect(),
            stays: plan.rejected.iter().map(|it| (it.guest.clone(), it.why.clone())).collect(),
            why: plan.why.clone(),
        }
    }
}

impl From<&MoveView> for MigrationRecord {
    fn from(it: &MoveView) -> Self {
        Self {
            id: it.id.clone(),
            guest: it.guest.clone(),
            from: it.from.clone(),
            to: it.to.clone(),
            why: Some(it.why.clone()).filter(|why| !why.is_empty()),
            state: it.state.clone(),
            began: it.began.0,
            seconds: it.seconds,
            expected_s: it.expected_s,
            downtime_s: it.downtime_s,
            expected_downtime_s: it.expected_downtime_s,
        }
    }
}

/// Looks up an active guest by UUID or name.
pub(super) fn find_guest(view: &View, text: &str) -> Result<GuestId, Error> {
    if let Some(id) = text.parse().ok().filter(|id| view.guests.contains_key(id)) {
        return Ok(id);
    }
    let named = view.guests.iter().find(|(_, guest)| guest.name == text);
    named.map(|(id, _)| *id).ok_or_else(|| {
        let yet =
            if view.status.libvirt == CONNECTED { "" } else { " is known yet: libvirt does not answer" };
        Error::NotFound(format!("no guest '{text}' on this host{yet}"))
    })
}

/// Like [`find_guest`], but also finds stopped guests: accepts any UUID, and looks names up in recent decisions.
fn find_past_guest(view: &View, text: &str) -> Result<GuestId, Error> {
    let named = |d: &Arc<Decision>| {
        let turned = || d.changes.iter().find(|step| step.guest_name == text).map(|step| step.guest);
        if d.guest_name == text { Some(d.guest) } else { turned() }
    };
    let past = || view.decisions.iter().find_map(named);
    find_guest(view, text).or_else(|error| text.parse().ok().or_else(past).ok_or(error))
}

/// Default for the filter key `limit`.
const DEFAULT_LIMIT: u32 = 100;

impl Filter {
    /// Parses a filter argument. Rejects unknown keys, values of the wrong type and a limit above `max_limit`.
    pub(super) fn from_dict(
        dict: HashMap<String, OwnedVariant>,
        view: &View,
        max_limit: u32,
    ) -> Result<Self, Error> {
        let mut filter = Self { guest: None, since: None, limit: DEFAULT_LIMIT };
        for (key, value) in dict {
            let bad = |want: &str| Error::InvalidArgs(format!("filter key '{key}': want {want}"));
            match key.as_str() {
                "guest" => {
                    let text: String = value.try_into().map_err(|_| bad("a string"))?;
                    filter.guest = Some(find_past_guest(view, &text)?);
                }
                "since" => filter.since = Some(value.try_into().map_err(|_| bad("an int64"))?),
                "limit" => {
                    let limit = value.try_into().map_err(|_| bad("a uint32"))?;
                    if !(1..=max_limit).contains(&limit) {
                        return Err(bad(&format!("1 to {max_limit}, not {limit}")));
                    }
                    filter.limit = limit;
                }
                _ => {
                    let text = format!("unknown filter key '{key}': want guest, since or limit");
                    return Err(Error::InvalidArgs(text));
                }
            }
        }
        Ok(filter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_guest_looks_the_same_at_every_tick() {
        let guest = |cores, bps| GuestRecord {
            cpu_cores: Some(cores),
            write_bytes_per_s: Some(bps),
            ..GuestRecord::default()
        };
        assert!(!differ(&guest(0.0012, 0.0), &guest(0.0031, 0.3)));
        assert!(differ(&guest(0.0012, 0.0), &guest(0.011, 0.0)));
        assert!(differ(&guest(0.0012, 0.0), &guest(0.0012, 0.6)));
    }
}
