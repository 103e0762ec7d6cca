//! Priority: CPU shares (cgroup v1), CPU weight (v2), or the nice value if there are no cgroups.
//!
//! | recipe | change |
//! |---|---|
//! | `shares-by-weight` | every active guest's shares in proportion to its weight, but a light guest keeps its standing |
//! | `shares-x2`, `-x4`, `-x8` | guests that wait on I/O get so many times the shares of their weight, one step at a time |
//! | `io-first` | those whose vCPUs sleep meanwhile get 8 times the shares of their weight at once |
//! | `io-first-by-weight` | the same, and all others get shares by their weights |
//! | `services-first` | services that use less than they are entitled to get 32 times the shares of their weight; all of the above include this |
//! | `nice-by-weight` | without cgroups: the lighter an active guest is than the heaviest one, the nicer it is made |
//! | `nice-x2`, `-x4`, `-x8` | the same, guests that wait on I/O counting as so many times their weight, one step at a time |
//! | `nice-io-first` | whatever the weights, the others are made so nice that sleeping I/O guests and light services count 8 times |
//! | `shares-default` | back to where they were before Trimtab |
//!
//! One nice level is a factor of 1.25 per thread, or per guest with autogroups. Nice values never go below the
//! original, which would need privileges.

pub use crate::knob::cpu::{NICE, SHARES};

use super::{
    Controller, Family, Plan, Proof, Resource, Scope, Situation, Spec, Undo, Want, names, neediest,
    restore_steps, step,
};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::{Bottleneck, GuestRole};
use crate::knob::cpu::{GANG, NICE_STEP, QUOTA, RESERVATION};
use crate::knob::{Knob, KnobValue};
use crate::model::is_elastic;
use crate::objective::Term;
use crate::rates::Rates;
use crate::rules::Rule;
use crate::sample::DEFAULT_WEIGHT;
use crate::scheduling::{SharesRange, V1_DEFAULT, shares_range as range};
use crate::tuners::Tuner;
use std::collections::BTreeMap;
use trimtab_base::topology::CpuGroups;
use trimtab_base::units::GuestId;

/// The priority family.
pub static FAMILY: Family = Family {
    controllers: &[Spec { scope: Scope::Caches, ..Spec::new::<Priority>(Proof::Work) }],
    owns: |knob| knob == SHARES || knob == NICE,
    addresses: |guest| {
        let has_other_cure =
            matches!(guest.finding.bottleneck, Bottleneck::PinnedIn | Bottleneck::CoScheduling);
        guest.finding.waits_for_cpus && !has_other_cure
    },
    conflict: Tuner::ignores_weights,
    rule_values,
    ..Family::new("priority", Resource::Cpu, Undo::AtFinalStop)
};

/// The shares of a guest that mostly sleeps, as a multiple of its weight. They make it run sooner.
const SLEEPER_TIMES: u32 = 8;
/// The same for a service, whose tail goes on shrinking beyond that. With more than a gang of two has, the kernel would make room for it
/// by putting both of the gang's vCPUs on one CPU.
/// The shares only get it a CPU sooner, since its clients decide how much CPU time it uses.
const SERVICE_TIMES: u32 = 32;
/// Raised shares end when their guest uses this many times its entitlement.
pub(super) const OVERDRAWN: f64 = 1.05;

/// The factors by which I/O guests may be boosted.
const BOOSTS: [u32; 3] = [2, 4, 8];

/// The highest nice value.
const NICE_MAX: i64 = 19;

fn rule_values(host: &Host, guest: &Guest, rule: &Rule) -> Vec<(Knob, KnobValue)> {
    let shares = rule.weight.and_then(|weight| shares_for(host, guest, weight, 1));
    shares.map(|shares| (SHARES, shares)).into_iter().collect()
}

#[derive(Default)]
struct Priority;

impl Controller for Priority {
    fn observe(&self, host: &mut Host, _: &Rates) {
        let weights: Vec<_> = host.present().map(|guest| (guest.id, original_weight(host, guest))).collect();
        for (id, weight) in weights {
            host.guests.entry(id).and_modify(|guest| guest.original_weight = weight);
        }
    }

