//! Provokes each bottleneck on real guests, and measures whether and how quickly the daemon identifies it.

use super::nothing::{GANG, NO_GANG};
use super::{Bench, Bound, Sheet};
use serde_json::Value;
use std::time::{Duration, Instant};
use trimtab_stats::sample::percentile;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::writers::{NAMES, Writers};
use trimtab_tests::trimtab::{Start, Trimtab};

/// Repetitions per bottleneck.
const TIMES: u32 = 3;
/// Timeout for the correct diagnosis, which must then hold for `STAYS`.
const PATIENCE: Duration = Duration::from_secs(20);
const STAYS: Duration = Duration::from_secs(3);
/// Pause between bottlenecks; longer than the daemon's averaging window.
const REST: Duration = Duration::from_secs(6);

const NAMED: &str = "bottleneck named right, of 6 causes";
const TIME: &str = "time until it is, p95";

pub(crate) fn sheet() -> Sheet {
    Sheet::default().with(NAMED, Bound::AtLeast(95.0), "%").figure("bottleneck.live", NAMED).with(
        TIME,
        Bound::AtMost(12.0),
        "s",
    )
}

/// How to provoke a bottleneck on a guest: the three guests' loads, and virsh commands to set it up and undo it.
struct Cause {
    name: &'static str,
    guest: &'static str,
    loads: [&'static str; 3],
    make: &'static str,
    undo: &'static str,
}

fn causes() -> Vec<Cause> {
    let cause = |name, guest, loads, make, undo| Cause { name, guest, loads, make, undo };
    vec![
        cause("cpu", "burner1", ["idle", "cpu:2", "cpu:2"], "", ""),
        cause(
            "quota",
            "burner1",
            ["idle", "cpu:2", "idle"],
            "schedinfo burner1 --live vcpu_quota=40000",
            "schedinfo burner1 --live vcpu_quota=-1",
        ),
        cause(
            "disk-limit",
            "writer",
            ["io", "idle", "idle"],
            "blkdeviotune writer vda --live --total-bytes-sec 10000000",
            "blkdeviotune writer vda --live --total-bytes-sec 0",
        ),
        // The writer's disk is its swap.
        cause("memory", "writer", ["mem:80", "idle", "idle"], "", ""),
        cause("co-scheduling", "burner1", ["idle", "ranks:2", "cpu:2"], GANG, NO_GANG),
    ]
}

/// Seconds until the guest's bottleneck is steadily reported as `name`.
fn until(trimtab: &Trimtab, guest: &str, name: &str) -> Result<Option<f64>> {
    let start = Instant::now();
    let mut since = None;
    while start.elapsed() < PATIENCE {
        let seen: Value = trimtab.json(&["guest", guest])?;
        let at = since.filter(|_| seen["bottleneck"] == name);
        since = if seen["bottleneck"] == name { Some(at.unwrap_or_else(|| start.elapsed())) } else { None };
        if since.is_some_and(|since| start.elapsed() >= since + STAYS) {
            break;
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok(since.map(|since| since.as_secs_f64()))
}

pub(crate) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let host = bench.rig.host();
    let state_dir = Some(host.dir().join("trimtab-named"));
    let trimtab = Trimtab::start(host, &Start { state_dir, ..Start::mode("observe") })?;
    let mut times: Vec<Option<f64>> = Vec::new();
    let mut enter = |cause: &str, time: Option<f64>| {
        let text = time.map_or_else(|| "not named".to_owned(), |time| format!("named after {time:.1} s"));
        bench.progress.say(&format!("  {cause}: {text}"));
        times.push(time);
    };
    bench.rig.load(["idle"; 3])?;
    for cause in causes() {
        bench.progress.step(format!("bottleneck {}", cause.name));
        if cause.name == "memory" {
            let swap = "mkswap /dev/vda > /dev/null && swapon /dev/vda && mount -o remount,size=90% /tmp";
            bench.rig.guest(0).shell(swap)?;
        }
        for _ in 0..bench.rounds(TIMES) {
            std::thread::sleep(REST);
            bench.rig.load(cause.loads)?;
            if !cause.make.is_empty() {
                host.virsh(&[cause.make])?;
            }
            enter(cause.name, until(&trimtab, cause.guest, cause.name)?);
            bench.rig.load(["idle"; 3])?;
            if !cause.undo.is_empty() {
                host.virsh(&[cause.undo])?;
            }
        }
    }
    bench.progress.step("bottleneck disk");
    let writers = Writers::start(host)?;
    for _ in 0..bench.rounds(TIMES) {
        writers.guests.iter().try_for_each(|guest| guest.load("idle"))?;
        std::thread::sleep(REST);
        writers.guests.iter().try_for_each(|guest| guest.load("io"))?;
        enter("disk", until(&trimtab, NAMES[0], "disk")?);
    }
    trimtab.stop()?;
    writers.end()?;
    let right: Vec<f64> = times.iter().flatten().copied().collect();
    sheet.fill(NAMED, Some(100.0 * right.len() as f64 / times.len() as f64));
    sheet.fill(TIME, percentile(&right, 0.95));
    Ok(())
}
