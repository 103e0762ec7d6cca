//! A directory with an experiment file, and the program run in it.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A lab of one's own. Tests that run side by side would be two labs on one node, so each has a lock of its own.
pub(crate) struct Rig {
    dir: TempDir,
}

impl Rig {
    pub(crate) fn new(file: &str) -> Self {
        let rig = Self { dir: tempfile::tempdir().expect("a directory") };
        rig.write(file);
        rig
    }

    pub(crate) fn write(&self, file: &str) {
        std::fs::write(self.path("x.toml"), file).expect("written");
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_trimtab-lab"));
        command.args(arguments).current_dir(self.dir.path()).stdin(Stdio::null());
        command.env("TRIMTAB_LAB_LOCK_DIR", self.dir.path());
        command.env("TMPDIR", self.dir.path()).env("XDG_CACHE_HOME", self.path("cache"));
        command
    }

    /// Exit status, output and errors.
    pub(crate) fn lab(&self, arguments: &[&str]) -> (i32, String, String) {
        let Output { status, stdout, stderr } = self.command(arguments).output().expect("trimtab-lab starts");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
        (status.code().unwrap_or(-1), text(stdout), text(stderr))
    }

    pub(crate) fn start(&self, arguments: &[&str]) -> Child {
        self.command(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("trimtab-lab starts")
    }

    /// Runs the file; it must come to this exit status.
    pub(crate) fn run(&self, status: i32) -> String {
        let (code, out, errors) = self.lab(&["run", "x.toml"]);
        assert_eq!(code, status, "{out}\n{errors}");
        errors
    }

    pub(crate) fn query(&self, sql: &str) -> Value {
        let (code, out, errors) = self.lab(&["query", "--json", sql]);
        assert_eq!(code, 0, "{errors}");
        serde_json::from_str(&out).expect("JSON")
    }

    /// The first cell of the answer.
    pub(crate) fn number(&self, sql: &str) -> i64 {
        let answer = self.query(sql);
        let cell = answer[0].as_object().and_then(|row| row.values().next());
        cell.and_then(Value::as_i64).unwrap_or_else(|| panic!("{sql}: {answer}"))
    }
}

/// Processes whose command line has this text.
pub(crate) fn processes(text: &str) -> Vec<i32> {
    let is_it = |pid: &i32| {
        std::fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| String::from_utf8_lossy(&line).replace('\0', " ").contains(text))
    };
    let pids = std::fs::read_dir("/proc").expect("/proc").flatten();
    pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_it).collect()
}

/// Waits until it is so.
pub(crate) fn wait(what: &str, limit: Duration, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < limit, "{what}: not within {limit:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns whether the process was there to get the signal.
pub(crate) fn send(pid: i32, signal: Signal) -> bool {
    kill_process(Pid::from_raw(pid).expect("a pid"), signal).is_ok()
}

pub(crate) fn kill(pid: i32) {
    assert!(send(pid, Signal::KILL), "kill -9 {pid}");
}

/// A program that a test cannot do without; says so and returns false where it is missing.
pub(crate) fn has(test: &str, program: &str) -> bool {
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin";
    if std::env::split_paths(&path).any(|dir| Path::new(&dir).join(program).exists()) {
        return true;
    }
    assert!(std::env::var("TRIMTAB_REQUIRE_LIVE").is_err(), "{test}: {program} is not installed");
    skip(test, &format!("{program} is not installed"));
    false
}

/// Reports a skipped test. Not with `eprintln!`, which the test harness captures.
pub(crate) fn skip(test: &str, why: &str) {
    use std::io::Write;
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {why}");
}
