//! Runs the real programs on a private bus, in a temporary directory, without libvirt and without a network.

use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::process::{Child, Command, Output};
use std::time::Duration;
use tempfile::TempDir;
use trimtab_tests::outcome::skip;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::program;

/// Options of unshare that take the network from a program.
const ISOLATE: [&str; 2] = ["--net", "--map-current-user"];
/// A configuration of trimtab-vcd with three addresses.
pub(crate) const VCLUSTER_TOML: &str =
    "bridge = 'br0'\naddresses = '192.0.2.10/24'\ncount = 3\nvcpus_per_cpu = 8.0\n";

/// The name and the main object of a service.
pub(crate) struct Service(&'static str, &'static str);
pub(crate) const TRIMTABD: Service = Service("org.trimtab1", "/org/trimtab1");
pub(crate) const TRIMTAB_VCD: Service = Service("org.trimtab1.vcluster", "/org/trimtab1/vcluster");

/// A child process that is killed on drop.
pub(crate) struct Running(Child);

impl Running {
    /// Asks it to stop, and returns its exit status.
    pub(crate) fn stop(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        self.0.wait().unwrap().code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A bus that is both the system bus and the session bus of the programs started through it.
pub(crate) struct Bus {
    _daemon: Running,
    dir: TempDir,
    pub(crate) address: String,
}

impl Bus {
    /// Starts one, or reports the test as skipped.
    pub(crate) fn start() -> Option<Self> {
        let probe = Command::new("unshare").args(ISOLATE).args(["dbus-daemon", "--version"]).output();
        if !probe.is_ok_and(|output| output.status.success()) {
            skip(&"needs dbus-daemon and user namespaces");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let address = format!("unix:path={}/bus", dir.path().display());
        let policy = "<policy context='default'><allow own='*'/><allow send_destination='*'/><allow receive_sender='*'/></policy>";
        let config = format!("<busconfig><listen>{address}</listen>{policy}</busconfig>");
        std::fs::write(dir.path().join("bus.conf"), config).unwrap();
        let daemon = Command::new("dbus-daemon").arg("--config-file=bus.conf").current_dir(&dir).spawn();
        let bus = Self { _daemon: Running(daemon.unwrap()), dir, address };
        bus.introspect(&Service("org.freedesktop.DBus", "/"));
        Some(bus)
    }

    /// The working directory of its programs.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a file below [`Self::dir`].
    pub(crate) fn write(&self, name: &str, text: &str) {
        let file = self.dir().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }

    fn command(&self, wrapper: &[&str], line: &str) -> Command {
        let mut words = line.split(' ');
        let mut command = Command::new("unshare");
        command
            .args(ISOLATE)
            .args(wrapper)
            .arg(program(words.next().unwrap()).unwrap())
            .args(words)
            .current_dir(self.dir());
        command
            .envs(["DBUS_SYSTEM_BUS_ADDRESS", "DBUS_SESSION_BUS_ADDRESS"].map(|name| (name, &self.address)));
        let dirs = ["TMPDIR", "TRIMTAB_LAB_LOCK_DIR", "XDG_CACHE_HOME"].map(|name| (name, self.dir()));
        command.envs(dirs).env("TRIMTAB_LOG", "error");
        command
    }

    /// Runs a command line to its end. A daemon that goes on where it should exit is stopped, with the status 124.
    pub(crate) fn run(&self, line: &str) -> Output {
        self.command(&["timeout", "60"], line).output().unwrap()
    }

    /// Starts trimtabd with its state in `state`. On a session bus it takes orders from its own user.
    pub(crate) fn trimtabd(&self) -> Running {
        self.write("etc/trimtab.toml", "");
        self.serve(&TRIMTABD, "trimtabd --bus session --config-dir etc --state-dir state")
    }

    /// Starts trimtab-vcd with its state in `clusters` and its images in `images`.
    pub(crate) fn trimtab_vcd(&self) -> Running {
        self.write(
            "etc/vcluster.toml",
            &format!("{VCLUSTER_TOML}[park]\ndir = '{}/parked'\n", self.dir().display()),
        );
        self.serve(
            &TRIMTAB_VCD,
            "trimtab-vcd --config etc/vcluster.toml --images images --run-dir run --state-dir clusters",
        )
    }

    fn serve(&self, service: &Service, line: &str) -> Running {
        let running = Running(self.command(&[], line).spawn().unwrap());
        self.introspect(service);
        running
    }

    /// Waits for a service, and returns the XML of its main object.
    pub(crate) fn introspect(&self, service: &Service) -> String {
        let attempt = || self.call(service, "org.freedesktop.DBus.Introspectable.Introspect", &[]);
        wait_for(service.0, Duration::from_secs(60), attempt).unwrap().concat()
    }

    /// Calls a method that takes strings. Returns the strings in its answer, or the error with its name.
    pub(crate) fn call(
        &self,
        service: &Service,
        method: &str,
        arguments: &[&str],
    ) -> Result<Vec<String>, String> {
        let mut send = Command::new("dbus-send");
        send.args([format!("--bus={}", self.address), format!("--dest={}", service.0)]);
        send.args(["--print-reply", service.1, method])
            .args(arguments.iter().map(|it| format!("string:{it}")));
        let output = send.output().unwrap();
        if !output.status.success() {
            return Err(String::from_utf8(output.stderr).unwrap());
        }
        let text = String::from_utf8(output.stdout).unwrap();
        let strings = text.split("  string \"").skip(1);
        Ok(strings.map(|rest| rest.rsplit_once('"').unwrap().0.to_owned()).collect())
    }
}
