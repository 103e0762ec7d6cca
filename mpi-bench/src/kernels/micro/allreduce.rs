//! Noise at scale: fixed work alternates with an allreduce, so that every rank waits for the one that was disturbed.
//!
//! A lap times such steps in groups of 1, 2, 4 and more ranks. It then times them on a fifth of the nodes while the others load the
//! network, as GPCNeT does. Last, it watches which node holds up the others.

mod load;
mod steps;
mod watch;

use trimtab_stats::chart::{Axis, Chart, Line, Panel, Plot};

use super::quantum::{QUANTUM_S, Work};
use crate::error::Result;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::nodes::Nodes;
use crate::print;
use crate::result::Row;
use crate::setup::{Setup, Size};
use crate::straggler::{self, DELAY, NODE, WORST_ROUNDS};
use crate::team::Team;
use load::Congestion;
use steps::{Groups, Stepper};

const SECONDS: f64 = 5.0;
const SECONDS_QUICK: f64 = 0.5;

/// The share of the parameter `seconds` for which each size of group is timed.
const EACH_SIZE: f64 = 0.125;

/// The metrics with a row for each size of group, on a quiet and on a loaded network.
const QUIET: &str = "slowdown_quiet";
const LOADED: &str = "slowdown_loaded";

/// The kernel.
pub(super) struct Allreduce {
    seconds: f64,
    work_us: f64,
    stepper: Stepper,
    groups: Groups,
    congestion: Option<Congestion>,
    nodes: Nodes,
}

impl Kernel for Allreduce {
    const SPEC: Spec = Spec {
        name: straggler::KERNEL,
        family: Family::Micro,
        summary: "fixed work and an allreduce in turns: slowdown by ranks, and the node that the others wait for",
        source: "ASCI Q study; load as in GPCNeT 1.3",
        variants: &[Variant::Mpi],
        min_ranks: 1,
        metrics: &[
            Metric::cost("slowdown", "times"),
            Metric::cost(QUIET, "times"),
            Metric::cost(LOADED, "times"),
            Metric::cost("congestion", "times"),
            Metric::cost("congestion_p99", "times"),
            Metric::rate("load", "GB/s"),
            Metric::cost(DELAY, "%"),
            Metric::cost(WORST_ROUNDS, "count"),
        ],
        params: &[
            param(
                "seconds",
                "time to watch the nodes; each number of ranks gets an eighth (default 5, quick 0.5)",
            ),
            param("work_us", "length of the work between two allreduces (default 200)"),
            param("load", "no: leave out the steps on a loaded network (default yes, from 4 ranks on)"),
        ],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let default = if setup.size() == Size::Quick { SECONDS_QUICK } else { SECONDS };
        let seconds = setup.get::<f64>("seconds")?.unwrap_or(default);
        if !(seconds > 0.0 && seconds <= 3600.0) {
            return Err(setup.invalid("seconds", seconds, "must be above 0 and at most 3600"));
        }
        let work_us = setup.get::<f64>("work_us")?.unwrap_or(QUANTUM_S * 1e6);
        if !(1.0..=1e6).contains(&work_us) {
            return Err(setup.invalid("work_us", work_us, "must be 1 to 1000000"));
        }
        // A time for each step, and a sorted copy.
        setup.require_memory("seconds", seconds, 16 * (EACH_SIZE * seconds * 1e6 / work_us) as u64)?;
        let (team, can_load) = (setup.team, setup.team.len() >= load::FEWEST);
        let is_loaded = setup.flag("load", can_load)?;
        if is_loaded && !can_load {
            return Err(setup.unsupported(format!("load=yes needs {} ranks or more", load::FEWEST)));
        }
        let nodes = Nodes::of(team);
        Ok(Self {
            seconds,
            work_us,
            stepper: Stepper::new(Work::calibrated(team, work_us * 1e-6)),
            groups: Groups::new(team, 1),
            congestion: is_loaded.then(|| Congestion::new(team, &nodes, setup.seed)),
            nodes,
        })
    }

    fn params(&self) -> Facts {
        facts! { "seconds": self.seconds, "work_us": self.work_us }
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        self.stepper.reset();
        let each_s = EACH_SIZE * self.seconds;
        let mut lap = self.groups.time(&mut self.stepper, each_s).slowdowns;
        if let Some(congestion) = &mut self.congestion {
            lap.extend(congestion.measure(team, &mut self.stepper, each_s));
        }
        if self.nodes.count > 1 {
            lap.extend(
                watch::nodes(team, &self.nodes, &mut self.stepper, self.work_us * 1e-6, self.seconds)
                    .concat(),
            );
        }
        Ok(Lap(lap))
    }

    fn verify(&mut self, team: &Team) -> Result<Check> {
        let wrong = self.stepper.wrong() + self.congestion.as_ref().map_or(0, Congestion::wrong);
        Ok(Check::exact("work, sums and messages", team.sum_u64(wrong)))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let blank = |metric| Reading::new(metric, 0.0);
        let mut readings: Vec<Reading> =
            self.groups.sizes().map(|size| blank(QUIET).with("ranks", size)).collect();
        let all = Reading::new("slowdown", lap.0[readings.len() - 1]);
        if let Some(congestion) = &self.congestion {
            readings.extend(congestion.sizes().map(|size| blank(LOADED).with("ranks", size)));
            readings.extend(["congestion", "congestion_p99", "load"].map(blank));
        }
        for name in &self.nodes.names {
            readings.extend([DELAY, WORST_ROUNDS].map(|metric| blank(metric).with(NODE, name.as_str())));
        }
        // The lap of a single node ends before the nodes' values.
        let measured = readings.into_iter().zip(&lap.0).map(|(reading, &value)| Reading { value, ..reading });
        std::iter::once(all).chain(measured).collect()
    }

    fn corrupt(&mut self, _team: &Team) {
        self.stepper.corrupt();
    }

    fn render(rows: &[Row]) -> Option<String> {
        let is_watched = rows.iter().any(|row| row.metric == DELAY);
        let named = straggler::find(rows, straggler::HARMLESS).map(|finding| finding.text);
        let named = named.unwrap_or_else(|| "no node delays the others more than its peers do".to_owned());
        is_watched.then(|| format!("{}{named}\n", print::rows(rows)))
    }

    fn charts(rows: &[Row]) -> Vec<Chart> {
        let line = |(metric, name): (&str, &str)| {
            let rows = rows.iter().filter(|row| row.metric == metric);
            let points: Vec<_> =
                rows.filter_map(|row| row.params.get("ranks")?.as_f64().zip(row.value)).collect();
            (!points.is_empty()).then(|| Line { name: name.to_owned(), points })
        };
        let lines =
            [(QUIET, "quiet network"), (LOADED, "loaded network")].into_iter().filter_map(line).collect();
        let panel = Panel { y: Axis::linear("time of a step over that of its work"), lines };
        vec![Chart {
            name: straggler::KERNEL.to_owned(),
            title: format!("{}: slowdown by the number of ranks", straggler::KERNEL),
            plot: Plot::Lines { x: Axis::log("ranks"), panels: vec![panel], marks: Vec::new() },
        }]
    }
}
