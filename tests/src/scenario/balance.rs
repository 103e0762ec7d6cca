//! Four busy guests start on one of two single-CPU hosts, and Trimtab chooses one to move.

use super::moves::{SHARED, moving};
use super::progress::Progress;
use super::{Result, ScenarioError, times};
use crate::testbed::proc;
use crate::trimtab::Move;
use crate::{Guest, GuestSpec, Site};
use serde::Serialize;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use trimtab_base::topology::CpuSet;
use trimtab_stats::chart::{Axis, Chart, Line, Mark, Panel, Plot, Tone};

/// Number of guests, each with one busy vCPU.
const GUESTS: usize = 4;
/// Uses the shortest allowed planning window, instead of the default five minutes.
const CONFIG: &str = "mode = \"enforce\"\nwindow_s = 60\n";
/// Sampling interval.
const RHYTHM: Duration = Duration::from_secs(2);
/// Seconds over which CPU time is averaged, before and after the move.
const WINDOW: f64 = 30.0;
/// Timeout for the first move.
pub(crate) const PATIENCE: Duration = Duration::from_secs(200);
/// How long it takes after a move to measure its gain.
pub const MEASURED: Duration = Duration::from_secs(WINDOW as u64 + 4);

/// The result of a run.
#[derive(Debug, Serialize)]
pub struct Balance {
    /// The guests' total CPU use before the first move.
    pub before: f64,
    /// The same after the last move.
    pub after: f64,
    /// From the first load to the end of the last move, in seconds.
    pub settled_s: f64,
    /// Number of moves up to `settled_s`, and after it.
    moves: usize,
    later: usize,
}

/// The cluster, and the history of its guests' CPU time.
pub(crate) struct Watched {
    pub(crate) site: Site,
    guests: Vec<Guest>,
    begin: Instant,
    begun: f64,
    /// Samples: the time, and each guest's cumulative CPU seconds across both hosts.
    seen: Vec<(f64, Vec<f64>)>,
    /// Each guest's qemu pid and that process's CPU seconds at the last sample.
    last: Vec<(i32, f64)>,
}

impl Watched {
    pub(crate) fn start(progress: &Progress) -> Result<Self> {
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
    pub(crate) fn balance(
        &mut self,
        progress: &Progress,
        quiet: Duration,
    ) -> Result<Option<(Balance, Vec<Move>)>> {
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

    pub(crate) fn chart(&self, moves: &[Move]) -> Chart {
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

/// Runs the scenario until `quiet` after the move.
pub fn measure(progress: &Progress, quiet: Duration) -> Result<Balance> {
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
