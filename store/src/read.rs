//! Journal queries. Results include queued rows, so a decision is visible before it reaches the disk.

use crate::error::{Fault, StoreError};
use crate::queue::Row;
use crate::rows::{DecisionRow, LessonRow, MoveRow, NoteRow, SampleRow};
use rusqlite::{Connection, OpenFlags, OptionalExtension as _, Params, params};
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

/// Selects decisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecisionFilter {
    /// Only those made for the guest with this UUID, or changing its knobs.
    pub guest: Option<String>,
    /// Only those made at or after this time.
    pub since_ms: Option<i64>,
    /// Only those with a lower id.
    pub before: Option<u64>,
    /// Only those with this verdict.
    pub verdict: Option<String>,
    /// Maximum number of rows; 0 means all.
    pub limit: u32,
}

impl DecisionFilter {
    fn matches(&self, row: &DecisionRow) -> bool {
        self.guest.as_ref().is_none_or(|guest| row.guest == *guest || row.body.contains(guest))
            && self.since_ms.is_none_or(|since| row.time_ms >= since)
            && self.before.is_none_or(|id| row.id < id)
            && self.verdict.as_ref().is_none_or(|verdict| row.verdict == *verdict)
    }
}

/// Read access to the journal, passed to the query of [`crate::Store::read`].
#[derive(Debug)]
pub struct Reader<'a> {
    pub(crate) conn: &'a Connection,
    pub(crate) file: &'a Path,
    /// Rows that are not written yet, oldest first.
    pub(crate) waiting: VecDeque<Row>,
    /// Corruption that a query has run into.
    pub(crate) damage: RefCell<Option<String>>,
}

impl Reader<'_> {
    pub(crate) fn fail(&self, error: rusqlite::Error) -> StoreError {
        if Fault::of(&error) == Fault::Damaged {
            self.damage.replace(Some(error.to_string()));
        }
        StoreError::Sqlite { file: self.file.to_owned(), error }
    }

    /// Decisions, newest first.
    ///
    /// # Errors
    /// `Sqlite`.
    pub fn decisions(&self, filter: &DecisionFilter) -> Result<Vec<DecisionRow>, StoreError> {
        let waiting: BTreeMap<u64, &DecisionRow> =
            self.waiting_decisions().map(|row| (row.id, row)).collect();
        let limit = if filter.limit == 0 { usize::MAX } else { filter.limit as usize };
        let wanted = |row: &DecisionRow| !waiting.contains_key(&row.id) && filter.matches(row);
        let mut rows = decisions(self.conn, wanted, limit).map_err(|error| self.fail(error))?;
        rows.extend(waiting.values().filter(|row| filter.matches(row)).copied().cloned());
        rows.sort_by_key(|row| Reverse(row.id));
        rows.truncate(limit);
        Ok(rows)
    }

    /// One decision.
    ///
    /// # Errors
    /// `Sqlite`.
    pub fn decision(&self, id: u64) -> Result<Option<DecisionRow>, StoreError> {
        let waiting = self.waiting_decisions().filter(|row| row.id == id).last().cloned();
        if waiting.is_some() {
            return Ok(waiting);
        }
        let found = decisions(self.conn, |row| row.id == id, 1).map_err(|error| self.fail(error))?;
        Ok(found.into_iter().next())
    }

    /// The newest notes, newest first, at most `limit`; only those about `guest` (by UUID) if one is named.
    ///
    /// # Errors
    /// `Sqlite`.
    pub fn notes(&self, guest: Option<&str>, limit: u32) -> Result<Vec<NoteRow>, StoreError> {
        let sql =
            "SELECT time_ms, guest, text FROM notes WHERE ?1 IS NULL OR guest = ?1 ORDER BY id DESC LIMIT ?2";
        let note = |row: &rusqlite::Row<'_>| {
            Ok(NoteRow { time_ms: row.get(0)?, guest: row.get(1)?, text: row.get(2)? })
        };
        let written = rows(self.conn, sql, params![guest, limit], note).map_err(|error| self.fail(error))?;
        let waiting = self.waiting.iter().rev().filter_map(|row| match row {
            Row::Note(note) if guest.is_none() || note.guest.as_deref() == guest => Some(note.clone()),
            _ => None,
        });
        Ok(waiting.chain(written).take(limit as usize).collect())
    }

    /// Moves that began at that time or later, newest first, at most `limit`.
    ///
    /// # Errors
    /// `Sqlite`.
    pub fn moves(&self, since_ms: i64, limit: u32) -> Result<Vec<MoveRow>, StoreError> {
        let mut rows = moves(self.conn, since_ms, limit).map_err(|error| self.fail(error))?;
        // A queued update supersedes the stored row.
        for row in &self.waiting {
            let Row::Move(row) = row else { continue };
            rows.retain(|known| known.id != row.id);
            rows.extend((row.time_ms >= since_ms).then(|| row.clone()));
        }
        rows.sort_by_key(|row| Reverse(row.time_ms));
        rows.truncate(limit as usize);
        Ok(rows)
    }

    fn waiting_decisions(&self) -> impl Iterator<Item = &DecisionRow> {
        self.waiting.iter().filter_map(|row| if let Row::Decision(row) = row { Some(row) } else { None })
    }
}

