//! `cargo xtask bench hpcc`: compares trimtab-bench with the distribution's HPC Challenge, metric by metric.
//!
//! Both use the same hpccinf.txt, launcher, ranks and binding. They run in pairs, in alternating order to cancel drift,
//! and the result is the median of the per-pair ratios. A result that trimtab-bench could not verify fails its row.

use super::openblas::{Cpu, InstructionSet};
use super::rows::{Comparison, Figure, figure, tag_with_cpu};
use crate::{cmd, mpi, workspace};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use trimtab_stats::pairs::{Arm, Order, Pair, Pairs, Runner};

/// The rank count that the bounds apply to.
const RANKS: u32 = 2;
/// HPL block sizes; each program's best result counts.
const NBS: [u32; 3] = [128, 192, 256];
/// Latencies use this many short pairs per long one, with matrix order `SHORT_N`.
const SHORT: u32 = 6;
const SHORT_N: u32 = 400;

/// A figure of the summary section.
struct Metric {
    name: &'static str,
    compare: fn(&str, Option<f64>, &Pairs<Figure>) -> Comparison,
    /// Minimum ratio with AVX-512 and with AVX2. SSE2 has no bounds.
    bounds: Option<[f64; 2]>,
}

impl Metric {
    fn bound(&self, set: &InstructionSet) -> Option<f64> {
        let [avx512, avx2] = self.bounds?;
        match set.title {
            "AVX-512" => Some(avx512),
            "SSE2" => None,
            _ => Some(avx2),
        }
    }
}

const fn more(name: &'static str, bounds: [f64; 2]) -> Metric {
    Metric { name, compare: Comparison::of_rates, bounds: Some(bounds) }
}

const fn reported(name: &'static str) -> Metric {
    Metric { name, compare: Comparison::of_rates, bounds: None }
}

const fn latency(name: &'static str) -> Metric {
    Metric { name, compare: Comparison::of_times, bounds: Some([0.95; 2]) }
}

const METRICS: [Metric; 16] = [
    more("HPL_Tflops", [1.05; 2]),
    more("SingleDGEMM_Gflops", [1.05; 2]),
    more("StarDGEMM_Gflops", [1.05; 2]),
    more("SingleSTREAM_Triad", [0.98; 2]),
    more("StarSTREAM_Triad", [0.98; 2]),
    more("SingleSTREAM_tuned_Triad", [1.25; 2]),
    more("StarSTREAM_tuned_Triad", [1.25; 2]),
    more("PTRANS_GBs", [1.5, 1.3]),
    more("SingleRandomAccess_GUPs", [1.3, 1.2]),
    reported("StarRandomAccess_GUPs"),
    more("MPIRandomAccess_GUPs", [2.0; 2]),
    more("SingleFFT_Gflops", [2.5, 2.3]),
    reported("StarFFT_Gflops"),
    more("MPIFFT_Gflops", [1.3, 1.8]),
    more("AvgPingPongBandwidth_GBytes", [0.97; 2]),
    more("RandomlyOrderedRingBandwidth_GBytes", [0.97; 2]),
];

/// Metrics compared by the lower quartile of many short runs. In a VM, latency jumps between several levels as the host
/// moves the vCPUs. The median may fall on any level, and the best run on one that the other program never got.
const LATENCIES: [Metric; 3] = [
    latency("AvgPingPongLatency_usec"),
    latency("NaturallyOrderedRingLatency_usec"),
    latency("RandomlyOrderedRingLatency_usec"),
];

/// Problem sizes that must match between the two programs. HPL's NB may differ.
const SIZES: [&str; 8] = [
    "HPL_N",
    "DGEMM_N",
    "STREAM_VectorSize",
    "PTRANS_n",
    "RandomAccess_N",
    "MPIRandomAccess_N",
    "FFT_N",
    "MPIFFT_N",
];

