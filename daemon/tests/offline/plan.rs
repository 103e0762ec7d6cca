//! `trimtabctl plan` as a process, on small clusters of which each shows one mistake that a balancer could make.
//!
//! Every plan is also replayed move by move, by rules of its own.

#![expect(clippy::unwrap_used, reason = "a test world that cannot be built fails the test")]

use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn plan(file: &Path, more: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_trimtabctl"));
    command.env_clear().arg("plan").arg("--from").arg(file).args(more).output().unwrap()
}

fn json(file: &Path, more: &[&str]) -> Value {
    let output = plan(file, &[&["--json"], more].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The cases, as (file, content).
fn cases() -> Vec<(PathBuf, toml::Table)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/plan");
    let files = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    files.map(|file| (file.clone(), std::fs::read_to_string(file).unwrap().parse().unwrap())).collect()
}

type Row = toml::Table;

fn rows(case: &toml::Table, key: &str) -> Vec<Row> {
    case[key].as_array().unwrap().iter().map(|row| row.as_table().unwrap().clone()).collect()
}

fn text<'a>(row: &'a Row, key: &str) -> &'a str {
    row.get(key).and_then(toml::Value::as_str).unwrap_or_default()
}

/// Whether a host is called so, by its whole name or the first part of it.
fn names(name: &str, host: &str) -> bool {
    host.split('.').next() == Some(name) || host == name
}

fn number(row: &Row, key: &str) -> f64 {
    let number = |value: &toml::Value| value.as_float().or_else(|| Some(value.as_integer()? as f64));
    row.get(key).and_then(number).unwrap_or(f64::NAN)
}

/// What is wrong with the cluster at a target, after a move to it: nothing may be. In an evacuation CPU does not count, and all memory may
/// be taken; else a tenth stays free, and a tenth more CPU may be wanted than there is.
fn wrong(hosts: &[Row], guests: &[Row], to: &str, evacuation: bool, factor: f64) -> Vec<String> {
    let host = hosts.iter().find(|host| text(host, "name") == to).unwrap();
    let here: Vec<&Row> = guests.iter().filter(|guest| text(guest, "host") == to).collect();
    let sum = |key| here.iter().map(|guest| number(guest, key)).sum::<f64>();
    let mut wrong = Vec::new();
    let share = if evacuation { 1.0 } else { 0.9 };
    if sum("mem") > share * factor * number(host, "mem") {
        wrong.push("memory is full".to_owned());
    }
    let cores = number(host, "cpus");
    if !evacuation && (cores.is_nan() || sum("cpu") > 1.1 * cores) {
        wrong.push("CPUs are full".to_owned());
    }
    let mut apart = BTreeMap::new();
    for guest in &here {
        let label = text(guest, "apart");
        if !label.is_empty() && apart.insert(label, ()).is_some() {
            wrong.push(format!("two of '{label}'"));
        }
        let only = guest.get("only").and_then(toml::Value::as_array);
        if only.is_some_and(|only| !only.iter().any(|host| host.as_str().is_some_and(|host| names(host, to))))
        {
            wrong.push(format!("{} may not be here", text(guest, "name")));
        }
    }
    wrong
}

