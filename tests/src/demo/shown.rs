//! What a demo makes of its pairs: a table, a picture of it, an HTML page, and the same as JSON.

use crate::scenario::others::BUSY_CPUS;
use crate::scenario::progress::Progress;
use crate::scenario::{Result, report};
use crate::trimtab::{Decision, HeldBack};
use serde::Serialize;
use std::fmt::{self, Write};
use std::path::Path;
use trimtab_stats::chart::{Axis, Bar, Chart, Group, Plot};
use trimtab_stats::page::{Block, Page, Table};
use trimtab_stats::pairs::{Pair, Pairs};
use trimtab_stats::sample::{mean, paired_ratio};
use trimtab_stats::svg;
use trimtab_stats::text::short;

/// How a demo without a gain begins to say that it had competition.
pub const BUSY: &str = "This machine is busy";

/// One guest's figure, untouched and under Trimtab: geometric means with 95 % intervals. A figure that was 0 at times has arithmetic means
/// and no intervals.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Compared {
    /// The guest.
    pub name: &'static str,
    /// The unit of its figure.
    pub unit: &'static str,
    /// `more` or `less`.
    pub better: &'static str,
    /// The figure without Trimtab.
    pub untouched: f64,
    /// Its interval.
    pub untouched_ci95: Option<[f64; 2]>,
    /// The figure under Trimtab.
    pub trimtab: f64,
    /// Under Trimtab over untouched.
    pub ratio: f64,
    /// Its interval.
    pub ratio_ci95: Option<[f64; 2]>,
    /// The figure with the host to itself, if that was measured.
    pub alone: Option<f64>,
}

impl Compared {
    /// Sums up the pairs of a figure of which more is better. Without pairs, its values are not numbers.
    pub fn of(name: &'static str, unit: &'static str, pairs: &Pairs<f64>) -> Self {
        let geometric = paired_ratio(&pairs.each(|pair| (pair.base, 1.0))).zip(pairs.mean_ratio());
        let means =
            geometric.map(|(base, ratio)| Pair { base: base.value, changed: base.value * ratio.value });
        let means =
            means.or_else(|| pairs.by_arm(mean)).unwrap_or(Pair { base: f64::NAN, changed: f64::NAN });
        Self {
            name,
            unit,
            better: "more",
            untouched: means.base,
            untouched_ci95: geometric.and_then(|(base, _)| base.ci95),
            trimtab: means.changed,
            ratio: means.ratio(),
            ratio_ci95: geometric.and_then(|(_, ratio)| ratio.ci95),
            alone: None,
        }
    }

    fn line(&self) -> String {
        let Self { name, unit, better, ratio, .. } = self;
        let [untouched, trimtab] = [self.untouched, self.trimtab].map(short);
        let interval =
            self.ratio_ci95.map_or_else(|| "-".to_owned(), |[low, high]| format!("{low:.2} to {high:.2}"));
        let alone = self.alone.map(|alone| format!("; alone {}", short(alone))).unwrap_or_default();
        format!(
            "{name:<11}{unit:<9}{untouched:>10}{trimtab:>10}{ratio:>8.2}   {interval:<16}{better} is better{alone}\n"
        )
    }

    /// Two bars, relative to untouched.
    fn bars(&self) -> Group {
        let scatter = self.untouched_ci95.map(|ends| ends.map(|end| end / self.untouched));
        let bars = [Bar { value: 1.0, ci95: scatter }, Bar { value: self.ratio, ci95: self.ratio_ci95 }];
        Group {
            name: format!("{}, {} ({} is better)", self.name, self.unit, self.better),
            bars: bars.map(Some).into(),
        }
    }
}

/// A demo's result.
#[derive(Debug, Serialize)]
pub struct Shown {
    /// The guests, unless nothing could be compared.
    pub guests: Vec<Compared>,
    /// The daemon's decisions, oldest first.
    pub decisions: Vec<Decision>,
    /// Set if the promised gain was not reached.
    pub no_gain: Option<NoGain>,
}

/// Explains a demo that showed no gain.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NoGain {
    /// The gain that was expected.
    pub missing: String,
    /// The daemon's diagnosis of each guest, including why it did nothing.
    pub seen: Vec<HeldBack>,
    /// The CPUs that the rest of the machine took from the demo's two, on average.
    pub others_cpus: Option<f64>,
}

impl NoGain {
    /// Returns `None` if `is` says that the gain was reached, otherwise the explanation.
    pub fn unless(is: bool, missing: String, seen: Vec<HeldBack>, others_cpus: Option<f64>) -> Option<Self> {
        (!is).then_some(Self { missing, seen, others_cpus })
    }
}

