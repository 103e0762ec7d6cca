//! Ends the job when this rank's messages stop arriving. The rank itself says why, since it may not be able to reach rank 0.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use super::{leave, lock};
use crate::error::{Error, Result};
use crate::say;

/// Watches one path at a time, from a thread that ends with it.
#[derive(Default)]
pub(crate) struct Stall {
    path: Mutex<Option<String>>,
    has_moved: AtomicBool,
}

impl Stall {
    /// # Errors
    /// The thread cannot be started.
    pub(crate) fn start(limit_s: u64) -> Result<Arc<Self>> {
        let stall = Arc::new(Self::default());
        let watched = Arc::downgrade(&stall);
        let started = thread::Builder::new().stack_size(128 << 10).spawn(move || wait(&watched, limit_s));
        started.map(|_| stall).map_err(|e| Error::Environment(format!("cannot start the watchdog: {e}")))
    }

    /// Names the path that is in use from now on, if any.
    pub(crate) fn watch(&self, path: Option<String>) {
        self.moved();
        *lock(&self.path) = path;
    }

    /// A message has arrived. Cheap enough for a timed loop.
    pub(crate) fn moved(&self) {
        self.has_moved.store(true, Ordering::Relaxed);
    }
}

/// Counts its own sleeps instead of reading a clock, so that a suspended job has not stalled.
fn wait(watched: &Weak<Stall>, limit_s: u64) {
    let mut still_s = 0;
    while let Some(stall) = watched.upgrade() {
        let path = lock(&stall.path).clone();
        still_s = if stall.has_moved.swap(false, Ordering::Relaxed) { 0 } else { still_s + 1 };
        if let Some(path) = path.filter(|_| still_s >= limit_s) {
            say::warn(&format!("{path}: the path hangs: no message for {limit_s} s; every rank is stopped"));
            leave();
        }
        drop(stall);
        thread::sleep(Duration::from_secs(1));
    }
}
