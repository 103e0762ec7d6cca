//! What may happen to a batch. Afterwards nothing is left running, `resume` completes it, and what was finished is not repeated.

use crate::rig::{Rig, kill, processes, send, skip, wait};
use rustix::process::Signal;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(20);

/// Runs that take a moment each, with a profiler beside them; `MARK` makes their processes findable.
const FILE: &str = r#"
[nodes]
here = { local = true }
[[run]]
command = "sleep 0.1; : MARK; echo value 7"
after = "true"
record = "value ([0-9]+)"
columns = ["value"]
[profile.tick]
command = "while sleep 0.02; do : MARK; echo tick 1; done"
record = "tick ([0-9]+)"
columns = ["n"]
[repeat]
times = 12
[measure]
value = "output.value"
"#;

fn rig(mark: &str) -> Rig {
    Rig::new(&FILE.replace("MARK", mark))
}

fn runs(rig: &Rig, state: &str) -> i64 {
    if rig.path("trimtab-lab.sqlite").exists() {
        rig.number(&format!("SELECT count(*) FROM run WHERE state = '{state}'"))
    } else {
        0
    }
}

/// Everything is done, once, and nothing is left.
fn completed(rig: &Rig, mark: &str) {
    assert_eq!((runs(rig, "done"), runs(rig, "running")), (12, 0));
    assert_eq!(rig.number("SELECT count(DISTINCT repetition) FROM run WHERE state = 'done'"), 12);
    wait("the end of all processes", LIMIT, || processes(mark).is_empty());
}

#[test]
fn kill_9_of_the_lab() {
    let mark = "mark-lab-7301";
    let rig = rig(mark);
    for round in 1..=5 {
        let arguments: &[&str] = if round == 1 { &["run", "x.toml"] } else { &["resume"] };
        let mut lab = rig.start(arguments);
        wait("a run", LIMIT, || runs(&rig, "done") >= 2 * round);
        let done = runs(&rig, "done");
        kill(i32::try_from(lab.id()).expect("a pid"));
        lab.wait().expect("a child");
        wait("the end of all processes", Duration::from_secs(2), || processes(mark).is_empty());
        assert!(runs(&rig, "done") >= done, "what was stored is lost");
    }
    let (code, out, errors) = rig.lab(&["resume"]);
    assert_eq!(code, 0, "{out}\n{errors}");
    completed(&rig, mark);
}

#[test]
fn kill_9_of_the_agent_of_its_keeper_and_of_the_load() {
    for (name, whom) in
        [("agent", "trimtab-lab-agent work"), ("keeper", "/agent-"), ("load", "sleep 0.5; : ")]
    {
        let mark = format!("mark-{name}-7302");
        // On a busy machine it takes a while to find a load.
        let rig = Rig::new(&FILE.replace("MARK", &mark).replace("sleep 0.1", "sleep 0.5"));
        let cache = rig.path("cache").display().to_string();
        let mut lab = rig.start(&["run", "x.toml"]);
        for round in 1..=5 {
            wait("a run", LIMIT, || runs(&rig, "done") >= round);
            let victim = || {
                let all = processes(if name == "load" { &mark } else { whom });
                // Other tests have agents, too.
                all.into_iter().find(|pid| match name {
                    "load" => processes(&format!("{whom}{mark}")).contains(pid),
                    _ => std::fs::read_link(format!("/proc/{pid}/exe"))
                        .is_ok_and(|exe| exe.starts_with(&cache)),
                })
            };
            wait("a victim", LIMIT, || victim().is_some_and(|pid| send(pid, Signal::KILL)));
        }
        assert_eq!(lab.wait().expect("a child").code(), Some(0), "{name}");
        completed(&rig, &mark);
        assert!(runs(&rig, "lost") + runs(&rig, "failed") > 0, "{name}: nothing was hit");
    }
}

