//! Output of the short demos: a table, the same as JSON, and an HTML page with a timeline.

use crate::scenario::course::{Course, marks};
use crate::scenario::others::BUSY_CPUS;
use crate::scenario::progress::Progress;
use crate::scenario::{Result, ScenarioError, paired, report};
use crate::trimtab::{Decision, HeldBack};
use serde::Serialize;
use std::fmt::{self, Write};
use std::path::Path;
use trimtab_stats::chart::{Axis, Chart, Panel, Plot};
use trimtab_stats::page::{Block, Page};

/// How a demo without a gain begins to say that it had competition.
pub const BUSY: &str = "This machine is busy";

/// One guest, untouched and under Trimtab.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Compared {
    /// Its name.
    pub name: &'static str,
    /// Unit of the rates.
    pub unit: &'static str,
    /// Work rate without Trimtab.
    pub untouched: f64,
    /// Work rate under Trimtab.
    pub trimtab: f64,
    /// Work rate with the host to itself, if measured.
    pub alone: Option<f64>,
}

/// A demo's result.
#[derive(Debug, Serialize)]
pub struct Shown {
    /// The guests.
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

/// The text and chart of a demo's HTML page.
pub struct Story<'a, const N: usize> {
    /// Page title.
    pub title: &'a str,
    /// Opening paragraph.
    pub text: String,
    /// Untouched against tuned, if that was measured in pairs. It is also written beside the page.
    pub picture: Option<Chart>,
    /// The title of the timeline.
    pub chart: &'a str,
    /// The chart's panels.
    pub panels: Vec<Panel>,
    /// The recording, whose start is the chart's origin.
    pub course: &'a Course<N>,
    /// Start time and name of each phase.
    pub parts: &'a [(f64, &'a str)],
}

impl Shown {
    /// Prints the table and decisions, and writes the page and optionally JSON. Returns whether there was a gain.
    pub fn tell<const N: usize>(
        &self,
        progress: &Progress,
        story: Story<'_, N>,
        json: Option<&Path>,
        page: &Path,
    ) -> Result<bool> {
        if let Some(file) = json {
            let text =
                serde_json::to_string_pretty(self).map_err(|e| ScenarioError::Failed(e.to_string()))?;
            report::write(file, &(text + "\n"))?;
        }
        let picture = story.picture.as_ref().map(|it| paired::write_picture(it, page)).transpose()?;
        let picture = picture.map(|file| format!("Picture: {}\n", file.display())).unwrap_or_default();
        report::write(page, &self.page(story).html())?;
        progress.say(&format!("\n{}\n\n{picture}Report: {}", self.text(), page.display()));
        Ok(self.no_gain.is_none())
    }

    /// The table, the decisions and, without a gain, the explanation.
    pub(crate) fn text(&self) -> String {
        let mut said = table(&self.guests) + "\n";
        for d in &self.decisions {
            let _ = write!(said, "\n#{} {} {}: {}\n   {}", d.id, d.verdict, d.knob, d.why, d.outcome);
        }
        if let Some(no_gain) = &self.no_gain {
            let _ = write!(said, "\n\n{no_gain}");
        }
        said
    }

    fn page<const N: usize>(&self, story: Story<'_, N>) -> Page {
        let chart = Chart {
            name: "timeline".to_owned(),
            title: story.chart.to_owned(),
            plot: Plot::Lines {
                x: Axis::time("time since the guests are up"),
                panels: story.panels,
                marks: marks(story.course.begun, story.parts, self.decisions.iter()),
            },
        };
        let mut blocks = vec![Block::Text(story.text)];
        blocks.extend(story.picture.into_iter().chain([chart]).map(Block::Chart));
        blocks.push(Block::Heading("Decisions".to_owned()));
        let line = |d: &Decision| Block::Text(format!("#{} {}: {} {}", d.id, d.verdict, d.why, d.outcome));
        blocks.extend(self.decisions.iter().map(line));
        Page { title: story.title.to_owned(), blocks }
    }
}

/// Formats a table with one row per guest.
fn table(guests: &[Compared]) -> String {
    let with_alone = guests.iter().any(|guest| guest.alone.is_some());
    let alone = if with_alone { "alone" } else { "" };
    let mut text = format!("{:<12}{:<10}{:>12}{:>12}{:>10}{alone:>12}", "", "", "untouched", "Trimtab", "");
    for Compared { name, unit, untouched, trimtab, alone } in guests {
        let digits = if *untouched >= 20.0 { 0 } else { 2 };
        let times = trimtab / untouched;
        let _ =
            write!(text, "\n{name:<12}{unit:<10}{untouched:>12.digits$}{trimtab:>12.digits$}{times:>8.2} x");
        if let Some(alone) = alone {
            let _ = write!(text, "{alone:>12.digits$}");
        }
    }
    text
}
