//! The `[policy]` section of the configuration. The daemon reads the files.
//!
//! The defaults assume that a tick is 1 s, that a guest's throughput follows a knob within about 1 s, and that an admin
//! expects a result within 30 s. `ticks.rs` raises the times that are too short for longer ticks.

mod ticks;

pub use ticks::Raised;
pub use trimtab_base::section::{KeyDoc, Violation, check_range};

use serde::{Deserialize, Serialize};
use trimtab_base::config_section;
use trimtab_base::mode::Mode;

/// See [`ArbiterConfig::max_changes`].
const CHANGES_PER_CPU: usize = 5;
/// See [`ArbiterConfig::kept_part`].
const FLOOR_MARGIN: f64 = 0.06;

config_section! {
    /// What Trimtab may do on this host.
    PolicyConfig at "policy" {
        /// "observe" only measures, "advise" also reports what it would do, "enforce" does it.
        mode: Mode = Mode::Observe;
        /// What `systemctl stop` does with the knobs that Trimtab holds: "restore" puts them back, "keep" leaves them. A
        /// restart or an upgrade keeps those that are meant to last (USE.md).
        on_stop: OnStop = OnStop::Restore;
        /// Try gathering idle guests on few cores, and keep that if the CPUs' energy counter shows a saving (POWER.md).
        soft_scaling: bool = false;
    }
    subsection arbiter: ArbiterConfig;
    subsection trial: TrialConfig;
    subsection identify: IdentifyConfig;
    subsection memory: MemoryConfig;
    subsection placement: PlacementConfig;
    subsection network: NetworkConfig;
}

config_section! {
    /// Safety limits on how often and how much Trimtab changes.
    ArbiterConfig at "policy.arbiter" {
        /// How long a bottleneck must last before anything is tried.
        // Three ticks, so that one outlier never changes a knob.
        hold_ms: u64 = 3_000, range 0..=600_000;
        /// The pause between the end of one decision and the next.
        // The new state must fill most of a window.
        cool_down_ms: u64 = 4_000, range 0..=3_600_000;
        /// The maximum number of decisions per minute. This limits how often the host is disturbed, not the number of
        /// libvirt calls: a decision changes up to `changes_per_decision` knobs, back and forth while it is tried.
        // A trial takes at least 12 s.
        decisions_per_min: u32 = 5, range 1..=60;
        /// The maximum number of knob changes in one decision. Unless it is lowered, a large host may make 5 for each CPU.
        // About 20 guests of 8 threads, or half a second of libvirt calls.
        changes_per_decision: u32 = 160, range 1..=10_000;
        /// The smallest gain, both predicted and measured, that is worth a change: that of the guests it is for, less what others pay.
        min_gain_pct: f64 = 3.0, range 0.5..=100.0;
        /// A busy guest must keep at least this percentage of the CPU time that its weight entitles it to, and a change is kept
        /// only with 6 points to spare. The weight comes
        /// from the guest's metadata, or else from its original CPU shares: the default shares (1024 on cgroup v1, 100 on
        /// v2) mean a weight of 1024. On v2 shares are whole numbers from 2 to 10000, so weights below 26 all become 2
        /// and weights above 102400 all become 10000.
        floor_pct: f64 = 90.0, range 0.0..=100.0;
        /// How long a kind of change is not retried after its first failure. Doubles with each further failure.
        // A host with nothing to gain sees at most one change a minute.
        backoff_first_ms: u64 = 60_000, range 1_000..=86_400_000;
        /// The longest back-off for ten failures in a row. Each further one doubles it, up to 168 times.
        backoff_max_ms: u64 = 3_600_000, range 1_000..=604_800_000, at_least backoff_first_ms;
        /// How long a guest is left alone after `trimtabctl restore` or `revert`, so that the admin can inspect it.
        after_command_ms: u64 = 60_000, range 0..=86_400_000;
    }
}

impl ArbiterConfig {
    /// The part of its entitlement that a kept change must leave a guest: more than the floor, which noise must not take it below.
    pub(crate) fn kept_part(&self) -> f64 {
        (self.floor_pct / 100.0 + FLOOR_MARGIN).min(1.0)
    }

    /// The most knob changes in one decision on a host with so many CPUs. Clearing a core takes one for every busy vCPU.
    pub fn max_changes(&self, cpus: usize) -> usize {
        let is_lowered = self.changes_per_decision < Self::default().changes_per_decision;
        (self.changes_per_decision as usize).max(if is_lowered { 0 } else { CHANGES_PER_CPU * cpus })
    }
}

// policy/examples/trial_rates prints the error rates behind these defaults.
config_section! {
    /// How a change is measured: in short blocks with and without it.
    TrialConfig at "policy.trial" {
        /// How long the guests' knobs and kinds of load must have been the same before a trial; at least 4 times `sensors.interval_ms`.
        before_ms: u64 = 5_000, range 2_000..=600_000;
        /// How far a trial's first block reaches back if libvirt's statistics are rare; at least 8 intervals.
        // Older samples probably show a different load.
        before_max_ms: u64 = 24_000, range 2_000..=600_000, at_least before_ms;
        /// How long to wait after each switch before measuring; at least 1 interval.
        // Discards one whole tick.
        settle_ms: u64 = 1_500, range 0..=60_000;
        /// How long a change is measured until it is first evaluated, in three blocks; at least 3 intervals. It grows by half for each
        /// further evaluation. The blocks without the change take as long again.
        after_ms: u64 = 6_000, range 2_000..=600_000;
        /// How long it is measured until the last evaluation; at least 8 intervals.
        after_max_ms: u64 = 30_000, range 2_000..=600_000, at_least after_ms;
        /// The one-sided confidence level of a trial, all its evaluations together.
        confidence_pct: f64 = 98.0, range 60.0..=99.9;
        /// The most time for which a kept change is lifted, to see whether it still helps. With 0 it stays unchecked.
        probation_pct: f64 = 3.0, range 0.0..=3.0;
    }
}

