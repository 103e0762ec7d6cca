//! Reads from a domain's XML everything that ties it to a host. What the host finds for each item is left for `source` to fill in.

pub use trimtab_client::metadata::NODE_NAMESPACE;

use super::display;
use super::elements::unjudged;
use crate::libvirt::lookups::Definitions;
use crate::libvirt::{child, metadata};
use roxmltree::{Document, Node};
use std::collections::BTreeSet;
use trimtab_client::metadata::NAMED_BY_USER;
use trimtab_cluster::safety::{Disk, Inventory, Layer, Medium, Need, Presence, Role, Sight, Source, Tie};

/// Where libvirt keeps the state of emulated TPMs (`swtpmStorageDir` in src/qemu/qemu_conf.c).
const TPM_DIR: &str = "/var/lib/libvirt/swtpm";

/// What a domain's XML says about moving it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Domain {
    /// All that the XML tells of its inventory.
    pub inventory: Inventory,
    /// libvirt's id of this run of the guest; `None` if it is shut off.
    pub run: Option<String>,
    /// It is given the host's whole CPU.
    pub has_host_cpu: bool,
    /// It runs on KVM.
    pub is_kvm: bool,
    /// The path of its qemu.
    pub emulator: Option<String>,
    /// Its machine type.
    pub machine: Option<String>,
    /// Its memory has a `hard_limit`.
    pub has_hard_limit: bool,
    /// It is a node of a virtual cluster, whose user has chosen its name.
    pub is_named_by_user: bool,
}

impl Domain {
    /// Reads both definitions of a domain.
    ///
    /// # Errors
    /// The XML is malformed.
    pub fn parse(xml: &Definitions) -> Result<Self, roxmltree::Error> {
        let current = Document::parse(&xml.current)?;
        let stored = xml.stored.as_deref().map(Document::parse).transpose()?;
        let (domain, stored) = (current.root_element(), stored.as_ref().map(Document::root_element));
        let text = |path: &[&str]| Some(find(domain, path)?.text()?.to_owned());
        let in_metadata = |namespace: &str| {
            children(child(domain, "metadata")).find(|it| it.tag_name().namespace() == Some(namespace))
        };
        let allowed = children(in_metadata(metadata::NAMESPACE)).filter(|it| it.tag_name().name() == "allow");
        let inventory = Inventory {
            guest: text(&["uuid"]).and_then(|uuid| uuid.parse().ok()).unwrap_or_default(),
            name: text(&["name"]).unwrap_or_default(),
            allowed: allowed.filter_map(|it| Some(it.text()?.trim().to_owned())).collect(),
            listeners: display::listeners(domain, stored),
            fsids: stored
                .into_iter()
                .chain([domain])
                .flat_map(unusual_monitors)
                .map(|it| (it, None))
                .collect(),
            ..Inventory::default()
        };
        let mut reader =
            Reader { inventory, is_node: in_metadata(NODE_NAMESPACE).is_some(), is_stored: false };
        reader.read(domain);
        if let Some(stored) = stored {
            reader.is_stored = true;
            reader.read(stored);
        }
        Ok(Self {
            inventory: reader.inventory,
            run: domain.attribute("id").map(str::to_owned),
            has_host_cpu: matches!(attribute(domain, "cpu", "mode"), Some("host-passthrough" | "maximum")),
            is_kvm: domain.attribute("type") == Some("kvm"),
            emulator: text(&["devices", "emulator"]),
            machine: find(domain, &["os", "type"]).and_then(|it| it.attribute("machine")).map(str::to_owned),
            has_hard_limit: find(domain, &["memtune", "hard_limit"]).is_some(),
            is_named_by_user: in_metadata(NODE_NAMESPACE).is_some_and(|it| it.has_attribute(NAMED_BY_USER)),
        })
    }

    /// The files that it only reads, such as its kernel.
    pub(super) fn files(&self) -> BTreeSet<&String> {
        self.inventory
            .needs
            .keys()
            .filter_map(|need| if let Need::File(path) = need { Some(path) } else { None })
            .collect()
    }
}

struct Reader {
    inventory: Inventory,
    is_node: bool,
    /// The running definition has been read, and this is the stored one.
    is_stored: bool,
}

