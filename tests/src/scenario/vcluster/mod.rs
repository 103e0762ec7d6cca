//! The benchmark of virtual clusters: startup time, image distribution and recovery from faults.

mod containers;
mod crowd;
mod faults;
mod images;
mod networks;
mod pair;
mod site;
mod slurm;
mod spread;
pub mod survive;
mod thousand;

pub use containers::{Nodes, serve};
pub use pair::Pair;

use super::bench::{Bound, Sheet, finish};
use super::progress::Progress;
use super::{Result, ScenarioError};
use crate::testbed::interrupt;
use crate::vcluster::images as store;
use crate::{Error, Options, Testbed};
use slurm::Slurm;
use spread::{Fault, Shape, copies};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The parts of the benchmark, each taking a few minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Image distribution to many hosts
    Spread,
    /// Jobs on guests
    Guests,
    /// Every way of building an image
    Images,
    /// Jobs on containers, with injected faults
    Faults,
    /// Two hundred nodes at once
    Crowd,
    /// Slurm, whose nodes are containers
    Slurm,
    /// A Slurm with physical nodes and another provider's cloud nodes
    Site,
    /// A Slurm with physical nodes, cgroups and no power saving; the virtual nodes are real guests
    PlainSite,
    /// A job array with room for one job at a time
    Array,
    /// One cluster of 1,000 nodes on 20 hosts
    Thousand,
    /// Gateway, DNS, MPI network, CPU topology and file locks, in real guests
    Networks,
    /// A job whose nodes move and are parked, 30 times each
    Survive,
    /// Faults while a job is being parked or unparked
    ParkFaults,
    /// Faults while a job's nodes move
    MoveFaults,
}

impl Part {
    /// Adds the part's rows to the sheet, and returns its approximate duration in seconds.
    fn promised(self, sheet: Sheet) -> (Sheet, u64) {
        match self {
            Self::Spread => (spread_rows(sheet), 40),
            Self::Guests => (guests_rows(sheet), 180),
            Self::Images => (images::rows(sheet), 180),
            Self::Faults => (faults::rows(sheet), 420),
            Self::Crowd => (crowd::rows(sheet), 60),
            Self::Slurm => (slurm::rows(sheet), 240),
            Self::Site => (site::WITH_PROVIDER.rows(sheet), 300),
            Self::PlainSite => (site::PLAIN.rows(sheet), 120),
            Self::Array => (sheet.with(slurm::ARRAY, Bound::AtMost(0.0), "1"), 120),
            Self::Thousand => (thousand::rows(sheet), 90),
            Self::Networks => (networks::rows(sheet), 90),
            Self::Survive => (survive::bench::rows(sheet), 420),
            Self::ParkFaults => (sheet.with(survive::faults::PARKING, Bound::AtMost(0.0), "1"), 420),
            Self::MoveFaults => (sheet.with(survive::faults::MOVING, Bound::AtMost(0.0), "1"), 600),
        }
    }

    fn measure(self, progress: &Progress, sheet: &mut Sheet) -> Result<()> {
        match self {
            Self::Spread => spread(progress, sheet),
            Self::Guests => guests(progress, sheet),
            Self::Images => images::measure(progress, sheet),
            Self::Faults => faults::measure(progress, sheet),
            Self::Crowd => crowd::measure(progress, sheet),
            Self::Slurm => slurm::measure(progress, sheet),
            Self::Site => site::WITH_PROVIDER.measure(progress, sheet),
            Self::PlainSite => site::PLAIN.measure(progress, sheet),
            Self::Array => slurm::measure_array(progress, sheet),
            Self::Thousand => thousand::measure(progress, sheet),
            Self::Networks => networks::measure(progress, sheet),
            Self::Survive => survive::bench::measure(progress, sheet),
            Self::ParkFaults => survive::faults::parking(progress, sheet),
            Self::MoveFaults => survive::faults::moving(progress, sheet),
        }
    }
}

/// Measures the given parts, or all if none is given. Returns whether every bound was met.
pub fn run(json: Option<&Path>, parts: &[Part]) -> Result<bool> {
    let parts = if parts.is_empty() { <Part as clap::ValueEnum>::value_variants() } else { parts };
    let (mut sheet, mut planned_s) = (Sheet::default(), 0);
    for part in parts {
        let (more, seconds) = part.promised(sheet);
        (sheet, planned_s) = (more, planned_s + seconds);
    }
    let progress = Progress::new(Duration::from_secs(planned_s));
    for part in parts {
        if let Err(why) = part.measure(&progress, &mut sheet) {
            interrupt::wait_if_interrupted();
            progress.say(&format!("  {part:?}: not all could be measured: {why}"));
        }
    }
    finish(&progress, &sheet, None, json)
}

