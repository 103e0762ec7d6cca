//! Checks that the released interfaces listed in `tests/released/` still work: D-Bus members, options, configuration keys, JSON fields,
//! metadata and journals.
//!
//! The lists only grow. For the daemon they are compared with its golden files, which its own tests keep current.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

use roxmltree::Node;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;
use trimtab_policy::sample::CpuGroups;
use trimtab_policy::topology::CpuSet;
use trimtab_policy::units::GuestId;
use trimtab_store::{DecisionFilter, Options, Store};
use trimtab_tests::skip;
use trimtab_tests::trimtab::program;
use trimtabd::journal;
use trimtabd::libvirt::{held, metadata};

fn released(name: &str) -> (PathBuf, String) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(name);
    let text = std::fs::read_to_string(&file).unwrap();
    (file, text)
}

/// Name and content of the daemon's golden files with this extension.
fn golden(extension: &str) -> Vec<(String, String)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../daemon/tests/golden");
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let named = files.filter(|file| file.extension().is_some_and(|it| it == extension));
    named
        .map(|file| {
            let name = file.file_stem().unwrap().to_string_lossy().into_owned();
            (name, std::fs::read_to_string(file).unwrap())
        })
        .collect()
}

/// Asserts that `today` contains every line of the released list.
fn compare(list: &str, today: &BTreeSet<String>) {
    let text = released(list).1;
    let gone: Vec<&str> = text.lines().filter(|line| !today.contains(*line)).collect();
    assert!(gone.is_empty(), "{list}: others rely on it, and it is gone:\n{}", gone.join("\n"));
}

/// `org.trimtab1.Manager method Explain (t) a{sv}`
fn member(interface: &str, node: Node<'_, '_>) -> String {
    let of = |name: &str| node.attribute(name).unwrap_or_default();
    let kind = node.tag_name().name();
    if kind == "property" {
        return format!("{interface} property {} {}", of("name"), of("type"));
    }
    let types = |inward: bool| -> String {
        let arguments = node.children().filter(|child| child.has_tag_name("arg"));
        let wanted = arguments.filter(|child| (child.attribute("direction") == Some("in")) == inward);
        wanted.filter_map(|child| child.attribute("type")).collect()
    };
    format!("{interface} {kind} {} ({}) {}", of("name"), types(true), types(false)).trim_end().to_owned()
}

/// The members of all interfaces in an introspection document.
fn members(xml: &str) -> Vec<String> {
    let options = roxmltree::ParsingOptions { allow_dtd: true, ..Default::default() };
    let document = roxmltree::Document::parse_with_options(xml, options).unwrap();
    let members = document
        .descendants()
        .filter(|node| ["method", "signal", "property"].contains(&node.tag_name().name()));
    members.map(|node| member(node.parent().unwrap().attribute("name").unwrap(), node)).collect()
}

#[test]
fn members_on_d_bus_are_still_there() {
    compare("dbus.txt", &golden("xml").iter().flat_map(|(_, xml)| members(xml)).collect());
}

