//! The promise that Trimtab undoes its changes, under random sequences of faults.
//!
//! The real control loop, actuator, record and `trimtabd --restore` run against a libvirt and a helper in memory, in virtual time. `script` draws a
//! sequence, `play` plays it, and `oracle` judges it without a look into the engine:
//!
//! 1. Whatever says that it has restored the knobs has done so, and retrying restores them all once the faults are over.
//! 2. A value that the admin has set is never lost, and no override is recorded that the admin did not make.
//! 3. While a daemon runs, no gang has its shares without its quota for more than two ticks.
//!
//! `TRIMTAB_SEED=N` plays one sequence and shows its events.

mod daemon;
mod host;
mod libvirt;
mod load;
mod oracle;
mod play;
mod script;

use crate::sensors::{Sensors, SensorsConfig};
use oracle::Findings;
use std::cell::RefCell;
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;
use trimtab_tuner::sample::{GuestSample, HostSample};

/// So many have guests of plain libvirt, and the next as many those of a manager.
const SEEDS: u64 = 10_000;
const SHARDS: u64 = 4;

/// The states that the sequences are there for, and how many in 10,000 must reach each.
const STATES: [(&str, u64); 15] = [
    ("a gang is tried", 100),
    ("a gang is kept", 40),
    ("a reservation is tried", 30),
    ("a reservation is kept", 12),
    ("shares or pins are tried", 60),
    ("shares or pins are kept", 15),
    ("a gang is checked", 12),
    ("shares or pins are checked", 4),
    ("a write fails", 600),
    ("an override is recorded", 200),
    ("a restore succeeds", 1_000),
    ("a restore fails", 100),
    ("a restore is repeated", 100),
    ("a stop right after a start", 500),
    ("a daemon that may hold nothing is judged", 80),
];

thread_local! {
    /// The host of the sequence that this thread plays.
    static HOST: RefCell<Option<host::Shared>> = const { RefCell::new(None) };
}

/// Adds the loads of the sequence's guests to a sample. Other tests get theirs back unchanged.
pub(in crate::control_loop) fn sensed(
    mut host: HostSample,
    mut guests: BTreeMap<GuestId, GuestSample>,
) -> (HostSample, BTreeMap<GuestId, GuestSample>) {
    HOST.with_borrow(|it| it.iter().for_each(|it| it.lock().sense(&mut host, &mut guests)));
    (host, guests)
}

/// What the sequences of one test share.
struct Stage {
    /// Stands for /proc and /sys, and has only the list of online CPUs.
    root: tempfile::TempDir,
    sensors: Option<Sensors>,
    runtime: tokio::runtime::Runtime,
}

impl Stage {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let cpu = root.path().join("devices/system/cpu");
        std::fs::create_dir_all(&cpu).unwrap();
        std::fs::write(cpu.join("online"), format!("0-{}\n", host::CPUS - 1)).unwrap();
        let [proc_root, sys_root, cgroup_root, top] = [(); 4].map(|()| root.path().to_owned());
        let config = SensorsConfig {
            proc_root,
            sys_root,
            cgroup_root,
            root: top,
            perf: false,
            ..SensorsConfig::default()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        Self { root, sensors: Some(Sensors::new(config).unwrap()), runtime: runtime.unwrap() }
    }

    fn play(&mut self, seed: u64, is_traced: bool) -> Findings {
        self.runtime.block_on(play::play(seed, self.root.path(), &mut self.sensors, is_traced))
    }

    /// Plays a sequence and shows its events.
    fn show(&mut self, seed: u64) {
        let Findings { lines, violations, .. } = self.play(seed, true);
        println!("{}", lines.unwrap().join("\n"));
        assert!(
            violations.is_empty(),
            "seed {seed}: {violations:#?}\nrepeat it with: TRIMTAB_SEED={seed} cargo test -p trimtabd --lib promise -- --nocapture"
        );
    }
}

fn check(first: u64, shard: u64) {
    let mut stage = Stage::new();
    if let Ok(seed) = std::env::var("TRIMTAB_SEED") {
        return seed
            .parse()
            .into_iter()
            .filter(|seed| seed % SHARDS == shard && (*seed < SEEDS) == (first == 0))
            .for_each(|seed| stage.show(seed));
    }
    let mut reached = BTreeMap::<&str, u64>::new();
    for seed in (first..first + SEEDS).filter(|seed| seed % SHARDS == shard) {
        let findings = stage.play(seed, false);
        if !findings.violations.is_empty() {
            stage.show(seed);
            panic!("seed {seed} has failed only once: {:?}", findings.violations);
        }
        findings.reached.into_iter().for_each(|state| *reached.entry(state).or_default() += 1);
    }
    for (state, least) in STATES {
        assert!(
            reached.get(state).is_some_and(|count| count * SHARDS >= least),
            "too rare: {state}; {reached:#?}"
        );
    }
}

#[test]
fn holds_for_a_quarter_of_the_seeds() {
    check(0, 0);
}

#[test]
fn holds_for_a_quarter_of_the_seeds_on_the_host_backend() {
    check(SEEDS, 0);
}

#[test]
fn holds_for_the_other_seeds() {
    (1..SHARDS).for_each(|shard| check(0, shard));
}

#[test]
fn holds_for_the_other_seeds_on_the_host_backend() {
    (1..SHARDS).for_each(|shard| check(SEEDS, shard));
}
