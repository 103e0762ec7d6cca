//! A queue that coalesces libvirt events to at most one per guest and kind.
//!
//! It never fills up, so signals can always be read from the bus at once. `Connected` causes a full resync and so supersedes earlier guest
//! events.

use super::LibvirtEvent;
use std::collections::BTreeSet;
use std::sync::Mutex;
use tokio::sync::Notify;

/// The pending events.
#[derive(Debug, Default)]
pub(crate) struct EventSet {
    pending: Mutex<BTreeSet<LibvirtEvent>>,
    arrived: Notify,
}

impl EventSet {
    /// Adds an event without blocking.
    pub(crate) fn push(&self, event: LibvirtEvent) {
        use LibvirtEvent::{Connected, Disconnected};
        let mut pending = self.lock();
        match event {
            Connected => pending.retain(|earlier| matches!(earlier, Disconnected(_))),
            Disconnected(_) => pending.retain(|earlier| !matches!(earlier, Connected | Disconnected(_))),
            _ => {}
        }
        pending.insert(event);
        self.arrived.notify_one();
    }

    /// Waits for the next event. Cancellation-safe.
    pub(crate) async fn next(&self) -> LibvirtEvent {
        loop {
            if let Some(event) = self.take() {
                return event;
            }
            self.arrived.notified().await;
        }
    }

    fn take(&self) -> Option<LibvirtEvent> {
        self.lock().pop_first()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeSet<LibvirtEvent>> {
        self.pending.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_base::units::GuestId;

    const A: GuestId = GuestId([1; 16]);
    const B: GuestId = GuestId([2; 16]);

    fn drain(set: &EventSet) -> Vec<LibvirtEvent> {
        std::iter::from_fn(|| set.take()).collect()
    }

    #[test]
    fn a_flood_is_one_event_per_guest_and_kind() {
        let set = EventSet::default();
        for _ in 0..10_000 {
            set.push(LibvirtEvent::Tunable(B));
            set.push(LibvirtEvent::Tunable(A));
            set.push(LibvirtEvent::Lifecycle(B));
        }
        assert_eq!(
            drain(&set),
            [LibvirtEvent::Lifecycle(B), LibvirtEvent::Tunable(A), LibvirtEvent::Tunable(B)]
        );
    }

    #[test]
    fn connected_swallows_what_was_before_but_not_the_loss() {
        let set = EventSet::default();
        set.push(LibvirtEvent::Metadata(A));
        set.push(LibvirtEvent::Disconnected("x".into()));
        set.push(LibvirtEvent::Connected);
        set.push(LibvirtEvent::Tunable(A));
        assert_eq!(
            drain(&set),
            [LibvirtEvent::Disconnected("x".into()), LibvirtEvent::Connected, LibvirtEvent::Tunable(A)]
        );
    }

    #[test]
    fn a_loss_takes_back_an_unread_connected() {
        let set = EventSet::default();
        set.push(LibvirtEvent::Connected);
        set.push(LibvirtEvent::Disconnected("y".into()));
        assert_eq!(drain(&set), [LibvirtEvent::Disconnected("y".into())]);
    }

    #[tokio::test]
    async fn next_wakes_up_for_an_event_pushed_while_waiting() {
        let set = std::sync::Arc::new(EventSet::default());
        let waiting = tokio::spawn({
            let set = set.clone();
            async move { set.next().await }
        });
        tokio::task::yield_now().await;
        set.push(LibvirtEvent::Lifecycle(A));
        assert_eq!(waiting.await.unwrap(), LibvirtEvent::Lifecycle(A));
    }
}
