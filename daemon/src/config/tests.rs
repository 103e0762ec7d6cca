//! Tests of layering, error positions and robustness against arbitrary input.

use super::*;
use proptest::prelude::*;
use std::fs;
use trimtab_cluster::config::ClusterMode;
use trimtab_tuner::decision::Mode;

struct Dirs {
    _root: tempfile::TempDir,
    dirs: Vec<PathBuf>,
}

/// Three directories as on a machine; `files` are (directory, name, text).
fn dirs(files: &[(usize, &str, &str)]) -> Dirs {
    let root = tempfile::tempdir().unwrap();
    let dirs: Vec<_> = ["usr", "etc", "run"].iter().map(|name| root.path().join(name)).collect();
    for dir in &dirs {
        fs::create_dir_all(dir.join("config.d")).unwrap();
        fs::create_dir_all(dir.join("rules.d")).unwrap();
    }
    for (dir, name, text) in files {
        fs::write(dirs[*dir].join(name), text).unwrap();
    }
    Dirs { _root: root, dirs }
}

fn errors(files: &[(usize, &str, &str)]) -> Vec<String> {
    let dirs = dirs(files);
    let prefix = format!("{}/", dirs._root.path().display());
    let found = load_from(&dirs.dirs).unwrap_err();
    found.to_string().lines().map(|line| line.replace(&prefix, "")).collect()
}

/// The file must not be parsed again for each of them.
#[test]
fn ten_thousand_errors_are_found_at_once() {
    let rule = |n| format!("[rule.r{n}]\nguests = \"a\"\nweight = 0\n");
    let found = errors(&[(1, "rules.d/9.toml", &(0..10_000).map(rule).collect::<Vec<_>>().concat())]);
    let last = "etc/rules.d/9.toml:30000:1: rule.r9999.weight: ";
    assert!(found.iter().any(|error| error.starts_with(last)), "{:?}", found.last());
}

#[test]
fn no_file_is_skipped_silently() {
    let observe = "[policy]\nmode = \"observe\"\n";
    for name in ["config.d/50-mode.conf", "config.d/mode", "rules.d/MODE.TOML"] {
        assert!(
            errors(&[(1, name, observe)])[0]
                .starts_with(&format!("etc/{name}: has settings, but is not read"))
        );
    }
    let dirs = dirs(&[(1, "config.d/README", "Ask Ann."), (1, "rules.d/a.toml.dpkg-old", observe)]);
    let remarks = load_from(&dirs.dirs).unwrap().remarks();
    assert!(remarks[0].contains("README\" is not read") && remarks[1].contains("dpkg-old"), "{remarks:?}");
}

#[test]
fn files_with_rules_set_nothing_else() {
    let text = "[rule.a]\nguests = \"a\"\nweight = 7\n[policy]\nmode = \"enforce\"\n";
    let found = errors(&[(1, "rules.d/9.toml", text)]);
    assert_eq!(
        found,
        ["etc/rules.d/9.toml:4:2: policy: is not a rule ([rule.NAME]): it belongs in config.d"]
    );
    assert!(rules_from_bytes(Path::new("new.toml"), text.into(), &[]).is_err());
}

#[test]
fn new_rules_are_read_as_they_would_be_in_their_place() {
    let dirs = dirs(&[
        (
            1,
            "rules.d/10-a.toml",
            "[rule.a]\nguests = \"a\"\nweight = 7\n[rule.b]\nguests = \"b\"\nweight = 8\n",
        ),
        (1, "rules.d/20-bad.toml", "[rule.a]\nweight = 0\n"),
        (1, "rules.d/50-new.toml", "[rule.a]\nguests = \"old\"\n"),
        (1, "rules.d/90-last.toml", "[rule.a]\nfor_s = 90\n"),
    ]);
    let read = |text: &str| rules_from_bytes(Path::new("50-new.toml"), text.into(), &dirs.dirs);
    let rules = read("[rule.a]\nfor_s = 20\ncpu_max = 2\n").unwrap();
    let found: Vec<_> =
        rules.values().map(|a| (a.guests.to_string(), a.weight, a.cpu_max, a.for_s)).collect();
    assert_eq!(found, [("a".to_owned(), Some(7), Some(2.0), 90)]);
    let alone = read("[rule.c]\nfor_s = 20\n").unwrap_err().to_string();
    assert_eq!(alone, "50-new.toml:1:7: rule.c: does not say which guests it is for");
}

