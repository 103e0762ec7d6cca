//! What a knob family implements.
//!
//! Every family implements [`Family`] and one of [`Tried`] and [`Lent`]. [`Fitted`] and [`Monitor`] are optional. Its
//! [`Spec`] tells the engine which of them it has.
//!
//! | family | kind | fitted | monitor |
//! |---|---|---|---|
//! | placement | tried | | |
//! | priority | tried | yes | |
//! | gang, disk, vcpus, network | tried | yes | yes |
//! | memory | lent | yes | yes |

use super::{Plan, Recipe, Scheduling, reach};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::knob::{FamilyName, Knob, KnobValue, Name};
use crate::rates::Rates;
use crate::rules::Rule;
use crate::tuners::Tuner;
use std::collections::BTreeSet;
use trimtab_base::mode::Mode;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// When the daemon restores a family's knobs on exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undo {
    /// Only at a final stop: the values survive a restart or an upgrade. For knobs that are harmless if left alone.
    AtFinalStop,
    /// At every exit. For knobs that take something away from a guest, such as limits.
    AtEveryExit,
}

/// How a family's changes are proposed and judged.
#[derive(Clone, Copy)]
pub enum Kind {
    /// A change is kept only if it measurably helps.
    Tried(&'static dyn Tried),
    /// A change is kept unless it harms a guest.
    Lent(&'static dyn Lent),
}

/// The static description of a family.
#[derive(Clone, Copy)]
pub struct Spec {
    /// The name used in `<exclude>NAME</exclude>` and in decisions.
    pub name: FamilyName,
    /// The shared resource that the knobs control.
    pub resource: &'static str,
    /// When the knobs are restored on exit.
    pub undo: Undo,
    /// How changes are proposed and judged.
    pub kind: Kind,
    /// Set if kept values must follow the load.
    pub fitted: Option<&'static dyn Fitted>,
    /// Set if the family needs measurements of its own.
    pub monitor: Option<&'static dyn Monitor>,
    /// The modes in which the family makes plans.
    pub modes: &'static [Mode],
    /// How long a change needs to take full effect.
    pub settle_ms: u64,
    /// Returns why the family must stay off while another tuner runs on the host, if it must.
    pub conflict: fn(&Tuner) -> Option<String>,
    /// A knob of another family that this one also sets. Its owner leaves it alone while this family holds a knob of
    /// the guest.
    pub borrows: Option<Knob>,
    /// Whether a held knob is forgotten once it disappears from the guest. Otherwise it is restored if it reappears.
    pub forgets_missing: bool,
    /// Whether a guest may be unable to undo a step. [`Fitted::revert_fallback`] then stands in for the blocks without the change.
    pub is_one_way: bool,
    /// Whether its steps move threads to other cores, caches or memory nodes, which changes what a CPU second is worth.
    pub moves_threads: bool,
    /// Whether its plans have vCPUs run together, which makes up for the CPU time that they take from a job.
    pub coschedules: bool,
    /// Whether it shares out a link, so that traffic is the work of the guests that gain or pay.
    pub shares_link: bool,
    /// Its recipes that have special rules.
    pub recipes: &'static [Recipe],
}

impl Spec {
    /// A family that plans in `advise` and `enforce` mode, settles in 1.5 s and has none of the optional parts.
    pub const fn new(name: &str, resource: &'static str, undo: Undo, kind: Kind) -> Self {
        Self {
            name: Name::new(name),
            resource,
            undo,
            kind,
            fitted: None,
            monitor: None,
            modes: &[Mode::Advise, Mode::Enforce],
            settle_ms: 1_500,
            conflict: |_| None,
            borrows: None,
            forgets_missing: false,
            is_one_way: false,
            moves_threads: false,
            coschedules: false,
            shares_link: false,
            recipes: &[],
        }
    }

    /// The family as [`Tried`], if it is of that kind.
    pub fn tried(&self) -> Option<&'static dyn Tried> {
        if let Kind::Tried(tried) = self.kind { Some(tried) } else { None }
    }

    /// The family as [`Lent`], if it is of that kind.
    pub fn lent(&self) -> Option<&'static dyn Lent> {
        if let Kind::Lent(lent) = self.kind { Some(lent) } else { None }
    }
}

/// A group of related knobs: which they are, what their values mean and which guests they suit.
pub trait Family: Sync {
    /// The family's static description.
    fn spec(&self) -> &'static Spec;

    /// Whether the knob belongs to this family.
    fn owns(&self, knob: Knob) -> bool;

    /// Whether the family addresses the guest's current bottleneck.
    fn addresses(&self, guest: &Guest) -> bool;

    /// Why the family skips a guest that the admin would expect it to tune. `trimtabctl guest` shows this.
    fn why_unsuitable(&self, _host: &Host, _guest: &Guest) -> Option<String> {
        None
    }

    /// Why the family may not tune the guest now, for any reason; `None` if it may.
    fn why_blocked(&self, host: &Host, guest: &Guest) -> Option<String> {
        host.why_blocked(guest, self.spec().name).or_else(|| self.why_unsuitable(host, guest))
    }