/// The size of the measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    /// Pairs of runs.
    pub(super) pairs: u32,
    /// Order of HPL's matrix, from which all other sizes follow.
    pub(super) n: u32,
}

/// The configuration shared by both programs.
struct Setting<'a> {
    library: &'a mpi::Library,
    trimtab: &'a Path,
    set: &'a InstructionSet,
    /// The value for `OPENBLAS_CORETYPE`, if one is needed.
    core: Option<&'static str>,
}

/// Measures each instruction set that the CPU has, or `only` one, and prints a table for each.
pub(super) fn run(scale: Scale, only: Option<&str>) -> Result<Vec<Value>> {
    let cpu = Cpu::detect(only)?;
    let library = &mpi::LIBRARIES[0];
    let trimtab = build(library)?;
    let mut rows = Vec::new();
    for &(set, core) in &cpu.sets {
        println!("{}, nothing newer; OPENBLAS_CORETYPE={}", cpu.title(set), core.unwrap_or_default());
        let setting = Setting { library, trimtab: &trimtab, set, core };
        let mut measured = setting.pairs(scale.pairs, scale.n, &METRICS)?;
        measured.extend(setting.pairs(SHORT * scale.pairs, SHORT_N, &LATENCIES)?);
        rows.extend(tag_with_cpu(&cpu.title(set), Comparison::table(&measured)));
    }
    Ok(rows)
}

/// Builds trimtab-bench in release mode and returns its path.
pub(super) fn build(library: &mpi::Library) -> Result<PathBuf> {
    println!("Building trimtab-bench");
    let mut build = workspace::cargo();
    build.args(["build", "--release", "--locked", "-p", "trimtab-bench"]);
    library.apply(&mut build);
    cmd::shown_ok(&mut build)?;
    Ok(library.target_dir().join("release/trimtab-bench"))
}

/// Makes a directory, or empties it.
pub(super) fn empty(dir: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("cannot clear {}", dir.display()))?;
    }
    fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))
}

fn fresh(dir: &Path, n: u32) -> Result<PathBuf> {
    empty(dir)?;
    let file = dir.join("hpccinf.txt");
    fs::write(&file, input(n, &NBS, (1, RANKS)))
        .with_context(|| format!("cannot write {}", file.display()))?;
    Ok(dir.to_path_buf())
}

/// An mpirun command in `dir` with each rank bound to a core.
pub(super) fn launcher(library: &mpi::Library, dir: &Path, ranks: u32) -> Command {
    launcher_bound(library, dir, ranks, "core")
}

/// Like [`launcher`], with `to` as the value of `--bind-to`.
pub(super) fn launcher_bound(library: &mpi::Library, dir: &Path, ranks: u32, to: &str) -> Command {
    let mut command = Command::new(library.launcher());
    library.as_root(&mut command);
    command.current_dir(dir).args(["-n", &ranks.to_string(), "--bind-to", to]);
    command
}

