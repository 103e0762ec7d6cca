//! Computes the figures of a run that `[measure]` asks for, from the output of its commands and of the profilers.

use crate::records::{self, Process, Rows};
use crate::spec::Experiment;
use crate::spec::file::{Aggregate, Measure, Over};
use crate::spec::tables::Table;
use crate::tools::number;
use crate::units;
use indexmap::IndexMap;
use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The metric that every run has: how long it took.
pub(crate) const SECONDS: &str = "run.seconds";

/// A figure, or why there is none.
pub(crate) type Figure = std::result::Result<f64, NoFigure>;

/// Why a run has no figure.
#[derive(Clone, Debug)]
pub(crate) struct NoFigure {
    why: String,
    /// A value was printed, but could not be read.
    pub(crate) is_unreadable: bool,
}

impl From<String> for NoFigure {
    fn from(why: String) -> Self {
        Self { why, is_unreadable: false }
    }
}

impl From<rusqlite::Error> for NoFigure {
    fn from(error: rusqlite::Error) -> Self {
        format!("the store cannot be read: {error}").into()
    }
}

impl fmt::Display for NoFigure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

/// When a run was measured, by the head node's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) run: i64,
    pub(crate) batch: i64,
    pub(crate) from_us: i64,
    pub(crate) to_us: i64,
}

/// The measures of the file, or else the duration of a run.
pub(crate) fn measures(experiment: &Experiment) -> IndexMap<String, Measure> {
    if !experiment.file.measure.is_empty() {
        return experiment.file.measure.clone();
    }
    let seconds = Measure {
        metric: SECONDS.to_owned(),
        better: crate::spec::file::Better::Lower,
        ..Measure::default()
    };
    IndexMap::from([("seconds".to_owned(), seconds)])
}

/// The unit of a measure's figures, empty where it is not known.
pub(crate) fn unit(experiment: &Experiment, measure: &Measure) -> String {
    if measure.per.is_some() {
        return measure.unit.clone().unwrap_or_default();
    }
    let known =
        measure.metric.split_once('.').and_then(|(table, column)| experiment.tables.get(table)?.unit(column));
    let own = if measure.metric == SECONDS { "s" } else { known.unwrap_or_default() };
    let own = if measure.aggregate == Aggregate::Rate { units::rate(own).0 } else { own };
    measure.unit.clone().unwrap_or_else(|| own.to_owned())
}

/// All figures of a run.
pub(crate) fn figures(store: &Connection, experiment: &Experiment, run: Window) -> IndexMap<String, Figure> {
    let measures = measures(experiment);
    let mut figures = IndexMap::new();
    for (name, measure) in &measures {
        figures.insert(name.clone(), figure(store, experiment, measure, run));
    }
    let plain = figures.clone();
    for (name, measure) in &measures {
        let Some(per) = &measure.per else { continue };
        let divided = match (&plain[name], &plain[per]) {
            (Ok(_), Ok(0.0)) => Err(format!("{per} is 0").into()),
            (Ok(value), Ok(per)) => Ok(value / per),
            (Err(why), _) => Err(why.clone()),
            (_, Err(why)) => Err(NoFigure { why: format!("{per}: {why}"), ..*why }),
        };
        figures.insert(name.clone(), divided);
    }
    figures
}

/// Times and values that one process printed for one item.
type Series = Vec<(i64, f64)>;
/// Process, node and item. Restarted profilers on a node continue the same counters, so they have no process here.
type Source = (Option<i64>, String, Vec<String>);

