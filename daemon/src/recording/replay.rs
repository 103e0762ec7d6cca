//! Replays a recording and sums up what was found, in memory that does not grow with the number of ticks.

use super::file::{Header, Reader, RecordingError};
use super::other::OtherConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use trimtab_base::topology::{MAX_CPU, Topology};
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_tuner::config::PolicyConfig;
use trimtab_tuner::decision::{Decision, DecisionId, Mode};
use trimtab_tuner::engine::recording::{Entry, Found, RecordedTick};
use trimtab_tuner::engine::replay::{Replay, Replayed};
use trimtab_tuner::identify::Bottleneck;

/// The most differences that a report lists; it counts all.
const DIFFERENCES_MAX: usize = 100;

/// What a replay found.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Where the recording comes from.
    pub header: Header,
    /// The number of ticks.
    pub ticks: u64,
    /// The times of the first and of the last tick.
    pub span: Option<(UnixMs, UnixMs)>,
    /// The daemon's modes, in order.
    pub modes: Vec<Mode>,
    /// Each guest.
    pub guests: BTreeMap<GuestId, GuestReport>,
    /// The number of ticks in which a finding is not the daemon's.
    pub differing_ticks: u64,
    /// The first of those findings.
    pub differences: Vec<GuestTick>,
    /// Whether the replay had to begin without the daemon's memory, so that its first findings differ.
    pub has_lost_state: bool,
    /// Whether the recording's end is missing.
    pub is_cut: bool,
    /// The trials that would begin in the mode `enforce`.
    pub would_try: Vec<Decision>,
    /// The daemon's decisions, as they stood at the end.
    pub decisions: BTreeMap<DecisionId, Decision>,
}

/// What a replay found of one guest.
#[derive(Clone, Debug, Default)]
pub struct GuestReport {
    /// Its last name.
    pub name: String,
    /// Its bottlenecks, in order.
    pub stretches: Vec<Stretch>,
    /// Why nothing would be done about the last bottleneck that it had.
    pub why_nothing: Option<String>,
    /// The sum of its speeds, and their number.
    speeds: (f64, u32),
}

impl GuestReport {
    /// Its mean speed while it was active.
    pub fn speed(&self) -> Option<f64> {
        (self.speeds.1 > 0).then(|| self.speeds.0 / f64::from(self.speeds.1))
    }

    /// The number of ticks that it was in.
    pub fn ticks(&self) -> u64 {
        self.stretches.iter().map(|stretch| stretch.ticks).sum()
    }

    /// The share of its ticks that each bottleneck had, the largest first.
    pub fn bottlenecks(&self) -> Vec<(String, f64)> {
        let mut ticks: BTreeMap<String, u64> = BTreeMap::new();
        for stretch in &self.stretches {
            *ticks.entry(stretch.bottleneck.to_string()).or_default() += stretch.ticks;
        }
        let all = self.ticks() as f64;
        let mut shares: Vec<_> = ticks.into_iter().map(|(name, ticks)| (name, ticks as f64 / all)).collect();
        shares.sort_by(|a, b| b.1.total_cmp(&a.1));
        shares
    }

    fn add(&mut self, time: UnixMs, found: Found) {
        match self.stretches.last_mut().filter(|last| last.bottleneck == found.bottleneck) {
            Some(last) => (last.to, last.ticks) = (time, last.ticks + 1),
            None => {
                self.stretches.push(Stretch { from: time, to: time, ticks: 1, bottleneck: found.bottleneck });
            }
        }
        if let Some(speed) = found.speed {
            self.speeds = (self.speeds.0 + speed, self.speeds.1 + 1);
        }
    }
}

/// Consecutive ticks of a guest with the same bottleneck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The first tick.
    pub from: UnixMs,
    /// The last tick.
    pub to: UnixMs,
    /// Their number.
    pub ticks: u64,
    /// The bottleneck.
    pub bottleneck: Bottleneck,
}

/// One guest in one tick.
#[derive(Clone, Debug, PartialEq)]
pub struct GuestTick {
    /// The number of the tick, from 1.
    pub tick: u64,
    /// Its time.
    pub time: UnixMs,
    /// The guest.
    pub guest: GuestId,
    /// Its name.
    pub name: String,
    /// What the replay found.
    pub found: Found,
    /// What the daemon had found.
    pub live: Found,
}

