//! Journals and mirrors of earlier daemons: everything in them is found again, and what only the next start needed is handed
//! out until it is safe elsewhere.

use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use trimtab_store::{Legacy, Loaded, Options, OriginalRow, OverrideRow, Store};

const SHARES: &str = "01010101-0101-0101-0101-010101010101";
const THREAD: &str = "07070707-0707-0707-0707-070707070707";
const ADMIN: &str = "02020202-0202-0202-0202-020202020202";

/// A state directory with a journal of schema 4 in it, and a runtime directory beside it.
fn earlier(dir: &Path) -> Options {
    let options = Options { legacy_dir: Some(dir.join("run")), ..Options::new(dir.join("state")) };
    fs::create_dir_all(&options.state_dir).unwrap();
    fs::create_dir_all(dir.join("run")).unwrap();
    let journal = rusqlite::Connection::open(options.state_dir.join("journal.db")).unwrap();
    journal.pragma_update_and_check(None, "journal_mode", "WAL", |_| Ok(())).unwrap();
    journal.execute_batch(include_str!("../schema4.sql")).unwrap();
    options
}

/// What the journal has.
fn legacy() -> Legacy {
    let original = |guest: &str, knob: &str, value: &str, set: &str, restore_to: Option<&str>| OriginalRow {
        guest: guest.to_owned(),
        guest_name: "g".to_owned(),
        pid: Some(7),
        knob: knob.to_owned(),
        value: value.to_owned(),
        set: set.to_owned(),
        restore_to: restore_to.map(str::to_owned),
    };
    let shares = r#"{"shares":1024}"#;
    Legacy {
        originals: vec![
            original(SHARES, "cpu.shares", shares, r#"{"shares":4096}"#, Some(shares)),
            original(THREAD, "iothread2.affinity", r#"{"cpus":"0-3"}"#, r#"{"cpus":"3"}"#, None),
        ],
        overrides: vec![OverrideRow {
            guest: ADMIN.to_owned(),
            guest_name: "h".to_owned(),
            pid: None,
            family: "priority".to_owned(),
            why: "cpu.shares was set to 7 by somebody else".to_owned(),
            time_ms: 5,
        }],
    }
}

/// Leaves a mirror as those daemons wrote it.
fn mirror(dir: &Path, name: &str, journal: &Path, run: i64, rows: &Value) -> PathBuf {
    let file = dir.join("run").join(name);
    let mut content =
        json!({"format": 1, "journal": journal, "run": run, "last_decision": 3, "decisions": []});
    content.as_object_mut().unwrap().extend(rows.as_object().unwrap().clone());
    fs::write(&file, content.to_string()).unwrap();
    file
}

fn open(options: &Options) -> Loaded {
    Store::open(options.clone()).unwrap().1
}

#[test]
fn a_journal_of_schema_4_is_converted() {
    let dir = tempfile::tempdir().unwrap();
    let (store, loaded) = Store::open(earlier(dir.path())).unwrap();
    // What serde made of the same decisions and lessons.
    let changes = json!([
        {"guest": THREAD, "guest_name": "a \"quoted\" näme", "knob": "iothread2.affinity", "from": {"cpus": "0-3"}, "to": {"cpus": "3"}},
        {"guest": "09090909-0909-0909-0909-090909090909", "guest_name": "a \"quoted\" näme", "knob": "iothread2.affinity",
         "from": {"cpus": "0-3"}, "to": {"cpus": "2"}},
    ]);
    let decision = |id: u64, verdict: &str, expected: f64, before: Option<f64>, closed: Option<u64>| {
        json!({
            "id": id, "time": 1_700_000_000_123 + id, "guest": THREAD, "guest_name": "a \"quoted\" näme", "knob": "placement",
            "changes": changes, "why": "its threads wait\nfor CPU 3", "profile": "io:1/2", "recipe": "isolate-io",
            "expected": expected, "before": before, "after": 0.1 + 0.2, "verdict": verdict, "outcome": "better by 4 %",
            "closed": closed,
        })
    };
    let lesson = |profile: &str, last: u64, error: Option<f64>| {
        json!({"profile": profile, "recipe": "shares-x4", "tried": 3, "kept": 2, "mean_gain": 2.0 / 3.0, "error": error,
               "failures": 1, "last": last})
    };
    let json = |body: &String| serde_json::from_str::<Value>(body).unwrap();
    let rows = store.read_now(|reader| reader.decisions(&Default::default())).unwrap();
    let expected = [
        decision(3, "pending", 1.0, Some(1e-7), None),
        decision(2, "advised", 0.0, None, None),
        decision(1, "kept", 1.0 / 3.0, Some(0.4), Some(1_700_000_100_000)),
    ];
    assert_eq!(rows.iter().map(|row| json(&row.body)).collect::<Vec<_>>(), expected);
    assert_eq!(
        (rows[2].id, rows[2].time_ms, &*rows[2].guest, &*rows[2].verdict),
        (1, 1_700_000_000_124, THREAD, "kept")
    );
    let lessons: Vec<_> = loaded.lessons.iter().map(|row| json(&row.body)).collect();
    assert_eq!(lessons, [lesson("z", 5, Some(0.01)), lesson("a", 7, None)]);
    assert_eq!((loaded.pending, loaded.last_decision, loaded.warnings.len()), (vec![rows[0].clone()], 3, 0));
    assert_eq!(store.read_now(|reader| reader.notes(None, 9)).unwrap()[0].text, "it's a note");

    let file = rusqlite::Connection::open(dir.path().join("state/journal.db")).unwrap();
    let sql = "SELECT guest_name || knob || recipe || (after > before) || outcome || closed_ms FROM decision_values WHERE id = 1";
    let text: String = file.query_row(sql, [], |row| row.get(0)).unwrap();
    assert_eq!(text, "a \"quoted\" nämeplacementisolate-io0better by 4 %1700000100000");
}

#[test]
fn legacy_is_handed_out_until_it_is_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let options = earlier(dir.path());
    // Who only looks changes nothing.
    let journal = options.state_dir.join("journal.db");
    let before = fs::read(&journal).unwrap();
    assert_eq!(Store::load(&options).legacy, legacy());
    assert!(fs::read(&journal).unwrap() == before);
    assert_eq!(open(&options).legacy, legacy());
    let (store, loaded) = Store::open(options.clone()).unwrap();
    assert_eq!(loaded.legacy, legacy());
    store.forget_legacy(SHARES);
    store.forget_legacy(ADMIN);
    drop(store);
    let left = Legacy { originals: legacy().originals.split_off(1), overrides: Vec::new() };
    assert_eq!(open(&options).legacy, left);
}

#[test]
fn the_newest_mirror_of_this_journal_wins_unless_the_journal_is_newer() {
    let original = |guest: &str| {
        let shares = r#"{"shares":1024}"#;
        json!({"guest": guest, "guest_name": "g", "pid": 7, "knob": "cpu.shares", "value": shares, "ours": shares, "back_to": null})
    };
    for (run, wins) in [(0, false), (1, true), (2, true)] {
        let dir = tempfile::tempdir().unwrap();
        let options = earlier(dir.path());
        let journal = options.state_dir.join("journal.db");
        let both = json!({"originals": [original("new"), {"guest": "odd"}], "overrides": []});
        let own = mirror(dir.path(), "originals-00000000000000ff.json", &journal, run, &both);
        let old = mirror(
            dir.path(),
            "originals-0000000000000001.json",
            &journal,
            -1,
            &json!({"originals": [original("old")]}),
        );
        let other = mirror(
            dir.path(),
            "originals.json",
            Path::new("/other.db"),
            9,
            &json!({"originals": [original("other")]}),
        );
        for _ in 0..2 {
            let loaded = open(&options);
            assert!(!own.exists() && !old.exists() && other.exists(), "the journal has them now");
            if !wins {
                assert_eq!((loaded.legacy, loaded.warnings.len()), (legacy(), 0));
                continue;
            }
            assert_eq!(loaded.legacy.originals.iter().map(|row| &*row.guest).collect::<Vec<_>>(), ["new"]);
            assert_eq!(loaded.legacy.overrides, []);
            assert!(
                loaded.warnings.len() == 1 && loaded.warnings[0].contains(r#"{"guest":"odd"}"#),
                "{:?}",
                loaded.warnings
            );
        }
    }
}

/// Such a daemon left overrides to the journal.
#[test]
fn a_mirror_without_overrides_says_nothing_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let options = earlier(dir.path());
    mirror(dir.path(), "originals.json", &options.state_dir.join("journal.db"), 1, &json!({"originals": []}));
    assert_eq!(open(&options).legacy, Legacy { originals: Vec::new(), ..legacy() });
}
