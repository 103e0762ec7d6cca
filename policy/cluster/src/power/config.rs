//! The section `[power]`.

use trimtab_base::config_section;
use trimtab_base::mode::Mode;

/// A shortage counts after this time. A host's memory is unknown for a moment whenever a guest arrives.
pub(super) const SHORT_S: f64 = 8.0;

config_section! {
    /// Switching off hosts that the cluster does not need (POWER.md). Use the same reserve on all hosts.
    PowerConfig at "power" {
        /// "observe" shows whether this host is needed, "advise" also records it and allows `trimtabctl power test`,
        /// "enforce" empties the host and switches it off. In every mode it wakes other hosts.
        mode: Mode = Mode::Observe;
        /// Never switch this host off, for example because it serves storage or runs slurmctld.
        keep: bool = false;
        /// The time over which the cluster's load must leave room before a host goes off.
        window_s: u32 = 2_400, range 5..=86_400;
        /// The capacity of this many hosts stays on beyond what the load needs.
        reserve_hosts: u32 = 1, range 0..=1_000;
        /// The share of the remaining CPUs that stays free.
        reserve_cpu_pct: f64 = 25.0, range 5.0..=90.0;
        /// The share of the remaining memory that stays free.
        reserve_memory_pct: f64 = 15.0, range 10.0..=90.0;
        /// A program and its arguments that switch a host on, in addition to Wake-on-LAN. `{host}` is that host's name and
        /// `{short}` its first label. Every user can read this, so it must not contain a password.
        wake_command: Vec<String> = Vec::new();
        /// A host that is not back after this time is reported, and another is woken.
        wake_timeout_s: u32 = 900, range 10..=7_200;
    }
}
