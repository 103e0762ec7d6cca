//! The libvirt-dbus calls that trimtab-vcd makes; systemd/org.trimtab1.vcluster.conf permits exactly these.
//!
//! libvirt's error messages are localized, so they are never parsed.

use super::hypervisor::Hypervisor;
use crate::error::{Error, Result};
use async_trait::async_trait;
use std::path::Path;
use zbus::proxy::CacheProperties;
use zbus::{Connection, OwnedObjectPath};

/// `VIR_CONNECT_LIST_DOMAINS_ACTIVE`.
const ACTIVE: u32 = 1;
/// `VIR_DOMAIN_RUNNING`.
const RUNNING: i32 = 1;
/// `VIR_DOMAIN_PAUSED` and `VIR_DOMAIN_PAUSED_IOERROR`.
const PAUSED_BY_DISK: (i32, i32) = (3, 5);
/// `VIR_DOMAIN_SAVE_PAUSED`: a restored domain does not run yet.
const THEN_PAUSED: u32 = 4;
/// `VIR_DOMAIN_SNAPSHOT_CREATE_NO_METADATA`: libvirt keeps no record of it.
const NO_RECORD: u32 = 4;
/// `VIR_DOMAIN_METADATA_ELEMENT`.
const METADATA_ELEMENT: i32 = 2;
/// `VIR_DOMAIN_AFFECT_LIVE`.
const LIVE: u32 = 1;

#[zbus::proxy(
    interface = "org.libvirt.Connect",
    default_service = "org.libvirt",
    default_path = "/org/libvirt/QEMU"
)]
trait Connect {
    #[zbus(name = "DomainCreateXML")]
    fn domain_create_xml(&self, xml: &str, flags: u32) -> zbus::Result<OwnedObjectPath>;
    #[zbus(name = "DomainSaveImageGetXMLDesc")]
    fn domain_save_image_get_xml_desc(&self, file: &str, flags: u32) -> zbus::Result<String>;
    fn domain_restore(&self, from: &str, xml: &str, flags: u32) -> zbus::Result<()>;
    #[zbus(name = "NWFilterDefineXML")]
    fn nw_filter_define_xml(&self, xml: &str) -> zbus::Result<OwnedObjectPath>;
    fn list_domains(&self, flags: u32) -> zbus::Result<Vec<OwnedObjectPath>>;
    fn node_device_lookup_by_name(&self, name: &str) -> zbus::Result<OwnedObjectPath>;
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
    #[zbus(name = "SnapshotCreateXML")]
    fn snapshot_create_xml(&self, xml: &str, flags: u32) -> zbus::Result<OwnedObjectPath>;
    fn pin_vcpu(&self, vcpu: u32, cpumap: &[bool], flags: u32) -> zbus::Result<()>;
    fn pin_emulator(&self, cpumap: &[bool], flags: u32) -> zbus::Result<()>;
}

#[zbus::proxy(interface = "org.libvirt.NodeDevice", default_service = "org.libvirt")]
trait NodeDevice {
    fn reset(&self) -> zbus::Result<()>;
    fn re_attach(&self) -> zbus::Result<()>;
}

/// A client of libvirt-dbus.
#[derive(Debug)]
pub struct LibvirtClient {
    bus: Connection,
}

impl LibvirtClient {
    /// `bus` must not time out calls.
    pub fn new(bus: Connection) -> Self {
        Self { bus }
    }

    async fn connect(&self) -> Result<ConnectProxy<'static>> {
        ConnectProxy::builder(&self.bus).cache_properties(CacheProperties::No).build().await.map_err(describe)
    }

    async fn domain(&self, uuid: &str) -> Result<DomainProxy<'static>> {
        let builder = DomainProxy::builder(&self.bus).path(path(uuid));
        builder.cache_properties(CacheProperties::No).build().await.map_err(describe)
    }
}

#[async_trait]
impl Hypervisor for LibvirtClient {
    async fn create(&self, xml: &str) -> Result<()> {
        self.connect().await?.domain_create_xml(xml, 0).await.map(drop).map_err(describe)
    }

    async fn define_filter(&self, xml: &str) -> Result<()> {
        self.connect().await?.nw_filter_define_xml(xml).await.map(drop).map_err(describe)
    }

    async fn destroy(&self, uuid: &str) -> Result<()> {
        self.domain(uuid).await?.destroy(0).await.map_err(describe)
    }

    async fn is_running(&self, uuid: &str) -> Result<bool> {
        let (state, _) = self.domain(uuid).await?.get_state(0).await.map_err(describe)?;
        Ok(state == RUNNING)
    }

    async fn has_failed_read(&self, uuid: &str) -> Result<bool> {
        Ok(self.domain(uuid).await?.get_state(0).await.map_err(describe)? == PAUSED_BY_DISK)
    }

    async fn reset(&self, uuid: &str) -> Result<()> {
        self.domain(uuid).await?.reset(0).await.map_err(describe)
    }

    async fn suspend(&self, uuid: &str) -> Result<()> {
        self.domain(uuid).await?.suspend().await.map_err(describe)
    }

    async fn resume(&self, uuid: &str) -> Result<()> {
        self.domain(uuid).await?.resume().await.map_err(describe)
    }

    async fn save(&self, uuid: &str, file: &Path) -> Result<()> {
        self.domain(uuid).await?.save(&file.to_string_lossy(), "", THEN_PAUSED).await.map_err(describe)
    }

