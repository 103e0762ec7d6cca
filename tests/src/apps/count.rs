//! Reads the work that an application has done from its output.

use super::app::App;

/// The size of /apps/sample, which image.sh makes.
const SAMPLE_KIB: f64 = 1_500_000.0 / 1024.0;

/// The work that an application has reported so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) work: f64,
    /// The KiB that the workflow has compressed.
    pub(super) packed: f64,
    /// The time of pgbench's last report, which has the rate since the one before.
    clock_s: f64,
}

impl Count {
    /// The count after a line of the application's output, or `None` if the line is no report.
    pub(super) fn after(self, app: App, line: &str) -> Option<Self> {
        let number = |word: &str| word.parse::<f64>().ok();
        let words: Vec<&str> = line.split_whitespace().collect();
        let work = match (app, words.as_slice()) {
            (App::Lammps | App::Fio { .. } | App::Sqlite, [total]) => number(total)?,
            (App::Gromacs | App::Workflow, ["step", total, ..]) => number(total.trim_end_matches(','))?,
            (App::Magick | App::Compile, ["done"]) | (App::Raxml, ["Tree", _, "Likelihood", ..]) => {
                self.work + 1.0
            }
            (App::Zstd | App::Lbzip2 | App::Pigz, ["done"]) => self.work + SAMPLE_KIB,
            (App::Workflow, ["done"]) => return Some(Self { packed: self.packed + SAMPLE_KIB, ..self }),
            (App::Xz, _) => {
                let read = words.windows(3).find(|three| three[0] == "/")?;
                let (power, _) =
                    (0..).zip(["KiB", "MiB", "GiB", "TiB"]).find(|(_, unit)| *unit == read[2])?;
                number(read[1])? * 1024_f64.powi(power)
            }
            (App::Postgres, ["progress:", clock, "s,", rate, "tps,", ..]) => {
                let clock_s = number(clock)?;
                return Some(Self {
                    work: self.work + number(rate)? * (clock_s - self.clock_s),
                    clock_s,
                    ..self
                });
            }
            _ => return None,
        };
        Some(Self { work, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reports_are_counted() {
        for (app, output, work, packed) in [
            (App::Lammps, "Step\n  21 \n  42 \nCreated 500 atoms\nTB-RC 0", 42.0, 0.0),
            (App::Xz, "  --- %   4.5 MiB / 10.5 MiB = 0.429   650 KiB/s   0:16", 10752.0, 0.0),
            (
                App::Postgres,
                "progress: 1.0 s, 20.0 tps, lat 5 ms\nprogress: 3.0 s, 5.0 tps, lat 9 ms",
                30.0,
                0.0,
            ),
            (App::Compile, "done\ngcc: not found\ndone", 2.0, 0.0),
            (App::Raxml, "Found 3 trees in File\nTree 0 Likelihood -6065.0 Tree-Length 1.6", 1.0, 0.0),
            (App::Workflow, "step 0\ndone\nstep 120, will finish Tue\n2000 steps, 4 ps.", 120.0, SAMPLE_KIB),
        ] {
            let count =
                output.lines().fold(Count::default(), |was, line| was.after(app, line).unwrap_or(was));
            assert_eq!((count.work, count.packed), (work, packed), "{app:?}");
        }
    }
}
