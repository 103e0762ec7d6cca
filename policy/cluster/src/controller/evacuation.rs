//! Decides when an evacuation has ended: either every guest has left, or those that remain cannot be moved for now. Also keeps the
//! admin told what else stays on the host.

use super::context::Context;
use super::event::Level;
use super::moves::Moves;
use super::outbox::Outbox;
use crate::plan::MovePlan;
use crate::state::{MoveState, Stage};
use crate::view::EvacuationView;
use std::collections::BTreeMap;

/// Consecutive plans without progress after which an evacuation is blocked. One is not enough: it may rest on stale summaries.
const IDLE_PLANS: u32 = 2;

/// The state of the current evacuation.
#[derive(Default)]
pub(super) struct Evacuation {
    pub(super) view: EvacuationView,
    idle_plans: u32,
    /// How many guests had `<stay/>` at the last update.
    staying: usize,
    /// What stays on this host besides running guests; `None` if that has to be listed again.
    leftovers: Option<Vec<String>>,
    /// A listing is under way; `false` if a move has outdated it since.
    listing: Option<bool>,
    /// The leftovers that the journal has for this evacuation.
    noted: Vec<String>,
}

impl Evacuation {
    /// Begins anew.
    pub(super) fn restart(&mut self) {
        *self = Self { listing: self.listing.map(|_| false), ..Self::default() };
    }

    pub(super) fn outdate_leftovers(&mut self) {
        (self.leftovers, self.listing) = (None, self.listing.map(|_| false));
    }

    /// Whether to list what stays. That is worth it once no move is under way or about to begin, and again with each sweep.
    pub(super) fn begin_listing(&mut self, is_sweep_due: bool, moves: &Moves, cx: &Context<'_>) -> bool {
        let has_stopped =
            cx.is_evacuating && !moves.is_busy() && (cx.facts.guests.is_empty() || self.idle_plans > 0);
        let lists = has_stopped && self.listing.is_none() && (self.leftovers.is_none() || is_sweep_due);
        self.listing = lists.then_some(true).or(self.listing);
        lists
    }

    /// Takes the list, and writes what is new in it to the journal.
    pub(super) fn end_listing(&mut self, lines: Vec<String>, out: &mut Outbox) {
        if self.listing.take() == Some(true) {
            let new = lines.iter().filter(|line| !self.noted.contains(line));
            out.notes(new.map(|line| format!("left on this host: {line}")));
            self.noted.clone_from(&lines);
            self.leftovers = Some(lines);
        }
    }

    /// Call during an evacuation after a tick, or after acting on a new plan. `is_checking` says that the plan waits for verdicts.
    pub(super) fn update(
        &mut self,
        is_new_plan: bool,
        is_checking: bool,
        plan: &MovePlan,
        moves: &Moves,
        cx: &mut Context<'_>,
    ) {
        let facts = cx.facts;
        let staying = facts.guests.iter().filter(|it| it.rules.stay).count();
        if let Some(node) = cx.contact.node.as_mut().filter(|_| staying < self.staying) {
            node.plan_soon(facts.now);
        }
        let is_active = moves.is_busy()
            || is_checking
            || facts.guests.iter().any(|it| it.is_move_pending)
            || cx.node().is_some_and(|node| node.is_waiting_for_peers(facts.now));
        let idle_plans = if is_active { 0 } else { self.idle_plans + u32::from(is_new_plan) };
        let mut remaining = BTreeMap::new();
        for guest in &facts.guests {
            let planned = plan.rejected.iter().find(|it| it.guest == guest.name).map(|it| it.why.as_str());
            let why = guest.stays_because.or(moves.back_offs.last_failure(guest.id)).or(planned);
            remaining.insert(guest.name.to_owned(), why.unwrap_or("not moved yet").to_owned());
        }
        for it in moves.views() {
            let why = match &it.state {
                state @ MoveState::Open(Stage::InDoubt) => {
                    format!("{state} between {} and {}, one of which does not answer", it.from, it.to)
                }
                state => format!("moving to {}: {state}", it.to),
            };
            remaining.insert(it.guest.clone(), why);
        }
        let error = (!facts.has_libvirt()).then(|| format!("libvirt: {}", facts.libvirt));
        // An empty list means nothing until libvirt has answered.
        let ended =
            if remaining.is_empty() && error.is_none() { facts.is_listed } else { idle_plans >= IDLE_PLANS };
        let ended = ended && (self.leftovers.is_some() || error.is_some());
        if ended && !self.view.ended && idle_plans <= IDLE_PLANS {
            cx.out.log(Level::Info, format!("the evacuation has ended guests_remaining={}", remaining.len()));
        }
        let left_behind = self.leftovers.clone().unwrap_or_default();
        let view = EvacuationView { ended, remaining: remaining.into_iter().collect(), error, left_behind };
        cx.out.view_changed |= view != self.view;
        (self.view, self.idle_plans, self.staying) = (view, idle_plans, staying);
    }
}
