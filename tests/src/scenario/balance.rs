//! The `balance` demo and benchmark: four busy guests start on one of two single-CPU hosts, and Trimtab chooses one to move.

use super::bench::{Bound, Sheet, finish};
use super::moves::{SHARED, moving};
use super::progress::Progress;
use super::{Result, ScenarioError, report, times};
use crate::testbed::proc;
use crate::trimtab::Move;
use crate::{Guest, GuestSpec, Site};
use serde::Serialize;
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use trimtab_policy::topology::CpuSet;
use trimtab_stats::chart::{Axis, Chart, Line, Mark, Panel, Plot, Tone};
use trimtab_stats::page::{Block, Page};

/// Number of guests, each with one busy vCPU.
const GUESTS: usize = 4;
/// Uses the shortest allowed planning window, instead of the default five minutes.
const CONFIG: &str = "mode = \"enforce\"\nwindow_s = 60\n";
/// Sampling interval.
const RHYTHM: Duration = Duration::from_secs(2);
/// Seconds over which CPU time is averaged, before and after the move.
const WINDOW: f64 = 30.0;
/// Minimum factor by which the guests' total CPU time must grow.
const MORE: f64 = 1.3;
/// Timeout for the first move.
const PATIENCE: Duration = Duration::from_secs(200);
/// How long it takes after a move to measure its gain.
const MEASURED: Duration = Duration::from_secs(WINDOW as u64 + 4);

/// The result of a run.
#[derive(Debug, Serialize)]
struct Balance {
    /// The guests' total CPU use before the first move and after the last.
    before: f64,
    after: f64,
    /// From the first load to the end of the last move, in seconds.
    settled_s: f64,
    /// Number of moves up to `settled_s`, and after it.
    moves: usize,
    later: usize,
}

/// The cluster, and the history of its guests' CPU time.
struct Watched {
    site: Site,
    guests: Vec<Guest>,
    begin: Instant,
    begun: f64,
    /// Samples: the time, and each guest's cumulative CPU seconds across both hosts.
    seen: Vec<(f64, Vec<f64>)>,
    /// Each guest's qemu pid and that process's CPU seconds at the last sample.
    last: Vec<(i32, f64)>,
}

impl Watched {
    fn start(progress: &Progress) -> Result<Self> {
        progress.step("starting two private libvirt hosts with a CPU each");
        let mut cpus = 0..;
        let hosts = Site::of(2).each(|host| host.cpus = cpus.next().map(|cpu| CpuSet::from_iter([cpu])));
        let site = hosts.cluster(&[SHARED, CONFIG].concat()).start()?;
        progress.step("booting four guests on one of them");
        let spec = |n: usize| GuestSpec {
            name: format!("guest{}", n + 1),
            vcpus: 1,
            max_vcpus: 1,
            ..moving("cpu:1")
        };
        let specs: Vec<GuestSpec> = (0..GUESTS).map(spec).collect();
        let guests = site.host(0).guests(&specs)?;
        let begun = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0.0, |t| t.as_secs_f64());
        let last = vec![(0, 0.0); GUESTS];
        Ok(Self { site, guests, begin: Instant::now(), begun, seen: Vec::new(), last })
    }

    /// Samples all guests on whichever host they run. The interval in which a guest changes hosts counts as zero.
    fn look(&mut self) {
        let mut used = self.seen.last().map_or_else(|| vec![0.0; GUESTS], |(_, used)| used.clone());
        for (n, guest) in self.guests.iter().enumerate() {
            let on = |at: usize| {
                let pid = guest.on(self.site.host(at)).qemu_pid().ok()?;
                Some((pid, proc::cpu_s(pid)?))
            };
            // During a move both processes exist, but the new one has hardly run.
            let now = [on(0), on(1)].into_iter().flatten().max_by(|a, b| a.1.total_cmp(&b.1));
            let Some((pid, cpu_s)) = now else { continue };
            let (known, before) = self.last[n];
            used[n] += if pid == known { cpu_s - before } else { 0.0 };
            self.last[n] = (pid, cpu_s);
        }
        self.seen.push((self.begin.elapsed().as_secs_f64(), used));
    }

    /// The guests' total CPU use in the `WINDOW` that ends at `until`.
    fn cpus(&self, until: f64) -> Option<f64> {
        let window = |(at, _): &&(f64, Vec<f64>)| (until - WINDOW..=until).contains(at);
        let mut inside = self.seen.iter().filter(window);
        let (first, last) = (inside.next()?, inside.next_back()?);
        let sum = |used: &[f64]| used.iter().sum::<f64>();
        Some((sum(&last.1) - sum(&first.1)) / (last.0 - first.0))
    }

    /// Samples until `quiet` after the first move. Returns `None` if no guest moves in time.
    fn balance(&mut self, progress: &Progress, quiet: Duration) -> Result<Option<(Balance, Vec<Move>)>> {
        progress.step("Trimtab watches for a minute, then moves");
        let (mut first, mut last) = (None, None);
        let mut moves;
        loop {
            std::thread::sleep(RHYTHM);
            self.look();
            let now = self.begin.elapsed().as_secs_f64();
            moves = self.site.daemons[0].moves()?;
            if !moves.is_empty() {
                first.get_or_insert(now);
            }
            let done = moves.iter().filter(|it| it.state == "moved").count();
            match last {
                None if done > 0 && moves.iter().all(|it| it.seconds.is_some()) => last = Some((now, done)),
                Some((at, _)) if now - at > quiet.as_secs_f64() => break,
                None if self.begin.elapsed() > PATIENCE => return Ok(None),
                _ => {}
            }
        }
        let (settled_s, moved) = last.unwrap_or_default();
        let no_figure = || ScenarioError::Failed("a window needs two looks".to_owned());
        let balance = Balance {
            before: self.cpus(first.unwrap_or_default()).ok_or_else(no_figure)?,
            // Skip the first seconds on the new host, which go to the emulator.
            after: self.cpus(settled_s + WINDOW + 2.0).ok_or_else(no_figure)?,
            settled_s,
            moves: moved,
            later: moves.len() - moved,
        };
        Ok(Some((balance, moves)))
    }

    fn chart(&self, moves: &[Move]) -> Chart {
        let line = |n: usize| Line {
            name: self.guests[n].name().to_owned(),
            points: self
                .seen
                .windows(2)
                .map(|pair| (pair[1].0, (pair[1].1[n] - pair[0].1[n]) / (pair[1].0 - pair[0].0)))
                .collect(),
        };
        let mark = |it: &Move| {
            let from = times::rfc3339(&it.began)? - self.begun;
            let text = format!("{} goes to {}", it.guest, it.to);
            Some(Mark { from, to: it.seconds.map(|seconds| from + seconds), text, tone: Tone::Good })
        };
        Chart {
            name: "timeline".to_owned(),
            title: "CPU time that each guest gets, and moves".to_owned(),
            plot: Plot::Lines {
                x: Axis::time("time since the guests were started"),
                panels: vec![Panel {
                    y: Axis::linear("CPUs".to_owned()),
                    lines: (0..GUESTS).map(line).collect(),
                }],
                marks: moves.iter().filter_map(mark).collect(),
            },
        }
    }
}

