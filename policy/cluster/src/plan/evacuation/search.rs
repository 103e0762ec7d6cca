//! Searches for a placement of all evacuees: greedily, exhaustively in small clusters, and by moving other guests aside.
//!
//! The search is limited by step counts, not by time, so the same cluster always gives the same plan.

use super::layout::{Layout, Step};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

/// Placements examined while moving guests aside; roughly 0.1 s of work.
const ASIDE_BUDGET: usize = 20_000_000;
/// The most states that the exhaustive search visits.
const MAX_STATES: usize = 100_000;
/// The exhaustive search only runs if pieces times hosts is at most this.
const MAX_EXHAUSTIVE_SIZE: usize = 256;

/// How to choose among the hosts that could take a guest.
enum Prefer<'r> {
    /// At random among the n hosts with the largest share of idle CPU.
    Idle(usize, &'r mut StdRng),
    /// The host with the least free memory (best fit).
    BestFit,
}

/// The plan that leaves the fewest guests behind; ties go to the one with fewer steps.
pub(super) fn search(initial: &Layout<'_, '_>, best: usize, random: &mut StdRng) -> Vec<Step> {
    let unplaceable = unplaceable(initial);
    let mut found: Option<((usize, usize), Vec<Step>)> = None;
    for attempt in 0..4 {
        let steps = match attempt {
            0 => greedy(initial, &mut Prefer::Idle(best, random), 0),
            1 => greedy(initial, &mut Prefer::BestFit, 0),
            2 => exhaustive(initial),
            _ => greedy(initial, &mut Prefer::BestFit, ASIDE_BUDGET),
        };
        let steps = remove_detours(initial, steps);
        let mut end = initial.clone();
        steps.iter().for_each(|step| end.apply(*step));
        let cost = (end.stranded_guests(), steps.len());
        if found.as_ref().is_none_or(|(least, _)| cost < *least) {
            found = Some((cost, steps));
        }
        if found.as_ref().is_some_and(|((left, _), _)| *left == unplaceable) {
            break;
        }
    }
    found.map(|(_, steps)| steps).unwrap_or_default()
}

/// Number of evacuees that no host can take, however the others are arranged.
fn unplaceable(initial: &Layout<'_, '_>) -> usize {
    let pieces = initial.board.pieces.iter().filter(|piece| !piece.allowed.contains(&true));
    pieces.map(|piece| piece.leaving).sum()
}

/// Removes intermediate hops wherever a piece can go straight to its final host.
fn remove_detours(initial: &Layout<'_, '_>, mut steps: Vec<Step>) -> Vec<Step> {
    let mut at = 0;
    while at < steps.len() {
        let mut fewer = steps.clone();
        let step = fewer.remove(at);
        let again = fewer[at..].iter().any(|later| later.piece == step.piece);
        if again && is_possible(initial, &fewer) {
            steps = fewer;
        } else {
            at += 1;
        }
    }
    steps
}

fn is_possible(initial: &Layout<'_, '_>, steps: &[Step]) -> bool {
    let mut layout = initial.clone();
    steps.iter().all(|step| {
        let can_move = layout.can_move(step.piece, step.to);
        layout.apply(*step);
        can_move
    })
}

/// Places the pieces one by one, most constrained first. Moves others aside while `budget` lasts.
fn greedy(initial: &Layout<'_, '_>, prefer: &mut Prefer<'_>, mut budget: usize) -> Vec<Step> {
    let mut layout = initial.clone();
    let hosts = layout.board.hosts;
    let mut open: Vec<usize> = (0..layout.at.len()).filter(|piece| layout.is_stranded(*piece)).collect();
    open.sort_by_cached_key(|&piece| {
        let places = (0..hosts).filter(|host| layout.can_move(piece, *host)).count();
        (places, Reverse(layout.board.pieces[piece].unit.memory_mib))
    });
    let mut steps = Vec::new();
    for piece in open {
        let found = match best_place(&layout, piece, prefer) {
            Some(to) => vec![Step { piece, to }],
            None if budget == 0 => continue,
            None => make_room(&layout, piece, &mut budget).unwrap_or_default(),
        };
        found.iter().for_each(|step| layout.apply(*step));
        steps.extend(found);
    }
    steps
}

fn best_place(layout: &Layout<'_, '_>, piece: usize, prefer: &mut Prefer<'_>) -> Option<usize> {
    let places = (0..layout.board.hosts).filter(|host| layout.can_move(piece, *host));
    let Prefer::Idle(best, random) = prefer else {
        return places.min_by_key(|host| layout.free[*host]);
    };
    // Hosts that plan concurrently keep drawing at random; a plan for the whole cluster has no need to.
    if *best == 1
        && let Some(host) = partner_host(layout, piece)
    {
        return Some(host);
    }
    let cores = layout.board.pieces[piece].unit.cores;
    let spare = |host: usize| layout.cpus[host].map_or(0.0, |cpu| cpu.with(cores).spare_share());
    let mut places: Vec<(f64, usize)> = places.map(|host| (spare(host), host)).collect();
    places.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    // If every host would be short of CPU, take only the best: the runner-up may be much worse.
    let has_room = places.iter().take_while(|(spare, _)| *spare >= 0.0).count();
    places.truncate((*best).min(has_room.max(1)));
    places.choose(random).map(|(_, host)| *host)
}

