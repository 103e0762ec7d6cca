//! Idle guests are gathered on few cores only if a simulated energy counter shows a saving.

use super::world::host::{Load, guest_id};
use super::world::{Priorities, World, vcpu};
use std::collections::BTreeSet;
use std::sync::Arc;
use trimtab_base::topology::{Cpu, Topology};
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::KnobValue;

/// Three idle guests on 8 CPUs, after the time for one trial.
fn idle(watts_per_cpu: Option<f64>) -> World {
    let mut w = World::new(8, Priorities::CgroupV1, Mode::Enforce, 1);
    (w.watts_per_cpu, w.config.soft_scaling) = (watts_per_cpu, true);
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
    for name in ["a", "b", "c"] {
        w.guest(name, Load::Idle, 2, 1024);
    }
    w.seconds(80);
    w
}

#[test]
fn a_saving_is_kept_until_a_guest_works_or_the_daemon_exits() {
    for exits in [false, true] {
        let mut w = idle(Some(1.0));
        assert!(w.count(Verdict::Kept) == 1 && !w.at_originals(), "{}", w.story());
        if exits {
            w.stop(true);
        } else {
            w.host.set_load(guest_id("a"), Load::Burner);
            w.seconds(1);
        }
        assert!(w.at_originals(), "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn without_a_saving_it_is_reverted_and_without_a_counter_never_tried() {
    let w = idle(Some(0.0));
    assert!(w.count(Verdict::Reverted) == 1 && w.at_originals(), "{}", w.story());
    assert_eq!(idle(None).decisions().count(), 0);
}

#[test]
fn a_guest_whose_node_has_no_free_cpu_does_not_hold_up_the_others() {
    let mut w = World::new(8, Priorities::CgroupV1, Mode::Enforce, 1);
    let cpu = |cpu| Cpu { cpu, core: cpu, llc: cpu / 4, package: cpu / 4, node: cpu / 4 };
    w.host.topology = Arc::new(Topology { cpus: (0..8).map(cpu).collect(), ..Topology::default() });
    (w.watts_per_cpu, w.config.soft_scaling) = (Some(1.0), true);
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
    for (name, node) in [("a", 0), ("b", 0), ("far", 1), ("pinned", 1)] {
        let id = w.guest(name, Load::Idle, 1, 1024);
        w.host.guests.get_mut(&id).unwrap().memory = [(node, 1 << 20)].into();
    }
    w.admin_sets(guest_id("pinned"), vcpu(0), KnobValue::Cpus((4..8).collect()));
    w.seconds(80);
    let changed: BTreeSet<&str> =
        w.decisions().flat_map(|it| &it.changes).map(|step| step.guest_name.as_str()).collect();
    assert_eq!(changed, ["a", "b"].into(), "{}", w.story());
    w.assert_clean();
}
