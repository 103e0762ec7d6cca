//! One host's way off and on again.
//!
//! ```text
//! On --> Willing --cheapest--> Leaving --empty--> Off ..boot.. Starting --> Woken --> On
//!  ^--------+---------------------+----------------+   needed after all, or held up
//! ```

use super::config::SHORT_S;
use super::survey::MIN_HOSTS;
use super::{Mac, PowerConfig, Size, Sleeper, Stage, Survey};
use crate::network::SPREAD_S;
use crate::peer::HostId;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use trimtab_base::mode::Mode;
use trimtab_base::units::{MonoNs, UnixMs};

/// At most one in this many hosts is on its way off.
const ONE_IN: usize = 20;
/// A host goes off only if the load could grow by these factors without waking it again.
const CPU_MARGIN: f64 = 1.15;
const MEMORY_MARGIN: f64 = 1.05;
/// Samples of the cluster's load per window.
const SAMPLES: f64 = 40.0;
/// How long a person's decision holds.
const DAY_MS: i64 = 86_400_000;
/// How long a requested test waits for its chance.
const TEST_MS: u64 = 3_600_000;
/// How long a host that is back listens for a call before it concludes that a person has started it.
const STARTING_S: f64 = 60.0;
/// How long a host counts as recently woken.
const WOKEN_S: f64 = 1_800.0;
const NEEDED: &str = "the cluster needs it for its load and its reserve";

/// What a host remembers across a reboot. Times are by the wall clock, since no other survives one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The addresses that it had when it was last woken; `None` until it has been.
    pub proven: Option<Vec<Mac>>,
    /// `power.wake_command` at that time.
    pub wake_command: Vec<String>,
    /// Set while it is off.
    pub off: Option<Sleeper>,
    /// A person wants it on until then.
    pub held_until: UnixMs,
    /// The total time that it has been off on purpose.
    pub off_s: u64,
}

/// What a host knows only about itself.
pub struct Local<'a> {
    /// Its id.
    pub id: HostId,
    /// The addresses of its network ports.
    pub macs: &'a [Mac],
    /// The memory of its guests.
    pub guests_mib: u64,
    /// What keeps it on, apart from the rules here.
    pub obstacle: Option<&'a str>,
    /// Nothing runs on it or is on its way to it.
    pub is_empty: bool,
    /// Checks that all guests could leave. Expensive.
    pub check_departure: &'a dyn Fn() -> Result<(), String>,
}

/// The state machine.
#[derive(Debug, Default)]
pub struct Sleep {
    /// To be saved when it changes.
    pub record: Record,
    /// Lines for the journal, to be drained.
    pub notes: Vec<String>,
    stage: Stage,
    since: MonoNs,
    willing_since: MonoNs,
    loads: VecDeque<(MonoNs, Size)>,
    /// When the other hosts last carried the load.
    carried: MonoNs,
    test_until: Option<MonoNs>,
    /// No new attempt before this time.
    rest_until: MonoNs,
    why_on: String,
    is_advised: bool,
}

impl Sleep {
    /// A host that still runs this long after announcing that it is off gives up.
    pub const OFF_S: f64 = 300.0;

    /// Continues from an earlier daemon's record.
    pub fn new(wall: UnixMs, record: Record, has_rebooted: bool) -> Self {
        let mut sleep = Self { record, ..Self::default() };
        match &mut sleep.record.off {
            Some(off) if has_rebooted => {
                sleep.record.off_s += u64::try_from(wall.0.saturating_sub(off.since.0) / 1000).unwrap_or(0);
                (off.since, sleep.stage) = (wall, Stage::Starting);
            }
            None if !has_rebooted => {}
            // This includes a restart of the daemon before it had found out who started the host.
            _ => {
                sleep.record.off = None;
                sleep.hold(wall);
            }
        }
        sleep
    }

    /// The current stage.
    pub fn stage(&self) -> &Stage {
        &self.stage
    }

    /// Whether the host has announced that it is off, and the step at `now` found that the others can still spare it.
    pub fn may_switch_off(&self, now: MonoNs) -> bool {
        matches!(self.stage, Stage::Off(_)) && self.carried == now
    }

    /// The stage in words, with the reason.
    pub fn describe(&self) -> String {
        match self.stage {
            Stage::On | Stage::Woken if !self.why_on.is_empty() => format!("stays on: {}", self.why_on),
            Stage::On | Stage::Woken | Stage::Starting => "has just started".to_owned(),
            Stage::Willing(_) => "waits for its turn to go off".to_owned(),
            _ if self.test_until.is_some() => "goes off to prove that it wakes".to_owned(),
            _ => "goes off, because the cluster does not need it".to_owned(),
        }
    }

    /// Keeps the host on for a day, because a person has started or uncordoned it.
    pub fn hold(&mut self, wall: UnixMs) {
        (self.record.held_until, self.test_until) = (UnixMs(wall.0 + DAY_MS), None);
    }

