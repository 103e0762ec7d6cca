//! Turns the events of all CPUs during one stretch of time into each guest's stalls.

use super::chance::{Stage, Waits};
use super::trace::{Event, RawId};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use trimtab_base::units::GuestId;
use trimtab_tuner::stalls::{Stalls, Tail};

/// A guest is named as a cause from this part of the waiting on.
const CAUSE_MIN: f64 = 0.01;

/// A thread of a guest.
#[derive(Debug)]
pub(super) struct Subject {
    pub(super) guest: GuestId,
    pub(super) is_vcpu: bool,
    /// Known once it has left a CPU.
    pub(super) raw_id: Option<RawId>,
    /// How much it is used, compared with the other threads of its stage. With 0 it can only be a cause.
    pub(super) weight: f64,
    /// Its CPU, if it has waited all the time and so has no events.
    pub(super) starved_on: Option<u32>,
}

#[derive(Clone, Copy)]
enum Step {
    Runs(u32),
    Preempted(u32),
    Woken(u32),
    Sleeps,
}

#[derive(Clone, Copy)]
enum State {
    Running,
    Asleep,
    Waiting { cpu: u32, is_wakeup: bool },
}

/// The events, sorted by thread and by CPU.
struct Window {
    time: Range<u64>,
    /// What each subject did, and when.
    steps: Vec<Vec<(u64, Step)>>,
    /// Until when each guest, or something else, had a CPU.
    turns: BTreeMap<u32, Vec<(u64, Option<GuestId>)>>,
}

fn seconds(time: &Range<u64>) -> f64 {
    time.end.saturating_sub(time.start) as f64 / 1e9
}

impl Window {
    fn new(events: &[(u32, Vec<Event>)], time: Range<u64>, subjects: &[Subject]) -> Self {
        let index: HashMap<RawId, usize> =
            subjects.iter().enumerate().filter_map(|(n, it)| Some((it.raw_id?, n))).collect();
        let (mut steps, mut turns) = (vec![Vec::new(); subjects.len()], BTreeMap::new());
        let mut note = |thread: RawId, at: u64, step: Step| {
            let n = *index.get(&thread)?;
            steps[n].push((at, step));
            Some(subjects[n].guest)
        };
        for (here, events) in events {
            let (mut of_cpu, mut last) = (Vec::new(), None);
            for event in events.iter().filter(|event| time.contains(&event.at())) {
                match *event {
                    Event::Switch { at, from, to, is_preempted, .. } => {
                        let step = if is_preempted { Step::Preempted(*here) } else { Step::Sleeps };
                        of_cpu.push((at, note(from, at, step)));
                        last = note(to, at, Step::Runs(*here));
                    }
                    Event::Wakeup { at, thread, cpu } => _ = note(thread, at, Step::Woken(cpu)),
                }
            }
            of_cpu.push((time.end, last));
            turns.insert(*here, of_cpu);
        }
        steps.iter_mut().for_each(|steps| steps.sort_by_key(|(at, _)| *at));
        Self { time, steps, turns }
    }

    /// Follows a thread, and tells `stalled` of each stall's CPU and time. Its first step shows what it did before.
    fn follow(&self, n: usize, subject: &Subject, mut stalled: impl FnMut(u32, Range<u64>)) -> Waits {
        let mut state = match (self.steps[n].first(), subject.starved_on) {
            (Some(&(_, Step::Runs(cpu))), _) | (None, Some(cpu)) => State::Waiting { cpu, is_wakeup: false },
            (Some((_, Step::Woken(_))), _) => State::Asleep,
            _ => State::Running,
        };
        let (mut waits, mut since) = (Waits::new(), self.time.start);
        // The last step ends a stall that is still going on.
        for &(at, step) in self.steps[n].iter().chain(&[(self.time.end, Step::Runs(0))]) {
            match (state, step) {
                // It was woken before it had fallen asleep.
                (State::Running | State::Waiting { .. }, Step::Woken(_)) => continue,
                (State::Asleep, _) => waits.asleep_s += seconds(&(since..at)),
                (State::Waiting { cpu, is_wakeup }, Step::Runs(_)) => {
                    waits.add(seconds(&(since..at)), is_wakeup);
                    stalled(cpu, since..at);
                }
                _ => {}
            }
            state = match step {
                Step::Runs(_) => State::Running,
                Step::Sleeps => State::Asleep,
                Step::Preempted(cpu) => State::Waiting { cpu, is_wakeup: false },
                Step::Woken(cpu) => State::Waiting { cpu, is_wakeup: true },
            };
            since = at;
        }
        waits
    }

    /// The guests that had the CPU in this time, with their seconds.
    fn holders(&self, cpu: u32, time: Range<u64>) -> impl Iterator<Item = (GuestId, f64)> {
        let turns = self.turns.get(&cpu).map_or(&[][..], Vec::as_slice);
        let mut since = time.start;
        let later = turns[turns.partition_point(|(until, _)| *until <= since)..].iter();
        let held = later.map_while(move |&(until, guest)| {
            let held = std::mem::replace(&mut since, until)..until.min(time.end);
            (held.start < time.end).then(|| Some((guest?, seconds(&held))))
        });
        held.flatten()
    }

    fn of_guest(&self, guest: GuestId, threads: &[(usize, &Subject)]) -> Stalls {
        let (mut waited_s, mut by) = (0.0, BTreeMap::<GuestId, f64>::new());
        let [others, vcpus] = [false, true].map(|is_vcpu| {
            let members = threads.iter().filter(|(_, it)| it.is_vcpu == is_vcpu);
            let (total, mut stage) = (members.clone().map(|(_, it)| it.weight).sum::<f64>(), Stage::new());
            for &(n, subject) in members {
                let part = subject.weight / total;
                let waits = self.follow(n, subject, |cpu, time| {
                    waited_s += part * seconds(&time);
                    self.holders(cpu, time)
                        .for_each(|(id, held_s)| *by.entry(id).or_default() += part * held_s);
                });
                stage.add(&waits, part, seconds(&self.time));
            }
            stage
        });
        by.values_mut().for_each(|held_s| *held_s /= waited_s);
        by.retain(|id, part| *id != guest && *part >= CAUSE_MIN);
        Stalls { tail: Tail::of(|time_s| others.beyond_with(&vcpus, time_s)), by }
    }
}

/// The stalls of every guest that has a thread in use. `events` has those of each CPU in their order.
pub(super) fn stalls(
    events: &[(u32, Vec<Event>)],
    time: Range<u64>,
    subjects: &[Subject],
) -> BTreeMap<GuestId, Stalls> {
    let (window, mut guests) = (Window::new(events, time, subjects), BTreeMap::<GuestId, Vec<_>>::new());
    for (n, subject) in subjects.iter().enumerate().filter(|(_, it)| it.weight > 0.0) {
        guests.entry(subject.guest).or_default().push((n, subject));
    }
    guests.into_iter().map(|(id, threads)| (id, window.of_guest(id, &threads))).collect()
}
