//! Records each guest's rates every second over a whole run, along with the run's phases.

use crate::scenario::rig::NAMES;
use crate::{GuestRates, GuestStats};
use serde::Serialize;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Sampling interval.
const RHYTHM: Duration = Duration::from_secs(1);

/// A recorded run. Times are seconds since `begun`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Timeline {
    /// The start in seconds since the epoch, for aligning decisions.
    pub begun: f64,
    /// Start time and name of each phase.
    pub parts: Vec<(f64, &'static str)>,
    /// Names of the guests.
    pub guests: [&'static str; 3],
    /// Samples: the time, and each guest's rates over the preceding second.
    pub speeds: Vec<(f64, [GuestRates; 3])>,
}

/// Samples the guests in a background thread.
pub struct Recorder {
    begin: Instant,
    begun: f64,
    parts: Vec<(f64, &'static str)>,
    stop: Sender<()>,
    thread: JoinHandle<Vec<(f64, [GuestRates; 3])>>,
}

impl Recorder {
    /// Starts sampling these qemu processes.
    pub fn start(pids: [i32; 3]) -> Self {
        let begin = Instant::now();
        let begun = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0.0, |t| t.as_secs_f64());
        let (stop, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let read = || -> Option<[GuestStats; 3]> {
                Some([GuestStats::of(pids[0])?, GuestStats::of(pids[1])?, GuestStats::of(pids[2])?])
            };
            let (mut speeds, mut last) = (Vec::new(), read());
            // Dropping the sender stops the thread.
            while stopped.recv_timeout(RHYTHM) == Err(RecvTimeoutError::Timeout) {
                let now = read();
                if let Some((last, now)) = last.zip(now) {
                    let rates = std::array::from_fn(|i| last[i].rates(&now[i]));
                    speeds.push((begin.elapsed().as_secs_f64(), rates));
                }
                last = now;
            }
            speeds
        });
        Self { begin, begun, parts: Vec::new(), stop, thread }
    }

    /// Marks the start of a phase.
    pub fn part(&mut self, name: &'static str) {
        self.parts.push((self.begin.elapsed().as_secs_f64(), name));
    }

    /// Stops sampling and returns the recording.
    pub fn finish(self) -> Timeline {
        drop(self.stop);
        // If the thread panicked, the report just lacks its timeline.
        let speeds = self.thread.join().unwrap_or_default();
        Timeline { begun: self.begun, parts: self.parts, guests: NAMES, speeds }
    }
}
