//! The state of the evacuation search: where each piece is, and which moves are legal.
//!
//! Guests known only through their host's summary never move, but their labels are respected.

use super::super::unit::Unit;
use super::super::{Guest, Hold, Host};
use crate::room::Cpu;
use crate::summary::{Admission, Label, Summary, signed};
use std::collections::{BTreeMap, BTreeSet};

/// A unit whose guests may start out on different hosts.
pub(super) struct Piece<'a> {
    pub(super) unit: Unit<'a>,
    /// The initial host of each guest.
    pub(super) homes: Vec<usize>,
    /// For each host, whether the constraints that no move can change allow the piece there.
    pub(super) allowed: Vec<bool>,
    /// For each `apart` label: its index, and the initial host of the guest that carries it.
    apart: Vec<(usize, usize)>,
    /// Number of its guests on hosts that are being evacuated.
    pub(super) leaving: usize,
}

/// The move of one piece to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) piece: usize,
    pub(super) to: usize,
}

/// The part of the problem that stays constant during the search.
pub(super) struct Board<'a> {
    pub(super) pieces: Vec<Piece<'a>>,
    pub(super) hosts: usize,
    /// For each host, the labels of guests that are known only through its summary.
    pub(super) fixed_labels: Vec<BTreeSet<Label>>,
    labels: usize,
}

/// One assignment of pieces to hosts.
#[derive(Clone)]
pub(super) struct Layout<'b, 'a> {
    pub(super) board: &'b Board<'a>,
    /// The host of each piece; `None` while its guests are still spread over several.
    pub(super) at: Vec<Option<usize>>,
    /// Free MiB of each host; negative if it is overcommitted.
    pub(super) free: Vec<i64>,
    pub(super) cpus: Vec<Option<Cpu>>,
    /// Number of guests per host and `apart` label.
    labels: Vec<u16>,
}

impl<'a> Piece<'a> {
    fn new(
        group: Vec<(usize, &'a Guest)>,
        hosts: &[Summary],
        fixed_labels: &[BTreeSet<Label>],
        capacity_mib: &[i64],
        numbers: &mut BTreeMap<Label, usize>,
    ) -> Self {
        let mut apart = Vec::new();
        for (home, guest) in &group {
            let label = guest.rules.apart.as_deref().map(Label::apart);
            let next = numbers.len();
            apart.extend(label.map(|label| (*numbers.entry(label).or_insert(next), *home)));
        }
        let (homes, guests): (Vec<usize>, Vec<&Guest>) = group.into_iter().unzip();
        // An immovable guest ties its whole group to its host.
        let is_fixed = |guest: &Guest, home: usize| {
            let is_kept = match hosts[home].admission {
                Admission::Open => hosts[home].cpu.is_none() || guest.hold == Some(Hold::MovedByOther),
                Admission::Cordoned => true,
                Admission::Evacuating => false,
            };
            guest.rules.is_fixed() || is_kept
        };
        let fixed = guests.iter().zip(&homes).filter(|(guest, home)| is_fixed(guest, **home));
        let fixed: Vec<usize> = fixed.map(|(_, home)| *home).collect();
        let unit = Unit::new(guests);
        let (only, is_contradictory) = (unit.only(hosts).hosts, unit.is_contradictory());
        let has_rule = !unit.apart.is_empty() || unit.together.is_some();
        let anchors_group = |at: usize| {
            let there = |label| fixed_labels[at].contains(&label) && hosts[at].anchors_group(label);
            unit.together.is_some_and(there)
        };
        let must_join_group = (0..hosts.len()).any(anchors_group);
        let allowed = |(at, host): (usize, &Summary)| {
            host.admission == Admission::Open
                && host.unavailable.is_none()
                && host.cpu.is_some()
                && host.memory.is_some()
                && signed(unit.memory_mib) <= capacity_mib[at]
                && !is_contradictory
                && !unit.has_obstacle_at(&host.name)
                && fixed.iter().all(|home| *home == at)
                && !(has_rule && host.more_labels)
                && !unit.apart.iter().any(|label| fixed_labels[at].contains(label))
                && (!must_join_group || anchors_group(at))
                && only.as_ref().is_none_or(|hosts| hosts.contains(&at))
                && homes.iter().all(|home| unit.may_run_on_model(host.cpu_model, hosts[*home].cpu_model))
        };
        let allowed = hosts.iter().enumerate().map(allowed).collect();
        let leaving = homes.iter().filter(|home| hosts[**home].is_evacuating()).count();
        Self { unit, homes, allowed, apart, leaving }
    }

    /// Whether the two pieces share an `apart` label.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        self.apart.iter().any(|(label, _)| other.apart.iter().any(|(theirs, _)| label == theirs))
    }
}

