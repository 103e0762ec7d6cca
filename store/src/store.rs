//! The journal's public handle, which queues writes and queries for the writer thread.

use crate::error::StoreError;
use crate::file::{self, Loaded};
use crate::health::Health;
use crate::options::Options;
use crate::queue::Row;
use crate::read::Reader;
use crate::rows::{DecisionRow, LessonRow, MoveRow, NoteRow, SampleRow};
use crate::writer::{Query, Shared, Writer, locked};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum number of queued queries.
const MAX_QUERIES: usize = 64;

/// An open journal. Dropping it flushes queued rows, with a timeout.
#[derive(Debug)]
pub struct Store {
    shared: Arc<Shared>,
    timeout: Duration,
    finished: Mutex<Receiver<()>>,
}

impl Store {
    /// Opens the journal and loads its state. A corrupt file is replaced. An unwritable disk is not an error: [`Store::health`] reports
    /// it, and writes are retried.
    ///
    /// # Errors
    /// `InUse`, `Newer`, or `Io` if the state directory is unusable or the thread cannot be started.
    pub fn open(options: Options) -> Result<(Self, Loaded), StoreError> {
        let lock = file::lock(&options)?;
        let shared = Arc::new(Shared::default());
        let (timeout, path) = (options.timeout, options.state_dir.clone());
        let mut writer = Writer::new(shared.clone(), options);
        let loaded = match writer.open(None) {
            Err(error @ StoreError::Newer { .. }) => return Err(error),
            Err(_) => file::load_read_only(&writer.options),
            Ok(loaded) => loaded,
        };
        let (done, finished) = channel();
        let work = move || {
            writer.run();
            drop(writer); // closes the file
            drop(lock); // not before the file is closed
            drop(done);
        };
        let spawned = std::thread::Builder::new().name("journal".to_owned()).spawn(work);
        spawned.map_err(|error| StoreError::Io { path, action: "start the journal's thread", error })?;
        Ok((Self { shared, timeout, finished: Mutex::new(finished) }, loaded))
    }

    /// Loads the journal's state without modifying the file. Empty if it is unreadable.
    pub fn load(options: &Options) -> Loaded {
        file::load_read_only(options)
    }

    /// Inserts or updates a decision. Never waits.
    pub fn record(&self, row: DecisionRow) {
        self.add(Row::Decision(row));
    }

    /// Inserts or updates a lesson. Never waits.
    pub fn learn(&self, row: LessonRow) {
        self.add(Row::Lesson(row));
    }

    /// Inserts or updates a move. Never waits.
    pub fn record_move(&self, row: MoveRow) {
        self.add(Row::Move(row));
    }

    /// Appends a note. Never waits.
    pub fn note(&self, row: NoteRow) {
        self.add(Row::Note(row));
    }

    /// Appends samples, which are batched for a few seconds. Never waits.
    pub fn samples(&self, rows: Vec<SampleRow>) {
        self.shared.submit(|queue| queue.rows.samples.extend(rows));
    }

    /// Deletes a guest's [`Loaded::legacy`] records. Never waits; after a crash they may be loaded once more.
    pub fn forget_legacy(&self, guest: &str) {
        self.add(Row::ForgetLegacy(guest.to_owned()));
    }

    fn add(&self, row: Row) {
        self.shared.submit(|queue| queue.rows.others.push_back(row));
    }

    /// Runs `query` on the writer thread and passes the result to `done` there. Never waits.
    pub fn read<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Reader<'_>) -> Result<T, StoreError> + Send + 'static,
        done: impl FnOnce(Result<T, StoreError>) + Send + 'static,
    ) {
        let mut refused: Option<Query> = None;
        let query = Box::new(move |reader: Result<&Reader<'_>, StoreError>| done(reader.and_then(query)));
        self.shared.submit(|queue| match queue.queries.len() {
            ..MAX_QUERIES => queue.queries.push(query),
            _ => refused = Some(query),
        });
        if let Some(query) = refused {
            query(Err(StoreError::Unavailable("too many questions wait for the disk".to_owned())));
        }
    }

    /// Runs `query` and waits up to [`Options::timeout`] for the result.
    ///
    /// # Errors
    /// `Timeout`, `Unavailable`, or the query's own error.
    pub fn read_now<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Reader<'_>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (sender, receiver) = channel();
        // The caller may have timed out.
        self.read(query, move |answer| drop(sender.send(answer)));
        self.wait(&receiver)
    }

    /// Writes all queued rows, waiting up to [`Options::timeout`].
    ///
    /// # Errors
    /// `Unavailable` with the cause, or `Timeout`.
    pub fn flush(&self) -> Result<(), StoreError> {
        let (sender, receiver) = channel();
        self.shared.submit(|queue| queue.flushes.push(sender));
        self.wait(&receiver)
    }

    fn wait<T>(&self, receiver: &Receiver<Result<T, StoreError>>) -> Result<T, StoreError> {
        receiver.recv_timeout(self.timeout).unwrap_or(Err(StoreError::Timeout(self.timeout)))
    }

    /// The journal's current health.
    pub fn health(&self) -> Health {
        locked(&self.shared.health).clone()
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.shared.submit(|queue| queue.stop = true);
        // A hung disk must not block shutdown; the thread then dies with the process.
        if locked(&self.finished).recv_timeout(self.timeout) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!("journal not closed in time, the last rows may be missing");
        }
    }
}
