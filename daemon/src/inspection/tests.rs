//! What is read from a domain's XML, and what becomes of real files in a fake's pool. Whole moves are tested on real hosts.

use super::*;
use crate::libvirt::fake::{FakeGuest, FakeHypervisor};
use crate::libvirt::lookups::{Definitions, Listed, Network};
use std::fs;
use tempfile::TempDir;
use trimtab_cluster::domain::{Conditions, Ending};
use trimtab_cluster::migration::Disks;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::promise::MoveId;
use trimtab_cluster::safety::{Definition, Inventory, Passage, Role, judge_alone};
use trimtab_tuner::knob::Name;
use trimtab_tuner::rules::Rule;

const G: GuestId = GuestId([7; 16]);
const OTHER: GuestId = GuestId([8; 16]);
const COPIED: Conditions = Conditions { disks: Disks::Copied, is_rdma: false, is_clear: false, leak: None };

fn id(count: u32) -> MoveId {
    MoveId { host: HostId(1), boot: 1, count }
}

fn read(current: &str, stored: Option<&str>) -> Inventory {
    let whole =
        |inner: &str| format!("<domain xmlns:qemu='q' xmlns:t='urn:trimtab:guest:1'>{inner}</domain>");
    Domain::parse(&Definitions { current: whole(current), stored: stored.map(whole) }).unwrap().inventory
}

fn disk(path: &str) -> String {
    format!("<disk type='file'><driver type='raw'/><source file='{path}'/><target dev='vda'/></disk>")
}

#[test]
fn a_ceph_cluster_on_an_unusual_port_is_unknown() {
    let unknown = |port: &str| {
        let source = format!("<source protocol='rbd' name='a/b'><host name='mon' {port}/></source>");
        let guest = read(&format!("<devices><disk type='network'>{source}</disk></devices>"), None);
        guest.fsids.get(&vec!["mon".to_owned()]) == Some(&None)
    };
    assert_eq!(["", "port='6789'", "port='3300'", "port='6790'"].map(unknown), [false, false, false, true]);
}

#[test]
fn a_guest_as_virt_install_makes_it_has_no_ties() {
    let guest = read(
        "<metadata><libosinfo xmlns='o'><os/></libosinfo></metadata><memory>1</memory><vcpu>1</vcpu><resource><partition/></resource>
        <os firmware='efi'><type>hvm</type><firmware><feature/></firmware><loader readonly='yes' type='pflash'>/CODE</loader>
        <nvram template='/VARS'>/g_VARS.fd</nvram><boot/></os><features><acpi/><hyperv><relaxed/></hyperv><smm/></features>
        <cputune><shares/><vcpupin/><emulator_quota/></cputune><cpu/><clock><timer/></clock><pm><suspend-to-mem/></pm><devices>
        <disk type='file'><driver type='qcow2'/><source file='/top'/><backingStore type='file'><format/><source file='/base'/>
        <backingStore/></backingStore><target dev='vda'/><iotune><total_bytes_sec_max/></iotune><alias/><address/></disk>
        <disk type='file' device='cdrom'><source index='1'/><target dev='sda'/><readonly/></disk><controller><model/></controller>
        <interface type='bridge'><mac/><source bridge='br0'/><model/><filterref filter='clean'/></interface>
        <serial type='pty'><source/><target><model/></target></serial><channel type='unix'><source mode='bind'/></channel>
        <input type='tablet'/><tpm><backend type='emulator'/></tpm><graphics type='spice'><listen/><image/></graphics>
        <sound/><audio type='spice'/><video><model/></video><redirdev type='spicevmc'/><watchdog/><memballoon><stats/></memballoon>
        <rng><backend model='random'>/dev/urandom</backend></rng></devices><seclabel><label/></seclabel>",
        None,
    );
    assert_eq!(guest.ties, []);
    let tpm = format!("/var/lib/libvirt/swtpm/{}", guest.guest);
    assert_eq!(
        guest.layers().map(|it| it.source.to_string()).collect::<Vec<_>>(),
        ["/top", "/base", "/g_VARS.fd", &tpm]
    );
    let needs = [Need::Port("br0".into()), Need::File("/CODE".into()), Need::Filter("clean".into())];
    assert_eq!(Vec::from_iter(guest.needs.into_keys()), needs);
}

