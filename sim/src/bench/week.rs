//! Hosts go off and wake over days of office load.

use super::sites::large;
use crate::{Guest, Host, Site};
use rand::RngExt;
use std::collections::BTreeMap;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::Controller;
use trimtab_cluster::power::Stage;
use trimtab_stats::row::Bound::{AtLeast, AtMost};
use trimtab_stats::row::Row;

const CORES: f64 = 64.0;
const MEMORY_GIB: u64 = 512;
const GUESTS_PER_HOST: usize = 20;
const DAY: u64 = 1_440;
const BOOT_MS: u64 = 360_000;

/// The size of a run.
#[derive(Clone, Copy, Debug)]
pub struct Office {
    /// The number of hosts.
    pub hosts: usize,
    /// Its length, from Monday, 00:00.
    pub minutes: u64,
    /// The first so many hosts that are off on Monday at 04:00 never wake, and do not count as a saving.
    pub broken: usize,
}

/// What makes up a guest's demand.
struct Tenant {
    peak_cores: f64,
    /// Its working day begins this many hours late.
    late_h: f64,
    noise: f64,
}

/// Sums over all minutes.
#[derive(Default)]
struct Totals {
    off: f64,
    /// Hosts off under a planner that knows the load, packs perfectly, moves and boots in no time, and keeps the same reserve.
    could_be_off: f64,
    wanted: f64,
    missed: f64,
    most_leaving: usize,
}

impl Totals {
    fn add(&mut self, site: &Site, guests_mib: u64) {
        let (hosts, config) = (&site.hosts, &site.hosts[0].settings.power);
        let cores: f64 = hosts.iter().map(Host::wanted_cores).sum();
        let for_cpu = cores / CORES / (1.0 - config.reserve_cpu_pct / 100.0);
        let for_memory =
            guests_mib as f64 / (MEMORY_GIB << 10) as f64 / (1.0 - config.reserve_memory_pct / 100.0);
        let needed = for_cpu.max(for_memory).ceil() + f64::from(config.reserve_hosts);
        self.could_be_off += (hosts.len() as f64 - needed).max(0.0);
        self.off +=
            hosts.iter().filter(|it| !it.is_on && !it.is_booting && it.wake_ms.is_some()).count() as f64;
        self.wanted += cores;
        self.missed += hosts.iter().map(|host| (host.wanted_cores() - CORES).max(0.0)).sum::<f64>();
        let nodes = hosts.iter().filter_map(|host| host.controller().and_then(Controller::node));
        let leaving = nodes.filter(|node| node.board().own().power.stage == Stage::Leaving).count();
        self.most_leaving = self.most_leaving.max(leaving);
    }
}

/// Hosts that have proved that they wake. Guests take 29 % of the memory, and 62 % of the CPUs by day.
fn populated(hosts: usize) -> (Site, BTreeMap<GuestId, Tenant>) {
    let (mut site, mut tenants) = (large(hosts, CORES as u32, MEMORY_GIB), BTreeMap::new());
    site.network.loss = 0.0;
    for at in 0..hosts {
        let host = &mut site.hosts[at];
        (host.settings.power.mode, host.wake_ms) = (Mode::Enforce, Some(BOOT_MS));
        host.disk.saved.power.proven = Some(vec![host.mac]);
        for _ in 0..GUESTS_PER_HOST {
            let guest =
                Guest::new(format!("g{}", tenants.len()), 0.0, 2048 << site.random.random_range(0..4));
            let (peak_cores, late_h) =
                (site.random.random_range(0.2..3.8), site.random.random_range(-1.0..1.0));
            tenants.insert(guest.id, Tenant { peak_cores, late_h, noise: 1.0 });
            site.start_guest(at, guest, false).expect("libvirt runs");
        }
    }
    (site, tenants)
}

/// A week of 100 hosts.
pub fn week(broken: usize) -> Vec<Row> {
    office(Office { hosts: 100, minutes: 7 * DAY, broken }, "a week")
}

/// On weekdays the demand rises from a fifth to all of its peak between 7 and 9, and falls between 17 and 19. `length` names the run.
pub fn office(Office { hosts, minutes, broken }: Office, length: &str) -> Vec<Row> {
    let ((mut site, mut tenants), mut totals) = (populated(hosts), Totals::default());
    let guests_mib = site.hosts.iter().flat_map(Host::domains).map(|it| it.guest.memory_mib).sum();
    for minute in 0..minutes {
        if minute.is_multiple_of(10) {
            tenants.values_mut().for_each(|it| it.noise = site.random.random_range(0.7..1.3));
        }
        if minute == 240 {
            site.hosts.iter_mut().filter(|it| !it.is_on).take(broken).for_each(|it| it.wake_ms = None);
        }
        let (hour, is_weekday) = ((minute % DAY) as f64 / 60.0, minute / DAY % 7 < 5);
        let demand = |guest: &Guest| {
            let it = &tenants[&guest.id];
            let office = ((6.0 - (hour - it.late_h - 13.0).abs()) / 2.0).clamp(0.0, 1.0);
            it.peak_cores * it.noise * if is_weekday { 0.2 + 0.8 * office } else { 0.2 }
        };
        site.hosts.iter_mut().for_each(|host| host.set_load(demand));
        site.run_for(60_000);
        totals.add(&site, guests_mib);
    }
    let moved: u32 = site.hosts.iter().map(|host| host.tally.moved).sum();
    let moves = f64::from(moved) / (minutes.div_ceil(DAY) as usize * tenants.len()) as f64;
    let name = |what: &str| format!("{hosts} hosts, {length}, {broken} do not wake: {what}");
    let mut rows = vec![
        Row::new(
            name("CPU wanted and not had"),
            Some(100.0 * totals.missed / totals.wanted),
            AtMost(0.1),
            "%",
        ),
        Row::new(name("moves a guest and day"), Some(moves), AtMost(2.0), ""),
        Row::new(
            name("most hosts leaving at once"),
            Some(totals.most_leaving as f64),
            AtMost((hosts / 20).max(1) as f64),
            "",
        ),
    ];
    if broken == 0 {
        let (name, share) =
            (name("hours off, of those with foresight"), 100.0 * totals.off / totals.could_be_off);
        rows.push(Row::new(name, share, AtLeast(70.0), "%").figure("power.off"));
    } else {
        let is_reported =
            |host: &&Host| site.hosts.iter().any(|it| it.has_noted(&format!("{} does not wake", host.name)));
        let reported = site.hosts.iter().filter(|host| host.wake_ms.is_none()).filter(is_reported).count();
        assert_eq!(reported, broken, "hosts that are reported not to wake");
    }
    rows
}
