//! Writers that share a disk which is too slow for all of them.

use super::hosts;
use super::world::host::{DISK, Load};
use super::world::{Priorities, QUOTA, World};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::disk::NO_LIMIT;
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::identify::Bottleneck;
use trimtab_tuner::knob::{KnobValue, Name};
use trimtab_tuner::rules::{Rule, Rules};

const WEIGHTS: [u32; 3] = [768, 512, 256];

fn writers(weights: [u32; 3]) -> (World, [GuestId; 3]) {
    let mut w = World::new(8, Priorities::CgroupV1, Mode::Enforce, 1);
    w.host.shared_disk = Some(40e6);
    let names = ["a", "b", "c"];
    let ids = std::array::from_fn(|i| w.guest(names[i], Load::Writer, 1, weights[i]));
    (w, ids)
}

/// Each guest's bytes per second over the next `seconds`.
fn rates(w: &mut World, ids: [GuestId; 3], seconds: u32) -> [f64; 3] {
    let bytes = |w: &World| ids.map(|id| w.host.guests[&id].bytes);
    let before = bytes(w);
    w.seconds(seconds);
    let after = bytes(w);
    std::array::from_fn(|i| (after[i] - before[i]) as f64 / f64::from(seconds))
}

/// Each guest's throughput relative to its weighted share.
fn parts(rates: [f64; 3], weights: [u32; 3]) -> [f64; 3] {
    let (rate, weight) = (rates.iter().sum::<f64>(), f64::from(weights.iter().sum::<u32>()));
    std::array::from_fn(|i| rates[i] / rate / (f64::from(weights[i]) / weight))
}

fn limit(w: &World, id: GuestId) -> i64 {
    w.host.guests[&id].knobs[&DISK].number().unwrap()
}

#[test]
fn a_slow_disk_is_shared_by_weight() {
    let (mut w, ids) = writers(WEIGHTS);
    let before = rates(&mut w, ids, 5);
    assert_eq!(w.engine.host().guests[&ids[0]].finding.bottleneck, Bottleneck::Disk);
    w.seconds(60);
    assert!(w.decisions().any(|d| d.verdict == Verdict::Accepted), "{}", w.story());
    let after = rates(&mut w, ids, 20);
    let off = parts(after, WEIGHTS).map(|part| (part - 1.0).abs()).into_iter().fold(0.0, f64::max);
    assert!(off <= 0.08, "{before:?} -> {after:?}\n{}", w.story());
    assert!(after.iter().sum::<f64>() >= 0.95 * before.iter().sum::<f64>(), "{before:?} -> {after:?}");
    w.assert_clean();
}

#[test]
fn nobody_is_limited_where_cpus_and_not_the_disk_are_short() {
    let mut w = World::new(2, Priorities::CgroupV1, Mode::Enforce, 1);
    w.host.shared_disk = Some(2e9);
    let ids = std::array::from_fn(|i| w.guest(["a", "b", "c"][i], Load::Writer, 1, WEIGHTS[i]));
    let before = rates(&mut w, ids, 5);
    w.seconds(60);
    let after = rates(&mut w, ids, 20);
    assert!(ids.iter().all(|&id| limit(&w, id) == NO_LIMIT), "{}", w.story());
    assert!(after.iter().sum::<f64>() >= 0.97 * before.iter().sum::<f64>(), "{before:?} -> {after:?}");
    w.assert_clean();
}

#[test]
fn nobody_stays_limited_on_a_disk_that_has_become_faster_than_the_cpus() {
    let mut w = World::new(2, Priorities::CgroupV1, Mode::Enforce, 1);
    w.host.shared_disk = Some(40e6);
    let ids: [_; 3] = std::array::from_fn(|i| w.guest(["a", "b", "c"][i], Load::Writer, 1, WEIGHTS[i]));
    w.seconds(60);
    assert!((1..40_000_000).contains(&limit(&w, ids[2])), "{}", w.story());
    w.host.shared_disk = Some(2e9);
    w.seconds(15);
    let limited = |w: &World| ids.iter().any(|&id| (1..2_000_000_000).contains(&limit(w, id)));
    assert!(!limited(&w), "{}", w.story());
    let mut limited_s = 0;
    for _ in 0..900 {
        w.seconds(1);
        limited_s += u32::from(limited(&w));
    }
    assert!(limited_s <= 90, "limited for {limited_s} s\n{}", w.story());
    w.assert_clean();
}

