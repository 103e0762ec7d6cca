//! The slow contact with the physical machine, and what is remembered of it across a reboot.

use super::board::Posting;
use super::health::{Reading, Sign};
use super::power::Record;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Work for the daemon's background task.
#[derive(Clone, Debug, PartialEq)]
pub enum Job {
    /// Write the state file. Later jobs wait for it.
    Save(Box<Saved>),
    /// Run the health checks in this directory.
    RunChecks(PathBuf),
    /// Ask whether the machine may go off.
    AskLogind,
    /// Switch it off.
    PowerOff,
    /// Run `power.wake_command` for the host of this name.
    Wake(String),
}

/// A result of that task.
#[derive(Debug)]
pub enum MachineEvent {
    /// What udisks2 knows about the drives, and a line on which of them are watched.
    Drives(Vec<Reading>, String),
    /// The results of the health checks, and a message for each that gave none.
    Checks(Vec<Reading>, Vec<String>),
    /// What logind has against switching off, if anything.
    Inhibitor(Option<String>),
    /// Why the machine was not switched off.
    StillOn(String),
    /// The wake command has ended, perhaps with a complaint.
    Woke(Option<String>),
}

/// The contents of `machine.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Saved {
    /// The host that wrote it.
    pub name: String,
    /// The admin's reason for a cordon or an evacuation.
    pub because: Option<String>,
    /// The signs of failure.
    pub signs: Vec<Sign>,
    /// The kernel's boot id, which tells a reboot from a restart of the daemon.
    pub boot_id: String,
    /// Whether this host wakes, and whether it is off.
    pub power: Record,
    /// The notices of the other hosts that are off.
    pub sleepers: Vec<Posting>,
}
