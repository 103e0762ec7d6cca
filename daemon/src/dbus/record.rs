//! Converts the control loop's types to D-Bus records, and method arguments to the loop's types.

use crate::handle::{Filter, View};
use std::collections::HashMap;
use std::sync::Arc;
use trimtab_base::units::GuestId;
use trimtab_client::proxy::{CLUSTER_PATH, Error, GUEST_PATH};
use trimtab_client::records::round::{cpus, share};
use trimtab_client::records::{CpuLoadRecord, DemandRecord, GuestRecord};
use trimtab_cluster::peer::HostId;
use trimtab_tuner::decision::{Decision, Mode};
use trimtab_tuner::model::CpuUse;
use zbus::OwnedVariant;

/// Object path of a guest.
pub(super) fn guest_path(id: GuestId) -> String {
    format!("{GUEST_PATH}/{}", id.to_string().replace('-', "_"))
}

/// Object path of another host.
pub(super) fn peer_path(id: HostId) -> String {
    format!("{CLUSTER_PATH}/{id}")
}

/// Whether a signal would announce a difference.
pub(super) fn differ(a: &GuestRecord, b: &GuestRecord) -> bool {
    let announced = |it: &GuestRecord| GuestRecord { wait_per_slice_ms: None, figure: None, ..it.rounded() };
    a != b && announced(a) != announced(b)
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

/// Looks up an active guest by UUID or name.
pub(super) fn find_guest(view: &View, text: &str) -> Result<GuestId, Error> {
    if let Some(id) = text.parse().ok().filter(|id| view.guests.contains_key(id)) {
        return Ok(id);
    }
    let named =
        view.guests.iter().filter(|(_, guest)| guest.name == text || guest.alias.as_deref() == Some(text));
    match &named.map(|(id, _)| *id).collect::<Vec<_>>()[..] {
        [id] => Ok(*id),
        [] => {
            let yet = if view.status.lacks_libvirt() { " is known yet: libvirt does not answer" } else { "" };
            Err(Error::NotFound(format!("no guest '{text}' on this host{yet}")))
        }
        several => {
            let uuids: Vec<String> = several.iter().map(GuestId::to_string).collect();
            Err(Error::InvalidArgs(format!(
                "several guests are called '{text}'; give one of {}",
                uuids.join(", ")
            )))
        }
    }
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

/// The configuration without the arguments of `power.wake_command`, which may hold a password.
pub(super) fn without_secrets(config: &str) -> String {
    let Ok(mut table) = config.parse::<toml::Table>() else { return String::new() };
    match table.get_mut("power").and_then(|it| it.get_mut("wake_command")?.as_array_mut()) {
        Some(words) if words.len() > 1 => drop(words.splice(1.., ["(hidden)".into()])),
        _ => return config.to_owned(),
    }
    let remarks: String = config.split_inclusive('\n').take_while(|line| line.starts_with('#')).collect();
    remarks + &toml::to_string_pretty(&table).unwrap_or_default()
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
        let mut filter = Self { guest: None, since: None, before: None, limit: DEFAULT_LIMIT };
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
            wait_per_slice_ms: Some(bps),
            write_bytes_per_s: Some(bps),
            ..GuestRecord::default()
        };
        assert!(!differ(&guest(0.0012, 0.0), &guest(0.0031, 0.3)));
        assert!(differ(&guest(0.0012, 0.0), &guest(0.011, 0.0)));
        assert!(differ(&guest(0.0012, 0.0), &guest(0.0012, 0.6)));
    }
}
