//! Decides when an evacuation has ended: either every guest has left, or those that remain cannot be moved for now.

use crate::control_loop::ControlLoop;
use crate::handle::{CONNECTED, EvacuationView};
use std::collections::BTreeMap;
use trimtab_policy::cluster::settle::IN_DOUBT;
use trimtab_policy::units::MonoNs;

/// Consecutive plans without progress after which an evacuation is blocked. One is not enough: it may rest on stale summaries.
const IDLE_PLANS: u32 = 2;

/// The state of the current evacuation.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) view: EvacuationView,
    idle_plans: u32,
    /// How many guests had `<stay/>` at the last update.
    staying: usize,
}

impl super::Cluster {
    /// Whether an evacuation has no move under way or about to begin, so that it is worth listing what stays.
    pub(in crate::control_loop) fn has_stopped_moving(&self, is_empty: bool) -> bool {
        self.is_evacuating() && !self.moves.is_busy() && (is_empty || self.evacuation.idle_plans > 0)
    }
}

impl ControlLoop {
    /// Updates the state of the evacuation after a tick, or after acting on a new plan.
    pub(in crate::control_loop) fn update_evacuation(&mut self, now: MonoNs, is_new_plan: bool) {
        if !self.cluster.is_evacuating() {
            return;
        }
        let is_checking = self.cluster.book.has_news || self.unchecked_move().is_some();
        let cluster = &mut self.cluster;
        let metadata = || self.guests.values().map(|guest| &guest.next.meta);
        let staying = metadata().filter(|meta| meta.rules.stay).count();
        if let Some(node) = cluster.node.as_mut().filter(|_| staying < cluster.evacuation.staying) {
            node.plan_soon(now);
        }
        let is_active = cluster.moves.is_busy()
            || is_checking
            || metadata().any(|meta| meta.is_move_pending)
            || cluster.node.as_ref().is_some_and(|node| node.is_waiting_for_peers(now));
        let idle_plans = if is_active { 0 } else { cluster.evacuation.idle_plans + u32::from(is_new_plan) };
        let mut remaining = BTreeMap::new();
        for (id, guest) in &self.guests {
            let name = &guest.next.name;
            let planned = cluster.plan.rejected.iter().find(|it| it.guest == *name).map(|it| it.why.as_str());
            let because = guest.next.meta.stays_because.as_deref();
            let why = because.or(cluster.moves.last_failure(*id)).or(planned).unwrap_or("not moved yet");
            remaining.insert(name.clone(), why.to_owned());
        }
        for it in cluster.moves.view() {
            let why = match it.state.as_str() {
                IN_DOUBT => {
                    format!("{IN_DOUBT} between {} and {}, one of which does not answer", it.from, it.to)
                }
                state => format!("moving to {}: {state}", it.to),
            };
            remaining.insert(it.guest, why);
        }
        // An empty list means nothing until libvirt has answered.
        let is_listed = self.libvirt_status == CONNECTED && !self.list_wanted && !self.list_in_flight;
        let error = (self.libvirt_status != CONNECTED).then(|| format!("libvirt: {}", self.libvirt_status));
        let ended =
            if remaining.is_empty() && error.is_none() { is_listed } else { idle_plans >= IDLE_PLANS };
        let ended = ended && (cluster.book.leftovers.is_some() || error.is_some());
        if ended && !cluster.evacuation.view.ended && idle_plans <= IDLE_PLANS {
            tracing::info!(guests_remaining = remaining.len(), "the evacuation has ended");
        }
        let left_behind = cluster.book.leftovers.clone().unwrap_or_default();
        let view = EvacuationView { ended, remaining: remaining.into_iter().collect(), error, left_behind };
        cluster.view_changed |= view != cluster.evacuation.view;
        cluster.evacuation = Progress { view, idle_plans, staying };
    }
}
