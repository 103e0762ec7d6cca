//! Reads batches and runs from the store.

use crate::compare::{self, Comparison, Sample, Verdict};
use crate::failure::Failure;
use crate::json::unquoted;
use crate::measure::{self, Figure, Window};
use crate::spec::Experiment;
use crate::spec::file::Arm;
use crate::spec::template::Names;
use crate::store::BatchState;
use crate::tune;
use crate::validate::{self, Origin};
use indexmap::IndexMap;
use rusqlite::{Connection, OptionalExtension, Result};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// A row of the `batch` table: one execution of an experiment file.
pub(crate) struct Batch {
    pub(crate) id: i64,
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) state: BatchState,
    pub(crate) path: PathBuf,
    pub(crate) spec: String,
}

/// A batch by its number, or the last one.
pub(crate) fn batch(store: &Connection, id: Option<i64>) -> std::result::Result<Batch, Failure> {
    let sql = "SELECT id, name, state, path, spec, kind FROM batch WHERE ?1 IS NULL OR id = ?1 ORDER BY id DESC LIMIT 1";
    let batch = store.query_row(sql, [id], |row| {
        Ok(Batch {
            id: row.get(0)?,
            name: row.get(1)?,
            state: row.get(2)?,
            path: PathBuf::from(row.get::<_, String>(3)?),
            spec: row.get(4)?,
            kind: row.get(5)?,
        })
    });
    match (batch.optional()?, id) {
        (Some(batch), _) => Ok(batch),
        (None, Some(id)) => {
            Err(Failure::usage(format!("there is no batch {id}; `trimtab-lab ls` lists them")))
        }
        (None, None) => Err(Failure::usage("there is no batch yet: `trimtab-lab run FILE` makes one")),
    }
}

impl Batch {
    /// The experiment as it was when the batch began.
    pub(crate) fn file(&self) -> std::result::Result<Experiment, Failure> {
        let shown = format!("batch {} ({})", self.id, self.path.display());
        validate::parse(Path::new(&shown), self.spec.clone(), Origin::Stored)
            .map_err(|problems| Failure::file(&problems))
    }

    /// The experiment whose arms are compared; for `tune`, the final comparison.
    pub(crate) fn experiment(&self) -> std::result::Result<Experiment, Failure> {
        let file = self.file()?;
        Ok(if self.kind == "tune" { tune::confirming(&file, Arm::default()) } else { file })
    }
}

/// One sample per successful run that has figures. Figures from an older parser are recomputed.
pub(crate) fn samples(store: &Connection, batch: i64, experiment: &Experiment) -> Result<Vec<Sample>> {
    let sql = "SELECT run.id, arm, params, repetition, measure, value FROM run JOIN summary ON summary.run = run.id \
               WHERE batch = ?1 AND state = 'done' AND value NOT NULL ORDER BY position, run.id, version";
    let mut select = store.prepare(sql)?;
    let mut rows = select.query([batch])?;
    let mut samples: Vec<Sample> = Vec::new();
    while let Some(row) = rows.next()? {
        let run: i64 = row.get(0)?;
        if samples.last().is_none_or(|sample| sample.run != run) {
            samples.push(Sample {
                run,
                arm: row.get(1)?,
                params: params(&row.get::<_, String>(2)?),
                repetition: row.get(3)?,
                values: IndexMap::new(),
            });
        }
        if let Some(sample) = samples.last_mut() {
            sample.values.insert(row.get(4)?, row.get(5)?);
        }
    }
    let mut corrected = corrected_figures(store, batch, experiment)?;
    for sample in &mut samples {
        if let Some(figures) = corrected.remove(&sample.run) {
            sample.values =
                figures.into_iter().filter_map(|(name, figure)| Some((name, figure.ok()?))).collect();
        }
    }
    Ok(samples)
}

/// Recomputes, from the raw lines, the figures of the runs that an older parser has read. The store is not changed.
pub(crate) fn corrected_figures(
    store: &Connection,
    batch: i64,
    experiment: &Experiment,
) -> Result<HashMap<i64, IndexMap<String, Figure>>> {
    let mut outdated = store.prepare(
        "SELECT run.id, started_us, ended_us FROM run JOIN summary ON summary.run = run.id \
         WHERE batch = ?1 AND state = 'done' AND parser = ?2 AND version < ?3",
    )?;
    let mut corrected = HashMap::new();
    for (name, table) in &experiment.tables {
        let mut rows = outdated.query((batch, name, table.version()))?;
        while let Some(row) = rows.next()? {
            let window = Window { run: row.get(0)?, batch, from_us: row.get(1)?, to_us: row.get(2)? };
            corrected.entry(window.run).or_insert_with(|| measure::figures(store, experiment, window));
        }
    }
    Ok(corrected)
}

