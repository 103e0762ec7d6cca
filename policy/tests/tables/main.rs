//! Table-driven tests of identification, recipes, the model and the reconciler.
#![expect(clippy::unwrap_used, reason = "a table may panic: that is how a test fails")]

mod coupling;
mod identify;
mod load;
mod model;
mod nodes;
mod placing;
mod priority;
mod reconcile;
mod rig;
mod setting;
