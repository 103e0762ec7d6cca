//! Checks that the released interfaces listed in `tests/released/` still work: D-Bus members, options, configuration keys, JSON fields,
//! metadata and journals.
//!
//! The lists only grow. For the daemon they are compared with its golden files, which its own tests keep current.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod config;
mod dbus;
mod json;
mod lists;
mod options;
mod stored;
