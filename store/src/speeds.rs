//! The guests' speeds over a period, in a time that does not grow with the period.

use crate::error::StoreError;
use crate::read::{Reader, rows};
use crate::rows::SpeedRow;
use rusqlite::{Connection, params};
use std::collections::BTreeMap;
use std::ops::Range;

/// The samples of at most so many instants are read. A chart has 30 of them for each pixel, and they cover nearly a day without a gap.
const INSTANTS: i64 = 16_000;

/// Sums of the samples that are averaged into one point.
struct Bucket {
    number: i64,
    count: i64,
    /// Sum of the offsets from the start of the queried range.
    time_ms: i64,
    speed_permille: i64,
}

impl Reader<'_> {
    /// The speed history of all guests, or of the one with this UUID, averaged to at most `points` each. Queued samples are not included,
    /// and of a long period only those of evenly spread instants.
    ///
    /// # Errors
    /// `Sqlite`.
    pub fn speeds(
        &self,
        guest: Option<&str>,
        within_ms: Range<i64>,
        points: u32,
    ) -> Result<Vec<SpeedRow>, StoreError> {
        read(self.conn, guest, within_ms, points).map_err(|error| self.fail(error))
    }
}

fn read(
    conn: &Connection,
    guest: Option<&str>,
    within_ms: Range<i64>,
    points: u32,
) -> rusqlite::Result<Vec<SpeedRow>> {
    let length = within_ms.end.saturating_sub(within_ms.start).max(1);
    let step = length.saturating_add(i64::from(points.max(1)) - 1) / i64::from(points.max(1));
    let mut buckets: BTreeMap<i64, Vec<Bucket>> = BTreeMap::new();
    // Otherwise each statement would take and release a lock.
    let _reading = conn.unchecked_transaction()?;
    let mut samples = conn.prepare_cached(
        "SELECT guest, speed_permille FROM samples WHERE time_ms = ?1 \
         AND speed_permille IS NOT NULL AND (?2 IS NULL OR guest = (SELECT n FROM guests WHERE uuid = ?2))",
    )?;
    for instant in instants(conn, &within_ms)? {
        let (time_ms, mut samples) = (instant - within_ms.start, samples.query(params![instant, guest])?);
        while let Some(row) = samples.next()? {
            let (of_guest, speed_permille) = (buckets.entry(row.get(0)?).or_default(), row.get::<_, i64>(1)?);
            match of_guest.last_mut().filter(|last| last.number == time_ms / step) {
                Some(last) => {
                    last.count += 1;
                    last.time_ms += time_ms;
                    last.speed_permille += speed_permille;
                }
                None => of_guest.push(Bucket { number: time_ms / step, count: 1, time_ms, speed_permille }),
            }
        }
    }
    let point = |of: &Bucket| {
        (within_ms.start + of.time_ms / of.count, of.speed_permille as f64 / (1e3 * of.count as f64))
    };
    let named = rows(conn, "SELECT n, uuid, name FROM guests ORDER BY name, uuid", [], |row| {
        let points = buckets.remove(&row.get(0)?).unwrap_or_default().iter().map(point).collect();
        Ok(SpeedRow { guest: row.get(1)?, guest_name: row.get(2)?, points })
    })?;
    Ok(named.into_iter().filter(|row| !row.points.is_empty()).collect())
}

/// Times at which the guests were sampled: one in each of [`INSTANTS`] equal parts of the time from the first to the last.
fn instants(conn: &Connection, within_ms: &Range<i64>) -> rusqlite::Result<Vec<i64>> {
    let find = |which: &str| {
        conn.prepare_cached(&format!(
            "SELECT {which}(time_ms) FROM samples WHERE time_ms >= ?1 AND time_ms < ?2"
        ))
    };
    let (mut earliest, mut latest) = (find("min")?, find("max")?);
    let mut next = |from: i64| earliest.query_one([from, within_ms.end], |row| row.get::<_, Option<i64>>(0));
    let last: Option<i64> = latest.query_one([within_ms.start, within_ms.end], |row| row.get(0))?;
    let Some((first, last)) = next(within_ms.start)?.zip(last) else { return Ok(Vec::new()) };
    let part = last.saturating_sub(first) / INSTANTS + 1;
    let mut found = vec![first];
    while let Some(at) = found.last()
        && let Some(instant) = next(at.saturating_add(part - (at - first) % part))?
    {
        found.push(instant);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    #[test]
    fn a_long_period_is_read_in_part_and_keeps_its_means() {
        let mut conn = Connection::open_in_memory().unwrap();
        schema::migrate(&mut conn, schema::VERSION).unwrap();
        // Five days, from a time long after the period's start. The speed is 0.2 or 0.6 by turns of 35 s, and on the last day 0.3 higher.
        let (first, day) = (1_000 * 86_400_000_i64, 86_400_000);
        conn.execute("INSERT INTO guests VALUES(1, 'u', 'g', 0)", []).unwrap();
        let fill = "WITH RECURSIVE t(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM t LIMIT 5 * 17280) \
                    INSERT INTO samples(time_ms, guest, speed_permille) \
                    SELECT ?1 + i * 5000, 1, 200 + 400 * (i / 7 % 2) + 300 * (i >= 4 * 17280) FROM t";
        conn.execute(fill, [first]).unwrap();
        let all = 0..first + 5 * day;
        assert!((INSTANTS - 1..=INSTANTS).contains(&(instants(&conn, &all).unwrap().len() as i64)));
        let points = &read(&conn, None, all, 1005).unwrap()[0].points;
        let means: Vec<String> = points.iter().map(|(_, speed)| format!("{speed:.2}")).collect();
        assert_eq!(means, ["0.40", "0.40", "0.40", "0.40", "0.70"]);
    }
}
