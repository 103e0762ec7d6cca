//! The list of all benchmarks on real hosts, by the groups and parts of `cargo xtask bench`.

use crate::sheet::Sheet;
use crate::tuner::{
    Step, busy, daemon, disk, gang, interval, memory, named, noisy, not_full, nothing, page, react,
};
use crate::vcluster::{self, crowd, filter, slurm, survive, thousand};
use crate::{balance, cluster, disks, health, job, moved};
use Work::{Own, Seeded};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::rig::VCPUS;

/// Its name, about how many seconds it takes, its rows, and what fills them.
pub(crate) struct Part(pub(crate) &'static str, pub(crate) u64, pub(crate) fn() -> Sheet, pub(crate) Work);

/// How a part is measured. Each has hosts of its own, so that none benefits from another's lessons or guests.
pub(crate) enum Work {
    /// It starts its hosts itself.
    Own(fn(&Progress, &mut Sheet) -> Result<()>),
    /// The same, from the seed that `--first` gives.
    Seeded(fn(&Progress, u64, &mut Sheet) -> Result<()>),
    /// Steps on the noisy neighbour's host, whose guests have these vCPUs. One that fails does not stop the next.
    Rig([u32; 3], &'static [Step]),
}

const fn on_rig(steps: &'static [Step]) -> Work {
    Work::Rig(VCPUS, steps)
}

/// A group of `cargo xtask bench`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Group {
    /// The control loop and the noisy neighbour
    Loop,
    /// The other knobs, and how bottlenecks are named
    Node,
    /// The page in Cockpit
    Page,
    /// An MPI job on two hosts, and small messages on a full link
    Jobs,
    /// Clusters of hosts
    Cluster,
    /// Virtual clusters
    Vcluster,
}

impl Group {
    pub(crate) fn parts(self) -> &'static [Part] {
        match self {
            Self::Loop => LOOP,
            Self::Node => NODE,
            Self::Page => PAGE,
            Self::Jobs => JOBS,
            Self::Cluster => CLUSTER,
            Self::Vcluster => VCLUSTER,
        }
    }
}

const LOOP: &[Part] = &[
    Part("weighted", 350, noisy::weighted_sheet, on_rig(&[noisy::weighted])),
    Part("equal", 900, noisy::equal_sheet, on_rig(&[noisy::equal])),
    Part("ranking", 900, noisy::ranking_sheet, on_rig(&[noisy::ranking])),
    Part("react", 250, react::sheet, on_rig(&[react::measure])),
    Part("burners", 320, nothing::burners_sheet, Work::Rig([2; 3], &[nothing::burners])),
    Part("idle", 320, nothing::idle_sheet, on_rig(&[nothing::idle])),
    Part("lone", 320, nothing::lone_sheet, on_rig(&[nothing::lone])),
    Part("daemon", 290, daemon::sheet, on_rig(daemon::STEPS)),
];

const NODE: &[Part] = &[
    Part("gang", 660, gang::sheet, on_rig(&[gang::measure])),
    Part("disk", 240, disk::sheet, on_rig(&[disk::measure])),
    Part("memory", 240, memory::sheet, on_rig(&[memory::measure])),
    Part("not-full", 240, not_full::sheet, on_rig(&[not_full::measure])),
    Part("lending", 240, memory::lending_sheet, on_rig(&[memory::lending])),
    Part("cpu-limit", 240, disk::cpu_limit_sheet, on_rig(&[disk::cpu_limit])),
    Part("beside", 240, gang::beside_sheet, on_rig(&[gang::beside])),
    Part("interval", 660, interval::sheet, on_rig(&[interval::measure])),
    Part("named", 300, named::sheet, on_rig(&[named::measure])),
    Part("job", 320, nothing::job_sheet, on_rig(&[nothing::job])),
    Part("rules", 50, daemon::rules_sheet, on_rig(&[daemon::rules])),
    Part("busy-neighbour", 600, || busy::sheet("neighbour", "busy.neighbour"), on_rig(&[busy::NEIGHBOUR])),
    Part("busy-gang", 200, || busy::sheet("gang", "busy.gang"), on_rig(&[busy::GANG])),
    Part("busy-disk", 200, || busy::sheet("disk", "busy.disk"), on_rig(&[busy::DISK])),
];

const PAGE: &[Part] = &[Part("page", 480, page::sheet, on_rig(&[page::few_guests, page::many_guests]))];

const JOBS: &[Part] = &[
    Part("turns", 560, job::turns_sheet, Own(job::turns)),
    Part("link", 400, job::link_sheet, Own(job::link)),
];

const CLUSTER: &[Part] = &[
    Part("live", 600, cluster::sheet, Own(cluster::measure)),
    Part("moves", 400, moved::sheet, Own(moved::measure)),
    Part("disks", 900, disks::sheet, Seeded(disks::measure)),
    Part("balance", 170, balance::sheet, Own(balance::measure)),
    Part("health", 60, health::sheet, Own(health::measure)),
    Part("health-cost", 300, health::cost_sheet, Own(health::cost)),
];

const VCLUSTER: &[Part] = &[
    Part("spread", 40, vcluster::spread_sheet, Own(vcluster::spread)),
    Part("guests", 180, vcluster::guests_sheet, Own(vcluster::guests)),
    Part("crowd", 60, crowd::sheet, Own(crowd::measure)),
    Part("slurm", 120, slurm::sheet, Own(slurm::measure)),
    Part("thousand", 90, thousand::sheet, Own(thousand::measure)),
    Part("survive", 420, survive::sheet, Own(survive::measure)),
    Part("filter", 30, filter::sheet, Own(filter::measure)),
];

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum;
    use std::collections::BTreeSet;

    #[test]
    fn every_part_has_rows_and_every_row_a_name_and_an_id_of_its_own() {
        let (mut names, mut ids) = (BTreeSet::new(), BTreeSet::new());
        for Part(part, _, sheet, _) in Group::value_variants().iter().flat_map(|group| group.parts()) {
            let rows = sheet().rows();
            assert!(!rows.is_empty(), "{part}");
            for row in rows {
                assert!(
                    names.insert(row.name.clone()) && row.id.is_none_or(|id| ids.insert(id)),
                    "{}",
                    row.name
                );
            }
        }
    }
}
