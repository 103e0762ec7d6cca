//! Hosts go off and wake over days of office load, with the daemon's own decisions and planner.
//!
//! Time advances by the minute, and there is no network: every host sees the summaries and notices of the minute before.

use crate::parts::Row;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::plan::{self, Guest, Hold};
use trimtab_policy::cluster::summary::{Admission, Summary};
use trimtab_policy::decision::Mode;
use trimtab_policy::power::{
    self, Local, PowerConfig, PowerNotice, Record, Seen, Sleep, Stage, Survey, Waker,
};
use trimtab_policy::units::{MonoNs, UnixMs};

const CORES: f64 = 64.0;
const MEMORY_MIB: u64 = 512 << 10;
const GUESTS_PER_HOST: usize = 20;
const DAY: u64 = 1_440;
const BOOT_MINUTES: u64 = 6;
const REST_MINUTES: u64 = 30;
/// Out of one host, and into one.
const MOVES_PER_MINUTE: usize = 3;

struct Tenant {
    /// Its `cores` follow the demand like a five-minute mean.
    guest: Guest,
    peak_cores: f64,
    /// Its working day begins this many hours late.
    late_h: f64,
    noise: f64,
    rests_until: u64,
}

#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) config: PowerConfig,
    pub(crate) sleep: Sleep,
    pub(crate) waker: Waker,
    pub(crate) never_wakes: bool,
    pub(crate) boots_at: Option<u64>,
    booted: u64,
    tenants: Vec<Tenant>,
}

impl Machine {
    pub(crate) fn is_off(&self) -> bool {
        matches!(self.sleep.stage(), Stage::Off(_))
    }

    fn guests(&self) -> Vec<Guest> {
        self.tenants.iter().map(|it| it.guest.clone()).collect()
    }

    /// A host's name is its index.
    fn summary(&self, at: usize) -> Summary {
        let mut summary = plan::Host::new(at.to_string(), Some(CORES), Some(MEMORY_MIB), Vec::new()).summary;
        self.tenants.iter().for_each(|it| summary.add_guest(&it.guest));
        if self.sleep.stage().is_going() {
            summary.admission = Admission::Evacuating;
        }
        summary
    }
}

/// Sums over all minutes.
#[derive(Default)]
struct Totals {
    off: f64,
    /// Hosts off under a planner that knows the load, packs perfectly, moves and boots in no time, and keeps the same reserve.
    could_be_off: f64,
    wanted: f64,
    missed: f64,
    moves: f64,
    most_leaving: usize,
}

pub(crate) struct Site {
    pub(crate) hosts: Vec<Machine>,
    /// Since Monday, 00:00.
    minute: u64,
    totals: Totals,
    random: StdRng,
}

impl Site {
    /// Hosts that have proved that they wake. Guests take 29 % of the memory, and 62 % of the CPUs by day.
    pub(crate) fn new(hosts: usize) -> Self {
        let mut random = StdRng::seed_from_u64(1);
        let mut tenant = |n: usize| Tenant {
            guest: Guest::new(n.to_string(), 0.0, 2048 << random.random_range(0..4)),
            peak_cores: random.random_range(0.2..3.8),
            late_h: random.random_range(-1.0..1.0),
            noise: 1.0,
            rests_until: 0,
        };
        let host = |at: usize| Machine {
            config: PowerConfig { mode: Mode::Enforce, ..PowerConfig::default() },
            sleep: Sleep::new(UnixMs(0), Record { proven: Some(Vec::new()), ..Record::default() }, false),
            tenants: (0..GUESTS_PER_HOST).map(|n| tenant(at * GUESTS_PER_HOST + n)).collect(),
            ..Machine::default()
        };
        Self { hosts: (0..hosts).map(host).collect(), minute: 0, totals: Totals::default(), random }
    }

    pub(crate) fn run(&mut self, minutes: u64) {
        for _ in 0..minutes {
            self.minute += 1;
            self.work();
            let summaries: Vec<_> = self.hosts.iter().enumerate().map(|(at, it)| it.summary(at)).collect();
            self.decide(&summaries);
            self.migrate(summaries);
        }
    }

