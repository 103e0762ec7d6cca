//! `ls` and `show`.

use crate::cli::OutputFormat;
use crate::failure::Failure;
use crate::output::{cells, say};
use crate::store::BatchState;
use crate::{output, samples, store};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rusqlite::{Connection, ToSql};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// Local time, to the second.
fn time(at_us: Option<i64>) -> String {
    let at = at_us.and_then(|at_us| Timestamp::from_microsecond(at_us).ok());
    at.map_or_else(
        || "-".to_owned(),
        |at| at.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string(),
    )
}

/// `1m 30s`.
fn span(from_us: Option<i64>, to_us: Option<i64>) -> String {
    let (Some(from_us), Some(to_us)) = (from_us, to_us) else { return "-".to_owned() };
    let seconds = Duration::from_micros((to_us - from_us).unsigned_abs()).as_secs_f64();
    if seconds < 10.0 {
        format!("{seconds:.3}s")
    } else {
        format!("{:#}", jiff::SignedDuration::from_secs(seconds.round() as i64))
    }
}

/// State of a batch. If it is running but nobody writes to the store, its lab was killed.
fn state(path: &Path, state: BatchState) -> BatchState {
    if state == BatchState::Running && !store::has_writer(path) { BatchState::Interrupted } else { state }
}

pub(super) fn batches(path: &Path, format: OutputFormat) -> Result<(), Failure> {
    let store = store::open(path)?;
    let sql = "SELECT id, name, state, started_us, ended_us, \
               (SELECT count(*) FROM run WHERE batch = batch.id AND state = 'done'), \
               (SELECT count(*) FROM run WHERE batch = batch.id AND state IN ('failed', 'lost')) FROM batch ORDER BY id";
    let mut select = store.prepare(sql)?;
    let rows = select.query_map([], |row| {
        let (from_us, to_us) = (row.get(3)?, row.get(4)?);
        let (name, state): (String, _) = (row.get(1)?, state(path, row.get(2)?).as_str());
        let (done, failed): (i64, i64) = (row.get(5)?, row.get(6)?);
        Ok(cells![row.get::<_, i64>(0)?, name, state, time(from_us), span(from_us, to_us), done, failed])
    });
    let head = ["batch", "name", "state", "began", "took", "runs", "failed"].map(str::to_owned);
    output::table(format, &head, rows?.map(|row| row.map_err(Failure::from)))
}

/// The rows of a query, each a JSON object.
fn objects(store: &Connection, sql: &str, arguments: &[&dyn ToSql]) -> Result<Vec<Value>, Failure> {
    let mut select = store.prepare(sql)?;
    let rows = select.query_map(arguments, |row| row.get::<_, String>(0))?;
    rows.map(|row| serde_json::from_str(&row?).map_err(|error| Failure::environment(error.to_string())))
        .collect()
}

pub(super) fn batch(path: &Path, id: Option<i64>, format: OutputFormat) -> Result<(), Failure> {
    let store = store::open(path)?;
    let mut batch = samples::batch(&store, id)?;
    batch.state = state(path, batch.state);
    let nodes = "SELECT json_object('name', name, 'host', host, 'facts', json(facts)) FROM node WHERE batch = ?1 ORDER BY name";
    let nodes = objects(&store, nodes, &[&batch.id])?;
    let runs = "SELECT json_object('run', id, 'repetition', repetition, 'arm', arm, 'params', json(params), 'attempt', attempt, \
                'state', state, 'why', why, 'seconds', (ended_us - started_us) / 1e6, 'figures', \
                json((SELECT json_group_object(measure, value) FROM summary WHERE summary.run = run.id))) \
                FROM run WHERE batch = ?1 ORDER BY position, id";
    let mut runs = objects(&store, runs, &[&batch.id])?;
    let experiment = batch.experiment()?;
    let mut corrected = samples::corrected_figures(&store, batch.id, &experiment)?;
    for run in &mut runs {
        for (name, figure) in run["run"].as_i64().and_then(|id| corrected.remove(&id)).unwrap_or_default() {
            if let Err(why) = &figure {
                run["why"] = format!("no figure for {name}: {why}").into();
            }
            run["figures"][name] = figure.ok().into();
        }
    }
    if format.json {
        let whole = json!({"batch": batch.id, "name": batch.name, "state": batch.state.as_str(), "file": batch.path, "nodes": nodes, "runs": runs});
        return output::document(&whole);
    }
    if !format.csv {
        say!("batch {}, {}, {} ({})\n", batch.id, batch.name, batch.state, batch.path.display());
        for node in &nodes {
            let [kernel, cpus, cpu] =
                ["kernel", "cpus", "cpu"].map(|name| node["facts"][name].as_str().unwrap_or("?"));
            say!("{}: {kernel}, {cpus} CPUs, {cpu}", output::plain(&node["name"]));
        }
        say!("");
    }
    let measures: Vec<String> = crate::measure::measures(&experiment).into_keys().collect();
    let fixed = ["run", "repetition", "arm", "factors", "state", "took, s"].map(str::to_owned);
    let head = [&fixed[..], &measures, &["why".to_owned()]].concat();
    let row = |run: Value| {
        let params = samples::shown(run["params"].as_object().unwrap_or(&serde_json::Map::new()));
        let first = cells![run["run"], run["repetition"], run["arm"], params, run["state"], run["seconds"]];
        let figures = measures.iter().map(|measure| run["figures"][measure].clone());
        Ok(first.into_iter().chain(figures).chain([run["why"].clone()]).collect())
    };
    output::table(format, &head, runs.into_iter().map(row))
}

pub(super) fn run(path: &Path, run: i64, format: OutputFormat) -> Result<(), Failure> {
    let store = store::open(path)?;
    if !store.prepare("SELECT 1 FROM run WHERE id = ?1")?.exists([run])? {
        return Err(Failure::usage(format!("there is no run {run}; `show` lists those of a batch")));
    }
    let sql = "SELECT node, n, stream, text FROM line JOIN process ON process.id = process \
               WHERE run = ?1 ORDER BY process, n";
    let mut select = store.prepare(sql)?;
    let rows = select.query_map([run], |row| {
        let stream = if row.get::<_, i64>(2)? == 1 { "out" } else { "error" };
        Ok(cells![
            row.get::<_, String>(0)?,
            row.get::<_, i64>(1)?,
            stream,
            crate::records::text(row.get_ref(3)?)
        ])
    });
    let head = ["node", "line", "stream", "text"].map(str::to_owned);
    output::table(format, &head, rows?.map(|row| row.map_err(Failure::from)))
}
