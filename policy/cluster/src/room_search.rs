//! Asks peers to make room for evacuees that fit nowhere (docs/internals/MOVES.md).
//!
//! ```text
//! ask all that are large enough ──offers──> ask the cheapest to do it, again and again ──there is room──> the guest can go
//! ```

use super::peer::HostId;
use super::plan::{self, Guest, MovePlan};
use super::promise::{Answer, MoveId, Needs, Question};
use super::summary::{Summary, signed};
use std::collections::{BTreeMap, BTreeSet};

/// The most peers that are asked at once to make room for a guest.
pub const MAX_ASKED: usize = 8;

/// The name of an unplaced guest, and the request to send to each peer that is large enough for it.
pub type Unplaced = (String, Vec<(HostId, Needs)>);

/// The requester's state machine. It handles one guest at a time.
/// The search is abandoned after `MAX_ROUNDS` planning rounds (10 min). Once it has failed for every guest, it pauses for `PAUSE_ROUNDS` rounds (5 min).
#[derive(Clone, Debug, Default)]
pub struct RoomSearch<const MAX_ROUNDS: u32 = 60, const PAUSE_ROUNDS: u32 = 30> {
    attempt: Option<Attempt>,
    /// Guests for which the search has failed; skipped until the pause is over.
    tried: BTreeSet<String>,
    /// Planning rounds since the last candidate was tried.
    paused: u32,
    /// Keyed by their name in the search, `GUEST of HOST`.
    blockers: BTreeMap<String, Blocker>,
}

#[derive(Clone, Debug)]
struct Attempt {
    id: MoveId,
    guest: String,
    /// The MiB that each peer would have to migrate.
    offers: BTreeMap<HostId, u64>,
    /// The peer that was told to make room, and whether it has finished.
    chosen: Option<(HostId, bool)>,
    /// Planning rounds since this attempt began.
    plans: u32,
}

/// A peer's guest that is in the way of a local evacuee, and that the peer cannot place by itself.
#[derive(Clone, Debug)]
struct Blocker {
    evacuee: String,
    host: HostId,
    guest: Guest,
}

impl Blocker {
    /// The requests that would make room for this guest on a third host; `None` if that would no longer help the evacuee.
    fn requests(
        &self,
        unplaced: &[Unplaced],
        ids: &[HostId],
        hosts: &[Summary],
    ) -> Option<Vec<(HostId, Needs)>> {
        let (_, asked) = unplaced.iter().find(|(name, _)| *name == self.evacuee)?;
        let (_, needs) = asked.iter().find(|(host, _)| *host == self.host)?;
        let memory_mib = needs.guest.memory_mib.saturating_sub(self.guest.memory_mib);
        let home = ids
            .iter()
            .position(|id| *id == self.host)
            .filter(|at| hosts[*at].balance_mib() >= signed(memory_mib))?;
        let keep_free = Some(Box::new((self.host, Guest { memory_mib, ..needs.guest.clone() })));
        let guests = std::slice::from_ref(&self.guest);
        let (guest, helpers) =
            plan::left_behind(hosts, home, guests, &MovePlan::nothing(guests, "")).pop()?;
        let needs = Needs { guest, keep_free, ..needs.clone() };
        Some(helpers.into_iter().take(MAX_ASKED).map(|at| (ids[at], needs.clone())).collect())
    }
}

impl<const MAX_ROUNDS: u32, const PAUSE_ROUNDS: u32> RoomSearch<MAX_ROUNDS, PAUSE_ROUNDS> {
    /// Advances by one planning round and returns the requests to send. `id` must be unused.
    pub fn ask(&mut self, id: MoveId, unplaced: &[Unplaced]) -> Vec<(HostId, Question)> {
        let of = |name: &str| unplaced.iter().find(|(guest, _)| guest == name);
        let Some(mut attempt) = self.attempt.take() else { return self.begin(id, unplaced) };
        let Some((_, hosts)) = of(&attempt.guest) else { return self.end(&attempt, id, unplaced) };
        let needs = |host: HostId| hosts.iter().find(|(other, _)| *other == host).map(|(_, needs)| needs);
        attempt.offers.retain(|host, _| needs(*host).is_some());
        if attempt.chosen.is_none_or(|(host, _)| needs(host).is_none()) {
            let cheapest = attempt.offers.iter().min_by_key(|(_, mib)| **mib);
            attempt.chosen = cheapest.map(|(host, _)| (*host, false));
        }
        attempt.plans += 1;
        let chosen = attempt.chosen.filter(|_| attempt.plans < MAX_ROUNDS);
        let Some((host, needs)) = chosen.and_then(|(host, _)| Some((host, needs(host)?))) else {
            self.tried.insert(attempt.guest.clone());
            return self.end(&attempt, id, unplaced);
        };
        let question = Question::MakeRoom(attempt.id, needs.clone(), true);
        self.attempt = Some(attempt);
        vec![(host, question)]
    }

