//! Other software that tunes this host.
//!
//! Two tuners that set the same knob undo each other's work, and some schedulers ignore a knob altogether. Each family
//! declares its conflicts in [`crate::control::Family::conflict`].

use serde::{Deserialize, Serialize};
use std::fmt;

/// Another tuner that the sensors have detected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tuner {
    /// A scheduler that was loaded into the kernel (`sched_ext`) and runs all ordinary threads.
    Scheduler(String),
    /// numad, which moves processes and their memory between NUMA nodes.
    Numad,
    /// tuned, with its active profile.
    Tuned(String),
}

/// The only scheduler in the kernel tree or github.com/sched-ext/scx that honours cgroup weights (`cgroup_set_weight`).
const WEIGHT_AWARE_SCHEDULER: &str = "flatcg";
/// The tuned profiles that pin threads: their `scheduler` plugin keeps threads off `isolated_cores`.
const PINNING_PROFILES: [&str; 2] = ["cpu-partitioning", "realtime"];

impl Tuner {
    /// An explanation if CPU weights have no effect under this tuner.
    pub fn ignores_weights(&self) -> Option<String> {
        // Rust schedulers add their version: `lavd_1.0.17_...`.
        let ignores =
            matches!(self, Self::Scheduler(name) if name.split('_').next() != Some(WEIGHT_AWARE_SCHEDULER));
        ignores.then(|| format!("{self} ignores weights"))
    }

    /// An explanation if this tuner sets thread affinities itself.
    pub fn places_threads(&self) -> Option<String> {
        let places = match self {
            Self::Scheduler(_) => false,
            Self::Numad => true,
            Self::Tuned(profile) => PINNING_PROFILES.iter().any(|name| profile.contains(name)),
        };
        places.then(|| format!("{self} says where threads run"))
    }
}

impl fmt::Display for Tuner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scheduler(name) => write!(f, "the scheduler {name}"),
            Self::Numad => f.write_str("numad"),
            Self::Tuned(profile) => write!(f, "tuned (profile {profile})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_another_one_does_rests() {
        let scheduler = |name: &str| Tuner::Scheduler(name.to_owned());
        let tuned = |profile: &str| Tuner::Tuned(profile.to_owned());
        let lavd = scheduler("lavd_1.0.17").ignores_weights();
        assert_eq!(lavd.as_deref(), Some("the scheduler lavd_1.0.17 ignores weights"));
        assert_eq!([scheduler("flatcg"), Tuner::Numad].map(|it| it.ignores_weights()), [None, None]);
        assert_eq!([scheduler("lavd"), tuned("virtual-host")].map(|it| it.places_threads()), [None, None]);
        assert!(
            [Tuner::Numad, tuned("cpu-partitioning-intel")].iter().all(|it| it.places_threads().is_some())
        );
    }
}
