//! Both ends of every key's range on the real loop and its real sensors, which read a host made of files. Time is an argument, so an hour
//! takes a moment.
//!
//! The keys come from their declarations: a new one is covered, and must not keep a guest from being helped unless it is listed here.

use super::*;
use crate::config::{self, Config};
use crate::setup::loop_options;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use trimtab_tuner::sample::GuestState;
use trimtab_tuner::trial::max_pairs;

/// The ends that ask for no change on this host: its gain is below 100 %, and no guest loses all of its speed.
const NO_TRIAL: [&str; 2] = ["policy.arbiter.min_gain_pct = 100", "policy.identify.contention_pct = 100"];
/// The guests, each with a vCPU that always wants the host's only CPU. The first is worth three of the second.
const GUESTS: [(GuestId, &str, u32); 2] = [(A, "a", 3072), (GuestId([2; 16]), "b", 1024)];

/// A daemon on a host that divides its CPU by the guests' shares.
struct Running {
    rig: Rig,
    interval_ms: u64,
    stat: File,
    /// For each guest: its `schedstat`, the time that it has run, and its shares.
    guests: BTreeMap<GuestId, (File, u64, i64)>,
    _root: tempfile::TempDir,
}

fn put(root: &Path, path: &str, text: &str) -> File {
    let path = root.join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, text).unwrap();
    File::options().write(true).open(path).unwrap()
}

impl Running {
    fn new(config: &Config) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        put(root, "proc/self/schedstat", "1 1 1\n");
        put(root, "sys/devices/system/cpu/online", "0\n");
        put(root, "cgroup/cgroup.controllers", "cpu\n");
        let files = |((id, ..), pid): ((GuestId, &str, u32), u32)| {
            put(root, &format!("proc/{pid}/task/{pid}/comm"), "CPU 0/KVM\n");
            put(
                root,
                &format!("proc/{pid}/task/{pid}/stat"),
                &format!("{pid} (CPU 0/KVM) R{}\n", " 0".repeat(49)),
            );
            (id, (put(root, &format!("proc/{pid}/task/{pid}/schedstat"), "1 1 1\n"), 0, 100))
        };
        let (guests, stat) = (GUESTS.into_iter().zip(100..).map(files).collect(), put(root, "proc/stat", ""));
        let [proc_root, sys_root, cgroup_root, root] =
            ["proc", "sys", "cgroup", ""].map(|dir| root.join(dir));
        let (options, interval_ms) = (loop_options(config, root.join("run")), config.sensors.interval_ms);
        let sensors = SensorsConfig {
            proc_root,
            sys_root,
            cgroup_root,
            root,
            perf: false,
            interval_ms,
            ..Default::default()
        };
        let engine =
            Engine::new(Start { config: config.policy_in_force().0, next_decision: 1, ..Start::default() });
        let ((sender, view), sensors) = (watch::channel(Arc::default()), Sensors::new(sensors).unwrap());
        let control = ControlLoop::new(
            engine,
            sensors,
            options,
            Vec::new(),
            config.to_toml(),
            Legacy::default(),
            sender,
        );
        let mut running = Self { rig: Rig { control, view, now: 0 }, interval_ms, stat, guests, _root: dir };
        let mut work = running.rig.control.reconfigure(MonoNs(0), UnixMs(0), config.clone());
        work.extend(running.rig.control.on_libvirt(MonoNs(0), LibvirtEvent::Connected));
        running.answer(work);
        running
            .rig
            .control
            .guests
            .values_mut()
            .zip(100..)
            .for_each(|(guest, pid)| guest.next.pid = Some(pid));
        running
    }

    /// Lets an interval pass, and up to a millisecond more, as it does on a real host.
    fn tick(&mut self) {
        let ticks = self.rig.control.tick() + 1;
        let now = ticks * self.interval_ms * 1_000_000 + ticks * 7 % 10 * 100_000;
        let passed = now - std::mem::replace(&mut self.rig.now, now);
        let all: i64 = self.guests.values().map(|(.., shares)| shares).sum();
        for (file, run_ns, shares) in self.guests.values_mut() {
            *run_ns += passed * *shares as u64 / all as u64;
            file.write_all_at(format!("{run_ns} {} {ticks}\n", now - *run_ns).as_bytes(), 0).unwrap();
        }
        let times = format!("{} 0 0 0 0 0 0 0 0 0\n", now / 10_000_000);
        self.stat.write_all_at(format!("cpu  {times}cpu0 {times}").as_bytes(), 0).unwrap();
        let work = self.rig.control.on_tick(MonoNs(now), UnixMs((now / 1_000_000) as i64), "ok".to_owned());
        self.answer(work);
    }

    /// Answers for libvirt, at once.
    fn answer(&mut self, work: Vec<Work>) {
        let (control, now) = (&mut self.rig.control, MonoNs(self.rig.now));
        let wall = UnixMs((now.0 / 1_000_000) as i64);
        let mut queue = std::collections::VecDeque::from(work);
        while let Some(item) = queue.pop_front() {
            queue.extend(match item {
                Work::ListGuests => control.on_guests(Ok(GUESTS
                    .map(|(id, name, _)| GuestRef { id, name: name.to_owned(), pid: None })
                    .into())),
                Work::BulkStats => {
                    let stats = GuestStats {
                        state: GuestState::Running,
                        blocks: Some(Vec::new()),
                        ..Default::default()
                    };
                    let of = |(id, name, _): (_, &str, _)| GuestStats {
                        id: Some(id),
                        name: name.to_owned(),
                        ..stats.clone()
                    };
                    control.on_stats(now, Ok(GUESTS.map(of).into()))
                }
                Work::ReadGuest(id, name) => [GuestQuery::Metadata, GuestQuery::Knobs]
                    .map(|query| Work::QueryGuest(id, name.clone(), query))
                    .into(),
                Work::QueryGuest(id, _, GuestQuery::Job) => control.on_job(id, &Ok(false)),
                Work::QueryGuest(id, _, GuestQuery::Knobs) => {
                    control.on_knobs(id, Ok([(SHARES, KnobValue::Number(self.guests[&id].2))].into()))
                }
                Work::QueryGuest(id, _, GuestQuery::Metadata) => {
                    let (.., weight) = GUESTS.iter().find(|guest| guest.0 == id).unwrap();
                    let mut metadata = nothing();
                    metadata.0.settings = Some(format!("<guest><weight>{weight}</weight></guest>"));
                    control.on_metadata(now, wall, id, Ok(metadata))
                }
                Work::Perform(_, effects) => {
                    let mut work = Vec::new();
                    for effect in effects {
                        let Effect::Write(batch) = effect else { continue };
                        for step in &batch.steps {
                            self.guests.get_mut(&step.guest).unwrap().2 = step.to.number().unwrap();
                        }
                        let written =
                            Written { saved: true, outcomes: vec![Outcome::Done; batch.steps.len()] };
                        work.extend(control.on_written(now, wall, &batch, &written));
                    }
                    work
                }
                _ => Vec::new(),
            });
        }
    }
}