/// Replays a recording, and shows `each` guest of each tick on the way.
pub fn replay(
    input: impl Read,
    other: Option<&OtherConfig>,
    mut each: impl FnMut(&GuestTick),
) -> Result<Report, RecordingError> {
    let mut reader = Reader::new(input)?;
    let mut report = Report { header: reader.header().clone(), ..Report::default() };
    let mut replay = Replay::default();
    while let Some(entry) = next_sound(&mut reader, &mut report.is_cut)? {
        match entry {
            Entry::Config(config) => report.configure(&mut replay, *config, other)?,
            Entry::State(state) => replay.resume(*state),
            Entry::Lessons(lessons) => replay.learn(*lessons),
            Entry::Decision(decision) => drop(report.decisions.insert(decision.id, *decision)),
            Entry::Tick(tick) => {
                let RecordedTick { sample, control, found } = *tick;
                let time = sample.wall;
                let replayed =
                    replay.tick(sample, control).ok_or_else(|| reader.damaged("time runs backwards"))?;
                report.add(&replay, time, replayed, &found, &mut each);
            }
        }
    }
    let helped: BTreeSet<GuestId> =
        report.would_try.iter().chain(report.decisions.values()).map(|decision| decision.guest).collect();
    for (_, guest) in report.guests.iter_mut().filter(|(id, _)| helped.contains(id)) {
        guest.why_nothing = None;
    }
    Ok(Report { has_lost_state: reader.has_lost_state(), ..report })
}

/// The next entry that an engine can take. A cut after the first tick counts as the end, and sets `is_cut`.
pub(crate) fn next_sound(
    reader: &mut Reader<'_>,
    is_cut: &mut bool,
) -> Result<Option<Entry>, RecordingError> {
    let entry = match reader.next_entry() {
        Err(RecordingError::Cut(1..)) => {
            *is_cut = true;
            None
        }
        entry => entry?,
    };
    entry.as_ref().and_then(why_impossible).map_or(Ok(entry), |why| Err(reader.damaged(why)))
}

/// Finds values that no daemon writes and that the engine relies on not to get.
fn why_impossible(entry: &Entry) -> Option<String> {
    let too_large = |topology: &Topology| {
        let cpu = topology.cpus.iter().map(|cpu| cpu.cpu).find(|cpu| *cpu > MAX_CPU)?;
        Some(format!("there is no CPU {cpu}"))
    };
    match entry {
        Entry::Config(config) => config.violations().first().map(ToString::to_string),
        Entry::State(state) => too_large(&state.host().topology),
        Entry::Tick(tick) => too_large(&tick.sample.host.topology).or_else(|| {
            let vcpus = tick.sample.guests.values().filter_map(|guest| guest.vcpus).max()?;
            (vcpus > MAX_CPU + 1).then(|| format!("no guest has {vcpus} vCPUs"))
        }),
        Entry::Lessons(_) | Entry::Decision(_) => None,
    }
}

impl Report {
    fn configure(
        &mut self,
        replay: &mut Replay,
        recorded: PolicyConfig,
        other: Option<&OtherConfig>,
    ) -> Result<(), RecordingError> {
        if self.modes.last() != Some(&recorded.mode) {
            self.modes.push(recorded.mode);
        }
        let (config, rules) = match other {
            Some(other) => other
                .apply(recorded, self.header.interval_ms)
                .map_err(|errors| RecordingError::Config(errors.to_string()))?,
            None => (recorded, None),
        };
        replay.configure(config, rules);
        Ok(())
    }

    fn add(
        &mut self,
        replay: &Replay,
        time: UnixMs,
        replayed: Replayed,
        live: &BTreeMap<GuestId, Found>,
        each: &mut impl FnMut(&GuestTick),
    ) {
        self.ticks += 1;
        self.span = Some((self.span.map_or(time, |(first, _)| first), time));
        let mut differs = false;
        for (id, found) in replayed.found {
            let name = replay.host().guests.get(&id).map(|guest| guest.name.clone()).unwrap_or_default();
            let guest = self.guests.entry(id).or_default();
            guest.name.clone_from(&name);
            guest.add(time, found);
            guest.why_nothing = replay.why_nothing(id).or(guest.why_nothing.take());
            let live = live.get(&id).copied().unwrap_or_default();
            let seen = GuestTick { tick: self.ticks, time, guest: id, name, found, live };
            each(&seen);
            if !found.agrees_with(&live) {
                differs = true;
                self.differences.extend((self.differences.len() < DIFFERENCES_MAX).then_some(seen));
            }
        }
        self.differing_ticks += u64::from(differs);
        for decision in replayed.would_try {
            self.would_try.push(Decision { id: self.would_try.len() as u64 + 1, ..decision });
        }
    }
}