/// Runs the demo, prints the result and writes the report. Returns whether there was a gain.
pub fn run(json: Option<&Path>, report_file: &Path) -> Result<bool> {
    let progress = Progress::new(Duration::from_secs(170));
    let mut watched = Watched::start(&progress)?;
    let came = watched.balance(&progress, MEASURED)?;
    let Some((balance, moves)) = came else {
        let plan = watched.site.daemons[0].ctl(&["plan"])?;
        progress.say(&format!("\nNo gain: no guest has moved within {} s.\n{plan}", PATIENCE.as_secs()));
        watched.site.down()?;
        return Ok(false);
    };
    let Balance { before, after, settled_s, .. } = balance;
    let mut text = format!(
        "Four guests got {before:.2} CPUs together on one host, and {after:.2} on two: {:.1} times as much, after {settled_s:.0} s.",
        after / before
    );
    for it in &moves {
        let _ = write!(text, "\n{it}");
    }
    let gained = after >= MORE * before;
    if !gained {
        let plan = watched.site.daemons[0].ctl(&["plan"])?;
        let _ = write!(text, "\nNo gain: that should be at least {MORE} times as much.\n{plan}");
    }
    let blocks = vec![Block::Text(text.clone()), Block::Chart(watched.chart(&moves))];
    let page = Page { title: "A host that is short of CPU gives a guest to another one".to_owned(), blocks };
    if let Some(file) = json {
        let text =
            serde_json::to_string_pretty(&balance).map_err(|e| ScenarioError::Failed(e.to_string()))?;
        report::write(file, &(text + "\n"))?;
    }
    report::write(report_file, &page.html())?;
    watched.site.down()?;
    progress.say(&format!("\n{text}\n\nReport: {}", report_file.display()));
    Ok(gained)
}

const GAIN: &str = "4 busy guests on one of 2 hosts with a CPU each: guests' CPU after / before";
const SETTLED: &str = "the same: from the first load to the last move";

/// Runs the scenario until `quiet` after the move.
fn measure(progress: &Progress, quiet: Duration) -> Result<Balance> {
    let mut watched = Watched::start(progress)?;
    let moved = watched.balance(progress, quiet)?;
    let (balance, moves) =
        moved.ok_or_else(|| ScenarioError::Failed(format!("no guest has moved\n{}", watched.site.logs())))?;
    for it in moves {
        progress.say(&format!("  {}: {it}", it.began));
    }
    watched.site.down()?;
    Ok(balance)
}

/// Counts the moves that begin within `quiet` after the hosts are balanced.
pub fn later_moves(quiet: Duration) -> Result<usize> {
    Ok(measure(&Progress::new(PATIENCE + quiet), quiet)?.later)
}

/// Runs the benchmark. Returns whether all bounds are met.
pub fn bench(json: Option<&Path>) -> Result<bool> {
    let progress = Progress::new(Duration::from_secs(170));
    let mut sheet = Sheet::default().with(GAIN, Bound::AtLeast(1.8), "x").figure("balance.gain", GAIN).with(
        SETTLED,
        Bound::AtMost(180.0),
        "s",
    );
    let balance = measure(&progress, MEASURED);
    if let Ok(balance) = &balance {
        sheet.fill(GAIN, Some(balance.after / balance.before));
        sheet.fill(SETTLED, Some(balance.settled_s));
    }
    finish(&progress, &sheet, balance.err().as_ref(), json)
}
