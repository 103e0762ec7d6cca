//! b_eff: latency (8 bytes) and bandwidth (2,000,000 bytes) between ranks, as HPCC's bench_lat_bw measures them.
//!
//! Ping-pong over ordered pairs (all of them, or a stride that fits the time), the best of several measurements per pair;
//! naturally ordered ring and random rings in both directions, per ring the better of two Sendrecv and of four non-blocking
//! calls, the slowest rank, the best measurement, and the geometric mean over the random rings.
//! Every message carries its loop number in its first and last byte; the last one of each pair is compared byte by byte.

mod ping_pong;
mod ring;

use crate::error::Result;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::rng::Rng;
use crate::setup::{Setup, Size};
use crate::team::Team;
use ping_pong::PingPong;
use ring::Ring;

/// Metric names in the order of the lap.
const METRICS: &[Metric] = &[
    Metric::cost("ping_pong_latency_min", "us"),
    Metric::cost("ping_pong_latency_avg", "us").headline("latency"),
    Metric::cost("ping_pong_latency_max", "us"),
    Metric::rate("ping_pong_bandwidth_min", "GB/s"),
    Metric::rate("ping_pong_bandwidth_avg", "GB/s").headline("bandwidth"),
    Metric::rate("ping_pong_bandwidth_max", "GB/s"),
    Metric::cost("natural_ring_latency", "us"),
    Metric::cost("random_ring_latency", "us"),
    Metric::rate("natural_ring_bandwidth", "GB/s"),
    Metric::rate("random_ring_bandwidth", "GB/s"),
];

/// Minimum duration of a measurement: ten ticks of the 1 us clock that HPCC assumes.
const SHORTEST_S: f64 = 10e-6;

/// Settings of the latency part or the bandwidth part.
#[derive(Debug, Clone, Copy)]
struct Part {
    bytes: usize,
    ping_pong_loops: u32,
    ring_loops: u32,
    measurements: usize,
    random_rings: usize,
    /// Time budget for all ping-pong pairs.
    time_s: f64,
    /// About the most clients, and servers, whatever the time allows.
    most_clients: f64,
}

/// [`Part::most_clients`] of `--size quick`, which cannot spend the original's 40 seconds.
const QUICK_CLIENTS: f64 = 8.0;

const LATENCY: Part = Part {
    bytes: 8,
    ping_pong_loops: 8,
    ring_loops: 8,
    measurements: 5,
    random_rings: 30,
    time_s: 10.0,
    most_clients: f64::INFINITY,
};
const BANDWIDTH: Part = Part {
    bytes: 2_000_000,
    ping_pong_loops: 1,
    ring_loops: 3,
    measurements: 2,
    random_rings: 10,
    time_s: 30.0,
    most_clients: f64::INFINITY,
};

/// What a message holds between its first and last byte.
///
/// The original only writes those two, but `malloc` gives it memory that its earlier tests have written. Pages that were never written
/// would all be Linux's one page of zeros, which stays in the sender's cache and so overstates the bandwidth.
const FILL: u8 = 0xa5;

/// How long the ranks spin before the first measurement.
const WAKE_S: f64 = 0.05;

/// Spins to warm up the CPUs. Our ranks have just slept, unlike the original's, and frequency ramp-up or vCPU wake-up
/// would be mistaken for network latency.
fn wake_up(team: &Team) {
    let begin = mpi::time();
    while team.min(mpi::time() - begin) < WAKE_S {}
}

/// First byte of message `loop_number` (from -1) of `rank`; the last byte is one more. As in the original.
fn first_byte(loop_number: i64, rank: i32) -> u8 {
    ((loop_number + i64::from(rank) + 1) & 0x7f) as u8
}

/// The next loop count after a measurement that was too short.
fn longer(loops: u32) -> u32 {
    (loops + loops / 2).max(loops + 1)
}

/// The b_eff kernel.
pub(super) struct BEff {
    seed: u64,
    pairs: [u64; 2],
    ping_pongs: Vec<PingPong>,
    rings: Vec<Ring>,
}

