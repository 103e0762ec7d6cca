//! Timers: how late a sleeping thread wakes, and what it costs to set a timer. A guest leaves to program its timer, and the host has to
//! run the halted vCPU again when that expires. A timerfd is used because Linux adds no slack to it, as it does to a sleep.

use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::io::{Errno, read, retry_on_intr};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use trimtab_stats::sample::{median, percentile};

use super::window::{SECONDS, Window};
use crate::error::{Error, Result};
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::setup::Setup;
use crate::team::Team;

/// Shorter than a scheduler's tick, so that it is the next timer to expire, and than KVM's halt polling.
const SLEEP_US: u32 = 100;

/// The timer kernel.
pub(super) struct Timer {
    window: Window,
    sleep_us: u32,
    timer: OwnedFd,
    /// How long each sleep took.
    slept: Vec<Duration>,
    /// How often the timer has expired, by its own count.
    expired: u64,
}

fn failed(error: Errno) -> Error {
    Error::Environment(format!("timer: a timerfd has failed: {error}"))
}

impl Timer {
    /// Has it expire once, `us` from now; 0 stops it.
    fn set(&self, us: u32) -> Result<()> {
        let it_value = Timespec { tv_sec: 0, tv_nsec: (1000 * us).into() };
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once).map(drop).map_err(failed)
    }

    fn sleep(&mut self) -> Result<()> {
        let (begin, mut count) = (Instant::now(), [0; 8]);
        self.set(self.sleep_us)?;
        retry_on_intr(|| read(&self.timer, &mut count)).map_err(failed)?;
        self.slept.push(begin.elapsed());
        self.expired += u64::from_ne_bytes(count);
        Ok(())
    }
}

impl Kernel for Timer {
    const SPEC: Spec = Spec {
        name: "timer",
        family: Family::Micro,
        summary: "how late a short sleep ends, and the time to set a timer",
        source: "timer latency, as in cyclictest",
        variants: &[Variant::Single, Variant::Star],
        min_ranks: 1,
        metrics: &[Metric::cost("late", "us"), Metric::cost("late_p99", "us"), Metric::cost("set", "us")],
        params: &[SECONDS, param("sleep_us", "length of a sleep, 10 to 100000 (default 100)")],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let sleep_us = setup.get::<u32>("sleep_us")?.unwrap_or(SLEEP_US);
        if !(10..=100_000).contains(&sleep_us) {
            return Err(setup.invalid("sleep_us", sleep_us, "must be 10 to 100000"));
        }
        let window = Window::of(setup)?;
        let most = 1 + (1e6 * window.seconds) as usize / sleep_us as usize;
        // The sleeps, and two copies for their percentiles.
        setup.require_memory(SECONDS.name, window.seconds, 2 * (most * size_of::<Duration>()) as u64)?;
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC).map_err(failed)?;
        Ok(Self { window, sleep_us, timer, slept: Vec::with_capacity(most), expired: 0 })
    }

    fn params(&self) -> Facts {
        facts! { "seconds": self.window.seconds, "sleep_us": self.sleep_us }
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        self.slept.clear();
        self.expired = 0;
        team.barrier_with_peers();
        let window = self.window;
        window.fill(|_| self.sleep())?;
        let set = window.fill(|_| self.set(self.sleep_us))?;
        self.set(0)?;
        let asked_s = 1e-6 * f64::from(self.sleep_us);
        let late = Vec::from_iter(self.slept.iter().map(|slept| slept.as_secs_f64() - asked_s));
        let figures = [median(&late), percentile(&late, 0.99), Some(set.each_s)];
        Ok(Lap(figures.map(|it| it.expect("there is at least one sleep")).into()))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        let asked = Duration::from_micros(self.sleep_us.into());
        let early = self.slept.iter().filter(|slept| **slept < asked).count() as u64;
        let miscounted = self.expired.abs_diff(self.slept.len() as u64);
        Ok(Check::exact("timers that expire once and not early", early + miscounted))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        Self::SPEC.metrics.iter().zip(&lap.0).map(|(metric, s)| Reading::new(metric.name, 1e6 * s)).collect()
    }

    fn corrupt(&mut self, _team: &Team) {
        self.slept[0] = Duration::ZERO;
    }
}
