//! The demonstration `gang`: an MPI guest beside a busy neighbour, untouched and under Trimtab.

use super::shown::{Compared, NoGain, Shown, Story};
use crate::scenario::others::Others;
use crate::scenario::pair::{NAMES, Pair};
use crate::scenario::progress::Progress;
use crate::scenario::{Result, paired, rig};
use crate::trimtab::HeldBack;
use std::path::Path;
use std::time::Duration;
use trimtab_stats::chart::{Axis, Line, Panel};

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
    let mut pair = Pair::start(site.host(0), "cpu:2", 2)?;
    let others = Others::watch(site.host(0))?;
    let mut parts = vec![(pair.course.now(), "untouched")];
    progress.step("untouched");
    pair.measure(WINDOW)?;
    parts.push((pair.course.now(), "Trimtab"));
    progress.step("Trimtab looks, tries and keeps");
    let mut tuned = pair.under_trimtab("trimtab-gang", PATIENCE, WINDOW)?;
    parts.push((pair.course.now(), "its setting, off and on"));
    progress.step("what Trimtab has kept is switched off and on");
    let pairs = pair.alternate(&tuned.setting, PAIRS)?;
    let [untouched, kept] = pairs.means();
    parts.push((pair.course.now(), "alone"));
    progress.step("the MPI guest alone");
    let alone = pair.alone(WINDOW)?;
    tuned.decisions.reverse();
    let guests = [0, 1].map(|i| Compared {
        name: NAMES[i],
        unit: pair.works[i].unit(),
        untouched: untouched[i],
        trimtab: kept[i],
        alone: (i == 0).then_some(alone),
    });
    let gain = |i: usize| guests[i].trimtab / guests[i].untouched;
    let text = format!(
        "The MPI guest is {:.1} times as fast under Trimtab as untouched: with half of the CPU time it does {:.0} % of what it does alone. \
         Its neighbour keeps {:.0} % of its CPU time.",
        gain(0),
        100.0 * kept[0] / alone,
        gain(1) * 100.0
    );
    let panel = |i: usize| Panel {
        y: Axis::linear(format!("{}, {}", NAMES[i], pair.works[i].unit())),
        lines: vec![Line { name: NAMES[i].to_owned(), points: pair.course.line(i) }],
    };
    let story = Story {
        title: TITLE,
        text,
        picture: Some(paired::chart(
            "gang",
            TITLE,
            pairs.bars(["speed of the job", "CPU time of the neighbour"]),
        )),
        chart: "Speed of both guests, and each decision from its trial to its verdict",
        panels: vec![panel(0), panel(1)],
        course: &pair.course,
        parts: &parts,
    };
    // Without a decision both settings are the same, and any difference is noise.
    let job = if tuned.first_kept.is_some() { gain(0) } else { 1.0 };
    let no_gain = verdict(job, gain(1), tuned.seen, others.taken());
    let shown = Shown { guests: guests.to_vec(), decisions: tuned.decisions, no_gain };
    shown.tell(&progress, story, json, report_file)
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
    use crate::scenario::course::Course;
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
        let (page, course) = (tempfile::NamedTempFile::new().unwrap(), Course::<2>::default());
        for (job, neighbour, status) in [(2.5, 1.0, 0), (1.3, 0.8, 0), (1.2, 1.0, 1), (2.5, 0.7, 1)] {
            let (name, bottleneck) = ("mpi".to_owned(), "cpu".to_owned());
            let seen = vec![HeldBack { name, speed: None, bottleneck, why_nothing: Some(WHY.to_owned()) }];
            let no_gain = verdict(job, neighbour, seen, Some(0.05));
            let shown = Shown { guests: Vec::new(), decisions: Vec::new(), no_gain };
            let story = Story {
                title: "",
                text: String::new(),
                picture: None,
                chart: "",
                panels: Vec::new(),
                course: &course,
                parts: &[],
            };
            let result = shown.tell(&Progress::new(PLANNED), story, None, page.path());
            assert_eq!(exit_status(&result), status, "{job}, {neighbour}: {result:?}");
            let text = shown.text();
            for part in ["No gain: ", "at least 1.3 times as fast", "mpi: bottleneck cpu", WHY] {
                assert_eq!(text.contains(part), status == 1, "{part} in {text}");
            }
        }
    }
}
