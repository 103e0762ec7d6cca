//! A site of hosts in virtual time. Each runs trimtabd's real controller; libvirt, the network and the machine are models.
//!
//! ```text
//! test ─> Site ─> agenda ─> trimtabd: facts, event ─> Controller ─> effects ─┬─> link ─> network ─> other hosts
//!                   ^                                                        ├─> calls ─> libvirt, migration ─> invariants
//!                   └────────────────────────────────────────────────────────┴─> machine: logind, power
//! ```
//! All that happens follows from the seed. A broken invariant panics at once. Must not: decide anything that the controller decides.

mod agenda;
pub mod bench;
mod calls;
mod guest;
mod host;
mod invariants;
mod libvirt;
mod link;
mod machine;
mod migration;
mod network;
mod precopy;
mod seeds;
mod site;
mod state;
mod trimtabd;

pub use guest::{Domain, Guest};
pub use host::{Disk, Host, Tally};
pub use network::Network;
pub use seeds::{SEEDS, Trace, for_seeds};
pub use state::{Break, Site};
