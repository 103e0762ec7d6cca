//! The shared test host: an I/O writer and two CPU burners, reset to libvirt's unpinned defaults before each test.

use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Change, Decision, Start, Status, Trimtab, turn_and_leave};
use trimtab_tests::{Guest, GuestSpec, GuestStats, Host, Options, Testbed, can_run};

/// The result of [`Stage::unlike`] when nothing has changed.
pub(crate) const NONE: [String; 0] = [];
/// The CPU shares of the three guests. Any other guest that has to run beside them needs as many: on cgroup v2 the default is 100.
pub(crate) const SHARES: u64 = 1024;
/// Timeout for expected events, generous enough for a loaded machine.
pub(crate) const SOON: Duration = Duration::from_secs(60);
/// Timeout for a verdict, which may take several trials.
pub(crate) const VERDICT: Duration = Duration::from_secs(150);

/// Locks the shared host. If live tests cannot run, prints why and returns from the test.
macro_rules! stage {
    () => {{
        fn here() {}
        match $crate::daemon::stage::enter(std::any::type_name_of_val(&here)) {
            Some(stage) => stage,
            None => return,
        }
    }};
}

/// Exclusive access to the shared host and its guests.
pub(crate) struct Stage {
    pub(crate) host: &'static Host,
    pub(crate) writer: Guest,
    pub(crate) burners: [Guest; 2],
    name: &'static str,
    _turn: MutexGuard<'static, ()>,
}

/// The three guests, which compete for CPU so that there is something to tune.
fn cast() -> [GuestSpec; 3] {
    [
        GuestSpec::new("writer").vcpus(1).weight(2048).load("io"),
        GuestSpec::new("burner1").load("cpu:2"),
        GuestSpec::new("burner2").load("cpu:2"),
    ]
}

/// Locks and resets the shared host. Returns `None` if live tests cannot run here.
pub(crate) fn enter(place: &'static str) -> Option<Stage> {
    static TURN: Mutex<()> = Mutex::new(());
    static TESTBED: OnceLock<Testbed> = OnceLock::new();
    if !can_run(place) {
        return None;
    }
    // A failed test poisons the lock and leaves the guests modified. They are reset below.
    let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let host = TESTBED.get_or_init(|| Testbed::new(Options::plain(1)).unwrap()).host(0);
    evict_strangers(host);
    let guests = cast().map(|spec| present(host, &spec));
    resume_paused(host);
    guests.iter().for_each(|guest| guest.booted().unwrap());
    reset(host);
    // Remove rules left by a failed test.
    let _ = std::fs::remove_dir_all(host.dir().join("trimtab/rules.d"));
    // All daemons append to this log, and a test should see only its own output.
    let _ = std::fs::remove_file(host.dir().join("log/trimtabd.out"));
    let [writer, burner1, burner2] = guests;
    let name = place.rsplit("::").nth(1).unwrap();
    Some(Stage { host, writer, burners: [burner1, burner2], name, _turn: turn })
}

/// Removes extra guests left by a failed test. Tests expect exactly three.
fn evict_strangers(host: &Host) {
    for name in host.virsh(&["list --all --name"]).unwrap().lines().filter(|name| !name.is_empty()) {
        if cast().iter().all(|spec| spec.name != name) {
            // The guest may be defined, running or both.
            let _ = host.virsh(&[&format!("destroy '{name}'")]);
            let _ = host.virsh(&[&format!("undefine '{name}'")]);
        }
    }
}

/// Resumes the guests that a test has suspended.
pub(crate) fn resume_paused(host: &Host) {
    for name in host.virsh(&["list --state-paused --name"]).unwrap().split_whitespace() {
        host.virsh(&[&format!("resume {name}")]).unwrap();
    }
}

