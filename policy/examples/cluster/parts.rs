//! The simulated benchmarks. Each returns its result rows.
//!

use crate::sim::guests::Guests;
use crate::sim::{S, World};
use rand::RngExt;
use serde::Serialize;
use trimtab_policy::cluster::peer::HostId;

/// A measured value and its bound.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    /// Its id in docs/figures.toml, if it is recorded there.
    pub(crate) id: Option<&'static str>,
    pub(crate) name: String,
    pub(crate) value: Option<f64>,
    pub(crate) bound: String,
    pub(crate) unit: &'static str,
    pub(crate) pass: bool,
}

impl Row {
    /// A row that passes if the value is at most `bound`.
    pub(crate) fn new(name: String, value: Option<f64>, bound: f64, unit: &'static str) -> Self {
        let pass = value.is_some_and(|value| value <= bound);
        Self { id: None, name, value, bound: format!("<= {bound}"), unit, pass }
    }

    pub(crate) fn figure(self, id: &'static str) -> Self {
        Self { id: Some(id), ..self }
    }
}

/// Share of frames that get lost.
const LOSS: f64 = 0.05;

/// Traffic of many hosts, and how fast they learn that one has died.
pub(crate) fn many(hosts: usize) -> Vec<Row> {
    let mut world = World::new(hosts, LOSS, 300.0, 1);
    let mut guests = Guests::new(32.0, 128 << 10);
    (0..hosts).for_each(|host| guests.add(host, 20.0, 64 << 10));
    guests.run_until(&mut world, 300 * S);
    let seen = (0..hosts).map(|host| world.sees(host)).min();
    let before: u64 = world.hosts.iter().map(|host| host.sent).sum();
    guests.run_until(&mut world, 420 * S);
    let sent = world.hosts.iter().map(|host| host.sent).sum::<u64>() - before;
    let mut gone = Vec::new();
    for _ in 0..3 {
        let dead = world.random.random_range(0..hosts);
        if world.hosts[dead].dead {
            continue;
        }
        let (died, id) = (world.now, HostId(dead as u64 + 1));
        let knows = |host: &usize| world.hosts[*host].node.peers().any(|(peer, _)| peer.host == id);
        let knew: Vec<usize> = (0..hosts).filter(|host| !world.hosts[*host].dead && knows(host)).collect();
        world.set_dead(dead, true);
        world.run_until(died.0 + 60 * S);
        gone.extend(knew.iter().map(|&host| {
            let news = world.hosts[host].news.iter().find(|(at, who, up)| *at > died && *who == id && !up);
            news.map_or(f64::INFINITY, |(at, ..)| at.secs_since(died))
        }));
    }
    gone.sort_by(f64::total_cmp);
    let name = format!("{hosts} hosts, 5 % loss");
    let missing = seen.map(|seen| (hosts - 1 - seen) as f64);
    vec![
        Row::new(format!("{name}: others that a host does not know after 5 min"), missing, 0.0, "1"),
        Row::new(
            format!("{name}: traffic a host"),
            Some(sent as f64 / 120.0 / hosts as f64 / 1e3),
            25.0,
            "KB/s",
        )
        .figure("cluster.traffic"),
        Row::new(
            format!("{name}: death known to 99 %"),
            gone.get((gone.len() * 99).div_ceil(100).saturating_sub(1)).copied(),
            20.0,
            "s",
        ),
    ]
}

/// Runs three hosts for hours and counts false failure detections.
pub(crate) fn three(hours: u64, seed: u64) -> Vec<Row> {
    let mut world = World::new(3, LOSS, 300.0, seed);
    world.run_until(hours * 3600 * S);
    let gone = world.hosts.iter().flat_map(|host| &host.news).filter(|(_, _, up)| !up).count();
    let back: u32 = world.hosts.iter().map(|host| u32::from(host.node.own().rejoins)).sum();
    let name = format!("3 hosts, {hours} h, 5 % loss, seed {seed}");
    vec![
        Row::new(format!("{name}: false removals"), Some(gone as f64), 0.0, "1"),
        Row::new(format!("{name}: needless rejoins"), Some(f64::from(back)), 0.0, "1"),
    ]
}

/// Guests that want 60 to 90 % of their host's CPU, and half as much again on a tenth of the hosts, others every 20 min.
pub(crate) fn waves(hosts: usize, waves: u64) -> Vec<Row> {
    const GUESTS: usize = 20;
    const CORES: f64 = 32.0;
    let mut world = World::new(hosts, LOSS, 300.0, 1);
    let mut guests = Guests::new(CORES, 128 << 10);
    for host in 0..hosts {
        let parts: Vec<f64> = (0..GUESTS).map(|_| world.random.random_range(0.5..1.5)).collect();
        let wanted = CORES * world.random.random_range(0.6..0.9) / parts.iter().sum::<f64>();
        parts.iter().for_each(|part| guests.add(host, part * wanted, 4 << 10));
    }
    let usual: Vec<f64> = guests.all.iter().map(|guest| guest.wants).collect();
    let mut short = Vec::new();
    for wave in 0..waves {
        let hit: Vec<bool> = (0..hosts).map(|_| world.random.random_bool(0.1)).collect();
        for (guest, usual) in guests.all.iter_mut().zip(&usual) {
            guest.wants = if hit[guest.host] { usual * 1.5 } else { *usual };
        }
        let begin = wave * 1200 * S;
        guests.run_until(&mut world, begin + 600 * S);
        let wanted = guests.wanted(hosts);
        short.push(wanted.iter().filter(|&&wanted| wanted > CORES).count() as f64 / hosts as f64);
        guests.run_until(&mut world, begin + 1200 * S);
    }
    let hours = (waves * 20) as f64 / 60.0;
    let moves = f64::from(guests.moved) / guests.all.len() as f64 / hours;
    let name = format!("{hosts} hosts, {} guests, {waves} waves", guests.all.len());
    let worst = short.iter().copied().max_by(f64::total_cmp);
    vec![
        Row::new(format!("{name}: moves a guest and hour"), Some(moves), 0.2, "1"),
        Row::new(
            format!("{name}: hosts short of CPU 10 min after a wave, worst wave"),
            worst.map(|worst| worst * 100.0),
            1.0,
            "%",
        ),
    ]
}
