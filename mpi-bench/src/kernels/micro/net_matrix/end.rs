//! One end's way through the rounds of a lap.
//!
//! Pairs that share an uplink slow each other down, although nothing is broken. A slow pair can therefore be tested again beside
//! fewer and fewer others, and at last alone.

use super::plan::Schedule;
use super::wire::Wire;
use crate::error::Result;
use crate::team::Team;

/// Each further test has this many times fewer pairs at once.
const THINNING: usize = 4;
/// The laps in which a slow pair is tested again, and those if it has not even half the rate.
const TRIES: u32 = 5;
const TRIES_IF_FAR: u32 = 2;

/// What is known of the pair of one round; the same on both of its ends.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Link {
    /// Bytes per second in this lap.
    pub(super) rate: f64,
    pub(super) latency_s: f64,
    /// The highest rate in any test so far.
    pub(super) best: f64,
    tries: u32,
}

/// A rank that takes part.
pub(super) struct End {
    /// All ends.
    pub(super) team: Team,
    /// Each end's rank and host.
    pub(super) places: Vec<(usize, String)>,
    pub(super) schedule: Schedule,
    pub(super) wire: Wire,
    /// By round.
    pub(super) links: Vec<Link>,
}

impl End {
    /// Goes through all rounds, each in at most `turns` turns, and tests the links that are `wanted`. Collective.
    fn pass(
        &mut self,
        turns: usize,
        wanted: impl Fn(&Link) -> bool,
        test: fn(&mut Wire, &Team, usize) -> f64,
        keep: impl Fn(&mut Link, f64),
    ) -> Result<()> {
        let me = self.team.index();
        for (round, link) in self.links.iter_mut().enumerate() {
            self.team.agree(Ok(()))?;
            let mut meeting = self.schedule.meeting(round, me).filter(|_| wanted(link));
            loop {
                let mine = meeting.map_or(turns, |meeting| meeting.turn % turns);
                let next = self.team.min_u64(mine as u64) as usize;
                if next == turns {
                    break;
                }
                if let Some(other) = meeting.take_if(|_| mine == next).map(|meeting| meeting.partner) {
                    let [(a, on_a), (b, on_b)] = [me.min(other), me.max(other)].map(|end| &self.places[end]);
                    self.wire.stall.watch(Some(format!("{on_a} - {on_b} (ranks {a} and {b})")));
                    keep(link, test(&mut self.wire, &self.team, other));
                    self.wire.stall.watch(None);
                }
                // Waiting ranks sleep, since they may share a host with a pair.
                self.team.idle_barrier();
            }
        }
        Ok(())
    }

    pub(super) fn measure_rates(&mut self, turns: usize) -> Result<()> {
        self.pass(
            turns,
            |_| true,
            Wire::rate,
            |link, rate| (link.rate, link.best) = (rate, link.best.max(rate)),
        )
    }

    /// A pass of its own, so that no long messages of other pairs fill the queues.
    pub(super) fn measure_latencies(&mut self, turns: usize) -> Result<()> {
        self.pass(turns, |_| true, Wire::latency, |link, seconds| link.latency_s = seconds)
    }

    /// Tests the pairs again that are more than `tolerance` below what the median end has on its best link.
    pub(super) fn retest(&mut self, tolerance: f64) -> Result<()> {
        let mut turns = 1;
        while turns < self.schedule.turns() {
            turns *= THINNING;
            let mut tops =
                self.team.gather(&self.links.iter().map(|link| link.best as u64).max().unwrap_or(0));
            tops.sort_unstable();
            let full = tops[tops.len() / 2] as f64;
            let is_doubtful = |link: &Link| {
                let tries = if 2.0 * link.best < full { TRIES_IF_FAR } else { TRIES };
                link.best < (1.0 - tolerance) * full && link.tries < tries
            };
            let is_alone = turns >= self.schedule.turns();
            self.pass(turns, is_doubtful, Wire::rate, |link, rate| {
                link.best = link.best.max(rate);
                link.tries += u32::from(is_alone);
            })?;
        }
        Ok(())
    }
}
