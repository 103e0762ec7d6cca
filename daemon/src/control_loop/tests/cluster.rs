//! Hosts of a cluster without a network: each order of one is a report to another, at once.

use super::*;
use crate::cluster::link::LinkEvent;
use crate::config::{ClusterMode, ClusterSection, Config};
use crate::control_loop::cluster::{Cluster, ClusterOptions};
use crate::handle::{ClusterCommand, KeyStep};
use crate::libvirt::metadata::of_domain;
use crate::moves::{MoveEvent, Outcome, Stage};
use std::net::SocketAddr;
use trimtab_policy::cluster::link::{LinkCommand, Origin, Report};
use trimtab_policy::cluster::own::HostSnapshot;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::plan::{Guest, Move, MovePlan};
use trimtab_policy::cluster::promise::{MoveId, Needs, Question};
use trimtab_policy::cluster::room::Memory;
use trimtab_policy::cluster::settle::Mark;
use trimtab_policy::cluster::summary::Admission;
use trimtab_policy::cluster::wire::Message;

const A: usize = 0;
const B: usize = 1;

struct World {
    hosts: Vec<Cluster>,
    /// What each has on disk.
    disks: Vec<Option<Member>>,
    /// Reported by each, and blocked by nobody here.
    strangers: Vec<u32>,
    now: u64,
}

type Asked = oneshot::Receiver<Result<String, RequestError>>;

fn address(host: usize) -> SocketAddr {
    ([10, 0, 0, host as u8 + 1], 7246).into()
}

impl World {
    fn new(count: usize) -> Self {
        let host = |n| ClusterOptions { name: format!("host{n}"), ..ClusterOptions::default() };
        let hosts = (0..count).map(|n| Cluster::new(host(n), Ok(None), Vec::new())).collect();
        Self { hosts, disks: vec![None; count], strangers: vec![0; count], now: 0 }
    }

    /// Two hosts in one cluster, and its key.
    fn pair() -> (Self, String) {
        let mut world = Self::new(2);
        world.command(A, ClusterCommand::Init { address: address(A) }).unwrap();
        let keys = world.keys();
        world.join(B, &keys).unwrap();
        (world, keys)
    }

    fn command(&mut self, host: usize, command: ClusterCommand) -> Result<String, RequestError> {
        let (reply, mut answer): (_, Asked) = oneshot::channel();
        let work = self.hosts[host].on_command(MonoNs(self.now), UnixMs(0), command, reply);
        self.follow(host, work);
        answer.try_recv().expect("an answer")
    }

    fn join(&mut self, host: usize, keys: &str) -> Result<String, RequestError> {
        let (to, address, keys) = (address(A), address(host), keys.to_owned());
        self.command(host, ClusterCommand::Join { to, address, keys })
    }

    fn keys(&self) -> String {
        self.disks[A].as_ref().unwrap().keys.to_string()
    }

    fn tell(&mut self, host: usize, report: Report) {
        let event = LinkEvent::Report(report);
        let work = self.hosts[host].on_link(MonoNs(self.now), UnixMs(0), event);
        self.follow(host, work);
    }