impl<'a> Board<'a> {
    pub(super) fn new(hosts: &'a [Host]) -> Self {
        let summaries: Vec<Summary> = hosts.iter().map(|host| host.summary.clone()).collect();
        let guests =
            hosts.iter().enumerate().flat_map(|(at, host)| host.guests.iter().map(move |guest| (at, guest)));
        let labels = |host: &Host| host.guests.iter().flat_map(|guest| guest.rules.labels()).collect();
        let fixed_labels: Vec<_> = hosts.iter().map(|host| &host.summary.labels - &labels(host)).collect();
        // What each host would have free if all of its known guests left.
        let capacity = |host: &Host| {
            host.summary.balance_mib() + host.guests.iter().map(|guest| signed(guest.memory_mib)).sum::<i64>()
        };
        let capacity: Vec<i64> = hosts.iter().map(capacity).collect();
        let mut numbers = BTreeMap::new();
        let groups = Unit::group(guests).into_iter();
        let pieces = groups
            .map(|group| Piece::new(group, &summaries, &fixed_labels, &capacity, &mut numbers))
            .collect();
        Self { pieces, hosts: hosts.len(), fixed_labels, labels: numbers.len() }
    }

    /// The layout before any move.
    pub(super) fn initial_layout(&self, hosts: &[Host]) -> Layout<'_, 'a> {
        let mut labels = vec![0; self.hosts * self.labels];
        for (label, home) in self.pieces.iter().flat_map(|piece| &piece.apart) {
            labels[home * self.labels + label] += 1;
        }
        let at = |piece: &Piece<'_>| {
            let first = piece.homes[0];
            piece.homes.iter().all(|home| *home == first).then_some(first)
        };
        Layout {
            board: self,
            at: self.pieces.iter().map(at).collect(),
            free: hosts.iter().map(|host| host.summary.balance_mib()).collect(),
            cpus: hosts.iter().map(|host| host.summary.cpu).collect(),
            labels,
        }
    }
}

impl Layout<'_, '_> {
    /// MiB that the piece would add to a host, not counting its guests that are there already.
    pub(super) fn added_mib(&self, piece: usize, to: usize) -> i64 {
        let it = &self.board.pieces[piece];
        let mib = match self.at[piece] {
            Some(_) => it.unit.memory_mib,
            None => {
                let elsewhere = it.unit.guests.iter().zip(&it.homes).filter(|(_, home)| **home != to);
                elsewhere.map(|(guest, _)| guest.memory_mib).sum()
            }
        };
        signed(mib)
    }

    /// Whether moving the piece to this host would violate `apart`.
    pub(super) fn violates_apart(&self, piece: usize, to: usize) -> bool {
        let is_spread = self.at[piece].is_none();
        self.board.pieces[piece].apart.iter().any(|(label, home)| {
            let own = u16::from(is_spread && *home == to);
            self.labels[to * self.board.labels + label] > own
        })
    }

    /// Whether the piece can move to this host in the current layout.
    pub(super) fn can_move(&self, piece: usize, to: usize) -> bool {
        self.board.pieces[piece].allowed[to]
            && self.at[piece] != Some(to)
            && self.added_mib(piece, to) <= self.free[to]
            && !self.violates_apart(piece, to)
    }

    /// Moves a piece without checking that the move is legal.
    pub(super) fn apply(&mut self, Step { piece, to }: Step) {
        let it = &self.board.pieces[piece];
        let from = self.at[piece].replace(to);
        for (guest, home) in it.unit.guests.iter().zip(&it.homes) {
            let from = from.unwrap_or(*home);
            let mib = signed(guest.memory_mib);
            self.free[from] += mib;
            self.free[to] -= mib;
            self.cpus[from] = self.cpus[from].map(|cpu| cpu.with(-guest.cores));
            self.cpus[to] = self.cpus[to].map(|cpu| cpu.with(guest.cores));
        }
        for (label, home) in &it.apart {
            self.labels[from.unwrap_or(*home) * self.board.labels + label] -= 1;
            self.labels[to * self.board.labels + label] += 1;
        }
    }

    /// A copy of the layout with the step applied.
    pub(super) fn after(&self, step: Step) -> Self {
        let mut then = self.clone();
        then.apply(step);
        then
    }

    /// CPU wait summed over all hosts, in cores.
    pub(super) fn waiting(&self) -> f64 {
        self.cpus.iter().flatten().map(|cpu| cpu.waiting).sum()
    }

    /// Whether the piece still has guests on a host that is being evacuated.
    pub(super) fn is_stranded(&self, piece: usize) -> bool {
        let it = &self.board.pieces[piece];
        // Pieces only ever move to allowed hosts, and an evacuating host is never allowed.
        it.leaving > 0 && self.at[piece].is_none_or(|at| !it.allowed[at])
    }

    /// Number of guests still on hosts that are being evacuated.
    pub(super) fn stranded_guests(&self) -> usize {
        let left = (0..self.at.len()).filter(|piece| self.is_stranded(*piece));
        left.map(|piece| self.board.pieces[piece].leaving).sum()
    }
}