impl fmt::Display for NoGain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "No gain: {}.", self.missing)?;
        if let Some(cpus) = self.others_cpus.filter(|cpus| *cpus > BUSY_CPUS) {
            writeln!(
                f,
                "{BUSY}: other programs took {cpus:.1} of the demo's 2 CPUs. Run it again when they are idle."
            )?;
        }
        write!(f, "What Trimtab saw before it was measured:")?;
        for HeldBack { name, speed, bottleneck, why_nothing } in &self.seen {
            let speed = speed
                .map_or_else(String::new, |speed| format!(", {:.0} % of its speed alone", 100.0 * speed));
            write!(f, "\n  {name}: bottleneck {bottleneck}{speed}")?;
            why_nothing.iter().try_for_each(|why| write!(f, "\n    {why}"))?;
        }
        Ok(())
    }
}

/// What a demo says besides its result.
pub struct Story {
    /// The picture is written as NAME.svg beside the page.
    pub name: &'static str,
    /// The title of the page and of the picture.
    pub title: &'static str,
    /// The result in words.
    pub text: String,
    /// What follows the picture on the page, such as a timeline.
    pub more: Vec<Block>,
}

impl Shown {
    /// Prints the result, and writes the page and its picture. Returns whether there was a gain.
    pub fn tell(&self, progress: &Progress, story: Story, page: &Path) -> Result<bool> {
        let Story { name, title, text, more } = story;
        let (chart, picture) = (self.chart(name, title), page.with_file_name(format!("{name}.svg")));
        report::write(&picture, &svg::file(&chart))?;
        let said = format!("\n{}{text}\n\n{}", self.decision_lines(), self.table());
        let mut blocks = vec![Block::Text(text), Block::Chart(chart), Block::Code(self.table())];
        blocks.extend(more);
        blocks.extend([Block::Heading("Decisions".to_owned()), Block::Table(self.decision_table())]);
        report::write(page, &Page { title: title.to_owned(), blocks }.html())?;
        progress.say(&format!("{said}\nPicture: {}\nReport: {}", picture.display(), page.display()));
        Ok(self.no_gain.is_none())
    }

    /// A line for each guest and, without a gain, the explanation.
    pub(crate) fn table(&self) -> String {
        let head = format!("{:>30}{:>10}{:>8}   95 % interval\n", "untouched", "Trimtab", "ratio");
        let head = (!self.guests.is_empty()).then_some(head);
        let why = self.no_gain.iter().map(|why| format!("\n{why}\n"));
        head.into_iter().chain(self.guests.iter().map(Compared::line)).chain(why).collect()
    }

    fn chart(&self, name: &str, title: &str) -> Chart {
        let plot = Plot::Bars {
            value: Axis::linear("relative to untouched, with 95 % intervals"),
            series: vec!["untouched".to_owned(), "Trimtab's setting".to_owned()],
            groups: self.guests.iter().filter(|guest| guest.ratio.is_finite()).map(Compared::bars).collect(),
        };
        Chart { name: name.to_owned(), title: title.to_owned(), plot }
    }

    fn decision_lines(&self) -> String {
        self.decisions.iter().fold(String::new(), |mut lines, d| {
            let _ = writeln!(lines, "#{} {} {}: {}\n   {}\n", d.id, d.verdict, d.knob, d.why, d.outcome);
            lines
        })
    }

    fn decision_table(&self) -> Table {
        let number = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.3}"));
        let row = |d: &Decision| {
            vec![
                d.id.to_string(),
                d.knob.clone(),
                d.why.clone(),
                format!("{} → {}", d.from, d.to),
                format!("{:+.0} %", d.expected * 100.0),
                number(d.before),
                number(d.after),
                d.verdict.clone(),
                d.outcome.clone(),
            ]
        };
        let head = ["#", "knob", "why", "change", "expected", "before", "after", "verdict", "because"];
        Table { head: head.map(str::to_owned).into(), rows: self.decisions.iter().map(row).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_that_was_0_is_compared_without_an_interval() {
        let compared = |first: f64| {
            let pairs = vec![Pair { base: first, changed: 2.0 }, Pair { base: 4.0, changed: 8.0 }];
            let Compared { untouched, ratio, ratio_ci95, .. } = Compared::of("job", "1/s", &Pairs(pairs));
            (format!("{untouched:.2} x {ratio:.2}"), ratio_ci95.is_some())
        };
        assert_eq!(compared(1.0), ("2.00 x 2.00".to_owned(), true));
        assert_eq!(compared(0.0), ("2.00 x 2.50".to_owned(), false));
    }
}