#[test]
fn no_file_means_the_defaults() {
    let dirs = dirs(&[]);
    assert_eq!(load_from(&dirs.dirs).unwrap(), Config::default());
    let nowhere = dirs.dirs[0].join("nothing");
    assert_eq!(load_from(std::slice::from_ref(&nowhere)).unwrap(), Config::default());
    assert!(load(Some(&nowhere), None).unwrap_err().to_string().ends_with("nothing: is not a directory"));
}

#[test]
fn later_layers_win_and_same_names_replace() {
    let dirs = dirs(&[
        (0, "trimtab.toml", "[store]\nmax_size_mib = 100\nsamples_days = 7\n"),
        (0, "config.d/20-b.toml", "[store]\nmax_size_mib = 20\n"),
        (0, "config.d/50-masked.toml", "[sensors]\ninterval_ms = 5000\n"),
        (1, "config.d/10-a.toml", "[store]\nmax_size_mib = 10\ndecisions_days = 9\n"),
        (1, "config.d/50-masked.toml", ""),
        (1, "config.d/README", "not read"),
        (2, "config.d/60-run.toml", "policy.mode = \"advise\"\n[store]\nsample_every_s = 2\n"),
    ]);
    let config = load_from(&dirs.dirs).unwrap();
    assert_eq!(config.store.max_size_mib, 20, "10-a before 20-b whatever the directory");
    assert_eq!((config.store.samples_days, config.store.decisions_days), (7, 9));
    assert_eq!((config.sensors.interval_ms, config.store.sample_every_s), (1000, 2));
    assert_eq!(config.policy.mode, Mode::Advise);
    assert_eq!(config.sources.len(), 5);

    fs::write(dirs.dirs[1].join("trimtab.toml"), "[store]\nmax_size_mib = 30\n").unwrap();
    fs::remove_file(dirs.dirs[0].join("config.d/20-b.toml")).unwrap();
    let config = load_from(&dirs.dirs).unwrap();
    assert_eq!((config.store.max_size_mib, config.store.samples_days), (10, 30), "/etc replaces /usr/lib");
}

#[test]
fn the_users_own_configuration_counts_on_the_session_bus() {
    let dirs = dirs(&[
        (1, "trimtab.toml", "[store]\nmax_size_mib = 100\n"),
        (2, "config.d/50-own.toml", "[store]\nmax_size_mib = 20\n"),
    ]);
    let (machine, own) = (&dirs.dirs[..2], &dirs.dirs[2]);
    let size = |on_session| {
        let config = load_layers(machine.into(), on_session, Some(own.clone())).unwrap();
        config.store.max_size_mib
    };
    assert_eq!([Some(true), Some(false), None].map(size), [20, 100, 100]);
    // Without --bus the system configuration selects the bus; the user's is only read afterwards.
    fs::write(own.join("trimtab.toml"), "dbus.bus = \"session\"\n").unwrap();
    assert_eq!(size(None), 100);
    fs::write(machine[1].join("config.d/bus.toml"), "dbus.bus = \"session\"\n").unwrap();
    assert_eq!((size(None), size(Some(false))), (20, 100));
    assert!(load_layers(machine.into(), Some(true), None).is_ok(), "a user without a home");
}

