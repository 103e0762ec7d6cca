//! Many agents, many lines, a large store.

use crate::rig::Rig;
use std::time::Instant;
use trimtab_stats::row::Bound::{AtLeast, AtMost};
use trimtab_stats::row::Row;

const AGENTS: &str = r#"
[nodes]
"n[01-64]" = { local = true }
[[run]]
on = "*"
command = "echo 1"
record = "([0-9]+)"
columns = ["n"]
[repeat]
times = 1000
[measure]
n = { metric = "output.n", use = "sum" }
"#;

/// Every run uses all 64 agents.
pub(crate) fn agents() -> Vec<Row> {
    let rig = Rig::new(AGENTS);
    let used = rig.time(rig.lab(&["run", "x.toml"]));
    vec![
        Row::new("1,000 runs on 64 agents on one machine, head and agents", used.seconds, AtMost(180.0), "s"),
        Row::new("the same: head's memory", used.memory_kib as f64 / 1024.0, AtMost(100.0), "MiB"),
    ]
}

const STREAMS: &str = r#"
[nodes]
"n[01-64]" = { local = true }
[[run]]
on = "*"
command = "yes '0123456789012345678901234567890123456789012345678901234567890123456789012345678901234' | head -n 100000"
[repeat]
times = 1
"#;

/// 64 streams of 85 characters a line.
pub(crate) fn lines() -> Vec<Row> {
    let rig = Rig::new(STREAMS);
    let used = rig.time(rig.lab(&["run", "x.toml"]));
    let store = rig.path("trimtab-lab.sqlite");
    let bytes = std::fs::metadata(&store).expect("a store").len();
    let stored = 6_400_000.0;
    vec![
        Row::new(
            "lines taken from 64 streams and stored, a CPU second of the head",
            stored / used.cpu_s,
            AtLeast(200_000.0),
            "1/s",
        ),
        Row::new("bytes on disk for a line of 85 characters", bytes as f64 / stored, AtMost(130.0), "B"),
    ]
}

const PROFILE: &str = r#"
[nodes]
here = { local = true }
[factors]
n = [1, 2]
[arms.a]
[arms.b]
[[run]]
command = "sleep 0.1"
[profile.vmstat]
every = "1s"
[repeat]
times = 8
"#;

/// Ten million lines of vmstat from a hundred runs, written directly: measuring them would take months.
pub(crate) fn store() -> Vec<Row> {
    let rig = Rig::new(PROFILE);
    rig.time(rig.lab(&["run", "x.toml"]));
    fill(&rig).expect("the store can be filled");
    let time = |arguments: &[&str]| {
        let began = Instant::now();
        let status = rig.lab(arguments).status().expect("it starts");
        assert!(status.success(), "{arguments:?}");
        began.elapsed().as_secs_f64()
    };
    let list = time(&["ls"]).max(time(&["show"]));
    let some = time(&["plot", "--x", "time", "--y", "vmstat.cs", "--run", "1007"]);
    let all = time(&["plot", "--x", "time", "--y", "vmstat.cs"]);
    vec![
        Row::new("store of 10 million lines: ls, show", list, AtMost(0.1), "s"),
        Row::new("the same: plot that needs 100,000 of them", some, AtMost(1.0), "s"),
        Row::new("the same: plot over all", all, AtMost(20.0), "s"),
    ]
}

fn fill(rig: &Rig) -> rusqlite::Result<()> {
    let store = rusqlite::Connection::open(rig.path("trimtab-lab.sqlite"))?;
    store.execute_batch(
        "PRAGMA foreign_keys = off; PRAGMA synchronous = off; BEGIN;
         INSERT INTO batch SELECT 2, 'large', kind, description, path, spec, spec_hash, version, 0, 10000000000000, 'done' FROM batch WHERE id = 1;
         WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 99)
         INSERT INTO run SELECT 1000 + i, 2, 'a', '{\"n\":1}', i, i, 1, 'done', NULL, i * 100000000000, (i + 1) * 100000000000 - 1 FROM n;
         INSERT INTO process (id, batch, node, role, tool, command, started_us) VALUES (1000, 2, 'here', 'profiler', 'vmstat', 'vmstat', 0);
         INSERT INTO line VALUES (1000, 1, 0, 1, ' r  b   swpd   free   buff  cache   si   so    bi    bo   in   cs us sy id wa st');
         WITH RECURSIVE n(i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n WHERE i < 10000000)
         INSERT INTO line SELECT 1000, i, i * 1000000, 1,
             ' 7  0      0 18760680  75044 4142756    0    0  2489  4577  579 ' || (1000 + i % 997) || ' 69 15 15  0  1' FROM n;
         COMMIT;",
    )
}
