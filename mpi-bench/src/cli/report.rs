//! A run's output files, written by rank 0: JSON, charts, JUnit XML and hpccoutf.txt.
//!
//! The JSON is rewritten after every kernel and marked as unfinished, because a long job may be killed without warning.

use std::path::Path;

use serde_json::json;

use super::accept::{AcceptOptions, References};
use super::args::RunOptions;
use super::suites::{Screen, Selection};
use crate::accept::Limits;
use crate::burn_in::{self, BurnIn};
use crate::document::Document;
use crate::driver::{Finished, Item};
use crate::error::{Exit, Result};
use crate::kernels::hpcc::input::HplInput;
use crate::kernels::hpcc::report;
use crate::nodes::Nodes;
use crate::result::Outcome;
use crate::setup::Size;
use crate::team::Team;
use crate::verdict::{FAULTS, Finding, KERNEL, Verdict};
use crate::{accept, charts, driver, host, output, page, print, say, summary};

/// Metadata key that is present until the run completes.
const UNFINISHED: &str = "unfinished";

/// hpccoutf.txt, and HPL's settings if they came from a file.
type Hpcc<'a> = Option<(&'a Path, Option<HplInput>)>;

/// The files of one run.
pub(super) struct Report<'a> {
    options: &'a RunOptions,
    /// The options of suite accept, if this is it.
    suite: Option<&'a AcceptOptions>,
    hpcc: Hpcc<'a>,
    document: Document,
    has_begun: bool,
}

impl<'a> Report<'a> {
    /// Collects the metadata. Writes nothing yet. Collective.
    pub(super) fn new(
        world: &Team,
        items: &[Item],
        (options, suite): (&'a RunOptions, Option<&'a AcceptOptions>),
        auto_bytes: u64,
        hpcc: Hpcc<'a>,
    ) -> Self {
        let mut meta = host::meta();
        if driver::corruption_wanted() {
            meta.insert("fault_injection".to_owned(), true.into());
        }
        let named = options.json.as_deref().filter(|path| output::is_file(path));
        let stem = named.and_then(Path::file_stem).map(|s| s.to_string_lossy().into_owned());
        let size = items.first().map_or(Size::Auto, |i| i.size).to_string();
        for (key, value) in [
            ("label", json!(options.label.clone().or(stem))),
            ("seed", json!(options.seed)),
            ("size", json!(size)),
            ("auto_bytes_per_rank", json!(auto_bytes)),
            ("warmup_laps", json!(options.warmup)),
            ("world_size", json!(world.size())),
            ("nodes", json!(Nodes::of(world).meta(world))),
            (UNFINISHED, json!(true)),
        ] {
            meta.insert(key.to_owned(), value);
        }
        Self {
            options,
            suite,
            hpcc,
            document: Document { meta, results: Vec::new(), spreads: Vec::new(), acceptance: None },
            has_begun: false,
        }
    }

