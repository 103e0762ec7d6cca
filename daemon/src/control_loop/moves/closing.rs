//! Records the outcome of a migration, and what the next plans have to learn from it.

use super::{ActiveMove, Failed, MAX_RETRY_S, completed, note};
use crate::control_loop::guests::GuestQuery;
use crate::control_loop::{ControlLoop, Work};
use crate::moves::{CALLED_OFF, Outcome};
use trimtab_policy::cluster::migration::MOVED;
use trimtab_policy::cluster::settle::Side;
use trimtab_policy::units::{GuestId, MonoNs, UnixMs};

impl ControlLoop {
    pub(super) fn close(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        guest: GuestId,
        outcome: &Outcome,
        work: &mut Vec<Work>,
    ) {
        let moves = &mut self.cluster.moves;
        let Some(ActiveMove { mark, side, begun, stopped, mut view, .. }) = moves.open.remove(&guest) else {
            return;
        };
        if side == Side::Source {
            self.cluster.set_kept_running(guest, None, work);
        }
        let moves = &mut self.cluster.moves;
        let since_began = || (wall.0 - view.began.0).max(0) as f64 / 1000.0;
        let seconds = begun.map_or_else(since_began, |begun| now.secs_since(begun));
        if let Some(node) = &mut self.cluster.node {
            if side == Side::Target {
                node.end_incoming(now, mark.id, (*outcome == Outcome::Moved).then_some(guest));
            } else if let Outcome::Stayed(why) = outcome {
                moves.back_off(now, node, guest, mark.to, why);
            } else if let Outcome::Unsafe(why) = outcome {
                self.cluster.book.refuse(now, guest, mark.to, why);
            } else if let Outcome::GivenUp(why) = outcome
                && why != CALLED_OFF
            {
                let (until, why) = (now.after_ms(MAX_RETRY_S * 1000), why.clone());
                moves.failed.insert(guest, Failed { until, seconds: 0, why });
            }
        }
        moves.just_ended = true;
        self.cluster.book.outdate_leftovers();
        if *outcome == Outcome::Moved {
            moves.failed.remove(&guest);
            match side {
                Side::Source => moves.sent_away.insert(guest, now),
                Side::Target => {
                    moves.arrived = Some(mark.id);
                    moves.sent_away.remove(&guest)
                }
            };
        }
        view.seconds = Some(seconds);
        // The downtime ends now: the target has just confirmed that the guest runs.
        view.downtime_s = stopped.filter(|_| *outcome == Outcome::Moved).map(|at| now.secs_since(at));
        view.state = match outcome {
            Outcome::Moved => MOVED.to_owned(),
            Outcome::Refused(why) => format!("stayed: no room there: {why}"),
            Outcome::Stayed(why) | Outcome::GivenUp(why) | Outcome::Unsafe(why) => format!("stayed: {why}"),
            Outcome::Gone if side == Side::Target => "did not come".to_owned(),
            Outcome::Gone => "was shut down on its way".to_owned(),
        };
        let expected = view.expected_s.map(|s| format!(", {s:.1} s expected")).unwrap_or_default();
        let text = format!(
            "{} from {} to {}: {}, {seconds:.1} s{expected} (move {})",
            view.guest, view.from, view.to, view.state, view.id
        );
        work.push(note(wall, guest, text));
        if begun.is_none() {
            // The duration includes a daemon restart, so keep it out of the calibration.
            view.memory_mib = 0;
        }
        if let (Some((to, completed)), Some(node)) = (completed(&view), &mut self.cluster.node) {
            moves.past.entry(to).or_default().add(completed);
            node.set_history(moves.past.clone());
        }
        work.push(Work::RecordMove(view));
        self.cluster.view_changed = true;
        if let Some(tracked) = self.guests.get_mut(&guest) {
            tracked.migrating = false;
            // A refusal comes so fast that a read of the mark may still be in flight, which would reopen the move.
            if matches!(outcome, Outcome::Refused(_) | Outcome::Unsafe(_)) {
                self.query_queue.mark_stale(guest);
                self.query_queue.enqueue(guest, tracked, GuestQuery::ALL);
            }
        }
    }
}
