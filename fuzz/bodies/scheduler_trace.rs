//! The parser of the scheduler's records neither panics nor finds more events than fit, whatever the bytes and the format are.

use trimtabd::helper::perf::TraceFormat;
use trimtabd::sensors::count_events;

/// The first seven bytes are the format.
pub(crate) fn run(bytes: &[u8]) {
    let Some((format, records)) = bytes.split_first_chunk::<7>() else { return };
    let [switch, from, state, to, wakeup, thread, cpu] = format.map(u16::from);
    let format = TraceFormat { switch: (switch, [from, state, to]), wakeup: (wakeup, [thread, cpu]) };
    assert!(count_events(records, format) <= records.len() / 32);
}