/// A child process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Introspects the real service, on a private bus and without a network.
#[test]
fn members_of_trimtab_vcd_are_still_there() {
    let isolate = ["--net", "--map-current-user"];
    let probe = Command::new("unshare").args(isolate).args(["dbus-daemon", "--version"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("members_of_trimtab_vcd_are_still_there", &"needs dbus-daemon and user namespaces");
    }
    let dir = tempfile::tempdir().unwrap();
    let address = format!("unix:path={}/bus", dir.path().display());
    let policy = "<policy context='default'><allow own='*'/><allow send_destination='*'/><allow receive_sender='*'/></policy>";
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    write("bus.conf", &format!("<busconfig><listen>{address}</listen>{policy}</busconfig>"));
    write("vcluster.toml", "bridge = 'br0'\naddresses = '192.0.2.10/24'\n");
    let start = |command: &mut Command| Running(command.current_dir(&dir).spawn().unwrap());
    let introspect = |name: &str, path: &str| {
        let attempt = |_| {
            std::thread::sleep(Duration::from_millis(50));
            let mut send = Command::new("dbus-send");
            send.args([format!("--bus={address}"), format!("--dest={name}")]);
            send.args(["--print-reply=literal", path, "org.freedesktop.DBus.Introspectable.Introspect"]);
            send.output().ok().filter(|output| output.status.success())
        };
        String::from_utf8((0..400).find_map(attempt).expect(name).stdout).unwrap()
    };
    let _bus = start(Command::new("dbus-daemon").arg("--config-file=bus.conf"));
    introspect("org.freedesktop.DBus", "/");
    let options = ["--config=vcluster.toml", "--images=images", "--run-dir=run", "--bus", &address];
    let _service =
        start(Command::new("unshare").args(isolate).arg(program("trimtab-vcd").unwrap()).args(options));
    let xml = introspect("org.trimtab1.vcluster", "/org/trimtab1/vcluster");
    compare("dbus-vcd.txt", &members(xml.trim()).into_iter().collect());
}

/// Collects the JSON types found at each path, e.g. `[].changes[].knob`. A null adds the path but no type.
fn fields(value: &Value, place: &str, found: &mut BTreeMap<String, BTreeSet<&'static str>>) {
    let kind = match value {
        Value::Object(all) => {
            return all.iter().for_each(|(key, it)| fields(it, &format!("{place}.{key}"), found));
        }
        Value::Array(all) => return all.iter().for_each(|it| fields(it, &format!("{place}[]"), found)),
        Value::Null => None,
        Value::Bool(_) => Some("bool"),
        Value::Number(_) => Some("number"),
        Value::String(_) => Some("string"),
    };
    found.entry(place.to_owned()).or_default().extend(kind);
}

/// One line for each field of the named JSON documents, in the format of the lists.
fn field_lines(documents: impl IntoIterator<Item = (impl Display, String)>) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for (name, text) in documents {
        let value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{name}: {error}: {text}"));
        let mut found = BTreeMap::new();
        fields(&value, "", &mut found);
        for (place, kinds) in found {
            let kinds: Vec<&str> = if kinds.is_empty() { vec!["null"] } else { kinds.into_iter().collect() };
            lines.insert(format!("{name} {place} {}", kinds.join("/")));
        }
    }
    lines
}

/// Runs a command line in `dir`, which also comes first in PATH. Returns its standard output, or else its standard error.
fn run(dir: &Path, line: &str) -> String {
    let mut words = line.split(' ');
    let mut command = Command::new(program(words.next().unwrap()).unwrap());
    command.args(words).current_dir(dir).env("TMPDIR", dir).env("XDG_CACHE_HOME", dir);
    command.env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").unwrap()));
    let output = command.output().unwrap();
    String::from_utf8(if output.stdout.is_empty() { output.stderr } else { output.stdout }).unwrap()
}

