//! The demonstration `job`: an MPI job on two hosts beside busy neighbours, untouched and under Trimtab.

use crate::demo::shown::{Compared, NoGain, Shown, Story};
use crate::scenario::Result;
use crate::scenario::job::Stage;
use crate::scenario::paired::{self, Paired};
use crate::scenario::progress::Progress;
use std::path::Path;
use std::time::Duration;
use trimtab_stats::chart::{Axis, Line, Panel};

const TITLE: &str = "An MPI job on two hosts beside busy neighbours";
const BARS: [&str; 2] = ["speed of the job", "CPU time of the neighbours"];
/// How long the job is shown alone, untouched and under Trimtab.
const WINDOW: Duration = Duration::from_secs(8);
/// The gain is measured in this many pairs of blocks of this length.
const PAIRS: (u32, Duration) = (8, Duration::from_secs(4));
/// To count as a gain, the job must speed up by `FASTER`, and the burners must keep `KEEPS` of their CPU time.
const FASTER: f64 = 1.2;
const KEEPS: f64 = 0.9;

/// Runs the demo, prints its table, and writes the report and optionally JSON. Returns whether there was a gain.
pub fn run(json: Option<&Path>, report_file: &Path) -> Result<bool> {
    let progress = Progress::new(Duration::from_secs(280));
    progress.step("starting two private libvirt hosts of one CPU, and an MPI job with a node on each");
    let mut stage = Stage::start(false)?;
    let mut parts = vec![(stage.course.now(), "alone")];
    let [alone, _] = stage.measure(WINDOW)?;
    progress.step("a busy neighbour on each host");
    stage.burn(true)?;
    parts.push((stage.course.now(), "neighbours"));
    let before = stage.measure(WINDOW)?;
    progress.step("both hosts try turns by the clock, and agree on a verdict");
    parts.push((stage.course.now(), "Trimtab"));
    stage.mode("enforce")?;
    let kept = stage.until_kept()?;
    stage.measure(WINDOW)?;
    let seen = stage
        .site
        .daemons
        .iter()
        .zip(["job-1", "job-2"])
        .filter_map(|(it, node)| it.held_back(node).ok())
        .collect();
    let mut decisions = stage.site.daemons[0].decisions()?;
    decisions.reverse();
    parts.push((stage.course.now(), "its setting, off and on"));
    progress.step("what Trimtab has kept is switched off and on");
    let pairs = match &kept {
        Some(kept) => stage.alternate(kept, PAIRS.0, |stage| stage.measure(PAIRS.1))?,
        None => Paired(vec![[before; 2]]),
    };
    let [untouched, tuned] = pairs.means();
    let guests = vec![
        Compared {
            name: "job",
            unit: "rounds/s",
            untouched: untouched[0],
            trimtab: tuned[0],
            alone: Some(alone),
        },
        Compared { name: "burners", unit: "CPUs", untouched: untouched[1], trimtab: tuned[1], alone: None },
    ];
    let [job, burners] = [0, 1].map(|i| tuned[i] / untouched[i]);
    let text = format!(
        "The job is {job:.1} times as fast under Trimtab as untouched: with half of each host it does {:.0} % of what it does alone. \
         Its neighbours keep {:.0} % of their CPU time. The decisions are those of the first host.",
        100.0 * tuned[0] / alone,
        100.0 * burners
    );
    let line = |i: usize, name: &str| Line { name: name.to_owned(), points: stage.course.line(i) };
    let panels = vec![
        Panel { y: Axis::linear("job, rounds/s"), lines: vec![line(0, "job")] },
        Panel { y: Axis::linear("neighbours, CPUs"), lines: vec![line(1, "burner-a"), line(2, "burner-b")] },
    ];
    let story = Story {
        title: TITLE,
        text,
        picture: Some(paired::chart("job", TITLE, pairs.bars(BARS))),
        chart: "Speed of the job and its neighbours, and each decision from its trial to its verdict",
        panels,
        course: &stage.course,
        parts: &parts,
    };
    let missing = format!(
        "the job should be at least {FASTER} times as fast under Trimtab, and its neighbours keep {:.0} % of their CPU time",
        100.0 * KEEPS
    );
    let no_gain = NoGain::unless(job >= FASTER && burners >= KEEPS, missing, seen, None);
    Shown { guests, decisions, no_gain }.tell(&progress, story, json, report_file)
}
