//! Guest specifications and their libvirt domain XML.

use super::Accel;
use super::image::HEARTBEAT;
use quick_xml::escape::escape;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::path::{Path, PathBuf};

/// Where a guest's disk image is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In the work directory, the same file for all hosts (migration with shared storage).
    Shared,
    /// In its host's private image directory.
    Local,
    /// On the host's tmpfs, so that only the CPU limits throughput.
    Memory,
}

/// A raw disk. It is opened with O_DIRECT (cache=none) if the file system supports that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Size in MiB.
    pub mib: u64,
    /// Where the image is stored.
    pub place: Place,
}

/// A guest to be started.
#[derive(Clone, Debug)]
pub struct GuestSpec {
    /// Name: letters, digits, `-`.
    pub name: String,
    /// vCPUs online.
    pub vcpus: u32,
    /// Maximum number of vCPUs, for hot-plugging.
    pub max_vcpus: u32,
    /// Under KVM it has its host's CPU, and not libvirt's default model.
    pub host_cpu: bool,
    /// A `<cpu>` element in the place of the usual one.
    pub cpu: Option<String>,
    /// What each vCPU may run in 100 ms.
    pub vcpu_quota_us: Option<u32>,
    /// Memory at start.
    pub mem_mib: u64,
    /// Maximum memory, with the balloon deflated.
    pub max_mem_mib: u64,
    /// Enables the balloon's autodeflate, which lending memory requires.
    pub lends: bool,
    /// Whether it runs Linux. Otherwise it only ticks, and has no shell, load or drivers, but boots at no cost.
    pub linux: bool,
    /// Initial load: a comma-separated list of `idle`, `cpu:N`, `ranks:N`, `io` and `mem:MiB`.
    pub load: String,
    /// Further words on its kernel's command line.
    pub kernel_options: &'static str,
    /// The disk vda.
    pub disk: Option<Disk>,
    /// The disk vdb.
    pub second_disk: Option<Disk>,
    /// Raw images that it only reads, as vdb and so on. Other guests may use them, too.
    pub images: Vec<PathBuf>,
    /// IOThreads; the disk uses the first one.
    pub iothreads: u32,
    /// Socket of an NBD server inside the host, which backs vda instead of a file.
    pub nbd: Option<PathBuf>,
    /// Content of the `<metadata>` element.
    pub metadata: String,
    /// XML of additional devices.
    pub devices: String,
    /// Initial CPU shares.
    pub shares: Option<u64>,
    /// Whether it has a network card on the testbed's network.
    pub net: bool,
    /// The model of that card.
    pub card: &'static str,
    /// Its IP address, such as `10.77.0.101/24`.
    pub ip: Option<String>,
    /// Whether the domain is persistent rather than transient.
    pub persistent: bool,
}

