//! Disk I/O limits (`<iotune>`). They are read from the domain XML, which does not involve qemu's monitor.

use super::super::definition::child;
use super::super::disks::disks;
use super::super::proxies::AFFECT_LIVE;
use super::{Answer, KnobIo, Target, refused};
use roxmltree::Node;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use trimtab_tuner::control::Family;
use trimtab_tuner::control::disk::{FAMILY, Limit, NO_LIMIT, target};
use trimtab_tuner::knob::{Knob, KnobValue, device};
use zbus::Variant;

/// libvirt's names of the limits.
const NAMES: [(Limit, &str); 2] = [(Limit::Bytes, "total_bytes_sec"), (Limit::Requests, "total_iops_sec")];

/// Reads and writes the disk family's knobs.
pub(super) struct DiskIo;

impl KnobIo for DiskIo {
    fn family(&self) -> &'static Family {
        &FAMILY
    }

    fn read<'a>(&'a self, target: &'a Target) -> Answer<'a, Vec<(Knob, KnobValue)>> {
        Box::pin(async move {
            let xml = target.xml().await?;
            Ok(limits(xml.root_element())
                .into_iter()
                .chain(disks(xml.root_element()).flat_map(context))
                .collect())
        })
    }

    fn write<'a>(&'a self, guest: &'a Target, knob: Knob, value: &'a KnobValue) -> Answer<'a, ()> {
        Box::pin(async move {
            let max = value.number().and_then(|max| u64::try_from(max).ok());
            let max = max.ok_or_else(|| refused(format!("{knob} takes a number a second, not {value}")))?;
            let found = target(&knob).and_then(|(disk, limit)| {
                let (_, name) = NAMES.iter().find(|(of, _)| *of == limit)?;
                Some((disk, *name))
            });
            let (disk, name) = found.ok_or_else(|| refused(format!("{knob} is not a disk limit")))?;
            let parameters = HashMap::from([(name, Variant::U64(max))]);
            guest.domain.set_block_io_tune(disk, parameters, AFFECT_LIVE).await
        })
    }
}

/// The total limits of each disk. An unset one is a knob only if the disk has no other kind of limit, such as for reads
/// alone.
pub(super) fn limits(domain: Node<'_, '_>) -> Vec<(Knob, KnobValue)> {
    let of_disk = |disk: Node<'_, '_>| {
        let target = child(disk, "target")?.attribute("dev")?.to_owned();
        let tune =
            child(disk, "iotune").into_iter().flat_map(|tune| tune.children()).filter(Node::is_element);
        let set: Vec<(&str, &str)> =
            tune.filter_map(|limit| Some((limit.tag_name().name(), limit.text()?.trim()))).collect();
        let known = |(name, _): &(&str, &str)| NAMES.iter().any(|(_, known)| known == name);
        let can_be = set.iter().all(known).then_some(NO_LIMIT);
        let value = |wanted: &str| {
            let found = set.iter().find(|(name, _)| *name == wanted);
            found.map_or(can_be, |(_, text)| text.parse().ok())
        };
        let knob =
            |(limit, name): &(Limit, &str)| Some((limit.of(&target)?, KnobValue::Number(value(name)?)));
        Some(NAMES.iter().filter_map(knob).collect::<Vec<_>>())
    };
    disks(domain).filter_map(of_disk).flatten().collect()
}

/// The bursts of a disk's limits, and a number that tells it from an earlier disk of its name. libvirt gives each source a new `index`.
fn context(disk: Node<'_, '_>) -> Vec<(Knob, KnobValue)> {
    let knob = |limit: Limit| limit.of(child(disk, "target")?.attribute("dev")?);
    let burst = |(limit, name): (Limit, &str)| {
        let most = child(child(disk, "iotune")?, &format!("{name}_max"))?.text()?.trim().parse().ok()?;
        Some((device::burst(knob(limit)?)?, KnobValue::Number(most)))
    };
    let mut source = DefaultHasher::new();
    child(disk, "source")
        .iter()
        .flat_map(Node::attributes)
        .for_each(|attribute| attribute.value().hash(&mut source));
    let identity = knob(Limit::Bytes).and_then(device::identity);
    let identity = identity.map(|name| (name, KnobValue::Number(i64::from(source.finish() as u32))));
    NAMES.into_iter().filter_map(burst).chain(identity).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Limits of a domain whose disks have these in their `<iotune>`.
    fn found(tunes: &[&str]) -> Vec<String> {
        let disk = |(n, tune): (usize, &&str)| {
            let tune = if tune.is_empty() { String::new() } else { format!("<iotune>{tune}</iotune>") };
            format!("<disk type='file' device='disk'>{tune}<target dev='vd{}'/></disk>", ["a", "b"][n])
        };
        let disks: String = tunes.iter().enumerate().map(disk).collect();
        let xml = format!("<domain><devices>{disks}<disk device='cdrom'/></devices></domain>");
        let document = roxmltree::Document::parse(&xml).unwrap();
        limits(document.root_element()).iter().map(|(knob, value)| format!("{knob} {value}")).collect()
    }

    #[test]
    fn a_burst_and_another_source_show() {
        let of = |source: &str, tune: &str| {
            let xml = format!("<disk><source {source}/><iotune>{tune}</iotune><target dev='vda'/></disk>");
            let values = context(roxmltree::Document::parse(&xml).unwrap().root_element());
            values.iter().map(|(knob, value)| format!("{knob} {value}")).collect::<Vec<_>>()
        };
        let (first, burst) = ("file='/a' index='1'", "<total_bytes_sec_max>9000</total_bytes_sec_max>");
        assert_eq!(of(first, burst), ["vda.bytes_per_s.burst 9000".to_owned(), of(first, "").remove(0)]);
        assert_ne!(of(first, ""), of("file='/a' index='2'", ""));
    }

    #[test]
    fn what_is_set_is_found_and_what_could_be() {
        let bytes = "<total_bytes_sec>5000</total_bytes_sec>";
        assert_eq!(found(&[""]), ["vda.bytes_per_s 0", "vda.requests_per_s 0"]);
        assert_eq!(found(&[bytes]), ["vda.bytes_per_s 5000", "vda.requests_per_s 0"]);
        let own = "<read_iops_sec>50</read_iops_sec>";
        assert_eq!(found(&[own]), [""; 0], "the admin limits reads");
        assert_eq!(found(&[&format!("{bytes}{own}")]), ["vda.bytes_per_s 5000"]);
        let both =
            ["vda.bytes_per_s 5000", "vda.requests_per_s 0", "vdb.bytes_per_s 0", "vdb.requests_per_s 0"];
        assert_eq!(found(&[bytes, ""]), both);
        assert_eq!(found(&[own, bytes])[0], "vdb.bytes_per_s 5000", "of one the admin limits reads");
    }
}
