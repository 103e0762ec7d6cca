//! Limits concurrent libvirt calls and backs off from unresponsive guests.
//!
//! libvirt-dbus has few threads and no timeouts: a call to a hung qemu keeps its thread whether or not anyone still waits. So a slot is
//! only released when the reply arrives; a call that has outlived its timeout is *stuck*. Each guest has at most one call in flight, so a
//! hung guest costs one slot. When all slots are stuck, a *reserve* slot opens for host calls and for guests whose last call got a reply,
//! even a late one, since that call only queued behind others. Nudges (see `calls`) have a separate slot.

use super::LibvirtError;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use trimtab_base::units::GuestId;

/// First back-off of a guest that did not answer: two samples at 1 Hz.
const FIRST_BACKOFF: Duration = Duration::from_secs(2);
/// Maximum back-off, so that a recovered guest is noticed within a minute even without statistics.
const LONGEST_BACKOFF: Duration = Duration::from_secs(60);

/// A guest whose statistics stay incomplete for this long is hung rather than busy. Healthy jobs hold the domain's lock for milliseconds,
/// though a TCG guest on a crowded host was seen to miss one sample.
const BUSY_MAX: Duration = Duration::from_millis(900);

/// Interval for probing a hung guest directly while the bulk statistics cannot query monitors.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);

/// What a call is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// One guest. If it hangs, the others must not be affected.
    Guest(GuestId),
    /// Statistics of all guests: may get stuck on any of them.
    Bulk,
    /// The host; involves no qemu monitor.
    Host,
}

#[derive(Debug, Default)]
struct Guest {
    stuck: usize,
    /// Consecutive calls that timed out.
    failures: u32,
    until: Option<Instant>,
    /// Since when its statistics have been incomplete while a bulk call is stuck.
    missing: Option<Instant>,
    /// Set once it counts as hung: the time of its next probe.
    hung: Option<Instant>,
    /// Whether the hang has been logged.
    logged: bool,
}

/// The diagnosis of a guest whose statistics are incomplete while a bulk call is stuck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Diagnosis {
    /// It may respond in a moment.
    Busy,
    /// It is hung; `is_new` if that has not been logged yet.
    Hung { is_new: bool },
}

#[derive(Debug, Default)]
struct State {
    guests: BTreeMap<GuestId, Guest>,
    /// A one-permit semaphore for each guest that has a call in flight or waiting.
    guest_locks: BTreeMap<GuestId, Weak<Semaphore>>,
    stuck: usize,
    stuck_bulk: usize,
}

/// The state of one call, shared between the caller and the task that makes it.
#[derive(Debug)]
pub(super) struct Ticket {
    subject: Subject,
    progress: Mutex<CallState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallState {
    InFlight,
    Stuck,
    Done,
}

/// The permits that a call holds until its reply arrives.
#[derive(Debug)]
pub(super) struct Permit {
    slot: OwnedSemaphorePermit,
    _guest_lock: Option<OwnedSemaphorePermit>,
}

/// Slots and back-offs.
#[derive(Debug)]
pub(super) struct Limits {
    /// `max` permits, plus the reserve while `max` calls are stuck.
    slots: Arc<Semaphore>,
    /// The single slot for nudges.
    nudge: Arc<Semaphore>,
    max: usize,
    state: Mutex<State>,
}

impl Limits {
    pub(super) fn new(max_in_flight: usize) -> Self {
        let max = max_in_flight.max(1);
        let semaphore = |slots| Arc::new(Semaphore::new(slots));
        Self { slots: semaphore(max), nudge: semaphore(1), max, state: Mutex::default() }
    }

    /// Rejects a call if all slots are stuck or its guest is backed off.
    pub(super) fn admit(&self, subject: Subject, name: impl FnOnce() -> String) -> Result<(), LibvirtError> {
        let state = self.lock();
        if state.stuck > self.max {
            return Err(LibvirtError::Away(format!("none of {} calls has been answered", state.stuck)));
        }
        let Subject::Guest(id) = subject else { return Ok(()) };
        let Some(guest) = state.guests.get(&id) else { return Ok(()) };
        let now = Instant::now();
        let wait = |until: Option<Instant>| {
            until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
        };
        let left = wait(guest.until.max(guest.hung));
        let only_the_reserve = state.stuck >= self.max;
        let on_probation = guest.failures > 0 && only_the_reserve;
        // The bulk statistics detect its recovery, unless they may not query monitors; then it is probed directly.
        let covered_by_bulk = guest.hung.is_some() && !only_the_reserve;
        if left.is_zero() && guest.stuck == 0 && !covered_by_bulk && !on_probation {
            return Ok(());
        }
        let retry_in_ms = left.max(Duration::from_millis(1)).as_millis() as u64;
        Err(LibvirtError::BackedOff { subject: name(), retry_in_ms })
    }

    /// Whether all slots are stuck, including the reserve.
    pub(super) fn all_stuck(&self) -> bool {
        self.lock().stuck > self.max
    }

    /// Waits for a slot. Takes the guest's lock first, so that calls queued for one guest occupy no slots.
    pub(super) async fn acquire(&self, subject: Subject) -> Option<Permit> {
        let guest_lock = match subject {
            Subject::Guest(id) => Some(self.guest_lock(id).acquire_owned().await.ok()?),
            Subject::Bulk | Subject::Host => None,
        };
        let slot = self.slots.clone().acquire_owned().await.ok()?;
        Some(Permit { slot, _guest_lock: guest_lock })
    }

