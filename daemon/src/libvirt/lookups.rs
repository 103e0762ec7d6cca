//! The libvirt calls with which a move is checked and its files are made: definitions, storage pools, networks and secrets.
//!
//! Must not: write to a volume, create one over an existing file, or take a driver that fails for one that has nothing.

use super::client::LibvirtDbus;
use super::definition::child;
use super::limits::Subject;
use super::link::{connect_proxy, domain_proxy, guest_of};
use super::proxies::{ConnectProxy, NetworkProxy, StoragePoolProxy, StorageVolProxy};
use super::{LibvirtError, stats};
use quick_xml::escape::escape;
use roxmltree::{Document, Node};
use std::collections::{BTreeMap, HashMap};
use trimtab_base::units::GuestId;
use trimtab_cluster::safety::{DiskCopy, Need, Pool};
use zbus::proxy::CacheProperties;
use zbus::{Connection, OwnedObjectPath, OwnedVariant, Variant};

/// `VIR_DOMAIN_XML_INACTIVE`.
const XML_INACTIVE: u32 = 2;
/// `VIR_DOMAIN_XML_SECURE`.
const XML_WITH_PASSWORDS: u32 = 1;
/// `VIR_CONNECT_LIST_STORAGE_POOLS_ACTIVE` and `VIR_CONNECT_LIST_NETWORKS_ACTIVE`.
const LIST_STARTED: u32 = 2;
/// `VIR_CONNECT_GET_ALL_DOMAINS_STATS_BACKING`.
const WITH_BACKING: u32 = 1 << 30;

type Result<T> = std::result::Result<T, LibvirtError>;

/// Which domains to list, as `virConnectListAllDomainsFlags`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Listed {
    /// All.
    All = 0,
    /// Those that run or are paused.
    Active = 1,
    /// Those that are shut off or saved.
    Inactive = 2,
    /// Those with a stored definition.
    Persistent = 4,
    /// Those with a managed save.
    Saved = 1 << 8,
    /// Those with snapshots.
    WithSnapshots = 1 << 12,
    /// Those with checkpoints for incremental backups.
    WithCheckpoints = 1 << 14,
}

/// A domain's XML, without passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definitions {
    /// What it runs with; for a domain that is shut off, what it would start with.
    pub current: String,
    /// What a running domain will start with next time, if it is persistent.
    pub stored: Option<String>,
}

/// The size of a running guest's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskSize {
    /// As the guest sees it.
    pub capacity_bytes: Option<u64>,
    /// The space that its image and each backing file take.
    pub used_bytes: Vec<u64>,
}

/// A volume of a storage pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// Its ctime.
    pub changed_ns: Option<i64>,
    /// The path of its backing file.
    pub backing: Option<String>,
}

/// An active network of libvirt's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// Its name.
    pub name: String,
    /// The bridge that it uses.
    pub bridge: Option<String>,
    /// It is isolated, or the host is its router.
    pub ends_at_host: bool,
}

/// The part of [`super::Hypervisor`] that checks a move.
pub trait Lookups: Send + Sync + 'static {
    /// The versions of libvirt and of the installed qemu, as major * 1,000,000 + minor * 1,000 + release.
    fn versions(&self) -> impl Future<Output = Result<(u64, u64)>> + Send;
    /// Lists domains.
    fn list(&self, which: Listed) -> impl Future<Output = Result<Vec<GuestId>>> + Send;
    /// The domain with this name, active or not.
    fn named(&self, name: &str) -> impl Future<Output = Result<Option<GuestId>>> + Send;
    /// A domain's XML; `None` if there is no such domain.
    fn definitions(&self, id: GuestId) -> impl Future<Output = Result<Option<Definitions>>> + Send;
    /// All that is needed to define a domain again, with its passwords.
    fn export(&self, id: GuestId) -> impl Future<Output = Result<String>> + Send;
    /// The sizes of a running guest's disks, by target name. They are missing while the guest is busy.
    fn disk_sizes(&self, id: GuestId) -> impl Future<Output = Result<BTreeMap<String, DiskSize>>> + Send;
    /// The active networks.
    fn networks(&self) -> impl Future<Output = Result<Vec<Network>>> + Send;
    /// Whether libvirt has this secret or filter.
    fn has(&self, need: &Need) -> impl Future<Output = Result<bool>> + Send;
    /// The active pools that are directories, with the free space as of their last refresh.
    fn pools(&self) -> impl Future<Output = Result<Vec<Pool>>> + Send;
    /// Has libvirt read a pool's directory again.
    fn refresh(&self, pool: &str) -> impl Future<Output = Result<()>> + Send;
    /// The path of a pool's volume.
    fn volume_path(&self, pool: &str, name: &str) -> impl Future<Output = Result<Option<String>>> + Send;
    /// The volume at a path, if an active pool knows it.
    fn volume(&self, path: &str) -> impl Future<Output = Result<Option<Volume>>> + Send;
    /// All volumes of a pool.
    fn volumes(&self, pool: &str) -> impl Future<Output = Result<Vec<Volume>>> + Send;
    /// Creates the empty, thin file for a copy. Fails if the file exists.
    fn create_volume(&self, copy: &DiskCopy) -> impl Future<Output = Result<()>> + Send;
    /// Deletes the volume at a path.
    fn delete_volume(&self, path: &str) -> impl Future<Output = Result<()>> + Send;
}

