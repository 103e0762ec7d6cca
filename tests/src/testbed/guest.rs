//! A running guest: its load, its heartbeat (one console tick per second), its qemu process and its counters.

use super::util::{run, wait_for, write};
use super::{Error, GuestSpec, Host, Result, proc};
use rustix::process::Signal;
use serde::Serialize;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Boot timeout, enough for ten TCG guests booting at once on two loaded cores.
const BOOT: Duration = Duration::from_secs(120);
/// Begins the report of a guest that hung. `cargo xtask test` shows such reports even if the test passes.
const RESTARTED: &str = "RESTARTED";

/// A guest on a host.
#[derive(Clone, Debug)]
pub struct Guest {
    host: Host,
    spec: GuestSpec,
    uuid: String,
}

/// Counters of a guest's qemu since it started, at one instant.
#[derive(Clone, Copy, Debug)]
pub struct GuestStats {
    /// When they were read.
    pub at: Instant,
    /// CPU time of all its threads, seconds.
    pub cpu_s: f64,
    /// Bytes written by all threads: disk writes, plus a few bytes per second of console output.
    pub written: u64,
}

/// What a guest did between two [`GuestStats`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct GuestRates {
    /// CPU use, in CPUs.
    pub cpu_cores: f64,
    /// 10^6 bytes per second.
    pub write_mb_per_s: f64,
}

impl GuestStats {
    /// Counters of a process; `None` once it is gone.
    pub fn of(pid: i32) -> Option<Self> {
        Some(Self { at: Instant::now(), cpu_s: proc::cpu_s(pid)?, written: proc::written_bytes(pid)? })
    }

    /// Rates from `self` to `later`.
    pub fn rates(&self, later: &Self) -> GuestRates {
        let seconds = later.at.duration_since(self.at).as_secs_f64();
        GuestRates {
            cpu_cores: (later.cpu_s - self.cpu_s) / seconds,
            write_mb_per_s: later.written.saturating_sub(self.written) as f64 / 1e6 / seconds,
        }
    }
}

impl Host {
    /// Defines and starts a guest without waiting for it to boot; see [`Guest::booted`].
    pub fn guest(&self, spec: &GuestSpec) -> Result<Guest> {
        Guest::start(self, spec)
    }

    /// Starts several guests and waits until all have booted.
    pub fn guests(&self, specs: &[GuestSpec]) -> Result<Vec<Guest>> {
        let guests: Vec<Guest> = specs.iter().map(|spec| self.guest(spec)).collect::<Result<_>>()?;
        guests.iter().try_for_each(Guest::booted)?;
        Ok(guests)
    }
}

impl Guest {
    pub(crate) fn start(host: &Host, spec: &GuestSpec) -> Result<Self> {
        if !spec.linux {
            super::image::heartbeat(&host.work().join("guest"))?;
        }
        let mut caches = Vec::new();
        for (name, disk) in spec.disks() {
            let inside = spec.disk_file(name, disk, host.work()).display().to_string();
            host.exec(&["truncate", "-s", &format!("{}M", disk.mib), &inside])?;
            // tmpfs has no O_DIRECT before Linux 6.6. In memory, the host's cache makes no difference.
            let direct = ["dd", &format!("if={inside}"), "of=/dev/null", "iflag=direct", "count=1", "bs=4k"];
            caches.push(if host.exec(&direct).is_ok() { "none" } else { "writeback" });
        }
        let guest = Self::of(host, spec);
        write(&guest.xml_file(), &spec.xml(host.work(), &tag(host), host.accel(), &caches))?;
        let _ = std::fs::remove_file(guest.console_file());
        if spec.persistent {
            host.virsh(&[&format!("define {}", quoted(&guest.xml_file())), &guest.start_command()])?;
        } else {
            host.virsh(&[&guest.start_command()])?;
        }
        Ok(guest)
    }

    /// The guest that this specification makes on a host, whoever starts it.
    pub(crate) fn of(host: &Host, spec: &GuestSpec) -> Self {
        Self { host: host.clone(), spec: spec.clone(), uuid: super::domain::uuid(&[&tag(host), &spec.name]) }
    }

    /// The same with the UUID that its manager has chosen.
    pub(crate) fn known_as(self, uuid: String) -> Self {
        Self { uuid, ..self }
    }

