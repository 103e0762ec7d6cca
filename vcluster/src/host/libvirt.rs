//! The libvirt-dbus calls that trimtab-vcd makes; systemd/org.trimtab1.vcluster.conf permits exactly these.
//!
//! libvirt's error messages are localized, so they are never parsed.
//!
//! Calls take turns, because libvirt-dbus has one connection to libvirtd for all its clients, and trimtabd is one of them
//! (`trimtabd::libvirt::config::MAX_IN_FLIGHT` has the budget). Starts, copies and all other calls queue separately, so that a node
//! can be started or destroyed while another is being saved.

use crate::error::{Error, Result};
use std::path::Path;
use std::time::Duration;
use tokio::sync::Semaphore;
use zbus::proxy::CacheProperties;
use zbus::{Connection, OwnedObjectPath};

/// `VIR_CONNECT_LIST_DOMAINS_ACTIVE`.
const ACTIVE: u32 = 1;
/// `VIR_DOMAIN_RUNNING`.
const RUNNING: i32 = 1;
/// `VIR_DOMAIN_SAVE_PAUSED`: a restored domain does not run yet.
const THEN_PAUSED: u32 = 4;
/// `VIR_DOMAIN_METADATA_ELEMENT`.
const METADATA_ELEMENT: i32 = 2;
/// `VIR_DOMAIN_AFFECT_LIVE`.
const LIVE: u32 = 1;
/// Concurrent calls other than starts and copies. They take milliseconds; the second gets past one that waits for a hung qemu.
const MAX_SHORT_CALLS: usize = 2;
/// A call that takes longer, once it has its turn, is considered lost, to a hung qemu or a libvirt restart.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

#[zbus::proxy(
    interface = "org.libvirt.Connect",
    default_service = "org.libvirt",
    default_path = "/org/libvirt/QEMU"
)]
trait Connect {
    #[zbus(name = "DomainCreateXML")]
    fn domain_create_xml(&self, xml: &str, flags: u32) -> zbus::Result<OwnedObjectPath>;
    fn domain_restore(&self, from: &str, xml: &str, flags: u32) -> zbus::Result<()>;
    fn list_domains(&self, flags: u32) -> zbus::Result<Vec<OwnedObjectPath>>;
    #[zbus(property)]
    fn lib_version(&self) -> zbus::Result<u64>;
}

#[zbus::proxy(interface = "org.libvirt.Domain", default_service = "org.libvirt")]
trait Domain {
    fn destroy(&self, flags: u32) -> zbus::Result<()>;
    #[zbus(name = "GetXMLDesc")]
    fn get_xml_desc(&self, flags: u32) -> zbus::Result<String>;
    fn get_state(&self, flags: u32) -> zbus::Result<(i32, i32)>;
    fn reset(&self, flags: u32) -> zbus::Result<()>;
    fn suspend(&self) -> zbus::Result<()>;
    fn resume(&self) -> zbus::Result<()>;
    fn save(&self, to: &str, xml: &str, flags: u32) -> zbus::Result<()>;
    fn set_metadata(&self, kind: i32, xml: &str, key: &str, uri: &str, flags: u32) -> zbus::Result<()>;
}

/// A client of libvirt-dbus.
#[derive(Debug)]
pub(super) struct Libvirt {
    bus: Connection,
    starts: Semaphore,
    copies: Semaphore,
    short_calls: Semaphore,
}

impl Libvirt {
    pub(super) fn new(bus: Connection) -> Self {
        let [starts, copies, short_calls] = [1, 1, MAX_SHORT_CALLS].map(Semaphore::new);
        Self { bus, starts, copies, short_calls }
    }

    /// Makes a short call when it is its turn.
    async fn short<T>(&self, call: impl Future<Output = zbus::Result<T>>) -> Result<T> {
        let _turn = self.short_calls.acquire().await;
        with_timeout(CALL_TIMEOUT, call).await
    }

