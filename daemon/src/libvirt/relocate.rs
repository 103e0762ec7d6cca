//! Points a domain's XML at the files that the target of a move has chosen.

use super::definition::child;
use quick_xml::escape::escape;
use roxmltree::{Document, Node};
use std::ops::Range;
use trimtab_cluster::safety::{Passage, Source};

/// The XML for the target; `None` if nothing has to change.
///
/// A copy holds its whole chain, so it loses its backing files. Disks are matched by their image, because the stored definition may
/// have it under another target name.
pub(super) fn relocated(xml: &str, passage: &Passage) -> Option<String> {
    let document = Document::parse(xml).ok()?;
    let domain = document.root_element();
    let mut changes: Vec<(Range<usize>, String)> = Vec::new();
    for disk in child(domain, "devices")?.children().filter(|node| node.has_tag_name("disk")) {
        let Some(source) = child(disk, "source") else { continue };
        if passage.ejected.iter().any(|cd| names(source, cd)) {
            changes.extend(make_optional(source));
        }
        let Some(copy) = passage.copies.iter().find(|copy| names(source, &copy.from)) else { continue };
        changes.extend(match copy.from {
            Source::Volume(..) => set(source, "volume", copy.path.rsplit('/').next()?),
            _ => set(source, "file", &copy.path),
        });
        changes.extend(
            child(disk, "backingStore").filter(Node::has_children).map(|it| (it.range(), String::new())),
        );
    }
    if let Some((nvram, path)) =
        child(domain, "os").and_then(|os| child(os, "nvram")).zip(passage.nvram.as_deref())
    {
        // The file either keeps its path or gets a name that begins with the guest's UUID.
        let uuid = child(domain, "uuid").and_then(|uuid| uuid.text()).unwrap_or_default();
        match child(nvram, "source") {
            _ if !path.rsplit('/').next().is_some_and(|name| name.starts_with(uuid)) => {}
            Some(source) => changes.extend(set(source, "file", path)),
            None => changes.extend(
                nvram
                    .first_child()
                    .filter(|it| it.text() != Some(path))
                    .map(|it| (it.range(), escape(path).into_owned())),
            ),
        }
    }
    changed(xml, changes)
}

/// Replaces parts of a text; `None` if there are none to replace.
pub(super) fn changed(xml: &str, mut changes: Vec<(Range<usize>, String)>) -> Option<String> {
    changes.sort_by_key(|(place, _)| place.start);
    let mut rest = xml.to_owned();
    changes.iter().rev().for_each(|(place, text)| rest.replace_range(place.clone(), text));
    (!changes.is_empty()).then_some(rest)
}

/// Whether a `<source>` element names this image.
fn names(source: Node<'_, '_>, image: &Source) -> bool {
    let has = |name: &str, value: &str| source.attribute(name) == Some(value);
    match image {
        Source::File(path) => has("file", path),
        Source::Volume(pool, name) => has("pool", pool) && has("volume", name),
        _ => false,
    }
}

/// The change after which libvirt ejects a CD whose file is missing, instead of refusing the guest.
fn make_optional(source: Node<'_, '_>) -> Option<(Range<usize>, String)> {
    let end = source.attributes().next()?.range().end;
    match source.attribute("startupPolicy") {
        Some(_) => set(source, "startupPolicy", "optional"),
        None => Some((end..end, " startupPolicy='optional'".to_owned())),
    }
}

/// The change that gives an element's attribute another value.
fn set(node: Node<'_, '_>, name: &str, value: &str) -> Option<(Range<usize>, String)> {
    let attribute = node.attribute_node(name).filter(|it| it.value() != value)?;
    Some((attribute.range(), format!("{name}='{}'", escape(value))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_cluster::safety::DiskCopy;

    fn passage(from: Source, path: &str) -> Passage {
        let copy = DiskCopy {
            disk: "vda".into(),
            from,
            pool: "p".into(),
            path: path.into(),
            format: "qcow2".into(),
            capacity_bytes: 1,
            data_bytes: 1,
            keeps_holes: false,
        };
        Passage { copies: vec![copy], ..Passage::default() }
    }

    #[test]
    fn only_a_copied_disk_gets_its_new_file_and_loses_its_chain() {
        let chain = "<backingStore type='file'><source file='/base'/><backingStore/></backingStore>";
        let other = format!("<disk><source file='/b'/>{chain}</disk>");
        let xml = |first: &str| format!("<domain><devices><disk>{first}</disk>{other}</devices></domain>");
        let file = passage(Source::File("/a".into()), "/it's");
        assert_eq!(
            relocated(&xml(&format!("<source file='/a'/>{chain}")), &file),
            Some(xml("<source file='/it&apos;s'/>"))
        );
        assert_eq!(relocated(&xml("<source file='/a'/>"), &passage(Source::File("/a".into()), "/a")), None);
        let volume = passage(Source::Volume("p".into(), "a".into()), "/p/a-g");
        assert_eq!(
            relocated(&xml("<source pool='p' volume='a'/>"), &volume),
            Some(xml("<source pool='p' volume='a-g'/>"))
        );
    }

    #[test]
    fn uefi_variables_can_get_a_file_of_their_own() {
        let xml = |path: &str| {
            format!("<domain><uuid>g</uuid><os><nvram template='t'>{path}</nvram></os><devices/></domain>")
        };
        let to = |path: &str| Passage { nvram: Some(path.into()), ..Passage::default() };
        assert_eq!(relocated(&xml("/n/old_VARS.fd"), &to("/n/g_VARS.fd")), Some(xml("/n/g_VARS.fd")));
        assert_eq!(relocated(&xml("/n/old_VARS.fd"), &to("/n/old_VARS.fd")), None);
    }
}
