//! The journal without faults: what goes in comes out, across restarts, within its bounds.

use crate::rows::{decision, decision_because, lesson, sample};
use std::sync::mpsc::channel;
use std::sync::{Arc, Barrier};
use trimtab_store::{
    DecisionFilter, LessonRow, MoveRow, NoteRow, Options, Reader, SampleRow, Store, StoreError,
};

fn options(dir: &tempfile::TempDir) -> Options {
    let keep = 40_000; // days: the rows of these tests are from 1970 on
    Options { samples_days: keep, decisions_days: keep, ..Options::new(dir.path().join("state")) }
}

/// All samples in the file, as an admin reads them.
fn samples(dir: &tempfile::TempDir) -> Vec<SampleRow> {
    let file = rusqlite::Connection::open(dir.path().join("state/journal.db")).unwrap();
    let sql = "SELECT time_ms, guest, guest_name, cpu_cores, run_delay, read_bps, write_bps, speed \
               FROM sample_values ORDER BY time_ms, guest";
    let mut rows = file.prepare(sql).unwrap();
    let row = |row: &rusqlite::Row<'_>| {
        Ok(SampleRow {
            time_ms: row.get(0)?,
            guest: row.get(1)?,
            guest_name: row.get(2)?,
            cpu_cores: row.get(3)?,
            run_delay: row.get(4)?,
            read_bytes_per_s: row.get(5)?,
            write_bytes_per_s: row.get(6)?,
            speed: row.get(7)?,
        })
    };
    rows.query_map([], row).unwrap().map(Result::unwrap).collect()
}

/// Asks while what `add` adds is only in memory: the journal's thread is held up by a question that it takes together with this
/// one, and it writes when it has answered both.
fn ask_before_it_is_written<T: Send + 'static>(
    store: &Store,
    add: impl FnOnce(),
    query: impl FnOnce(&Reader<'_>) -> Result<T, StoreError> + Send + 'static,
) -> T {
    let hold = || {
        let gate = Arc::new(Barrier::new(2));
        let held = gate.clone();
        store.read(move |_| Ok([held.wait(), held.wait()]), drop);
        gate
    };
    let first = hold();
    first.wait();
    let second = hold();
    let (sender, receiver) = channel();
    store.read(query, move |answer| sender.send(answer).unwrap());
    first.wait();
    second.wait();
    add();
    second.wait();
    receiver.recv().unwrap().unwrap()
}

#[test]
fn rows_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let note = NoteRow { time_ms: 5, guest: None, text: "override seen".into() };
    {
        let (store, loaded) = Store::open(options(&dir)).unwrap();
        assert_eq!(loaded, trimtab_store::Loaded::default());
        store.record(decision(1, "kept"));
        store.record(decision(2, "pending"));
        (1..=3).for_each(|n| store.learn(lesson(n)));
        store.learn(LessonRow { body: "{}".to_owned(), ..lesson(1) });
        store.note(note.clone());
        store.samples(vec![sample(1000, 1), sample(2000, 1), sample(2000, 2)]);
        assert_eq!(store.health().to_string(), "ok");
    }
    let (store, loaded) = Store::open(options(&dir)).unwrap();
    assert_eq!(loaded.pending, [decision(2, "pending")]);
    let tried_again = LessonRow { body: "{}".to_owned(), ..lesson(1) };
    assert_eq!(loaded.lessons, [lesson(2), lesson(3), tried_again], "the newest last");
    assert_eq!(loaded.last_decision, 2);
    assert_eq!(loaded.warnings, [""; 0]);
    assert_eq!(store.read_now(|r| r.notes(None, 10)).unwrap(), [note]);
    assert_eq!(samples(&dir), [sample(1000, 1), sample(2000, 1), sample(2000, 2)]);
}