impl GuestSpec {
    /// An idle guest of 2 vCPUs and 96 MiB with a 16 MiB disk on its host, an IOThread, and a network card.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            vcpus: 2,
            max_vcpus: 2,
            host_cpu: true,
            cpu: None,
            vcpu_quota_us: None,
            mem_mib: 96,
            max_mem_mib: 96,
            lends: false,
            linux: true,
            load: "idle".to_owned(),
            kernel_options: "",
            disk: Some(Disk { mib: 16, place: Place::Local }),
            second_disk: None,
            images: Vec::new(),
            iothreads: 1,
            nbd: None,
            metadata: String::new(),
            devices: String::new(),
            shares: None,
            net: true,
            card: "virtio",
            ip: None,
            persistent: true,
        }
    }
    /// Sets the initial load.
    #[must_use]
    pub fn load(mut self, load: &str) -> Self {
        load.clone_into(&mut self.load);
        self
    }
    /// Gives it this weight in Trimtab's metadata.
    #[must_use]
    pub fn weight(self, weight: u32) -> Self {
        self.setting(&format!("<trimtab:weight>{weight}</trimtab:weight>"))
    }
    /// Says in Trimtab's metadata that its vCPUs do not wait for each other. That is true of the load `cpu:N`, and not of `ranks:N`.
    #[must_use]
    pub fn independent(self) -> Self {
        self.setting("<trimtab:vcpus independent='yes'/>")
    }
    /// Gives it the metadata by which OpenStack Nova marks its guests.
    #[must_use]
    pub fn of_nova(mut self, project: &str, name: &str) -> Self {
        self.metadata += &format!(
            "<nova:instance xmlns:nova='http://openstack.org/xmlns/libvirt/nova/1.1'><nova:name>{name}</nova:name>\
             <nova:owner><nova:project uuid='0'>{project}</nova:project></nova:owner></nova:instance>"
        );
        self
    }
    /// Adds an element to Trimtab's metadata.
    fn setting(mut self, element: &str) -> Self {
        const END: &str = "</trimtab:guest>";
        if !self.metadata.contains(END) {
            self.metadata += &format!("<trimtab:guest xmlns:trimtab='urn:trimtab:guest:1'>{END}");
        }
        self.metadata = self.metadata.replace(END, &format!("{element}{END}"));
        self
    }
    /// Sets the disk size.
    #[must_use]
    pub fn disk_mib(mut self, mib: u64) -> Self {
        let place = self.disk.map_or(Place::Local, |d| d.place);
        self.disk = Some(Disk { mib, place });
        self
    }
    /// Puts a disk of this size on tmpfs.
    #[must_use]
    pub fn disk_in_memory(mut self, mib: u64) -> Self {
        self.disk = Some(Disk { mib, place: Place::Memory });
        self
    }
    /// Backs the disk with the NBD server at `socket`.
    #[must_use]
    pub fn disk_on(mut self, socket: &Path) -> Self {
        (self.disk, self.nbd) = (None, Some(socket.to_path_buf()));
        self
    }
    /// Sets the number of vCPUs.
    #[must_use]
    pub fn vcpus(mut self, vcpus: u32) -> Self {
        self.vcpus = vcpus;
        self.max_vcpus = self.max_vcpus.max(vcpus);
        self
    }

    /// Its disks, each with its name in the guest.
    pub(crate) fn disks(&self) -> impl Iterator<Item = (&'static str, Disk)> {
        ["vda", "vdb"]
            .into_iter()
            .zip([self.disk, self.second_disk])
            .filter_map(|(name, disk)| Some((name, disk?)))
    }

    /// The path of a disk's image inside the host.
    pub(crate) fn disk_file(&self, name: &str, disk: Disk, work: &Path) -> PathBuf {
        let dir = match disk.place {
            Place::Shared => work.join("shared"),
            Place::Local => PathBuf::from("/var/lib/libvirt/images"),
            Place::Memory => PathBuf::from("/run/ram"),
        };
        dir.join(format!("{}-{name}.raw", self.name))
    }

    /// The `<disk>` elements. `caches` are the cache modes of the image files.
    fn disks_xml(&self, work: &Path, caches: &[&str]) -> String {
        let iothread = if self.iothreads > 0 { " iothread='1'" } else { "" };
        let disk = |((name, disk), cache): ((&str, Disk), &&str)| {
            let inside = self.disk_file(name, disk, work);
            format!(
                "<disk type='file' device='disk'><driver name='qemu' type='raw' cache='{cache}' io='threads'{iothread}/>\
                 <source file='{}'/><target dev='{name}' bus='virtio'/></disk>",
                escape(inside.display().to_string())
            )
        };
        let disks: String = self.disks().zip(caches).map(disk).collect();
        let nbd = self.nbd.as_ref().map_or_else(String::new, |socket| {
            format!(
                "<disk type='network' device='disk'><driver name='qemu' type='raw' cache='none'/><source protocol='nbd'>\
                 <host transport='unix' socket='{}'/></source><target dev='vda' bus='virtio'/></disk>",
                escape(socket.display().to_string())
            )
        });
        let image = |(file, letter): (&PathBuf, char)| {
            format!(
                "<disk type='file' device='disk'><driver name='qemu' type='raw'/><source file='{}'/>\
                 <target dev='vd{letter}' bus='virtio'/><readonly/></disk>",
                escape(file.display().to_string())
            )
        };
        disks + &nbd + &self.images.iter().zip('b'..).map(image).collect::<String>()
    }

    /// Its kernel's command line.
    pub(crate) fn command_line(&self) -> String {
        let ip = self.ip.as_ref().map_or_else(String::new, |ip| format!(" tb.ip={ip}"));
        format!(
            "console=ttyS0 quiet loglevel=4 panic=1 oops=panic mitigations=off no_timer_check cryptomgr.notests {} tb.load={}{ip}",
            self.kernel_options, self.load
        )
    }

    /// The domain XML. `tag` makes the UUID unique to the testbed, `caches` are the disks' cache modes.
    pub(crate) fn xml(&self, work: &Path, tag: &str, accel: Accel, caches: &[&str]) -> String {
        let name = escape(&self.name);
        let disks = self.disks_xml(work, caches);
        let mut hasher = DefaultHasher::new();
        (tag, &self.name).hash(&mut hasher);
        let mac = hasher.finish().to_be_bytes();
        let net = if self.net {
            format!(
                "<interface type='bridge'><mac address='52:54:00:{:02x}:{:02x}:{:02x}'/><source bridge='br0'/>\
                 <model type='{}'/></interface>",
                mac[0], mac[1], mac[2], self.card
            )
        } else {
            String::new()
        };
        let cpu = self.cpu.as_deref().unwrap_or(match accel {
            Accel::Kvm if self.host_cpu => "<cpu mode='host-passthrough'/>",
            Accel::Kvm => "",
            Accel::Tcg => "<cpu mode='custom' match='exact'><model fallback='forbid'>qemu64</model></cpu>",
        });
        let iothreads = if self.iothreads > 0 {
            format!("<iothreads>{}</iothreads>", self.iothreads)
        } else {
            String::new()
        };
        let shares = self.shares.map(|shares| format!("<shares>{shares}</shares>"));
        let quota = self.vcpu_quota_us.map(|us| format!("<period>100000</period><quota>{us}</quota>"));
        let tune: String = shares.into_iter().chain(quota).collect();
        let tune = if tune.is_empty() { tune } else { format!("<cputune>{tune}</cputune>") };
        let metadata = if self.metadata.is_empty() {
            String::new()
        } else {
            format!("<metadata>{}</metadata>", self.metadata)
        };
        // Machine type `pc`: libvirt turns the alias into the installed qemu's own version of it.
        format!(
            "<domain type='{kind}'><name>{name}</name><uuid>{uuid}</uuid>{metadata}\
             <memory unit='MiB'>{max_mem}</memory><currentMemory unit='MiB'>{mem}</currentMemory>\
             <vcpu current='{vcpus}'>{max_vcpus}</vcpu>{iothreads}{tune}\
             <os><type arch='x86_64' machine='pc'>hvm</type><kernel>{guest}/{kernel}</kernel><initrd>{guest}/initrd</initrd>\
             <cmdline>{command_line}</cmdline></os>\
             <features><acpi/><apic/></features>{cpu}<clock offset='utc'/>\
             <on_poweroff>destroy</on_poweroff><on_reboot>restart</on_reboot><on_crash>destroy</on_crash>\
             <devices><emulator>/usr/bin/qemu-system-x86_64</emulator>{disks}{net}\
             <serial type='file'><source path='/run/guests/{name}.console' append='on'/><target port='0'/></serial>\
             <serial type='unix'><source mode='bind' path='/run/guests/{name}.ctl'/><target port='1'/></serial>\
             <memballoon model='virtio'{lends}><stats period='2'/></memballoon>{devices}</devices></domain>",
            command_line = escape(self.command_line()),
            devices = self.devices,
            kernel = if self.linux { "vmlinuz" } else { HEARTBEAT },
            lends = if self.lends { " autodeflate='on'" } else { "" },
            kind = accel.domain_type(),
            uuid = uuid(&[tag, &self.name]),
            max_mem = self.max_mem_mib.max(self.mem_mib),
            mem = self.mem_mib,
            vcpus = self.vcpus,
            max_vcpus = self.max_vcpus.max(self.vcpus),
            guest = escape(work.join("guest").display().to_string()),
        )
    }
}

