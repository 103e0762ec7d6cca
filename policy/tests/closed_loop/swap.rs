//! A host whose guests have twice its memory: what is protected from its swap, and what is offloaded to it.

use super::world::host::Load;
use super::world::pages::Pages;
use super::world::{Priorities, World};
use std::sync::Arc;
use trimtab_base::units::GuestId;
use trimtab_tuner::control::memory::{OFFLOADED, PROTECTED};
use trimtab_tuner::decision::Mode;
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::GuestMeta;

/// A job, a database and two idle guests with 8,000 MiB, on a host with 4,100. It has 100 available.
fn overcommitted(reclaim: bool) -> (World, [GuestId; 4]) {
    let mut w = World::new(4, Priorities::CgroupV2, Mode::Enforce, 1);
    (w.host.mem_total_kib, w.host.swap_kib, w.host.step_ns) = (Some(4100 << 10), 8000 << 10, 10_000_000);
    let ids = [
        ("job", Load::Burner, Pages::of_mib(800, 200, 400)),
        ("database", Load::Burner, Pages::of_mib(1500, 500, 1000)),
        ("neighbour", Load::Idle, Pages::of_mib(800, 2200, 40)),
        ("sleeper", Load::Idle, Pages::of_mib(800, 1200, 40)),
    ]
    .map(|(name, load, pages)| {
        let id = w.guest(name, load, 1, 1024);
        w.give_pages(id, pages);
        id
    });
    w.config.memory.reclaim = reclaim;
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
    (w, ids)
}

fn pages(w: &mut World, id: GuestId) -> &mut Pages {
    w.host.guests.get_mut(&id).unwrap().pages.as_mut().unwrap()
}

fn mib(w: &World, knob: Knob, ids: [GuestId; 4]) -> [i64; 4] {
    ids.map(|id| w.host.guests[&id].knobs.get(&knob).and_then(KnobValue::number).unwrap_or(0) >> 10)
}

fn mark(w: &mut World, id: GuestId, change: impl FnOnce(&mut GuestMeta)) {
    change(Arc::make_mut(&mut w.host.guests.get_mut(&id).unwrap().meta));
}

#[test]
fn working_sets_are_protected_for_as_long_as_memory_is_short() {
    let (mut w, ids) = overcommitted(false);
    w.seconds(80);
    assert_eq!(
        [PROTECTED, OFFLOADED].map(|knob| mib(&w, knob, ids)),
        [[500, 1250, 0, 0], [0; 4]],
        "{}",
        w.story()
    );
    // The noise of a measurement changes nothing.
    let writes = w.writes;
    pages(&mut w, ids[1]).working_set = Some(950 << 10);
    w.seconds(30);
    assert_eq!((w.writes, w.decisions().count()), (writes, 1), "{}", w.story());
    w.host.mem_total_kib = Some(12_000 << 10);
    w.seconds(3);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
    w.host.mem_total_kib = Some(4100 << 10);
    w.seconds(30);
    assert_eq!(mib(&w, PROTECTED, ids)[0], 500, "{}", w.story());
    w.assert_clean();
    w.stop(false);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
}