#[test]
fn decisions_are_filtered_and_waiting_ones_count() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(options(&dir)).unwrap();
    for id in 1..=20 {
        store.record(decision(id, if id == 20 { "pending" } else { "reverted" }));
    }
    let ids = |filter: DecisionFilter| {
        let rows = store.read_now(move |r| r.decisions(&filter)).unwrap();
        rows.iter().map(|row| row.id).collect::<Vec<_>>()
    };
    let all = DecisionFilter::default();
    assert_eq!(ids(all.clone()).len(), 20);
    assert_eq!(ids(DecisionFilter { limit: 3, ..all.clone() }), [20, 19, 18]);
    assert_eq!(ids(DecisionFilter { since_ms: Some(decision(19, "").time_ms), ..all.clone() }), [20, 19]);
    let touched =
        DecisionFilter { guest: Some("99999999-2222-3333-4444-555555555555".into()), ..all.clone() };
    assert_eq!(ids(touched).len(), 20);
    let only = |verdict: &str| DecisionFilter { verdict: Some(verdict.into()), ..Default::default() };
    assert_eq!((ids(only("pending")), ids(only("kept"))), (vec![20], vec![]));
    let unknown = DecisionFilter { guest: Some("00000000-2222-3333-4444-555555555555".into()), ..all };
    assert!(ids(unknown).is_empty());
    assert_eq!(store.read_now(|r| r.decision(7)).unwrap(), Some(decision(7, "reverted")));
    assert_eq!(store.read_now(|r| r.decision(21)).unwrap(), None);
    store.flush().unwrap();
    let pending = only("pending");
    let closed = || store.record(decision(20, "kept"));
    assert_eq!(ask_before_it_is_written(&store, closed, move |reader| reader.decisions(&pending)), []);
    let again = || store.record(decision(20, "reverted"));
    let found = ask_before_it_is_written(&store, again, |reader| reader.decision(20));
    assert_eq!(found, Some(decision(20, "reverted")));
    assert_eq!(store.read_now(|reader| reader.decisions(&Default::default())).unwrap()[0].id, 20);
}

#[test]
fn a_move_is_written_when_it_begins_and_again_when_it_ends() {
    let dir = tempfile::tempdir().unwrap();
    let row = |n: i64, body: &str| MoveRow {
        id: format!("a-1-{n}"),
        time_ms: n,
        guest: "g".to_owned(),
        body: body.to_owned(),
    };
    {
        let (store, _) = Store::open(options(&dir)).unwrap();
        (1..=3).for_each(|n| store.record_move(row(n, "begun")));
        store.flush().unwrap();
        let waiting = ask_before_it_is_written(
            &store,
            || store.record_move(row(2, "over")),
            |reader| reader.moves(2, 10),
        );
        assert_eq!(waiting, [row(3, "begun"), row(2, "over")]);
        assert_eq!(store.read_now(|reader| reader.moves(0, 1)).unwrap(), [row(3, "begun")]);
    }
    let (_, loaded) = Store::open(options(&dir)).unwrap();
    assert_eq!(loaded.moves, [row(3, "begun"), row(2, "over"), row(1, "begun")]);
}

#[test]
fn notes_are_filtered_and_waiting_ones_count() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(options(&dir)).unwrap();
    let note =
        |n: i64, guest: &str| NoteRow { time_ms: n, guest: Some(guest.to_owned()), text: n.to_string() };
    store.note(note(1, "a"));
    store.note(note(2, "b"));
    store.flush().unwrap();
    let more = || (3..=4).for_each(|n| store.note(note(n, if n == 3 { "a" } else { "b" })));
    let both = ask_before_it_is_written(&store, more, |reader| {
        Ok([reader.notes(None, 3)?, reader.notes(Some("a"), 3)?])
    });
    let times = both.map(|notes| notes.iter().map(|note| note.time_ms).collect::<Vec<_>>());
    assert_eq!(times, [vec![4, 3, 2], vec![3, 1]]);
}