    /// Has the host go off and be woken once, as soon as the cluster can spare it.
    pub fn test(&mut self, now: MonoNs) {
        (self.test_until, self.rest_until) = (Some(now.after_ms(TEST_MS)), now);
    }

    /// Stays on. If guests may have moved in vain, the next attempt waits for three windows.
    pub fn give_up(&mut self, now: MonoNs, config: &PowerConfig, why: String) {
        if self.stage.is_going() {
            self.notes.push(format!("this host stays on after all: {why}"));
            (self.record.off, self.test_until) = (None, None);
            self.rest_until = now.after_ms(3_000 * u64::from(config.window_s));
        }
        if self.stage != Stage::Woken || now.secs_since(self.since) >= WOKEN_S {
            self.enter(now, Stage::On);
        }
        self.why_on = why;
    }

    /// Advances by one tick.
    pub fn step(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        config: &PowerConfig,
        all: &Survey<'_>,
        local: &Local<'_>,
    ) {
        self.sample(now, config, all);
        if !self.stage.is_going() && self.test_until.take_if(|until| *until <= now).is_some() {
            self.notes.push(format!("the power test did not take place: {}", self.why_on));
        }
        let result = match self.stage {
            Stage::Starting => return self.start(now, wall, config, all, local),
            _ if now < self.rest_until => return,
            Stage::Leaving | Stage::Off(_) => self.leave(now, wall, config, all, local),
            _ => self.offer(now, wall, config, all, local),
        };
        if let Err(why) = result {
            self.give_up(now, config, why);
        }
    }

    fn enter(&mut self, now: MonoNs, stage: Stage) {
        if stage != self.stage {
            (self.stage, self.since) = (stage, now);
        }
    }

    fn sample(&mut self, now: MonoNs, config: &PowerConfig, all: &Survey<'_>) {
        let window_s = f64::from(config.window_s);
        // After a host was woken, none goes off for a whole window.
        if all.calls.values().any(|call| !call.has_failed) {
            self.loads.clear();
        }
        if self.loads.back().is_none_or(|(at, _)| now.secs_since(*at) >= window_s / SAMPLES) {
            self.loads.push_back((now, all.load));
        }
        while self.loads.get(1).is_some_and(|(at, _)| now.secs_since(*at) >= window_s) {
            self.loads.pop_front();
        }
    }

    /// The load that the other hosts must be able to carry.
    fn load_to_carry(&self, now: MonoNs, config: &PowerConfig, all: &Survey<'_>) -> Result<Size, String> {
        let watched_s = self.loads.front().map_or(0.0, |(at, _)| now.secs_since(*at));
        if all.unheard > 0 || (watched_s < f64::from(config.window_s) && self.test_until.is_none()) {
            return Err("the cluster's load has not been watched for long enough".to_owned());
        }
        let weight = 1.0 / self.loads.len() as f64;
        let load =
            self.loads.iter().fold(Size::default(), |sum, (_, it)| sum.plus(weight, *it)).max(all.load);
        Ok(Size { cores: load.cores * CPU_MARGIN, memory_mib: load.memory_mib * MEMORY_MARGIN })
    }

    fn check_unhindered(&self, wall: UnixMs, config: &PowerConfig, local: &Local<'_>) -> Result<(), String> {
        let is_held = wall < self.record.held_until && self.test_until.is_none();
        let held = is_held.then_some("a person has started or uncordoned it within the last day");
        let why = config.keep.then_some("power.keep is set").or(held).or(local.obstacle);
        why.map_or(Ok(()), |why| Err(why.to_owned()))
    }

    fn check_allowed(&self, config: &PowerConfig, local: &Local<'_>) -> Result<(), String> {
        let is_same = |macs: &Vec<Mac>| {
            macs.iter().all(|mac| local.macs.contains(mac)) && self.record.wake_command == config.wake_command
        };
        match config.mode {
            Mode::Advise | Mode::Enforce if self.test_until.is_some() => Ok(()),
            Mode::Enforce if self.record.proven.as_ref().is_some_and(is_same) => Ok(()),
            Mode::Enforce => Err("it has not proved that it wakes: trimtabctl power test".to_owned()),
            _ => Err("the cluster could do without it, but power.mode is not \"enforce\"".to_owned()),
        }
    }

