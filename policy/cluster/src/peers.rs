//! Failure detection and membership with SWIM, using the foca crate.
//!
//! Every second a host probes one peer, first directly and then through others. A silent peer becomes suspect, and is declared
//! dead unless it refutes that in time. Membership updates piggyback on the probes.

use super::peer::{HostId, Peer};
use foca::{
    AccumulatingRuntime, Config, Foca, NoCustomBroadcast, OwnedNotification, PostcardCodec, State, Timer,
};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, VecDeque};
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;
use trimtab_base::units::MonoNs;

/// The largest packet that still fits into a frame once encrypted.
const MAX_PACKET: usize = 12 << 10;
/// Minimum number of times each update is gossiped. With fewer, three hosts miss updates at 5 % packet loss.
const MIN_TRANSMISSIONS: f64 = 6.0;

/// An output of the membership protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Send this packet to the peer.
    Send(Peer, Vec<u8>),
    /// A peer has joined, or has come back under a new identity.
    Up(Peer),
    /// A peer has left or was declared dead.
    Down(Peer),
}

/// The membership as one host sees it.
pub struct Peers {
    foca: Foca<Peer, PostcardCodec, StdRng, NoCustomBroadcast>,
    /// Keyed by deadline, with a sequence number to break ties.
    timers: BTreeMap<(MonoNs, u64), Timer<Peer>>,
    timer_count: u64,
    out: AccumulatingRuntime<Peer>,
    events: VecDeque<Event>,
    /// The cluster size that foca is currently tuned for.
    size: usize,
    random: StdRng,
}

impl Peers {
    /// Starts with no peers. The seed determines the probe order.
    pub fn new(own: Peer, seed: [u8; 32]) -> Self {
        let mut random = StdRng::from_seed(seed);
        Self {
            foca: Foca::new(own, config(1), StdRng::from_rng(&mut random), PostcardCodec),
            timers: BTreeMap::new(),
            timer_count: 0,
            out: AccumulatingRuntime::new(),
            events: VecDeque::new(),
            size: 1,
            random,
        }
    }

    /// This host's identity.
    pub fn own(&self) -> &Peer {
        self.foca.identity()
    }

    /// All live peers.
    pub fn alive(&self) -> impl Iterator<Item = &Peer> {
        self.foca.iter_members().map(foca::Member::id)
    }

    /// The live peer with this host id.
    pub fn find(&self, host: HostId) -> Option<&Peer> {
        self.alive().find(|peer| peer.host == host)
    }

    /// Adds a peer that has introduced itself, asks for its member list, and gossips its arrival.
    pub fn meet(&mut self, now: MonoNs, peer: Peer) {
        if peer.host == self.own().host {
            return;
        }
        // Errors are about packets that cannot be encoded, which the fixed size of an identity rules out.
        let _ = self.foca.apply_many(std::iter::once(foca::Member::alive(peer)), true, &mut self.out);
        let _ = self.foca.announce(peer, &mut self.out);
        self.drain_runtime(now);
    }

    /// Handles a SWIM packet. Malformed packets are ignored.
    pub fn on_packet(&mut self, now: MonoNs, packet: &[u8]) {
        let _ = self.foca.handle_data(packet, &mut self.out);
        self.drain_runtime(now);
    }

    /// Announces that this host is leaving.
    pub fn leave(&mut self, now: MonoNs) {
        let _ = self.foca.leave_cluster(&mut self.out);
        self.drain_runtime(now);
    }

    /// When [`Peers::tick`] is next due.
    ///
    /// The 200 ms gossip timer is ignored while there is nothing to gossip, to save wake-ups.
    pub fn next_timeout(&self) -> Option<MonoNs> {
        let is_quiet = self.foca.updates_backlog() == 0;
        let matters = |timer: &Timer<Peer>| !(is_quiet && matches!(timer, Timer::PeriodicGossip(_)));
        self.timers.iter().find(|(_, timer)| matters(timer)).map(|((due, _), _)| *due)
    }

