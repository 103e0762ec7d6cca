//! Hosts as admins have reported them: cloud managers' shares, quotas, little cores, memory on one node.

use super::world::host::{Load, guest_id};
use super::world::{Priorities, SHARES, World, vcpu};
use std::sync::Arc;
use trimtab_base::topology::{Cpu, CpuSet, Topology};
use trimtab_base::units::GuestId;
use trimtab_tuner::decision::Mode;
use trimtab_tuner::identify::{Bottleneck, GuestRole};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::{GuestMeta, Psi};

fn world(cpus: u32) -> World {
    World::new(cpus, Priorities::CgroupV1, Mode::Enforce, 1)
}

/// A guest without Trimtab metadata.
fn guest(w: &mut World, name: &str, load: Load, vcpus: u32) -> GuestId {
    w.guest_with(name, load, vcpus, GuestMeta::default())
}

/// A value that was there before Trimtab.
fn found(w: &mut World, guest: GuestId, knob: Knob, value: KnobValue) {
    w.host.guests.get_mut(&guest).unwrap().knobs.insert(knob, value.clone());
    w.lint.truth.insert((guest, knob), value);
}

/// The work done per second: CPU time weighted by core speed.
fn work(w: &mut World, guests: &[GuestId], seconds: u32) -> Vec<f64> {
    let before: Vec<f64> = guests.iter().map(|g| w.host.guests[g].work_ns).collect();
    w.seconds(seconds);
    let done = |(g, before): (&GuestId, f64)| (w.host.guests[g].work_ns - before) / 1e9 / f64::from(seconds);
    guests.iter().zip(before).map(done).collect()
}

/// Apache CloudStack 3923; OpenStack Nova gives 1024 for each vCPU.
#[test]
fn shares_that_a_cloud_manager_gave_are_weights() {
    for (cpus, shares, others) in [(4, 4096, Load::Burner), (2, 8192, Load::Writer)] {
        let mut w = world(cpus);
        let big = guest(&mut w, "big", Load::Burner, cpus);
        found(&mut w, big, SHARES, KnobValue::Number(shares));
        for name in ["s1", "s2", "s3", "s4"] {
            guest(&mut w, name, others, 1);
        }
        w.seconds(180);
        let known = &w.engine.host().guests[&big];
        assert_eq!(
            (known.weight(), &known.knobs.values[&SHARES]),
            (shares as u32, &KnobValue::Number(shares)),
            "{}",
            w.story()
        );
        w.assert_clean();
    }
}

/// bwks/grifter 69: `vcpu_quota`, on a host with idle CPUs.
#[test]
fn a_quota_is_no_contention() {
    let mut w = world(4);
    let limited = guest(&mut w, "limited", Load::Burner, 1);
    guest(&mut w, "other", Load::Burner, 1);
    w.host.guests.get_mut(&limited).unwrap().quota = Some(0.3);
    w.seconds(60);
    let found = &w.engine.host().guests[&limited].finding;
    assert_eq!(found.bottleneck, Bottleneck::Quota, "{found:?}");
    assert_eq!(w.writes, 0, "{}", w.story());
}

/// systemd 23299: shares of 2 beside 4096 on one CPU. schedstat tells of a wait only when it ends.
#[test]
fn who_starves_is_not_idle() {
    let mut w = World::new(2, Priorities::CgroupV1, Mode::Observe, 1);
    w.host.books_late = true;
    let (victim, hog) = (guest(&mut w, "victim", Load::Burner, 1), guest(&mut w, "hog", Load::Burner, 1));
    for (id, shares) in [(victim, 2), (hog, 4096)] {
        found(&mut w, id, vcpu(0), KnobValue::Cpus(CpuSet::one(0)));
        found(&mut w, id, SHARES, KnobValue::Number(shares));
    }
    w.seconds(6);
    for _ in 0..40 {
        w.seconds(1);
        let found = &w.engine.host().guests[&victim].finding;
        assert!(found.role.is_active() && found.speed.is_some_and(|speed| speed < 0.1), "{found:?}");
    }
}