/// As if the daemon had run until then.
fn aged_to(dir: &tempfile::TempDir, time_ms: i64) {
    let file = rusqlite::Connection::open(dir.path().join("state/journal.db")).unwrap();
    file.execute("INSERT OR REPLACE INTO meta(key, value) VALUES('aged_to', ?1)", [time_ms]).unwrap();
}

#[test]
fn rows_grow_old_but_the_newest_decisions_stay() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(Options { samples_days: 1, decisions_days: 1, ..options(&dir) }).unwrap();
    store.samples((0..100).map(|n| sample(n, 1)).collect());
    for id in 1..=300 {
        store.record(decision(id, "kept"));
    }
    store.flush().unwrap();
    drop(store); // the next start looks after the file at once
    aged_to(&dir, i64::MAX);
    let (store, _) = Store::open(Options { samples_days: 1, decisions_days: 1, ..options(&dir) }).unwrap();
    let left = || {
        store.flush().unwrap();
        let samples = samples(&dir).iter().filter(|row| row.guest == sample(0, 1).guest).count();
        (samples, store.read_now(|reader| reader.decisions(&DecisionFilter::default())).unwrap())
    };
    // Each look takes a bounded bite.
    for _ in 0..500 {
        store.samples((0..5000).map(|n| sample(n, 2)).collect());
        let (samples, decisions) = left();
        if samples == 0 && decisions.len() <= 100 {
            let ids: Vec<_> = decisions.iter().map(|row| row.id).collect();
            assert_eq!((ids.len(), ids[0], ids[99]), (100, 300, 201), "{ids:?}");
            return;
        }
    }
    panic!("{} samples, {} decisions", left().0, left().1.len());
}

#[test]
fn a_start_with_a_clock_that_is_years_ahead_takes_no_history_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let then = decision(0, "").time_ms; // years before the clock of this machine
    {
        let (store, _) = Store::open(options(&dir)).unwrap();
        store.samples((0..100).map(|n| sample(then + n, 1)).collect());
        (1..=300).for_each(|id| store.record(decision(id, "kept")));
        store.note(NoteRow { time_ms: then, ..Default::default() });
    }
    let file = rusqlite::Connection::open(dir.path().join("state/journal.db")).unwrap();
    aged_to(&dir, then + 300_000);
    let count = |table: &str| -> i64 {
        file.query_row(&format!("SELECT count(*) FROM {table}"), [], |row| row.get(0)).unwrap()
    };
    for _ in 0..3 {
        let (store, _) =
            Store::open(Options { samples_days: 1, decisions_days: 1, ..options(&dir) }).unwrap();
        // Enough to be looked after before the minute is over, with the wrong time in them.
        store.samples((0..5000).map(|n| sample(then + 86_400_000_000 + n, 1)).collect());
        store.flush().unwrap();
    }
    assert_eq!((count("decisions"), count("notes"), count("samples")), (300, 1, 5100));
}

#[test]
fn a_reader_that_never_ends_costs_samples_but_no_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(options(&dir)).unwrap();
    store.record(decision(1, "kept"));
    store.flush().unwrap();
    let reader = rusqlite::Connection::open(dir.path().join("state/journal.db")).unwrap();
    reader.execute_batch("BEGIN; SELECT * FROM decisions").unwrap();
    let log = || std::fs::metadata(dir.path().join("state/journal.db-wal")).unwrap().len();
    for id in 2..400 {
        store.samples((0..2000).map(|guest| sample(id * 5000, guest)).collect());
        store.flush().unwrap();
        if store.health().lost.samples > 0 {
            break;
        }
    }
    let size = log();
    assert!(
        store.health().lost.samples > 0 && (4 << 20..6 << 20).contains(&size),
        "{size} {}",
        store.health()
    );
    assert!(store.health().to_string().contains("another program reads the journal"), "{}", store.health());
    reader.execute_batch("COMMIT").unwrap();
    let lost = store.health().lost;
    store.samples(vec![sample(1_000_000_000, 1)]);
    store.flush().unwrap();
    assert_eq!(store.health().lost, lost);
    assert!(log() < 2 << 20, "{}", log());
}

