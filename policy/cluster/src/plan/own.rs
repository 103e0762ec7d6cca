//! One host's plan for its own guests. Other hosts are known only by their summaries.

use super::evacuation::evacuate;
use super::purpose::{MIN_GAIN_CORES, PAYBACK_S, Purpose};
use super::refusal::Refusal;
use super::target::{self, TOP_CANDIDATES, Target};
use super::unit::Unit;
use super::{Guest, Host, Move, MovePlan, Rejected};
use crate::summary::{Admission, Label, Summary};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use std::collections::BTreeMap;

/// Why a healthy host moves nothing.
pub(super) const NO_SHORTAGE: &str = "no host is short of CPU";

/// A reason, other than an evacuation, to move guests off a host.
#[derive(Clone, Copy)]
enum Problem<'a> {
    /// Guests wait for memory.
    Memory,
    /// Guests wait for CPUs.
    Cpu,
    /// Two guests share an `apart` label.
    Apart,
    /// This new guest does not fit, judged for this purpose.
    NoRoom(&'a Guest, Purpose),
}

/// Plans for the guests of `hosts[own]`, and updates `hosts` as if the plan had been carried out.
pub fn own(hosts: &mut [Summary], own: usize, guests: &[Guest], random: &mut StdRng) -> MovePlan {
    let name = hosts[own].name.clone();
    if hosts[own].is_evacuating() && !guests.is_empty() {
        let mut all = Host::from_summaries(hosts, own, guests);
        let (moves, rejected) = evacuate(&mut all, TOP_CANDIDATES, random);
        hosts.iter_mut().zip(all).for_each(|(summary, host)| *summary = host.summary);
        let why = moves.is_empty().then(|| format!("{name}: no guest can leave it"));
        return MovePlan { moves, rejected, why };
    }
    let mut plan = match hosts[own].cpu {
        None if !hosts[own].is_evacuating() => {
            MovePlan::nothing(guests, &format!("{name}: number of CPUs unknown"))
        }
        _ => MovePlan {
            why: Some(NO_SHORTAGE.to_owned()),
            ..MovePlan::nothing(guests, "its host is not short of CPU")
        },
    };
    let mut is_explained = false;
    for problem in [Problem::Memory, Problem::Cpu, Problem::Apart] {
        let mut planner =
            Planner { hosts, own, remaining: guests.iter().collect(), problem, moves: Vec::new() };
        if plan.moves.is_empty() && planner.has_problem() {
            let attempt = planner.run(guests, random);
            // If nothing helps, report on the most serious problem.
            if !is_explained || !attempt.moves.is_empty() {
                (plan, is_explained) = (attempt, true);
            }
        }
    }
    for guest in guests.iter().filter(|guest| !guest.rules.only.is_empty()) {
        let mut only = Unit::new(vec![guest]).only(hosts);
        if only.hosts.is_some_and(|allowed| !allowed.contains(&own))
            && let Some(it) = plan.rejected.iter_mut().find(|it| it.guest == guest.name)
        {
            only.errors.retain(|errors| !it.why.contains(errors));
            only.errors
                .insert(0, format!("{}; 'only' rules out {name}, which alone is no reason to move", it.why));
            it.why = only.errors.join("; ");
        }
    }
    plan
}

/// The move that [`own`] would plan for a guest of a host that is short of CPU, if the guest did not have to stay.
pub(crate) fn if_released(hosts: &mut [Summary], own: usize, guest: &Guest) -> Option<Move> {
    let mut guest = guest.clone();
    // Until it is released, other hosts lack its files.
    (guest.rules.stay, guest.rules.obstacles) = Default::default();
    let planner = Planner { hosts, own, remaining: Vec::new(), problem: Problem::Cpu, moves: Vec::new() };
    let unit = Unit::new(vec![&guest]);
    let is_due =
        planner.has_problem() && planner.hosts[own].admission == Admission::Open && guest.hold.is_none();
    let why = planner.motive(&unit).filter(|_| is_due)?;
    let target = planner.find_target(&unit, &mut StdRng::seed_from_u64(0)).ok()?;
    Some(Move::new(&guest, &hosts[own], &hosts[target.host], why, None))
}

