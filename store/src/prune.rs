//! Enforces the age and size limits, deleting samples first, then notes, moves and decisions.
//!
//! A jump of the clock cannot expire everything at once: see [`aged_to`].

use crate::clock::now_ms;
use crate::options::Options;
use crate::read::{meta, set_meta};
use rusqlite::{Connection, params};
use std::time::Duration;

/// Bytes of a database page.
pub(crate) const PAGE: u64 = 4096;
/// Bytes of the size limit reserved for the write-ahead log and its index.
pub(crate) const WAL_RESERVE: u64 = 4 << 20;
/// Smallest size limit: below it nothing useful fits beside the write-ahead log.
const MIN_BYTES: u64 = 8 << 20;
/// Rows deleted in one step, so that no transaction is long or large.
const SAMPLES_STEP: i64 = 4096;
const OTHERS_STEP: i64 = 128;
/// Upper bound on the pages that one transaction needs.
const BATCH_PAGES: i64 = 512;
/// Number of recent decisions, moves and notes that are never pruned.
const MIN_ROWS: i64 = 100;
/// Number of lessons kept, the same as the policy keeps in memory. Their key space is unbounded.
const MAX_LESSONS: i64 = 2048;
/// Pages given back to the file system in one step.
const VACUUM_STEP: i64 = 1024;
const DAY_MS: i64 = 86_400_000;
/// Key in `meta` for the last result of [`aged_to`].
const AGED_TO: &str = "aged_to";
/// Rows age at most this many times faster than the daemon runs. A clock that is wrong for an hour costs the oldest ten hours; a month of
/// downtime is caught up in about three days.
const CATCH_UP: i64 = 10;

/// The oldest ?2 samples before the time ?1, and the others of their last instant. With a list of keys, SQLite would scan the table.
const DELETE_SAMPLES: &str = "DELETE FROM samples WHERE time_ms <= \
    (SELECT max(time_ms) FROM (SELECT time_ms FROM samples WHERE time_ms < ?1 ORDER BY time_ms LIMIT ?2))";

/// Maximum number of pages in the main database file.
pub(crate) fn max_pages(options: &Options) -> i64 {
    ((options.max_bytes.max(MIN_BYTES) - WAL_RESERVE) / PAGE) as i64
}

/// The reference time for the age of rows: the wall clock, but advanced by at most [`CATCH_UP`] times the run time since the last call. A
/// clock that jumps ahead therefore cannot wipe the history.
fn aged_to(conn: &Connection, ran: Duration, now_ms: i64) -> rusqlite::Result<i64> {
    let last = match meta(conn, AGED_TO)? {
        Some(last) => last,
        // Journals of earlier releases lack the key; use their newest row.
        None => newest(conn)?.unwrap_or(now_ms),
    };
    let passed = i64::try_from(ran.as_millis()).unwrap_or(i64::MAX).saturating_mul(CATCH_UP);
    Ok(now_ms.min(last.saturating_add(passed)))
}

fn newest(conn: &Connection) -> rusqlite::Result<Option<i64>> {
    let sql = "SELECT max(t) FROM (SELECT max(time_ms) AS t FROM samples UNION ALL SELECT max(time_ms) FROM decisions \
               UNION ALL SELECT max(time_ms) FROM notes)";
    conn.query_row(sql, [], |row| row.get(0))
}

/// Prunes by age, then by size, then releases free pages, each in its own transaction. `ran` is the time since the last call.
pub(crate) fn run(conn: &Connection, options: &Options, ran: Duration) -> rusqlite::Result<()> {
    let aged_to = aged_to(conn, ran, now_ms())?;
    let before = |days: u32| aged_to.saturating_sub(i64::from(days) * DAY_MS);
    delete_samples(conn, before(options.samples_days))?;
    delete_history(conn, before(options.decisions_days))?;
    // Lessons do not expire; only their number is limited.
    let sql = "DELETE FROM lessons WHERE id NOT IN (SELECT id FROM lessons ORDER BY id DESC LIMIT ?1)";
    conn.execute(sql, [MAX_LESSONS])?;

    let max_pages = max_pages(options);
    let used =
        || -> rusqlite::Result<i64> { Ok(number(conn, "page_count")? - number(conn, "freelist_count")?) };
    if used()? > max_pages / 10 * 9 {
        while used()? > max_pages / 100 * 85 && shrink(conn)? {}
    }
    if number(conn, "freelist_count")? > number(conn, "page_count")? / 10 {
        conn.pragma(None, "incremental_vacuum", VACUUM_STEP, |_| Ok(()))?;
    }
    // If the limit was lowered below the file's size, it could not be applied at startup.
    conn.pragma_update_and_check(None, "max_page_count", max_pages, |_| Ok(()))?;
    set_meta(conn, AGED_TO, aged_to)
}

/// Frees pages after SQLITE_FULL, and returns whether anything was deleted. At the size limit any old rows may go; on a full disk only
/// samples.
pub(crate) fn make_room(conn: &Connection) -> rusqlite::Result<bool> {
    let at_limit = number(conn, "page_count")? + BATCH_PAGES >= number(conn, "max_page_count")?;
    if at_limit { shrink(conn) } else { Ok(delete_samples(conn, i64::MAX)? > 0) }
}

