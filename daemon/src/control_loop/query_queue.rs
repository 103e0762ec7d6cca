//! Queues per-guest libvirt queries, so that time spent waiting for a call slot is not mistaken for a hung guest.
//!
//! Guests are served round-robin, one query at a time. A query keeps its slot until its reply arrives, even if it has become stale.

use super::Work;
use super::guests::{GuestQuery, TrackedGuest};
use std::collections::{BTreeMap, VecDeque};
use trimtab_base::units::GuestId;

/// Whether the guest stopped, restarted or was changed after the query was sent.
type Stale = bool;

/// The queries in flight, and the guests waiting to send one.
#[derive(Debug, Default)]
pub(super) struct QueryQueue {
    in_flight: BTreeMap<(GuestId, GuestQuery), Stale>,
    /// Guests with a query that is ready to be sent.
    waiting: VecDeque<GuestId>,
}

impl QueryQueue {
    /// Adds `queries` to the guest's wanted ones, and queues the guest if any is ready to be sent.
    pub(super) fn enqueue(
        &mut self,
        id: GuestId,
        guest: &mut TrackedGuest,
        queries: impl IntoIterator<Item = GuestQuery>,
    ) {
        guest.wanted.extend(queries);
        if !guest.queued && self.next(id, guest).is_some() {
            guest.queued = true;
            self.waiting.push_back(id);
        }
    }

    /// The guest's next query. One that is already in flight is repeated after its reply, which may be out of date.
    fn next(&self, id: GuestId, guest: &TrackedGuest) -> Option<GuestQuery> {
        // Reading the knobs of an incoming guest blocks until it has come. It would count as hung, and its move's mark go unread.
        let may_ask = |query: &GuestQuery| !guest.is_incoming || *query == GuestQuery::Metadata;
        guest.wanted.iter().copied().filter(may_ask).find(|query| !self.in_flight.contains_key(&(id, *query)))
    }

    /// Frees the query's slot. Returns false if the reply is stale.
    pub(super) fn answered(&mut self, id: GuestId, query: GuestQuery) -> bool {
        self.in_flight.remove(&(id, query)) != Some(true)
    }

    /// Marks the guest's queries in flight as stale.
    pub(super) fn mark_stale(&mut self, id: GuestId) {
        let of_guest = (id, GuestQuery::Knobs)..=(id, GuestQuery::Polling);
        self.in_flight.range_mut(of_guest).for_each(|(_, stale)| *stale = true);
    }

    /// Sends queued queries until `max_in_flight` are in flight.
    pub(super) fn send_queries(
        &mut self,
        guests: &mut BTreeMap<GuestId, TrackedGuest>,
        max_in_flight: usize,
        work: &mut Vec<Work>,
    ) {
        while self.in_flight.len() < max_in_flight {
            let Some(id) = self.waiting.pop_front() else { return };
            let Some(guest) = guests.get_mut(&id) else { continue };
            guest.queued = false;
            let Some(query) = self.next(id, guest) else { continue };
            guest.wanted.remove(&query);
            self.in_flight.insert((id, query), false);
            work.push(Work::QueryGuest(id, guest.next.name.clone(), query));
            self.enqueue(id, guest, []);
        }
    }
}
