//! Enforces the per-user quota.

use super::cluster::Cluster;
use crate::config::Quota;
use crate::error::{Error, Result};
use crate::order::Call;
use crate::record::Stage;
use crate::usage::Usage;

impl Quota {
    /// Checks that a user who has `used` may have `more`. What she wants no more of is not checked.
    ///
    /// # Errors
    /// Names the resource that would be exceeded.
    pub(crate) fn check(&self, used: Usage, more: Usage) -> Result<()> {
        let mib = |gib: u64| gib.saturating_mul(1024);
        for (resource, used, more, limit) in [
            ("nodes", used.nodes, more.nodes, self.nodes.into()),
            ("urgent nodes", used.urgent_nodes, more.urgent_nodes, self.urgent_nodes.into()),
            ("vCPUs", used.vcpus, more.vcpus, self.vcpus.into()),
            ("MiB of memory", used.memory_mib, more.memory_mib, mib(self.memory_gib)),
            ("MiB of parked memory", used.parked_mib, more.parked_mib, mib(self.parked_gib)),
            ("MiB of scratch disks", used.scratch_mib, more.scratch_mib, mib(self.scratch_gib)),
        ] {
            let total = used.saturating_add(more);
            if more > 0 && total > limit {
                return Err(Error::OverQuota { resource, total, limit });
            }
        }
        Ok(())
    }

    /// The lifetime of a cluster that asks for this one, or for none.
    ///
    /// # Errors
    /// That is longer than allowed.
    pub(crate) fn lifetime_s(&self, wanted_s: Option<u64>) -> Result<u64> {
        let limit_s = u64::from(self.days.get()) * 86_400;
        Some(wanted_s.unwrap_or(limit_s)).filter(|it| *it <= limit_s).ok_or(Error::TooLong(self.days.get()))
    }
}

impl Cluster {
    /// What it takes of its owner's quota.
    pub(crate) fn usage(&self) -> Usage {
        self.usage_with(false, false)
    }

    fn usage_with(&self, parks: bool, checkpoints: bool) -> Usage {
        if self.request.slurm || self.is(Stage::Gone) {
            return Usage::default();
        }
        let (record, is_parked) = (self.record(), parks || self.intent.park.is_some());
        let has_checkpoints = checkpoints || self.outlives_coordinator() || record.checkpoints.is_wanted;
        Usage::with(
            &self.request,
            (is_parked || record.parked.is_some()) && !record.is_kept(),
            has_checkpoints,
        )
    }

    /// What it would take more after this call.
    pub(crate) fn usage_by(&self, call: &Call) -> Usage {
        let then = self.usage_with(*call == Call::Park, *call == Call::Checkpoint);
        Usage { parked_mib: then.parked_mib - self.usage().parked_mib, ..Usage::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Request, Shape};

    #[test]
    fn the_quota_covers_all_of_a_users_clusters() {
        let request = Request::new(2, Shape { vcpus: 2, memory_mib: 1024 }, "mpi".parse().unwrap());
        let quota =
            Quota { nodes: 4, vcpus: 8, memory_gib: 4, urgent_nodes: 2, parked_gib: 3, ..Quota::default() };
        let [plain, urgent, large, parkable] = [
            request.clone(),
            Request { urgent: true, ..request.clone() },
            Request { nodes: 3, ..request.clone() },
            Request { may_park: true, ..request.clone() },
        ]
        .map(|request| Usage::of(&request, false));
        let refusal = |quota: Quota, used, more| quota.check(used, more).unwrap_err().to_string();
        assert!(quota.check(plain, urgent).is_ok() && quota.check(parkable, plain).is_ok());
        assert!(refusal(quota, urgent, urgent).contains("4 urgent nodes"));
        assert!(refusal(quota, plain, large).starts_with("you would have 5 nodes, but your quota is 4"));
        assert!(refusal(Quota { memory_gib: 3, ..quota }, plain, plain).contains("4096 MiB of memory"));
        assert!(refusal(quota, Usage::of(&request, true), parkable).contains("4096 MiB of parked memory"));
    }

    #[test]
    fn no_cluster_lives_longer_than_the_limit() {
        let lifetimes =
            [None, Some(60), Some(30 * 86_400 + 1)].map(|it| Quota::default().lifetime_s(it).ok());
        assert_eq!(lifetimes, [Some(30 * 86_400), Some(60), None]);
    }
}
