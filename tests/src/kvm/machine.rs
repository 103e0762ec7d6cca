//! The emulated machine, and commands in it. Knows nothing of Trimtab.
//!
//! Its CPUs are emulated and have AMD-V, so its guests are KVM guests. Must not: use this machine's /dev/kvm, or reach a network.

use super::blame::TimedOut;
use anyhow::{Context, Result, bail, ensure};
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

/// After this the emulator ends, even one that was kept.
const LIFETIME: &str = "3h";
/// Longest time from a reset until ssh answers.
const BOOT: Duration = Duration::from_secs(300);
/// How much longer than a command's limit ssh may take.
const SSH_GRACE_S: u64 = 30;
/// The exit status of `timeout` when the time is up.
const TIMED_OUT: i32 = 124;
/// The first of the three CPUs stays idle. Whenever any CPU restores its FPU, qemu rewrites that one's `hflags2` without a lock
/// (`cpu_clear_ignne`, qemu 10.0 and 11.1). The state of AMD-V is in the same word, so a guest there crashes the host within minutes.
const IDLE_FIRST_CPU: &str = "isolcpus=0 irqaffinity=1-2";
/// Linux distrusts the TSC of several emulated AMD CPUs (`unsynchronized_tsc`), although qemu derives it from one clock. It would use the
/// HPET instead, whose every reading takes qemu's global lock while the other CPUs spin in `read_hpet`.
const KERNEL_OPTIONS: &str = "root=/dev/vda rw console=ttyS0 mitigations=off tsc=reliable";
/// An IOMMU and a network card with SR-IOV, and what the kernel needs for them.
const CARD: &str = "-device intel-iommu,intremap=on -device pcie-root-port,id=root1,chassis=1 \
    -netdev hubport,id=wire,hubid=0 -device igb,bus=root1,netdev=wire,romfile=";
const IOMMU_OPTIONS: &str = "intel_iommu=on iommu=pt";
/// Two sockets of three cores with two threads, each a NUMA node with half of the memory. The first core stays idle.
const NUMA: &str = "-smp 12,sockets=2,cores=3,threads=2 \
    -object memory-backend-ram,id=m0,size=2G -numa node,memdev=m0,cpus=0-5 \
    -object memory-backend-ram,id=m1,size=2G -numa node,memdev=m1,cpus=6-11";
const IDLE_FIRST_CORE: &str = "isolcpus=0-1 irqaffinity=2-11";
/// It comes after the root's disk, as /dev/vdb.
const SWAP_DISK: &str =
    "-drive id=swap,file=swap,format=raw,if=none,cache=unsafe -device virtio-blk-pci,drive=swap,addr=0x10";
/// What a kernel prints when it is no longer sound.
const KERNEL_FAULTS: [&str; 6] =
    ["Kernel panic", "Oops:", "BUG:", "general protection fault", "detected stall", "blocked for more than"];

/// What a machine is made of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Model {
    Plain,
    /// With a network card that has SR-IOV.
    Card,
    /// With two NUMA nodes and SMT.
    Numa,
    /// With 2 GiB of memory, and a disk for swap.
    Small,
    /// The first or second of two machines with one CPU each. They have a cable between them, a SCSI disk that both see, and one each
    /// of their own. The cable's driver, e1000, is not loaded.
    Paired(u8),
}

impl Model {
    /// qemu's options, and the kernel's.
    fn options(self) -> (String, String) {
        match self {
            Self::Plain => ("-smp 3".to_owned(), IDLE_FIRST_CPU.to_owned()),
            Self::Card => (format!("-smp 3 {CARD}"), format!("{IDLE_FIRST_CPU} {IOMMU_OPTIONS}")),
            Self::Numa => (NUMA.to_owned(), IDLE_FIRST_CORE.to_owned()),
            Self::Small => (format!("-smp 3 {SWAP_DISK}"), format!("{IDLE_FIRST_CPU} mem=2G")),
            Self::Paired(n) => {
                let (id, other) =
                    (format!("7e57ed00-0000-4000-8000-00000000000{n}"), Self::Paired(1 - n).dir());
                let devices = format!(
                    "-smp 1 -uuid {id} -device e1000,netdev=cable,mac=52:54:00:00:01:0{n},romfile= \
                     -netdev dgram,id=cable,local.type=unix,local.path=cable,remote.type=unix,remote.path=../{other}/cable \
                     -device virtio-scsi-pci \
                     -drive id=lun,file=../lun,format=raw,if=none -device scsi-hd,drive=lun,share-rw=on,wwn=0x5000000000000009 \
                     -drive id=own,file=../own{n},format=raw,if=none -device scsi-hd,drive=own,wwn=0x500000000000000{n}"
                );
                (devices, format!("modprobe.blacklist=e1000 systemd.machine_id={id}"))
            }
        }
    }

