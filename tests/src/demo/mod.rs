//! The demos of `cargo xtask demo`. Each plays a scenario, prints what Trimtab has changed, and writes a report.

pub mod balance;
pub mod budget;
pub mod disk;
pub mod gang;
pub mod job;
pub mod neighbour;
pub mod shown;
pub mod survive;
pub mod timeline;
