//! What releases have stored opens, whole.

use crate::lists::{compare, field_lines, released, run};
use std::path::Path;
use trimtab_policy::sample::CpuGroups;
use trimtab_policy::topology::CpuSet;
use trimtab_policy::units::GuestId;
use trimtab_store::{DecisionFilter, Options, Store};
use trimtabd::journal;
use trimtabd::libvirt::{held, metadata};

/// Every row of a journal written by an earlier version can still be read.
#[test]
fn journals_open_whole() {
    for name in ["../../store/tests/schema4.sql", "journal6-decisions.sql", "journal6-moves.sql"] {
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
        rusqlite::Connection::open(&file).unwrap().execute_batch(&dump).unwrap();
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
        let lessons = journal::decode_lessons(&loaded.lessons).0;
        let found = [decisions.len(), moves.len(), notes.len(), lessons.len()];
        assert_eq!(found, ["decisions", "moves", "notes", "lessons"].map(rows), "{name}");
        drop(store);
        let journal = rusqlite::Connection::open(&file).unwrap();
        let samples: u32 = journal.query_row("SELECT count(*) FROM samples", [], |row| row.get(0)).unwrap();
        assert_eq!(samples as usize, rows("samples"), "{name}");
    }
}

/// Its findings may change with the engine, but nothing that it holds may be lost.
#[test]
fn recordings_open_whole() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/recording1.rec");
    let report = trimtabd::recording::replay(std::fs::File::open(&file).unwrap(), None, |_| ()).unwrap();
    assert_eq!((report.ticks, report.guests.len(), report.decisions.len()), (20, 2, 1));
    assert!(report.guests.values().all(|guest| guest.speed().is_some()));
    let dir = file.parent().unwrap();
    let documents = [("replay", run(dir, "trimtabctl replay --json recording1.rec"))];
    compare("json-replay.txt", &field_lines(documents));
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