const CHAIN: &str = "image on 16 hosts";
const TREE: &str = "the same by a binomial tree";
const RATIO: &str = "image on 16 hosts, time relative to the tree";
const LOST: &str = "image on 8 hosts, one lost half-way: all others have it after";
const SLOW: &str = "image on 8 hosts, one ten times slower: all others have it after";
const DAMAGED: &str = "image on 8 hosts, what one of them has is damaged: all others have it after";

fn spread_rows(sheet: Sheet) -> Sheet {
    sheet
        .with(LOST, Bound::AtMost(1.6), "copies")
        .with(SLOW, Bound::AtMost(2.5), "copies")
        .with(DAMAGED, Bound::Reported, "copies")
        .with(CHAIN, Bound::AtMost(1.6), "copies")
        .figure("vc.image", CHAIN)
        .with(TREE, Bound::Reported, "copies")
        .with(RATIO, Bound::AtMost(0.333), "1")
}

fn spread(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("an image on its way to 8 hosts");
    sheet.fill(LOST, Some(copies(8, Shape::Chain, Fault::Dies(3))?));
    sheet.fill(SLOW, Some(copies(8, Shape::Chain, Fault::Slow(3))?));
    sheet.fill(DAMAGED, Some(copies(8, Shape::Chain, Fault::Damaged(3))?));
    progress.step("an image on its way to 16 hosts");
    let (chain, tree) = (copies(16, Shape::Chain, Fault::None)?, copies(16, Shape::Binomial, Fault::None)?);
    sheet.fill(CHAIN, Some(chain));
    sheet.fill(TREE, Some(tree));
    sheet.fill(RATIO, Some(chain / tree));
    Ok(())
}

const SIZE: &str = "default image: size";
const MEMORY: &str = "memory used in a fresh node of 128 MiB";
const OUTPUT: &str = "`trimtab-vc run -n 2` on 2 hosts, image cached: output there";
const GONE: &str = "the same: all gone";
const SLURM: [&str; 2] = [
    "`srun -N2` on guests that did not exist: output there",
    "the same by `sbatch`, output in a directory that the guests share with all hosts",
];

fn guests_rows(sheet: Sheet) -> Sheet {
    sheet
        .with(SIZE, Bound::AtMost(30.0), "MB")
        .with(MEMORY, Bound::AtMost(26.0), "MB")
        .with(OUTPUT, Bound::Reported, "s")
        .with(GONE, Bound::Reported, "s")
        .with(SLURM[0], Bound::Reported, "s")
        .with(SLURM[1], Bound::Reported, "s")
}

fn guests(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("starting two private libvirt hosts");
    let images = store()?;
    let testbed = Testbed::new(Options::plain(2))?;
    let pair = Pair::start(&testbed, &images, Nodes::Guests, &slurm::config(&testbed))?;
    sheet.fill(SIZE, Some(size(&images)?));
    progress.step("a cluster that stays, which brings the image to the second host");
    pair.vc(&["up", "fresh", "-n", "2", "--mem", "128M"])?;
    let free = pair.vc(&["ssh", "fresh", "--node", "fresh-2", "--", "free", "-k"])?;
    let line = free.lines().find_map(|line| line.trim().strip_prefix("Mem:"));
    let used: Option<f64> = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    sheet.fill(MEMORY, used.map(|kib| kib * 1024.0 / 1e6));
    pair.vc(&["down", "fresh"])?;
    progress.step("a job");
    let job = pair.job(&["hostname"])?;
    sheet.fill(OUTPUT, Some(job.first_s));
    sheet.fill(GONE, Some(job.over_s));
    let slurm = Slurm::start(pair, &testbed)?;
    slurm.first_jobs(progress, sheet, SLURM)?;
    drop(slurm);
    Ok(testbed.down()?)
}

/// Runs a command and returns its standard output; fails if the command does.
pub(super) fn stdout_of(mut command: Command) -> Result<String> {
    let output = command.output().map_err(Error::io("trimtab-vc"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = [output.stdout, output.stderr].concat();
    Err(ScenarioError::Failed(format!("{command:?}: {}", String::from_utf8_lossy(&text))))
}

/// Total size of a store's blobs in MB.
fn size(images: &Path) -> Result<f64> {
    let files = std::fs::read_dir(images.join("blobs")).map_err(Error::io("list the image"))?;
    Ok(files
        .flatten()
        .filter_map(|file| file.metadata().ok())
        .map(|metadata| metadata.len() as f64)
        .sum::<f64>()
        / 1e6)
}