    fn propose(&self, host: &Host) -> Vec<Plan> {
        let Some(neediest_of_all) = neediest(host.present()) else { return Vec::new() };
        let mut plans: Vec<Plan> =
            by_weight(host).into_iter().chain([restore_plan(host, neediest_of_all)]).collect();
        let of = |role: GuestRole| {
            let lacks =
                |guest: &&Guest| guest.finding.role == role && !guest.serves() && !has_its_share(host, guest);
            neediest(host.present().filter(lacks))
        };
        if let Some(io) = of(GuestRole::Io).or_else(|| of(GuestRole::Mixed)) {
            // Offer only the next boost: the floors leave little room, the model is only accurate to a tenth, and the
            // first boost gains the most.
            plans
                .extend(BOOSTS.map(|times| boost(host, io, times)).into_iter().find(|p| favours_io(host, p)));
        }
        plans.extend(if uses_nice(host) {
            nice_io_first(host).into_iter().collect()
        } else {
            io_first(host)
        });
        // Those that wait longest come first, as far as a decision has room for them.
        let limit = host.max_changes();
        let mut services: Vec<&Guest> = tunable(host).filter(|guest| is_light_service(host, guest)).collect();
        services.sort_by(|a, b| b.loss().total_cmp(&a.loss()));
        let (services, raised): (Vec<&Guest>, Vec<Step>) =
            services.into_iter().filter_map(|guest| Some((guest, raise(host, guest)?))).take(limit).unzip();
        let what = format!(
            "the services get CPU shares for up to {SERVICE_TIMES} times their weight ({})",
            names(services.iter().copied())
        );
        // If nothing else remained of a plan, it would raise the services in another guest's name.
        let is_free = |step: &Step| !host.guests.get(&step.guest).is_some_and(is_set_by_gang);
        plans.retain(|plan| plan.steps.iter().any(is_free));
        for plan in plans
            .iter_mut()
            .filter(|plan| !plan.undoes && !raised.is_empty() && plan.steps.len() + raised.len() <= limit)
        {
            plan.steps.extend(raised.iter().cloned());
            plan.what = format!("{}, and {what}", plan.what);
        }
        plans.extend(neediest(services.into_iter()).map(|guest| plan("services-first", guest, raised, what)));
        plans.retain(|plan| plan.steps.len() <= limit);
        plans.iter_mut().for_each(|plan| plan.steps.retain(is_free));
        plans.retain(|plan| !plan.steps.is_empty());
        plans
    }

    /// Takes a sleeper's priority back as soon as it uses that to compute. A check would come too late for its neighbours.
    fn want(&mut self, host: &mut Host, situation: &Situation<'_>) -> Vec<Want> {
        let host = &*host;
        let computes = |guest: &Guest| {
            (guest.finding.role != GuestRole::Io || guest.finding.features.answers) && overdraws(host, guest)
        };
        let is_outranked = |guest: &Guest| {
            guest.knobs.held(NICE).is_some()
                && active(host).any(|other| computes(other) && is_far_ahead(other, guest))
        };
        let is_nice_unfair = active(host).any(is_outranked);
        let is_raised = |guest: &&Guest| {
            is_nice_unfair
                || guest.knobs.held(SHARES).is_some_and(|held| {
                    computes(guest)
                        && held.set > held.original
                        && shares(host, guest, SLEEPER_TIMES / 2).is_some_and(|half| held.set >= half)
                        && !is_set_by_gang(guest)
                })
        };
        let raised = host.present().filter(is_raised).filter(|guest| host.may_tune(guest, FAMILY.name));
        let why = "a guest that it favours has begun to take more CPU time than it is entitled to";
        let steps = raised.flat_map(|guest| restore_steps(guest, &FAMILY));
        let releases =
            steps.map(|Step { guest, knob, .. }| Want::Release { guest, knob, why, is_failure: true });
        // The newest decision about a guest counts.
        let kept = situation.kept.iter().flat_map(|kept| &kept.changes).filter(|step| step.knob == SHARES);
        let tried: BTreeMap<GuestId, i64> =
            kept.filter_map(|step| Some((step.guest, step.to.number()?))).collect();
        let others = tunable(host).filter(|guest| !is_raised(guest));
        let refits = others.filter_map(|guest| refit(host, guest, *tried.get(&guest.id)?));
        releases.chain(refits.map(Want::Value)).collect()
    }
}

