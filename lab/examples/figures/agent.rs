//! What the agent costs a node, and how soon a newcomer has a picture.

use crate::rig::{Rig, cpu, memory};
use std::time::{Duration, Instant};
use trimtab_stats::row::Bound::AtMost;
use trimtab_stats::row::Row;

const PROFILED: &str = r#"
[nodes]
here = { local = true }
[[run]]
command = "sleep 60"
[profile.vmstat]
[profile.mpstat]
[repeat]
times = 1
"#;

pub(crate) fn agent() -> Vec<Row> {
    let rig = Rig::new(PROFILED);
    let mut lab = rig.lab(&["run", "x.toml"]).stderr(std::process::Stdio::null()).spawn().expect("it starts");
    std::thread::sleep(Duration::from_secs(5));
    let cache = rig.path("cache");
    let agents = agents(&cache);
    assert_eq!(agents.len(), 2, "the agent and its keeper");
    let used = || agents.iter().filter_map(|pid| cpu(*pid)).sum::<f64>();
    let (before, began) = (used(), Instant::now());
    std::thread::sleep(Duration::from_secs(50));
    let share = (used() - before) / began.elapsed().as_secs_f64() * 100.0;
    let kib: u64 = agents.iter().filter_map(|pid| memory(*pid)).sum();
    assert!(lab.wait().expect("a child").success());
    let program = std::fs::read_dir(cache.join("trimtab-lab")).expect("its place").flatten().next();
    let size = program.and_then(|program| program.metadata().ok()).map_or(f64::NAN, |file| file.len() as f64);
    vec![
        Row::new("agent: file", size / f64::from(1 << 20), AtMost(2.0), "MiB"),
        Row::new("agent: memory, with its keeper", kib as f64 / 1024.0, AtMost(4.0), "MiB"),
        Row::new("agent: CPU with vmstat and mpstat at 1 Hz, of a core", share, AtMost(0.2), "%"),
    ]
}

/// Processes that run a program from there.
fn agents(place: &std::path::Path) -> Vec<u32> {
    let processes = std::fs::read_dir("/proc").expect("/proc").flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|exe| exe.starts_with(place)))
        .collect()
}

pub(crate) fn first_picture() -> Vec<Row> {
    let rig = Rig::new(include_str!("../local.toml"));
    let seconds = rig.time(rig.lab(&["run", "x.toml"])).seconds + rig.time(rig.lab(&["plot"])).seconds;
    assert!(rig.path("local-figures-over-block.svg").exists());
    vec![Row::new("from `run` of the local example to its first picture", seconds, AtMost(60.0), "s")]
}
