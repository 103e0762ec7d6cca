//! Converts times between a node's clock and the head node's, by the comparisons made while a process ran.

use rusqlite::Connection;

/// Finds the comparisons of a process among all of its node. A store without it reads the same, so it is no part of the format.
pub(super) const INDEX: &str =
    "CREATE INDEX IF NOT EXISTS clock_head ON clock (batch, node, at_us - offset_us)";

/// Comparisons of one session, in order.
#[derive(Debug, Default)]
pub(crate) struct Alignment {
    /// Node's clock, and how far it was ahead.
    points: Vec<(i64, i64)>,
}

impl Alignment {
    /// For a process that ran between these times of the head node. A session compares clocks before it starts anything, and the clock
    /// may have been set since the session before: so the last comparison before the start is the first one that counts.
    pub(crate) fn of(
        store: &Connection,
        batch: i64,
        node: &str,
        started_us: i64,
        ended_us: Option<i64>,
    ) -> rusqlite::Result<Self> {
        let mut select = store.prepare_cached(
            "WITH mine AS NOT MATERIALIZED (SELECT *, at_us - offset_us AS head_us FROM clock WHERE batch = ?1 AND node = ?2), \
             first(us) AS (SELECT coalesce((SELECT head_us FROM mine WHERE head_us <= ?3 ORDER BY 1 DESC LIMIT 1), \
                                           (SELECT head_us FROM mine ORDER BY 1 LIMIT 1))) \
             SELECT at_us, offset_us FROM mine \
             WHERE head_us BETWEEN (SELECT us FROM first) AND (SELECT max(us, ?4) FROM first) ORDER BY head_us",
        )?;
        let values = (batch, node, started_us, ended_us.unwrap_or(i64::MAX));
        let points = select.query_map(values, |row| Ok((row.get(0)?, row.get(1)?)))?;
        Ok(Self { points: points.collect::<Result<_, _>>()? })
    }

    /// Converts a node's time to the head node's.
    pub(crate) fn head_us(&self, node_us: i64) -> i64 {
        node_us - self.offset(node_us, |point| point.0)
    }

    /// Converts the head node's time to the node's.
    pub(crate) fn node_us(&self, head_us: i64) -> i64 {
        head_us + self.offset(head_us, |point| point.0 - point.1)
    }

    /// Interpolates between two comparisons.
    fn offset(&self, at_us: i64, place: impl Fn(&(i64, i64)) -> i64) -> i64 {
        let next = self.points.partition_point(|point| place(point) <= at_us);
        match (next.checked_sub(1).and_then(|last| self.points.get(last)), self.points.get(next)) {
            (Some(last), Some(next)) => {
                let share = (at_us - place(last)) as f64 / (place(next) - place(last)) as f64;
                last.1 + ((next.1 - last.1) as f64 * share).round() as i64
            }
            (Some(only), None) | (None, Some(only)) => only.1,
            (None, None) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_an_hour_ahead_that_drifts() {
        let hour = 3_600_000_000;
        let clock = Alignment { points: vec![(hour + 1_000, hour), (hour + 11_010, hour + 10)] };
        assert_eq!(clock.head_us(hour + 1_000), 1_000);
        assert_eq!(clock.head_us(hour + 6_005), 6_000);
        assert_eq!(clock.node_us(6_000), hour + 6_005);
        assert_eq!(clock.head_us(hour + 21_010), 21_000);
        assert_eq!(clock.head_us(hour), 0);
        assert_eq!(Alignment::default().head_us(7), 7);
    }

    #[test]
    fn only_comparisons_of_the_same_session_count() {
        let store = Connection::open_in_memory().unwrap();
        store.execute_batch(include_str!("schema.sql")).unwrap();
        store.execute_batch("PRAGMA foreign_keys = off").unwrap();
        // Two sessions; before the second one somebody set the clock back.
        for (at, offset) in [(1_000, 500), (2_000, 500), (2_600, -400), (3_600, -400)] {
            store.execute("INSERT INTO clock VALUES (1, 'n', ?1, ?2, 7)", [at, offset]).unwrap();
        }
        let of = |start, end| Alignment::of(&store, 1, "n", start, end).unwrap();
        assert_eq!(of(600, Some(2_000)).points, [(1_000, 500), (2_000, 500)]);
        assert_eq!(of(3_100, None).points, [(2_600, -400), (3_600, -400)]);
        assert_eq!(of(3_100, Some(3_200)).points, [(2_600, -400)]);
        assert_eq!(of(0, Some(100)).points, [(1_000, 500)], "none was made before");
    }
}
