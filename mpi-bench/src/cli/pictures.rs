//! The `--svg` and `--html` options, shared by `run`, `suite`, `compare` and `show`.

use std::fs;
use std::path::PathBuf;

use clap::Args;
use trimtab_stats::chart::Chart;
use trimtab_stats::page::Page;

use crate::error::{Error, Result};
use crate::{charts, output};

#[derive(Debug, Clone, Args)]
pub(super) struct ChartOptions {
    /// Write the charts as SVG files into this directory, created if missing
    #[arg(long, value_name = "DIR")]
    svg: Option<PathBuf>,
    /// Write a self-contained HTML report
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl ChartOptions {
    /// Checks up front that the outputs are writable.
    pub(super) fn check(&self) -> Result<()> {
        if let Some(directory) = &self.svg {
            fs::create_dir_all(directory).map_err(Error::io("make", directory))?;
        }
        self.html.as_deref().map_or(Ok(()), output::check)
    }

    /// The outputs that can be written more than once.
    pub(super) fn only_files(&self) -> Self {
        Self { svg: self.svg.clone(), html: self.html.clone().filter(|path| output::is_file(path)) }
    }

    /// Writes the requested outputs.
    pub(super) fn write(
        &self,
        charts: impl FnOnce() -> Vec<Chart>,
        page: impl FnOnce() -> Page,
    ) -> Result<()> {
        if let Some(directory) = &self.svg {
            charts::write(&charts(), directory)?;
        }
        self.html.as_deref().map_or(Ok(()), |path| output::write(path, &page().html()))
    }
}