    fn dir(self) -> &'static str {
        if self == Self::Paired(1) { "run2" } else { "run" }
    }
}

/// A running emulator. Dropping it ends it, or pauses it if it is to be kept.
pub(super) struct Machine {
    dir: PathBuf,
    keep: bool,
    _lock: File,
}

impl Machine {
    /// Boots a fresh copy of the disk in `image`, in the place of a kept machine.
    pub(super) fn boot(image: &Path, keep: bool, model: Model) -> Result<Self> {
        let machine = Self::take(image, keep, model)?;
        // It fails if none was kept.
        let _ = machine.monitor("quit");
        fs::remove_dir_all(&machine.dir).and_then(|()| fs::create_dir(&machine.dir))?;
        let changes = machine.dir.join("changes.qcow2");
        let mut create = Command::new("env");
        create.args(of_image(image, "qemu-img")).args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]);
        ensure!(create.arg(image.join("host.img")).arg(&changes).status()?.success(), "qemu-img failed");
        if model == Model::Small {
            File::create(machine.dir.join("swap"))?.set_len(6 << 30)?;
        }
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
        fs::write(machine.dir.join("ssh_config"), ssh_config(image, &machine.dir, port))?;
        let log = File::create(machine.dir.join("qemu.log"))?;
        let mut qemu = emulator(image, port, keep, model);
        qemu.current_dir(&machine.dir).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut qemu = qemu.spawn().context("cannot start the emulator")?;
        machine.await_boot("", || Ok(qemu.try_wait()?.is_none()))?;
        Ok(machine)
    }

    /// Goes on with the machine that was kept.
    pub(super) fn resume(image: &Path, keep: bool, model: Model) -> Result<Self> {
        let machine = Self::take(image, keep, model)?;
        machine.monitor("cont").context("no host was kept")?;
        Ok(machine)
    }

    fn take(image: &Path, keep: bool, model: Model) -> Result<Self> {
        let dir = image.join(model.dir());
        let lock = File::create(dir.with_extension("lock")).with_context(|| image.display().to_string())?;
        lock.try_lock().context("the booted host is in use")?;
        fs::create_dir_all(&dir)?;
        Ok(Self { dir, keep, _lock: lock })
    }

    /// Where its console, its logs and what the tests save are.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Gives these emulated CPUs one real CPU, and the emulator's other threads the rest, so that neither side slows the other down.
    pub(super) fn dedicate(&self, cpus: &[u32]) -> Result<()> {
        let said = self.monitor("info cpus")?;
        let thread = |cpu| said.split_once(&format!("CPU #{cpu}: thread_id="))?.1.split_whitespace().next();
        let threads: Vec<&str> = cpus.iter().map(thread).collect::<Option<_>>().context("no such CPU")?;
        let (mut own, mut others) = (CpuSet::new(), sched_getaffinity(None)?);
        let first = (0..CpuSet::MAX_CPU).find(|cpu| others.is_set(*cpu)).unwrap_or_default();
        own.set(first);
        others.unset(first);
        let pid = fs::read_to_string(self.dir.join("qemu.pid"))?;
        for task in fs::read_dir(format!("/proc/{}/task", pid.trim()))? {
            let tid = task?.file_name().to_string_lossy().into_owned();
            let allowed = if threads.contains(&tid.as_str()) { &own } else { &others };
            match sched_setaffinity(Pid::from_raw(tid.parse()?), allowed) {
                // qemu's workers come and go.
                Err(rustix::io::Errno::SRCH) => {}
                pinned => pinned.context("this takes two CPUs")?,
            }
        }
        Ok(())
    }

    /// Reboots as an admin would.
    pub(super) fn reboot(&self) -> Result<()> {
        let before = self.boot_id()?;
        self.run(
            60,
            "systemd-run --quiet --on-active=1 --timer-property=AccuracySec=100ms systemctl reboot",
        )?;
        self.await_boot(&before, || Ok(true))
    }

    /// Presses the reset button.
    pub(super) fn reset(&self) -> Result<()> {
        // The connection would not notice. There may be none.
        let _ = self.ssh(&["-O", "exit"]).output();
        self.monitor("system_reset")?;
        self.await_boot("", || Ok(self.monitor("info status").is_ok()))
    }

    fn boot_id(&self) -> Result<String> {
        self.run(30, "cat /proc/sys/kernel/random/boot_id")
    }

    fn await_boot(&self, before: &str, mut is_running: impl FnMut() -> Result<bool>) -> Result<()> {
        let start = Instant::now();
        while !self.boot_id().is_ok_and(|id| id != before) {
            ensure!(is_running()?, "the emulator has ended: see {}/qemu.log", self.dir.display());
            ensure!(
                start.elapsed() < BOOT,
                TimedOut(format!("no boot within {BOOT:?}: see {}/console.log", self.dir.display()))
            );
            std::thread::sleep(Duration::from_secs(2));
        }
        fs::write(self.dir.join("boot_id"), self.boot_id()?)?;
        // A unit that has failed is for the tests to find.
        self.run(BOOT.as_secs(), "systemctl is-system-running --wait || true").map(drop)
    }

    /// ssh to the machine, without a command or time limit.
    pub(super) fn ssh(&self, options: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.arg("-F").arg(self.dir.join("ssh_config")).args(options).arg("kvmhost");
        ssh
    }

    /// Runs a bash script as root for at most `limit_s`, and returns its trimmed output. The first command that fails ends it.
    pub(super) fn run(&self, limit_s: u64, script: &str) -> Result<String> {
        let output = self.exchange(limit_s, script, Stdio::null())?;
        Ok(String::from_utf8_lossy(&output).trim().to_owned())
    }

    /// Copies a file to root's home directory.
    pub(super) fn send(&self, file: &Path) -> Result<()> {
        let name = quoted(&file.file_name().unwrap_or_default().to_string_lossy());
        let content = File::open(file).with_context(|| file.display().to_string())?;
        self.exchange(120, &format!("cat > {name}; chmod 755 {name}"), content.into()).map(drop)
    }

    /// Writes a script's output to a file in [`Self::dir`].
    pub(super) fn save(&self, name: &str, script: &str) -> Result<()> {
        Ok(fs::write(self.dir.join(name), self.exchange(120, script, Stdio::null())?)?)
    }

    fn exchange(&self, limit_s: u64, script: &str, input: Stdio) -> Result<Vec<u8>> {
        let ssh = self.ssh(&[]);
        let mut command = Command::new("timeout");
        command.args(["--foreground", &(limit_s + SSH_GRACE_S).to_string(), "ssh"]).args(ssh.get_args());
        command
            .arg(format!("exec timeout --kill-after=5 {limit_s} bash -euo pipefail -c {}", quoted(script)));
        // Pipes would stay open when the machine hangs, because the process that holds the connection has them too.
        let (out, err) = (NamedTempFile::new_in(&self.dir)?, NamedTempFile::new_in(&self.dir)?);
        command.stdin(input).stdout(out.reopen()?).stderr(err.reopen()?);
        let status = command.status().context("cannot run ssh")?;
        let (out, err) = (fs::read(out)?, fs::read(err)?);
        let said = String::from_utf8_lossy(&out) + String::from_utf8_lossy(&err);
        match status.code() {
            Some(0) => Ok(out),
            Some(TIMED_OUT) => {
                bail!(TimedOut(format!("`{script}` did not end within {limit_s} s: {}", said.trim())))
            }
            _ => bail!("`{script}`: {status}: {}", said.trim()),
        }
    }

    /// What is wrong with the machine itself, if anything.
    pub(super) fn fault(&self) -> Option<String> {
        let console = fs::read(self.dir.join("console.log")).unwrap_or_default();
        if let Some(line) = kernel_fault(&String::from_utf8_lossy(&console)) {
            return Some(format!("its kernel says: {line}"));
        }
        // ps hangs on a process that is stuck in the kernel.
        match self.run(20, "ps -ef").and_then(|_| self.boot_id()) {
            Err(error) => Some(format!("it hangs: {}", error.to_string().lines().next().unwrap_or_default())),
            Ok(id) => (fs::read_to_string(self.dir.join("boot_id")).ok() != Some(id))
                .then(|| "it has reset itself".to_owned()),
        }
    }

    /// The seconds for which the emulator's threads have waited for a CPU of this machine.
    pub(super) fn waited_s(&self) -> Result<f64> {
        let pid = fs::read_to_string(self.dir.join("qemu.pid"))?;
        let threads = fs::read_dir(format!("/proc/{}/task", pid.trim()))?.flatten();
        let waited = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("schedstat")).ok()?.split(' ').nth(1)?.parse::<f64>().ok()
        };
        Ok(threads.filter_map(waited).sum::<f64>() / 1e9)
    }

    /// Gives qemu a command, and waits until it is done.
    fn monitor(&self, command: &str) -> Result<String> {
        let mut socket = UnixStream::connect(self.dir.join("monitor"))?;
        socket.set_read_timeout(Some(Duration::from_secs(20)))?;
        writeln!(socket, "{command}")?;
        // The second prompt, or the end of qemu.
        let (mut said, mut piece) = (String::new(), [0; 4096]);
        while said.matches("(qemu) ").count() < 2
            && let Ok(length @ 1..) = socket.read(&mut piece)
        {
            said += &String::from_utf8_lossy(&piece[..length]);
        }
        Ok(said)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Either may be gone already.
        let _ = self.ssh(&["-O", "exit"]).output();
        let _ = self.monitor(if self.keep { "stop" } else { "quit" });
    }
}

