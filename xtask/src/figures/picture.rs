//! The README's picture. It is drawn from the recorded results, so that it cannot contradict the text.

use super::results::Results;
use anyhow::Result;
use trimtab_stats::chart::{Axis, Bar, Chart, Group, Plot};
use trimtab_stats::svg;

/// The figures, and the names of their bars.
const BARS: [(&str, &str); 3] = [
    ("apps.lammps_10.lammps", "LAMMPS, speed (more is better)"),
    ("apps.lammps_10.xz_kept", "xz, of its fair throughput (more is better)"),
    ("apps.lammps_10.redis", "Redis, p90 of latency (less is better)"),
];

/// The picture as SVG.
pub(super) fn draw(results: &Results) -> Result<String> {
    let group = |&(id, name): &(&str, &str)| -> Result<Group> {
        let figure = results.figure(id)?;
        let bars = [Bar { value: 1.0, ci95: None }, Bar { value: figure.value, ci95: figure.range }];
        Ok(Group { name: name.to_owned(), bars: bars.map(Some).into() })
    };
    let plot = Plot::Bars {
        value: Axis::linear("ratio: median, lowest and highest of all pairs"),
        series: vec!["without Trimtab".to_owned(), "with Trimtab, trials included".to_owned()],
        groups: BARS.iter().map(group).collect::<Result<_>>()?,
    };
    let title = "LAMMPS beside xz and Redis, in emulated guests on two CPUs".to_owned();
    Ok(svg::file(&Chart { name: "apps".to_owned(), title, plot }))
}
