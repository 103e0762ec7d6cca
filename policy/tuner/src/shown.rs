//! Decides which of the tuner's estimates are true enough to be shown.
//!
//! The tuner needs a speed for every active guest, and takes CPU time for work where it knows no better. For a guest that spins, that can be
//! several times too much.

use crate::control::gang::{self, NO_LIMIT, QUOTA, RESERVATION};
use crate::host::Guest;
use crate::identify::lost::Lost;
use crate::identify::shown::Shown;
use crate::spin::Coupling;

impl Guest {
    /// Its speed relative to running alone; `None` unless it is active and that can be known.
    pub fn shown_speed(&self) -> Option<f64> {
        let is_spinning_known = matches!(self.coupling(), Coupling::Spinning(Some(_)))
            && (self.finding.features.together.is_some() || self.runs_in_turns());
        let spins_unseen = self.may_spin() && self.finding.waits_for_cpus && !is_spinning_known;
        // However much CPU time a node gets, it may be spinning for ranks elsewhere.
        self.finding.speed.filter(|_| !self.is_node && !spins_unseen)
    }

    /// All that users see of its finding.
    pub fn shown(&self) -> Shown {
        let (finding, speed) = (&self.finding, self.shown_speed());
        // The waiting is certain, and the spinning is not.
        let lost = |cpu_speed: f64| Lost {
            cpu: if speed.is_some() { finding.lost.cpu } else { (1.0 - cpu_speed).max(0.0) },
            ..finding.lost
        };
        Shown {
            speed,
            lost: finding.cpu_speed().map(lost),
            wait_p99_ms: finding.features.stalls.as_ref().map(|stalls| 1e3 * stalls.p99_s()),
            latency_target_ms: self.latency_target_ms(),
        }
    }

    /// Whether turns are in force, in which its vCPUs run together or not at all.
    fn runs_in_turns(&self) -> bool {
        [QUOTA, RESERVATION].into_iter().any(|knob| {
            self.knobs.is_owned_by(knob, gang::FAMILY.name)
                && self.knobs.number(knob).is_some_and(|value| value != NO_LIMIT)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::IdentifyConfig;
    use crate::identify::features::{Features, RoleLoad};
    use crate::identify::{Finding, GuestRole};
    use crate::sample::{GuestMeta, ThreadRole};

    /// A guest whose two busy vCPUs each run for this part of the time.
    fn guest(run: f64, verdict: Coupling, together: Option<f64>) -> Guest {
        let roles = [0, 1].map(|n| RoleLoad { role: ThreadRole::Vcpu(n), run, wait: 1.0 - run }).into();
        let mut features = Features { roles, together, ..Features::default() };
        features.spinning = features.overlap().map_or(0.0, |it| verdict.loss_apart() * (1.0 - it));
        let finding = Finding::of(features, GuestRole::Cpu, 2, |_| 0.0, &IdentifyConfig::default());
        let mut guest = Guest { finding, ..Guest::default() };
        guest.spin.verdict = verdict;
        guest
    }

    #[test]
    fn a_guest_that_may_spin_and_waits_has_a_speed_only_if_its_spinning_is_measured() {
        let spins = Coupling::Spinning(Some(1.0));
        for (run, verdict, together, speed) in [
            (0.5, Coupling::Independent, None, Some(0.5)),
            (0.5, Coupling::Unknown, None, None),
            (0.5, Coupling::Unknown, Some(0.25), None),
            (1.0, Coupling::Unknown, None, Some(1.0)),
            (0.5, spins, None, None),
            (0.5, spins, Some(0.25), Some(0.25)),
        ] {
            assert_eq!(guest(run, verdict, together).shown_speed(), speed, "{run} {verdict:?} {together:?}");
        }
    }

    #[test]
    fn a_node_has_no_speed_even_if_it_never_waits() {
        assert_eq!(Guest { is_node: true, ..guest(1.0, Coupling::Unknown, None) }.shown_speed(), None);
    }

    #[test]
    fn spinning_that_is_only_declared_is_not_shown_as_a_loss() {
        let mut marked = guest(0.5, Coupling::Spinning(None), Some(0.25));
        marked.meta = GuestMeta { gang: true, ..GuestMeta::default() }.into();
        let shown = marked.shown();
        assert_eq!((marked.finding.lost.cpu, shown.speed, shown.lost.unwrap().cpu), (0.75, None, 0.5));
        assert!(guest(0.5, Coupling::Unknown, None).finding.reason().starts_with("loses at least 50 % "));
    }
}
