//! Gang: makes the vCPUs of an MPI guest run at the same time (docs/internals/algorithms/gang.md).
//!
//! | recipe | change |
//! |---|---|
//! | `take-turns` | each gang gets 8 times the shares of its weight (the next one 64 times) and a limit on the whole guest: what it is entitled to, per 100 ms |
//! | `job-turns` | the same for the nodes of a job, always at 8 times; the daemon has their 100 ms begin by the wall clock, on all hosts at once |
//!
//! Ranks spin while they wait for one whose vCPU is descheduled. With high shares, all the guest's vCPUs run together
//! until the quota hands the rest of the period to its neighbours. The quota is refitted every tick and has no effect
//! without competition. Only guests with `<job gang="yes">` in their metadata, and nodes of jobs, are tuned, unless the admin has set a quota.

use super::{
    Family, Fitted, Kind, Monitor, Plan, Recipe, Scheduling, Spec, Tried, Undo, names, neediest, priority,
    restore_steps, step,
};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::{Bottleneck, GuestRole};
use crate::knob::{Knob, KnobValue, Name};
use crate::objective::Term;
use crate::rules::Rule;
use crate::share::fair_shares;
use crate::tuners::Tuner;
use std::collections::BTreeSet;

/// Static description of the gang family.
pub static SPEC: Spec = Spec {
    fitted: Some(&Gang),
    monitor: Some(&Gang),
    conflict: Tuner::ignores_weights,
    borrows: Some(priority::SHARES),
    coschedules: true,
    // The model does not know a job's other hosts: it takes the neighbours for the ones that gain.
    recipes: &[Recipe {
        is_for: |_| true,
        is_modelled: false,
        on_all_nodes: Some(QUOTA),
        ..Recipe::new(JOB_TURNS)
    }],
    ..Spec::new("gang", "cpu", Undo::AtEveryExit, Kind::Tried(&Gang))
};

/// CPU time that the whole guest may use in 100 ms, in microseconds; [`NO_LIMIT`] where nothing limits it.
pub const QUOTA: Knob = Name::new("cpu.quota");
/// Value of [`QUOTA`] without a limit.
pub const NO_LIMIT: i64 = -1;
/// The period that [`QUOTA`] is for, in microseconds.
pub const PERIOD_US: i64 = 100_000;

/// The recipe for the nodes of a job.
pub const JOB_TURNS: &str = "job-turns";

/// What turns are taken to bring a job. The model knows only this host; two nodes beside a burner each gained 0.5 to 0.9.
const JOB_GAIN: f64 = 0.3;
/// A gang's shares as a multiple of its weight. At 64 and 256 the ranks were no faster and their neighbours slower.
const SHARES_TIMES: u32 = 8;
/// The number of priority levels above the first gang's. Further gangs share the top one.
const GANGS_MAX: usize = 2;
/// The measured fraction of a gang's CPU time in which its vCPUs overlap when it takes turns (docs/internals/algorithms/gang.md).
const OVERLAP_IN_TURNS: f64 = 0.8;
/// The quota as a fraction of the entitlement. CPUs idle briefly between turns, which would otherwise cost the
/// neighbours a tenth. A single vCPU leaves none idle.
const QUOTA_FRACTION: f64 = 0.95;
/// The fraction of their CPU time that the neighbours must keep.
const NEIGHBOURS_KEEP: f64 = 0.9;
/// The quota is rewritten only if it is off by more than this fraction, to save libvirt calls.
const REFIT_TOLERANCE: f64 = 0.1;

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
        why.or_else(|| match guest.knobs.original(QUOTA).and_then(KnobValue::number) {
            Some(NO_LIMIT) => {
                (!has_shares(host, guest)).then(|| "its CPU shares cannot be changed".to_owned())
            }
            Some(most) => {
                let most = most as f64 / PERIOD_US as f64;
                Some(format!("it is limited to {most:.2} CPUs by its admin"))
            }
            None => Some("its vCPUs are limited by its admin, or it has no control group".to_owned()),
        })
        .or_else(|| self.why_unsuitable(host, guest))
    }

    fn why_unsuitable(&self, _host: &Host, guest: &Guest) -> Option<String> {
        let is_mute = guest.is_node && guest.finding.waits_for_cpus && !guest.shows_progress();
        (is_mute && !is_held(guest))
            .then(|| "its job sends too few packets by this host to show its progress".to_owned())
    }

    /// Until its vCPU overlap has been measured, a gang shows a plain CPU bottleneck.
    fn addresses(&self, guest: &Guest) -> bool {
        (guest.meta.gang || guest.is_node)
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
        let plan = |recipe, guests: Vec<&Guest>, so_that: &str| {
            let steps = guests.iter().flat_map(|guest| turn_steps(host, guest)).collect();
            let what =
                format!("{} and the others take turns, so that {so_that}", names(guests.iter().copied()));
            Some(Plan::new(&SPEC, recipe, neediest(guests.into_iter())?.id, steps, what))
        };
        let of_gangs =
            plan("take-turns", badly_coscheduled(host), "the vCPUs of each job run at the same time");
        let jobs: BTreeSet<&str> = crowded_nodes(host).filter_map(Guest::job).collect();
        let of_job = |job: &str| {
            let nodes = crowded_nodes(host).filter(|guest| guest.job() == Some(job)).collect();
            plan(JOB_TURNS, nodes, &format!("all nodes of job {job} run at the same time"))
        };
        of_gangs.into_iter().chain(jobs.into_iter().filter_map(of_job)).collect()
    }

    fn objection(&self, host: &Host, plan: &Plan) -> Option<String> {
        let why = "would cost its neighbours CPU time: they could not use what it leaves them";
        let gangs = if plan.recipe == JOB_TURNS {
            vec![changed(host, plan).collect()]
        } else {
            badly_coscheduled(host).into_iter().map(|guest| vec![guest]).collect()
        };
        (!leaves_enough(host, &gangs)).then(|| why.to_owned())
    }

    fn expected_gain(&self, host: &Host, plan: &Plan, modelled: f64) -> f64 {
        let worth =
            || changed(host, plan).filter_map(|it| host.score.term(it.id)).map(Term::worth).sum::<f64>();
        if plan.recipe == JOB_TURNS { JOB_GAIN * worth() / host.score.worth() } else { modelled }
    }
}

