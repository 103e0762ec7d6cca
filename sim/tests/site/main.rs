//! Every fault of moves, evacuations, power and health, on the real controller; and a quick cut of what `cargo xtask bench cluster` measures.

#[macro_use]
extern crate trimtab_sim;

mod balance;
mod busy;
mod common;
mod evacuation;
mod handover;
mod health;
mod joining;
mod members;
mod move_faults;
mod power;
mod reasons;
mod room;
mod transfer;
mod upgrade;
