//! End-to-end tests of the daemon on a real host: its four guarantees, and faults that must not affect guests.
//!
//! The tests run one at a time on a shared host with a noisy-neighbour workload. Each starts its own daemon.

#[macro_use]
mod stage;

mod admin;
mod clock;
mod config;
mod cpus;
mod ends;
mod guests;
mod journal;
mod limits;
mod memory;
mod outages;
mod page;
mod promises;
mod ranges;
mod recording;
mod top;
mod vcpus;
