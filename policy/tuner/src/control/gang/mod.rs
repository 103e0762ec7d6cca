//! Gang: makes the vCPUs of an MPI guest run at the same time (docs/internals/TUNER.md).
//!
//! | recipe | change |
//! |---|---|
//! | `take-turns` | each guest that spins runs all its vCPUs at once, for the part of each period that it is entitled to |
//! | `try-turns` | the same for guests that may be spinning; with perf events, the trial shows whether they are |
//! | `job-turns` | the same for the nodes of a job; the daemon has their periods begin by the wall clock, on all hosts at once |
//!
//! This is gang scheduling (Ousterhout, 1982), for which the kernel has no switch.
//! Ranks spin while they wait for one whose vCPU is descheduled. The turns are refitted every tick, and rest while there is no competition
//! or no spinning. This file says who takes turns, `form.rs` by which knob, `budget.rs` for how long, and `turns.rs` with which values.

mod budget;
mod form;
mod turns;

pub use crate::knob::cpu::{NO_LIMIT, PERIOD_US, QUOTA, RESERVATION, RESERVATION_PERIOD_US};
pub(crate) use turns::scaled;

use super::{
    Controller, Family, Gain, Plan, Proof, Resource, Situation, Spec, Undo, Want, names, neediest, priority,
    release,
};
use crate::decision::{Decision, Step};
use crate::host::{Guest, Host};
use crate::identify::{Bottleneck, GuestRole};
use crate::knob::cpu::{PERIOD, SHARES, is_turn_limit};
use crate::knob::{Knob, KnobValue};
use crate::rules::Rule;
use crate::scheduling::OVERLAP_IN_TURNS;
use crate::spin::Coupling;
use crate::tuners::Tuner;
use budget::{Budget, Cost};
use form::Form;
use std::collections::BTreeSet;
use turns::Turns;

/// The gang family.
pub static FAMILY: Family = Family {
    controllers: &[Spec { is_for: is_gang, ..Spec::new::<Gang>(Proof::Overlap) }],
    owns: |knob| [QUOTA, PERIOD, RESERVATION].contains(&knob),
    // Until its vCPU overlap has been measured, a gang shows a plain CPU bottleneck.
    addresses: |guest| {
        (guest.meta.gang || guest.is_node || guest.may_spin())
            && matches!(guest.finding.bottleneck, Bottleneck::CoScheduling | Bottleneck::Cpu)
    },
    why_unsuitable,
    // A quota without high shares would only slow the guest.
    why_unusable: |host, guest| {
        host.why_blocked(guest, priority::FAMILY.name).or_else(|| why_knobs_are_unusable(host, guest))
    },
    conflict: Tuner::ignores_weights,
    rule_values,
    ..Family::new("gang", Resource::Cpu, Undo::AtEveryExit)
};

/// The recipe for the nodes of a job.
pub const JOB_TURNS: &str = "job-turns";
const TAKE_TURNS: &str = "take-turns";
const TRY_TURNS: &str = "try-turns";

/// What turns are taken to bring where spinning has not been measured. Two nodes beside a burner each gained 0.5 to 0.9.
const JOB_GAIN: f64 = 0.3;

#[derive(Default)]
struct Gang {
    cost: Cost,
    /// The workload profile under which the cost was measured.
    profile: String,
}

