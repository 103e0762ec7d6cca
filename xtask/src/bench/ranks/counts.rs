//! Messages and bytes that the busiest rank sends in each section of HPC Challenge, in the original and in trimtab-bench. Both counts
//! include the kernel's set-up and verification. What trimtab-bench's driver sends around any kernel is subtracted.

use super::super::hpcc::{empty, input, run_timed, summary};
use super::{Bench, oversubscribed};
use anyhow::{Context, Result};
use std::fs;
use std::path::Path;
use std::process::Command;
use trimtab_stats::row::{Bound, Row};

const GRIDS: [(u32, u32); 4] = [(2, 4), (3, 3), (8, 8), (10, 10)];
const BLOCK: u32 = 32;
/// Rows and columns of HPL's matrix on a rank of a square grid.
const LOCAL: u32 = 5 * BLOCK;

/// Each kernel that communicates, and after which call of `time` the original has finished it (src/hpcc.c), counted from 0.
const SECTIONS: [(&str, usize); 6] =
    [("random-access", 1), ("random-access-lcg", 4), ("ptrans", 7), ("fft", 12), ("b-eff", 15), ("hpl", 16)];

/// Messages and bytes.
type Sent = [f64; 2];

pub(super) fn run(bench: &Bench) -> Result<Vec<Row>> {
    let counter = bench.preloaded("counts", include_str!("counts.c"))?;
    let (dir, mut worst) = (bench.dir.join("run"), [[0.0_f64; 2]; SECTIONS.len()]);
    for (p, q) in GRIDS {
        let ranks = p * q;
        let launcher = || -> Result<Command> {
            empty(&dir)?;
            let mut command = oversubscribed(&dir, ranks);
            command.args([
                "--mca",
                "pml_monitoring_enable",
                "1",
                "-x",
                &format!("LD_PRELOAD={}", counter.display()),
            ]);
            Ok(command)
        };
        let (mut hpcc, n) = (launcher()?, LOCAL * q);
        fs::write(dir.join("hpccinf.txt"), input(n, &[BLOCK], (p, q)))?;
        run_timed(
            &format!("hpcc on {ranks} ranks"),
            hpcc.args(["-x", "SECTIONS=1", "-x", "OPENBLAS_NUM_THREADS=1", "hpcc"]),
        )?;
        let (sizes, counted) = (summary(&dir.join("hpccoutf.txt"))?, counted(&dir, ranks)?);
        let size = |name: &str| sizes.get(name).copied().with_context(|| format!("hpcc has not told {name}"));
        let on_grid =
            |n: f64| vec![format!("n={n}"), format!("nb={BLOCK}"), format!("p={p}"), format!("q={q}")];
        let ours = |kernel: &str, params: &[String]| {
            let mut command = launcher()?;
            command.arg(&bench.program).args(["run", kernel, "--variant=mpi"]);
            run_timed(kernel, command.args(params.iter().map(|param| format!("--param={param}"))))?;
            self::counted(&dir, ranks)
        };
        let driver = ours("noise-detour", &["seconds=0.001".to_owned()])?;
        for ((kernel, section), worst) in SECTIONS.into_iter().zip(&mut worst) {
            let params = match kernel {
                "hpl" => on_grid(n.into()),
                "ptrans" => on_grid(size("PTRANS_n")?),
                "fft" => vec![format!("log_n={}", size("MPIFFT_N")?.log2())],
                "b-eff" => Vec::new(),
                // Oversubscribed ranks must not cut the number of updates.
                _ => vec![
                    format!("log_size={}", size("MPIRandomAccess_N")?.log2()),
                    "time_bound_s=1e6".to_owned(),
                ],
            };
            let ours = ours(kernel, &params)?;
            let ours =
                busiest(driver.iter().zip(&ours).map(|(before, after)| before.last().zip(after.last())))?;
            let original =
                busiest(counted.iter().map(|lines| lines.get(section - 1).zip(lines.get(section))))?;
            println!("    messages {} to {}, bytes {} to {}", ours[0], original[0], ours[1], original[1]);
            *worst = [0, 1].map(|at| worst[at].max(ours[at] / original[at]));
        }
    }
    let rows = |((kernel, _), worst): ((&str, usize), Sent)| {
        [("messages", worst[0]), ("bytes", worst[1])].map(|(what, ratio)| {
            let name = format!("{kernel}: {what} to the original's, the worst of 8, 9, 64 and 100 ranks");
            Row::new(name, ratio, Bound::AtMost(1.2), "1").figure(format!("ranks.{what}.{kernel}"))
        })
    };
    Ok(SECTIONS.into_iter().zip(worst).flat_map(rows).collect())
}

/// The lines that counts.c has written for each rank.
fn counted(dir: &Path, ranks: u32) -> Result<Vec<Vec<Sent>>> {
    let line = |line: &str| {
        let (messages, bytes) = line.split_once(' ').context("a count is cut off")?;
        Ok([messages.parse()?, bytes.parse()?])
    };
    let of_rank = |rank| {
        let text = fs::read_to_string(dir.join(format!("sent.{rank}")));
        text.context("nothing was counted: that needs Open MPI 4")?.lines().map(line).collect()
    };
    (0..ranks).map(of_rank).collect()
}

/// The most messages that any rank has sent between two counts, and the most bytes.
fn busiest<'a>(mut ranks: impl Iterator<Item = Option<(&'a Sent, &'a Sent)>>) -> Result<Sent> {
    let most = |most: Sent, counts: Option<(&Sent, &Sent)>| {
        counts.map(|(before, after)| [0, 1].map(|at| most[at].max(after[at] - before[at])))
    };
    ranks.try_fold([0.0; 2], most).context("a rank has not counted every section")
}