#[test]
fn what_is_tied_to_a_host_or_unknown_keeps_a_guest_until_it_is_allowed() {
    let device = |xml: &str| format!("<devices>{xml}</devices>");
    for (xml, token) in [
        (device("<hostdev><source><address/></source></hostdev>"), "hostdev"),
        (device("<filesystem/>"), "filesystem"),
        (device("<teleporter/>"), "teleporter"),
        (device("<disk><source><reservations/></source></disk>"), "reservations"),
        (device("<memory model='nvdimm'><source><path>/p</path></source></memory>"), "path"),
        (device("<interface type='user'/>"), "network:user"),
        (device("<interface type='vhostuser'/>"), "interface:vhostuser"),
        (device("<serial type='dev'/>"), "serial"),
        (device("<serial type='file'><source path='/log/web'/></serial>"), "log"),
        (device("<serial type='pty'><log file='/log/web' append='off'/></serial>"), "log"),
        (device("<channel type='unix'><source mode='connect'/></channel>"), "channel"),
        (device("<input type='evdev'/>"), "input"),
        (device("<graphics type='spice'><gl enable='yes'/></graphics>"), "graphics"),
        (device("<tpm><backend type='passthrough'/></tpm>"), "tpm"),
        ("<os><loader type='pflash'>/f</loader></os>".to_owned(), "loader"),
        ("<features><warp/></features>".to_owned(), "warp"),
        ("<qemu:commandline><qemu:arg/></qemu:commandline>".to_owned(), "commandline"),
    ] {
        for guest in [read(&xml, None), read("", Some(&xml))] {
            let why = judge_alone(&guest).unwrap_err();
            assert!(why.contains("<allow>") == (token == "network:user") && !why.contains(';'), "{why}");
        }
        let allowed = format!("<metadata><t:guest><t:allow>{token}</t:allow></t:guest></metadata>{xml}");
        assert_eq!(judge_alone(&read(&allowed, None)), Ok(()));
    }
}

#[test]
fn a_file_for_ignition_is_a_read_only_disk_and_any_further_argument_ties_the_guest() {
    let with = |more: &str| {
        let ignition =
            "<qemu:arg value='-fw_cfg'/><qemu:arg value='name=opt/com.coreos/config,file=/a.ign'/>";
        read(&format!("<qemu:commandline>{ignition}{more}</qemu:commandline>"), None)
    };
    let entry = "<sysinfo type='fwcfg'><entry name='opt/com.coreos/config' file='/a.ign'/></sysinfo>";
    for guest in [with(""), read(entry, Some(entry))] {
        let [disk] = &guest.disks[..] else { panic!("{:?}", guest.disks) };
        assert_eq!((disk.name.as_str(), &disk.role, &guest.ties[..]), ("fw_cfg", &Role::ReadOnly, &[][..]));
        assert!(!guest.media[&Source::File("/a.ign".into())].is_removable);
    }
    for more in [
        "<qemu:arg value='-snapshot'/>",
        "<qemu:arg value='-drive'/><qemu:arg value='if=ide,file=/b'/>",
        "<qemu:env name='A' value='b'/>",
    ] {
        assert!(judge_alone(&with(more)).is_err(), "{more}");
    }
}

#[test]
fn a_disk_that_is_only_in_the_definition_is_listed() {
    let devices = |disks: &[&str]| {
        format!("<devices>{}</devices>", disks.iter().map(|it| disk(it)).collect::<String>())
    };
    let guest = read(&devices(&["/a"]), Some(&devices(&["/a", "/b"])));
    assert_eq!(guest.disks.iter().map(|it| &it.role).collect::<Vec<_>>(), [&Role::Writable, &Role::Defined]);
}