    async fn snapshot(&self, uuid: &str, file: &Path) -> Result<()> {
        let xml = super::xml::snapshot(file);
        self.domain(uuid).await?.snapshot_create_xml(&xml, NO_RECORD).await.map(drop).map_err(describe)
    }

    async fn pin(&self, uuid: &str, vcpus: u32, cpus: &[u32]) -> Result<()> {
        self.pin_cells(uuid, vcpus, &[cpus.to_vec()]).await
    }

    async fn pin_cells(&self, uuid: &str, vcpus: u32, cells: &[Vec<u32>]) -> Result<()> {
        let map = |cpus: &[u32]| -> Vec<bool> {
            (0..=cpus.iter().copied().max().unwrap_or(0)).map(|cpu| cpus.contains(&cpu)).collect()
        };
        let domain = self.domain(uuid).await?;
        let of_vcpus = cells.iter().flat_map(|cpus| vec![map(cpus); vcpus as usize / cells.len()]);
        for (vcpu, map) in (0..).zip(Vec::from_iter(of_vcpus)) {
            domain.pin_vcpu(vcpu, &map, LIVE).await.map_err(describe)?;
        }
        domain.pin_emulator(&map(&cells.concat()), LIVE).await.map_err(describe)
    }

    async fn reattach(&self, function: &str) -> Result<()> {
        let name = format!("pci_{}", function.replace([':', '.'], "_"));
        let path = self.connect().await?.node_device_lookup_by_name(&name).await.map_err(describe)?;
        let builder = NodeDeviceProxy::builder(&self.bus).path(path).cache_properties(CacheProperties::No);
        let device = builder.build().await.map_err(describe)?;
        device.reset().await.map_err(describe)?;
        device.re_attach().await.map_err(describe)
    }

    async fn restore(&self, file: &Path) -> Result<()> {
        let (connect, file) = (self.connect().await?, file.to_string_lossy());
        let Err(why) = connect.domain_restore(&file, "", THEN_PAUSED).await else { return Ok(()) };
        // The host that saved it may have had CPUs or NUMA nodes that this one lacks. libvirt-dbus passes on no error codes.
        let saved = connect.domain_save_image_get_xml_desc(&file, 0).await.unwrap_or_default();
        let Some(xml) = super::placement::removed(&saved) else { return Err(describe(why)) };
        // A passing error must not cost the node its place.
        let Err(why) = connect.domain_restore(&file, "", THEN_PAUSED).await else { return Ok(()) };
        tracing::warn!(%file, %why, "a restore has failed twice, and is tried without the node's CPUs and NUMA nodes");
        connect.domain_restore(&file, &xml, THEN_PAUSED).await.map_err(describe)
    }

    async fn is_incomplete(&self, file: &Path) -> Result<bool> {
        match self.connect().await?.domain_save_image_get_xml_desc(&file.to_string_lossy(), 0).await {
            Ok(_) => Ok(false),
            // Only root can read the mark in the file's header, and libvirt-dbus passes on no error codes.
            Err(why) if why.to_string().contains("save image is incomplete") => Ok(true),
            Err(why) => Err(describe(why)),
        }
    }

    async fn set_settings(&self, uuid: &str, xml: &str) -> Result<()> {
        let uri = trimtab_client::metadata::NAMESPACE;
        self.domain(uuid)
            .await?
            .set_metadata(METADATA_ELEMENT, xml, "trimtab", uri, LIVE)
            .await
            .map_err(describe)
    }

    async fn xml(&self, uuid: &str) -> Result<String> {
        self.domain(uuid).await?.get_xml_desc(0).await.map_err(describe)
    }

    async fn version(&self) -> Result<u64> {
        Ok(self.connect().await?.lib_version().await.map_err(describe)? / 1_000_000)
    }

    async fn active(&self) -> Result<Vec<String>> {
        let all = self.connect().await?.list_domains(ACTIVE).await.map_err(describe)?;
        Ok(all
            .iter()
            .filter_map(|path| Some(path.to_string().rsplit("/_").next()?.replace('_', "-")))
            .collect())
    }
}

/// Object path of a guest.
fn path(uuid: &str) -> String {
    format!("/org/libvirt/QEMU/domain/_{}", uuid.replace('-', "_"))
}

fn describe(error: zbus::Error) -> Error {
    Error::Libvirt(match error {
        zbus::Error::MethodError(_, Some(text), _) => text,
        error => format!("libvirt cannot be reached: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::super::hypervisor::{MAX_SHORT_CALLS, Queued};
    use super::*;
    use futures_util::future::join_all;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::time::Duration;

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
        let libvirt = Queued::new(Box::new(LibvirtClient::new(bus)));
        let most = |done: bool| {
            assert!(done);
            calls.most.swap(0, SeqCst)
        };

        let started = join_all((0..6).map(|_| libvirt.create(Duration::ZERO, || Ok(String::new())))).await;
        assert_eq!(most(started.iter().all(Result::is_ok)), 1);
        let restored = join_all((0..6).map(|_| libvirt.restore(Path::new("/saved")))).await;
        assert_eq!(most(restored.iter().all(Result::is_ok)), 1);
        let listed = join_all((0..6).map(|_| libvirt.active())).await;
        assert!(most(listed.iter().all(Result::is_ok)) <= MAX_SHORT_CALLS);
        let unwanted = libvirt.create(Duration::ZERO, || Err(Error::NoCluster("gone".to_owned()))).await;
        assert_eq!(most(unwanted.is_err()), 0);
    }
}
