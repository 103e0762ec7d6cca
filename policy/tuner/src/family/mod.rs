//! The knob families, one per module, and their registry.
//!
//! A family is stateless: it derives its plans from a [`Host`]. `traits.rs` says what it implements, and
//! docs/internals/ARCHITECTURE.md has the recipe for adding one.

pub mod disk;
pub mod gang;
pub mod memory;
pub mod network;
pub mod placement;
pub mod priority;
pub(crate) mod reach;
mod recipe;
mod traits;
pub mod vcpus;

pub(crate) use placement::vcpu as vcpu_affinity;
pub use placement::{home_node, layout, service_cores, soft_scaling};
pub(crate) use priority::original_weight;
pub use recipe::Recipe;
pub use traits::{Family, Fitted, Kind, Lent, Monitor, Spec, Throughput, Tried, Undo};

use crate::decision::{Decision, Step};
use crate::holdings::HeldKnob;
use crate::host::{Guest, Host};
use crate::knob::{FamilyName, Knob, KnobValue};
use crate::sample::ThreadRole;
use crate::tuners::Tuner;
use std::collections::BTreeMap;
use std::fmt;
use trimtab_base::topology::{CpuGroups, CpuSet};
use trimtab_base::units::GuestId;

/// The registry of families.
pub const FAMILIES: [&dyn Family; 7] = [
    &placement::Placement,
    &priority::Priority,
    &gang::Gang,
    &disk::Disk,
    &memory::Memory,
    &vcpus::Vcpus,
    &network::Network,
];

/// The most guests that a plan's description names.
const MAX_NAMED: usize = 6;

/// A change that a family suggests.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The kind of change. Lessons are stored by recipe and workload profile.
    pub recipe: String,
    /// The family that made the plan.
    pub family: FamilyName,
    /// The guest that should gain.
    pub beneficiary: GuestId,
    /// The steps, each of which changes a value.
    pub steps: Vec<Step>,
    /// A description for the admin, without predicted figures.
    pub what: String,
    /// Whether the plan only restores original values. Such a plan is kept unless it makes things worse.
    pub undoes: bool,
}

impl Plan {
    /// A plan that does more than restore original values.
    pub fn new(family: &Spec, recipe: &str, beneficiary: GuestId, steps: Vec<Step>, what: String) -> Self {
        Self { recipe: recipe.to_owned(), family: family.name, beneficiary, steps, what, undoes: false }
    }
}

/// A guest's CPU scheduling parameters, as derived from its knobs.
#[derive(Clone, Debug, PartialEq)]
pub struct Scheduling {
    /// Weight of the whole guest relative to an untouched one.
    pub weight: f64,
    /// The affinity of each thread role. Roles that are not listed may use all CPUs.
    pub cpus: Vec<(ThreadRole, CpuSet)>,
    /// CPU time that the whole guest may use, in CPUs, if it is limited.
    pub limit: Option<f64>,
    /// If the guest takes turns with its neighbours, the fraction of its CPU time in which its vCPUs overlap.
    pub together: Option<f64>,
}

impl Scheduling {
    /// The affinity of a thread role; `None` means all CPUs.
    pub fn cpus_of(&self, role: ThreadRole) -> Option<&CpuSet> {
        self.cpus.iter().find(|(r, _)| *r == role).map(|(_, cpus)| cpus)
    }
}

/// The families that an engine works with.
#[derive(Clone, Copy)]
pub struct Families(pub &'static [&'static dyn Family]);

impl Default for Families {
    fn default() -> Self {
        Self(&FAMILIES)
    }
}

impl fmt::Debug for Families {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|family| family.spec().name)).finish()
    }
}