impl Fitted for Gang {
    fn fit(&self, host: &Host) -> Vec<Step> {
        let nodes = host.present().filter(|guest| guest.takes_turns && may_take_turns(host, guest));
        let turns = tunable(host)
            .chain(nodes)
            .filter(|guest| is_held(guest))
            .flat_map(|guest| turn_steps(host, guest));
        let is_only_limited = |guest: &&Guest| {
            (is_gang(guest) || guest.takes_turns)
                && is_held(guest)
                && !has_shares(host, guest)
                && host.may_tune(guest, SPEC.name)
        };
        turns
            .chain(host.present().filter(is_only_limited).flat_map(|guest| restore_steps(guest, self)))
            .collect()
    }

    /// On any other guest, the quota only offsets a vCPU that could not be unplugged (`vcpus.rs`).
    fn serves_neighbours(&self, guest: &Guest) -> bool {
        guest.meta.gang || guest.takes_turns
    }
}

impl Monitor for Gang {
    fn needs_vcpu_overlap(&self, host: &Host, guest: &Guest) -> bool {
        is_gang(guest) && !is_held(guest) && guest.is_held_back() && host.may_tune(guest, SPEC.name)
    }
}

/// Whether the guest is marked as a gang, has several vCPUs and supports a quota.
fn is_gang(guest: &Guest) -> bool {
    guest.meta.gang && guest.vcpus.is_some_and(|vcpus| vcpus > 1) && guest.knobs.values.contains_key(&QUOTA)
}

fn has_shares(host: &Host, guest: &Guest) -> bool {
    priority::shares(host, guest, SHARES_TIMES).is_some()
}

fn is_held(guest: &Guest) -> bool {
    guest.knobs.held(QUOTA).is_some()
}

/// The active gangs that may be tuned.
fn tunable(host: &Host) -> impl Iterator<Item = &Guest> {
    host.present().filter(|guest| is_gang(guest) && may_take_turns(host, guest))
}

fn may_take_turns(host: &Host, guest: &Guest) -> bool {
    guest.finding.role.is_active() && Gang.why_blocked(host, guest).is_none()
}

/// The nodes that spin, wait for CPUs and do not take turns yet. Without messages no trial could show a gain.
fn crowded_nodes(host: &Host) -> impl Iterator<Item = &Guest> {
    let is_crowded =
        |it: &&Guest| it.is_node && it.shows_progress() && it.is_always_busy() && it.finding.waits_for_cpus;
    let may = |it: &&Guest| !is_held(it) && may_take_turns(host, it) && !has_all(entitlement(host, it));
    host.present().filter(is_crowded).filter(may)
}

