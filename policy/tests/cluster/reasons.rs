//! What the planner rules out.

use std::collections::BTreeSet;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_cluster::node::{Node, Setup};
use trimtab_cluster::own::{GuestSnapshot, HostSnapshot};
use trimtab_cluster::peer::{HostId, Peer};
use trimtab_cluster::plan::{self, Constraints, Guest, Hold, Host};
use trimtab_cluster::wire::{Keys, Message, Wire};

#[test]
fn a_group_stays_together_where_most_summaries_are_old() {
    let keys = Keys::new(&[7; 32], None);
    let own = Peer { host: HostId(0), boot: 1, rejoins: 0, address: ([10, 0, 0, 1], 7246).into() };
    let setup = Setup {
        own,
        name: "h0".to_owned(),
        keys: keys.clone(),
        known: BTreeSet::new(),
        window_s: 300.0,
        seed: [1; 32],
    };
    let (mut node, later) = (Node::new(MonoNs(0), setup), MonoNs(0).after_ms(20_000));
    let rules = Constraints { together: Some("shop".to_owned()), ..Constraints::default() };
    let guest = Guest { rules: rules.clone(), ..Guest::new("g", 1.0, 10 << 10) };
    for (host, at, guests) in [(1, MonoNs(0), vec![guest.clone()]), (2, later, Vec::new())] {
        let summary = Host::new(format!("h{host}"), Some(32.0), Some(100 << 10), guests).summary;
        let frame = Wire::new(HostId(host), 1, keys.clone()).seal(None, Message::Summary(summary), [1; 24]);
        node.on_frame(at, &frame).unwrap();
    }
    let (id, name) = (GuestId([1; 16]), "here".to_owned());
    let here = GuestSnapshot {
        id,
        name,
        memory_mib: 1,
        used_mib: None,
        disks_mib: 0,
        rules,
        run_s: 0.0,
        wait_s: 0.0,
        moved_by_other: false,
    };
    node.observe(later, HostSnapshot { guests: vec![here], ..HostSnapshot::default() });
    let why = node.place(later, &guest).why.unwrap();
    assert!(why.contains("h1 has sent no recent summary"), "{why}");
}

#[test]
fn a_named_cpu_goes_to_other_models_unless_libvirt_has_refused_them() {
    for (has_named_cpu, refused, expected) in [(false, 9, None), (true, 1, Some("2")), (true, 2, Some("1"))] {
        let host = |model: u32| {
            let mut host = Host::new(model.to_string(), Some(8.0), Some(8192), Vec::new());
            host.summary.cpu_model = model;
            host
        };
        let (mut hosts, mut guest) = ([0, 1, 2].map(host), Guest::new("g", 1.0, 1024));
        guest.rules.has_named_cpu = has_named_cpu;
        guest.rules.incompatible_cpus.insert(refused);
        hosts[0].guests.push(guest);
        hosts[0].evacuate();
        assert_eq!(plan::whole(hosts.into(), 0).moves.first().map(|it| it.to.as_str()), expected);
    }
}

#[test]
fn a_swapping_host_accepts_only_evacuees() {
    let mut host = Host::new("a".to_owned(), Some(8.0), Some(8192), Vec::new()).summary;
    host.memory_wait = 0.5;
    let fits = |must| plan::check_fit(&host, &Guest::new("g", 1.0, 1024), must).is_ok();
    assert!(fits(true) && !fits(false));
}

/// The number of moves planned for an evacuee that fits only if a guest, changed by `change`, leaves one of the other hosts.
fn moves_for_a_large_evacuee(hosts: usize, change: fn(&mut Guest)) -> usize {
    let host = |number: usize| {
        let guest = Guest::new(format!("g{number}"), 1.0, if number == 0 { 80 } else { 30 });
        Host::new(format!("h{number}"), Some(8.0), Some(100), vec![guest])
    };
    let mut hosts: Vec<Host> = (0..hosts).map(host).collect();
    hosts[0].evacuate();
    hosts[1..].iter_mut().for_each(|host| change(&mut host.guests[0]));
    plan::whole(hosts, 0).moves.len()
}

#[test]
fn guests_move_aside_in_a_cluster_too_large_to_search() {
    assert_eq!(moves_for_a_large_evacuee(40, |_| {}), 2);
}

#[test]
fn managed_guests_and_those_moved_back_do_not_move_aside() {
    assert_eq!(moves_for_a_large_evacuee(3, |guest| guest.hold = Some(Hold::Rests)), 2);
    assert_eq!(moves_for_a_large_evacuee(3, |guest| guest.rules.manager = Some("Nova")), 0);
    assert_eq!(moves_for_a_large_evacuee(3, |guest| guest.hold = Some(Hold::MovedByOther)), 0);
}