impl Reader {
    fn read(&mut self, domain: Node<'_, '_>) {
        for node in unjudged(domain) {
            if let Some(files) = firmware_config(node) {
                files.into_iter().for_each(|path| self.configuration(Some(path)));
                continue;
            }
            let name = node.tag_name().name();
            match name {
                "filesystem" if self.is_node => {}
                "hostdev" | "filesystem" | "shmem" | "lease" | "vsock" | "launchSecurity" | "pstore"
                | "crypto" => {
                    self.tie(name, &format!("its <{name}> is tied to this host"));
                }
                _ => self.tie(name, &format!("Trimtab does not know what its <{name}> needs of a host")),
            }
        }
        children(child(domain, "os")).for_each(|node| self.firmware(node));
        children(child(domain, "devices")).for_each(|node| self.device(node));
        for node in
            domain.children().filter(|it| !it.has_tag_name("metadata")).flat_map(|it| it.descendants())
        {
            match node.tag_name().name() {
                "secret" => self.need(Need::Secret, node.attribute("uuid")),
                "encryption" => self.need(Need::Secret, node.attribute("secret")),
                "filterref" => self.need(Need::Filter, node.attribute("filter")),
                "entry" => self.configuration(node.attribute("file")),
                "rom" => self.file(node.attribute("file")),
                "table" => self.file(node.text()),
                _ => {}
            }
        }
    }

    fn tie(&mut self, token: &str, why: &str) {
        let tie = Tie { token: Some(token.to_owned()), why: why.to_owned() };
        if !self.inventory.ties.contains(&tie) {
            self.inventory.ties.push(tie);
        }
    }

    fn need(&mut self, kind: fn(String) -> Need, name: Option<&str>) {
        self.inventory.needs.extend(name.map(|name| (kind(name.to_owned()), Presence::Present)));
    }

    fn file(&mut self, path: Option<&str>) {
        self.need(Need::File, path.filter(|path| !self.is_node && path.starts_with('/')));
    }

    /// A file that the guest reads through fw_cfg. On the target, its path may hold another guest's secrets, so it is judged
    /// like a read-only disk.
    fn configuration(&mut self, path: Option<&str>) {
        let Some(path) = path.filter(|_| !self.is_node) else { return };
        let source = Source::File(path.to_owned());
        let medium =
            Medium { is_removable: false, is_optional: false, is_only_stored: self.is_stored, digest: None };
        if self.inventory.media.insert(source.clone(), medium).is_none() {
            let (name, chain, format) = ("fw_cfg".to_owned(), vec![layer(source)], "raw".to_owned());
            self.inventory.disks.push(Disk { name, chain, role: Role::ReadOnly, format, ..Disk::default() });
        }
    }

    fn firmware(&mut self, node: Node<'_, '_>) {
        match node.tag_name().name() {
            "loader"
                if node.attribute("type") == Some("pflash") && node.attribute("readonly") != Some("yes") =>
            {
                self.tie(
                    "loader",
                    "it writes to its firmware's file, and would overwrite the one on another host",
                );
            }
            "kernel" | "initrd" | "shim" | "dtb" | "loader" => self.file(node.text()),
            "nvram" => {
                let plain =
                    || Some(Source::File(node.text().filter(|path| path.starts_with('/'))?.to_owned()));
                let found = source(node).or_else(plain).map(layer);
                if !self.is_stored {
                    self.inventory.nvram = found;
                } else if found.is_some() && found != self.inventory.nvram {
                    self.tie("nvram", "other UEFI variables are only in its definition: restart it");
                }
            }
            _ => {}
        }
    }

    fn device(&mut self, node: Node<'_, '_>) {
        let (name, kind) = (node.tag_name().name(), node.attribute("type").unwrap_or_default());
        let is_free = match name {
            "emulator" => return self.file(node.text()),
            "disk" => return self.disk(node),
            "interface" => return self.interface(node, kind),
            "tpm" => return self.tpm(node),
            "serial" | "parallel" | "console" | "channel" | "redirdev" | "smartcard" => {
                self.is_free_stream(node)
            }
            "rng" => child(node, "backend")
                .is_none_or(|it| it.attribute("model") != Some("egd") || self.is_free_stream(it)),
            "input" => !matches!(kind, "passthrough" | "evdev"),
            "audio" => matches!(kind, "none" | "spice" | "dbus"),
            "graphics" => {
                matches!(kind, "vnc" | "spice" | "dbus" | "rdp")
                    && attribute(node, "gl", "enable") != Some("yes")
            }
            "video" => {
                child(node, "model").is_none_or(|it| attribute(it, "acceleration", "accel3d") != Some("yes"))
            }
            _ => true,
        };
        if !is_free {
            // A console is the first serial port again.
            let name = if name == "console" && attribute(node, "target", "type") == Some("serial") {
                "serial"
            } else {
                name
            };
            self.tie(name, &format!("its <{name}> uses a device or program of this host"));
        }
    }

