//! All that one host decides about its cluster, as one state machine: time and event in, effects out
//! (docs/internals/DECISIONS.md).
//!
//! ```text
//! Facts, Event ─> Controller ─┬─ contact    membership, the node, requests to peers ─┐
//!                             ├─ gate       whether it takes guests: health, power   ├─> Effects
//!                             ├─ scheduler  plan ─> checks ─> moves, and their tasks │
//!                             └─ orders     of other Trimtab services ───────────────┘
//! ```
//! trimtabd and the simulator drive the same machine. They only turn what happens into events, and carry out the effects.

mod admission;
mod back_off;
mod call;
mod chores;
mod contact;
mod context;
mod dispatch;
mod evacuation;
mod event;
mod facts;
mod health;
mod link;
mod membership;
mod moves;
mod orders;
mod outbox;
mod outcome;
mod parts;
mod power;
mod requests;
mod scheduler;
mod snapshot;
mod tasks;
mod verdicts;

pub use call::{Call, Done, Ticket};
pub use dispatch::{Controller, MachineStart};
pub use event::{Client, CommandError, Effect, Event, Level, Request, Response};
pub use facts::{ClusterOptions, Facts, GuestFacts, GuestLoad, Interval, Settings};
pub use outcome::{CALLED_OFF, JOB_ACTIVE, Outcome, PAUSED, Setback, Stop};
pub use snapshot::RESERVE_MIB;
pub use tasks::check::Verdicts;
pub use tasks::inquiry::PATIENCE_MS;
pub use tasks::open::MoveSpec;
