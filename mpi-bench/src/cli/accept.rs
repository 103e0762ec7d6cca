//! The options and the kernels of `suite accept`.

use std::path::PathBuf;

use clap::Args;

use super::args::parse_percent;
use crate::accept;
use crate::document::Document;
use crate::driver::{Star, UntilClear};
use crate::error::{Error, Result};
use crate::setup::{ParamMap, Size};

pub(super) const KERNELS: [&str; 3] = ["dgemm", "stream", "net-matrix"];
/// Fixed, so that a stored run stays comparable when memory is added or lost.
pub(super) const SIZE: Size = Size::Bytes(256 << 20);
const LAPS: u32 = 5;
/// Further laps are taken only to tell a node from its peers, so a comparison with a stored run starts with more.
const LAPS_AGAINST: u32 = 15;
const MAX_LAPS: usize = 40;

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
}

impl AcceptOptions {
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

    /// Adds the suite's parameters where the user gave none. 31 rounds reach all links of up to 32 nodes.
    pub(super) fn complete(&self, params: &mut ParamMap) {
        let mode = if self.in_turns { "alone" } else { "together" };
        let retest = self.tolerance().to_string();
        for (name, value) in
            [("between", "nodes"), ("rounds", "31"), ("latency", "yes"), ("mode", mode), ("retest", &retest)]
        {
            if !params.contains_key(name) {
                params.entry(format!("net-matrix.{name}")).or_insert_with(|| value.to_owned());
            }
        }
    }

    /// Reads the file of `--against`.
    ///
    /// # Errors
    /// It is unreadable, or not from this suite.
    pub(super) fn stored(&self) -> Result<Option<Document>> {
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
