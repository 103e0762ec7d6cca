//! Measures how long requests wait for host CPUs, for all guests at once (docs/internals/TUNER.md).
//!
//! The kernel records each CPU's context switches and wake-ups from one tick to the next. The size of the rings bounds the cost: once one
//! is full, the observed time ends.

mod chance;
#[cfg(test)]
mod tests;
mod trace;
mod window;

use super::perf::Level;
use super::{Sensors, ring};
use crate::helper::perf::TraceFormat;
use crate::helper::{Helper, is_away};
use std::collections::{BTreeMap, HashMap};
use std::io;
use trace::{Event, RawId, Trace};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_client::host::topology;
use trimtab_tuner::sample::ThreadSample;
use trimtab_tuner::stalls::Stalls;
use window::Subject;

/// The bytes of all rings together, and the least and the most of one. A switch takes 96 bytes, and a wake-up 64.
const ALL_RINGS: usize = 8 << 20;
const ONE_RING: (usize, usize) = (128 << 10, 1 << 20);
/// A shorter time says nothing about the stalls that matter.
const OBSERVED_MIN_NS: u64 = 20_000_000;
/// If they are only displayed, stalls are measured in one of this many ticks.
const DISPLAY_TICKS: u64 = 10;
/// After a refusal, the rings are not asked for again for this many ticks.
const RETRY_TICKS: u64 = 30;
/// What a thread's wait adds to its weight, beside its run time. So a starved vCPU counts, and an idle thread that waits long hardly does.
const WAIT_WEIGHT: f64 = 0.01;

/// Why stalls are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StallsFor {
    /// They are not.
    Nobody,
    /// For people, since a guest is active.
    Display,
    /// The tuner wants a guest's.
    Tuner,
}

/// The number of events in the bytes of a ring, for the fuzzer.
pub fn count_events(bytes: &[u8], format: TraceFormat) -> usize {
    trace::events(bytes, format).count()
}

type Guests<'a> = [(GuestId, &'a [ThreadSample])];

#[derive(Debug, Default)]
pub(super) struct StallSensor {
    traces: BTreeMap<u32, Trace>,
    /// While the traces record: since when, and how much each thread had been used by then.
    began: Option<(u64, HashMap<i32, f64>)>,
    raw_ids: HashMap<i32, Option<RawId>>,
    /// Why the traces could not be opened, and the tick of the next try.
    failure: Option<(String, u64)>,
}

fn now_ns() -> u64 {
    u64::try_from(ring::now().as_nanos()).unwrap_or(u64::MAX)
}

fn use_ns(thread: &ThreadSample) -> f64 {
    thread.run_ns.unwrap_or(0) as f64 + WAIT_WEIGHT * thread.wait_ns.unwrap_or(0) as f64
}