/// The moves after which a new guest fits on `hosts[own]`; `hosts` is updated accordingly.
///
/// Unlike an evacuation this has to pay off: no resting guest moves, no target ends up short, and the moves take 10 minutes at most.
pub(super) fn clear_for(
    hosts: &mut [Summary],
    own: usize,
    guests: &[Guest],
    new: &Guest,
    purpose: Purpose,
    random: &mut StdRng,
) -> Result<Vec<Move>, String> {
    let problem = Problem::NoRoom(new, purpose);
    let mut planner = Planner { hosts, own, remaining: guests.iter().collect(), problem, moves: Vec::new() };
    let moves = planner.run(guests, random).moves;
    target::check_host(&hosts[own], &Unit::new(vec![new]), purpose).map_err(|refusal| refusal.to_string())?;
    if duration_s(&moves) > PAYBACK_S { Err(Refusal::Cost.to_string()) } else { Ok(moves) }
}

/// Predicted time for these moves, made one after another.
pub(super) fn duration_s(moves: &[Move]) -> f64 {
    moves.iter().filter_map(|it| it.predicted_s).sum()
}

/// Moves guests off `hosts[own]` until one problem is solved.
struct Planner<'a> {
    hosts: &'a mut [Summary],
    own: usize,
    /// The guests that are still on the host.
    remaining: Vec<&'a Guest>,
    problem: Problem<'a>,
    moves: Vec<Move>,
}

