//! The last of three hosts goes off, load comes, it is woken and gets its guest back.
//!
//! Off means that its trimtabd is stopped once the stand-in for logind has been asked. It is started again, under a new boot id, when
//! a magic packet for it arrives in its network namespace. The load is memory that vanishes from the other hosts' /proc/meminfo.

use super::stand_ins::{Logind, Service};
use super::{Machines, meminfo, put, start};
use crate::Process;
use crate::scenario::Result;
use crate::scenario::bench::{Bound, Sheet, finish};
use crate::scenario::progress::Progress;
use crate::testbed::crowd;
use crate::vcluster::{Vcluster, images};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const CONFIG: &str = "mode = 'enforce'\n[power]\nmode = 'enforce'\nwindow_s = 5\nreserve_hosts = 0\n";
const SLEEPER: usize = 2;
const LISTENER: &str =
    "use IO::Socket::INET; $| = 1; $s = IO::Socket::INET->new(LocalPort => 9, Proto => 'udp') or die;
    while ($s->recv($p, 999)) { print qq(magic\n) if unpack('H*', $p) eq 'ff' x 6 . '020000000002' x 16 }";
/// A power meter, and an energy counter that is really perf's CPU clock.
const METERS: [(&str, &str); 7] = [
    ("class/hwmon/hwmon0/device/name", "power_meter"),
    ("class/hwmon/hwmon0/device/power1_average", "230000000"),
    ("bus/event_source/devices/power/type", "1"),
    ("bus/event_source/devices/power/cpumask", "0"),
    ("bus/event_source/devices/power/format/event", "config:0-7"),
    ("bus/event_source/devices/power/events/energy-pkg", "event=0x00"),
    ("bus/event_source/devices/power/events/energy-pkg.scale", "1e-7"),
];

/// Three hosts, of which the admin keeps the first two.
pub struct Site {
    listener: Process,
    logind: Logind,
    _service: Service,
    /// The length of the listener's output when the host went off.
    heard: usize,
    all: Machines,
}

impl Site {
    /// Starts the hosts with a guest on the last one, and has that prove that it wakes.
    pub fn start() -> Result<Self> {
        let mut all = Machines::new(3)?;
        let (host, logind) = (all.testbed.host(SLEEPER).clone(), Logind::default());
        let service = Service::start(&host, "org.freedesktop.login1", logind.clone())?;
        let mut perl = host.command("perl");
        perl.args(["-e", LISTENER]);
        let listener = host.spawn(perl, &host.dir().join("log/listener.out"))?;
        METERS.iter().try_for_each(|(file, text)| put(&host, &format!("sys/{file}"), text))?;
        (0..SLEEPER).try_for_each(|_| all.join(&format!("{CONFIG}keep = true")))?;
        crowd(&host, 1, &[])?;
        logind.is_inhibited.store(true, Relaxed);
        all.join(CONFIG)?;
        all.shows(
            SLEEPER,
            "status",
            &["backup inhibits shutdown", "whole machine 230 W", "CPUs and memory"],
        )?;
        logind.is_inhibited.store(false, Relaxed);
        all.shows(SLEEPER, "power", &["has not proved that it wakes"])?;
        all.shows(SLEEPER, "power test", &[])?;
        let mut site = Self { listener, logind, _service: service, heard: 0, all };
        site.goes_off()?;
        site.load_comes()?;
        Ok(site)
    }

    /// Takes the load away, and waits until the host is off and the others know why.
    pub fn goes_off(&mut self) -> Result<()> {
        self.set_available_gib(15)?;
        self.all.wait(|| {
            self.logind.is_off.swap(false, Relaxed).then_some(()).ok_or_else(|| "still on".to_owned())
        })?;
        self.all.shows(SLEEPER, "status", &["Guests: 0"])?;
        self.heard = self.listener.output().len();
        self.all.daemons[SLEEPER].process_mut().stop()?;
        self.all.shows(0, "power", &["hostc", "02:00:00:00:00:02"])
    }

    /// Fills the other hosts, and waits until the guest is back.
    pub fn load_comes(&mut self) -> Result<()> {
        self.set_available_gib(1)?;
        self.wakes()?;
        self.all.runs(SLEEPER, 1)
    }

