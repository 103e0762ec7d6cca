//! Runs one measurement on one file. Like iozone, it times only the transfers, plus sync and close on request.

use std::fs::File;
use std::io::{IoSlice, IoSliceMut};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{SeekFrom, seek};

use super::bare::Bare;
use super::ops::{self, Calls, Direction, Op, RecordOrder};
use super::stdio::Stream;
use crate::error::{Error, Result};
use crate::io::clock::Clock;
use crate::io::files::{self, Flags};
use crate::io::pattern::Pattern;
use crate::io::pool::Pool;
use crate::rng::Rng;
use crate::watchdog;

/// iozone's limits on records and bytes per `preadv` or `pwritev`.
const VECTOR_RECORDS: u64 = 16;
const VECTOR_BYTES: u64 = 16 << 20;

/// Options that apply to all measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// `-I`: bypass the page cache.
    pub direct: bool,
    /// `-o`: each write synchronous.
    pub sync: bool,
    /// `-e`: the final sync is timed.
    pub time_sync: bool,
    /// `-c`: the close is timed.
    pub time_close: bool,
    /// `-j`: stride of the stride read, in records.
    pub stride: u64,
    /// Who reads in the mixed test.
    pub mix: Mixed,
}

/// How the mixed test divides reads and writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mixed {
    /// Read this percentage of the records and write the rest.
    Records(u64),
    /// Each process only reads or only writes.
    Processes {
        /// Whether this process reads.
        reads: bool,
    },
}

/// Set by the first thread to finish, which stops the timing of all others.
#[derive(Debug, Default)]
pub struct Stonewall(AtomicBool);

/// A file under measurement.
#[derive(Debug)]
pub struct TestFile {
    path: PathBuf,
    records: u64,
    record: u64,
    settings: Settings,
    pool: Pool,
    shuffled: Vec<u32>,
    mixer: Rng,
    pattern: Pattern,
    signature: u64,
    writer: u64,
    /// The offset that the first buffer is currently stamped with.
    stamped: Option<u64>,
    /// Whether this run wrote the file, so that its content can be checked.
    known: bool,
}

/// The timed interval of a measurement.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Span {
    /// Start, in seconds on the team's clock.
    pub begin: f64,
    /// End, in seconds on the team's clock.
    pub end: f64,
    /// Records transferred in the interval.
    pub records: u64,
    /// Corrupt records.
    pub wrong: u64,
}

/// Records of one vectored call.
#[must_use]
pub fn vector_len(record: u64) -> u64 {
    (VECTOR_BYTES / record).clamp(1, VECTOR_RECORDS)
}

enum Handle {
    File(File),
    Stream(Stream),
}

impl TestFile {
    /// Prepares a file of `bytes`, a multiple of `record`, without opening it.
    ///
    /// # Errors
    /// No memory for the buffers; more records than can be shuffled.
    pub fn new(
        path: PathBuf,
        (bytes, record): (u64, u64),
        settings: Settings,
        (seed, writer): (u64, u64),
    ) -> Result<Self> {
        let records = bytes / record;
        let too_many =
            |_| Error::Environment(format!("{records} records are more than iozone's tests can shuffle"));
        let mut shuffled: Vec<u32> = (0..u32::try_from(records).map_err(too_many)?).collect();
        Rng::new(seed).shuffle(&mut shuffled);
        let slots = usize::try_from(vector_len(record)).unwrap_or(1);
        let pool = Pool::new(slots, usize::try_from(record).unwrap_or(usize::MAX))?;
        let pattern = Pattern::new(seed, writer);
        Ok(Self {
            path,
            records,
            record,
            settings,
            pool,
            shuffled,
            mixer: Rng::new(seed),
            pattern,
            signature: seed,
            writer,
            stamped: None,
            known: false,
        })
    }

