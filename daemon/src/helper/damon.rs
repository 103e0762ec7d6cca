//! Finds out which of some pages their processes touch, through the kernel's DAMON (admin-guide/mm/damon/usage).
//!
//! A guest reaches its memory through KVM's page tables, whose accessed bits /proc does not show. DAMON asks KVM for them. Each page is a
//! region of its own and adjacent to no other, so that the kernel can neither split nor merge it.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// The kernel has one such directory for all programs.
pub(super) const KDAMONDS: &str = "/sys/kernel/mm/damon/admin/kdamonds";
const CONTEXT: &str = "0/contexts/0";
/// The time between two looks at a page. Asking for the result blocks for up to two of them, and no signal ends that.
const SAMPLE_US: u64 = 2_000_000;
/// Fixed regions need no updates, so their interval marks a kdamond as Trimtab's.
const MARK: (&str, &str) = ("0/contexts/0/monitoring_attrs/intervals/update_us", "874682200");

/// A kdamond that runs until this is dropped.
#[derive(Debug)]
pub(super) struct Monitor(PathBuf);

fn read(file: &Path) -> io::Result<String> {
    Ok(std::fs::read_to_string(file)?.trim().to_owned())
}

/// Ends Trimtab's kdamond, if there is one.
pub(super) fn stop(dir: &Path) -> io::Result<()> {
    if read(&dir.join(MARK.0)).is_ok_and(|found| found == MARK.1) {
        // It has ended by itself if all its processes have.
        drop(std::fs::write(dir.join("0/state"), "off"));
        std::fs::write(dir.join("nr_kdamonds"), "0")?;
    }
    Ok(())
}

impl Monitor {
    /// Begins to watch the pages at these addresses of each process. They must ascend, with gaps between them.
    pub(super) fn start(dir: &Path, pages: &[(i32, Vec<u64>)]) -> io::Result<Self> {
        let in_use = || io::Error::other("another program uses DAMON");
        let lacking = |_| io::Error::other("this kernel has no DAMON for virtual addresses");
        stop(dir)?;
        if read(&dir.join("nr_kdamonds")).map_err(lacking)? != "0" {
            return Err(in_use());
        }
        let write = |file: &str, value: &str| std::fs::write(dir.join(file), value);
        write("nr_kdamonds", "1")?;
        let monitor = Self(dir.to_owned());
        write("0/contexts/nr_contexts", "1")?;
        write(MARK.0, MARK.1)?;
        if !read(&dir.join(CONTEXT).join("avail_operations"))?.contains("fvaddr") {
            return Err(lacking(io::ErrorKind::Unsupported.into()));
        }
        write(&format!("{CONTEXT}/operations"), "fvaddr")?;
        write(&format!("{CONTEXT}/schemes/nr_schemes"), "1")?;
        // A scheme that only lists all regions.
        write(&format!("{CONTEXT}/schemes/0/action"), "stat")?;
        let set = |file: &str, value: u64| write(&format!("{CONTEXT}/{file}"), &value.to_string());
        for limit in [
            "schemes/0/access_pattern/sz",
            "schemes/0/access_pattern/nr_accesses",
            "schemes/0/access_pattern/age",
        ] {
            set(&format!("{limit}/max"), u32::MAX.into())?;
        }
        set("monitoring_attrs/nr_regions/max", u32::MAX.into())?;
        set("monitoring_attrs/intervals/sample_us", SAMPLE_US)?;
        set("monitoring_attrs/intervals/aggr_us", SAMPLE_US)?;
        set("targets/nr_targets", pages.len() as u64)?;
        for (target, (pid, addresses)) in pages.iter().enumerate() {
            set(&format!("targets/{target}/pid_target"), pid.unsigned_abs().into())?;
            set(&format!("targets/{target}/regions/nr_regions"), addresses.len() as u64)?;
            for (region, &start) in addresses.iter().enumerate() {
                set(&format!("targets/{target}/regions/{region}/start"), start)?;
                set(
                    &format!("targets/{target}/regions/{region}/end"),
                    start + rustix::param::page_size() as u64,
                )?;
            }
        }
        // The kernel's own users of DAMON, such as DAMON_RECLAIM, run alone.
        write("0/state", "on")
            .map_err(|it| if it.kind() == io::ErrorKind::ResourceBusy { in_use() } else { it })?;
        Ok(monitor)
    }

    /// The addresses of the pages that have not been touched since the start.
    pub(super) fn untouched(&self) -> io::Result<BTreeSet<u64>> {
        std::fs::write(self.0.join("0/state"), "update_schemes_tried_regions")?;
        untouched(&self.0.join(CONTEXT).join("schemes/0/tried_regions"))
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        if let Err(error) = stop(&self.0) {
            tracing::warn!(%error, "DAMON may still watch the guests' pages");
        }
    }
}

/// A region's age is the number of looks since it last went from touched to untouched or back. So the oldest have never done so.
fn untouched(tried_regions: &Path) -> io::Result<BTreeSet<u64>> {
    let number = |dir: &Path, file| read(&dir.join(file))?.parse::<u64>().map_err(io::Error::other);
    let mut regions = Vec::new();
    for entry in std::fs::read_dir(tried_regions)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            regions.push((number(&entry.path(), "age")?, entry.path()));
        }
    }
    let oldest = regions.iter().map(|(age, _)| *age).max();
    let oldest = oldest.ok_or_else(|| io::Error::other("DAMON has listed no pages"))?;
    let mut untouched = BTreeSet::new();
    for (_, dir) in regions.iter().filter(|(age, _)| *age == oldest) {
        if number(dir, "nr_accesses")? == 0 {
            untouched.insert(number(dir, "start")?);
        }
    }
    Ok(untouched)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(file: &Path, text: &str) {
        std::fs::create_dir_all(file.parent().unwrap()).and_then(|()| std::fs::write(file, text)).unwrap();
    }

    #[test]
    fn a_page_that_was_touched_once_or_always_is_not_untouched() {
        let dir = tempfile::tempdir().unwrap();
        put(&dir.path().join("total_bytes"), "16384\n");
        assert!(untouched(dir.path()).is_err());
        for (start, age, accesses) in [(0, 30, 0), (1, 30, 1), (2, 28, 0), (3, 0, 1), (4, 30, 0)] {
            for (file, value) in [("start", start), ("age", age), ("nr_accesses", accesses)] {
                put(&dir.path().join(format!("{start}/{file}")), &format!("{value}\n"));
            }
        }
        assert_eq!(untouched(dir.path()).unwrap(), [0, 4].into());
    }

    #[test]
    fn only_trimtabs_own_kdamond_is_ended() {
        for (mark, left) in [("1000000", ("1", "on")), (MARK.1, ("0", "off"))] {
            let dir = tempfile::tempdir().unwrap();
            let [count, state, marked] = ["nr_kdamonds", "0/state", MARK.0].map(|file| dir.path().join(file));
            [(&count, "1"), (&state, "on"), (&marked, mark)]
                .into_iter()
                .for_each(|(file, text)| put(file, text));
            stop(dir.path()).unwrap();
            assert_eq!((&*read(&count).unwrap(), &*read(&state).unwrap()), left);
            if mark != MARK.1 {
                let refusal = Monitor::start(dir.path(), &[]).unwrap_err().to_string();
                assert_eq!((&*refusal, &*read(&state).unwrap()), ("another program uses DAMON", "on"));
            }
        }
    }
}
