//! The cluster in virtual time: a quick cut of each part that `cargo xtask bench cluster` measures, and faults.

#[path = "../../examples/cluster/parts.rs"]
mod parts;
#[path = "../../examples/cluster/places.rs"]
mod places;
#[path = "../../examples/cluster/power.rs"]
mod power;
#[path = "../../examples/cluster/sim/mod.rs"]
mod sim;

mod balance;
mod evacuation;
mod exchange;
mod health;
mod making_room;
mod members;
mod moves;
mod power_rails;
mod promises;
mod reasons;
mod safety;
mod wire;
