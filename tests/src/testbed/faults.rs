//! Fault injection for hosts: stopped, killed or hung daemons; a cut, slow or lossy network; a full disk; a wrong clock.
//!
//! Must not: touch a process outside the host.

use super::util::{run, tail, wait_for};
use super::{Error, Host, Init, Result, proc};
use rustix::process::Signal;
use std::process::Command;
use std::time::Duration;

/// The host's image directory.
const IMAGES: &str = "/var/lib/libvirt/images";
/// systemd's `DefaultStartLimitBurst`.
const START_LIMIT: u32 = 5;

/// A daemon of a host that can be stopped, killed, hung and started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Daemon {
    /// libvirtd.
    Libvirtd,
    /// libvirt-dbus. While stopped the bus does not start it again.
    LibvirtDbus,
    /// The system bus.
    Bus,
}

impl Daemon {
    fn name(self) -> &'static str {
        match self {
            Self::Libvirtd => "libvirtd",
            Self::LibvirtDbus => "libvirt-dbus",
            Self::Bus => "dbus-daemon",
        }
    }
}

impl Host {
    /// Stops a daemon with SIGTERM, or systemctl on a systemd host, and waits for it to exit.
    pub fn stop(&self, daemon: Daemon) -> Result<()> {
        self.control("stop", daemon)
    }

    /// Starts a daemon and waits until it is ready.
    pub fn start_daemon(&self, daemon: Daemon) -> Result<()> {
        self.control("start", daemon)?;
        if daemon == Daemon::Libvirtd && self.spec().init == Init::Plain {
            self.supervise_libvirtd()?;
        }
        if daemon == Daemon::Bus { Ok(()) } else { self.wait_libvirt() }
    }