    /// On weekdays the demand rises from a fifth to all of its peak between 7 and 9, and falls between 17 and 19.
    fn work(&mut self) {
        let (hour, is_weekday) = ((self.minute % DAY) as f64 / 60.0, self.minute / DAY % 7 < 5);
        let (mut cores, mut mib) = (0.0, 0.0);
        for host in &mut self.hosts {
            let mut wanted = 0.0;
            for it in &mut host.tenants {
                if self.minute.is_multiple_of(10) {
                    it.noise = self.random.random_range(0.7..1.3);
                }
                let office = ((6.0 - (hour - it.late_h - 13.0).abs()) / 2.0).clamp(0.0, 1.0);
                let now = it.peak_cores * it.noise * if is_weekday { 0.2 + 0.8 * office } else { 0.2 };
                it.guest.cores += (now - it.guest.cores) / 3.5;
                it.guest.hold = (self.minute < it.rests_until).then_some(Hold::Rests);
                (wanted, mib) = (wanted + now, mib + it.guest.memory_mib as f64);
            }
            cores += wanted;
            self.totals.missed += (wanted - CORES).max(0.0);
            self.totals.off +=
                f64::from(u8::from(host.is_off() && host.boots_at.is_none() && !host.never_wakes));
        }
        let config = &self.hosts[0].config;
        let for_cpu = cores / CORES / (1.0 - config.reserve_cpu_pct / 100.0);
        let for_memory = mib / MEMORY_MIB as f64 / (1.0 - config.reserve_memory_pct / 100.0);
        let needed = for_cpu.max(for_memory).ceil() + f64::from(config.reserve_hosts);
        self.totals.could_be_off += (self.hosts.len() as f64 - needed).max(0.0);
        self.totals.wanted += cores;
    }

    fn decide(&mut self, summaries: &[Summary]) {
        let notice = |it: &Machine| PowerNotice {
            stage: it.sleep.stage().clone(),
            takes_part: true,
            calls: it.waker.calls(),
        };
        let notices: Vec<_> = self.hosts.iter().map(notice).collect();
        let (mut up, mut off) = (Vec::new(), Vec::new());
        for ((id, notice), summary) in (0..).map(HostId).zip(&notices).zip(summaries) {
            match &notice.stage {
                Stage::Off(sleeper) => off.push((id, sleeper)),
                _ => up.push((id, Seen { summary: Some(summary), notice })),
            }
        }
        let leaving = notices.iter().filter(|it| it.stage == Stage::Leaving).count();
        self.totals.most_leaving = self.totals.most_leaving.max(leaving);
        let all = Survey::new(up.into_iter().collect(), off.into_iter().collect());
        let (wall, mut signalled) = (UnixMs(self.minute as i64 * 60_000), Vec::new());
        for (at, host) in self.hosts.iter_mut().enumerate() {
            if host.boots_at.take_if(|minute| *minute <= self.minute).is_some() {
                (host.sleep, host.booted) = (Sleep::new(wall, host.sleep.record.clone(), true), self.minute);
                host.waker = Waker::default();
            } else if !host.is_off() {
                let (id, now) = (HostId(at as u64), MonoNs(0).after_ms((self.minute - host.booted) * 60_000));
                signalled.extend(host.waker.step(now, &host.config, &all, id));
                let check_departure = || {
                    let guests: Vec<_> = host.tenants.iter().map(|it| it.guest.clone()).collect();
                    power::check_departure(seen_from(at, summaries), &guests, &mut StdRng::seed_from_u64(0))
                };
                let local = Local {
                    id,
                    macs: &[],
                    guests_mib: host.tenants.iter().map(|it| it.guest.memory_mib).sum(),
                    obstacle: (!host.waker.calls().is_empty()).then_some("it calls another host"),
                    is_empty: host.tenants.is_empty(),
                    check_departure: &check_departure,
                };
                host.sleep.step(now, wall, &host.config, &all, &local);
            }
        }
        for (sleeper, _) in signalled {
            let host = &mut self.hosts[index(&sleeper.name)];
            if host.is_off() && !host.never_wakes {
                host.boots_at.get_or_insert(self.minute + BOOT_MINUTES);
            }
        }
    }