    fn begin(&mut self, id: MoveId, unplaced: &[Unplaced]) -> Vec<(HostId, Question)> {
        let next = unplaced.iter().find(|(guest, hosts)| !hosts.is_empty() && !self.tried.contains(guest));
        let Some((guest, hosts)) = next else {
            self.paused += 1;
            if self.paused > PAUSE_ROUNDS {
                (self.tried, self.paused) = (BTreeSet::new(), 0);
            }
            return Vec::new();
        };
        self.attempt =
            Some(Attempt { id, guest: guest.clone(), offers: BTreeMap::new(), chosen: None, plans: 0 });
        let ask = |(host, needs): &(HostId, Needs)| (*host, Question::MakeRoom(id, needs.clone(), false));
        hosts.iter().map(ask).collect()
    }

    /// Releases the room kept for this attempt and starts on the next guest.
    fn end(&mut self, attempt: &Attempt, id: MoveId, unplaced: &[Unplaced]) -> Vec<(HostId, Question)> {
        let release = attempt.chosen.map(|(host, _)| (host, Question::Release(attempt.id)));
        release.into_iter().chain(self.begin(id, unplaced)).collect()
    }

    /// Handles a peer's answer. Returns whether to replan at once.
    pub fn answer(&mut self, from: HostId, answer: &Answer) -> bool {
        let Some(attempt) = &mut self.attempt else { return false };
        match answer {
            Answer::Room(id, mib) if *id == attempt.id => {
                attempt.offers.insert(from, *mib);
                let chosen = attempt.chosen.as_mut().filter(|(host, _)| *host == from);
                chosen.is_some_and(|(_, ready)| !std::mem::replace(ready, *mib == 0) && *ready)
            }
            Answer::Refused(id, _) | Answer::NotNow(id, _) | Answer::Blocked(id, _) if *id == attempt.id => {
                attempt.offers.remove(&from);
                attempt.chosen.take_if(|(host, _)| *host == from).is_some()
            }
            _ => false,
        }
    }

    /// Remembers the blockers, if any, that the peer called `name` has named for the guest of the current attempt.
    pub fn note_blockers(&mut self, host: HostId, name: &str, answer: &Answer) {
        let Answer::Blocked(id, guests) = answer else { return };
        let Some(attempt) = self.attempt.as_ref().filter(|attempt| attempt.id == *id) else { return };
        for guest in guests {
            let blocker = Blocker { evacuee: attempt.guest.clone(), host, guest: guest.clone() };
            self.blockers.insert(format!("{} of {name}", guest.name), blocker);
        }
    }

    /// Prepares `unplaced` for [`Self::ask`]: if the plan `is_stuck`, room is sought for the blockers too. Once a blocker has room,
    /// its evacuee is tried again; each blocker does that only once between pauses.
    pub fn add_blockers(
        &mut self,
        unplaced: &mut Vec<Unplaced>,
        is_stuck: bool,
        ids: &[HostId],
        hosts: &[Summary],
    ) {
        let ready = self.ready().and(self.attempt.as_ref());
        let unblocked = ready.and_then(|attempt| self.blockers.remove_entry(&attempt.guest));
        self.blockers.retain(|name, _| unblocked.is_none() && !self.tried.contains(name));
        if let Some((name, blocker)) = unblocked {
            self.tried.remove(&blocker.evacuee);
            self.tried.insert(name);
            // This round only releases the new room, so that the blocker's host sees it as free in the next.
            unplaced.clear();
        } else if is_stuck {
            let requests =
                |(name, it): (&String, &Blocker)| Some((name.clone(), it.requests(unplaced, ids, hosts)?));
            let blockers: Vec<Unplaced> = self.blockers.iter().filter_map(requests).collect();
            unplaced.extend(blockers);
        }
    }

    /// Whether the id belongs to the current attempt.
    pub fn is_about(&self, id: MoveId) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.id == id)
    }

    /// The guest of the current attempt, and whether a peer is making room for it.
    pub fn sought(&self) -> Option<(&str, bool)> {
        self.attempt.as_ref().map(|attempt| (attempt.guest.as_str(), attempt.chosen.is_some()))
    }

    /// The peer that has finished making room.
    pub fn ready(&self) -> Option<HostId> {
        self.attempt.as_ref()?.chosen.filter(|(_, ready)| *ready).map(|(host, _)| host)
    }
}