/// Builds the proxy of one of libvirt's objects.
macro_rules! proxy {
    ($proxy:ident, $bus:expr, $path:expr) => {
        $proxy::builder($bus).path($path.to_string()).cache_properties(CacheProperties::No).build().await?
    };
}

/// Looks something up. libvirt's "there is none" is an error without a code and with a localised text, like that of a driver whose
/// daemon has restarted. So it counts only if that driver then answers `list`, and the lookup fails again.
async fn found<T, F: Future<Output = zbus::Result<T>>>(
    lookup: impl Fn() -> F,
    list: impl Future<Output = zbus::Result<Vec<OwnedObjectPath>>>,
) -> zbus::Result<Option<T>> {
    let optional = |answer: zbus::Result<T>| match answer {
        Err(zbus::Error::MethodError(..)) => Ok(None),
        other => other.map(Some),
    };
    if let Some(it) = optional(lookup().await)? {
        return Ok(Some(it));
    }
    list.await?;
    optional(lookup().await)
}

impl LibvirtDbus {
    /// Makes calls that need no guest's monitor. They get the long timeout, since storage can be slow.
    async fn look_up<T, F, W>(&self, call: &'static str, work: W) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = zbus::Result<T>> + Send + 'static,
        W: FnOnce(Connection, ConnectProxy<'static>) -> F + Send + 'static,
    {
        let root = self.link.config.path.clone();
        let work = move |bus: Connection| async move {
            let host = connect_proxy(&bus, root).await?;
            work(bus, host).await
        };
        self.link.call(call, Subject::Host, self.link.config.write_timeout, work).await
    }

    async fn read_volume(&self, path: OwnedObjectPath) -> Result<Volume> {
        let read = |bus, _| async move { proxy!(StorageVolProxy, &bus, path).get_xml_desc(0).await };
        Ok(parse(&self.look_up("GetXMLDesc", read).await?, volume).unwrap_or_default())
    }
}

impl Lookups for LibvirtDbus {
    async fn versions(&self) -> Result<(u64, u64)> {
        self.look_up(
            "Version",
            |_, host| async move { Ok((host.lib_version().await?, host.version().await?)) },
        )
        .await
    }

    async fn list(&self, which: Listed) -> Result<Vec<GuestId>> {
        let paths =
            self.look_up("ListDomains", move |_, host| async move { host.list_domains(which as u32).await });
        Ok(paths.await?.iter().filter_map(|path| guest_of(path.as_str())).collect())
    }

    async fn named(&self, name: &str) -> Result<Option<GuestId>> {
        let name = name.to_owned();
        let path = self.look_up("DomainLookupByName", |_, host| async move {
            found(|| host.domain_lookup_by_name(&name), host.list_domains(0)).await
        });
        Ok(path.await?.and_then(|path| guest_of(path.as_str())))
    }

    async fn definitions(&self, id: GuestId) -> Result<Option<Definitions>> {
        let path = self.path_of(id);
        let read = |bus, _| async move {
            let domain = domain_proxy(&bus, path).await?;
            let current = domain.get_xml_desc(0).await?;
            let is_active = parse(&current, |domain| domain.attribute("id").map(drop)).is_some();
            let is_stored = is_active && domain.persistent().await?;
            let stored = if is_stored { Some(domain.get_xml_desc(XML_INACTIVE).await?) } else { None };
            Ok(Definitions { current, stored })
        };
        match self.look_up("GetXMLDesc", read).await {
            Ok(definitions) => Ok(Some(definitions)),
            Err(error) if self.list(Listed::All).await?.contains(&id) => Err(error),
            Err(_) => Ok(None),
        }
    }

    async fn export(&self, id: GuestId) -> Result<String> {
        let (path, flags) = (self.path_of(id), XML_INACTIVE | XML_WITH_PASSWORDS);
        let read = move |bus, _| async move { domain_proxy(&bus, path).await?.get_xml_desc(flags).await };
        self.look_up("GetXMLDesc", read).await
    }

    async fn disk_sizes(&self, id: GuestId) -> Result<BTreeMap<String, DiskSize>> {
        let (limit, flags) = (self.link.config.read_timeout, stats::NOWAIT | WITH_BACKING);
        let all = self.domain("GetStats", id, limit, move |domain| async move {
            domain.stats_by_name(stats::BLOCK, flags).await
        });
        Ok(disk_sizes(&all.await?))
    }

    async fn networks(&self) -> Result<Vec<Network>> {
        let read = |bus, host: ConnectProxy<'static>| async move {
            let mut all = Vec::new();
            for path in host.list_networks(LIST_STARTED).await? {
                all.extend(parse(&proxy!(NetworkProxy, &bus, path).get_xml_desc(0).await?, network));
            }
            Ok(all)
        };
        self.look_up("ListNetworks", read).await
    }

    async fn has(&self, need: &Need) -> Result<bool> {
        let need = need.clone();
        let read = |_, host: ConnectProxy<'static>| async move {
            match &need {
                Need::Secret(uuid) => {
                    Ok(found(|| host.secret_lookup_by_uuid(uuid), host.list_secrets(0)).await?.is_some())
                }
                Need::Filter(name) => {
                    Ok(found(|| host.filter_lookup_by_name(name), host.list_filters(0)).await?.is_some())
                }
                _ => Ok(true),
            }
        };
        self.look_up("Lookup", read).await
    }