    fn migrate(&mut self, mut summaries: Vec<Summary>) {
        let count = self.hosts.len();
        let woken = (0..count).filter(|at| *self.hosts[*at].sleep.stage() == Stage::Woken);
        let woken: Vec<String> = woken.map(|at| at.to_string()).collect();
        let woken: Vec<&str> = woken.iter().map(String::as_str).collect();
        let is_saving = !woken.is_empty() || self.hosts.iter().any(Machine::is_off);
        let mut arrivals = vec![0; count];
        for from in (0..MOVES_PER_MINUTE).flat_map(|_| 0..count) {
            let (host, own) = (&self.hosts[from], &summaries[from]);
            if host.tenants.is_empty() || !(own.is_evacuating() || host.config.is_crowded(own)) {
                continue;
            }
            let (mut seen, guests) = (seen_from(from, &summaries), host.guests());
            seen.retain(|it| it.name == own.name || arrivals[index(&it.name)] < MOVES_PER_MINUTE);
            let planned = plan::own(&mut seen, 0, &guests, &mut self.random).moves.into_iter().next();
            let spread = || {
                power::spread(&host.config, &seen, &woken, &guests, &mut self.random).filter(|_| is_saving)
            };
            let Some(it) = planned.or_else(spread) else { continue };
            let (to, at) = (index(&it.to), guests.iter().position(|guest| guest.name == it.guest));
            let mut tenant = self.hosts[from].tenants.swap_remove(at.expect("a guest of this host"));
            (tenant.rests_until, tenant.guest.hold) = (self.minute + REST_MINUTES, Some(Hold::Rests));
            self.hosts[to].tenants.push(tenant);
            (summaries[from], summaries[to]) = (self.hosts[from].summary(from), self.hosts[to].summary(to));
            arrivals[to] += 1;
            self.totals.moves += 1.0;
        }
    }
}

fn index(name: &str) -> usize {
    name.parse().expect("a number")
}

/// This host, then the others that take guests.
fn seen_from(own: usize, all: &[Summary]) -> Vec<Summary> {
    let others = all.iter().enumerate().filter(|(at, it)| *at != own && !it.is_evacuating());
    std::iter::once(&all[own]).chain(others.map(|(_, it)| it)).cloned().collect()
}

/// A week from Monday on. The first `broken` hosts that are off on Monday at 04:00 never wake, and do not count as a saving.
pub(crate) fn week(hosts: usize, broken: usize) -> Vec<Row> {
    let mut site = Site::new(hosts);
    site.run(240);
    site.hosts.iter_mut().filter(|it| it.is_off()).take(broken).for_each(|it| it.never_wakes = true);
    site.run(7 * DAY - 240);
    let Totals { off, could_be_off, wanted, missed, moves, most_leaving } = site.totals;
    let name = |what: &str| format!("{hosts} hosts, a week, {broken} do not wake: {what}");
    let mut rows = vec![
        Row::new(name("CPU wanted and not had"), Some(100.0 * missed / wanted), 0.1, "%"),
        Row::new(name("moves a guest and day"), Some(moves / (7 * hosts * GUESTS_PER_HOST) as f64), 2.0, ""),
        Row::new(name("most hosts leaving at once"), Some(most_leaving as f64), (hosts / 20) as f64, ""),
    ];
    rows.push(if broken == 0 {
        let (name, share) = (name("hours off, of those with foresight"), 100.0 * off / could_be_off);
        Row {
            id: Some("power.off"),
            name,
            value: Some(share),
            bound: ">= 70".to_owned(),
            unit: "%",
            pass: share >= 70.0,
        }
    } else {
        let notes = || site.hosts.iter().flat_map(|it| &it.waker.notes);
        let is_reported = |at: &usize| notes().any(|note| note.starts_with(&format!("{at} does not wake")));
        let unreported = (0..hosts).filter(|at| site.hosts[*at].never_wakes && !is_reported(at));
        Row::new(name("not reported"), Some(unreported.count() as f64), 0.0, "")
    });
    rows
}