    /// Fires the timers that are due.
    pub fn tick(&mut self, now: MonoNs) {
        while let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now) {
            let timer = entry.remove();
            // foca 2.0 tells a peer that it is dead even after it has refuted the suspicion, which makes the peer rejoin
            // needlessly.
            if let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer
                && !self.suspects(member_id, *incarnation)
            {
                continue;
            }
            let _ = self.foca.handle_timer(timer, &mut self.out);
            self.drain_runtime(now);
        }
    }

    fn suspects(&self, peer: &Peer, incarnation: u16) -> bool {
        let mut all = self.foca.iter_membership_state();
        all.any(|it| it.id() == peer && it.incarnation() == incarnation && it.state() == State::Suspect)
    }

    /// Pops the oldest pending event.
    pub fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Collects foca's pending timers, notifications and packets.
    fn drain_runtime(&mut self, now: MonoNs) {
        while let Some((after, timer)) = self.out.to_schedule() {
            self.timer_count += 1;
            let due = MonoNs(now.0 + u64::try_from(after.as_nanos()).unwrap_or(u64::MAX));
            self.timers.insert((due, self.timer_count), timer);
        }
        let mut alone = false;
        while let Some(news) = self.out.to_notify() {
            match news {
                // A peer that restarts before it is missed shows up as a rename.
                OwnedNotification::MemberUp(peer) | OwnedNotification::Rename(_, peer) => {
                    self.events.push_back(Event::Up(peer));
                }
                OwnedNotification::MemberDown(peer) => self.events.push_back(Event::Down(peer)),
                // Ask the first peer for its member list.
                OwnedNotification::Active => {
                    let first = self.alive().next().copied();
                    let _ = first.map(|peer| self.foca.announce(peer, &mut self.out));
                }
                OwnedNotification::Idle => alone = true,
                _ => {}
            }
        }
        while let Some((to, packet)) = self.out.to_send() {
            self.events.push_back(Event::Send(to, packet.to_vec()));
        }
        if alone {
            self.reset_identity();
        }
        let size = self.foca.num_members() + 1;
        // Both limits grow with the logarithm of the size: a few hosts more or less change nothing.
        if size > self.size * 5 / 4 || size < self.size * 3 / 4 {
            self.size = size;
            let _ = self.foca.set_config(config(size));
        }
    }

    /// Restarts under a new identity after losing every peer. The likely cause is a network cut, after which both sides would
    /// consider each other dead for good.
    fn reset_identity(&mut self) {
        let own = foca::Identity::renew(self.own()).unwrap_or(*self.own());
        self.timers.clear();
        self.size = 1;
        self.foca = Foca::new(own, config(1), StdRng::from_rng(&mut self.random), PostcardCodec);
    }
}

/// foca's settings for a cluster of this size.
fn config(size: usize) -> Config {
    let digits = (size as f64 + 1.0).log10();
    let transmissions = (4.0 * digits).max(MIN_TRANSMISSIONS) as u8;
    let every = |ms, members| {
        let members = NonZeroUsize::new(members).unwrap_or(NonZeroUsize::MIN);
        Some(foca::PeriodicParams { frequency: Duration::from_millis(ms), num_members: members })
    };
    Config {
        probe_period: Duration::from_secs(1),
        probe_rtt: Duration::from_millis(500),
        max_transmissions: NonZeroU8::new(transmissions).unwrap_or(NonZeroU8::MAX),
        // Gossip, including a refutation, needs O(log n) rounds to reach everyone.
        suspect_to_down_after: Duration::from_secs(4).mul_f64(digits.max(1.0)),
        max_packet_size: NonZeroUsize::new(MAX_PACKET).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: true,
        periodic_announce: every(30_000, 1),
        periodic_announce_to_down_members: every(5_000, 2),
        periodic_gossip: every(200, 3),
        ..Config::simple()
    }
}
