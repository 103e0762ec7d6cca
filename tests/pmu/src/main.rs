//! Process 1 of the emulated Arm host that run.sh boots. It runs the daemon's perf module against a KVM guest whose work is known.
//!
//! The module is compiled from the daemon's own files. Stand-ins for what it uses save building the daemon for aarch64.

extern crate self as trimtab_tuner;

mod checks;
mod machine;
#[path = "../../../daemon/src/helper/perf/mod.rs"]
pub mod opener;
#[path = "../../../daemon/src/sensors/perf/mod.rs"]
pub mod perf;

use std::io;

/// Stands in for the tuner's samples.
pub mod sample {
    /// The counts of a thread.
    #[derive(Clone, Copy, Debug, Default)]
    pub struct PerfEvents {
        pub(crate) instructions: Option<f64>,
        pub(crate) cycles: Option<f64>,
        pub(crate) llc_misses: Option<f64>,
        pub(crate) l2_misses: Option<f64>,
    }
}

mod helper {
    pub(crate) use crate::opener as perf;
    use std::io;
    use std::sync::LazyLock;

    /// Probed once: a probe works on the thread that is being counted, which the real helper's does not.
    static FOUND: LazyLock<perf::Found> = LazyLock::new(perf::probe);

    /// Opens the events in this process.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct Helper(());

    impl Helper {
        pub(crate) fn probe(&self) -> io::Result<perf::Found> {
            Ok(FOUND.clone())
        }
        pub(crate) fn counters(&self, _pid: i32, tid: i32, guest_only: bool) -> io::Result<perf::Group> {
            let events = FOUND.hardware.clone().map_err(io::Error::from_raw_os_error)?;
            perf::open_counters(tid, &events, guest_only).map(|files| perf::Group::new(events, files))
        }
    }

    pub(crate) fn is_away(_: &io::Error) -> bool {
        false
    }
}

mod files {
    /// The number of descriptors that are left.
    pub(crate) struct Budget(usize);

    impl Budget {
        pub(crate) fn new(limit: usize) -> Self {
            Self(limit)
        }
        pub(crate) fn take(&mut self, n: usize, _share: f64) -> bool {
            self.0.checked_sub(n).inspect(|left| self.0 = *left).is_some()
        }
    }
}

fn main() -> io::Result<()> {
    if std::process::id() != 1 || !cfg!(target_arch = "aarch64") {
        return Err(io::Error::other("this program takes over its machine: start it with tests/pmu/run.sh"));
    }
    machine::mount()?;
    let guest = machine::Guest::create()?;
    machine::drop_capabilities()?;
    println!("The host is ready.");
    checks::all(&guest)?;
    println!("All checks have passed.");
    machine::power_off()
}
