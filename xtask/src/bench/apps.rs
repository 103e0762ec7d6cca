//! `cargo xtask bench apps`: the tuner with real applications. The scenario program measures them.

use super::Group;
use crate::setup::{self, Consent, Purpose};
use crate::{cmd, demo};
use anyhow::Result;
use clap::value_parser;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The options that only this group has.
#[derive(Default, clap::Args)]
pub(super) struct Options {
    /// In group apps: length of a phase under `observe` or a static setting (default: 20)
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..=3600))]
    observe: Option<u32>,
    /// In group apps: length of a phase under `enforce` (default: 60)
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..=3600))]
    enforce: Option<u32>,
    /// In group apps: measure the static settings in every mix
    #[arg(long)]
    statics: bool,
    /// In group apps: what starts the guests (default: libvirt). nova and container need Debian 13
    #[arg(long, value_parser = ["libvirt", "nova", "container", "proxmox"])]
    platform: Option<String>,
    /// In group apps: measure the trimtabd and trimtabctl in DIR
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// In group apps: hold the mix while this command runs, instead of measuring pairs
    #[arg(last = true, value_name = "COMMAND", requires = "part", conflicts_with_all = ["json", "record", "statics"])]
    command: Vec<String>,
}

impl Options {
    /// Measures the mixes, or becomes the program that holds them for a command.
    pub(super) fn run(
        &self,
        mixes: Option<&str>,
        pairs: u32,
        dir: Option<&Path>,
        consent: Consent,
    ) -> Result<Vec<Value>> {
        let managers = self.platform.as_ref().map(|_| Purpose::Managers);
        setup::ensure(&Vec::from_iter(managers.into_iter().chain([Purpose::Host])), consent)?;
        let mut program = demo::benchmark("trimtab-scenario", "apps")?;
        program.arg(format!("--pairs={pairs}")).args(mixes.map(|mixes| format!("--part={mixes}")));
        program.args(self.observe.map(|seconds| format!("--observe={seconds}")));
        program.args(self.enforce.map(|seconds| format!("--enforce={seconds}")));
        program.args(self.platform.as_ref().map(|name| format!("--platform={name}")));
        program.args(self.statics.then_some("--statics"));
        if let Some(dir) = dir {
            program.arg("--dir").arg(dir);
        }
        if let Some(programs) = &self.programs {
            program.arg("--programs").arg(programs);
        }
        if self.command.is_empty() {
            return Group::Apps.rows_of(&mut program);
        }
        Err(cmd::become_program(program.arg("--").args(&self.command)))
    }
}
