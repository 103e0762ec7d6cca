//! Gang: makes the vCPUs of an MPI guest run at the same time (docs/internals/algorithms/gang.md).
//!
//! | recipe | change |
//! |---|---|
//! | `take-turns` | each guest that spins gets high shares and a limit on the whole guest: what it is entitled to, per 100 ms |
//! | `try-turns` | the same for guests that may be spinning; with perf events, the trial shows whether they are |
//! | `job-turns` | the same for the nodes of a job; the daemon has their 100 ms begin by the wall clock, on all hosts at once |
//!
//! Ranks spin while they wait for one whose vCPU is descheduled. With high shares, all the guest's vCPUs run together
//! until the quota hands the rest of the period to its neighbours. The quota is refitted every tick and has no effect
//! without competition. This file says who takes turns, and `turns.rs` with which values.

mod turns;

use super::{
    Family, Fitted, Kind, Monitor, Plan, Recipe, Scheduling, Spec, Tried, Undo, names, neediest, priority,
    restore_steps,
};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::knob::{Knob, KnobValue, Name};
use crate::rules::Rule;
use crate::spin::Coupling;
use crate::tuners::Tuner;
use std::collections::BTreeSet;
use turns::Turns;

/// Static description of the gang family.
pub static SPEC: Spec = Spec {
    fitted: Some(&Gang),
    monitor: Some(&Gang),
    conflict: Tuner::ignores_weights,
    borrows: Some(priority::SHARES),
    coschedules: true,
    recipes: &[
        recipe(TAKE_TURNS),
        recipe(TRY_TURNS),
        Recipe { on_all_nodes: Some(QUOTA), ..recipe(JOB_TURNS) },
    ],
    ..Spec::new("gang", "cpu", Undo::AtEveryExit, Kind::Tried(&Gang))
};

/// The model sees a gang lose CPU time, and takes the neighbours for the ones that gain.
const fn recipe(name: &'static str) -> Recipe {
    Recipe { is_for: is_gang, is_modelled: false, ..Recipe::new(name) }
}

/// CPU time that the whole guest may use in 100 ms, in microseconds; [`NO_LIMIT`] where nothing limits it.
pub const QUOTA: Knob = Name::new("cpu.quota");
/// Value of [`QUOTA`] without a limit.
pub const NO_LIMIT: i64 = -1;
/// The period that [`QUOTA`] is for, in microseconds.
pub const PERIOD_US: i64 = 100_000;

/// The recipe for the nodes of a job.
pub const JOB_TURNS: &str = "job-turns";
const TAKE_TURNS: &str = "take-turns";
const TRY_TURNS: &str = "try-turns";

/// What turns are taken to bring where spinning has not been measured. Two nodes beside a burner each gained 0.5 to 0.9.
const JOB_GAIN: f64 = 0.3;
/// The measured fraction of a gang's CPU time in which its vCPUs overlap when it takes turns (docs/internals/algorithms/gang.md).
const OVERLAP_IN_TURNS: f64 = 0.8;

/// The gang family.
#[derive(Clone, Copy, Debug)]
pub struct Gang;

impl Family for Gang {
    fn spec(&self) -> &'static Spec {
        &SPEC
    }

    /// Also requires that the guest's shares can be raised and that the admin has set no quota. A quota alone would only slow it.
    fn why_blocked(&self, host: &Host, guest: &Guest) -> Option<String> {
        let why = host.why_blocked(guest, SPEC.name).or_else(|| host.why_blocked(guest, priority::SPEC.name));
        why.or_else(|| why_knobs_are_unusable(host, guest)).or_else(|| self.why_unsuitable(host, guest))
    }

    fn why_unsuitable(&self, _host: &Host, guest: &Guest) -> Option<String> {
        let is_mute = guest.is_node && guest.finding.waits_for_cpus && !guest.shows_progress();
        let why = is_mute.then_some("its job sends too few packets by this host to show its progress");
        let why =
            why.or_else(|| why_no_gang(guest).filter(|_| guest.may_spin() && guest.finding.waits_for_cpus));
        why.filter(|_| !is_held(guest)).map(str::to_owned)
    }

    /// Until its vCPU overlap has been measured, a gang shows a plain CPU bottleneck.
    fn addresses(&self, guest: &Guest) -> bool {
        (guest.meta.gang || guest.is_node || guest.may_spin())
            && matches!(guest.finding.bottleneck, Bottleneck::CoScheduling | Bottleneck::Cpu)
    }

    fn owns(&self, knob: Knob) -> bool {
        knob == QUOTA
    }

    fn rule_values(&self, _host: &Host, guest: &Guest, rule: &Rule) -> Vec<(Knob, KnobValue)> {
        let most = rule.cpu_max.map(|cpus| (cpus * PERIOD_US as f64).round() as i64);
        let stricter = most.filter(|most| !guest.knobs.is_limited_to(QUOTA, *most));
        stricter.map(|most| (QUOTA, KnobValue::Number(most))).into_iter().collect()
    }

    fn apply_to_model(&self, _host: &Host, knob: Knob, value: &KnobValue, scheduling: &mut Scheduling) {
        let limit = value.number().filter(|&quota| knob == QUOTA && quota > 0);
        scheduling.limit = limit.map(|quota| quota as f64 / PERIOD_US as f64);
        scheduling.together = limit.map(|_| OVERLAP_IN_TURNS);
    }
}

