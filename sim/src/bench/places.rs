//! Small random clusters with hosts that are being evacuated, and an exhaustive search for places.
//!
//! The constraints are reimplemented here, so that the reference is independent of the planner.

use super::sites::enforcing;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::VecDeque;
use trimtab_cluster::plan::{Constraints, Guest, Host};
use trimtab_cluster::summary::Admission;
use trimtab_stats::row::Bound::AtMost;
use trimtab_stats::row::Row;

const MAX_GUESTS: usize = 8;

/// A guest. Sizes are in GiB.
#[derive(Clone, Debug)]
pub struct GuestRow {
    /// Its host.
    pub at: usize,
    size: u64,
    only: Vec<usize>,
    apart: Option<usize>,
    together: Option<usize>,
    stay: bool,
}

/// Hosts and their guests.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Memory of each host.
    hosts: Vec<u64>,
    /// So many hosts, from the first on, are being evacuated.
    pub leaving: usize,
    /// The guests of all hosts.
    pub guests: Vec<GuestRow>,
}

impl Cluster {
    /// Nearly full, with few rules.
    pub fn random(random: &mut StdRng) -> Self {
        let hosts: Vec<u64> = (0..random.random_range(3..=4)).map(|_| random.random_range(6..=12)).collect();
        let leaving = if hosts.len() == 4 && random.random_bool(0.3) { 2 } else { 1 };
        let mut free = hosts.clone();
        let mut guests: Vec<GuestRow> = Vec::new();
        for _ in 0..random.random_range(6..=14) {
            let (at, size) = (random.random_range(0..hosts.len()), random.random_range(1..=6));
            let label =
                |random: &mut StdRng, share| random.random_bool(share).then(|| random.random_range(0..2));
            let (apart, together) = (label(random, 0.15), label(random, 0.1));
            let meets = guests.iter().any(|it| it.at == at && apart.is_some() && it.apart == apart);
            if free[at] < size || meets || guests.len() == MAX_GUESTS {
                continue;
            }
            free[at] -= size;
            let all: Vec<usize> = (0..hosts.len()).collect();
            let only =
                if random.random_bool(0.1) { all.sample(random, 2).copied().collect() } else { Vec::new() };
            guests.push(GuestRow {
                at,
                size,
                only,
                apart,
                together,
                stay: at >= leaving && random.random_bool(0.1),
            });
        }
        Self { hosts, leaving, guests }
    }

    /// The guest's `together` group, including itself.
    pub fn group(&self, guest: usize) -> Vec<usize> {
        let label = self.guests[guest].together;
        let same =
            |other: &usize| *other == guest || label.is_some() && self.guests[*other].together == label;
        (0..self.guests.len()).filter(same).collect()
    }

    /// The placement after moving a group to a host; `None` if the move is illegal.
    pub fn after(&self, places: &[usize], group: &[usize], to: usize) -> Option<Vec<usize>> {
        let mut next = places.to_vec();
        group.iter().for_each(|guest| next[*guest] = to);
        let moves = |guest: &&usize| places[**guest] != to;
        let may = |guest: &usize| {
            let row = &self.guests[*guest];
            row.only.is_empty() || row.only.contains(&to)
        };
        let going: Vec<&usize> = group.iter().filter(moves).collect();
        let allowed = to >= self.leaving && !going.is_empty() && group.iter().all(may);
        let allowed = allowed && going.iter().all(|guest| !self.guests[**guest].stay);
        (allowed && self.holds(&next, to)).then_some(next)
    }

    /// Whether a host's guests fit its memory and respect `apart`.
    fn holds(&self, places: &[usize], host: usize) -> bool {
        let here: Vec<&GuestRow> =
            self.guests.iter().zip(places).filter(|(_, at)| **at == host).map(|(row, _)| row).collect();
        let size: u64 = here.iter().map(|row| row.size).sum();
        let meet = |(n, row): (usize, &&GuestRow)| {
            row.apart.is_some() && here[..n].iter().any(|it| it.apart == row.apart)
        };
        size <= self.hosts[host] && !here.iter().enumerate().any(meet)
    }

