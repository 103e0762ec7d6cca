//! This machine, as figures and the results of the qualification name it.

use crate::cmd;
use anyhow::{Context, Result};
use std::fs;
use std::process::Command;

/// Where and when something has run.
pub(crate) struct Run {
    pub(crate) cpu: String,
    pub(crate) cores: usize,
    pub(crate) date: String,
}

impl Run {
    pub(crate) fn here() -> Result<Self> {
        Ok(Self {
            cpu: value(&cpuinfo()?, "model name").to_owned(),
            cores: std::thread::available_parallelism()?.get(),
            date: cmd::output(Command::new("date").arg("+%F"))?.trim().to_owned(),
        })
    }
}

pub(crate) fn cpuinfo() -> Result<String> {
    fs::read_to_string("/proc/cpuinfo").context("cannot read /proc/cpuinfo")
}

/// What `cpuinfo` says of the first CPU. It is empty if the architecture lacks that key.
pub(crate) fn value<'a>(cpuinfo: &'a str, key: &str) -> &'a str {
    let mut pairs = cpuinfo.lines().filter_map(|line| line.split_once(':'));
    pairs.find(|(name, _)| name.trim() == key).map_or("", |(_, value)| value.trim())
}
