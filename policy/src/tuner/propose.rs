//! Collects the plans of all tried families and adds the model's prediction and a reason to each. The engine picks one.

use crate::tuner::decision::Step;
use crate::tuner::family::{Families, Plan, Spec};
use crate::tuner::host::Host;
use crate::tuner::model::{Baseline, Prediction};
use crate::tuner::reason::why;
use crate::units::GuestId;

/// A plan with its prediction.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// The plan, its steps in the order of `make_room_first`.
    pub plan: Plan,
    /// What the model expects.
    pub prediction: Prediction,
    /// Expected relative gain of the objective.
    pub expected: f64,
    /// The reason, one sentence for a human.
    pub why: String,
}

/// The rejection reason for an acceptable proposal that lost to a better one.
pub const NOT_THE_BEST: &str = "waits for what promises more";

/// A predicted change of a guest's speed counts from this much.
pub(crate) const MIN_SPEEDUP: f64 = 0.01;

/// A proposal that will not be tried now.
#[derive(Clone, Debug, PartialEq)]
pub struct Rejected {
    /// The proposal.
    pub proposal: Proposal,
    /// The reason, worded to follow the family's name.
    pub why: String,
}

/// All proposals for a host.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Proposals {
    /// The proposals that are predicted to respect all floors, highest expected gain first.
    pub safe: Vec<Proposal>,
    /// The proposals that would break a floor or slow their own guest, or that their own family objects to.
    pub rejected: Vec<Rejected>,
}

/// Makes all proposals for the host, except on the `taken` resources, which have open trials.
pub fn propose(host: &Host, families: Families, taken: &[&str]) -> Proposals {
    let mode = host.config.mode;
    let free = |spec: &&Spec| spec.modes.contains(&mode) && !taken.contains(&spec.resource);
    let plans: Vec<Plan> = families
        .specs()
        .filter(free)
        .filter_map(Spec::tried)
        .flat_map(|family| family.plans(host))
        .filter_map(|mut plan| {
            let borrowed = |step: &Step| {
                let guest = host.guests.get(&step.guest);
                let borrower = guest.and_then(|guest| families.borrower(guest.knobs.all_held(), step.knob));
                borrower.is_some_and(|spec| spec.name != plan.family)
            };
            plan.steps.retain(|step| !borrowed(step));
            (!plan.steps.is_empty()).then_some(plan)
        })
        .collect();
    if plans.is_empty() {
        return Proposals::default();
    }
    let baseline = Baseline::of(host, families);
    let judged = |mut plan: Plan| {
        let prediction = baseline.predict(host, &plan.steps)?;
        let spec = families.named(plan.family)?.spec();
        let family = spec.tried()?;
        let against = harm(host, &prediction)
            .or_else(|| family.objection(host, &plan))
            .or_else(|| backfires(host, &plan, &prediction));
        let expected = family.expected_gain(host, &plan, prediction.gain(&host.score));
        make_room_first(host, &prediction, &mut plan.steps);
        let mut bottlenecks = spec.monitor.into_iter().flat_map(|monitor| monitor.bottlenecks(host));
        let seen = bottlenecks.find(|(guest, _)| *guest == plan.beneficiary);
        let why = why(host, &plan, seen.map(|(_, bottleneck)| bottleneck));
        Some((Proposal { plan, prediction, expected, why }, against))
    };
    let mut all = Proposals::default();
    for (proposal, against) in plans.into_iter().filter_map(judged) {
        match against {
            Some(why) => all.rejected.push(Rejected { proposal, why }),
            None => all.safe.push(proposal),
        }
    }
    all.safe
        .sort_by(|a, b| b.expected.total_cmp(&a.expected).then_with(|| a.plan.recipe.cmp(&b.plan.recipe)));
    all
}

/// Describes which guests the plan would push below their floors, if any.
fn harm(host: &Host, then: &Prediction) -> Option<String> {
    let harmed = then.harmed(&host.score).filter_map(|id| host.guests.get(&id));
    let names: Vec<&str> = harmed.map(|guest| guest.name.as_str()).collect();
    match names[..] {
        [] => None,
        [one] => Some(format!("would push {one} below its floor")),
        [one, ..] => Some(format!("would push {one} and {} more below their floors", names.len() - 1)),
    }
}

/// Says so if the plan would slow the guest that it was made for.
fn backfires(host: &Host, plan: &Plan, then: &Prediction) -> Option<String> {
    let (now, then) = (host.score.term(plan.beneficiary)?, then.score.term(plan.beneficiary)?);
    (!plan.undoes && then.speed < now.speed - MIN_SPEEDUP).then(|| format!("would not help {}", now.name))
}

/// Sorts the steps so that the host is never worse off halfway through, in either direction. Guests that give something
/// up go first, so that nobody is pinned to CPUs that are still crowded. Each guest's steps stay together.
fn make_room_first(host: &Host, then: &Prediction, steps: &mut [Step]) {
    let gain = |guest: GuestId| {
        let (now, then) = (host.score.term(guest), then.score.term(guest));
        now.zip(then).map_or(0.0, |(now, then)| then.speed - now.speed)
    };
    steps.sort_by(|a, b| gain(a.guest).total_cmp(&gain(b.guest)).then(a.guest.cmp(&b.guest)));
}
