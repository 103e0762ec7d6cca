//! The fixed set of perf events, and how each is opened. Whoever has the descriptor of an event can read it without any capability.
//!
//! tests/pmu compiles this module on its own.

mod events;
pub(crate) mod pmu;
mod scale;
mod scheduler;

pub use events::{CpuModel, Event, Group, l2_misses, llc_misses};
pub use scale::Scaler;
pub use scheduler::{TraceFormat, open_scheduler};

use perf_event::events::{Dynamic, Software};
use perf_event::{Builder, Clock, Counter, ReadFormat, SampleFlag};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::{AsFd, FromRawFd, IntoRawFd, OwnedFd};
use std::path::Path;
use trimtab_base::topology::CpuSet;

/// The run time between two samples of a thread. It is no divisor of any scheduler tick.
const SAMPLE_NS: u64 = 1_130_000;
/// RAPL's counters (arch/x86/events/rapl.c).
const POWER: &str = "/sys/bus/event_source/devices/power";

/// What can be opened on this host, or the kernel's error number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The hardware events that count.
    pub hardware: Result<Vec<Event>, i32>,
    /// Software events, in user and kernel mode.
    pub software: Result<(), i32>,
}

/// Tries the events on the calling thread.
pub fn probe() -> Found {
    let errno = |error: io::Error| error.raw_os_error().unwrap_or(libc::EINVAL);
    let software = Builder::new(Software::DUMMY).exclude_kernel(false).exclude_hv(false).build();
    Found {
        hardware: pmu::events(&CpuModel::read(Path::new("/proc")), pmu::count).map_err(errno),
        software: software.map(drop).map_err(errno),
    }
}

fn descriptor(counter: Counter) -> OwnedFd {
    // SAFETY: the counter gives up its descriptor, which is open.
    unsafe { OwnedFd::from_raw_fd(counter.into_raw_fd()) }
}

/// Reads an event that is in no group.
pub fn count(event: impl AsFd) -> io::Result<u64> {
    // The count, and then the times for which it was enabled and running.
    let mut words = [[0; 8]; 3];
    rustix::io::read(event, words.as_flattened_mut())?;
    Ok(u64::from_ne_bytes(words[0]))
}

/// Opens the events as a group on thread `tid` (0 for the caller), and starts them together.
pub fn open_counters(tid: i32, events: &[Event], guest_only: bool) -> io::Result<Vec<OwnedFd>> {
    let (first, rest) = events.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let times = ReadFormat::TOTAL_TIME_ENABLED | ReadFormat::TOTAL_TIME_RUNNING;
    let mut leader =
        first.builder(tid, guest_only).read_format(ReadFormat::GROUP | ReadFormat::ID | times).build()?;
    let members =
        rest.iter().map(|event| event.builder(tid, guest_only).enabled(true).build_with_group(&mut leader));
    let members = members.collect::<io::Result<Vec<_>>>()?;
    leader.enable_group()?;
    Ok([leader].into_iter().chain(members).map(descriptor).collect())
}

/// Opens an event that counts a thread's run time and records its context switches, with their times.
///
/// The timer of a sample interrupts a KVM guest in the host's kernel, which then supplies the guest's address
/// (`perf_instruction_pointer`). So samples must include the kernel.
pub fn open_switches(tid: i32, is_sampling: bool) -> io::Result<OwnedFd> {
    let mut builder = Builder::new(Software::TASK_CLOCK);
    builder.observe_pid(tid).any_cpu().enabled(true).context_switch(true);
    builder.sample(SampleFlag::TIME).sample_id_all(true).clockid(Clock::MONOTONIC);
    if is_sampling {
        builder.sample(SampleFlag::IP).sample_period(SAMPLE_NS).exclude_kernel(false).exclude_guest(false);
    }
    builder.build().map(descriptor)
}

/// Opens each socket's energy counters, as far as the machine has them. Each comes with its joules per count.
pub fn open_energy() -> Vec<(OwnedFd, f64)> {
    let of_sockets = |name: &str| -> Option<Vec<_>> {
        let mut event = Dynamic::builder(Path::new(POWER)).ok()?;
        let scale = event.event(name).ok()?.scale().ok()??;
        let open = |cpu: u32| {
            let mut builder = Builder::new(event.build().ok()?);
            // The PMU refuses all filters.
            builder.exclude_kernel(false).exclude_hv(false).any_pid().one_cpu(cpu as usize).enabled(true);
            Some((descriptor(builder.build().ok()?), scale))
        };
        let cpus = std::fs::read_to_string(Path::new(POWER).join("cpumask")).ok()?;
        cpus.trim().parse::<CpuSet>().ok()?.iter().map(open).collect()
    };
    // `energy-cores` is a part of `energy-pkg`.
    ["energy-pkg", "energy-ram"].into_iter().filter_map(of_sockets).flatten().collect()
}