impl Controller for Gang {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let mut waiting: Vec<&Guest> = host
            .present()
            .filter(|guest| {
                guest.finding.waits_for_cpus && !is_held(guest) && is_gang(guest) && may_tune(host, guest)
            })
            .collect();
        if waiting.is_empty() {
            return Vec::new();
        }
        let budget = Budget::of(host, in_turns(host), self.cost);
        waiting.retain(|guest| budget.is_crowded(guest));
        let mut barred = Vec::new();
        waiting.retain(|guest| {
            Form::needed(host, guest).map_err(|why| barred.push(refusal(guest, why))).is_ok()
        });
        let plan = |recipe, guests: Vec<&Guest>, so_that: &str| {
            let beneficiary = neediest(guests.iter().copied())?.id;
            let steps = budget.turns(&guests, |guest| may_tune(host, guest)).steps;
            let mut what =
                format!("{} and the others take turns, so that {so_that}", names(guests.iter().copied()));
            let protected = names(changed(host, &steps).filter(|guest| !is_gang(guest)));
            if !protected.is_empty() {
                what = format!("{what}, with shares for {protected} that keep requests from waiting longer");
            }
            let gain = Gain::Estimated(guests.iter().map(|guest| expected_gain(host, guest, recipe)).sum());
            let why = "would cost its neighbours CPU time: they could not use what it leaves them";
            let objection = (!budget.can_afford(&guests)).then(|| why.to_owned());
            Some(
                Plan { gain, objection, ..Plan::new(FAMILY.name, recipe, beneficiary, steps, what) }
                    .within_limit(host),
            )
        };
        let (nodes, gangs): (Vec<&Guest>, Vec<&Guest>) = waiting.into_iter().partition(|guest| guest.is_node);
        let (mut unknown, mut known): (Vec<&Guest>, Vec<&Guest>) =
            gangs.into_iter().partition(|guest| guest.coupling() == Coupling::Unknown);
        known.retain(|guest| guest.finding.bottleneck == Bottleneck::CoScheduling);
        // A probe may yet tell without any change.
        unknown.retain(|guest| guest.is_counted() && !guest.spin.may_yet_tell(host.now));
        let of_gangs = [
            plan(TAKE_TURNS, budget.fitting(&known), "the vCPUs of each job run at the same time"),
            plan(TRY_TURNS, budget.fitting(&unknown), "vCPUs that may be spinning run at the same time"),
        ];
        // Without messages no trial could show a gain.
        let nodes = || nodes.iter().copied().filter(|node| node.shows_progress() && node.is_always_busy());
        let of_job = |job: &str| {
            let nodes = nodes().filter(|guest| guest.job() == Some(job)).collect();
            plan(JOB_TURNS, nodes, &format!("all nodes of job {job} run at the same time"))
        };
        let jobs: BTreeSet<&str> = nodes().filter_map(Guest::job).collect();
        of_gangs.into_iter().chain(jobs.into_iter().map(of_job)).flatten().chain(barred).collect()
    }

    fn learn(&mut self, host: &Host, failed: &Decision) {
        self.cost = Budget::of(host, in_turns(host), self.cost).tried_cost(failed).unwrap_or(self.cost);
    }

    fn want(&mut self, host: &mut Host, situation: &Situation<'_>) -> Vec<Want> {
        let host = &*host;
        let pointless =
            situation.tried.iter().filter_map(|trial| Some(Want::end(trial, why_pointless(host, trial)?)));
        let mut wants: Vec<Want> = pointless.collect();
        let is_member =
            |guest: &&Guest| Form::held(guest).is_some() || guest.knobs.is_owned_by(SHARES, FAMILY.name);
        let members: Vec<&Guest> = host.present().filter(is_member).collect();
        if situation.kept.is_empty() && (self.profile != host.profile || self.cost.has_faded(host.now)) {
            self.cost = Cost::default();
        }
        self.profile.clone_from(&host.profile);
        if members.is_empty() {
            return wants;
        }
        let (mut gangs, mut ended) = (in_turns(host), BTreeSet::new());
        for (decision, why) in
            situation.kept.iter().filter_map(|kept| Some((kept, why_outdated(host, kept)?)))
        {
            ended.extend(decision.changes.iter().map(|step| step.guest));
            wants.push(Want::end(decision, why));
        }
        gangs.retain(|gang| !ended.contains(&gang.id));
        let budget = Budget::of(host, gangs.clone(), self.cost);
        let Turns { steps, protected } = budget.turns(&gangs, |guest| may_tune(host, guest));
        self.cost = budget.measured_cost(&protected);
        let is_other =
            |guest: &&Guest| !ended.contains(&guest.id) && gangs.iter().all(|gang| gang.id != guest.id);
        // Turns go on while their gang cannot be reached, as during a backup.
        let is_stuck = members.iter().any(|guest| is_limited(guest) && !host.may_tune(guest, FAMILY.name));
        let is_protected = |guest: &Guest| {
            protected.contains(&guest.id)
                || (is_stuck
                    && guest.finding.features.has_tail
                    && !is_held(guest)
                    && !budget.takes_from_others(guest))
        };
        for guest in members.into_iter().filter(is_other) {
            if host.why_forbidden(guest, priority::FAMILY.name).is_some()
                || !has_shares(host, guest)
                || !may_have_quota(guest)
            {
                wants.extend(release(guest, &FAMILY, "its guests may no longer take turns"));
            } else if may_tune(host, guest) && !is_protected(guest) {
                wants.extend(without_turns(host, guest));
            }
        }
        wants.extend(steps.into_iter().map(Want::Value));
        wants
    }
}

