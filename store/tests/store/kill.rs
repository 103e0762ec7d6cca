//! kill -9 of a writer at any moment: the file stays sound and nothing that was written is lost.
//!
//! The writer is this test binary, run again with an environment variable.

use crate::rows::{decision, lesson, sample};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use trimtab_store::{Options, Store};

const DIR: &str = "TRIMTAB_TEST_WRITER_DIR";
const FIRST: &str = "TRIMTAB_TEST_WRITER_FIRST";

fn options(dir: &Path) -> Options {
    let timeout = Duration::from_secs(60);
    Options { timeout, samples_days: 40_000, decisions_days: 40_000, ..Options::new(dir.join("state")) }
}

/// Not a test by itself: the process to be killed. Says every number once it is written.
#[test]
fn writer() {
    let Some(dir) = std::env::var_os(DIR).map(PathBuf::from) else { return };
    let first: u64 = std::env::var(FIRST).unwrap().parse().unwrap();
    let (store, _) = Store::open(options(&dir)).unwrap();
    for n in first..u64::MAX {
        store.record(decision(n, "pending"));
        store.record(decision(n, "kept"));
        store.learn(lesson(n as u32));
        store.samples((0..50).map(|guest| sample(n as i64, guest)).collect());
        if n % 3 == 0 {
            store.flush().unwrap();
            // Whole lines: a kill must not leave half of one, which would be no number.
            std::io::stderr().write_all(format!("{n}\n").as_bytes()).unwrap();
        }
    }
}

/// Lets a writer run until it has said a few numbers and then some, kills it, returns the last.
fn killed_writer(dir: &Path, first: u64, lines: usize, then: Duration) -> u64 {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "kill::writer", "--nocapture"]);
    command.env(DIR, dir).env(FIRST, first.to_string()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut warnings: Vec<u64> = Vec::new();
    let mut kill_at = None;
    for line in BufReader::new(child.stderr.take().unwrap()).lines() {
        let line = line.unwrap();
        warnings.push(line.parse().unwrap_or_else(|_| panic!("{line}")));
        if warnings.len() == lines {
            kill_at = Some(Instant::now() + then);
        }
        if kill_at.is_some_and(|at| Instant::now() >= at) {
            child.kill().unwrap();
            kill_at = None;
        }
    }
    child.wait().unwrap();
    *warnings.last().unwrap()
}

/// One test at a time: a process that is just being started still has every file of this one, locks included, until it runs
/// its own program, so that a store which another test has closed would be in use for a moment longer.
fn turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn what_was_written_survives_kill_9() {
    let _turn = turn();
    let dir = tempfile::tempdir().unwrap();
    let mut first = 1;
    for round in 0..12 {
        let last = killed_writer(dir.path(), first, 1 + round * 3, Duration::from_millis(7 * round as u64));
        let conn = rusqlite::Connection::open(dir.path().join("state/journal.db")).unwrap();
        let verdict: String = conn.query_row("PRAGMA integrity_check", [], |row| row.get(0)).unwrap();
        assert_eq!(verdict, "ok", "round {round}");
        drop(conn);

        let (store, loaded) = Store::open(options(dir.path())).unwrap();
        assert_eq!(loaded.warnings, [""; 0]);
        let rows = store.read_now(|reader| reader.decisions(&Default::default())).unwrap();
        for n in first..=last {
            assert!(rows.contains(&decision(n, "kept")), "round {round}: decision {n} was written");
            assert!(loaded.lessons.contains(&lesson(n as u32)), "round {round}: lesson {n} was written");
        }
        assert!(loaded.last_decision >= last);
        first = loaded.last_decision + 1;
    }
    assert!(first > 200, "the writers never got anywhere: {first}");
}

#[test]
fn a_second_process_is_refused_and_the_dead_one_is_not_in_the_way() {
    let _turn = turn();
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(options(dir.path())).unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "kill::writer", "--nocapture"]).env(DIR, dir.path()).env(FIRST, "1");
    let refused = command.output().unwrap();
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success());
    assert!(text.contains("InUse") && text.contains(&std::process::id().to_string()), "{text}");
    drop(store);
    killed_writer(dir.path(), 1, 1, Duration::ZERO);
    Store::open(options(dir.path())).unwrap();
}
