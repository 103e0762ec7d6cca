//! Says what each sensor reads on this host, or why it reads nothing.

use super::Sensors;
use std::collections::BTreeMap;
use trimtab_tuner::sample::CpuGroups;
use trimtab_tuner::tuners::Tuner;

impl Sensors {
    /// The host's system, kernel and memory, and its CPU model where the kernel names one.
    pub fn system(&self) -> Vec<String> {
        let info = std::fs::read_to_string(self.config.proc_root.join("cpuinfo")).unwrap_or_default();
        let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
        [self.about.clone()].into_iter().chain(model.map(|(_, name)| name.to_owned())).collect()
    }

    /// The state of each sensor, for `trimtabctl status`.
    pub fn status(&self) -> BTreeMap<String, String> {
        let mut status = BTreeMap::new();
        let mut report = |name: &str, text: String| status.insert(name.to_owned(), text);
        let on = |has: bool, without: &str| if has { "on".to_owned() } else { without.to_owned() };
        let context = &self.context;
        report("host", self.about.clone());
        report(
            "schedstat",
            on(context.has_sched_stat, "off: not in this kernel; run time from stat, waits unknown"),
        );
        report("blkio-delay", on(context.has_delay_accounting, "off: kernel.task_delayacct is 0"));
        let older = self.guests.values().filter(|guest| guest.threads.lacks_delays()).count();
        if context.has_delay_accounting && older > 0 {
            let text = format!(
                "unknown of {older} guests: they never waited, or began before kernel.task_delayacct was 1"
            );
            report("blkio-delay of guests", text);
        }
        if self.guests.values().any(|guest| guest.threads.io_is_denied()) {
            report("storage", "off: /proc/PID/io is only for the guest's own user".to_owned());
        }
        // With hidepid, only root and the mount's gid= group can see other users' processes.
        if std::fs::read(self.config.proc_root.join("1/stat")).is_err() {
            let text = "off: /proc hides the processes of others; mount it with hidepid=0, or with gid= of a group of trimtabd's user";
            report("guests", text.to_owned());
        }
        report(
            "psi",
            on(self.host.has_psi(), "off: the kernel has it switched off, as RHEL 9 has; boot with psi=1"),
        );
        report(
            "working sets",
            self.no_working_sets.as_ref().map_or_else(|| "on".to_owned(), |why| format!("off: {why}")),
        );
        report("links", self.links.status());
        report("perf", self.perf.text());
        report("stalls", self.stalls_status());
        report("helper", self.config.helper.status());
        report(
            "priority",
            match (self.cpu_groups, &self.config.without_groups) {
                (CpuGroups::V1, _) => "CPU shares of cgroup v1".to_owned(),
                (CpuGroups::V2, _) => "CPU weight of cgroup v2".to_owned(),
                (CpuGroups::None, Some(instead)) => instead.clone(),
                (CpuGroups::None, None) => "off: no cpu controller of cgroups".to_owned(),
            },
        );
        if !self.tuners.is_empty() {
            report("others", self.tuners.iter().map(Tuner::to_string).collect::<Vec<_>>().join(", "));
        }
        let reopened: usize = self.guests.values().map(|guest| guest.threads.reopened()).sum();
        let files = match reopened {
            0 => format!("kept open, at most {}", self.budget.limit()),
            n => format!("{n} threads opened for each read: more than {} files needed", self.budget.limit()),
        };
        report("files", files);
        status
    }
}

/// Describes the OS, kernel and memory. Only called once, because it costs as much as a hundred samples.
pub(super) fn describe_host() -> String {
    use sysinfo::{MemoryRefreshKind, RefreshKind, System};
    let memory = RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram());
    let total = System::new_with_specifics(memory).map_or_else(
        |_| "memory unknown".to_owned(),
        |system| format!("{:.1} GiB", system.total_memory() as f64 / f64::from(1 << 30)),
    );
    let name = System::long_os_version().unwrap_or_else(|_| "unknown system".to_owned());
    let kernel = System::kernel_version().unwrap_or_else(|_| "of unknown version".to_owned());
    format!("{name}, kernel {kernel}, {total}")
}
