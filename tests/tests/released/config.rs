//! Keys of the files that people write, and their defaults.

use crate::lists::{compare, released, run};
use std::collections::BTreeSet;

#[test]
fn keys_of_configurations_are_still_taken() {
    let (file, text) = released("trimtab.toml");
    let config =
        trimtabd::config::from_bytes(&file, text.into_bytes()).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(config.rules.len(), 1);
    let (file, text) = released("vcluster.toml");
    trimtab_vc::config::Config::parse(&file, &text).unwrap();
}

/// These files set every key to its released default, so they have to mean the same as empty ones.
#[test]
fn defaults_are_the_released_ones() {
    ["c00ea48", "6dec2fdc"].into_iter().for_each(has_the_defaults_of);
}

fn has_the_defaults_of(commit: &str) {
    let (file, text) = released(&format!("{commit}/trimtab.toml"));
    let read = |text: &str| trimtabd::config::from_bytes(&file, text.into()).unwrap().to_toml();
    assert_eq!(read(""), read(&text));
    // The default of `store.state_dir` follows from the bus.
    assert_eq!(trimtabd::dbus::Bus::System.state_dir(), Some("/var/lib/trimtab".into()));
    let (file, text) = released(&format!("{commit}/vcluster.toml"));
    let read = |text| trimtab_vc::config::Config::parse(&file, text).unwrap();
    assert_eq!(read(""), read(&text));
}

/// A program that meets an unknown key names those that the table may have.
#[test]
fn keys_of_experiments_and_plans_are_still_taken() {
    let dir = tempfile::tempdir().unwrap();
    let list = released("keys.txt").1;
    let tables: BTreeSet<&str> = list.lines().map(|line| line.rsplit_once(' ').unwrap().0).collect();
    let mut today = BTreeSet::new();
    for table in tables {
        let (kind, header) = table.split_once(' ').unwrap();
        std::fs::write(dir.path().join("x.toml"), format!("{}\nunknown = 1\n", header.trim_matches('-')))
            .unwrap();
        let reader = if kind == "plan" { "trimtabctl plan --from" } else { "trimtab-lab check" };
        let error = run(dir.path(), &format!("{reader} x.toml"));
        let expected = error.split_once("`unknown`").expect(&error).1;
        today.extend(expected.split('`').skip(1).step_by(2).map(|key| format!("{table} {key}")));
    }
    compare("keys.txt", &today);
}