    /// A libvirtd that follows a killed one may end before it answers. Its unit has `Restart=on-failure`, so it is started again here too.
    fn supervise_libvirtd(&self) -> Result<()> {
        for _ in 0..START_LIMIT {
            // The call waits until the drivers are up.
            if self.exec(&["timeout", "10", "virsh", "uri"]).is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_secs(1));
            if !self.processes(Daemon::Libvirtd.name()).is_empty() {
                break;
            }
            println!(
                "{}: libvirtd has ended: {}",
                self.name(),
                tail(&self.dir().join("log/libvirtd.out"), 5)
            );
            self.control("start", Daemon::Libvirtd)?;
        }
        Ok(())
    }

    /// Stops and starts a daemon, and waits until libvirt answers on the bus again.
    pub fn restart(&self, daemon: Daemon) -> Result<()> {
        self.control("stop", daemon)?;
        if daemon == Daemon::Bus {
            // libvirtd ends when it loses the bus, 11.3 only after many seconds, and so does libvirt-dbus; guests run on. On a real
            // host socket activation brings it back.
            self.control("stop", Daemon::Libvirtd)?;
            self.control("start", daemon)?;
            self.control("start", Daemon::Libvirtd)?;
        } else {
            self.control("start", daemon)?;
        }
        self.wait_libvirt()
    }

    /// Signals a daemon and waits until it has exited (KILL, TERM) or stopped (STOP). A stopped daemon's sockets still accept data.
    ///
    /// A killed daemon stays down until [`Host::start_daemon`], unless systemd or bus activation restarts it as on a real host.
    pub fn signal(&self, daemon: Daemon, what: Signal) -> Result<()> {
        let pids = self.processes(daemon.name());
        if pids.is_empty() {
            return Err(Error::Guest(format!("{}: no {} runs", self.name(), daemon.name())));
        }
        pids.iter().try_for_each(|&pid| proc::signal(pid, what))?;
        let reached = |state: Option<char>| match what {
            Signal::KILL | Signal::TERM => state.is_none_or(|state| state == 'Z'),
            Signal::STOP => state == Some('T'),
            _ => true,
        };
        let name = format!("{} after {what:?}", daemon.name());
        wait_for(&name, Duration::from_secs(10), || {
            let states: Vec<_> = pids.iter().map(|&pid| proc::state(pid)).collect();
            if states.iter().copied().all(reached) { Ok(()) } else { Err(format!("{states:?}")) }
        })
    }

    fn control(&self, verb: &str, daemon: Daemon) -> Result<()> {
        match (self.spec().init, daemon) {
            (Init::Plain, _) => {
                let script = self.work().join("scripts/daemon.sh");
                run(self.command(script).args([verb, daemon.name()])).map(|_| ())
            }
            (Init::Systemd, Daemon::Libvirtd) => self.exec(&["systemctl", verb, "libvirtd"]).map(|_| ()),
            (Init::Systemd, Daemon::Bus) => self.exec(&["systemctl", verb, "dbus.service"]).map(|_| ()),
            // The bus starts it; there is no unit.
            (Init::Systemd, Daemon::LibvirtDbus) if verb == "start" => self.wait_libvirt(),
            (Init::Systemd, Daemon::LibvirtDbus) => self.signal(daemon, Signal::TERM),
        }
    }

    /// Cuts this host's link to the first host. Not valid on the first host itself.
    pub fn cut(&self) -> Result<()> {
        self.exec(&["ip", "link", "set", "up0", "down"]).map(|_| ())
    }

    /// Restores the link.
    pub fn mend(&self) -> Result<()> {
        self.exec(&["ip", "link", "set", "up0", "up"]).map(|_| ())
    }

    /// Throttles this host's link to `first` in both directions, with a maximum queueing delay of `wait_ms`.
    pub fn slow(&self, first: &Self, mbit_per_s: u32, wait_ms: u32) -> Result<()> {
        let (rate, wait) = (format!("{mbit_per_s}mbit"), format!("{wait_ms}ms"));
        for (host, device) in [(self, "up0".to_owned()), (first, format!("to-{}", self.name()))] {
            let qdisc = ["tc", "qdisc", "replace", "dev", &device, "root", "tbf"];
            host.exec(&[&qdisc[..], &["rate", &rate, "burst", "128kb", "latency", &wait]].concat())?;
        }
        Ok(())
    }

    /// Drops this fraction (0 to 1) of the packets from another host.
    pub fn lose(&self, from: &Self, part: f64) -> Result<()> {
        self.exec(&["iptables", "-w", "-F", "INPUT"])?;
        if part > 0.0 {
            let (address, part) = (from.address(), part.to_string());
            let random = ["-m", "statistic", "--mode", "random", "--probability", &part, "-j", "DROP"];
            self.exec(&[&["iptables", "-w", "-A", "INPUT", "-s", &address][..], &random].concat())?;
        }
        Ok(())
    }

    /// Creates a storage pool with room for two images, for migrations that copy disks.
    pub fn pool(&self) -> Result<()> {
        self.exec(&["mount", "-t", "tmpfs", "-o", "size=40M,mode=755", "images", IMAGES])?;
        let define = format!("pool-define-as images dir --target {IMAGES}");
        self.virsh(&[&define, "pool-start images"]).map(|_| ())
    }

    /// Fills the pool so that this guest's image no longer fits.
    pub fn fill_images(&self, guest: &str) -> Result<()> {
        let fill = format!("cd {IMAGES}; rm -f {guest}-*.raw; head -c 36M /dev/zero > filler");
        self.exec(&["sh", "-ec", &fill]).map(|_| ())
    }

    /// Undoes [`Host::fill_images`].
    pub fn empty_images(&self) -> Result<()> {
        self.exec(&["rm", "-f", &format!("{IMAGES}/filler")]).map(|_| ())
    }

    /// Builds an `LD_PRELOAD` library that sets a program's wall clock an hour ahead, and returns its path.
    pub fn clock_ahead(&self) -> Result<String> {
        let (source, library) = (self.work().join("scripts/clock.c"), self.work().join("clock.so"));
        run(Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(source))?;
        Ok(library.display().to_string())
    }

    /// A wall clock for programs on this host that can be set while they run. It begins at the right time.
    pub fn clock(&self) -> Result<Clock> {
        let clock = Clock { library: self.clock_ahead()?, file: self.dir().join("clock.shift") };
        clock.shift(0).map(|()| clock)
    }
}

/// A shifted CLOCK_REALTIME. As when the clock is really set, CLOCK_MONOTONIC is unaffected.
#[derive(Debug)]
pub struct Clock {
    library: String,
    file: std::path::PathBuf,
}

impl Clock {
    /// The environment that gives a program this clock.
    pub fn env(&self) -> Vec<(String, String)> {
        vec![
            ("LD_PRELOAD".to_owned(), self.library.clone()),
            ("CLOCK_SHIFT".to_owned(), self.file.display().to_string()),
        ]
    }

    /// Sets it this far ahead of the right time.
    pub fn shift(&self, seconds: i64) -> Result<()> {
        // Programs have the file mapped, so it must not be cut.
        let file = std::fs::File::options().create(true).truncate(false).write(true).open(&self.file);
        let written =
            file.and_then(|file| std::os::unix::fs::FileExt::write_all_at(&file, &seconds.to_ne_bytes(), 0));
        written.map_err(Error::io("set the clock"))
    }
}
