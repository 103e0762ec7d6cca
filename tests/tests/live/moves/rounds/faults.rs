//! Injects faults into a migration between two hosts, and clears them afterwards.
//!
//! The expected outcome is the same for every fault; [`Rounds::leave`] checks it.

use super::{Rounds, URI};
use rustix::process::Signal;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::finish::{self, Break};
use trimtab_tests::scenario::moves::migrate;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::Start;
use trimtab_tests::{Daemon, Error, Guest, GuestSpec, Host, Site};

/// Duration of a network fault: long enough for trimtabd to lose its peer, too short for libvirt to time out.
const BROKEN: Duration = Duration::from_secs(10);
/// Long enough for one plan, which is made every 10 s.
const PLANNED: Duration = Duration::from_secs(12);
/// Link rate in Mbit/s and maximum queueing delay in ms. The link is throttled so that the copy is still running when the fault hits.
pub(super) const WIRE: (u32, u32) = (200, 50);
/// A packet delay long enough to affect libvirt and Trimtab.
const SLOW_MS: u32 = 500;
/// Configuration that always reclaims unused guest memory.
const LENDS: &str = "[policy.memory]\nreclaim = true\ntake_below_pct = 100.0\n";
/// A rule that changes the guest's CPU shares.
const RULE: &str = "[rule.first]\nguests = \"g\"\nweight = 4096\n";

/// A fault during a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The source's trimtabd is killed and restarted.
    SourceKilled,
    /// The target's trimtabd is killed and restarted.
    TargetKilled,
    /// libvirtd of the source is killed.
    SourceLibvirtd,
    /// libvirtd of the target is killed.
    TargetLibvirtd,
    /// libvirt-dbus of the source is killed.
    SourceBridge,
    /// libvirt-dbus of the target is killed.
    TargetBridge,
    /// qemu of the incoming copy is killed.
    TargetQemu,
    /// The link between the hosts is cut for 10 s.
    Cut,
    /// Packets from target to source are dropped for 10 s.
    SourceDeaf,
    /// Packets from source to target are dropped for 10 s.
    TargetDeaf,
    /// 30 % of all packets get lost for 10 s.
    Loss,
    /// Packets are delayed by up to half a second.
    Slow,
    /// The reply to libvirt's Finish call is lost.
    AnswerLost,
    /// The Finish call arrives only after the source has timed out.
    FinishLate,
    /// The source's libvirtd is killed while it waits for the reply to Finish.
    KilledAtFinish,
    /// The target runs out of memory or disk space.
    TargetFull,
    /// The target's clock is an hour ahead.
    Clocks,
    /// Somebody moves the guest by hand at the same time.
    ByHand,
    /// Both hosts have the same name.
    OneName,
    /// No fault, but the source has changed the guest's shares and reclaimed some of its memory.
    Held,
}

impl Fault {
    /// How this fault disrupts the Finish call, if it does.
    fn at_finish(self) -> Option<Break> {
        match self {
            Self::AnswerLost => Some(Break::Reply),
            Self::FinishLate => Some(Break::Late),
            Self::KilledAtFinish => Some(Break::Kill),
            _ => None,
        }
    }
}

/// What a fault leaves to be cleaned up.
#[derive(Default)]
pub(super) struct Broken {
    /// A running `virsh migrate`.
    by_hand: Option<Child>,
    /// A guest that uses up the target's memory.
    filler: Option<Guest>,
}

fn name(host: &Host, name: &str) -> Result<()> {
    host.exec(&["hostname", name])?;
    Ok(())
}

fn kill(host: &Host, daemon: Daemon) -> Result<()> {
    host.signal(daemon, Signal::KILL)?;
    if daemon == Daemon::Libvirtd {
        // Only an admin can remove a domain that had no qemu yet. `move_cases::ends` tests that.
        host.exec(&["sh", "-c", "grep -ls \"<domstatus.* pid='0'\" /run/libvirt/qemu/*.xml | xargs -r rm"])?;
    }
    Ok(host.start_daemon(daemon)?)
}

impl Rounds {
    /// Sets up the part of a fault that must precede the move.
    pub(super) fn prepare(&mut self, guest: &Guest, from: usize, to: usize, fault: Fault) -> Result<Broken> {
        if let Some(broken) = fault.at_finish() {
            finish::prepare(self.site.host(from), broken)?;
        }
        let mut broken = Broken::default();
        match fault {
            Fault::Slow => self.wire(WIRE.0, SLOW_MS)?,
            Fault::Clocks => {
                let clock = ("LD_PRELOAD".to_owned(), self.site.host(to).clock_ahead()?);
                self.restart(to, vec![clock])?;
                self.site.meet()?;
            }
            Fault::OneName => {
                name(self.site.host(to), self.site.host(from).name())?;
                self.restart(to, Vec::new())?;
                self.site.meet()?;
            }
            Fault::ByHand => {
                let mut hand = Command::new("virsh");
                hand.args(["-q", "-c", &self.site.host(from).libvirt_uri()]).arg(migrate(
                    guest.name(),
                    URI,
                    self.copies_disks,
                ));
                let child = hand.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
                broken.by_hand = Some(child.map_err(Error::io("start virsh"))?);
            }
            Fault::Held => {
                let untouched = self.knobs(guest, from)?;
                let rules = rules(self.site.host(from));
                std::fs::create_dir_all(&rules).map_err(Error::io("make a directory"))?;
                std::fs::write(rules.join("first.toml"), RULE).map_err(Error::io("write a rule"))?;
                let config = format!("{}{LENDS}", self.start.config);
                self.site.daemons[from].restart_with(&Start { config, ..Start::mode("enforce") })?;
                self.site.meet()?;
                wait_for("knobs turned", Site::SETTLED, || {
                    let found = self.knobs(guest, from).map_err(|error| error.to_string())?;
                    let stays = untouched.lines().any(|line| found.contains(line));
                    if stays { Err(found) } else { Ok(()) }
                })?;
            }
            Fault::TargetFull if self.copies_disks => {
                // A disk of zeroes would be copied sparsely and need no space.
                guest.on(self.site.host(from)).shell("dd if=/dev/urandom of=/dev/vda bs=1M count=16")?;
                self.site.host(to).fill_images(guest.name())?;
            }
            _ => {}
        }
        Ok(broken)
    }

