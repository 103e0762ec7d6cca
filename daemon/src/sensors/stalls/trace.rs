//! Reads one CPU's context switches and wake-ups from its ring.

use crate::helper::Helper;
use crate::helper::perf::TraceFormat;
use crate::sensors::ring::{PERF_RECORD_SAMPLE, Ring, records};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

/// From <linux/perf_event.h>.
const PERF_EVENT_IOC_ENABLE: libc::Ioctl = 0x2400;
const PERF_EVENT_IOC_DISABLE: libc::Ioctl = 0x2401;
const PERF_EVENT_IOC_SET_OUTPUT: libc::Ioctl = 0x2405;
/// The bits of `prev_state` of which any means that the thread does not want to run (`TASK_REPORT_MAX` - 1).
const NOT_RUNNABLE: u64 = 0xff;

/// A thread's number in the initial PID namespace, which is all that a tracepoint knows.
pub(super) type RawId = i32;

/// What has happened on a CPU. Times are in ns of the monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The thread `from` has left the CPU. `tid` is its number in our own namespace.
    Switch { at: u64, tid: i32, from: RawId, to: RawId, is_preempted: bool },
    /// A thread was woken, and queued on `cpu`.
    Wakeup { at: u64, thread: RawId, cpu: u32 },
}

impl Event {
    pub(super) fn at(self) -> u64 {
        let (Self::Switch { at, .. } | Self::Wakeup { at, .. }) = self;
        at
    }
}

fn field<const N: usize>(bytes: &[u8], offset: u16) -> Option<[u8; N]> {
    bytes.get(offset.into()..)?.first_chunk().copied()
}

/// The events in the bytes of a ring. Any other record is skipped.
pub(super) fn events(bytes: &[u8], format: TraceFormat) -> impl Iterator<Item = Event> {
    let (switch, [from, state, to]) = format.switch;
    let (wakeup, [thread, cpu]) = format.wakeup;
    records(bytes).filter(|record| record.kind == PERF_RECORD_SAMPLE).filter_map(move |record| {
        // The process, the thread, the time, and the size of the tracepoint's own bytes.
        let (head, raw) = record.body.split_at_checked(20)?;
        let (tid, at) = (i32::from_ne_bytes(field(head, 4)?), u64::from_ne_bytes(field(head, 8)?));
        let id = |offset| field(raw, offset).map(i32::from_ne_bytes);
        let kind = u16::from_ne_bytes(field(raw, 0)?);
        if kind == switch {
            let is_preempted = u64::from_ne_bytes(field(raw, state)?) & NOT_RUNNABLE == 0;
            return Some(Event::Switch { at, tid, from: id(from)?, to: id(to)?, is_preempted });
        }
        (kind == wakeup).then_some(Event::Wakeup { at, thread: id(thread)?, cpu: id(cpu)?.cast_unsigned() })
    })
}

fn control(event: impl AsFd, request: libc::Ioctl, argument: libc::c_int) -> io::Result<()> {
    // SAFETY: none of the three requests takes a pointer.
    let result = unsafe { libc::ioctl(event.as_fd().as_raw_fd(), request, libc::c_long::from(argument)) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Both tracepoints of one CPU, which write to one ring. They stay open, since closing the last takes the kernel tens of milliseconds.
#[derive(Debug)]
pub(super) struct Trace {
    switches: Ring,
    _wakeups: OwnedFd,
    format: TraceFormat,
}

impl Trace {
    pub(super) fn open(helper: &Helper, cpu: u32, size: usize) -> io::Result<Self> {
        let (format, [switches, wakeups]) = helper.scheduler(cpu)?;
        let switches = Ring::map(switches, size)?;
        control(&wakeups, PERF_EVENT_IOC_SET_OUTPUT, switches.as_fd().as_raw_fd())?;
        Ok(Self { switches, _wakeups: wakeups, format })
    }

    pub(super) fn record(&self, is_on: bool) -> io::Result<()> {
        control(&self.switches, if is_on { PERF_EVENT_IOC_ENABLE } else { PERF_EVENT_IOC_DISABLE }, 0)
    }

    /// The events since the last call, and whether later ones are missing because the ring was full.
    pub(super) fn read(&mut self, scratch: &mut Vec<u8>) -> (Vec<Event>, bool) {
        let is_full = self.switches.drain(scratch);
        (events(scratch, self.format).collect(), is_full)
    }
}