/// The arguments of `env` that run a program of the image's own qemu, whatever version this machine has.
fn of_image(image: &Path, program: &str) -> [String; 5] {
    let usr = image.join("emulator/usr").display().to_string();
    let lib = format!("{usr}/lib/x86_64-linux-gnu");
    let (modules, loader) = (format!("QEMU_MODULE_DIR={lib}/qemu"), format!("{lib}/ld-linux-x86-64.so.2"));
    [modules, loader, "--library-path".to_owned(), lib, format!("{usr}/bin/{program}")]
}

/// The emulator's command line. Its own files are in the current directory.
fn emulator(image: &Path, port: u16, keep: bool, model: Model) -> Command {
    let mut qemu = Command::new("setpriv");
    qemu.args(["--pdeathsig", if keep { "clear" } else { "TERM" }, "timeout", LIFETIME, "env"]);
    qemu.args(of_image(image, "qemu-system-x86_64"));
    let files = [
        ("-L", "emulator/usr/share/qemu"),
        ("-L", "emulator/usr/share/seabios"),
        ("-kernel", "root/vmlinuz"),
        ("-initrd", "root/initrd.img"),
    ];
    for (option, file) in files {
        qemu.arg(option).arg(image.join(file));
    }
    let options = format!(
        "-machine q35 -accel tcg,thread=multi -cpu EPYC,+svm,+npt -m 4096 -nodefaults -display none \
         -drive file=changes.qcow2,if=virtio,cache=unsafe -device virtio-rng-pci \
         -netdev user,id=net,restrict=on,hostfwd=tcp:127.0.0.1:{port}-:22 -device virtio-net-pci,netdev=net,romfile= \
         -serial file:console.log -monitor unix:monitor,server,nowait -pidfile qemu.pid -d cpu_reset"
    );
    let (devices, kernel) = model.options();
    // An IOMMU comes before the devices behind it.
    qemu.args(devices.split_whitespace()).args(options.split(' '));
    qemu.args(["-append", &format!("{KERNEL_OPTIONS} {kernel}")]);
    qemu
}

