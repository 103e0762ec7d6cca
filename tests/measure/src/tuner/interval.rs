//! Whether the gain that the daemon reports is true: the noisy neighbour's writer, against the count of the writer's own kernel.
//!
//! Each round has a new daemon with an empty journal. The untouched rate is from its `observe` period and from that of the next round. That
//! rate has an error of its own, so even a true 95 % interval is missed more often than once in twenty rounds.

use super::{Bench, Bound, Sheet};
use std::time::{Duration, Instant};
use trimtab_stats::sample::median;
use trimtab_tests::scenario::arms::SETTLE;
use trimtab_tests::scenario::course::Course;
use trimtab_tests::scenario::rig::{NAMES, NOISY, WEIGHTED};
use trimtab_tests::scenario::{Result, times};
use trimtab_tests::trimtab::{Gain, Start, Trimtab};
use trimtab_tests::{Error, Guest};

const ROUNDS: usize = 10;
const OBSERVE: Duration = Duration::from_secs(15);
/// The gain is read after `ENFORCE`. If there is none yet, it is asked for every `AGAIN` until `PATIENCE` is over.
const ENFORCE: Duration = Duration::from_secs(45);
const AGAIN: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(110);

const CONTAINS: &str = "rounds in which the reported interval contains the gain by the guest's own counter";
const WIDTH: &str = "the same: width of the interval, median";
const ERROR: &str = "the same: reported minus counted gain, median";

pub(super) fn sheet() -> Sheet {
    Sheet::default()
        .with(CONTAINS, Bound::AtLeast(80.0), "%")
        .figure("gain.live", CONTAINS)
        // An interval that is wide enough contains everything.
        .with(WIDTH, Bound::Reported, "points")
        .with(ERROR, Bound::Reported, "points")
}

pub(super) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.weigh(WEIGHTED)?;
    bench.rig.load(NOISY)?;
    let (rounds, mut course) = (bench.rounds(ROUNDS), Course::default());
    let (mut contained, mut widths, mut errors) = (0, Vec::new(), Vec::new());
    let (mut trimtab, mut before) = observed(bench, &mut course, 0)?;
    for round in 1..=rounds {
        bench.progress.step(format!("the reported gain, round {round} of {rounds}"));
        let reported = enforced(bench, &mut course, &trimtab)?;
        bench.tell(&trimtab.decisions()?);
        trimtab.restore()?;
        trimtab.stop()?;
        let after;
        (trimtab, after) = observed(bench, &mut course, round)?;
        if let Some((Gain { mean, low, high, .. }, under)) = reported {
            let counted = under / f64::midpoint(before, after) - 1.0;
            bench.progress.say(&format!(
                "  reported {mean:+.3} ({low:+.3} to {high:+.3}), counted {counted:+.3}: {before:.1}, {under:.1}, {after:.1} MB/s"
            ));
            contained += usize::from((low..=high).contains(&counted));
            widths.push(100.0 * (high - low));
            errors.push(100.0 * (mean - counted));
        } else {
            bench.progress.say("  no gain was reported");
        }
        before = after;
    }
    sheet.fill(CONTAINS, Some(100.0 * contained as f64 / rounds as f64));
    sheet.fill(WIDTH, median(&widths));
    sheet.fill(ERROR, median(&errors));
    Ok(trimtab.stop()?)
}

/// Starts a new daemon in `observe`, and measures the writer's MB/s.
fn observed(bench: &Bench, course: &mut Course<1>, round: usize) -> Result<(Trimtab, f64)> {
    let host = bench.rig.host();
    let state_dir = Some(host.dir().join(format!("trimtab-interval-{round}")));
    let trimtab = Trimtab::start(host, &Start { state_dir, ..Start::mode("observe") })?;
    std::thread::sleep(SETTLE);
    let [rate] = course.measure(OBSERVE, || written(bench.rig.guest(0)))?;
    Ok((trimtab, rate))
}

/// Switches to `enforce`. Returns the writer's reported gain, and its MB/s in the time that the gain covers.
fn enforced(bench: &Bench, course: &mut Course<1>, trimtab: &Trimtab) -> Result<Option<(Gain, f64)>> {
    let done = || written(bench.rig.guest(0));
    trimtab.ctl(&["mode", "enforce"])?;
    let start = Instant::now();
    course.measure(ENFORCE, done)?;
    while start.elapsed() < PATIENCE {
        if let Some(gain) = trimtab.gain(NAMES[0])? {
            let rate = times::rfc3339(&gain.since).and_then(|since| course.speed_since(0, since));
            let rate = rate.ok_or_else(|| Error::Answer(format!("a gain since {}", gain.since)))?;
            return Ok(Some((gain, rate)));
        }
        course.measure(AGAIN, done)?;
    }
    Ok(None)
}

/// The MB that the guest's kernel has written to its disk. The shell's builtins start no process.
fn written(guest: &Guest) -> Result<[f64; 1]> {
    let text = guest.shell("read _ _ _ _ _ _ sectors _ < /sys/block/vda/stat; echo $sectors")?;
    let sectors: f64 = text.trim().parse().map_err(|_| Error::Guest(format!("{text:?} sectors")))?;
    Ok([sectors * 512.0 / 1e6])
}
