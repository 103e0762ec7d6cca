//! The demonstration `job`: an MPI job on two hosts beside busy neighbours, untouched and under Trimtab.

use crate::demo::shown::{Compared, NoGain, Shown, Story};
use crate::scenario::job::Stage;
use crate::scenario::progress::Progress;
use crate::scenario::{Result, report};
use std::path::Path;
use std::time::Duration;
use trimtab_stats::chart::{Axis, Line, Panel};
use trimtab_stats::page::Block;
use trimtab_stats::pairs::{Pair, Pairs};

const TITLE: &str = "An MPI job on two hosts beside busy neighbours";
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
    stage.course.part("alone");
    let [alone, _] = stage.measure(WINDOW)?;
    progress.step("a busy neighbour on each host");
    stage.burn(true)?;
    stage.course.part("neighbours");
    let before = stage.measure(WINDOW)?;
    progress.step("both hosts try turns by the clock, and agree on a verdict");
    stage.course.part("Trimtab");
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
    stage.course.part("its setting, off and on");
    let pairs = match &kept {
        Some(kept) => stage.alternate(&progress, kept, PAIRS.0, |stage| stage.measure(PAIRS.1))?,
        None => Pairs(vec![Pair { base: before, changed: before }]),
    };
    let job = Compared { alone: Some(alone), ..Compared::of("job", "rounds/s", &pairs.of(|[job, _]| *job)) };
    let burners = Compared::of("burners", "CPUs", &pairs.of(|[_, burners]| *burners));
    let text = format!(
        "The job is {:.1} times as fast under Trimtab as untouched: with half of each host it does {:.0} % of what it does alone. \
         Its neighbours keep {:.0} % of their CPU time. The decisions are those of the first host.",
        job.ratio,
        100.0 * job.trimtab / alone,
        100.0 * burners.ratio
    );
    let line = |i: usize, name: &str| Line { name: name.to_owned(), points: stage.course.line(i) };
    let panels = vec![
        Panel { y: Axis::linear("job, rounds/s"), lines: vec![line(0, "job")] },
        Panel { y: Axis::linear("neighbours, CPUs"), lines: vec![line(1, "burner-a"), line(2, "burner-b")] },
    ];
    let more = vec![Block::Chart(stage.course.timeline(panels, &decisions))];
    let missing = format!(
        "the job should be at least {FASTER} times as fast under Trimtab, and its neighbours keep {:.0} % of their CPU time",
        100.0 * KEEPS
    );
    let no_gain = NoGain::unless(job.ratio >= FASTER && burners.ratio >= KEEPS, missing, seen, None);
    let shown = Shown { guests: vec![job, burners], decisions, no_gain };
    report::json(json, &shown)?;
    shown.tell(&progress, Story { name: "job", title: TITLE, text, more }, report_file)
}
