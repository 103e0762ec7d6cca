//! Finds Trimtab's elements in a domain's XML. `trimtab_client::metadata` parses the admin's.

pub use trimtab_client::metadata::{MAX_JOB_CHARS, MAX_MEMORY_MIB, MAX_WEIGHT, MetaError, NAMESPACE, parse};

use super::{Metadata, definition, disks, managers};
use quick_xml::escape::escape;
use std::path::Path;
use trimtab_client::metadata::{NAMED_BY_USER, NODE_NAMESPACE};
use trimtab_tuner::sample::{Definition, Origin};

/// Namespace of the element that marks a guest as moving.
pub const MARK_NAMESPACE: &str = "urn:trimtab:move:1";

/// Extracts Trimtab's metadata and other facts from a domain's XML. `GetMetadata` is no alternative, because a missing element could only
/// be recognized by a localized error message.
///
/// # Errors
/// The XML is malformed.
pub fn of_domain(xml: &str) -> Result<Metadata, roxmltree::Error> {
    let document = roxmltree::Document::parse(xml)?;
    let metadata = document.root_element().children().find(|node| node.has_tag_name("metadata"));
    let find = |namespace: &str| {
        let mut all = metadata.iter().flat_map(roxmltree::Node::children);
        all.find(|node| node.tag_name().namespace() == Some(namespace))
    };
    let element = |namespace: &str| find(namespace).map(|node| standalone(node, &xml[node.range()]));
    let manager = managers::detect(document.root_element(), Path::new("/"));
    let origin = match manager {
        Some(managers::NOVA) => Origin::Nova,
        None if find(NODE_NAMESPACE).is_none() => Origin::Libvirt,
        _ => Origin::Other,
    };
    Ok(Metadata {
        settings: element(NAMESPACE),
        held: element(super::held::NAMESPACE),
        mark: find(MARK_NAMESPACE).and_then(|node| node.text()?.parse().ok()),
        manager,
        shown_name: managers::shown_name(document.root_element()),
        is_named_by_user: find(NODE_NAMESPACE).is_some_and(|node| node.has_attribute(NAMED_BY_USER)),
        disks: disks::places(document.root_element()),
        definition: Definition { origin, ..definition::parse(document.root_element()) },
        ..Metadata::default()
    })
}

/// Makes an element's text a standalone document by adding the namespace declarations of its ancestors (oVirt puts them on `<domain>`).
fn standalone(element: roxmltree::Node<'_, '_>, text: &str) -> String {
    let mut quote = None;
    let ends = |c: char| match quote {
        Some(mark) => {
            quote = quote.filter(|_| c != mark);
            false
        }
        None => {
            quote = Some(c).filter(|c| matches!(c, '"' | '\''));
            c == '>'
        }
    };
    let start = &text[..text.find(ends).unwrap_or(text.len())];
    let name = start.find(|c: char| c.is_whitespace() || c == '/').unwrap_or(start.len());
    let mut declared = String::new();
    for namespace in element.namespaces().filter(|namespace| namespace.name() != Some("xml")) {
        let attribute =
            namespace.name().map_or_else(|| "xmlns".to_owned(), |prefix| format!("xmlns:{prefix}"));
        if !start.contains(&format!("{attribute}=")) {
            let uri = escape(namespace.uri());
            declared.push_str(&format!(" {attribute}=\"{uri}\""));
        }
    }
    format!("{}{declared}{}", &text[..name], &text[name..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_tuner::sample::GuestMeta;

    fn good(xml: &str) -> GuestMeta {
        let (meta, errors) = parse("g1", xml);
        assert_eq!(errors, []);
        meta
    }

    #[test]
    fn both_elements_are_found_in_a_domains_xml() {
        let xml = r#"<domain type='qemu'><name>a</name><metadata>
            <t:guest xmlns:t="urn:trimtab:guest:1"><t:weight>7</t:weight></t:guest>
            <x xmlns="urn:else"/><h:held xmlns:h="urn:trimtab:held:1"/></metadata></domain>"#;
        let metadata = of_domain(xml).unwrap();
        assert_eq!(good(&metadata.settings.unwrap()).weight, Some(7));
        assert_eq!(metadata.held.unwrap(), r#"<h:held xmlns:h="urn:trimtab:held:1"/>"#);
        assert_eq!(of_domain("<domain/>").unwrap(), Metadata::default());
        assert!(of_domain("<domain").is_err());
    }

    /// oVirt/ovirt-engine 331: all prefixes are declared at the top.
    #[test]
    fn prefixes_that_are_declared_further_up_are_known() {
        let xml = r#"<domain xmlns:t="urn:trimtab:guest:1" xmlns:v="http://ovirt.org/vm/1.0?a&amp;b"><metadata xmlns:h="urn:trimtab:held:1">
            <v:vm/><t:guest><t:weight>7</t:weight></t:guest><h:held><h:knob/></h:held></metadata></domain>"#;
        let metadata = of_domain(xml).unwrap();
        assert_eq!(good(&metadata.settings.unwrap()).weight, Some(7));
        assert!(roxmltree::Document::parse(&metadata.held.unwrap()).is_ok());
        let empty = r#"<domain xmlns:t="urn:trimtab:guest:1"><metadata><t:guest/></metadata></domain>"#;
        assert_eq!(good(&of_domain(empty).unwrap().settings.unwrap()), GuestMeta::default());
    }
}
