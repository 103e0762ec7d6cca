//! The demonstration `gang`: an MPI guest beside a busy neighbour, untouched and under Trimtab.

use super::shown::{Compared, NoGain, Shown, Story};
use crate::scenario::gang::{Gang, NAMES};
use crate::scenario::others::Others;
use crate::scenario::progress::Progress;
use crate::scenario::{Result, report, rig};
use crate::trimtab::HeldBack;
use std::path::Path;
use std::time::Duration;
use trimtab_stats::chart::{Axis, Line, Panel};
use trimtab_stats::page::Block;

const TITLE: &str = "An MPI guest beside a busy neighbour on two cores";
/// How long the guests are shown untouched, under Trimtab, and the MPI guest alone.
const WINDOW: Duration = Duration::from_secs(5);
/// The gain is measured in this many pairs of blocks: a shared machine's speed changes twofold within seconds.
const PAIRS: u32 = 8;
/// Longest wait for a kept decision. It allows for the longest trial.
const PATIENCE: Duration = Duration::from_secs(120);
/// To count as a gain, the job must speed up by `FASTER`, and its neighbour must keep `KEEPS` of its CPU time.
const FASTER: f64 = 1.3;
const KEEPS: f64 = 0.8;
/// Estimated duration, for the progress bar.
const PLANNED: Duration = Duration::from_secs(120);

/// Runs the demo, prints its table, and writes the report and optionally JSON. Returns whether there was a gain.
pub fn run(json: Option<&Path>, report_file: &Path) -> Result<bool> {
    let progress = Progress::new(PLANNED);
    progress.step("starting a private libvirt host with an MPI guest and a busy neighbour");
    let site = rig::two_cpus()?;
    let mut gang = Gang::start(site.host(0), "cpu:2", 2)?;
    let others = Others::watch(site.host(0))?;
    gang.course.part("untouched");
    progress.step("untouched");
    gang.measure(WINDOW)?;
    gang.course.part("Trimtab");
    progress.step("Trimtab looks, tries and keeps");
    let (_, setting, mut tuned) = gang.under_trimtab("trimtab-gang", PATIENCE, WINDOW)?;
    gang.course.part("its setting, off and on");
    let pairs = gang.alternate(&progress, &setting, PAIRS)?;
    gang.course.part("alone");
    progress.step("the MPI guest alone");
    let alone = gang.alone(WINDOW)?;
    tuned.decisions.reverse();
    let [job, neighbour] =
        [0, 1].map(|i| Compared::of(NAMES[i], gang.works[i].unit(), &pairs.of(|speeds| speeds[i])));
    let text = format!(
        "The MPI guest is {:.1} times as fast under Trimtab as untouched: with half of the CPU time it does {:.0} % of what it does alone. \
         Its neighbour keeps {:.0} % of its CPU time.",
        job.ratio,
        100.0 * job.trimtab / alone,
        100.0 * neighbour.ratio
    );
    let panel = |i: usize| Panel {
        y: Axis::linear(format!("{}, {}", NAMES[i], gang.works[i].unit())),
        lines: vec![Line { name: NAMES[i].to_owned(), points: gang.course.line(i) }],
    };
    let more = vec![Block::Chart(gang.course.timeline(vec![panel(0), panel(1)], &tuned.decisions))];
    // Without a decision both settings are the same, and any difference is noise.
    let gain = if tuned.first_kept.is_some() { job.ratio } else { 1.0 };
    let no_gain = verdict(gain, neighbour.ratio, tuned.seen, others.taken());
    let guests = vec![Compared { alone: Some(alone), ..job }, neighbour];
    let shown = Shown { guests, decisions: tuned.decisions, no_gain };
    report::json(json, &shown)?;
    shown.tell(&progress, Story { name: "gang", title: TITLE, text, more }, report_file)
}

/// Explains why there was no gain, if there was none. `job` and `neighbour` are speeds under Trimtab, relative to untouched.
fn verdict(job: f64, neighbour: f64, seen: Vec<HeldBack>, others_cpus: Option<f64>) -> Option<NoGain> {
    let missing = format!(
        "{} should be at least {FASTER} times as fast under Trimtab, and {} keep {:.0} % of its CPU time",
        NAMES[0],
        NAMES[1],
        100.0 * KEEPS
    );
    NoGain::unless(job >= FASTER && neighbour >= KEEPS, missing, seen, others_cpus)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::exit_status;

    #[test]
    fn only_a_busy_machine_is_called_busy() {
        for (others_cpus, is_busy) in [(Some(0.9), true), (Some(0.05), false), (None, false)] {
            let text = verdict(1.0, 1.0, Vec::new(), others_cpus).unwrap().to_string();
            assert_eq!(text.contains("This machine is busy: other programs took 0."), is_busy, "{text}");
        }
    }

    #[test]
    fn without_a_gain_the_demo_says_why_and_exits_with_1() {
        const WHY: &str = "Trimtab is paused.";
        let dir = tempfile::tempdir().unwrap();
        for (job, neighbour, status) in [(2.5, 1.0, 0), (1.3, 0.8, 0), (1.2, 1.0, 1), (2.5, 0.7, 1)] {
            let (name, bottleneck) = ("mpi".to_owned(), "cpu".to_owned());
            let seen =
                vec![HeldBack { name, speed: Some(0.25), bottleneck, why_nothing: Some(WHY.to_owned()) }];
            let no_gain = verdict(job, neighbour, seen, Some(0.05));
            let shown = Shown { guests: Vec::new(), decisions: Vec::new(), no_gain };
            let story = Story { name: "gang", title: TITLE, text: String::new(), more: Vec::new() };
            let result = shown.tell(&Progress::new(PLANNED), story, &dir.path().join("page.html"));
            assert_eq!(exit_status(&result), status, "{job}, {neighbour}: {result:?}");
            let text = shown.table();
            for part in ["No gain: ", "at least 1.3 times as fast", "mpi: bottleneck cpu, 25 %", WHY] {
                assert_eq!(text.contains(part), status == 1, "{part} in {text}");
            }
        }
    }
}
