//! Figures that were measured untouched and tuned in quick succession, and their picture.

use super::{Result, report};
use std::path::{Path, PathBuf};
use trimtab_stats::chart::{Axis, Bar, Chart, Group, Plot};
use trimtab_stats::sample::paired_ratio;
use trimtab_stats::svg;

/// `N` figures in each pair: first untouched, then tuned.
#[derive(Debug)]
pub struct Paired<const N: usize>(pub Vec<[[f64; N]; 2]>);

impl<const N: usize> Paired<N> {
    /// Measures so many pairs, in alternating order. The argument of `measure` says whether to tune.
    pub fn measure(pairs: u32, mut measure: impl FnMut(bool) -> Result<[f64; N]>) -> Result<Self> {
        let pair = |n: u32| {
            let is_reversed = n % 2 == 1;
            let (first, second) = (measure(is_reversed)?, measure(!is_reversed)?);
            Ok(if is_reversed { [second, first] } else { [first, second] })
        };
        (0..pairs).map(pair).collect::<Result<_>>().map(Self)
    }

    /// The mean of each figure, untouched and tuned.
    pub fn means(&self) -> [[f64; N]; 2] {
        let mean =
            |side: usize, at: usize| self.0.iter().map(|it| it[side][at]).sum::<f64>() / self.0.len() as f64;
        [0, 1].map(|side| std::array::from_fn(|at| mean(side, at)))
    }

    /// Two bars for each figure, relative to untouched. A figure that was 0 at times has none.
    pub fn bars(&self, names: [&str; N]) -> Vec<Group> {
        let group = |(at, name): (usize, &str)| {
            let untouched = paired_ratio(&Vec::from_iter(self.0.iter().map(|it| (it[0][at], 1.0))))?;
            let tuned = paired_ratio(&Vec::from_iter(self.0.iter().map(|it| (it[1][at], it[0][at]))))?;
            let scatter = untouched.ci95.map(|ends| ends.map(|end| end / untouched.value));
            let bars = [Bar { value: 1.0, ci95: scatter }, Bar { value: tuned.value, ci95: tuned.ci95 }];
            Some(Group { name: name.to_owned(), bars: bars.map(Some).into() })
        };
        names.into_iter().enumerate().filter_map(group).collect()
    }
}

/// The chart of such bars.
pub fn chart(name: &str, title: &str, groups: Vec<Group>) -> Chart {
    let plot = Plot::Bars {
        value: Axis::linear("relative to untouched, with 95 % intervals"),
        series: vec!["untouched".to_owned(), "Trimtab's setting".to_owned()],
        groups,
    };
    Chart { name: name.to_owned(), title: title.to_owned(), plot }
}

/// Writes the chart as NAME.svg beside a report, and returns that file.
pub fn write_picture(chart: &Chart, page: &Path) -> Result<PathBuf> {
    let file = page.with_file_name(format!("{}.svg", chart.name));
    report::write(&file, &svg::file(chart)).map(|()| file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_gets_faster_adds_nothing_to_the_gain() {
        let mut speed = 1.0;
        let paired = Paired::measure(4, |is_tuned| {
            speed *= 1.1;
            Ok([if is_tuned { 2.0 * speed } else { speed }])
        });
        let tuned = paired.unwrap().bars(["job"]).remove(0).bars.remove(1).unwrap();
        assert!((tuned.value - 2.0).abs() < 1e-9 && tuned.ci95.unwrap()[0] < 1.9, "{tuned:?}");
    }
}