    /// Offers to go off, and begins to leave once this host is among the cheapest that offer it.
    fn offer(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        config: &PowerConfig,
        all: &Survey<'_>,
        local: &Local<'_>,
    ) -> Result<(), String> {
        self.check_unhindered(wall, config, local)?;
        let load = self.load_to_carry(now, config, all)?;
        let rest = all.pool.without(*all.open.get(&local.id).ok_or("it takes no guests at the moment")?);
        if !rest.carries(load, config) {
            self.is_advised &= all.pool.carries(load, config);
            return Err(NEEDED.to_owned());
        }
        if config.mode == Mode::Advise && !std::mem::replace(&mut self.is_advised, true) {
            self.notes.push("the cluster could do without this host".to_owned());
        }
        self.check_allowed(config, local)?;
        if all.wakers <= MIN_HOSTS {
            return Err("fewer than two other hosts have power.mode \"advise\" or \"enforce\"".to_owned());
        }
        // Hosts notice the room at slightly different times, so the first waits for cheaper ones.
        let wait_s = f64::from(config.window_s) / SAMPLES * 2.0;
        let is_new = !matches!(self.stage, Stage::Willing(_));
        if is_new {
            self.willing_since = now;
        }
        let cost = local.guests_mib.div_ceil(1024);
        self.enter(now, Stage::Willing(cost));
        let is_cheaper =
            |id, stage: &Stage| matches!(stage, Stage::Willing(gib) if (*gib, id) < (cost, local.id));
        let others =
            || all.up.iter().filter(|(id, _)| **id != local.id).map(|(id, it)| (*id, &it.notice.stage));
        let ahead: Vec<_> = others().filter(|(id, stage)| is_cheaper(*id, stage)).map(|(id, _)| id).collect();
        let rest = ahead.iter().filter_map(|id| all.open.get(id)).fold(rest, |rest, it| rest.without(*it));
        let has_turn = now.secs_since(self.since) >= SPREAD_S
            && now.secs_since(self.willing_since) >= wait_s
            && ahead.len() + others().filter(|(_, stage)| stage.is_going()).count() < slots(all)
            && all.wakers > MIN_HOSTS + ahead.len()
            && rest.carries(load, config);
        if is_new || has_turn {
            (local.check_departure)()
                .inspect_err(|_| self.rest_until = now.after_ms((wait_s * 1e3) as u64))?;
        }
        if has_turn {
            self.enter(now, Stage::Leaving);
            self.carried = now;
            let (cores, gib, hosts) = (all.load.cores, all.load.memory_mib / 1024.0, all.open.len());
            self.notes.push(format!(
                "this host {}: {hosts} hosts carry {cores:.1} CPUs and {gib:.0} GiB",
                self.describe()
            ));
        }
        Ok(())
    }

    /// Checks the rails again while the guests leave, and announces that the host is off once they have.
    fn leave(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        config: &PowerConfig,
        all: &Survey<'_>,
        local: &Local<'_>,
    ) -> Result<(), String> {
        self.check_unhindered(wall, config, local)?;
        self.check_allowed(config, local)?;
        if all.is_called(local.id) {
            return Err("guests wait for its room".to_owned());
        }
        let ahead = all.up.range(..local.id).filter(|(_, it)| it.notice.stage.is_going()).count();
        if all.pool.carries(all.load, config) && all.wakers >= MIN_HOSTS && ahead < slots(all) {
            self.carried = now;
        } else if now.secs_since(self.carried) >= SHORT_S {
            return Err(NEEDED.to_owned());
        }
        let waited_s = now.secs_since(self.since);
        match self.stage {
            Stage::Off(_) if !local.is_empty => return Err("a guest has started".to_owned()),
            Stage::Off(_) if waited_s >= Self::OFF_S => return Err("the machine did not go off".to_owned()),
            Stage::Leaving if local.is_empty && self.carried == now && waited_s >= SPREAD_S => {
                let own = all.up.get(&local.id).and_then(|it| Some((it.summary?, Size::of(it.summary?)?.0)));
                let (summary, size) = own.ok_or("its capacity is unknown")?;
                let (name, is_test) = (summary.truncated().name, self.test_until.is_some());
                let sleeper = Sleeper { name, macs: local.macs.to_vec(), size, since: wall, is_test };
                self.record.off = Some(sleeper.clone());
                self.record.proven.take_if(|_| is_test);
                self.enter(now, Stage::Off(sleeper));
            }
            _ => {}
        }
        Ok(())
    }

    /// Finds out who has started the host.
    fn start(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        config: &PowerConfig,
        all: &Survey<'_>,
        local: &Local<'_>,
    ) {
        let call = all.calls.get(&local.id);
        if all.up.len() == 1 {
            self.since = now;
        }
        if call.is_none() && now.secs_since(self.since) < STARTING_S {
            return;
        }
        let off = self.record.off.take();
        if let Some(call) = call {
            self.record.proven = off.filter(|_| !call.has_failed).map(|off| off.macs);
            self.record.wake_command.clone_from(&config.wake_command);
        }
        if call.is_none_or(|call| call.has_failed || call.by_admin) {
            self.hold(wall);
        }
        self.notes.push(String::from(match call {
            Some(call) if call.has_failed => "this host did not wake in time, and needs a new power test",
            Some(_) => "this host was woken by another, which proves that it wakes",
            None => "this host was started by a person, and stays on for a day",
        }));
        self.enter(now, Stage::Woken);
    }
}

/// How many hosts may be on their way off at once.
fn slots(all: &Survey<'_>) -> usize {
    ((all.up.len() + all.off.len()) / ONE_IN).max(1)
}
