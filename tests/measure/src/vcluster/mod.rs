//! The benchmark of virtual clusters: startup time, image distribution, moving and parking.

pub(crate) mod crowd;
pub(crate) mod filter;
pub(crate) mod slurm;
mod spread;
pub(crate) mod survive;
pub(crate) mod thousand;

use crate::sheet::{Bound, Sheet};
use spread::{Fault, Shape, copies};
use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::vcluster::SMALL;
use trimtab_tests::scenario::vcluster::slurm::{CONFIG, Slurm};
use trimtab_tests::scenario::{Result, ScenarioError};
use trimtab_tests::{Error, Nodes, Site};

const CHAIN: &str = "image on 16 hosts";
const TREE: &str = "the same by a binomial tree";
const RATIO: &str = "image on 16 hosts, time relative to the tree";
const LOST: &str = "image on 8 hosts, one lost half-way: all others have it after";
const SLOW: &str = "image on 8 hosts, one ten times slower: all others have it after";
const DAMAGED: &str = "image on 8 hosts, what one of them has is damaged: all others have it after";

pub(crate) fn spread_sheet() -> Sheet {
    Sheet::default()
        .with(LOST, Bound::AtMost(1.6), "copies")
        .with(SLOW, Bound::AtMost(2.5), "copies")
        .with(DAMAGED, Bound::Reported, "copies")
        .with(CHAIN, Bound::AtMost(1.6), "copies")
        .figure("vc.image", CHAIN)
        .with(TREE, Bound::Reported, "copies")
        .with(RATIO, Bound::AtMost(0.333), "1")
}

pub(crate) fn spread(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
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

pub(crate) fn guests_sheet() -> Sheet {
    Sheet::default()
        .with(SIZE, Bound::AtMost(30.0), "MB")
        .with(MEMORY, Bound::AtMost(26.0), "MB")
        .with(OUTPUT, Bound::Reported, "s")
        .with(GONE, Bound::Reported, "s")
        .with(SLURM[0], Bound::Reported, "s")
        .with(SLURM[1], Bound::Reported, "s")
}

pub(crate) fn guests(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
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
