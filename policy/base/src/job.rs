//! What the hosts of one MPI job tell each other (docs/internals/DECISIONS.md). The tuner writes and reads it, and the cluster carries it.

use crate::units::{HostId, UnixMs};
use serde::{Deserialize, Serialize};

/// A job on more hosts is not tuned: in a round, each of them writes to all others at every tick.
pub const MAX_HOSTS: usize = 64;

/// Longest job name, host name or label, in characters; longer than any batch system's job id.
pub const MAX_JOB_CHARS: usize = 128;

/// The hash of a job's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobKey(pub u64);

impl JobKey {
    /// FNV-1a.
    pub fn of(name: &str) -> Self {
        let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        Self(name.bytes().fold(0xcbf2_9ce4_8422_2325, step))
    }
}

/// One trial of a job on all its hosts, and the time in which its change is kept. Of two that are called at once, the lesser is held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Round {
    /// When its first block begins.
    pub start: UnixMs,
    /// The length of each block.
    pub block_ms: u32,
}

/// Why a host has left a round, or has not joined it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// That round.
    pub round: Round,
    /// The reason, for the other hosts' journals.
    pub why: String,
    /// Whether the change itself has failed, so that it should rest on every host.
    pub is_failure: bool,
}

/// Where one host stands with one job. Each report replaces the one before, so any may be lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The job.
    pub job: JobKey,
    /// The sender's clock.
    pub sent: UnixMs,
    /// Whether the sender runs nodes of it.
    pub has_nodes: bool,
    /// The other hosts that it knows to run some.
    pub hosts: Vec<HostId>,
    /// The shortest block in which it can measure.
    pub block_ms: u32,
    /// The round that it takes part in.
    pub round: Option<Round>,
    /// Whether it has made a change of its own in that round.
    pub has_change: bool,
    /// Whether it is for keeping the change: its own has proved itself, or it has made none.
    pub is_for: bool,
    /// When the next check of the kept change begins.
    pub check: Option<UnixMs>,
    /// How its last round has ended.
    pub ended: Option<Ending>,
    /// Whether one of its nodes needs turns and cannot have them. Turns on the other hosts alone would slow the job.
    pub lacks_turns: bool,
}

/// A report on its way out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Letter {
    /// Who gets it. Those that are no live peers are left out.
    pub to: Vec<HostId>,
    /// Whether some peers picked at random get it too, in case they run nodes of the job.
    pub is_announced: bool,
    /// The content.
    pub report: Report,
}

/// A report that has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heard {
    /// Its sender.
    pub from: HostId,
    /// The sender's name.
    pub name: String,
    /// Whether the sender takes this host for one of the job's.
    pub counts_on_us: bool,
    /// The content.
    pub report: Report,
}
