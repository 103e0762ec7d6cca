//! Carries out the decisions about power: asks logind, switches this host off, and signals hosts that should wake.

use super::{Cluster, ControlLoop, Work};
use crate::config::ClusterMode;
use crate::handle::{CONNECTED, PowerCommand, RequestError};
use crate::machine::Job;
use crate::records::OffRecord;
use trimtab_policy::cluster::board::Posting;
use trimtab_policy::cluster::link::LinkCommand;
use trimtab_policy::cluster::summary::Admission;
use trimtab_policy::decision::Mode;
use trimtab_policy::power::{Local, Mac, PowerConfig, PowerNotice, Sleep, Survey, Waker};
use trimtab_policy::units::{MonoNs, UnixMs};

/// How often logind is asked for inhibitors, unless the window is shorter.
const ASK_EVERY_S: u32 = 60;
/// A host on which other processes than guests use this many CPUs is in use.
const OTHER_WORK_CORES: f64 = 0.9;
/// A host that has sent orders within this time looks after a virtual cluster, whose nodes end when the orders stop.
const ORDERS_S: f64 = 300.0;
/// Hosts that must have repeated this host's notice before it goes off.
const WITNESSES: usize = 2;

/// The control loop's state about power.
#[derive(Default)]
pub(super) struct Power {
    pub(super) settings: PowerConfig,
    pub(super) sleep: Sleep,
    waker: Waker,
    /// The addresses of the ports that have a link.
    pub(super) macs: Vec<Mac>,
    /// The notices of the hosts that are off, as saved.
    pub(super) sleepers: Vec<Posting>,
    /// The same hosts, as published.
    pub(super) hosts_off: Vec<OffRecord>,
    /// What logind has against switching off.
    pub(super) inhibitor: Option<String>,
    next_ask: MonoNs,
    /// When logind was told to switch off.
    pub(super) switched_off_at: Option<MonoNs>,
}

impl Power {
    pub(super) fn admission(&self) -> Admission {
        if self.sleep.stage().is_going() { Admission::Evacuating } else { Admission::Open }
    }

    pub(super) fn reason(&self) -> Option<String> {
        self.sleep.stage().is_going().then(|| format!("it {}", self.sleep.describe()))
    }
}

impl ControlLoop {
    /// Advances the decisions about power, and returns what to tell the other hosts.
    pub(super) fn manage_power(&mut self, now: MonoNs, wall: UnixMs, work: &mut Vec<Work>) -> PowerNotice {
        let obstacle = self.obstacle_to_sleep(now);
        let has_ended = self.cluster.evacuation().is_some_and(|it| it.ended);
        let is_emptied = self.cluster.evacuation().is_some_and(|it| it.ended && it.remaining.is_empty());
        let is_evacuating = self.cluster.is_evacuating();
        let Cluster { power, node, moves, plan, is_unsaved, .. } = &mut self.cluster;
        let Some(node) = node else {
            power.sleep.give_up(now, &power.settings, "it is in no cluster".to_owned());
            power.hosts_off.clear();
            *is_unsaved |= !std::mem::take(&mut power.sleepers).is_empty();
            return PowerNotice::default();
        };
        let (all, id) = (node.survey(), node.own().host);
        if has_ended || !is_evacuating {
            let left = if has_ended && !power.sleep.stage().is_going() { node.guests() } else { Vec::new() };
            power.waker.call_for_evacuees(now, &all, &left, |guest| {
                plan.rejected.iter().any(|it| it.guest == guest.name)
            });
        }
        for (host, runs_command) in power.waker.step(now, &power.settings, &all, id) {
            work.push(Work::Link(LinkCommand::Wake(host.macs.clone())));
            if runs_command {
                work.push(Work::Machine(Job::Wake(host.name.clone())));
            }
        }
        let local = Local {
            id,
            macs: &power.macs,
            guests_mib: self.guests.values().filter_map(|it| it.next.balloon_kib).sum::<u64>() >> 10,
            obstacle: obstacle.as_deref(),
            is_empty: is_emptied && self.guests.is_empty() && !moves.is_any_open() && !node.expects_guests(),
            check_departure: &|| node.check_departure(now),
        };
        let before = power.sleep.record.clone();
        // Services stop in any order during a shutdown, which must not make the host take back its notice.
        power.switched_off_at.take_if(|at| now.secs_since(*at) > Sleep::OFF_S);
        if power.switched_off_at.is_none() {
            power.sleep.step(now, wall, &power.settings, &all, &local);
            let is_announced =
                power.sleep.may_switch_off(now) && node.board().own().power.stage == *power.sleep.stage();
            if is_announced && node.board().witnesses() >= WITNESSES {
                power.switched_off_at = Some(now);
                power.sleep.notes.push("this host is empty, and switches itself off".to_owned());
                work.push(Work::Machine(Job::PowerOff));
            }
        }
        let takes_part = power.settings.mode != Mode::Observe;
        if takes_part && !power.settings.keep && now >= power.next_ask {
            power.next_ask = now.after_ms(1000 * u64::from(ASK_EVERY_S.min(power.settings.window_s)));
            work.push(Work::Machine(Job::AskLogind));
        }
        let sleepers = || node.board().sleepers().map(|(posting, _)| posting);
        if before != power.sleep.record || !sleepers().eq(&power.sleepers) {
            (power.sleepers, *is_unsaved) = (sleepers().cloned().collect(), true);
        }
        power.hosts_off = records(&all);
        work.extend(Work::notes(
            wall,
            power.sleep.notes.drain(..).chain(power.waker.notes.drain(..)).collect(),
        ));
        PowerNotice { stage: power.sleep.stage().clone(), takes_part, calls: power.waker.calls() }
    }

