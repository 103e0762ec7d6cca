//! The writer thread, which owns the file: it runs queries, writes batches, recovers from errors and prunes.
//!
//! It holds no lock while SQLite works, so callers never wait for the disk, and never holds two locks at once.

use crate::clock::now_ms;
use crate::error::{Fault, StoreError};
use crate::file::{self, Loaded, with_suffix};
use crate::health::{Health, Lost};
use crate::options::Options;
use crate::prune::{self, WAL_RESERVE};
use crate::queue::{Row, UnwrittenRows};
use crate::read::{Reader, set_meta};
use crate::rows::NoteRow;
use crate::write;
use rusqlite::Connection;
use std::cell::RefCell;
use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time between prunings.
const PRUNE_EVERY: Duration = Duration::from_secs(60);
/// Prune early after writing this many rows.
const PRUNE_ROWS: usize = 4096;
/// Maximum number of pruning rounds to make one batch fit.
const MAKE_ROOM: usize = 32;

/// A queued query. It is called with a reader, or with the reason why the journal is unavailable.
pub(crate) type Query = Box<dyn FnOnce(Result<&Reader<'_>, StoreError>) + Send>;

/// Pending work for the writer thread.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) rows: UnwrittenRows,
    pub(crate) queries: Vec<Query>,
    /// Callers waiting for all rows to be written.
    pub(crate) flushes: Vec<Sender<Result<(), StoreError>>>,
    pub(crate) stop: bool,
}

/// What the handle and the thread share.
#[derive(Default)]
pub(crate) struct Shared {
    queue: Mutex<Queue>,
    wake: Condvar,
    pub(crate) health: Mutex<Health>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

/// Locks a mutex and ignores poisoning: the guarded data is consistent after every statement.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    /// Modifies the queue and wakes the writer. Rows beyond the queue's limits are counted as lost.
    pub(crate) fn submit(&self, add: impl FnOnce(&mut Queue)) {
        let mut queue = locked(&self.queue);
        add(&mut queue);
        let lost = queue.rows.trim();
        drop(queue);
        self.record_loss(lost, "the disk does not keep up");
        self.wake.notify_one();
    }

    fn record_loss(&self, lost: Lost, why: &str) {
        if lost != Lost::default() {
            let mut health = locked(&self.health);
            health.lost.samples += lost.samples;
            health.lost.others += lost.others;
            health.last_incident = Some(why.to_owned());
        }
    }

    fn note(&self, text: String) {
        let note = NoteRow { time_ms: now_ms(), guest: None, text };
        locked(&self.queue).rows.others.push_back(Row::Note(note));
    }
}

