//! The `disk` demo: three writers saturate one disk, first untouched and then under Trimtab.

use super::shown::{Compared, NoGain, Shown, Story};
use crate::scenario::others::Others;
use crate::scenario::progress::Progress;
use crate::scenario::writers::{NAMES, WEIGHTS, Writers, off};
use crate::scenario::{Result, report, rig};
use crate::trimtab::{Decision, Start, Trimtab};
use std::path::Path;
use std::time::{Duration, Instant};
use trimtab_stats::chart::{Axis, Line, Panel};
use trimtab_stats::page::Block;
use trimtab_stats::pairs::{Pair, Pairs};

const TITLE: &str = "Three writers on a disk that is too slow for all";
/// Length of one measurement.
const WINDOW: Duration = Duration::from_secs(10);
/// Longest wait for a decision that stays. It allows for the longest trial.
const PATIENCE: Duration = Duration::from_secs(120);
/// To count as a gain, the deviation from the weights must fall to `OFF` of the baseline, while throughput stays above `USED` of it.
const OFF: f64 = 0.5;
const USED: f64 = 0.8;
/// Estimated duration, for the progress bar.
const PLANNED: Duration = Duration::from_secs(120);

/// Runs the demo, prints its table, and writes the report and optionally JSON. Returns whether there was a gain.
pub fn run(json: Option<&Path>, report_file: &Path) -> Result<bool> {
    let progress = Progress::new(PLANNED);
    progress.step("starting a private libvirt host with three writers on one slow disk");
    let site = rig::two_cpus()?;
    let mut writers = Writers::start(site.host(0))?;
    let others = Others::watch(site.host(0))?;
    writers.course.part("untouched");
    progress.step("untouched");
    let untouched = writers.measure(WINDOW)?;
    writers.course.part("Trimtab");
    progress.step("Trimtab looks, limits and keeps");
    let trimtab = Trimtab::start(site.host(0), &Start::mode("enforce"))?;
    let start = Instant::now();
    while start.elapsed() < PATIENCE && !trimtab.decisions()?.iter().any(Decision::is_in_force) {
        writers.measure(Duration::from_secs(1))?;
    }
    let seen = NAMES.iter().map(|name| trimtab.held_back(name)).collect::<Result<_, _>>()?;
    let tuned = writers.measure(WINDOW)?;
    writers.course.part("one idles");
    progress.step("one of them goes idle, and comes back");
    writers.guests[0].load("idle")?;
    writers.measure(WINDOW)?;
    writers.guests[0].load("io")?;
    writers.course.part("it is back");
    writers.measure(WINDOW)?;
    let mut decisions = trimtab.decisions()?;
    decisions.reverse();
    trimtab.stop()?;
    let [off_before, off_after] = [untouched, tuned].map(|rates| off(rates, WEIGHTS));
    let left = tuned.iter().sum::<f64>() / untouched.iter().sum::<f64>();
    let text = format!(
        "The writers weigh {}, {} and {}. Untouched their parts of the disk are off their weights by up to {:.0} %, under Trimtab by {:.0} %. \
         Together they write {:.0} % of what they wrote before. What one of them leaves, the others get.",
        WEIGHTS[0],
        WEIGHTS[1],
        WEIGHTS[2],
        100.0 * off_before,
        100.0 * off_after,
        100.0 * left
    );
    let missing = format!(
        "the writers' parts of the disk should be half as far off their weights as before at most ({:.0} %, then {:.0} %), and together \
         they should write {:.0} % of before",
        100.0 * off_before,
        100.0 * off_after,
        100.0 * USED
    );
    let no_gain =
        NoGain::unless(off_after <= OFF * off_before && left >= USED, missing, seen, others.taken());
    let line =
        |i: usize| Line { name: format!("{} ({})", NAMES[i], WEIGHTS[i]), points: writers.course.line(i) };
    let panels = vec![Panel { y: Axis::linear("MB/s"), lines: (0..3).map(line).collect() }];
    let more = vec![Block::Chart(writers.course.timeline(panels, &decisions))];
    // The disk's speed is fixed, so one pair is enough.
    let pairs = Pairs(vec![Pair { base: untouched, changed: tuned }]);
    let compared = |i: usize| Compared::of(NAMES[i], "MB/s", &pairs.of(|rates| rates[i]));
    let shown = Shown { guests: (0..3).map(compared).collect(), decisions, no_gain };
    report::json(json, &shown)?;
    let gained = shown.tell(&progress, Story { name: "disk", title: TITLE, text, more }, report_file)?;
    writers.end()?;
    Ok(gained)
}
