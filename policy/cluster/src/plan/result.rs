//! What the planner returns: the moves, and a reason for every guest that stays.

use super::outlook;
use crate::guest::Guest;
use crate::summary::Summary;
use serde::Serialize;

/// A planned migration, or the placement of a new guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Move {
    /// The guest's name.
    pub guest: String,
    /// The source host; `None` for a new guest.
    pub from: Option<String>,
    /// The target host.
    pub to: String,
    /// The reason, as shown to the admin.
    pub why: String,
    /// Net reduction in CPU wait on both hosts. Negative if an evacuation overloads the target.
    pub gain_cores: Option<f64>,
    /// Predicted duration of the migration.
    pub predicted_s: Option<f64>,
    /// Predicted time for which the guest is paused.
    pub predicted_downtime_ms: Option<f64>,
}

impl Move {
    pub(super) fn new(
        guest: &Guest,
        from: &Summary,
        to: &Summary,
        mut why: String,
        gain_cores: Option<f64>,
    ) -> Self {
        let (copy, warning) = outlook::of(guest, to, from.is_evacuating());
        why.extend(warning.map(|warning| format!("; {} will probably {warning}", guest.name)));
        Self {
            guest: guest.name.clone(),
            from: Some(from.name.clone()),
            to: to.name.clone(),
            why,
            gain_cores,
            predicted_s: Some(copy.seconds),
            predicted_downtime_ms: Some(copy.downtime_s * 1000.0),
        }
    }
}

/// A guest that the plan does not move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Rejected {
    /// The guest's name.
    pub guest: String,
    /// The reason, as shown to the admin.
    pub why: String,
}

/// The planner's result.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct MovePlan {
    /// The moves in order; each may depend on those before it.
    pub moves: Vec<Move>,
    /// Every guest that stays.
    pub rejected: Vec<Rejected>,
    /// Why there are no moves; `None` if there are some.
    pub why: Option<String>,
}

impl MovePlan {
    /// A plan in which all guests stay for the same reason.
    pub fn nothing(guests: &[Guest], why: &str) -> Self {
        let rejected = guests.iter().map(|guest| Rejected { guest: guest.name.clone(), why: why.to_owned() });
        Self { moves: Vec::new(), rejected: rejected.collect(), why: Some(why.to_owned()) }
    }

    /// Says of the guests that stay what an evacuation to this host would do to them, if that is more than a short stop.
    pub(crate) fn warn_of_evacuation(&mut self, guests: &[Guest], to: &Summary) {
        for guest in guests.iter().filter(|guest| !guest.rules.is_fixed()) {
            if let (_, Some(warning)) = outlook::of(guest, to, true)
                && let Some(it) = self.rejected.iter_mut().find(|it| it.guest == guest.name)
            {
                it.why += &format!("; in an evacuation it would probably {warning}");
            }
        }
    }

    /// Postpones all moves until a peer has made room for the guest `sought`.
    pub fn postponed_for(mut self, sought: &str, is_made: bool) -> Self {
        let why = format!("waits until another host has made room for {sought}");
        let held = self.moves.drain(..).map(|it| Rejected { guest: it.guest, why: why.clone() });
        self.rejected.extend(held);
        for it in self.rejected.iter_mut().filter(|it| is_made && it.guest == sought) {
            "another host makes room for it".clone_into(&mut it.why);
        }
        self.why = Some(format!("room is sought for {sought} on other hosts"));
        self
    }

    /// Prepends these moves, replacing whatever the plan said about their guests.
    pub fn with_moves_first(mut self, first: Vec<Move>) -> Self {
        let moves = |name: &str| first.iter().any(|it| it.guest == name);
        self.moves.retain(|it| !moves(&it.guest));
        self.rejected.retain(|it| !moves(&it.guest));
        self.why = self.why.filter(|_| first.is_empty());
        self.moves.splice(0..0, first);
        self
    }
}
