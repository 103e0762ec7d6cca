//! The parts of the cluster, one at a time. Whole hosts are tested in trimtab-sim.

mod health;
mod power_rails;
mod promises;
mod reasons;
mod safety;
mod wire;
