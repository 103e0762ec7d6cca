//! Holds users to their quota on the whole site.
//!
//! A host first notes what a user is about to get, and then asks the others what she has. So of two requests at the same moment on
//! two hosts, at least one sees the other.

use super::claims::Claim;
use super::coordinator::Coordinator;
use crate::error::Result;
use crate::lifecycle::cluster::Cluster;
use crate::order::{Answer, CoordinatorOrder};
use crate::usage::Usage;
use futures_util::future::join_all;

impl Coordinator {
    /// What a user has on this host, with her claims before the one of this number.
    pub(super) fn usage(&self, owner: u32, before: u64) -> Usage {
        let counts = |it: &&&Cluster| {
            it.record().owner == owner && (it.is_coordinated_by(self.name()) || it.intent().is_handing_over)
        };
        let clusters = self.clusters.read(|all| all.iter().filter(counts).map(|it| it.usage()).sum());
        [clusters, self.claims.total(owner, before)].into_iter().sum()
    }

    /// Sets `more` aside for a user. A host that does not answer is left out: no user can silence one, and it must not stop all others.
    ///
    /// # Errors
    /// She would exceed her quota, or no other host can be asked.
    pub(super) async fn claim(&self, owner: u32, more: Usage) -> Result<Claim<'_>> {
        let claim = self.claims.add(owner, more);
        let here = || self.usage(owner, claim.number());
        self.config.quota.check(here(), more)?;
        if more == Usage::default() {
            return Ok(claim);
        }
        let ask = async |host: &String| {
            let answer = self.ask(host, CoordinatorOrder::Usage(owner)).await;
            let why = match answer {
                Ok(Answer::Usage(usage)) => return usage,
                Ok(other) => other.into_error(),
                Err(why) => why,
            };
            tracing::warn!(host, uid = owner, %why, "its clusters are not counted against the quota");
            Usage::default()
        };
        let is_alone = self.config.hosts.len() <= 1;
        let site = self.hosts.peers.site(&self.config).await;
        let site = if is_alone { site.unwrap_or_default() } else { site? };
        let elsewhere = join_all(site.iter().map(ask)).await;
        self.config.quota.check(elsewhere.into_iter().chain([here()]).sum(), more)?;
        Ok(claim)
    }
}
