//! The time for which heat has slowed a CPU socket.
//!
//! The kernel adds an episode to its total only when that ends (drivers/thermal/intel/therm_throt.c). Until then, the time that the socket
//! spends at its critical temperature stands in for it (Documentation/hwmon/coretemp.rst).

use super::super::files::{children, file_name, text};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trimtab_cluster::health::{Kind, Reading};

/// The least time between two readings.
const ROUND_S: u64 = 10;
/// Throttling holds a socket within this many thousandths of a degree of its critical temperature.
const NEAR_CRITICAL: u64 = 2_000;

/// One socket.
#[derive(Debug)]
pub(super) struct Socket {
    part: String,
    /// `thermal_throttle` of one of its CPUs.
    counters: PathBuf,
    /// Its directory of coretemp.
    sensor: Option<PathBuf>,
    /// The kernel's total at the last reading.
    total_s: u64,
    /// The readings in a row that found it hot, since that total last grew.
    hot: u64,
    /// The highest value reported, since a counter must not fall.
    reported_s: u64,
}

/// Adds the sockets that are new or whose CPU has gone offline, and finds the sensors that have come since.
pub(super) fn scan(sys_root: &Path, sockets: &mut BTreeMap<String, Socket>) {
    sockets.retain(|_, socket| socket.counters.exists());
    for cpu in children(&sys_root.join("devices/system/cpu"), "cpu") {
        let counters = cpu.join("thermal_throttle");
        if counters.join("package_throttle_total_time_ms").exists()
            && let Some(number) = text(&cpu.join("topology/physical_package_id"))
        {
            // Each CPU counts for itself, so another CPU's counter must have another name.
            let part = format!("CPU socket {number} ({})", file_name(&cpu));
            sockets.entry(number).or_insert(Socket {
                part,
                counters,
                sensor: None,
                total_s: 0,
                hot: 0,
                reported_s: 0,
            });
        }
    }
    let drivers = children(&sys_root.join("devices/platform"), "coretemp.");
    for sensor in drivers.iter().flat_map(|driver| children(&driver.join("hwmon"), "hwmon")) {
        let label = text(&sensor.join("temp1_label")).unwrap_or_default();
        if let Some(socket) = label.strip_prefix("Package id ").and_then(|number| sockets.get_mut(number)) {
            socket.sensor = Some(sensor);
        }
    }
}

fn number(dir: &Path, file: &str) -> Option<u64> {
    text(&dir.join(file))?.parse().ok()
}

impl Socket {
    /// The seconds of throttling so far.
    pub(super) fn read(&mut self) -> Option<Reading> {
        let total_s = number(&self.counters, "package_throttle_total_time_ms")? / 1000;
        let has_grown = std::mem::replace(&mut self.total_s, total_s) != total_s;
        self.hot = if !has_grown && self.is_hot() == Some(true) { self.hot + 1 } else { 0 };
        self.reported_s = self.reported_s.max(total_s + self.hot.saturating_sub(1) * ROUND_S);
        Some(Reading::new(Kind::Throttled, &self.part, self.reported_s))
    }

    /// Reading the temperature interrupts a CPU, so only a socket that has ever been throttled is asked.
    fn is_hot(&self) -> Option<bool> {
        number(&self.counters, "package_throttle_count").filter(|count| *count > 0)?;
        let sensor = self.sensor.as_ref()?;
        Some(number(sensor, "temp1_input")?.saturating_add(NEAR_CRITICAL) >= number(sensor, "temp1_crit")?)
    }
}
