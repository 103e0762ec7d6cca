//! One run: the `before` commands, the measured commands, the `after` commands, and the figures that result.

use super::processes::{BatchError, Job, Process, Processes, Role, WaitResult};
use crate::clock;
use crate::measure::{self, Figure, Window};
use crate::plan::{self, NodeCommand};
use crate::remote::Stop;
use crate::spec::Experiment;
use crate::spec::file::Arm;
use crate::spec::template::Names;
use crate::store::Writer;
use indexmap::IndexMap;
use rusqlite::Connection;
use std::time::{Duration, Instant};

/// How long to wait for commands that were told to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const TERM: i32 = 15;

/// A run that is due: its arm, factors and repetition.
#[derive(Clone, Debug)]
pub(crate) struct PlannedRun {
    pub(crate) arm: String,
    /// What the arm sets.
    pub(crate) setting: Arm,
    pub(crate) params: Names,
    /// From 1.
    pub(crate) repetition: u32,
}

/// Result of one attempt at a run.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Every measure has its figure.
    Done(IndexMap<String, f64>),
    Failed(String),
    /// A value could not be read. Never retried: that would select the runs whose values happen to be readable.
    Unreadable(String),
    /// A node failed, not the run.
    Lost(String),
}

/// Everything needed to make runs and store their results.
pub(crate) struct Runner<'a> {
    pub(crate) experiment: &'a Experiment,
    pub(crate) processes: Processes,
    pub(crate) writer: Writer,
    /// For reading.
    pub(crate) store: Connection,
    pub(crate) batch: i64,
    /// Number and position of the last run.
    pub(crate) run: i64,
    pub(crate) position: i64,
}