#[test]
fn a_disk_that_has_become_faster_and_is_still_full_is_shared_by_weight_again() {
    let (mut w, ids) = writers(WEIGHTS);
    w.seconds(60);
    w.host.shared_disk = Some(70e6);
    w.seconds(600);
    let after = rates(&mut w, ids, 300);
    assert!(parts(after, WEIGHTS).iter().all(|part| (part - 1.0).abs() < 0.15), "{after:?}\n{}", w.story());
    assert!(after.iter().sum::<f64>() >= 63e6, "{after:?}\n{}", w.story());
    w.assert_clean();
}

#[test]
fn what_one_leaves_the_others_get_until_it_comes_back() {
    let (mut w, ids) = writers(WEIGHTS);
    w.seconds(60);
    w.host.set_load(ids[0], Load::Idle);
    w.seconds(5);
    let [_, b, c] = rates(&mut w, ids, 10);
    assert!(b + c >= 36e6 && (b / c / 2.0 - 1.0).abs() < 0.15, "{b} {c}\n{}", w.story());
    w.host.set_load(ids[0], Load::Writer);
    w.seconds(5);
    let again = parts(rates(&mut w, ids, 10), WEIGHTS);
    assert!(again.iter().all(|part| (part - 1.0).abs() < 0.15), "{again:?}\n{}", w.story());
    w.assert_clean();
}

#[test]
fn nothing_is_limited_without_need() {
    // Equal weights get equal parts anyway; a lone writer has nobody to share with.
    let (mut w, _) = writers([1024; 3]);
    w.seconds(120);
    assert_eq!(w.writes, 0, "{}", w.story());
    let (mut w, ids) = writers(WEIGHTS);
    w.host.set_load(ids[1], Load::Idle);
    w.host.set_load(ids[2], Load::Idle);
    w.seconds(60);
    assert_eq!(w.writes, 0, "{}", w.story());
}

#[test]
fn limits_end_with_the_daemon_and_the_admins_are_left() {
    let (mut w, ids) = writers(WEIGHTS);
    w.seconds(60);
    assert!(limit(&w, ids[2]) > NO_LIMIT, "{}", w.story());
    w.stop(true);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());

    let (mut w, ids) = writers(WEIGHTS);
    w.admin_sets(ids[0], DISK, KnobValue::Number(5_000_000));
    w.seconds(60);
    assert_eq!(limit(&w, ids[0]), 5_000_000);
    assert_eq!(w.engine.host().guests[&ids[0]].finding.bottleneck, Bottleneck::DiskLimit, "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_disk_that_hangs_does_not_drag_the_limits_down() {
    let (mut w, ids) = writers(WEIGHTS);
    w.seconds(60);
    let before = rates(&mut w, ids, 10);
    w.host.hang_disk(10);
    w.seconds(15);
    let after = rates(&mut w, ids, 5);
    assert!(after.iter().sum::<f64>() >= 0.9 * before.iter().sum::<f64>(), "{before:?} -> {after:?}");
    assert!(parts(after, WEIGHTS).iter().all(|part| (part - 1.0).abs() < 0.15), "{after:?}\n{}", w.story());
    w.assert_clean();
}

#[test]
fn a_limit_ends_with_its_disk_and_where_another_one_comes() {
    let (mut w, ids) = writers(WEIGHTS);
    w.seconds(60);
    assert!(ids.iter().all(|&id| limit(&w, id) > NO_LIMIT), "{}", w.story());
    // The first guest's disk is unplugged.
    let gone = w.host.guests.get_mut(&ids[0]).unwrap();
    gone.disks = 0;
    gone.knobs.remove(&DISK);
    // The second guest starts using two disks. The third gets an unused cloud-init disk.
    w.host.guests.get_mut(&ids[1]).unwrap().disks = 2;
    w.host.guests.get_mut(&ids[2]).unwrap().has_seed = true;
    w.seconds(20);
    assert!(w.host.guests[&ids[0]].holdings.knobs.is_empty(), "{}", w.story());
    let several = "disk: it uses several disks (vda, vdb), so its share of one device is not known";
    assert_eq!(ids.map(|id| w.engine.not_tuned(id)), [None, Some(several.to_owned()), None]);
    assert_eq!(limit(&w, ids[1]), NO_LIMIT, "{}", w.story());
    assert!(limit(&w, ids[2]) > NO_LIMIT, "{}", w.story());
    w.stop(true);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
}

#[test]
fn limits_follow_the_load_in_whichever_second_long_ticks_fall() {
    for phase in 0..2 {
        let (mut w, ids) = writers(WEIGHTS);
        w.seconds(60 + phase);
        let before = limit(&w, ids[1]);
        w.host.set_load(ids[0], Load::Idle);
        for _ in 0..6 {
            w.pass(1);
            w.tick();
        }
        let after = limit(&w, ids[1]);
        assert!(before > 0 && (after == NO_LIMIT || after > before * 3 / 2), "{phase}: {before} -> {after}");
    }
}