impl Setting<'_> {
    /// Runs `pairs` pairs at matrix order `n` and returns one row per metric.
    fn pairs(&self, pairs: u32, n: u32, metrics: &[Metric]) -> Result<Vec<Comparison>> {
        let dir = workspace::target_dir().join(format!("bench-hpcc/{}-{n}", self.set.name));
        let mut runner = Runner::new(Order::Swapped, pairs);
        for pair in 0..pairs {
            println!("Pair {} of {pairs}: N={n}, NB={NBS:?}, {RANKS} ranks bound to cores", pair + 1);
            runner.add(|phase| match phase.arm {
                Arm::Base => self.original(&fresh(&dir.join(format!("original-{pair}")), n)?),
                Arm::Changed => self.trimtab(&fresh(&dir.join(format!("trimtab-{pair}")), n)?),
            })?;
            runner.pairs.0.last().map_or(Ok(()), |pair| same_sizes(&pair.base, &pair.changed))?;
        }
        let runs = runner.pairs.of(|figures| Ok(figures.clone()));
        let row = |metric @ Metric { name, compare, .. }: &Metric| {
            let plain = name.replace("_tuned", "");
            let both = |pair: &Pair<_>| Pair {
                base: figure(&pair.base, &plain),
                changed: figure(&pair.changed, name),
            };
            compare(name, metric.bound(self.set), &Pairs(runs.each(both))).figure(format!("hpcc.{name}"))
        };
        Ok(metrics.iter().map(row).collect())
    }

    fn launcher(&self, dir: &Path) -> Command {
        let mut command = launcher(self.library, dir, RANKS);
        // One thread per rank, as the original is meant to be run.
        command.env("OPENBLAS_NUM_THREADS", "1").env_remove("OPENBLAS_CORETYPE");
        command.envs(self.core.map(|core| ("OPENBLAS_CORETYPE", core)));
        command
    }

    fn original(&self, dir: &Path) -> Result<BTreeMap<String, f64>> {
        run_timed("hpcc", self.launcher(dir).arg("hpcc"))?;
        summary(&dir.join("hpccoutf.txt"))
    }

    fn trimtab(&self, dir: &Path) -> Result<BTreeMap<String, f64>> {
        let mut command = self.launcher(dir);
        command.arg(self.trimtab).args(["suite", "hpcc", "--json", "results.json"]);
        command.args(["--instructions", self.set.name]);
        run_timed("trimtab-bench", &mut command)?;
        let mut figures = summary(&dir.join("hpccoutf.txt"))?;
        figures.extend(tuned_stream(&dir.join("results.json"))?);
        Ok(figures)
    }
}

/// Runs the command, prints how long it took and returns its stdout.
///
/// # Errors
/// The command fails.
pub(super) fn run_timed(name: &str, command: &mut Command) -> Result<String> {
    let line = cmd::line(command);
    let begin = Instant::now();
    let output = cmd::capture(command)?;
    println!("  {name}: {:.0} s", begin.elapsed().as_secs_f64());
    if !output.ok {
        bail!("{line} failed:\n{}{}", output.out, output.err);
    }
    Ok(output.out)
}

/// `Key=value` lines of the summary section.
pub(super) fn summary(file: &Path) -> Result<BTreeMap<String, f64>> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let figures = parse_summary(&text);
    if figures.get("Success") != Some(&1.0) {
        bail!("{} does not report success", file.display());
    }
    Ok(figures)
}

/// Fails unless both ran the same problems.
fn same_sizes(original: &BTreeMap<String, f64>, trimtab: &BTreeMap<String, f64>) -> Result<()> {
    let shown = |size: Option<&f64>| size.map_or_else(|| "not in its summary".to_owned(), f64::to_string);
    for name in SIZES {
        let sizes = (original.get(name), trimtab.get(name));
        if sizes.0.is_none() || sizes.0 != sizes.1 {
            bail!("{name} differs: original {}, trimtab {}", shown(sizes.0), shown(sizes.1));
        }
    }
    Ok(())
}

fn parse_summary(text: &str) -> BTreeMap<String, f64> {
    let begin = text.rfind("Begin of Summary section.").unwrap_or(text.len());
    let lines = text[begin..].lines().take_while(|line| !line.starts_with("End of Summary"));
    let pairs = lines.filter_map(|line| line.split_once('='));
    pairs.filter_map(|(key, value)| Some((key.trim().to_owned(), value.trim().parse().ok()?))).collect()
}

/// The tuned STREAM has no key in the original's summary; its triads come from the JSON.
fn tuned_stream(file: &Path) -> Result<BTreeMap<String, f64>> {
    Ok(parse_tuned(&super::read_json(file)?))
}

