//! Collects the plans of all controllers that promise speed, and adds the model's prediction and a reason to each.

use crate::control::{Controller, Controllers, Gain, Kind, Plan, Proof, Resource, Scope};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::GuestRole;
use crate::model::{Baseline, Prediction, is_elastic};
use crate::objective::{Score, Term};
use crate::reach;
use crate::reason::why;
use crate::spin::Coupling;
use std::collections::BTreeSet;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;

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
    /// The number of guests that it is for, and their part of the objective.
    pub gainers: (usize, f64),
    /// The workload profile under which its lesson is kept: that of the host, or of the part of it that the plan is for.
    pub profile: String,
}

impl Proposal {
    /// The proposal of a plan that promises no gain in speed.
    pub(crate) fn without_gain(host: &Host, plan: Plan, score: Score) -> Self {
        let (why, profile) = (plan.what.clone(), host.profile.clone());
        Self { plan, prediction: Prediction { score }, expected: 0.0, why, gainers: (1, 1.0), profile }
    }

    /// What all guests are expected to gain together, relative to the work of those that it is for. Guests that have nothing to do
    /// with it do not dilute this.
    pub fn worth(&self) -> f64 {
        self.expected / self.gainers.1
    }
}

/// The rejection reason for an acceptable proposal that lost to a better one.
pub const NOT_THE_BEST: &str = "waits for what promises more";

/// A predicted change of a guest's speed counts from this much.
pub(crate) const MIN_SPEEDUP: f64 = 0.01;

/// A change is not for a guest that is expected to gain less than this part of what its beneficiary does.
const INCIDENTAL: f64 = 0.25;
/// A change is not tried if it is expected to cost vCPUs that may be spinning this much of their time together.
pub(crate) const STALLING: f64 = 0.02;
/// Samples soon tell whether vCPUs spin if chance has them run together for this part of the time.
const SEEN_TOGETHER: f64 = 0.05;

/// From this many guests on, one window of CPU time says too little about each of them.
pub(crate) const CROWD: usize = 16;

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

/// A controller's plans, each with the profile for its lesson. Where the host falls into `parts`, a plan that stays within them is made
/// for each by itself.
fn plans(host: &Host, parts: &[Host], kind: Kind, controller: &dyn Controller) -> Vec<(Plan, String)> {
    let parts = if kind.spec.scope == Scope::Caches { parts } else { &[] };
    let is_local = |plan: &Plan| {
        let stays = |step: &Step| parts.iter().any(|part| reach::stays_in(part, step));
        !plan.undoes && !parts.is_empty() && plan.steps.iter().all(stays)
    };
    let whole = controller.propose(host).into_iter().filter(|plan| !is_local(plan));
    let mut all: Vec<_> = whole.map(|plan| (plan, host.profile.clone())).collect();
    for part in parts {
        all.extend(
            controller.propose(part).into_iter().filter(is_local).map(|plan| (plan, part.profile.clone())),
        );
    }
    all
}

/// Makes all proposals for the host, except those that change or are for one of the `taken` guests.
pub fn propose(host: &Host, controllers: &Controllers, taken: &[GuestId]) -> Proposals {
    let (parts, baseline) = (reach::parts(host), std::cell::LazyCell::new(|| Baseline::of(host)));
    let may_plan = |proof: Proof| match host.config.mode {
        Mode::Enforce => proof.promises_speed(),
        Mode::Advise => proof.promises_speed() && proof.is_advice(),
        Mode::Observe => false,
    };
    let is_free = |plan: &Plan| {
        let mut guests = plan.steps.iter().map(|step| step.guest).chain([plan.beneficiary]);
        guests.all(|guest| !taken.contains(&guest)) && (!plan.steps.is_empty() || plan.objection.is_some())
    };
    let mut all = Proposals::default();
    for (kind, controller) in controllers.iter().filter(|(kind, _)| may_plan(kind.spec.proof)) {
        for (plan, profile) in
            plans(host, &parts, kind, controller).into_iter().filter(|(plan, _)| is_free(plan))
        {
            match judge(host, &baseline, (kind, controller), plan, profile) {
                Some((proposal, Some(why))) => all.rejected.push(Rejected { proposal, why }),
                Some((proposal, None)) => all.safe.push(proposal),
                None => {}
            }
        }
    }
    all.safe
        .sort_by(|a, b| b.expected.total_cmp(&a.expected).then_with(|| a.plan.recipe.cmp(&b.plan.recipe)));
    all
}