impl Runner<'_> {
    /// Makes one attempt at a run and stores the result.
    pub(crate) fn attempt(&mut self, planned: &PlannedRun, attempt: u32) -> Result<Outcome, Stop> {
        self.run += 1;
        self.position += 1;
        let (run, batch, position, began_us) = (self.run, self.batch, self.position, clock::now_us());
        let (arm, params) =
            (planned.arm.clone(), serde_json::Value::from(planned.params.clone()).to_string());
        let repetition = planned.repetition;
        let sql = "INSERT INTO run (id, batch, arm, params, repetition, position, attempt, state, started_us) \
                   VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, 'running', ?8)";
        let row = (run, batch, arm, params, repetition, position, attempt, began_us);
        self.writer.execute(sql, row);
        let loads =
            plan::loads(self.experiment, &planned.arm, &planned.setting, &planned.params).unwrap_or_default();
        let mut outcome = match self.apply_arm(&planned.setting) {
            Ok(()) => self.execute(&loads)?,
            Err(BatchError::Node(why)) => Err(Outcome::Failed(format!("not set: {why}"))),
            Err(BatchError::Stop(stop)) => return Err(stop),
        };
        match self.revert_arm(&planned.setting) {
            Ok(()) => {}
            Err(BatchError::Node(why)) => {
                let left = format!("not put back: {why}");
                outcome = Err(match outcome {
                    Err(Outcome::Failed(first)) => Outcome::Failed(format!("{first}; {left}")),
                    Err(Outcome::Lost(first)) => Outcome::Lost(format!("{first}; {left}")),
                    _ => Outcome::Failed(left),
                });
            }
            Err(BatchError::Stop(stop)) => return Err(stop),
        }
        let (outcome, window) = match outcome {
            Ok((from_us, to_us)) => {
                let window = Window { run, batch, from_us, to_us };
                (self.figures(window)?, Some((from_us, to_us)))
            }
            Err(outcome) => (outcome, None),
        };
        let (state, why) = match &outcome {
            Outcome::Done(_) => ("done", None),
            Outcome::Failed(why) | Outcome::Unreadable(why) => ("failed", Some(why.clone())),
            Outcome::Lost(why) => ("lost", Some(why.clone())),
        };
        let (from_us, to_us) = window.unwrap_or((began_us, clock::now_us()));
        let sql = "UPDATE run SET state = ?2, why = ?3, started_us = ?4, ended_us = ?5 WHERE id = ?1";
        self.writer.execute(sql, (run, state, why, from_us, to_us));
        Ok(outcome)
    }

    /// Runs the commands to the end. Returns when the measured part began and ended, by the head node's clock.
    fn execute(&mut self, loads: &[NodeCommand]) -> Result<Result<(i64, i64), Outcome>, Stop> {
        let job = |load: &NodeCommand, command: &String| Job {
            node: load.node.clone(),
            role: Role::Load,
            run: Some(self.run),
            tool: None,
            command: command.clone(),
        };
        let before: Vec<Job> =
            loads.iter().filter_map(|load| Some(job(load, load.before.as_ref()?))).collect();
        let after: Vec<Job> = loads.iter().filter_map(|load| Some(job(load, load.after.as_ref()?))).collect();
        let of = |load: &NodeCommand| &self.experiment.file.run[load.run];
        let tool = |load: &NodeCommand| {
            let run = of(load);
            run.parse.clone().or(run.record.as_ref().map(|_| "output".to_owned()))
        };
        let measured =
            loads.iter().map(|load| Job { tool: tool(load), ..job(load, &load.command) }).collect();
        let background: Vec<bool> = loads.iter().map(|load| of(load).background).collect();
        let timeouts: Vec<Duration> = loads.iter().map(|load| of(load).timeout).collect();
        let limits = vec![timeouts.iter().max().copied().unwrap_or_default(); loads.len()];

        let (prepared, mut result) = self.run_jobs(before, &[], &limits)?;
        let mut processes = Vec::new();
        if result.is_ok() {
            (processes, result) = self.run_jobs(measured, &background, &timeouts)?;
        }
        let (cleaned, tidy) = self.run_jobs(after, &[], &limits)?;
        for done in [&prepared, &processes, &cleaned] {
            self.processes.done(done);
        }
        let wanted = || processes.iter().zip(&background).filter(|(_, background)| !**background);
        let from_us = wanted().filter_map(|(process, _)| process.started_us).min();
        let to_us = wanted().filter_map(|(process, _)| Some(process.ended.as_ref()?.0)).max();
        Ok(result.and(tidy).map(|()| (from_us.unwrap_or_default(), to_us.unwrap_or_default())))
    }

    /// Starts all jobs at once, waits for those in the foreground, then stops the background ones. A background job that fails early
    /// fails the run, because the others were measured without it.
    fn run_jobs(
        &mut self,
        jobs: Vec<Job>,
        background: &[bool],
        timeouts: &[Duration],
    ) -> Result<(Vec<Process>, Result<(), Outcome>), Stop> {
        let mut processes: Vec<Process> = jobs.into_iter().map(|job| self.processes.start(job)).collect();
        let is_foreground = |at: usize| !background.get(at).copied().unwrap_or(false);
        let mut result = Ok(());
        let begin = Instant::now();
        let (mut stopping, mut stop_deadline) = (false, begin);
        loop {
            // The shortest timeout of the jobs that still run.
            let waited = processes.iter().zip(timeouts).enumerate();
            let limits = waited.filter(|(at, (process, _))| process.ended.is_none() && is_foreground(*at));
            let timeout = limits.map(|(_, (_, timeout))| *timeout).min().unwrap_or_default();
            let deadline = if stopping { stop_deadline } else { begin + timeout };
            let runs =
                |(at, process): (usize, &Process)| process.ended.is_none() && (stopping || is_foreground(at));
            let failed = |(at, process): &(usize, &Process)| {
                (is_foreground(*at) || !stopping) && process.ended.is_some() && !process.succeeded()
            };
            if result.is_ok()
                && let Some((_, process)) = processes.iter().enumerate().find(failed)
            {
                let detail =
                    self.last_output_line(process)?.map(|detail| format!(": {detail}")).unwrap_or_default();
                result = Err(Outcome::Failed(process.outcome() + &detail));
            }
            let waits = processes.iter().enumerate().any(runs);
            let is_late = waits && Instant::now() >= deadline;
            if stopping && (!waits || is_late) || processes.iter().all(|process| process.ended.is_some()) {
                return Ok((processes, result));
            }
            if !stopping && (!waits || is_late || result.is_err()) {
                if is_late && result.is_ok() {
                    result = Err(Outcome::Failed(format!("took longer than {timeout:?}")));
                }
                for process in processes.iter().filter(|process| process.ended.is_none()) {
                    self.processes.remotes.signal(&process.job.node, process.id, TERM);
                }
                (stopping, stop_deadline) = (true, Instant::now() + STOP_TIMEOUT);
                continue;
            }
            if let WaitResult::NodeLost { node, why } = self.processes.wait(&mut processes, deadline)? {
                result = Err(Outcome::Lost(format!("{node} was lost: {why}")));
            }
        }
    }

    /// The last line a failed process printed, preferably on standard error.
    pub(super) fn last_output_line(&self, process: &Process) -> Result<Option<String>, Stop> {
        self.writer.flush().map_err(|_| Stop::StoreBroken)?;
        let sql =
            "SELECT substr(text, 1, 300) FROM line WHERE process = ?1 ORDER BY stream DESC, n DESC LIMIT 1";
        let text = |row: &rusqlite::Row<'_>| Ok(crate::records::text(row.get_ref(0)?).trim().to_owned());
        Ok(self.store.query_row(sql, [process.id], text).ok())
    }

    /// Computes and stores the figures of a successful run.
    fn figures(&mut self, window: Window) -> Result<Outcome, Stop> {
        self.writer.flush().map_err(|_| Stop::StoreBroken)?;
        let figures = measure::figures(&self.store, self.experiment, window);
        self.store_figures(window.run, figures.clone());
        let is_unreadable =
            figures.values().any(|figure| figure.as_ref().is_err_and(|why| why.is_unreadable));
        let mut values = IndexMap::new();
        for (name, figure) in figures {
            match figure {
                Ok(value) => values.insert(name, value),
                Err(why) if is_unreadable => {
                    return Ok(Outcome::Unreadable(format!("no figure for {name}: {why}")));
                }
                Err(why) => return Ok(Outcome::Failed(format!("no figure for {name}: {why}"))),
            };
        }
        Ok(Outcome::Done(values))
    }

    fn store_figures(&self, run: i64, figures: IndexMap<String, Figure>) {
        let measures = measure::measures(self.experiment);
        let parser = |name: &str| {
            let table = measures[name].metric.split('.').next().unwrap_or_default().to_owned();
            let version = self.experiment.tables.get(&table).map_or(1, crate::spec::tables::Table::version);
            (table, version)
        };
        let rows: Vec<_> = figures.into_iter().map(|(name, figure)| (parser(&name), name, figure)).collect();
        self.writer.run(move |store| {
            let mut insert =
                store.prepare_cached("INSERT OR REPLACE INTO summary VALUES (?1, ?2, ?3, ?4, ?5, ?6)")?;
            for ((table, version), name, figure) in rows {
                let why = figure.as_ref().err().map(ToString::to_string);
                insert.execute((run, name, table, version, figure.as_ref().ok(), why))?;
            }
            Ok(())
        });
    }
}
