//! Detects other tuners on this host: sched_ext schedulers, numad and tuned.

use super::SensorsConfig;
use std::collections::BTreeSet;
use std::path::Path;
use trimtab_tuner::tuners::Tuner;

/// Where tuned looks for a profile, the admin's directories first. Since tuned 2.23 they end with `profiles`.
const PROFILE_DIRS: [&str; 4] =
    ["etc/tuned/profiles", "etc/tuned", "usr/lib/tuned/profiles", "usr/lib/tuned"];
/// The most profiles that are read. Stock profiles are made of a handful.
const PROFILES_MAX: usize = 32;

/// The tuners that are currently active.
pub(super) fn find(config: &SensorsConfig) -> Vec<Tuner> {
    let read = |path: &Path| Some(std::fs::read_to_string(path).ok()?.trim().to_owned());
    // With `switch_all` 0, the scheduler only handles threads that opt in.
    let scheduler = || {
        let dir = config.sys_root.join("kernel/sched_ext");
        let is_on = read(&dir.join("state"))? == "enabled" && read(&dir.join("switch_all"))? != "0";
        read(&dir.join("root/ops")).filter(|_| is_on).map(Tuner::Scheduler)
    };
    // The pid file may be stale.
    let runs = |name: &str, pid_file: &str| {
        let pid = read(&config.root.join(pid_file)).filter(|pid| !pid.is_empty() && !pid.contains('/'));
        let comm = pid.and_then(|pid| read(&config.proc_root.join(pid).join("comm")));
        comm.is_some_and(|comm| comm == name)
    };
    let numad = runs("numad", "run/numad.pid").then_some(Tuner::Numad);
    let tuned = runs("tuned", "run/tuned/tuned.pid").then(|| {
        tuned_with(&config.root, &read(&config.root.join("etc/tuned/active_profile")).unwrap_or_default())
    });
    scheduler().into_iter().chain(numad).chain(tuned).collect()
}

/// tuned with its active profiles. The policy goes by their names, so one that hides what it does is likened to a stock profile.
fn tuned_with(root: &Path, active: &str) -> Tuner {
    let named = Tuner::Tuned(active.to_owned());
    if named.places_threads().is_none() && isolates_cores(root, active) {
        Tuner::Tuned(format!("{active}, which isolates cores like cpu-partitioning"))
    } else {
        named
    }
}

/// Whether one of these profiles, or one that they include, sets `isolated_cores`. tuned's variables are not expanded.
fn isolates_cores(root: &Path, active: &str) -> bool {
    let mut names: Vec<String> = active.split_whitespace().map(str::to_owned).collect();
    let mut seen = BTreeSet::new();
    while let Some(name) = names.pop().filter(|_| seen.len() < PROFILES_MAX) {
        // As in tuned, no file is read twice, so a profile can include the stock profile of its own name.
        let files = PROFILE_DIRS.map(|dir| root.join(dir).join(&name).join("tuned.conf"));
        let Some(file) = files.into_iter().find(|it| !seen.contains(it) && it.is_file()) else { continue };
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        seen.insert(file);
        for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
            match key.trim() {
                "isolated_cores" if !value.trim().is_empty() => return true,
                "include" => {
                    // A `-` marks a profile that may be missing, and a path names a file of variables.
                    let included = value.split([',', ';']).map(|it| it.trim().trim_start_matches('-'));
                    names.extend(included.filter(|it| !it.contains('/')).map(str::to_owned));
                }
                _ => {}
            }
        }
    }
    false
}
