//! The last of three hosts goes off, load comes, it is woken and gets its guest back.
//!
//! Off means that its trimtabd is stopped once the stand-in for logind has been asked. It is started again, under a new boot id, when
//! a magic packet for it arrives in its network namespace. The load is memory that vanishes from the other hosts' /proc/meminfo.

use std::sync::atomic::Ordering::Relaxed;
use trimtab_tests::outcome::can_run;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::machines::stand_ins::{Logind, Service};
use trimtab_tests::scenario::machines::{meminfo, put, runs, shows, start, wait};
use trimtab_tests::testbed::{crowd, run};
use trimtab_tests::trimtab::{Start, state_dir};
use trimtab_tests::vcluster::{Vcluster, images};
use trimtab_tests::{Process, Site};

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

/// The last of three hosts, of which the admin keeps the first two.
struct Sleeper {
    listener: Process,
    logind: Logind,
    _service: Service,
    /// The length of the listener's output when the host went off.
    heard: usize,
    site: Site,
}

impl Sleeper {
    /// Starts the hosts with a guest on the last one, and has that prove that it wakes.
    fn start() -> Result<Self> {
        let mut site = start(3)?;
        let (host, logind) = (site.host(SLEEPER).clone(), Logind::default());
        let service = Service::start(&host, "org.freedesktop.login1", logind.clone())?;
        let mut perl = host.command("perl");
        perl.args(["-e", LISTENER]);
        let listener = host.spawn(perl, &host.dir().join("log/listener.out"))?;
        METERS.iter().try_for_each(|(file, text)| put(&host, &format!("sys/{file}"), text))?;
        (0..SLEEPER).try_for_each(|_| site.join(&Start::member(&format!("{CONFIG}keep = true"))))?;
        crowd(&host, 1, &[])?;
        logind.is_inhibited.store(true, Relaxed);
        site.join(&Start::member(CONFIG))?;
        shows(
            &site,
            SLEEPER,
            "status",
            &["backup inhibits shutdown", "whole machine 230 W", "CPUs and memory"],
        )?;
        logind.is_inhibited.store(false, Relaxed);
        shows(&site, SLEEPER, "power", &["has not proved that it wakes"])?;
        shows(&site, SLEEPER, "power test", &[])?;
        let mut sleeper = Self { listener, logind, _service: service, heard: 0, site };
        sleeper.goes_off()?;
        sleeper.load_comes()?;
        Ok(sleeper)
    }

    /// Takes the load away, and waits until the host is off and the others know why.
    fn goes_off(&mut self) -> Result<()> {
        self.set_available_gib(15)?;
        wait(&self.site, || {
            self.logind.is_off.swap(false, Relaxed).then_some(()).ok_or_else(|| "still on".to_owned())
        })?;
        shows(&self.site, SLEEPER, "status", &["Guests: 0"])?;
        self.heard = self.listener.output().len();
        self.site.daemons[SLEEPER].process_mut().stop()?;
        shows(&self.site, 0, "power", &["hostc", "02:00:00:00:00:02"])
    }

    /// Fills the other hosts, and waits until the guest is back.
    fn load_comes(&mut self) -> Result<()> {
        self.set_available_gib(1)?;
        self.wakes()?;
        runs(&self.site, SLEEPER, 1)
    }

    /// Kills the other daemons. One comes back alone, remembers the sleeper, and wakes it for new guests as trimtab-vcd would ask.
    fn is_remembered(&mut self) -> Result<()> {
        let host = self.site.host(0).clone();
        let saved = || std::fs::read_to_string(state_dir(&host).join("machine.json")).unwrap_or_default();
        wait(&self.site, || saved().contains("hostc").then_some(()).ok_or_else(saved))?;
        self.site.daemons[..SLEEPER].iter_mut().try_for_each(|daemon| daemon.process_mut().kill())?;
        self.site.daemons[0].restart()?;
        shows(&self.site, 0, "metrics", &["trimtab_cluster_host_off{host=\"hostc\""])?;
        let call = "busctl call org.trimtab1 /org/trimtab1/cluster org.trimtab1.Cluster WakeFor dtu 1 8192 1";
        host.exec(&["sh", "-c", call])?;
        self.wakes()?;
        shows(&self.site, SLEEPER, "report", &["230 W", "This host "])?;
        Ok(())
    }

    /// Requests a virtual cluster that fits only on the host that is off, and waits until its node runs there.
    fn serves_a_virtual_cluster(&mut self) -> Result<()> {
        // With 4 GiB available, the node does not fit, but the hosts that are on still have their reserve.
        self.set_available_gib(4)?;
        shows(&self.site, 0, "--json cluster peers", &["\"memory_free_mib\": 35"])?;
        for host in self.site.hosts() {
            run(host.command("cp").arg("-a").arg(images()?).arg(host.dir().join("images")))?;
        }
        let service =
            |host| Vcluster::start(self.site.host(host), "system", "hosts = ['hosta', 'hostb', 'hostc']");
        let (first, _last) = (service(0)?, service(SLEEPER)?);
        let up = first.command(&["up", "late", "-n", "1", "--mem", "2G"]);
        let request = first.host().spawn(up, &first.host().dir().join("log/trimtab-vc.out"))?;
        let result = self.wakes().and_then(|()| shows(&self.site, SLEEPER, "guests", &["late"]));
        result.inspect_err(|_| eprintln!("{}{}", request.output(), first.log()))?;
        shows(&self.site, 0, "--json notes", &["waking hostc: guests fit nowhere else"])
    }

    fn wakes(&mut self) -> Result<()> {
        let has_packet = || self.listener.output()[self.heard..].contains("magic");
        wait(&self.site, || has_packet().then_some(()).ok_or_else(|| "no magic packet".to_owned()))?;
        let host = self.site.host(SLEEPER);
        put(
            host,
            "proc/sys/kernel/random/boot_id",
            &format!("00000000-0000-4000-8000-{:012}\n", self.heard),
        )?;
        self.site.daemons[SLEEPER].restart()?;
        Ok(())
    }

    fn set_available_gib(&self, gib: u64) -> Result<()> {
        self.site.hosts()[..SLEEPER].iter().try_for_each(|host| put(host, "proc/meminfo", &meminfo(gib, 0)))
    }
}

#[test]
fn live_an_unneeded_host_goes_off_and_is_woken_by_one_that_remembers_it() {
    if !can_run() {
        return;
    }
    let mut sleeper = Sleeper::start().unwrap();
    sleeper.goes_off().unwrap();
    sleeper.is_remembered().unwrap();
}

#[test]
fn long_a_host_goes_off_ten_times_and_is_woken_for_a_virtual_cluster() {
    if !can_run() {
        return;
    }
    // The first time is its power test.
    let mut sleeper = Sleeper::start().unwrap();
    for _ in 1..10 {
        sleeper.goes_off().unwrap();
        sleeper.load_comes().unwrap();
    }
    sleeper.goes_off().unwrap();
    sleeper.serves_a_virtual_cluster().unwrap();
}