/// Loads these settings. If two keys contradict each other, the error must name both, and the other one is given the same value.
fn load(settings: &str) -> Config {
    let text = format!("policy.mode = 'enforce'\n{settings}\n");
    let errors = match config::from_bytes(Path::new("ends.toml"), text.into_bytes()) {
        Ok(config) => return config,
        Err(errors) => errors.to_string(),
    };
    let (key, value) = settings.lines().last().unwrap().split_once(" = ").unwrap();
    let named: Vec<String> =
        Config::docs().into_iter().filter(|doc| doc.range.is_some()).map(|doc| doc.key).collect();
    let other = named.iter().find(|other| *other != key && errors.contains(*other)).expect(&errors);
    let place = format!("ends.toml:{}:", settings.lines().count() + 1);
    assert!(errors.starts_with(&place) && errors.contains(key) && errors.lines().count() == 1, "{errors}");
    load(&format!("{settings}\n{other} = {value}"))
}

/// Every guest has figures from the fourth tick on, and the one that is worth more is helped in the time that the keys allow.
fn check(settings: &str) {
    let config = load(settings);
    let PolicyConfig { arbiter, trial, .. } = config.policy_in_force().0;
    let is_helped = !NO_TRIAL.iter().any(|end| settings.lines().any(|line| line == *end));
    let blocks_ms = 2 * (max_pairs(&trial) as u64 * trial.settle_ms + trial.after_max_ms);
    let allowed_ms = arbiter.hold_ms + trial.before_max_ms + blocks_ms + 10_000;
    let mut running = Running::new(&config);
    for tick in 1..=allowed_ms / config.sensors.interval_ms + 10 {
        running.tick();
        let view = running.rig.view.borrow().clone();
        if tick >= 4 {
            assert_eq!((view.status.cpus.as_str(), view.guests.len()), ("0", 2), "{settings}: tick {tick}");
            assert!(
                view.status.host_busy > Some(0.9) && view.status.objective.is_some(),
                "{settings}: tick {tick}"
            );
            for guest in view.guests.values() {
                let is_known = guest.cpu_cores.is_some() && guest.speed.is_some() && guest.profile == "cpu";
                assert!(is_known, "{settings}: tick {tick}: {guest:?}");
            }
        }
        if let Some(decision) = view.decisions.iter().find(|decision| decision.verdict != Verdict::Pending) {
            assert!(is_helped && decision.verdict == Verdict::Kept, "{settings}: {decision:?}");
            return;
        }
    }
    assert!(!is_helped, "{settings}: {:?}", running.rig.control.engine.why_nothing(A));
}

/// `key = value` for both ends of the range of each key below `section`.
fn ends(section: &str) -> Vec<String> {
    let of = |key: String, range: String| {
        range.split(" to ").map(|end| format!("{key} = {end}")).collect::<Vec<_>>()
    };
    let keys = Config::docs().into_iter().filter(|doc| doc.key.starts_with(section));
    keys.filter_map(|doc| Some(of(doc.key, doc.range?))).flatten().collect()
}

#[test]
fn both_ends_of_every_key_leave_a_daemon_that_sees_and_helps() {
    assert!(ends("").len() >= 70);
    ends("").iter().for_each(|end| check(end));
}

#[test]
fn so_do_those_of_the_policy_at_both_ends_of_the_interval() {
    for interval in ends("sensors.interval_ms") {
        ends("policy.").iter().for_each(|end| check(&format!("{interval}\n{end}")));
    }
}

#[test]
fn so_does_every_interval() {
    (250..=10_000).step_by(250).for_each(|ms| check(&format!("sensors.interval_ms = {ms}")));
}

#[test]
fn a_backup_is_looked_for_every_few_seconds_at_any_interval() {
    for (interval_ms, wanted) in [(250, 12), (1_000, 12), (10_000, 6)] {
        let mut running = Running::new(&load(&format!("sensors.interval_ms = {interval_ms}")));
        let mut asked = 0;
        for tick in 1..=60_000 / interval_ms {
            running.rig.now = tick * interval_ms * 1_000_000;
            let work = running.rig.control.on_tick(MonoNs(running.rig.now), UnixMs(1), "ok".to_owned());
            asked += usize::from(has(&work, |it| matches!(it, Work::QueryGuest(A, _, GuestQuery::Job))));
            running.answer(work);
        }
        assert!((wanted - 2..=wanted).contains(&asked), "{asked} times a minute at {interval_ms} ms");
    }
}