    fn guest_lock(&self, id: GuestId) -> Arc<Semaphore> {
        let mut state = self.lock();
        state.guest_locks.retain(|_, guest_lock| guest_lock.strong_count() > 0);
        let known = state.guest_locks.get(&id).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let guest_lock = Arc::new(Semaphore::new(1));
            state.guest_locks.insert(id, Arc::downgrade(&guest_lock));
            guest_lock
        })
    }

    /// The nudge slot, if it is free. Hold it until the reply arrives, because another nudge would only queue behind this one.
    pub(super) fn nudge_slot(&self) -> Option<OwnedSemaphorePermit> {
        self.nudge.clone().try_acquire_owned().ok()
    }

    /// Whether the bulk statistics may query monitors. They must not risk blocking the reserve slot.
    pub(super) fn bulk_may_ask_monitors(&self) -> bool {
        self.lock().stuck < self.max
    }

    /// Whether the guest may be blocking a bulk call: it is known to be hung, or a stuck bulk call is still unexplained.
    pub(super) fn may_hang(&self, id: GuestId) -> bool {
        let state = self.lock();
        let hung = |guest: &Guest| guest.hung.is_some();
        state.guests.get(&id).is_some_and(hung)
            || state.stuck_bulk > state.guests.values().filter(|guest| hung(guest)).count()
    }

    /// Whether any bulk call is stuck, in which case incomplete statistics suggest a hung guest.
    pub(super) fn bulk_is_stuck(&self) -> bool {
        self.lock().stuck_bulk > 0
    }

    pub(super) fn ticket(subject: Subject) -> Arc<Ticket> {
        Arc::new(Ticket { subject, progress: Mutex::new(CallState::InFlight) })
    }

    /// Marks a call as stuck because its caller has timed out.
    pub(super) fn timed_out(&self, ticket: &Ticket) {
        let mut state = self.lock();
        let mut progress = lock(&ticket.progress);
        if *progress != CallState::InFlight {
            return;
        }
        *progress = CallState::Stuck;
        state.stuck += 1;
        if state.stuck == self.max {
            self.slots.add_permits(1);
        }
        match ticket.subject {
            Subject::Guest(id) => {
                let guest = state.guests.entry(id).or_default();
                guest.stuck += 1;
                guest.failures = guest.failures.saturating_add(1);
                guest.until = Some(Instant::now() + backoff(guest.failures));
            }
            Subject::Bulk => state.stuck_bulk += 1,
            Subject::Host => {}
        }
    }

    /// Releases a call's slot when its reply arrives, in time or late. `answered` is false if the monitor or the connection failed.
    /// Returns true if this ends a state in which all slots were stuck.
    pub(super) fn release(&self, ticket: &Ticket, permit: Permit, answered: bool) -> bool {
        let mut state = self.lock();
        let none_got_through = state.stuck > self.max;
        let mut progress = lock(&ticket.progress);
        let was_stuck = std::mem::replace(&mut *progress, CallState::Done) == CallState::Stuck;
        state.stuck -= usize::from(was_stuck);
        let again = none_got_through && state.stuck <= self.max;
        if was_stuck && state.stuck + 1 == self.max {
            // A regular slot works again, so withdraw the reserve.
            permit.slot.forget();
        }
        match ticket.subject {
            Subject::Guest(id) => {
                let Some(guest) = state.guests.get_mut(&id) else { return again };
                guest.stuck -= usize::from(was_stuck);
                if answered && guest.stuck == 0 {
                    (guest.failures, guest.until) = (0, None);
                    // A probe of a hung guest also gets a reply; keep the entry in that case.
                    if guest.missing.is_none() && guest.hung.is_none() && !guest.logged {
                        state.guests.remove(&id);
                    }
                }
            }
            Subject::Bulk if was_stuck => {
                state.stuck_bulk -= 1;
                if state.stuck_bulk == 0 {
                    // A guest that is still hung will block the next bulk call and be detected again.
                    state.guests.values_mut().for_each(|guest| (guest.missing, guest.hung) = (None, None));
                }
            }
            Subject::Bulk | Subject::Host => {}
        }
        again
    }

    /// Records that the guest's statistics are incomplete while a bulk call is stuck.
    pub(super) fn mark_incomplete(&self, id: GuestId) -> Diagnosis {
        let mut state = self.lock();
        let (now, guest) = (Instant::now(), state.guests.entry(id).or_default());
        let since = *guest.missing.get_or_insert(now);
        if guest.hung.is_none() && !guest.logged && now - since < BUSY_MAX {
            return Diagnosis::Busy;
        }
        guest.hung = Some(now + PROBE_INTERVAL);
        Diagnosis::Hung { is_new: !std::mem::replace(&mut guest.logged, true) }
    }

    /// Records that the guest's statistics are complete. Returns true if it had been logged as hung.
    pub(super) fn mark_complete(&self, id: GuestId) -> bool {
        let mut state = self.lock();
        let Some(guest) = state.guests.get_mut(&id) else { return false };
        (guest.until, guest.missing, guest.hung) = (None, None, None);
        let is_new = std::mem::replace(&mut guest.logged, false);
        if guest.stuck == 0 {
            state.guests.remove(&id);
        }
        is_new
    }

    /// Clears the back-offs after a reconnect, except for guests with stuck calls.
    pub(super) fn reset_backoffs(&self) {
        let mut state = self.lock();
        state.guests.retain(|_, guest| guest.stuck > 0);
    }

    /// Forgets a stopped guest, unless it has a stuck call.
    pub(super) fn forget(&self, id: GuestId) {
        let mut state = self.lock();
        if state.guests.get(&id).is_some_and(|guest| guest.stuck == 0) {
            state.guests.remove(&id);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn backoff(failures: u32) -> Duration {
    FIRST_BACKOFF.saturating_mul(1 << failures.saturating_sub(1).min(10)).min(LONGEST_BACKOFF)
}

#[cfg(test)]
mod tests;