/// A plan that only tells the admin why a gang gets no turns.
fn refusal(guest: &Guest, why: String) -> Plan {
    let recipe = if guest.is_node { JOB_TURNS } else { TAKE_TURNS };
    let plan = Plan::new(FAMILY.name, recipe, guest.id, Vec::new(), format!("{} takes turns", guest.name));
    Plan { objection: Some(why), ..plan }
}

/// The guests to which a decision gives turns, each with the form.
fn limited<'h>(host: &'h Host, decision: &Decision) -> impl Iterator<Item = (&'h Guest, Form)> {
    let of = |step: &Step| host.guests.get(&step.guest).zip(Form::of_knob(step.knob));
    decision.changes.iter().filter_map(of).filter(|(guest, _)| host.is_present(guest))
}

/// Says so if a decision's turns will no longer do: the admin has limited the gang, it has become a node, or somebody has begun to answer
/// packets.
fn why_outdated(host: &Host, decision: &Decision) -> Option<String> {
    let holds = |(guest, form): &(&Guest, Form)| Form::held(guest) == Some(*form) && guest.knobs.is_known();
    limited(host, decision).filter(holds).find_map(|(guest, form)| {
        if guest.is_node && decision.recipe != JOB_TURNS {
            return Some(format!("{} has become a node of a job", guest.name));
        }
        if form == Form::Reservation {
            return why_knobs_are_unusable(host, guest)
                .map(|why| format!("{} may not take turns: {why}", guest.name));
        }
        match Form::needed(host, guest) {
            Ok(Form::Quota) => None,
            Ok(Form::Reservation) => {
                Some("a guest has begun to answer packets, and needs shorter turns".to_owned())
            }
            Err(why) => Some(format!("it {why}")),
        }
    })
}

/// Whether all the gangs rest that these values of a kept decision are for, so that there is nothing to check.
pub(crate) fn is_resting(steps: &[Step]) -> bool {
    let mut limits = steps.iter().filter(|step| is_turn_limit(step.knob)).peekable();
    limits.peek().is_some() && limits.all(|step| step.from == step.to)
}

fn rule_values(_: &Host, guest: &Guest, rule: &Rule) -> Vec<(Knob, KnobValue)> {
    let most = rule.cpu_max.map(|cpus| Form::Quota.rounded(cpus * PERIOD_US as f64));
    let stricter = most.filter(|most| !guest.knobs.is_limited_to(QUOTA, *most));
    stricter.map(|most| (QUOTA, KnobValue::Number(most))).into_iter().collect()
}

fn why_unsuitable(_: &Host, guest: &Guest) -> Option<String> {
    let is_mute = guest.is_node && guest.finding.waits_for_cpus && !guest.shows_progress();
    let why = is_mute.then_some("its job sends too few packets by this host to show its progress");
    let why = why.or_else(|| why_no_gang(guest).filter(|_| guest.may_spin() && guest.finding.waits_for_cpus));
    why.filter(|_| !is_held(guest)).map(str::to_owned)
}

/// Why a trial has lost its reason, if so.
fn why_pointless(host: &Host, trial: &Decision) -> Option<String> {
    let limited = || limited(host, trial).map(|(guest, _)| guest);
    let batch = names(limited().filter(|guest| guest.coupling() == Coupling::Independent && !guest.is_node));
    if !batch.is_empty() {
        return Some(format!("the vCPUs of {batch} turn out not to spin"));
    }
    let needed = limited().find(|guest| !may_have_quota(guest));
    let needed = needed.map(|guest| format!("the quota of {} is needed to try further vCPUs", guest.name));
    needed.or_else(|| why_outdated(host, trial))
}

/// What turns should bring one gang.
fn expected_gain(host: &Host, guest: &Guest, recipe: &str) -> f64 {
    let saved = guest.finding.features.spinning - guest.coupling().loss_apart() * (1.0 - OVERLAP_IN_TURNS);
    let measured = host.score.term(guest.id).filter(|_| recipe == TAKE_TURNS);
    measured.map_or(JOB_GAIN * host.worth(guest.id), |term| f64::from(term.weight) * term.speed * saved)
}

/// What becomes of a guest that takes no turns now: its job has ended, or it was a protected neighbour and may be light no more.
fn without_turns(host: &Host, guest: &Guest) -> Vec<Want> {
    let computes = guest.finding.features.busy_vcpus() > 0 && !priority::is_light(host, guest);
    if guest.finding.role == GuestRole::Unknown
        || !(is_limited(guest) || computes || priority::overdraws(host, guest))
    {
        return Vec::new();
    }
    // A job may only be in a serial phase, or in another stage. Any other guest is left to the other controllers.
    if is_held(guest) && (guest.is_node || guest.meta.gang || guest.spin.has_spun()) {
        return turns::rest(guest).into_iter().map(Want::Value).collect();
    }
    release(guest, &FAMILY, "its guests no longer run a job").collect()
}

