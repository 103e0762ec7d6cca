//! The areas of the qualification: what each runs, on which system, and which sources its results depend on.

use crate::suite::Crates;
use crate::suite::nextest::Profile;
use clap::ValueEnum;
use std::fmt;

/// A part of Trimtab that is qualified as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Area {
    /// The tuner on simulated hosts, and the faults of simulated clusters with every seed
    Simulator,
    /// trimtab-bench with Open MPI and with MPICH, as one file under every MPI, and on aarch64 (needs micromamba)
    Bench,
    /// The daemon, its sensors and its knobs, and the test hosts themselves (needs micromamba)
    Tuner,
    /// Clusters of hosts: moves, balance, health and power
    Moves,
    /// Virtual clusters and their jobs (needs micromamba)
    Vcluster,
    /// Virtual nodes under Slurm
    Slurm,
    /// trimtab-lab over ssh and under faults
    Lab,
    /// The installed packages, the release build and the licences of dependencies (needs cargo-deny)
    Packages,
    /// The packages on a booted host with KVM guests
    Kvm,
}

/// One command of an area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// Tests on this system.
    Here(Profile, Crates),
    /// Tests on Debian 13, with cgroup v2 and a qemu that can migrate an emulated Linux.
    Debian13(Profile),
    /// A shell command that counts as one test.
    Script(&'static str),
}

impl Area {
    pub(super) fn parts(self) -> &'static [Part] {
        use Part::{Debian13, Here, Script};
        match self {
            Self::Simulator => &[Here(Profile("simulator"), Crates::Simulators)],
            Self::Bench => &[
                Here(Profile("openmpi"), Crates::All),
                Here(Profile("mpich"), Crates::Mpich),
                Script("portable/check.sh"),
                Script("portable/aarch64.sh"),
            ],
            Self::Tuner => &[
                Here(Profile("cgroup1"), Crates::All),
                Debian13(Profile("tuner")),
                Script("tests/pmu/run.sh"),
            ],
            Self::Moves => &[Debian13(Profile("moves"))],
            Self::Vcluster => &[Debian13(Profile("vcluster")), Here(Profile("applications"), Crates::All)],
            Self::Slurm => &[Debian13(Profile("slurm"))],
            Self::Lab => &[Debian13(Profile("lab"))],
            Self::Packages => &[
                Script("cargo deny check bans licenses sources"),
                Debian13(Profile("packages")),
                Script("cargo xtask dist | grep '[.]rpm$'"),
                Script("tests/unpackaged/crowd.sh"),
                Script("tests/unpackaged/install.sh"),
            ],
            // The first part's tests have to pass in one boot. The others need hosts of another kind.
            Self::Kvm => &[
                Script("cargo xtask ground kvm"),
                Script("cargo xtask ground kvm -- cards"),
                Script("cargo xtask ground kvm -- --checkup"),
                Script("cargo xtask ground kvm -- layout"),
                Script("cargo xtask ground kvm -- incus"),
                Script("cargo xtask ground kvm -- cures"),
                Script("cargo xtask ground kvm -- overcommit plenty"),
                Script("cargo xtask ground kvm -- offload"),
                Script("cargo xtask ground kvm -- --storage"),
            ],
        }
    }

    /// The paths on which its results do not depend, besides documents. Any other file, also a new one, is an input.
    pub(super) fn independent_of(self) -> Vec<&'static str> {
        let others = Self::value_variants().iter().filter(|other| **other != self);
        others.flat_map(|other| other.own_tests()).chain(self.unused()).copied().collect()
    }

    /// The live tests that only this area runs.
    fn own_tests(self) -> &'static [&'static str] {
        match self {
            Self::Tuner => &[
                "tests/pmu",
                "tests/tests/live/checkup",
                "tests/tests/live/daemon",
                "tests/tests/live/libvirt",
                "tests/tests/live/session.rs",
                "tests/tests/live/testbed",
            ],
            Self::Moves => &[
                "tests/tests/live/balance.rs",
                "tests/tests/live/machines",
                "tests/tests/live/move_cases",
                "tests/tests/live/moves",
            ],
            Self::Vcluster => &["tests/tests/live/vcluster"],
            Self::Slurm => &["tests/tests/live/slurm"],
            Self::Lab => &["tests/tests/live/lab.rs"],
            Self::Packages => &["tests/tests/live/package", "tests/unpackaged"],
            Self::Kvm => &["tests/src/kvm", "xtask/src/ground/kvm"],
            // The tuner's area shares portable/environments.sh.
            Self::Bench => &[
                "portable/aarch64.sh",
                "portable/build.rs",
                "portable/build.sh",
                "portable/check.sh",
                "portable/src",
            ],
            Self::Simulator => &[],
        }
    }

    fn unused(self) -> &'static [&'static str] {
        match self {
            Self::Simulator => &[
                "cockpit",
                "daemon",
                "lab",
                "link",
                "mpi-bench",
                "tests/measure",
                "tests/src",
                "tests/tests",
            ],
            Self::Bench => {
                &["client", "cockpit", "daemon", "lab", "link", "policy", "sim", "tests", "vcluster"]
            }
            Self::Lab | Self::Packages | Self::Kvm => {
                &["mpi-bench/src", "mpi-bench/tests", "policy/tests", "sim"]
            }
            Self::Tuner | Self::Moves | Self::Vcluster | Self::Slurm => {
                &["lab", "mpi-bench", "policy/tests", "sim"]
            }
        }
    }
}

impl fmt::Display for Area {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

impl Part {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Here(Profile(name), _) | Self::Debian13(Profile(name)) | Self::Script(name) => name,
        }
    }
}

/// The profiles that the qualification runs.
pub(crate) fn profiles() -> impl Iterator<Item = Profile> {
    Area::value_variants().iter().flat_map(|area| area.parts()).filter_map(|part| match *part {
        Part::Here(profile, _) | Part::Debian13(profile) => Some(profile),
        Part::Script(_) => None,
    })
}
