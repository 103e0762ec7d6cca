//! `cargo xtask figures`: writes the page of figures, and the README's headlines and picture, from the recorded results.

mod page;
mod picture;
mod record;
mod results;

use crate::machine::Run;
use crate::workspace;
use anyhow::{Context, Result};
use results::Results;
use serde_json::Value;
use std::fs;
use std::process::ExitCode;

const RESULTS: &str = "docs/figures.toml";
const PAGE: &str = "docs/reference/PERFORMANCE.md";
const README: &str = "README.md";
const PICTURE: &str = "docs/images/apps.svg";

/// Arguments of `cargo xtask figures`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Write nothing, and exit with 1 if a page differs from the recorded results
    #[arg(long)]
    check: bool,
}

pub(crate) fn run(args: &Args) -> Result<ExitCode> {
    let outdated = outdated(&load()?)?;
    for (path, text) in &outdated {
        if args.check {
            eprintln!("{path} differs from {RESULTS}: run `cargo xtask figures`");
        } else {
            write(path, text)?;
        }
    }
    Ok(if args.check && !outdated.is_empty() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Enters the rows of a benchmark that has just run on this machine, and brings the pages up to date.
pub(crate) fn record(rows: &[Value]) -> Result<()> {
    let mut results = load()?;
    for figure in record::enter(&mut results, rows, &Run::here()?) {
        println!("Recorded {figure}");
    }
    write(RESULTS, &results.to_toml()?)?;
    outdated(&results)?.iter().try_for_each(|(path, text)| write(path, text))
}

/// The pages that have to change, with their new text.
fn outdated(results: &Results) -> Result<Vec<(&'static str, String)>> {
    let readme = page::with_headlines(&read(README)?, results).context(README)?;
    let pages = [(PAGE, page::render(results)), (README, readme), (PICTURE, picture::draw(results))];
    Ok(pages.into_iter().filter(|(path, text)| read(path).ok().as_ref() != Some(text)).collect())
}

fn load() -> Result<Results> {
    Results::parse(&read(RESULTS)?).context(RESULTS)
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(workspace::root().join(path)).with_context(|| format!("cannot read {path}"))
}

fn write(path: &str, text: &str) -> Result<()> {
    println!("Writing {path}");
    fs::write(workspace::root().join(path), text).with_context(|| format!("cannot write {path}"))
}
