//! Names what is left of Trimtab's changes after a restore, because Trimtab cannot remove it, and keeps that from acting.
//!
//! libvirt has no call that removes a pin from a running domain (`qemuDomainPinVcpuLive`), and stored definitions are the admin's.

use super::lookups::{Definitions, Listed, Lookups};
use super::{LibvirtError, child, held, online_cpus};
use roxmltree::{Document, Node};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use trimtab_base::topology::{CpuGroups, CpuSet};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::priority;

/// A restore may have taken 50 s of the minute for which its client waits.
const PATIENCE: Duration = Duration::from_secs(5);

/// A line for each finding about one guest, or about all that are defined.
pub(crate) async fn list(libvirt: &impl Lookups, only: Option<GuestId>) -> Vec<String> {
    let (online, mut lines) = (online_cpus(Path::new("/sys")).unwrap_or_default(), Vec::new());
    let read = async {
        for guest in
            libvirt.list(Listed::All).await?.into_iter().filter(|id| only.is_none_or(|only| only == *id))
        {
            lines.extend(libvirt.definitions(guest).await?.iter().flat_map(|xml| of(xml, &online)));
        }
        Ok::<(), LibvirtError>(())
    };
    let is_whole = matches!(tokio::time::timeout(PATIENCE, read).await, Ok(Ok(())));
    lines.sort();
    lines.extend(
        (!is_whole).then(|| {
            "libvirt did not show all definitions, so some may still have Trimtab's values".to_owned()
        }),
    );
    lines
}

/// Has the knobs put back if the guest has started with them, from a definition that was dumped from a tuned guest. No trial has shown that
/// they help it, and no probation would end them.
pub(crate) async fn expire_inherited(
    libvirt: &impl Lookups,
    id: GuestId,
    name: &str,
    saved: &mut held::Saved,
) {
    if saved.holdings().knobs.is_empty() {
        return;
    }
    let Ok(Some(Definitions { current, stored: Some(stored) })) = libvirt.definitions(id).await else {
        return;
    };
    let [live, stored] =
        [current, stored].map(|xml| Some(recorded_knobs(Document::parse(&xml).ok()?.root_element())));
    if live.as_ref().is_some_and(|knobs| !knobs.is_empty()) && live == stored {
        tracing::warn!(
            "{name}: its definition was taken from a tuned guest, so its knobs are put back at each start"
        );
        saved.expire();
    }
}

fn of(xml: &Definitions, online: &CpuSet) -> Vec<String> {
    let Ok(current) = Document::parse(&xml.current) else { return Vec::new() };
    let (current, stored) =
        (current.root_element(), xml.stored.as_ref().and_then(|xml| Document::parse(xml).ok()));
    let (running, stored) = match current.attribute("id") {
        Some(_) => (Some(current), stored.as_ref().map(Document::root_element)),
        None => (None, Some(current)),
    };
    let name = child(current, "name").and_then(|it| it.text()).unwrap_or_default();
    let mut lines = Vec::new();
    let knobs = stored.map(recorded_knobs).unwrap_or_default();
    if !knobs.is_empty() {
        lines.push(format!(
            "{name}: its stored definition was taken from a tuned guest, and records {}: with virsh edit, set the values back and remove the element 'held'",
            knobs.join(", ")
        ));
    }
    let own = stored.map(|it| neutral_elements(it, online)).unwrap_or_default();
    let left = running.filter(|it| record(*it).is_some()).map(|it| &neutral_elements(it, online) - &own);
    lines.extend(left.filter(|it| !it.is_empty()).map(|left| {
        format!(
            "{name}: libvirt keeps {} in its live XML until it is shut down: remove that if another tool migrates it to a different kind of host",
            Vec::from_iter(left).join(", ")
        )
    }));
    lines
}

/// The record of held knobs, which stays, empty, once a guest has been tuned.
fn record<'a, 'b>(domain: Node<'a, 'b>) -> Option<Node<'a, 'b>> {
    child(domain, "metadata")?.children().find(|it| it.tag_name().namespace() == Some(held::NAMESPACE))
}

fn recorded_knobs(domain: Node<'_, '_>) -> Vec<String> {
    let text = |knob: Node<'_, '_>| {
        Some(format!(
            "{} = {} (originally {})",
            knob.attribute("name")?,
            knob.attribute("set")?,
            knob.attribute("original")?
        ))
    };
    record(domain).into_iter().flat_map(|it| it.children()).filter_map(text).collect()
}

/// The kinds of elements in `<cputune>` that change nothing here, but would with other CPUs or another version of cgroups.
fn neutral_elements(domain: Node<'_, '_>, online: &CpuSet) -> BTreeSet<String> {
    let cpus = |node: Node<'_, '_>| Some(node.attribute("cpuset")?.parse::<CpuSet>().ok()?.and(online));
    let all = child(domain, "vcpu").and_then(cpus).unwrap_or_else(|| online.clone());
    let is_usual = |shares| [CpuGroups::V1, CpuGroups::V2].map(priority::usual).contains(&Some(shares));
    let is_neutral = |node: &Node<'_, '_>| match node.tag_name().name() {
        "shares" => node.text().and_then(|text| text.parse().ok()).is_some_and(is_usual),
        _ => cpus(*node).as_ref() == Some(&all),
    };
    let tuning = child(domain, "cputune").into_iter().flat_map(|it| it.children());
    tuning.filter(is_neutral).map(|it| format!("<{}>", it.tag_name().name())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PINS: &str =
        "<cputune><vcpupin vcpu='0' cpuset='0-3'/><emulatorpin cpuset='1'/><shares>100</shares></cputune>";

    fn lines(id: &str, current: &str, stored: Option<&str>) -> String {
        let xml = |id: &str, rest: &str| format!("<domain {id}><name>g</name>{rest}</domain>");
        of(
            &Definitions { current: xml(id, current), stored: stored.map(|it| xml("", it)) },
            &CpuSet::first(4),
        )
        .join("\n")
    }

    fn held(knobs: &str) -> String {
        format!("<metadata><held xmlns='{}'>{knobs}</held></metadata>", held::NAMESPACE)
    }

    #[test]
    fn pins_to_all_cpus_are_named_unless_they_are_the_admins() {
        let tuned = held("") + PINS;
        assert!(lines("id='1'", &tuned, Some("")).starts_with("g: libvirt keeps <shares>, <vcpupin> in"));
        assert_eq!([lines("id='1'", &tuned, Some(PINS)), lines("id='1'", PINS, None)], ["", ""]);
    }

    #[test]
    fn a_clone_is_named_whether_it_runs_or_not() {
        let clone = held("<knob name='cpu.quota' original='-1' set='20000'/>");
        for text in [lines("", &clone, None), lines("id='1'", "", Some(&clone))] {
            assert!(text.contains("cpu.quota = 20000 (originally -1)"), "{text}");
        }
        assert_eq!(lines("id='1'", &clone, Some("")), "");
    }
}