fn shrink(conn: &Connection) -> rusqlite::Result<bool> {
    Ok(delete_samples(conn, i64::MAX)? > 0 || delete_history(conn, i64::MAX)? > 0)
}

fn delete_samples(conn: &Connection, before_ms: i64) -> rusqlite::Result<usize> {
    let deleted = conn.execute(DELETE_SAMPLES, params![before_ms, SAMPLES_STEP])?;
    if deleted > 0 {
        let sql = "DELETE FROM guests WHERE last_ms < coalesce((SELECT min(time_ms) FROM samples), ?1)";
        conn.execute(sql, [i64::MAX])?;
    }
    Ok(deleted)
}

/// Deletes a batch of old decisions, moves and notes.
fn delete_history(conn: &Connection, before_ms: i64) -> rusqlite::Result<usize> {
    let mut deleted = 0;
    for table in ["decisions", "moves", "notes"] {
        let sql = format!(
            "DELETE FROM {table} WHERE id IN (SELECT id FROM {table} WHERE time_ms < ?1 \
             AND id <= (SELECT max(id) FROM {table}) - ?2 ORDER BY id LIMIT ?3)"
        );
        deleted += conn.execute(&sql, params![before_ms, MIN_ROWS, OTHERS_STEP])?;
    }
    Ok(deleted)
}

fn number(conn: &Connection, pragma: &str) -> rusqlite::Result<i64> {
    conn.pragma_query_value(None, pragma, |row| row.get(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    const JUMP: i64 = 800 * DAY_MS;
    const NOW: i64 = 1_700_000_000_000;

    fn journal() -> Connection {
        let mut conn = Connection::open_in_memory().unwrap();
        schema::migrate(&mut conn, schema::VERSION).unwrap();
        conn
    }

    #[test]
    fn the_oldest_lessons_go_when_there_are_too_many() {
        let conn = journal();
        let generate =
            "WITH RECURSIVE generate(value) AS (SELECT 1 UNION ALL SELECT value + 1 FROM generate LIMIT ?1)";
        let insert = "INSERT INTO lessons(profile, recipe, body) SELECT value, 'r', '{}' FROM generate";
        conn.execute(&format!("{generate} {insert}"), [MAX_LESSONS + 5]).unwrap();
        conn.execute("REPLACE INTO lessons(profile, recipe, body) VALUES('1', 'r', 'tried again')", [])
            .unwrap();
        run(&conn, &Options::new("."), Duration::ZERO).unwrap();
        let sql = "SELECT count(*), min(cast(profile AS INTEGER)), max(body) FROM lessons WHERE profile <> '1' OR body <> '{}'";
        let left: (i64, i64, String) =
            conn.query_row(sql, [], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?))).unwrap();
        assert_eq!(left, (MAX_LESSONS, 1, "{}".to_owned()));
    }

    #[test]
    fn deleting_the_oldest_samples_reads_no_others() {
        let conn = journal();
        let fill = "WITH RECURSIVE t(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM t LIMIT 9000) \
                    INSERT INTO samples(time_ms, guest) SELECT i / 3, i % 3 FROM t";
        conn.execute(fill, []).unwrap();
        let mut delete = conn.prepare(DELETE_SAMPLES).unwrap();
        assert_eq!([[100, 10], [5, 10], [5, 10]].map(|values| delete.execute(values).unwrap()), [12, 3, 0]);
        let steps = delete.get_status(rusqlite::StatementStatus::VmStep);
        assert!(steps < 1000, "{steps}");
    }

    #[test]
    fn rows_grow_old_no_faster_than_ten_times_the_time_that_passed() {
        let conn = journal();
        let minute = Duration::from_secs(60);
        assert_eq!(aged_to(&conn, minute, NOW).unwrap(), NOW, "a new journal");
        conn.execute("INSERT INTO notes(time_ms, text) VALUES(?1, '')", [NOW]).unwrap();
        assert_eq!(aged_to(&conn, Duration::ZERO, NOW + JUMP).unwrap(), NOW, "of an earlier release");
        conn.execute("INSERT INTO meta(key, value) VALUES(?1, ?2)", params![AGED_TO, NOW]).unwrap();
        conn.execute("INSERT INTO notes(time_ms, text) VALUES(?1, '')", [NOW + JUMP]).unwrap();
        assert_eq!(aged_to(&conn, Duration::ZERO, NOW + JUMP).unwrap(), NOW, "a start");
        assert_eq!(aged_to(&conn, minute, NOW + JUMP).unwrap(), NOW + 600_000, "ahead");
        assert_eq!(aged_to(&conn, minute, NOW + 60_000).unwrap(), NOW + 60_000, "right");
        assert_eq!(aged_to(&conn, minute, NOW - JUMP).unwrap(), NOW - JUMP, "back");
        assert_eq!(aged_to(&conn, Duration::MAX, NOW).unwrap(), NOW);
    }
}
