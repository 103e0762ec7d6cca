//! The commands of trimtabctl that need no daemon.

mod fleet;
mod oversized;
mod plan;
mod recordings;
