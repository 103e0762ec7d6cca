//! `trimtab-bench`: MPI benchmarks that verify what they measure.
//!
//! A kernel (`kernel.rs`) computes. The driver (`driver/`) decides which ranks run it, how often, and whether the result
//! may be shown. Kernels neither print nor read the command line, and all unsafe MPI calls are in `mpi_raw`.

pub mod accept;
mod burn_in;
pub mod charts;
pub mod cli;
pub mod compare;
pub mod counters;
mod cpu;
mod crew;
pub mod document;
pub mod driver;
pub mod entry;
pub mod error;
mod heat_map;
pub mod host;
mod input;
pub mod io;
pub mod janitor;
pub mod kernel;
pub mod kernels;
pub mod keys;
pub mod linalg;
pub mod memory;
pub mod mpi_raw;
pub mod nodes;
pub mod output;
pub mod page;
pub mod placement;
pub mod print;
pub mod registry;
pub mod result;
pub mod rng;
pub mod say;
pub mod setup;
pub mod spec;
pub mod spread;
mod straggler;
pub mod summary;
pub mod team;
pub mod threads;
mod trial;
pub mod verdict;
pub mod watchdog;