    async fn connect(&self) -> zbus::Result<ConnectProxy<'static>> {
        ConnectProxy::builder(&self.bus).cache_properties(CacheProperties::No).build().await
    }

    async fn domain(&self, path: &str) -> zbus::Result<DomainProxy<'static>> {
        DomainProxy::builder(&self.bus)
            .path(path.to_owned())
            .cache_properties(CacheProperties::No)
            .build()
            .await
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
        let create = async { self.connect().await?.domain_create_xml(&xml, 0).await.map(drop) };
        with_timeout(boot.max(CALL_TIMEOUT), create).await
    }

    /// Destroys a domain. Returns true only if it is known to be gone.
    pub(super) async fn destroy(&self, uuid: &str) -> bool {
        let path = path(uuid);
        let destroyed = self.short(async { self.domain(&path).await?.destroy(0).await }).await;
        // The error may just mean that the domain no longer exists.
        destroyed.is_ok() || self.running().await.is_ok_and(|all| !all.contains(&path))
    }

    /// Whether a domain's vCPUs are running.
    pub(super) async fn is_running(&self, uuid: &str) -> Result<bool> {
        let (state, _) = self.short(async { self.domain(&path(uuid)).await?.get_state(0).await }).await?;
        Ok(state == RUNNING)
    }

    /// Resets a domain without shutting it down. Its qemu keeps running, so its console stays connected.
    pub(super) async fn reset(&self, uuid: &str) -> Result<()> {
        self.short(async { self.domain(&path(uuid)).await?.reset(0).await }).await
    }

    /// Stops a domain's vCPUs, unless they are stopped already.
    pub(super) async fn suspend(&self, uuid: &str) -> Result<()> {
        self.short(async { self.domain(&path(uuid)).await?.suspend().await }).await
    }

    /// Starts a domain's vCPUs, unless they are running already.
    pub(super) async fn resume(&self, uuid: &str) -> Result<()> {
        match self.short(async { self.domain(&path(uuid)).await?.resume().await }).await {
            Err(_) if self.is_running(uuid).await? => Ok(()),
            resumed => resumed,
        }
    }

    /// Writes a domain to a file that only root can read, and ends it. Takes as long as the disk needs.
    pub(super) async fn save(&self, uuid: &str, file: &Path) -> Result<()> {
        let _turn = self.copies.acquire().await;
        let save =
            async { self.domain(&path(uuid)).await?.save(&file.to_string_lossy(), "", THEN_PAUSED).await };
        save.await.map_err(describe)
    }

    /// Restores a saved domain, paused.
    pub(super) async fn restore(&self, file: &Path) -> Result<()> {
        let _turn = self.copies.acquire().await;
        let restore =
            async { self.connect().await?.domain_restore(&file.to_string_lossy(), "", THEN_PAUSED).await };
        restore.await.map_err(describe)
    }

    /// Replaces the settings that trimtabd reads from a domain's metadata.
    pub(super) async fn set_settings(&self, uuid: &str, xml: &str) -> Result<()> {
        let uri = trimtab_client::metadata::NAMESPACE;
        self.short(async {
            self.domain(&path(uuid)).await?.set_metadata(METADATA_ELEMENT, xml, "trimtab", uri, LIVE).await
        })
        .await
    }

    /// libvirt's major version.
    pub(super) async fn version(&self) -> Result<u64> {
        Ok(self.short(async { self.connect().await?.lib_version().await }).await? / 1_000_000)
    }

    /// Object paths of all running domains.
    pub(super) async fn running(&self) -> Result<Vec<String>> {
        let all = self.short(async { self.connect().await?.list_domains(ACTIVE).await }).await?;
        Ok(all.into_iter().map(|path| path.to_string()).collect())
    }

    /// UUIDs of the running domains whose XML contains `mark`, skipping those in `known`.
    pub(super) async fn find_by_xml(&self, mark: &str, known: &[String]) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for path in self.running().await? {
            let Some(uuid) = path.rsplit("/_").next().map(|uuid| uuid.replace('_', "-")) else { continue };
            if known.contains(&uuid) {
                continue;
            }
            let xml = self.short(async { self.domain(&path).await?.get_xml_desc(0).await }).await;
            if xml.is_ok_and(|xml| xml.contains(mark)) {
                found.push(uuid);
            }
        }
        Ok(found)
    }
}

/// Object path of a guest.
pub(super) fn path(uuid: &str) -> String {
    format!("/org/libvirt/QEMU/domain/_{}", uuid.replace('-', "_"))
}

/// Awaits a libvirt call for at most `limit`.
async fn with_timeout<T>(limit: Duration, call: impl Future<Output = zbus::Result<T>>) -> Result<T> {
    let late = |_| Error::Libvirt(format!("libvirt did not answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, call).await.map_err(late)?.map_err(describe)
}

fn describe(error: zbus::Error) -> Error {
    Error::Libvirt(match error {
        zbus::Error::MethodError(_, Some(text), _) => text,
        error => format!("libvirt cannot be reached: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    /// Takes a moment for each call, and counts those under way.
    #[derive(Clone, Default)]
    struct Counting {
        now: Arc<AtomicUsize>,
        most: Arc<AtomicUsize>,
    }

    impl Counting {
        async fn work(&self) {
            self.most.fetch_max(self.now.fetch_add(1, SeqCst) + 1, SeqCst);
            tokio::time::sleep(Duration::from_millis(50)).await;
            self.now.fetch_sub(1, SeqCst);
        }
    }

    #[zbus::interface(name = "org.libvirt.Connect")]
    impl Counting {
        #[zbus(name = "DomainCreateXML")]
        async fn domain_create_xml(&self, xml: &str, flags: u32) -> OwnedObjectPath {
            let _ = (xml, flags);
            self.work().await;
            path("0").try_into().unwrap()
        }

        async fn domain_restore(&self, from: &str, xml: &str, flags: u32) {
            let _ = (from, xml, flags);
            self.work().await;
        }

        async fn list_domains(&self, flags: u32) -> Vec<OwnedObjectPath> {
            let _ = flags;
            self.work().await;
            Vec::new()
        }
    }

    #[tokio::test]
    async fn many_nodes_do_not_crowd_libvirtd() {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair().unwrap();
        let calls = Counting::default();
        let server = zbus::connection::Builder::unix_stream(theirs).server(zbus::Guid::generate());
        let server = server.p2p().serve_at("/org/libvirt/QEMU", calls.clone());
        let client = zbus::connection::Builder::unix_stream(ours).p2p();
        let (bus, _server) = tokio::try_join!(client.build(), server.build()).unwrap();
        let libvirt = Libvirt::new(bus);
        let most = |done: bool| {
            assert!(done);
            calls.most.swap(0, SeqCst)
        };

        let started = join_all((0..6).map(|_| libvirt.create(|| Ok(String::new())))).await;
        assert_eq!(most(started.iter().all(Result::is_ok)), 1);
        let restored = join_all((0..6).map(|_| libvirt.restore(Path::new("/saved")))).await;
        assert_eq!(most(restored.iter().all(Result::is_ok)), 1);
        let listed = join_all((0..6).map(|_| libvirt.running())).await;
        assert!(most(listed.iter().all(Result::is_ok)) <= MAX_SHORT_CALLS);
        let unwanted = libvirt.create(|| Err(Error::NoCluster("gone".to_owned()))).await;
        assert_eq!(most(unwanted.is_err()), 0);
    }
}