/// Whether the guest has what it is entitled to and would take more, which could only come out of the others' entitlements.
fn has_its_share(host: &Host, guest: &Guest) -> bool {
    let part = host.config.arbiter.kept_part();
    !is_light(host, guest) && host.score.term(guest.id).is_some_and(|term| term.run >= part * term.entitled)
}

/// Fits a kept boost to its guest's entitlement: down while the guest takes CPU time that another is entitled to, and up again as far as it
/// was `tried`. Boosts come in factors of two, and CPU time follows shares by about their square root.
fn refit(host: &Host, guest: &Guest, tried: i64) -> Option<Step> {
    let (now, by_weight) = (guest.knobs.held(SHARES)?.set.number()?, shares(host, guest, 1)?.number()?);
    let is_steady = host.now.ms_since(guest.stable_since) >= host.config.identify.window_ms;
    let term =
        host.score.term(guest.id).filter(|_| tried > by_weight && is_steady && !is_set_by_gang(guest))?;
    let is_short = |term: &Term| term.run < host.config.arbiter.kept_part() * term.want.min(term.entitled);
    let mut elastic =
        active(host).filter(|other| is_elastic(other)).filter_map(|other| host.score.term(other.id));
    let takes = does_io(guest) && overdraws(host, guest) && elastic.any(is_short);
    let fitted = (now as f64 * (term.entitled / term.run).powi(2)) as i64;
    step(guest, SHARES, KnobValue::Number(fitted.clamp(by_weight, tried)))
        .filter(|_| takes || (now < tried && is_short(term)))
}

/// Whether the guest's shares follow a gang's turns.
fn is_set_by_gang(guest: &Guest) -> bool {
    [QUOTA, RESERVATION, SHARES].into_iter().any(|knob| guest.knobs.is_owned_by(knob, GANG))
}

/// Whether Trimtab's nice values favour one guest over the other far more than a higher weight would explain.
fn is_far_ahead(one: &Guest, other: &Guest) -> bool {
    let nicer_by = |guest: &Guest| {
        let held = guest.knobs.held(NICE);
        held.and_then(|held| Some(held.set.number()? - held.original.number()?)).unwrap_or(0) as f64
    };
    let by_weight = (f64::from(one.weight()) / f64::from(other.weight().max(1))).max(1.0);
    NICE_STEP.powf(nicer_by(other) - nicer_by(one)) >= by_weight * f64::from(SLEEPER_TIMES / 2)
}

/// Whether the guest mostly sleeps, and would not use all that it is entitled to however high its shares were.
pub(super) fn is_light(host: &Host, guest: &Guest) -> bool {
    host.score.term(guest.id).is_some_and(|term| {
        (term.serves || term.is_serial) && term.want * OVERDRAWN / f64::from(term.weight) < host.score.level
    })
}

/// Whether the guest uses more than it is entitled to.
pub(super) fn overdraws(host: &Host, guest: &Guest) -> bool {
    host.score.term(guest.id).is_some_and(|term| term.run > OVERDRAWN * term.entitled)
}

fn is_light_service(host: &Host, guest: &Guest) -> bool {
    guest.serves() && is_light(host, guest)
}

