//! The configuration under which a recording is replayed instead of its own.

use crate::config::{self, Config, ConfigErrors};
use std::path::{Path, PathBuf};
use trimtab_tuner::config::PolicyConfig;
use trimtab_tuner::rules::Rules;

/// A file whose keys replace the recorded ones, or a directory with a whole configuration.
#[derive(Clone, Debug)]
pub struct OtherConfig(pub PathBuf);

impl OtherConfig {
    /// The policy that follows from the recorded one, and the rules if they replace the recorded ones.
    pub(super) fn apply(
        &self,
        recorded: PolicyConfig,
        interval_ms: u64,
    ) -> Result<(PolicyConfig, Option<Rules>), ConfigErrors> {
        let is_whole = Path::is_dir(&self.0);
        let under =
            Config { policy: if is_whole { PolicyConfig::default() } else { recorded }, ..Config::default() };
        let Config { mut policy, rules, .. } = config::load_over(&under, &self.0)?;
        policy.follow_interval(interval_ms);
        Ok((policy, (is_whole || !rules.is_empty()).then_some(rules)))
    }
}
