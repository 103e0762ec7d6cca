//! What every controller implements, and what it says to the supervisor.

use crate::decision::{Decision, DecisionId, Step};
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::knob::{FamilyName, Knob};
use crate::knowledge::Knowledge;
use crate::rates::Rates;
use std::any::Any;
use trimtab_base::units::GuestId;

/// One mechanism by which Trimtab helps guests.
pub trait Controller: Any + Send {
    /// Plans that might help, in any order. They must skip guests for which [`Host::may_tune`] is false.
    fn propose(&self, host: &Host) -> Vec<Plan>;

    /// How its decisions should change under the present load. It is asked every tick, also while Trimtab is paused, so that a limit goes
    /// once it is not needed.
    fn want(&mut self, _host: &mut Host, _situation: &Situation<'_>) -> Vec<Want> {
        Vec::new()
    }

    /// Learns from the speeds that one of its failed trials has measured.
    fn learn(&mut self, _host: &Host, _failed: &Decision) {}

    /// Updates what is known of the guests' use of its resource.
    fn observe(&self, _host: &mut Host, _rates: &Rates) {}

    /// The bottlenecks in that resource, each with the part of its speed that the guest loses.
    fn bottlenecks(&self, _host: &Host) -> Vec<(GuestId, Bottleneck, f64)> {
        Vec::new()
    }
}

/// The description of a controller.
#[derive(Clone, Copy)]
pub struct Spec {
    /// Creates it.
    pub new: fn() -> Box<dyn Controller>,
    /// The recipe of its plans; `None` for all recipes of its family that no other controller names.
    pub recipe: Option<&'static str>,
    /// What its changes must show in order to stay.
    pub proof: Proof,
    /// What it plans for.
    pub scope: Scope,
    /// Whether a change is for a guest that it changes, whatever the model expects.
    pub is_for: fn(&Guest) -> bool,
    /// Whether its changes end at every exit of the daemon, even if others of its family stay.
    pub ends_with_daemon: bool,
}

impl Spec {
    /// The only controller of a family, or its main one.
    pub const fn new<C: Controller + Default>(proof: Proof) -> Self {
        let (recipe, scope, ends_with_daemon) = (None, Scope::Guests, false);
        Self { new: || Box::new(C::default()), recipe, proof, scope, is_for: |_| false, ends_with_daemon }
    }
}

/// What a change must show in order to stay.
#[derive(Clone, Copy)]
pub enum Proof {
    /// In a trial, its guests do more work, as the CPU model expects.
    Work,
    /// In a trial, its guests do more work because their vCPUs run at the same time. The model only sees them lose CPU time.
    Overlap,
    /// In a trial, its guests do more work because they are nearer to their memory. That is slow to show, and they need less CPU time.
    Locality,
    /// In a trial, a device is shared out well by this function, which takes the place of the floors. `Ok` accepts the change, provided
    /// that those it is for gain, and `Err` speaks against it, each with a summary.
    Shares(fn(&[Throughput]) -> Result<String, String>),
    /// In a trial, the host draws less power.
    Energy,
    /// No guest gains, so it is only watched: it is accepted, with this summary, unless its controller ends it within one trial's time.
    Harmless(&'static str),
    /// No trial could see its effect, so it is accepted at once, with this summary, and only watched.
    Computed(&'static str),
}

impl Proof {
    /// Whether it is measured in pairs of blocks, in a trial and on probation.
    pub fn is_measured(self) -> bool {
        !matches!(self, Self::Harmless(_) | Self::Computed(_))
    }

    /// Whether it promises speed, so that its plans compete with the others that do.
    pub fn promises_speed(self) -> bool {
        self.is_measured() && !matches!(self, Self::Energy)
    }

    /// Whether its plans are worth showing in the mode `advise`.
    pub fn is_advice(self) -> bool {
        matches!(self, Self::Work | Self::Overlap | Self::Locality | Self::Computed(_))
    }
}

/// What a controller plans for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Some guests.
    Guests,
    /// Each part of the host whose guests share no cache with others, so that trials can run side by side.
    Caches,
    /// The whole host, and never a part of it or a job.
    Host,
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

/// What a plan is expected to add to the objective, in the unit of [`crate::objective::Term::worth`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Gain {
    /// What the CPU model predicts, and so much more.
    Modelled(f64),
    /// So much; the CPU model does not apply.
    Estimated(f64),
}

/// A change that a controller proposes.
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
    /// What it should bring.
    pub gain: Gain,
    /// A reason against it that the CPU model cannot see, worded to follow the family's name. The admin is told that, and it is not tried.
    pub objection: Option<String>,
}