/// The weight implied by the guest's original CPU shares or nice value.
pub(crate) fn original_weight(host: &Host, guest: &Guest) -> Option<u32> {
    let unit = f64::from(DEFAULT_WEIGHT);
    let original = |knob| guest.knobs.original(knob)?.number();
    let weight = match (original(SHARES), original(NICE)) {
        (Some(shares), _) if is_v1_style(shares) => shares as f64 * unit / V1_DEFAULT as f64,
        (Some(shares), _) => shares as f64 * unit / range(host.cpu_groups)?.default as f64,
        (None, Some(nice)) => unit * NICE_STEP.powf(-nice as f64),
        (None, None) => return None,
    };
    Some(weight.round().max(1.0) as u32)
}

/// Converts shares between cgroup versions, preserving the weight. `None` if either side has no CPU controller.
pub fn translated(shares: i64, from: CpuGroups, to: CpuGroups) -> Option<i64> {
    // v1-style shares keep their v1 meaning even on a v2 host (see `V1_DEFAULT`).
    let v1_style = from != to && is_v1_style(shares);
    let (from, to) = (range(from)?, range(to)?);
    let default = if v1_style { V1_DEFAULT } else { from.default };
    let there = shares.saturating_mul(to.default).saturating_add(default / 2) / default;
    Some(there.clamp(to.min, to.max))
}

/// The default shares; `None` without a CPU controller.
pub fn usual(groups: CpuGroups) -> Option<i64> {
    range(groups).map(|range| range.default)
}

fn is_v1_style(shares: i64) -> bool {
    shares > 0 && shares % V1_DEFAULT == 0
}

/// The shares that correspond to the default weight. Follows the scale that most guests use, so that few need changing.
fn unit(host: &Host) -> Option<i64> {
    let default = range(host.cpu_groups)?.default;
    let own = host.present().filter_map(|guest| guest.knobs.original(SHARES)?.number());
    let (v1_style, others): (Vec<i64>, Vec<i64>) = own.partition(|own| is_v1_style(*own));
    Some(if v1_style.len() > others.len() { V1_DEFAULT } else { default })
}

/// If the guest has v1-style shares while most others have the default: its shares, and the equivalent on this host.
pub(crate) fn leftover_v1_shares(host: &Host, guest: &Guest) -> Option<(i64, i64)> {
    let own = guest.knobs.original(SHARES)?.number().filter(|own| is_v1_style(*own))?;
    let unit = unit(host).filter(|unit| *unit != V1_DEFAULT)?;
    // CloudStack's shares are cores times MHz, and may be a multiple of 1024 by chance.
    let others =
        host.present().filter(|it| it.id != guest.id).filter_map(|it| it.knobs.original(SHARES)?.number());
    let (usual, special): (Vec<i64>, Vec<i64>) = others.partition(|shares| *shares == unit);
    (usual.len() >= special.len()).then_some((own, own / V1_DEFAULT * unit))
}

/// The shares for `times` the guest's weight. The scale is fixed at the host's usual value, so that the result is also
/// right relative to untuned guests.
///
/// `None` if the original could not be restored: with systemd's `CPUWeight=idle` it reads as 0, which libvirt refuses
/// to set.
pub(super) fn shares(host: &Host, guest: &Guest, times: u32) -> Option<KnobValue> {
    shares_for(host, guest, guest.weight(), times)
}

/// The largest multiple of the guest's weight that its shares can be.
pub(super) fn most_times(host: &Host, guest: &Guest) -> u32 {
    let most = || Some(range(host.cpu_groups)?.max / shares(host, guest, 1)?.number()?);
    most().map_or(1, |times| times as u32)
}

fn shares_for(host: &Host, guest: &Guest, weight: u32, times: u32) -> Option<KnobValue> {
    let whole = i64::from(DEFAULT_WEIGHT);
    let SharesRange { min, max, .. } = range(host.cpu_groups)?;
    guest.knobs.original(SHARES)?.number().filter(|own| (min..=max).contains(own))?;
    let shares = (i64::from(weight) * i64::from(times) * unit(host)? + whole / 2) / whole;
    Some(KnobValue::Number(shares.clamp(min, max)))
}

fn active(host: &Host) -> impl Iterator<Item = &Guest> {
    host.present().filter(|guest| guest.finding.role.is_active())
}

