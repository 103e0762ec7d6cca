//! The part of a guest's memory that is in huge pages. Ballooning splits them, and the kernel joins them again only slowly.

use super::{Source, value};
use crate::sensors::SensorsConfig;
use crate::sensors::cgroup::{Hierarchies, memory_dir};
use std::collections::BTreeMap;
use std::path::Path;
use trimtab_tuner::knob::Name;
use trimtab_tuner::metrics::{Get, Metric};

const HUGE_PAGES: Name = Name::new("huge_pages");

static METRICS: [Metric; 1] = [Metric {
    name: "huge_pages",
    unit: "share",
    about: "Part of the memory of the guest's process that is in huge pages, transparent or reserved.",
    get: Get::Reading,
}];

/// Reads the `memory.stat` of the guest's cgroup, since `/proc/PID/smaps` is only for the guest's own user.
#[derive(Debug, Default)]
pub(super) struct HugePages(Option<Hierarchies>);

impl Source for HugePages {
    fn metrics(&self) -> &'static [Metric] {
        &METRICS
    }

    fn read(&mut self, proc_root: &Path, pid: i32, readings: &mut BTreeMap<Name, f64>) {
        let hierarchies =
            self.0.get_or_insert_with(|| Hierarchies::find(&SensorsConfig::default().cgroup_root));
        let Some(group) = memory_dir(proc_root, pid, hierarchies) else { return };
        let [stat, status] = [group.join("memory.stat"), proc_root.join(format!("{pid}/status"))]
            .map(|file| std::fs::read_to_string(file).unwrap_or_default());
        readings.extend(part(&stat, &status).map(|part| (HUGE_PAGES, part)));
    }
}

/// The keys are those of Linux's admin-guide/cgroup-v2 and cgroup-v1/memory. Neither counts reserved huge pages, and v1 does not tell
/// the huge pages of shared memory.
fn part(stat: &str, status: &str) -> Option<f64> {
    let of = |key| value(stat, key);
    let v2 = || Some((of("anon_thp")? + of("shmem_thp").unwrap_or(0.0), of("anon")? + of("shmem")?));
    let v1 = || of("total_rss_huge").zip(of("total_rss")).filter(|_| of("total_shmem") < of("total_rss"));
    let (huge, all) = v2().or_else(v1)?;
    let reserved = 1024.0 * value(status, "HugetlbPages:").unwrap_or(0.0);
    (all + reserved > 0.0).then(|| ((huge + reserved) / (all + reserved)).min(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_huge_page_counts_and_the_page_cache_does_not() {
        let v2 = "anon 3072\nfile 999999\nshmem 1024\nanon_thp 1024\nfile_thp 5\nshmem_thp 1024\n";
        assert_eq!([part(v2, ""), part(v2, "HugetlbPages:\t       4 kB\n")], [Some(0.5), Some(0.75)]);
        let v1 = |shmem: u32| {
            part(&format!("rss 1\ntotal_rss 1000\ntotal_rss_huge 360\ntotal_shmem {shmem}\n"), "")
        };
        assert_eq!([v1(0), v1(9000), part("", "")], [Some(0.36), None, None]);
    }
}
