//! The options and the kernels of `suite accept`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::args::parse_percent;
use crate::accept::{self, Limits};
use crate::document::Document;
use crate::driver::burn_in::Plan;
use crate::driver::{Item, Star, UntilClear};
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::setup::{Size, param_text};
use crate::spread::NODE_HPL;
use crate::team::Team;
use crate::{host, output, registry, straggler};

const KERNELS: [&str; 4] = ["dgemm", "stream", "net-matrix", straggler::KERNEL];
/// Fixed, so that a stored run stays comparable when memory is added or lost.
pub(super) const SIZE: Size = Size::Bytes(256 << 20);
const LAPS: u32 = 5;
/// Further laps are taken only to tell a node from its peers, so a comparison with a stored run starts with more.
const LAPS_AGAINST: u32 = 15;
const MAX_LAPS: usize = 400;
const BURN_IN_MEMORY: f64 = 0.8;
const MAX_BURN_IN: Duration = Duration::from_hours(30 * 24);

#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(super) struct AcceptOptions {
    /// Suite accept: also compare with this result of an earlier run
    #[arg(long, value_name = "FILE")]
    against: Option<PathBuf>,
    /// Suite accept: how much slower than its peers a node or link may be (default: 8%)
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    tolerance: Option<f64>,
    /// Suite accept: test one node and one link at a time, for guests that share hosts
    #[arg(long)]
    pub(super) in_turns: bool,
    /// Suite accept: a TOML file of limits that every node and link has to meet, such as min_hpl_gflops = 2000
    #[arg(long, value_name = "FILE")]
    limits: Option<PathBuf>,
    /// Suite accept: also run HPL on each node; --for, a limit on HPL or a stored run with HPL implies it
    #[arg(long)]
    hpl: bool,
    /// Suite accept: end with a burn-in of this length, such as 90s, 1h or 2d
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration, conflicts_with = "in_turns")]
    duration: Option<Duration>,
    /// Suite accept: how much of the free memory the burn-in tests (default: 80%; required in guests, and for nodes that share a machine)
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent, requires = "duration")]
    memory: Option<f64>,
    /// Suite accept: write the verdict as JUnit XML, with a test case for each node
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<PathBuf>,
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    trimtab_cli::duration::parse(text)
        .filter(|it| (Duration::from_secs(1)..=MAX_BURN_IN).contains(it))
        .ok_or_else(|| "expected 1s to 30d, with a unit: 90s, 10m, 1h30m, 2d".to_owned())
}

/// Whether one of the nodes, each given by its hypervisor and its boot id, is a guest or shares its kernel with another.
fn shares_memory(nodes: &[(String, Option<String>)]) -> bool {
    let mut kernels = BTreeSet::new();
    nodes
        .iter()
        .any(|(hypervisor, boot)| hypervisor != "none" || boot.as_ref().is_some_and(|it| !kernels.insert(it)))
}

/// What a run is compared with. Only rank 0 has it.
#[derive(Debug, Default)]
pub(super) struct References {
    pub(super) stored: Option<Document>,
    pub(super) limits: Option<Limits>,
}

/// HPL on each node, with the size and the parameters of another item of the suite.
pub(super) fn hpl_item(other: &Item) -> Item {
    Item { entry: registry::find(NODE_HPL).expect("a registered kernel"), ..other.clone() }
}

impl AcceptOptions {
    /// The suite's kernels. Noise needs all nodes at once, so it is not measured in turns.
    pub(super) fn kernels(&self) -> Vec<Entry> {
        let names = KERNELS.into_iter().filter(|name| !self.in_turns || *name != straggler::KERNEL);
        names.filter_map(registry::find).collect()
    }

    pub(super) fn burn_in(&self) -> Option<Plan> {
        Some(Plan { duration: self.duration?, memory: self.memory.unwrap_or(BURN_IN_MEMORY) })
    }

    /// Refuses a burn-in without `--memory` where the free memory may have been promised to others too, so that filling it would get
    /// them killed. Collective.
    pub(super) fn check_memory(&self, world: &Team) -> Result<()> {
        if self.duration.is_none() || self.memory.is_some() {
            return Ok(());
        }
        let node = world.node().is_root().then(|| (host::hypervisor(), host::boot_id()));
        let nodes: Vec<_> = world.gather_on_root(&node).into_iter().flatten().collect();
        world.on_root(|| match shares_memory(&nodes) {
            true => Err(Error::Usage(
                "--for needs --memory here: guests, and containers on one machine, may all count the same memory as free. \
                 If they have it to themselves, give --memory 80%"
                    .to_owned(),
            )),
            false => Ok(()),
        })
    }