#[test]
fn errors_name_file_line_column_and_key() {
    let unknown = &errors(&[(1, "trimtab.toml", "[store]\n\nmax_size = 5\n")])[0];
    let start = "etc/trimtab.toml:3:1: store.max_size: unknown field `max_size`, expected one of `";
    assert!(unknown.starts_with(start) && unknown.contains("`max_size_mib`"), "{unknown}");
    assert_eq!(
        errors(&[(1, "trimtab.toml", "[stor]\nx = 1\n")])[0].split("expected").next().unwrap(),
        "etc/trimtab.toml:1:2: stor: unknown field `stor`, "
    );
    assert_eq!(
        errors(&[(2, "config.d/5.toml", "[sensors]\ninterval_ms = \"1s\"\n")]),
        [
            "run/config.d/5.toml:2:15: sensors.interval_ms: invalid type: string \"1s\", expected a whole number"
        ]
    );
    assert_eq!(
        errors(&[(0, "config.d/5.toml", "[sensors]\nperf = true\n  interval_ms = 1\n")]),
        ["usr/config.d/5.toml:3:3: sensors.interval_ms: 1 is outside 250..=10000"]
    );
    let bus = errors(&[(1, "trimtab.toml", "libvirt.bus = 'sytsem'\n")]);
    assert!(bus[0].starts_with("etc/trimtab.toml:1:9: libvirt.bus: 'sytsem' is not a bus"), "{bus:?}");
    let mode = errors(&[(1, "trimtab.toml", "[policy]\nmode = 'enfroce'\n")]);
    assert!(mode[0].starts_with("etc/trimtab.toml:2:8: policy.mode: unknown variant `enfroce`"), "{mode:?}");
    let syntax = errors(&[(1, "trimtab.toml", "[store]\nmax_size_mib = \n")]);
    assert!(syntax[0].starts_with("etc/trimtab.toml:2:16: "), "{syntax:?}");
}

#[test]
fn every_wrong_fragment_is_named_at_once_even_an_overridden_one() {
    let found = errors(&[
        (0, "trimtab.toml", "[store]\nmax_size_mib = 1\n"),
        (1, "config.d/a.toml", "[store]\nmax_size_mib = 64\nsamples_days = 0\n"),
        (1, "config.d/b.toml", "[sensors]\nperf = 1\n"),
    ]);
    assert_eq!(
        found,
        [
            "usr/trimtab.toml:2:1: store.max_size_mib: 1 is outside 8..=65536",
            "etc/config.d/a.toml:3:1: store.samples_days: 0 is outside 1..=3650",
            "etc/config.d/b.toml:2:8: sensors.perf: invalid type: integer `1`, expected true or false",
        ]
    );
}

#[test]
fn contradictions_between_fragments_are_named_where_they_are() {
    let before_max = "etc/config.d/b.toml:1:14: policy.trial.before_max_ms: 3000 is less than policy.trial.before_ms = 4000";
    let first = (0, "config.d/a.toml", "[policy.trial]\nbefore_ms = 4000\n");
    assert_eq!(errors(&[first, (1, "config.d/b.toml", "policy.trial.before_max_ms = 3000\n")]), [before_max]);
    // A conflict with a default is reported in the file that sets the other key.
    let late = errors(&[(1, "trimtab.toml", "[policy.trial]\nbefore_ms = 100000\n")]);
    assert!(
        late[0].starts_with("etc/trimtab.toml:2:1: policy.trial.before_max_ms: 24000 is less than"),
        "{late:?}"
    );
    assert_eq!(
        errors(&[(1, "trimtab.toml", "[policy.arbiter]\nmin_gain_pct = 0\n")]),
        ["etc/trimtab.toml:2:1: policy.arbiter.min_gain_pct: 0 is outside 0.5..=100"]
    );
}

#[test]
fn rules_are_layered_like_the_rest_and_errors_say_where() {
    let rule = "[rule.yield]\nwatch = \"db*\"\nwhen = [\"disk_wait_pct > 20\"]\nguests = \"backup*\"\ndisk_mb_per_s = 20\n";
    let layered = dirs(&[
        (0, "rules.d/a.toml", rule),
        (1, "rules.d/a.toml", rule),
        (1, "rules.d/b.toml", "rule.yield.for_s = 30\n"),
        (2, "config.d/z.toml", "rule.yield.for_s = 5\n"),
    ]);
    let config = load_from(&layered.dirs).unwrap();
    let found: Vec<_> = config.rules.iter().map(|(name, rule)| (name.to_string(), rule.for_s)).collect();
    assert_eq!(found, [("yield".to_owned(), 30)], "rules.d comes last");
    let shown = config.to_toml();
    assert_eq!(toml::from_str::<Config>(&shown).unwrap().rules, config.rules, "{shown}");

    let error = |text: &str| errors(&[(1, "rules.d/a.toml", text)]).remove(0);
    for (text, wanted) in [
        (
            "[rule.a]\nguests = \"x\"\nwieght = 7\n",
            "etc/rules.d/a.toml:3:1: rule.a.wieght: unknown field `wieght`",
        ),
        (
            "[rule.a]\nguests = \"x\"\nweight = 7\nwhen = [\"speed < 1\", \"sped < 1\"]\n",
            "etc/rules.d/a.toml:4:8: rule.a.when: there is no metric 'sped'",
        ),
        (
            "[rule.a]\nguests = \"x\"\nweight = 0\n",
            "etc/rules.d/a.toml:3:1: rule.a.weight: 0 is outside 1..=1000000",
        ),
        ("[rule.a]\nweight = 7\n", "etc/rules.d/a.toml:1:7: rule.a: does not say which guests it is for"),
        ("[rule.a]\nguests = \"x\"\n", "etc/rules.d/a.toml:1:7: rule.a: does nothing: want weight, "),
        ("[rule.\"A b\"]\nguests = \"x\"\n", "etc/rules.d/a.toml:1:"),
    ] {
        let found = error(text);
        assert!(found.starts_with(wanted), "{found}");
    }
}

