//! Recordings of what the daemon sensed: their file format, and their replay.
//!
//! `trimtab_tuner::engine::recording` says what they hold, and docs/guide/MONITORING.md how they are used.

mod file;
mod hide;
mod other;
mod replay;
#[cfg(test)]
mod tests;

pub use file::{FORMAT, Header, Reader, RecordingError, Writer, frame, preamble};
pub use other::OtherConfig;
pub(crate) use replay::next_sound;
pub use replay::{GuestReport, GuestTick, Report, Stretch, replay};
pub use trimtab_tuner::decision::Decision;
pub use trimtab_tuner::engine::recording::Found;
