//! How many calls each user has left: a token bucket for each uid, however many connections it has.

use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The calls that a user may make each second, in the long run.
pub const CALLS_PER_S: u32 = 50;
/// The calls that a user may make at once.
pub const BURST: u32 = 500;
/// So much of an answer costs another call.
const ANSWER_BYTES: usize = 64 << 10;
/// Twice dbus-daemon's `max_completed_connections`. Beyond it, all are forgotten and asked for again.
const MAX_CONNECTIONS: usize = 4096;
/// A user's refusals get one line in the log in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Budgets {
    /// By unique name, which a bus never gives out twice.
    uids: HashMap<String, u32>,
    users: HashMap<u32, Budget>,
}

#[derive(Debug)]
struct Budget {
    /// Negative after large answers.
    calls: f64,
    filled: Instant,
    refusals: u64,
    logged: Option<Instant>,
}

impl Budgets {
    pub(super) fn uid(&self, connection: &str) -> Option<u32> {
        self.uids.get(connection).copied()
    }

    pub(super) fn remember(&mut self, connection: &str, uid: u32) {
        if self.uids.len() >= MAX_CONNECTIONS {
            self.uids.clear();
        }
        self.uids.insert(connection.to_owned(), uid);
    }

    fn of(&mut self, uid: u32, now: Instant) -> &mut Budget {
        self.users.entry(uid).or_insert(Budget {
            calls: BURST.into(),
            filled: now,
            refusals: 0,
            logged: None,
        })
    }

    /// Takes one call, if one is left.
    pub(super) fn spend(&mut self, uid: u32, now: Instant) -> bool {
        let budget = self.of(uid, now);
        let earned =
            (now - std::mem::replace(&mut budget.filled, now)).as_secs_f64() * f64::from(CALLS_PER_S);
        budget.calls = (budget.calls + earned).min(BURST.into());
        let is_left = budget.calls >= 1.0;
        budget.calls -= f64::from(u8::from(is_left));
        is_left
    }

    pub(super) fn charge_answer(&mut self, connection: &str, bytes: usize) {
        if let Some(budget) = self.uid(connection).and_then(|uid| self.users.get_mut(&uid)) {
            budget.calls = (budget.calls - (bytes / ANSWER_BYTES) as f64).max(-f64::from(BURST));
        }
    }

    /// Whether a user has had more than a burst of refusals since her last line in the log.
    pub(super) fn is_persistent(&self, uid: u32) -> bool {
        self.users.get(&uid).is_some_and(|budget| budget.refusals > BURST.into())
    }

    /// Counts a refusal. If a line is due, returns how many there have been since the last one.
    pub(super) fn refusals_to_log(&mut self, uid: u32, now: Instant) -> Option<u64> {
        let budget = self.of(uid, now);
        budget.refusals += 1;
        budget.logged.is_none_or(|logged| now - logged >= LOG_INTERVAL).then(|| {
            budget.logged = Some(now);
            std::mem::take(&mut budget.refusals)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_spends_only_her_own_calls_and_pays_for_large_answers() {
        let (mut budgets, start) = (Budgets::default(), Instant::now());
        let spent = |budgets: &mut Budgets, uid, seconds| {
            (0..2 * BURST).filter(|_| budgets.spend(uid, start + Duration::from_secs(seconds))).count() as u32
        };
        assert_eq!([(1, 0), (1, 0), (2, 0)].map(|(uid, at)| spent(&mut budgets, uid, at)), [BURST, 0, BURST]);
        budgets.remember(":1.7", 1);
        budgets.charge_answer(":1.7", 10 * ANSWER_BYTES);
        assert_eq!((spent(&mut budgets, 1, 1), spent(&mut budgets, 2, 1)), (CALLS_PER_S - 10, CALLS_PER_S));
        assert_eq!(spent(&mut budgets, 1, 3600), BURST);
    }

    #[test]
    fn refusals_are_summed_up_in_the_log() {
        let (mut budgets, start) = (Budgets::default(), Instant::now());
        let lines = [0, 1, 9, 10].map(|at| budgets.refusals_to_log(1, start + Duration::from_secs(at)));
        assert_eq!(lines, [Some(1), None, None, Some(3)]);
        let mut is_late =
            || budgets.refusals_to_log(1, start + LOG_INTERVAL).is_none() && budgets.is_persistent(1);
        assert_eq!((0..BURST + 5).filter(|_| is_late()).count(), 5);
    }
}
