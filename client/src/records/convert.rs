//! Converts the policy's decisions, plans and moves to records.

use super::round::share;
use super::{ChangeRecord, DecisionRecord, GuestSpeedRecord, MigrationRecord, MoveRecord, PlanRecord};
use trimtab_cluster::plan::{Move, MovePlan};
use trimtab_cluster::view::MoveView;
use trimtab_tuner::decision::{Decision, GuestSpeed, Step};

impl From<&Step> for ChangeRecord {
    fn from(change: &Step) -> Self {
        Self {
            guest: change.guest.to_string(),
            guest_name: change.guest_name.clone(),
            knob: change.knob.to_string(),
            from: change.from.to_string(),
            to: change.to.to_string(),
        }
    }
}

impl From<&GuestSpeed> for GuestSpeedRecord {
    fn from(speed: &GuestSpeed) -> Self {
        Self {
            guest: speed.guest.to_string(),
            guest_name: speed.name.clone(),
            before: share(speed.before),
            expected: share(speed.expected),
            after: speed.after.map(share),
            ratio_only: speed.ratio_only.then_some(true),
        }
    }
}

impl From<&Decision> for DecisionRecord {
    fn from(decision: &Decision) -> Self {
        Self {
            id: decision.id,
            time: decision.time.0,
            guest: decision.guest.to_string(),
            guest_name: decision.guest_name.clone(),
            knob: decision.knob.to_string(),
            changes: decision.changes.iter().map(ChangeRecord::from).collect(),
            why: decision.why.clone(),
            guests: decision.guests.iter().map(GuestSpeedRecord::from).collect(),
            profile: decision.profile.clone(),
            expected: decision.expected,
            before: decision.before,
            after: decision.after,
            verdict: decision.verdict.as_str().to_owned(),
            outcome: decision.outcome.clone(),
            was_kept: decision.was_kept,
            closed: decision.closed.map(|at| at.0),
        }
    }
}

impl From<&MovePlan> for PlanRecord {
    fn from(plan: &MovePlan) -> Self {
        let record = |it: &Move| MoveRecord {
            guest: it.guest.clone(),
            from: it.from.clone(),
            to: it.to.clone(),
            why: it.why.clone(),
            gain_cores: it.gain_cores,
            predicted_s: it.predicted_s,
            predicted_downtime_ms: it.predicted_downtime_ms,
        };
        Self {
            moves: plan.moves.iter().map(record).collect(),
            stays: plan.rejected.iter().map(|it| (it.guest.clone(), it.why.clone())).collect(),
            why: plan.why.clone(),
        }
    }
}

impl From<&MoveView> for MigrationRecord {
    fn from(it: &MoveView) -> Self {
        Self {
            id: it.id.clone(),
            guest: it.guest.clone(),
            from: it.from.clone(),
            to: it.to.clone(),
            why: Some(it.why.clone()).filter(|why| !why.is_empty()),
            state: it.state.to_string(),
            began: it.began.0,
            seconds: it.seconds,
            expected_s: it.expected_s,
            downtime_s: it.downtime_s,
            expected_downtime_s: it.expected_downtime_s,
        }
    }
}
