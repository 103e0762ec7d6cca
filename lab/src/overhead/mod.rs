//! What guests deliver of their hosts' speed in an experiment with `[overhead]`, and what was recorded that may explain each loss.

mod causes;
pub(crate) mod checkup;
mod recorded;

pub(crate) use causes::Cause;
pub(crate) use recorded::{Recorded, script};

use crate::compare::{Sample, Verdict};
use crate::samples;
use crate::spec::file::{Area, Better};
use crate::spec::{Experiment, Node};
use rusqlite::{Connection, Result};
use trimtab_stats::sample::{self, Ratio};

/// A guest that delivers at least this part has no loss worth explaining.
const NO_LOSS: f64 = 0.95;
const SHORT_RUN_S: f64 = 6.0;

/// A guest against its host.
pub(crate) struct Overhead<'a> {
    pub(crate) guest: &'a Node,
    pub(crate) host: &'a str,
    /// The guest at the other end of its network, or itself.
    pub(crate) peer: &'a Node,
    /// The ranks that are meant to load it fully: the largest value of the factor `vcpus`.
    ranks: Option<u64>,
    pub(crate) parts: Vec<Part>,
    pub(crate) recorded: Recorded,
}

/// A guest against its host in one measure.
pub(crate) struct Part {
    pub(crate) area: Area,
    /// The measure, and the factors if there are several combinations.
    pub(crate) name: String,
    /// The guest's speed over the host's.
    pub(crate) delivers: Option<Ratio>,
    pub(crate) verdict: Verdict,
    /// Empty unless it is a loss.
    pub(crate) causes: Vec<Cause>,
}

impl Part {
    pub(crate) fn is_loss(&self) -> bool {
        self.verdict == Verdict::Worse && self.delivers.is_none_or(|ratio| ratio.value < NO_LOSS)
    }
}

impl Overhead<'_> {
    /// Whether guest and host have measured the same thing. A single host has no network, and talks to itself through memory.
    pub(crate) fn counts(&self, part: &Part) -> bool {
        part.area != Area::Network || self.peer.host != self.guest.host
    }

    /// Its worst loss, and the part of its host's speed that it delivers there.
    pub(crate) fn worst(&self) -> Option<(&Part, f64)> {
        let losses = self.parts.iter().filter(|part| part.is_loss() && self.counts(part));
        // A loss has no ratio if one of the figures is zero.
        losses.map(|part| (part, part.delivers.map_or(0.0, |it| it.value))).min_by(|a, b| a.1.total_cmp(&b.1))
    }

    /// Its vCPUs and the ranks that were to load them, if those differ.
    pub(crate) fn misfit(&self) -> Option<(f64, u64)> {
        self.recorded.guest.number("cpus").zip(self.ranks).filter(|(cpus, ranks)| *cpus != *ranks as f64)
    }

    /// The geometric mean of the areas, each the geometric mean of its measures. `None` unless every measure has a ratio. A measure counts
    /// as at most 1: reads from the host's cache must not make up for a loss elsewhere.
    pub(crate) fn delivers(&self) -> Option<f64> {
        let of_area = |parts: &[Part]| {
            let logarithms = parts.iter().map(|part| Some(part.delivers?.value.min(1.0).ln()));
            sample::mean(&logarithms.collect::<Option<Vec<_>>>()?)
        };
        let counted = self.parts.chunk_by(|a, b| a.area == b.area).filter(|parts| self.counts(&parts[0]));
        let areas: Option<Vec<f64>> = counted.map(of_area).collect();
        sample::mean(&areas?).map(f64::exp)
    }

    /// Whether its runs were too short to show what a quota or a neighbour takes. Emulated guests are slow enough at any size.
    pub(crate) fn has_short_runs(&self) -> bool {
        self.recorded.guest.text("type") == "kvm" && self.recorded.longest_run_s < SHORT_RUN_S
    }
}

/// Every guest of a batch against its host; none if the experiment has no `[overhead]`.
pub(crate) fn of<'a>(
    store: &Connection,
    batch: i64,
    experiment: &'a Experiment,
    samples: &[Sample],
) -> Result<Vec<Overhead<'a>>> {
    let Some(areas) = &experiment.file.overhead else { return Ok(Vec::new()) };
    // Noise is time that is lost; what is compared is the rest.
    let (mut samples, mut turned) = (samples.to_vec(), experiment.clone());
    for name in areas.get(&Area::Noise).into_iter().flat_map(|names| &names.0) {
        samples
            .iter_mut()
            .filter_map(|sample| sample.values.get_mut(name))
            .for_each(|lost| *lost = 100.0 - *lost);
        turned.file.measure.entry(name.clone()).and_modify(|measure| measure.better = Better::Higher);
    }
    let has_factors = crate::plan::combinations(experiment).len() > 1;
    let ranks = experiment
        .file
        .factors
        .get("vcpus")
        .into_iter()
        .flatten()
        .filter_map(serde_json::Value::as_u64)
        .max();
    let mut all = Vec::new();
    for host in &experiment.nodes {
        let guests: Vec<&Node> =
            experiment.nodes.iter().filter(|node| node.host.as_ref() == Some(&host.name)).collect();
        if guests.is_empty() {
            continue;
        }
        let rows = samples::comparisons(store, batch, &turned, &samples, &host.name)?;
        for guest in guests {
            let recorded = Recorded::read(store, batch, guest, &host.name)?;
            let mut parts = Vec::new();
            for (area, name) in
                areas.iter().flat_map(|(area, names)| names.0.iter().map(move |name| (*area, name)))
            {
                for row in rows.iter().filter(|row| row.arm == guest.name && row.measure == *name) {
                    let is_time = turned.file.measure.get(name).is_some_and(|it| it.better == Better::Lower);
                    let mut part = Part {
                        area,
                        name: if has_factors {
                            format!("{name}, {}", samples::shown(&row.params))
                        } else {
                            name.clone()
                        },
                        delivers: row.ratio.map(|ratio| if is_time { ratio.inverse() } else { ratio }),
                        verdict: row.verdict,
                        causes: Vec::new(),
                    };
                    if part.is_loss() {
                        part.causes = causes::of(area, &recorded);
                    }
                    parts.push(part);
                }
            }
            let peer = guest.peer(&experiment.nodes);
            parts.retain(|part| part.area != Area::Network || peer.name != guest.name);
            all.push(Overhead { guest, host: &host.name, peer, ranks, parts, recorded });
        }
    }
    Ok(all)
}