fn tunable(host: &Host) -> impl Iterator<Item = &Guest> {
    active(host).filter(|guest| host.may_tune(guest, FAMILY.name))
}

/// Whether this host uses nice values instead of shares. They would count for nothing against a guest with a cgroup of its own.
fn uses_nice(host: &Host) -> bool {
    let any_has = |knob| host.present().any(|guest| guest.knobs.values.contains_key(&knob));
    any_has(NICE) && !any_has(SHARES)
}

/// Whether the guest qualifies for a boost.
fn does_io(guest: &Guest) -> bool {
    guest.finding.role.does_io() && !guest.serves()
}

fn plan(recipe: &str, beneficiary: &Guest, steps: Vec<Step>, what: String) -> Plan {
    Plan::new(FAMILY.name, recipe, beneficiary.id, steps, what)
}

/// The plan that sets priorities by weight. It is for the neediest of the guests whose priority rises against another's.
fn by_weight(host: &Host) -> Option<Plan> {
    let (recipe, steps, what) = if uses_nice(host) {
        let what = "the lighter a guest, the nicer its threads, in proportion to the weights";
        ("nice-by-weight", nice_steps(host, 1), what)
    } else {
        ("shares-by-weight", weight_steps(host), "CPU shares in proportion to the weights")
    };
    let factors: BTreeMap<GuestId, f64> =
        steps.iter().filter_map(|step| Some((step.guest, factor(step)?))).collect();
    let factor = |guest: &Guest| factors.get(&guest.id).copied().unwrap_or(1.0);
    let least = active(host).map(factor).fold(f64::INFINITY, f64::min);
    // If all change alike, they change against the host's other processes.
    let above = |least: f64| {
        neediest(active(host).filter(|guest| factor(guest) > least && !is_light_service(host, guest)))
    };
    let beneficiary = above(least).or_else(|| above(1.0))?;
    Some(plan(recipe, beneficiary, steps, what.to_owned()))
}

/// The steps that set shares by weight. A light guest has less than it is entitled to, and lower shares would only make it wait longer. So
/// it keeps at least its standing against the others. Services are raised apart from this.
fn weight_steps(host: &Host) -> Vec<Step> {
    let values = |guest: &Guest| Some((guest.knobs.number(SHARES)?, shares(host, guest, 1)?.number()?));
    let others = tunable(host).filter(|guest| !is_light(host, guest)).filter_map(values);
    let (before, after) = others.fold((0, 0), |sum, (now, due)| (sum.0 + now, sum.1 + due));
    let by_weight = |guest: &Guest| {
        let (now, by_weight) = values(guest)?;
        let standing = if is_light(host, guest) { now.max(now * after / i64::max(before, 1)) } else { 0 };
        step(guest, SHARES, KnobValue::Number(by_weight.max(standing).min(range(host.cpu_groups)?.max)))
    };
    tunable(host).filter(|guest| !is_light_service(host, guest)).filter_map(by_weight).collect()
}

/// The factor by which a step changes the guest's weight in the scheduler.
fn factor(step: &Step) -> Option<f64> {
    let (from, to) = (step.from.number()? as f64, step.to.number()? as f64);
    Some(if step.knob == NICE { NICE_STEP.powf(from - to) } else { to / from.max(1.0) })
}

fn boost(host: &Host, io: &Guest, times: u32) -> Plan {
    if uses_nice(host) {
        let what =
            format!("the others so nice that guests that wait on I/O count {times} times their weight");
        return plan(&format!("nice-x{times}"), io, nice_steps(host, times), what);
    }
    let boosted = tunable(host).filter(|guest| does_io(guest));
    let steps = boosted.filter_map(|guest| step(guest, SHARES, shares(host, guest, times)?)).collect();
    let what = format!("the guests that wait on I/O get CPU shares for {times} times their weight");
    plan(&format!("shares-x{times}"), io, steps, what)
}

/// Whether the guest sleeps while it waits for its own I/O.
fn waits_for_io(guest: &Guest) -> bool {
    guest.finding.role == GuestRole::Io && !guest.serves()
}

