//! Guests that serve requests at their clients' rate, and so are judged by their latency (docs/internals/TUNER.md).

use crate::figure::FigureKind;
use crate::rates::{CardRates, GuestRates};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use trimtab_base::units::MonoNs;

/// The wait per time slice that doubles a service's latency. Fitted to the median latency of Redis.
const DOUBLING_S: f64 = 0.25e-3;
/// A shorter wait is no bottleneck: waking an idle CPU counts as waiting, too.
pub(super) const WAIT_MIN_S: f64 = 0.1e-3;
/// A guest that sends fewer packets a second has not answered.
const PACKETS_MIN: f64 = 0.9;
/// The weight of the newest second in the part of the time with answers.
const SMOOTHING: f64 = 0.12;
/// A guest has clients once it has answered in the first part of the recent time, until that falls below the second. A burst for each
/// scrape of its metrics stays below both.
const STEADY: (f64, f64) = (0.55, 0.25);
/// The mean size of received packets that carry nothing. An acknowledgement of TCP over IPv4 takes 66 bytes, and a few broadcasts less.
/// Any other size may be that of requests.
const ACKNOWLEDGEMENT_BYTES: RangeInclusive<f64> = 64.0..=66.5;
/// A guest has clients for this long after it has reported a latency.
const REPORTED_MS: u64 = 15_000;

/// A service's latency without waiting, relative to that with this wait per time slice.
pub(crate) fn speed(wait_per_slice_s: f64) -> f64 {
    DOUBLING_S / (DOUBLING_S + wait_per_slice_s)
}

/// The inverse of [`speed`].
pub(crate) fn wait_per_slice_s(speed: f64) -> f64 {
    DOUBLING_S * (1.0 / speed.max(1e-9) - 1.0)
}

/// Whether a guest has clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Clients {
    /// The part of the recent time in which it has sent packets.
    steadiness: f64,
    is_steady: bool,
    reported_until: MonoNs,
    /// The bytes and the packets that it has lately received each second.
    received: (f64, f64),
}

impl Clients {
    /// Adds a tick.
    pub(crate) fn update(&mut self, rates: &GuestRates, now: MonoNs) {
        if rates.figure.is_some_and(|it| it.kind == FigureKind::Latency) {
            self.reported_until = now.after_ms(REPORTED_MS);
        }
        let Some(from) = rates.stats_from else { return };
        let has_answered = rates.cards.values().map(|card| card.packets).sum::<f64>() >= PACKETS_MIN;
        let weight = (SMOOTHING * now.secs_since(from)).min(STEADY.1);
        self.steadiness += weight * (f64::from(has_answered) - self.steadiness);
        let sum = |of: fn(&CardRates) -> f64| rates.cards.values().map(of).sum::<f64>();
        self.received.0 += weight * (sum(|card| card.bps[0]) - self.received.0);
        self.received.1 += weight * (sum(|card| card.received_packets) - self.received.1);
        self.is_steady = self.steadiness >= if self.is_steady { STEADY.1 } else { STEADY.0 };
    }

    /// Whether it only sends, as logs are sent, so that nobody waits for its answers.
    pub(crate) fn are_silent(&self, now: MonoNs) -> bool {
        let (bytes, packets) = self.received;
        (packets < STEADY.1 * PACKETS_MIN || ACKNOWLEDGEMENT_BYTES.contains(&(bytes / packets)))
            && now >= self.reported_until
    }

    /// Whether it keeps answering them.
    pub(crate) fn are_answered(&self, now: MonoNs) -> bool {
        self.is_steady || now < self.reported_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of two minutes in which a guest that sends so many packets in each has clients.
    fn seconds(packets: fn(u64) -> f64) -> usize {
        let (mut clients, at) = (Clients::default(), |second: u64| MonoNs(second * 1_000_000_000));
        let has_clients = |second: &u64| {
            let cards =
                [("vnet0".to_owned(), CardRates { packets: packets(*second), ..CardRates::default() })]
                    .into();
            clients.update(
                &GuestRates { cards, stats_from: Some(at(*second)), ..GuestRates::default() },
                at(second + 1),
            );
            clients.are_answered(at(second + 1))
        };
        (0..120).filter(has_clients).count()
    }

    #[test]
    fn acknowledgements_are_no_requests_and_even_the_shortest_requests_are() {
        let are_silent = |received_packets: f64, bytes: f64| {
            let card = CardRates {
                bps: [received_packets * bytes, 1e3],
                packets: 10.0,
                received_packets,
                dropped_packets: 0.0,
            };
            let (mut clients, cards) = (Clients::default(), [("vnet0".to_owned(), card)].into());
            let rates = GuestRates { cards, stats_from: Some(MonoNs(0)), ..GuestRates::default() };
            (0..20).for_each(|_| clients.update(&rates, MonoNs(1_000_000_000)));
            clients.are_silent(MonoNs(1_000_000_000))
        };
        assert!(are_silent(10.0, 66.0) && are_silent(0.0, 0.0));
        assert!(!are_silent(10.0, 69.0) && !are_silent(10.0, 50.0) && !are_silent(1.0, 200.0));
    }

    #[test]
    fn a_request_a_second_makes_a_service_and_a_scrape_now_and_then_does_not() {
        assert!(seconds(|second| f64::from(second % 3 > 0)) > 100);
        assert_eq!(seconds(|second| if second % 10 < 2 { 500.0 } else { 0.0 }), 0);
    }
}