/// Returns the guest for `spec`, starting it if necessary.
fn present(host: &Host, spec: &GuestSpec) -> Guest {
    static KNOWN: Mutex<BTreeMap<String, Guest>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    match known.get(&spec.name) {
        Some(guest) if guest.qemu_pid().is_ok() => {
            guest.cont().unwrap();
            guest.clone()
        }
        _ => {
            // If its qemu has just been killed, libvirt may still take it for running.
            let _ = host.virsh(&[&format!("destroy {}", spec.name)]);
            let guest = host.guest(spec).unwrap();
            known.insert(spec.name.clone(), guest.clone());
            guest
        }
    }
}

/// Resets every knob to libvirt's default.
fn reset(host: &Host) {
    let all = host.exec(&["cat", "/sys/devices/system/cpu/online"]).unwrap();
    // First remove original values saved by a failed test: they are valid only while the knob is unchanged.
    let forget =
        |spec: &GuestSpec| format!("metadata {} --uri urn:trimtab:held:1 --live --remove", spec.name);
    let mut commands: Vec<String> = cast().iter().map(forget).collect();
    commands.extend(pins(all.trim()));
    commands.extend(cast().iter().map(|spec| format!("schedinfo {} --live cpu_shares={SHARES}", spec.name)));
    host.virsh(&commands.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
}

/// The virsh commands that pin all vCPU, emulator and I/O threads to `cpus`.
fn pins(cpus: &str) -> Vec<String> {
    let of_guest = |GuestSpec { name, vcpus, .. }: GuestSpec| {
        let vcpus = (0..vcpus).map(move |n| format!("vcpupin {name} {n} {cpus} --live"));
        vcpus.collect::<Vec<_>>()
    };
    let services = |GuestSpec { name, .. }: GuestSpec| {
        [format!("emulatorpin {name} {cpus} --live"), format!("iothreadpin {name} 1 {cpus} --live")]
    };
    cast().into_iter().flat_map(of_guest).chain(cast().into_iter().flat_map(services)).collect()
}

/// Configuration that ticks twice a second, decides at once and accepts a gain at 60 % confidence.
pub(crate) const QUICK: &str = "[sensors]\ninterval_ms = 500\n[store]\nsample_every_s = 1\n\
    [policy.identify]\nwindow_ms = 2000\n\
    [policy.arbiter]\nhold_ms = 0\ncool_down_ms = 1000\ndecisions_per_min = 60\nmin_gain_pct = 0.5\nfloor_pct = 0.0\n\
    backoff_first_ms = 1000\nbackoff_max_ms = 2000\nafter_command_ms = 0\n\
    [policy.trial]\nbefore_ms = 2000\nbefore_max_ms = 4000\nsettle_ms = 500\nconfidence_pct = 60.0\n";

/// [`QUICK`] with short trials.
pub(crate) fn quick(mode: &str) -> Start {
    Start { config: format!("{QUICK}after_ms = 2000\nafter_max_ms = 4000\n"), ..Start::mode(mode) }
}

/// [`QUICK`] with trials that do not end by themselves.
pub(crate) fn endless_trial() -> Start {
    Start { config: format!("{QUICK}after_ms = 600000\nafter_max_ms = 600000\n"), ..Start::mode("enforce") }
}

/// The fields of `trimtabctl --json guests` that the tests use.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Shown {
    pub(crate) name: String,
    pub(crate) uuid: String,
    pub(crate) state: String,
    pub(crate) pid: Option<i32>,
    pub(crate) cpu_cores: Option<f64>,
    pub(crate) write_bytes_per_s: Option<f64>,
    pub(crate) not_tuned: Option<String>,
    pub(crate) knobs: BTreeMap<String, String>,
    pub(crate) originals: Vec<ShownOriginal>,
}

/// A knob that Trimtab has changed.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ShownOriginal {
    pub(crate) knob: String,
    pub(crate) set: String,
    going_back_to: Option<String>,
}

