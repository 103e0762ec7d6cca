//! What the host does with itself as a whole: it stops taking guests for a reason, tells the others, and remembers it.

use super::{ControlLoop, Work};
use crate::config::Config;
use crate::machine::saved::{Saved, SavedFile as _};
use crate::machine::{Job, MachineEvent};
use crate::sensors::{Energy, Hardware};
use std::path::Path;
use trimtab_policy::cluster::board::Notice;
use trimtab_policy::health::Signs;
use trimtab_policy::power::Sleep;
use trimtab_policy::units::{MonoNs, UnixMs};

impl ControlLoop {
    /// Watches the hardware, and continues from what an earlier daemon has saved. Call after `with_cluster`.
    #[must_use]
    pub fn with_machine(mut self, config: &Config, wall: UnixMs) -> Self {
        let cluster = &mut self.cluster;
        let saved = Saved::read(&cluster.around.state_dir, &cluster.around.name);
        self.energy = Energy::open(Path::new("/sys"), config.sensors.perf);
        self.boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let has_rebooted = !saved.boot_id.is_empty() && saved.boot_id != self.boot_id;
        cluster.is_unsaved = has_rebooted || saved.power.off.is_some();
        cluster.power.settings = config.power.clone();
        cluster.power.sleep = Sleep::new(wall, saved.power, has_rebooted);
        cluster.power.sleepers = saved.sleepers;
        cluster.because = saved.because;
        cluster.health.settings = config.health.clone();
        if config.sensors.health {
            cluster.health.hardware = Some(Hardware::new(Path::new("/proc"), Path::new("/sys")));
            cluster.health.signs = Signs::new(saved.signs);
        }
        self
    }

    /// Handles a result of the machine's background task.
    pub fn on_machine(&mut self, now: MonoNs, wall: UnixMs, event: MachineEvent) -> Vec<Work> {
        let mut work = Vec::new();
        match event {
            MachineEvent::Inhibitor(why) => self.cluster.power.inhibitor = why,
            MachineEvent::StillOn(why) => {
                let power = &mut self.cluster.power;
                (power.inhibitor, power.switched_off_at) = (Some(why), None);
            }
            MachineEvent::Woke(complaint) => work.extend(Work::notes(wall, Vec::from_iter(complaint))),
            MachineEvent::Drives(readings, status) => {
                self.cluster.health.observe(now, wall, &readings);
                self.cluster.health.drives = Some(status);
            }
            MachineEvent::Checks(readings, problems) => {
                self.cluster.health.observe(now, wall, &readings);
                work.extend(Work::notes(wall, self.cluster.health.end_checks(problems)));
            }
        }
        self.update_machine(now, wall, &mut work);
        work
    }

    /// Decides whether the host takes guests, posts its notice and saves what has changed.
    pub(super) fn update_machine(&mut self, now: MonoNs, wall: UnixMs, work: &mut Vec<Work>) {
        let before = self.cluster.admission();
        let health = self.respond_to_signs(now, wall, work);
        let power = self.manage_power(now, wall, work);
        let cluster = &mut self.cluster;
        if cluster.admission() != before {
            cluster.restart_evacuation();
        }
        let notice = Notice { reason: cluster.reason(), health, power };
        if let Some(node) = &mut cluster.node {
            node.post(notice);
        }
        if std::mem::take(&mut cluster.is_unsaved) {
            work.push(Work::Machine(Job::Save(Box::new(Saved {
                name: cluster.around.name.clone(),
                because: cluster.because.clone(),
                boot_id: self.boot_id.clone(),
                power: cluster.power.sleep.record.clone(),
                sleepers: cluster.power.sleepers.clone(),
                signs: cluster.health.signs.all().to_vec(),
            }))));
        }
    }
}
