//! The mixes: which guests share the host, and what the first of them has to gain.
//!
//! Mixes that are kept aside are meant to show how the tuner does on unfamiliar work. `raxml` and `sqlite` have each led to a change of
//! the tuner, so that takes new mixes.

use super::app::{App, ROUND_S};
use trimtab_stats::row::Bound;

/// The weight of a guest without metadata.
pub(super) const USUAL_WEIGHT: u32 = 1024;

/// Guests that share two CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Mix {
    /// LAMMPS beside xz, and Redis at 10 requests/s
    #[value(name = "lammps-10")]
    Lammps10,
    /// The same at 40 requests/s
    #[value(name = "lammps-40")]
    Lammps40,
    /// Redis at 40 requests/s beside two guests with xz
    #[value(name = "redis-40")]
    Redis40,
    /// PostgreSQL with twice the weight beside two guests with xz, and Redis at 10 requests/s
    Postgres,
    /// Two guests with xz
    Batch,
    /// GraphicsMagick beside gcc and nginx
    Openmp,
    /// fio beside a greedier fio on the same disk, gcc and nginx
    Fio,
    /// GROMACS beside zstd and a light memcached
    Gromacs,
    /// The same with a busy memcached
    GromacsBusy,
    /// A light memcached beside two guests with zstd
    Memcached,
    /// A workflow that runs GROMACS and zstd by turns, beside zstd and a light memcached
    Stages,
    /// Kept aside: RAxML beside lbzip2 and a busy beanstalkd
    Raxml,
    /// Kept aside: SQLite beside lbzip2, pigz and a light beanstalkd
    Sqlite,
}

/// A guest of a mix.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) name: &'static str,
    pub(super) app: App,
    pub(super) weight: u32,
}

impl Mix {
    pub(super) fn name(self) -> String {
        clap::ValueEnum::to_possible_value(&self).map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Its guests, of which at most one is a service. Only the first may be a job.
    pub(super) fn members(self) -> Vec<Member> {
        let guest = |name, app| Member { name, app, weight: USUAL_WEIGHT };
        let redis = |requests_per_s| guest("redis", App::Redis { requests_per_s });
        let [xz, xz1, xz2] = ["xz", "xz1", "xz2"].map(|name| guest(name, App::Xz));
        let (gcc, nginx) = (guest("gcc", App::Compile), guest("nginx", App::Nginx { requests_per_s: 20 }));
        let [zstd, zstd1, zstd2] = ["zstd", "zstd1", "zstd2"].map(|name| guest(name, App::Zstd));
        let (gromacs, lbzip2) = (guest("gromacs", App::Gromacs), guest("lbzip2", App::Lbzip2));
        let memcached = |is_busy| guest("memcached", App::Memcached { is_busy });
        let beanstalkd = |is_busy| guest("beanstalkd", App::Beanstalkd { is_busy });
        match self {
            Self::Gromacs => vec![gromacs, zstd, memcached(false)],
            Self::GromacsBusy => vec![gromacs, zstd, memcached(true)],
            Self::Memcached => vec![memcached(false), zstd1, zstd2],
            Self::Stages => vec![guest("workflow", App::Workflow), zstd, memcached(false)],
            Self::Raxml => vec![guest("raxml", App::Raxml), lbzip2, beanstalkd(true)],
            Self::Sqlite => {
                vec![guest("sqlite", App::Sqlite), lbzip2, guest("pigz", App::Pigz), beanstalkd(false)]
            }
            Self::Lammps10 => vec![guest("lammps", App::Lammps), xz, redis(10)],
            Self::Lammps40 => vec![guest("lammps", App::Lammps), xz, redis(40)],
            Self::Redis40 => vec![redis(40), xz1, xz2],
            Self::Postgres => {
                vec![
                    Member { weight: 2 * USUAL_WEIGHT, ..guest("postgres", App::Postgres) },
                    xz1,
                    xz2,
                    redis(10),
                ]
            }
            Self::Batch => vec![xz1, xz2],
            Self::Openmp => vec![guest("magick", App::Magick), gcc, nginx],
            Self::Fio => {
                vec![
                    guest("fio", App::Fio { depth: 1 }),
                    guest("fio-deep", App::Fio { depth: 8 }),
                    gcc,
                    nginx,
                ]
            }
        }
    }

    /// The bound on its first guest's figure, tuned over untouched, if that has to do better than go unharmed.
    pub(super) fn goal(self) -> Option<Bound> {
        match self {
            Self::Lammps10 => Some(Bound::AtLeast(1.35)),
            Self::Lammps40 => Some(Bound::AtLeast(1.15)),
            Self::Redis40 => Some(Bound::AtMost(0.7)),
            Self::Postgres => Some(Bound::AtLeast(1.3)),
            Self::Gromacs => Some(Bound::AtLeast(1.4)),
            Self::GromacsBusy | Self::Stages => Some(Bound::AtLeast(1.25)),
            Self::Batch | Self::Openmp | Self::Fio | Self::Memcached | Self::Raxml | Self::Sqlite => None,
        }
    }

    /// The bound on the tuner's part of the best static setting's gain.
    pub(super) fn goal_of_best(self) -> Bound {
        match self {
            Self::Openmp | Self::Fio => Bound::AtLeast(0.6),
            _ if self.is_aside() => Bound::AtLeast(0.8),
            _ => Bound::Reported,
        }
    }

    /// For how long its first guest is measured alone, if it is. A p99 needs a thousand requests.
    pub(super) fn alone_s(self) -> Option<u32> {
        match self {
            Self::Memcached => Some(20),
            _ => self.members()[0].app.is_job().then_some(6),
        }
    }

    /// The length of a phase. A workflow is measured in whole rounds, which hold equal parts of its stages wherever they begin.
    pub(super) fn phase_s(self, wanted_s: u32) -> u32 {
        if self == Self::Stages { ((wanted_s + ROUND_S / 2) / ROUND_S).max(1) * ROUND_S } else { wanted_s }
    }

    /// The time under `enforce` before the pairs. A workflow is judged from its third round on.
    pub(super) fn learning_s(self) -> Option<u32> {
        (self == Self::Stages).then_some(2 * ROUND_S)
    }

    /// Whether it is kept out of the tuner's development, to show how that does on what it was not made for.
    pub(super) fn is_aside(self) -> bool {
        matches!(self, Self::Raxml | Self::Sqlite)
    }
}
