//! Loads that change by themselves, whatever the knobs are.

use crate::world::host::{Draw, Guest, Load};

/// What differs between a guest's phases. Each includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Changes {
    /// The instructions per cycle, which CPU time does not show.
    Pace,
    Pauses,
    /// Whether it works at all.
    Idling,
}

/// A guest's sequence of phases, each of 30 s to 10 min.
pub(crate) struct Phases {
    load: Load,
    changes: Changes,
    draw: Draw,
    /// What is left of the present phase; `None` before the first.
    left_s: Option<u32>,
    /// A factor on the instructions per cycle of the present phase.
    pub(super) pace: f64,
}

impl Phases {
    pub(crate) fn new(load: Load, changes: Changes, draw: Draw) -> Self {
        Self { load, changes, draw, left_s: None, pace: 1.0 }
    }
}

/// Lets a second of the guest's phase pass, and begins the next when it is over.
pub(super) fn advance(guest: &mut Guest) {
    let Some(phases) = &mut guest.program.phases else { return };
    if let Some(left_s @ 1..) = &mut phases.left_s {
        *left_s -= 1;
        return;
    }
    let draw = &mut phases.draw;
    // The first phase is under way, so that early trials meet changes too.
    let part = if phases.left_s.is_none() { draw.share() } else { 1.0 };
    phases.left_s = Some((part * draw.log_between(30.0, 600.0)) as u32);
    phases.pace = draw.log_between(0.7, 1.4);
    guest.load = if phases.changes >= Changes::Idling && draw.chance(0.2) { Load::Idle } else { phases.load };
    let pauses = phases.changes >= Changes::Pauses && guest.load != Load::Ranks && draw.chance(0.5);
    guest.program.pauses = if pauses { draw.between(0.0, 0.6) } else { 0.0 };
}