impl Planner<'_> {
    fn has_problem(&self) -> bool {
        let host = &self.hosts[self.own];
        match self.problem {
            // Whether a move has relieved memory pressure only shows some time later.
            Problem::Memory => host.is_short_of_memory() && self.moves.is_empty(),
            Problem::Cpu => host.cpu.is_some_and(|cpu| cpu.is_short()),
            Problem::Apart => self.remaining.iter().any(|guest| self.conflict(guest).is_some()),
            Problem::NoRoom(new, purpose) => {
                matches!(
                    target::check_host(host, &Unit::new(vec![new]), purpose),
                    Err(Refusal::Memory | Refusal::Short)
                )
            }
        }
    }

    /// Another guest on the host with the same `apart` label.
    fn conflict(&self, guest: &Guest) -> Option<&Guest> {
        guest.rules.apart.as_ref()?;
        self.remaining
            .iter()
            .copied()
            .find(|other| other.name != guest.name && other.rules.apart == guest.rules.apart)
    }

    /// Tries each unit once, best first. A second try would be pointless, because targets only fill up.
    fn run(&mut self, guests: &[Guest], random: &mut StdRng) -> MovePlan {
        let host = &self.hosts[self.own];
        if host.admission == Admission::Cordoned {
            return MovePlan::nothing(guests, &format!("{} is cordoned and keeps its guests", host.name));
        }
        let (mut untried, mut reasons, mut first_held) = (Unit::all(guests), BTreeMap::new(), None);
        while self.has_problem() {
            let scores = untried.iter().map(|unit| self.score(unit)).enumerate();
            let Some((best, _)) = scores.max_by(|(_, a), (_, b)| a.total_cmp(b)) else { break };
            let unit = untried.remove(best);
            let mut why = match (self.find_target(&unit, random), unit.hold()) {
                (Ok(target), None) => {
                    self.add_moves(&unit, target);
                    continue;
                }
                (Ok(_), Some((guest, hold))) => {
                    first_held.get_or_insert_with(|| format!("{}: {hold}", guest.name));
                    hold.to_string()
                }
                (Err(why), _) => why,
            };
            if let (Problem::Apart, Some(conflict)) = (self.problem, self.motive(&unit)) {
                why = format!("{conflict}; {why}");
            }
            reasons.extend(unit.guests.iter().map(|guest| (&guest.name, why.clone())));
        }
        let solved = match self.problem {
            Problem::Memory => "one guest at a time leaves a host that is short of memory",
            Problem::Cpu => "its host is not short of CPU any more then",
            Problem::Apart | Problem::NoRoom(..) => "it is not in the way",
        };
        let rejected = self.remaining.iter().map(|guest| Rejected {
            guest: guest.name.clone(),
            why: reasons.remove(&guest.name).unwrap_or_else(|| solved.to_owned()),
        });
        let why =
            self.moves.is_empty().then(|| first_held.unwrap_or_else(|| "no move would help".to_owned()));
        MovePlan { rejected: rejected.collect(), moves: self.moves.clone(), why }
    }

    /// How much less the host's guests would wait without this unit, in cores.
    fn relief(&self, unit: &Unit<'_>) -> f64 {
        self.hosts[self.own].cpu.map_or(0.0, |cpu| cpu.waiting - cpu.with(-unit.cores).waiting)
    }

    /// Units with a higher score are tried first.
    fn score(&self, unit: &Unit<'_>) -> f64 {
        let host = &self.hosts[self.own];
        let tenth_mib = host.memory.map_or(0, |memory| memory.total_mib) as f64 / 10.0;
        // The smallest unit that frees enough; failing that, the largest.
        let best_fit = |size: f64, needed: f64| if size >= needed { 1.0 / size } else { size - needed };
        match self.problem {
            Problem::Memory => best_fit(unit.memory_mib as f64, tenth_mib),
            Problem::Cpu => self.relief(unit) * PAYBACK_S - unit.cost,
            Problem::Apart => -unit.cost,
            Problem::NoRoom(new, _) => {
                let missing_mib = new.memory_mib as f64 + tenth_mib - host.balance_mib() as f64;
                if missing_mib > 0.0 { best_fit(unit.memory_mib as f64, missing_mib) } else { unit.cores }
            }
        }
    }

    /// Why this unit should move, for the admin. `None` if it has no part in the problem.
    fn motive(&self, unit: &Unit<'_>) -> Option<String> {
        let Summary { name, cpu, memory_wait, .. } = &self.hosts[self.own];
        Some(match self.problem {
            Problem::Memory => {
                format!("guests of {name} wait for memory {:.0} % of the time", memory_wait * 100.0)
            }
            Problem::Cpu => match (*cpu)? {
                cpu if cpu.missing() > 0.0 => {
                    let cores = (cpu.cores * 10.0).round() / 10.0;
                    format!("{name} is short of CPU: {:.1} cores wanted of {cores}", cpu.wanted)
                }
                cpu => format!("guests of {name} wait {:.0} % of the time", cpu.wait_share() * 100.0),
            },
            Problem::Apart => {
                let other = unit.guests.iter().find_map(|guest| self.conflict(guest))?;
                format!("should run apart from {}", other.name)
            }
            Problem::NoRoom(new, _) => format!("makes room on {name} for {}", new.name),
        })
    }

    /// Where the unit should go, or why it stays.
    fn find_target(&self, unit: &Unit<'_>, random: &mut StdRng) -> Result<Target, String> {
        if let Some(why) = unit.why_immovable() {
            return Err(why);
        }
        let purpose = match self.problem {
            Problem::Cpu if self.relief(unit) < MIN_GAIN_CORES => {
                return Err("its move would give back next to nothing".to_owned());
            }
            Problem::Cpu => Purpose::Relief(self.relief(unit)),
            Problem::Apart if self.motive(unit).is_none() => return Err("it is not in the way".to_owned()),
            _ => Purpose::Room,
        };
        target::choose(self.hosts, unit, Some(self.own), purpose, random)
            .map_err(|refusals| refusals.to_string())
    }

    /// Adds the unit's moves to the plan and updates both hosts.
    fn add_moves(&mut self, unit: &Unit<'_>, target: Target) {
        let why = self.motive(unit).unwrap_or_default();
        let added_wait = target.after.waiting - self.hosts[target.host].cpu.map_or(0.0, |cpu| cpu.waiting);
        let gain_each = (self.relief(unit) - added_wait) / unit.guests.len() as f64;
        for guest in &unit.guests {
            self.hosts[target.host].add_guest(guest);
            self.hosts[self.own].remove_guest(guest);
            self.remaining.retain(|other| other.name != guest.name);
            let (from, to) = (&self.hosts[self.own], &self.hosts[target.host]);
            self.moves.push(Move::new(guest, from, to, why.clone(), Some(gain_each)));
        }
        let carry = |guests: &[&Guest], label: &Label| {
            guests.iter().any(|guest| guest.rules.labels().any(|it| it == *label))
        };
        self.hosts[self.own]
            .labels
            .retain(|label| !carry(&unit.guests, label) || carry(&self.remaining, label));
    }
}
