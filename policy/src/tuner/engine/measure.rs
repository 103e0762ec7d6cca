//! The measurements of a trial: each guest's work before and after, the resulting objective, and the floors.

use super::assessment::Assessment;
use crate::tuner::family::Throughput;
use crate::tuner::host::{Guest, Host};
use crate::tuner::identify::features::Point;
use crate::tuner::identify::{GuestRole, role, speed};
use crate::tuner::objective::{Term, score};
use crate::tuner::trial::{Evidence, Tick, adjust_for_transients, mean, mean_and_error};
use crate::units::{GuestId, MonoNs};
use std::collections::{BTreeMap, BTreeSet};

/// The tolerance on a floor. Run counters are only accurate to about one scheduler tick per window.
const FLOOR_SLACK: f64 = 0.01;
/// A floor counts as broken at this many standard errors. One is too few: equal guests trade a quarter of a CPU for
/// seconds at a time, which exceeded it in every other trial.
const FLOOR_ERRORS: f64 = 2.0;
/// A guest is starving below this fraction of its floor, or of its earlier CPU time if that was less. Two such ticks
/// end the trial.
const STARVING: f64 = 0.5;
/// The ticks with a vCPU overlap measurement that are needed to use overlap as the measure of work.
const TOGETHER_POINTS: usize = 4;
/// Less overlap counts as this much, like the lowest speed. A job that has none could not be compared with itself.
const TOGETHER_MIN: f64 = 0.01;
/// The maximum number of guests listed in a verdict.
const MAX_NAMED: usize = 6;

/// How a guest's work is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WorkUnit {
    /// Bytes to and from disks.
    Disk,
    /// Disk requests (a guest that only flushes moves no bytes).
    Requests,
    /// Bytes over the network.
    Network,
    /// Time in which all vCPUs run at once.
    Together,
    /// Instructions.
    Instructions,
    /// CPU time of the vCPUs.
    Cpu,
}

impl WorkUnit {
    fn of(self, p: &Point) -> Option<f64> {
        match self {
            Self::Disk => p.disk_bps,
            Self::Requests => p.ops_per_s,
            Self::Network => p.net_bps,
            Self::Together => p.together.map(|together| together.max(TOGETHER_MIN)),
            Self::Instructions => p.instructions_per_s,
            Self::Cpu => Some(p.vcpu_run),
        }
    }

    fn summary(self, name: &str, was: f64, is: f64) -> String {
        match self {
            Self::Disk => format!("{name} {:.1} -> {:.1} MB/s", was / 1e6, is / 1e6),
            Self::Network => format!("{name} {:.1} -> {:.1} MB/s of network", was / 1e6, is / 1e6),
            Self::Requests => format!("{name} {was:.0} -> {is:.0} requests/s"),
            Self::Together => {
                format!("all vCPUs of {name} at once {:.0} -> {:.0} % of the time", was * 100.0, is * 100.0)
            }
            Self::Instructions => format!("{name} {:.2} -> {:.2} G instructions/s", was / 1e9, is / 1e9),
            Self::Cpu => format!("{name} {was:.2} -> {is:.2} CPU"),
        }
    }
}

/// One active guest as it was before the trial.
#[derive(Clone, Debug)]
struct Before {
    term: Term,
    works: Vec<WorkUnit>,
    /// Mean rate of each kind of work.
    rates: Vec<f64>,
    /// The CPU time that it got in each tick.
    runs: Vec<f64>,
    /// Its work in each tick, relative to the mean.
    ticks: Vec<Tick>,
}

/// Whether a change has pushed any guest below its floor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Floor {
    /// No guest was pushed below.
    Kept,
    /// A guest is below, but within the noise.
    Doubtful(String),
    /// A guest is significantly below.
    Broken(String),
    /// A guest is far below.
    Starving(String),
}

/// The state of the active guests before a trial, against which the change is compared.
#[derive(Clone, Debug, Default)]
pub(super) struct Baseline {
    guests: BTreeMap<GuestId, Before>,
    /// Capacity of the host, in CPUs.
    capacity: f64,
    /// What was measured at each tick.
    pub(super) ticks: Vec<Tick>,
}