impl Kernel for BEff {
    const SPEC: Spec = Spec {
        name: "b-eff",
        family: Family::Hpcc,
        summary: "latency and bandwidth: ping-pong, natural and random rings",
        source: "HPCC 1.5.0 bench_lat_bw 1.5.1",
        variants: &[Variant::Mpi],
        min_ranks: 2,
        metrics: METRICS,
        params: &[
            param("latency_bytes", "message length of the latency part (default 8)"),
            param("bandwidth_bytes", "message length of the bandwidth part (default 2000000)"),
        ],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let latency = setup.get_bytes("latency_bytes")?.unwrap_or(LATENCY.bytes as u64) as usize;
        let bandwidth = setup.get_bytes("bandwidth_bytes")?.unwrap_or(BANDWIDTH.bytes as u64) as usize;
        for (name, bytes) in [("latency_bytes", latency), ("bandwidth_bytes", bandwidth)] {
            if !(2..=1 << 30).contains(&bytes) {
                return Err(setup.invalid(name, bytes, "must be 2 bytes to 1 GiB"));
            }
            setup.require_memory(name, bytes, 4 * bytes as u64)?;
        }
        let most_clients = if setup.size() == Size::Quick { QUICK_CLIENTS } else { f64::INFINITY };
        let parts = [
            Part { bytes: latency, most_clients, ..LATENCY },
            Part { bytes: bandwidth, most_clients, ..BANDWIDTH },
        ];
        Ok(Self {
            seed: setup.seed,
            pairs: [0; 2],
            ping_pongs: parts.iter().map(|&part| PingPong::new(part)).collect::<Result<_>>()?,
            rings: parts.iter().map(|&part| Ring::new(part)).collect::<Result<_>>()?,
        })
    }

    fn params(&self) -> Facts {
        facts! {
            "latency_bytes": self.rings[0].part.bytes,
            "bandwidth_bytes": self.rings[1].part.bytes,
            "latency_pairs": self.pairs[0],
            "bandwidth_pairs": self.pairs[1],
        }
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        let mut lap = Vec::with_capacity(METRICS.len());
        wake_up(team);
        for (ping_pong, pairs) in self.ping_pongs.iter_mut().zip(&mut self.pairs) {
            team.agree(Ok(()))?;
            let seconds = ping_pong.measure(team);
            *pairs = seconds.pairs;
            lap.extend([seconds.min, seconds.avg, seconds.max]);
        }
        // The best bandwidth is the shortest time: the order of metrics wants min before max.
        lap.swap(3, 5);
        let bytes = self.ping_pongs[1].part.bytes as f64;
        lap[4] = bytes / self.ping_pongs[1].average_rate(team);
        for ring in &mut self.rings {
            team.agree(Ok(()))?;
            let (natural, random) = ring.measure(team, &mut Rng::new(self.seed));
            lap.extend([natural, random]);
        }
        Ok(Lap(lap))
    }

    fn verify(&mut self, team: &Team) -> Result<Check> {
        let wrong: u64 = self.ping_pongs.iter().map(PingPong::wrong_bytes).sum::<u64>()
            + self.rings.iter_mut().map(Ring::wrong_bytes).sum::<u64>();
        Ok(Check::exact("received bytes", team.sum_u64(wrong)))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let bytes = self.rings[1].part.bytes as f64;
        let figure = |(metric, seconds): (&Metric, &f64)| {
            match metric.higher_is_better {
                // Stored results without this parameter sent the page of zeros, and so are not comparable.
                true => Reading::new(metric.name, 1e-9 * bytes / seconds).with("send_buffer", "written"),
                false => Reading::new(metric.name, 1e6 * seconds),
            }
        };
        METRICS.iter().zip(&lap.0).map(figure).collect()
    }

    fn corrupt(&mut self, team: &Team) {
        if team.is_root() {
            self.rings[1].flip_a_bit();
        }
    }
}