/// canonical/lxd 16404: CPU time says nothing of the core that it was spent on.
#[test]
fn nobody_is_moved_to_a_little_core_and_called_faster() {
    let mut w = world(4);
    let slow = [(0, 400), (1, 400)].into();
    w.host.topology = Arc::new(Topology { slow, ..Topology::flat(4) });
    let all = ["a", "b"].map(|name| guest(&mut w, name, Load::Burner, 1));
    w.host.crowd(2);
    w.seconds(3);
    let before = work(&mut w, &all, 3);
    w.seconds(40);
    let after = work(&mut w, &all, 5);
    assert!(
        after.iter().zip(&before).all(|(after, before)| *after >= 0.98 * before),
        "{before:?} {after:?} {}",
        w.story()
    );
    assert!(after.iter().sum::<f64>() > 1.5, "there are two big cores: {after:?} {}", w.story());
}

/// OpenNebula/one 3256: two nodes of two cores, all memory on the first.
#[test]
fn vcpus_stay_at_their_memory() {
    let mut w = world(4);
    let cpu = |cpu| Cpu { cpu, core: cpu, llc: cpu / 2 * 2, package: cpu / 2, node: cpu / 2 };
    w.host.topology = Arc::new(Topology { cpus: (0..4).map(cpu).collect(), ..Topology::default() });
    let all = ["a", "b"].map(|name| guest(&mut w, name, Load::Burner, 1));
    for id in all {
        w.host.guests.get_mut(&id).unwrap().memory = [(0, 1 << 30)].into();
    }
    w.host.crowd(0);
    w.seconds(45);
    assert!(!w.at_originals(), "both were on one CPU: {}", w.story());
    for id in all {
        let KnobValue::Cpus(cpus) = &w.host.guests[&id].knobs[&vcpu(0)] else { panic!("no affinity") };
        assert!(cpus.iter().all(|cpu| cpu < 2), "{cpus} is at the other node: {}", w.story());
    }
}

/// axboe/liburing 943, ocaml-multicore/eio 862: a thread that waits for io_uring counts as blocked on I/O, though nothing is read.
#[test]
fn who_waits_for_io_uring_is_idle() {
    let mut w = World::new(2, Priorities::CgroupV1, Mode::Observe, 1);
    let idle = guest(&mut w, "idle", Load::Idle, 2);
    for second in 1..=10 {
        w.host.run_ms(1000);
        let mut sample = w.host.sample(true);
        let seen = sample.guests.get_mut(&idle).unwrap();
        seen.psi.io = Some(Psi { some_us: second * 1_000_000, full_us: None });
        seen.threads.iter_mut().for_each(|thread| thread.blkio_ns = Some(second * 1_000_000_000));
        w.engine.observe(sample);
    }
    assert_eq!(w.engine.host().guests[&idle].finding.role, GuestRole::Idle);
}

/// OpenStack Nova gave 1024 shares for each vCPU on control groups v2, too, where the default is 100; older definitions have 1024.
#[test]
fn shares_of_v1_are_the_default_on_v2() {
    // Either all guests have v1-style shares, or just one does.
    for old in [["writer", "a", "b"].as_slice(), &["a"], &["writer"]] {
        let mut w = World::new(2, Priorities::CgroupV2, Mode::Enforce, 1);
        let heavy = GuestMeta { weight: Some(2048), ..GuestMeta::default() };
        let writer = w.guest_with("writer", Load::Writer, 1, heavy);
        let plain = GuestMeta { independent: true, ..GuestMeta::default() };
        let burners = ["a", "b"].map(|name| w.guest_with(name, Load::Burner, 2, plain.clone()));
        for name in old {
            found(&mut w, guest_id(name), SHARES, KnobValue::Number(1024));
        }
        let before = w.measure(writer, 5).0;
        let least = (0..12).map(|_| w.measure(writer, 5).0).fold(f64::INFINITY, f64::min);
        let after = w.measure(writer, 10).0;
        let told = format!("{old:?}: {before:.3e}, {least:.3e}, {after:.3e}\n{}", w.story());
        assert!(burners.iter().all(|guest| w.engine.host().guests[guest].weight() == 1024), "{told}");
        // A guest that had ten times the shares by mistake is not entitled to keep them.
        assert!(old == ["writer"] || (least >= 0.7 * before && after >= 1.3 * before), "{told}");
        w.assert_clean();
    }
}