impl Baseline {
    /// Measures the guests' speed, work and floor since `start`. All three use the same interval so that they are
    /// consistent.
    pub(super) fn measure(
        host: &Host,
        assessment: &Assessment,
        start: MonoNs,
        of: &BTreeSet<GuestId>,
    ) -> Self {
        let capacity = assessment.capacity_since(host, start);
        let terms = host.score.terms.iter().map(|t| term_since(host, assessment, t, start)).collect();
        let scored = score(terms, capacity, host.config.arbiter.floor_pct);
        let before = |term: Term| {
            let role = host.guests.get(&term.guest).map_or(GuestRole::Unknown, |guest| guest.finding.role);
            Some((term.guest, Before::of(role, term, assessment, start, host.now)?))
        };
        let guests = scored.terms.into_iter().filter(|t| of.contains(&t.guest)).filter_map(before).collect();
        let mut baseline = Self { guests, capacity, ticks: Vec::new() };
        baseline.ticks = baseline.objective(assessment, start, host.now);
        baseline
    }

    /// Whether the guest is part of the baseline.
    pub(super) fn includes(&self, guest: GuestId) -> bool {
        self.guests.contains_key(&guest)
    }

    /// A guest's speed since `from`: its baseline speed scaled by the change in its work rate.
    pub(super) fn speed(
        &self,
        assessment: &Assessment,
        id: GuestId,
        from: MonoNs,
        now: MonoNs,
    ) -> Option<f64> {
        let before = self.guests.get(&id)?;
        let ratio = mean(assessment.history.points(id, from, now).filter_map(|p| before.ratio(p)))?;
        Some((before.term.speed * ratio).min(1.0))
    }

    /// One guest's own work at each tick of the baseline and since `from`, adjusted like the objective.
    pub(super) fn own_work(
        &self,
        assessment: &Assessment,
        id: GuestId,
        from: MonoNs,
        now: MonoNs,
    ) -> Option<[Vec<f64>; 2]> {
        let before = self.guests.get(&id)?;
        Some(adjust_for_transients(&before.ticks, &before.ticks(assessment, from, now)))
    }

    /// The throughput of these guests in the baseline and since `from`. Guests without measurements are omitted.
    pub(super) fn work(
        &self,
        assessment: &Assessment,
        of: &BTreeSet<GuestId>,
        from: MonoNs,
        now: MonoNs,
    ) -> Vec<Throughput> {
        let work = |(&id, b): (&GuestId, &Before)| {
            let points: Vec<&Point> = assessment.history.points(id, from, now).collect();
            let (before, after) = (*b.rates.first()?, mean_work(&points, *b.works.first()?)?);
            Some(Throughput { weight: b.term.weight, before, after })
        };
        self.guests.iter().filter(|(id, _)| of.contains(id)).filter_map(work).collect()
    }

    /// The objective at each tick in (start, until], with each guest's baseline speed scaled by the change in its work
    /// rate.
    pub(super) fn objective(&self, assessment: &Assessment, start: MonoNs, until: MonoNs) -> Vec<Tick> {
        let mut sums: BTreeMap<MonoNs, f64> = BTreeMap::new();
        let weights: f64 = self.guests.values().map(|b| f64::from(b.term.weight)).sum();
        let Some(&first) = self.guests.keys().next() else { return Vec::new() };
        let ticks: Vec<MonoNs> = assessment.history.points(first, start, until).map(|p| p.at).collect();
        for (&id, b) in &self.guests {
            let ratio = |p: &Point| Some((p.at, b.ratio(p)?));
            let at: BTreeMap<MonoNs, f64> =
                assessment.history.points(id, start, until).filter_map(ratio).collect();
            // Fill a guest's missing ticks with its mean, so that they add no noise.
            let Some(mean) = mean(at.values()) else { return Vec::new() };
            for &tick in &ticks {
                let ratio = at.get(&tick).copied().unwrap_or(mean);
                *sums.entry(tick).or_default() += f64::from(b.term.weight) * b.term.speed * ratio / weights;
            }
        }
        sums.into_iter().map(|(at, value)| (value, assessment.transient_cpus_at(at))).collect()
    }

