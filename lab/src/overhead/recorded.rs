//! What a batch has recorded about a guest and its host.

use super::checkup::Advice;
use crate::identify;
use crate::records::{self, Rows};
use crate::spec::Node;
use crate::spec::tables::Table;
use crate::tools;
use indexmap::IndexMap;
use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension, Result};
use serde::Deserialize;
use std::collections::BTreeMap;
use trimtab_cli::shell::quote;

/// The flags of /proc/cpuinfo that dense arithmetic depends on, on x86-64 and aarch64.
const VECTOR_FLAGS: [&str; 6] = ["avx", "avx2", "fma", "avx512f", "sve", "sve2"];
/// trimtabd must have named a bottleneck in this part of its samples.
const OFTEN: f64 = 0.25;

/// The script that tells the host's facts about a guest.
pub(crate) fn script(guest: &Node) -> String {
    format!("domain={}\n{}", quote(&guest.domain), include_str!("guest.sh"))
}

/// What `batch::nodes` has stored about a node.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Facts(pub(super) IndexMap<String, String>);

impl Facts {
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn number(&self, name: &str) -> Option<f64> {
        self.text(name).parse().ok()
    }

    fn read(store: &Connection, batch: i64, node: &str) -> Result<Self> {
        let sql = "SELECT facts FROM node WHERE batch = ?1 AND name = ?2";
        let text =
            store.query_row(sql, (batch, node), |row| row.get::<_, Option<String>>(0)).optional()?.flatten();
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
    }
}

/// A disk, as libvirt describes it.
pub(super) struct Disk<'a> {
    pub(super) name: &'a str,
    pub(super) bus: &'a str,
    pub(super) cache: &'a str,
    pub(super) has_thread: bool,
}

/// What is known about a guest during its runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recorded {
    /// Its own facts, and those that its host has told about it.
    pub(super) guest: Facts,
    pub(super) host: Facts,
    /// The part of the time in which its vCPUs wanted to run that they waited, which KVM reports to the guest as steal time.
    pub(super) steal: Option<f64>,
    /// The number of the disk that moved the most bytes.
    pub(super) busiest_disk: Option<usize>,
    /// What trimtabd named most often, other than nothing: `none` if that was rare, `None` if it was not asked.
    pub(super) bottleneck: Option<String>,
    pub(super) longest_run_s: f64,
}

impl Recorded {
    pub(super) fn read(store: &Connection, batch: i64, guest: &Node, host: &str) -> Result<Self> {
        let sql = "SELECT id, started_us, ended_us FROM run WHERE batch = ?1 AND arm = ?2 AND state = 'done'";
        let mut select = store.prepare(sql)?;
        let runs =
            select.query_map((batch, &guest.name), |row| Ok((row.get(0)?, (row.get(1)?, row.get(2)?))))?;
        let (mut ran, mut waited, mut named) = (0.0, 0.0, Vec::new());
        let (mut moved, mut longest_run_s) = (BTreeMap::<usize, f64>::new(), 0.0);
        for run in runs {
            let (run, window): (i64, (i64, i64)) = run?;
            longest_run_s = f64::max(longest_run_s, (window.1 - window.0) as f64 / 1e6);
            let seen = identify::identify(store, (batch, run), window, |_| 1)?;
            if let Some(seen) = seen.iter().find(|seen| seen.node == host && seen.guest == guest.domain) {
                let (run, wait) = seen.finding.features.vcpu();
                (ran, waited) = (ran + run, waited + wait);
                seen.disk_bytes.iter().for_each(|(disk, bytes)| *moved.entry(*disk).or_default() += bytes);
            }
            named.extend(bottlenecks(store, (batch, run), window, guest)?);
        }
        let count = |name: &&String| named.iter().filter(|other| other == name).count();
        let often = named
            .iter()
            .filter(|name| !matches!(name.as_str(), "none" | "unknown" | "vcpus"))
            .max_by_key(count);
        let often = often.filter(|name| count(name) as f64 >= OFTEN * named.len() as f64);
        Ok(Self {
            longest_run_s,
            guest: Facts::read(store, batch, &guest.name)?,
            host: Facts::read(store, batch, host)?,
            steal: (ran > 0.0).then(|| waited / (ran + waited)),
            busiest_disk: moved
                .into_iter()
                .filter(|(_, bytes)| *bytes > 0.0)
                .max_by(|a, b| a.1.total_cmp(&b.1))
                .map(|(disk, _)| disk),
            bottleneck: (!named.is_empty()).then(|| often.map_or("none", String::as_str).to_owned()),
        })
    }

    /// What the checkup has found; `None` if it did not run.
    pub(crate) fn advice(&self) -> Option<Vec<Advice>> {
        Advice::list(self.guest.text("advice"))
    }