#[test]
fn every_case_gets_the_plan_that_is_right() {
    let cases = cases();
    assert!(cases.len() >= 21);
    for (file, case) in &cases {
        let plan = json(file, &[]);
        let expect = case["expect"].as_table().unwrap();
        let moves = plan["moves"].as_array().unwrap();
        let (hosts, mut guests) = (rows(case, "host"), rows(case, "guest"));
        let cluster = case.get("cluster").and_then(toml::Value::as_table);
        let factor = cluster.map_or(1.0, |cluster| number(cluster, "memory_factor"));
        let has_leaving = hosts.iter().any(|host| host.contains_key("cordoned"));
        if let Some(wanted) = expect.get("moves") {
            let wanted = serde_json::to_value(wanted).unwrap();
            let mut found: Vec<Value> =
                moves.iter().map(|it| serde_json::json!([it["guest"], it["from"], it["to"]])).collect();
            found.sort_by_key(|it| wanted.as_array().unwrap().iter().position(|other| it == other));
            assert_eq!(Value::from(found), wanted, "{}: {plan:#}", file.display());
        } else {
            assert_eq!(moves.len() as i64, expect["count"].as_integer().unwrap(), "{}", file.display());
        }
        assert_eq!(
            plan["why"].as_str(),
            expect.get("why").map(|why| why.as_str().unwrap()),
            "{}",
            file.display()
        );
        for it in moves {
            let guest = guests.iter_mut().find(|guest| text(guest, "name") == it["guest"]).unwrap();
            assert!(names(text(guest, "host"), it["from"].as_str().unwrap()));
            guest.insert("host".to_owned(), it["to"].as_str().unwrap().into());
            let found = wrong(&hosts, &guests, it["to"].as_str().unwrap(), has_leaving, factor);
            assert!(found.is_empty(), "{}: after {it}: {found:?}", file.display());
        }
        let rejected = plan["rejected"].as_array().unwrap();
        assert_eq!(moves.len() + rejected.len(), guests.len(), "every guest has its reason");
        assert!(rejected.iter().all(|it| !it["why"].as_str().unwrap().is_empty()));
    }
}

/// Writes a situation and asks for its plan.
fn of(situation: &str, more: &[&str]) -> (i32, String, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), situation).unwrap();
    let output = plan(file.path(), more);
    let text =
        |bytes: Vec<u8>| String::from_utf8(bytes).unwrap().replace(file.path().to_str().unwrap(), "FILE");
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
fn bad_input_is_named_with_its_place() {
    let host = "[[host]]\nname = \"a\"\ncpus = 8\nmem = 64\n";
    for (situation, error) in [
        ("[[host]]\nname = \"a\"\ncpu = 8\n", "FILE:3:1: host[1].cpu: unknown field `cpu`"),
        ("host = [{name=\"a\",\n cpus=\"8\"}]", "FILE:2:7: host[1].cpus: invalid type: string \"8\""),
        ("host = [{name=\"a\"}, {name=\"a\"}]", "FILE:1:27: host[2].name: there are two hosts 'a'"),
        ("host = [{name=\"a\", cpus=0}]", "FILE:1:25: host[1].cpus: 0 is not more than 0"),
        (
            "[[guest]]\nname = \"g\"\nhost = \"b\"\ncpu = 1\nmem = 1\n",
            "FILE:3:8: guest[1].host: there is no host 'b'",
        ),
        ("[[guest]]\nname = \"g\"\n", "FILE:1:1: guest[1]: missing field `host`"),
        ("cluster = { memory_factor = 0.5 }", "FILE:1:29: cluster.memory_factor: 0.5 is not from 1 to 10"),
        ("hosts = []", "FILE:1:1: hosts: unknown field `hosts`"),
        ("host = [", "FILE:1:9: "),
    ] {
        let (code, out, found) = of(situation, &[]);
        assert_eq!((code, out.as_str()), (2, ""), "{situation}: {found}");
        assert!(found.starts_with(&format!("trimtabctl: {error}")), "{situation}: {found}");
        assert_eq!(found.lines().count(), 1, "{found}");
    }
    let guest = "[[guest]]\nname = \"g\"\nhost = \"a\"\ncpu = 1\nmem = 1\n";
    let (_, _, found) = of(&[host, guest, guest].concat(), &[]);
    assert!(found.contains("FILE:11:8: guest[2].name: there are two guests 'g'"), "{found}");
    for (new, error) in [
        ("vcpus=4", "mem is missing"),
        ("vcpus=4,mem=8,disk=1", "'disk' is not known: vcpus, mem"),
        ("vcpus=many,mem=8", "vcpus: 'many' is not a number above 0"),
    ] {
        let (code, _, found) = of(host, &["--new", new]);
        assert!(code == 2 && found.contains(error), "{found}");
    }
}

