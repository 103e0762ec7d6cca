//! Measures how much unused memory an idle guest lends, how quickly it gets it back, and what that costs guests that work.

use super::{Bench, Bound, Periods, Sheet};
use std::time::{Duration, Instant};
use trimtab_tests::scenario::Result;
use trimtab_tests::trimtab::{Start, Trimtab};
use trimtab_tests::{Error, Guest, GuestSpec, Host};

/// One idles, one works in 120 MiB, one reads 100 MiB of its disk again and again.
const NAMES: [&str; 3] = ["idles", "works", "reads"];
const MIB: u64 = 256;
/// Lending time before the freed memory is counted.
const LENDS: Duration = Duration::from_secs(60);
/// Lending begins within seconds, so the periods can be shorter than usual.
const PERIODS: Periods =
    Periods { rounds: 4, enforce: Duration::from_secs(28), observe: Duration::from_secs(15) };
/// Lends however much memory the host has, and again at once after a burst.
const CONFIG: &str = "[policy.arbiter]\nbackoff_first_ms = 1000\nbackoff_max_ms = 1000\n\
                      [policy.memory]\nreclaim = true\ntake_below_pct = 100.0\n";
/// Number of allocation bursts. Each starts once the guest has shrunk to `SQUEEZED_MIB`.
const BURSTS: usize = 10;
const SQUEEZED_MIB: f64 = 140.0;
/// Timeout for every wait.
const PATIENCE: Duration = Duration::from_secs(60);

const FREED: &str = "3 guests of 256 MiB, one of them idle: memory freed in 60 s";
const TAKES: &str = "120 MiB burst in a squeezed guest, 10 rounds: longest time until it has written all";
const BACK: &str = "the same: longest time until all its memory is back";
const SPEED: &str = "3 guests of 256 MiB: speed of the slower of the two that work, enforce / observe";
const LENT: &str = "the same: memory that is lent at the end of a period, least";

/// Shell command that allocates 120 MiB and prints "whole" on success.
const BURST: &str = "dd if=/dev/zero of=/tmp/m bs=1M count=120 2>/dev/null && echo whole";
/// Shell command that reads `$FILE` in a loop and counts the passes in /tmp/n, which it overwrites so that it is never empty.
const LOOP: &str = "(n=0; echo $n > /tmp/n; while :; do cat $FILE > /dev/null; n=$((n+1)); echo $n 1<> /tmp/n; done) > /dev/null 2>&1 &";

pub(crate) fn sheet() -> Sheet {
    let sheet = Sheet::default().with(FREED, Bound::AtLeast(100.0), "MiB").figure("memory.freed", FREED);
    let sheet = sheet.with(TAKES, Bound::AtMost(5.0), "s").figure("memory.burst", TAKES);
    sheet.with(BACK, Bound::Reported, "s")
}

/// Each guest's current memory size, in MiB.
fn left(host: &Host) -> Result<[f64; 3]> {
    let commands = NAMES.map(|name| format!("dommemstat {name}"));
    let text = host.virsh(&commands.each_ref().map(String::as_str))?;
    let kib = text.lines().filter_map(|line| line.strip_prefix("actual ")?.trim().parse::<f64>().ok());
    let mib: Vec<f64> = kib.map(|kib| kib / 1024.0).collect();
    mib.try_into().map_err(|_| Error::Guest(format!("no balloons in {text}")).into())
}

