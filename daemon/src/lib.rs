//! The daemon's library: all of Trimtab's host I/O. Decisions are made in policy/; the journal is in trimtab-store.
//!
//! docs/internals/ARCHITECTURE.md maps the modules, and xtask/tests/rules/modules.rs lists which may use which.

mod absent;
pub mod actuators;
pub mod backends;
pub mod check;
pub mod checkup;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod control_loop;
pub mod dbus;
pub mod figures;
pub mod handle;
pub mod helper;
mod host;
pub mod inspection;
pub mod journal;
pub mod libvirt;
mod local_time;
pub mod machine;
pub mod moves;
mod qemu;
pub mod recording;
pub mod restore;
pub mod run;
pub mod sensors;
pub mod setup;
mod stops;
mod sweep;
pub mod turns;

pub use trimtab_client::{bus, records, systemd};