    /// Replaces the files at the first lap, so that no earlier results stay in them if the job dies.
    pub(super) fn begin(&mut self) {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.document.acceptance = self.suite.map(unfinished);
            self.save_with_pictures();
        }
    }

    /// Adds an outcome and rewrites the JSON. Write errors are left for `finish` to report.
    pub(super) fn add(&mut self, outcome: &Outcome) {
        self.document.results.extend(outcome.rows.iter().cloned());
        self.save();
    }

    fn save(&self) {
        if let Some(path) = self.options.json.as_ref().filter(|path| output::is_file(path)) {
            let _ = self.document.write(path);
        }
    }

    /// Says what has failed so far, and writes the files that are to remain if a node crashes. Write errors are left for `finish`.
    pub(super) fn before_burn_in(&mut self) {
        let Some(verdict) = &mut self.document.acceptance else { return };
        if let Some(first) = verdict.findings.first() {
            say::warn(&format!("this run will fail, whatever the burn-in finds: {}", first.text));
        }
        verdict.passed = false;
        verdict.findings.push(Finding::general("burn-in", "the burn-in has not finished".to_owned()));
        self.save_with_pictures();
    }

    fn save_with_pictures(&self) {
        self.save();
        let _ =
            self.suite.map(|suite| suite.write_junit(&self.document, self.options.json.as_deref(), false));
        let _ = self
            .options
            .pictures
            .only_files()
            .write(|| charts::of_document(&self.document), || page::of_run(&self.document));
    }

    pub(super) fn add_burn_in(&mut self, nodes: &[BurnIn]) {
        self.document.meta.insert(burn_in::KEY.to_owned(), json!(nodes));
    }

    /// Adds the spreads and the verdict of suite accept. Returns false if that is "fail".
    pub(super) fn conclude(
        &mut self,
        finished: &Finished,
        References { stored, limits }: &References,
    ) -> bool {
        self.document.spreads.clone_from(&finished.spreads);
        let Some(suite) = self.suite.filter(|_| finished.exit != Exit::Usage) else { return true };
        let wrong = finished.outcomes.iter().filter(|outcome| !outcome.verified);
        let mut failures: Vec<Finding> = wrong.flat_map(faults).collect();
        if finished.exit == Exit::Environment {
            failures.extend(finished.errors.iter().map(|text| Finding::general(KERNEL, text.clone())));
        }
        self.document.meta.insert(accept::IN_TURNS.to_owned(), suite.in_turns.into());
        self.document.meta.extend(limits.map(|limits| (Limits::KEY.to_owned(), json!(limits))));
        let verdict = accept::judge_with(&self.document, stored.as_ref(), suite.tolerance(), failures);
        self.document.acceptance.insert(verdict).passed
    }

    /// What to print at the end.
    pub(super) fn closing(&self, screen: Screen) -> String {
        let closing = print::closing(&self.document, screen == Screen::Figures);
        match screen {
            Screen::Summary if self.document.acceptance.is_none() => self.screen() + &closing,
            Screen::Summary | Screen::Figures => closing,
            Screen::Empty => String::new(),
        }
    }

    /// Gathers every rank's metadata and writes all files on rank 0. Collective.
    ///
    /// # Errors
    /// The first write error. The remaining files are still written.
    pub(super) fn finish(mut self, world: &Team, finished: &Finished) -> Result<()> {
        let ranks = world.gather_on_root(&host::rank_meta(world.rank()));
        // A mistyped parameter must not overwrite earlier results with an empty file.
        let nothing = finished.outcomes.is_empty() && finished.exit == Exit::Usage;
        if !world.is_root() || nothing {
            return Ok(());
        }
        let meta = &mut self.document.meta;
        meta.remove(UNFINISHED);
        meta.insert("ranks".to_owned(), ranks.into());
        meta.insert("errors".to_owned(), json!(finished.errors));
        let write = |path| self.document.clone().write_with_counters(path, &finished.counters);
        let json = self.options.json.as_deref().map_or(Ok(()), write);
        let pictures = self
            .options
            .pictures
            .write(|| charts::of_document(&self.document), || page::of_run(&self.document));
        let hpcc =
            self.hpcc.as_ref().map_or(Ok(()), |(path, hpl)| append_hpcc(path, hpl.as_ref(), world, finished));
        let junit = self
            .suite
            .map_or(Ok(()), |suite| suite.write_junit(&self.document, self.options.json.as_deref(), true));
        json.and(pictures).and(junit).and(hpcc)
    }

    /// A one-screen summary of the run.
    fn screen(&self) -> String {
        let rows = &self.document.results;
        let failed = rows.iter().filter(|row| !row.verified).count();
        let verdict = if failed == 0 { "all verified".to_owned() } else { format!("{failed} NOT VERIFIED") };
        let where_else = if self.options.json.is_some() { "in the JSON file and " } else { "" };
        format!(
            "{}{} figures, {verdict}; all of them {where_else}with -v\n",
            summary::screen(rows),
            rows.len()
        )
    }
}

