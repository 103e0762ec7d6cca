//! Detects guests that another management system, such as OpenStack or Pacemaker, starts and stops.
//!
//! Their definitions are the manager's. And if such a guest were migrated away, its manager would start a second instance on the same disk.

use super::child;
use std::path::Path;

/// Prefixes of the metadata namespaces that identify each manager.
const NAMESPACES: [(&str, &str); 3] = [
    // NOVA_NS in nova/virt/libvirt/config.py; 1.0, and 1.1 since 2020.
    ("http://openstack.org/xmlns/libvirt/nova/", NOVA),
    // OVIRT_VM_URI and OVIRT_TUNE_URI in LibvirtVmXmlBuilder.java of ovirt-engine.
    ("http://ovirt.org/vm/", "oVirt"),
    // `ns` in src/vmm_mad/remotes/kvm/ of OpenNebula.
    ("http://opennebula.org/xmlns/libvirt/", "OpenNebula"),
];
pub(super) const NOVA: &str = "OpenStack Nova";
const CLOUDSTACK: &str = "Apache CloudStack";
/// Part of the default SMBIOS product name of CloudStack guests, "CloudStack KVM Hypervisor".
const CLOUDSTACK_MAKE: &str = "CloudStack";
/// Configuration directory of the CloudStack agent.
const CLOUDSTACK_AGENT: &str = "etc/cloudstack/agent";
/// Prefixes of CloudStack's domain names (VirtualMachineName.java) for instances, routers, storage and console VMs, as in `i-2-17-VM`.
const CLOUDSTACK_NAMES: [&str; 4] = ["i", "r", "s", "v"];

/// The name of the guest's manager, if it has one. `root` is `/` or a test fixture.
pub(super) fn detect(domain: roxmltree::Node<'_, '_>, root: &Path) -> Option<&'static str> {
    let name = domain.children().find(|node| node.has_tag_name("name")).and_then(|node| node.text());
    by_xml(domain).or_else(|| by_agent(root, name?))
}

/// Detects a manager by its traces in the domain XML.
fn by_xml(domain: roxmltree::Node<'_, '_>) -> Option<&'static str> {
    let child = |name: &str| domain.children().find(|node| node.has_tag_name(name));
    let metadata = child("metadata").into_iter().flat_map(|node| node.children());
    let by_metadata = metadata.filter_map(|node| node.tag_name().namespace()).find_map(|namespace| {
        NAMESPACES.iter().find(|(start, _)| namespace.starts_with(start)).map(|(_, manager)| *manager)
    });
    let is_cloudstacks = |node: roxmltree::Node<'_, '_>| {
        node.descendants().any(|node| node.text().is_some_and(|text| text.contains(CLOUDSTACK_MAKE)))
    };
    by_metadata.or_else(|| child("sysinfo").is_some_and(is_cloudstacks).then_some(CLOUDSTACK))
}

/// `PROJECT/NAME` of a guest of Nova's (`LibvirtConfigGuestMetaNovaInstance`). Its owner has chosen the second part.
pub(super) fn shown_name(domain: roxmltree::Node<'_, '_>) -> Option<String> {
    let is_novas = |node: &roxmltree::Node<'_, '_>| {
        node.tag_name().namespace().is_some_and(|namespace| namespace.starts_with(NAMESPACES[0].0))
    };
    let instance = child(domain, "metadata")?.children().find(is_novas)?;
    let project = child(child(instance, "owner")?, "project")?.text()?;
    Some(format!("{project}/{}", child(instance, "name")?.text()?))
}

/// Detects a manager by the files of its agent on this host.
pub fn by_agent(root: &Path, guest: &str) -> Option<&'static str> {
    // The VirtualDomain resource agent writes this file (`EMULATOR_STATE`) whenever it monitors the guest.
    let watched = root.join(format!("run/resource-agents/VirtualDomain-{guest}-emu.state"));
    if watched.exists() {
        return Some("Pacemaker");
    }
    let mut parts = guest.split('-');
    let is_named = parts.next().is_some_and(|first| CLOUDSTACK_NAMES.contains(&first))
        && parts.next().is_some_and(|number| number.parse::<u64>().is_ok());
    (is_named && root.join(CLOUDSTACK_AGENT).exists()).then_some(CLOUDSTACK)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(xml: &str) -> Option<&'static str> {
        by_xml(roxmltree::Document::parse(xml).unwrap().root_element())
    }

    #[test]
    fn managers_are_known_by_what_they_write_into_a_guest() {
        let with = |metadata: &str| read(&format!("<domain><metadata>{metadata}</metadata></domain>"));
        let nova = r#"<nova:instance xmlns:nova="http://openstack.org/xmlns/libvirt/nova/1.1"/>"#;
        assert_eq!(with(nova), Some("OpenStack Nova"));
        let engine = r#"<ovirt-tune:qos xmlns:ovirt-tune="http://ovirt.org/vm/tune/1.0"/>"#;
        assert_eq!(with(engine), Some("oVirt"));
        let one = r#"<one:vm xmlns:one="http://opennebula.org/xmlns/libvirt/1.0"/>"#;
        assert_eq!(with(one), Some("OpenNebula"));
        let make = "<entry name='product'>CloudStack KVM Hypervisor</entry>";
        let cloudstack = format!("<domain><sysinfo type='smbios'><system>{make}</system></sysinfo></domain>");
        assert_eq!(read(&cloudstack), Some(CLOUDSTACK));
        // What virt-manager and Trimtab write says nothing of an owner.
        let others = "<libosinfo xmlns='http://libosinfo.org/xmlns/libvirt/domain/1.0'/><x/>";
        assert_eq!((with(others), read("<domain/>")), (None, None));
    }

    #[test]
    fn managers_are_known_by_their_agent() {
        let root = tempfile::tempdir().unwrap();
        let by = |guest: &str| {
            let xml = format!("<domain><name>{guest}</name></domain>");
            detect(roxmltree::Document::parse(&xml).unwrap().root_element(), root.path())
        };
        assert_eq!((by("db"), by("i-2-17-VM")), (None, None));
        std::fs::create_dir_all(root.path().join("run/resource-agents")).unwrap();
        std::fs::write(root.path().join("run/resource-agents/VirtualDomain-db-emu.state"), "qemu\n").unwrap();
        std::fs::create_dir_all(root.path().join(CLOUDSTACK_AGENT)).unwrap();
        assert_eq!((by("db"), by("db2")), (Some("Pacemaker"), None));
        assert_eq!((by("i-2-17-VM"), by("r-4-VM")), (Some(CLOUDSTACK), Some(CLOUDSTACK)));
        assert_eq!((by("i-am-mine"), by("web-1")), (None, None));
    }
}