/// Compares every arm of a batch with the baseline. If the output of any run of either could not be read, there is no verdict, since the
/// other runs may be misleading.
pub(crate) fn comparisons(
    store: &Connection,
    batch: i64,
    experiment: &Experiment,
    samples: &[Sample],
    baseline: &str,
) -> Result<Vec<Comparison>> {
    let mut unread = unread(store, batch, experiment)?;
    let measures = measure::measures(experiment);
    // Figures that an older parser accepted and the current one refuses.
    for sample in samples {
        let missing = measures.keys().filter(|name| !sample.values.contains_key(*name));
        unread.extend(missing.map(|name| (name.clone(), sample.arm.clone(), sample.params.clone())));
    }
    // A setting in which every run failed has a row, too.
    let all = [samples, &failed(store, batch)?].concat();
    let mut rows = compare::compare(&all, &measures, baseline);
    for row in &mut rows {
        let is_of = |(measure, arm, params): &(String, String, Names)| {
            *measure == row.measure && (*arm == row.arm || arm == baseline) && *params == row.params
        };
        if unread.iter().any(is_of) {
            (row.ratio, row.verdict) = (None, Verdict::NotAllRead);
        }
    }
    Ok(rows)
}

/// A sample without figures for each arm and combination of factors that has failed runs.
fn failed(store: &Connection, batch: i64) -> Result<Vec<Sample>> {
    let sql = "SELECT min(id), arm, params, repetition FROM run WHERE batch = ?1 AND state = 'failed' \
               GROUP BY arm, params ORDER BY 1";
    let sample = |row: &rusqlite::Row<'_>| {
        Ok(Sample {
            run: row.get(0)?,
            arm: row.get(1)?,
            params: params(&row.get::<_, String>(2)?),
            repetition: row.get(3)?,
            values: IndexMap::new(),
        })
    };
    store.prepare(sql)?.query_map([batch], sample)?.collect()
}

/// Measure, arm and factors of each figure that a failed run printed but that was not read, unless another attempt succeeded.
fn unread(store: &Connection, batch: i64, experiment: &Experiment) -> Result<Vec<(String, String, Names)>> {
    let mut select = store.prepare(
        "SELECT run.id, started_us, ended_us, arm, params, measure, parser, version \
         FROM run JOIN summary ON summary.run = run.id WHERE batch = ?1 AND state = 'failed' AND value IS NULL \
         AND NOT EXISTS (SELECT 1 FROM run AS done WHERE (done.batch, done.arm, done.params, done.repetition, done.state) \
          = (run.batch, run.arm, run.params, run.repetition, 'done'))",
    )?;
    let mut rows = select.query([batch])?;
    let (mut unread, mut runs) = (Vec::new(), HashMap::new());
    while let Some(row) = rows.next()? {
        let window = Window { run: row.get(0)?, batch, from_us: row.get(1)?, to_us: row.get(2)? };
        let figures = runs.entry(window.run).or_insert_with(|| measure::figures(store, experiment, window));
        let (name, parser, version): (String, String, u32) = (row.get(5)?, row.get(6)?, row.get(7)?);
        let is_unread = match figures.get(&name) {
            Some(Err(why)) => why.is_unreadable,
            // An older parser has failed the run over a value that can be read now.
            _ => experiment.tables.get(&parser).is_some_and(|table| version < table.version()),
        };
        if is_unread {
            unread.push((name, row.get(3)?, params(&row.get::<_, String>(4)?)));
        }
    }
    Ok(unread)
}

/// How many runs were made in a batch.
pub(crate) fn runs(store: &Connection, batch: i64) -> Result<i64> {
    store.query_row("SELECT count(*) FROM run WHERE batch = ?1", [batch], |row| row.get(0))
}

/// Number of attempts by arm, factors and repetition.
pub(crate) type Attempts = HashMap<(String, String, u32), u32>;

/// The attempts of a batch, and their total duration in microseconds.
pub(crate) fn attempts(store: &Connection, batch: i64) -> Result<(Attempts, i64)> {
    let mut select = store.prepare(
        "SELECT arm, params, repetition, attempt, ended_us - started_us FROM run WHERE batch = ?1",
    )?;
    let mut rows = select.query([batch])?;
    let (mut attempts, mut spent_us) = (HashMap::new(), 0);
    while let Some(row) = rows.next()? {
        let most = attempts.entry((row.get(0)?, row.get(1)?, row.get(2)?)).or_default();
        *most = row.get::<_, u32>(3)?.max(*most);
        spent_us += row.get::<_, Option<i64>>(4)?.unwrap_or(0);
    }
    Ok((attempts, spent_us))
}

/// Values of the factors from their JSON text.
pub(crate) fn params(text: &str) -> Names {
    serde_json::from_str(text).unwrap_or_default()
}

/// Formats factor values for display, such as `size=16m where=n1`.
pub(crate) fn shown(params: &Names) -> String {
    params.iter().map(|(name, value)| format!("{name}={}", unquoted(value))).collect::<Vec<_>>().join(" ")
}
