//! How many moves it takes to follow a load that shifts between hosts.

use super::sites::large;
use crate::Guest;
use rand::RngExt;
use std::collections::BTreeMap;
use trimtab_stats::row::Bound::AtMost;
use trimtab_stats::row::Row;

const GUESTS: usize = 20;
const CORES: u32 = 32;

/// Guests that want 60 to 90 % of their host's CPU, and half as much again on a tenth of the hosts, others every 20 min.
pub fn waves(hosts: usize, waves: u64) -> Vec<Row> {
    let (mut site, mut usual) = (large(hosts, CORES, 128), BTreeMap::new());
    for host in 0..hosts {
        let parts: Vec<f64> = (0..GUESTS).map(|_| site.random.random_range(0.5..1.5)).collect();
        let wanted = f64::from(CORES) * site.random.random_range(0.6..0.9) / parts.iter().sum::<f64>();
        for part in parts {
            let guest = Guest::new(format!("g{}", usual.len()), part * wanted, 4 << 10);
            usual.insert(guest.id, guest.cores);
            site.start_guest(host, guest, false).expect("libvirt runs");
        }
    }
    let mut worst = 0;
    for _ in 0..waves {
        for host in &mut site.hosts {
            let factor = if site.random.random_bool(0.1) { 1.5 } else { 1.0 };
            host.set_load(|guest| usual[&guest.id] * factor);
        }
        site.run_for(600_000);
        worst = worst.max(site.hosts.iter().filter(|host| host.wanted_cores() > f64::from(CORES)).count());
        site.run_for(600_000);
    }
    let moved: u32 = site.hosts.iter().map(|host| host.tally.moved).sum();
    let moves = f64::from(moved) / usual.len() as f64 / ((waves * 20) as f64 / 60.0);
    let (name, short) =
        (format!("{hosts} hosts, {} guests, {waves} waves", usual.len()), worst as f64 / hosts as f64);
    vec![
        Row::new(format!("{name}: moves a guest and hour"), Some(moves), AtMost(0.2), "1"),
        Row::new(
            format!("{name}: hosts short of CPU 10 min after a wave, worst wave"),
            Some(short * 100.0),
            AtMost(1.0),
            "%",
        ),
    ]
}