/// One connection serves all commands, because a login takes the emulated machine seconds.
fn ssh_config(image: &Path, dir: &Path, port: u16) -> String {
    format!(
        "HostName 127.0.0.1\nPort {port}\nUser root\nIdentityFile \"{}/key\"\nIdentitiesOnly yes\nBatchMode yes\n\
         StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\nConnectTimeout 10\n\
         ControlMaster auto\nControlPath \"{}/ssh\"\nControlPersist 300\n",
        image.display(),
        dir.display()
    )
}

/// The first line of a console's last boot that shows a kernel in trouble.
fn kernel_fault(console: &str) -> Option<&str> {
    console
        .rsplit("Linux version")
        .next()?
        .lines()
        .find(|line| KERNEL_FAULTS.iter().any(|fault| line.contains(fault)))
        .map(str::trim)
}

/// The text as one word of a shell.
pub(super) fn quoted(text: &str) -> String {
    shlex::try_quote(text).expect("scripts have no NUL").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_told_from_a_reboot() {
        let sound = "[    0.0] Linux version 6.12\r\n[   91.2] reboot: Restarting system\r\n";
        assert_eq!(kernel_fault(sound), None);
        let panic = "[  812.3] Kernel panic - not syncing: corrupted stack end detected inside scheduler";
        assert_eq!(kernel_fault(&format!("{sound}{panic}\r\n")), Some(panic));
        assert_eq!(kernel_fault(&format!("{panic}\r\n{sound}")), None);
    }
}