    /// Whether a character device has nothing at its other end that stays behind. Clients of its sockets connect again.
    fn is_free_stream(&mut self, node: Node<'_, '_>) -> bool {
        let output = child(node, "source").filter(|_| node.attribute("type") == Some("file"));
        // libvirt truncates them when it starts qemu (`qemuProcessPrepareHostBackendChardevFileHelper`).
        for log in
            output.into_iter().chain(child(node, "log")).filter(|it| it.attribute("append") != Some("on"))
        {
            let path = log.attribute("path").or(log.attribute("file")).unwrap_or_default();
            if !self.is_node && path != "/dev/null" {
                self.tie("log", &format!("it would empty any {path} on another host: set append='on'"));
            }
        }
        match node.attribute("type").unwrap_or_default() {
            "file" => {
                self.file(attribute(node, "source", "path").and_then(|path| Some(path.rsplit_once('/')?.0)));
                true
            }
            "unix" | "tcp" => self.is_node || attribute(node, "source", "mode") != Some("connect"),
            kind => {
                matches!(kind, "pty" | "null" | "vc" | "spicevmc" | "spiceport" | "qemu-vdagent" | "dbus")
            }
        }
    }

    fn interface(&mut self, node: Node<'_, '_>, kind: &str) {
        let named = |name| attribute(node, "source", name);
        match kind {
            // The running definition shows the kind of connection that the network has resulted in.
            "network" | "bridge" | "direct" if named("network").is_some() => {
                self.need(Need::Network, named("network"));
            }
            "bridge" | "direct" => self.need(Need::Port, named("bridge").or_else(|| named("dev"))),
            "null" => {}
            "user" => self.tie(
                "network:user",
                "its user-mode network ends at this host, so it would lose its connections",
            ),
            _ => self.tie(
                &format!("interface:{kind}"),
                &format!("its network interface of type {kind} is tied to this host"),
            ),
        }
    }

    fn tpm(&mut self, node: Node<'_, '_>) {
        let Some(backend) = child(node, "backend").filter(|it| it.attribute("type") == Some("emulator"))
        else {
            return self.tie("tpm", "its TPM is this host's");
        };
        let usual = || format!("{TPM_DIR}/{}", self.inventory.guest);
        let found =
            Some(layer(Source::File(attribute(backend, "source", "path").map_or_else(usual, str::to_owned))));
        if !self.is_stored {
            self.inventory.tpm = found;
        } else if found != self.inventory.tpm {
            self.tie("tpm", "a TPM is only in its definition, so its state would not move: restart it");
        }
    }

    /// An image that is in several drives or in both definitions may be left behind only if each of them allows it.
    fn medium(&mut self, node: Node<'_, '_>, image: &Source) {
        let first =
            Medium { is_removable: true, is_optional: true, is_only_stored: self.is_stored, digest: None };
        let medium = self.inventory.media.entry(image.clone()).or_insert(first);
        medium.is_removable &= node.attribute("device") == Some("cdrom");
        // With 'requisite', libvirt would move the guest too, but not start it there again.
        medium.is_optional &= attribute(node, "source", "startupPolicy") == Some("optional");
    }

