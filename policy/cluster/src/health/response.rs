//! What a host does about its signs, given what the other hosts do about theirs.
//!
//! A host that wants to be emptied says so and waits until all have heard it. The lowest id among those that wait goes first.

use super::{Severity, Signs};
use crate::network::SPREAD_S;
use crate::peer::HostId;
use crate::summary::Admission;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use trimtab_base::units::MonoNs;

/// How far a host has got in responding to its signs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// It does nothing.
    #[default]
    Open,
    /// It takes no guests.
    Cordoned,
    /// It takes no guests, and waits for its turn to be emptied.
    Queued,
    /// Its guests are leaving.
    Emptying,
    /// The guests that could leave have left, so the next host may begin.
    Emptied,
}

impl Stage {
    /// Whether a host in this stage takes guests.
    pub fn admission(self) -> Admission {
        match self {
            Self::Open => Admission::Open,
            Self::Cordoned | Self::Queued => Admission::Cordoned,
            Self::Emptying | Self::Emptied => Admission::Evacuating,
        }
    }
}

/// What a host tells the others about its health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthNotice {
    /// Its response.
    pub stage: Stage,
    /// Fingerprints of the signs that began in the last minutes.
    pub recent: BTreeSet<u32>,
}

/// The response of one host.
#[derive(Debug, Default)]
pub struct Response {
    /// Whether the host acts on its signs. It tells the others about them either way.
    pub enforces: bool,
    stage: Stage,
    since: MonoNs,
}

impl Response {
    /// The current stage.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Advances by one tick, and returns the notice to post.
    ///
    /// `peers` are the live hosts that have posted a notice, `hosts` counts all live ones including this, and `has_ended` says that
    /// no more guests can leave.
    pub fn step(
        &mut self,
        now: MonoNs,
        signs: &mut Signs,
        own: HostId,
        peers: &[(HostId, &HealthNotice)],
        hosts: usize,
        has_ended: bool,
    ) -> HealthNotice {
        // In a large cluster, two at once can be chance.
        let several = (hosts / 100).max(2);
        signs.mark_widespread(now, |sign| {
            1 + peers.iter().filter(|(_, peer)| peer.recent.contains(&sign)).count() >= several
        });
        let half = (hosts / 2).max(1);
        // A weak sign yields to strong ones, whose guests need somewhere to go. Among hosts that closed at once, the lower id wins.
        let closed_first = peers.iter().filter(|(id, peer)| match peer.stage {
            Stage::Cordoned => self.stage == Stage::Open || *id < own,
            stage => stage != Stage::Open,
        });
        let must_stay_open = closed_first.count() >= half;
        let first_in = |stage| peers.iter().filter(|(_, peer)| peer.stage == stage).map(|(id, _)| *id).min();
        let is_behind = |stage| first_in(stage).is_some_and(|id| id < own);
        let has_turn = now.secs_since(self.since) >= SPREAD_S
            && hosts > 1
            && first_in(Stage::Emptying).is_none()
            && !is_behind(Stage::Queued)
            && peers.iter().filter(|(_, peer)| peer.stage >= Stage::Emptying).count() < half;
        let worst = signs.worst().filter(|_| self.enforces).map(|sign| sign.reading.kind.severity());
        let next = match (worst, self.stage) {
            (None, _) => Stage::Open,
            (Some(Severity::Weak), _) if must_stay_open => Stage::Open,
            (Some(Severity::Weak), _) => Stage::Cordoned,
            (_, Stage::Open | Stage::Cordoned) => Stage::Queued,
            (_, Stage::Queued) if has_turn => Stage::Emptying,
            // Both began while they could not hear each other.
            (_, Stage::Emptying) if is_behind(Stage::Emptying) => Stage::Queued,
            (_, Stage::Emptying) if has_ended => Stage::Emptied,
            (_, Stage::Emptied) if !has_ended => Stage::Emptying,
            (_, stage) => stage,
        };
        if next != self.stage {
            (self.stage, self.since) = (next, now);
        }
        HealthNotice { stage: next, recent: signs.recent(now) }
    }
}
