//! The tracepoints of one CPU's context switches and wake-ups. A thread's own records of switches lack the time at which it was woken.

use super::descriptor;
use perf_event::events::Tracepoint;
use perf_event::{Builder, Clock, SampleFlag};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::OwnedFd;

const EVENTS: &str = "/sys/kernel/tracing/events/sched";

/// The numbers of the two tracepoints in this kernel, and the offsets of their fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceFormat {
    /// `sched_switch`, with `prev_pid`, `prev_state` and `next_pid`.
    pub switch: (u16, [u16; 3]),
    /// `sched_wakeup`, with `pid` and `target_cpu`.
    pub wakeup: (u16, [u16; 2]),
}

/// Finds the number and the fields in a tracepoint's `format` file.
fn parse<const N: usize>(text: &str, fields: [&str; N]) -> Option<(u16, [u16; N])> {
    let id = text.lines().find_map(|line| line.strip_prefix("ID: "))?.parse().ok()?;
    let offset =
        |field: &str| text.split_once(&format!(" {field};\toffset:"))?.1.split_once(';')?.0.parse().ok();
    Some((id, fields.into_iter().map(offset).collect::<Option<Vec<u16>>>()?.try_into().ok()?))
}

fn read<const N: usize>(name: &str, fields: [&str; N]) -> io::Result<(u16, [u16; N])> {
    let path = format!("{EVENTS}/{name}/format");
    let text =
        std::fs::read_to_string(&path).map_err(|error| io::Error::other(format!("{path}: {error}")))?;
    parse(&text, fields).ok_or_else(|| io::Error::other(format!("{path} lacks one of {fields:?}")))
}

/// Opens both as a group, which records once its first event is enabled. A record has the running thread, the time and the fields.
pub fn open_scheduler(cpu: u32) -> io::Result<(TraceFormat, Vec<OwnedFd>)> {
    let format = TraceFormat {
        switch: read("sched_switch", ["prev_pid", "prev_state", "next_pid"])?,
        wakeup: read("sched_wakeup", ["pid", "target_cpu"])?,
    };
    let builder = |id: u16| {
        let mut builder = Builder::new(Tracepoint::with_id(id.into()));
        builder.any_pid().one_cpu(cpu as usize).exclude_kernel(false).sample_period(1);
        builder.sample(SampleFlag::TID | SampleFlag::TIME | SampleFlag::RAW).clockid(Clock::MONOTONIC);
        builder
    };
    let mut switch = builder(format.switch.0).build()?;
    let wakeup = builder(format.wakeup.0).enabled(true).build_with_group(&mut switch)?;
    Ok((format, [switch, wakeup].map(descriptor).into()))
}