impl StallSensor {
    /// Evaluates what has been recorded. A thread that is younger than that has no weight, since its first wake-up has no event.
    fn finish(&mut self, guests: &Guests<'_>) -> Option<BTreeMap<GuestId, Stalls>> {
        let (start, used) = self.began.as_ref()?;
        let (now, mut scratch) = (now_ns(), Vec::new());
        let (mut end, mut events) = (now, Vec::new());
        for (cpu, trace) in &mut self.traces {
            let (of_cpu, is_full) = trace.read(&mut scratch);
            end = of_cpu.last().filter(|_| is_full).map_or(end, |last| end.min(last.at()));
            events.push((*cpu, of_cpu));
        }
        let threads = || guests.iter().flat_map(|(id, threads)| threads.iter().map(move |it| (*id, it)));
        self.raw_ids =
            threads().map(|(_, it)| (it.tid, self.raw_ids.get(&it.tid).copied().flatten())).collect();
        for event in events.iter().flat_map(|(_, events)| events) {
            if let Event::Switch { tid, from, .. } = event {
                self.raw_ids.entry(*tid).and_modify(|raw_id| *raw_id = Some(*from));
            }
        }
        let subject = |(guest, thread): (GuestId, &ThreadSample)| {
            let is_traced = thread.last_cpu.is_none_or(|cpu| self.traces.contains_key(&cpu));
            let starved_on = thread.last_cpu.filter(|_| thread.starved);
            // The kernel adds a wait to the thread's count only when it ends.
            let uncounted_ns = if thread.starved { WAIT_WEIGHT * (now - start) as f64 } else { 0.0 };
            let before = used.get(&thread.tid).filter(|_| is_traced);
            let weight = before.map_or(0.0, |before| use_ns(thread) - before + uncounted_ns);
            let raw_id = self.raw_ids.get(&thread.tid).copied().flatten();
            (is_traced, Subject { guest, is_vcpu: !thread.role.is_service(), raw_id, weight, starved_on })
        };
        let (traced, subjects): (Vec<bool>, Vec<Subject>) = threads().map(subject).unzip();
        let mut stalls =
            (end >= start + OBSERVED_MIN_NS).then(|| window::stalls(&events, *start..end, &subjects))?;
        // A thread on an isolated CPU is not seen, and neither are the wake-ups that it causes.
        for (subject, _) in subjects.iter().zip(traced).filter(|(_, is_traced)| !is_traced) {
            stalls.remove(&subject.guest);
        }
        Some(stalls)
    }

    /// Records on these CPUs from now on.
    fn begin(&mut self, helper: &Helper, cpus: &CpuSet, guests: &Guests<'_>) -> io::Result<()> {
        let mut is_recording = self.began.take().is_some();
        if !self.traces.keys().copied().eq(cpus.iter()) {
            let size = (ALL_RINGS / cpus.len().next_power_of_two()).clamp(ONE_RING.0, ONE_RING.1);
            self.traces.clear();
            let open = |cpu| Ok((cpu, Trace::open(helper, cpu, size)?));
            (self.traces, is_recording) = (cpus.iter().map(open).collect::<io::Result<_>>()?, false);
        }
        if !is_recording {
            self.traces.values().try_for_each(|trace| trace.record(true))?;
        }
        let used = guests.iter().flat_map(|(_, threads)| *threads).map(|it| (it.tid, use_ns(it))).collect();
        self.began = Some((now_ns(), used));
        Ok(())
    }

    fn stop(&mut self) {
        if self.began.take().is_some() {
            // A trace that goes on only fills its ring.
            self.traces.values().for_each(|trace| drop(trace.record(false)));
        }
    }
}

impl Sensors {
    /// The guests' stalls since the last tick, if they were measured. Call it once a tick, with the threads of all guests. `demand`
    /// decides about the time until the next tick.
    pub fn stalls(&mut self, guests: &Guests<'_>, demand: StallsFor) -> BTreeMap<GuestId, Stalls> {
        let (sensor, tick) = (&mut self.stalls, self.context.tick);
        let stalls = sensor.finish(guests).unwrap_or_default();
        let is_due = demand == StallsFor::Tuner
            || (demand == StallsFor::Display && tick.is_multiple_of(DISPLAY_TICKS));
        let may_try = sensor.failure.as_ref().is_none_or(|(_, retry)| tick >= *retry);
        if is_due && may_try && self.perf.level(None) != Level::Off {
            let cpus = topology::online(&self.config.sys_root).unwrap_or_default().minus(&self.perf.isolated);
            let failure = sensor.begin(&self.config.helper, &cpus, guests).err();
            sensor.failure = failure
                .map(|error| (error.to_string(), tick + if is_away(&error) { 1 } else { RETRY_TICKS }));
        } else {
            sensor.stop();
        }
        stalls
    }

    pub(super) fn stalls_status(&self) -> String {
        match &self.stalls.failure {
            _ if self.perf.level(None) == Level::Off => "off: no perf events".to_owned(),
            Some((why, _)) => format!("off: {why}"),
            None => "on".to_owned(),
        }
    }
}