    pub(super) fn missing_flags(&self) -> Vec<&'static str> {
        let has = |facts: &Facts, flag: &str| facts.text("flags").split(' ').any(|word| word == flag);
        let is_known = !self.guest.text("flags").is_empty();
        VECTOR_FLAGS
            .into_iter()
            .filter(|flag| is_known && has(&self.host, flag) && !has(&self.guest, flag))
            .collect()
    }

    /// The quotas that can hold it back, such as `each vCPU to 50 % of a CPU`, with the element that sets them.
    pub(super) fn quotas(&self) -> Vec<(String, &'static str)> {
        let cpus = self.guest.number("cpus").unwrap_or(1.0);
        let kinds = [
            ("vcpu_quota", "each vCPU", 1.0, "<quota>"),
            ("global_quota", "all its threads together", cpus, "<global_quota>"),
            ("emulator_quota", "qemu's own threads", 1.0, "<emulator_quota>"),
            ("iothread_quota", "each IOThread", 1.0, "<iothread_quota>"),
        ];
        let limit = |(name, whom, could_use, element): (&str, &str, f64, &'static str)| {
            let percent = self.guest.number(name).filter(|percent| *percent < 100.0 * could_use)?;
            Some((format!("{whom} to {percent} % of a CPU"), element))
        };
        kinds.into_iter().filter_map(limit).collect()
    }

    /// The disk that the runs used: the busiest, or the only one.
    pub(super) fn disk(&self) -> Option<Disk<'_>> {
        let disks: Vec<&str> = self.guest.text("disks").split_whitespace().collect();
        let written: Vec<usize> = (0..disks.len()).filter(|at| !disks[*at].contains(",cdrom,")).collect();
        let at = self.busiest_disk.or(written.first().copied().filter(|_| written.len() == 1))?;
        let [name, bus, cache, thread] = disks.get(at)?.split(',').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Disk { name, bus, cache, has_thread: thread == "yes" })
    }

    /// Everything, for people.
    pub(crate) fn table(&self) -> Vec<(&'static str, String)> {
        let known = |text: Option<String>| {
            text.filter(|text| !text.is_empty()).unwrap_or_else(|| "not recorded".to_owned())
        };
        let list = |is_known: bool, items: String| {
            known(is_known.then(|| if items.is_empty() { "none".to_owned() } else { items }))
        };
        let layout = |facts: &Facts| {
            let [cpus, sockets, nodes] = ["cpus", "sockets", "numa_nodes"].map(|name| facts.text(name));
            format!("CPUs {cpus}, sockets {sockets}, NUMA nodes {nodes}")
        };
        let (kind, quotas) = (self.guest.text("type"), self.quotas().into_iter().map(|(text, _)| text));
        let disk = |disk: Disk<'_>| {
            let thread = if disk.has_thread { "an" } else { "no" };
            format!(
                "{}: {}, cache {}, {thread} IOThread",
                disk.name,
                disk.bus,
                disk.cache.replace('-', "default")
            )
        };
        vec![
            ("hypervisor", known(Some(kind.to_owned()))),
            (
                "missing CPU flags",
                list(!self.guest.text("flags").is_empty(), self.missing_flags().join(", ")),
            ),
            ("quota", list(!kind.is_empty(), quotas.collect::<Vec<_>>().join("; "))),
            ("steal time", known(self.steal.map(|steal| format!("{:.1} %", 100.0 * steal)))),
            (
                "on the host's huge pages",
                known(self.guest.number("huge_pages").map(|percent| format!("{percent} % of its memory"))),
            ),
            ("its transparent huge pages", known(Some(self.guest.text("thp").to_owned()))),
            ("its clock source", known(Some(self.guest.text("clocksource").to_owned()))),
            ("topology", format!("{}; its host: {}", layout(&self.guest), layout(&self.host))),
            ("disk", known(self.disk().map(disk))),
            ("network cards", list(!kind.is_empty(), self.guest.text("cards").to_owned())),
            ("trimtabd's bottleneck", known(self.bottleneck.clone())),
        ]
    }
}

/// What trimtabd said about a guest during a run, sample by sample.
fn bottlenecks(
    store: &Connection,
    (batch, run): (i64, i64),
    window: (i64, i64),
    guest: &Node,
) -> Result<Vec<String>> {
    let Some(tool) = tools::find("trimtabd") else { return Ok(Vec::new()) };
    let mut processes = records::processes(store, tool.name, Some(batch), Some(run))?;
    processes.retain(|process| Some(&process.node) == guest.host.as_ref());
    let mut rows = Rows::new(Table::Known(tool), vec!["bottleneck".to_owned()], processes, Some(window));
    let mut named = Vec::new();
    while let Some((record, _)) = rows.next(store)? {
        if let Some(Value::Text(name)) = record.cells.first().filter(|_| record.items.contains(&guest.domain))
        {
            named.push(name.clone());
        }
    }
    Ok(named)
}
