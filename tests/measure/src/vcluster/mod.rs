//! The benchmark of virtual clusters: startup time, image distribution, moving and parking.

mod crowd;
mod filter;
mod slurm;
mod spread;
mod survive;
mod thousand;

use crate::sheet::{Bound, Sheet, finish};
use spread::{Fault, Shape, copies};
use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::vcluster::SMALL;
use trimtab_tests::scenario::vcluster::slurm::{CONFIG, Slurm};
use trimtab_tests::scenario::{Result, ScenarioError};
use trimtab_tests::testbed::interrupt;
use trimtab_tests::{Error, Nodes, Site};

/// The parts of the benchmark, each taking a few minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Image distribution to many hosts
    Spread,
    /// Jobs on guests
    Guests,
    /// Two hundred nodes at once
    Crowd,
    /// Slurm, whose nodes are containers
    Slurm,
    /// One cluster of 1,000 nodes on 20 hosts
    Thousand,
    /// A job whose nodes move and are parked, 30 times each
    Survive,
    /// The latency of the nodes' network filter
    Filter,
}

impl Part {
    /// Adds the part's rows to the sheet, and returns its approximate duration in seconds.
    fn promised(self, sheet: Sheet) -> (Sheet, u64) {
        match self {
            Self::Spread => (spread_rows(sheet), 40),
            Self::Guests => (guests_rows(sheet), 180),
            Self::Crowd => (crowd::rows(sheet), 60),
            Self::Slurm => (slurm::rows(sheet), 120),
            Self::Thousand => (thousand::rows(sheet), 90),
            Self::Survive => (survive::rows(sheet), 420),
            Self::Filter => (filter::rows(sheet), 30),
        }
    }

    fn measure(self, progress: &Progress, sheet: &mut Sheet) -> Result<()> {
        match self {
            Self::Spread => spread(progress, sheet),
            Self::Guests => guests(progress, sheet),
            Self::Crowd => crowd::measure(progress, sheet),
            Self::Slurm => slurm::measure(progress, sheet),
            Self::Thousand => thousand::measure(progress, sheet),
            Self::Survive => survive::measure(progress, sheet),
            Self::Filter => filter::measure(progress, sheet),
        }
    }
}

/// Measures the given parts, or all if none is given. Returns whether every bound was met.
pub(crate) fn run(json: Option<&Path>, parts: &[Part]) -> Result<bool> {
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
    let site = Site::of(2).vcd(Nodes::Guests, CONFIG).start()?;
    sheet.fill(SIZE, Some(size(site.services[0].images())?));
    progress.step("a cluster that stays, which brings the image to the second host");
    site.vc(0, &["up", "fresh", "-n", "2", "--mem", "128M"])?;
    let free = site.vc(0, &["ssh", "fresh", "--node", "fresh-2", "--", "free", "-k"])?;
    let line = free.lines().find_map(|line| line.trim().strip_prefix("Mem:"));
    let used: Option<f64> = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    sheet.fill(MEMORY, used.map(|kib| kib * 1024.0 / 1e6));
    site.vc(0, &["down", "fresh"])?;
    progress.step("a job");
    let [first_s, over_s] = time_job(&site)?;
    sheet.fill(OUTPUT, Some(first_s));
    sheet.fill(GONE, Some(over_s));
    progress.step("srun and sbatch");
    let slurm = Slurm::start(site)?;
    SLURM.iter().zip(slurm.first_jobs()?).for_each(|(row, seconds)| sheet.fill(row, Some(seconds)));
    slurm.down()
}

/// The seconds until a small job's first output, and until trimtab-vc has exited.
fn time_job(site: &Site) -> Result<[f64; 2]> {
    let mut run = site.services[0].command(&[&SMALL[..], &["hostname"]].concat());
    let begin = Instant::now();
    let mut child =
        run.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().map_err(Error::io("trimtab-vc"))?;
    let (mut text, mut first_s) = (vec![0], 0.0);
    if let Some(mut out) = child.stdout.take() {
        // A failed job may print nothing; its status is checked below.
        let _ = out.read(&mut text).map_err(Error::io("read the job's output"))?;
        first_s = begin.elapsed().as_secs_f64();
        out.read_to_end(&mut text).map_err(Error::io("read the job's output"))?;
    }
    let status = child.wait().map_err(Error::io("wait for the job"))?;
    if !status.success() {
        return Err(ScenarioError::Failed(format!("the job ended with {status}: {}", site.logs())));
    }
    Ok([first_s, begin.elapsed().as_secs_f64()])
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
