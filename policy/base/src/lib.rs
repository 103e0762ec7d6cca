//! What both halves of the policy need. Like them, it has no clock, I/O, async code or global state.

pub mod constraints;
mod cpu_set;
pub mod job;
pub mod mode;
pub mod section;
mod serde_text;
pub mod sign_kind;
pub mod topology;
pub mod units;
