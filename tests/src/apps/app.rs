//! The applications: how each is started, and how it reports its work.

/// What a guest runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum App {
    /// Molecular dynamics on two MPI ranks.
    Lammps,
    /// Compression on two threads.
    Xz,
    /// A counter that a client increments.
    Redis { requests_per_s: u32 },
    /// PostgreSQL, with one client of pgbench in the same guest.
    Postgres,
    /// GraphicsMagick's filters on two OpenMP threads.
    Magick,
    /// Two runs of gcc at a time.
    Compile,
    /// A static page that a client fetches.
    Nginx { requests_per_s: u32 },
    /// Direct writes to a slow disk, `depth` at a time.
    Fio { depth: u32 },
}

/// What a client sends to a service.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requests {
    pub(super) port: u16,
    pub(super) per_s: u32,
    pub(super) text: &'static str,
    /// How the last line of a good answer begins.
    pub(super) last_line: &'static str,
}

impl App {
    pub(super) fn packages(self) -> &'static [&'static str] {
        match self {
            Self::Lammps => &["lammps", "openmpi-bin"],
            Self::Xz => &["xz-utils"],
            Self::Redis { .. } => &["redis-server"],
            Self::Postgres => &["postgresql"],
            Self::Magick => &["graphicsmagick"],
            Self::Compile => &["gcc", "libc6-dev", "zlib1g-dev"],
            Self::Nginx { .. } => &["nginx-light"],
            Self::Fio { .. } => &["fio"],
        }
    }

    pub(super) fn vcpus(self) -> u32 {
        if matches!(self, Self::Lammps | Self::Xz | Self::Magick | Self::Compile) { 2 } else { 1 }
    }

    /// Whether it uses any CPU time that it gets, whenever that comes.
    pub(super) fn is_batch(self) -> bool {
        matches!(self, Self::Xz | Self::Compile)
    }

    /// Whether its figure is a latency, of which less is better.
    pub(super) fn is_service(self) -> bool {
        self.requests().is_some()
    }

    pub(super) fn is_disk_bound(self) -> bool {
        matches!(self, Self::Fio { .. })
    }

    /// The unit of its figure.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Lammps => "steps/s",
            Self::Xz | Self::Fio { .. } => "KiB/s",
            Self::Redis { .. } | Self::Nginx { .. } => "ms p90",
            Self::Postgres => "tps",
            Self::Magick => "images/s",
            Self::Compile => "files/s",
        }
    }

    pub(super) fn requests(self) -> Option<Requests> {
        match self {
            Self::Redis { requests_per_s: per_s } => {
                Some(Requests { port: 6379, per_s, text: "INCR count\r\n", last_line: ":" })
            }
            Self::Nginx { requests_per_s: per_s } => {
                let text = "GET /index.html HTTP/1.1\r\nHost: guest\r\n\r\n";
                Some(Requests { port: 80, per_s, text, last_line: "<!-- end -->" })
            }
            _ => None,
        }
    }

    /// One line for the image's shell, without single quotes. It never ends.
    pub(super) fn command(self) -> String {
        match self {
            Self::Lammps => "mpirun --allow-run-as-root -n 2 lmp -in /apps/melt.lmp -log none -nocite".into(),
            // On a terminal, xz prints its progress every second.
            Self::Xz => "s=/apps/sample; while cat $s $s $s $s; do :; done | xz -v -1 -T2 >/dev/null".into(),
            Self::Redis { .. } => "redis-server --hz 1 --loglevel warning --protected-mode no --save \"\"".into(),
            Self::Postgres => "PATH=/apps/postgres:$PATH; \
                 setpriv --reuid=70 --regid=70 --clear-groups pg_ctl -D /data/tables -l /tmp/log start && \
                 pgbench -h /tmp -U postgres --no-vacuum --protocol=prepared --time=864000 --progress=1 postgres"
                .into(),
            Self::Magick => "yes -- convert -size 128x128 -depth 8 rgb:/apps/sample[0] -blur 0x1 -resize 75% -sharpen 0x1 null: | \
                             OMP_NUM_THREADS=2 gm batch -feedback on -pass done -stop-on-error on -"
                .into(),
            Self::Compile => {
                "for n in 1 2; do while gcc -O1 -c /apps/zpipe.c -o /tmp/$n.o; do echo done; done & done; wait".into()
            }
            Self::Nginx { .. } => "nginx -e stderr -c /apps/nginx.conf".into(),
            // Field 47 of fio's terse output, version 3, is the KiB written.
            Self::Fio { depth } => format!(
                "fio --name=write --filename=/dev/vda --rw=write --bs=256k --direct=1 --ioengine=libaio --iodepth={depth} \
                 --time_based --runtime=10d --status-interval=1 --minimal | stdbuf -oL cut -d \";\" -f 47"
            ),
        }
    }

    /// The work done after a line of its output, or `None` if the line is no report.
    pub(super) fn count(self, line: &str, before: Count) -> Option<Count> {
        let number = |word: &str| word.parse::<f64>().ok();
        let words: Vec<&str> = line.split_whitespace().collect();
        let work = match (self, words.as_slice()) {
            (Self::Lammps | Self::Fio { .. }, [total]) => number(total)?,
            (Self::Magick | Self::Compile, ["done"]) => before.work + 1.0,
            (Self::Xz, _) => {
                let read = words.windows(3).find(|three| three[0] == "/")?;
                let (power, _) =
                    (0..).zip(["KiB", "MiB", "GiB", "TiB"]).find(|(_, unit)| *unit == read[2])?;
                number(read[1])? * 1024_f64.powi(power)
            }
            (Self::Postgres, ["progress:", clock, "s,", rate, "tps,", ..]) => {
                let clock_s = number(clock)?;
                return Some(Count {
                    work: before.work + number(rate)? * (clock_s - before.clock_s),
                    clock_s,
                });
            }
            _ => return None,
        };
        Some(Count { work, ..before })
    }
}

/// The work that an application has reported so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) work: f64,
    /// The time of pgbench's last report, which has the rate since the one before.
    clock_s: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reports_are_counted() {
        for (app, output, work) in [
            (App::Lammps, "Step\n  21 \n  42 \nCreated 500 atoms\nTB-RC 0", 42.0),
            (App::Xz, "  --- %   4.5 MiB / 10.5 MiB = 0.429   650 KiB/s   0:16", 10752.0),
            (App::Postgres, "progress: 1.0 s, 20.0 tps, lat 5 ms\nprogress: 3.0 s, 5.0 tps, lat 9 ms", 30.0),
            (App::Compile, "done\ngcc: not found\ndone", 2.0),
        ] {
            let count =
                output.lines().fold(Count::default(), |was, line| app.count(line, was).unwrap_or(was));
            assert_eq!(count.work, work, "{app:?}");
        }
    }
}
