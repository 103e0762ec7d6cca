//! LAMMPS and Redis on a host whose guests have twice its memory, with Trimtab and with the kernel alone.
//!
//! Half of the host's memory is active. A neighbour reads all of its memory, and then a sleeper wakes up.

use super::guest::{APPS_DISK, CROWD, Counter, Guest, LAMMPS};
use super::host::{Host, sleep_s};
use super::swap::fill;
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use trimtab_stats::pairs::{Arm, Order, Pairs, Runner};
use trimtab_stats::row::Bound;
use trimtab_stats::sample::median;

const PAIRS: u32 = 5;
const WINDOW_S: u64 = 20;
/// It begins when the host is full, and is about as long as the reader needs for its memory.
const STORM_S: u64 = 90;
/// The host's three emulated CPUs share two real ones. The guests that are being measured never share theirs with the host's own work.
const HOSTS_CPU: u32 = 0;
const WORKERS_CPU: u32 = 1;
const WORKERS: [Guest; 2] = [CROWD[0], CROWD[1]];
const NEIGHBOUR: Guest = CROWD[2];
const SLEEPER: Guest = CROWD[3];
/// What each guest has written and does not use, in MiB. With its kernel and its load, that is all of its memory.
const COLD_MIB: [u32; 4] = [260, 150, 1040, 840];
/// Redis with 160,000 values of 4,000 bytes, which a client reads at random. /tmp/steps has the hundreds of reads.
const REDIS: &str = r#"/bin/chroot /image /bin/redis-server --save '' &
    cli() { /bin/chroot /image /bin/redis-cli "$@"; }
    until cli -e ping; do sleep 1; done
    cli eval "local v = string.rep('x', 4000) for i = 1, 160000 do redis.call('set', i, v) end" 0
    cli -r -1 eval "for i = 1, 100 do redis.call('get', math.random(160000)) end return redis.call('incr', 'n')" 0 |
        while read n; do echo $n 1<> /tmp/steps; done"#;
const READ_ALL: &str = "while dd if=/tmp/cold of=/dev/null bs=1M; do :; done";
/// The sleeper's work, which prints the time of its start and of the end of each pass. Nobody asks meanwhile, since each login costs the
/// host a second.
const WAKE: &str = "now() { read t _ < /proc/uptime; echo $t; }; now; \
    for _ in $(seq 40); do dd if=/tmp/hot of=/dev/null bs=1M 2> /dev/null && now; done";
const PROTECTED: &str = "find /sys/fs/cgroup/machine.slice -name memory.low -exec grep -Hvx 0 {} + || :";
/// kswapd and the host's services have the CPU without guests. Under emulation, a tick's calls to libvirt take a third of a CPU.
const HOST_ON_ITS_CPU: &str =
    "taskset -pc 0 $(pgrep kswapd0); systemctl set-property --runtime system.slice AllowedCPUs=0";
const CONFIG: &str = "/etc/trimtab/config.d/60-overcommit.toml";

/// The work of each worker in a second, and its major faults.
#[derive(Clone, Copy, Debug)]
struct Speeds {
    work: [f64; 2],
    faults: [f64; 2],
    /// The solver's steps in a second of its CPU time, which tell how fast the emulated CPU is at present.
    pace: f64,
}

impl Speeds {
    /// The real machine's speed drifts by far more than the bounds allow, and with it that of both workers. What this hides is a loss
    /// that slows the solver while it runs, so the plain figure is shown, too.
    fn paced(&self, worker: usize) -> f64 {
        self.work[worker] / self.pace
    }
}

/// One arm.
#[derive(Clone, Copy, Debug)]
struct Round {
    full: Speeds,
    /// Once the sleeper's memory is in the swap again, the host has some to spare.
    spare: Speeds,
    storm: Speeds,
    wake_s: f64,
    /// The sleeper's pass once it is awake, which tells how fast its emulated CPU is at present.
    pass_s: f64,
}

impl Round {
    fn loss(&self, worker: usize) -> f64 {
        1.0 - self.storm.paced(worker) / self.spare.paced(worker)
    }
}

