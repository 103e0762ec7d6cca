//! The engine in a closed loop with a synthetic host, every effect judged by an independent linter.
#![expect(clippy::unwrap_used, reason = "a test world may panic: that is how a test fails")]

mod chaos;
mod cores;
mod disk;
mod faults;
mod field;
mod findings;
mod gang;
mod hours;
mod large;
mod memory;
mod names;
mod neighbours;
mod originals;
mod passing;
mod quiet;
mod recorded;
mod rules;
mod soft_scaling;
mod vcpus;
mod watch;
mod why;
mod world;
