//! The virtual clock, and all that is going to happen.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_cluster::controller::{Call, Event, Ticket};

/// One run of one host's daemon. What is meant for it is lost once it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Life {
    pub(crate) host: usize,
    pub(crate) number: u32,
}

/// Something that happens to a daemon.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most inputs are events, which a box would make slower")]
pub(crate) enum Input {
    Event(Event),
    Tick,
    Timeout,
    /// It has connected to libvirt.
    Connected,
    /// It has listed the guests and read their metadata.
    Listed,
    /// Its time to stop is up.
    Kill,
}

#[derive(Debug)]
pub(crate) enum What {
    Daemon(Life, Input),
    /// libvirt or the file system works on a call, even if its daemon has ended.
    Call(Life, Ticket, Call),
    /// The request with this number has lived for too long.
    RequestExpires(u32),
    /// The migration with this number gets further.
    Migration(u32),
    /// The qemu with this domain id has ended.
    Ended(usize, GuestId, u32),
    StartDaemon(usize),
    KillLibvirt(usize),
    StartLibvirt(usize),
    /// logind is asked to switch the machine off.
    Shutdown(usize),
    PowerOff(usize),
    Boot(usize),
}

#[derive(Default)]
pub(crate) struct Agenda {
    pub(crate) now: MonoNs,
    /// Time, order of entry, and slot.
    queue: BinaryHeap<Reverse<(MonoNs, u64, usize)>>,
    /// The entries are too large to be moved about in the queue.
    slots: Vec<Option<What>>,
    free: Vec<usize>,
    count: u64,
}

impl Agenda {
    pub(crate) fn at(&mut self, at: MonoNs, what: What) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(what);
        self.count += 1;
        self.queue.push(Reverse((at.max(self.now), self.count, slot)));
    }

    pub(crate) fn after_ms(&mut self, ms: u64, what: What) {
        self.at(self.now.after_ms(ms), what);
    }

    /// Has a daemon's controller get an event.
    pub(crate) fn tell(&mut self, ms: u64, life: Life, event: Event) {
        self.after_ms(ms, What::Daemon(life, Input::Event(event)));
    }

    pub(crate) fn first(&self) -> Option<MonoNs> {
        self.queue.peek().map(|Reverse((at, ..))| *at)
    }

    /// Advances the clock to the next entry and returns that, or else to `end`.
    pub(crate) fn advance(&mut self, end: MonoNs) -> Option<What> {
        if self.first().is_none_or(|at| at > end) {
            self.now = self.now.max(end);
            return None;
        }
        let Reverse((at, _, slot)) = self.queue.pop()?;
        self.now = at;
        self.free.push(slot);
        self.slots[slot].take()
    }
}