fn scope(guest: Guest) -> String {
    format!("$(echo /sys/fs/cgroup/machine.slice/*{}.scope)", guest.name)
}

fn exists(host: &Host, guest: Guest, file: &str) -> Result<()> {
    let is_there =
        || Ok((guest.run(&host.machine, &format!("[ ! -s {file} ] || echo yes"))? == "yes").then_some(()));
    host.wait_for(&format!("{} has {file}", guest.name), 900, is_there)
}

/// Starts the guests and fills their memory, unless an earlier test has.
fn crowd(host: &Host) -> Result<()> {
    host.run("systemctl stop trimtabd")?;
    host.machine.dedicate(&[WORKERS_CPU])?;
    host.run(HOST_ON_ITS_CPU)?;
    if host.run("virsh list --name")?.contains(SLEEPER.name) {
        return [NEIGHBOUR, SLEEPER].iter().try_for_each(|guest| guest.work(&host.machine, &[]));
    }
    // A read from this emulated disk takes about 0.5 ms, which is longer than from an SSD.
    host.run("mkswap -q /dev/vdb; swapon /dev/vdb")?;
    CROWD.iter().try_for_each(|guest| guest.define_with(&host.machine, APPS_DISK))?;
    host.start_guests(&CROWD)?;
    let one_rank = LAMMPS.replace("-n 2", "-n 1");
    let loads = [&one_rank, REDIS, "", &fill("hot", 200)];
    for ((guest, mib), load) in CROWD.iter().zip(COLD_MIB).zip(loads).rev() {
        let cold = fill("cold", mib);
        let ready = if WORKERS.contains(guest) { "" } else { "echo 1 > /tmp/steps" };
        guest.run(&host.machine, "mount -t tmpfs -o size=100% tmp /tmp")?;
        guest.work(&host.machine, &[&format!("{cold}\n{load}\n{ready}")])?;
    }
    CROWD.iter().try_for_each(|guest| exists(host, *guest, "/tmp/steps"))
}

fn measure(host: &Host, seconds: u64) -> Result<Speeds> {
    let read = WORKERS.map(|guest| {
        let (steps, scope) = (guest.counting(Counter::Steps), scope(guest));
        format!("{steps}; sed -n 's/^pgmajfault //p; s/^usage_usec //p' {scope}/{{memory,cpu}}.stat")
    });
    let read = read.join("; ");
    let said = host.machine.run(seconds + 120, &format!("{read}; sleep {seconds}; {read}"))?;
    let numbers: Vec<f64> = said.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    ensure!(numbers.len() == 16, "the guests' counters are {said}");
    let rate = |worker: usize, nth: usize| {
        let grown = |at: usize| numbers[8 + 4 * worker + at] - numbers[4 * worker + at];
        grown(nth) / grown(0)
    };
    Ok(Speeds {
        work: [rate(0, 1), rate(1, 1)],
        faults: [rate(0, 2), rate(1, 2)],
        pace: 1e6 * rate(0, 1) / rate(0, 3),
    })
}

/// Gives the workers back what they have lost. The host reads the database's memory for it, since its own random faults would take a
/// quarter of an hour. The neighbour, if it runs, makes room for that.
fn recover(host: &Host) -> Result<()> {
    let (database, neighbour) = (scope(WORKERS[1]), scope(NEIGHBOUR));
    let read_back = format!(
        "lacking=$(($(cat {database}/memory.swap.current) - $(sed -n 's/^swapcached //p' {database}/memory.stat))); \
         echo $lacking > {neighbour}/memory.reclaim || :; \
         p=$(cat /run/libvirt/qemu/database.pid); \
         at=$((0x$(grep -B1 '^Size: *1048576 kB' /proc/$p/smaps | sed -n '1s/-.*//p') >> 20)); \
         seq $at 256 $((at + 1023)) | xargs -P4 -I{{}} dd if=/proc/$p/mem of=/dev/null bs=1M skip={{}} count=256 status=none"
    );
    for _ in 0..5 {
        if measure(host, 3)?.faults.iter().all(|faults| *faults < 5.0) {
            return Ok(());
        }
        host.machine.run(600, &read_back)?;
    }
    bail!("the workers do not get their memory back")
}

