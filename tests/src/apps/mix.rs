//! The mixes: which guests share the host, and what the first of them has to gain.

use super::app::App;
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
    /// Kept aside: GraphicsMagick beside gcc and nginx
    Openmp,
    /// Kept aside: fio beside a greedier fio on the same disk, gcc and nginx
    Fio,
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

    /// Its guests, of which at most one is a service.
    pub(super) fn members(self) -> Vec<Member> {
        let guest = |name, app| Member { name, app, weight: USUAL_WEIGHT };
        let redis = |requests_per_s| guest("redis", App::Redis { requests_per_s });
        let [xz, xz1, xz2] = ["xz", "xz1", "xz2"].map(|name| guest(name, App::Xz));
        let (gcc, nginx) = (guest("gcc", App::Compile), guest("nginx", App::Nginx { requests_per_s: 20 }));
        match self {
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
            Self::Batch | Self::Openmp | Self::Fio => None,
        }
    }

    /// Whether it is kept out of the tuner's development, to show how that does on what it was not made for.
    pub(super) fn is_aside(self) -> bool {
        matches!(self, Self::Openmp | Self::Fio)
    }
}
