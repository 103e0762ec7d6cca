//! What the loop makes of the cluster's events and effects. The decisions between them are tested in trimtab-sim.

use super::*;
use crate::cluster::link::LinkEvent;
use crate::cluster::member::{Keys, Member};
use crate::config::Config;
use crate::control_loop::cluster::ClusterOptions;
use crate::handle::OrderRequest;
use crate::libvirt::metadata::of_domain;
use crate::machine::MachineEvent;
use crate::moves::MoveEvent;
use trimtab_cluster::command::ClusterCommand;
use trimtab_cluster::config::{ClusterMode, ClusterSection};
use trimtab_cluster::controller::{self, Done, Interval};
use trimtab_cluster::controller::{Call, Ticket};
use trimtab_cluster::health::{Kind, Reading};
use trimtab_cluster::link::{Origin, Report};
use trimtab_cluster::peer::HostId;
use trimtab_cluster::plan::Guest;
use trimtab_cluster::promise::{MoveId, Needs, Question};
use trimtab_cluster::settle::Mark;
use trimtab_cluster::summary::Admission;
use trimtab_cluster::wire::{Message, Wire};
use trimtab_tuner::sample::BlockSample;

const KEYS: Keys = Keys { used: [1; 32], next: None };
const OWN: HostId = HostId(1);
/// A move from another host to this one.
const MARK: Mark = Mark { id: MoveId { host: HostId(2), boot: 1, count: 1 }, to: OWN, autostart: false };
/// A time at which room is promised.
const NOW: MonoNs = MonoNs(20_000_000_000);

fn member() -> Rig {
    let (address, (known, admission, runs_on)) = (([10, 0, 0, 1], 7246).into(), Default::default());
    let member = Member { host: OWN, name: None, boot: 1, address, known, keys: KEYS, admission, runs_on };
    let mut rig = Rig::new();
    rig.control.cluster = Cluster::new(ClusterOptions::default(), Ok(Some(member)), Vec::new());
    rig.control.begin(MonoNs(0), UnixMs(1), "ok".to_owned());
    rig
}

/// The other host sends a request.
fn hear(rig: &mut Rig, message: Message) {
    let frame = Wire::new(MARK.id.host, 1, KEYS.ciphers()).seal(Some(OWN), message, [1; 24]);
    let origin = Origin { connection: 1, address: [10, 0, 0, 2].into() };
    rig.control.on_link(NOW, UnixMs(1), LinkEvent::Report(Report::Question(origin, 7, frame)));
}

fn marked() -> GuestMetadata {
    let mut read = nothing();
    read.0.mark = Some(MARK);
    read
}

fn status_call(work: &[Work]) -> Option<Ticket> {
    work.iter().find_map(|it| if let Work::Call(ticket, Call::Status(A)) = it { Some(*ticket) } else { None })
}

#[test]
fn a_reload_reaches_the_controller() {
    let mut rig = Rig::new();
    let cluster = ClusterSection { mode: ClusterMode::Enforce, ..ClusterSection::default() };
    rig.control.reconfigure(MonoNs(1), UnixMs(1), Config { cluster, ..Config::default() });
    assert_eq!(rig.control.cluster.options().settings.mode, ClusterMode::Enforce);
}

