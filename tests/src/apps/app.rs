//! The applications: what kind of work each is, and how it is started.

/// The length of each of the workflow's two stages.
const STAGE_S: u32 = 25;
/// The time in which the workflow has gone through both.
pub(super) const ROUND_S: u32 = 2 * STAGE_S;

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
    /// Molecular dynamics on two OpenMP threads.
    Gromacs,
    /// Compression on two threads.
    Zstd,
    /// GROMACS and zstd by turns.
    Workflow,
    /// A cache that a client asks. A busy one's guest fills its idle time with work of the lowest priority.
    Memcached { is_busy: bool },
    /// The likelihood of phylogenetic trees, on two threads that spin at barriers of their own.
    Raxml,
    /// Compression on two threads.
    Lbzip2,
    /// Compression on two threads.
    Pigz,
    /// A work queue that a client asks, light or busy like memcached.
    Beanstalkd { is_busy: bool },
    /// Transactions, each of which waits for a fast disk.
    Sqlite,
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
            Self::Gromacs => &["gromacs"],
            Self::Zstd => &["zstd"],
            Self::Workflow => &["gromacs", "zstd"],
            Self::Memcached { .. } => &["memcached"],
            Self::Raxml => &["raxml"],
            Self::Lbzip2 => &["lbzip2"],
            Self::Pigz => &["pigz"],
            Self::Beanstalkd { .. } => &["beanstalkd"],
            Self::Sqlite => &["sqlite3"],
        }
    }

    pub(super) fn vcpus(self) -> u32 {
        if self.is_job() || self.is_batch() { 2 } else { 1 }
    }

    /// Whether its threads wait for each other. Its guest also sends log lines.
    pub(super) fn is_job(self) -> bool {
        matches!(self, Self::Lammps | Self::Magick | Self::Gromacs | Self::Workflow | Self::Raxml)
    }

    /// Whether it uses any CPU time that it gets, whenever that comes.
    pub(super) fn is_batch(self) -> bool {
        matches!(self, Self::Xz | Self::Compile | Self::Zstd | Self::Lbzip2 | Self::Pigz)
    }

    /// Whether it is a service whose vCPU never sleeps.
    pub(super) fn is_busy(self) -> bool {
        matches!(self, Self::Memcached { is_busy: true } | Self::Beanstalkd { is_busy: true })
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
            Self::Lammps | Self::Gromacs | Self::Workflow => "steps/s",
            Self::Raxml => "trees/s",
            Self::Xz | Self::Fio { .. } | Self::Zstd | Self::Lbzip2 | Self::Pigz => "KiB/s",
            Self::Redis { .. } | Self::Nginx { .. } | Self::Memcached { .. } | Self::Beanstalkd { .. } => {
                "ms p90"
            }
            Self::Postgres | Self::Sqlite => "tps",
            Self::Magick => "images/s",
            Self::Compile => "files/s",
        }
    }

    /// The id and the unit of its second figure, if it has one: a service's far tail, or the workflow's other stage.
    pub(super) fn second(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Workflow => Some(("zstd", "KiB/s")),
            _ => self.is_service().then_some(("p99", "ms p99")),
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
            Self::Memcached { .. } => {
                Some(Requests { port: 11211, per_s: 50, text: "get key\r\n", last_line: "END" })
            }
            Self::Beanstalkd { .. } => {
                Some(Requests { port: 11300, per_s: 80, text: "list-tube-used\r\n", last_line: "USING" })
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
            Self::Gromacs => "cd /tmp; exec gmx -quiet mdrun -s /apps/water.tpr -ntmpi 1 -ntomp 2 -pin off -v -stepout 10 -cpt -1".into(),
            // Its usual jobs have many MiB, and would make its reports coarse.
            Self::Zstd => fed("zstd -q -3 -T2 -B512K --zstd=wlog=20"),
            Self::Workflow => format!(
                "({}) & a=$!; {} & b=$!; while :; do kill -STOP $b; kill -CONT $a; sleep {STAGE_S}; \
                 kill -STOP $a; kill -CONT $b; sleep {STAGE_S}; done",
                Self::Gromacs.command(),
                Self::Zstd.command()
            ),
            Self::Memcached { is_busy } => served("memcached -u root -l 0.0.0.0", is_busy),
            Self::Raxml => "cd /tmp; while raxmlHPC-PTHREADS-SSE3 -T 2 -f n -m GTRGAMMA -s /apps/genes.phy -z /apps/trees -n out; \
                            do rm RAxML_*; done"
                .into(),
            Self::Lbzip2 => fed("lbzip2 -1 -n 2"),
            Self::Pigz => fed("pigz -6 -p 2"),
            Self::Beanstalkd { is_busy } => served("beanstalkd", is_busy),
            Self::Sqlite => "{ echo \"create table t as select 0 as n;\"; \
                             yes \"update t set n = n + 1; select n from t where n % 20 = 0;\"; } | sqlite3 -bail /data/db"
                .into(),
        }
    }
}

/// Feeds a compressor, and reports each sample that it has taken. The first newline ends a line that GROMACS has left open.
fn fed(compressor: &str) -> String {
    format!("while cat /apps/sample; do printf \"\\ndone\\n\" >&2; done | {compressor} >/dev/null")
}

/// Adds a filler to a server if it is to be busy.
fn served(server: &str, is_busy: bool) -> String {
    format!("{}{server}", if is_busy { "chrt --idle 0 sha256sum /dev/zero & " } else { "" })
}