    async fn pools(&self) -> Result<Vec<Pool>> {
        let read = |bus, host: ConnectProxy<'static>| async move {
            let mut all = Vec::new();
            for path in host.list_storage_pools(LIST_STARTED).await? {
                all.extend(parse(&proxy!(StoragePoolProxy, &bus, path).get_xml_desc(0).await?, pool));
            }
            Ok(all)
        };
        self.look_up("ListStoragePools", read).await
    }

    async fn refresh(&self, pool: &str) -> Result<()> {
        let pool = pool.to_owned();
        let work = |bus, host: ConnectProxy<'static>| async move {
            let path = host.storage_pool_lookup_by_name(&pool).await?;
            proxy!(StoragePoolProxy, &bus, path).refresh(0).await
        };
        self.look_up("Refresh", work).await
    }

    async fn volume_path(&self, pool: &str, name: &str) -> Result<Option<String>> {
        let (pool, name) = (pool.to_owned(), name.to_owned());
        let read = |bus, host: ConnectProxy<'static>| async move {
            let lookup = || async {
                let path = host.storage_pool_lookup_by_name(&pool).await?;
                proxy!(StoragePoolProxy, &bus, path).storage_vol_lookup_by_name(&name).await
            };
            let Some(path) = found(lookup, host.list_storage_pools(LIST_STARTED)).await? else {
                return Ok(None);
            };
            proxy!(StorageVolProxy, &bus, path).get_xml_desc(0).await.map(Some)
        };
        let xml = self.look_up("StorageVolLookupByName", read);
        Ok(xml.await?.and_then(|xml| parse(&xml, |volume| text(volume, &["target", "path"]))))
    }

    async fn volume(&self, path: &str) -> Result<Option<Volume>> {
        let path = path.to_owned();
        let find = |_, host: ConnectProxy<'static>| async move {
            found(|| host.storage_vol_lookup_by_path(&path), host.list_storage_pools(LIST_STARTED)).await
        };
        let Some(path) = self.look_up("StorageVolLookupByPath", find).await? else { return Ok(None) };
        self.read_volume(path).await.map(Some)
    }

    async fn volumes(&self, pool: &str) -> Result<Vec<Volume>> {
        let pool = pool.to_owned();
        let list = |bus, host: ConnectProxy<'static>| async move {
            let path = host.storage_pool_lookup_by_name(&pool).await?;
            proxy!(StoragePoolProxy, &bus, path).list_storage_volumes(0).await
        };
        let mut all = Vec::new();
        for path in self.look_up("ListStorageVolumes", list).await? {
            all.push(self.read_volume(path).await?);
        }
        Ok(all)
    }

    async fn create_volume(&self, copy: &DiskCopy) -> Result<()> {
        let (pool, xml) = (copy.pool.clone(), volume_xml(copy));
        // libvirt opens only a raw file with O_EXCL (`storageBackendCreateRaw`). For others it trusts access(2), which a cache
        // can answer, and runs qemu-img, which truncates. So a raw file has to win the name first.
        let raw = DiskCopy { format: "raw".to_owned(), capacity_bytes: 512, ..copy.clone() };
        let probe = (copy.format != raw.format).then(|| volume_xml(&raw));
        let work = |bus, host: ConnectProxy<'static>| async move {
            let path = host.storage_pool_lookup_by_name(&pool).await?;
            let pool = proxy!(StoragePoolProxy, &bus, path);
            if let Some(probe) = probe {
                let path = pool.storage_vol_create_xml(&probe, 0).await?;
                proxy!(StorageVolProxy, &bus, path).delete(0).await?;
            }
            pool.storage_vol_create_xml(&xml, 0).await.map(drop)
        };
        self.look_up("StorageVolCreateXML", work).await
    }

    async fn delete_volume(&self, path: &str) -> Result<()> {
        let path = path.to_owned();
        let work = |bus, host: ConnectProxy<'static>| async move {
            let path = host.storage_vol_lookup_by_path(&path).await?;
            proxy!(StorageVolProxy, &bus, path).delete(0).await
        };
        self.look_up("Delete", work).await
    }
}

