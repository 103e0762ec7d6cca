//! An analytic model of CPU sharing that predicts what each guest would get under a plan.
//!
//! A trial takes seconds and can hurt, so useless and harmful plans must be filtered out first. *Elastic* (CPU-bound)
//! guests use whatever they get, by weighted max-min sharing within their affinities. *Latency* guests (serial I/O,
//! light load) are slowed by every wait, which grows with the number and weight of the runnable competitors on their
//! CPUs.
//!
//! The model only predicts the factor by which current measurements change. The unit is CPUs. Its constants are fitted to a writer
//! and two burners (emulated, cgroup v1, 2 CPUs), with 2 to 64 times the shares and with pins. It tends to underestimate gains, which
//! delays a trial but hurts no guest.

mod load;
mod shortfall;
mod spread;

pub use load::{CpuLoad, CpuUse, cpu_loads, cpu_uses};

use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::{GuestRole, cache};
use crate::knob::{Knob, KnobValue};
use crate::objective::{Score, Term, score};
use crate::sample::ThreadRole;
use crate::scheduling::{OVERLAP_IN_TURNS, Scheduling};
use crate::share::{Claim, fill};
use spread::spread;
use std::collections::BTreeMap;
use std::ops::Range;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// How much a guest's own threads count as competitors. The stages of a serial pipeline rarely run at once.
const SELF_COMPETITION: f64 = 0.3;
/// The fraction of the wait that shares cannot remove: a woken thread of any weight sometimes waits for a tick or a
/// preemption point.
const UNAVOIDABLE_WAIT: f64 = 0.2;
/// Scales the competition when all of a guest's threads share one CPU, where they queue once rather than at every
/// hand-over. Measured: a writer pinned to one of two busy CPUs lost 0.50 and 0.52 of what it lost unpinned, and under
/// 0.3 with 4 or 8 times the shares.
const SINGLE_CPU_FACTOR: f64 = 0.6;

/// The part of its wake-ups at which a thread that does I/O misses idler CPUs in other caches: Linux looks for an idle CPU only
/// within one last-level cache (`select_idle_sibling`).
const STAYS_IN_CACHE: f64 = 0.5;

/// On at least this many CPUs that only serve I/O, a woken thread mostly finds an idle one. That is assumed, not measured.
const SERVING_MIN: f64 = 4.0;

/// The predicted effect of a plan.
#[derive(Clone, Debug, PartialEq)]
pub struct Prediction {
    /// Expected score.
    pub score: Score,
}

impl Prediction {
    /// Relative gain of the objective over `now`.
    pub fn gain(&self, now: &Score) -> f64 {
        match (self.score.value, now.value) {
            (Some(then), Some(now)) if now > 0.0 => then / now - 1.0,
            _ => 0.0,
        }
    }
    /// Guests that the plan would push below their floor, or deeper below it.
    pub fn harmed<'a>(&'a self, now: &'a Score) -> impl Iterator<Item = GuestId> + 'a {
        self.score.below().filter_map(|t| {
            let before = now.term(t.guest).map_or(0.0, Term::missing);
            (t.missing() > before + 0.01 * t.floor).then_some(t.guest)
        })
    }
    /// The total shortfall against the floors, in CPUs.
    pub fn missing(&self) -> f64 {
        self.score.terms.iter().map(Term::missing).sum()
    }
}

/// Threads of one guest with one affinity.
struct Class {
    guest: usize,
    affinity: CpuSet,
    /// The measured run time.
    run: f64,
    /// The measured run time plus wait time.
    runnable: f64,
    /// The number of thread roles in the class.
    threads: f64,
    /// Whether a vCPU is among them that runs for whole time slices.
    computes: bool,
    /// Whether it waits for CPUs, and takes any that it may use as soon as that is idle.
    fills: bool,
}

/// A guest-wide CPU quota.
struct Limit {
    /// CPU time that it may use, in CPUs.
    cpus: f64,
    /// If the guest takes turns with its neighbours, the fraction of its CPU time in which its vCPUs overlap.
    together: Option<f64>,
    /// The part of the time that is reserved for each of its vCPUs.
    reserved: Option<f64>,
}

