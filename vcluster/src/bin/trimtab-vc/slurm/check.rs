//! Compares Slurm's running configuration with what virtual nodes need, and generates wrappers for the site's own hooks.

use super::conf::{AtSite, REQUIRED_OPTION, SETTINGS, Setting};
use super::live::{LiveConfig, Version};
use super::{PARTITION, PROGRAMS, field};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_cli::shell::quote;

/// A setting that differs from what virtual nodes need or would benefit from.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    pub(crate) setting: String,
    pub(crate) present: Option<String>,
    pub(crate) wanted: String,
    /// The consequence of leaving it as it is.
    pub(crate) without: String,
    /// Whether the change is required, either for virtual nodes to work or to protect other nodes.
    pub(crate) is_needed: bool,
}

impl Finding {
    fn needed(setting: &str, present: Option<&str>, wanted: &str, without: &str) -> Self {
        let (setting, present) = (setting.to_owned(), present.map(str::to_owned));
        Self { setting, present, wanted: wanted.to_owned(), without: without.to_owned(), is_needed: true }
    }
}

/// A partition as slurmctld has it.
#[derive(Default)]
pub(crate) struct Partition {
    nodes: BTreeSet<String>,
    /// Its own SuspendTime, unless that is `GLOBAL` or `INFINITE`.
    suspend_s: Option<u32>,
}

impl Partition {
    /// From a line of `scontrol -o show partitions` and its expanded host list.
    pub(crate) fn new(line: &str, nodes: Vec<String>) -> Self {
        let suspend_s = field(line, "SuspendTime").and_then(|time| time.parse().ok());
        Self { nodes: nodes.into_iter().collect(), suspend_s }
    }

    pub(crate) fn contains(&self, node: &str) -> bool {
        self.nodes.contains(node)
    }
}

/// Partitions by name.
pub(crate) type Partitions = BTreeMap<String, Partition>;

/// All findings, required ones first. `is_wrapper(site, ours)` tells whether the site's program calls ours.
pub(crate) fn findings(
    present: &LiveConfig,
    version: Version,
    partitions: &Partitions,
    is_wrapper: impl Fn(&str, &str) -> bool,
) -> Vec<Finding> {
    let mut all: Vec<Finding> =
        SETTINGS.iter().filter_map(|one| finding(present, version, one, &is_wrapper)).collect();
    all.extend(check_tree_width(present, version));
    all.extend(check_suspend_times(present, partitions));
    if let Some(Partition { nodes: own, .. }) = partitions.get(PARTITION) {
        for (name, Partition { nodes, .. }) in
            partitions.iter().filter(|(name, it)| *name != PARTITION && !it.nodes.is_disjoint(own))
        {
            let wanted = nodes.difference(own).cloned().collect::<Vec<_>>().join(",");
            let setting = format!("PartitionName={name} Nodes");
            all.push(Finding::needed(
                &setting,
                Some("includes ours"),
                &wanted,
                "its jobs start virtual nodes",
            ));
        }
        // The output of --alone, or of an older version, is installed at a site with other nodes.
        let has_others = partitions.values().any(|it| !it.nodes.is_subset(own));
        if has_others && present.has_no_other_provider() && present.suspends_all() {
            let (wanted, without) = ("unset: run slurm-conf without --alone", "physical nodes are suspended");
            all.push(Finding::needed("SuspendTime", present.get("SuspendTime"), wanted, without));
        }
    } else {
        // Including trimtab.conf will supply the settings that are still unset.
        all.retain(|finding| !finding.is_needed || finding.present.is_some());
        all.push(Finding::needed("Include", None, "trimtab.conf", "Slurm has no virtual nodes"));
    }
    all.sort_by_key(|finding| !finding.is_needed);
    all
}

