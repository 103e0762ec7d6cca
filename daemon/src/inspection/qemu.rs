//! Tells whether a running guest's qemu has parallel streams. libvirt only tells the version that is installed, and a guest that is
//! older than that program runs an earlier one.

use super::Inspector;
use super::domain::Domain;
use crate::libvirt::lookups::Lookups;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use trimtab_cluster::channel::PARALLEL_QEMU;

impl<L: Lookups> Inspector<L> {
    /// Whether a guest may run on a qemu before [`PARALLEL_QEMU`], given the version that is installed.
    pub(super) async fn has_old_qemu(&self, domain: &Domain, installed: u64) -> bool {
        let mut ledger = self.ledger.lock().await;
        let since = ledger.parallel_since.or(installed_at(domain)).filter(|_| installed >= PARALLEL_QEMU);
        if std::mem::replace(&mut ledger.parallel_since, since) != since
            && let Err(error) = ledger.save().await
        {
            tracing::warn!(error, "the version of qemu is not recorded");
        }
        let is_younger = since.zip(self.started(domain)).is_some_and(|(a, b)| a < b);
        !is_younger && domain.machine.as_deref().and_then(least_qemu).is_none_or(|it| it < PARALLEL_QEMU)
    }

    pub(super) fn runs_installed_qemu(&self, domain: &Domain) -> bool {
        installed_at(domain).zip(self.started(domain)).is_some_and(|(a, b)| a < b)
    }

    pub(super) fn started(&self, domain: &Domain) -> Option<SystemTime> {
        let pid_file = self.pid_dir.join(format!("{}.pid", domain.inventory.name));
        std::fs::metadata(pid_file).and_then(|file| file.modified()).ok()
    }
}

fn installed_at(domain: &Domain) -> Option<SystemTime> {
    let program = std::fs::metadata(domain.emulator.as_ref()?).ok()?;
    Some(UNIX_EPOCH + Duration::from_secs(program.ctime().unsigned_abs()))
}

/// The first qemu that has a machine type such as `pc-q35-10.0`. Distributions' own types do not tell.
fn least_qemu(machine: &str) -> Option<u64> {
    let (major, _) = machine.rsplit_once('-')?.1.split_once('.')?;
    Some(u64::from(major.parse::<u16>().ok()?) * 1_000_000)
}
