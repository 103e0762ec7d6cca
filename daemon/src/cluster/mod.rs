//! The cluster's I/O: the membership files and the connection to trimtab-link.
//!
//! `control_loop::cluster` connects both to the state machines in trimtab-cluster.

pub mod addresses;
pub mod link;
pub mod member;