    /// Kills the other daemons. One comes back alone, remembers the sleeper, and wakes it for new guests as trimtab-vcd would ask.
    pub fn is_remembered(&mut self) -> Result<()> {
        let host = self.all.testbed.host(0);
        let saved =
            || std::fs::read_to_string(host.dir().join("trimtab-state/machine.json")).unwrap_or_default();
        self.all.wait(|| saved().contains("hostc").then_some(()).ok_or_else(saved))?;
        self.all.daemons[..SLEEPER].iter_mut().try_for_each(|daemon| daemon.process_mut().kill())?;
        self.all.daemons[0] = start(host, &format!("{CONFIG}keep = true"))?;
        self.all.shows(0, "metrics", &["trimtab_cluster_host_off{host=\"hostc\""])?;
        let call = "busctl call org.trimtab1 /org/trimtab1/cluster org.trimtab1.Cluster WakeFor dtu 1 8192 1";
        host.exec(&["sh", "-c", call])?;
        self.wakes()?;
        self.all.shows(SLEEPER, "report", &["230 W", "This host "])?;
        Ok(())
    }

    /// Requests a virtual cluster that fits only on the host that is off, and waits until its node runs there.
    fn serves_a_virtual_cluster(&mut self) -> Result<()> {
        // With 4 GiB available, the node does not fit, but the hosts that are on still have their reserve.
        self.set_available_gib(4)?;
        self.all.shows(0, "--json cluster peers", &["\"memory_free_mib\": 35"])?;
        let (images, config) = (images()?, "hosts = ['hosta', 'hostb', 'hostc']");
        let service = |host| Vcluster::start(self.all.testbed.host(host), &images, "system", config);
        let (first, _last) = (service(0)?, service(SLEEPER)?);
        let up = first.command(&["up", "late", "-n", "1", "--mem", "2G"])?;
        let request = first.host().spawn(up, &first.host().dir().join("log/trimtab-vc.out"))?;
        let result = self.wakes().and_then(|()| self.all.shows(SLEEPER, "guests", &["late"]));
        result.inspect_err(|_| eprintln!("{}{}", request.output(), first.log()))?;
        self.all.shows(0, "--json notes", &["waking hostc: guests fit nowhere else"])
    }

    /// Takes everything down.
    pub fn down(self) -> Result<()> {
        self.all.down()
    }

    fn wakes(&mut self) -> Result<()> {
        let has_packet = || self.listener.output()[self.heard..].contains("magic");
        self.all.wait(|| has_packet().then_some(()).ok_or_else(|| "no magic packet".to_owned()))?;
        let host = self.all.testbed.host(SLEEPER);
        put(
            host,
            "proc/sys/kernel/random/boot_id",
            &format!("00000000-0000-4000-8000-{:012}\n", self.heard),
        )?;
        self.all.daemons[SLEEPER] = start(host, CONFIG)?;
        Ok(())
    }

    fn set_available_gib(&self, gib: u64) -> Result<()> {
        self.all.testbed.hosts()[..SLEEPER]
            .iter()
            .try_for_each(|host| put(host, "proc/meminfo", &meminfo(gib, 0)))
    }
}

/// Runs ten rounds, of which the first is the power test. Returns whether all went well.
pub fn bench(json: Option<&Path>) -> Result<bool> {
    const ROW: &str = "3 hosts: off, load comes, on, guest back; rounds without a fault";
    const NODE: &str = "a node that fits only on a host that is off: started there";
    const ROUNDS: u32 = 10;
    let progress = Progress::new(Duration::from_secs(450));
    let mut sheet =
        Sheet::default().with(ROW, Bound::AtLeast(ROUNDS.into()), "").with(NODE, Bound::AtLeast(1.0), "");
    let result = Site::start().and_then(|mut site| {
        for round in 2..=ROUNDS {
            progress.step(format!("round {round} of {ROUNDS}"));
            site.goes_off()?;
            site.load_comes()?;
            sheet.fill(ROW, Some(round.into()));
        }
        site.goes_off()?;
        site.serves_a_virtual_cluster()?;
        sheet.fill(NODE, Some(1.0));
        site.down()
    });
    finish(&progress, &sheet, result.err().as_ref(), json)
}
