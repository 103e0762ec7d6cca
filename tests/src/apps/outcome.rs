//! The demo's result as a table, a picture, a page and JSON.

use super::pairs::Pairs;
use crate::demo::shown::NoGain;
use crate::scenario::paired::{self, Paired};
use crate::scenario::progress::Progress;
use crate::scenario::{Result, ScenarioError, report};
use crate::trimtab::Decision;
use serde::Serialize;
use std::path::Path;
use trimtab_stats::chart::Group;
use trimtab_stats::page::{Block, Page};
use trimtab_stats::sample::paired_ratio;
use trimtab_stats::text::short;

const TITLE: &str = "LAMMPS beside xz and Redis on two CPUs, with no guest marked";

/// An application's figure: geometric means, and 95 % intervals.
#[derive(Debug, Serialize)]
pub(super) struct Compared {
    name: &'static str,
    unit: &'static str,
    better: &'static str,
    untouched: f64,
    untouched_ci95: [f64; 2],
    trimtab: f64,
    ratio: f64,
    ratio_ci95: [f64; 2],
    #[serde(skip)]
    figures: Paired<1>,
}

impl Compared {
    pub(super) fn of(pairs: &Pairs, guest: usize) -> Option<Self> {
        let (member, ratio) = (pairs.members[guest], pairs.figure(guest)?);
        let figures = pairs.phases.iter().map(|[off, on]| Some([[off[guest].figure?], [on[guest].figure?]]));
        let figures = Paired(figures.collect::<Option<_>>()?);
        let untouched = paired_ratio(&Vec::from_iter(figures.0.iter().map(|[[off], _]| (*off, 1.0))))?;
        Some(Self {
            name: member.name,
            unit: member.app.unit(),
            better: if member.app.is_service() { "less" } else { "more" },
            untouched: untouched.value,
            untouched_ci95: untouched.ci95?,
            trimtab: untouched.value * ratio.value,
            ratio: ratio.value,
            ratio_ci95: ratio.ci95?,
            figures,
        })
    }

    fn line(&self) -> String {
        let Self { name, unit, better, ratio, ratio_ci95: [low, high], .. } = self;
        let [untouched, trimtab] = [self.untouched, self.trimtab].map(short);
        format!(
            "{name:<8}{unit:<8}{untouched:>10}{trimtab:>10}{ratio:>8.2}   {low:.2} to {high:.2}   {better} is better\n"
        )
    }

    fn bars(&self) -> Vec<Group> {
        self.figures.bars([&format!("{}, {} ({} is better)", self.name, self.unit, self.better)])
    }
}

/// What the demo has found.
#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    /// Empty if Trimtab has kept nothing.
    pub(super) guests: Vec<Compared>,
    /// Oldest first.
    pub(super) decisions: Vec<Decision>,
    pub(super) no_gain: Option<NoGain>,
}

impl Outcome {
    /// Prints and writes it. Returns whether there was a gain.
    pub(super) fn tell(&self, progress: &Progress, json: Option<&Path>, page: &Path) -> Result<bool> {
        if let Some(file) = json {
            let text =
                serde_json::to_string_pretty(self).map_err(|e| ScenarioError::Failed(e.to_string()))?;
            report::write(file, &(text + "\n"))?;
        }
        let chart = paired::chart("apps", TITLE, self.guests.iter().flat_map(Compared::bars).collect());
        let (table, picture) = (self.table(), paired::write_picture(&chart, page)?);
        let line = |d: &Decision| format!("#{} {} {}: {}\n   {}", d.id, d.verdict, d.knob, d.why, d.outcome);
        let decisions: Vec<String> = self.decisions.iter().map(line).collect();
        let files = format!("Picture: {}\nReport: {}", picture.display(), page.display());
        let said = format!("\n{}\n\n{table}\n{files}", decisions.join("\n"));
        let blocks = vec![
            Block::Chart(chart),
            Block::Code(table),
            Block::Heading("Decisions".to_owned()),
            Block::List(decisions),
        ];
        report::write(page, &Page { title: "Real applications under Trimtab".to_owned(), blocks }.html())?;
        progress.say(&said);
        Ok(self.no_gain.is_none())
    }

    fn table(&self) -> String {
        let head = format!("{:>26}{:>10}{:>8}   95 % interval\n", "untouched", "Trimtab", "ratio");
        let head = (!self.guests.is_empty()).then_some(head);
        let why = self.no_gain.iter().map(|why| format!("\n{why}\n"));
        head.into_iter().chain(self.guests.iter().map(Compared::line)).chain(why).collect()
    }
}