impl Families {
    /// The static description of each family.
    pub fn specs(self) -> impl Iterator<Item = &'static Spec> {
        self.0.iter().map(|family| family.spec())
    }

    /// The families that take measurements of their own.
    pub fn monitors(self) -> impl Iterator<Item = &'static dyn Monitor> {
        self.specs().filter_map(|spec| spec.monitor)
    }

    /// The family that a knob belongs to; `None` for one that this version does not know.
    pub fn of(self, knob: Knob) -> Option<&'static dyn Family> {
        self.0.iter().copied().find(|family| family.owns(knob))
    }

    /// The families that conflict with one of these tuners, each with the reason.
    pub fn disabled(self, tuners: &[Tuner]) -> BTreeMap<FamilyName, String> {
        self.specs().filter_map(|spec| Some((spec.name, tuners.iter().find_map(spec.conflict)?))).collect()
    }

    /// The family of this name.
    pub fn named(self, name: FamilyName) -> Option<&'static dyn Family> {
        self.0.iter().copied().find(|family| family.spec().name == name)
    }

    /// The special rules of a recipe.
    pub fn recipe(self, name: &str) -> Recipe {
        self.specs()
            .flat_map(|spec| spec.recipes)
            .find(|it| it.name == name)
            .copied()
            .unwrap_or(Recipe::new(""))
    }

    /// Whether a recipe slows a job unless all its crowded nodes have it, as turns do.
    pub(crate) fn needs_all_nodes(self, recipe: &str) -> bool {
        self.recipe(recipe).on_all_nodes.is_some()
    }

    /// Whether the decision's values follow the load, and so may differ from its recorded steps.
    pub(crate) fn is_fitted(self, decision: &Decision) -> bool {
        self.recipe(&decision.recipe).is_fitted
            || self.named(decision.knob).is_some_and(|family| family.spec().undo == Undo::AtEveryExit)
    }

    /// Whether a knob must be restored at every exit, because its owner or its borrower requires that or is unknown.
    pub fn is_temporary<'k>(
        self,
        held: impl IntoIterator<Item = (&'k Knob, &'k HeldKnob)>,
        knob: Knob,
    ) -> bool {
        let temporary = |spec: &Spec| spec.undo == Undo::AtEveryExit;
        self.of(knob).is_none_or(|family| temporary(family.spec()))
            || self.borrower(held, knob).is_some_and(temporary)
    }

    /// Whether the step has to precede the others of its guest. A borrowed knob is lowered before the limit goes that made it harmless.
    pub fn goes_first(self, step: &Step) -> bool {
        step.to < step.from && self.specs().any(|spec| spec.borrows == Some(step.knob))
    }

    /// Whether one temporary family sets both knobs, so that neither should stay without the other.
    pub fn are_coupled(self, one: Knob, other: Knob) -> bool {
        let turns = |family: &dyn Family, knob| family.owns(knob) || family.spec().borrows == Some(knob);
        let mut temporary = self.0.iter().filter(|family| family.spec().undo == Undo::AtEveryExit);
        temporary.any(|family| turns(*family, one) && turns(*family, other))
    }

    /// The family that has borrowed `knob` on a guest with these held knobs, if any.
    pub fn borrower<'k>(
        self,
        held: impl IntoIterator<Item = (&'k Knob, &'k HeldKnob)>,
        knob: Knob,
    ) -> Option<&'static Spec> {
        let mut holders = held.into_iter().filter_map(|(other, _)| self.of(*other)).map(Family::spec);
        // Most knobs are never borrowed, which saves looking up the owner of each held one.
        self.specs().find(|spec| spec.borrows == Some(knob))?;
        holders.find(|spec| spec.borrows == Some(knob))
    }

    /// Whether two values of a knob are equivalent, given the usable CPUs.
    pub fn same(self, knob: Knob, wanted: &KnobValue, found: &KnobValue, usable: &CpuSet) -> bool {
        wanted == found || self.of(knob).is_some_and(|family| family.is_reached(wanted, found, usable))
    }

    /// The guest's scheduling parameters, with values from `changed` replacing the current ones.
    pub fn scheduling<'v>(
        self,
        host: &Host,
        guest: &'v Guest,
        changed: impl Fn(Knob) -> Option<&'v KnobValue>,
    ) -> Scheduling {
        // Without cgroups each thread is scheduled on its own, so the weight grows with the vCPU count.
        let threads = if host.cpu_groups == CpuGroups::None { guest.vcpus.unwrap_or(1).max(1) } else { 1 };
        let weight = f64::from(threads);
        let mut scheduling = Scheduling { weight, cpus: Vec::new(), limit: None, together: None };
        for (&knob, value) in &guest.knobs.values {
            if let Some(family) = self.of(knob) {
                family.apply_to_model(host, knob, changed(knob).unwrap_or(value), &mut scheduling);
            }
        }
        scheduling
    }
}

/// The step that sets a knob; `None` if it has the value already or does not exist.
pub fn step(guest: &Guest, knob: Knob, to: KnobValue) -> Option<Step> {
    let from = guest.knobs.values.get(&knob)?;
    (*from != to).then(|| Step {
        guest: guest.id,
        guest_name: guest.name.clone(),
        knob,
        from: from.clone(),
        to,
    })
}

/// The steps that restore a family's held knobs on one guest.
pub fn restore_steps(guest: &Guest, family: &dyn Family) -> Vec<Step> {
    let held = guest.knobs.all_held().filter(|(knob, _)| family.owns(**knob));
    held.filter_map(|(&knob, held)| step(guest, knob, held.original.clone())).collect()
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
