//! Any number of hosts in virtual time: the daemons' own code, over a network that loses frames and can be cut.
//!
//! Must not: know more of a node than its driver does.

pub(crate) mod guests;

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use trimtab_policy::cluster::link::LinkCommand;
use trimtab_policy::cluster::node::{Dispatch, Event, Node, Setup};
use trimtab_policy::cluster::peer::{HostId, Peer};
use trimtab_policy::cluster::plan::MovePlan;
use trimtab_policy::cluster::wire::Keys;
use trimtab_policy::units::MonoNs;

/// One second.
pub(crate) const S: u64 = 1_000_000_000;
const KEY: [u8; 32] = [7; 32];
/// Headers of Ethernet, IP and TCP that each frame costs besides its bytes, and nng's own.
const HEADERS: u64 = 14 + 20 + 32 + 8;

/// A scheduled simulation event.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum What {
    /// A frame arrives.
    Frame(usize, Vec<u8>),
    /// A node has asked to be called.
    Tick(usize),
}

/// One simulated host.
pub(crate) struct Host {
    pub(crate) node: Node,
    /// A dead one neither gets nor sends anything.
    pub(crate) dead: bool,
    pub(crate) boot: u32,
    /// Bytes sent, headers included.
    pub(crate) sent: u64,
    /// Membership events: the time, the peer, and whether it joined.
    pub(crate) news: Vec<(MonoNs, HostId, bool)>,
    /// Its plans that have not been looked at.
    pub(crate) plans: Vec<MovePlan>,
    /// When its node is called next.
    wakes: u64,
}

/// The simulated hosts and network.
pub(crate) struct World {
    pub(crate) now: MonoNs,
    pub(crate) hosts: Vec<Host>,
    /// Share of frames that get lost.
    pub(crate) loss: f64,
    /// Hosts that no frame reaches or leaves.
    pub(crate) cut: BTreeSet<usize>,
    pub(crate) random: StdRng,
    window_s: f64,
    queue: BinaryHeap<Reverse<(u64, u64, What)>>,
    number: u64,
}

fn address(host: usize) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::from_bits(0x0a00_0000 + host as u32)), 4160)
}

fn host_at(address: SocketAddr) -> usize {
    let IpAddr::V4(ip) = address.ip() else { unreachable!("only IPv4 here") };
    (ip.to_bits() - 0x0a00_0000) as usize
}

impl World {
    /// Starts `count` hosts within one second, each with a few random peer addresses.
    pub(crate) fn new(count: usize, loss: f64, window_s: f64, seed: u64) -> Self {
        let mut world = Self {
            now: MonoNs(0),
            hosts: Vec::new(),
            loss,
            cut: BTreeSet::new(),
            random: StdRng::seed_from_u64(seed),
            window_s,
            queue: BinaryHeap::new(),
            number: 0,
        };
        for host in 0..count {
            let node = world.node(host, 1, count);
            world.hosts.push(Host {
                node,
                dead: false,
                boot: 1,
                sent: 0,
                news: Vec::new(),
                plans: Vec::new(),
                wakes: 0,
            });
            let at = world.random.random_range(0..S);
            world.wake(host, at);
        }
        world
    }

    fn node(&mut self, host: usize, boot: u32, count: usize) -> Node {
        let own = Peer { host: HostId(host as u64 + 1), boot, rejoins: 0, address: address(host) };
        let known = (0..10.min(count)).map(|_| address(self.random.random_range(0..count))).collect();
        let setup = Setup {
            own,
            name: format!("h{host}"),
            keys: Keys::new(&KEY, None),
            known,
            window_s: self.window_s,
            seed: self.random.random(),
        };
        Node::new(self.now, setup)
    }

    /// Kills a daemon without a word, or starts it again.
    pub(crate) fn set_dead(&mut self, host: usize, dead: bool) {
        if !dead {
            let boot = self.hosts[host].boot + 1;
            let count = self.hosts.len();
            self.hosts[host].node = self.node(host, boot, count);
            self.hosts[host].boot = boot;
            self.wake(host, self.now.0);
        }
        self.hosts[host].dead = dead;
    }

    fn at(&mut self, at: u64, what: What) {
        self.number += 1;
        self.queue.push(Reverse((at, self.number, what)));
    }

    fn wake(&mut self, host: usize, at: u64) {
        self.hosts[host].wakes = at;
        self.at(at, What::Tick(host));
    }

    /// Advances the simulation to `end`.
    pub(crate) fn run_until(&mut self, end: u64) {
        while self.queue.peek().is_some_and(|Reverse((at, ..))| *at <= end) {
            let Some(Reverse((at, _, what))) = self.queue.pop() else { break };
            self.now = MonoNs(at);
            let host = match what {
                What::Frame(host, bytes) => {
                    if self.hosts[host].dead || self.cut.contains(&host) {
                        continue;
                    }
                    let taken = self.hosts[host].node.on_frame(self.now, &bytes);
                    debug_assert!(taken.is_ok(), "{taken:?}");
                    host
                }
                What::Tick(host) => {
                    // An earlier call has taken the place of this one.
                    if self.hosts[host].dead || self.hosts[host].wakes != at {
                        continue;
                    }
                    self.hosts[host].node.tick(self.now);
                    host
                }
            };
            self.follow(host);
        }
        self.now = MonoNs(end);
    }

    /// Delivers a node's outgoing frames, records its events and schedules its next tick.
    pub(crate) fn follow(&mut self, host: usize) {
        for command in self.hosts[host].node.take_outbox() {
            match command {
                LinkCommand::Send(to, bytes) => {
                    self.hosts[host].sent += bytes.len() as u64 + HEADERS;
                    if !self.cut.contains(&host) && !self.random.random_bool(self.loss) {
                        let late = self.random.random_range(200_000..1_000_000);
                        self.at(self.now.0 + late, What::Frame(host_at(to), bytes));
                    }
                }
                LinkCommand::Ask { to, frame, .. } => self.ask(host, host_at(to), &frame),
                other => unreachable!("{other:?} from a node"),
            }
        }
        while let Some(event) = self.hosts[host].node.next_event() {
            match event {
                Event::Up(peer) => self.hosts[host].news.push((self.now, peer.host, true)),
                Event::Down(peer) => self.hosts[host].news.push((self.now, peer.host, false)),
                Event::Plan(plan) => self.hosts[host].plans.push(plan),
                Event::KeyChanged => {}
            }
        }
        let next = self.hosts[host].node.next_timeout().0.max(self.now.0 + 1);
        if next < self.hosts[host].wakes || self.hosts[host].wakes <= self.now.0 {
            self.wake(host, next);
        }
    }

    /// Delivers a request and its answer without delay.
    fn ask(&mut self, from: usize, to: usize, question: &[u8]) {
        if self.cut.contains(&from) || self.cut.contains(&to) || self.hosts[to].dead {
            return;
        }
        if let Ok(Dispatch::Reply(answer)) = self.hosts[to].node.on_request(self.now, question) {
            let taken = self.hosts[from].node.on_answer(self.now, &answer);
            debug_assert!(taken.is_ok(), "{taken:?}");
            self.follow(to);
        }
    }

    /// Number of peers that a host considers alive.
    pub(crate) fn sees(&self, host: usize) -> usize {
        self.hosts[host].node.peers().count()
    }
}