/// The model's result for one guest, before calibration.
#[derive(Clone, Copy)]
struct Raw {
    /// CPU that it gets.
    run: f64,
    /// Its speed relative to running alone.
    speed: f64,
    /// Runnable threads that one of its vCPUs meets on its CPU.
    crowd: f64,
    /// The speed of its threads beside their SMT siblings, over that on cores of their own.
    core_speed: f64,
    /// The mean of [`Guest::nearness`] over the time that it runs.
    nearness: f64,
    /// If the guest takes turns with its neighbours, the fraction of its CPU time in which its vCPUs overlap.
    together: Option<f64>,
}

/// The model's result for the current knob values, against which plans are compared.
pub struct Baseline {
    raw: Vec<Raw>,
    competition: Vec<f64>,
}

/// An elastic guest whose share covers this fraction of its demand has enough. Any loss that remains is due to
/// crowding. That has not been checked on real guests, and its only effect is that `pin-all` gets a trial.
const SATISFIED: f64 = 0.999;

impl Baseline {
    /// Evaluates the present host.
    pub fn of(host: &Host) -> Self {
        let (raw, competition) = evaluate(host, &BTreeMap::new(), None);
        Self { raw, competition }
    }

    fn evaluate(&self, host: &Host, steps: &[Step]) -> Vec<Raw> {
        let changed: Changed<'_> = steps.iter().map(|c| ((c.guest, c.knob), &c.to)).collect();
        evaluate(host, &changed, Some(&self.competition)).0
    }

    /// Predicts the effect of `steps`; `None` if no guest is active.
    pub fn predict(&self, host: &Host, steps: &[Step]) -> Option<Prediction> {
        let raw = self.evaluate(host, steps);
        let mut terms = Vec::new();
        for (i, guest) in host.present().enumerate() {
            let Some(mut term) = guest.term() else { continue };
            let (now, then, speed, run) = (self.raw[i], raw[i], term.speed, term.run);
            let factor = |then: f64, now: f64| if now > 1e-9 { then / now } else { 1.0 };
            let spinning = guest.finding.features.spinning;
            if let Some(together) = then.together.filter(|_| now.together.is_none() && spinning > 0.0) {
                let left = guest.coupling().loss_apart() * (1.0 - together);
                term.other_loss = 1.0 - (1.0 - guest.finding.lost.cache) * (1.0 - left.min(spinning));
            }
            (term.speed, term.run) = if term.serves {
                ((speed * factor(then.speed, now.speed)).clamp(0.0, 1.0), run)
            } else if is_elastic(guest) && now.speed.min(then.speed) >= SATISFIED {
                let freed = slowed(speed, now.crowd, then.crowd);
                (freed, run * factor(freed, speed))
            } else {
                ((speed * factor(then.speed, now.speed)).clamp(0.0, 1.0), run * factor(then.run, now.run))
            };
            // Only throughput shows this in any trial.
            if term.is_serial {
                let on_cpus = (run / speed.max(0.01)).min(1.0);
                let takes = 1.0 + on_cpus * (now.core_speed / then.core_speed - 1.0);
                term.other_loss = (1.0 - (1.0 - term.other_loss) / takes).max(0.0);
            }
            terms.push(term);
        }
        let scored = score(terms, host.capacity(), host.config.arbiter.floor_pct);
        scored.value.is_some().then_some(Prediction { score: scored })
    }
}

/// The new speed when the competition changes from `now` to `then`, assuming that lost time is proportional to it.
fn slowed(speed: f64, now: f64, then: f64) -> f64 {
    let ratio = if now > 1e-6 { (then / now).clamp(0.02, 50.0) } else { 1.0 };
    1.0 / (1.0 + (1.0 / speed.clamp(0.01, 1.0) - 1.0) * ratio)
}

/// Whether a guest takes all CPU that it is given, so that its speed is its share.
pub(crate) fn is_elastic(subject: &Guest) -> bool {
    match subject.finding.role {
        GuestRole::Io | GuestRole::Idle => false,
        // Without measurements, assume the worst.
        GuestRole::Unknown => true,
        GuestRole::Cpu | GuestRole::Mixed => subject.finding.features.busiest_vcpu() >= 0.9,
    }
}

/// Hypothetical knob values that replace the current ones.
type Changed<'a> = BTreeMap<(GuestId, Knob), &'a KnobValue>;

