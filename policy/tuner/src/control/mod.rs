//! The controllers, by family of knobs.
//!
//! A [`Controller`] proposes changes, and says which values it wants now. It neither writes nor judges anything: the supervisor decides
//! what is in force, and the reconciler makes it so. docs/internals/ARCHITECTURE.md shows how to add one.

mod controller;
pub mod disk;
mod family;
pub mod gang;
pub mod memory;
pub mod network;
pub mod placement;
pub mod priority;
pub mod vcpus;

pub use controller::{Controller, Gain, Plan, Proof, Scope, Situation, Spec, Throughput, Want};
pub use family::{Families, Family, Kind, Resource, Undo};
pub use placement::{home_node, layout, service_cores, soft_scaling};

use crate::decision::Step;
use crate::host::Guest;
use crate::knob::{Knob, KnobValue};
use std::any::Any;

/// All families, each with its controllers.
pub static FAMILIES: &[&Family] = &[
    &placement::FAMILY,
    &priority::FAMILY,
    &gang::FAMILY,
    &disk::FAMILY,
    &memory::FAMILY,
    &vcpus::FAMILY,
    &network::FAMILY,
];

/// The most guests that a plan's description names.
const MAX_NAMED: usize = 6;

/// The running controllers of one host.
pub struct Controllers {
    /// Their families.
    pub families: Families,
    all: Vec<(Kind, Box<dyn Controller>)>,
}

impl Default for Controllers {
    fn default() -> Self {
        Self::of(Families::default())
    }
}

impl Controllers {
    /// New controllers for these families.
    pub fn of(families: Families) -> Self {
        Self { families, all: families.kinds().map(|kind| (kind, (kind.spec.new)())).collect() }
    }

    /// Each controller with its description.
    pub fn iter(&self) -> impl Iterator<Item = (Kind, &dyn Controller)> {
        self.all.iter().map(|(kind, controller)| (*kind, &**controller))
    }

    pub(crate) fn get_mut(&mut self, kind: Kind) -> Option<&mut Box<dyn Controller>> {
        self.all.iter_mut().find(|(of, _)| *of == kind).map(|(_, controller)| controller)
    }

    /// The controller of this type.
    pub(crate) fn find<C: Controller>(&self) -> Option<&C> {
        self.iter().find_map(|(_, controller)| (controller as &dyn Any).downcast_ref())
    }
}

/// The step that sets a knob; `None` if it has the value already or does not exist.
pub fn step(guest: &Guest, knob: Knob, to: KnobValue) -> Option<Step> {
    let from = guest.knobs.values.get(&knob).filter(|from| **from != to)?;
    Some(Step { guest: guest.id, guest_name: guest.name.clone(), knob, from: from.clone(), to })
}

/// The steps that restore a family's held knobs on one guest.
pub fn restore_steps(guest: &Guest, family: &Family) -> Vec<Step> {
    let held = guest.knobs.all_held().filter(|(knob, _)| (family.owns)(**knob));
    held.filter_map(|(&knob, held)| step(guest, knob, held.original.clone())).collect()
}

/// Gives up the values that a family's controllers want on one guest.
pub fn release<'g>(
    guest: &'g Guest,
    family: &'g Family,
    why: &'static str,
) -> impl Iterator<Item = Want> + 'g {
    let owned = guest.knobs.all_held().filter(|(knob, _)| guest.knobs.is_owned_by(**knob, family.name));
    owned.map(move |(knob, _)| Want::release(guest.id, *knob, why))
}

/// The guests' names, separated by commas: `a, b, c, d, e, f and 94 more`.
pub(crate) fn names<'h>(mut guests: impl Iterator<Item = &'h Guest>) -> String {
    let named: Vec<&str> = guests.by_ref().take(MAX_NAMED).map(|guest| guest.name.as_str()).collect();
    match guests.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// The held-back guest with the largest weighted loss.
pub fn neediest<'h>(guests: impl Iterator<Item = &'h Guest>) -> Option<&'h Guest> {
    let waits = guests.filter(|guest| guest.is_held_back());
    waits.max_by(|a, b| a.loss().total_cmp(&b.loss()).then(b.id.cmp(&a.id)))
}