/// Derives a deterministic UUID from `words`.
pub(crate) fn uuid(words: &[&str]) -> String {
    let half = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        (salt, words).hash(&mut hasher);
        hasher.finish()
    };
    let hex = format!("{:016x}{:016x}", half(1), half(2));
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_is_stable_and_distinct() {
        assert_eq!(uuid(&["a", "b"]), uuid(&["a", "b"]));
        assert_ne!(uuid(&["a", "b"]), uuid(&["a", "c"]));
        let id: trimtab_base::units::GuestId = uuid(&["a", "b"]).parse().unwrap();
        assert_eq!(id.to_string(), uuid(&["a", "b"]));
    }

    #[test]
    fn xml_escapes_and_carries_the_metadata() {
        let spec = GuestSpec::new("g1").weight(2048).independent().load("cpu:2");
        let xml = spec.xml(Path::new("/tmp/it's"), "t", Accel::Tcg, &["none"]);
        assert!(xml.contains("/tmp/it&apos;s/guest/vmlinuz"));
        assert!(
            xml.contains(
                "<metadata><trimtab:guest xmlns:trimtab='urn:trimtab:guest:1'><trimtab:weight>2048<"
            )
        );
        assert!(
            xml.contains("</trimtab:weight><trimtab:vcpus independent='yes'/></trimtab:guest></metadata>")
        );
        assert!(xml.contains("tb.load=cpu:2<"));
    }
}