    /// Whether a knob that was set to `wanted` and reads back as `found` counts as set.
    fn is_reached(&self, wanted: &KnobValue, found: &KnobValue, _usable: &CpuSet) -> bool {
        wanted == found
    }

    /// Applies a knob value to the guest's scheduling parameters, from which the model predicts the gain of a plan.
    fn apply_to_model(&self, _host: &Host, _knob: Knob, _value: &KnobValue, _scheduling: &mut Scheduling) {}

    /// The knob values that an admin's rule asks for on this guest, except those that would loosen an existing limit.
    fn rule_values(&self, _host: &Host, _guest: &Guest, _rule: &Rule) -> Vec<(Knob, KnobValue)> {
        Vec::new()
    }
}

/// One guest's throughput without and with a change.
#[derive(Clone, Copy, Debug)]
pub struct Throughput {
    /// The guest's weight.
    pub weight: u32,
    /// Work per second without the change.
    pub before: f64,
    /// Work per second with the change.
    pub after: f64,
}

/// A family whose changes must prove their benefit in a trial.
pub trait Tried: Sync {
    /// Plans that might help, in any order. They must skip guests for which [`Host::may_tune`] is false.
    fn plans(&self, host: &Host) -> Vec<Plan>;

    /// A reason against the plan that the CPU model cannot see, worded to follow the family's name.
    fn objection(&self, _host: &Host, _plan: &Plan) -> Option<String> {
        None
    }

    /// Why an open trial of these steps has lost its reason. That does not count against its recipe.
    fn why_pointless(&self, _host: &Host, _steps: &[Step]) -> Option<String> {
        None
    }

    /// The expected relative gain of the objective. `modelled` is the CPU model's estimate.
    fn expected_gain(&self, _host: &Host, _plan: &Plan, modelled: f64) -> f64 {
        modelled
    }

    /// Whether its plans are made for each part of the host whose guests share no cache with others, so that trials can run side by side.
    fn is_local(&self) -> bool {
        false
    }

    /// The guests whose work the plan may change. The trial measures them, and no other trial may touch them meanwhile.
    fn affected_guests(&self, host: &Host, plan: &Plan) -> BTreeSet<GuestId> {
        let mut guests = reach::neighbours(host, &plan.steps);
        guests.insert(plan.beneficiary);
        guests
    }

    /// Replaces the floors and the weighing of gains against losses, where CPU time is not what is shared. `Ok` accepts the change,
    /// provided that those it is for gain, and `Err` speaks against it, each with a summary.
    fn custom_verdict(&self, _guests: &[Throughput]) -> Option<Result<String, String>> {
        None
    }
}

/// A family that lends the host what guests do not use. No guest gets faster, so there is no gain to measure.
pub trait Lent: Sync {
    /// The next change to make, if any. Its description is recorded as the whole reason for the decision.
    fn next_loan(&self, host: &Host) -> Option<Plan>;

    /// Checks the guests that `steps` changed and returns a summary.
    ///
    /// # Errors
    /// The harm that a guest has suffered. The change is then reverted at once.
    fn check_harmless(&self, host: &Host, steps: &[Step]) -> Result<String, String>;
}

/// A family that keeps adjusting its values to the load after a decision, without further trials.
pub trait Fitted: Sync {
    /// The steps that adjust held knobs to the current load. Called every tick.
    fn fit(&self, host: &Host) -> Vec<Step>;

    /// The value of a trial's step while the guests have only this `part` of the CPU time that it was planned for, if that matters.
    fn scaled(&self, _host: &Host, _step: &Step, _part: f64) -> Option<KnobValue> {
        None
    }

    /// The reason for its steps, if they only ever put knobs back. A decision of which they leave nothing is then reverted.
    fn why_taken_back(&self) -> Option<&'static str> {
        None
    }

    /// An extra step that cancels the effect of `reverted`, in case the guest cannot undo that step itself.
    fn revert_fallback(&self, _host: &Host, _reverted: &Step) -> Option<Step> {
        None
    }

    /// Whether the limit on this guest exists for its neighbours' benefit, so that throttled time counts as lost.
    fn serves_neighbours(&self, _guest: &Guest) -> bool {
        true
    }
}

/// A family that needs more than the engine's general assessment of each guest.
pub trait Monitor: Sync {
    /// Updates the family's per-guest statistics from the latest rates.
    fn observe(&self, _host: &mut Host, _rates: &Rates) {}

    /// Bottlenecks that only this family detects. Each comes with the part of its speed that the guest loses to it.
    fn bottlenecks(&self, _host: &Host) -> Vec<(GuestId, Bottleneck, f64)> {
        Vec::new()
    }

    /// Whether a limit of this family sets the guest's pace, so that no other family can make it faster.
    fn sets_pace(&self, _guest: &Guest) -> bool {
        false
    }

    /// Whether to measure how often all the guest's vCPUs run at once, which is expensive.
    fn needs_vcpu_overlap(&self, _host: &Host, _guest: &Guest) -> bool {
        false
    }
}