    /// The number of guests on hosts that are being evacuated.
    pub fn left(&self, places: &[usize]) -> usize {
        places.iter().filter(|at| **at < self.leaving).count()
    }

    /// Whether all can leave, by any moves of anybody.
    pub fn is_solvable(&self) -> bool {
        let number = |places: &[usize]| places.iter().fold(0, |number, at| number * self.hosts.len() + at);
        let first: Vec<usize> = self.guests.iter().map(|row| row.at).collect();
        let mut seen = vec![false; self.hosts.len().pow(self.guests.len() as u32)];
        seen[number(&first)] = true;
        let groups: Vec<Vec<usize>> = (0..first.len()).map(|guest| self.group(guest)).collect();
        let mut queue = VecDeque::from([first]);
        while let Some(places) = queue.pop_front() {
            if self.left(&places) == 0 {
                return true;
            }
            for (group, to) in
                groups.iter().flat_map(|group| (self.leaving..self.hosts.len()).map(move |to| (group, to)))
            {
                if let Some(next) = self.after(&places, group, to)
                    && !std::mem::replace(&mut seen[number(&next)], true)
                {
                    queue.push_back(next);
                }
            }
        }
        false
    }

    /// The same for the planner.
    pub fn hosts(&self) -> Vec<Host> {
        let name = |host: usize| format!("h{host}");
        let guest = |(n, row): (usize, &GuestRow)| Guest {
            name: n.to_string(),
            cores: 0.1,
            memory_mib: row.size << 10,
            used_mib: None,
            disks_mib: 0,
            rules: Constraints {
                only: row.only.iter().map(|host| name(*host)).collect(),
                apart: row.apart.map(|label| label.to_string()),
                together: row.together.map(|label| label.to_string()),
                stay: row.stay,
                ..Constraints::default()
            },
            hold: None,
        };
        let host = |(at, size): (usize, &u64)| {
            let guests = self.guests.iter().enumerate().filter(|(_, row)| row.at == at).map(guest).collect();
            let mut host = Host::new(name(at), Some(64.0), Some(size << 10), guests);
            if at < self.leaving {
                host.evacuate();
            }
            host
        };
        self.hosts.iter().enumerate().map(host).collect()
    }
}

/// Number of guests not evacuated after 15 simulated minutes of decentralised planning.
fn simulated(cluster: &Cluster, seed: u64) -> usize {
    let mut site = enforcing(cluster.hosts.len(), 64, 0, seed);
    for (at, host) in cluster.hosts().into_iter().enumerate() {
        site.hosts[at].memory_mib = cluster.hosts[at] << 10;
        for Guest { name, cores, memory_mib, rules, .. } in host.guests {
            let guest = crate::Guest { rules, ..crate::Guest::new(name, cores, memory_mib) };
            site.start_guest(at, guest, false).expect("libvirt runs");
        }
    }
    site.run_for(30_000);
    (0..cluster.leaving).for_each(|host| site.admit(host, Admission::Evacuating));
    let left =
        |site: &crate::Site| site.hosts[..cluster.leaving].iter().map(|host| host.domains().count()).sum();
    site.run_until(900_000, |site| left(site) == 0);
    left(&site)
}

/// Measures the share of guests left behind in this many solvable random clusters.
pub fn each_for_itself(clusters: usize) -> Vec<Row> {
    let mut random = StdRng::seed_from_u64(2);
    let (mut seen, mut leaving, mut left) = (0, 0, 0);
    while seen < clusters {
        let cluster = Cluster::random(&mut random);
        let places: Vec<usize> = cluster.guests.iter().map(|row| row.at).collect();
        if cluster.left(&places) > 0 && cluster.is_solvable() {
            seen += 1;
            leaving += cluster.left(&places);
            left += simulated(&cluster, seen as u64);
        }
    }
    let name = format!("{clusters} small clusters, each host decides for itself: guests left behind");
    vec![
        Row::new(name, Some(left as f64 / leaving as f64 * 100.0), AtMost(1.0), "%")
            .figure("evacuation.left"),
    ]
}
