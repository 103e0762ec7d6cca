//! Makes the report from ticks, in the same way whether they are sensed or read from a recording.

use crate::control_loop::layout;
use crate::recording::{Header, Reader, RecordingError, next_sound};
use crate::records::{LayoutRecord, LossRecord, MemoryRecord};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_tuner::advice::{Advice, Room, Tally, room};
use trimtab_tuner::engine::recording::{Entry, Found, RecordedTick};
use trimtab_tuner::engine::replay::Replay;
use trimtab_tuner::host::Guest;
use trimtab_tuner::identify::GuestRole;
use trimtab_tuner::identify::footprint::WORKING_SET;
use trimtab_tuner::sample::Wanted;
use trimtab_tuner::spin::Coupling;

/// The least time between two looks. The engine's findings are means over 5 s, so no moment is left out.
const LOOK_MS: u64 = 3_500;
/// The engine needs so many samples for a finding.
const TICKS_MIN: u64 = 3;
/// The most guests that a sentence names.
const NAMED: usize = 3;

/// The result of a checkup.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// The host's name.
    pub host: String,
    /// Its system, kernel, CPU model and versions.
    pub system: Vec<String>,
    /// For how long it was watched.
    pub seconds: u64,
    /// The names of its guests.
    pub guests: Vec<String>,
    /// What they lose: first the largest loss of each kind, and then the others.
    pub losses: Vec<LossRecord>,
    /// Each guest's part of the memory at the end, by name.
    pub memory: BTreeMap<String, MemoryRecord>,
    /// How many more guests like these the memory could hold, where that can be said.
    pub room: Option<RoomRecord>,
    /// What could not be seen, in whole sentences.
    pub unseen: Vec<String>,
    /// Its cores, and the guests on them.
    pub layout: LayoutRecord,
    /// Whether it comes from a recording whose end is missing.
    pub cut_off: bool,
}

/// The further guests that a host's memory could hold, each as large as the mean of the present ones.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RoomRecord {
    /// Their number without any swap.
    pub guests: u32,
    /// Their number if cold memory goes to swap; `None` without the working sets.
    pub guests_with_swap: Option<u32>,
    /// The swap that this takes.
    pub swap_mib: Option<u64>,
    /// The swap that the host has.
    pub has_swap_mib: u64,
}

impl From<Room> for RoomRecord {
    fn from(Room { guests, with_swap, has_swap_kib }: Room) -> Self {
        let (guests_with_swap, swap_kib) = with_swap.unzip();
        Self {
            guests,
            guests_with_swap,
            swap_mib: swap_kib.map(|kib| kib.div_ceil(1024)),
            has_swap_mib: has_swap_kib / 1024,
        }
    }
}

#[derive(Default)]
pub(super) struct Examination {
    replay: Replay,
    tally: Tally,
    ticks: u64,
    has_pressure: bool,
    began_at: Option<MonoNs>,
    looked_at: Option<MonoNs>,
    /// The first change that the mode `enforce` would try for each guest.
    would_try: BTreeMap<GuestId, String>,
    /// The guests whose load was assessed at some time, and those that libvirt gave counters of.
    assessed: BTreeSet<GuestId>,
    counted: BTreeSet<GuestId>,
    /// The name of every guest that was seen.
    names: BTreeMap<GuestId, String>,
}

/// The report on a recording of a checkup or of the daemon.
pub fn of_recording(input: impl Read) -> Result<Report, RecordingError> {
    let (mut reader, mut examination, mut cut_off) = (Reader::new(input)?, Examination::default(), false);
    while let Some(entry) = next_sound(&mut reader, &mut cut_off)? {
        match entry {
            Entry::Config(config) => examination.replay.configure(*config, None),
            Entry::State(state) => examination.replay.resume(*state),
            Entry::Tick(tick) => drop(examination.tick(*tick)),
            Entry::Lessons(_) | Entry::Decision(_) => {}
        }
    }
    let mut report = Report { cut_off, ..examination.report(reader.header().clone()) };
    super::commands::withhold_all(&mut report.losses);
    Ok(report)
}

impl Examination {
    /// Takes a tick, and returns the engine's findings; `None` if it is not newer than the last.
    pub(super) fn tick(&mut self, tick: RecordedTick) -> Option<BTreeMap<GuestId, Found>> {
        let at = tick.sample.at;
        self.has_pressure |= tick.sample.host.psi.memory.is_some();
        for (id, guest) in &tick.sample.guests {
            self.names.entry(*id).or_insert_with(|| guest.name.clone());
        }
        self.counted
            .extend(tick.sample.guests.iter().filter(|(_, it)| it.stats_at.is_some()).map(|(id, _)| *id));
        let replayed = self.replay.tick(tick.sample, tick.control)?;
        self.assessed
            .extend(replayed.found.iter().filter(|(_, it)| it.role != GuestRole::Unknown).map(|(id, _)| *id));
        for decision in replayed.would_try {
            self.would_try.entry(decision.guest).or_insert(decision.why);
        }
        self.ticks += 1;
        self.began_at.get_or_insert(at);
        if self.ticks >= TICKS_MIN && self.looked_at.is_none_or(|then| at.ms_since(then) >= LOOK_MS) {
            self.looked_at = Some(at);
            self.tally.look(self.replay.host());
        }
        Some(replayed.found)
    }