/// The step that gives a guest the shares of one that mostly sleeps, unless it has them.
fn raise(host: &Host, guest: &Guest) -> Option<Step> {
    let times = if guest.serves() { SERVICE_TIMES } else { SLEEPER_TIMES };
    step(guest, SHARES, shares(host, guest, times)?).filter(|step| step.to > step.from)
}

/// The largest boost at once, without and with the weights. Single steps may each be too small to measure, and weights alone can make a
/// writer wait longer.
fn io_first(host: &Host) -> Vec<Plan> {
    let (raised, steps): (Vec<&Guest>, Vec<Step>) = tunable(host)
        .filter(|guest| waits_for_io(guest) && !has_its_share(host, guest))
        .filter_map(|guest| Some((guest, raise(host, guest)?)))
        .unzip();
    let Some(io) = neediest(raised.into_iter()) else { return Vec::new() };
    let what = format!("the guests that wait on I/O get CPU shares for {SLEEPER_TIMES} times their weight");
    let mut others = weight_steps(host);
    others.retain(|step| !host.guests.get(&step.guest).is_some_and(waits_for_io));
    let by_weight = (!others.is_empty()).then(|| {
        let what = format!("{what}, the others in proportion to their weights");
        plan("io-first-by-weight", io, [steps.clone(), others].concat(), what)
    });
    [plan("io-first", io, steps, what)].into_iter().chain(by_weight).collect()
}

/// Nice values count for each thread, so those by weight can starve a narrow guest. This plan keeps the others' ratios as they were.
fn nice_io_first(host: &Host) -> Option<Plan> {
    let sleeps = |guest: &Guest| waits_for_io(guest) || is_light_service(host, guest);
    let steps = nice_steps_by(host, |guest| if sleeps(guest) { f64::from(SLEEPER_TIMES) } else { 1.0 });
    let io = neediest(active(host).filter(|guest| waits_for_io(guest)));
    let what = format!(
        "the others so nice that guests that wait on I/O or for requests count {SLEEPER_TIMES} times"
    );
    Some(plan(
        "nice-io-first",
        io.or_else(|| neediest(active(host).filter(|guest| sleeps(guest))))?,
        steps,
        what,
    ))
}

/// Whether every step shifts priority towards the I/O guests.
fn favours_io(host: &Host, plan: &Plan) -> bool {
    let favours = |step: &Step| match step.knob {
        NICE => (step.to < step.from) == host.guests.get(&step.guest).is_some_and(does_io),
        _ => step.to > step.from,
    };
    !plan.steps.is_empty() && plan.steps.iter().all(favours)
}

/// Steps that set nice values in proportion to the weights, with those of I/O guests multiplied by `times`.
fn nice_steps(host: &Host, times: u32) -> Vec<Step> {
    nice_steps_by(host, |guest| {
        f64::from(guest.weight().max(1)) * if does_io(guest) { f64::from(times) } else { 1.0 }
    })
}

/// Steps that set nice values by what each guest `weighs`. The heaviest keeps its original value.
fn nice_steps_by(host: &Host, weighs: impl Fn(&Guest) -> f64 + Copy) -> Vec<Step> {
    let max = active(host).map(weighs).fold(1.0, f64::max);
    let nicer = |guest: &Guest| {
        let original = guest.knobs.original(NICE)?.number()?;
        let steps = (max / weighs(guest)).log(NICE_STEP).round() as i64;
        step(guest, NICE, KnobValue::Number((original + steps).min(NICE_MAX)))
    };
    tunable(host).filter_map(nicer).collect()
}

fn restore_plan(host: &Host, neediest: &Guest) -> Plan {
    let what = "every priority back to what it was before Trimtab".to_owned();
    let tunable = host.present().filter(|guest| host.may_tune(guest, FAMILY.name));
    let steps = tunable.flat_map(|guest| restore_steps(guest, &FAMILY)).collect();
    Plan { undoes: true, ..plan("shares-default", neediest, steps, what) }
}