/// libvirt's own files for a copy are preallocated. Version 1.1 of qcow2 is the first that records zeroes without storing them.
fn volume_xml(copy: &DiskCopy) -> String {
    let name = escape(copy.path.rsplit('/').next().unwrap_or_default());
    let compat = if copy.format == "qcow2" { "<compat>1.1</compat>" } else { "" };
    format!(
        "<volume><name>{name}</name><capacity>{}</capacity><allocation>0</allocation>\
         <target><format type='{}'/>{compat}</target></volume>",
        copy.capacity_bytes,
        escape(&copy.format)
    )
}

fn parse<T>(xml: &str, read: impl FnOnce(Node<'_, '_>) -> Option<T>) -> Option<T> {
    read(Document::parse(xml).ok()?.root_element())
}

fn text(node: Node<'_, '_>, path: &[&str]) -> Option<String> {
    Some(path.iter().try_fold(node, |node, name| child(node, name))?.text()?.to_owned())
}

fn network(node: Node<'_, '_>) -> Option<Network> {
    let mode = child(node, "forward").and_then(|forward| forward.attribute("mode"));
    Some(Network {
        name: text(node, &["name"])?,
        bridge: child(node, "bridge").and_then(|bridge| bridge.attribute("name")).map(str::to_owned),
        ends_at_host: !matches!(mode, Some("bridge" | "private" | "vepa" | "passthrough")),
    })
}

fn pool(node: Node<'_, '_>) -> Option<Pool> {
    node.attribute("type").filter(|kind| ["dir", "fs", "netfs"].contains(kind))?;
    let dir = text(node, &["target", "path"])?.trim_end_matches('/').to_owned();
    Some(Pool {
        name: text(node, &["name"])?,
        file_system: dir.clone(),
        dir,
        size_bytes: text(node, &["capacity"])?.parse().ok()?,
        free_bytes: text(node, &["available"])?.parse().ok()?,
    })
}

fn volume(node: Node<'_, '_>) -> Option<Volume> {
    let nanoseconds = |time: String| {
        let (seconds, fraction) = time.split_once('.').unwrap_or((&time, "0"));
        seconds.parse::<i64>().ok()?.checked_mul(1_000_000_000)?.checked_add(fraction.parse().ok()?)
    };
    Some(Volume {
        changed_ns: text(node, &["target", "timestamps", "ctime"]).and_then(nanoseconds),
        backing: text(node, &["backingStore", "path"]),
    })
}

/// A disk's images follow each other under its name, the topmost first.
fn disk_sizes(all: &HashMap<String, OwnedVariant>) -> BTreeMap<String, DiskSize> {
    let mut sizes: BTreeMap<String, DiskSize> = BTreeMap::new();
    for at in 0.. {
        let value = |key: &str| all.get(&format!("block.{at}.{key}")).map(|value| -> &Variant<'_> { value });
        let Some(name) = value("name").map(stats::text) else { break };
        let capacity_bytes = value("capacity").and_then(stats::number);
        let size = sizes.entry(name).or_insert(DiskSize { capacity_bytes, used_bytes: Vec::new() });
        size.used_bytes
            .push(value("physical").and_then(stats::number).or(capacity_bytes).unwrap_or(u64::MAX));
    }
    sizes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_networks_on_the_hosts_own_wire_reach_other_hosts() {
        for (forward, ends) in [
            ("", true),
            ("<forward mode='nat'/>", true),
            ("<forward mode='route'/>", true),
            ("<forward mode='open'/>", true),
            ("<forward mode='bridge'/>", false),
        ] {
            let found =
                parse(&format!("<network><name>n</name>{forward}<bridge name='b'/></network>"), network);
            assert_eq!(
                found,
                Some(Network { name: "n".into(), bridge: Some("b".into()), ends_at_host: ends })
            );
        }
    }

    #[test]
    fn a_volume_has_its_time_and_its_backing_file() {
        let xml = "<volume><target><timestamps><ctime>17.000000005</ctime></timestamps></target>\
                   <backingStore><path>/b</path></backingStore></volume>";
        assert_eq!(
            parse(xml, volume),
            Some(Volume { changed_ns: Some(17_000_000_005), backing: Some("/b".into()) })
        );
    }
}