fn finding(
    present: &LiveConfig,
    version: Version,
    setting: &Setting,
    is_wrapper: &impl Fn(&str, &str) -> bool,
) -> Option<Finding> {
    let value = setting.for_site(version, present);
    let now = present.get(setting.name);
    let is_program = value.starts_with(PROGRAMS);
    let missing: Vec<&str> = value.split(',').filter(|option| !present.has(setting.name, option)).collect();
    let is_there = match now {
        Some(now) if is_program => now == value || is_wrapper(now, &value),
        _ => missing.is_empty(),
    };
    if value.is_empty() || setting.at_site == AtSite::Omit || is_there {
        return None;
    }
    let name = value.rsplit('/').next().unwrap_or_default();
    let wanted = match now {
        Some(_) if is_program => {
            format!("a program that calls both: trimtab-vc slurm-check --wrapper {name}")
        }
        Some(now) => format!("{now},{}", missing.join(",")),
        None => missing.join(","),
    };
    let is_needed =
        setting.at_site == AtSite::WriteIfUnset && (is_program || missing.contains(&REQUIRED_OPTION));
    let without =
        if setting.without.is_empty() { "virtual nodes never start, or never end" } else { setting.without };
    Some(Finding { is_needed, ..Finding::needed(setting.name, now, &wanted, without) })
}

/// A SuspendTime on one of the site's partitions would hand its nodes to our SuspendProgram, which cannot bring them back.
fn check_suspend_times(present: &LiveConfig, partitions: &Partitions) -> impl Iterator<Item = Finding> {
    let others = partitions.iter().filter(|(name, _)| *name != PARTITION && present.has_no_other_provider());
    others.filter_map(|(name, partition)| {
        let (setting, time) = (format!("PartitionName={name} SuspendTime"), partition.suspend_s?.to_string());
        Some(Finding::needed(&setting, Some(&time), "unset", "physical nodes are suspended"))
    })
}

/// Before 23.11, nodes forward messages by name (`src/common/forward.c`), and a physical node cannot resolve a virtual one.
fn check_tree_width(present: &LiveConfig, version: Version) -> Option<Finding> {
    let (width, nodes) = (present.number("TreeWidth")?, present.number("MaxNodeCount")?);
    let without = "messages relayed by other nodes get lost";
    let finding = Finding::needed("TreeWidth", present.get("TreeWidth"), &nodes.to_string(), without);
    (version < (23, 11) && nodes > width).then_some(finding)
}

/// A shell script that passes our partition's nodes to our hook `name` and all others to `site`. If none of ours are involved, `site`
/// is called exactly as Slurm would call it.
pub(crate) fn wrapper(name: &str, site: &str) -> String {
    let site = quote(site);
    if name == "ready" {
        // A prolog gets no node list: the site's runs for every job, and ours waits for virtual nodes only.
        return format!("#!/bin/sh\n{site} || exit\n[ ! -x {PROGRAMS}/ready ] || exec {PROGRAMS}/ready\n");
    }
    format!(
        r#"#!/bin/sh
# For slurm.conf: virtual nodes go to Trimtab, all others to the site's own program. Keeps working after Trimtab is removed.
site={site} ours={PROGRAMS}/{name}
until all=$(scontrol -a -o show partitions); do sleep 1; done      # slurmctld may be restarting
virtual=$(echo "$all" | sed -nE 's/^PartitionName={PARTITION} .* Nodes=([^ (]+) .*/\1/p')
[ -z "$virtual" ] || virtual=$(scontrol show hostnames "$virtual")
mine= others=
for node in $(scontrol show hostnames "$1"); do
    if echo "$virtual" | grep -qxF "$node"; then mine=$mine,$node; else others=$others,$node; fi
done
[ -n "$mine" ] || exec "$site" "$@"
if [ -x "$ours" ]; then "$ours" "${{mine#,}}" & fi
if [ -n "$others" ]; then shift; unset SLURM_RESUME_FILE; "$site" "${{others#,}}" "$@"; fi      # that file names all nodes
status=$?; wait; exit $status
"#
    )
}

#[cfg(test)]
mod tests {
    use super::super::live::version;
    use super::*;

    fn partitions(all: &[(&str, &[&str])]) -> Partitions {
        let nodes = |nodes: &[&str]| nodes.iter().map(|node| (*node).to_owned()).collect();
        all.iter().map(|(name, list)| ((*name).to_owned(), Partition::new("", nodes(list)))).collect()
    }

    #[test]
    fn a_version_is_read() {
        assert_eq!(version("slurm-wlm 22.05.8\n"), Some((22, 5)));
        assert_eq!(version("slurm 24.11.5"), Some((24, 11)));
        assert_eq!(version(""), None);
    }

    #[test]
    fn an_indexed_prolog_is_read() {
        assert_eq!(LiveConfig::parse("PrologSlurmctld[0] = /opt/p").get("PrologSlurmctld"), Some("/opt/p"));
    }