/// Seconds until the first guest's size in MiB satisfies `fits`, or `None` on timeout.
fn until(host: &Host, fits: impl Fn(f64) -> bool) -> Result<Option<f64>> {
    let start = Instant::now();
    while start.elapsed() < PATIENCE {
        if fits(left(host)?[0]) {
            return Ok(Some(start.elapsed().as_secs_f64()));
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(None)
}

/// Measures the two working guests' passes per second.
fn speeds(guests: &[Guest], length: Duration) -> Result<[f64; 2]> {
    let done = |i: usize| -> Result<f64> {
        let text = guests[i].shell("cat /tmp/n")?;
        text.trim().parse().map_err(|_| Error::Guest(format!("{text:?} rounds")).into())
    };
    let (start, before) = (Instant::now(), [done(1)?, done(2)?]);
    std::thread::sleep(length);
    let (seconds, after) = (start.elapsed().as_secs_f64(), [done(1)?, done(2)?]);
    Ok([0, 1].map(|i| (after[i] - before[i]) / seconds))
}

/// Measures how quickly a squeezed guest gets memory when it needs it.
fn measure_bursts(host: &Host, guest: &Guest, sheet: &mut Sheet) -> Result<()> {
    let (mut takes, mut longest) = (Some(0.0), Some(0.0));
    for _ in 0..BURSTS {
        if until(host, |mib| mib <= SQUEEZED_MIB)?.is_none() {
            (takes, longest) = (None, None);
            break;
        }
        let start = Instant::now();
        if !guest.shell(BURST)?.contains("whole") {
            return Err(Error::Broken("a process was killed for want of memory".to_owned()).into());
        }
        takes = takes.map(|takes| f64::max(takes, start.elapsed().as_secs_f64()));
        let back = until(host, |mib| mib >= MIB as f64 - 1.0)?.map(|_| start.elapsed().as_secs_f64());
        longest = longest.zip(back).map(|(longest, back)| f64::max(longest, back));
        guest.shell("rm -f /tmp/m")?;
    }
    sheet.fill(TAKES, takes);
    sheet.fill(BACK, longest);
    Ok(())
}

/// Starts the three guests and their loads.
fn start(host: &Host) -> Result<Vec<Guest>> {
    let spec =
        |name: &&str| GuestSpec { mem_mib: MIB, max_mem_mib: MIB, lends: true, ..GuestSpec::new(name) };
    let specs: Vec<GuestSpec> = NAMES.iter().map(|name| spec(name).vcpus(1).disk_mib(100)).collect();
    let guests: Vec<Guest> = host.guests(&specs)?;
    // /tmp is a tmpfs, used here to allocate memory; its default limit is half of RAM.
    for guest in &guests {
        guest.shell("mount -o remount,size=90% /tmp")?;
    }
    guests[1].shell("dd if=/dev/zero of=/tmp/used bs=1M count=120 2>/dev/null")?;
    for (guest, file) in [(&guests[1], "/tmp/used"), (&guests[2], "/dev/vda")] {
        guest.shell(&LOOP.replace("$FILE", file))?;
    }
    // Let the page cache warm up.
    std::thread::sleep(Duration::from_secs(5));
    Ok(guests)
}

pub(crate) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let host = bench.rig.host();
    let guests = start(host)?;
    bench.progress.step("an idle guest lends memory");
    let trimtab = Trimtab::start(host, &Start { config: CONFIG.to_owned(), ..Start::mode("enforce") })?;
    std::thread::sleep(LENDS);
    let lent = left(host)?.map(|left| MIB as f64 - left);
    bench.progress.say(&format!("  MiB lent: {:.0} {:.0} {:.0}", lent[0], lent[1], lent[2]));
    sheet.fill(FREED, Some(lent.iter().sum()));
    bench.progress.step("bursts of a guest that lends memory");
    measure_bursts(host, &guests[0], sheet)?;
    trimtab.restore()?;
    Ok(trimtab.stop()?)
}

pub(crate) fn lending_sheet() -> Sheet {
    // Without the second row, a daemon that lends nothing would pass.
    Sheet::default().with(SPEED, Bound::AtLeast(0.97), "1").figure("memory.speed", SPEED).with(
        LENT,
        Bound::AtLeast(32.0),
        "MiB",
    )
}

/// The two working guests while the idle one lends.
pub(crate) fn lending(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let host = bench.rig.host();
    let guests = start(host)?;
    let mut lent = Vec::new();
    let [works, reads] = bench.enforce_to_observe(CONFIG, PERIODS, |length| {
        let speeds = speeds(&guests, length)?;
        if length == PERIODS.enforce {
            lent.push(left(host)?.iter().map(|left| MIB as f64 - left).sum());
        }
        Ok(speeds)
    })?;
    // A missing value counts as the slower.
    sheet.fill(SPEED, if works.value < reads.value { works } else { reads });
    sheet.fill(LENT, lent.into_iter().reduce(f64::min));
    Ok(())
}