#[test]
fn a_second_store_is_refused_by_name_and_pid() {
    let dir = tempfile::tempdir().unwrap();
    let first = Store::open(options(&dir)).unwrap();
    let error = Store::open(options(&dir)).unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, StoreError::InUse { pid: Some(pid), .. } if pid == std::process::id()), "{text}");
    assert!(text.contains("state/journal.db") && text.contains(&std::process::id().to_string()), "{text}");
    drop(first);
    Store::open(options(&dir)).unwrap();
}

#[test]
fn a_newer_schema_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    drop(Store::open(options(&dir)).unwrap());
    let file = dir.path().join("state/journal.db");
    rusqlite::Connection::open(&file).unwrap().pragma_update(None, "user_version", 99).unwrap();
    let before = std::fs::read(&file).unwrap();
    let error = Store::open(options(&dir)).unwrap_err();
    assert!(matches!(error, StoreError::Newer { found: 99, .. }), "{error}");
    assert_eq!(std::fs::read(&file).unwrap(), before);
}

#[test]
fn the_size_is_bounded_and_the_newest_rows_stay() {
    let dir = tempfile::tempdir().unwrap();
    let limit = 8 << 20;
    let options = Options { max_bytes: limit, ..options(&dir) };
    let (store, _) = Store::open(options.clone()).unwrap();
    let mut largest = 0;
    for id in 1..=1000 {
        store.record(decision_because(id, "kept", &"x".repeat(6000)));
        store.samples((0..100).map(|guest| sample(id as i64 * 5000, guest)).collect());
        if id % 50 == 0 {
            store.flush().unwrap();
            let files = std::fs::read_dir(&options.state_dir).unwrap();
            largest = files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>().max(largest);
        }
    }
    assert!(largest <= limit, "{largest} bytes");
    assert!(largest > limit / 4, "the limit was never near: {largest} bytes");
    assert_eq!(store.health().to_string(), "ok");
    assert_eq!(store.read_now(|reader| reader.decisions(&Default::default())).unwrap()[0].id, 1000);
    assert!(store.read_now(|r| r.decision(950)).unwrap().is_some());
}

#[test]
fn speeds_are_thinned_out_to_the_points_asked_for() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(options(&dir)).unwrap();
    let at = |time_ms, guest, speed| SampleRow { speed, ..sample(time_ms, guest) };
    let first = (0..100).map(|n| at(1000 + n * 10, 1, Some(if n < 50 { 0.25 } else { 0.75 })));
    // The second guest is idle, then slow, then gone.
    let second = [at(1000, 2, None), at(1510, 2, Some(0.1)), at(1520, 2, Some(0.3))];
    store.samples(first.chain(second).collect());
    store.flush().unwrap();
    let ask = |guest: Option<u32>, within: std::ops::Range<i64>, points| {
        let guest = guest.map(|n| sample(0, n).guest);
        let rows = store.read_now(move |reader| reader.speeds(guest.as_deref(), within, points)).unwrap();
        rows.into_iter().map(|row| (row.guest_name, row.points)).collect::<Vec<_>>()
    };
    let of = |name: &str, points: &[(i64, f64)]| (name.to_owned(), points.to_vec());
    let first = of("guest1", &[(1245, 0.25), (1745, 0.75)]);
    assert_eq!(ask(None, 1000..2000, 2), [first.clone(), of("guest2", &[(1515, 0.2)])]);
    assert_eq!(ask(Some(1), 1000..2000, 2), [first]);
    assert_eq!(ask(Some(1), 1000..1020, 10), [of("guest1", &[(1000, 0.25), (1010, 0.25)])]);
    assert_eq!(
        (ask(None, 2000..2000, 2), ask(None, std::ops::Range { start: 3000, end: 2000 }, 0)),
        (vec![], vec![])
    );
}