/// Where a kernel did not verify, as far as that is known. Never empty.
fn faults(outcome: &Outcome) -> Vec<Finding> {
    let places: Option<Vec<Finding>> =
        outcome.facts.get(FAULTS).and_then(|it| serde_json::from_value(it.clone()).ok());
    let text = format!("{} did not verify: {}", outcome.spec.name, outcome.detail);
    places.filter(|places| !places.is_empty()).unwrap_or_else(|| vec![Finding::general(KERNEL, text)])
}

/// Prints results, but so that `--json - | jq` reads nothing but JSON.
pub(super) fn show(options: &RunOptions, selection: &Selection, text: &str) {
    let mut files = options.json.iter().chain(selection.accept.iter().flat_map(|suite| &suite.junit));
    match files.any(|path| output::is_stdout(path)) || selection.screen() == Screen::Empty {
        true => say::err(text),
        false => say::out(text),
    }
}

/// The verdict of a run that lacks its figures.
fn unjudged(suite: &AcceptOptions, findings: Vec<Finding>) -> Verdict {
    Verdict { passed: false, tolerance: suite.tolerance(), nodes: 0, links: 0, findings, notes: Vec::new() }
}

fn unfinished(suite: &AcceptOptions) -> Verdict {
    unjudged(suite, vec![Finding::general(KERNEL, "the measurements have not finished".to_owned())])
}

/// Writes FAIL into the files of suite accept, before anything that could end the job. Earlier figures stay until the first lap, so that
/// a mistyped option does not destroy a stored run. Write errors are left for the check of the paths.
pub(super) fn fail_first(suite: &AcceptOptions, options: &RunOptions) {
    let is_rewritten =
        |path: &&Path| output::is_file(path) && suite.spare_references("--json", Some(path)).is_ok();
    let json = options.json.as_deref().filter(is_rewritten);
    let mut document = json.and_then(|path| Document::read(path).ok()).unwrap_or_else(|| Document {
        meta: [(UNFINISHED.to_owned(), json!(true))].into(),
        results: Vec::new(),
        spreads: Vec::new(),
        acceptance: None,
    });
    let verdict = document.acceptance.get_or_insert_with(|| unfinished(suite));
    if std::mem::take(&mut verdict.passed) {
        let text = "these figures are of an earlier run: a later one has not measured anything";
        verdict.findings.push(Finding::general(KERNEL, text.to_owned()));
    }
    let _ = json.map(|path| document.write(path));
    let _ = options.pictures.only_files().write(Vec::new, || page::of_run(&document));
    let _ = suite.write_junit(
        &Document { acceptance: Some(unfinished(suite)), ..document },
        options.json.as_deref(),
        false,
    );
}

/// Reports a run that could not begin. Suite accept writes its files, which name the paths. Not collective.
pub(super) fn dead_paths(world: &Team, selection: &Selection, options: &RunOptions, findings: Vec<Finding>) {
    let Some(suite) = &selection.accept else {
        return findings.iter().for_each(|finding| say::warn(&finding.text));
    };
    let mut meta = host::meta();
    meta.extend([(UNFINISHED.to_owned(), json!(true)), ("world_size".to_owned(), json!(world.size()))]);
    let verdict = unjudged(suite, findings);
    show(options, selection, &verdict.text(selection.screen() == Screen::Figures));
    let document = Document { meta, results: Vec::new(), spreads: Vec::new(), acceptance: Some(verdict) };
    let write = |path| suite.spare_references("--json", Some(path)).and_then(|()| document.write(path));
    let json = options.json.as_deref().map_or(Ok(()), write);
    let pictures = options.pictures.write(Vec::new, || page::of_run(&document));
    if let Err(error) = json.and(pictures).and(suite.write_junit(&document, options.json.as_deref(), true)) {
        say::warn(&error);
    }
}

fn append_hpcc(path: &Path, hpl: Option<&HplInput>, world: &Team, finished: &Finished) -> Result<()> {
    let host = host::hostname().unwrap_or_default();
    let now = jiff::Timestamp::now().to_string();
    output::append(path, &report::text(&finished.outcomes, &finished.spreads, hpl, world.size(), &host, &now))
}