    #[test]
    fn the_wrapper_sends_each_node_to_its_program() {
        let scontrol = "scontrol() { [ $1 = show ] && echo $3 | tr , '\\n' ||
            echo 'PartitionName=virtual AllocNodes=ALL Nodes=mpi1,mpi2 State=UP'; }\n";
        let script = scontrol.to_owned()
            + &wrapper("resume", "echo").replace(&format!("{PROGRAMS}/resume"), "/bin/echo");
        // Only the site's program gets the second argument.
        for (nodes, expected) in [
            ("cn1", &["cn1 site"][..]),
            ("mpi1,mpi2", &["mpi1,mpi2"]),
            ("mpi,mpi2,cn1", &["mpi,cn1 site", "mpi2"]),
        ] {
            let output =
                std::process::Command::new("sh").args(["-c", &script, "sh", nodes, "site"]).output().unwrap();
            let calls = String::from_utf8(output.stdout).unwrap();
            assert_eq!(calls.lines().collect::<BTreeSet<_>>(), expected.iter().copied().collect());
        }
    }

    #[test]
    fn findings_show_present_and_wanted_values() {
        let reply = "SlurmctldParameters = cloud_dns\nResumeProgram = /opt/on\nSuspendProgram = /opt/both\n\
                    SchedulerParameters = BF_interval=60\nPrivateData = jobs\nTreeWidth = 50\nMaxNodeCount = 60\n";
        let present = LiveConfig::parse(reply);
        let sites = partitions(&[("debug", &["cn1", "mpi1"]), (PARTITION, &["mpi1"]), ("long", &["cn1"])]);
        let all = findings(&present, (22, 5), &sites, |own, _| own == "/opt/both");
        let needed: Vec<(&str, &str)> = all
            .iter()
            .filter(|one| one.is_needed)
            .map(|one| (one.setting.as_str(), one.wanted.as_str()))
            .collect();
        assert_eq!(
            needed,
            [
                ("SlurmctldParameters", "cloud_dns,enable_configless"),
                ("ResumeProgram", "a program that calls both: trimtab-vc slurm-check --wrapper resume"),
                ("ResumeFailProgram", "/usr/libexec/trimtab-vc/fail"),
                ("PrologSlurmctld", "/usr/libexec/trimtab-vc/ready"),
                ("TreeWidth", "60"),
                ("PartitionName=debug Nodes", "cn1"),
            ]
        );
        let helps = all.iter().find(|one| one.setting == "SchedulerParameters").unwrap();
        assert_eq!(helps.wanted, "BF_interval=60,batch_sched_delay=0,sched_interval=5");
        assert!(all.iter().all(|one| one.setting != "SlurmdTimeout"), "{all:?}");
    }

    #[test]
    fn a_partitions_suspend_time_is_flagged_unless_the_site_has_its_own_program() {
        let ours = "/usr/libexec/trimtab-vc/suspend";
        for (program, name, time, is_flagged) in [
            (ours, "batch", "600", true),
            ("(null)", "batch", "0", true),
            (ours, "batch", "GLOBAL", false),
            (ours, "batch", "INFINITE", false),
            (ours, PARTITION, "300", false),
            ("/opt/off", "cloud", "600", false),
        ] {
            let partition = Partition::new(&format!("SuspendTimeout=5 SuspendTime={time}"), Vec::new());
            let present = LiveConfig::parse(&format!("SuspendProgram = {program}"));
            let all = findings(&present, (24, 11), &[(name.to_owned(), partition)].into(), |_, _| false);
            let found = all.iter().any(|it| it.is_needed && it.setting.ends_with(" SuspendTime"));
            assert_eq!(found, is_flagged, "{program} {name} {time}");
        }
    }

    #[test]
    fn a_global_suspend_time_is_flagged_if_there_are_physical_nodes() {
        let present =
            LiveConfig::parse("SuspendProgram = /usr/libexec/trimtab-vc/suspend\nSuspendTime = 300 sec");
        let is_flagged = |all: Partitions| {
            findings(&present, (24, 11), &all, |_, _| false)
                .iter()
                .any(|finding| finding.setting == "SuspendTime")
        };
        assert!(is_flagged(partitions(&[("debug", &["cn1"]), (PARTITION, &["mpi1"])])));
        assert!(!is_flagged(partitions(&[(PARTITION, &["mpi1"])])));
    }
}
