//! Scale test: 200 halted guests, which use almost no resources but must be monitored, and three busy ones to tune.

use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use trimtab_tests::testbed::{crowd, proc, wait_for};
use trimtab_tests::trimtab::{Change, Decision, Start, Trimtab, command, turn_and_leave};
use trimtab_tests::{Guest, GuestSpec, Host, Site, live, promise_eq};

/// Halted guests.
const MANY: usize = 200;
/// How many halted guests get three knobs changed: 162 knobs in all.
const TURNED: usize = 54;
/// The halted guests that the test freezes, sorted by name.
const HUNG: [&str; 3] = ["idle-199", "idle-3", "idle-77"];
/// Guests that run a load on demand: one with a high weight and two competitors.
const BUSY: [&str; 3] = ["writer", "burner1", "burner2"];
/// On two slow cores that the busy guests use too, a debug build can take two minutes to read all guests.
const SOON: Duration = Duration::from_secs(300);
/// Polling interval. Reporting on all guests is expensive for the daemon.
const PAUSE: Duration = Duration::from_secs(1);
/// Decides at once, and never ends a trial.
const CONFIG: &str = "[policy.identify]\nwindow_ms = 2000\n\
    [policy.arbiter]\nhold_ms = 0\ncool_down_ms = 1000\nmin_gain_pct = 0.5\nfloor_pct = 0.0\n\
    [policy.trial]\nbefore_ms = 2000\nbefore_max_ms = 4000\nsettle_ms = 500\nafter_ms = 600000\nafter_max_ms = 600000\n";

