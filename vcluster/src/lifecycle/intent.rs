//! What the coordinator is working towards, and why.

use crate::order::{Epoch, Goal};
use crate::record::Checkpoint;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// What the coordinator is working towards. It is saved before any host hears of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Intent {
    /// Why it should be parked; `None` if it should run.
    pub park: Option<Reason>,
    /// The step of parking that the hosts are to reach.
    pub goal: Goal,
    /// The node that is changing hosts.
    pub moving: Option<Move>,
    /// The hosts that saved nodes have left, and that may still lend their addresses.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub lenders: BTreeSet<String>,
    /// Whether `trimtab-vc run` has started a job on it.
    pub has_job: bool,
    /// How long before its time limit the job's ranks may get their signal; `None` if its user's program has not said.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alarm_s: Option<u64>,
    /// Why it is to end as soon as its nodes run, so that its job's files can be fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// The host that it was started from, once another one coordinates it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// How often it has been handed to another coordinator.
    pub handovers: u32,
    /// The last handover has not been confirmed.
    pub is_handing_over: bool,
    /// Set from its first checkpoint on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protection: Option<Protection>,
}

/// What a cluster with checkpoints needs to outlive its hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Protection {
    pub epoch: Epoch,
    /// The host on which its user looks for it.
    pub home: String,
    /// The hosts that take it over if its coordinator is lost.
    pub deputies: BTreeSet<String>,
    /// Those, and the hosts that the stored state may still name.
    pub rivals: BTreeSet<String>,
    /// The hosts that have yet to discard nodes of an earlier epoch, and whether these are known not to run.
    pub stale: BTreeMap<String, bool>,
    /// It has been taken over, and a host that the stored state does not name may still run a node.
    pub is_taken_over: bool,
    /// Its user's program may have been lost with the coordinator.
    pub has_lost_client: bool,
    /// No checkpoint has been whole yet.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub awaits_first: bool,
    /// The checkpoint that is being taken or restored.
    pub checkpoint: Option<Checkpoint>,
    /// The id of one that libvirt could not restore.
    pub unrestorable: Option<u32>,
    pub is_restart_wanted: bool,
    /// Whether the last restart was for a loss, and not for its user or an upgrade.
    pub is_for_loss: bool,
    /// The number of such restarts since the last checkpoint.
    pub fruitless: u32,
    /// How much time lost to checkpoints and restarts may still be added to its lifetime.
    pub spare_s: u64,
    /// The ids of the checkpoints from before its job was continued.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<u32>,
    /// How much earlier than planned the ranks may get their signal by now.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub drift_s: u64,
}

impl Protection {
    /// Whether no node of an earlier epoch can still run.
    pub(crate) fn is_fenced(&self) -> bool {
        !self.is_taken_over && self.stale.values().all(|is_fenced| *is_fenced)
    }
}

/// What a host has lately heard about who coordinates a cluster. A restart may forget it.
#[derive(Default)]
pub(super) struct Tenure {
    /// As coordinator: when it began its last rename of the token.
    pub beat: Option<Duration>,
    /// As coordinator: until when it can rely on each deputy's promise.
    pub promises: BTreeMap<String, Duration>,
    /// As a mirror: the latest term that it knows, and when it last promised not to take over.
    pub term: u32,
    pub promised: Duration,
}

/// Why a cluster should be parked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reason {
    /// See [`crate::record::Parked::why`].
    pub why: String,
    /// See [`crate::record::Parked::returns`].
    pub returns: bool,
}

impl Reason {
    pub(super) fn by_user() -> Self {
        Self { why: "by its user".to_owned(), returns: false }
    }

    pub(super) fn shutdown(host: &str) -> Self {
        Self { why: format!("for the shutdown of {host}"), returns: true }
    }
}

/// A node that is changing hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Move {
    pub node: String,
    pub from: String,
    pub to: String,
    pub step: Step,
    /// It is for the speed of the job, and not for an evacuation.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_optional: bool,
}

/// How far a move has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Step {
    /// The target is getting ready.
    Preparing,
    /// trimtabd may migrate the node.
    Released,
    /// The release is being taken back.
    Cancelling,
}

/// Why a cluster ends. Records and orders carry its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    User,
    ServiceStops,
    TimeUp,
    ParkedTooLong,
    ClientGone,
    /// A failure, or the words of another host.
    Other(String),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::User => "its user has ended it",
            Self::ServiceStops => "trimtab-vcd stops",
            Self::TimeUp => "its time is up",
            Self::ParkedTooLong => "it was parked for too long (park.days)",
            Self::ClientGone => "its user's program has ended",
            Self::Other(why) => why,
        })
    }
}

/// Decodes the text in a record or an order.
impl From<String> for Cause {
    fn from(text: String) -> Self {
        let known = [Self::User, Self::ServiceStops, Self::TimeUp, Self::ParkedTooLong, Self::ClientGone];
        known.into_iter().find(|cause| cause.to_string() == text).unwrap_or(Self::Other(text))
    }
}
