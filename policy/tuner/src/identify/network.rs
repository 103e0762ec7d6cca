//! The host's links, each guest's traffic on them, and who waits in the queue of a full one (docs/internals/TUNER.md).
//!
//! Drop counters stay at 0 while a queue of 100 ms stands. Only the link's use shows it, in both directions.

use crate::rates::{CardRates, LinkRates};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::units::MonoNs;

/// A guest that sends this many packets a second exchanges messages. Behind a queue of 100 ms, one that waits for each answer sends 10.
pub(crate) const TALKS_PER_S: f64 = 5.0;
/// From this many packets a second on, a node's traffic stands for its job's progress. Heartbeats and shells send fewer.
pub(crate) const PROGRESS_PER_S: f64 = 20.0;
/// A link that carries this part of its rate is full. The counters leave out preambles, gaps and the headers of offloaded segments.
const FULL: f64 = 0.9;
/// Guests count as queued for this long after their link was last full, which outlasts a block with limits.
const CROWDED_MS: u64 = 30_000;
/// The weight of the newest second in a rate.
const SMOOTHING: f64 = 0.5;
/// The weight of the newest second in what is usual for a guest.
const USUAL_SMOOTHING: f64 = 0.1;
/// Another card becomes the guest's busiest when it carries this many times as much.
const BUSIER: f64 = 2.0;

/// The way that packets take, as the guest and its host see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Towards the guest.
    Received,
    /// Away from it.
    Sent,
}

impl Direction {
    /// Both, in the order of the arrays that they index.
    pub const BOTH: [Self; 2] = [Self::Received, Self::Sent];
}

fn smooth(mean: &mut f64, value: f64, weight: f64, dt_s: f64) {
    *mean += (1.0 - (1.0 - weight).powf(dt_s)) * (value - *mean);
}

/// A port by which guests reach other hosts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Link {
    /// What it can carry each way, in bytes per second, if that is known.
    pub rate_bps: Option<f64>,
    /// What it carries, by [`Direction`].
    pub used_bps: [f64; 2],
    /// Its MTU.
    pub mtu: u32,
    /// Until when its guests count as queued.
    crowded_until: MonoNs,
    /// Whether it had room in the last tick. The mean seems full only a few seconds after its guests have slowed down.
    has_room: bool,
}

impl Link {
    /// Adds a tick. `rate_bps` is the admin's word on its rate.
    pub(crate) fn update(&mut self, rates: &LinkRates, rate_bps: Option<f64>, dt_s: f64, now: MonoNs) {
        (self.rate_bps, self.mtu) = (rate_bps.into_iter().chain(rates.speed_bps).reduce(f64::min), rates.mtu);
        self.used_bps.iter_mut().zip(rates.bps).for_each(|(mean, bps)| smooth(mean, bps, SMOOTHING, dt_s));
        let is_full = |rate: f64| rates.bps.iter().any(|bps| *bps >= FULL * rate);
        self.has_room = !self.rate_bps.is_some_and(is_full) && self.full().is_none();
        if self.full().is_some() {
            self.stays_crowded(now);
        }
    }

    /// Notes that the link is full, or would be without limits.
    pub(crate) fn stays_crowded(&mut self, now: MonoNs) {
        self.crowded_until = now.after_ms(CROWDED_MS);
    }

    /// The part of its rate that is used in this direction.
    pub fn usage(&self, direction: Direction) -> Option<f64> {
        Some(self.used_bps[direction as usize] / self.rate_bps.filter(|rate| *rate > 0.0)?)
    }

    /// The direction in which it is full, if any.
    pub fn full(&self) -> Option<Direction> {
        Direction::BOTH.into_iter().rfind(|direction| self.usage(*direction) >= Some(FULL))
    }
}

/// The traffic of a guest's busiest card.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// The card's device on the host, such as `vnet0`.
    pub tap: String,
    /// The name of the link that it uses, if known.
    pub link: Option<String>,
    /// Bytes per second, by [`Direction`].
    pub bps: [f64; 2],
    /// Packets sent per second.
    pub packets: f64,
    /// The same while the link had room.
    usual_packets: Option<f64>,
    /// Whether it has lost speed to a full link, and still exchanges messages while that is crowded.
    pub is_queued: bool,
    /// Packets received per second.
    pub received_packets: f64,
    /// The same for those that the host has dropped instead.
    pub dropped_packets: f64,
}

impl Traffic {
    /// Adds a tick's rates of the guest's cards, by device.
    pub(crate) fn update(&mut self, cards: &BTreeMap<String, CardRates>, dt_s: f64) {
        let busy = |card: &CardRates| card.bps[0] + card.bps[1];
        let rank =
            |(tap, card): &(&String, &CardRates)| busy(card) * if **tap == self.tap { BUSIER } else { 1.0 };
        let Some((tap, card)) = cards.iter().max_by(|a, b| rank(a).total_cmp(&rank(b))) else {
            return *self = Self::default();
        };
        if *tap != self.tap {
            let CardRates { bps, packets, received_packets, dropped_packets } = *card;
            *self =
                Self { tap: tap.clone(), bps, packets, received_packets, dropped_packets, ..Self::default() };
        }
        self.bps.iter_mut().zip(card.bps).for_each(|(mean, bps)| smooth(mean, bps, SMOOTHING, dt_s));
        smooth(&mut self.packets, card.packets, SMOOTHING, dt_s);
        smooth(&mut self.received_packets, card.received_packets, SMOOTHING, dt_s);
        smooth(&mut self.dropped_packets, card.dropped_packets, SMOOTHING, dt_s);
    }

    /// Compares the traffic with its link, and learns what is usual while that has room.
    pub(crate) fn follow(&mut self, link: Option<(&String, &Link)>, dt_s: f64, now: MonoNs) {
        if self.link.as_ref() != link.map(|(name, _)| name) {
            self.link = link.map(|(name, _)| name.clone());
        }
        self.is_queued &= self.talks() && link.is_some_and(|(_, link)| now < link.crowded_until);
        if !self.talks() {
            return;
        }
        if link.is_none_or(|(_, link)| link.has_room) {
            smooth(self.usual_packets.get_or_insert(self.packets), self.packets, USUAL_SMOOTHING, dt_s);
        } else if let Some(usual) = &mut self.usual_packets {
            *usual = usual.max(self.packets);
        }
    }

    /// Whether the guest exchanges messages.
    pub fn talks(&self) -> bool {
        self.packets >= TALKS_PER_S
    }

    /// By how much it sends less than it did while its link had room, if it was seen then.
    pub(crate) fn loss(&self) -> Option<f64> {
        self.usual_packets.map(|usual| (1.0 - self.packets / usual).max(0.0))
    }
}