    fn xml_file(&self) -> PathBuf {
        self.host.dir().join(format!("{}.xml", self.spec.name))
    }

    fn start_command(&self) -> String {
        if self.spec.persistent {
            format!("start {}", self.uuid)
        } else {
            format!("create {}", quoted(&self.xml_file()))
        }
    }

    /// The guest as it was specified (its name may have changed since).
    pub fn spec(&self) -> &GuestSpec {
        &self.spec
    }

    /// Its name at the start.
    pub fn name(&self) -> &str {
        &self.spec.name
    }

    /// Its UUID.
    pub fn uuid(&self) -> &str {
        &self.uuid
    }

    /// Its object path at libvirt-dbus.
    pub fn object_path(&self) -> String {
        format!("/org/libvirt/QEMU/domain/_{}", self.uuid.replace('-', "_"))
    }

    /// The host that it was started on.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// The same guest seen on another host, after a migration.
    #[must_use]
    pub fn on(&self, host: &Host) -> Self {
        Self { host: host.clone(), ..self.clone() }
    }

    fn console_file(&self) -> PathBuf {
        self.host.dir().join("run/guests").join(format!("{}.console", self.spec.name))
    }

    /// Everything that it wrote to its console.
    pub fn console(&self) -> String {
        std::fs::read(self.console_file())
            .map(|b| String::from_utf8_lossy(&b).into_owned())
            .unwrap_or_default()
    }

    /// The latest tick number, which counts the guest's seconds since it booted.
    pub fn ticks(&self) -> Option<u64> {
        let console = self.console();
        let (whole, _) = console.rsplit_once('\n')?;
        whole.lines().rev().find_map(|l| l.strip_prefix("TB-TICK ")?.split(' ').next()?.parse().ok())
    }

    /// How often it has booted since its console was emptied.
    pub fn boots(&self) -> usize {
        self.console().lines().filter(|line| line.starts_with("TB-BOOTED ")).count()
    }

    /// Clears the console log.
    pub fn empty_console(&self) -> Result<()> {
        let file = self.console_file();
        std::fs::write(&file, "").map_err(Error::io(format!("empty {}", file.display())))
    }

    /// Waits until it has booted and ticks. A guest that hangs is restarted once; see [`Guest::restart_unless_booted`].
    pub fn booted(&self) -> Result<()> {
        self.restart_unless_booted(BOOT)
    }

    /// Waits `patience` for its boot, then restarts it and waits again. Without KVM, qemu 10.0 sometimes hangs a booting kernel;
    /// the cause is unknown, so the guest's state is printed first.
    pub fn restart_unless_booted(&self, patience: Duration) -> Result<()> {
        let wait = |limit| {
            wait_for(&format!("boot of {}", self.name()), limit, || {
                let last_line = || format!("console: {}", self.console().lines().last().unwrap_or("(empty)"));
                self.ticks().map(|_| ()).ok_or_else(last_line)
            })
        };
        let Err(error) = wait(patience) else { return Ok(()) };
        // Not `eprintln!`, which a test that passes would swallow.
        let _ = writeln!(std::io::stderr(), "{RESTARTED}: {error}\n{}", self.hang_report());
        self.host.virsh(&[&format!("destroy {}", self.uuid), &self.start_command()])?;
        wait(BOOT)
    }

    /// Its console, the state and CPU time of its qemu's threads, and the registers of its vCPUs.
    fn hang_report(&self) -> String {
        let pid = self.qemu_pid().unwrap_or_default().to_string();
        let mut threads = Command::new("ps");
        threads.args(["-L", "-o", "comm,stat,psr,time,wchan:20", "-p", &pid]);
        let mut registers = Command::new("timeout");
        registers.args(["10", "virsh", "-c", &self.host.libvirt_uri(), "qemu-monitor-command", "--hmp"]);
        registers.args([&self.uuid, "info registers -a"]);
        let [threads, registers] = [threads, registers]
            .map(|mut command| run(&mut command).unwrap_or_else(|error| error.to_string()));
        let registers = registers.lines().filter(|line| line.contains("IP=")).collect::<Vec<_>>().join("\n");
        format!("{}{threads}{registers}", self.console())
    }

