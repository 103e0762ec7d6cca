//! The hosts' room for dry runs, which any user may ask for. All who ask at the same time share one round of questions to the other
//! hosts, so their number does not add to the orders that running clusters depend on.

use crate::place::Room;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The least time from the start of one round to the next.
const INTERVAL: Duration = Duration::from_millis(200);

/// When the last round began, and what it found.
#[derive(Default)]
pub(super) struct Survey(Mutex<Option<(Instant, Vec<Room>)>>);

impl Survey {
    /// The result of a round that has begun after this call. `ask` is awaited if there is none.
    pub(super) async fn rooms(&self, ask: impl Future<Output = Vec<Room>>) -> Vec<Room> {
        let asked = Instant::now();
        let mut last = self.0.lock().await;
        match &*last {
            Some((began, rooms)) if *began > asked => return rooms.clone(),
            Some((began, _)) => sleep_until(*began + INTERVAL).await,
            None => {}
        }
        last.insert((Instant::now(), ask.await)).1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::cell::Cell;

    #[tokio::test]
    async fn many_dry_runs_share_a_round_but_none_gets_an_old_one() {
        let (survey, rounds) = (Survey::default(), Cell::new(0));
        let ask = async || {
            rounds.set(rounds.get() + 1);
            tokio::task::yield_now().await;
            Vec::new()
        };
        join_all((0..20).map(|_| survey.rooms(ask()))).await;
        assert_eq!(rounds.get(), 2);
        survey.rooms(ask()).await;
        assert_eq!(rounds.get(), 3);
    }
}
