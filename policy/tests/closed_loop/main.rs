//! The engine in a closed loop with a synthetic host, every effect judged by an independent linter.
#![expect(clippy::unwrap_used, reason = "a test world may panic: that is how a test fails")]

mod at_once;
mod calibration;
mod cases;
mod chaos;
mod cores;
mod disk;
mod faults;
mod field;
mod figures;
mod findings;
mod gang;
mod hosts;
mod hours;
mod large;
mod layout;
mod memory;
mod names;
mod neighbours;
mod originals;
mod passing;
mod probation;
mod quiet;
mod recorded;
mod reference;
mod reported;
mod rules;
mod services;
mod sixty;
mod small;
mod soft_scaling;
mod unmarked;
mod vcpus;
mod verdicts;
mod why;
mod world;
