//! Promises: capacity reserved for incoming guests, so that two sources never count on the same room.

pub use super::guest::Needs;

use super::peer::HostId;
use super::plan::{self, Guest};
use super::summary::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use trimtab_base::units::{GuestId, MonoNs};

/// Lifetime of a promise that is not renewed.
const PROMISE_TTL_MS: u64 = 10_000;
/// Lifetime of a make-room request that is not repeated.
const MAKE_ROOM_TTL_MS: u64 = 30_000;

/// The cluster-wide id of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MoveId {
    /// The source host.
    pub host: HostId,
    /// The boot number of the source's daemon.
    pub boot: u32,
    /// A sequence number within that boot.
    pub count: u32,
}

/// A request about capacity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Question {
    /// Reserve room for a guest. Repeating the request renews the promise.
    Reserve(MoveId, Needs),
    /// Cancel a promise.
    Release(MoveId),
    /// Ask what it would cost to make room for a guest; with `true`, make the room.
    MakeRoom(MoveId, Needs, bool),
}

/// The response to a [`Question`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// The room is reserved for 10 s.
    Promised(MoveId),
    /// The request is refused for this reason.
    Refused(MoveId, String),
    /// The reservation is refused for this reason, which clears up by itself.
    NotNow(MoveId, String),
    /// The promise is cancelled.
    Released(MoveId),
    /// Making room requires migrating this many MiB; 0 means that it is ready.
    Room(MoveId, u64),
    /// No room can be made, unless a place is found for one of these guests: the blockers.
    Blocked(MoveId, Vec<Guest>),
}

impl fmt::Display for MoveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.host, self.boot, self.count)
    }
}

/// One reservation.
#[derive(Clone, Debug)]
pub struct Promise {
    /// What was promised.
    pub needs: Needs,
    /// When it was first asked for.
    pub since: MonoNs,
    /// Number of such guests; more than one only for the nodes of a virtual cluster.
    pub count: u32,
    /// When it expires; `None` while the migration is running.
    until: Option<MonoNs>,
}

/// All reservations on the local host.
#[derive(Clone, Debug)]
pub struct Promises {
    /// Nothing is promised before this time, because promises of the previous daemon may still be valid.
    not_before: MonoNs,
    held: BTreeMap<MoveId, Promise>,
    /// The make-room request that this host has committed to.
    kept: Option<(MoveId, Promise)>,
    /// The promises of guests that have arrived, but are in no measurement of the host yet.
    arrived: BTreeMap<GuestId, Promise>,
}

impl Promises {
    /// Creates the empty state at daemon start.
    pub fn new(now: MonoNs) -> Self {
        Self { not_before: expiry(now), held: BTreeMap::new(), kept: None, arrived: BTreeMap::new() }
    }

    /// Answers a request. `host` is the local summary without any promises.
    pub fn answer(&mut self, now: MonoNs, question: Question, host: &Summary) -> Answer {
        match question {
            Question::Release(id) => {
                self.end(id);
                self.kept.take_if(|(kept, _)| *kept == id);
                Answer::Released(id)
            }
            Question::Reserve(id, needs) => self.reserve(now, id, needs, host),
            // This needs the guest list, so `Node::make_room` handles it.
            Question::MakeRoom(id, ..) => Answer::Refused(id, "not asked here".to_owned()),
        }
    }

    /// Sets room aside for `count` guests, even if it has yet to be freed.
    ///
    /// # Errors
    /// Room is already being made for another request.
    pub fn keep(&mut self, now: MonoNs, id: MoveId, needs: Needs, count: u32) -> Result<(), String> {
        self.expire(now);
        // The guest already has a regular promise.
        if self.held.iter().any(|(held, promise)| is_for_guest(&needs.guest, id, *held, promise)) {
            return Ok(());
        }
        if self.kept.as_ref().is_some_and(|(kept, _)| *kept != id) {
            return Err("makes room for another guest".to_owned());
        }
        let since = self.kept.take().map_or(now, |(_, promise)| promise.since);
        self.kept = Some((id, Promise { needs, since, count, until: Some(now.after_ms(MAKE_ROOM_TTL_MS)) }));
        Ok(())
    }

