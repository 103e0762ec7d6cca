//! Recordings of earlier releases. Their findings may change with the engine, but nothing that they hold may be lost.

use crate::lists::{assert_kept, compare, field_lines, parsed, path, run};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use trimtabd::recording::{Reader, frame, replay};

/// Any MessagePack value. [`Value`] takes no numbers as keys.
#[derive(Deserialize, Serialize)]
#[serde(untagged)]
enum Packed {
    Map(BTreeMap<Key, Packed>),
    List(Vec<Packed>),
    Plain(Value),
}

#[derive(Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(untagged)]
enum Key {
    Number(i64),
    Text(String),
}

/// An entry without the types of any release. The engine's inner state may change its form, and must only be readable.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Entry {
    Config(Packed),
    Tick(Packed),
    Decision(Packed),
    State(IgnoredAny),
    Lessons(IgnoredAny),
}

/// Reads the value behind the next length, unless that marks the end.
fn next<T: serde::de::DeserializeOwned>(input: &mut impl std::io::Read) -> Option<T> {
    let length: u64 = rmp_serde::from_read(&mut *input).unwrap();
    (length > 0).then(|| rmp_serde::from_read(input).unwrap())
}

/// A link's taps are a set, and two flags of a held knob were the engine's notes on its own writes.
fn comparable(mut tick: Value) -> Value {
    fn each<'a>(value: &'a mut Value, pointer: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
        value.pointer_mut(pointer).and_then(Value::as_object_mut).into_iter().flat_map(|all| all.values_mut())
    }
    for taps in each(&mut tick, "/sample/host/links").filter_map(|link| link["taps"].as_array_mut()) {
        taps.sort_by_key(Value::to_string);
    }
    let held = each(&mut tick, "/control/guests").flat_map(|guest| each(guest, "/knobs/held"));
    for knob in held.filter_map(Value::as_object_mut) {
        knob.retain(|key, _| !["in_flight", "fitted"].contains(&key.as_str()));
    }
    tick
}

fn contents(entry: Option<Entry>) -> Value {
    match entry.unwrap() {
        Entry::Config(it) => json!({ "config": it }),
        Entry::Tick(it) => json!({ "tick": comparable(json!(it)) }),
        Entry::Decision(it) => json!({ "decision": it }),
        Entry::State(_) => json!("state"),
        Entry::Lessons(_) => json!("lessons"),
    }
}

#[test]
fn every_recorded_value_is_read() {
    let open = || File::open(path("49c0351c/recording.rec")).unwrap();
    let mut file = std::io::BufReader::new(flate2::read::GzDecoder::new(open()));
    for _name_and_format in 0..2 {
        rmp_serde::from_read::<_, IgnoredAny>(&mut file).unwrap();
    }
    let mut reader = Reader::new(open()).unwrap();
    assert_kept("header", &next(&mut file).unwrap(), &json!(reader.header()));
    while let Some(entry) = reader.next_entry().unwrap() {
        let today = contents(next(&mut &frame(&entry).unwrap()[..]));
        assert_kept(&format!("after {} ticks", reader.ticks()), &contents(next(&mut file)), &today);
    }
    assert!(reader.ticks() > 0 && !reader.has_lost_state() && next::<Entry>(&mut file).is_none());
}

#[test]
fn a_replay_shows_what_the_daemon_has_decided() {
    let dir = path("49c0351c");
    let then = parsed(std::fs::read(dir.join("replay.json")).unwrap());
    let today = parsed(run(&dir, "trimtabctl replay --json recording.rec"));
    for key in ["version", "system", "modes", "from", "to", "ticks", "began_without_state", "decisions"] {
        assert_kept(key, &then[key], &today[key]);
    }
}

#[test]
fn recordings_open_whole() {
    let report = replay(File::open(path("recording1.rec")).unwrap(), None, |_| ()).unwrap();
    assert_eq!((report.ticks, report.guests.len(), report.decisions.len()), (20, 2, 1));
    assert!(report.guests.values().all(|guest| guest.speed().is_some()));
    let documents = [("replay", run(&path(""), "trimtabctl replay --json recording1.rec"))];
    compare("json-replay.txt", &field_lines(documents));
}
