//! Builds the view that the control loop publishes, and the guest samples that it writes to the journal.

use super::ControlLoop;
use super::guests::TrackedGuest;
use super::tryout::Tryout;
use crate::handle::View;
use crate::libvirt::Backend;
use crate::records::{
    CauseRecord, GuestRecord, ManagerRecord, MemoryRecord, OffRecord, OriginalRecord, SignRecord,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_cluster::health::{Severity, Sign, Standing};
use trimtab_cluster::view::HostOff;
use trimtab_store::SampleRow;
use trimtab_tuner::advice::{may_be_job, spinning};
use trimtab_tuner::control::Family;
use trimtab_tuner::decision::HeldKnob;
use trimtab_tuner::host::Guest;
use trimtab_tuner::knob::Knob;
use trimtab_tuner::locality::local_memory;
use trimtab_tuner::metrics::of_guest;
use trimtab_tuner::rates::GuestRates;
use trimtab_tuner::sample::DEFAULT_WEIGHT;

/// Number of recent decisions in the view.
pub(super) const DECISIONS: usize = 100;
/// Why a guest is not tuned at first. With hundreds of guests, that lasts long enough to be seen.
pub(super) const UNREAD: &str = "its metadata has not been read yet";

impl ControlLoop {
    /// Publishes a new view.
    pub(super) fn publish(&mut self, wall: UnixMs) {
        let host = &self.rates.host;
        let machine = self.cluster.machine_view(self.guests.is_empty());
        let status = ManagerRecord {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ticks: self.tick,
            last_tick: (self.tick > 0).then_some(wall.0),
            mode: self.engine.host().config.mode.to_string(),
            lowered_from: self.lowered_from().map(|mode| mode.to_string()),
            try_until: self.tryout.as_ref().and_then(Tryout::until),
            paused: self.engine.is_paused(),
            libvirt: self.libvirt.to_string(),
            platforms: Some(self.platforms()),
            store: self.store_health.clone(),
            sensors: self.sensor_status(machine.drives),
            cpus: host.cpus.keys().copied().collect::<CpuSet>().to_string(),
            host_busy: host.busy,
            host_pressure: host.pressure.cpu,
            objective: self.engine.host().score.value,
            guest_count: u32::try_from(self.guests.len()).unwrap_or(u32::MAX),
            health: Some(machine.health),
            signs: Some(machine.signs.iter().map(sign_record).collect()),
            power: machine.power,
            hours_off: (machine.off_s > 0).then_some(machine.off_s as f64 / 3600.0),
            hosts_off: Some(machine.hosts_off.iter().map(off_record).collect()),
            energy_kwh: self.joules.map(|joules| joules / 3.6e6),
            awaits_restart: Some(self.awaits_restart.clone()),
        };
        let view = View {
            status,
            time: wall,
            rates: Arc::clone(&self.rates),
            catalogue: Arc::clone(&self.catalogue),
            guests: self.guests.iter().map(|(&id, guest)| (id, self.guest_record(id, guest))).collect(),
            decisions: self.decisions.clone(),
            policy_toml: self.policy_toml.clone(),
            cluster: self.cluster.view(),
        };
        self.view.send_replace(Arc::new(view));
    }

    fn platforms(&self) -> BTreeMap<String, u32> {
        let mut counts = BTreeMap::new();
        for name in self.guests.values().filter_map(platform) {
            *counts.entry(name.to_owned()).or_default() += 1;
        }
        counts
    }

    /// The families of which the host backend has no knob for this guest.
    fn untunable(&self, guest: &TrackedGuest, known: &Guest) -> Option<Vec<String>> {
        let has_knob = |family: &&Family| known.knobs.values.keys().any(|knob| (family.owns)(*knob));
        let missing = self.families().iter().filter(|family| !has_knob(family));
        (guest.backend == Backend::Host && known.knobs.is_known())
            .then(|| missing.map(|family| family.name.to_string()).collect())
    }

    /// What is being watched and what is not, by sensor.
    fn sensor_status(&self, drives: Option<&str>) -> BTreeMap<String, String> {
        let mut status = self.sensors.status();
        status.insert("energy".to_owned(), self.energy.status().to_owned());
        let (hardware, drives) = match &self.hardware {
            Some(hardware) => (hardware.status(), drives.unwrap_or("off: udisks2 has not answered")),
            None => ("off: by configuration".to_owned(), "off: by configuration"),
        };
        status.extend([("hardware".to_owned(), hardware), ("drives".to_owned(), drives.to_owned())]);
        status.extend(self.figures_status.clone().map(|files| ("figures".to_owned(), files)));
        // For a family that another tuner has disabled, the reason replaces the sensors' entry.
        status.extend(
            self.engine.host().disabled.iter().map(|(of, why)| (of.to_string(), format!("off: {why}"))),
        );
        status
    }

    fn guest_record(&self, id: GuestId, guest: &TrackedGuest) -> GuestRecord {
        let known = self.engine.host().guests.get(&id);
        let found = known.map(|known| &known.finding);
        let shown = known.map(Guest::shown).unwrap_or_default();
        let value = |name: &str| of_guest(name, self.rates.guests.get(&id)?, &shown);
        let busy = known.filter(|known| known.finding.speed.is_some());
        let held = known.into_iter().flat_map(|known| known.knobs.all_held());
        let going_back = known.into_iter().flat_map(|known| known.knobs.going_back());
        // To the engine, a guest looks excluded until the tick after its metadata has been read.
        let is_read = guest.is_known && known.is_none_or(|it| guest.next.meta.excluded || !it.meta.excluded);
        GuestRecord {
            uuid: id.to_string(),
            name: guest.next.name.clone(),
            alias: guest.next.meta.alias.clone(),
            platform: platform(guest).map(str::to_owned),
            untunable: known.and_then(|known| self.untunable(guest, known)),
            state: guest.next.state.to_string(),
            pid: guest.next.pid,
            vcpus: guest.next.vcpus,
            weight: known.map_or(DEFAULT_WEIGHT, Guest::weight),
            job: known.and_then(Guest::job).map(str::to_owned).or_else(|| guest.next.meta.job.clone()),
            job_state: self.engine.job_state(id).or_else(|| job_hints(known?)),
            cpu_cores: value("cpu_cores"),
            run_delay: value("run_delay"),
            wait_per_slice_ms: value("wait_per_slice_ms"),
            wait_p99_ms: shown.wait_p99_ms,
            wait_cause: known.and_then(|it| self.wait_cause(it)),
            latency_target_ms: shown.latency_target_ms,
            write_bytes_per_s: value("disk_written_bytes_per_s"),
            read_bytes_per_s: value("disk_read_bytes_per_s"),
            received_bytes_per_s: value("net_received_bytes_per_s"),
            sent_bytes_per_s: value("net_sent_bytes_per_s"),
            speed: value("speed"),
            lost: shown.lost.map(Into::into),
            memory: known.and_then(MemoryRecord::of),
            remote_memory: busy
                .and_then(|it| local_memory(self.engine.host(), it))
                .map(|local| (1.0 - local).max(0.0)),
            shared_cores: busy.map(|it| it.finding.features.shared_cores),
            gain: self.gains.of(id).map(Into::into),
            figure: guest.feed.as_ref().map(|feed| feed.record()),
            bottleneck: found.map(|f| f.bottleneck.to_string()).unwrap_or_default(),
            profile: found.map(|f| f.role.to_string()).unwrap_or_default(),
            anomaly: self.engine.anomaly(id),
            not_tuned: if is_read { self.engine.not_tuned(id) } else { Some(UNREAD.to_owned()) },
            knobs: Arc::clone(&guest.knobs),
            why_nothing: None,
            originals: held.map(original_record).collect(),
            going_back: going_back.map(|(knob, target)| (knob.to_string(), target.to_string())).collect(),
        }
    }

    /// Whoever uses a CPU while the guest stands at its admin's limit is not the cause.
    fn wait_cause(&self, guest: &Guest) -> Option<CauseRecord> {
        let features = &guest.finding.features;
        let stalls = features.stalls.as_ref().filter(|stalls| stalls.p99_s() > 0.0);
        let (id, part) = stalls.filter(|_| features.throttled <= features.wait)?.cause()?;
        Some(CauseRecord { guest_name: self.guests.get(&id)?.next.name.clone(), guest: id.to_string(), part })
    }

    /// The current sample of each guest as a journal row.
    pub(super) fn sample_rows(&self, wall: UnixMs) -> Vec<SampleRow> {
        let row = |(id, rates): (&GuestId, &GuestRates)| {
            let shown = self.engine.host().guests.get(id).map(Guest::shown).unwrap_or_default();
            let value = |name: &str| of_guest(name, rates, &shown);
            SampleRow {
                time_ms: wall.0,
                guest: id.to_string(),
                guest_name: rates.name.clone(),
                cpu_cores: value("cpu_cores"),
                run_delay: value("run_delay"),
                read_bytes_per_s: value("disk_read_bytes_per_s"),
                write_bytes_per_s: value("disk_written_bytes_per_s"),
                speed: value("speed"),
            }
        };
        self.rates.guests.iter().map(row).collect()
    }
}

fn platform(guest: &TrackedGuest) -> Option<&'static str> {
    guest.is_known.then(|| guest.next.meta.rules.manager.unwrap_or("libvirt"))
}

/// What is known of the spinning of a guest without a job, and how to mark it if it may be a node of one.
fn job_hints(guest: &Guest) -> Option<String> {
    [spinning(guest), may_be_job(guest)]
        .into_iter()
        .flatten()
        .reduce(|one, other| format!("{one}; it {other}"))
}

fn original_record((knob, held): (&Knob, &HeldKnob)) -> OriginalRecord {
    OriginalRecord { knob: knob.to_string(), original: held.original.to_string(), set: held.set.to_string() }
}

fn sign_record(sign: &Sign) -> SignRecord {
    SignRecord {
        kind: sign.reading.kind.name().to_owned(),
        part: sign.reading.part.to_string(),
        strong: sign.reading.kind.severity() == Severity::Strong,
        silenced: sign.standing == Standing::Silenced,
        widespread: sign.standing == Standing::Widespread,
        since: sign.since.0,
        text: sign.to_string(),
    }
}

fn off_record(host: &HostOff) -> OffRecord {
    let macs = host.macs.iter().map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":")).collect();
    OffRecord { name: host.name.clone(), state: host.state.to_string(), since: host.since.0, macs }
}
