//! The planner: decides which guests should move where, and gives a reason for every guest that stays.
//!
//! Guests move for an evacuation, a shortage of CPU or memory, a violated `apart`, or to make room; never just to even out load.
//! A guest that gets the CPU time it wants gains nothing from an emptier host, and loads keep changing, so such moves would never end.
//! Each move is judged on the state that the earlier ones leave. See docs/internals/MOVES.md.

mod evacuation;
mod host;
pub mod names;
mod new_guest;
mod obstacles;
mod outlook;
mod own;
mod purpose;
mod refusal;
mod result;
mod target;
mod unit;

use super::guest::Needs;
use super::summary::Summary;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::cmp::Reverse;
use std::collections::BTreeSet;

pub use super::guest::{Guest, Hold};
pub use host::Host;
pub use new_guest::{make_room_for_new, slots, start, start_after_evacuation};
pub(crate) use own::if_released;
pub use own::own;
use purpose::Purpose;
use refusal::Refusals;
pub use result::{Move, MovePlan, Rejected};
pub use trimtab_base::constraints::{Constraints, Obstacles};
use unit::Unit;

/// Plans for a whole cluster in which all guests are known: evacuations first, then each host's own problems. Deterministic for a
/// given seed.
pub fn whole(mut hosts: Vec<Host>, seed: u64) -> MovePlan {
    let mut random = StdRng::seed_from_u64(seed);
    let (moves, rejected) = match hosts.iter().any(|host| host.summary.is_evacuating()) {
        true => evacuation::evacuate(&mut hosts, 1, &mut random),
        false => Default::default(),
    };
    let mut all = MovePlan { moves, rejected, why: None };
    // A stranded evacuee's partner on another host gets its reason from that host, below.
    let evacuating = hosts.iter().filter(|host| host.summary.is_evacuating());
    let stranded: BTreeSet<&String> = evacuating.flat_map(|host| &host.guests).map(|it| &it.name).collect();
    all.rejected.retain(|it| stranded.contains(&it.guest));
    let gone: BTreeSet<String> = all.moves.iter().map(|it| it.guest.clone()).collect();
    let (mut summaries, guests): (Vec<_>, Vec<_>) =
        hosts.into_iter().map(|host| (host.summary, host.guests)).unzip();
    let mut whys = BTreeSet::new();
    for at in 0..summaries.len() {
        if summaries[at].is_evacuating() {
            let left = || format!("{}: no guest can leave it", summaries[at].name);
            whys.insert(if guests[at].is_empty() { own::NO_SHORTAGE.to_owned() } else { left() });
            continue;
        }
        let plan = own(&mut summaries, at, &guests[at], &mut random);
        all.moves.extend(plan.moves);
        all.rejected.extend(plan.rejected.into_iter().filter(|it| !gone.contains(&it.guest)));
        whys.extend(plan.why);
    }
    if all.moves.is_empty() {
        // Do not mention healthy hosts if another one has a problem.
        if whys.len() > 1 {
            whys.remove(own::NO_SHORTAGE);
        }
        all.why = Some(if whys.is_empty() {
            "there is no host".to_owned()
        } else {
            Vec::from_iter(whys).join("; ")
        });
    }
    all
}

/// Checks that a host can accept a guest. With `must`, a resulting CPU shortage is tolerated and all memory may be used.
///
/// # Errors
/// The reason for the refusal.
pub fn check_fit(host: &Summary, guest: &Guest, must: bool) -> Result<(), String> {
    check_for(host, guest, if must { Purpose::Must } else { Purpose::Room })
}

/// The target's check of a reservation: as strict as the source's plan was, but with current figures.
pub(super) fn check_needs(host: &Summary, needs: &Needs) -> Result<(), String> {
    // Free memory includes the pool, which only guests on huge pages can use. Those appear to have touched next to nothing.
    let touched_mib = needs.guest.copied_mib();
    if let Some(mib) = host.normal_pages_mib.filter(|mib| touched_mib > *mib) {
        return Err(format!(
            "the guest uses {touched_mib} MiB, and only {mib} MiB are available outside huge pages"
        ));
    }
    if needs.shortage_expected && !needs.must {
        // Only the source knows the gain, and it has found that the move pays.
        return check_for(host, &needs.guest, Purpose::Relief(f64::INFINITY));
    }
    check_fit(host, &needs.guest, needs.must)
}

fn check_for(host: &Summary, guest: &Guest, purpose: Purpose) -> Result<(), String> {
    let unit = Unit::new(vec![guest]);
    target::check_host(host, &unit, purpose)
        .map(|_| ())
        .map_err(|refusal| Refusals::new(&unit, purpose, Vec::new()).text(refusal, &[host]))
}