#[test]
fn json_fields_of_trimtabctl_are_still_there() {
    let documents = golden("json").into_iter().map(|(name, text)| (name.replace("ctl-", ""), text));
    compare("json.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_lab_are_still_there() {
    let dir = tempfile::tempdir().unwrap();
    let virsh = dir.path().join("virsh");
    std::fs::write(&virsh, "#!/bin/sh\nprintf \"Domain: 'g'\\n  cpu.time=5\\n\\n\"\n").unwrap();
    std::fs::set_permissions(&virsh, PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::copy(released("experiment.toml").0, dir.path().join("x.toml")).unwrap();
    println!("{}", run(dir.path(), "trimtab-lab run x.toml"));
    let plain = ["ls", "show", "compare", "identify", "query", "report"].map(|name| (name, name));
    let commands = plain.into_iter().chain([("show-run", "show --run 1"), ("plot", "plot --x n --y value")]);
    let documents =
        commands.map(|(name, line)| (name, run(dir.path(), &format!("trimtab-lab {line} --json"))));
    compare("json-lab.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_bench_are_still_there() {
    if program("trimtab-bench").is_err() {
        return skip("json_fields_of_trimtab_bench_are_still_there", &"not built");
    }
    let dir = tempfile::tempdir().unwrap();
    let written_by = |line: &str, file: &str| {
        let screen = run(dir.path(), &format!("trimtab-bench {line}{file}"));
        std::fs::read_to_string(dir.path().join(file)).expect(&screen)
    };
    let documents = [
        ("list", run(dir.path(), "trimtab-bench list --json")),
        ("run", written_by("run dgemm --size 1M --repeat 3 --json=", "run.json")),
        ("ior", written_by("ior -t 64k -b 256k -O summaryFormat=JSON,summaryFile=", "ior.json")),
    ];
    compare("json-bench.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_vc_are_still_there() {
    let dir = tempfile::tempdir().unwrap();
    let blob = json!({ "sha256": "0".repeat(64), "size": 1 });
    let image =
        json!({ "kernel": blob, "initrd": blob, "root": blob, "made": 1, "packages": { "openmpi": "4.1" } });
    std::fs::create_dir(dir.path().join("names")).unwrap();
    std::fs::write(dir.path().join("names/mpi@1"), image.to_string()).unwrap();
    let commands = [
        ("image-ls", "image ls --store ."),
        ("error", "image rm none@1 --store ."),
        ("slurm-conf", "slurm-conf -n 2"),
    ];
    let documents =
        commands.map(|(name, line)| (name, run(dir.path(), &format!("trimtab-vc --json {line}"))));
    compare("json-vc.txt", &field_lines(documents));
}

/// trimtab-vcd exchanges these as JSON on D-Bus, and trimtab-vc prints the record.
#[test]
fn requests_and_records_of_virtual_clusters_survive_a_round_trip() {
    use trimtab_vc::record::{NodeState, Record, Request, Stage};
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Cluster {
        request: Request,
        record: Record,
        stages: Vec<Stage>,
        node_states: Vec<NodeState>,
    }
    let text = released("cluster.json").1;
    let old: Value = serde_json::from_str(&text).unwrap();
    let new = json!(serde_json::from_str::<Cluster>(&text).unwrap());
    assert_eq!((&new["stages"], &new["node_states"]), (&old["stages"], &old["node_states"]));
    let [old, new] = [old, new].map(|value| field_lines([("cluster", value.to_string())]));
    assert!(old.is_subset(&new), "gone: {:?}", Vec::from_iter(old.difference(&new)));
}

/// Collects a program's commands and options from its help, e.g. `trimtabctl cluster join --key VALUE`.
fn options(path: &[&str], found: &mut BTreeSet<String>) {
    let output = Command::new(program(path[0]).unwrap()).args(&path[1..]).arg("--help").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let name = path.join(" ");
    let mut lists_commands = false;
    for line in text.lines() {
        let column = line.trim_start().split("  ").next().unwrap_or_default();
        let indent = line.len() - line.trim_start().len();
        if line.is_empty() || indent == 0 {
            lists_commands = line == "Commands:";
        } else if lists_commands && indent == 2 && column != "help" {
            options(&[path, &[column]].concat(), found);
        } else if !lists_commands && (2..=6).contains(&indent) && column.starts_with('-') {
            let value = if column.contains('<') { " VALUE" } else { "" };
            let names = column.split(", ").map(|name| name.split([' ', '=', '[']).next().unwrap_or_default());
            found.extend(names.map(|option| format!("{name} {option}{value}")));
        }
    }
    found.insert(name);
}

#[test]
fn options_are_still_there() {
    let mut today = BTreeSet::new();
    for name in ["trimtabd", "trimtabctl", "trimtab-lab", "trimtab-vc", "trimtab-bench"] {
        if name == "trimtab-bench" && program(name).is_err() {
            // It is built only where an MPI library is.
            skip("the options of trimtab-bench", &"not built");
            let all = released("options.txt").1;
            today.extend(all.lines().filter(|line| line.starts_with(name)).map(str::to_owned));
        } else {
            options(&[name], &mut today);
        }
    }
    compare("options.txt", &today);
}

#[test]
fn keys_of_configurations_are_still_taken() {
    let (file, text) = released("trimtab.toml");
    let config =
        trimtabd::config::from_bytes(&file, text.into_bytes()).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(config.rules.len(), 1);
    let (file, text) = released("vcluster.toml");
    trimtab_vc::config::Config::parse(&file, &text).unwrap();
}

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
