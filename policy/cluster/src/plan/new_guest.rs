//! Where a new guest should start, and which running guests have to move to make room for it.

use super::evacuation::evacuate;
use super::own::{clear_for, duration_s};
use super::purpose::Purpose;
use super::target;
use super::unit::Unit;
use super::{Guest, Host, Move, MovePlan};
use crate::room::Cpu;
use crate::summary::Summary;
use rand::SeedableRng;
use rand::rngs::StdRng;

/// Limit of [`slots`], which a guest of size zero would otherwise never reach.
const MAX_SLOTS: u32 = 1024;

/// Picks a host with enough memory and, if possible, enough CPU. If there is none, makes room on the host where that is quickest.
///
/// The start is the last move of the plan.
pub fn start(hosts: &[Host], guest: &Guest, seed: u64) -> MovePlan {
    let summaries: Vec<Summary> = hosts.iter().map(|host| host.summary.clone()).collect();
    let random = &mut StdRng::seed_from_u64(seed);
    let refusals = match target::choose(&summaries, &Unit::new(vec![guest]), None, Purpose::Start, random) {
        Ok(target) => {
            return MovePlan {
                moves: vec![start_on(&summaries[target.host], guest, target.after)],
                ..MovePlan::default()
            };
        }
        Err(refusals) => refusals,
    };
    let occupied = hosts.iter().enumerate().filter(|(_, host)| !host.guests.is_empty());
    let options = occupied.filter_map(|(at, host)| {
        let mut after = summaries.clone();
        let mut moves = clear_for(&mut after, at, &host.guests, guest, Purpose::Start, random).ok()?;
        let cpu = after[at].cpu?.with(guest.cores);
        moves.push(start_on(&after[at], guest, cpu));
        Some((cpu.is_short(), moves))
    });
    match options.min_by(|a, b| a.0.cmp(&b.0).then(duration_s(&a.1).total_cmp(&duration_s(&b.1)))) {
        Some((_, moves)) => MovePlan { moves, ..MovePlan::default() },
        None => MovePlan::nothing(std::slice::from_ref(guest), &format!("no host can take it: {refusals}")),
    }
}

/// Like [`start`], for a cluster in which all guests are known: evacuees get their places first.
///
/// The evacuation's moves are listed only if the start may depend on them.
pub fn start_after_evacuation(mut hosts: Vec<Host>, guest: &Guest, seed: u64) -> MovePlan {
    if !hosts.iter().any(|host| host.summary.is_evacuating()) {
        return start(&hosts, guest, seed);
    }
    let (mut moves, _) = evacuate(&mut hosts, 1, &mut StdRng::seed_from_u64(seed));
    let mut plan = start(&hosts, guest, seed);
    if let Some(why) = plan.why.as_ref().filter(|_| !moves.is_empty()) {
        return MovePlan::nothing(
            std::slice::from_ref(guest),
            &format!("after the planned evacuation, {why}"),
        );
    }
    let uses_freed_room = |it: &Move| moves.iter().any(|earlier| earlier.from.as_ref() == Some(&it.to));
    if plan.moves.len() > 1 || plan.moves.iter().any(uses_freed_room) {
        moves.append(&mut plan.moves);
        plan.moves = moves;
    }
    plan
}

fn start_on(host: &Summary, guest: &Guest, after: Cpu) -> Move {
    let short = if after.is_short() { "short of CPU, as any other host would be: " } else { "" };
    Move {
        guest: guest.name.clone(),
        to: host.name.clone(),
        why: format!("{short}{:.1} of {:.1} cores wanted then", after.wanted, after.cores),
        ..Move::default()
    }
}

/// How many guests of this size the host can take without running short of CPU or memory.
pub fn slots(host: &Summary, guest: &Guest) -> u32 {
    let fit =
        |count: &u32| target::check_host(host, &Unit::new(vec![&guest.times(*count)]), Purpose::Room).is_ok();
    (1..=MAX_SLOTS).take_while(fit).last().unwrap_or(0)
}

/// The moves after which `hosts[own]` can take `count` new guests of this size.
///
/// They use only the space on other hosts that is too small for such a guest, so the cluster as a whole gains a slot.
///
/// # Errors
/// Why that is impossible or would not pay off.
pub fn make_room_for_new(
    hosts: &mut [Summary],
    own: usize,
    guests: &[Guest],
    new: &Guest,
    count: u32,
    random: &mut StdRng,
) -> Result<Vec<Move>, String> {
    for (_, host) in hosts.iter_mut().enumerate().filter(|(at, _)| *at != own) {
        host.add_guest(&new.times(slots(host, new)));
    }
    clear_for(hosts, own, guests, &new.times(count), Purpose::Room, random)
}
