//! Offers the output of each tool as an SQL table: `SELECT * FROM vmstat WHERE run = 7`. Lines are parsed during the query, and only
//! for the runs it selects.

use crate::records::{self, Rows};
use crate::samples;
use crate::spec::tables::{COMMON, Table};
use crate::tools::RowBuilder;
use rusqlite::types::Value;
use rusqlite::vtab::{
    Context, Filters, IndexConstraintOp, IndexInfo, Module, VTab, VTabConnection, VTabCursor,
};
use rusqlite::{Connection, Error, Result, ffi};
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ffi::{CStr, CString, c_int};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Positions in [`COMMON`].
const BATCH: c_int = 0;
const RUN: c_int = 1;
/// How many lines to search for column names that the output defines.
const DISCOVERY_LINES: i64 = 400;

/// Name and columns of a table.
#[derive(Clone, Debug)]
pub(crate) struct TableSchema {
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
}

/// Where the rows of a table come from.
struct Source {
    path: PathBuf,
    name: String,
    columns: Vec<String>,
    /// By batch, since two files may use the same name for different patterns.
    tables: BTreeMap<i64, Table>,
}

/// Adds a table for each tool that has lines in the store.
pub(crate) fn add_tables(store: &Connection, path: &Path) -> Result<Vec<TableSchema>> {
    let mut sources: BTreeMap<String, BTreeMap<i64, Table>> = BTreeMap::new();
    let mut select =
        store.prepare("SELECT DISTINCT batch, tool FROM process WHERE tool NOT NULL ORDER BY batch")?;
    let rows = select.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let mut experiment = None;
    for row in rows {
        let (batch, tool): (i64, String) = row?;
        if experiment.as_ref().is_none_or(|(of, _)| *of != batch) {
            let spec = samples::batch(store, Some(batch)).and_then(|batch| batch.experiment());
            experiment = Some((batch, spec.map(|spec| spec.tables).unwrap_or_default()));
        }
        if let Some(table) = experiment.as_ref().and_then(|(_, tables)| tables.get(&tool)) {
            sources.entry(tool).or_default().insert(batch, table.clone());
        }
    }
    let mut known = Vec::new();
    for (name, tables) in sources {
        let mut columns: Vec<String> = tables.values().flat_map(Table::columns).collect();
        if columns.is_empty() {
            columns = discover_columns(store, &name, &tables)?;
        }
        let mut seen: Vec<String> = COMMON.iter().map(|name| (*name).to_owned()).collect();
        columns.retain(|column| {
            let is_new = !seen.iter().any(|other| other.eq_ignore_ascii_case(column));
            seen.push(column.clone());
            is_new
        });
        known.push(TableSchema {
            name: name.clone(),
            columns: COMMON.iter().map(|name| (*name).to_owned()).chain(columns.clone()).collect(),
        });
        const MODULE: Module<Lines> = Module::eponymous_only_module();
        let source = Source { path: path.to_owned(), name: name.clone(), columns, tables };
        store.create_module(name.as_str(), &MODULE, Some(Arc::new(source)))?;
    }
    Ok(known)
}

/// The columns that the first lines define.
fn discover_columns(store: &Connection, name: &str, tables: &BTreeMap<i64, Table>) -> Result<Vec<String>> {
    let mut row = RowBuilder::open();
    for (batch, table) in tables.iter().rev().take(8) {
        for process in records::processes(store, name, Some(*batch), None)?.iter().take(4) {
            let mut parser = table.parser(&process.command);
            for (_, _, is_error, line) in records::lines(store, process.id, 1, DISCOVERY_LINES)? {
                parser.stream(is_error);
                parser.line(&line, &mut row);
            }
            parser.end(&mut row);
        }
    }
    Ok(row.columns().to_vec())
}

/// The virtual table.
#[repr(C)]
struct Lines {
    /// Base class. Must be first.
    base: ffi::sqlite3_vtab,
    store: Connection,
    source: Arc<Source>,
}

// SAFETY: only SQLite follows the pointers in `base`, on the thread that has the connection.
unsafe impl Send for Lines {}

// SAFETY: the structure begins with `sqlite3_vtab` and has C's layout.
unsafe impl VTab for Lines {
    type Aux = Arc<Source>;
    type Cursor<'vtab> = Cursor<'vtab>;

    fn connect(
        _: &mut VTabConnection,
        source: Option<&Arc<Source>>,
        _module: &str,
        _database: &str,
        _table: &str,
        _arguments: &[&str],
    ) -> Result<(Cow<'static, CStr>, Self)> {
        let Some(source) = source else { return Err(Error::InvalidQuery) };
        let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
        let names = COMMON.iter().copied().chain(source.columns.iter().map(String::as_str));
        let sql = format!("CREATE TABLE x({})", names.map(quoted).collect::<Vec<_>>().join(", "));
        let sql = CString::new(sql).map_err(|_| Error::InvalidQuery)?;
        let store =
            crate::store::open(&source.path).map_err(|failure| Error::ModuleError(failure.to_string()))?;
        let table = Self { base: ffi::sqlite3_vtab::default(), store, source: source.clone() };
        Ok((Cow::Owned(sql), table))
    }

