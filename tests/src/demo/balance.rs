//! The `balance` demo: a host that is short of CPU gives a guest to another one.

use crate::scenario::balance::{Balance, MEASURED, PATIENCE, Watched};
use crate::scenario::progress::Progress;
use crate::scenario::{Result, report};
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;
use trimtab_stats::page::{Block, Page};

/// Minimum factor by which the guests' total CPU time must grow.
const MORE: f64 = 1.3;

/// Runs the demo, prints the result and writes the report. Returns whether there was a gain.
pub fn run(json: Option<&Path>, report_file: &Path) -> Result<bool> {
    let progress = Progress::new(Duration::from_secs(170));
    let mut watched = Watched::start(&progress)?;
    let came = watched.balance(&progress, MEASURED)?;
    let Some((balance, moves)) = came else {
        let plan = watched.site.daemons[0].ctl(&["plan"])?;
        progress.say(&format!("\nNo gain: no guest has moved within {} s.\n{plan}", PATIENCE.as_secs()));
        watched.site.down()?;
        return Ok(false);
    };
    let Balance { before, after, settled_s, .. } = balance;
    let mut text = format!(
        "Four guests got {before:.2} CPUs together on one host, and {after:.2} on two: {:.1} times as much, after {settled_s:.0} s.",
        after / before
    );
    for it in &moves {
        let _ = write!(text, "\n{it}");
    }
    let gained = after >= MORE * before;
    if !gained {
        let plan = watched.site.daemons[0].ctl(&["plan"])?;
        let _ = write!(text, "\nNo gain: that should be at least {MORE} times as much.\n{plan}");
    }
    let blocks = vec![Block::Text(text.clone()), Block::Chart(watched.chart(&moves))];
    let page = Page { title: "A host that is short of CPU gives a guest to another one".to_owned(), blocks };
    report::json(json, &balance)?;
    report::write(report_file, &page.html())?;
    watched.site.down()?;
    progress.say(&format!("\n{text}\n\nReport: {}", report_file.display()));
    Ok(gained)
}