    /// The samples of the guest's code that the engine asks for. They need perf events, and are missing without.
    pub(super) fn wanted(&self, guest: GuestId, at: MonoNs) -> Wanted {
        let spins =
            self.replay.host().guests.get(&guest).is_some_and(|it| it.spin.verdict.loss_apart() > 0.0);
        Wanted { spin: self.replay.engine().wanted(guest, at).spin, together: spins, ..Wanted::default() }
    }

    pub(super) fn report(mut self, header: Header) -> Report {
        let (host, unseen) = (self.replay.host(), [header.unseen, self.unseen()].concat());
        if self.looked_at.is_none() {
            self.tally.look(host);
        }
        let loss = |advice: Advice| {
            let waits = advice.guest.as_ref().filter(|_| {
                advice.size.basis.is_measured() && !matches!(advice.kind, "quota" | "swap" | "split-locks")
            });
            LossRecord { enforce: waits.and_then(|(id, _)| self.would_try.get(id)).cloned(), ..advice.into() }
        };
        Report {
            host: header.host,
            system: header.system,
            seconds: (host.sampled_at.ms_since(self.began_at.unwrap_or_default()) + 500) / 1000,
            guests: self.names.into_values().collect(),
            losses: self.tally.advice().into_iter().map(loss).collect(),
            memory: host.present().filter_map(|it| Some((it.name.clone(), MemoryRecord::of(it)?))).collect(),
            room: room(host).map(Into::into),
            unseen,
            layout: layout::record(self.replay.engine()),
            cut_off: false,
        }
    }

    fn unseen(&self) -> Vec<String> {
        let host = self.replay.host();
        let of = |is_so: &dyn Fn(&Guest) -> bool, what: &str, why: &str| {
            sentence(what, host.present().filter(|it| is_so(it)).map(|it| &it.name), why)
        };
        let ended = self.names.iter().filter(|(id, _)| host.present().all(|it| it.id != **id));
        let has_nodes = host.topology.nodes.len() > 1;
        let usable = host.cpus();
        let all = [
            sentence("The later load", ended.map(|(_, name)| name), "qemu ended during the checkup"),
            of(
                &|it| it.vcpus.is_none(),
                "The load",
                "qemu names its threads only with -name debug-threads=on",
            ),
            of(
                &|it| it.vcpus.is_some() && !self.assessed.contains(&it.id),
                "The load",
                "there were too few samples",
            ),
            of(
                &|it| !self.counted.contains(&it.id),
                "The traffic on the disks and NICs",
                "libvirt gave no counters",
            ),
            of(
                &|it| has_nodes && it.memory.is_empty(),
                "The NUMA nodes of the memory",
                "no cgroup counts it",
            ),
            of(
                &|it| it.last_cpus.values().any(|cpu| !usable.contains(*cpu)),
                "The pins",
                "isolated CPUs are not examined",
            ),
            of(
                &|it| it.finding.waits_for_cpus && it.may_spin() && !it.spin.is_sampled,
                "Spinning in the vCPUs",
                "an MPI job loses more than its waits, and measuring that takes perf events, which root has",
            ),
            of(
                &|it| it.finding.waits_for_cpus && it.spin.is_sampled && it.spin.verdict == Coupling::Unknown,
                "Spinning in the vCPUs",
                "the samples were too few or too close to tell; watch for longer with --for",
            ),
            of(
                &|it| it.finding.waits_for_cpus && it.stalls.is_none(),
                "The tail of the waits",
                "measuring that takes perf events and tracefs, which root has",
            ),
            of(
                &|it| !it.readings.contains_key(&WORKING_SET),
                "The working set",
                "only trimtabd measures that, and needs some minutes for it",
            ),
            (!self.has_pressure).then(|| {
                "Pressure figures: the kernel has them switched off, as RHEL 9 has. Boot with psi=1."
                    .to_owned()
            }),
            host.settings
                .governor
                .is_none()
                .then(|| "The clock of the CPUs: this kernel does not control it.".to_owned()),
        ];
        all.into_iter().flatten().collect()
    }
}

/// Says what was not seen of these guests, if there are any.
fn sentence<'a>(what: &str, names: impl Iterator<Item = &'a String>, why: &str) -> Option<String> {
    let names: Vec<&str> = names.map(String::as_str).collect();
    let more = if names.len() > NAMED { format!(" and {} more", names.len() - NAMED) } else { String::new() };
    (!names.is_empty())
        .then(|| format!("{what} of {}{more}: {why}.", names[..names.len().min(NAMED)].join(", ")))
}