#[test]
fn a_guest_that_comes_during_a_trial_leaves_no_limit_behind() {
    for delay in 0..6 {
        let (mut w, ids) = writers(WEIGHTS);
        while w.decisions().next().is_none() {
            w.tick();
        }
        w.seconds(delay);
        let late = w.guest("late", Load::Idle, 1, 1024);
        w.seconds(60);
        let kept: Vec<_> = w.decisions().filter(|it| it.verdict.is_in_force()).cloned().collect();
        assert!(!kept.is_empty(), "{}", w.story());
        w.command(Command::Pause);
        for decision in kept {
            w.command(Command::Revert(Box::new(decision)));
        }
        w.seconds(20);
        assert!(ids.iter().chain([&late]).all(|&id| limit(&w, id) == NO_LIMIT), "{delay}\n{}", w.story());
    }
}

#[test]
fn a_guest_that_only_computes_does_not_count_in_the_shares_of_its_disk() {
    let (mut w, ids) = writers(WEIGHTS);
    w.host.set_load(ids[0], Load::Burner);
    w.seconds(120);
    let [_, b, c] = rates(&mut w, ids, 20);
    assert!((b / c / 2.0 - 1.0).abs() < 0.15, "{b} {c}\n{}", w.story());
    assert!(!w.story().contains("reverted"), "{}", w.story());
}

#[test]
fn a_guest_keeps_its_share_while_another_of_its_knobs_goes_back() {
    let (mut w, ids) = writers(WEIGHTS);
    w.seconds(60);
    w.host.set_load(ids[0], Load::Idle);
    w.seconds(6);
    let rule = Rule { guests: "b".parse().unwrap(), cpu_max: Some(4.0), ..Rule::default() };
    let capped: Rules = [(Name::new("cap"), rule)].into();
    // Rounds of an odd length, because only every second tick fits.
    for (rules, seconds) in [(&capped, 3), (&Rules::new(), 2)].repeat(2) {
        w.set_rules(rules, &[QUOTA]);
        for _ in 0..seconds {
            w.seconds(1);
            assert!((1..30_000_000).contains(&limit(&w, ids[2])), "{}", w.story());
        }
    }
}

#[test]
fn more_cpu_time_is_not_tried_for_a_guest_at_its_disk_limit() {
    let [free, limited] = [NO_LIMIT, 10_000_000].map(|limit| {
        let mut w = World::new(2, Priorities::CgroupV1, Mode::Enforce, 1);
        w.host.shared_disk = Some(2e9);
        let writer = hosts::start_demo_writer(&mut w, Some(2048));
        hosts::guest(&mut w, writer).knobs.insert(DISK, KnobValue::Number(limit));
        for name in ["a", "b"] {
            w.guest(name, Load::Burner, 2, 1024);
        }
        w.seconds(20);
        w.decisions().count()
    });
    assert!(free > 0 && limited == 0, "{free} and {limited} decisions");
}

#[test]
fn a_short_dip_does_not_end_the_sharing_but_a_long_one_does() {
    let (mut w, ids) = writers(WEIGHTS);
    w.seconds(60);
    let is_shared = |w: &World| (1..100_000_000).contains(&limit(w, ids[0]));
    hosts::guest(&mut w, ids[0]).cost *= 30.0;
    let dip = rates(&mut w, ids, 3);
    assert!(dip[0] < 10e6 && is_shared(&w), "{dip:?}\n{}", w.story());
    let total: f64 = rates(&mut w, ids, 5).iter().sum();
    assert!(total > 0.9 * 40e6 && !is_shared(&w), "{total}\n{}", w.story());
}

#[test]
fn the_disk_is_tried_first_for_a_guest_that_it_holds_back() {
    let mut w = World::new(2, Priorities::CgroupV1, Mode::Observe, 1);
    w.host.shared_disk = Some(80e6);
    let writer = w.guest("a", Load::Writer, 1, 2048);
    w.guest("b", Load::Writer, 1, 1024);
    for name in ["c0", "c1", "c2"] {
        w.guest(name, Load::Burner, 2, 1024);
    }
    w.seconds(40);
    assert_eq!(w.engine.host().guests[&writer].finding.bottleneck, Bottleneck::Disk);
    w.command(Command::SetMode(Mode::Enforce));
    w.seconds(10);
    assert_eq!(w.decisions().next().map(|it| it.recipe.as_str()), Some("share-disk"), "{}", w.story());
}
