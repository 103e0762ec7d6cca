//! The store: one SQLite file with all batches, their runs and every line that was printed, unparsed.

mod align;
mod state;
mod writer;

use crate::failure::Failure;
pub(crate) use align::Alignment;
use rusqlite::{Connection, OpenFlags};
pub(crate) use state::BatchState;
use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use trimtab_cli::file;
pub(crate) use writer::{Broken, Lines, Writer};

/// Default path.
pub(crate) const DEFAULT: &str = "trimtab-lab.sqlite";
/// Marks the file as the lab's, and its format: `trim` and a number.
const FORMAT: i32 = 0x7472_6901;

/// Opens an existing store for reading.
pub(crate) fn open(path: &Path) -> Result<Connection, Failure> {
    if !path.exists() {
        let why = format!(
            "{} does not exist: `trimtab-lab run FILE` makes it here, --store names another",
            path.display()
        );
        return Err(Failure::usage(why));
    }
    let failed = Failure::at(path);
    // With write access, SQLite removes its log when the last reader closes the file.
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let store = Connection::open_with_flags(path, flags).map_err(failed)?;
    check(&store, path)?;
    // A store that cannot be written is read without it, only slower.
    store.execute_batch(align::INDEX).ok();
    store.execute_batch("PRAGMA query_only = on").map_err(failed)?;
    Ok(store)
}

/// Opens a store for writing, and creates it if necessary.
fn open_or_create(path: &Path) -> Result<Connection, Failure> {
    let failed = Failure::at(path);
    if !path.exists() {
        make(path)?;
    }
    let store = Connection::open(path).map_err(failed)?;
    store.busy_timeout(Duration::from_secs(10)).map_err(failed)?;
    check(&store, path)?;
    store.execute_batch(align::INDEX).map_err(failed)?;
    // Lines may be stored before the row of their process.
    store.execute_batch("PRAGMA synchronous = normal; PRAGMA foreign_keys = off").map_err(failed)?;
    Ok(store)
}

/// Creates an empty store, which appears under its name only when it is complete. Commands and their output may hold secrets, so only
/// its owner can read it. SQLite gives its other files the same mode.
fn make(path: &Path) -> Result<(), Failure> {
    let part = file::beside(path, 0o600).map_err(Failure::at(path))?;
    // WAL lets others read while this program writes.
    let schema = include_str!("schema.sql");
    let sql = format!("PRAGMA journal_mode = wal; BEGIN; {schema}; PRAGMA user_version = {FORMAT}; COMMIT;");
    Connection::open(part.path()).and_then(|store| store.execute_batch(&sql)).map_err(Failure::at(path))?;
    // Does not overwrite a store that another process has created meanwhile.
    match part.persist_noclobber(path) {
        Err(failed) if !path.exists() => Err(Failure::at(path)(failed.error)),
        _ => Ok(()),
    }
}

/// Creates or empties a file for contents of the store at `path`, with no more permissions than that has.
pub(crate) fn create_extract(path: &Path, extract: &Path) -> Result<File, Failure> {
    let allowed = path.metadata().map_err(Failure::at(path))?.mode() & 0o066 | 0o600;
    let create = || {
        let file = File::options().write(true).create(true).truncate(true).mode(allowed).open(extract)?;
        let there = file.metadata()?;
        if there.is_file() && there.mode() & 0o066 & !allowed != 0 {
            file.set_permissions(Permissions::from_mode(there.mode() & allowed))?;
        }
        std::io::Result::Ok(file)
    };
    create().map_err(Failure::at(extract))
}

fn check(store: &Connection, path: &Path) -> Result<(), Failure> {
    let format: i32 =
        store.query_one("PRAGMA user_version", [], |row| row.get(0)).map_err(Failure::at(path))?;
    if format == FORMAT {
        return Ok(());
    }
    Err(Failure::usage(format!("{} is not a store of this version of trimtab-lab", path.display())))
}

/// Whether a lab is writing to the store at this moment.
pub(crate) fn has_writer(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| file.try_lock_shared().is_err())
}

/// A trimtab-lab command for this store.
pub(crate) fn command(path: &Path, arguments: &str) -> String {
    if path == Path::new(DEFAULT) {
        return format!("trimtab-lab {arguments}");
    }
    format!("trimtab-lab --store {} {arguments}", path.display())
}

/// Size in bytes, including the write-ahead log.
pub(crate) fn size(path: &Path) -> u64 {
    let log = PathBuf::from(format!("{}-wal", path.display()));
    [path, &log].iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// Hash of an experiment file (FNV-1a, 64 bits).
pub(crate) fn hash(text: &str) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    format!("{:016x}", text.bytes().fold(0xcbf2_9ce4_8422_2325, step))
}
