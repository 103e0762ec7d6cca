//! What releases have stored opens, whole.

use crate::bus::Bus;
use crate::lists::{assert_kept, compare, parsed, released, restore_dump};
use serde_json::{Value, json};
use std::process::{Command, Output};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_cluster::machine::Saved;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::summary::Admission;
use trimtab_store::{DecisionFilter, Options, Store};
use trimtab_tests::trimtab::program;
use trimtab_tuner::sample::CpuGroups;
use trimtabd::cluster::member::{Host, Member, MemberFiles as _};
use trimtabd::journal;
use trimtabd::libvirt::{held, metadata};
use trimtabd::machine::saved::SavedFile as _;

/// The journal of a daemon that has moved one guest and tuned three.
const JOURNAL: &str = "49c0351c/journal.sql";

/// Every row of a journal written by an earlier version can still be read.
#[test]
fn journals_open_whole() {
    for name in [
        "../../store/tests/schema4.sql",
        "journal6-decisions.sql",
        "journal6-moves.sql",
        "6dec2fdc/journal.sql",
        JOURNAL,
    ] {
        let dump = released(name).1;
        let rows = |table: &str| {
            let is_row = |line: &&str| {
                line.strip_prefix("INSERT INTO ")
                    .is_some_and(|row| row.trim_start_matches('"').starts_with(table))
            };
            dump.lines().filter(is_row).count()
        };
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("journal.db");
        restore_dump(name, &file);
        let (store, loaded) = Store::open(Options::new(dir.path())).unwrap();
        assert!(loaded.warnings.is_empty(), "{name}: {:?}", loaded.warnings);
        let (decisions, moves, notes) = store
            .read_now(|journal| {
                let decisions = journal.decisions(&DecisionFilter::default())?;
                Ok((decisions, journal.moves(0, 100)?, journal.notes(None, 100)?))
            })
            .unwrap();
        decisions.iter().for_each(|row| drop(journal::decode_decision(row).unwrap()));
        moves.iter().for_each(|row| drop(journal::decode_move(row).unwrap()));
        let (lessons, habits) = journal::decode_lessons(&loaded.lessons);
        let gains = journal::decode_gains(&loaded.lessons);
        let mut lessons = lessons.len();
        for (recipe, read) in [("gains", json!(gains)), ("habits", json!(habits))] {
            if let Some(row) = loaded.lessons.iter().find(|row| row.recipe == recipe) {
                assert_kept(name, &parsed(&row.body), &read);
                lessons += 1;
            }
        }
        let found = [decisions.len(), moves.len(), notes.len(), lessons];
        assert_eq!(found, ["decisions", "moves", "notes", "lessons"].map(rows), "{name}");
        drop(store);
        let journal = rusqlite::Connection::open(&file).unwrap();
        let samples: u32 = journal.query_row("SELECT count(*) FROM samples", [], |row| row.get(0)).unwrap();
        assert_eq!(samples as usize, rows("samples"), "{name}");
    }
}

#[test]
fn a_journal_keeps_its_values() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("journal.db");
    restore_dump(JOURNAL, &file);
    let stored = |sql: &str| {
        let journal = rusqlite::Connection::open(&file).unwrap();
        let mut rows = journal.prepare(sql).unwrap();
        let rows = rows.query_map([], |row| row.get::<_, String>(0)).unwrap();
        Value::from_iter(rows.map(|text| parsed(text.unwrap())))
    };
    let then = json!({
        "decisions": stored("SELECT body FROM decisions ORDER BY id DESC"),
        "moves": stored("SELECT body FROM moves ORDER BY id DESC"),
        "lessons": stored("SELECT body FROM lessons WHERE profile <> '' ORDER BY id"),
        "speeds": stored("SELECT json_array(guest_name, time_ms, speed) FROM sample_values WHERE speed NOT NULL ORDER BY guest_name, time_ms"),
    });
    assert!(then.as_object().unwrap().values().all(|rows| !rows[0].is_null()), "{then}");
    let first = stored("SELECT json(min(time_ms)) FROM samples")[0].as_i64().unwrap();

    let (store, loaded) = Store::open(Options::new(dir.path())).unwrap();
    let (decisions, moves, speeds) = store
        .read_now(move |it| {
            // A point for each millisecond leaves nothing to be averaged.
            let speeds = it.speeds(None, first..first + 3_600_000, 3_600_000)?;
            Ok((it.decisions(&DecisionFilter::default())?, it.moves(0, 100)?, speeds))
        })
        .unwrap();
    let speeds =
        speeds.iter().flat_map(|row| row.points.iter().map(|(at, speed)| (&row.guest_name, at, speed)));
    let today = json!({
        "decisions": Vec::from_iter(decisions.iter().map(|row| journal::decode_decision(row).unwrap())),
        "moves": Vec::from_iter(moves.iter().map(|row| journal::decode_move(row).unwrap())),
        "lessons": journal::decode_lessons(&loaded.lessons).0,
        "speeds": Vec::from_iter(speeds),
    });
    assert_kept(JOURNAL, &then, &today);
}

#[test]
fn the_daemon_shows_of_a_journal_what_its_writer_has_shown() {
    let Some(bus) = Bus::start() else { return };
    std::fs::create_dir(bus.dir().join("state")).unwrap();
    restore_dump(JOURNAL, &bus.dir().join("state/journal.db"));
    let _daemon = bus.trimtabd();
    assert_prints("49c0351c/journal.jsonl", |arguments| {
        bus.run(&format!("trimtabctl --json {}", arguments.join(" ")))
    });
}

