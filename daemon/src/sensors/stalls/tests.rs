//! Stalls whose truth is known, in made-up events and on real threads.

use super::*;
use crate::sensors::SensorsConfig;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use trimtab_tuner::sample::ThreadRole;

const MS: u64 = 1_000_000;

fn id(n: u8) -> GuestId {
    GuestId([n; 16])
}

fn subject(guest: u8, is_vcpu: bool, raw_id: RawId, weight: f64) -> Subject {
    Subject { guest: id(guest), is_vcpu, raw_id: Some(raw_id), weight, starved_on: None }
}

fn switch(at_ms: u64, from: RawId, to: RawId, is_preempted: bool) -> Event {
    Event::Switch { at: at_ms * MS, tid: from, from, to, is_preempted }
}

/// Thread 9 takes the CPU from thread 1 for 30 ms in every 100.
fn preempted() -> (u32, Vec<Event>) {
    (
        0,
        (0..100)
            .flat_map(|n| [switch(100 * n + 50, 1, 9, true), switch(100 * n + 80, 9, 1, false)])
            .collect(),
    )
}

/// Thread 2 is woken every 50 ms, and each time waits for 5 ms behind a process of the host.
fn woken() -> (u32, Vec<Event>) {
    let round = |ms| {
        [
            Event::Wakeup { at: ms * MS, thread: 2, cpu: 1 },
            switch(ms + 5, 77, 2, true),
            switch(ms + 5, 2, 77, false),
        ]
    };
    (1, (0..200).flat_map(|n| round(50 * n + 1)).collect())
}

fn of_first(subjects: &[Subject]) -> Stalls {
    window::stalls(&[preempted(), woken()], 0..10_000 * MS, subjects).remove(&id(1)).unwrap()
}

fn assert_near(stalls: &Stalls, part: f64, truth_ms: f64) {
    let found_ms = 1e3 * stalls.tail.quantile_s(part);
    assert!((0.8..1.25).contains(&(found_ms / truth_ms)), "{found_ms} ms for {truth_ms} at {part}");
}

#[test]
fn idle_threads_neither_dilute_nor_dominate_and_the_stages_add_up() {
    let spinner = || subject(1, true, 1, 700.0);
    let alone =
        of_first(&[spinner(), subject(1, true, 2, 1.0), subject(1, true, 3, 1.0), subject(2, true, 9, 0.0)]);
    assert_near(&alone, 0.8, 10.0);
    assert_eq!(alone.tail.quantile_s(0.65), 0.0);
    assert!(alone.cause().is_some_and(|(by, part)| by == id(2) && part > 0.99), "{alone:?}");
    let sleeper = of_first(&[subject(1, true, 2, 1.0)]);
    assert_near(&sleeper, 0.5, 5.0);
    assert_eq!(sleeper.cause(), None);
    let both = of_first(&[spinner(), subject(1, false, 2, 1.0)]);
    assert_near(&both, 0.4, 5.0);
    assert_near(&both, 0.8, 15.0);
}

#[test]
fn a_stall_that_is_still_going_on_counts() {
    let cut =
        window::stalls(&[(0, vec![switch(500, 1, 9, true)])], 0..1_000 * MS, &[subject(1, true, 1, 1.0)]);
    assert_near(&cut[&id(1)], 0.75, 333.0);
    let starved =
        of_first(&[Subject { starved_on: Some(0), ..subject(1, true, 5, 1.0) }, subject(2, true, 9, 0.0)]);
    assert!(starved.tail.quantile_s(0.1) > 0.5 && (starved.by[&id(2)] - 0.3).abs() < 0.01, "{starved:?}");
}

fn sample(tid: i32) -> ThreadSample {
    let text = std::fs::read(format!("/proc/self/task/{tid}/schedstat")).unwrap();
    let times = crate::sensors::parse::sched_stat(&text).unwrap();
    let blank = crate::sensors::thread::Thread::new(0, tid, ThreadRole::Vcpu(0), false).blank();
    ThreadSample { run_ns: Some(times.run_ns), wait_ns: Some(times.wait_ns), ..blank }
}

