//! What past moves mean for the next ones: which guest is left alone, for how long, and which targets are avoided.

use super::facts::Facts;
use super::outcome::Setback;
use crate::node::Node;
use crate::peer::HostId;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::{GuestId, MonoNs};

/// How long a guest is left alone if someone else moves it back.
const MOVED_BACK_S: f64 = 86_400.0;
/// Initial delay before a failed move is retried. It doubles with each failure.
const RETRY_S: u64 = 60;
/// The longest delay, which also follows a move that was cancelled or cost its guest too much.
const MAX_RETRY_S: u64 = 3_840;

/// The back-off of a guest whose last move failed.
struct Failed {
    until: MonoNs,
    seconds: u64,
    why: String,
}

#[derive(Default)]
pub(super) struct BackOffs {
    failed: BTreeMap<GuestId, Failed>,
    /// For each guest, the host CPU models on which libvirt has refused to run it.
    incompatible_cpus: BTreeMap<GuestId, BTreeSet<u32>>,
    /// When each guest was migrated away from this host.
    sent_away: BTreeMap<GuestId, MonoNs>,
}

impl BackOffs {
    /// Forgets all failures, so that every guest is retried at once.
    pub(super) fn clear(&mut self) {
        self.failed.clear();
        self.incompatible_cpus.clear();
    }

    /// A guest that is started again may have another CPU model.
    pub(super) fn forget_ended_guests(&mut self, facts: &Facts<'_>) {
        self.incompatible_cpus.retain(|id, _| facts.has_guest(*id));
    }

    /// Decides what to avoid after a failed move: the guest, its target, or that pair of guest and CPU model.
    pub(super) fn on_setback(
        &mut self,
        now: MonoNs,
        node: &mut Node,
        guest: GuestId,
        target: HostId,
        setback: &Setback,
    ) {
        let model = node.summary_of(target).map(|host| host.cpu_model);
        let (other_model, why) =
            (model.filter(|model| *model != node.summary().cpu_model), setback.to_string());
        let seconds = if let (Some(model), Setback::CpuMismatch(_)) = (other_model, setback) {
            self.incompatible_cpus.entry(guest).or_default().insert(model);
            0
        } else {
            if !matches!(setback, Setback::Paused | Setback::JobActive) {
                node.back_off_from(now, target, &why);
            }
            self.failed.get(&guest).map_or(0, |failed| failed.seconds * 2).clamp(RETRY_S, MAX_RETRY_S)
        };
        self.failed.insert(guest, Failed { until: now.after_ms(seconds * 1000), seconds, why });
    }

    pub(super) fn on_given_up(&mut self, now: MonoNs, guest: GuestId, why: String) {
        self.failed.insert(guest, Failed { until: now.after_ms(MAX_RETRY_S * 1000), seconds: 0, why });
    }

    pub(super) fn on_sent_away(&mut self, now: MonoNs, guest: GuestId) {
        self.failed.remove(&guest);
        self.sent_away.insert(guest, now);
    }

    pub(super) fn on_arrival(&mut self, guest: GuestId) {
        self.failed.remove(&guest);
        self.sent_away.remove(&guest);
    }

    /// Why the guest's last move failed.
    pub(super) fn last_failure(&self, guest: GuestId) -> Option<&str> {
        self.failed.get(&guest).map(|it| it.why.as_str())
    }

    /// Why a guest is not tried again for now.
    pub(super) fn why_held_back(&self, now: MonoNs, guest: GuestId) -> Option<&str> {
        self.failed.get(&guest).filter(|it| it.until > now).map(|it| it.why.as_str())
    }

    pub(super) fn incompatible_cpus(&self, guest: GuestId) -> BTreeSet<u32> {
        self.incompatible_cpus.get(&guest).cloned().unwrap_or_default()
    }

    /// Whether this host has recently migrated the guest away.
    pub(super) fn was_sent_away(&self, now: MonoNs, guest: GuestId) -> bool {
        self.sent_away.get(&guest).is_some_and(|at| now.secs_since(*at) < MOVED_BACK_S)
    }
}