    /// The file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Bytes that a measurement moves.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.records * self.record
    }

    /// Runs one measurement. Timing stops early if another thread sets `wall`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn measure(&mut self, op: &Op, clock: &Clock, wall: Option<&Stonewall>) -> Result<Span> {
        if op.direction == Direction::Create {
            files::remove_if_exists(&self.path)?;
        }
        // Each full pass writes different data, so that a pass that wrote nothing is detected.
        if matches!(op.direction, Direction::Create | Direction::Rewrite) && op.order != RecordOrder::Same {
            self.signature = self.signature.wrapping_add(1 << 32);
            self.pattern = Pattern::new(self.signature, self.writer);
            self.known = true;
        }
        // Touch only the buffers in use; the others would evict file data from the CPU caches.
        let slots = if op.calls == Calls::Vectored { self.pool.slots() } else { 1 };
        for at in 0..slots {
            self.pattern.fill(self.pool.slot(at), 0);
        }
        self.stamped = Some(0);
        let mut handle = self.open(op)?;
        let begin = clock.now();
        let (wrong, stopped) = self.transfer(op, &mut handle, (clock, wall))?;
        let mut end = clock.now();
        if op.writes() {
            self.sync(&mut handle)?;
            if self.settings.time_sync {
                end = clock.now();
            }
        }
        self.close(handle)?;
        if self.settings.time_close {
            end = clock.now();
        }
        if let Some(wall) = wall {
            wall.0.store(true, Ordering::Relaxed);
        }
        let (end, records) = stopped.unwrap_or((end, self.records));
        Ok(Span { begin, end, records, wrong })
    }

    fn failed(&self, action: &'static str) -> impl Fn(std::io::Error) -> Error {
        move |source| Error::io(action, &self.path)(source)
    }

    fn open(&self, op: &Op) -> Result<Handle> {
        let flags = Flags {
            write: op.writes(),
            // The C library's buffer is not aligned as direct I/O needs it.
            direct: self.settings.direct && op.calls != Calls::Stdio,
            sync: self.settings.sync && op.writes(),
        };
        let file = files::open(&self.path, flags)?;
        match op.calls {
            Calls::Stdio => Stream::over(file, op.writes()).map(Handle::Stream).map_err(self.failed("open")),
            _ => Ok(Handle::File(file)),
        }
    }

    fn sync(&self, handle: &mut Handle) -> Result<()> {
        let synced = match handle {
            Handle::File(file) => file.sync_all(),
            Handle::Stream(stream) => stream.sync(),
        };
        synced.map_err(self.failed("sync"))
    }

    fn close(&self, handle: Handle) -> Result<()> {
        match handle {
            Handle::File(file) => files::close(file, &self.path),
            Handle::Stream(stream) => stream.close().map_err(self.failed("close")),
        }
    }

    /// The timed loop. Returns the number of corrupt records and, if stonewalled, the time and record count at that
    /// point. Writes still run to the end, because later tests read the whole file.
    fn transfer(
        &mut self,
        op: &Op,
        handle: &mut Handle,
        (clock, wall): (&Clock, Option<&Stonewall>),
    ) -> Result<(u64, Option<(f64, u64)>)> {
        let (mut wrong, mut n, mut stopped) = (0, 0, None);
        let per_call = if op.calls == Calls::Vectored { vector_len(self.record) } else { 1 };
        while n < self.records {
            watchdog::check_deadline()?;
            if stopped.is_none() && wall.is_some_and(|wall| wall.0.load(Ordering::Relaxed)) {
                stopped = Some((clock.now(), n));
                if op.direction == Direction::Read {
                    break;
                }
            }
            let count = per_call.min(self.records - n);
            let record = ops::record(op.order, n, self.records, self.settings.stride, &self.shuffled);
            let at = record * self.record;
            let read = match op.direction {
                Direction::Read => true,
                Direction::Create | Direction::Rewrite => false,
                Direction::Mix => match self.settings.mix {
                    Mixed::Records(percent) => self.mixer.below(100) < percent,
                    Mixed::Processes { reads } => reads,
                },
            };
            if let (Handle::File(file), Calls::Stream) = (&*handle, op.calls)
                && op.order != RecordOrder::Forward
            {
                seek(file, SeekFrom::Start(at))
                    .map_err(std::io::Error::from)
                    .map_err(self.failed("seek in"))?;
            }
            if read {
                wrong += self.read(op.calls, handle, at, count).map_err(self.failed("read"))?;
            } else {
                self.write(op.calls, handle, at, count).map_err(self.failed("write"))?;
            }
            n += count;
        }
        Ok((wrong, stopped))
    }

    fn write(&mut self, calls: Calls, handle: &mut Handle, at: u64, count: u64) -> std::io::Result<()> {
        let buffer = self.pool.slot(0);
        // Record rewrite repeats one offset, which needs stamping only once.
        if self.stamped.replace(at) != Some(at) {
            self.pattern.stamp(buffer, at);
        }
        match (handle, calls) {
            (Handle::Stream(stream), _) => stream.write(buffer),
            (Handle::File(file), Calls::Positional) => Bare(file, Some(at)).write_record(buffer),
            (Handle::File(file), Calls::Vectored) => self.write_vector(file, at, count),
            (Handle::File(file), _) => Bare(file, None).write_record(buffer),
        }
    }

    fn read(&mut self, calls: Calls, handle: &mut Handle, at: u64, count: u64) -> std::io::Result<u64> {
        self.stamped = None;
        let buffer = self.pool.slot(0);
        match (handle, calls) {
            (Handle::Stream(stream), _) => stream.read(buffer)?,
            (Handle::File(file), Calls::Positional) => Bare(file, Some(at)).read_record(buffer)?,
            (Handle::File(file), Calls::Vectored) => return self.read_vector(file, at, count),
            (Handle::File(file), _) => Bare(file, None).read_record(buffer)?,
        }
        Ok(u64::from(self.known && !self.pattern.is_stamped(buffer, at)))
    }

    fn write_vector(&mut self, file: &File, at: u64, count: u64) -> std::io::Result<()> {
        let (pattern, record) = (self.pattern, self.record);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let mut places = (at..).step_by(usize::try_from(record).unwrap_or(usize::MAX));
        let mut parts: Vec<&mut [u8]> = self.pool.all().take(count).collect();
        for (part, place) in parts.iter_mut().zip(&mut places) {
            pattern.stamp(part, place);
        }
        let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        whole(rustix::io::pwritev(file, &slices, at)?, count, record)
    }

    fn read_vector(&mut self, file: &File, at: u64, count: u64) -> std::io::Result<u64> {
        let (pattern, record) = (self.pattern, self.record);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let mut slices: Vec<IoSliceMut<'_>> = self.pool.all().take(count).map(IoSliceMut::new).collect();
        whole(rustix::io::preadv(file, &mut slices, at)?, count, record)?;
        let places = (at..).step_by(usize::try_from(record).unwrap_or(usize::MAX));
        let wrong =
            slices.iter().zip(places).filter(|(part, place)| !pattern.is_stamped(part, *place)).count();
        Ok(if self.known { wrong as u64 } else { 0 })
    }

    /// Compares the whole file with what was written last. Returns the number of wrong words.
    ///
    /// # Errors
    /// An I/O error.
    pub fn verify(&mut self) -> Result<u64> {
        let file = files::open(&self.path, Flags::default())?;
        let length = file.metadata().map_err(self.failed("ask for the size of"))?.len();
        let mut wrong = u64::from(length != self.bytes());
        for n in 0..self.records.min(length / self.record) {
            let buffer = self.pool.slot(0);
            file.read_exact_at(buffer, n * self.record)
                .map_err(|source| Error::io("read", &self.path)(source))?;
            wrong += self.pattern.wrong_words(buffer, n * self.record);
        }
        Ok(wrong)
    }
}

fn whole(moved: usize, count: usize, record: u64) -> std::io::Result<()> {
    match moved as u64 == count as u64 * record {
        true => Ok(()),
        false => Err(std::io::Error::other(format!("{moved} bytes of {count} records of {record} moved"))),
    }
}
