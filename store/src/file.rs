//! Locks, opens and checks the journal file, and replaces it if it is corrupt.

use crate::check;
use crate::clock::now_ms;
use crate::error::{Fault, StoreError, damaged};
use crate::legacy::{self, Legacy};
use crate::options::Options;
use crate::prune;
use crate::read::{self, rows};
use crate::rows::{DecisionRow, LessonRow, MoveRow};
use crate::schema;
use rusqlite::config::DbConfig;
use rusqlite::types::Value;
use rusqlite::{Connection, OpenFlags, params_from_iter};
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// Number of corrupt files kept for inspection. Older ones are deleted so that they cannot fill the disk.
const MAX_CORRUPT_FILES: usize = 3;
/// Number of recent moves loaded at startup.
const LOADED_MOVES: u32 = 256;
/// Pages of write-ahead log between checkpoints.
const LOG_PAGES: u64 = 256;

/// The state loaded from the journal at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    /// Highest decision ID used so far, or 0.
    pub last_decision: u64,
    /// Lessons, the newest last.
    pub lessons: Vec<LessonRow>,
    /// Decisions whose trial was running, oldest first.
    pub pending: Vec<DecisionRow>,
    /// The newest moves, newest first, 256 at most.
    pub moves: Vec<MoveRow>,
    /// Records of an earlier version that are not yet in the guests' metadata.
    pub legacy: Legacy,
    /// Warnings for the admin, e.g. that a corrupt file was replaced. They are also logged and stored as notes.
    pub warnings: Vec<String>,
}

fn io_error(path: &Path, action: &'static str) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |error| StoreError::Io { path, action, error }
}

/// Creates the state directory and locks it until the returned file is closed. The directory itself is locked because a lock file could
/// not be created on a full disk.
///
/// # Errors
/// `InUse` if another process holds the lock, otherwise `Io`.
pub(crate) fn lock(options: &Options) -> Result<File, StoreError> {
    let dir = &options.state_dir;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o750)
        .create(dir)
        .map_err(io_error(dir, "make the state directory"))?;
    let held = File::open(dir).map_err(io_error(dir, "open the state directory"))?;
    let owner = dir.join("journal.pid");
    match held.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let pid = fs::read_to_string(owner).ok().and_then(|text| text.parse().ok());
            return Err(StoreError::InUse { file: options.journal(), pid });
        }
        Err(TryLockError::Error(error)) => return Err(io_error(dir, "lock the state directory")(error)),
    }
    // The PID only improves the `InUse` message, so a full disk must not fail startup here.
    if let Err(error) = fs::write(owner, std::process::id().to_string()) {
        tracing::debug!(%error, "pid not written");
    }
    Ok(held)
}

/// Opens or creates the journal. A corrupt file is moved aside after its readable rows have been copied to a new one. `damage` forces
/// that, for corruption found at run time.
///
/// # Errors
/// `Newer`, or an I/O error.
pub(crate) fn open(options: &Options, damage: Option<String>) -> Result<(Connection, Loaded), StoreError> {
    let path = options.journal();
    let found = match damage {
        Some(what) => Err(StoreError::Sqlite { file: path.clone(), error: damaged(what) }),
        None => start(options, &path),
    };
    match found {
        Err(StoreError::Sqlite { error, file }) if Fault::of(&error) == Fault::Damaged => {
            let to = replace(&path)?;
            let (conn, mut loaded) = start(options, &path)?;
            let (file, to) = (file.display(), to.display());
            loaded
                .warnings
                .push(format!("journal {file} is damaged: {error}; moved to {to}, a new one begun"));
            Ok((conn, loaded))
        }
        found => found,
    }
}

fn start(options: &Options, path: &Path) -> Result<(Connection, Loaded), StoreError> {
    let fail = |error| StoreError::Sqlite { file: path.to_owned(), error };
    let mut conn = Connection::open(path).map_err(fail)?;
    let found = version(&conn).map_err(fail)?;
    if found > schema::VERSION {
        return Err(StoreError::Newer { file: path.to_owned(), found, known: schema::VERSION });
    }
    let loaded = prepare(&mut conn, options, path).map_err(fail)?;
    Ok((conn, loaded))
}

fn prepare(conn: &mut Connection, options: &Options, path: &Path) -> rusqlite::Result<Loaded> {
    schema::migrate(conn, schema::VERSION)?;
    let log_bytes = LOG_PAGES * prune::PAGE;
    // No mmap: a truncated file would raise SIGBUS instead of a read error.
    conn.execute_batch(&format!(
        "PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = {LOG_PAGES}; PRAGMA journal_size_limit = {log_bytes}; \
         PRAGMA max_page_count = {}; PRAGMA cache_size = -1024; PRAGMA cell_size_check = ON; \
         PRAGMA trusted_schema = OFF; PRAGMA mmap_size = 0; PRAGMA busy_timeout = 1000",
        prune::max_pages(options)
    ))?;
    check::run(conn, check::SAMPLES)?;
    for mirror in legacy::import_mirrors(conn, options.legacy_dir.as_deref(), path)? {
        if let Err(error) = fs::remove_file(&mirror) {
            tracing::warn!(file = %mirror.display(), %error, "not deleted, though it is out of date");
        }
    }
    load(conn)
}

fn load(conn: &Connection) -> rusqlite::Result<Loaded> {
    // The check misses a table that is gone. The other tables are read below.
    conn.prepare("SELECT 1 FROM notes")?;
    let mut warnings = Vec::new();
    let mut pending = read::decisions(conn, |row| row.verdict == "pending", usize::MAX)?;
    pending.reverse();
    let newest = read::decisions(conn, |_| true, 1)?.first().map_or(0, |row| row.id);
    Ok(Loaded {
        last_decision: newest.max(read::meta(conn, "last_decision")?.unwrap_or(0) as u64),
        lessons: read::lessons(conn)?,
        pending,
        moves: read::moves(conn, i64::MIN, LOADED_MOVES)?,
        legacy: legacy::load(conn, &mut warnings)?,
        warnings,
    })
}

