//! Whether a family may change a guest's knobs, and why not.

use super::{Guest, Host};
use crate::knob::FamilyName;
use crate::knob::cpu::{PLACEMENT, RESERVATION};

impl Host {
    /// Whether the family may change the guest's knobs now.
    pub fn may_tune(&self, guest: &Guest, family: FamilyName) -> bool {
        self.why_blocked(guest, family).is_none()
    }

    /// Why the family may not change the guest's knobs now; `None` if it may.
    pub fn why_blocked(&self, guest: &Guest, family: FamilyName) -> Option<String> {
        let reason = |text: &str| Some(text.to_owned());
        if !self.is_present(guest) {
            return reason("not here");
        }
        if let Some(why) = self.why_forbidden(guest, family) {
            return Some(why);
        }
        if guest.unresponsive_since.is_some() {
            return reason("does not answer");
        }
        if let Some(obstacle) = guest.obstacle() {
            return Some(obstacle.to_string());
        }
        if guest.is_transient {
            return reason("it has just come, and others here were soon gone again");
        }
        if family == PLACEMENT && guest.knobs.number(RESERVATION).is_some_and(|us| us > 0) {
            return reason("its vCPUs are reserved, and so cannot be pinned");
        }
        if !guest.knobs.is_known() {
            return reason("its knobs have not been read yet");
        }
        if guest.knobs.going_back().next().is_some() {
            return reason("knobs of it are going back");
        }
        (guest.hands_off_until > self.now).then(|| "rests after a command".to_owned())
    }

    /// The guest's manager, if the admin leaves this family's knobs to it.
    fn manager_against(&self, guest: &Guest, family: FamilyName) -> Option<&'static str> {
        guest.meta.rules.manager.filter(|_| family == PLACEMENT && !self.config.placement.pin_managed)
    }

    /// The reasons of [`Self::why_blocked`] that do not pass by themselves: the admin or another tuner has the last word.
    pub(crate) fn why_forbidden(&self, guest: &Guest, family: FamilyName) -> Option<String> {
        let excluded = "excluded by its metadata";
        if guest.meta.excluded {
            return Some(guest.meta.unclear.as_deref().unwrap_or(excluded).to_owned());
        }
        if guest.meta.excluded_knobs.contains(&family) {
            return Some(excluded.to_owned());
        }
        if let Some(manager) = self.manager_against(guest, family) {
            return Some(format!("belongs to {manager} (policy.placement.pin_managed)"));
        }
        let taken_over = guest.knobs.overrides().get(&family).map(|it| &it.why);
        self.disabled.get(&family).or(taken_over).or_else(|| guest.from_rules.denied.get(&family)).cloned()
    }
}
