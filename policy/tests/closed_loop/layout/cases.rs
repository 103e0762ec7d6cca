//! The life of a layout on one small host without perf events: two nodes, each with two caches of four cores.

use crate::hosts::{self, Shape, during, guest};
use crate::world::host::{Constants, Load};
use crate::world::ram::Ram;
use crate::world::{EMULATOR, World, vcpu};
use std::collections::BTreeSet;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::KnobValue;
use trimtab_tuner::sample::{GuestMeta, ThreadRole};

fn host(numa_balancing: f64) -> World {
    let shape = Shape { cpus: 32, threads_per_core: 2, cores_per_cache: 4, nodes: 2 };
    let mut w = shape.host(Constants { numa_balancing, ..Constants::default() }, 1);
    hosts::deny_perf(&mut w);
    w
}

/// Starts a job that has so many GiB on each node.
fn start(w: &mut World, vcpus: u32, gib: [u64; 2]) -> GuestId {
    let id = hosts::start(w, Load::Ranks, vcpus);
    let it = guest(w, id);
    (it.program.traits.sensitivity, it.program.traits.pressure) = (0.3, 2.0);
    it.memory = (0..).zip(gib).filter(|it| it.1 > 0).map(|(node, gib)| (node, gib << 30)).collect();
    id
}

/// Jobs of 4 and 3 vCPUs on the first node, and one of 4 on the second.
fn laid_out() -> (World, [GuestId; 3]) {
    let mut w = host(0.7);
    let guests = [(4, [8, 0]), (3, [8, 0]), (4, [0, 8])].map(|(vcpus, gib)| start(&mut w, vcpus, gib));
    w.seconds(12);
    assert!(w.engine.layout_in_force().is_some(), "{:?}", w.engine.layout());
    (w, guests)
}

fn cpus(w: &World, id: GuestId) -> CpuSet {
    let it = &w.host.guests[&id];
    (0..it.vcpus).flat_map(|n| it.knobs[&vcpu(n)].cpus().unwrap().iter()).collect()
}

fn nodes(w: &World, id: GuestId) -> Vec<u32> {
    Vec::from_iter(cpus(w, id).iter().map(|cpu| cpu % 16 / 8).collect::<BTreeSet<_>>())
}

fn configure(w: &mut World, change: impl FnOnce(&mut World)) {
    change(w);
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
}

#[test]
fn a_steady_hour_with_a_restart_needs_no_write_and_claims_no_gain() {
    let (mut w, [a, b, c]) = laid_out();
    assert_eq!([a, b, c].map(|id| nodes(&w, id)), [[0], [0], [1]]);
    let sidecore = w.host.guests[&b].knobs[&EMULATOR].cpus().unwrap();
    assert_eq!(sidecore.or(&cpus(&w, a)).or(&cpus(&w, b)).to_string(), "0-7,16-23");
    assert_eq!(sidecore.len(), 2);
    let writes = w.writes;
    let done = during(&mut w, |w| w.seconds(1800));
    w.crash();
    w.seconds(1800);
    assert_eq!((w.writes, w.decisions().count()), (writes, 1), "{}", w.story());
    assert!(done.iter().all(|it| it.gain() > 0.15), "{done:?}");
    assert!(w.engine.host().guests.values().all(|it| it.gain.is_none()));
    w.assert_clean();
}

#[test]
fn a_newcomer_moves_only_the_vcpus_in_its_way_and_a_departure_none() {
    let (mut w, guests) = laid_out();
    let before = guests.map(|id| cpus(&w, id));
    let new = start(&mut w, 4, [0, 8]);
    w.seconds(10);
    let after = guests.map(|id| cpus(&w, id));
    assert_eq!((&after[..2], after[2].and(&before[2]).len()), (&before[..2], 4), "{}", w.story());
    assert_eq!(after[2].or(&cpus(&w, new)).to_string(), "8-15,24-31");
    w.host.stop(new);
    w.host.set_load(guests[0], Load::Idle);
    w.seconds(30);
    assert_eq!(guests.map(|id| cpus(&w, id)), after);
    w.assert_clean();
}

#[test]
fn a_newcomer_never_ends_the_layout() {
    for wait_s in 30..32 {
        let (mut w, _) = laid_out();
        w.seconds(wait_s);
        let new = start(&mut w, 4, [0, 8]);
        w.seconds(10);
        assert_eq!((cpus(&w, new).len(), w.count(Verdict::Reverted)), (8, 0), "{}", w.story());
    }
}

