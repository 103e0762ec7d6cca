//! Plans evacuations. A guest on another host is moved only if it is in the way.

mod layout;
mod search;

use super::purpose::Purpose;
use super::target;
use super::unit::Unit;
use super::{Hold, Host, Move, Rejected};
use crate::summary::Summary;
use layout::{Board, Layout, Step};
use rand::SeedableRng;
use rand::rngs::StdRng;

/// Returns the moves and the guests left behind, and updates `hosts` as if the moves had been made.
///
/// Each target is drawn at random from the top `best` candidates, so that hosts planning at the same time do not all pick the
/// same one.
pub(super) fn evacuate(hosts: &mut [Host], best: usize, random: &mut StdRng) -> (Vec<Move>, Vec<Rejected>) {
    let before = hosts.to_vec();
    let board = Board::new(&before);
    let mut now = board.initial_layout(&before);
    let steps = search::search(&now, best, random);
    let mut moves = Vec::new();
    for (n, step) in steps.iter().enumerate() {
        let then = now.after(*step);
        moves.extend(expand_step(hosts, &now, &then, *step, &steps[n + 1..]));
        now = then;
    }
    write_back(hosts, &now);
    let left = (0..board.pieces.len()).filter(|piece| now.is_stranded(*piece));
    let summaries: Vec<Summary> = hosts.iter().map(|host| host.summary.clone()).collect();
    let rejected = left.flat_map(|piece| {
        let why = why_stranded(&now, piece, &summaries);
        let guests = board.pieces[piece].unit.guests.iter();
        guests.map(move |guest| Rejected { guest: guest.name.clone(), why: why.clone() })
    });
    (moves, rejected.collect())
}

/// Expands a step into one move per guest. The `later` steps reveal whom it makes room for.
fn expand_step(
    hosts: &[Host],
    now: &Layout<'_, '_>,
    then: &Layout<'_, '_>,
    Step { piece, to }: Step,
    later: &[Step],
) -> Vec<Move> {
    let it = &now.board.pieces[piece];
    let froms = it.homes.iter().map(|home| now.at[piece].unwrap_or(*home));
    let going: Vec<_> = it.unit.guests.iter().zip(froms).filter(|(_, from)| *from != to).collect();
    let gain = (now.waiting() - then.waiting()) / going.len() as f64;
    let why = |from: usize| {
        let name = &hosts[from].summary.name;
        let next = later.iter().find(|step| step.to == from).map(|step| &now.board.pieces[step.piece].unit);
        match next {
            _ if hosts[from].summary.is_evacuating() => format!("{name} is being evacuated"),
            Some(next) => format!("makes room on {name} for {}", next.guests[0].name),
            None => "stays together with a guest that has to leave its host".to_owned(),
        }
    };
    let moved = going.into_iter().map(|(guest, from)| {
        Move::new(guest, &hosts[from].summary, &hosts[to].summary, why(from), Some(gain))
    });
    moved.collect()
}

/// Writes the final layout back to `hosts`, and puts the guests that moved on hold.
fn write_back(hosts: &mut [Host], end: &Layout<'_, '_>) {
    for (at, host) in hosts.iter_mut().enumerate() {
        host.guests.clear();
        host.summary.cpu = end.cpus[at];
        host.summary.set_balance_mib(end.free[at]);
    }
    for (piece, at) in end.board.pieces.iter().zip(&end.at) {
        for (guest, home) in piece.unit.guests.iter().zip(&piece.homes) {
            let at = at.unwrap_or(*home);
            let hold = if at == *home { guest.hold } else { Some(Hold::Rests) };
            hosts[at].guests.push(super::Guest { hold, ..(*guest).clone() });
        }
    }
    for (host, fixed_labels) in hosts.iter_mut().zip(&end.board.fixed_labels) {
        let own = host.guests.iter().flat_map(|guest| guest.rules.labels());
        host.summary.labels = fixed_labels.iter().copied().chain(own).collect();
    }
}

/// Explains why a piece could not be evacuated.
fn why_stranded(end: &Layout<'_, '_>, piece: usize, hosts: &[Summary]) -> String {
    let it = &end.board.pieces[piece];
    let at = end.at[piece];
    let leaving = it.unit.guests.iter().zip(&it.homes).filter(|(_, home)| hosts[**home].is_evacuating());
    let source = at.or_else(|| leaving.clone().next().map(|(_, home)| *home));
    let unit = Unit::new(leaving.map(|(guest, _)| *guest).collect());
    let refusals = || {
        // Only the refusals are used, so the seed is irrelevant.
        let found = target::choose(hosts, &unit, source, Purpose::Must, &mut StdRng::seed_from_u64(0));
        found.map_or_else(|refusals| refusals.to_string(), |_| "no place was found in time".to_owned())
    };
    if it.unit.is_contradictory() {
        return "its rules contradict each other: 'together' and 'apart' name the same guests".to_owned();
    }
    it.unit.why_immovable().unwrap_or_else(refusals)
}