    pub(super) fn needs_hpl(&self, References { stored, limits }: &References) -> bool {
        self.hpl
            || self.duration.is_some()
            || limits.is_some_and(|it| it.min_hpl_gflops.is_some())
            || stored.as_ref().is_some_and(accept::has_hpl)
    }

    pub(super) fn tolerance(&self) -> f64 {
        self.tolerance.unwrap_or(accept::TOLERANCE)
    }

    pub(super) fn laps(&self) -> u32 {
        if self.against.is_some() { LAPS_AGAINST } else { LAPS }
    }

    pub(super) fn until_clear(&self) -> UntilClear {
        UntilClear {
            metrics: &["gflops", "triad"],
            links_are_clear: accept::links_are_clear,
            tolerance: self.tolerance(),
            max_laps: MAX_LAPS,
        }
    }

    pub(super) fn star(&self) -> Star {
        if self.in_turns { Star::InTurns } else { Star::ByNode }
    }

    /// Adds the suite's parameters where the user gave none. 31 rounds reach all links of up to 32 nodes. They also load the links, so
    /// the noise is measured without load.
    pub(super) fn complete(&self, item: &mut Item) {
        let mode = if self.in_turns { "alone" } else { "together" };
        let retest = self.tolerance().to_string();
        let own: &[(&str, &str)] = match item.entry.spec.name {
            "net-matrix" => &[
                ("between", "nodes"),
                ("rounds", "31"),
                ("latency", "yes"),
                ("mode", mode),
                ("retest", &retest),
            ],
            straggler::KERNEL => &[("seconds", "1"), ("load", "no")],
            _ => &[],
        };
        for (name, value) in own {
            if param_text(&item.params, item.entry.spec, name).is_none() {
                item.params.insert(format!("{}.{name}", item.entry.spec.name), (*value).to_owned());
            }
        }
    }

    /// Reads the files of `--against` and `--limits`.
    ///
    /// # Errors
    /// One is unreadable or invalid, or would be replaced by the results in `json` or by the JUnit file, or these two are one.
    pub(super) fn references(&self, json: Option<&Path>) -> Result<References> {
        let limits =
            self.limits.as_deref().map(|path| Limits::read(path, self.duration.is_some())).transpose();
        let references = References {
            limits: limits.map_err(|error| Error::Usage(error.to_string()))?,
            stored: self.stored()?,
        };
        self.spare_references("--json", json)?;
        self.check_junit(json).map(|()| references)
    }

    /// Fails if the file of `--junit` would replace a reference, or the results in `json`.
    fn check_junit(&self, json: Option<&Path>) -> Result<()> {
        let place = |file: &Path| file.canonicalize().or_else(|_| std::path::absolute(file)).ok();
        if json.zip(self.junit.as_deref()).is_some_and(|(json, junit)| place(json) == place(junit)) {
            return Err(Error::Usage("--json and --junit name the same file".to_owned()));
        }
        self.spare_references("--junit", self.junit.as_deref())
    }

    /// Writes the file of `--junit`. Until the verdict `is_final`, only one that can be written again.
    pub(super) fn write_junit(&self, run: &Document, json: Option<&Path>, is_final: bool) -> Result<()> {
        let path = self.junit.as_deref().filter(|path| is_final || output::is_file(path));
        self.check_junit(json)?;
        path.and_then(|path| Some(output::write_bytes(path, &accept::junit(run)?))).unwrap_or(Ok(()))
    }

    /// Fails if the file that `option` writes would replace that of `--against` or `--limits`.
    pub(super) fn spare_references(&self, option: &str, file: Option<&Path>) -> Result<()> {
        let written = file.and_then(|path| path.canonicalize().ok());
        let is_written = |path: &&PathBuf| written.is_some() && path.canonicalize().ok() == written;
        match self.against.iter().chain(&self.limits).find(is_written) {
            Some(path) => Err(Error::Usage(format!(
                "{option} would replace {}, by which this run is judged",
                path.display()
            ))),
            None => Ok(()),
        }
    }

    fn stored(&self) -> Result<Option<Document>> {
        let Some(path) = &self.against else { return Ok(None) };
        let stored = Document::read(path)?;
        match accept::is_reference(&stored) {
            true => Ok(Some(stored)),
            false => Err(Error::Usage(format!(
                "--against {}: not a finished run of suite accept in this version",
                path.display()
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn guests_and_containers_of_one_machine_may_share_memory() {
        let shares = |nodes: [(&str, &str); 2]| {
            super::shares_memory(
                &nodes.map(|(hypervisor, boot)| (hypervisor.to_owned(), Some(boot.to_owned()))),
            )
        };
        assert!(!shares([("none", "a"), ("none", "b")]));
        assert!(shares([("none", "a"), ("none", "a")]) && shares([("none", "a"), ("KVM", "b")]));
    }
}
