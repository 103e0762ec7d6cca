//! What a node's hardware counts while a test runs: memory errors, throttling and energy.
//!
//! Sources in Linux: Documentation/admin-guide/RAS/main.rst (EDAC), drivers/thermal/intel/therm_throt.c and
//! Documentation/power/powercap/powercap.rst.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// An energy counter wraps after 65 kJ on some CPUs, which is two minutes at 500 W.
const READ_EVERY: Duration = Duration::from_secs(10);

/// What was counted during the test; `None` where it cannot be read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Health {
    pub(crate) corrected_errors: Option<u64>,
    pub(crate) uncorrected_errors: Option<u64>,
    /// Of the core or socket that heat has slowed most often.
    pub(crate) throttle_events: Option<u64>,
    /// Of the CPUs and the memory.
    pub(crate) joules: Option<f64>,
}

struct Counter {
    file: PathBuf,
    /// The value at which it wraps. Without one, a counter that falls has been reset.
    range: Option<u64>,
    last: u64,
    counted: u64,
}

fn number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

impl Counter {
    fn open(file: PathBuf, range: Option<u64>) -> Option<Self> {
        Some(Self { last: number(&file)?, file, range, counted: 0 })
    }

    fn read(&mut self) {
        let Some(now) = number(&self.file) else { return };
        let rest = self.range.map_or(0, |range| range.saturating_sub(self.last));
        self.counted += now.checked_sub(self.last).unwrap_or(rest + now);
        self.last = now;
    }
}

fn children(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).into_iter().flatten().flatten();
    all.filter(|it| it.file_name().to_string_lossy().starts_with(prefix)).map(|it| it.path()).collect()
}

fn counters(dirs: &[PathBuf], names: &[&str]) -> Vec<Counter> {
    let files = dirs.iter().flat_map(|dir| names.iter().map(|name| dir.join(name)));
    files.filter_map(|file| Counter::open(file, None)).collect()
}

/// The other zones are parts of a package (`core`), or contain it (`psys`).
fn energy(zone: &Path) -> Option<Counter> {
    let name = fs::read_to_string(zone.join("name")).ok()?;
    Counter::open(zone.join("energy_uj"), number(&zone.join("max_energy_range_uj")))
        .filter(|_| name.starts_with("package") || name.starts_with("dram"))
}

/// Runs `test`, and counts meanwhile. `sys` is where sysfs is mounted.
pub(crate) fn during<T>(sys: &Path, test: impl FnOnce() -> T) -> (T, Health) {
    let controllers = children(&sys.join("devices/system/edac/mc"), "mc");
    let mut all = [
        counters(&controllers, &["ce_count"]),
        counters(&controllers, &["ue_count"]),
        counters(
            &children(&sys.join("devices/system/cpu"), "cpu"),
            &["thermal_throttle/core_throttle_count", "thermal_throttle/package_throttle_count"],
        ),
        children(&sys.join("class/powercap"), "intel-rapl:").iter().filter_map(|zone| energy(zone)).collect(),
    ];
    let result = std::thread::scope(|scope| {
        let ((_running, ended), all) = (mpsc::channel::<()>(), &mut all);
        scope.spawn(move || {
            while ended.recv_timeout(READ_EVERY) == Err(RecvTimeoutError::Timeout) {
                all.iter_mut().flatten().for_each(Counter::read);
            }
        });
        test()
    });
    all.iter_mut().flatten().for_each(Counter::read);
    let [corrected, uncorrected, throttled, microjoules] =
        all.map(|counters| counters.into_iter().map(|it| it.counted));
    let health = Health {
        corrected_errors: corrected.reduce(u64::saturating_add),
        uncorrected_errors: uncorrected.reduce(u64::saturating_add),
        throttle_events: throttled.max(),
        joules: microjoules.reduce(u64::saturating_add).map(|sum| sum as f64 / 1e6),
    };
    (result, health)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_happens_during_the_test_counts_and_nothing_twice() {
        let sys = tempfile::tempdir().unwrap();
        assert_eq!(during(sys.path(), || ()).1, Health::default());
        let write = |file: &str, text: &str| {
            let file = sys.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{text}\n")).unwrap();
        };
        for (zone, name) in
            [(":0", "package-0"), (":0:0", "core"), (":0:1", "dram"), ("-mmio:0", "package-0")]
        {
            write(&format!("class/powercap/intel-rapl{zone}/name"), name);
            write(&format!("class/powercap/intel-rapl{zone}/max_energy_range_uj"), "9000000");
        }
        let files = [
            ("devices/system/edac/mc/mc0/ce_count", "7", "9"),
            ("devices/system/edac/mc/mc1/ce_count", "50", "1"),
            ("devices/system/edac/mc/mc0/ue_count", "1", "1"),
            ("devices/system/cpu/cpu0/thermal_throttle/package_throttle_count", "10", "14"),
            ("devices/system/cpu/cpu1/thermal_throttle/package_throttle_count", "10", "14"),
            ("class/powercap/intel-rapl:0/energy_uj", "8000000", "2000000"),
            ("class/powercap/intel-rapl:0:0/energy_uj", "0", "2000000"),
            ("class/powercap/intel-rapl:0:1/energy_uj", "0", "500000"),
            ("class/powercap/intel-rapl-mmio:0/energy_uj", "0", "3000000"),
        ];
        files.iter().for_each(|(file, before, _)| write(file, before));
        let ((), health) =
            during(sys.path(), || files.iter().for_each(|(file, _, after)| write(file, after)));
        let counts = [health.corrected_errors, health.uncorrected_errors, health.throttle_events];
        assert_eq!((counts, health.joules), ([3, 0, 4].map(Some), Some(3.5)));
    }
}
