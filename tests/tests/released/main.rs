//! Checks that what releases have offered and stored still works. `tests/released/README.md` says where the lists and files come from.
//!
//! The daemon's members and JSON fields are taken from its golden files, which its own tests keep current.

mod bus;
mod config;
mod dbus;
mod exit;
mod json;
mod lists;
mod metrics;
mod options;
mod recording;
mod results;
mod stored;
mod vcluster;