#[test]
fn a_host_that_was_full_waits_for_minutes() {
    let (mut w, _) = laid_out();
    let large = start(&mut w, 24, [4, 4]);
    w.seconds(6);
    w.host.stop(large);
    for (seconds, is_back) in [(280, false), (40, true)] {
        w.seconds(seconds);
        assert_eq!(w.engine.layout_in_force().is_some(), is_back, "{}", w.story());
    }
}

#[test]
fn a_host_that_idle_guests_could_fill_waits_too() {
    let mut w = host(0.7);
    start(&mut w, 4, [8, 0]);
    hosts::start(&mut w, Load::Idle, 16);
    for (seconds, is_set) in [(280, false), (40, true)] {
        w.seconds(seconds);
        assert_eq!(w.engine.layout_in_force().is_some(), is_set, "{}", w.story());
    }
}

#[test]
fn its_outcome_has_what_was_observed() {
    let mut w = host(0.0);
    w.has_perf = true;
    w.sensing = |_, _| ();
    _ = [[8, 0], [0, 8]].map(|gib| start(&mut w, 8, gib));
    w.seconds(80);
    let outcome = &w.decisions().next().unwrap().outcome;
    let figure = |name: &str| {
        let words = Vec::from_iter(outcome.split_once(name).expect(outcome).1.split(' '));
        [words[1], words[3]].map(|it| it.parse::<u32>().unwrap())
    };
    let (local, misses) = (figure("local memory (estimated)"), figure("cache misses"));
    assert!(local[0] < 100 && local[1] == 100 && misses[0] > 500 && misses[1] == 300, "{outcome}");
    assert_eq!(figure("the look before")[1], 0, "{outcome}");
    w.assert_clean();
}

#[test]
fn every_way_out_frees_all_guests() {
    let ways: [fn(&mut World); 8] = [
        |w| configure(w, |w| w.config.placement.layout = false),
        |w| drop(w.command(Command::Revert(Box::new(w.engine.layout_in_force().unwrap().clone())))),
        |w| drop(w.command(Command::SetMode(Mode::Observe))),
        |w| w.stop(false),
        |w| w.restore(None),
        |w| _ = start(w, 24, [4, 4]),
        |w| _ = hosts::start_with(w, Load::Burner, 2, GuestMeta { excluded: true, ..GuestMeta::default() }),
        |w| {
            _ = hosts::start_with(
                w,
                Load::Burner,
                2,
                GuestMeta { is_named_by_user: true, ..GuestMeta::default() },
            );
        },
    ];
    for (n, way) in ways.into_iter().enumerate() {
        let (mut w, _) = laid_out();
        let late = start(&mut w, 2, [0, 8]);
        w.seconds(10);
        assert_eq!(cpus(&w, late).len(), 4);
        way(&mut w);
        w.seconds(6);
        assert!(w.at_originals() && w.count(Verdict::Reverted) == 1, "way {n}: {}", w.story());
        w.assert_clean();
    }
}

