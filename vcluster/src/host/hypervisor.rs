//! What trimtab-vcd asks of libvirt, and the queues in which its calls wait.
//!
//! Calls take turns, because libvirt-dbus has one connection to libvirtd for all its clients, and trimtabd is one of them
//! (`trimtabd::libvirt::config::MAX_IN_FLIGHT` has the budget). Starts, copies and all other calls queue separately, so that a node
//! can be started or destroyed while another is being saved.

use crate::error::{Error, Result};
use async_trait::async_trait;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Concurrent calls other than starts and copies. They take milliseconds; the second gets past one that waits for a hung qemu.
pub(super) const MAX_SHORT_CALLS: usize = 2;
/// A call that takes longer, once it has its turn, is considered lost, to a hung qemu or a libvirt restart.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// libvirt, one call for each method. Domains are named by their UUIDs. A call that fails may still have had its effect.
#[async_trait]
pub trait Hypervisor: Send + Sync {
    /// Starts a transient domain.
    async fn create(&self, xml: &str) -> Result<()>;
    /// Defines a network filter. If it is there already and the same, running domains are not touched.
    async fn define_filter(&self, xml: &str) -> Result<()>;
    /// Destroys a domain.
    async fn destroy(&self, uuid: &str) -> Result<()>;
    /// Whether a domain's vCPUs are running.
    async fn is_running(&self, uuid: &str) -> Result<bool>;
    /// Whether qemu has stopped a domain for an error of a disk.
    async fn has_failed_read(&self, _uuid: &str) -> Result<bool> {
        Ok(false)
    }
    /// Resets a domain without shutting it down.
    async fn reset(&self, uuid: &str) -> Result<()>;
    /// Stops a domain's vCPUs, unless they are stopped already.
    async fn suspend(&self, uuid: &str) -> Result<()>;
    /// Starts a domain's vCPUs. Fails if they are running.
    async fn resume(&self, uuid: &str) -> Result<()>;
    /// Writes a domain to a file that only root can read, and ends it.
    async fn save(&self, uuid: &str, file: &Path) -> Result<()>;
    /// Writes a stopped domain to such a file, and leaves it. It has to run before it can be written again.
    async fn snapshot(&self, uuid: &str, file: &Path) -> Result<()>;
    /// Restores a saved domain, paused.
    async fn restore(&self, file: &Path) -> Result<()>;
    /// Whether a file is marked as one whose save has not finished.
    async fn is_incomplete(&self, file: &Path) -> Result<bool>;
    /// Replaces the settings that trimtabd reads from a domain's metadata.
    async fn set_settings(&self, uuid: &str, xml: &str) -> Result<()>;
    /// Lets a domain's vCPUs and its other threads run on these CPUs.
    async fn pin(&self, uuid: &str, vcpus: u32, cpus: &[u32]) -> Result<()>;
    /// The same with CPUs for each of its cells, which have equally many vCPUs.
    async fn pin_cells(&self, uuid: &str, vcpus: u32, cells: &[Vec<u32>]) -> Result<()> {
        self.pin(uuid, vcpus, &cells.concat()).await
    }
    /// Resets a PCI function that no domain has, and gives it back to the host's driver.
    async fn reattach(&self, function: &str) -> Result<()>;
    /// A domain's XML.
    async fn xml(&self, uuid: &str) -> Result<String>;
    /// libvirt's major version.
    async fn version(&self) -> Result<u64>;
    /// The domains that have a qemu.
    async fn active(&self) -> Result<Vec<String>>;
}

/// A hypervisor whose calls take turns, and are given up when they hang.
pub(super) struct Queued {
    calls: Box<dyn Hypervisor>,
    starts: Semaphore,
    copies: Semaphore,
    short_calls: Semaphore,
}

impl Queued {
    pub(super) fn new(calls: Box<dyn Hypervisor>) -> Self {
        let [starts, copies, short_calls] = [1, 1, MAX_SHORT_CALLS].map(Semaphore::new);
        Self { calls, starts, copies, short_calls }
    }

    /// Makes a short call when it is its turn.
    async fn short<T>(&self, call: impl Future<Output = Result<T>>) -> Result<T> {
        let _turn = self.short_calls.acquire().await;
        with_timeout(CALL_TIMEOUT, call).await
    }