/// The raw result and the competition of each guest. `reference` is the baseline's competition, or `None` when
/// computing the baseline.
fn evaluate(host: &Host, changed: &Changed<'_>, reference: Option<&[f64]>) -> (Vec<Raw>, Vec<f64>) {
    let cpus: Vec<u32> = host.topology.cpus.iter().map(|c| c.cpu).collect();
    let subjects: Vec<&Guest> = host.present().collect();
    let (classes, weights, limits) = classes(host, &subjects, changed);
    let runnable: Vec<f64> = sum_by_guest(subjects.len(), &classes, |c| c.runnable);
    let loads: Vec<(&CpuSet, f64)> = classes
        .iter()
        .map(|c| (&c.affinity, weights[c.guest] * c.runnable / runnable[c.guest].max(1e-9)))
        .collect();
    let mut spread = spread(&cpus, &loads);
    let spans_caches = |class: &Class| {
        let mut caches =
            host.topology.cpus.iter().filter(|it| class.affinity.contains(it.cpu)).map(|it| it.llc);
        caches.next().is_some_and(|first| caches.any(|llc| llc != first))
    };
    for (n, class) in classes.iter().enumerate() {
        if !class.computes && spread.parts[n].len() > 1 && spans_caches(class) {
            spread.even_out(n, STAYS_IN_CACHE);
        }
    }
    let competition = competition(&classes, &spread, &weights, host.wants_service_cores());
    let run_now: Vec<f64> = sum_by_guest(subjects.len(), &classes, |c| c.run);
    // A latency guest's speed follows from its waiting, and its demand from its speed.
    let speeds: Vec<f64> = (0..subjects.len())
        .map(|g| {
            let now = reference.map_or(competition[g], |r| r[g]);
            slowed(subjects[g].finding.cpu_speed().unwrap_or(1.0), now, competition[g])
        })
        .collect();
    let claims: Vec<Claim> = classes
        .iter()
        .map(|c| {
            let s = subjects[c.guest];
            let demand = if is_elastic(s) {
                c.runnable * (limits[c.guest].cpus / runnable[c.guest].max(1e-9)).min(1.0)
            } else if s.serves() {
                c.run
            } else {
                c.run / s.finding.cpu_speed().unwrap_or(1.0).clamp(0.01, 1.0) * speeds[c.guest]
            };
            Claim {
                affinity: c.affinity.clone(),
                demand,
                weight: weights[c.guest] * c.runnable / runnable[c.guest].max(1e-9),
            }
        })
        .collect();
    let got = fill(&claims);
    let crowds = crowds(&classes, &spread, subjects.len());
    let core_speeds = core_speeds(host, &classes, &spread, &got);
    let nearness = shortfall::nearness(host, &subjects, &classes, &spread);
    let mut raw = Vec::with_capacity(subjects.len());
    for g in 0..subjects.len() {
        let mine = || classes_of(&classes, g);
        let run: f64 = mine().map(|i| got[i]).sum();
        let demand: f64 = mine().map(|i| claims[i].demand).sum();
        let speed = if is_elastic(subjects[g]) {
            run / runnable[g].min(cpus.len() as f64).max(1e-9)
        } else {
            speeds[g] * if demand > 1e-9 { run / demand } else { 1.0 }
        };
        raw.push(Raw {
            run: if run_now[g] > 0.0 { run } else { 0.0 },
            speed,
            crowd: crowds[g],
            core_speed: 1.0 - mine().map(|i| got[i] * (1.0 - core_speeds[i])).sum::<f64>() / run.max(1e-9),
            nearness: mine().map(|i| got[i] * nearness[i]).sum::<f64>() / run.max(1e-9),
            together: limits[g].together,
        });
    }
    (raw, competition)
}

/// The positions of a guest's classes, which are in the order of the guests.
fn classes_of(classes: &[Class], guest: usize) -> Range<usize> {
    classes.partition_point(|c| c.guest < guest)..classes.partition_point(|c| c.guest <= guest)
}

fn sum_by_guest(n: usize, classes: &[Class], value: impl Fn(&Class) -> f64) -> Vec<f64> {
    let mut sums = vec![0.0; n];
    for class in classes {
        sums[class.guest] += value(class);
    }
    sums
}