#[test]
fn unreadable_fragments_are_errors() {
    let dirs = dirs(&[(1, "trimtab.toml", "")]);
    fs::create_dir(dirs.dirs[1].join("config.d/x.toml")).unwrap();
    assert!(load_from(&dirs.dirs).unwrap_err().to_string().contains("config.d/x.toml: cannot be read"));
    fs::remove_dir(dirs.dirs[1].join("config.d/x.toml")).unwrap();
    fs::write(dirs.dirs[1].join("config.d/x.toml"), b"# ok\n# \xff\n").unwrap();
    assert!(load_from(&dirs.dirs).unwrap_err().to_string().contains("x.toml:2:3: is not UTF-8"));
    fs::write(dirs.dirs[1].join("config.d/x.toml"), "#".repeat(2 << 20)).unwrap();
    assert!(
        load_from(&dirs.dirs).unwrap_err().to_string().contains("x.toml: cannot be read: it is larger than")
    );
    fs::remove_file(dirs.dirs[1].join("config.d/x.toml")).unwrap();
    std::os::unix::fs::symlink("/dev/null", dirs.dirs[1].join("config.d/x.toml")).unwrap();
    assert!(load_from(&dirs.dirs).is_ok());
    std::os::unix::fs::symlink("/nowhere/at/all", dirs.dirs[1].join("config.d/y.toml")).unwrap();
    assert!(load_from(&dirs.dirs).unwrap_err().to_string().contains("config.d/y.toml: cannot be read"));
}

#[test]
fn what_is_shown_reads_back_as_the_same() {
    let dirs =
        dirs(&[(1, "trimtab.toml", "[store]\nstate_dir = '/srv/trimtab'\n[libvirt]\nbus = 'session'\n")]);
    let config = load_from(&dirs.dirs).unwrap();
    let shown = config.to_toml();
    assert!(shown.starts_with("# from ") && shown.contains("etc/trimtab.toml\n"), "{shown}");
    let again = Config { sources: config.sources.clone(), ..toml::from_str(&shown).unwrap() };
    assert_eq!(again, config);
    assert!(Config::default().to_toml().starts_with("# from built-in defaults\n"));
}

#[test]
fn after_a_reload_only_what_is_in_force_is_shown() {
    let old = Config::default();
    let mut new = old.clone();
    new.policy.mode = Mode::Enforce;
    new.cluster.mode = ClusterMode::Enforce;
    assert_eq!(old.reloaded(new.clone()), new);
    let taken = new.clone();
    new.store.max_size_mib = 9;
    new.libvirt.bus = Some("session".to_owned());
    new.cluster.window_s = 60;
    let shown = old.reloaded(new).to_toml();
    let keys = "libvirt.bus, store.max_size_mib, cluster.window_s";
    let said = format!("# changed there, but only taken over at the next start: {keys}");
    assert_eq!(shown.lines().nth(1), Some(said.as_str()));
    assert_eq!(toml::from_str::<Config>(&shown).unwrap(), taken);
}

