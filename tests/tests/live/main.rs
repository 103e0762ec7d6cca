//! Trimtab on real libvirt hosts. A test's name begins with its lane (.config/nextest.toml):
//!
//! - `live_`: has a site of its own that is mostly idle, and runs beside others.
//! - `loaded_`: needs real contention for CPUs, or the machine to itself, and runs alone.
//! - `heavy_`: keeps two cores busy for minutes, and runs alone.
//! - `long_`: more rounds or kinds of the same.
//!
//! That file also names the tests of the gate, and gives each module here to an area of the qualification.

mod balance;
mod checkup;
mod cluster;
mod daemon;
mod job;
mod lab;
mod libvirt;
mod machines;
mod many;
mod move_cases;
mod moves;
mod package;
mod session;
mod slurm;
mod testbed;
mod vcluster;