    /// Starts a transient domain. `prepare` gives its XML when its turn has come, or an error if it is no longer wanted.
    /// On a busy host, or with much memory to allocate, this is a large part of a boot, so it may take as long as `boot`.
    ///
    /// # Errors
    /// libvirt's message. The domain may exist despite the error.
    pub(super) async fn create(
        &self,
        boot: Duration,
        prepare: impl FnOnce() -> Result<String>,
    ) -> Result<()> {
        let _turn = self.starts.acquire().await;
        let xml = prepare()?;
        with_timeout(boot.max(CALL_TIMEOUT), self.calls.create(&xml)).await
    }

    pub(super) async fn define_filter(&self, xml: &str) -> Result<()> {
        self.short(self.calls.define_filter(xml)).await
    }

    /// Destroys a domain. Returns true only if it is known to be gone.
    pub(super) async fn destroy(&self, uuid: &str) -> bool {
        let destroyed = self.short(self.calls.destroy(uuid)).await;
        // The error may just mean that the domain no longer exists.
        destroyed.is_ok() || self.active().await.is_ok_and(|all| all.iter().all(|other| other != uuid))
    }

    pub(super) async fn is_running(&self, uuid: &str) -> Result<bool> {
        self.short(self.calls.is_running(uuid)).await
    }

    pub(super) async fn has_failed_read(&self, uuid: &str) -> Result<bool> {
        self.short(self.calls.has_failed_read(uuid)).await
    }

    /// Its qemu keeps running, so its console stays connected.
    pub(super) async fn reset(&self, uuid: &str) -> Result<()> {
        self.short(self.calls.reset(uuid)).await
    }

    pub(super) async fn suspend(&self, uuid: &str) -> Result<()> {
        self.short(self.calls.suspend(uuid)).await
    }

    /// Starts a domain's vCPUs, unless they are running already.
    pub(super) async fn resume(&self, uuid: &str) -> Result<()> {
        match self.short(self.calls.resume(uuid)).await {
            Err(_) if self.is_running(uuid).await? => Ok(()),
            resumed => resumed,
        }
    }

    /// Takes as long as the disk needs.
    pub(super) async fn save(&self, uuid: &str, file: &Path) -> Result<()> {
        let _turn = self.copies.acquire().await;
        self.calls.save(uuid, file).await
    }

    pub(super) async fn snapshot(&self, uuid: &str, file: &Path) -> Result<()> {
        let _turn = self.copies.acquire().await;
        self.calls.snapshot(uuid, file).await
    }

    pub(super) async fn pin_cells(&self, uuid: &str, vcpus: u32, cells: &[Vec<u32>]) -> Result<()> {
        self.short(self.calls.pin_cells(uuid, vcpus, cells)).await
    }

    pub(super) async fn reattach(&self, function: &str) -> Result<()> {
        self.short(self.calls.reattach(function)).await
    }

    pub(super) async fn xml(&self, uuid: &str) -> Result<String> {
        self.short(self.calls.xml(uuid)).await
    }

    pub(super) async fn restore(&self, file: &Path) -> Result<()> {
        let _turn = self.copies.acquire().await;
        self.calls.restore(file).await
    }

    pub(super) async fn is_incomplete(&self, file: &Path) -> Result<bool> {
        self.short(self.calls.is_incomplete(file)).await
    }

    pub(super) async fn set_settings(&self, uuid: &str, xml: &str) -> Result<()> {
        self.short(self.calls.set_settings(uuid, xml)).await
    }

    pub(super) async fn version(&self) -> Result<u64> {
        self.short(self.calls.version()).await
    }

    pub(super) async fn active(&self) -> Result<Vec<String>> {
        self.short(self.calls.active()).await
    }

    /// The active domains whose XML contains `mark`, skipping those in `known`.
    pub(super) async fn find_by_xml(&self, mark: &str, known: &[String]) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for uuid in self.active().await? {
            if !known.contains(&uuid) && self.xml(&uuid).await.is_ok_and(|xml| xml.contains(mark)) {
                found.push(uuid);
            }
        }
        Ok(found)
    }
}

/// Awaits a libvirt call for at most `limit`.
async fn with_timeout<T>(limit: Duration, call: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::Libvirt(format!("libvirt did not answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, call).await.map_err(late)?
}