/// On one CPU: a spinner, a sleeper, and a real-time thread that takes 30 ms in every 100. Returns what each tick has found.
fn on_real_threads(sensors: &mut Sensors, demands: &[(StallsFor, u64)]) -> Vec<BTreeMap<GuestId, Stalls>> {
    let (is_over, start, mut cpu) = (AtomicBool::new(false), Instant::now(), rustix::thread::CpuSet::new());
    cpu.set(rustix::thread::sched_getcpu());
    let block = || {
        if start.elapsed().as_millis() % 100 >= 30 {
            std::thread::sleep(Duration::from_micros(
                (100_000 - start.elapsed().as_micros() % 100_000) as u64,
            ));
        }
    };
    let works: [&(dyn Fn() + Sync); 3] =
        [&std::hint::spin_loop, &|| std::thread::sleep(Duration::from_micros(1_700)), &block];
    std::thread::scope(|scope| {
        let tids = works.map(|work| {
            let ((sender, tid), is_over, cpu) = (std::sync::mpsc::channel(), &is_over, &cpu);
            scope.spawn(move || {
                rustix::thread::sched_setaffinity(None, cpu).unwrap();
                // The machine's other load must not add long stalls.
                rustix::process::setpriority_process(None, -20).unwrap();
                sender.send(rustix::thread::gettid().as_raw_pid()).unwrap();
                while !is_over.load(Ordering::Relaxed) && start.elapsed().as_secs() < 20 {
                    work();
                }
            });
            tid.recv().unwrap()
        });
        let chrt =
            std::process::Command::new("chrt").args(["--fifo", "--pid", "1", &tids[2].to_string()]).status();
        assert!(chrt.unwrap().success());
        let tick = |&(demand, ms): &(StallsFor, u64)| {
            let threads = tids.map(|tid| [sample(tid)]);
            let guests: Vec<_> = (1..).map(id).zip(threads.iter().map(|it| &it[..])).collect();
            sensors.host();
            let found = sensors.stalls(&guests, demand);
            std::thread::sleep(Duration::from_millis(ms));
            found
        };
        let found = demands.iter().map(tick).collect();
        is_over.store(true, Ordering::Relaxed);
        found
    })
}

#[test]
fn a_real_spinner_and_a_sleeper_that_are_stalled_30_ms_in_100() {
    const NAME: &str = "a_real_spinner_and_a_sleeper_that_are_stalled_30_ms_in_100";
    // Where tracefs is not mounted, this thread gets a mount of its own.
    // SAFETY: only the view of the mounts changes, and the strings end with 0.
    let is_root = unsafe {
        let none = std::ptr::null();
        libc::unshare(libc::CLONE_NEWNS) == 0
            && libc::mount(none, c"/".as_ptr(), none, libc::MS_REC | libc::MS_PRIVATE, none.cast()) == 0
            && libc::mount(
                c"tracefs".as_ptr(),
                c"/sys/kernel/tracing".as_ptr(),
                c"tracefs".as_ptr(),
                0,
                none.cast(),
            ) <= 0
    };
    if !is_root {
        return crate::sensors::tests::skipped(NAME, "it needs root");
    }
    let mut sensors = Sensors::new(SensorsConfig::default()).unwrap();
    let mut demands = vec![(StallsFor::Tuner, 1_500), (StallsFor::Nobody, 30)];
    demands.extend([(StallsFor::Display, 60); 10]);
    let found = on_real_threads(&mut sensors, &demands);
    assert_eq!(sensors.status()["stalls"], "on");
    let measured: Vec<usize> = (0..found.len()).filter(|tick| !found[*tick].is_empty()).collect();
    assert_eq!(measured, [1, 10]);
    println!(
        "{:?}",
        found[1].values().map(|it| (it.tail.quantile_s(0.9), it.p99_s(), it.cause())).collect::<Vec<_>>()
    );
    for victim in [1, 2].map(|n| &found[1][&id(n)]) {
        assert_near(victim, 0.9, 21.0);
        assert_near(victim, 0.99, 30.0);
        assert!(victim.cause().is_some_and(|(by, part)| by == id(3) && part > 0.5), "{victim:?}");
    }
    assert!(found[1][&id(3)].tail.quantile_s(0.8) < 1e-3, "{:?}", found[1]);
}