/// Calls `each` for the samples since `since_ms`, oldest first. Opens the journal read-only, so a daemon may be running.
///
/// # Errors
/// `Sqlite`.
pub fn samples_since(
    state_dir: &Path,
    since_ms: i64,
    mut each: impl FnMut(SampleRow),
) -> Result<(), StoreError> {
    let file = state_dir.join("journal.db");
    let mut read = || {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let conn = Connection::open_with_flags(&file, flags)?;
        let mut samples = conn.prepare(
            "SELECT time_ms, guest, guest_name, cpu_cores, run_delay, read_bps, write_bps, speed \
             FROM sample_values WHERE time_ms >= ?1 ORDER BY time_ms",
        )?;
        let mut samples = samples.query([since_ms])?;
        while let Some(row) = samples.next()? {
            each(SampleRow {
                time_ms: row.get(0)?,
                guest: row.get(1)?,
                guest_name: row.get(2)?,
                cpu_cores: row.get(3)?,
                run_delay: row.get(4)?,
                read_bytes_per_s: row.get(5)?,
                write_bytes_per_s: row.get(6)?,
                speed: row.get(7)?,
            });
        }
        Ok(())
    };
    read().map_err(|error| StoreError::Sqlite { file: file.clone(), error })
}

pub(crate) fn rows<T>(
    conn: &Connection,
    sql: &str,
    params: impl Params,
    row: impl FnMut(&rusqlite::Row<'_>) -> rusqlite::Result<T>,
) -> rusqlite::Result<Vec<T>> {
    conn.prepare_cached(sql)?.query_map(params, row)?.collect()
}

/// Up to `limit` decisions that match `wanted`, newest first.
pub(crate) fn decisions(
    conn: &Connection,
    wanted: impl Fn(&DecisionRow) -> bool,
    limit: usize,
) -> rusqlite::Result<Vec<DecisionRow>> {
    let mut all =
        conn.prepare_cached("SELECT id, time_ms, guest, verdict, body FROM decisions ORDER BY id DESC")?;
    let row = |row: &rusqlite::Row<'_>| {
        Ok(DecisionRow {
            id: row.get::<_, i64>(0)? as u64,
            time_ms: row.get(1)?,
            guest: row.get(2)?,
            verdict: row.get(3)?,
            body: row.get(4)?,
        })
    };
    all.query_map([], row)?.filter(|row| row.as_ref().map_or(true, &wanted)).take(limit).collect()
}

/// Stored moves, newest first.
pub(crate) fn moves(conn: &Connection, since_ms: i64, limit: u32) -> rusqlite::Result<Vec<MoveRow>> {
    let sql = "SELECT move, time_ms, guest, body FROM moves WHERE time_ms >= ?1 ORDER BY id DESC LIMIT ?2";
    rows(conn, sql, params![since_ms, limit], |row| {
        Ok(MoveRow { id: row.get(0)?, time_ms: row.get(1)?, guest: row.get(2)?, body: row.get(3)? })
    })
}

/// Stored lessons, oldest first.
pub(crate) fn lessons(conn: &Connection) -> rusqlite::Result<Vec<LessonRow>> {
    rows(conn, "SELECT profile, recipe, body FROM lessons ORDER BY id", [], |row| {
        Ok(LessonRow { profile: row.get(0)?, recipe: row.get(1)?, body: row.get(2)? })
    })
}

pub(crate) fn meta(conn: &Connection, key: &str) -> rusqlite::Result<Option<i64>> {
    conn.query_row("SELECT value FROM meta WHERE key = ?1", [key], |row| row.get(0)).optional()
}

pub(crate) fn set_meta(conn: &Connection, key: &str, value: i64) -> rusqlite::Result<()> {
    conn.execute("INSERT OR REPLACE INTO meta(key, value) VALUES(?1, ?2)", params![key, value]).map(drop)
}
