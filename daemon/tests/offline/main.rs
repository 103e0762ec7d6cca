//! The commands of trimtabctl that need no daemon.

mod plan;
mod recordings;