/// Starts the `BUSY` guests idle, pinned to one CPU so that raising the writer's shares has a predictable effect.
fn busy(host: &Host) -> Vec<Guest> {
    let [writer, burners @ ..] = BUSY.map(GuestSpec::new);
    let guests: Vec<_> =
        [writer.vcpus(1).weight(4096)].into_iter().chain(burners.map(GuestSpec::independent)).collect();
    let guests: Vec<_> = guests.iter().map(|spec| host.guest(spec).unwrap()).collect();
    let pins = guests.iter().flat_map(|guest| {
        let name = guest.name();
        let vcpus = (0..guest.spec().vcpus).map(move |n| format!("vcpupin {name} {n} 0 --live"));
        vcpus.chain([format!("emulatorpin {name} 0 --live; iothreadpin {name} 1 0 --live")])
    });
    host.virsh(&pins.collect::<Vec<_>>().iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
    guests
}

/// The CPU affinity of each thread of `pids`, and the shares of all guests.
fn turned(host: &Host, pids: &[i32]) -> (Vec<String>, String) {
    let allowed = |pid: &i32| {
        let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
        let of = |task: std::fs::DirEntry| {
            let read = |name| std::fs::read_to_string(task.path().join(name)).unwrap_or_default();
            let (comm, status) = (read("comm"), read("status"));
            let cpus = status.lines().find(|line| line.starts_with("Cpus_allowed_list:"))?.to_owned();
            // Worker threads come and go.
            (!comm.starts_with("worker")).then(|| format!("{pid} {} {cpus}", comm.trim()))
        };
        tasks.filter_map(of).collect::<Vec<_>>()
    };
    let names = host.virsh(&["list --name"]).unwrap();
    let shares: String = names
        .lines()
        .filter(|name| !name.is_empty())
        .collect::<Vec<_>>()
        .chunks(50)
        .map(|some| {
            let ask = some.iter().map(|name| format!("echo {name}; schedinfo {name}")).collect::<Vec<_>>();
            host.virsh(&ask.iter().map(String::as_str).collect::<Vec<_>>()).unwrap()
        })
        .collect();
    let mut threads: Vec<_> = pids.iter().flat_map(allowed).collect();
    threads.sort_unstable();
    (threads, shares)
}

/// Checks that a decision is made and applied among 200 guests, and changes only the guests involved.
fn tunes(trimtab: &Trimtab, busy: &[Guest]) -> Decision {
    busy[0].load("io").unwrap();
    busy[2].load("cpu:2").unwrap();
    let begin = Instant::now();
    let open = wait_for("a trial whose changes are made", SOON, || {
        let all = trimtab.decisions().map_err(|error| error.to_string())?;
        let open = all.iter().find(|decision| decision.verdict == "pending").cloned();
        let log = trimtab.log();
        let made =
            |c: &Change| log.contains(&format!("{}: {} {} -> {}: done", c.guest, c.knob, c.from, c.to));
        let done = |open: &Decision| open.changes.iter().all(made);
        open.filter(done).ok_or_else(|| format!("{all:#?}")).inspect_err(|_| std::thread::sleep(PAUSE))
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", trimtab.log()));
    println!("on trial after {:.0} s: {} -> {}", begin.elapsed().as_secs_f64(), open.from, open.to);
    let all = shown(trimtab).unwrap();
    let of = all.iter().filter(|(_, guest)| guest["originals"] != Value::Array(vec![]));
    let names: Vec<_> = of.map(|(name, _)| name.as_str()).collect();
    assert!(!names.is_empty() && names.iter().all(|name| BUSY.contains(name)), "{names:?}");
    // Halted guests must not count as active, however long they wait for a CPU behind the busy ones.
    let active = |guest: &Value| ["cpu", "io", "mixed"].iter().any(|role| guest["profile"] == *role);
    let wrong: Vec<_> =
        all.iter().filter(|(name, guest)| !BUSY.contains(&name.as_str()) && active(guest)).collect();
    assert!(wrong.is_empty(), "{} halted ones count as active: {wrong:?}", wrong.len());
    let loads = trimtab.json::<Value>(&["status"]).unwrap()["cpu_loads"].take();
    let crowded = |load: &&Value| {
        let by = load["guests"][0]["guest"].as_str();
        load["over_committed"] == true && by.is_some_and(|name| BUSY.contains(&name))
    };
    assert!(loads.as_array().is_some_and(|loads| loads.iter().any(|load| crowded(&load))), "{loads}");
    open
}

/// Leaves 162 knobs of halted guests changed, as a killed daemon would.
fn turn_many(host: &Host) {
    let names: Vec<String> = (0..TURNED).map(|n| format!("idle-{n}")).collect();
    turn_and_leave(host, &names.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
}

/// Checks that all knobs are restored, first by the running daemon, then without one.
fn gives_back(host: &Host, trimtab: Trimtab, all: &[i32], untouched: &(Vec<String>, String)) {
    assert_eq!(trimtab.held().unwrap(), 3 * TURNED);
    let begin = Instant::now();
    trimtab.ctl(&["mode", "observe"]).unwrap();
    trimtab.given_back().unwrap();
    println!("mode observe: {} knobs back after {:.1} s", 3 * TURNED, begin.elapsed().as_secs_f64());
    trimtab.stop().unwrap();
    promise_eq!(turned(host, all), *untouched);

    turn_many(host);
    assert_ne!(turned(host, all), *untouched);
    let begin = Instant::now();
    let out = command(host, &Start::mode("enforce")).unwrap().arg("--restore").output().unwrap();
    println!("--restore: {} knobs back after {:.1} s", 3 * TURNED, begin.elapsed().as_secs_f64());
    assert!(out.status.success(), "{out:?}");
    promise_eq!(turned(host, all), *untouched);
}

/// Process ids of all guests' qemus.
fn qemus(host: &Host) -> Vec<i32> {
    let mut pids = host.processes("qemu-system-x86");
    pids.sort_unstable();
    pids
}

/// All guests as trimtabctl shows them, by name.
fn shown(trimtab: &Trimtab) -> Result<BTreeMap<String, Value>, String> {
    let all: Vec<Value> = trimtab.json(&["guests"]).map_err(|error| error.to_string())?;
    Ok(all.into_iter().map(|guest| (guest["name"].as_str().unwrap_or_default().to_owned(), guest)).collect())
}

/// Polls slowly until the guests satisfy `wanted`.
fn wait_shown(
    trimtab: &Trimtab,
    what: &str,
    wanted: impl Fn(&BTreeMap<String, Value>) -> Result<(), String>,
) -> BTreeMap<String, Value> {
    wait_for(what, SOON, || {
        let all = shown(trimtab)?;
        wanted(&all).map(|()| all).inspect_err(|_| std::thread::sleep(PAUSE))
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", trimtab.log()))
}

/// Waits until every guest is reported as tunable, with its PID and knobs.
fn wait_known(trimtab: &Trimtab) {
    let begin = Instant::now();
    wait_shown(trimtab, "all guests, known", |all| {
        let known = |guest: &&Value| {
            let knobs = guest["knobs"].as_object().is_some_and(|knobs| !knobs.is_empty());
            guest["pid"].is_i64() && guest["not_tuned"].is_null() && knobs
        };
        match all.values().find(|guest| !known(guest)) {
            None if all.len() == MANY + BUSY.len() => Ok(()),
            first => Err(format!("{} guests; not known: {first:?}", all.len())),
        }
    });
    println!("all known after {:.0} s", begin.elapsed().as_secs_f64());
}

/// Freezes three guests. They must be identified, the others must stay tunable, and busy guests must still have
/// metrics.
fn hang_some(host: &Host, trimtab: &Trimtab, all: &[i32]) {
    let named = |pid: &&i32, name: &str| {
        proc::command_line(**pid).is_some_and(|line| line.contains(&format!("guest={name},")))
    };
    let hung: Vec<i32> = HUNG.iter().map(|name| *all.iter().find(|pid| named(pid, name)).unwrap()).collect();
    let signal = |signal| hung.iter().for_each(|&pid| proc::signal(pid, signal).unwrap());
    signal(Signal::STOP);
    let begin = Instant::now();
    wait_shown(trimtab, "word of who hangs", |all| {
        let alone = |guest: &&Value| guest["not_tuned"].as_str().is_some_and(|why| why == "does not answer");
        let alone: Vec<&str> =
            all.values().filter(alone).filter_map(|guest| guest["name"].as_str()).collect();
        if alone == HUNG { Ok(()) } else { Err(format!("{alone:?}")) }
    });
    println!("three hung ones found after {:.0} s", begin.elapsed().as_secs_f64());
    wait_shown(trimtab, "figures of who works", |all| {
        let worker = &all["burner1"];
        let works = worker["cpu_cores"].as_f64().is_some_and(|cores| cores > 0.01);
        if works { Ok(()) } else { Err(worker.to_string()) }
    });
    signal(Signal::CONT);
    wait_known(trimtab);
    promise_eq!(qemus(host), all, "every guest is the process that it was");
}

#[test]
fn heavy_two_hundred_guests() {
    let site = live!(Site::of(1));
    let host = site.host(0);
    let begin = Instant::now();
    let busy = busy(host);
    crowd(host, MANY, &HUNG).unwrap();
    busy.iter().for_each(|guest| guest.booted().unwrap());
    println!("{MANY} guests started in {:.0} s", begin.elapsed().as_secs_f64());
    let all = qemus(host);
    assert_eq!(all.len(), MANY + BUSY.len());
    let start = Start {
        log: "info,trimtabd::tick=trace,trimtabd::libvirt=debug".to_owned(),
        config: CONFIG.to_owned(),
        ..Start::mode("enforce")
    };
    let untouched = turned(host, &all);
    let mut trimtab = Trimtab::start(host, &start).unwrap();
    wait_known(&trimtab);
    busy[1].load("cpu:2").unwrap();
    hang_some(host, &trimtab, &all);

    assert!(trimtab.rhythm(0).unwrap() >= 10);
    let (pid, ticks) = (trimtab.process().pid(), trimtab.status().unwrap().ticks);
    let cpu = proc::threads_cpu_s(pid).unwrap() * 1000.0 / ticks as f64;
    println!("{ticks} ticks, {cpu:.0} ms of CPU each, {:?} KiB", proc::rss_kib(pid));

    // After a kill and restart, the daemon finds all guests, closes its open trial and adopts the other changed knobs.
    let open = tunes(&trimtab, &busy);
    trimtab.process_mut().kill().unwrap();
    assert_ne!(turned(host, &all), untouched, "{open:?}");
    turn_many(host);
    let trimtab = Trimtab::start(host, &Start::mode("enforce")).unwrap();
    trimtab.ctl(&["pause"]).unwrap();
    wait_known(&trimtab);
    wait_for("the end of the trial", SOON, || {
        let all = trimtab.decisions().map_err(|error| error.to_string())?;
        let now = all.into_iter().find(|decision| decision.id == open.id).ok_or("it is forgotten")?;
        if now.verdict == "reverted" { Ok(()) } else { Err(format!("{now:?}")) }
    })
    .unwrap();
    gives_back(host, trimtab, &all, &untouched);
    promise_eq!(qemus(host), all, "every guest is the process that it was");
    busy.iter().for_each(|guest| guest.wait_ticks(2).unwrap());
    site.down().unwrap();
    assert_eq!(all.iter().filter(|&&pid| proc::alive(pid)).count(), 0, "nothing is left behind");
    println!("all of it: {:.0} s", begin.elapsed().as_secs_f64());
}