#[test]
fn a_neighbour_that_reads_all_its_memory_gets_what_the_others_leave() {
    let (mut w, ids @ [_, database, neighbour, _]) = overcommitted(false);
    w.seconds(80);
    pages(&mut w, neighbour).wait = 0.8;
    w.seconds(3);
    assert_eq!(mib(&w, PROTECTED, ids), [500, 1250, 1850, 0], "{}", w.story());
    // What it touches while it waits for the swap is not known to fit.
    pages(&mut w, neighbour).working_set = Some(3000 << 10);
    w.seconds(3);
    pages(&mut w, neighbour).wait = 0.0;
    w.seconds(30);
    assert_eq!(mib(&w, PROTECTED, ids), [500, 1250, 1850, 0], "{}", w.story());
    // Guests that have grown share the rest by weight.
    [database, neighbour].into_iter().for_each(|id| pages(&mut w, id).wait = 0.5);
    mark(&mut w, neighbour, |meta| meta.weight = Some(3072));
    w.seconds(3);
    assert_eq!(mib(&w, PROTECTED, ids), [500, 1700, 1400, 0], "{}", w.story());
    [database, neighbour].into_iter().for_each(|id| pages(&mut w, id).wait = 0.0);
    w.seconds(65);
    pages(&mut w, database).working_set = Some(1200 << 10);
    w.seconds(3);
    assert_eq!(mib(&w, PROTECTED, ids), [500, 2000, 0, 0], "the last change was too recent");
    w.seconds(7);
    assert_eq!(mib(&w, PROTECTED, ids), [500, 1500, 0, 0], "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_guest_that_wakes_up_comes_before_one_that_rests() {
    let (mut w, ids @ [_, _, neighbour, sleeper]) = overcommitted(false);
    w.seconds(80);
    pages(&mut w, neighbour).wait = 0.8;
    w.seconds(3);
    pages(&mut w, neighbour).wait = 0.0;
    w.seconds(3);
    // Its working set is still that of its sleep, and it has not waited for the swap yet.
    w.host.set_load(sleeper, Load::Burner);
    w.seconds(6);
    assert_eq!(mib(&w, PROTECTED, ids), [500, 1250, 0, 1850], "{}", w.story());
    w.assert_clean();
}

#[test]
fn working_sets_that_no_longer_fit_share_the_memory_by_weight() {
    let (mut w, ids @ [job, ..]) = overcommitted(false);
    mark(&mut w, job, |meta| meta.weight = Some(512));
    w.seconds(80);
    // Processes of the host have taken all but 1,000 MiB.
    for (id, mib) in ids.into_iter().zip([300, 700, 0, 0]) {
        let pages = pages(&mut w, id);
        (pages.resident, pages.swapped) = (mib << 10, pages.swapped + pages.resident - (mib << 10));
    }
    w.host.mem_total_kib = Some(1100 << 10);
    w.seconds(3);
    assert_eq!(mib(&w, PROTECTED, ids), [300, 600, 0, 0], "{}", w.story());
    w.assert_clean();
}

#[test]
fn nothing_is_protected_at_the_cost_of_a_guest_that_cannot_be() {
    let (mut w, ids @ [job, _, _, sleeper]) = overcommitted(false);
    mark(&mut w, sleeper, |meta| meta.excluded = true);
    pages(&mut w, job).working_set = None;
    w.seconds(100);
    assert_eq!(mib(&w, PROTECTED, ids), [1000, 1250, 0, 0], "what is unmeasured counts whole\n{}", w.story());
    w.host.set_load(sleeper, Load::Burner);
    pages(&mut w, job).wait = 0.5;
    w.seconds(20);
    assert_eq!(mib(&w, PROTECTED, ids), [0; 4], "{}", w.story());
    let why = w.engine.why_nothing(job).unwrap_or_default();
    assert!(why.contains("sleeper would pay for that (excluded"), "{why}");
    w.assert_clean();
}

#[test]
fn a_protection_of_the_admins_stays() {
    let (mut w, ids) = overcommitted(false);
    w.seconds(80);
    w.admin_sets(ids[0], PROTECTED, KnobValue::Number(64 << 10));
    pages(&mut w, ids[1]).working_set = Some(1200 << 10);
    w.seconds(40);
    assert_eq!(mib(&w, PROTECTED, ids), [64, 1500, 0, 0], "{}", w.story());
    w.assert_clean();
}

#[test]
fn nothing_happens_with_plenty_without_swap_or_unmeasured() {
    let cases: [fn(&mut World); 3] = [
        |w| w.host.mem_total_kib = Some(12_000 << 10),
        |w| w.host.swap_kib = 0,
        |w| w.host.guests.values_mut().flat_map(|it| &mut it.pages).for_each(|it| it.working_set = None),
    ];
    for case in cases {
        let (mut w, _) = overcommitted(true);
        case(&mut w);
        w.seconds(60);
        assert_eq!(w.writes, 0, "{}", w.story());
    }
}

#[test]
fn cold_pages_are_offloaded_in_small_steps_until_the_host_has_room() {
    let (mut w, ids) = overcommitted(true);
    let mut before = [0; 4];
    for _ in 0..40 {
        w.seconds(10);
        let now = mib(&w, OFFLOADED, ids);
        assert!(now.iter().zip(before).all(|(now, before)| (0..=48).contains(&(now - before))), "{now:?}");
        before = now;
    }
    // 22 % of 4,100 MiB, less the 100 that it had.
    assert!((798..=802).contains(&before.iter().sum::<i64>()), "{before:?}\n{}", w.story());
    assert!(before[2] > 2 * before[1], "the coldest give most: {before:?}");
    w.config.memory.take_below_pct = 90.0;
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
    w.seconds(600);
    let left = ids.map(|id| pages(&mut w, id).resident >> 10);
    assert!(
        left.iter().zip([500, 1250, 50, 50]).all(|(left, need)| (need..need + 70).contains(left)),
        "{left:?}"
    );
    w.assert_clean();
    w.stop(false);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
}

#[test]
fn no_page_is_offloaded_from_a_guest_that_stalls_or_is_pinned_or_beyond_the_swap() {
    let (mut w, ids @ [job, _, neighbour, sleeper]) = overcommitted(true);
    w.host.swap_kib = 4500 << 10;
    w.host.guests.get_mut(&job).unwrap().card = Some(0);
    mark(&mut w, sleeper, |meta| meta.memory_min_mib = Some(800));
    while mib(&w, OFFLOADED, ids)[2] < 100 {
        w.seconds(1);
        assert!(w.host.now_ns < 200_000_000_000, "{}", w.story());
    }
    pages(&mut w, neighbour).wait = 0.02;
    let stalled = mib(&w, OFFLOADED, ids)[2];
    w.seconds(60);
    assert_eq!(mib(&w, OFFLOADED, ids)[2], stalled, "{}", w.story());
    pages(&mut w, neighbour).wait = 0.0;
    w.seconds(200);
    let [job, database, neighbour, sleeper] = mib(&w, OFFLOADED, ids);
    assert!(
        job + sleeper == 0 && (396..=400).contains(&(database + neighbour)),
        "{database} {neighbour}\n{}",
        w.story()
    );
    w.assert_clean();
}

#[test]
fn a_guest_that_the_kernel_does_not_swap_is_not_asked_again_and_again() {
    let (mut w, ids) = overcommitted(true);
    pages(&mut w, ids[2]).may_swap = false;
    w.seconds(300);
    let [.., neighbour, sleeper] = mib(&w, OFFLOADED, ids);
    assert!(neighbour < 100 && sleeper > 400, "{neighbour} {sleeper}\n{}", w.story());
}

#[test]
fn a_protection_is_no_limit_outlasts_a_missing_measurement_and_stays_away_when_reverted() {
    let (mut w, ids) = overcommitted(false);
    w.host.guests.get_mut(&ids[0]).unwrap().quota = Some(0.5);
    w.seconds(80);
    ids.into_iter().for_each(|id| pages(&mut w, id).working_set = None);
    w.seconds(20);
    assert_eq!(mib(&w, PROTECTED, ids), [500, 1250, 0, 0], "{}", w.story());
    assert!(!w.engine.host().guests[&ids[0]].limited);
    let decision = w.decisions().next().unwrap().clone();
    w.command(Command::Revert(Box::new(decision)));
    w.seconds(100);
    assert_eq!(mib(&w, PROTECTED, ids), [0; 4], "{}", w.story());
}

#[test]
fn a_protection_that_cannot_be_set_is_tried_ever_less_often() {
    let (mut w, ids) = overcommitted(false);
    w.refuse.insert((ids[0], PROTECTED));
    w.seconds(600);
    assert!((2..=5).contains(&w.decisions().count()), "{}", w.story());
}