#[test]
fn a_second_lab_on_the_same_node_is_refused_by_name() {
    // The second one waits a while before it gives up.
    let rig = Rig::new(&FILE.replace("MARK", "mark-second-7303").replace("sleep 0.1", "sleep 1"));
    let mut first = rig.start(&["run", "x.toml"]);
    wait("a run", LIMIT, || runs(&rig, "done") >= 1);
    // Another session has another TMPDIR.
    let elsewhere = tempfile::tempdir().expect("a directory");
    let mut second = rig.command(&["--store", "other.sqlite", "run", "x.toml"]);
    let output = second.env("TMPDIR", elsewhere.path()).output().expect("trimtab-lab starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(3), "{errors}");
    assert!(errors.contains("this node is measured by `x` of "), "{errors}");
    let (code, _, errors) = rig.lab(&["run", "x.toml"]);
    assert!(code == 3 && errors.contains("another trimtab-lab is writing to it"), "{errors}");
    assert_eq!(first.wait().expect("a child").code(), Some(0));
}

#[test]
fn a_file_that_was_edited_is_not_resumed() {
    let rig = rig("mark-edited-7304");
    let mut lab = rig.start(&["run", "x.toml"]);
    wait("a run", LIMIT, || runs(&rig, "done") >= 1);
    kill(i32::try_from(lab.id()).expect("a pid"));
    lab.wait().expect("a child");
    let (ls, show) = (rig.lab(&["ls"]).1, rig.lab(&["show"]).1);
    assert!(ls.contains("interrupted") && show.contains("x, interrupted"), "{ls}{show}");
    let before = std::fs::read_to_string(rig.path("x.toml")).expect("the file");
    rig.write(&before.replace("times = 12", "times = 11"));
    let (code, _, errors) = rig.lab(&["resume"]);
    assert_eq!(code, 2, "{errors}");
    assert!(errors.contains("line 14 was `times = 12` and is `times = 11`"), "{errors}");
    rig.write(&before);
    assert_eq!(rig.lab(&["resume"]).0, 0);
    completed(&rig, "mark-edited-7304");
}

#[test]
fn wild_output_is_kept_as_it_was() {
    let command =
        r#"printf '\377\376 no text\n'; head -c 1048576 /dev/zero | tr '\0' x; echo; printf 'value 7'"#;
    let file = FILE
        .replace("sleep 0.1; : MARK; echo value 7", &command.replace('\\', "\\\\").replace('"', "\\\""))
        .replace("times = 12", "times = 1");
    let rig = Rig::new(&file);
    rig.run(0);
    let lines = "FROM line JOIN process ON id = process WHERE role = 'load'";
    assert_eq!(rig.number(&format!("SELECT count(*) {lines}")), 3);
    assert_eq!(rig.number(&format!("SELECT length(text) {lines} AND typeof(text) = 'blob'")), 10);
    assert_eq!(rig.number(&format!("SELECT max(length(text)) {lines}")), 1 << 20);
}

#[test]
fn a_profiler_that_floods_is_cut_and_harms_nobody() {
    let flood = "[profile.flood]\ncommand = \"yes 0123456789012345678901234567890123456789012345678901234567890123456789\"\nrecord = \"([0-9]+)\"\ncolumns = [\"x\"]\n";
    let file = FILE.replace("[profile.tick]", &format!("{flood}[profile.tick]"));
    let rig = Rig::new(&file);
    let mut lab = rig.start(&["run", "x.toml"]);
    let mut most = 0;
    while lab.try_wait().expect("a child").is_none() {
        let status = std::fs::read_to_string(format!("/proc/{}/status", lab.id())).unwrap_or_default();
        let used = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse().ok());
        most = most.max(used.unwrap_or(0));
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(lab.wait().expect("a child").code(), Some(0));
    assert!(most < 100 << 10, "{most} KiB");
    assert!(rig.number("SELECT sum(lost_lines) FROM process WHERE tool = 'flood'") > 0);
    assert!(rig.number("SELECT count(*) FROM line JOIN process ON id = process WHERE tool = 'tick'") > 20);
}

#[test]
fn a_full_disk_stops_the_batch_and_loses_nothing() {
    let noisy = FILE.replace("echo tick 1", "echo tick 1; head -c 30000 /dev/zero | tr '\\\\0' x; echo");
    let rig = Rig::new(&noisy.replace("MARK", "mark-disk-7305"));
    let lab = env!("CARGO_BIN_EXE_trimtab-lab");
    // A disk of its own, that only this lab sees.
    let script = format!(
        "mkdir small && mount -t tmpfs -o size=600k none small && \
         {{ {lab} --store small/s.sqlite run x.toml; code=$?; cp small/s.sqlite* .; exit $code; }}"
    );
    let mut command = std::process::Command::new("unshare");
    command
        .args(["--mount", "sh", "-c", &script])
        .current_dir(rig.path(""))
        .env("TRIMTAB_LAB_LOCK_DIR", rig.path(""));
    let output = command.env("XDG_CACHE_HOME", rig.path("cache")).output().expect("unshare starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    if errors.contains("not permitted") {
        skip("full disk", "needs root");
        return;
    }
    assert_eq!(output.status.code(), Some(3), "{errors}");
    assert!(
        errors.contains("database or disk is full") && errors.contains("the next 100 runs need about"),
        "{errors}"
    );
    std::fs::rename(rig.path("s.sqlite"), rig.path("trimtab-lab.sqlite")).expect("the store");
    for end in ["-wal", "-shm"] {
        let _ = std::fs::rename(
            rig.path(&format!("s.sqlite{end}")),
            rig.path(&format!("trimtab-lab.sqlite{end}")),
        );
    }
    assert!(runs(&rig, "done") >= 1);
    assert_eq!(rig.query("PRAGMA integrity_check")[0]["integrity_check"], "ok");
    let (code, _, errors) = rig.lab(&["resume"]);
    assert_eq!(code, 0, "{errors}");
    completed(&rig, "mark-disk-7305");
}