/// The state of the writer thread.
pub(crate) struct Writer {
    shared: Arc<Shared>,
    pub(crate) options: Options,
    path: PathBuf,
    conn: Option<Connection>,
    /// Inode of the open file, to detect that it was deleted or replaced, which would silently lose rows.
    inode: Option<u64>,
    /// Highest decision ID seen, carried over to a replacement file.
    last_decision: u64,
    write_at: Instant,
    prune_at: Instant,
    check_at: Instant,
    /// When pruning last ran.
    aged_at: Instant,
    unpruned: usize,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, options: Options) -> Self {
        let now = Instant::now();
        Self {
            shared,
            path: options.journal(),
            conn: None,
            inode: None,
            last_decision: 0,
            write_at: now,
            prune_at: now,
            check_at: now + options.check_every,
            aged_at: now,
            unpruned: 0,
            options,
        }
    }

    /// Opens or reopens the file, replacing it if `damage` is given. A failure is also recorded in the health.
    pub(crate) fn open(&mut self, damage: Option<String>) -> Result<Loaded, StoreError> {
        self.conn = None;
        let opened = file::open(&self.options, damage);
        let (conn, loaded) = opened.inspect_err(|error| self.fail(&error.to_string()))?;
        for text in &loaded.warnings {
            tracing::error!("{text}");
            self.shared.note(text.clone());
            locked(&self.shared.health).last_incident = Some(text.clone());
        }
        self.last_decision = self.last_decision.max(loaded.last_decision);
        if let Err(error) = set_meta(&conn, "last_decision", self.last_decision as i64) {
            tracing::debug!(%error, "number of the last decision not written");
        }
        self.inode = inode(&self.path);
        self.conn = Some(conn);
        Ok(loaded)
    }

    /// Works until told to stop.
    pub(crate) fn run(&mut self) {
        loop {
            let Queue { queries, flushes, stop, .. } = self.wait();
            for query in queries {
                self.answer(query);
            }
            let written = self.write();
            let due = Instant::now() >= self.prune_at || self.unpruned >= PRUNE_ROWS;
            if due && written.is_ok() && !stop {
                self.maintain();
            }
            // Drop the page cache, which could hide corruption on disk for hours.
            if let Some(conn) = &self.conn {
                let _ = conn.execute_batch("PRAGMA shrink_memory");
            }
            for sender in flushes {
                // The caller may have timed out.
                let _ = sender.send(written.clone().map_err(StoreError::Unavailable));
            }
            if stop {
                return;
            }
        }
    }

    /// Waits for work and takes everything except the rows. Samples do not wake the thread, nor do other rows while writes are failing.
    fn wait(&self) -> Queue {
        let works = locked(&self.shared.health).works();
        let idle = |queue: &mut Queue| {
            let rows = works && !queue.rows.others.is_empty();
            !rows && !queue.stop && queue.queries.is_empty() && queue.flushes.is_empty()
        };
        let bound = self.write_at.saturating_duration_since(Instant::now());
        let queue = locked(&self.shared.queue);
        let woken = self.shared.wake.wait_timeout_while(queue, bound, idle);
        let (mut queue, _) = woken.unwrap_or_else(PoisonError::into_inner);
        let (queries, flushes) = (std::mem::take(&mut queue.queries), std::mem::take(&mut queue.flushes));
        Queue { queries, flushes, stop: queue.stop, rows: UnwrittenRows::default() }
    }

    fn answer(&mut self, query: Query) {
        let Some(conn) = &self.conn else {
            let problem = locked(&self.shared.health).problem.clone();
            return query(Err(StoreError::Unavailable(problem.unwrap_or_default())));
        };
        let waiting = locked(&self.shared.queue).rows.others.clone();
        let reader = Reader { conn, file: &self.path, waiting, damage: RefCell::default() };
        query(Ok(&reader));
        if let Some(damage) = reader.damage.take() {
            self.open(Some(damage)).ok();
        }
    }

    /// Writes the queued rows. On failure they stay queued.
    fn write(&mut self) -> Result<(), String> {
        self.write_at = Instant::now() + self.options.write_every;
        if self.conn.is_none() {
            self.open(None).map_err(|error| error.to_string())?;
        }
        let mut replaced = false;
        while let Some(conn) = &mut self.conn {
            let mut batch = locked(&self.shared.queue).rows.take_batch();
            if batch.is_empty() {
                break;
            }
            if !batch.samples.is_empty() && log_is_stuck(conn, &self.path) {
                let dropped =
                    UnwrittenRows { samples: std::mem::take(&mut batch.samples), ..UnwrittenRows::default() };
                self.shared.record_loss(dropped.count(), "another program reads the journal without end");
            }
            let Err(error) = write_making_room(conn, &batch) else {
                self.wrote(&batch);
                continue;
            };
            let (fault, why) = (Fault::of(&error), error.to_string());
            if fault == Fault::Row {
                self.shared.record_loss(batch.count(), &why);
                continue;
            }
            let lost = locked(&self.shared.queue).rows.put_back(batch);
            self.shared.record_loss(lost, &why);
            if fault == Fault::Damaged && !replaced {
                replaced = true;
                self.open(Some(why)).map_err(|error| error.to_string())?;
                continue;
            }
            if fault != Fault::Full {
                self.conn = None;
            }
            self.fail(&why);
            return Err(why);
        }
        self.succeed();
        Ok(())
    }

    fn wrote(&mut self, batch: &UnwrittenRows) {
        let Lost { samples, others } = batch.count();
        self.unpruned += samples + others;
        let id = |row: &Row| if let Row::Decision(row) = row { row.id } else { 0 };
        self.last_decision = batch.others.iter().map(id).fold(self.last_decision, u64::max);
    }

    fn fail(&self, why: &str) {
        let mut health = locked(&self.shared.health);
        if health.problem.as_deref() != Some(why) {
            tracing::error!(journal = %self.path.display(), why, "the journal is not written, control goes on");
        }
        health.since.get_or_insert_with(Instant::now);
        health.problem = Some(why.to_owned());
    }

    fn succeed(&self) {
        let mut health = locked(&self.shared.health);
        let Some(problem) = health.problem.take() else { return };
        let seconds = health.since.take().map_or(0, |since| since.elapsed().as_secs());
        let text = format!(
            "the journal was not written for {seconds} s: {problem}; lost since start: {}",
            health.lost
        );
        drop(health);
        tracing::info!("{text}");
        self.shared.note(text);
    }

    /// Prunes, reopens the file if it was replaced, and runs the integrity check when it is due.
    fn maintain(&mut self) {
        let now = Instant::now();
        self.unpruned = 0;
        self.prune_at = now + PRUNE_EVERY;
        let gone = inode(&self.path) != self.inode;
        if gone {
            tracing::error!(journal = %self.path.display(), "deleted or replaced under us, opened anew");
            locked(&self.shared.health).last_incident =
                Some("the file was deleted or replaced under us".to_owned());
        }
        if gone || now >= self.check_at {
            self.check_at = now + self.options.check_every;
            self.open(None).ok(); // runs the integrity check
        }
        let Some(conn) = &self.conn else { return };
        let ran = now - std::mem::replace(&mut self.aged_at, now);
        match prune::run(conn, &self.options, ran) {
            Err(error) if Fault::of(&error) == Fault::Damaged => drop(self.open(Some(error.to_string()))),
            Err(error) => tracing::warn!(%error, "old rows not pruned"),
            Ok(()) => {}
        }
    }
}

fn write_making_room(conn: &mut Connection, batch: &UnwrittenRows) -> rusqlite::Result<()> {
    let mut written = write::batch(conn, batch);
    for _ in 0..MAKE_ROOM {
        let full = written.as_ref().is_err_and(|error| Fault::of(error) == Fault::Full);
        if !full || !prune::make_room(conn).unwrap_or(false) {
            break;
        }
        written = write::batch(conn, batch);
    }
    written
}

fn inode(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|file| file.ino())
}

/// Whether the WAL exceeds its reserved space because another reader prevents checkpoints.
fn log_is_stuck(conn: &Connection, path: &Path) -> bool {
    let log = with_suffix(path, "-wal");
    let grown = || fs::metadata(&log).is_ok_and(|file| file.len() > WAL_RESERVE);
    if !grown() {
        return false;
    }
    // A failed checkpoint shows in the file size.
    let _ = conn.pragma(None, "wal_checkpoint", "TRUNCATE", |_| Ok(()));
    grown()
}