fn changed<'h>(host: &'h Host, plan: &Plan) -> impl Iterator<Item = &'h Guest> {
    host.present().filter(|guest| plan.steps.iter().any(|step| step.guest == guest.id))
}

/// The gangs whose vCPUs rarely overlap and that do not take turns yet.
fn badly_coscheduled(host: &Host) -> Vec<&Guest> {
    let badly_coscheduled =
        |guest: &&Guest| guest.finding.bottleneck == Bottleneck::CoScheduling && !is_held(guest);
    tunable(host).filter(badly_coscheduled).collect()
}

/// The CPUs that the guest can use, and those that it is entitled to.
fn entitlement(host: &Host, guest: &Guest) -> (f64, f64) {
    let vcpus = f64::from(guest.vcpus.unwrap_or(1)).min(host.cpus().len() as f64);
    (vcpus, fair_shares(host).get(&guest.id).copied().unwrap_or(vcpus))
}

fn has_all((vcpus, fair): (f64, f64)) -> bool {
    fair >= vcpus * (1.0 - REFIT_TOLERANCE)
}

/// The steps that set a gang's quota and shares. Without competition it gets its original shares and a quota above its
/// size; the quota stays held so that fitting continues.
fn turn_steps(host: &Host, guest: &Guest) -> Vec<Step> {
    let (vcpus, fair) = entitlement(host, guest);
    let alone = has_all((vcpus, fair));
    // A refit keeps libvirt busy, so a quota that followed every burst of other processes would chase its own.
    let usual = host.usual_capacity.map_or(fair, |usual| fair * usual / host.capacity().max(1e-9));
    let fraction = if vcpus > 1.0 { QUOTA_FRACTION } else { 1.0 };
    let cpus = if alone { f64::from(guest.vcpus.unwrap_or(1)) + 1.0 } else { fraction * usual };
    let quota = (cpus * 100.0).round() as i64 * (PERIOD_US / 100);
    let now = guest.knobs.number(QUOTA).unwrap_or(NO_LIMIT);
    let fits = is_held(guest) && (quota as f64 / now as f64 - 1.0).abs() <= REFIT_TOLERANCE;
    let shares = if alone {
        guest.knobs.original(priority::SHARES).cloned()
    } else {
        // Give each gang different shares, or their turns would interleave.
        let before =
            tunable(host).filter(|other| other.id < guest.id && !guest.is_node).count().min(GANGS_MAX);
        priority::shares(host, guest, SHARES_TIMES.pow(1 + before as u32))
    };
    let limit = if fits { None } else { step(guest, QUOTA, KnobValue::Number(quota)) };
    let shares = shares.and_then(|shares| step(guest, priority::SHARES, shares));
    limit.into_iter().chain(shares).collect()
}

/// Whether the neighbours would keep enough CPU time. They get the remaining CPUs during a gang's turn and all CPUs
/// afterwards, but can use only one per busy thread. So a single busy vCPU beside a host-wide gang may drop from a full
/// CPU to half of one. The guests of each of the `gangs` run at the same time.
fn leaves_enough(host: &Host, gangs: &[Vec<&Guest>]) -> bool {
    let cpus = host.cpus().len() as f64;
    let fair = fair_shares(host);
    let others = host.present().filter(|guest| gangs.iter().flatten().all(|it| it.id != guest.id));
    let (mut run, mut wide) = (0.0, 0.0);
    for guest in others.filter(|guest| guest.finding.role.is_active()) {
        let features = &guest.finding.features;
        run += features.run;
        // Serial I/O uses only one CPU at a time.
        wide += if guest.finding.role == GuestRole::Io { 1.0 } else { features.vcpu().0 + features.vcpu().1 };
    }
    let (mut busy, mut left) = (0.0, 0.0);
    for gang in gangs {
        let vcpus = f64::from(gang.iter().map(|it| it.known_vcpus()).sum::<u32>()).min(cpus);
        let part = gang.iter().filter_map(|it| fair.get(&it.id)).sum::<f64>() / vcpus;
        busy += part;
        left += part * (cpus - vcpus).min(wide);
    }
    left + (1.0 - busy).max(0.0) * cpus.min(wide) >= NEIGHBOURS_KEEP * run
}