fn figure(store: &Connection, experiment: &Experiment, measure: &Measure, run: Window) -> Figure {
    if measure.metric == SECONDS {
        return Ok((run.to_us - run.from_us) as f64 / 1e6 * scale("s", measure));
    }
    let Some((name, column)) = measure.metric.split_once('.') else {
        return Err("no such metric".to_owned().into());
    };
    let Some(table) = experiment.tables.get(name) else { return Err(format!("no table {name}").into()) };
    let margin = if measure.over == Over::Middle { (run.to_us - run.from_us) / 10 } else { 0 };
    let window = (run.from_us + margin, run.to_us - margin);
    let mut series: BTreeMap<Source, BTreeMap<i64, Series>> = BTreeMap::new();
    let mut not_understood = 0;
    for process in records::processes(store, name, Some(run.batch), Some(run.run))? {
        // Output of the run's own commands always counts, unless only the middle of the run does.
        let window = (process.run.is_none() || margin > 0).then_some(window);
        let (id, own) = (process.id, process.run.map(|_| process.id));
        let mut rows = Rows::new(table.clone(), vec![column.to_owned()], vec![process], window);
        rows.unit = printed_unit(measure);
        while let Some((record, process)) = rows.next(store)? {
            if !measure.includes_row(&process.node, &record.items) {
                continue;
            }
            let value = match &record.cells[0] {
                Value::Integer(value) => *value as f64,
                Value::Real(value) => *value,
                // Ignoring it would make the mean misleading.
                Value::Text(text) => {
                    let (run, line, node) = (run.run, record.line, &process.node);
                    let why = number::explain_refusal(text);
                    let why = format!("run {run}, line {line} of {name} on {node}: {why}");
                    return Err(NoFigure { why, is_unreadable: true });
                }
                _ => continue,
            };
            let source = (own, process.node.clone(), record.items);
            series.entry(source).or_default().entry(id).or_default().push((record.at_us, value));
        }
        not_understood += rows.not_understood;
    }
    let scale = scale(table.unit(column).unwrap_or_default(), measure);
    if measure.item.is_none() && series.keys().any(|(.., items)| items.is_empty()) {
        // sar prints `tps` for each device and as a total.
        series.retain(|(.., items), _| items.is_empty());
    }
    let is_seen = !series.is_empty();
    if measure.aggregate == Aggregate::Rate
        && let Some(why) = series.values().flat_map(BTreeMap::values).find_map(reset)
    {
        return Err(format!("{}: {why}", measure.metric).into());
    }
    let all = series.into_values().map(|series| series.into_values().collect()).collect();
    if let Some(value) = combine(measure.aggregate, all) {
        return check_nodes(store, table, measure, run).map(|()| value * scale);
    }
    let metric = &measure.metric;
    if is_seen {
        return Err(format!("{metric} was seen only once, which makes no rate: the run was too short").into());
    }
    let names = names(store, table, records::processes(store, name, Some(run.batch), Some(run.run))?)?;
    let why = if !names.is_empty() && !names.iter().any(|name| name == column) {
        format!("; there are {}", names.join(", "))
    } else if not_understood > 0 {
        format!("; {not_understood} lines were not understood")
    } else if experiment.file.profile.contains_key(name) {
        format!(": {name} printed nothing during the run")
    } else {
        String::new()
    };
    Err(format!("{metric} was not found{why}{}", table.hint()).into())
}

/// Refuses a figure that comes from other nodes than in the first run of the same arm and factors. Some nodes of a job may print nothing
/// by design, but then they never do.
fn check_nodes(
    store: &Connection,
    table: &Table,
    measure: &Measure,
    run: Window,
) -> std::result::Result<(), NoFigure> {
    let metric = &measure.metric;
    let Some((name, column)) = metric.split_once('.') else { return Ok(()) };
    let mut select = store.prepare_cached(
        "SELECT id FROM run WHERE (batch, arm, params) = (SELECT batch, arm, params FROM run WHERE id = ?1) \
         AND state = 'done' AND id < ?1 AND (SELECT count(*) FROM process WHERE run = ?1 AND tool = ?2) > 1 \
         ORDER BY repetition LIMIT 1",
    )?;
    let Some(first) = select.query_row((run.run, name), |row| row.get::<_, i64>(0)).optional()? else {
        return Ok(());
    };
    let printing = |of: i64| -> Result<BTreeSet<String>> {
        let mut nodes = BTreeSet::new();
        let processes = records::processes(store, name, Some(run.batch), Some(of))?;
        for process in processes.into_iter().filter(|process| process.run.is_some()) {
            let mut rows = Rows::new(table.clone(), vec![column.to_owned()], vec![process], None);
            while let Some((record, process)) = rows.next(store)? {
                if record.cells[0] != Value::Null && measure.includes_row(&process.node, &record.items) {
                    nodes.insert(process.node.clone());
                    break;
                }
            }
        }
        Ok(nodes)
    };
    let (then, now) = (printing(first)?, printing(run.run)?);
    if let Some(node) = now.difference(&then).next() {
        // The earlier run is the incomplete one, and has been counted: there must be no verdict.
        let why = format!("{node} printed {metric}, unlike in run {first}");
        return Err(NoFigure { why, is_unreadable: true });
    }
    then.difference(&now)
        .next()
        .map_or(Ok(()), |node| Err(format!("{node} printed no {metric}, unlike in run {first}").into()))
}