#[test]
fn advise_only_records_it() {
    let mut w = host(0.7);
    w.command(Command::SetMode(Mode::Advise));
    start(&mut w, 4, [8, 0]);
    w.seconds(60);
    assert_eq!((w.writes, w.count(Verdict::Advised)), (0, 1), "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_guest_that_waits_beside_idle_cpus_is_set_free() {
    let (mut w, [a, b, _]) = laid_out();
    w.sensing = |tick, sample| {
        let threads = &mut sample.guests.values_mut().next().unwrap().threads;
        let thread = threads.iter_mut().find(|it| it.role == ThreadRole::Vcpu(2)).unwrap();
        let stolen = (tick.clamp(20, 30) - 20) * 80_000_000;
        (thread.run_ns, thread.wait_ns) = (thread.run_ns.map(|ns| ns - stolen), Some(stolen));
    };
    w.seconds(14);
    assert_eq!(cpus(&w, a).len(), 8, "a moment is not enough: {}", w.story());
    w.seconds(5);
    assert_eq!([a, b].map(|id| cpus(&w, id).len()), [32, 6], "{}", w.story());
    w.seconds(70);
    assert_eq!(cpus(&w, a).len(), 8, "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_vcpu_that_sleeps_is_set_free_by_lasting_waits_and_not_by_a_burst() {
    let (mut w, [a, ..]) = laid_out();
    w.sensing = |tick, sample| {
        let threads = &mut sample.guests.values_mut().next().unwrap().threads;
        let thread = threads.iter_mut().find(|it| it.role == ThreadRole::Vcpu(2)).unwrap();
        let off_cpu = (tick.max(14) - 14) * 400_000_000;
        let waited = (tick.clamp(30, 34) - 30 + tick.max(90) - 90) * 200_000_000;
        (thread.run_ns, thread.wait_ns) = (thread.run_ns.map(|ns| ns - off_cpu), Some(waited));
    };
    w.seconds(60);
    assert_eq!(cpus(&w, a).len(), 8, "{}", w.story());
    w.seconds(40);
    assert_eq!(cpus(&w, a).len(), 32, "{}", w.story());
}

#[test]
fn spread_memory_is_gathered_only_if_it_can_follow() {
    for (balancing, gib, expected) in [(0.7, 4, 1), (0.0, 4, 2), (0.7, 30, 2)] {
        let mut w = host(balancing);
        let guests = [(); 2].map(|()| start(&mut w, 8, [gib; 2]));
        w.seconds(240);
        for id in guests {
            let found = (cpus(&w, id).len(), nodes(&w, id).len(), w.host.guests[&id].all_memory().len());
            assert_eq!(found, (16, expected, expected), "{balancing}, {gib} GiB: {}", w.story());
        }
    }
}

#[test]
fn memory_is_not_gathered_soon_after_a_newcomer() {
    let mut w = host(0.7);
    let id = start(&mut w, 8, [4, 4]);
    w.seconds(150);
    start(&mut w, 8, [4, 4]);
    for (seconds, expected) in [(150, 2), (60, 1)] {
        w.seconds(seconds);
        assert_eq!(nodes(&w, id).len(), expected, "{}", w.story());
    }
}

#[test]
fn memory_that_has_vcpus_on_its_node_is_not_called_stuck() {
    let mut w = host(0.7);
    let id = start(&mut w, 16, [16, 0]);
    w.seconds(400);
    assert_eq!(w.host.guests[&id].knobs[&vcpu(0)].cpus().unwrap().len(), 2);
    assert!(!w.story().contains("does not follow"), "{}", w.story());
}

#[test]
fn cells_whose_memory_is_only_guessed_wait_for_their_nodes() {
    let mut w = host(0.7);
    let id = hosts::start(&mut w, Load::Ranks, 16);
    guest(&mut w, id).program.cells = vec![[(0, 8 << 30)].into(), [(1, 8 << 30)].into()];
    w.seconds(170);
    assert_eq!(w.writes, 0, "{}", w.story());
    w.seconds(30);
    let node = |n| w.host.guests[&id].knobs[&vcpu(n)].cpus().unwrap().iter().last().unwrap() % 16 / 8;
    assert!((0..16).all(|n| node(n) == n / 8), "{}", w.story());
}

#[test]
fn huge_pages_on_an_unknown_node_get_no_layout() {
    for gib in [[8, 0], [0, 8]] {
        let mut w = host(0.7);
        let [id, _] = [gib, [0, 8]].map(|gib| start(&mut w, 4, gib));
        let mut ram = Ram::new(8 << 10, 1 << 10, 0);
        ram.is_reserved = true;
        w.give_ram(id, ram);
        w.seconds(400);
        assert_eq!(w.writes, 0, "{}", w.story());
        assert!(w.engine.layout().is_err_and(|why| why.contains("may be on any NUMA node")));
    }
}

#[test]
fn a_cell_goes_to_its_preferred_node_only_if_its_memory_is_there() {
    for second in [0, 1] {
        let mut w = host(0.0);
        let id = hosts::start(&mut w, Load::Ranks, 8);
        let program = &mut guest(&mut w, id).program;
        (program.cells, program.preferred) =
            (vec![[(0, 8 << 30)].into(), [(second, 8 << 30)].into()], vec![0, 1]);
        w.seconds(400);
        assert_eq!(w.writes > 0, second == 1, "{:?}\n{}", w.engine.layout(), w.story());
    }
}

#[test]
fn a_guest_goes_to_the_node_of_its_device_unless_its_memory_is_elsewhere() {
    for (gib, is_drawn) in [([3, 5], true), ([8, 0], false)] {
        let mut w = host(0.7);
        let [id, _, _] = [(4, gib), (3, [8, 0]), (3, [0, 8])].map(|(vcpus, gib)| start(&mut w, vcpus, gib));
        guest(&mut w, id).card = Some(1);
        w.seconds(20);
        assert_eq!(nodes(&w, id) == [1], is_drawn, "{:?}", w.engine.layout());
    }
}

#[test]
fn a_guest_alone_keeps_the_bandwidth_of_all_its_nodes_and_caches() {
    let mut w = host(0.7);
    let id = start(&mut w, 4, [4, 4]);
    w.seconds(20);
    assert!(cpus(&w, id).iter().map(|cpu| cpu / 4).eq(0..8), "{}", cpus(&w, id));
}

#[test]
fn a_guest_leaves_its_memory_only_with_permission_and_returns_if_that_stays() {
    for (may, bytes_per_s, first, last) in [(false, 1 << 30, 0, 0), (true, 1 << 30, 1, 1), (true, 0, 1, 0)] {
        let mut w = host(0.7);
        configure(&mut w, |w| w.config.placement.move_memory = may);
        w.large.as_mut().unwrap().constants.pages_bytes_per_s = bytes_per_s;
        let guests = [5, 3].map(|vcpus| start(&mut w, vcpus, [8, 0]));
        for (seconds, away) in [(15, 0), (200, first), (420, last)] {
            w.seconds(seconds);
            assert_eq!(
                guests.iter().filter(|id| nodes(&w, **id) == [1]).count(),
                away,
                "{may}, {bytes_per_s}: {:?}\n{}",
                w.engine.layout().err(),
                w.story()
            );
        }
        w.assert_clean();
    }
}

#[test]
fn threads_stay_where_they_are_when_their_pins_go() {
    let (mut w, _) = laid_out();
    w.command(Command::SetMode(Mode::Observe));
    assert!(w.at_originals() && during(&mut w, |w| w.pass(10)).iter().all(|it| it.gain() > 0.15));
}

#[test]
fn switched_off_it_is_only_planned() {
    let mut w = host(0.7);
    configure(&mut w, |w| w.config.placement.layout = false);
    let id = start(&mut w, 4, [8, 0]);
    w.seconds(60);
    assert!(w.writes == 0 && w.engine.layout().is_ok_and(|it| it.contains_key(&id)), "{}", w.story());
}

#[test]
fn nobody_gets_the_cores_of_a_guest_that_cannot_leave_them() {
    let (mut w, [.., c]) = laid_out();
    guest(&mut w, c).job_active = true;
    let new = start(&mut w, 4, [0, 8]);
    for _ in 0..20 {
        w.tick();
        assert_eq!(cpus(&w, new).len(), 32, "{}", w.story());
    }
    guest(&mut w, c).job_active = false;
    w.seconds(6);
    assert_eq!(cpus(&w, c).or(&cpus(&w, new)).to_string(), "8-15,24-31");
    w.assert_clean();
}

#[test]
fn pins_without_a_decision_go_when_the_guests_do_not_fit() {
    let (mut w, _) = laid_out();
    w.lint.decisions.clear();
    w.crash();
    start(&mut w, 24, [4, 4]);
    w.seconds(6);
    assert!(w.at_originals(), "{}", w.differences());
}

#[test]
fn pins_without_a_decision_go_while_a_layout_has_to_wait() {
    let (mut w, _) = laid_out();
    hosts::start(&mut w, Load::Idle, 16);
    w.lint.decisions.clear();
    w.crash();
    w.seconds(10);
    assert!(w.at_originals(), "{}", w.differences());
}

#[test]
fn guests_that_start_one_after_the_other_do_not_end_it() {
    let mut w = Shape { cores_per_cache: 2, ..Shape::flat(64) }.host(Constants::default(), 1);
    for _ in 0..25 {
        hosts::start(&mut w, Load::Burner, 1);
        w.seconds(4);
    }
    assert_eq!((w.count(Verdict::Accepted), w.count(Verdict::Reverted)), (1, 0), "{}", w.story());
}

#[test]
fn a_newcomer_does_not_turn_back_memory_that_is_on_its_way() {
    let mut w = host(0.7);
    w.large.as_mut().unwrap().constants.pages_bytes_per_s = 20 << 20;
    let [id, _] = [8, 4].map(|vcpus| start(&mut w, vcpus, [4, 4]));
    w.seconds(200);
    let elsewhere = if nodes(&w, id) == [0] { [0, 2] } else { [2, 0] };
    start(&mut w, 4, elsewhere);
    w.seconds(20);
    assert_eq!(nodes(&w, id).len(), 1, "{}", w.story());
}

#[test]
fn a_pin_that_the_admin_sets_after_the_plan_stays() {
    let (mut w, [_, b, _]) = laid_out();
    w.command(Command::SetMode(Mode::Observe));
    let pin = KnobValue::Cpus(CpuSet::one(31));
    w.admin_sets(b, EMULATOR, pin.clone());
    w.seconds(4);
    w.command(Command::SetMode(Mode::Enforce));
    w.seconds(10);
    assert_eq!((cpus(&w, b).len(), &w.host.guests[&b].knobs[&EMULATOR]), (6, &pin), "{}", w.story());
}