/// Whether to measure how often all the guest's vCPUs run at once, which is expensive.
pub(crate) fn needs_overlap(host: &Host, guest: &Guest) -> bool {
    matches!(guest.coupling(), Coupling::Spinning(_))
        && guest.may_spin()
        && !is_held(guest)
        && guest.is_held_back()
        && host.may_tune(guest, FAMILY.name)
}

/// Whether the guest's quota is free for turns. Otherwise it is needed to offset a vCPU that could not be unplugged.
fn may_have_quota(guest: &Guest) -> bool {
    guest.meta.gang || guest.is_node || guest.meta.vcpus_max.is_none()
}

/// Whether turns are for this guest.
fn is_gang(guest: &Guest) -> bool {
    guest.is_node
        || (guest.meta.gang && guest.known_vcpus() > 1)
        || (guest.may_spin() && why_no_gang(guest).is_none())
}

/// What speaks against turns that the admin has not asked for. A guest stands still between its turns, and no trial would see what that
/// does to these.
fn why_no_gang(guest: &Guest) -> Option<&'static str> {
    if guest.meta.gang || guest.is_node {
        None
    } else if guest.definition.as_ref().is_some_and(|definition| definition.has_own_device) {
        Some("it may reach other hosts by a device of its own")
    } else if guest.definition.as_ref().is_some_and(|definition| definition.has_locked_memory) {
        Some("its memory is locked, so it may be a real-time guest")
    } else {
        (!may_have_quota(guest)).then_some("its quota is needed to try further vCPUs")
    }
}

fn has_shares(host: &Host, guest: &Guest) -> bool {
    priority::shares(host, guest, 1).is_some()
}

fn is_held(guest: &Guest) -> bool {
    guest.knobs.all_held().any(|(knob, _)| is_turn_limit(*knob))
}

fn is_limited(guest: &Guest) -> bool {
    guest
        .knobs
        .all_held()
        .any(|(knob, _)| Form::of_knob(*knob).is_some_and(|form| form.limit(guest).is_some()))
}

fn may_tune(host: &Host, guest: &Guest) -> bool {
    may_have_quota(guest) && FAMILY.why_blocked(host, guest).is_none()
}

fn why_knobs_are_unusable(host: &Host, guest: &Guest) -> Option<String> {
    match guest.knobs.original(QUOTA).and_then(KnobValue::number) {
        Some(NO_LIMIT) => (!has_shares(host, guest)).then(|| "its CPU shares cannot be changed".to_owned()),
        Some(most) => {
            let most = most as f64 / PERIOD_US as f64;
            Some(format!("it is limited to {most:.2} CPUs by its admin"))
        }
        None => Some("its vCPUs are limited by its admin, or it has no control group".to_owned()),
    }
}

/// Whether something keeps the guest from turns that does not pass within seconds, as a pending write or a late answer does.
pub(crate) fn is_barred(host: &Host, guest: &Guest) -> bool {
    [FAMILY.name, priority::FAMILY.name].into_iter().any(|family| host.why_forbidden(guest, family).is_some())
        || why_knobs_are_unusable(host, guest).is_some()
        || why_unsuitable(host, guest).is_some()
        || Form::needed(host, guest).is_err()
}

/// Whether a node would have to take turns if the job's other nodes did.
pub(crate) fn needs_turns(host: &Host, node: &Guest) -> bool {
    node.finding.waits_for_cpus
        && node.is_always_busy()
        && Budget::of(host, Vec::new(), Cost::default()).is_crowded(node)
}

/// The working gangs that take turns, or rest from them.
fn in_turns(host: &Host) -> Vec<&Guest> {
    // Turns would hide whether a new program spins.
    let is_new = |guest: &Guest| {
        !guest.is_node && guest.coupling() == Coupling::Unknown && guest.spin.may_yet_tell(host.now)
    };
    let works = |guest: &&Guest| {
        guest.finding.role.is_active() && guest.is_node == guest.takes_turns && !is_new(guest)
    };
    host.present()
        .filter(|guest| Form::held(guest).is_some() && is_gang(guest) && may_tune(host, guest))
        .filter(works)
        .collect()
}

fn changed<'h>(host: &'h Host, steps: &[Step]) -> impl Iterator<Item = &'h Guest> {
    host.present().filter(|guest| steps.iter().any(|step| step.guest == guest.id))
}