impl Tried for Gang {
    fn plans(&self, host: &Host) -> Vec<Plan> {
        let mut waiting: Vec<&Guest> = host
            .present()
            .filter(|it| it.finding.waits_for_cpus && !is_held(it) && is_gang(it) && may_tune(host, it))
            .collect();
        if waiting.is_empty() {
            return Vec::new();
        }
        let turns = Turns::of(host, in_turns(host));
        waiting.retain(|guest| turns.is_crowded(guest));
        let plan = |recipe, guests: Vec<&Guest>, so_that: &str| {
            let beneficiary = neediest(guests.iter().copied())?.id;
            let steps = turns.steps(&guests, |guest| may_tune(host, guest));
            let mut what =
                format!("{} and the others take turns, so that {so_that}", names(guests.into_iter()));
            let light = names(changed(host, &steps).filter(|guest| !is_gang(guest)));
            if !light.is_empty() {
                what = format!(
                    "{what}, with shares for {light} that keep requests from waiting for those turns"
                );
            }
            Some(Plan::new(&SPEC, recipe, beneficiary, steps, what))
        };
        let (nodes, gangs): (Vec<&Guest>, Vec<&Guest>) = waiting.into_iter().partition(|guest| guest.is_node);
        let (mut unknown, mut known): (Vec<&Guest>, Vec<&Guest>) =
            gangs.into_iter().partition(|guest| guest.coupling() == Coupling::Unknown);
        known.retain(|guest| guest.finding.bottleneck == Bottleneck::CoScheduling);
        // A probe may yet tell without any change.
        unknown.retain(|guest| guest.is_counted() && !guest.spin.is_probed(host.now));
        let of_gangs = [
            plan(TAKE_TURNS, turns.fitting(&known), "the vCPUs of each job run at the same time"),
            plan(TRY_TURNS, turns.fitting(&unknown), "vCPUs that may be spinning run at the same time"),
        ];
        // Without messages no trial could show a gain.
        let nodes = || nodes.iter().copied().filter(|it| it.shows_progress() && it.is_always_busy());
        let of_job = |job: &str| {
            let nodes = nodes().filter(|guest| guest.job() == Some(job)).collect();
            plan(JOB_TURNS, nodes, &format!("all nodes of job {job} run at the same time"))
        };
        let jobs: BTreeSet<&str> = nodes().filter_map(Guest::job).collect();
        of_gangs.into_iter().chain(jobs.into_iter().map(of_job)).flatten().collect()
    }

    fn objection(&self, host: &Host, plan: &Plan) -> Option<String> {
        let (steps, limit) = (plan.steps.len(), host.max_changes());
        if steps > limit {
            return Some(format!(
                "needs {steps} changes, and policy.arbiter.changes_per_decision allows {limit}"
            ));
        }
        let why = "would cost its neighbours CPU time: they could not use what it leaves them";
        let gangs: Vec<&Guest> = changed(host, &plan.steps).filter(|guest| is_gang(guest)).collect();
        (!Turns::of(host, in_turns(host)).can_afford(&gangs)).then(|| why.to_owned())
    }

    fn why_pointless(&self, host: &Host, steps: &[Step]) -> Option<String> {
        let is_batch = |guest: &&Guest| {
            guest.coupling() == Coupling::Independent
                && !guest.is_node
                && steps.iter().any(|it| limits(it, guest))
        };
        let batch = names(host.present().filter(is_batch));
        (!batch.is_empty()).then(|| format!("the vCPUs of {batch} turn out not to wait for each other"))
    }

    fn expected_gain(&self, host: &Host, plan: &Plan, _modelled: f64) -> f64 {
        let gain = |guest: &Guest| {
            let term = host.score.term(guest.id)?;
            let saved =
                guest.finding.features.spinning - guest.coupling().loss_apart() * (1.0 - OVERLAP_IN_TURNS);
            Some(if plan.recipe == TAKE_TURNS {
                f64::from(term.weight) * term.speed * saved
            } else {
                JOB_GAIN * term.worth()
            })
        };
        changed(host, &plan.steps).filter(|guest| is_gang(guest)).filter_map(gain).sum::<f64>()
            / host.score.worth()
    }
}