/// The move of an evacuee to the host that has made room for it.
pub fn evacuation_move(from: &Summary, to: &Summary, guest: &Guest) -> Move {
    Move::new(guest, from, to, format!("{} is being evacuated", from.name), None)
}

/// The guests of `hosts[own]` that the plan could not place, each with the hosts that could take it if they were empty (most free
/// memory first). A `together` group is merged into one guest, named after its first member.
pub fn left_behind(
    hosts: &[Summary],
    own: usize,
    guests: &[Guest],
    plan: &MovePlan,
) -> Vec<(Guest, Vec<usize>)> {
    let is_left = |guest: &&Guest| plan.rejected.iter().any(|it| it.guest == guest.name);
    let units = Unit::all(guests).into_iter();
    let left = units.filter(|unit| unit.why_immovable().is_none() && unit.guests.iter().any(is_left));
    let whole = |unit: Unit<'_>| {
        let used_mib = Some(unit.guests.iter().map(|guest| guest.copied_mib()).sum());
        let one =
            Guest { cores: unit.cores, memory_mib: unit.memory_mib, used_mib, ..unit.guests[0].clone() };
        let found = large_enough(hosts, own, &unit);
        (one, found)
    };
    left.map(whole).collect()
}

fn large_enough(hosts: &[Summary], own: usize, unit: &Unit<'_>) -> Vec<usize> {
    let only = unit.only(hosts).hosts;
    let others = || hosts.iter().enumerate().filter(|(at, _)| *at != own);
    let anchors_group = |host: &Summary| unit.together.is_some_and(|label| host.anchors_group(label));
    let must_join_group = others().any(|(_, host)| anchors_group(host));
    let could = |(at, host): &(usize, &Summary)| {
        let mut empty = (*host).clone();
        empty.memory.iter_mut().for_each(|memory| memory.free_mib = memory.total_mib);
        // Guests with a conflicting `apart` label could be moved aside.
        empty.labels.clear();
        let is_allowed = only.as_ref().is_none_or(|hosts| hosts.contains(at));
        // A host with the rest of the group can help even if it is too small, by moving that rest elsewhere.
        host.unavailable.is_none()
            && unit.may_run_on_model(host.cpu_model, hosts[own].cpu_model)
            && if must_join_group {
                anchors_group(host)
            } else {
                is_allowed && target::check_host(&empty, unit, Purpose::Must).is_ok()
            }
    };
    let mut found: Vec<(usize, &Summary)> = others().filter(could).collect();
    found.sort_by_key(|(_, host)| Reverse(host.memory.map(|memory| memory.free_mib)));
    found.into_iter().map(|(at, _)| at).collect()
}

/// The moves after which `hosts[own]` can accept another host's evacuee; empty if it fits already.
///
/// # Errors
/// Why no room can be made.
pub fn make_room(
    hosts: &[Summary],
    own: usize,
    guests: &[Guest],
    newcomer: &Guest,
    random: &mut StdRng,
) -> Result<Vec<Move>, String> {
    // If part of the newcomer's group runs here, the group may also reunite on a third host.
    let group = &newcomer.rules.together;
    let has_group = group.is_some() && guests.iter().any(|guest| guest.rules.together == *group);
    let only = if has_group { newcomer.rules.only.clone() } else { vec![hosts[own].name.clone()] };
    let rules = Constraints { only, stay: false, ..newcomer.rules.clone() };
    let newcomer = Guest { rules, hold: None, ..newcomer.clone() };
    let mut all = Host::from_summaries(hosts, own, guests);
    let mut away = Host::new(String::new(), None, None, vec![newcomer]);
    away.summary.cpu_model = hosts[own].cpu_model;
    away.evacuate();
    all.push(away);
    let (mut moves, rejected) = evacuation::evacuate(&mut all, target::TOP_CANDIDATES, random);
    moves.retain(|it| it.from.as_deref() != Some(""));
    rejected.into_iter().next().map_or(Ok(moves), |rejected| Err(rejected.why))
}

/// The three smallest movable guests whose departure alone would let the newcomer fit.
pub(super) fn blockers(host: &Summary, guests: &[Guest], newcomer: &Guest) -> Vec<Guest> {
    let is_blocker = |guest: &&Guest| {
        let mut host = host.clone();
        host.remove_guest(guest);
        host.labels.retain(|label| guest.rules.labels().all(|own| own != *label));
        Unit::new(vec![*guest]).why_immovable().is_none()
            && guest.hold != Some(Hold::MovedByOther)
            && guest.rules.together.is_none()
            && check_fit(&host, newcomer, true).is_ok()
    };
    let mut found: Vec<Guest> = guests.iter().filter(is_blocker).cloned().collect();
    found.sort_by_key(|guest| guest.memory_mib);
    found.truncate(3);
    found
}
