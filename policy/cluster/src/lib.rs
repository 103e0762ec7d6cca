//! Cluster logic without I/O: membership, load summaries, planning and the migration protocol.
//!
//! [`controller::Controller`] combines these state machines for one host. The daemon does the sending and the migrating.

pub mod board;
pub mod channel;
pub mod command;
pub mod config;
pub mod controller;
mod convergence;
pub mod domain;
mod guest;
pub mod health;
pub mod link;
pub mod load;
pub mod machine;
pub mod member;
pub mod migration;
mod network;
pub mod node;
pub mod outsider;
pub mod own;
pub mod peer;
pub mod peers;
pub mod plan;
pub mod power;
pub mod promise;
pub mod protocol;
pub mod room;
pub mod room_search;
pub mod safety;
pub mod settle;
pub mod state;
pub mod summary;
pub mod transfer;
pub mod version;
pub mod view;
pub mod wire;