    fn disk(&mut self, node: Node<'_, '_>) {
        let name = attribute(node, "target", "dev").unwrap_or_default().to_owned();
        let images = std::iter::successors(Some(node), |image| child(*image, "backingStore"));
        let mut chain = Vec::new();
        for image in images {
            let data = find(image, &["source", "dataStore"]).and_then(source);
            chain.extend(source(image).into_iter().chain(data).map(layer));
        }
        let has = |name: &str| node.descendants().any(|it| it.has_tag_name(name));
        if let Some(top) = chain.first()
            && (has("readonly") && !self.is_node || self.inventory.media.contains_key(&top.source))
        {
            self.medium(node, &top.source);
        }
        let is_known = |it: &Disk| it.chain.first() == chain.first();
        if chain.is_empty()
            || self.is_node && has("readonly")
            || self.is_stored && self.inventory.disks.iter().any(is_known)
        {
            return;
        }
        for (element, why) in [("mirror", "has a block job: let it end"), ("transient", "is transient")] {
            if has(element) {
                self.inventory.ties.push(Tie { token: None, why: format!("its disk {name} {why}") });
            }
        }
        let special = [
            ("shareable", "used by other guests too"),
            ("encryption", "encrypted"),
            ("slices", "a slice of a file"),
            ("dataStore", "split into two files"),
        ];
        let role = match special.iter().find(|(element, _)| has(element)) {
            _ if has("readonly") => Role::ReadOnly,
            _ if self.is_stored => Role::Defined,
            Some((_, what)) => Role::Special((*what).to_owned()),
            None => Role::Writable,
        };
        let format = attribute(node, "driver", "type").unwrap_or("raw").to_owned();
        let discards = attribute(node, "driver", "discard") == Some("unmap");
        self.inventory.disks.push(Disk { name, chain, role, format, discards, ..Disk::default() });
    }
}

/// The storage that a `<disk>`, `<backingStore>` or the like names; `None` for an empty drive.
fn source(image: Node<'_, '_>) -> Option<Source> {
    let source = child(image, "source")?;
    let named = |name| source.attribute(name).map(str::to_owned);
    Some(match image.attribute("type").unwrap_or("file") {
        "file" if source.has_attribute("fdgroup") => Source::Other("a file that was passed open".to_owned()),
        "file" => Source::File(named("file")?),
        "block" => Source::Block(named("dev")?),
        "volume" => Source::Volume(named("pool")?, named("volume")?),
        "network" => {
            let hosts = || source.children().filter(|it| it.has_tag_name("host"));
            if let Some(socket) = hosts().find_map(|it| it.attribute("socket")) {
                return Some(Source::Socket(socket.to_owned()));
            }
            let name = [named("protocol"), named("name")].into_iter().flatten().collect::<Vec<_>>().join(" ");
            Source::Network(name, hosts().filter_map(|it| it.attribute("name")).map(str::to_owned).collect())
        }
        kind => Source::Other(format!("of type {kind}")),
    })
}

/// The files of a `<qemu:commandline>` that has nothing but `-fw_cfg name=…,file=…`, as Terraform and kcli write it for Ignition.
fn firmware_config<'a>(node: Node<'a, '_>) -> Option<Vec<&'a str>> {
    if node.tag_name().name() != "commandline" {
        return None;
    }
    let argument = |it: Node<'a, '_>| it.attribute("value").filter(|_| it.tag_name().name() == "arg");
    let arguments: Vec<&str> = children(Some(node)).map(argument).collect::<Option<_>>()?;
    let file = |pair: &[&'a str]| {
        let ["-fw_cfg", value] = *pair else { return None };
        value
            .split_once(',')?
            .1
            .strip_prefix("file=")
            .filter(|path| path.starts_with('/') && !path.contains(','))
    };
    arguments.chunks(2).map(file).collect()
}

/// The monitors of RBD images that name another port than Ceph's usual two. Another cluster may answer on those.
fn unusual_monitors(domain: Node<'_, '_>) -> Vec<Vec<String>> {
    let of_image = |source: Node<'_, '_>| {
        let all = |key| {
            source.children().filter(|it| it.has_tag_name("host")).filter_map(move |it| it.attribute(key))
        };
        all("port")
            .any(|port| !["6789", "3300"].contains(&port))
            .then(|| all("name").map(str::to_owned).collect())
    };
    domain.descendants().filter(|it| it.attribute("protocol") == Some("rbd")).filter_map(of_image).collect()
}

pub(super) fn layer(source: Source) -> Layer {
    Layer { source, sight: Sight::Unknown }
}

fn children<'a, 'b>(node: Option<Node<'a, 'b>>) -> impl Iterator<Item = Node<'a, 'b>> {
    node.into_iter().flat_map(|node| node.children()).filter(Node::is_element)
}

fn find<'a, 'b>(node: Node<'a, 'b>, path: &[&str]) -> Option<Node<'a, 'b>> {
    path.iter().try_fold(node, |node, name| child(node, name))
}

/// An attribute of an element's child.
fn attribute<'a>(node: Node<'a, '_>, element: &str, name: &str) -> Option<&'a str> {
    child(node, element)?.attribute(name)
}
