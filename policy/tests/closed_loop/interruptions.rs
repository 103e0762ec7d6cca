//! What a restart or a pause does to the decisions that promise no speed.

use crate::hosts::{self, Shape};
use crate::world::host::{Constants, Load};
use crate::world::{Priorities, World};
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;

#[test]
fn an_accepted_layout_is_still_in_force_after_a_restart() {
    let mut w = Shape { cores_per_cache: 2, ..Shape::flat(64) }.host(Constants::default(), 1);
    for _ in 0..25 {
        hosts::start(&mut w, Load::Burner, 1);
    }
    w.seconds(30);
    let in_force = |w: &World| w.engine.layout_in_force().map(|decision| (decision.id, decision.verdict));
    let (before, writes) = (in_force(&w), w.writes);
    assert_eq!(before, Some((1, Verdict::Accepted)), "{}", w.story());
    w.stop(true);
    w.crash();
    w.seconds(30);
    assert_eq!((in_force(&w), w.writes), (before, writes), "{}", w.story());
}

#[test]
fn idle_guests_are_not_gathered_until_a_pause_ends() {
    let mut w = World::new(8, Priorities::CgroupV1, Mode::Enforce, 1);
    (w.watts_per_cpu, w.config.soft_scaling) = (Some(1.0), true);
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
    for name in ["a", "b", "c"] {
        w.guest(name, Load::Idle, 2, 1024);
    }
    w.command(Command::Pause);
    w.seconds(80);
    assert_eq!((w.decisions().count(), w.writes), (0, 0), "{}", w.story());
    w.command(Command::Resume);
    w.seconds(80);
    assert_eq!(w.count(Verdict::Kept), 1, "{}", w.story());
}
