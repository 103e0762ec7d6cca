//! Queues per-guest libvirt queries, so that time spent waiting for a call slot is not mistaken for a hung guest.
//!
//! Queries are sent in the order in which they came to be wanted, so a crowd is read guest by guest, and the first can be tuned at once.
//! A query keeps its slot until its reply arrives, even if it has become stale.

use super::Work;
use super::guests::{GuestQuery, TrackedGuest};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use trimtab_base::units::GuestId;

/// Whether the guest stopped, restarted or was changed after the query was sent.
type Stale = bool;

/// The queries in flight, and those waiting to be sent.
#[derive(Debug, Default)]
pub(super) struct QueryQueue {
    in_flight: BTreeMap<(GuestId, GuestQuery), Stale>,
    /// Queries that were ready to be sent, oldest first.
    waiting: VecDeque<(GuestId, GuestQuery)>,
    /// The same, to look them up.
    queued: BTreeSet<(GuestId, GuestQuery)>,
}

impl QueryQueue {
    /// Adds `queries` to the guest's wanted ones, and queues those that are ready to be sent.
    pub(super) fn enqueue(
        &mut self,
        id: GuestId,
        guest: &mut TrackedGuest,
        queries: impl IntoIterator<Item = GuestQuery>,
    ) {
        guest.wanted.extend(queries);
        for &query in &guest.wanted {
            if self.is_ready(id, guest, query) && self.queued.insert((id, query)) {
                self.waiting.push_back((id, query));
            }
        }
    }

    /// Whether the query can be sent. One that is already in flight is repeated after its reply, which may be out of date.
    fn is_ready(&self, id: GuestId, guest: &TrackedGuest, query: GuestQuery) -> bool {
        // Reading the knobs of an incoming guest blocks until it has come. It would count as hung, and its move's mark go unread.
        let may_ask = !guest.is_incoming || query == GuestQuery::Metadata;
        may_ask && guest.wanted.contains(&query) && !self.in_flight.contains_key(&(id, query))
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

    /// Sends queued queries until `max_in_flight` are in flight. Those about a guest that `must_wait` keep their place.
    pub(super) fn send_queries(
        &mut self,
        guests: &mut BTreeMap<GuestId, TrackedGuest>,
        max_in_flight: usize,
        must_wait: impl Fn(GuestId) -> bool,
        work: &mut Vec<Work>,
    ) {
        while self.in_flight.len() < max_in_flight {
            let next = self.waiting.iter().position(|(id, _)| !must_wait(*id));
            let Some((id, query)) = next.and_then(|at| self.waiting.remove(at)) else { return };
            self.queued.remove(&(id, query));
            let guest = guests.get_mut(&id).filter(|guest| self.is_ready(id, guest, query));
            let Some(guest) = guest else { continue };
            let (name, both) = (guest.next.name.clone(), [GuestQuery::Knobs, GuestQuery::Metadata]);
            let is_whole = both.contains(&query) && both.iter().all(|query| self.is_ready(id, guest, *query));
            work.push(if is_whole { Work::ReadGuest(id, name) } else { Work::QueryGuest(id, name, query) });
            for query in both.into_iter().filter(|_| is_whole).chain([query]) {
                guest.wanted.remove(&query);
                self.in_flight.insert((id, query), false);
            }
        }
    }
}