/// The packaged file must list every key with its real default.
#[test]
fn the_commented_defaults_are_the_defaults() {
    let shipped = include_str!("../../../systemd/trimtab.toml");
    assert_eq!(toml::from_str::<Config>(shipped).unwrap(), Config::default());
    let is_setting = |line: &str| {
        line.strip_prefix('#').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_lowercase()))
    };
    let active: Vec<_> =
        shipped.lines().map(|line| if is_setting(line) { &line[1..] } else { line }).collect();
    let active: toml::Table = active.join("\n").parse().unwrap();

    let mut expected = Config::default();
    // These are unset by default, so the file shows an example.
    expected.libvirt.bus = Some("system".to_owned());
    expected.store.state_dir = Some("/var/lib/trimtab".into());
    assert_eq!(active, toml::Table::try_from(&expected).unwrap());
}

/// Text as TOML comment lines of at most 120 columns.
fn comment(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.len() + word.len() < 120) {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(format!("# {word}")),
        }
    }
    lines.join("\n")
}

/// Below its first paragraph, the packaged file is generated from the declarations of the keys.
#[test]
fn the_packaged_file_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../systemd/trimtab.toml");
    let packaged = fs::read_to_string(path).unwrap();
    let mut text = format!("{}\n", packaged.split("\n\n").next().unwrap());
    let defaults = toml::Value::try_from(Config::default()).unwrap();
    for doc in Config::docs() {
        let range = doc.range.map(|range| format!("Range: {range}.")).unwrap_or_default();
        let about = comment(&format!("{} {range}", doc.text));
        let default = doc.key.split('.').try_fold(&defaults, |table, name| table.get(name));
        text += &match default
            .cloned()
            .or(doc.example.map(toml::Value::from))
            .expect("a default or an example")
        {
            toml::Value::Table(_) => format!("\n{about}\n[{}]\n", doc.key),
            value => format!("{about}\n#{} = {value}\n", doc.key.rsplit('.').next().unwrap()),
        };
    }
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        return fs::write(path, text).unwrap();
    }
    assert!(packaged == text, "{path} is stale: UPDATE_GOLDEN=1 cargo test -p trimtabd --lib packaged_file");
}

/// TOML-like noise: real keys and values in the wrong places come up far more often than from random bytes.
fn noise() -> impl Strategy<Value = Vec<u8>> {
    let words = [
        "[store]",
        "[policy]",
        "[policy.trial]",
        "[[store]]",
        "mode",
        "max_size_mib",
        "policy",
        ".",
        "=",
        "= 1",
        "= -1",
        "= 1e400",
        "= 99999999999999999999",
        "= 'x'",
        "= \"\\u0000\"",
        "= [",
        "= {",
        "}",
        "]",
        ",",
        "\n",
        "\r\n",
        "#",
        "é",
        "= 1979-05-27",
        "= nan",
        "= true",
        "= '''",
        "\u{feff}",
        "trial",
        "interval_ms",
        "bus",
        "[rule.a]",
        "when = [\"speed < 1\"]",
        "guests = \"*\"",
        "hours",
        "weight",
        "\"",
        "'",
        "\0",
    ];
    let word = prop::sample::select(words.to_vec()).prop_map(|word| word.as_bytes().to_vec());
    let any = prop::collection::vec(any::<u8>(), 0..4);
    prop::collection::vec(prop_oneof![8 => word, 1 => any], 0..40).prop_map(|parts| parts.concat())
}

proptest! {
    #[test]
    fn nothing_panics_and_every_error_has_its_file(first in noise(), second in noise()) {
        let dirs = dirs(&[]);
        fs::write(dirs.dirs[0].join("trimtab.toml"), &first).unwrap();
        fs::write(dirs.dirs[2].join("config.d/1.toml"), &second).unwrap();
        match load_from(&dirs.dirs) {
            Ok(config) => prop_assert!(config.violations().is_empty()),
            Err(errors) => for error in errors.0 {
                prop_assert!(error.file.starts_with(dirs._root.path()), "{error}");
                prop_assert!(error.place.is_some(), "{error}");
            },
        }
    }

    #[test]
    fn raw_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(fragment) = layers::parse(PathBuf::from("x"), bytes) {
            drop(sections::parse(&fragment));
        }
    }
}