/// The thread classes, and each guest's weight and quota, under the changed knobs.
fn classes(host: &Host, guests: &[&Guest], changed: &Changed<'_>) -> (Vec<Class>, Vec<f64>, Vec<Limit>) {
    let usable = host.cpus();
    let scale = usable.len() as f64 / host.capacity().max(1e-9);
    let (mut classes, mut weights, mut limits) = (Vec::<Class>::new(), Vec::new(), Vec::new());
    for (guest, subject) in guests.iter().enumerate() {
        let scheduling = Scheduling::of(host, subject, |knob| changed.get(&(subject.id, knob)).copied());
        weights.push(scheduling.weight);
        // The model shares out all CPUs, including the part that other processes use, so scale the quota to match.
        let cpus = scheduling.limit.map_or(f64::INFINITY, |limit| limit * scale);
        limits.push(Limit {
            cpus,
            together: scheduling.limit.map(|_| OVERLAP_IN_TURNS),
            reserved: scheduling.reserved,
        });
        if subject.finding.role == GuestRole::Idle {
            continue;
        }
        let affinity = |role: ThreadRole| {
            let set = scheduling.cpus_of(role).map(|set| set.and(&usable)).filter(|set| !set.is_empty());
            set.unwrap_or_else(|| usable.clone())
        };
        let fills = is_elastic(subject) && subject.finding.waits_for_cpus;
        let mut add = |role: ThreadRole, run: f64, runnable: f64| {
            let (affinity, computes) = (
                affinity(role),
                !role.is_service() && subject.finding.role != GuestRole::Io && !subject.serves(),
            );
            match classes.iter_mut().rev().take_while(|c| c.guest == guest).find(|c| c.affinity == affinity) {
                Some(class) => {
                    class.run += run;
                    class.runnable += runnable;
                    class.threads += 1.0;
                    class.computes |= computes;
                }
                None => classes.push(Class { guest, affinity, run, runnable, threads: 1.0, computes, fills }),
            }
        };
        if subject.finding.role == GuestRole::Unknown {
            for n in 0..subject.known_vcpus() {
                add(ThreadRole::Vcpu(n), 1.0, 1.0);
            }
            continue;
        }
        for load in &subject.finding.features.roles {
            add(load.role, load.run, load.run + load.wait);
        }
    }
    yield_to_reservations(guests, usable.len() as f64, &mut limits);
    (classes, weights, limits)
}

/// Limits each guest to what the turns of reserved gangs leave its vCPUs, whatever its weight.
fn yield_to_reservations(guests: &[&Guest], cpus: f64, limits: &mut [Limit]) {
    let busy = |guest: &Guest| f64::from(guest.finding.features.busy_vcpus()).min(cpus);
    let reserved = guests.iter().zip(&*limits).filter_map(|(gang, it)| Some((busy(gang), it.reserved?)));
    let turns: Vec<(f64, f64)> = reserved.collect();
    for (guest, limit) in guests.iter().zip(limits).filter(|(_, limit)| limit.reserved.is_none()) {
        let own = busy(guest);
        let lost: f64 = turns.iter().map(|(width, part)| part * (width + own - cpus).clamp(0.0, own)).sum();
        if lost > 0.0 {
            limit.cpus = limit.cpus.min((own - lost).max(0.0));
        }
    }
}

/// Runnable competitors that each guest's threads meet, weighted by how much each thread runs.
///
/// With `service_cores`, or if there are several, CPUs on which nobody computes are told apart: a thread waits there for a short stage, not for a time slice.
fn competition(classes: &[Class], spread: &spread::Spread, weights: &[f64], service_cores: bool) -> Vec<f64> {
    let guests = weights.len();
    // For each group that only serves I/O, how busy its CPUs are.
    let may_serve = |size: &f64| (service_cores || *size >= SERVING_MIN).then_some(0.0);
    let mut serving: Vec<Option<f64>> = spread.sizes.iter().map(may_serve).collect();
    // by_guest[guest][group]: the guest's runnable threads per CPU of the group.
    let mut by_guest = vec![vec![0.0; spread.sizes.len()]; guests];
    let filling = filling(classes, spread);
    for (class, parts) in classes.iter().zip(&spread.parts) {
        for &(g, f) in parts {
            by_guest[class.guest][g] +=
                class.runnable * f / spread.sizes[g] * if class.fills { filling[g] } else { 1.0 };
            serving[g] =
                serving[g].filter(|_| !class.computes).map(|busy| busy + class.run * f / spread.sizes[g]);
        }
    }
    // A guest whose threads are all confined to the same single CPU.
    let on_single_cpu = |guest: usize| {
        let own = &spread.parts[classes_of(classes, guest)];
        matches!(own, [parts] if matches!(parts[..], [(g, _)] if spread.sizes[g] <= 1.0))
    };
    // Only guests that use a group compete there, and on a large host most use few groups or none.
    let users =
        |g: usize| (0..guests).filter(|&u| by_guest[u][g] > 0.0).map(|u| (u, by_guest[u][g])).collect();
    let users: Vec<Vec<(usize, f64)>> = (0..spread.sizes.len()).map(users).collect();
    let mut result = vec![0.0; guests];
    let mut ran = vec![0.0; guests];
    for (class, parts) in classes.iter().zip(&spread.parts) {
        let me = class.guest;
        let queues = if on_single_cpu(me) { SINGLE_CPU_FACTOR } else { 1.0 };
        for &(g, f) in parts {
            if let Some(busy) = serving[g] {
                result[me] += class.run * f * SELF_COMPETITION * busy;
                continue;
            }
            let others: f64 = users[g]
                .iter()
                .filter(|(u, _)| *u != me)
                .map(|&(u, runnable)| runnable * competitor_impact(weights[u], weights[me]))
                .sum();
            result[me] += class.run * f * (others * queues + SELF_COMPETITION * by_guest[me][g]);
        }
        ran[me] += class.run;
    }
    for (sum, ran) in result.iter_mut().zip(ran) {
        *sum /= f64::max(ran, 1e-9);
    }
    result
}

