//! Reads the power that the machine draws. powercap's counters are only for root, so those of the CPUs come from perf.
//!
//! Sources in Linux 6.12: arch/x86/events/rapl.c and drivers/hwmon/acpi_power_meter.c.

use super::files::{children, text};
use crate::helper::{Helper, perf};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

const METER_EVERY: Duration = Duration::from_secs(10);
/// How often missing sources are looked for again.
const REOPEN_TICKS: u64 = 30;

/// The energy counters and the power meter, as far as the machine has them.
#[derive(Debug, Default)]
pub struct Energy {
    /// Each with its joules per count.
    counters: Vec<(OwnedFd, f64)>,
    meter: Option<watch::Receiver<Option<f64>>>,
    /// Where sysfs is, and the helper if perf may be used.
    source: Option<(PathBuf, Option<Helper>)>,
    reads: u64,
}

impl Energy {
    /// Opens what is there.
    pub(super) fn open(sys_root: &Path, helper: Option<Helper>) -> Self {
        let mut energy = Self { source: Some((sys_root.to_owned(), helper)), ..Self::default() };
        energy.open_missing();
        energy
    }

    /// Both come from modules, which udev may load after the daemon has started.
    fn open_missing(&mut self) {
        let Some((sys_root, helper)) = &self.source else { return };
        if let Some(helper) = helper.as_ref().filter(|_| self.counters.is_empty()) {
            self.counters = helper.energy().unwrap_or_default();
        }
        self.meter = self.meter.take().or_else(|| meter(sys_root));
    }

    /// What is read, for `trimtabctl status`.
    pub fn status(&self) -> &'static str {
        match (self.meter.is_some(), self.counters.is_empty()) {
            (true, false) => "power meter and RAPL",
            (true, true) => "power meter",
            (false, false) => "RAPL",
            (false, true) => "off: no RAPL counters and no ACPI power meter",
        }
    }

    /// The energy that CPUs and memory have used since the counters were opened. Call it once a tick.
    pub fn cpu_joules(&mut self) -> Option<f64> {
        self.reads += 1;
        if self.reads.is_multiple_of(REOPEN_TICKS) {
            self.open_missing();
        }
        let each =
            self.counters.iter().map(|(counter, scale)| Some(perf::count(counter).ok()? as f64 * scale));
        each.sum::<Option<f64>>().filter(|joules| *joules > 0.0)
    }

    /// The power of the whole machine.
    pub fn machine_watts(&self) -> Option<f64> {
        *self.meter.as_ref()?.borrow()
    }
}

/// Follows the ACPI power meter in a thread, because a read may wait for the BMC.
fn meter(sys_root: &Path) -> Option<watch::Receiver<Option<f64>>> {
    let dirs =
        children(&sys_root.join("class/hwmon"), "").into_iter().flat_map(|dir| [dir.join("device"), dir]);
    let meters = dirs.filter(|dir| text(&dir.join("name")).as_deref() == Some("power_meter"));
    let file = meters.map(|dir| dir.join("power1_average")).find(|file| file.exists())?;
    let (sender, watts) = watch::channel(None);
    let read = move || Some(text(&file)?.parse::<u64>().ok().filter(|micro| *micro > 0)? as f64 / 1e6);
    std::thread::spawn(move || {
        while sender.send(read()).is_ok() {
            std::thread::sleep(METER_EVERY);
        }
    });
    Some(watts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meter_whose_module_comes_late_is_found() {
        let sys = tempfile::tempdir().unwrap();
        let mut energy = Energy::open(sys.path(), None);
        assert!(energy.status().starts_with("off: "));
        let dir = sys.path().join("class/hwmon/hwmon3");
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("name"), "power_meter\n").unwrap();
        std::fs::write(dir.join("power1_average"), "212000000\n").unwrap();
        assert!((0..REOPEN_TICKS).all(|_| energy.cpu_joules().is_none()));
        assert_eq!(energy.status(), "power meter");
    }
}