    /// The make-room request that this host has committed to.
    pub fn kept(&self) -> Option<&(MoveId, Promise)> {
        self.kept.as_ref()
    }

    fn reserve(&mut self, now: MonoNs, id: MoveId, needs: Needs, host: &Summary) -> Answer {
        self.expire(now);
        if let Some(promise) = self.held.get_mut(&id) {
            promise.until = promise.until.map(|_| expiry(now));
            return Answer::Promised(id);
        }
        if now < self.not_before {
            return Answer::NotNow(id, "its daemon has just started".to_owned());
        }
        if needs.copy && self.held.values().any(|other| other.needs.copy) {
            return Answer::NotNow(id, "another guest is on its way there".to_owned());
        }
        let own = self.kept.take_if(|(kept, promise)| is_for_guest(&needs.guest, id, *kept, promise));
        if let Err(why) = plan::check_needs(&self.with(host), &needs) {
            self.kept = own.or(self.kept.take());
            return Answer::Refused(id, why);
        }
        self.held.insert(id, Promise { needs, since: now, count: 1, until: Some(expiry(now)) });
        Answer::Promised(id)
    }

    /// The summary with all promised and set-aside room counted as used.
    pub fn with(&self, host: &Summary) -> Summary {
        let mut host = self.with_incoming(host);
        if let Some((_, kept)) = &self.kept {
            host.add_guest(&kept.needs.guest.times(kept.count));
        }
        host
    }

    /// The summary with promised room counted as used, but not the room set aside by [`Promises::keep`].
    pub fn with_incoming(&self, host: &Summary) -> Summary {
        let mut host = host.clone();
        self.held.values().chain(self.arrived.values()).for_each(|it| host.add_guest(&it.needs.guest));
        host
    }

    /// Stops a promise from expiring, because its migration has started.
    pub fn mark_incoming(&mut self, id: MoveId) -> Option<&Promise> {
        let promise = self.held.get_mut(&id)?;
        promise.until = None;
        Some(promise)
    }

    /// Lets a promise expire again, because its migration has failed. The source either releases it or calls libvirt once more.
    pub fn mark_failed(&mut self, now: MonoNs, id: MoveId) {
        if let Some(promise) = self.held.get_mut(&id) {
            promise.until = Some(expiry(now));
        }
    }

    /// The name of the guest that is to arrive by migration.
    pub fn expected(&self) -> Option<&str> {
        self.held.values().find(|it| it.needs.copy).map(|it| it.needs.guest.name.as_str())
    }

    /// Removes and returns the promise of a move that has ended.
    pub fn end(&mut self, id: MoveId) -> Option<Promise> {
        self.held.remove(&id)
    }

    /// Ends the promise of a move that has succeeded, and returns it. Its room stays taken until [`Promises::drop_measured`] says so.
    pub(super) fn mark_arrived(&mut self, now: MonoNs, id: MoveId, guest: GuestId) -> Option<Promise> {
        let promise = self.end(id)?;
        self.arrived.insert(guest, Promise { until: Some(expiry(now)), ..promise.clone() });
        Some(promise)
    }

    /// Frees the room of the arrived guests that the host's own summary counts by now.
    pub(super) fn drop_measured(&mut self, is_measured: impl Fn(GuestId) -> bool) {
        self.arrived.retain(|guest, _| !is_measured(*guest));
    }

    /// Drops expired promises.
    pub fn expire(&mut self, now: MonoNs) {
        let holds = |promise: &Promise| promise.until.is_none_or(|until| until > now);
        self.held.retain(|_, promise| holds(promise));
        self.arrived.retain(|_, promise| holds(promise));
        self.kept.take_if(|(_, promise)| !holds(promise));
    }

    /// Whether nothing is promised.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty() && self.kept.is_none() && self.arrived.is_empty()
    }
}

/// Whether a promise is for the same guest and source host as request `id`.
fn is_for_guest(guest: &Guest, id: MoveId, other: MoveId, promise: &Promise) -> bool {
    other.host == id.host && promise.needs.guest.name == guest.name
}

fn expiry(now: MonoNs) -> MonoNs {
    now.after_ms(PROMISE_TTL_MS)
}
