//! Trimtab on real libvirt hosts.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod cluster;
mod daemon;
mod libvirt;
mod machines;
mod many;
mod move_cases;
mod moves;
mod package;
mod session;
mod testbed;
mod vcluster;
mod versions;