impl Stage {
    /// Pins all guests to the first CPU, for tests that need a kept decision. On one CPU, raising the writer's shares
    /// has a predictable effect, regardless of the load balancer and other load.
    pub(crate) fn crowd(&self) {
        let all = self.host.exec(&["cat", "/sys/devices/system/cpu/online"]).unwrap();
        let first = all.trim().split(['-', ',']).next().unwrap();
        self.host.virsh(&pins(first).iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
    }

    /// All three guests, the writer first.
    pub(crate) fn guests(&self) -> [&Guest; 3] {
        [&self.writer, &self.burners[0], &self.burners[1]]
    }

    /// The state directory of this test's daemons.
    pub(crate) fn state_dir(&self) -> PathBuf {
        self.host.dir().join("state").join(self.name)
    }

    /// Starts a daemon and waits until it is up. Uses this test's state directory by default.
    pub(crate) fn daemon(&self, start: Start) -> Trimtab {
        let trimtab = Trimtab::spawn(self.host, &self.with_state(start)).unwrap();
        trimtab.wait_up().unwrap();
        trimtab
    }

    /// Starts a paused daemon that inherits three changed knobs per guest, as after a restart.
    pub(crate) fn holds(&self, config: &str) -> Trimtab {
        turn_and_leave(self.host, &self.guests().map(Guest::name)).unwrap();
        let trimtab = self.daemon(Start { config: config.to_owned(), ..Start::mode("enforce") });
        trimtab.ctl(&["pause"]).unwrap();
        trimtab.until("nine knobs held", |_| trimtab.held().is_ok_and(|held| held == 9));
        trimtab
    }

    /// Fills in this test's state directory, unless `start` has one.
    pub(crate) fn with_state(&self, start: Start) -> Start {
        Start { state_dir: start.state_dir.clone().or_else(|| Some(self.state_dir())), ..start }
    }

    /// A snapshot of all guests' knobs from libvirt, the kernel and the persistent domain XML.
    pub(crate) fn knobs(&self) -> BTreeMap<String, String> {
        self.knobs_of(&self.guests())
    }

    /// A snapshot of the given guests' knobs.
    pub(crate) fn knobs_of(&self, guests: &[&Guest]) -> BTreeMap<String, String> {
        let questions = ["schedinfo", "vcpupin", "emulatorpin", "iothreadinfo", "dumpxml --inactive"];
        let names: Vec<&str> = guests.iter().map(|guest| guest.name()).collect();
        let commands: Vec<String> = names
            .iter()
            .flat_map(|name| {
                questions.map(|question| format!("echo '== {name}: {question}'; {question} {name}"))
            })
            .collect();
        let answers = self.host.virsh(&commands.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
        let answers = answers.split("== ").filter_map(|part| part.split_once('\n'));
        let answers = answers.map(|(question, answer)| (question.to_owned(), answer.to_owned()));
        let threads = guests.iter().flat_map(|guest| {
            let of = |(thread, value)| (format!("{}: {thread}", guest.name()), value);
            threads(guest.qemu_pid().unwrap()).into_iter().map(of).collect::<Vec<_>>()
        });
        answers.chain(threads).collect()
    }

    /// Lists the knobs that differ from `before`, with new and old values.
    pub(crate) fn unlike(&self, before: &BTreeMap<String, String>) -> Vec<String> {
        let (now, none) = (self.knobs(), String::from("nothing"));
        let all: BTreeSet<&String> = before.keys().chain(now.keys()).collect();
        let of = |knobs: &BTreeMap<String, String>, knob| knobs.get(knob).unwrap_or(&none).clone();
        let both = all.into_iter().map(|knob| (knob, of(&now, knob), of(before, knob)));
        both.filter(|(_, now, was)| now != was)
            .map(|(knob, now, was)| format!("{knob}: {now}, was {was}"))
            .collect()
    }

    /// Starts a liveness check of all guests.
    pub(crate) fn pulse(&self) -> Pulse {
        Pulse::of(self.guests().into_iter().cloned())
    }
}

/// Affinity and nice value of the threads that libvirt or Trimtab may change: vCPUs, IOThreads and qemu's main thread.
/// Other threads are short-lived and keep the affinity they inherited.
pub(crate) fn threads(pid: i32) -> Vec<(String, String)> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    let known = |comm: &str| ["CPU ", "IO iothread"].iter().any(|start| comm.starts_with(start));
    tasks
        .filter_map(|task| {
            let comm = read(task.path().join("comm")).trim().to_owned();
            let status = read(task.path().join("status"));
            let stat = read(task.path().join("stat"));
            let cpus =
                status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?.trim().to_owned();
            let nice = stat.rsplit_once(") ")?.1.split(' ').nth(16)?.to_owned();
            let is_main = task.file_name().to_str() == Some(&pid.to_string());
            (is_main || known(&comm)).then(|| (comm, format!("on {cpus}, nice {nice}")))
        })
        .collect()
}

/// A liveness check: guests must keep their qemu process and their workloads must make progress.
pub(crate) struct Pulse(Vec<(Guest, i32)>);

impl Pulse {
    /// Records the current qemu PID of each guest.
    pub(crate) fn of(guests: impl IntoIterator<Item = Guest>) -> Self {
        let with_pid = |guest: Guest| {
            let pid = guest.qemu_pid().unwrap();
            (guest, pid)
        };
        Self(guests.into_iter().map(with_pid).collect())
    }

