//! The daemon's journal: decisions, lessons, moves, notes and samples in one SQLite file. Undoing a change never depends on it.
//!
//! The control loop must not wait for the disk, so [`Store`] queues rows in memory for a writer thread. Only reads and [`Store::flush`]
//! wait, with a timeout. No file content can cause a panic or an exit.
//!
//! Rows are plain structs whose structured parts are JSON supplied by the caller. Times are in ms since the Unix epoch.

mod check;
mod clock;
mod error;
mod file;
mod health;
mod legacy;
mod options;
mod prune;
mod queue;
mod read;
mod rows;
mod schema;
mod speeds;
mod store;
mod write;
mod writer;

pub use error::StoreError;
pub use file::Loaded;
pub use health::{Health, Lost};
pub use legacy::{Legacy, OriginalRow, OverrideRow};
pub use options::Options;
pub use read::{DecisionFilter, Reader, samples_since};
pub use rows::{DecisionRow, LessonRow, MoveRow, NoteRow, SampleRow, SpeedRow};
pub use store::Store;
