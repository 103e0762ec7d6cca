//! Guests on simulated hosts: what they want and get of the CPUs, and how they move.
//!
//! A host gives each guest the same share of what it wants; the rest of the time the guest waits. Moves go as in the daemon: the first one
//! of a plan, after the target has promised room, one copy in and one out at a time, for as long as was predicted.

use super::{S, World};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_policy::cluster::node::Dispatch;
use trimtab_policy::cluster::own::{GuestSnapshot, HostSnapshot};
use trimtab_policy::cluster::plan::{Constraints, Move};
use trimtab_policy::cluster::promise::{Answer, MoveId, Question};
use trimtab_policy::cluster::room::Memory;
use trimtab_policy::cluster::summary::Admission;
use trimtab_policy::cluster::wire::Message;
use trimtab_policy::units::GuestId;

/// How often hosts look at their guests.
const LOOK: u64 = 10 * S;

/// One guest.
pub(crate) struct Load {
    pub(crate) host: usize,
    pub(crate) memory_mib: u64,
    /// Cores that it wants now.
    pub(crate) wants: f64,
    pub(crate) rules: Constraints,
    run_s: f64,
    wait_s: f64,
}

/// A migration in progress.
struct Transfer {
    guest: usize,
    to: usize,
    id: MoveId,
    ends: u64,
}

/// All guests of a world.
pub(crate) struct Guests {
    pub(crate) all: Vec<Load>,
    pub(crate) cores: f64,
    pub(crate) memory_mib: u64,
    /// Hosts with another size.
    pub(crate) sizes: BTreeMap<usize, u64>,
    /// Hosts that are being evacuated.
    pub(crate) leaving: BTreeSet<usize>,
    /// Moves that were done.
    pub(crate) moved: u32,
    /// Total time that the guests of each host have waited for memory.
    pub(crate) memory_wait_s: BTreeMap<usize, f64>,
    transfers: BTreeMap<usize, Transfer>,
}

impl Guests {
    /// Creates an empty set of guests, for hosts of this size.
    pub(crate) fn new(cores: f64, memory_mib: u64) -> Self {
        let (sizes, leaving, transfers, memory_wait_s) = Default::default();
        Self { all: Vec::new(), cores, memory_mib, sizes, leaving, moved: 0, memory_wait_s, transfers }
    }

    pub(crate) fn add(&mut self, host: usize, wants: f64, memory_mib: u64) {
        let rules = Constraints::default();
        self.all.push(Load { host, memory_mib, wants, rules, run_s: 0.0, wait_s: 0.0 });
    }

    /// Cores wanted on each host.
    pub(crate) fn wanted(&self, hosts: usize) -> Vec<f64> {
        let mut wanted = vec![0.0; hosts];
        self.all.iter().for_each(|guest| wanted[guest.host] += guest.wants);
        wanted
    }

    /// Advances the simulation to `end`, one host snapshot at a time.
    pub(crate) fn run_until(&mut self, world: &mut World, end: u64) {
        while world.now.0 < end {
            let step = LOOK.min(end - world.now.0);
            world.run_until(world.now.0 + step);
            self.work(world.hosts.len(), step as f64 / S as f64);
            self.arrive(world);
            self.look(world);
            self.begin(world);
        }
    }

    fn work(&mut self, hosts: usize, seconds: f64) {
        let wanted = self.wanted(hosts);
        for guest in &mut self.all {
            let share = (self.cores / wanted[guest.host]).min(1.0);
            guest.run_s += guest.wants * share * seconds;
            guest.wait_s += guest.wants * (1.0 - share) * seconds;
        }
    }

    fn look(&self, world: &mut World) {
        let mut here: Vec<Vec<GuestSnapshot>> = world.hosts.iter().map(|_| Vec::new()).collect();
        for (number, guest) in self.all.iter().enumerate() {
            here[guest.host].push(GuestSnapshot {
                id: id(number),
                name: format!("g{number}"),
                memory_mib: guest.memory_mib,
                used_mib: None,
                disks_mib: 0,
                rules: guest.rules.clone(),
                run_s: guest.run_s,
                wait_s: guest.wait_s,
                moved_by_other: false,
            });
        }
        for (host, guests) in here.into_iter().enumerate() {
            let used: u64 = guests.iter().map(|guest| guest.memory_mib).sum();
            let total_mib = *self.sizes.get(&host).unwrap_or(&self.memory_mib);
            let is_leaving = self.leaving.contains(&host);
            let snapshot = HostSnapshot {
                cores: Some(self.cores),
                memory: Some(Memory { total_mib, free_mib: total_mib - used }),
                admission: if is_leaving { Admission::Evacuating } else { Admission::Open },
                guests,
                may_move_guests: true,
                outgoing: self.transfers.get(&host).map(|copy| format!("g{}", copy.guest)),
                memory_wait_s: self.memory_wait_s.get(&host).copied().unwrap_or_default(),
                ..HostSnapshot::default()
            };
            let now = world.now;
            world.hosts[host].node.observe(now, snapshot);
            world.follow(host);
        }
    }

    /// Starts the first move of each plan whose host sends none yet.
    fn begin(&mut self, world: &mut World) {
        for from in 0..world.hosts.len() {
            let plans = std::mem::take(&mut world.hosts[from].plans);
            let first = plans.last().and_then(|plan| plan.moves.first());
            let Some(first) = first.filter(|_| !self.transfers.contains_key(&from)) else { continue };
            if let Some(copy) = Self::ask(world, from, first) {
                self.transfers.insert(from, copy);
            }
        }
    }

    fn ask(world: &mut World, from: usize, it: &Move) -> Option<Transfer> {
        let number = |name: &str| name[1..].parse::<usize>().ok();
        let (guest, to, now) = (number(&it.guest)?, number(&it.to)?, world.now);
        let id = world.hosts[from].node.next_move_id();
        let node = &mut world.hosts[from].node;
        let (host, needs) = node.needs(now, it)?;
        let (_, question) = node.seal_request(host, Message::Ask(Question::Reserve(id, needs)))?;
        let Dispatch::Reply(answer) = world.hosts[to].node.on_request(now, &question).ok()? else {
            return None;
        };
        let answer = world.hosts[from].node.on_answer(now, &answer).ok()?;
        if answer != Message::Answer(Answer::Promised(id)) {
            return None;
        }
        world.hosts[to].node.mark_incoming(id);
        Some(Transfer { guest, to, id, ends: now.0 + (it.predicted_s? * S as f64) as u64 })
    }

    fn arrive(&mut self, world: &mut World) {
        let now = world.now;
        let done: Vec<usize> =
            self.transfers.iter().filter(|(_, copy)| copy.ends <= now.0).map(|(from, _)| *from).collect();
        for from in done {
            let Some(copy) = self.transfers.remove(&from) else { continue };
            let guest = &mut self.all[copy.guest];
            // A new qemu counts from 0.
            (guest.host, guest.run_s, guest.wait_s) = (copy.to, 0.0, 0.0);
            world.hosts[copy.to].node.end_incoming(now, copy.id, Some(id(copy.guest)));
            self.moved += 1;
        }
    }
}

fn id(number: usize) -> GuestId {
    GuestId((number as u128).to_be_bytes())
}