    /// What keeps this host on that only the daemon knows.
    fn obstacle_to_sleep(&self, now: MonoNs) -> Option<String> {
        let (cluster, power) = (&self.cluster, &self.cluster.power);
        let for_guests = cluster.node.as_ref()?.summary().cpu.map_or(0.0, |cpu| cpu.cores);
        let has_other_work = self.rates.host.cpus.len() as f64 - for_guests >= OTHER_WORK_CORES;
        let may_move = cluster.around.settings.mode == ClusterMode::Enforce;
        let sends_orders = cluster.orders.last_sent.is_some_and(|at| now.secs_since(at) < ORDERS_S);
        let obstacles = [
            (self.libvirt_status != CONNECTED, "libvirt does not answer"),
            (cluster.admins_admission() != Admission::Open, "the admin has cordoned it"),
            (cluster.health.signs.worst().is_some(), "it shows a sign of failure"),
            (self.engine.is_paused(), "Trimtab is paused"),
            (power.settings.mode == Mode::Enforce && !may_move, "cluster.mode is not \"enforce\""),
            (!power.waker.calls().is_empty(), "it waits for a host that it has called"),
            (sends_orders, "it looks after a virtual cluster on other hosts"),
            // Migrations are work, too.
            (has_other_work && !power.sleep.stage().is_going(), "it runs other work than guests"),
        ];
        let stuck = || {
            let (guest, why) = cluster.evacuation().filter(|it| it.ended)?.remaining.first()?;
            Some(format!("{guest} cannot leave: {why}"))
        };
        let inhibitor = || power.inhibitor.clone().filter(|_| power.settings.mode != Mode::Observe);
        obstacles
            .iter()
            .find(|(applies, _)| *applies)
            .map(|(_, why)| (*why).to_owned())
            .or_else(stuck)
            .or_else(inhibitor)
    }
}

fn records(all: &Survey<'_>) -> Vec<OffRecord> {
    let mut records = Vec::new();
    for (id, host) in &all.off {
        let state =
            all.calls.get(id).map_or("off", |call| if call.has_failed { "does not wake" } else { "waking" });
        let macs = host.macs.iter().map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":")).collect();
        records.push(OffRecord {
            name: host.name.clone(),
            state: state.to_owned(),
            since: host.since.0,
            macs,
        });
    }
    records.sort_by(|a, b| a.name.cmp(&b.name));
    records
}

impl Cluster {
    /// Runs a command, and returns the text for the admin.
    pub(super) fn on_power_command(
        &mut self,
        now: MonoNs,
        command: PowerCommand,
    ) -> Result<String, RequestError> {
        let conflict = |why: &str| Err(RequestError::Conflict(why.to_owned()));
        let Self { power, node: Some(node), .. } = self else {
            return conflict("this host is in no cluster");
        };
        let all = node.survey();
        let find = |name: &str| {
            let found = all.off.iter().find(|(_, host)| host.name == name).map(|(id, host)| (*id, *host));
            found.ok_or_else(|| RequestError::NotFound(format!("no host {name} is off: trimtabctl power")))
        };
        match command {
            PowerCommand::Test if power.settings.keep => conflict("power.keep is set on this host"),
            PowerCommand::Test if power.settings.mode == Mode::Observe => {
                conflict("a test needs power.mode = \"advise\" or \"enforce\"")
            }
            PowerCommand::Test if power.macs.is_empty() && power.settings.wake_command.is_empty() => {
                conflict(
                    "nothing could wake this host: no Ethernet port is known, and power.wake_command is not set",
                )
            }
            PowerCommand::Test => {
                power.sleep.test(now);
                Ok("Within the next hour this host is emptied, switched off and woken by the others, as soon as they can spare it \
                    and nobody is logged in. 'trimtabctl power' shows what it waits for; 'trimtabctl uncordon' cancels the test. \
                    If it stays off, start it by hand only after the others report that it does not wake, or it would pass.".to_owned())
            }
            PowerCommand::Wake(name) => {
                let (id, host) = find(&name)?;
                power.waker.call(now, id, host, None);
                Ok(format!("{name} is being woken, and then stays on for a day."))
            }
            PowerCommand::WakeFor(size, count) => match power.waker.call_for(now, &all, size, count) {
                true => Ok("Hosts with enough room are being woken.".to_owned()),
                false => conflict("the hosts that are off do not have that much room"),
            },
            PowerCommand::Forget(name) => {
                let (id, _) = find(&name)?;
                node.forget(id);
                Ok(format!("No host will wake {name} any more. It rejoins if somebody starts it."))
            }
        }
    }
}
