//! The journal on real files, also damaged ones, on full disks and with a writer that is killed.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod damage;
mod disk;
mod journal;
mod kill;
mod legacy;
mod rows;
