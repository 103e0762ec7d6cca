//! IOR's JSON summary, with IOR's keys. A phase with data errors has null values.

use serde_json::{Map, Value, json};

use super::session::{CompletedPhase, Options};
use super::table::{self, Context, TestResult};
use super::walk::{Random, Reorder};
use crate::io::backend::Access;
use crate::io::head::{FileSystem, VERSION};

/// The document's run-wide fields.
#[derive(Debug, Clone)]
pub struct Head<'a> {
    /// Start time.
    pub began: &'a str,
    /// End time.
    pub finished: &'a str,
    /// Command line.
    pub command: &'a str,
    /// System and host.
    pub machine: &'a str,
}

/// The whole document.
#[must_use]
pub fn document(tests: &[TestResult], head: &Head<'_>) -> Value {
    let both = tests.iter().flat_map(|tested| [(tested, true), (tested, false)]);
    let summaries: Vec<Value> = both.filter_map(|(tested, write)| summary(tested, write)).collect();
    json!({
        "Version": VERSION,
        "Began": head.began,
        "Command line": head.command,
        "Machine": head.machine,
        "tests": tests.iter().map(test).collect::<Vec<_>>(),
        "summary": summaries,
        "Finished": head.finished,
    })
}

fn test(tested: &TestResult) -> Value {
    let TestResult { options, world, .. } = tested;
    let list = table::options(options, *world);
    let shown: Map<String, Value> =
        list.into_iter().map(|(name, value)| (name.to_owned(), number_or_text(name, &value))).collect();
    let mut max = Map::new();
    for (name, write) in [("write", true), ("read", false)] {
        if let Some(rate) = tested.spread(write, |d| d.phase.mib_per_second()) {
            max.insert(format!("{name}MiB"), rate.max.into());
            max.insert(format!("{name}MB"), (rate.max * 1.048_576).into());
        }
    }
    let mut test = json!({
        "TestID": world.id,
        "StartTime": tested.started,
        "Path": tested.place.path,
        "Parameters": parameters(options, *world),
        "Options": shown,
        "Results": tested.done.iter().map(|d| result(options, d)).collect::<Vec<_>>(),
        "max": max,
    });
    if let Some(FileSystem { capacity, used, inodes, used_inodes }) = &tested.place.system {
        for (key, value) in [
            ("Capacity", capacity),
            ("Used Capacity", used),
            ("Inodes", inodes),
            ("Used Inodes", used_inodes),
        ] {
            test[key] = value.as_str().into();
        }
    }
    test
}

/// Counts are numbers in IOR's document, everything else is text.
fn number_or_text(name: &str, value: &str) -> Value {
    let counts = [
        "segments",
        "task offset",
        "reorder random seed",
        "nodes",
        "tasks",
        "clients per node",
        "GPUDirect",
        "repetitions",
        "verbose",
    ];
    match value.parse::<i64>() {
        Ok(number) if counts.contains(&name) => number.into(),
        _ => value.into(),
    }
}

fn flag(value: bool) -> Value {
    u8::from(value).into()
}