/// For each group, by how much more than `spread` says busy vCPUs are found there: the kernel leaves no CPU idle while one of them waits,
/// however much weight others have there.
fn filling(classes: &[Class], spread: &spread::Spread) -> Vec<f64> {
    let (mut busy, mut idle) = (vec![0.0; spread.sizes.len()], spread.sizes.clone());
    let mut able = vec![0.0; spread.sizes.len()];
    for (class, parts) in classes.iter().zip(&spread.parts) {
        for &(g, f) in parts {
            if class.fills {
                busy[g] += class.runnable * f;
                able[g] += class.runnable;
            } else {
                idle[g] -= class.run * f;
            }
        }
    }
    (0..busy.len()).map(|g| (f64::min(idle[g], able[g]) / f64::max(busy[g], 1e-12)).max(1.0)).collect()
}

/// For each guest, the mean number of other runnable threads that its threads find on their CPU, weighted by their
/// runnable time.
fn crowds(classes: &[Class], spread: &spread::Spread, guests: usize) -> Vec<f64> {
    let mut all = vec![0.0; spread.sizes.len()];
    for (class, parts) in classes.iter().zip(&spread.parts) {
        for &(g, f) in parts {
            all[g] += class.runnable * f;
        }
    }
    let mut sums = vec![(0.0, 0.0); guests];
    for (class, parts) in classes.iter().zip(&spread.parts) {
        let (sum, runnable) = &mut sums[class.guest];
        for &(g, f) in parts {
            let others = (all[g] - class.runnable / class.threads * f).max(0.0);
            *sum += class.runnable * f * others / spread.sizes[g];
        }
        *runnable += class.runnable;
    }
    sums.into_iter().map(|(sum, runnable)| sum / f64::max(runnable, 1e-9)).collect()
}

/// For each class, its speed beside busy SMT siblings. `got` is the CPU time of each.
fn core_speeds(host: &Host, classes: &[Class], spread: &spread::Spread, got: &[f64]) -> Vec<f64> {
    let mut busy = vec![0.0; spread.sizes.len()];
    for ((class, got), parts) in classes.iter().zip(got).zip(&spread.parts) {
        parts.iter().for_each(|&(g, f)| busy[g] += if class.fills { class.runnable } else { got * f });
    }
    let speed = |(cpus, busy): (&Vec<u32>, f64)| {
        let cores = host.topology.cores_in(&cpus.iter().copied().collect());
        1.0 - cache::crowded(busy.min(cpus.len() as f64), cores as f64) * (1.0 - cache::SIBLING_SPEED)
    };
    let speeds: Vec<f64> = spread.groups.iter().zip(busy).map(speed).collect();
    spread.parts.iter().map(|parts| parts.iter().map(|&(g, f)| f * speeds[g]).sum()).collect()
}

/// How much a competitor of weight `other` delays a thread of weight `own`: 1 for equal weights, and less than 2.
fn competitor_impact(other: f64, own: f64) -> f64 {
    let times = other / own.max(1e-9);
    UNAVOIDABLE_WAIT + (1.0 - UNAVOIDABLE_WAIT) * times.min(2.0 * times / (1.0 + times))
}
