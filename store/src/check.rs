//! Looks for damage in pages that no query reads, in a time that does not grow with the samples.

use crate::error::damaged;
use crate::read::{meta, rows, set_meta};
use rusqlite::Connection;

/// One check reads so many samples, about 32 MiB, and the next goes on from there.
pub(crate) const SAMPLES: i64 = 1 << 20;
/// Key in `meta` for the time of the sample at which the next check begins.
const CHECKED_TO: &str = "checked_to";

/// Checks all other tables, the list of free pages, and the next `samples` samples.
pub(crate) fn run(conn: &Connection, samples: i64) -> rusqlite::Result<()> {
    let others = "SELECT 'sqlite_schema' UNION ALL SELECT name FROM sqlite_schema WHERE type = 'table' AND name <> 'samples'";
    for table in rows(conn, others, [], |row| row.get::<_, String>(0))? {
        let verdict: String =
            conn.query_row("SELECT * FROM pragma_quick_check(?1)", [table], |row| row.get(0))?;
        if verdict != "ok" {
            return Err(damaged(verdict));
        }
    }
    let read = "SELECT count(*), max(time_ms), total(speed_permille) \
                FROM (SELECT * FROM samples WHERE time_ms >= ?1 ORDER BY time_ms LIMIT ?2)";
    let from = meta(conn, CHECKED_TO)?.unwrap_or(i64::MIN);
    let (count, last): (i64, Option<i64>) =
        conn.query_one(read, [from, samples], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let next = last.filter(|_| count == samples).unwrap_or(i64::MIN);
    // On a full disk, the same samples are read again.
    if let Err(error) = set_meta(conn, CHECKED_TO, next) {
        tracing::debug!(%error, "progress of the check not written");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Fault;
    use crate::schema;
    use std::os::unix::fs::FileExt as _;

    #[test]
    fn checks_go_round_the_samples_until_they_meet_the_damage() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut conn = Connection::open(file.path()).unwrap();
        schema::migrate(&mut conn, schema::VERSION).unwrap();
        let fill = "WITH RECURSIVE t(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM t LIMIT 10000) \
                    INSERT INTO samples(time_ms, guest, speed_permille) SELECT i, 1, 500 FROM t";
        conn.execute(fill, []).unwrap();
        (0..3).try_for_each(|_| run(&conn, 4000)).unwrap();
        drop(conn);
        // The last page has the newest samples.
        file.as_file().write_all_at(&[0x5a; 64], file.as_file().metadata().unwrap().len() - 4096).unwrap();
        let conn = Connection::open(file.path()).unwrap();
        let faults = [(); 3].map(|()| run(&conn, 4000).err().map(|error| Fault::of(&error)));
        assert_eq!(faults, [None, None, Some(Fault::Damaged)]);
    }
}
