//! Options shared by several subcommands, and their parsers.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::pictures::ChartOptions;
use crate::cpu::Instructions;
use crate::driver::Repeat;
use crate::error::{Error, Result};
use crate::kernel::Variant;
use crate::setup::{ParamMap, Size};

/// Named sets of kernels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Suite {
    /// HPC Challenge; reads hpccinf.txt if there is one, appends hpccoutf.txt
    Hpcc,
    /// NAS Parallel Benchmarks
    Npb,
    /// MPI micro benchmarks
    Osu,
    /// File and metadata I/O
    Io,
    /// A little of everything in under a minute
    Quick,
    /// Pass or fail for a cluster: names the nodes and links that stand out
    Accept,
}

#[derive(Debug, Clone, Args)]
pub(super) struct RunOptions {
    /// Problem size: auto (based on the smallest node's free memory), quick, a class (S W A B C D E), or bytes per rank
    /// (256MiB)
    #[arg(long, value_name = "SIZE")]
    pub(super) size: Option<Size>,
    /// Set a parameter for all kernels that have it (n=8000) or for one (hpl.nb=192); see `list`
    #[arg(long = "param", value_name = "[KERNEL.]NAME=VALUE", value_parser = parse_param)]
    pub(super) params: Vec<(String, String)>,
    /// Run only these variants
    #[arg(long, value_delimiter = ',', value_name = "VARIANT")]
    pub(super) variant: Option<Vec<Variant>>,
    /// Number of laps, or `until` the confidence interval is narrow enough (--ci) (default: 1, in suite accept 5)
    #[arg(long, value_name = "N|until", value_parser = parse_repeat)]
    pub(super) repeat: Option<RepeatArg>,
    /// Half width of the 95 % interval, relative to the mean, at which `--repeat until` stops
    #[arg(long, default_value = "2%", value_name = "PERCENT", value_parser = parse_percent)]
    pub(super) ci: f64,
    /// Maximum number of laps with `--repeat until`
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) max_repeat: u32,
    /// Untimed laps to run first
    #[arg(long, value_name = "LAPS", default_value_t = 0, default_missing_value = "1", num_args = 0..=1)]
    pub(super) warmup: u32,
    /// Write the results as JSON
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    #[command(flatten)]
    pub(super) pictures: ChartOptions,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// Time limit for each phase of a kernel, in seconds, or `none` (default: 3600; none for the classes D and E, and if HPL or HPCG runs, except in suites quick and accept)
    #[arg(long, value_name = "SECONDS", value_parser = parse_timeout)]
    pub(super) timeout: Option<Timeout>,
    /// Directory for the files of I/O kernels
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// Newest vector instruction set to use, even if the CPU has a newer one
    #[arg(long, value_enum, value_name = "SET")]
    pub(super) instructions: Option<Instructions>,
    /// Name of this run in comparisons (default: the JSON file's name)
    #[arg(long)]
    pub(super) label: Option<String>,
}

/// The value of `--repeat`.
#[derive(Debug, Clone, Copy)]
pub(super) enum RepeatArg {
    Times(u32),
    Until,
}

/// The value of `--timeout`; `None` means no limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timeout(pub(super) Option<Duration>);

impl RunOptions {
    /// Combines `--repeat`, `--ci` and `--max-repeat`. Without them there are `laps` laps.
    pub(super) fn repeat_rule(&self, laps: u32) -> Repeat {
        match self.repeat.unwrap_or(RepeatArg::Times(laps)) {
            RepeatArg::Times(n) => Repeat::Times(n),
            RepeatArg::Until => Repeat::Until { relative_half_width: self.ci, limit: self.max_repeat },
        }
    }

    /// The `--param` values by name.
    ///
    /// # Errors
    /// A name is given twice.
    pub(super) fn param_map(&self) -> Result<ParamMap> {
        let mut map = ParamMap::new();
        for (name, value) in &self.params {
            if map.insert(name.clone(), value.clone()).is_some() {
                return Err(Error::Usage(format!("--param {name} is given twice")));
            }
        }
        Ok(map)
    }
}

fn parse_param(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

fn parse_repeat(text: &str) -> Result<RepeatArg, String> {
    match (text, u32::from_str(text)) {
        ("until", _) => Ok(RepeatArg::Until),
        (_, Ok(n)) if n > 0 => Ok(RepeatArg::Times(n)),
        _ => Err("expected a number above 0, or until".to_owned()),
    }
}

pub(super) fn parse_percent(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix('%').unwrap_or(text).parse::<f64>();
    number
        .ok()
        .filter(|p| *p > 0.0 && *p < 100.0)
        .map(|p| p / 100.0)
        .ok_or("expected 0 < PERCENT < 100".to_owned())
}

pub(super) fn parse_timeout(text: &str) -> Result<Timeout, String> {
    match (text, text.parse::<f64>()) {
        ("none", _) => Ok(Timeout(None)),
        (_, Ok(s)) if s > 0.0 && s < 1e9 => Ok(Timeout(Some(Duration::from_secs_f64(s)))),
        _ => Err("expected seconds above 0, or none".to_owned()),
    }
}