/// The proposal of a plan, and what speaks against it.
fn judge(
    host: &Host,
    baseline: &Baseline,
    (kind, controller): (Kind, &dyn Controller),
    mut plan: Plan,
    profile: String,
) -> Option<(Proposal, Option<String>)> {
    let prediction = baseline.predict(host, &plan.steps)?;
    let goes_home = matches!(kind.spec.proof, Proof::Locality);
    let pins = reach::moves_threads(&plan.steps) && !plan.undoes;
    let against = harm(host, &plan, kind, &prediction, pins && !goes_home)
        .or_else(|| plan.objection.clone())
        .or_else(|| stalls(host, &plan, &prediction).filter(|_| !kind.coschedules()))
        .or_else(|| overdraws(host, &plan, &prediction))
        .or_else(|| backfires(host, &plan, &prediction).filter(|_| !kind.coschedules()))
        .or_else(|| (!plan.undoes && !kind.coschedules()).then(|| shortchanges(host, baseline, &plan))?);
    let expected = match plan.gain {
        Gain::Modelled(more) => prediction.gain(&host.score) + more / host.score.worth().max(1e-9),
        Gain::Estimated(gain) => gain / host.score.worth().max(1e-9),
    };
    if !kind.coschedules() {
        make_room_first(host, &prediction, &mut plan.steps);
    }
    let seen = controller.bottlenecks(host).into_iter().find(|(guest, ..)| *guest == plan.beneficiary);
    let why = why(host, &plan, seen.map(|(_, bottleneck, _)| bottleneck));
    let speed = |then: &Term| Some((then.guest, host.score.term(then.guest)?.speed, then.speed));
    let gainers =
        gainers(host, plan.beneficiary, kind, &plan.steps, prediction.score.terms.iter().filter_map(speed));
    let against = against.or_else(|| paced(host, kind, &plan, &gainers));
    let worth: f64 = gainers.iter().map(|id| host.worth(*id)).sum();
    let gainers = (gainers.len(), if worth > 0.0 { worth / host.score.worth() } else { 1.0 });
    Some((Proposal { plan, prediction, expected, why, gainers, profile }, against))
}

/// The guests that a change is for. `speeds` has each guest's speed before it, and the one that the model expects.
pub(crate) fn gainers(
    host: &Host,
    beneficiary: GuestId,
    kind: Kind,
    steps: &[Step],
    speeds: impl Iterator<Item = (GuestId, f64, f64)>,
) -> BTreeSet<GuestId> {
    // What services gain must not pass for the gain of another guest.
    let serves = |id: &GuestId| host.guests.get(id).is_some_and(Guest::serves);
    let gains: Vec<(GuestId, f64)> = speeds
        .filter(|(id, now, then)| *then >= now + MIN_SPEEDUP && serves(id) == serves(&beneficiary))
        .map(|(id, now, then)| (id, then / now - 1.0))
        .collect();
    let own = gains.iter().find(|(id, _)| *id == beneficiary).map_or(0.0, |(_, gain)| *gain);
    let expected = gains.into_iter().filter(|(_, gain)| *gain >= INCIDENTAL * own).map(|(id, _)| id);
    let changed =
        steps.iter().map(|step| step.guest).filter(|id| host.guests.get(id).is_some_and(kind.spec.is_for));
    expected.filter(|_| !kind.coschedules()).chain(changed).chain([beneficiary]).collect()
}

/// Says so if limits on their disks set the pace of all the guests that the plan is for. The model knows only CPUs.
fn paced(host: &Host, kind: Kind, plan: &Plan, gainers: &BTreeSet<GuestId>) -> Option<String> {
    let are_paced = gainers.iter().filter_map(|id| host.guests.get(id)).all(|guest| guest.is_paced_by_disk);
    let guest = host.guests.get(&plan.beneficiary).filter(|_| are_paced && !plan.undoes)?;
    (kind.family.resource != Resource::Disk)
        .then(|| format!("would not help {}, which is at its disk limit", guest.name))
}

