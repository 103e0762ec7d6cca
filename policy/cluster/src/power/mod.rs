//! Switches off hosts that the cluster does not need, and wakes them again (docs/guide/POWER.md).
//!
//! Every host makes the same [`Survey`] of the cluster. [`Sleep`] decides about the host itself, and [`Waker`] about those that are off.

mod config;
mod guests;
mod notice;
mod size;
mod sleep;
mod survey;
mod waker;

pub use config::PowerConfig;
pub use guests::{check_departure, spread};
pub use notice::{Call, Mac, PowerNotice, Sleeper, Stage};
pub use size::Size;
pub use sleep::{Local, Record, Sleep};
pub use survey::{Seen, Survey};
pub use waker::Waker;
