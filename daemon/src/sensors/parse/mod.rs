//! Allocation-free parsers for the kernel's text files, which run hundreds of times per second.
//!
//! Malformed input yields `None` or a skipped line, never a panic; fuzz/ checks that. Units are the kernel's unless the name says
//! otherwise.

mod host;
mod thread;

pub use host::{cpu_model, host_stat, psi};
pub use thread::{
    Io, RoleByName, Sched, SchedStat, Stat, comm_role, group_role, io, sched, sched_stat, stat, vhost_owner,
};
pub use trimtab_client::host::parse::{ARC_STATS, MemInfo, mem_info};

pub(crate) use trimtab_client::host::parse::{fields, lines, number, whole_number};