/// Says so if the plan would keep vCPUs that may be spinning from running together.
fn stalls(host: &Host, plan: &Plan, then: &Prediction) -> Option<String> {
    if let Some(guest) = reach::squeezed(host, &plan.steps).filter(|_| !plan.undoes) {
        return Some(format!(
            "would leave {} fewer CPUs than vCPUs, which {}",
            guest.name,
            may_spin(host, guest)
        ));
    }
    let guest = stalled(host, &host.score, &then.score, STALLING)?;
    Some(format!("would take CPU time from {}, whose vCPUs {}", guest.name, may_spin(host, guest)))
}

/// A guest that may be spinning, and would lose this fraction of its work in `worse` against `better`. Each vCPU that runs less lowers the
/// time together by as much. Guests are left out if blocks can tell: by their own figure, or by samples of vCPUs that
/// still run together now and then.
pub(crate) fn stalled<'h>(host: &'h Host, better: &Score, worse: &Score, by: f64) -> Option<&'h Guest> {
    let can_sample = host.can_sample();
    host.present().filter(|guest| guest.may_spin() && guest.finding.features.figure.is_none()).find(|guest| {
        let Some((better, worse)) = better.term(guest.id).zip(worse.term(guest.id)) else { return false };
        let vcpus = f64::from(guest.finding.features.busy_vcpus());
        let loss_apart = match guest.coupling() {
            Coupling::Unknown
                if can_sample && !guest.is_mpi() && worse.speed.powf(vcpus) >= SEEN_TOGETHER =>
            {
                return false;
            }
            Coupling::Unknown => 1.0,
            known => known.loss_apart(),
        };
        (1.0 - worse.speed / better.speed) * (1.0 + loss_apart * (vcpus - 1.0)) > by
    })
}

/// Says why a guest's vCPUs have to run together, and what the admin can do if that is not known.
pub(crate) fn may_spin(host: &Host, guest: &Guest) -> &'static str {
    match guest.coupling() {
        _ if guest.is_mpi() => "run a job's ranks",
        Coupling::Spinning(_) => "spin while they wait for each other",
        _ if host.can_sample() => "may be spinning (if they do not, mark them as independent)",
        _ => "may be spinning (allow perf events to have that measured, or mark them as independent)",
    }
}

/// Describes which guests the plan would push below their floors, if any. `is_share_guarded` says that `shortchanges` is asked, too.
fn harm(host: &Host, plan: &Plan, kind: Kind, then: &Prediction, is_share_guarded: bool) -> Option<String> {
    // A floor is CPU time. A guest that comes nearer to its memory needs less of that, and so does one that no longer spins. Turns are
    // sized for the neighbours that compute, and the model does not know that these have the CPUs to themselves in between.
    let is_exempt = |guest: &Guest| match kind.spec.proof {
        Proof::Locality => plan.steps.iter().any(|step| step.guest == guest.id),
        Proof::Overlap => guest.finding.role != GuestRole::Io,
        _ => false,
    };
    // Among many guests that compute, a few are always below their floors for some seconds.
    let is_crowd = is_share_guarded && host.present().filter(|guest| is_elastic(guest)).count() >= CROWD;
    let harmed = then.harmed(&host.score).filter_map(|id| host.guests.get(&id));
    let harmed = harmed.filter(|guest| !(is_exempt(guest) || (is_crowd && is_elastic(guest))));
    let names: Vec<&str> = harmed.map(|guest| guest.name.as_str()).collect();
    match names[..] {
        [] => None,
        [one] => Some(format!("would push {one} below its floor")),
        [one, ..] => Some(format!("would push {one} and {} more below their floors", names.len() - 1)),
    }
}

/// Says so if the plan would leave a guest less than a trial allows. The guest would pay until the trial has proved that, and among many
/// guests a short one may never.
fn shortchanges(host: &Host, baseline: &Baseline, plan: &Plan) -> Option<String> {
    let guest = baseline.shortchanged(host, &plan.steps, host.config.arbiter.kept_part())?;
    Some(format!("would leave {} less than it is entitled to", guest.name))
}

/// Says so if the plan would slow a guest that is owed.
fn overdraws(host: &Host, plan: &Plan, then: &Prediction) -> Option<String> {
    let pays = |guest: &&Guest| {
        let speeds = host.score.term(guest.id).zip(then.score.term(guest.id));
        speeds.is_some_and(|(now, then)| then.speed < now.speed - MIN_SPEEDUP)
    };
    let guest = host.present().filter(|guest| guest.is_owed && !plan.undoes).find(pays)?;
    Some(format!("would cost {}, which has paid enough for others", guest.name))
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