    /// Lets queries for one run or batch read only its lines.
    fn best_index(&self, info: &mut IndexInfo) -> Result<bool> {
        let mut found = 0;
        let mut arguments = 0;
        for wanted in [BATCH, RUN] {
            for (constraint, mut usage) in info.constraints_and_usages() {
                let is_match = constraint.column() == wanted
                    && constraint.operator() == IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ
                    && constraint.is_usable();
                if is_match && found & (1 << wanted) == 0 {
                    found |= 1 << wanted;
                    arguments += 1;
                    usage.set_argv_index(arguments);
                }
            }
        }
        info.set_idx_num(found);
        info.set_estimated_cost(if found & (1 << RUN) != 0 { 1e3 } else { 1e6 });
        Ok(true)
    }

    fn open(&self) -> Result<Cursor<'_>> {
        Ok(Cursor {
            base: ffi::sqlite3_vtab_cursor::default(),
            store: &self.store,
            source: &self.source,
            left: VecDeque::new(),
            runs: Vec::new(),
            places: BTreeMap::new(),
            row: None,
            number: 0,
        })
    }
}

/// When a run of a batch was measured.
struct Span {
    from_us: i64,
    to_us: i64,
    run: i64,
}

#[repr(C)]
struct Cursor<'vtab> {
    /// Base class. Must be first.
    base: ffi::sqlite3_vtab_cursor,
    store: &'vtab Connection,
    source: &'vtab Source,
    /// By batch.
    left: VecDeque<Rows>,
    /// By their start.
    runs: Vec<Span>,
    /// Where each run is among these.
    places: BTreeMap<i64, usize>,
    row: Option<Vec<Value>>,
    number: i64,
}

impl Cursor<'_> {
    /// The run at that time, if there was one.
    fn run_at(&self, at_us: i64) -> Option<&Span> {
        let next = self.runs.partition_point(|span| span.from_us < at_us);
        self.runs.get(next.checked_sub(1)?).filter(|span| at_us <= span.to_us)
    }
}

// SAFETY: the structure begins with `sqlite3_vtab_cursor` and has C's layout.
unsafe impl VTabCursor for Cursor<'_> {
    fn filter(&mut self, index: c_int, _: Option<&CStr>, arguments: &Filters<'_>) -> Result<()> {
        let mut arguments = arguments.iter().map(|value| value.as_i64().ok());
        let mut argument =
            |column: c_int| (index & (1 << column) != 0).then(|| arguments.next().flatten().unwrap_or(-1));
        let (batch, run) = (argument(BATCH), argument(RUN));
        let mut select = self.store.prepare_cached(
            "SELECT started_us, ended_us, id FROM run \
             WHERE ended_us NOT NULL AND (?1 IS NULL OR batch = ?1) AND id BETWEEN ?2 AND ?3 ORDER BY started_us",
        )?;
        let span =
            |row: &rusqlite::Row<'_>| Ok(Span { from_us: row.get(0)?, to_us: row.get(1)?, run: row.get(2)? });
        let values = (batch, run.unwrap_or(i64::MIN), run.unwrap_or(i64::MAX));
        self.runs = select.query_map(values, span)?.collect::<Result<_>>()?;
        self.places = self.runs.iter().enumerate().map(|(place, span)| (span.run, place)).collect();
        drop(select);
        let window = run.map(|_| self.runs.first().map_or((0, 0), |span| (span.from_us, span.to_us)));
        self.left.clear();
        for (of, table) in &self.source.tables {
            if batch.is_some_and(|batch| batch != *of) {
                continue;
            }
            let processes = records::processes(self.store, &self.source.name, Some(*of), run)?;
            let (own, spanning): (Vec<_>, Vec<_>) =
                processes.into_iter().partition(|process| process.run.is_some());
            let rows =
                |processes, window| Rows::new(table.clone(), self.source.columns.clone(), processes, window);
            self.left.extend([rows(own, None), rows(spanning, window)]);
        }
        self.number = 0;
        self.next()
    }

    fn next(&mut self) -> Result<()> {
        self.number += 1;
        self.row = None;
        while let Some(rows) = self.left.front_mut() {
            let Some((record, process)) = rows.next(self.store)? else {
                self.left.pop_front();
                continue;
            };
            let (batch, of_run, node) = (process.batch, process.run, process.node.clone());
            let span = match of_run {
                Some(run) => self.places.get(&run).map(|place| &self.runs[*place]),
                None => self.run_at(record.at_us),
            };
            let seconds = span.map(|span| (record.at_us - span.from_us) as f64 / 1e6);
            let run = of_run.or(span.map(|span| span.run));
            let common = [batch.into(), run.into(), node.into(), record.at_us.into(), seconds.into()];
            self.row = Some(common.into_iter().chain(record.cells).collect());
            break;
        }
        Ok(())
    }

    fn eof(&self) -> bool {
        self.row.is_none()
    }

    fn column(&self, context: &mut Context, index: c_int) -> Result<()> {
        let cell = self.row.as_ref().and_then(|row| row.get(usize::try_from(index).ok()?));
        context.set_result(cell.unwrap_or(&Value::Null))
    }

    fn rowid(&self) -> Result<i64> {
        Ok(self.number)
    }
}