/// The time until the sleeper is at 0.9 of the speed that it has in the end, and the time of a pass at that speed.
fn wake(host: &Host) -> Result<(f64, f64)> {
    host.machine.dedicate(&[HOSTS_CPU, WORKERS_CPU])?;
    let ends: Vec<f64> =
        host.machine.run(300, &SLEEPER.script(WAKE))?.lines().map(str::parse).collect::<Result<_, _>>()?;
    host.machine.dedicate(&[WORKERS_CPU])?;
    let passes: Vec<f64> = ends.array_windows().map(|[start, end]| end - start).collect();
    let usual = passes.last_chunk::<10>().and_then(|last| median(last)).context("too few passes")?;
    Ok((passes.iter().take_while(|pass| 0.9 * **pass > usual).sum(), usual))
}

fn available_mib(host: &Host) -> Result<f64> {
    Ok(host.run("awk '/^MemAvailable/ { print $2 / 1024 }' /proc/meminfo")?.parse()?)
}

/// Windows that are compared follow each other.
fn round(host: &Host) -> Result<Round> {
    recover(host)?;
    let full = measure(host, WINDOW_S)?;
    // It sleeps for so long that all of it goes to the swap.
    host.machine.run(300, &format!("echo 2G > {}/memory.reclaim || :", scope(SLEEPER)))?;
    let spare = measure(host, WINDOW_S)?;
    NEIGHBOUR.work(&host.machine, &[READ_ALL])?;
    host.wait_for("the host is full", 300, || Ok((available_mib(host)? < 100.0).then_some(())))?;
    let storm = measure(host, STORM_S)?;
    NEIGHBOUR.work(&host.machine, &[])?;
    let (wake_s, pass_s) = wake(host)?;
    Ok(Round { full, spare, storm, wake_s, pass_s })
}

/// Starts the daemon with these settings besides its mode.
fn start(host: &Host, settings: &str) -> Result<()> {
    let write = format!("printf '[policy]\\nmode = \"enforce\"\\n{settings}' > {CONFIG}");
    host.run(&format!("{write}; systemctl start trimtabd")).map(drop)
}

/// Starts it, and waits until it protects the database.
fn enforce(host: &Host, settings: &str) -> Result<()> {
    start(host, settings)?;
    let low = format!("cat {}/memory.low /sys/fs/cgroup/machine.slice/memory.low", scope(WORKERS[1]));
    host.wait_for("the database is protected", 300, || {
        Ok(host.run(&low)?.lines().all(|low| low != "0").then_some(()))
    })
}

/// Stops the daemon, which must leave nothing, and must not have cost a guest its life.
fn stop(host: &Host) -> Result<()> {
    host.run(&format!("systemctl stop trimtabd; rm -f {CONFIG}"))?;
    let left = host.run(PROTECTED)?;
    ensure!(left.is_empty(), "a protection is left: {left}");
    host.run("grep -qx 'oom_kill 0' /proc/vmstat").map(drop).context("the kernel has killed a process")
}

fn compare(host: &Host, settings: &str, settle: impl Fn() -> Result<()>) -> Result<Pairs<Round>> {
    crowd(host)?;
    let pairs = Runner::new(Order::Swapped, PAIRS).run(|phase| {
        if phase.is_switch && phase.arm == Arm::Base {
            stop(host)?;
        }
        if phase.is_switch && phase.arm == Arm::Changed {
            recover(host)?;
            enforce(host, settings)?;
            settle()?;
        }
        round(host)
            .inspect(|round| println!("  {phase}: {} {round:.2?}", phase.arm.pick("kernel", "Trimtab")))
    })?;
    println!("{}", host.run("! systemctl is-active -q trimtabd || trimtabctl guests")?);
    stop(host)?;
    host.run("systemctl start trimtabd").map(|_| pairs)
}

