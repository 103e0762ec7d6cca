//! The findings of `trimtabctl checkup`: how they are fetched and stored, and in which areas each kind costs speed.

use crate::spec::Node;
use crate::spec::file::Area::{self, *};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Prints the fact `checkup` on a host. The guests are idle then, so it finds flaws of their definitions and of the host's settings.
/// It has to end before the 30 s in which a node must tell its facts.
pub(crate) const SCRIPT: &str =
    "timeout 25 trimtabctl --json checkup --for 1s 2>/dev/null | sed 's/^/checkup=/'";

const MEMORY: &[Area] = &[MemoryBandwidth, MemoryLatency, FirstTouch];

/// The kinds that count as causes on the checkup's word, each with its areas, or `None` for all. `causes` judges other kinds by what the
/// runs have used, such as the disk.
pub(super) const KINDS: [(&str, Option<&[Area]>); 24] = [
    ("excess-vcpus", None),
    ("isolated-cpus", None),
    ("shared-cores", None),
    ("slow-cores", None),
    ("split-locks", None),
    ("swap", None),
    ("smt", Some(&[Compute])),
    ("huge-pages", Some(&[MemoryBandwidth, MemoryLatency, FirstTouch, Unmapping])),
    ("ksm", Some(MEMORY)),
    ("numa-cells", Some(MEMORY)),
    ("pinning", Some(MEMORY)),
    ("remote-memory", Some(MEMORY)),
    ("ballooned", Some(&[FirstTouch, Disk])),
    ("halt-polling", Some(&[WakeUps, Timers, Network, Disk])),
    ("clock-source", Some(&[Clock, Timers])),
    ("mtu", Some(&[Network])),
    ("nic-drops", Some(&[Network])),
    ("nic-queues", Some(&[Network])),
    ("user-network", Some(&[Network])),
    ("vhost", Some(&[Network])),
    ("disk-aio", Some(&[Disk])),
    ("disk-queues", Some(&[Disk])),
    ("iothread-polling", Some(&[Disk])),
    ("slow-storage", Some(&[Disk])),
];

/// Batches of release 0.3.0 have findings without a kind. Their XML tells it.
const KINDS_BY_XML: [(&str, &str); 9] = [
    ("<domain type='kvm'", "emulation"),
    ("quota>", "quota"),
    ("<cpu mode=", "cpu-model"),
    ("<hugepages", "huge-pages"),
    ("<numatune>", "pinning"),
    ("<topology", "sockets"),
    ("<model type='virtio'", "emulated-nic"),
    ("bus='virtio'", "emulated-disk"),
    ("<iothreads>", "iothreads"),
];

/// One finding, as `trimtabctl checkup` and `trimtabctl advice` print it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Advice {
    #[serde(default)]
    pub(crate) kind: String,
    pub(crate) reason: String,
    pub(crate) xml: String,
    /// What to do, with its warnings. Release 0.3.0 has that in `reason`.
    #[serde(default)]
    pub(crate) cure: String,
    #[serde(default)]
    pub(crate) commands: Vec<String>,
}

impl Advice {
    /// Reads a guest's fact `advice`.
    pub(super) fn list(fact: &str) -> Option<Vec<Self>> {
        let mut all: Vec<Self> = serde_json::from_str(fact).ok()?;
        for advice in all.iter_mut().filter(|advice| advice.kind.is_empty()) {
            advice.kind.extend(KINDS_BY_XML.iter().find(|(xml, _)| advice.xml.contains(xml)).map(|it| it.1));
        }
        Some(all)
    }

    /// Whether [`KINDS`] ties it to this area.
    pub(super) fn costs_in(&self, area: Area) -> bool {
        KINDS.iter().any(|(kind, areas)| *kind == self.kind && areas.is_none_or(|all| all.contains(&area)))
    }
}

/// A guest's fact `advice`: its own findings in its host's `report`, and those about the host.
pub(crate) fn advice_for(guest: &Node, report: &Value) -> Option<String> {
    let is_its = |loss: &&Value| loss["guest"].as_str().is_none_or(|name| name == guest.domain);
    Some(Value::from_iter(report["losses"].as_array()?.iter().filter(is_its).cloned()).to_string())
}

#[cfg(test)]
mod tests {
    use regex::Regex;
    use std::collections::BTreeSet;
    use std::fs::{read_dir, read_to_string};

    /// The kinds that explain no loss against the host: it shares the governor, the study runs on Linux, and the rest slow no lone guest.
    const UNRELATED: [&str; 7] =
        ["governor", "enlightenments", "mitigations", "balloon", "shares", "vcpus", "network"];

    fn matches(pattern: &str, source: &str) -> BTreeSet<String> {
        let code = source.split("#[cfg(test)]").next().unwrap();
        Regex::new(pattern).unwrap().captures_iter(code).map(|found| found[1].to_owned()).collect()
    }

    #[test]
    fn the_study_and_the_checkup_have_the_same_kinds() {
        let files = read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../policy/tuner/src/advice")).unwrap();
        let files = files.map(|file| file.unwrap().path()).filter(|path| !path.ends_with("tests.rs"));
        // The first argument of `advise` or `advice`, or the first of a tuple that is passed on to them.
        let kind = r#"(?:advi[sc]e| )\(\s*"([a-z-]+)",\s+[^"\s]"#;
        let of_checkup = files.flat_map(|path| matches(kind, &read_to_string(path).unwrap()));
        let mut of_study = matches(r#"Some\("([a-z-]+)"\)"#, include_str!("causes.rs"));
        of_study.extend(super::KINDS.map(|(kind, _)| kind.to_owned()));
        assert!(super::KINDS_BY_XML.iter().all(|(_, kind)| of_study.contains(*kind)));
        assert!(UNRELATED.into_iter().all(|kind| of_study.insert(kind.to_owned())));
        assert_eq!(of_study, BTreeSet::from_iter(of_checkup));
    }
}
