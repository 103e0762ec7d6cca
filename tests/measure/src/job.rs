//! The benchmark of jobs on several hosts, and of a full link.

use crate::sheet::{Bound, Sheet};
use std::time::Duration;
use trimtab_stats::pairs::Order;
use trimtab_stats::row::Estimate;
use trimtab_stats::sample::mean;
use trimtab_tests::scenario::job::Stage;
use trimtab_tests::scenario::job::link::Link;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::{Result, ScenarioError, paired};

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

fn sheet(rows: &[(&'static str, &str, Bound, &'static str)]) -> Sheet {
    rows.iter().fold(Sheet::default(), |sheet, &(id, name, bound, unit)| {
        sheet.with(name, bound, unit).figure(id, name)
    })
}

pub(crate) fn turns_sheet() -> Sheet {
    sheet(&[
        ("job.faster", FASTER, Bound::AtLeast(1.4), "1"),
        ("job.of_alone", OF_ALONE, Bound::Reported, "1"),
        ("job.burners", BURNERS, Bound::AtLeast(0.9), "1"),
        ("job.delay", DELAY, Bound::AtMost(50.0), "ms"),
        ("job.verdict", VERDICT, Bound::Reported, "s"),
        ("job.unasked", UNASKED, Bound::AtMost(0.0), "decisions"),
        ("job.alone", ALONE, Bound::AtLeast(0.98), "1"),
    ])
}

pub(crate) fn link_sheet() -> Sheet {
    sheet(&[
        ("link.named", NAMED, Bound::AtLeast(9.0), "times"),
        ("link.queued", QUEUED, Bound::Reported, "1"),
        ("link.trip", TRIP, Bound::AtMost(3.0), "1"),
        ("link.sender", SENDER, Bound::AtLeast(0.85), "1"),
        ("link.afterwards", AFTERWARDS, Bound::AtLeast(0.97), "1"),
    ])
}

/// An MPI job on two hosts beside burners.
pub(crate) fn turns(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("starting two hosts and the job");
    let mut stage = Stage::start(true)?;
    progress.step("the job alone");
    stage.mode("enforce")?;
    stage.measure(Duration::from_secs(30))?;
    let alone = paired::run(progress, "the job alone", Order::Swapped, 15, |phase| {
        stage.mode(phase.arm.pick("observe", "enforce"))?;
        Ok(stage.measure(BLOCK / 2)?[0])
    })?;
    let mut kept = 0.0;
    for daemon in &stage.site.daemons {
        for decision in daemon.decisions()? {
            progress.say(&format!("    {} {}", decision.why, decision.outcome));
            kept += f64::from(decision.outcome.contains("kept: "));
        }
    }
    sheet.fill(UNASKED, Some(kept));
    sheet.fill(ALONE, alone.ratio_of_means());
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
        let speeds = stage.alternate(progress, &kept, 4, |stage| stage.measure(BLOCK))?;
        let delay_ms = stage.alternate(progress, &kept, 1, |stage| stage.worst_delay_ms())?.0[0];
        stage.burn(false)?;
        let [alone, _] = stage.measure(BLOCK)?;
        let [Some(job), Some(burners)] = [0, 1].map(|at| speeds.of(|speeds| speeds[at]).by_arm(mean)) else {
            return Err(ScenarioError::Failed("no pair was measured".to_owned()));
        };
        rounds.push([
            job.ratio(),
            job.changed / alone,
            burners.ratio(),
            delay_ms.changed - delay_ms.base,
            seconds,
        ]);
        progress.say(&format!("    {:.2?}", rounds[round - 1]));
    }
    for (at, row) in [FASTER, OF_ALONE, BURNERS, DELAY, VERDICT].into_iter().enumerate() {
        sheet.fill(row, Estimate::median(&rounds.iter().map(|round| round[at]).collect::<Vec<_>>()));
    }
    Ok(())
}

/// Small messages beside a sender that fills the link.
pub(crate) fn link(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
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
        sheet.fill(row, Estimate::median(&rounds.iter().map(|round| round[at]).collect::<Vec<_>>()));
    }
    Ok(())
}
