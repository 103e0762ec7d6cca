//! Guests that serve requests at their clients' rate, and so are judged by their latency (docs/internals/algorithms/services.md).

use crate::figure::FigureKind;
use crate::rates::GuestRates;
use serde::{Deserialize, Serialize};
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
        self.is_steady = self.steadiness >= if self.is_steady { STEADY.1 } else { STEADY.0 };
    }

    /// Whether it keeps answering them.
    pub(crate) fn are_answered(&self, now: MonoNs) -> bool {
        self.is_steady || now < self.reported_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rates::CardRates;

    /// The seconds of two minutes in which a guest that sends so many packets in each has clients.
    fn seconds(packets: fn(u64) -> f64) -> usize {
        let (mut clients, at) = (Clients::default(), |second: u64| MonoNs(second * 1_000_000_000));
        let has_clients = |second: &u64| {
            let cards = [("vnet0".to_owned(), CardRates { bps: [0.0; 2], packets: packets(*second) })].into();
            clients.update(
                &GuestRates { cards, stats_from: Some(at(*second)), ..GuestRates::default() },
                at(second + 1),
            );
            clients.are_answered(at(second + 1))
        };
        (0..120).filter(has_clients).count()
    }

    #[test]
    fn a_request_a_second_makes_a_service_and_a_scrape_now_and_then_does_not() {
        assert!(seconds(|second| f64::from(second % 3 > 0)) > 100);
        assert_eq!(seconds(|second| if second % 10 < 2 { 500.0 } else { 0.0 }), 0);
    }
}