    /// Waits for `n` more ticks, which proves that the guest is alive.
    pub fn wait_ticks(&self, n: u64) -> Result<()> {
        let from = self.ticks().unwrap_or(0);
        let limit = Duration::from_secs(30 + 5 * n);
        wait_for(&format!("{n} more ticks of {}", self.name()), limit, || match self.ticks() {
            Some(now) if now >= from + n => Ok(()),
            now => Err(format!("tick {now:?}, was {from}")),
        })
    }

    /// Connects to the serial port of its shell, which takes one connection at a time.
    pub(crate) fn control(&self) -> Result<UnixStream> {
        let path = self.host.dir().join("run/guests").join(format!("{}.ctl", self.spec.name));
        UnixStream::connect(&path).map_err(Error::io(format!("connect {}", path.display())))
    }

    /// Runs a shell command in the guest and returns its output.
    pub fn shell(&self, line: &str) -> Result<String> {
        let what = format!("{}: {line}", self.name());
        let mut socket = self.control()?;
        socket.set_read_timeout(Some(Duration::from_secs(60))).map_err(Error::io(what.clone()))?;
        socket.write_all(format!("{line}\n").as_bytes()).map_err(Error::io(what.clone()))?;
        let mut answer = Vec::new();
        let mut buffer = [0u8; 4096];
        loop {
            let n = socket.read(&mut buffer).map_err(Error::io(what.clone()))?;
            answer.extend_from_slice(&buffer[..n]);
            let text = String::from_utf8_lossy(&answer).replace('\r', "");
            if let Some((output, code)) = text.rsplit_once("TB-RC ")
                && let Some(code) = code.strip_suffix('\n')
            {
                return if code == "0" {
                    Ok(output.to_owned())
                } else {
                    Err(Error::Command { command: what, status: code.to_owned(), output: output.to_owned() })
                };
            }
            if n == 0 {
                return Err(Error::Guest(format!("{what}: the control socket was closed after {text:?}")));
            }
        }
    }

    /// Replaces its load: `idle`, `cpu:N`, `ranks:N`, `io`, `mem:MiB`, several separated by `,`.
    pub fn load(&self, load: &str) -> Result<()> {
        self.shell(&format!("work {load}")).map(|_| ())
    }

    /// The pid of its qemu, as seen from outside the host.
    pub fn qemu_pid(&self) -> Result<i32> {
        let wanted = ["-uuid ", "type=1,uuid="].map(|option| format!("{option}{}", self.uuid));
        self.host
            .all_processes()
            .into_iter()
            .find(|&pid| {
                proc::command_line(pid).is_some_and(|c| wanted.iter().any(|option| c.contains(option)))
            })
            .ok_or_else(|| {
                Error::Guest(format!("{} has no qemu process on {}", self.name(), self.host.name()))
            })
    }

    /// Kills its qemu with SIGKILL, as the OOM killer would.
    pub fn kill(&self) -> Result<()> {
        proc::signal(self.qemu_pid()?, Signal::KILL)
    }

    /// Stops its qemu (SIGSTOP): it hangs, and so does every libvirt call that asks its monitor.
    pub fn stop(&self) -> Result<()> {
        let pid = self.qemu_pid()?;
        proc::signal(pid, Signal::STOP)?;
        wait_for(&format!("stop of {}", self.name()), Duration::from_secs(10), || match proc::state(pid) {
            Some('T') => Ok(()),
            state => Err(format!("state {state:?}")),
        })
    }

    /// Resumes a stopped qemu with SIGCONT.
    pub fn cont(&self) -> Result<()> {
        proc::signal(self.qemu_pid()?, Signal::CONT)
    }

    /// Counters of its qemu, from /proc: does not disturb it and works while it hangs.
    pub fn stats(&self) -> Result<GuestStats> {
        self.stats_of(self.qemu_pid()?)
    }

    /// Like [`Guest::stats`], but skips the search for the pid.
    pub fn stats_of(&self, pid: i32) -> Result<GuestStats> {
        GuestStats::of(pid).ok_or_else(|| Error::Guest(format!("{}: qemu {pid} is gone", self.name())))
    }
}

fn tag(host: &Host) -> String {
    host.work().file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Quotes a path for virsh, which treats only backslashes and quotes specially inside double quotes.
fn quoted(path: &Path) -> String {
    format!("\"{}\"", path.display().to_string().replace('\\', "\\\\").replace('"', "\\\""))
}
