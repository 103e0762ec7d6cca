//! Enforces the per-user quota.

use crate::config::Quota;
use crate::error::{Error, Result};
use crate::record::Request;

impl Quota {
    /// Checks that `request` and the user's other clusters together stay within the quota.
    ///
    /// # Errors
    /// Names the resource that would be exceeded.
    pub(super) fn check<'a>(
        &self,
        request: &'a Request,
        others: impl IntoIterator<Item = &'a Request>,
    ) -> Result<()> {
        let (mut nodes, mut urgent_nodes, mut vcpus, mut memory_mib) = (0, 0, 0, 0_u64);
        for Request { nodes: count, shape, urgent, .. } in others.into_iter().chain([request]) {
            let count = u64::from(*count);
            nodes += count;
            urgent_nodes += count * u64::from(*urgent);
            vcpus += count * u64::from(shape.vcpus);
            memory_mib = memory_mib.saturating_add(count.saturating_mul(shape.memory_mib));
        }
        for (resource, total, limit) in [
            ("nodes", nodes, u64::from(self.nodes)),
            ("urgent nodes", urgent_nodes, u64::from(self.urgent_nodes)),
            ("vCPUs", vcpus, u64::from(self.vcpus)),
            ("MiB of memory", memory_mib, self.memory_gib.saturating_mul(1024)),
        ] {
            if total > limit {
                return Err(Error::OverQuota { resource, total, limit });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Shape;

    #[test]
    fn the_quota_covers_all_of_a_users_clusters() {
        let (shape, image) = (Shape { vcpus: 2, memory_mib: 1024 }, "mpi".parse().unwrap());
        let request = Request::new(2, shape, image);
        let quota = Quota { nodes: 4, vcpus: 8, memory_gib: 4, urgent_nodes: 2 };
        let urgent = Request { urgent: true, ..request.clone() };
        quota.check(&urgent, [&request]).unwrap();
        assert!(quota.check(&urgent, [&urgent]).unwrap_err().to_string().contains("4 urgent nodes"));
        quota.check(&request, [&request]).unwrap();
        let error =
            quota.check(&Request { nodes: 3, ..request.clone() }, [&request]).unwrap_err().to_string();
        assert_eq!(error, "you would have 5 nodes, but your quota is 4; see trimtab-vc ls");
        assert!(
            Quota { memory_gib: 3, ..quota }
                .check(&request, [&request])
                .unwrap_err()
                .to_string()
                .contains("4096 MiB")
        );
    }
}
