//! The elements of libvirt's domain XML that have been judged: those of its schema in 11.3 that a qemu guest can take along.
//!
//! Some depend on their attributes, and `domain` looks at those. Any element that is not listed keeps its guest on its host, so
//! what a later libvirt adds has to be judged before it moves.

use roxmltree::Node;

/// What any device may have.
const OF_DEVICES: &str = "address zpci alias acpi boot driver rom";
const CHARACTER: &str = "source reconnect seclabel clipboard mouse protocol log target model";

/// The children of `<domain>`, each with all that may be below it.
const DOMAIN: [(&str, &str); 20] = [
    ("name uuid genid title description memory maxMemory currentMemory vcpu iothreads defaultiothread", ""),
    ("on_reboot on_poweroff on_crash on_lockfailure", ""),
    (
        "cpu",
        "model vendor topology feature numa cell distances sibling cache size line interconnects latency bandwidth maxphysaddr",
    ),
    ("sysinfo", "bios system baseBoard chassis oemStrings entry"),
    (
        "os",
        "type kernel initrd cmdline shim dtb firmware feature loader nvram source seclabel boot bootmenu smbios bios acpi table",
    ),
    ("clock", "timer catchup"),
    ("memoryBacking", "hugepages page nosharepages locked source access allocation discard"),
    ("vcpus", "vcpu"),
    ("iothreadids", "iothread poll"),
    ("blkiotune", "weight device path *_sec"),
    ("memtune", "hard_limit soft_limit min_guarantee swap_hard_limit"),
    (
        "cputune",
        "shares *period *quota vcpupin emulatorpin iothreadpin *sched cachetune cache monitor memorytune node",
    ),
    ("numatune", "memory memnode"),
    ("resource", "partition fibrechannel"),
    ("throttlegroups", "throttlegroup group_name *_sec *_max *_max_length"),
    ("pm", "suspend-to-mem suspend-to-disk"),
    ("perf", "event"),
    ("seclabel", "label imagelabel baselabel"),
    ("keywrap", "cipher"),
    (
        "features",
        "pae apic acpi hap hyperv relaxed vapic spinlocks vpindex runtime synic stimer direct reset vendor_id frequencies \
         reenlightenment tlbflush extended ipi evmcs avic emsr_bitmap xmm_input viridian kvm hidden hint-dedicated poll-control \
         pv-ipi dirty-ring privnet pvspinlock pmu vmport gic smm tseg ioapic hpt maxpagesize vmcoreinfo htm nested-hv msrs \
         ccf-assist cfpc sbbc ibs tcg tb-cache async-teardown ras ps2 aia",
    ),
];

/// The children of `<devices>`, likewise.
const DEVICES: [(&str, &str); 14] = [
    ("emulator hub watchdog panic iommu nvram", ""),
    (
        "disk",
        "source backingStore format slices slice dataStore encryption secret cipher ivgen seclabel host reconnect snapshot \
         config auth initiator iqn cookies cookie readahead timeout ssl knownHosts identity metadata_cache max_size iothreads \
         iothread queue mirror target readonly shareable transient serial throttlefilters throttlefilter iotune group_name \
         *_sec *_max *_max_length geometry blockio wwn vendor product",
    ),
    ("controller", "master model target node pcihole64 iothreads iothread queue"),
    (
        "interface",
        "source reconnect local virtualport parameters link mtu coalesce rx frames target guest host mac ip route portForward \
         range model backend filterref parameter tune sndbuf bandwidth inbound outbound vlan tag port teaming script downscript",
    ),
    ("serial parallel console channel redirdev smartcard", CHARACTER),
    ("redirfilter", "usbdev"),
    ("input", "source"),
    ("sound audio", "audio codec input output settings"),
    ("graphics", "gl audio listen channel image jpeg zlib playback streaming clipboard mouse filetransfer"),
    ("video", "model acceleration resolution"),
    ("rng", "backend rate source protocol log reconnect"),
    ("tpm", "backend encryption active_pcr_banks sha1 sha256 sha384 sha512 source profile device"),
    ("memory", "uuid source pagesize nodemask target size node block requested current label"),
    ("memballoon", "stats"),
];

/// The elements of a domain that have not been judged. What is below such an element is not listed.
pub(super) fn unjudged<'a, 'b>(domain: Node<'a, 'b>) -> Vec<Node<'a, 'b>> {
    let mut found = Vec::new();
    for node in domain.children().filter(Node::is_element) {
        if node.has_tag_name("devices") {
            node.children()
                .filter(Node::is_element)
                .for_each(|it| check(it, &DEVICES, OF_DEVICES, &mut found));
        } else if !node.has_tag_name("metadata") {
            check(node, &DOMAIN, "", &mut found);
        }
    }
    found
}

fn check<'a, 'b>(node: Node<'a, 'b>, table: &[(&str, &str)], common: &str, found: &mut Vec<Node<'a, 'b>>) {
    let Some((_, below)) = table.iter().find(|(names, _)| is_in(node, names)) else {
        return found.push(node);
    };
    let is_known = |it: &Node<'_, '_>| *it == node || is_in(*it, below) || is_in(*it, common);
    let is_first = |it: &Node<'_, '_>| !is_known(it) && it.parent().is_some_and(|parent| is_known(&parent));
    found.extend(node.descendants().filter(Node::is_element).filter(is_first));
}

/// A name that begins with `*` stands for all that end like it.
fn is_in(node: Node<'_, '_>, names: &str) -> bool {
    let own = node.tag_name().name();
    let matches = |name: &str| name.strip_prefix('*').map_or(name == own, |end| own.ends_with(end));
    node.tag_name().namespace().is_none() && names.split_whitespace().any(matches)
}
