//! The benchmark of jobs on several hosts, and of a full link.

use crate::sheet::{Bound, Sheet, finish};
use std::path::Path;
use std::time::Duration;
use trimtab_stats::sample::median;
use trimtab_tests::scenario::job::Stage;
use trimtab_tests::scenario::job::link::Link;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::{Result, ScenarioError};

const ROUNDS: usize = 5;
const BLOCK: Duration = Duration::from_secs(4);

const FASTER: &str = "MPI job on two hosts, each node beside a burner: tuned to untouched, median of 5";
const OF_ALONE: &str = "the same: tuned to alone";
const BURNERS: &str = "the same: CPU time of the burners";
const DELAY: &str = "the same: the longest of 40 pings to a guest that sleeps is longer by";
const VERDICT: &str = "the same: from `mode enforce` to the verdict";
const UNASKED: &str = "the job without neighbours: changes that were kept in 90 s";
const ALONE: &str = "the job without neighbours: enforce to observe";
const NAMED: &str = "small messages beside a sender that fills the link: named `network`, of 10";
const QUEUED: &str = "the same: median round trip untouched, to that alone";
const TRIP: &str = "the same: with `policy.network.share`";
const SENDER: &str = "the same: throughput of the sender";
const AFTERWARDS: &str = "the same: once the other is silent";

/// The parts of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// An MPI job on two hosts beside burners
    Turns,
    /// Small messages beside a sender that fills the link
    Link,
}

/// Measures the given parts, or both. Returns whether every bound was met.
pub(crate) fn run(json: Option<&Path>, parts: &[Part]) -> Result<bool> {
    let is_wanted = |part| parts.is_empty() || parts.contains(&part);
    let mut rows = Vec::new();
    if is_wanted(Part::Turns) {
        rows.extend([
            ("job.faster", FASTER, Bound::AtLeast(1.4), "1"),
            ("job.of_alone", OF_ALONE, Bound::Reported, "1"),
            ("job.burners", BURNERS, Bound::AtLeast(0.9), "1"),
            ("job.delay", DELAY, Bound::AtMost(50.0), "ms"),
            ("job.verdict", VERDICT, Bound::Reported, "s"),
            ("job.unasked", UNASKED, Bound::AtMost(0.0), "decisions"),
            ("job.alone", ALONE, Bound::AtLeast(0.98), "1"),
        ]);
    }
    if is_wanted(Part::Link) {
        rows.extend([
            ("link.named", NAMED, Bound::AtLeast(9.0), "times"),
            ("link.queued", QUEUED, Bound::Reported, "1"),
            ("link.trip", TRIP, Bound::AtMost(3.0), "1"),
            ("link.sender", SENDER, Bound::AtLeast(0.85), "1"),
            ("link.afterwards", AFTERWARDS, Bound::AtLeast(0.97), "1"),
        ]);
    }
    let progress = Progress::new(Duration::from_secs(80 * rows.len() as u64));
    let add = |sheet: Sheet, (id, name, bound, unit)| sheet.with(name, bound, unit).figure(id, name);
    let mut sheet = rows.into_iter().fold(Sheet::default(), add);
    let turns = if is_wanted(Part::Turns) { turns(&progress, &mut sheet) } else { Ok(()) };
    let link = if is_wanted(Part::Link) { link(&progress, &mut sheet) } else { Ok(()) };
    finish(&progress, &sheet, turns.and(link).err().as_ref(), json)
}

fn turns(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("starting two hosts and the job");
    let mut stage = Stage::start(true)?;
    progress.step("the job alone");
    stage.mode("enforce")?;
    stage.measure(Duration::from_secs(30))?;
    let mut sums = [0.0; 2];
    for block in 0..30 {
        let enforces = matches!(block % 4, 1 | 2);
        stage.mode(if enforces { "enforce" } else { "observe" })?;
        sums[usize::from(enforces)] += stage.measure(BLOCK / 2)?[0];
    }
    let mut kept = 0.0;
    for daemon in &stage.site.daemons {
        for decision in daemon.decisions()? {
            progress.say(&format!("    {} {}", decision.why, decision.outcome));
            kept += f64::from(decision.outcome.contains("kept: "));
        }
    }
    sheet.fill(UNASKED, Some(kept));
    sheet.fill(ALONE, Some(sums[1] / sums[0]));
    let mut rounds = Vec::new();
    for round in 1..=ROUNDS {
        progress.step(format!("beside burners, round {round} of {ROUNDS}"));
        stage.burn(true)?;
        stage.mode("enforce")?;
        let begun = stage.course.now();
        let kept = stage
            .until_kept()?
            .ok_or_else(|| ScenarioError::Failed(format!("nothing was kept\n{}", stage.site.logs())))?;
        let seconds = stage.course.now() - begun;
        progress.say(&format!("    {}", kept[0].outcome));
        let [off, on] = stage.alternate(&kept, 4, |stage| stage.measure(BLOCK))?.means();
        let [[plain_ms], [tuned_ms]] =
            stage.alternate(&kept, 1, |stage| Ok([stage.worst_delay_ms()?]))?.means();
        stage.burn(false)?;
        let [alone, _] = stage.measure(BLOCK)?;
        rounds.push([on[0] / off[0], on[0] / alone, on[1] / off[1], tuned_ms - plain_ms, seconds]);
        progress.say(&format!("    {:.2?}", rounds[round - 1]));
    }
    for (at, row) in [FASTER, OF_ALONE, BURNERS, DELAY, VERDICT].into_iter().enumerate() {
        sheet.fill(row, median(&rounds.iter().map(|round| round[at]).collect::<Vec<_>>()));
    }
    Ok(())
}

fn link(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("starting two hosts with a slow link");
    let link = Link::start(true)?;
    if link.make_up_for_modules()? {
        progress.say("  This kernel has no policer: a token bucket with a short queue stands in for it.");
    }
    link.daemon.ctl(&["mode", "observe"])?;
    link.ask(true)?;
    let mut rounds = Vec::new();
    let mut named = 0.0;
    for round in 0..2 * ROUNDS {
        progress.step(format!("round {} of {}", round + 1, 2 * ROUNDS));
        let alone_ms = link.round_trip_ms()?;
        std::thread::sleep(BLOCK);
        link.send(true)?;
        std::thread::sleep(2 * BLOCK);
        named += f64::from(link.named(Duration::ZERO).is_ok());
        if round < ROUNDS {
            let (queued_ms, full) = (link.round_trip_ms()?, link.throughput(BLOCK)?);
            link.daemon.ctl(&["mode", "enforce"])?;
            link.limited()?;
            let (tuned_ms, limited) = (link.round_trip_ms()?, link.throughput(BLOCK)?);
            link.ask(false)?;
            std::thread::sleep(3 * BLOCK);
            rounds.push([
                queued_ms / alone_ms,
                tuned_ms / alone_ms,
                limited / full,
                link.throughput(BLOCK)? / full,
            ]);
            progress.say(&format!("    {:.2?}", rounds[round]));
            link.daemon.ctl(&["mode", "observe"])?;
            link.ask(true)?;
        }
        link.send(false)?;
        std::thread::sleep(BLOCK / 2);
    }
    sheet.fill(NAMED, Some(named));
    for (at, row) in [QUEUED, TRIP, SENDER, AFTERWARDS].into_iter().enumerate() {
        sheet.fill(row, median(&rounds.iter().map(|round| round[at]).collect::<Vec<_>>()));
    }
    Ok(())
}