/// Loads the journal through an in-memory copy, for when it must not or cannot be written.
pub(crate) fn load_read_only(options: &Options) -> Loaded {
    let read = || {
        let mut memory = Connection::open_in_memory()?;
        copy(&options.journal(), &mut memory, Some("samples"))?;
        schema::migrate(&mut memory, schema::VERSION)?;
        legacy::import_mirrors(&mut memory, options.legacy_dir.as_deref(), &options.journal())?;
        load(&memory)
    };
    read().unwrap_or_else(|error| {
        tracing::error!(%error, "the journal cannot be read");
        Loaded::default()
    })
}

/// The file's schema version, 0 if it is empty.
fn version(conn: &Connection) -> rusqlite::Result<i64> {
    let number = |sql| conn.query_row(sql, [], |row| row.get::<_, i64>(0));
    if number("PRAGMA application_id")? == schema::APPLICATION_ID {
        return number("PRAGMA user_version");
    }
    match number("SELECT count(*) FROM sqlite_schema")? {
        0 => Ok(0),
        _ => Err(damaged("it is not a journal of Trimtab")),
    }
}

/// Copies the schema and all readable rows of `from` into an empty database, but for those of the table `without`. Only errors of the
/// destination are returned.
fn copy(from: &Path, to: &mut Connection, without: Option<&str>) -> rusqlite::Result<()> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let Ok(from) = Connection::open_with_flags(from, flags) else { return Ok(()) };
    // Best effort: do not checkpoint into a file that the admin may want to examine, and lock exclusively so that the WAL index needs no
    // disk space.
    let _ = from.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true);
    let _ = from.pragma_update_and_check(None, "locking_mode", "EXCLUSIVE", |_| Ok(()));
    schema::migrate(to, version(&from).unwrap_or(0).min(schema::VERSION))?;
    let sql = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name IS NOT ?1";
    let tables = rows(to, sql, [without], |row| row.get::<_, String>(0))?;
    let tx = to.transaction()?;
    for table in tables {
        // If corruption stops the scan, salvage rows from the other end too.
        if !copy_table(&from, &tx, &table, "ASC")? {
            copy_table(&from, &tx, &table, "DESC")?;
        }
    }
    tx.commit()
}

/// Copies a table's rows in the given order. Returns whether the scan reached the end.
fn copy_table(from: &Connection, to: &Connection, table: &str, order: &str) -> rusqlite::Result<bool> {
    let Ok(mut select) = from.prepare(&format!("SELECT * FROM {table} ORDER BY 1 {order}")) else {
        return Ok(false);
    };
    let columns = select.column_count();
    let values = vec!["?"; columns].join(", ");
    let Ok(mut insert) = to.prepare(&format!("INSERT OR IGNORE INTO {table} VALUES({values})")) else {
        return Ok(false);
    };
    let Ok(mut rows) = select.query([]) else { return Ok(false) };
    loop {
        let row = match rows.next() {
            Ok(Some(row)) => row,
            end => return Ok(end.is_ok()),
        };
        // Skip rows with invalid text or types.
        let values: rusqlite::Result<Vec<Value>> = (0..columns).map(|column| row.get(column)).collect();
        let Ok(values) = values else { continue };
        match insert.execute(params_from_iter(values)) {
            Err(error) if Fault::of(&error) != Fault::Row => return Err(error),
            _ => {}
        }
    }
}

/// Replaces a corrupt journal with a copy of its readable rows, and returns the old file's new path. Changes nothing if the copy fails.
fn replace(path: &Path) -> Result<PathBuf, StoreError> {
    let new = with_suffix(path, ".new");
    let _ = fs::remove_file(&new); // left by an interrupted start
    let copied = Connection::open(&new).and_then(|mut conn| copy(path, &mut conn, None));
    if let Err(error) = copied {
        let _ = fs::remove_file(&new);
        return Err(StoreError::Sqlite { file: path.to_owned(), error });
    }
    let to = move_aside(path)?;
    fs::rename(&new, path).map_err(io_error(path, "begin a new journal"))?;
    Ok(to)
}

/// Renames the file along with its WAL and index, which SQLite would otherwise apply to the new file. Keeps only the newest few.
fn move_aside(path: &Path) -> Result<PathBuf, StoreError> {
    let aside = |seconds: i64| with_suffix(path, &format!(".corrupt-{seconds}"));
    let prefix = aside(0).to_string_lossy().trim_end_matches('0').to_owned();
    let entries = path.parent().and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
    let stamp = |file: PathBuf| file.to_str()?.strip_prefix(&prefix)?.parse::<i64>().ok();
    let mut before: Vec<i64> = entries.filter_map(|entry| stamp(entry.path())).collect();
    before.sort_unstable();
    // Keep the suffix increasing, even if the clock went back or this happens twice in a second.
    let to = aside((now_ms() / 1000).max(before.last().map_or(0, |newest| newest + 1)));
    for suffix in ["-wal", "-shm", ""] {
        match fs::rename(with_suffix(path, suffix), with_suffix(&to, suffix)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_error(path, "move the damaged journal aside")(error));
            }
            _ => {}
        }
        for old in before.iter().rev().skip(MAX_CORRUPT_FILES - 1) {
            // A file that cannot be deleted stays; the next move tries again.
            let _ = fs::remove_file(with_suffix(&aside(*old), suffix));
        }
    }
    Ok(to)
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}
