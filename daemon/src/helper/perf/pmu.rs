//! Finds out which hardware events really count on this host, and whether the PMU belongs to the guests.

use super::events::{CpuModel, Event, Group, l2_misses, llc_misses};
use std::hint::black_box;
use std::io;
use std::path::Path;
use trimtab_tuner::sample::PerfEvents;

/// Prefetchers do not cross a boundary of this many bytes.
const PAGE: usize = 4096;
/// One round of the probe misses the caches once in each of this many pages.
const PAGES: usize = 64;
/// The probe gives up after this many rounds. They take some milliseconds, so a group on a shared PMU gets its turn.
const ROUNDS: usize = 1000;

/// Whether KVM hands the PMU itself to guests that have one.
///
/// Creating such a guest fails with EBUSY while any event of the CPU's PMU lacks `exclude_guest` (`perf_create_mediated_pmu` and
/// `is_include_guest_event` in Linux's kernel/events/core.c). Software events, such as the clock that samples spinning, do not matter.
pub(crate) fn is_mediated(sys_root: &Path) -> bool {
    ["kvm_intel", "kvm_amd"].iter().any(|module| {
        let parameter = sys_root.join(format!("module/{module}/parameters/enable_mediated_pmu"));
        std::fs::read_to_string(parameter).is_ok_and(|value| value.trim() == "Y")
    })
}

/// Finds the events that count in one group: instructions, cycles, and if possible cache misses. `count` tries a group.
///
/// # Errors
/// Instructions or cycles cannot be opened, or the instruction count stays at zero, as with the dummy PMU of some hypervisors.
pub(crate) fn events(
    model: &CpuModel,
    mut count: impl FnMut(&[Event]) -> io::Result<PerfEvents>,
) -> io::Result<Vec<Event>> {
    let mut events = vec![Event::Instructions, Event::Cycles];
    let counts = count(&events)?;
    events.retain(|event| has_counted(*event, counts));
    if !events.contains(&Event::Instructions) {
        return Err(io::Error::from_raw_os_error(libc::EOPNOTSUPP));
    }
    let mut add = |event| {
        events.push(event);
        let works = count(&events).is_ok_and(|counts| has_counted(event, counts));
        if !works {
            events.pop();
        }
        works
    };
    if !add(Event::LlcMisses)
        && let Some(code) = llc_misses(model)
    {
        add(Event::RawLlcMisses(code));
    }
    if let Some(code) = l2_misses(model) {
        add(Event::L2Misses(code));
    }
    Ok(events)
}

/// Names these events for the status, and then those that are missing.
pub(crate) fn describe(events: &[Event]) -> String {
    let all = [Event::Instructions, Event::Cycles, Event::LlcMisses, Event::L2Misses(0)].map(Event::name);
    let (found, missing): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|name| events.iter().any(|event| event.name() == *name));
    let found = found.join(", ");
    if missing.is_empty() { found } else { format!("{found}; missing: {}", missing.join(", ")) }
}

/// Counts the events on this thread while it does work that causes each of them.
pub(super) fn count(events: &[Event]) -> io::Result<PerfEvents> {
    let memory = black_box(vec![1u8; PAGES * PAGE]);
    let mut group = Group::new(events.to_vec(), super::open_counters(0, events, false)?);
    let mut counts = PerfEvents::default();
    for _ in 0..ROUNDS {
        for byte in memory.iter().step_by(PAGE) {
            evict(byte);
            black_box(*black_box(byte));
        }
        group.read_into(&mut counts);
        if events.iter().all(|event| has_counted(*event, counts)) {
            break;
        }
    }
    Ok(counts)
}

fn has_counted(event: Event, mut counts: PerfEvents) -> bool {
    event.slot(&mut counts).is_some_and(|count| count > 0.0)
}

/// Takes a byte out of all caches. Outgrowing them instead would take hundreds of megabytes, and evict the guests' data.
fn evict(byte: &u8) {
    let address = std::ptr::from_ref(byte);
    #[cfg(target_arch = "x86_64")]
    // SAFETY: the address is readable, its value stays the same, and every x86-64 has both instructions.
    unsafe {
        std::arch::asm!("clflush [{}]", "mfence", in(reg) address, options(nostack, preserves_flags));
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: the address is readable, its value stays the same, and Linux allows both instructions in user mode.
    unsafe {
        std::arch::asm!("dc civac, {}", "dsb sy", in(reg) address, options(nostack, preserves_flags));
    }
}