#[test]
fn a_command_is_answered_once_it_is_saved_and_a_refusal_at_once() {
    let admit = |rig: &mut Rig| {
        let (reply, answer) = oneshot::channel();
        let command = ClusterCommand::Admit(Admission::Cordoned, None);
        (rig.control.on_request(NOW, UnixMs(1), Request::Cluster(command, reply)), answer)
    };
    assert!(matches!(admit(&mut Rig::new()).1.try_recv(), Ok(Err(RequestError::Conflict(_)))));
    let (work, mut answer) = admit(&mut member());
    assert_eq!(answer.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    assert!(has(
        &work,
        |it| matches!(it, Work::SaveMember(Some(it), Some(_)) if it.admission == Admission::Cordoned)
    ));
}

#[test]
fn an_order_outlasts_a_client_that_has_gone() {
    let mut rig = member();
    let wait = |rig: &mut Rig| {
        let (reply, order) = oneshot::channel();
        rig.control.on_request(NOW, UnixMs(1), Request::Order(OrderRequest::Next(reply)));
        order
    };
    drop(wait(&mut rig));
    hear(&mut rig, Message::Order(vec![8]));
    assert_eq!(wait(&mut rig).try_recv(), Ok(Ok((1, vec![8]))));
}

#[test]
fn a_mark_opens_a_move_that_is_shown_at_once_and_keeps_the_tuner_away_until_it_ends() {
    let mut rig = member();
    rig.connect();
    let state = |rig: &Rig| (rig.view.borrow().cluster.moves.len(), rig.control.guests[&A].migrating);
    let ticket = status_call(&rig.metadata(A, Ok(marked()))).unwrap();
    assert_eq!(state(&rig), (1, true));
    let work = rig.control.on_move(NOW, UnixMs(1), MoveEvent::Done(ticket, Done::Status(None)));
    assert_eq!(state(&rig), (0, false));
    assert!(has(&work, |it| matches!(it, Work::RecordMove(it) if it.seconds.is_some())));
}

#[test]
fn a_late_read_of_the_mark_does_not_reopen_a_refused_move() {
    let mut rig = member();
    // This leaves a metadata query in flight.
    rig.connect();
    rig.control.carry_out(NOW, UnixMs(1), controller::Effect::ReadAgain(A), &mut Vec::new());
    let again = rig.metadata(A, Ok(marked()));
    assert_eq!(status_call(&again), None);
    assert!(has(&again, |work| matches!(work, Work::QueryGuest(_, _, GuestQuery::Metadata))));
}

#[test]
fn of_a_guest_that_is_expected_only_the_metadata_is_read() {
    let mut rig = member();
    Arc::make_mut(&mut rig.control.rates).host.cpus.insert(0, 0.0);
    let interval = Interval { memory_kib: Some((4 << 20, 4 << 20)), ..Interval::default() };
    rig.control.tell_cluster(NOW, UnixMs(1), Event::Measured(interval), &mut Vec::new());
    let needs = Needs { copy: true, ..Needs::new_guest(Guest::new("a", 0.1, 128)) };
    hear(&mut rig, Message::Ask(Question::Reserve(MARK.id, needs)));
    rig.control.on_libvirt(NOW, LibvirtEvent::Connected);
    let asked = rig.control.on_guests(Ok(vec![GuestRef { id: A, name: "a".to_owned(), pid: None }]));
    // Any other query would block until the guest has come.
    assert!(matches!(asked[..], [Work::QueryGuest(_, _, GuestQuery::Metadata)]), "{asked:?}");
    rig.now = NOW.after_ms(10_000).0;
    rig.control.report_interval(MonoNs(rig.now), UnixMs(1), &mut Vec::new());
    assert!(has(&rig.tick(), |work| matches!(work, Work::QueryGuest(_, _, GuestQuery::Knobs))));
}

#[test]
fn the_planner_hears_of_a_guests_manager() {
    const XML: &str = "<domain type='kvm'><metadata>\
        <instance xmlns='http://openstack.org/xmlns/libvirt/nova/1.1'/></metadata></domain>";
    let mut rig = member();
    rig.connect();
    rig.metadata(A, Ok((of_domain(XML).unwrap(), nothing().1)));
    rig.tick();
    rig.stats();
    assert_eq!(rig.control.cluster.node().unwrap().guests()[0].rules.manager, Some("OpenStack Nova"));
}

#[test]
fn a_volume_of_a_storage_pool_is_found_on_the_failing_array() {
    const PATH: &str = "/proc/none/a.raw";
    let metadata = |source: &str| {
        let disk = format!("<disk><source {source}/><target dev='vda'/></disk>");
        of_domain(&format!("<domain><devices>{disk}</devices></domain>")).unwrap()
    };
    let mut rig = member();
    rig.connect();
    // The array consists of whatever this machine has under that path.
    let disks = vec![metadata(&format!("file='{PATH}'")).disks.remove(0).device];
    let mut is_endangered_after = |answer: &dyn Fn(&mut TrackedGuest)| {
        answer(rig.control.guests.get_mut(&A).unwrap());
        // A guest is noted only once for each sign, so the sign ends and begins again.
        let [_, work] = [0, 1].map(|value| {
            let sign =
                Reading { disks: disks.clone(), ..Reading::new(Kind::ArrayDegraded, "array md0", value) };
            rig.control.on_machine(NOW, UnixMs(1), MachineEvent::Drives(vec![sign], String::new()))
        });
        format!("{work:?}").contains("a stays on this host, and needs a backup")
    };
    let xml = |guest: &mut TrackedGuest| {
        guest.apply_metadata(Ok((metadata("pool='default' volume='a.raw'"), nothing().1)));
    };
    let stats = |path: Option<&'static str>| {
        move |guest: &mut TrackedGuest| {
            let block = |path: &str| BlockSample {
                name: "vda".to_owned(),
                path: Some(path.to_owned()),
                ..BlockSample::default()
            };
            let blocks = path.map(|path| vec![block(path)]);
            guest
                .apply_stats(GuestStats { name: "a".to_owned(), blocks, ..GuestStats::default() }, MonoNs(0));
        }
    };
    assert!(!is_endangered_after(&xml), "the XML has no path");
    assert!(is_endangered_after(&stats(Some(PATH))), "the statistics have it");
    assert!(is_endangered_after(&stats(None)), "the guest is busy");
    assert!(is_endangered_after(&xml), "the XML is read again");
    assert!(!is_endangered_after(&stats(Some("/dev/none"))), "the volume is elsewhere now");
}