impl Plan {
    /// A plan whose gain the CPU model predicts.
    pub fn new(
        family: FamilyName,
        recipe: &str,
        beneficiary: GuestId,
        steps: Vec<Step>,
        what: String,
    ) -> Self {
        let (recipe, gain) = (recipe.to_owned(), Gain::Modelled(0.0));
        Self { recipe, family, beneficiary, steps, what, undoes: false, gain, objection: None }
    }

    /// The same with another gain.
    #[must_use]
    pub fn gaining(self, gain: Gain) -> Self {
        Self { gain, ..self }
    }

    /// The same, with an objection if it has more steps than a decision may.
    #[must_use]
    pub(super) fn within_limit(self, host: &Host) -> Self {
        let (steps, limit) = (self.steps.len(), host.max_changes());
        let why = || format!("needs {steps} changes, and policy.arbiter.changes_per_decision allows {limit}");
        Self { objection: (steps > limit).then(why).or(self.objection), ..self }
    }
}

/// What the supervisor tells a controller when it asks what that wants.
pub struct Situation<'a> {
    /// The rates of the last tick.
    pub rates: &'a Rates,
    /// The controller's decisions that are on trial.
    pub tried: Vec<&'a Decision>,
    /// Those that are kept, oldest first.
    pub kept: Vec<&'a Decision>,
    /// What has been learned of all recipes.
    pub knowledge: &'a Knowledge,
    /// Whether the admin has paused Trimtab, so that values may only go back.
    pub is_paused: bool,
    /// Whether nothing on the host is being measured or written.
    pub is_quiet: bool,
    /// Whether the daemon has just started, so that guests may not be known yet.
    pub is_starting: bool,
}

/// A change that a controller wants in its decisions.
#[derive(Clone, Debug, PartialEq)]
pub enum Want {
    /// Another value, without a trial. A knob that no decision has yet joins the kept one that it extends, if there is one.
    Value(Step),
    /// An end to its value for a knob. A decision of which nothing is left ends for this reason.
    Release {
        /// The guest.
        guest: GuestId,
        /// The knob.
        knob: Knob,
        /// The reason.
        why: &'static str,
        /// Whether the reason counts against the decision's recipe.
        is_failure: bool,
    },
    /// An end to a decision that is on trial or kept.
    End {
        /// The decision.
        id: DecisionId,
        /// The reason.
        why: String,
        /// Whether it counts against the decision's recipe.
        is_failure: bool,
    },
    /// What has been observed of a kept decision that had no trial, for its outcome.
    Observed(DecisionId, String),
    /// A line for the journal.
    Note(Option<GuestId>, String),
}

impl Want {
    /// Gives a knob up, through no fault of the recipe.
    pub fn release(guest: GuestId, knob: Knob, why: &'static str) -> Self {
        Self::Release { guest, knob, why, is_failure: false }
    }

    /// Ends a decision, through no fault of its recipe.
    pub fn end(decision: &Decision, why: impl Into<String>) -> Self {
        Self::End { id: decision.id, why: why.into(), is_failure: false }
    }

    /// Ends a decision, and has its recipe back off.
    pub fn fail(decision: &Decision, why: impl Into<String>) -> Self {
        Self::End { id: decision.id, why: why.into(), is_failure: true }
    }
}
