//! `identify`: where each guest lost time, run by run.

use crate::cli::OutputFormat;
use crate::failure::Failure;
use crate::output::cells;
use crate::{identify, output, samples, store};
use rusqlite::Connection;
use serde_json::Value;
use std::path::Path;

pub(super) fn identify(path: &Path, batch: Option<i64>, format: OutputFormat) -> Result<(), Failure> {
    let store = store::open(path)?;
    let batch = samples::batch(&store, batch)?;
    let sql = "SELECT id, arm, params, started_us, ended_us FROM run WHERE batch = ?1 AND state = 'done' ORDER BY position";
    let mut select = store.prepare(sql)?;
    let mut runs = select.query([batch.id])?;
    let mut rows: Vec<Vec<Value>> = Vec::new();
    while let Some(row) = runs.next()? {
        let (run, arm, params): (i64, String, String) = (row.get(0)?, row.get(1)?, row.get(2)?);
        let (factors, window) = (samples::shown(&samples::params(&params)), (row.get(3)?, row.get(4)?));
        let cpus = |node: &str| cpus(&store, batch.id, node).unwrap_or(1);
        for identify::Identified { node, guest, finding, .. } in
            identify::identify(&store, (batch.id, run), window, cpus)?
        {
            let bottleneck = finding.bottleneck.to_string();
            rows.push(cells![run, arm, factors, node, guest, bottleneck, finding.speed, finding.reason()]);
        }
    }
    if rows.is_empty() {
        let why = "nothing is known of guests: [profile.domstats] on their hosts tells it";
        return Err(Failure::usage(format!("batch {}: {why}", batch.id)));
    }
    let head = ["run", "arm", "factors", "host", "guest", "bottleneck", "speed", "why"].map(str::to_owned);
    output::table(format, &head, rows.into_iter().map(Ok))
}

/// Number of CPUs of a node.
fn cpus(store: &Connection, batch: i64, node: &str) -> Option<usize> {
    let sql = "SELECT facts ->> 'cpus' FROM node WHERE batch = ?1 AND name = ?2";
    store.query_row(sql, (batch, node), |row| row.get::<_, String>(0)).ok()?.parse().ok()
}