fn parameters(options: &Options, world: Context) -> Value {
    let test = &options.test;
    let files: Vec<String> = options.files.iter().map(|f| f.display().to_string()).collect();
    let (shuffled, seed) = match test.reorder {
        Reorder::Random { seed, .. } => (1, seed),
        Reorder::Shuffled { seed } => (2, seed),
        Reorder::None | Reorder::Constant(_) => (0, 0),
    };
    let random = match test.random {
        None => 0,
        Some((Random::Shuffled, _)) => 1,
        Some((Random::Anywhere, _)) => 2,
    };
    let mut parameters = json!({
        "testID": world.id,
        "refnum": world.reference,
        "api": test.access.api(),
        "platform": format!("{}(Linux)", crate::host::hostname().unwrap_or_default()),
        "testFileName": files.join("@"),
        "deadlineForStonewall": test.stonewall.deadline.map_or(0.0, |d| d.as_secs_f64()),
        "stoneWallingWearOut": flag(test.stonewall.wear_out),
        "maxTimeDuration": options.max_time.map_or(0, |d| d.as_secs() / 60),
        "nodes": world.ranks.div_ceil(world.per_node),
        "memoryPerTask": 0,
        "memoryPerNode": world.taken,
        "tasksPerNode": world.per_node,
        "repetitions": options.repetitions,
        "multiFile": flag(options.multi_file),
        "interTestDelay": options.delay.as_secs(),
        "fsync": flag(test.fsync),
        "fsyncperwrite": flag(test.fsync_each),
        "useExistingTestFile": flag(options.use_existing),
        "uniqueDir": flag(test.unique_dir),
        "singleXferAttempt": flag(matches!(test.access, Access::Posix { single_attempt: true, .. })),
        "readFile": flag(options.read),
        "writeFile": flag(options.write),
        "filePerProc": flag(test.file_per_process),
        "reorderTasks": flag(matches!(test.reorder, Reorder::Constant(_))),
        "reorderTasksRandom": shuffled,
        "reorderTasksRandomSeed": seed,
        "randomOffset": random,
        "checkWrite": flag(options.check_write),
        "checkRead": flag(options.check_read),
        "keepFile": flag(options.keep),
        "keepFileWithError": flag(options.keep_with_error),
        "verbose": world.verbose,
        "data packet type": if test.scrambled { "i" } else { "g" },
        "setTimeStampSignature/incompressibleSeed": options.signature.unwrap_or(0),
        "collective": flag(test.access.is_collective()),
        "useO_DIRECT": flag(test.access.is_direct()),
        "pageCache": options.cache.name(),
        "segmentCount": test.segments,
        "transferSize": test.transfer,
        "blockSize": test.block,
    });
    let threshold = options.outlier_threshold.unwrap_or_default();
    parameters["outlierThreshold"] = if threshold.subsec_nanos() == 0 {
        json!(threshold.as_secs())
    } else {
        json!(threshold.as_secs_f64())
    };
    // IOR options that we lack, but whose keys a parser may expect.
    for name in ["dryRun", "warningAsErrors"] {
        parameters[name] = 0.into();
    }
    parameters
}

fn result(options: &Options, done: &CompletedPhase) -> Value {
    let phase = &done.phase;
    let shown = |value: f64| if done.valid { json!(value) } else { Value::Null };
    json!({
        "access": if done.write { "write" } else { "read" },
        "bwMiB": shown(phase.mib_per_second()),
        "blockKiB": options.test.block as f64 / 1024.0,
        "xferKiB": options.test.transfer as f64 / 1024.0,
        "iops": shown(phase.iops()),
        "latency": shown(phase.latency),
        "openTime": shown(phase.open),
        "wrRdTime": shown(phase.transfer),
        "closeTime": shown(phase.close),
        "totalTime": shown(phase.seconds),
        "pageCache": done.page_cache,
        "verified": done.valid,
    })
}

fn summary(tested: &TestResult, write: bool) -> Option<Value> {
    let (options, world) = (&tested.options, tested.world);
    let bandwidth = tested.spread(write, |d| d.phase.mib_per_second())?;
    let seconds = tested.spread(write, |d| d.phase.seconds)?;
    let test = &options.test;
    let per_mib = (1u64 << 20) as f64 / test.transfer as f64;
    let offset = match test.reorder {
        Reorder::Constant(nodes) | Reorder::Random { nodes, .. } => nodes,
        Reorder::None | Reorder::Shuffled { .. } => 1,
    };
    let moved = tested.done.iter().find(|d| d.write == write).map_or(0, |d| d.phase.bytes);
    let parameters = parameters(options, world);
    let mut summary = json!({
        "operation": if write { "write" } else { "read" },
        "API": test.access.api(),
        "TestID": world.id,
        "ReferenceNumber": world.reference,
        "numTasks": world.ranks,
        "taskPerNodeOffset": offset,
        "bwMaxMIB": bandwidth.max,
        "bwMinMIB": bandwidth.min,
        "bwMeanMIB": bandwidth.mean,
        "bwStdMIB": bandwidth.deviation,
        "OPsMax": bandwidth.max * per_mib,
        "OPsMin": bandwidth.min * per_mib,
        "OPsMean": bandwidth.mean * per_mib,
        "OPsSD": bandwidth.deviation * per_mib,
        "MeanTime": seconds.mean,
        "xsizeMiB": moved as f64 / (1u64 << 20) as f64,
    });
    let same = [
        "segmentCount",
        "blockSize",
        "transferSize",
        "tasksPerNode",
        "repetitions",
        "filePerProc",
        "reorderTasks",
        "reorderTasksRandom",
        "reorderTasksRandomSeed",
    ];
    for key in same {
        summary[key] = parameters[key].clone();
    }
    if let Some((seconds, rate)) = tested.stonewall(write) {
        summary["StoneWallTime"] = seconds.into();
        summary["StoneWallbwMeanMIB"] = rate.into();
    }
    Some(summary)
}