fn parse_tuned(document: &Value) -> BTreeMap<String, f64> {
    let rows = document["results"].as_array().map_or(&[][..], Vec::as_slice);
    let triads = rows.iter().filter(|row| row["name"] == "stream-tuned" && row["metric"] == "triad");
    let key = |row: &Value| match row["variant"].as_str() {
        Some("single") => Some("SingleSTREAM_tuned_Triad"),
        Some("star") => Some("StarSTREAM_tuned_Triad"),
        _ => None,
    };
    let verified = triads.filter(|row| row["verified"] == true);
    verified.filter_map(|row| Some((key(row)?.to_owned(), row["value"].as_f64()?))).collect()
}

/// The content of hpccinf.txt, whose lines are identified by position.
pub(super) fn input(n: u32, block_sizes: &[u32], (p, q): (u32, u32)) -> String {
    let nbs = block_sizes.iter().map(u32::to_string).collect::<Vec<_>>().join(" ");
    format!(
        "HPLinpack benchmark input file\nwritten by cargo xtask bench hpcc\nHPL.out output file name (if any)\n\
         8 device out\n1 # of problems sizes (N)\n{n} Ns\n{} # of NBs\n{nbs} NBs\n0 PMAP process mapping (row-major)\n\
         1 # of process grids (P x Q)\n{p} Ps\n{q} Qs\n16.0 threshold\n1 # of panel fact\n2 PFACTs (right)\n\
         1 # of recursive stopping criterium\n4 NBMINs\n1 # of panels in recursion\n2 NDIVs\n\
         1 # of recursive panel fact.\n1 RFACTs (Crout)\n1 # of broadcast\n1 BCASTs (1rM)\n1 # of lookahead depth\n\
         1 DEPTHs\n2 SWAP (mix)\n64 swapping threshold\n0 L1 in transposed form\n0 U in transposed form\n\
         1 Equilibration\n8 memory alignment in double\n##### separator #####\n\
         0 Number of additional problem sizes for PTRANS\n1200 values of N\n\
         0 number of additional blocking sizes for PTRANS\n40 values of NB\n",
        block_sizes.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_summary_of_an_appended_file_counts() {
        let text = "Begin of Summary section.\nHPL_Tflops=0.1\nSuccess=1\nEnd of Summary section.\nN=3\n\
                    Begin of Summary section.\nLANG=C\nHPL_Tflops=0.2\nSuccess=1\nEnd of Summary section.\nM=4\n";
        let figures = parse_summary(text);
        assert_eq!(figures.get("HPL_Tflops"), Some(&0.2));
        assert_eq!(figures.len(), 2);
    }

    #[test]
    fn a_pair_of_different_sizes_is_none() {
        let sizes = |n: f64| SIZES.map(|name| (name.to_owned(), n));
        let original = BTreeMap::from(sizes(8000.0));
        assert!(same_sizes(&original, &original).is_ok());
        for name in SIZES {
            let mut trimtab = original.clone();
            trimtab.insert(name.to_owned(), 7999.0);
            let why = same_sizes(&original, &trimtab).expect_err("different").to_string();
            assert_eq!(why, format!("{name} differs: original 8000, trimtab 7999"));
            trimtab.remove(name);
            assert!(
                same_sizes(&original, &trimtab).is_err() && same_sizes(&trimtab, &trimtab).is_err(),
                "{name}"
            );
        }
    }

    #[test]
    fn only_a_verified_tuned_stream_counts() {
        let row = |variant: &str, verified: bool| serde_json::json!({"name": "stream-tuned", "variant": variant, "metric": "triad", "value": 50.0, "verified": verified});
        let document = serde_json::json!({"results": [row("star", true), row("single", false)]});
        assert_eq!(parse_tuned(&document).keys().collect::<Vec<_>>(), ["StarSTREAM_tuned_Triad"]);
    }

    #[test]
    fn the_input_has_its_values_in_their_places() {
        let text = input(8000, &NBS, (1, RANKS));
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 36);
        assert!(
            lines[5].starts_with("8000 ")
                && lines[7].starts_with("128 192 256 ")
                && lines[11].starts_with("2 ")
        );
        assert!(lines[31].starts_with('#'));
    }
}
