//! Measures the Cockpit page's load time, and the daemon's CPU cost of an open page and of a Prometheus scrape.

use super::{Bench, Bound, Sheet};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use trimtab_stats::sample::median;
use trimtab_store::{Options, SampleRow, Store};
use trimtab_tests::browser::{Browser, missing};
use trimtab_tests::scenario::rig::NOISY;
use trimtab_tests::scenario::{Result, ScenarioError};
use trimtab_tests::testbed::{crowd, proc, wait_for};
use trimtab_tests::trimtab::{Start, Trimtab};

/// Number of page loads to time.
const OPENED: usize = 5;
/// Measuring time for CPU use.
const WATCH: Duration = Duration::from_secs(60);
/// Number of scrapes to time.
const SCRAPES: u32 = 50;
/// Number of guests on the crowded host, including the rig's three.
const MANY: usize = 200;
/// Number of samples that fill a journal of the default size, at one per guest every `SAMPLE_MS`.
const SAMPLES: i64 = 1_700_000;
const SAMPLE_MS: i64 = 5000;

const FEW: &str = "page in Cockpit usable after opening, 3 guests";
const CROWDED: &str = "page in Cockpit usable after opening, 200 guests, full journal";
const DRAWN: &str = "the same until every line is drawn";
const CPU: &str = "daemon with the page open, 3 guests: CPU more than without";
const SCRAPE: &str = "daemon, one scrape of the metrics, 200 guests: CPU";
const SIZE: &str = "files of the page, compressed";

pub(crate) fn sheet() -> Sheet {
    Sheet::default()
        .with(SIZE, Bound::AtMost(250.0), "KB")
        .with(CPU, Bound::AtMost(0.2), "% core")
        .with(FEW, Bound::AtMost(1.0), "s")
        .with(CROWDED, Bound::AtMost(2.0), "s")
        .figure("page.crowded", CROWDED)
        .with(DRAWN, Bound::Reported, "s")
        .with(SCRAPE, Bound::AtMost(20.0), "ms")
}

pub(crate) fn few_guests(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    sheet.fill(SIZE, size());
    if let Some(why) = missing() {
        return Err(ScenarioError::Failed(why));
    }
    bench.rig.load(NOISY)?;
    let trimtab = Trimtab::start(bench.rig.host(), &Start::mode("observe"))?;
    bench.progress.step("the daemon without the page, and with it");
    std::thread::sleep(Duration::from_secs(10));
    let without = cpu(&trimtab);
    let browser = Browser::open(bench.rig.host(), "root")?;
    sheet.fill(CPU, cpu(&trimtab).zip(without).map(|(with, without)| with - without));
    drop(browser);
    // In practice the browser does not compete with guests for CPUs.
    bench.rig.load(["idle"; 3])?;
    sheet.fill(FEW, opened(bench, 3)?[0]);
    Ok(trimtab.stop()?)
}

pub(crate) fn many_guests(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.progress.step(format!("{MANY} guests, and a full journal of theirs"));
    let host = bench.rig.host();
    bench.rig.load(["idle"; 3])?;
    crowd(host, MANY - 3, &[])?;
    let state_dir = host.dir().join("full-journal");
    fill(&state_dir, &host.virsh(&["list --uuid"])?)?;
    let trimtab = Trimtab::start(host, &Start { state_dir: Some(state_dir), ..Start::mode("observe") })?;
    wait_for("all guests", Duration::from_secs(60), || match trimtab.status() {
        Ok(status) if status.guests as usize == MANY => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    let [usable, drawn] = opened(bench, MANY)?;
    sheet.fill(CROWDED, usable);
    sheet.fill(DRAWN, drawn);
    bench.progress.step("the daemon without scrapes, and with some");
    sheet.fill(SCRAPE, scrape(&trimtab)?);
    Ok(trimtab.stop()?)
}

/// Measures the daemon's CPU use, in per cent of a core.
fn cpu(trimtab: &Trimtab) -> Option<f64> {
    let used = || proc::threads_cpu_s(trimtab.process().pid());
    let (before, start) = (used(), Instant::now());
    std::thread::sleep(WATCH);
    before.zip(used()).map(|(a, b)| 100.0 * (b - a) / start.elapsed().as_secs_f64())
}

/// Measures the daemon's extra CPU time per scrape, in milliseconds.
fn scrape(trimtab: &Trimtab) -> Result<Option<f64>> {
    let usual = cpu(trimtab);
    let used = || proc::threads_cpu_s(trimtab.process().pid());
    let (before, start) = (used(), Instant::now());
    for _ in 0..SCRAPES {
        trimtab.ctl(&["metrics"])?;
    }
    let seconds = start.elapsed().as_secs_f64();
    let of_scrapes = |((before, after), usual): ((f64, f64), f64)| after - before - usual / 100.0 * seconds;
    Ok(before.zip(used()).zip(usual).map(of_scrapes).map(|spent| 1000.0 * spent / f64::from(SCRAPES)))
}

/// Returns the median seconds from opening the page until all guests are listed, and until all their charts are drawn.
fn opened(bench: &Bench, guests: usize) -> Result<[Option<f64>; 2]> {
    let when = |there: &str| {
        format!(
            "new Promise(done => {{ const look = () => {there} ? done(performance.now()) : requestAnimationFrame(look); look(); }})"
        )
    };
    let count = |what: &str| format!("document.querySelectorAll('.guests {what}').length === {guests}");
    let script = format!("Promise.all([{}, {}])", when(&count("li")), when(&count("path[d^=M]")));
    let mut times = [Vec::new(), Vec::new()];
    for n in 1..=OPENED {
        bench.progress.step(format!("the page with {guests} guests, {n} of {OPENED}"));
        let mut browser = Browser::open(bench.rig.host(), "root")?;
        let seen = browser.value(&script)?;
        for (n, times) in times.iter_mut().enumerate() {
            times.extend(seen[n].as_f64().map(|ms| ms / 1000.0));
        }
    }
    Ok(times.map(|times| median(&times)))
}

/// Fills a journal with samples of these guests up to now.
fn fill(state_dir: &Path, uuids: &str) -> Result<()> {
    let failed = |error: trimtab_store::StoreError| ScenarioError::Failed(error.to_string());
    let uuids: Vec<&str> = uuids.split_whitespace().collect();
    let (store, _) = Store::open(Options::new(state_dir)).map_err(failed)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
    let rounds = SAMPLES / uuids.len().max(1) as i64;
    for round in 0..rounds {
        let time_ms = now - (rounds - round) * SAMPLE_MS;
        let sample = |(n, uuid): (usize, &&str)| SampleRow {
            time_ms,
            guest: (*uuid).to_owned(),
            guest_name: format!("guest {n}"),
            cpu_cores: Some(0.5),
            run_delay: Some(0.25),
            read_bytes_per_s: Some(1e6),
            write_bytes_per_s: Some(1e7),
            speed: Some((round + n as i64) as f64 % 100.0 / 100.0),
        };
        store.samples(uuids.iter().enumerate().map(sample).collect());
        // Flush before the store's queue overflows.
        if round % 10 == 9 {
            store.flush().map_err(failed)?;
        }
    }
    store.flush().map_err(failed)
}

/// Size of the page's files as a compressed archive, in KB.
fn size() -> Option<f64> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let tar = Command::new("tar")
        .args(["-czf", "-", "--exclude=lint*", "cockpit"])
        .current_dir(dir)
        .stderr(Stdio::null())
        .output();
    tar.ok().filter(|tar| tar.status.success()).map(|tar| tar.stdout.len() as f64 / 1000.0)
}
