//! Files with a mistake each: the message names file, line and key.

use super::*;

const GOOD: &str = r#"
[nodes]
here = { local = true }
[factors]
size = [1, 2]
[arms.a]
[arms.b]
[[run]]
command = "job {{ size }}"
parse = "iozone"
[profile]
vmstat = { every = "1s" }
[measure]
write = { metric = "iozone.write", unit = "MiB/s", better = "higher" }
cs = "vmstat.cs"
[compare]
baseline = "a"
[[plot]]
x = "size"
y = "write"
line = "arm"
"#;

fn problems(text: &str) -> Vec<String> {
    match parse(Path::new("f.toml"), text.to_owned(), Origin::New) {
        Ok(_) => Vec::new(),
        Err(problems) => problems.iter().map(ToString::to_string).collect(),
    }
}

#[test]
fn a_good_file_has_no_problems() {
    assert_eq!(problems(GOOD), Vec::<String>::new());
}

/// Older files, also those in stores, may call a table of their own as a tool that became known later.
#[test]
fn a_pattern_of_the_files_own_comes_before_a_known_tool() {
    let own = "command = \"fio\"\nrecord = \"iops=([0-9]+)\"\ncolumns = [\"iops\"]\nparse = \"fio\"\ndecimal = \",\"";
    let text = GOOD
        .replace("command = \"job {{ size }}\"\nparse = \"iozone\"", own)
        .replace("iozone.write", "fio.iops");
    assert_eq!(problems(&text), Vec::<String>::new());
    let wrong = text.replace("decimal = \",\"", "decimal = \";\"");
    assert!(
        problems(&wrong)[0].starts_with("f.toml:13:11: run[1].decimal: unknown variant `;`"),
        "{:?}",
        problems(&wrong)
    );
}

#[test]
fn each_mistake_is_found_where_it_is() {
    for (good, bad, message) in [
        ("baseline", "base", "f.toml:17:1: compare.base: unknown field `base`"),
        ("local = true", "on = \"x\"", "f.toml:3:10: nodes.here.on: there is no node x"),
        (
            "{{ size }}",
            "{{ sise }}",
            "f.toml:9:1: run[1].command: {{ sise }} is unknown; there are size, arm",
        ),
        ("[[run]]", "[[run]]\non = \"n1\"", "f.toml:9:1: run[1].on: there is no node n1"),
        ("iozone.write", "iozone.writes", "f.toml:14:11: measure.write.metric: iozone has no writes"),
        ("vmstat.cs", "mpstat.usr", "f.toml:15:1: measure.cs.metric: nothing here measures mpstat"),
        ("MiB/s", "furlongs", "f.toml:14:36: measure.write.unit: furlongs is not a known unit"),
        ("MiB/s", "s", "f.toml:14:36: measure.write.unit: iozone.write is in KiB/s"),
        ("\"1s\"", "\"soon\"", "f.toml:12:20: profile.vmstat.every: \"soon\" is not a duration"),
        ("vmstat = {", "vmstate = {", "f.toml:12:1: profile.vmstate: the output of vmstate is not known"),
        ("= \"a\"", "= \"c\"", "f.toml:17:1: compare.baseline: there is no arm c"),
        ("line = \"arm\"", "line = \"color\"", "f.toml:21:1: plot[1].line: color is not a factor"),
        ("y = \"write\"", "y = []", "f.toml:20:1: plot[1].y: names nothing to draw; there are write, cs"),
        ("x = \"size\"", "x = size", "f.toml:19:5"),
        ("[arms.a]", "[arms.a]\nset = { size = 9 }", "f.toml:7:9: arms.a.set.size: is a factor"),
        ("[arms.b]", "[arms.search]", "f.toml:7:7: arms.search: is what the runs of `tune` are called"),
        ("[1, 2]", "[1, 1]", "f.toml:5:1: factors.size: has 1 twice"),
        ("\"1s\"", "\"200ms\"", "f.toml:12:12: profile.vmstat.every: vmstat supports whole seconds"),
        (
            "[profile]",
            "[[run]]\ncommand = \"x\"\nrecord = \"(.)\"\ncolumns = [\"a\"]\n\
             [[run]]\ncommand = \"x\"\nrecord = \"(..)\"\ncolumns = [\"a\"]\n[profile]",
            "f.toml:17:1: run[3].record: there is another pattern for output",
        ),
    ] {
        let text = GOOD.replacen(good, bad, 1);
        let found = problems(&text);
        assert!(found.first().is_some_and(|found| found.starts_with(message)), "{bad}: {found:?}");
    }
}

#[test]
fn the_shipped_examples_are_good() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    let files = std::fs::read_dir(directory).unwrap().flatten().map(|entry| entry.path());
    let files: Vec<PathBuf> =
        files.filter(|path| path.extension().is_some_and(|end| end == "toml")).collect();
    assert!(files.len() >= 3, "{files:?}");
    for file in files {
        let problems = read(&file).err().unwrap_or_default();
        assert_eq!(problems, Vec::new(), "{}", file.display());
    }
}