#[test]
fn a_new_guest_starts_where_it_fits() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/plan");
    let start = |file: &str, new: &str| json(&dir.join(file), &["--new", new]);
    let small = start("cpu-but-no-memory.toml", "vcpus=4,mem=8");
    assert_eq!(small["moves"][0]["from"], Value::Null);
    assert!(["b", "c"].contains(&small["moves"][0]["to"].as_str().unwrap()), "{small}");
    assert_eq!(start("cpu-but-no-memory.toml", "vcpus=4,mem=10")["moves"][0]["to"], "c");
    let busy = "host = [{ name = \"full\", cpus = 8, mem = 64 }, { name = \"idle\", cpus = 8, mem = 64 }]\n\
        guest = [{ name = \"x\", host = \"full\", cpu = 30, mem = 16 }]\n";
    let (code, out, _) = of(busy, &["--json", "--new", "vcpus=9,mem=8"]);
    let least_bad: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &least_bad["moves"][0]["to"]), (0, &"idle".into()), "both would be short: {least_bad}");
    let output = plan(&dir.join("cpu-but-no-memory.toml"), &["--json", "--new", "vcpus=1,mem=60"]);
    assert_eq!(output.status.code(), Some(1), "a script must see that there is no room");
    let none: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(none["moves"], serde_json::json!([]));
    let why = "no host can take it: a, b, c: not enough memory (60 GiB asked for, 20 of 64 GiB promised on c, a tenth stays free; \
        24.9 GiB more would do, or cluster.memory_factor = 1.39)";
    assert_eq!(none["why"], why);
}

#[test]
fn who_has_to_stay_is_told_why_in_figures_and_what_would_help() {
    let host = |more: &str| format!("{{ name = \"a\", cpus = 16, mem = 64, cordoned = true }}, {more}");
    let guest = |more: &str| format!("{{ name = \"g\", host = \"a\", cpu = 1, mem = 40{more} }}");
    let group = (1..=3)
        .map(|n| format!("{{ name = \"w{n}\", host = \"a\", cpu = 1, mem = 12, together = \"web\" }}"));
    for (hosts, guests, why) in [
        (
            host("{ name = \"b\", cpus = 16, mem = 64 }"),
            guest("") + ", { name = \"b1\", host = \"b\", cpu = 1, mem = 40 }",
            "b: not enough memory (40 GiB asked for, 40 of 64 GiB promised; 16 GiB more would do, or cluster.memory_factor = 1.25)",
        ),
        (
            host("{ name = \"b\", cpus = 16, mem = 32 }, { name = \"c\", cpus = 16, mem = 32 }"),
            group.collect::<Vec<_>>().join(", "),
            "b, c: not enough memory (36 GiB asked for by 3 guests that stay together, 0 of 32 GiB promised on b; 4 GiB more would do, or \
             cluster.memory_factor = 1.13)",
        ),
        (host("{ name = \"b\", cpus = 16, mem = 64 }"), guest(", only = [\"c\"]"), "there is no host c"),
        (
            host("{ name = \"b.x\", cpus = 1, mem = 64 }, { name = \"b.y\", cpus = 1, mem = 64 }"),
            guest(", only = [\"b\"]"),
            "several hosts are called b",
        ),
    ] {
        let (code, out, error) = of(&format!("host = [{hosts}]\nguest = [{guests}]\n"), &["--json"]);
        assert_eq!(code, 0, "{error}");
        let plan: Value = serde_json::from_str(&out).unwrap();
        assert_eq!(plan["rejected"][0]["why"], why);
    }
}

#[test]
fn room_is_made_for_a_new_guest_if_that_pays() {
    let plan = |scale: u32, rule: &str| {
        let host = |name| format!("[[host]]\nname = '{name}'\ncpus = 8\nmem = {}\n", 100 * scale);
        let guest = |host, gib: u32| {
            format!("[[guest]]\nname = '{host}1'\nhost = '{host}'\ncpu = 1\nmem = {}\n{rule}\n", gib * scale)
        };
        let file = [host("a"), host("b"), guest("a", 40), guest("b", 30)].concat();
        let (code, out, _) = of(&file, &["--json", "--new", &format!("vcpus=2,mem={}", 80 * scale)]);
        let plan: Value = serde_json::from_str(&out).unwrap();
        let moves =
            plan["moves"].as_array().unwrap().iter().map(|it| serde_json::json!([it["guest"], it["to"]]));
        (code, moves.collect::<Value>())
    };
    assert_eq!(plan(1, ""), (0, serde_json::json!([["b1", "a"], ["new", "b"]])));
    assert_eq!(plan(1, "stay = true").0, 1);
    assert_eq!(plan(40, "").0, 1, "moving 1,200 GiB takes more than 10 minutes");
}