/// The host that already runs most of a split group's memory, among those with enough memory and CPU for the rest.
fn partner_host(layout: &Layout<'_, '_>, piece: usize) -> Option<usize> {
    let has_cpu = |to: usize| layout.after(Step { piece, to }).cpus[to].is_some_and(|cpu| !cpu.is_short());
    let homes = layout.board.pieces[piece].homes.iter().copied();
    homes
        .filter(|to| layout.can_move(piece, *to) && has_cpu(*to))
        .min_by_key(|to| layout.added_mib(piece, *to))
}

/// Makes room for a piece on the host where that migrates the least memory.
fn make_room(layout: &Layout<'_, '_>, piece: usize, budget: &mut usize) -> Option<Vec<Step>> {
    let mut best: Option<(u64, Vec<Step>)> = None;
    for host in (0..layout.board.hosts).filter(|host| layout.board.pieces[piece].allowed[*host]) {
        let Some((cost, steps)) = evict_for(layout, piece, host, budget) else { continue };
        if best.as_ref().is_none_or(|(least, _)| cost < *least) {
            best = Some((cost, steps));
        }
    }
    best.map(|(_, steps)| steps)
}

/// Moves other pieces off a host until this one fits. Returns the MiB migrated and the steps.
fn evict_for(
    initial: &Layout<'_, '_>,
    piece: usize,
    host: usize,
    budget: &mut usize,
) -> Option<(u64, Vec<Step>)> {
    *budget = budget.checked_sub(initial.at.len())?;
    let mut layout = initial.clone();
    let pieces = &layout.board.pieces;
    let memory = |piece: usize| pieces[piece].unit.memory_mib as i64;
    let mut there: Vec<usize> =
        (0..pieces.len()).filter(|&other| other != piece && layout.at[other] == Some(host)).collect();
    there.sort_by_key(|other| memory(*other));
    let mut steps = Vec::new();
    while !layout.can_move(piece, host) {
        let missing = layout.added_mib(piece, host) - layout.free[host];
        // Evict `apart` conflicts first, then the smallest piece that frees enough, otherwise the largest.
        let violates_apart = layout.violates_apart(piece, host);
        let is_enough = |other: &usize| {
            if violates_apart {
                pieces[*other].conflicts_with(&pieces[piece])
            } else {
                memory(*other) >= missing
            }
        };
        let at = there
            .iter()
            .position(is_enough)
            .or_else(|| there.len().checked_sub(1).filter(|_| !violates_apart))?;
        let other = there.remove(at);
        *budget = budget.checked_sub(layout.board.hosts)?;
        if let Some(to) = best_place(&layout, other, &mut Prefer::BestFit) {
            let step = Step { piece: other, to };
            layout.apply(step);
            steps.push(step);
        }
    }
    steps.push(Step { piece, to: host });
    let copied = steps.iter().map(|step| pieces[step.piece].unit.memory_mib).sum();
    Some((copied, steps))
}

/// A node of the exhaustive search.
struct SearchState {
    /// The host of each piece, or `SPREAD`.
    places: Vec<u8>,
    /// The parent state and the step taken from it; `None` for the root.
    last: Option<(usize, Step)>,
    steps: usize,
}

const SPREAD: u8 = u8::MAX;

/// A* search for the shortest sequence of steps that places every evacuee.
fn exhaustive(initial: &Layout<'_, '_>) -> Vec<Step> {
    let (pieces, hosts) = (initial.at.len(), initial.board.hosts);
    if pieces * hosts > MAX_EXHAUSTIVE_SIZE {
        return Vec::new();
    }
    let placeable: Vec<usize> =
        (0..pieces).filter(|piece| initial.board.pieces[*piece].allowed.contains(&true)).collect();
    let open = |layout: &Layout<'_, '_>| placeable.iter().filter(|piece| layout.is_stranded(**piece)).count();
    let places: Vec<u8> = initial.at.iter().map(|at| at.map_or(SPREAD, |at| at as u8)).collect();
    let mut seen = BTreeSet::from([places.clone()]);
    let mut states = vec![SearchState { places, last: None, steps: 0 }];
    let mut queue = BinaryHeap::from([Reverse((open(initial), open(initial), 0))]);
    let mut best = (initial.stranded_guests(), 0);
    while let Some(Reverse((_, _, at))) = queue.pop() {
        let (places, steps) = (states[at].places.clone(), states[at].steps + 1);
        let mut layout = initial.clone();
        for (piece, &place) in places.iter().enumerate() {
            if place != SPREAD && layout.at[piece] != Some(place.into()) {
                layout.apply(Step { piece, to: place.into() });
            }
        }
        let left = open(&layout);
        best = best.min((layout.stranded_guests(), at));
        if left == 0 || states.len() > MAX_STATES {
            break;
        }
        // Ties go to the fullest target, which keeps large gaps free for evacuees that this search does not know about.
        let mut targets: Vec<usize> = (0..hosts).collect();
        targets.sort_by_key(|to| layout.free[*to]);
        let all = targets.into_iter().flat_map(|to| (0..pieces).map(move |piece| Step { piece, to }));
        for step in all.filter(|step| layout.can_move(step.piece, step.to)) {
            let mut next = places.clone();
            next[step.piece] = step.to as u8;
            if seen.insert(next.clone()) {
                let left = left - usize::from(layout.is_stranded(step.piece));
                queue.push(Reverse((steps + left, left, states.len())));
                states.push(SearchState { places: next, last: Some((at, step)), steps });
            }
        }
    }
    let mut path = Vec::new();
    let mut at = best.1;
    while let Some((before, step)) = states[at].last {
        path.push(step);
        at = before;
    }
    path.reverse();
    path
}
