//! The README's picture. It is drawn from the recorded results, so that it cannot contradict the text.

use super::results::{Figure, Results};
use trimtab_stats::chart::{Axis, Bar, Chart, Group, Plot};
use trimtab_stats::svg;

/// The picture as SVG.
pub(super) fn draw(results: &Results) -> String {
    let group = |figure: &Figure| {
        let bars = [Bar { value: 1.0, ci95: None }, Bar { value: figure.value, ci95: figure.range }];
        Some(Group { name: figure.bar.clone()?, bars: bars.map(Some).into() })
    };
    let plot = Plot::Bars {
        value: Axis::linear("ratio: median, lowest and highest of all pairs"),
        series: vec!["without Trimtab".to_owned(), "with Trimtab, trials included".to_owned()],
        groups: results.figures().filter_map(group).collect(),
    };
    let title = "LAMMPS beside xz and Redis, in emulated guests on two CPUs".to_owned();
    svg::file(&Chart { name: "apps".to_owned(), title, plot })
}
