//! The engine's findings in situations that an admin can create with a few virsh commands.

use super::world::host::Load;
use super::world::{EMULATOR, Priorities, World, iothread, vcpu};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::decision::Mode;
use trimtab_tuner::identify::Bottleneck;
use trimtab_tuner::knob::{Knob, KnobValue};

fn world() -> World {
    World::new(2, Priorities::CgroupV1, Mode::Observe, 1)
}

/// Pins threads from the start, as the guest's XML would.
fn pinned(w: &mut World, guest: GuestId, knobs: &[Knob], cpu: u32) {
    for &knob in knobs {
        let value = KnobValue::Cpus(CpuSet::one(cpu));
        w.host.guests.get_mut(&guest).unwrap().knobs.insert(knob, value.clone());
        w.lint.truth.insert((guest, knob), value);
    }
}

#[test]
fn vcpus_are_pinned_in_whatever_the_emulator_may_do() {
    let mut w = world();
    let guest = w.guest("a", Load::Burner, 2, 1024);
    pinned(&mut w, guest, &[vcpu(0), vcpu(1)], 0);
    w.seconds(8);
    let found = &w.engine.host().guests[&guest].finding;
    assert_eq!(found.bottleneck, Bottleneck::PinnedIn, "{found:?}");
    assert!(found.reason().ends_with("though 1.0 CPUs that it may not use there are idle"), "{found:?}");
}

#[test]
fn service_threads_are_pinned_in_whatever_the_vcpus_may_do() {
    let mut w = world();
    let (writer, burner) = (w.guest("w", Load::Writer, 2, 1024), w.guest("b", Load::Burner, 1, 1024));
    pinned(&mut w, writer, &[EMULATOR, iothread(1)], 0);
    pinned(&mut w, burner, &[vcpu(0)], 0);
    w.seconds(8);
    let found = &w.engine.host().guests[&writer].finding;
    assert_eq!(found.bottleneck, Bottleneck::PinnedIn, "{found:?}");
}

#[test]
fn crowded_and_idle_cpus_are_told_apart() {
    let mut w = world();
    let guest = w.guest("a", Load::Burner, 2, 1024);
    pinned(&mut w, guest, &[vcpu(0), vcpu(1)], 0);
    w.seconds(20);
    let uses = w.engine.cpu_uses();
    let told = uses.iter().map(|u| (u.load.is_over_committed(), u.load.is_idle(), u.guests.len()));
    assert_eq!(told.collect::<Vec<_>>(), [(true, false, 1), (false, true, 0)], "{uses:?}");
    assert_eq!(uses[0].guests[0].0, guest);
}

#[test]
fn what_is_unusual_for_a_load_is_said_and_triggers_nothing() {
    let mut w = World::new(2, Priorities::CgroupV1, Mode::Observe, 1);
    let guest = w.guest("works", Load::Burner, 1, 1024);
    w.guest("a", Load::Burner, 1, 1024);
    w.seconds(150);
    assert_eq!(w.engine.anomaly(guest), None, "{}", w.story());
    w.host.crowd(0);
    w.seconds(20);
    let anomaly = w.engine.anomaly(guest).unwrap_or_default();
    assert!(anomaly.starts_with("waits for CPUs "), "{anomaly}\n{}", w.story());
    assert_eq!(w.notes.iter().filter(|note| note.starts_with("works waits for CPUs")).count(), 1);
    assert_eq!(w.writes, 0);
}

#[test]
fn paused_guests_want_nothing() {
    let mut w = World::new(2, Priorities::CgroupV2, Mode::Observe, 1);
    let ids = ["a", "b", "c"].map(|name| w.guest(name, Load::Burner, 2, 1024));
    w.seconds(8);
    let demand = |w: &World| w.engine.cpu_uses().iter().map(|cpu| cpu.load.demand).sum::<f64>();
    assert!(demand(&w) > 5.0);
    for id in &ids {
        w.host.guests.get_mut(id).unwrap().state = trimtab_tuner::sample::GuestState::Paused;
    }
    for _ in 0..20 {
        w.tick();
        assert_eq!(demand(&w), 0.0);
        assert!(w.engine.host().guests.values().all(|guest| guest.finding.bottleneck == Bottleneck::None));
    }
}