config_section! {
    /// How a guest's load is classified.
    IdentifyConfig at "policy.identify" {
        /// The time over which a guest's measurements are averaged; at least 3 times `sensors.interval_ms`.
        window_ms: u64 = 5_000, range 1_000..=600_000;
        /// No rates are computed between two samples that are further apart than this; at least 3 intervals.
        gap_max_ms: u64 = 5_000, range 1_000..=600_000;
        /// A guest counts as waiting for CPUs when it loses more than this percentage of its speed.
        // The same tolerance as the floor's.
        contention_pct: f64 = 10.0, range 1.0..=100.0;
        /// A guest counts as idle when its own work wants less than this percentage of one CPU, until it wants half as much
        /// again. qemu's main thread does not count, and under KVM neither does the time that vCPUs spend outside the guest.
        // The timer ticks and daemons of an idle Linux guest stay below it, even under TCG.
        idle_cpu_pct: f64 = 5.0, range 0.1..=100.0;
        /// A guest counts as doing I/O at this many disk requests per second.
        // More than a file system journal's commits.
        io_min_ops_per_s: f64 = 20.0, range 1.0..=1e6;
        /// A guest also counts as doing I/O at this disk or network throughput.
        io_min_kib_per_s: f64 = 1_024.0, range 1.0..=1e8;
    }
}

config_section! {
    /// When the host is short of memory, the working sets of its guests are protected from its swap (MEMORY.md).
    MemoryConfig at "policy.memory" {
        /// Frees memory ahead of need: the guests' cold pages go to the host's swap or zswap, and idle guests with
        /// `<memballoon autodeflate='on'>` and memory statistics lend what is free inside them.
        // Off, because a guest may need tomorrow what it does not use today.
        reclaim: bool = false;
        /// The host is short of memory while it has less than this percentage available.
        take_below_pct: f64 = 20.0, range 0.0..=100.0;
    }
}

config_section! {
    /// Where the guests' threads run.
    PlacementConfig at "policy.placement" {
        /// On a host with several last-level caches or NUMA nodes, give the busy guests cores, caches and nodes of their own for as
        /// long as they all fit (TUNER.md).
        layout: bool = true;
        /// Let a layout send a guest away from its memory, to a node where it gets caches of its own. The kernel then moves the
        /// memory, so this needs `kernel.numa_balancing` and room on that node. Off, because the guest is slower meanwhile.
        move_memory: bool = false;
        /// On a host with 8 or more CPUs, try setting up to a quarter of them aside for the threads that do the guests'
        /// I/O. This changes every vCPU of every busy guest in one decision, so `policy.arbiter.changes_per_decision`
        /// must allow that many. Off, because the gain has only been simulated.
        service_cores: bool = false;
        /// Also pin guests that belong to a manager, such as OpenStack Nova or Proxmox. These pins are set on the host, so the
        /// manager does not see them, and they stay behind when it migrates the guest.
        pin_managed: bool = true;
    }
}

config_section! {
    /// The links by which guests reach other hosts.
    NetworkConfig at "policy.network" {
        /// The most that any link of the host carries each way, in Mbit/s: a slower hop lies behind its port, or the port is
        /// virtual. With 0 each port's own speed counts.
        link_mbit_per_s: f64 = 0.0, range 0.0..=1e7;
        /// Try limits by weight on the guests that fill a link while others wait for it. Off, because libvirt then removes every other
        /// qdisc and tc filter from those guests' tap devices, which Trimtab cannot see.
        share: bool = false;
    }
}

/// What a final stop of the daemon does with the knobs that it holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnStop {
    /// Restore their original values.
    #[default]
    Restore,
    /// Keep those that may outlive the daemon.
    Keep,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        assert_eq!(PolicyConfig::default().violations(), []);
    }

    #[test]
    fn every_error_names_key_and_range() {
        let mut config = PolicyConfig::default();
        config.trial.after_ms = 100;
        config.arbiter.min_gain_pct = f64::NAN;
        config.trial.before_max_ms = 3_000;
        let errors = config.violations();
        let text: Vec<String> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(
            text,
            [
                "policy.arbiter.min_gain_pct: NaN is outside 0.5..=100",
                "policy.trial.before_max_ms: 3000 is less than policy.trial.before_ms = 5000",
                "policy.trial.after_ms: 100 is outside 2000..=600000",
            ]
        );
        assert_eq!(errors[1].other.as_deref(), Some("policy.trial.before_ms"));
    }

    #[test]
    fn unknown_keys_are_refused() {
        let error = serde_json::from_str::<PolicyConfig>(r#"{"trial":{"after":3}}"#).unwrap_err();
        assert!(error.to_string().contains("unknown field `after`"), "{error}");
    }
}