    /// Asserts that each guest has the same PID, still ticks and makes progress with its workload.
    pub(crate) fn beats(&self) {
        let look = |(guest, pid): &(Guest, i32)| -> (u64, GuestStats) {
            assert_eq!(guest.qemu_pid().unwrap(), *pid, "{} is another process", guest.name());
            (guest.ticks().unwrap(), guest.stats_of(*pid).unwrap())
        };
        let before: Vec<_> = self.0.iter().map(look).collect();
        for ((guest, pid), (ticks, stats)) in self.0.iter().zip(before) {
            wait_for(&format!("progress of {}", guest.name()), SOON, || {
                let now = guest.stats_of(*pid).map_err(|error| error.to_string())?;
                let worked = match guest.spec().load.as_str() {
                    "io" => now.written > stats.written + (1 << 20),
                    "idle" => true,
                    _ => now.cpu_s > stats.cpu_s + 0.2,
                };
                let ticked = guest.ticks().is_some_and(|now| now >= ticks + 2);
                if worked && ticked { Ok(()) } else { Err(format!("worked {worked}, ticked {ticked}")) }
            })
            .unwrap();
        }
        for alive in &self.0 {
            look(alive);
        }
    }
}

/// Helpers to query and wait for the daemon under test.
pub(crate) trait Ask {
    /// Waits until the status satisfies `fits`.
    fn until(&self, what: &str, fits: impl Fn(&Status) -> bool) -> Status;
    /// Waits for this many more ticks.
    fn ticks(&self, more: u64) -> Status;
    /// Waits for a decision that satisfies `fits` and returns the newest.
    fn decision(&self, what: &str, fits: impl Fn(&Decision) -> bool) -> Decision;
    /// Waits for a trial whose changes are applied and returns its decision.
    fn open_trial(&self) -> Decision;
    /// Pauses the daemon and waits for trials and restores to finish.
    fn quiet(&self);
    /// All guests as trimtabctl reports them.
    fn shown(&self) -> Vec<Shown>;
    /// Polls until the guests satisfy `fits`. A single sample may be incomplete if libvirt or a guest is slow.
    fn until_shown(&self, what: &str, fits: impl Fn(&[Shown]) -> bool) -> Vec<Shown>;
    /// One guest as trimtabctl reports it.
    fn shown_one(&self, name: &str) -> Shown;
    /// Waits until the daemon reports that an external change has stopped it tuning `family` for this guest.
    fn leaves_to_admin(&self, guest: &str, family: &str);
    /// Waits for a log line after byte offset `from` that contains all `parts`.
    fn says(&self, from: usize, parts: &[&str]) -> String;
    /// Runs a trimtabctl command that must fail, and returns its exit status and output.
    fn refused(&self, arguments: &[&str]) -> String;
}

impl Ask for Trimtab {
    fn until(&self, what: &str, fits: impl Fn(&Status) -> bool) -> Status {
        wait_for(what, SOON, || match self.status() {
            Ok(status) if fits(&status) => Ok(status),
            other => Err(format!("{other:?}")),
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", self.log()))
    }

    fn ticks(&self, more: u64) -> Status {
        let from = self.until("a status", |_| true).ticks;
        self.until(&format!("{more} ticks after {from}"), |status| status.ticks >= from + more)
    }

    fn decision(&self, what: &str, fits: impl Fn(&Decision) -> bool) -> Decision {
        wait_for(what, VERDICT, || {
            let all = self.decisions().map_err(|error| error.to_string())?;
            all.iter().find(|decision| fits(decision)).cloned().ok_or_else(|| format!("{all:#?}"))
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", self.log()))
    }

    fn open_trial(&self) -> Decision {
        wait_for("a trial whose changes are made", VERDICT, || {
            let all = self.decisions().map_err(|error| error.to_string())?;
            let open = all.iter().find(|decision| decision.verdict == "pending").ok_or("no trial")?;
            let shown = self.shown();
            let made = |change: &Change| {
                let guest = shown.iter().find(|guest| guest.name == change.guest);
                guest.is_some_and(|guest| {
                    guest.originals.iter().any(|held| held.knob == change.knob && held.set == change.to)
                })
            };
            if open.changes.iter().all(made) { Ok(open.clone()) } else { Err(format!("{open:?}")) }
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", self.log()))
    }

    fn quiet(&self) {
        self.ctl(&["pause"]).unwrap();
        wait_for("the end of all trials", SOON, || {
            let all = self.decisions().map_err(|error| error.to_string())?;
            if let Some(open) = all.into_iter().find(|decision| decision.verdict == "pending") {
                return Err(format!("{open:?}"));
            }
            let shown = self.shown();
            let going = |guest: &&Shown| guest.originals.iter().any(|o| o.going_back_to.is_some());
            shown.iter().find(going).map_or(Ok(()), |guest| Err(format!("{guest:?}")))
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", self.log()));
    }

    fn shown(&self) -> Vec<Shown> {
        self.json(&["guests"]).unwrap()
    }

    fn until_shown(&self, what: &str, fits: impl Fn(&[Shown]) -> bool) -> Vec<Shown> {
        wait_for(what, SOON, || {
            let shown = self.shown();
            if fits(&shown) { Ok(shown) } else { Err(format!("{shown:#?}")) }
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", self.log()))
    }

    fn shown_one(&self, name: &str) -> Shown {
        self.json(&["guest", name]).unwrap()
    }

    fn leaves_to_admin(&self, guest: &str, family: &str) {
        wait_for(&format!("{family} of {guest} left to the admin"), SOON, || {
            let not_tuned = self.shown_one(guest).not_tuned.unwrap_or_default();
            let said = not_tuned.contains(family) && not_tuned.contains("by somebody else");
            if said { Ok(()) } else { Err(not_tuned) }
        })
        .unwrap();
    }

    fn says(&self, from: usize, parts: &[&str]) -> String {
        wait_for(&format!("a line with {parts:?}"), SOON, || {
            let log = self.log();
            let new = log.get(from..).unwrap_or_default();
            let line = new.lines().find(|line| parts.iter().all(|part| line.contains(part)));
            line.map(str::to_owned).ok_or_else(|| new.to_owned())
        })
        .unwrap()
    }

    fn refused(&self, arguments: &[&str]) -> String {
        self.ctl(arguments).expect_err("it was not refused").to_string()
    }
}