fn report(host: &Host, pairs: &Pairs<Round>) {
    let of_arm =
        |arm: Arm, of: &dyn Fn(&Round) -> f64| median(&pairs.each(|it| of(arm.pick(&it.base, &it.changed))));
    for (worker, guest) in WORKERS.iter().enumerate() {
        let figure = |what: &str, value, bound, unit| {
            host.figure(&format!("{}: {what}", guest.name), value, bound, unit);
        };
        let speed = of_arm(Arm::Changed, &|it| it.full.paced(worker) / it.spare.paced(worker));
        figure("its speed, to that with memory to spare", speed, Bound::AtLeast(0.975), "1");
        let plain = of_arm(Arm::Changed, &|it| it.full.work[worker] / it.spare.work[worker]);
        figure("the same with the machine's drift", plain, Bound::Reported, "1");
        figure(
            "its major faults",
            of_arm(Arm::Changed, &|it| it.full.faults[worker]),
            Bound::Reported,
            "1/s",
        );
        for (arm, name) in [(Arm::Base, "the kernel alone"), (Arm::Changed, "Trimtab")] {
            let (loss, faults) =
                (of_arm(arm, &|it| it.loss(worker)), of_arm(arm, &|it| it.storm.faults[worker]));
            figure(&format!("its loss beside the reader, with {name}"), loss, Bound::Reported, "1");
            figure(
                &format!("its major faults beside the reader, with {name}"),
                faults,
                Bound::Reported,
                "1/s",
            );
        }
    }
    let losses = pairs.of(|it| it.loss(0) + it.loss(1)).median_ratio().value;
    host.figure(
        "their loss beside the reader, to that with the kernel alone",
        losses,
        Bound::AtMost(0.5),
        "1",
    );
    let wake = pairs.of(|it| it.wake_s / it.pass_s).median_ratio().value;
    host.figure("the sleeper's time to wake, to that with the kernel alone", wake, Bound::AtMost(1.1), "1");
    let plain = pairs.of(|it| it.wake_s).median_ratio().value;
    host.figure("the same with the machine's drift", plain, Bound::Reported, "1");
}

/// With the default settings.
pub(super) fn protection(host: &Host) -> Result<()> {
    compare(host, "", || Ok(())).map(|pairs| report(host, &pairs))
}

/// With `reclaim`, once that has freed a twentieth of the host's memory.
pub(super) fn offload(host: &Host) -> Result<()> {
    let freed = || {
        let before = available_mib(host)?;
        host.wait_for("memory is freed", 600, || Ok((available_mib(host)? > before + 100.0).then_some(())))?;
        let shown: Value = host.ctl("guest neighbour")?;
        ensure!(shown["knobs"]["memory.offloaded_kib"] != "0", "nothing of the neighbour is offloaded");
        Ok(())
    };
    compare(host, "memory.reclaim = true\\n", freed).map(|pairs| report(host, &pairs))
}

/// Without the idle guests, the memory suffices. Each window begins while the daemon samples the pages, which is all that it then does.
pub(super) fn plenty(host: &Host) -> Result<()> {
    crowd(host)?;
    host.run(&format!("virsh destroy {}; virsh destroy {}", NEIGHBOUR.name, SLEEPER.name))?;
    recover(host)?;
    let pairs = Runner::new(Order::Swapped, PAIRS).run(|phase| {
        if phase.arm == Arm::Base {
            return measure(host, WINDOW_S);
        }
        start(host, "memory.reclaim = true\\n")?;
        sleep_s(10);
        let speeds = measure(host, WINDOW_S)?;
        let protected = host.run(PROTECTED)?;
        ensure!(protected.is_empty(), "memory is protected although it suffices: {protected}");
        stop(host).map(|()| speeds)
    })?;
    for (worker, guest) in WORKERS.iter().enumerate() {
        let (speeds, plain) = (pairs.of(|it| it.paced(worker)), pairs.of(|it| it.work[worker]));
        let [each, plain] = [&speeds, &plain].map(|pairs| pairs.each(|it| it.ratio()));
        println!("  {}: {each:.3?}, with the machine's drift {plain:.3?}", guest.name);
        let what = format!("{}: its speed on a host with plenty, to that with the kernel alone", guest.name);
        host.figure(&what, speeds.median_ratio().value, Bound::AtLeast(0.975), "1");
    }
    host.run("systemctl start trimtabd").map(drop)
}