impl Fitted for Gang {
    fn fit(&self, host: &Host) -> Vec<Step> {
        let held = || host.present().filter(|guest| is_held(guest) && has_its_quota(guest));
        if held().next().is_none() {
            return Vec::new();
        }
        let (gangs, turns) = (in_turns(host), Turns::of(host, in_turns(host)));
        let mut steps = turns.steps(&gangs, |guest| may_tune(host, guest));
        for guest in
            held().filter(|guest| host.may_tune(guest, SPEC.name) && gangs.iter().all(|it| it.id != guest.id))
        {
            if !has_shares(host, guest) {
                steps.extend(restore_steps(guest, self));
            } else if may_tune(host, guest) && steps.iter().all(|step| step.guest != guest.id) {
                steps.extend(turns::release(host, guest));
            }
        }
        steps
    }

    /// A gang's shares get it all of its quota, so its neighbours alone would pay for what the trial itself costs.
    fn scaled(&self, host: &Host, step: &Step, part: f64) -> Option<KnobValue> {
        let guest = host.guests.get(&step.guest)?;
        turns::scaled(step.to.number().filter(|_| limits(step, guest))?, part)
    }

    fn serves_neighbours(&self, guest: &Guest) -> bool {
        has_its_quota(guest)
    }
}

impl Monitor for Gang {
    fn needs_vcpu_overlap(&self, host: &Host, guest: &Guest) -> bool {
        matches!(guest.coupling(), Coupling::Spinning(_))
            && guest.may_spin()
            && !is_held(guest)
            && guest.is_held_back()
            && host.may_tune(guest, SPEC.name)
    }
}

/// Whether a quota that Trimtab sets on the guest is this family's. Otherwise it offsets a vCPU that could not be unplugged (`vcpus.rs`).
pub(super) fn has_its_quota(guest: &Guest) -> bool {
    guest.meta.gang || guest.takes_turns || guest.meta.vcpus_max.is_none()
}

/// Whether turns are for this guest.
fn is_gang(guest: &Guest) -> bool {
    guest.is_node
        || (guest.meta.gang && guest.known_vcpus() > 1)
        || (guest.may_spin() && why_no_gang(guest).is_none())
}

/// What speaks against turns that the admin has not asked for. A guest stands still between its turns, and no trial here would see what
/// that does to its clients, or to ranks on other hosts.
fn why_no_gang(guest: &Guest) -> Option<&'static str> {
    if guest.meta.gang || guest.is_node {
        None
    } else if guest.is_mpi() {
        Some("no other node of its job is known")
    } else if guest.finding.features.answers
        && (guest.coupling() == Coupling::Unknown || guest.traffic.talks())
    {
        Some("it exchanges messages, which would have to wait for its turns")
    } else if guest.definition.as_ref().is_some_and(|it| it.has_own_device) {
        Some("it may reach other hosts by a device of its own")
    } else if guest.definition.as_ref().is_some_and(|it| it.has_locked_memory) {
        Some("its memory is locked, so it may be a real-time guest")
    } else {
        (!has_its_quota(guest)).then_some("its quota is needed to try further vCPUs")
    }
}

/// Whether the step sets a quota that this guest can reach.
fn limits(step: &Step, guest: &Guest) -> bool {
    (step.guest, step.knob) == (guest.id, QUOTA)
        && ![KnobValue::Number(NO_LIMIT), turns::out_of_reach(guest)].contains(&step.to)
}

fn has_shares(host: &Host, guest: &Guest) -> bool {
    priority::shares(host, guest, 1).is_some()
}

fn is_held(guest: &Guest) -> bool {
    guest.knobs.held(QUOTA).is_some()
}

fn may_tune(host: &Host, guest: &Guest) -> bool {
    (guest.is_node || has_its_quota(guest)) && Gang.why_blocked(host, guest).is_none()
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
    [SPEC.name, priority::SPEC.name].into_iter().any(|family| host.why_forbidden(guest, family).is_some())
        || why_knobs_are_unusable(host, guest).is_some()
        || Gang.why_unsuitable(host, guest).is_some()
}

/// Whether a node would have to take turns if the job's other nodes did.
pub(crate) fn needs_turns(host: &Host, node: &Guest) -> bool {
    node.finding.waits_for_cpus && node.is_always_busy() && Turns::of(host, Vec::new()).is_crowded(node)
}

/// The working gangs whose quota is held.
fn in_turns(host: &Host) -> Vec<&Guest> {
    let works = |guest: &&Guest| guest.finding.role.is_active() && guest.is_node == guest.takes_turns;
    host.present()
        .filter(|guest| is_held(guest) && is_gang(guest) && may_tune(host, guest))
        .filter(works)
        .collect()
}

fn changed<'h>(host: &'h Host, steps: &[Step]) -> impl Iterator<Item = &'h Guest> {
    host.present().filter(|guest| steps.iter().any(|step| step.guest == guest.id))
}