    /// Checks the floors since `from`. A guest is not harmed if it was below already and lost nothing, or if it does
    /// the same work with less CPU.
    pub(super) fn floor(&self, host: &Host, assessment: &Assessment, from: MonoNs) -> Floor {
        let scale = assessment.capacity_since(host, from) / self.capacity.max(1e-9);
        let got = |(&id, b): (&GuestId, &Before)| {
            let runs: Vec<f64> = assessment.history.points(id, from, host.now).map(|p| p.run).collect();
            Some((id, mean_and_error(&runs, &b.runs)?))
        };
        let got: BTreeMap<GuestId, (f64, f64)> = self.guests.iter().filter_map(got).collect();
        let peer_means = self.peer_means(host, &got);
        let mut worst = Floor::Kept;
        for (id, &(run, error)) in &got {
            let b = &self.guests[id];
            let was = b.term.run;
            let floor = b.term.floor.min(host.config.arbiter.floor_pct / 100.0 * b.term.entitled * scale);
            let bound = floor * (1.0 - FLOOR_SLACK);
            let lost = 1.0 - 2.0 * FLOOR_SLACK;
            if run >= bound
                || run >= was * lost
                || b.worst_ratio(assessment.history.points(*id, from, host.now)) >= lost
            {
                continue;
            }
            let name = &b.term.name;
            let harm =
                format!("{name} fell to {run:.2} CPU, below its floor of {floor:.2} (it had {was:.2})");
            if run < STARVING * floor.min(was) {
                return Floor::Starving(harm);
            } else if run + FLOOR_ERRORS * error < bound {
                worst = Floor::Broken(harm);
            } else if worst == Floor::Kept && peer_means[id] < bound {
                worst = Floor::Doubtful(harm);
            }
        }
        worst
    }

    /// For each guest, the mean CPU time of all guests with the same weight, size, kind of work and knobs. The kernel
    /// treats them alike, so differences among them are chance.
    fn peer_means(&self, host: &Host, got: &BTreeMap<GuestId, (f64, f64)>) -> BTreeMap<GuestId, f64> {
        let mut alike: BTreeMap<_, Vec<GuestId>> = BTreeMap::new();
        for &id in got.keys() {
            let guest = host.guests.get(&id);
            let knobs = guest.map(|guest| &guest.knobs.values);
            let like =
                (self.guests[&id].term.weight, guest.and_then(|g| g.vcpus), &self.guests[&id].works, knobs);
            alike.entry(like).or_default().push(id);
        }
        let mut means = BTreeMap::new();
        for ids in alike.values() {
            let mean = ids.iter().map(|id| got[id].0).sum::<f64>() / ids.len() as f64;
            means.extend(ids.iter().map(|&id| (id, mean)));
        }
        means
    }

    /// Whether the total shortfall against the floors has at least halved.
    pub(super) fn floors_restored(&self, host: &Host, assessment: &Assessment, from: MonoNs) -> bool {
        let (mut was, mut is) = (0.0, 0.0);
        for (&id, b) in &self.guests {
            let runs: Vec<f64> = assessment.history.points(id, from, host.now).map(|p| p.run).collect();
            let Some((run, _)) = mean_and_error(&runs, &b.runs) else { return false };
            was += b.term.missing();
            is += (b.term.floor - run).max(0.0);
        }
        is < 0.5 * was
    }