    fn follow(&mut self, host: usize, work: Vec<Work>) {
        let origin = Origin { connection: host as u32, address: address(host).ip() };
        let at = |to: SocketAddr| (0..self.hosts.len()).find(|host| address(*host) == to);
        let mut reports = Vec::new();
        for item in work {
            match item {
                Work::ConnectLink(_) => reports.push((host, Report::Listening)),
                Work::SaveMember(member, done) => {
                    self.disks[host] = member;
                    done.map(|(reply, text)| reply.send(Ok(text)));
                }
                Work::Link(LinkCommand::BadFrame(_)) => self.strangers[host] += 1,
                Work::Link(LinkCommand::Send(to, frame)) => {
                    reports.extend(at(to).map(|to| (to, Report::Frame(origin, frame))));
                }
                // The answer finds its way by the asker's number: here the number of the host.
                Work::Link(LinkCommand::Ask { number, to, frame, .. }) => match at(to) {
                    Some(to) => {
                        reports.push((to, Report::Question(origin, (host as u32) << 16 | number, frame)));
                    }
                    None => reports.push((host, Report::Answer(number, Err("nobody there".to_owned())))),
                },
                Work::Link(LinkCommand::Reply(number, answer)) => {
                    let answer = answer.ok_or_else(|| "no answer".to_owned());
                    reports.push(((number >> 16) as usize, Report::Answer(number & 0xffff, answer)));
                }
                _ => {}
            }
        }
        for (to, report) in reports {
            self.tell(to, report);
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds * 10 {
            self.now += 100_000_000;
            for host in 0..self.hosts.len() {
                let mut work = Vec::new();
                self.hosts[host].on_timeout(MonoNs(self.now), UnixMs(0), &mut work);
                self.follow(host, work);
            }
        }
    }

    fn sees(&self) -> Vec<usize> {
        self.hosts.iter().map(|host| host.view().peers.len()).collect()
    }
}

#[test]
fn hosts_join_and_leave() {
    let mut world = World::new(3);
    assert_eq!(world.hosts[A].view().state, "alone");
    let text = world.command(A, ClusterCommand::Init { address: address(A) }).unwrap();
    assert!(text.contains("trimtabctl cluster join 10.0.0.1:7246"), "{text}");
    let again = world.command(A, ClusterCommand::Init { address: address(A) });
    assert!(matches!(again, Err(RequestError::Conflict(_))));
    let keys = world.keys();
    for host in [1, 2] {
        world.join(host, &keys).unwrap();
    }
    world.wait(2);
    assert_eq!((world.sees(), world.hosts[A].view().state), (vec![2, 2, 2], "ok".to_owned()));
    world.wait(10);
    let known = |world: &World| world.disks[A].as_ref().unwrap().known.len();
    assert_eq!(known(&world), 2, "for the next start");
    world.command(B, ClusterCommand::Leave).unwrap();
    assert_eq!((world.sees(), &world.disks[B]), (vec![1, 0, 1], &None));
    assert_eq!(world.hosts[B].view().plan.why.as_deref(), Some("this host is in no cluster"));
    assert!(matches!(world.command(B, ClusterCommand::Leave), Err(RequestError::Conflict(_))));
}

#[test]
fn who_has_another_key_stays_out_and_is_as_before() {
    let mut world = World::new(2);
    world.command(A, ClusterCommand::Init { address: address(A) }).unwrap();
    let error = world.join(B, &"ab".repeat(32)).unwrap_err().to_string();
    assert!(error.starts_with("10.0.0.1:7246 does not let this host in: no answer"), "{error}");
    assert_eq!((world.strangers[A], world.hosts[B].view().state), (1, "alone".to_owned()));
    assert!(matches!(world.join(B, "x"), Err(RequestError::InvalidArgs(_))));
    // Nobody is there.
    let (keys, own) = (world.keys(), address(B));
    let error = world.command(B, ClusterCommand::Join { to: address(9), address: own, keys }).unwrap_err();
    assert!(error.to_string().contains("nobody there"), "{error}");
}

#[test]
fn a_member_that_joins_again_in_vain_stays_one() {
    let (mut world, keys) = World::pair();
    world.wait(2);
    let (reply, mut answer): (_, Asked) = oneshot::channel();
    let elsewhere = ClusterCommand::Join { to: address(A), address: address(7), keys: keys.clone() };
    world.hosts[B].on_command(MonoNs(world.now), UnixMs(0), elsewhere, reply);
    let away = LinkEvent::Disconnected("cannot listen on 10.0.0.8:7246".to_owned());
    let work = world.hosts[B].on_link(MonoNs(world.now), UnixMs(0), away);
    assert!(answer.try_recv().unwrap().is_err());
    world.follow(B, work);
    world.wait(20);
    assert_eq!((world.sees(), world.hosts[B].view().address), (vec![1, 1], Some(address(B))));
    assert_eq!((world.strangers[A], world.hosts[B].view().state), (0, "ok".to_owned()));

    // Addresses that nobody else can reach, and this host itself.
    for bad in [address(A), ([127, 0, 0, 1], 7246).into(), ([0, 0, 0, 0], 7246).into()] {
        let refused =
            world.command(B, ClusterCommand::Join { to: address(A), address: bad, keys: keys.clone() });
        assert!(matches!(refused, Err(RequestError::InvalidArgs(_))), "{bad}: {refused:?}");
    }
    let foreign = world.command(B, ClusterCommand::RotateKey(KeyStep::Take("ab".repeat(32))));
    assert!(matches!(foreign, Err(RequestError::InvalidArgs(_))), "{foreign:?}");
    assert_eq!(world.disks[B].as_ref().unwrap().keys.to_string(), keys);
}

#[test]
fn the_key_changes_while_all_hear_each_other() {
    let (mut world, _) = World::pair();
    let rotate = |world: &mut World, host, step| world.command(host, ClusterCommand::RotateKey(step));
    assert!(rotate(&mut world, A, KeyStep::Make).unwrap().contains("rotate-key --key FILE"));
    let both = world.keys();
    rotate(&mut world, A, KeyStep::Make).unwrap();
    assert_eq!(world.keys(), both, "asked twice it neither makes another key nor uses this one");
    world.wait(6);
    let refused = rotate(&mut world, A, KeyStep::Use);
    assert!(
        matches!(&refused, Err(RequestError::Conflict(text)) if text.ends_with(": host1")),
        "{refused:?}"
    );
    rotate(&mut world, B, KeyStep::Take(both.clone())).unwrap();
    world.wait(2);
    rotate(&mut world, A, KeyStep::Use).unwrap();
    world.wait(20);
    let new = format!("{}\n", both.lines().nth(1).unwrap());
    let on_disk = |host: usize| world.disks[host].as_ref().unwrap().keys.to_string();
    assert_eq!((on_disk(A), on_disk(B)), (new.clone(), new));
    assert_eq!((world.sees(), world.strangers.clone()), (vec![1, 1], vec![0, 0]));
}

#[test]
fn a_link_that_is_away_is_said_and_ends_a_join() {
    let mut world = World::new(1);
    let (reply, mut answer): (_, Asked) = oneshot::channel();
    let init = ClusterCommand::Init { address: address(A) };
    world.hosts[A].on_command(MonoNs(0), UnixMs(0), init, reply);
    world.hosts[A].on_link(MonoNs(0), UnixMs(0), LinkEvent::Disconnected("no socket".to_owned()));
    assert_eq!(answer.try_recv().unwrap(), Err(RequestError::Failed("no socket".to_owned())));
    assert_eq!(world.hosts[A].view().state, "alone");
    // A member that was there before stays one.
    world.command(A, ClusterCommand::Init { address: address(A) }).unwrap();
    world.hosts[A].on_link(MonoNs(0), UnixMs(0), LinkEvent::Disconnected("gone".to_owned()));
    assert_eq!(world.hosts[A].view().state, "gone");
    world.tell(A, Report::Listening);
    assert_eq!(world.hosts[A].view().state, "ok");
}

#[test]
fn in_mode_advise_the_journal_names_each_guest_once() {
    let settings = ClusterSection { mode: ClusterMode::Advise, ..ClusterSection::default() };
    let mut cluster =
        Cluster::new(ClusterOptions { settings, ..ClusterOptions::default() }, Ok(None), Vec::new());
    let plan = |guests: &[&str]| {
        let it = |guest: &&str| Move {
            guest: (*guest).to_owned(),
            from: None,
            to: "b".to_owned(),
            why: "a is short of CPU".to_owned(),
            gain_cores: None,
            predicted_s: None,
            predicted_downtime_ms: None,
        };
        MovePlan { moves: guests.iter().map(it).collect(), ..MovePlan::default() }
    };
    let mut notes = |guests: &[&str]| {
        let mut work = Vec::new();
        cluster.advise(UnixMs(0), &plan(guests), &mut work);
        format!("{work:?}").matches("should run on b: a is short of CPU").count()
    };
    assert_eq!(
        [notes(&["x"]), notes(&["x", "y"]), notes(&["x"]), notes(&[]), notes(&["x"])],
        [1, 1, 0, 0, 1]
    );
}

#[test]
fn a_reload_allows_and_forbids_moves() {
    let mut rig = Rig::new();
    for mode in [ClusterMode::Enforce, ClusterMode::Advise] {
        let cluster = ClusterSection { mode, ..ClusterSection::default() };
        rig.control.reconfigure(MonoNs(1), UnixMs(1), Config { cluster, ..Config::default() });
        assert_eq!(rig.control.host_snapshot(MonoNs(1)).may_move_guests, mode == ClusterMode::Enforce);
    }
}

#[test]
fn a_late_read_of_the_mark_does_not_reopen_a_refused_move() {
    let (mut world, _) = World::pair();
    let mut rig = Rig::new();
    // This leaves a metadata query in flight.
    rig.connect();
    rig.control.cluster = world.hosts.remove(A);
    let host = rig.control.cluster.node.as_ref().unwrap().own().host;
    let mark = Mark { id: MoveId { host, boot: 1, count: 1 }, to: HostId(host.0 ^ 1), autostart: false };
    let (guest, mut read) = (GuestId([1; 16]), nothing());
    read.0.mark = Some(mark);
    let settles = |work: &[Work]| has(work, |work| matches!(work, Work::SpawnMoveTask(..)));
    assert!(settles(&rig.metadata(guest, Ok(read.clone()))));
    // A second read is in flight when the move ends.
    rig.control.on_libvirt(MonoNs(1), LibvirtEvent::Metadata(guest));
    rig.control.on_move(MonoNs(2), UnixMs(2), MoveEvent::Ended(guest, Outcome::Refused("full".to_owned())));
    let again = rig.metadata(guest, Ok(read));
    assert!(!settles(&again));
    assert!(has(&again, |work| matches!(work, Work::QueryGuest(_, _, GuestQuery::Metadata))));
}

#[test]
fn a_target_follows_a_move_through_all_attempts_and_no_further() {
    let (mut world, _) = World::pair();
    let memory = Some(Memory { total_mib: 4096, free_mib: 4096 });
    let idle = HostSnapshot { cores: Some(4.0), memory, ..HostSnapshot::default() };
    world.hosts[B].node.as_mut().unwrap().observe(MonoNs(0), idle);
    world.wait(11);
    let [host, to] = [A, B].map(|at| world.disks[at].as_ref().unwrap().host);
    let mark = Mark { id: MoveId { host, boot: 1, count: 1 }, to, autostart: false };
    let needs = Needs { copy: true, expected_s: 7.0, ..Needs::new_guest(Guest::new("a", 1.0, 128)) };
    let mut work = Vec::new();
    world.hosts[A].ask(to, Message::Ask(Question::Reserve(mark.id, needs)), oneshot::channel().0, &mut work);
    world.follow(A, work);
    let (mut rig, now, guest) = (Rig::new(), MonoNs(world.now), GuestId([1; 16]));
    rig.control.cluster = world.hosts.remove(B);
    rig.control.on_libvirt(now, LibvirtEvent::Connected);
    let asked = rig.control.on_guests(Ok(vec![GuestRef { id: guest, name: "a".to_owned() }]));
    // Any other query would block until the guest has come.
    assert!(matches!(asked[..], [Work::QueryGuest(_, _, GuestQuery::Metadata)]));
    for outcome in [Outcome::Gone, Outcome::Moved] {
        rig.control.on_mark(now, UnixMs(1), guest, mark);
        assert_eq!(rig.control.cluster.moves.view()[0].expected_s, Some(7.0), "{outcome:?}");
        rig.control.on_move(now, UnixMs(1), MoveEvent::Ended(guest, outcome));
    }
    rig.control.on_move(now, UnixMs(1), MoveEvent::Waiting(guest, mark));
    assert!(!rig.control.cluster.moves.is_any_open());
    rig.now = now.0;
    assert!(has(&rig.tick(), |work| matches!(work, Work::QueryGuest(_, _, GuestQuery::Knobs))));
}

#[test]
fn only_a_host_that_has_a_copy_adopts_it() {
    let (mut world, _) = World::pair();
    let mut rig = Rig::new();
    rig.connect();
    rig.control.cluster = world.hosts.remove(A);
    let own = rig.control.cluster.node.as_ref().unwrap().own().host;
    let id = MoveId { host: own, boot: 1, count: 1 };
    let mark = Mark { id, to: HostId(own.0 ^ 1), autostart: false };
    let guest = GuestId([1; 16]);
    rig.control.on_mark(MonoNs(1), UnixMs(1), guest, mark);
    let mut notes = |stage| {
        let work = rig.control.on_move(MonoNs(1), UnixMs(1), MoveEvent::Stage(guest, stage));
        work.iter().filter(|work| matches!(work, Work::Perform(..))).count()
    };
    // People are told once that it may stand still.
    assert_eq!([Stage::InDoubt, Stage::Settling, Stage::InDoubt].map(&mut notes), [1, 0, 0]);
    assert!(rig.control.adopt("a").is_ok());
    // It has gone, and its only copy is on the other host.
    rig.control.on_guests(Ok(Vec::new()));
    let refused = rig.control.adopt("a");
    assert!(
        matches!(&refused, Err(RequestError::Conflict(why)) if why.contains("has no copy")),
        "{refused:?}"
    );
}

#[test]
fn a_second_host_with_the_same_name_is_refused() {
    let mut world = World::new(2);
    world.hosts[B].around.name = "host0".to_owned();
    world.command(A, ClusterCommand::Init { address: address(A) }).unwrap();
    let error = world.join(B, &world.keys()).unwrap_err().to_string();
    assert!(error.contains("there is a host host0 already"), "{error}");
    assert_eq!(world.sees(), [0, 0]);
}

#[test]
fn the_daemon_reports_the_end_of_an_evacuation() {
    let (mut world, _) = World::pair();
    world.hosts[B]
        .node
        .as_mut()
        .unwrap()
        .observe(MonoNs(0), HostSnapshot { cpu_model: 7, ..HostSnapshot::default() });
    world.wait(6);
    world.command(A, ClusterCommand::Admit(Admission::Evacuating, None)).unwrap();
    let [host, to] = [A, B].map(|at| world.disks[at].as_ref().unwrap().host);
    let (mut rig, now, guest) = (Rig::new(), MonoNs(world.now), GuestId([1; 16]));
    rig.control.cluster = world.hosts.remove(A);
    let after_plans = |rig: &mut Rig, plans| {
        for _ in 0..plans {
            rig.control.update_evacuation(now, true);
            rig.control.start_checks(now, &mut Vec::new());
            rig.control.on_move(now, UnixMs(1), MoveEvent::Leftovers(vec!["b is saved".to_owned()]));
            rig.control.update_evacuation(now, false);
        }
        rig.control.cluster.view().evacuation.unwrap()
    };
    assert!(after_plans(&mut rig, 2).error.is_some(), "without libvirt the host only looks empty");
    rig.connect();
    rig.control.on_mark(
        now,
        UnixMs(1),
        guest,
        Mark { id: MoveId { host, boot: 1, count: 1 }, to, autostart: false },
    );
    assert!(!after_plans(&mut rig, 9).ended, "a guest is moving");
    let why = "operation failed: guest CPU doesn't match specification: missing features: avx512f";
    rig.control.on_move(now, UnixMs(1), MoveEvent::Ended(guest, Outcome::Stayed(why.to_owned())));
    assert_eq!(rig.control.cluster.moves.incompatible_cpus[&guest], [7].into());
    assert!(!after_plans(&mut rig, 1).ended);
    let blocked = after_plans(&mut rig, 1);
    assert_eq!((blocked.ended, blocked.remaining), (true, vec![("a".to_owned(), why.to_owned())]));
    rig.control.on_guests(Ok(Vec::new()));
    let done = after_plans(&mut rig, 1);
    assert_eq!((done.ended, done.remaining.len(), done.error), (true, 0, None));
    assert_eq!(done.left_behind, ["b is saved"]);
}

#[test]
fn a_guest_moves_only_once_it_is_checked_and_that_of_another_manager_only_with_move_managed() {
    const XML: &str = "<domain type='kvm'><metadata>\
        <instance xmlns='http://openstack.org/xmlns/libvirt/nova/1.1'/></metadata></domain>";
    let evacuated_with = |toml: &str, verdict: Result<u64, &str>| {
        let (mut world, _) = World::pair();
        let memory = Some(Memory { total_mib: 4096, free_mib: 4096 });
        let idle = HostSnapshot { cores: Some(4.0), memory, ..HostSnapshot::default() };
        world.hosts[B].node.as_mut().unwrap().observe(MonoNs(0), idle);
        world.wait(6);
        world.command(A, ClusterCommand::Admit(Admission::Evacuating, None)).unwrap();
        let mut rig = Rig { now: world.now, ..Rig::new() };
        std::mem::swap(&mut rig.control.cluster, &mut world.hosts[A]);
        let config = crate::config::from_bytes("trimtab.toml".as_ref(), toml.into()).unwrap();
        rig.control.reconfigure(MonoNs(rig.now), UnixMs(1), config);
        rig.connect();
        rig.answer_all();
        let guest = rig.control.guests.values_mut().next().unwrap();
        guest.apply_metadata(Ok((of_domain(XML).unwrap(), nothing().1)));
        rig.ticks();
        let (now, mut work) = (MonoNs(rig.now + 1), Vec::new());
        rig.control.cluster.on_timeout(now, UnixMs(1), &mut work);
        rig.control.begin_moves(now, UnixMs(1), &mut work);
        assert_eq!(rig.control.cluster.moves.outgoing(), None);
        if let Some((guest, host)) = rig.control.unchecked_move() {
            let verdicts = Ok(vec![(host, verdict.map_err(str::to_owned))]);
            rig.control.on_move(now, UnixMs(1), MoveEvent::Inspected(guest, verdicts));
            rig.control.update_cluster_node(now, &mut work);
            rig.control.on_timeout(now, UnixMs(1));
        }
        rig.control.cluster
    };
    let by_default = evacuated_with("", Ok(0));
    assert_eq!(by_default.moves.outgoing(), None);
    let names_it = by_default.plan.rejected.iter().any(|it| it.why.contains("belongs to OpenStack Nova"));
    assert!(names_it, "{:?}", by_default.plan);
    let refused = evacuated_with("[cluster]\nmove_managed = true\n", Err("no pool"));
    assert_eq!((refused.moves.outgoing(), refused.plan.rejected[0].why.as_str()), (None, "host1: no pool"));
    let allowed = evacuated_with("[cluster]\nmove_managed = true\n", Ok(5));
    assert_eq!(allowed.moves.view()[0].disks_mib, 5);
    assert_eq!(allowed.moves.outgoing(), Some("a"), "{:?}", allowed.plan);
}