/// Detects a counter that was reset, because a guest was restarted for example. Sums over threads fall a little when one ends,
/// which is not a reset.
fn reset(series: &Series) -> Option<String> {
    let fell = series.windows(2).find(|pair| pair[1].1 < pair[0].1 / 2.0)?;
    Some(format!("this counter fell from {} to {} during the run", fell[0].1, fell[1].1))
}

/// Names of the first columns, if the output defines them; none if the table has fixed ones.
fn names(store: &Connection, table: &Table, processes: Vec<Process>) -> Result<Vec<String>> {
    let mut names = Vec::new();
    if table.columns().is_empty() {
        let mut rows = Rows::new(table.clone(), Vec::new(), processes, None);
        for _ in 0..20 {
            if rows.next(store)?.is_none() {
                break;
            }
            names = rows.columns().to_vec();
        }
    }
    names.truncate(20);
    Ok(names)
}

/// The unit to convert printed figures to. Not for quotients, which have a unit of their own.
pub(crate) fn printed_unit(measure: &Measure) -> Option<String> {
    measure.unit.clone().filter(|_| measure.per.is_none())
}

/// Factor from a column's unit to that of the measure; 1 for quotients.
pub(crate) fn scale(unit: &str, measure: &Measure) -> f64 {
    if measure.per.is_some() {
        return 1.0;
    }
    let (unit, one) = if measure.aggregate == Aggregate::Rate { units::rate(unit) } else { (unit, 1.0) };
    one * measure.unit.as_ref().and_then(|wanted| units::factor(unit, wanted)).unwrap_or(1.0)
}

/// Combines all values; `None` if there are none, or only one value of a counter.
fn combine(how: Aggregate, sources: Vec<Vec<Series>>) -> Option<f64> {
    if how == Aggregate::Rate {
        // Increase during the time covered, without the gaps of a restarted profiler.
        let rate = |series: &Vec<Series>| {
            let spans = series.iter().filter_map(|series| Some((series.first()?, series.last()?)));
            let (added, time_us) = spans.fold((0.0, 0), |(added, time), (first, last)| {
                (added + last.1 - first.1, time + last.0 - first.0)
            });
            (time_us > 0).then(|| added * 1e6 / time_us as f64)
        };
        let rates: Vec<f64> = sources.iter().filter_map(rate).collect();
        return (!rates.is_empty()).then(|| rates.iter().sum());
    }
    let mut all: Vec<(i64, f64)> = sources.into_iter().flatten().flatten().collect();
    all.sort_by_key(|(at_us, _)| *at_us);
    let last = all.last()?.1;
    let mut values: Vec<f64> = all.into_iter().map(|(_, value)| value).collect();
    values.sort_by(f64::total_cmp);
    let sum: f64 = values.iter().sum();
    Some(match how {
        Aggregate::Mean => sum / values.len() as f64,
        Aggregate::Sum => sum,
        Aggregate::Min => values[0],
        Aggregate::Max => values[values.len() - 1],
        Aggregate::Median => trimtab_stats::sample::median(&values)?,
        Aggregate::Last => last,
        Aggregate::Rate => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_values_become_one() {
        let series = || vec![vec![vec![(0, 1.0), (1_000_000, 5.0)]], vec![vec![(500_000, 9.0)]]];
        for (how, value) in [
            (Aggregate::Mean, 5.0),
            (Aggregate::Sum, 15.0),
            (Aggregate::Min, 1.0),
            (Aggregate::Max, 9.0),
            (Aggregate::Median, 5.0),
            (Aggregate::Last, 5.0),
            (Aggregate::Rate, 4.0),
        ] {
            assert_eq!(combine(how, series()), Some(value), "{how:?}");
        }
        assert_eq!(combine(Aggregate::Mean, Vec::new()), None);
        assert_eq!(combine(Aggregate::Rate, vec![vec![vec![(0, 1.0)]]]), None);
        let restarted =
            vec![vec![(0, 0.0), (1_000_000, 100.0)], vec![(2_000_000, 200.0), (3_000_000, 300.0)]];
        assert_eq!(combine(Aggregate::Rate, vec![restarted]), Some(100.0));
    }
}