    /// Describes the change in the objective, and the guests whose work changed most.
    pub(super) fn summary(&self, host: &Host, assessment: &Assessment, from: MonoNs, e: &Evidence) -> String {
        let mut guests: Vec<(f64, String)> = Vec::new();
        for (&id, b) in &self.guests {
            let points: Vec<&Point> = assessment.history.points(id, from, host.now).collect();
            for (&work, &was) in b.works.iter().zip(&b.rates) {
                let Some(is) = mean_work(&points, work) else { continue };
                guests.push(((is / was - 1.0).abs(), work.summary(&b.term.name, was, is)));
            }
        }
        guests.sort_by(|a, b| b.0.total_cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
        let (before, after) = e.objective();
        let guests: Vec<String> = guests.into_iter().take(MAX_NAMED).map(|(_, text)| text).collect();
        format!(
            "objective {:.3} -> {:.3} ({:+.1} %, between {:+.1} and {:+.1} %) over {:.0} s; {}",
            before,
            after,
            e.gain * 100.0,
            e.low * 100.0,
            e.high * 100.0,
            host.now.secs_since(from),
            guests.join(", ")
        )
    }
}

/// A guest's score term, averaged since `start`.
fn term_since(host: &Host, assessment: &Assessment, term: &Term, start: MonoNs) -> Term {
    let Some(guest) = host.guests.get(&term.guest) else { return term.clone() };
    let Some(features) = assessment.features(host, guest, host.now.ms_since(start), start) else {
        return term.clone();
    };
    let role = role(&features, guest.finding.role, &host.config.identify);
    let speed = speed(&features, role, host.topology.cpus.len()).unwrap_or(term.speed);
    Term { speed, run: features.run, wait: features.wait, ..term.clone() }
}

impl Before {
    fn of(role: GuestRole, term: Term, assessment: &Assessment, start: MonoNs, now: MonoNs) -> Option<Self> {
        let points: Vec<&Point> = assessment.history.points(term.guest, start, now).collect();
        let counted = points.iter().all(|p| p.instructions_per_s.is_some());
        // Prefer overlap to instructions, because spinning ranks retire instructions too.
        let cpu = if points.iter().filter(|p| p.together.is_some()).count() >= TOGETHER_POINTS {
            WorkUnit::Together
        } else if counted && !points.is_empty() {
            WorkUnit::Instructions
        } else {
            WorkUnit::Cpu
        };
        let done = |work: &WorkUnit| mean_work(&points, *work).is_some_and(|m| m > 0.0);
        let io = [WorkUnit::Disk, WorkUnit::Requests, WorkUnit::Network].into_iter().find(done);
        let works = match role {
            GuestRole::Io => vec![io.unwrap_or(cpu)],
            GuestRole::Mixed => io.into_iter().chain([cpu]).collect(),
            _ => vec![cpu],
        };
        let rates: Option<Vec<f64>> = works.iter().map(|&w| mean_work(&points, w)).collect();
        let rates = rates.filter(|r| r.iter().all(|&x| x > 0.0))?;
        let runs = points.iter().map(|p| p.run).collect();
        let before = Self { term, works, rates, runs, ticks: Vec::new() };
        Some(Self { ticks: before.ticks(assessment, start, now), ..before })
    }

    /// Its work in each tick in (start, until], relative to the baseline.
    fn ticks(&self, assessment: &Assessment, start: MonoNs, until: MonoNs) -> Vec<Tick> {
        let points = assessment.history.points(self.term.guest, start, until);
        points.filter_map(|p| Some((self.ratio(p)?, assessment.transient_cpus_at(p.at)))).collect()
    }

    /// The work in one tick relative to the baseline, averaged over the kinds of work.
    fn ratio(&self, p: &Point) -> Option<f64> {
        let mut sum = 0.0;
        for (work, was) in self.works.iter().zip(&self.rates) {
            sum += work.of(p)? / was;
        }
        Some(sum / self.works.len() as f64)
    }

    /// The lowest ratio to the baseline among the kinds of work; 0 if one was not measured.
    fn worst_ratio<'a>(&self, points: impl Iterator<Item = &'a Point>) -> f64 {
        let points: Vec<&Point> = points.collect();
        let each = self
            .works
            .iter()
            .zip(&self.rates)
            .map(|(&work, was)| mean_work(&points, work).unwrap_or(0.0) / was);
        each.fold(f64::INFINITY, f64::min)
    }
}

fn mean_work(points: &[&Point], work: WorkUnit) -> Option<f64> {
    mean(points.iter().filter_map(|p| work.of(p)))
}

/// Whether a guest selected by `concerns` stopped responding after `begin` and still does not respond.
pub(super) fn became_unresponsive(host: &Host, begin: MonoNs, concerns: impl Fn(GuestId) -> bool) -> bool {
    let silent = |guest: &&Guest| guest.unresponsive_since.is_some_and(|since| since >= begin);
    host.guests.values().filter(silent).any(|guest| concerns(guest.id))
}