#[test]
fn the_files_of_a_node_are_left_to_its_service() {
    let rest = "<os><kernel>/k</kernel></os><devices><disk><source file='/image'/><readonly/></disk><filesystem><source/></filesystem>
        <serial type='unix'><source mode='connect'/></serial></devices>";
    let node = read(&format!("<metadata><node xmlns='{}'/></metadata>{rest}", domain::NODE_NAMESPACE), None);
    let counts = |it: Inventory| (it.disks.len(), it.needs.len(), it.ties.len());
    assert_eq!((counts(node), counts(read(rest, None))), ((0, 0, 0), (1, 1, 2)));
}

/// A host with one pool.
struct Host {
    dir: TempDir,
    libvirt: FakeHypervisor,
}

impl Host {
    fn new() -> Self {
        let (dir, libvirt) = (tempfile::tempdir().unwrap(), FakeHypervisor::new());
        let pool =
            Pool { name: "images".into(), dir: dir.path().to_str().unwrap().into(), ..Pool::default() };
        libvirt.stock(|it| it.pools.push(pool));
        Self { dir, libvirt }
    }

    /// A daemon that has just started.
    fn daemon(&self) -> Inspector<FakeHypervisor> {
        Inspector::new(Arc::new(self.libvirt.clone()), self.dir.path(), self.dir.path().into())
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    fn define(&self, guest: GuestId, devices: String) {
        self.libvirt.stock(|it| it.devices.insert(guest, devices));
    }

    /// Runs the guest on `a.raw` and has it leave. Returns its inventory as another host, with a file of its own, would send it.
    async fn send_away(&self) -> Inventory {
        fs::write(self.path("a.raw"), "old").unwrap();
        self.define(G, disk(&self.path("a.raw")));
        self.libvirt.add(G, FakeGuest::new("g", 1, 1));
        let (mut guest, _) = self.daemon().inventory(G, COPIED).await.unwrap();
        self.libvirt.remove(G);
        self.libvirt.stock(|it| it.devices.remove(&G));
        let Sight::Path(_, Found::File(stamp)) = &mut guest.disks[0].chain[0].sight else {
            panic!("not found")
        };
        stamp.inode = Some((0, 0));
        guest
    }

    /// The same, but the ledger knows of it.
    async fn with_old_copy() -> (Self, Inventory) {
        let host = Self::new();
        let guest = host.send_away().await;
        let passage = host.daemon().judge(&guest).await.unwrap();
        host.daemon().record_departure(id(1), &guest, &passage, None).await.unwrap();
        let lines = host.daemon().record_end(id(1), Ending::Moved).await.unwrap();
        let [old, new] = ["a.raw", "a-g.raw"].map(|name| host.path(name));
        assert_eq!(
            lines,
            [format!("an old copy of disk vda of g is in {old}; the move has given it the new file {new}")]
        );
        (host, guest)
    }
}

fn target(passage: &Passage) -> &str {
    passage.copies[0].path.rsplit('/').next().unwrap()
}

#[tokio::test]
async fn a_copy_gets_a_new_file_which_goes_again_if_the_guest_stays() {
    let host = Host::new();
    let guest = host.send_away().await;
    // Another guest will create this one some day.
    host.define(OTHER, disk(&host.path("a-g.raw")));
    assert_eq!(target(&host.daemon().prepare(id(2), &guest).await.unwrap()), "a-g-2.raw");
    let is_there = || Path::new(&host.path("a-g-2.raw")).exists();
    assert!(host.daemon().abandon(id(3)).await.unwrap().is_empty() && is_there());
    host.define(G, String::new());
    host.libvirt.add(G, FakeGuest::new("g", 1, 1));
    assert!(host.daemon().abandon(id(2)).await.is_err() && is_there());
    host.libvirt.remove(G);
    assert!(host.daemon().abandon(id(2)).await.unwrap().len() == 1 && !is_there());
    assert_eq!(fs::read(host.path("a.raw")).unwrap(), b"old");
}

#[tokio::test]
async fn a_file_is_not_deleted_once_it_may_be_somebodys() {
    for case in ["arrived", "defined", "replaced"] {
        let host = Host::new();
        let (guest, path) = (host.send_away().await, host.path("a-g.raw"));
        host.daemon().prepare(id(2), &guest).await.unwrap();
        match case {
            "arrived" => drop(host.daemon().record_end(id(2), Ending::Moved).await.unwrap()),
            "defined" => host.define(G, disk(&path)),
            _ => fs::rename(host.path("a.raw"), &path).unwrap(),
        }
        host.daemon().abandon(id(2)).await.unwrap();
        assert!(Path::new(&path).exists(), "{case}");
    }
}

#[tokio::test]
async fn an_old_copy_is_named_and_neither_rewritten_nor_deleted() {
    let (host, guest) = Host::with_old_copy().await;
    assert_eq!(target(&host.daemon().prepare(id(2), &guest).await.unwrap()), "a-g.raw");
    host.daemon().abandon(id(2)).await.unwrap();
    assert_eq!(fs::read(host.path("a.raw")).unwrap(), b"old");
    for has_changed in [false, true] {
        let named = host.daemon().leftovers().await.unwrap().concat();
        assert!(
            named.starts_with("an old copy") && named.contains("changed since") == has_changed,
            "{named}"
        );
        // Linux stamps files by a clock that ticks every few milliseconds.
        std::thread::sleep(std::time::Duration::from_millis(20));
        fs::write(host.path("a.raw"), "new").unwrap();
    }
    host.define(OTHER, disk(&host.path("a.raw")));
    assert_eq!(host.daemon().leftovers().await.unwrap(), ["off is shut off, and was not moved"]);
}

#[tokio::test]
async fn an_older_daemons_record_deletes_nothing_that_it_does_not_identify() {
    for state in ["made", "reused"] {
        let host = Host::new();
        let path = host.path("a.raw");
        fs::write(&path, "somebody's").unwrap();
        let ledger = serde_json::json!({ "files": [{
            "guest": G, "name": "g", "backing": null, "state": { state: id(2) },
            "copy": { "disk": "vda", "path": path, "format": "raw", "capacity_bytes": 1, "used_bytes": 0 },
            "stamp": { "inode": null, "born_ns": null, "changed_ns": 5 },
        }] });
        fs::write(host.path("copies.json"), ledger.to_string()).unwrap();
        assert!(host.daemon().abandon(id(2)).await.unwrap().is_empty());
        assert!(host.daemon().leftovers().await.unwrap()[0].ends_with("or somebody else's file"));
    }
}

#[tokio::test]
async fn no_target_is_offered_a_copy_of_a_file_that_is_not_local() {
    let host = Host::new();
    host.libvirt.add(G, FakeGuest::new("g", 1, 1));
    host.define(G, disk("/proc/version"));
    let (guest, _) = host.daemon().inventory(G, COPIED).await.unwrap();
    assert!(matches!(guest.disks[0].role, Role::Special(_)), "{guest:?}");
}

#[tokio::test]
async fn a_target_is_reminded_only_of_moves_that_have_surely_failed() {
    let host = Host::new();
    let (guest, passage) = (Inventory::default(), Passage::default());
    let definition = Some(Definition { guest: G, name: "g".to_owned() });
    for (count, ending) in [(1, Ending::Moved), (2, Ending::Stayed), (3, Ending::Unclear)] {
        host.daemon().record_request(id(count), HostId(2)).await.unwrap();
        host.daemon().record_departure(id(count), &guest, &passage, definition.clone()).await.unwrap();
        host.daemon().record_end(id(count), ending).await.unwrap();
    }
    let failed = async || host.daemon().failed_moves().await.unwrap();
    assert_eq!(failed().await, [(id(2), HostId(2), None)], "the target may have the last definition");
    host.define(G, String::new());
    host.libvirt.stock(|it| it.listed.insert(Listed::Persistent, vec![G]));
    assert_eq!(failed().await, [(id(2), HostId(2), definition)]);
    host.daemon().record_abandoned(id(2)).await.unwrap();
    assert_eq!(failed().await, []);
}

#[tokio::test]
async fn what_libvirt_keeps_beside_the_xml_counts_and_so_does_a_late_change() {
    let host = Host::new();
    host.libvirt.add(G, FakeGuest::new("g", 1, 1));
    host.define(G, String::new());
    let (guest, domain) = host.daemon().inventory(G, COPIED).await.unwrap();
    assert_eq!(host.daemon().is_unchanged(&guest, &domain).await, Ok(()));
    host.libvirt.stock(|it| it.listed.insert(Listed::WithCheckpoints, vec![G]));
    assert!(host.daemon().is_unchanged(&guest, &domain).await.is_err());
    let (guest, domain) = host.daemon().inventory(G, COPIED).await.unwrap();
    host.define(G, "<interface type='bridge'><source bridge='virbr0'/></interface>".into());
    assert!(host.daemon().is_unchanged(&guest, &domain).await.is_err());
    let nat = Network { name: "default".into(), bridge: Some("virbr0".into()), ends_at_host: true };
    host.libvirt.stock(|it| it.networks.push(nat));
    let (guest, _) = host.daemon().inventory(G, Conditions { is_rdma: true, ..COPIED }).await.unwrap();
    let why = judge_alone(&guest).unwrap_err();
    assert!(["checkpoints", "hard_limit", "network default"].iter().all(|word| why.contains(word)), "{why}");
}

#[tokio::test]
async fn a_rule_vouches_for_no_disk_that_is_written() {
    let host = Host::new();
    let rule = |guests: &str, allow: &str| Rule {
        guests: guests.parse().unwrap(),
        allow: allow.split(' ').map(Into::into).collect(),
        ..Rule::default()
    };
    let rules = [("a", rule("*", "eject disk:vda disk:sda")), ("b", rule("other", "cpu"))];
    host.define(G, disk(&host.path("a.raw")));
    host.libvirt.add(G, FakeGuest::new("g", 1, 1));
    let daemon = host.daemon();
    daemon.set_rules(rules.map(|(name, rule)| (Name::new(name), rule)).into());
    assert_eq!(Vec::from_iter(daemon.inventory(G, COPIED).await.unwrap().0.allowed), ["disk:sda", "eject"]);
}

#[tokio::test]
async fn a_guest_has_parallel_streams_if_its_qemu_had_them_when_it_started() {
    let (host, new) = (Host::new(), 10_000_013);
    let guest = |machine: &str| Domain {
        inventory: Inventory { name: "g".to_owned(), ..Inventory::default() },
        emulator: Some(host.path("qemu")),
        machine: Some(machine.to_owned()),
        ..Domain::default()
    };
    let is_old = async |machine, installed| host.daemon().has_old_qemu(&guest(machine), installed).await;
    fs::write(host.path("qemu"), "").unwrap();
    let installed = fs::metadata(host.path("qemu")).unwrap().modified().unwrap();
    let start = |at| fs::File::create(host.path("g.pid")).unwrap().set_modified(at).unwrap();
    start(installed - std::time::Duration::from_secs(9));
    assert!(is_old("pc-q35-7.2", new).await && is_old("pc-q35-rhel10.0.0", new).await);
    assert!(!is_old("pc-q35-10.0", new).await);
    start(installed + std::time::Duration::from_millis(1));
    std::thread::sleep(std::time::Duration::from_millis(1_100));
    fs::write(host.path("qemu"), "updated").unwrap();
    assert!(!is_old("pc-q35-7.2", new).await, "an update does not make it older");
    assert!(is_old("pc-q35-7.2", 9_002_000).await);
    assert!(is_old("pc-q35-7.2", new).await, "a downgrade is not forgotten");
}
