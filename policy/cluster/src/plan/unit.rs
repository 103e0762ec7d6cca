//! The unit of planning: a single guest, or a group of guests that share a `together` label.

use super::names::{self, Lookup};
use super::{Constraints, Guest, Hold};
use crate::migration::Estimate;
use crate::summary::{Label, Summary};
use std::collections::{BTreeMap, BTreeSet};

/// Guests that move as one.
#[derive(Clone)]
pub(super) struct Unit<'a> {
    pub(super) guests: Vec<&'a Guest>,
    /// CPU demand of all its guests.
    pub(super) cores: f64,
    /// Memory of all its guests.
    pub(super) memory_mib: u64,
    /// The target must carry none of these labels.
    pub(super) apart: Vec<Label>,
    /// If any other host carries this label, the target must carry it.
    pub(super) together: Option<Label>,
    /// CPU time that migrating it over 10 Gbit/s costs both hosts, in core-seconds.
    pub(super) cost: f64,
}

/// A unit's `only` constraints, resolved against a list of hosts.
pub(super) struct AllowedHosts {
    /// Indices of the hosts that every guest allows; `None` if no guest has the constraint.
    pub(super) hosts: Option<BTreeSet<usize>>,
    /// An error message for each unknown or ambiguous host name.
    pub(super) errors: Vec<String>,
}

impl<'a> Unit<'a> {
    pub(super) fn new(guests: Vec<&'a Guest>) -> Self {
        Self {
            cores: guests.iter().map(|guest| guest.cores).sum(),
            memory_mib: guests.iter().map(|guest| guest.memory_mib).sum(),
            apart: guests.iter().filter_map(|guest| guest.rules.apart.as_deref()).map(Label::apart).collect(),
            together: guests.iter().find_map(|guest| guest.rules.together.as_deref()).map(Label::together),
            cost: guests
                .iter()
                .map(|guest| {
                    Estimate::predict(guest.copied_mib(), guest.disks_mib, guest.cores).cost(guest.cores)
                })
                .sum(),
            guests,
        }
    }

    /// Groups guests by their `together` label. Each guest's tag `T` is passed through.
    pub(super) fn group<T>(guests: impl Iterator<Item = (T, &'a Guest)>) -> Vec<Vec<(T, &'a Guest)>> {
        let mut groups: Vec<Vec<(T, &Guest)>> = Vec::new();
        let mut labels = BTreeMap::new();
        for (host, guest) in guests {
            let known =
                guest.rules.together.as_deref().map(|label| *labels.entry(label).or_insert(groups.len()));
            match known.and_then(|at| groups.get_mut(at)) {
                Some(group) => group.push((host, guest)),
                None => groups.push(vec![(host, guest)]),
            }
        }
        groups
    }

    /// Splits one host's guests into units.
    pub(super) fn all(guests: &'a [Guest]) -> Vec<Self> {
        let groups = Self::group(guests.iter().map(|guest| ((), guest)));
        groups
            .into_iter()
            .map(|group| Self::new(group.into_iter().map(|(_, guest)| guest).collect()))
            .collect()
    }

    /// Why the unit must never be moved, if that is the case.
    pub(super) fn why_immovable(&self) -> Option<String> {
        let stay = self.guests.iter().find(|guest| guest.rules.stay);
        if let Some(guest) = stay {
            let own = self.guests.len() == 1;
            return Some(match own {
                true => "is to stay where it is".to_owned(),
                false => format!("is to stay together with {}, which is to stay where it is", guest.name),
            });
        }
        if let Some((guest, why)) =
            self.guests.iter().find_map(|it| Some((it, it.rules.obstacles.everywhere.as_ref()?)))
        {
            return Some(self.about(guest, why));
        }
        let manager = self.guests.iter().find_map(|guest| guest.rules.manager)?;
        Some(format!("belongs to {manager}, which moves it (cluster.move_managed)"))
    }

    /// Whether one of its guests cannot move safely to this host.
    pub(super) fn has_obstacle_at(&self, host: &str) -> bool {
        self.guests.iter().any(|guest| guest.rules.obstacles.at.contains_key(host))
    }

    /// An obstacle for each host that has one.
    pub(super) fn obstacles(&self) -> BTreeMap<String, String> {
        let of = |guest: &&'a Guest| {
            guest
                .rules
                .obstacles
                .at
                .iter()
                .map(|(host, why)| (host.clone(), self.about(guest, why)))
                .collect::<Vec<_>>()
        };
        self.guests.iter().flat_map(of).collect()
    }

    /// A reason that applies to one of its guests, as told for all.
    fn about(&self, guest: &Guest, why: &str) -> String {
        if self.guests.len() == 1 {
            why.to_owned()
        } else {
            format!("is to stay together with {}: {why}", guest.name)
        }
    }

    /// The first guest that is on hold, and the reason.
    pub(super) fn hold(&self) -> Option<(&'a Guest, Hold)> {
        self.guests.iter().find_map(|guest| Some((*guest, guest.hold?)))
    }

    /// Whether two of its guests are required to be both together and apart.
    pub(super) fn is_contradictory(&self) -> bool {
        self.apart.iter().enumerate().any(|(n, label)| self.apart[..n].contains(label))
    }

    /// Whether `only` could refer to this host. Ambiguous names count as a match.
    pub(super) fn may_run_on(&self, host: &str) -> bool {
        let allows =
            |only: &[String]| only.is_empty() || only.iter().any(|name| names::could_match(name, host));
        self.guests.iter().all(|guest| allows(&guest.rules.only))
    }

    /// Whether it may migrate between hosts with these CPU models.
    pub(super) fn may_run_on_model(&self, there: u32, here: u32) -> bool {
        let may = |rules: &Constraints| rules.has_named_cpu && !rules.incompatible_cpus.contains(&there);
        there == here || self.guests.iter().all(|guest| may(&guest.rules))
    }

    /// Resolves the host names in `only`.
    pub(super) fn only(&self, hosts: &[Summary]) -> AllowedHosts {
        let mut all = AllowedHosts { hosts: None, errors: Vec::new() };
        let names = hosts.iter().map(|host| host.name.as_str());
        for guest in self.guests.iter().filter(|guest| !guest.rules.only.is_empty()) {
            let mut allowed = BTreeSet::new();
            for name in &guest.rules.only {
                match names::find(name, names.clone()) {
                    Lookup::One(at) => drop(allowed.insert(at)),
                    Lookup::Ambiguous => all.errors.push(format!("several hosts are called {name}")),
                    Lookup::NotFound => all.errors.push(format!("there is no host {name}")),
                }
            }
            all.hosts = Some(all.hosts.map_or_else(|| allowed.clone(), |hosts| &hosts & &allowed));
        }
        all.errors.dedup();
        all
    }
}
