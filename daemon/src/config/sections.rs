//! The daemon's configuration sections. A key's name ends with its unit.

use super::error::ConfigError;
use super::layers::Fragment;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::str::FromStr as _;
use trimtab_base::config_section;
use trimtab_base::section::check_absolute;
use trimtab_cluster::config::{ClusterSection, HealthSection};
use trimtab_cluster::power::PowerConfig;
use trimtab_store::Options;
use trimtab_tuner::config::{KeyDoc, PolicyConfig, Violation};
use trimtab_tuner::rules::Rules;

/// The complete configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// What Trimtab may do and when.
    pub policy: PolicyConfig,
    /// How libvirt is reached.
    pub libvirt: LibvirtSection,
    /// The journal.
    pub store: StoreSection,
    /// What is measured how often.
    pub sensors: SensorsSection,
    /// The API of the daemon.
    pub dbus: DbusSection,
    /// The other hosts.
    pub cluster: ClusterSection,
    /// Signs of failing hardware.
    pub health: HealthSection,
    /// Switching hosts off.
    pub power: PowerConfig,
    /// The admin's rules by name, `[rule.NAME]`.
    #[serde(rename = "rule", skip_serializing_if = "Rules::is_empty")]
    pub rules: Rules,
    /// The source files, in merge order.
    #[serde(skip)]
    pub sources: Vec<PathBuf>,
    /// The entries of `config.d` and `rules.d` that are not read.
    #[serde(skip)]
    pub skipped: Vec<PathBuf>,
    /// The changed keys that take effect only after a restart.
    #[serde(skip)]
    pub waiting: Vec<String>,
}

config_section! {
    /// The connection to libvirt.
    LibvirtSection at "libvirt" {
        /// The bus of libvirt-dbus: "system", "session" or a D-Bus address. If unset, the daemon's own bus.
        bus: Option<String> = None, check |bus: &Option<String>| check_bus(bus.as_ref()?), example "system";
        /// The D-Bus object of the libvirt connection.
        path: String = "/org/libvirt/QEMU".to_owned(), check check_object_path;
        /// The maximum number of calls in flight. Must be less than the `--threads` of libvirt-dbus, which defaults to 4.
        calls: u32 = 3, range 1..=64;
        /// The timeout of a query about one guest. With each of these timeouts, a call may first wait just as long for
        /// a free slot.
        // Four times what a loaded host was seen to take.
        read_timeout_ms: u64 = 2_000, range 100..=60_000;
        /// The timeout for the statistics of all guests. Each guest adds 10 ms.
        // A later answer would miss the sample anyway.
        bulk_timeout_ms: u64 = 750, range 100..=60_000;
        /// The timeout for setting one knob. libvirt itself gives up after 30 s.
        // A change must not take effect after it was reported as failed.
        write_timeout_ms: u64 = 35_000, range 1_000..=120_000;
    }
}

config_section! {
    /// The journal.
    StoreSection at "store" {
        /// The journal's directory. If unset, `$STATE_DIRECTORY` from systemd, or else /var/lib/trimtab; for a session
        /// daemon, `$XDG_STATE_HOME/trimtab`.
        state_dir: Option<PathBuf> = None, check |dir: &Option<PathBuf>| check_absolute(dir.as_ref()?), example "/var/lib/trimtab";
        /// The maximum total size of the journal's files. The default holds a month of 3 guests, or a day of 100.
        max_size_mib: u64 = 64, range 8..=65_536;
        /// How long samples are kept.
        samples_days: u32 = 30, range 1..=3_650;
        /// How long closed decisions and notes are kept. The newest 100 decisions are always kept.
        decisions_days: u32 = 365, range 1..=3_650;
        /// How often a sample of each guest is stored.
        // Often enough to see a trial.
        sample_every_s: u32 = 5, range 1..=3_600;
    }
}

impl StoreSection {
    /// Options of the journal in `state_dir`; `runtime_dir` is where schema 4 kept a part of it.
    pub fn options(&self, state_dir: &Path, runtime_dir: Option<&Path>) -> Options {
        Options {
            legacy_dir: runtime_dir.map(Path::to_owned),
            max_bytes: self.max_size_mib << 20,
            samples_days: self.samples_days,
            decisions_days: self.decisions_days,
            ..Options::new(state_dir)
        }
    }
}

config_section! {
    /// What is measured, and how often.
    SensorsSection at "sensors" {
        /// The time between two samples. Times in `[policy.trial]` and `[policy.identify]` that are too short for it are
        /// raised; `trimtabd --check-config` names them.
        interval_ms: u64 = 1_000, range 250..=10_000;
        /// Use perf events if the host has them.
        perf: bool = true;
        /// Use the privileged helper. Without it there are no perf events and no reservations for gangs, and qemu's own threads may
        /// stay pinned after a restore.
        helper: bool = true;
        /// Have the helper measure the guests' working sets. It uses the kernel's DAMON, which no other program can start meanwhile.
        working_sets: bool = true;
        /// Watch for signs of failing hardware, and run the health checks.
        health: bool = true;
    }
}

config_section! {
    /// The daemon's API.
    DbusSection at "dbus" {
        /// The bus on which `org.trimtab1` is offered: "system", "session" or a D-Bus address.
        bus: String = "system".to_owned(), check check_bus;
        /// Without polkit, only root and the members of this group may make changes.
        group: String = "trimtab".to_owned(), check check_group;
    }
}

impl Config {
    /// The documentation of every section and key, in the order of the packaged file.
    pub fn docs() -> Vec<KeyDoc> {
        let sections = [
            PolicyConfig::docs(),
            LibvirtSection::docs(),
            StoreSection::docs(),
            SensorsSection::docs(),
            DbusSection::docs(),
            ClusterSection::docs(),
            HealthSection::docs(),
            PowerConfig::docs(),
        ];
        sections.concat()
    }

    /// Every invalid value.
    pub(super) fn violations(&self) -> Vec<Violation> {
        let mut found = [
            self.libvirt.violations(),
            self.store.violations(),
            self.cluster.violations(),
            self.health.violations(),
            self.power.violations(),
            self.sensors.violations(),
            self.dbus.violations(),
            self.policy.violations(),
        ]
        .concat();
        for (name, rule) in &self.rules {
            let whole = format!("rule.{name}");
            found.extend(rule.problems().into_iter().map(|problem| Violation {
                key: problem.key.map_or_else(|| whole.clone(), |key| format!("{whole}.{key}")),
                // Check for missing keys only after merging, since another file may supply them.
                other: problem.key.is_none().then(|| whole.clone()),
                text: problem.text,
            }));
        }
        found
    }
}

fn check_bus(text: &str) -> Option<String> {
    let is_bus = matches!(text, "system" | "session") || zbus::Address::from_str(text).is_ok();
    (!is_bus).then(|| {
        format!("'{text}' is not a bus: system, session or a D-Bus address such as unix:path=/run/x")
    })
}

fn check_object_path(path: &str) -> Option<String> {
    zbus::ObjectPath::try_from(path).is_err().then(|| format!("'{path}' is not a D-Bus object path"))
}

fn check_group(name: &str) -> Option<String> {
    (name.is_empty() || name.contains([':', '\0', '\n']))
        .then(|| format!("'{}' is not a group name", name.escape_debug()))
}

/// Parses one fragment on its own, with defaults for the keys that it omits.
///
/// # Errors
/// The first unknown key or wrong type.
pub(super) fn parse(fragment: &Fragment) -> Result<Config, Vec<ConfigError>> {
    fragment.parse().map_err(|error| vec![error])
}
