//! A directory to measure in, the program, and rows for the table.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;
use tempfile::TempDir;

/// Where one figure is measured.
pub(crate) struct Rig {
    dir: TempDir,
}

/// What a program used.
pub(crate) struct Used {
    pub(crate) seconds: f64,
    /// The largest resident set while it ran, KiB; looked at 50 times a second.
    pub(crate) memory_kib: u64,
    /// User and system time of the program itself, without its children.
    pub(crate) cpu_s: f64,
}

impl Rig {
    pub(crate) fn new(file: &str) -> Self {
        let rig = Self { dir: tempfile::tempdir().expect("a directory") };
        std::fs::write(rig.path("x.toml"), file).expect("written");
        rig
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The program that was built beside this one.
    pub(crate) fn lab(&self, arguments: &[&str]) -> Command {
        let own = std::env::current_exe().expect("our own path");
        let program = own.parent().and_then(Path::parent).expect("target/release").join("trimtab-lab");
        let mut command = Command::new(program);
        command.args(arguments);
        self.in_here(&mut command);
        command
    }

    pub(crate) fn in_here(&self, command: &mut Command) {
        command.current_dir(self.dir.path()).stdin(Stdio::null()).stdout(Stdio::null());
        command.env("TRIMTAB_LAB_LOCK_DIR", self.dir.path());
        command.env("TMPDIR", self.dir.path()).env("XDG_CACHE_HOME", self.path("cache"));
    }

    /// Runs a command, which must succeed.
    pub(crate) fn time(&self, mut command: Command) -> Used {
        let log = std::fs::File::create(self.path("errors")).expect("a log");
        let began = Instant::now();
        let mut child = command.stderr(log).spawn().expect("it starts");
        let (mut memory_kib, mut cpu_s) = (0, 0.0);
        while child.try_wait().expect("a child").is_none() {
            memory_kib = memory_kib.max(memory(child.id()).unwrap_or(0));
            cpu_s = cpu(child.id()).unwrap_or(cpu_s);
            std::thread::sleep(std::time::Duration::from_millis(if began.elapsed().as_secs() < 5 {
                2
            } else {
                20
            }));
        }
        let seconds = began.elapsed().as_secs_f64();
        let status = child.wait().expect("a child");
        let said = std::fs::read_to_string(self.path("errors")).unwrap_or_default();
        assert!(status.success(), "{command:?}: {status}\n{said}");
        Used { seconds, memory_kib, cpu_s }
    }
}

/// Resident set in KiB.
pub(crate) fn memory(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse().ok())
}

/// CPU time in seconds, all threads.
pub(crate) fn cpu(pid: u32) -> Option<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let ticks = fields.get(11)?.parse::<f64>().ok()? + fields.get(12)?.parse::<f64>().ok()?;
    // Linux shows all programs 100 ticks a second.
    Some(ticks / 100.0)
}