    /// Injects the fault while the guest is being copied.
    pub(super) fn inject(
        &mut self,
        guest: &Guest,
        from: usize,
        to: usize,
        fault: Fault,
        broken: &mut Broken,
    ) -> Result<()> {
        let (source, target) = (self.site.host(from).clone(), self.site.host(to).clone());
        match fault {
            Fault::Held | Fault::Slow | Fault::AnswerLost | Fault::FinishLate | Fault::Clocks => {}
            Fault::KilledAtFinish => {
                let end = || {
                    if source.processes("libvirtd").is_empty() { Ok(()) } else { Err("it runs".to_owned()) }
                };
                wait_for("end of libvirtd", Site::SETTLED, end)?;
                source.start_daemon(Daemon::Libvirtd)?;
            }
            Fault::SourceKilled => self.restart(from, Vec::new())?,
            Fault::TargetKilled => self.restart(to, Vec::new())?,
            Fault::SourceLibvirtd => kill(&source, Daemon::Libvirtd)?,
            Fault::TargetLibvirtd => kill(&target, Daemon::Libvirtd)?,
            Fault::SourceBridge => kill(&source, Daemon::LibvirtDbus)?,
            Fault::TargetBridge => kill(&target, Daemon::LibvirtDbus)?,
            // The process may be gone already if the copy was quick.
            Fault::TargetQemu => drop(guest.on(&target).kill()),
            Fault::Cut => {
                let wire = self.site.host(from.max(to));
                wire.cut()?;
                std::thread::sleep(BROKEN);
                wire.mend()?;
            }
            Fault::SourceDeaf => deaf(&[(&source, &target)], 1.0)?,
            Fault::TargetDeaf => deaf(&[(&target, &source)], 1.0)?,
            Fault::Loss => deaf(&[(&source, &target), (&target, &source)], 0.3)?,
            Fault::TargetFull if self.copies_disks => {}
            Fault::TargetFull => {
                let mem_mib = 9 * machine_mib()? / 10;
                let spec =
                    GuestSpec { mem_mib, max_mem_mib: mem_mib, disk: None, ..GuestSpec::new("filler") };
                broken.filler = Some(target.guest(&spec)?);
            }
            Fault::ByHand => {
                if let Some(hand) = &mut broken.by_hand {
                    hand.wait().map_err(Error::io("wait for virsh"))?;
                }
            }
            Fault::OneName => std::thread::sleep(PLANNED),
        }
        Ok(())
    }

    /// Clears the fault.
    pub(super) fn mend(&mut self, to: usize, fault: Fault, broken: Broken) -> Result<()> {
        match fault {
            Fault::Held => {
                let from = 1 - to;
                std::fs::remove_dir_all(rules(self.site.host(from))).map_err(Error::io("remove a rule"))?;
                self.restart(from, Vec::new())?;
                self.site.meet()?;
            }
            Fault::Slow => self.wire(WIRE.0, WIRE.1)?,
            Fault::Clocks => {
                self.restart(to, Vec::new())?;
                self.site.meet()?;
            }
            Fault::OneName => {
                name(self.site.host(to), self.site.host(to).name())?;
                self.restart(to, Vec::new())?;
                self.site.meet()?;
            }
            Fault::TargetFull if self.copies_disks => {
                self.site.host(to).empty_images()?;
            }
            _ => {}
        }
        if let Some(filler) = broken.filler {
            filler.host().virsh(&["destroy filler", "undefine filler"])?;
        }
        Ok(())
    }
}

/// Where trimtabd finds the admin's rules.
fn rules(host: &Host) -> PathBuf {
    host.dir().join("trimtab/rules.d")
}

/// For `BROKEN`, the first host of each pair drops this fraction of the packets from the second.
fn deaf(pairs: &[(&Host, &Host)], part: f64) -> Result<()> {
    pairs.iter().try_for_each(|(host, other)| host.lose(other, part))?;
    std::thread::sleep(BROKEN);
    Ok(pairs.iter().try_for_each(|(host, other)| host.lose(other, 0.0))?)
}

/// Memory of the machine, which all hosts share.
fn machine_mib() -> Result<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").map_err(Error::io("read /proc/meminfo"))?;
    let kib = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next());
    let kib: Option<u64> = kib.and_then(|kib| kib.parse().ok());
    Ok(kib.ok_or_else(|| Error::Answer(text.clone()))? >> 10)
}
