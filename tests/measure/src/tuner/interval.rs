//! Whether the gain that the daemon reports is true: the noisy neighbour's writer, against the count of the writer's own kernel.
//!
//! Each round has a new daemon with an empty journal. The untouched rate is from its `observe` period and from that of the next round. That
//! rate has an error of its own, so even a true 95 % interval is missed more often than once in twenty rounds.

use super::{Bench, Bound, Sheet};
use std::time::{Duration, Instant};
use trimtab_stats::pairs::Arm;
use trimtab_stats::row::Estimate;
use trimtab_tests::scenario::course::Course;
use trimtab_tests::scenario::paired::SETTLE;
use trimtab_tests::scenario::rig::{NAMES, NOISY, WEIGHTED};
use trimtab_tests::scenario::{Result, times};
use trimtab_tests::trimtab::{Gain, Start, Trimtab};
use trimtab_tests::{Error, Guest};

const ROUNDS: u32 = 10;
const OBSERVE: Duration = Duration::from_secs(15);
/// The gain is read after `ENFORCE`. If there is none yet, it is asked for every `AGAIN` until `PATIENCE` is over.
const ENFORCE: Duration = Duration::from_secs(45);
const AGAIN: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(110);

const CONTAINS: &str = "rounds in which the reported interval contains the gain by the guest's own counter";
const WIDTH: &str = "the same: width of the interval, median";
const ERROR: &str = "the same: reported minus counted gain, median";

pub(crate) fn sheet() -> Sheet {
    Sheet::default()
        .with(CONTAINS, Bound::AtLeast(80.0), "%")
        .figure("gain.live", CONTAINS)
        // An interval that is wide enough contains everything.
        .with(WIDTH, Bound::Reported, "points")
        .with(ERROR, Bound::Reported, "points")
}

pub(crate) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.weigh(WEIGHTED)?;
    bench.rig.load(NOISY)?;
    let (rounds, mut course) = (bench.rounds(ROUNDS), Course::default());
    let (mut daemon, mut reported) = (Some(observing(bench, 0)?), Vec::new());
    let pairs = bench.enclosed("the reported gain", rounds, |phase| {
        let Some(trimtab) = daemon.take_if(|_| phase.arm == Arm::Changed) else {
            return course.measure(OBSERVE, || written(bench.rig.guest(0)));
        };
        let (gain, rate) = enforced(bench, &mut course, &trimtab)?.unzip();
        reported.push(gain);
        bench.tell(&trimtab.decisions()?);
        trimtab.restore()?;
        trimtab.stop()?;
        daemon = Some(observing(bench, phase.pair)?);
        // Without a reported gain there is no time that it covers.
        Ok([rate.unwrap_or(f64::NAN)])
    })?;
    let (mut contained, mut widths, mut errors) = (0_u32, Vec::new(), Vec::new());
    for (gain, pair) in reported.into_iter().zip(pairs.of(|[rate]| *rate).0) {
        let Some(Gain { mean, low, high, .. }) = gain else {
            bench.progress.say("  no gain was reported");
            continue;
        };
        let counted = pair.ratio() - 1.0;
        bench
            .progress
            .say(&format!("  reported {mean:+.3} ({low:+.3} to {high:+.3}), counted {counted:+.3}"));
        contained += u32::from((low..=high).contains(&counted));
        widths.push(100.0 * (high - low));
        errors.push(100.0 * (mean - counted));
    }
    sheet.fill(CONTAINS, 100.0 * f64::from(contained) / f64::from(rounds));
    sheet.fill(WIDTH, Estimate::median(&widths));
    sheet.fill(ERROR, Estimate::median(&errors));
    Ok(daemon.map_or(Ok(()), Trimtab::stop)?)
}

/// Starts a new daemon in `observe`.
fn observing(bench: &Bench, round: u32) -> Result<Trimtab> {
    let host = bench.rig.host();
    let state_dir = Some(host.dir().join(format!("trimtab-interval-{round}")));
    let trimtab = Trimtab::start(host, &Start { state_dir, ..Start::mode("observe") })?;
    std::thread::sleep(SETTLE);
    Ok(trimtab)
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