/// Asserts that a program still prints the JSON that the file has for each list of arguments.
fn assert_prints(name: &str, program: impl Fn(&[String]) -> Output) {
    for then in released(name).1.lines().map(parsed) {
        let arguments: Vec<String> = serde_json::from_value(then["arguments"].clone()).unwrap();
        let output = program(&arguments);
        assert!(output.status.success(), "{name} {arguments:?}: {output:?}");
        assert_kept(&format!("{name} {arguments:?}"), &then["printed"], &parsed(output.stdout));
    }
}

#[test]
fn views_of_the_journal_keep_their_columns() {
    let dir = tempfile::tempdir().unwrap();
    drop(Store::open(Options::new(dir.path())).unwrap());
    let journal = rusqlite::Connection::open(dir.path().join("journal.db")).unwrap();
    let sql = "SELECT v.name || ' ' || c.name FROM sqlite_schema v, pragma_table_info(v.name) c WHERE v.type = 'view'";
    let mut columns = journal.prepare(sql).unwrap();
    compare(
        "journal-views.txt",
        &columns.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect(),
    );
}

#[test]
fn metadata_of_guests_are_still_understood() {
    let metadata = metadata::of_domain(&released("guest.xml").1).unwrap();
    let (wishes, problems) = metadata::parse("g", &metadata.settings.unwrap());
    assert!(problems.is_empty() && wishes.excluded && wishes.excluded_knobs.len() == 6, "{problems:?}");
    let cpus = CpuSet::first(4);
    let (saved, problems) = held::parse(GuestId::default(), &metadata.held.unwrap(), &cpus, CpuGroups::V1);
    let holdings = saved.into_holdings();
    assert_eq!((problems, holdings.knobs.len(), holdings.overrides.len()), (Vec::new(), 2, 1));
    assert!(metadata.mark.is_some_and(|mark| mark.autostart && mark.id.boot == 7));
}

/// The originals of every kind of knob, in the metadata of a virtual cluster's node that is about to move.
#[test]
fn every_held_knob_is_read_and_written_back() {
    let metadata = metadata::of_domain(&released("c00ea48/guest.xml").1).unwrap();
    let (wishes, problems) = metadata::parse("g", &metadata.settings.unwrap());
    assert!(problems.is_empty() && wishes.rules.stay && wishes.is_move_pending, "{problems:?}");
    assert_eq!(wishes.stays_because.as_deref(), Some("another host is being prepared for it"));
    let (old, cpus) = (metadata.held.unwrap(), CpuSet::first(4));
    let (saved, problems) = held::parse(GuestId::default(), &old, &cpus, CpuGroups::V1);
    assert_eq!((problems, saved.holdings().knobs.len()), (Vec::new(), 10));
    let new = held::to_xml(saved.holdings(), &cpus, CpuGroups::V1);
    old.lines()
        .skip(1)
        .for_each(|element| assert!(new.contains(element.trim()), "{element} is not in {new}"));
    assert!(new.contains("cpu-groups=\"v1\""), "{new}");
}

#[test]
fn a_host_is_still_the_same_member_of_its_cluster() {
    // Only the later files name their host.
    for (commit, is_named) in [("6851d0d", false), ("c00ea48", true)] {
        let start = |name| {
            let dir = tempfile::tempdir().unwrap();
            for file in ["cluster.toml", "cluster.key"] {
                std::fs::copy(released(&format!("{commit}/{file}")).0, dir.path().join(file)).unwrap();
            }
            let here = Host { name: Some(name), addresses: Vec::new(), now: UnixMs(0) };
            Member::start(dir.path(), &here).unwrap().unwrap()
        };
        let Member { host, boot, address, known, keys, admission, runs_on, .. } = start("hosta");
        assert_eq!((host, boot, admission), (HostId(255), 8, Admission::Evacuating), "{commit}");
        assert_eq!((keys.used, keys.next), ([1; 32], Some([2; 32])), "{commit}");
        let runs_on_then = json!({ "07070707-0707-0707-0707-070707070707": "00000000000000ff-7-3" });
        let then = json!(["192.0.2.1:7246", ["192.0.2.2:7246", "[2001:db8::3]:7246"], runs_on_then]);
        assert_eq!(json!([address, known, runs_on]), then, "{commit}");
        assert_eq!(start("clone").host != host, is_named, "{commit}");
    }
}

/// A file that cannot be read counts as empty, which would open a failing host and forget how to wake the others.
#[test]
fn what_is_known_of_the_machine_opens_whole() {
    let (file, text) = released("c00ea48/machine.json");
    assert_kept("machine.json", &parsed(text), &json!(Saved::read(file.parent().unwrap(), "hosta")));
}

/// Today's program prints of the store what the program that made it has printed.
#[test]
fn a_store_of_the_lab_opens_whole() {
    for commit in ["c00ea48", "49c0351c"] {
        let dir = tempfile::tempdir().unwrap();
        restore_dump(&format!("{commit}/lab.sql"), &dir.path().join("trimtab-lab.sqlite"));
        assert_prints(&format!("{commit}/lab.jsonl"), |arguments| {
            let mut lab = Command::new(program("trimtab-lab").unwrap());
            lab.args(arguments).arg("--json").current_dir(&dir).output().unwrap()
        });
    }
}