#[test]
fn the_suggested_memory_factor_is_enough_on_an_overcommitted_host() {
    let file = "host = [{ name = 'a', cpus = 8, mem = 64, cordoned = true }, { name = 'b', cpus = 8, mem = 64 }]
        guest = [{ name = 'g', host = 'a', cpu = 1, mem = 28 }, { name = 'b1', host = 'b', cpu = 1, mem = 100 }]";
    let plan = |factor: f64| of(&format!("{file}\ncluster.memory_factor = {factor}"), &["--json"]).1;
    for out in [1.0, 1.5, 1.75].map(plan) {
        assert!(out.contains("100 of ") && out.contains("memory_factor = 2)"), "{out}");
    }
    assert!(plan(2.0).contains("a is being evacuated"));
}

#[test]
fn a_broken_only_rule_is_named() {
    let file = "host = [{ name = 'a', cpus = 8, mem = 64 }]
        guest = [{ name = 'g', host = 'a', cpu = 1, mem = 8, only = ['gpu'] }]";
    let out = of(file, &["--json"]).1;
    assert!(out.contains("'only' rules out a") && out.contains("there is no host gpu"), "{out}");
}

/// The plan for evacuating x, whose partner y runs on b.
fn split_group(b: &str) -> Value {
    let file = format!(
        "host = [{{ name = 'a', cpus = 8, mem = 64, cordoned = true }}, {{ name = 'b', mem = 64, {b} }},
            {{ name = 'c', cpus = 8, mem = 64 }}]
        guest = [{{ name = 'x', host = 'a', cpu = 1, mem = 4, together = 't' }},
            {{ name = 'y', host = 'b', cpu = 1, mem = 32, together = 't' }}]"
    );
    serde_json::from_str(&of(&file, &["--json"]).1).unwrap()
}

/// One field of every element of a list.
fn column<'a>(list: &'a Value, key: &str) -> Vec<&'a str> {
    list.as_array().unwrap().iter().map(|it| it[key].as_str().unwrap()).collect()
}

#[test]
fn an_evacuee_joins_its_partner_unless_that_overloads_the_host() {
    assert_eq!(column(&split_group("cpus = 8")["moves"], "to"), ["b"]);
    assert_eq!(column(&split_group("cpus = 1")["moves"], "to"), ["c", "c"]);
}

#[test]
fn a_partner_on_a_closed_host_is_listed_once() {
    let plan = split_group("cpus = 8, closed = true");
    assert_eq!(column(&plan["rejected"], "guest"), ["x", "y"]);
    assert_eq!(plan["rejected"][0]["why"], "b: closed; c: ruled out by 'together'");
}

#[test]
fn a_new_guest_does_not_take_the_place_of_an_evacuee() {
    let file =
        "host = [{ name = 'a', cpus = 8, mem = 64, cordoned = true }, { name = 'b', cpus = 8, mem = 16 }]
        guest = [{ name = 'g', host = 'a', cpu = 1, mem = 12 }]";
    let (code, _, error) = of(file, &["--new", "vcpus=1,mem=12"]);
    assert!(code == 1 && error.contains("after the planned evacuation, no host can take it"), "{error}");
    let small: Value = serde_json::from_str(&of(file, &["--json", "--new", "vcpus=1,mem=2"]).1).unwrap();
    assert_eq!(column(&small["moves"], "guest"), ["new"]);
}

#[test]
fn people_get_a_table() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/plan");
    let output = plan(&dir.join("cpu-but-no-memory.toml"), &[]);
    let want = "\
MOVE  FROM  TO  GAIN cores  COPY s  STOP ms  BECAUSE
a2    a     c          2.0      24      260  a is short of CPU: 10.0 cores wanted of 8

STAY    BECAUSE
b1, c1  its host is not short of CPU
a1      its host is not short of CPU any more then
";
    assert_eq!(String::from_utf8(output.stdout).unwrap(), want);
}
