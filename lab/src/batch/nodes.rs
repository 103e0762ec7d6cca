//! The nodes of a batch: connects to them, checks their tools, starts the profilers, and reconnects when one is lost.

use super::attempt::Runner;
use super::processes::{BatchError, Job, Role};
use crate::failure::Failure;
use crate::remote::Stop;
use crate::spec::{Experiment, Node};
use crate::store::{self, Broken};
use crate::{knobs, overhead, plan};
use indexmap::{IndexMap, IndexSet};
use std::path::Path;
use std::time::Duration;
use trimtab_cli::shell::quote;

/// How long to wait for a lost node: a server takes minutes to boot.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(300);

/// Stands for "before any arm": guests that only some arms use are connected later.
const NO_ARM: &str = "";

/// Prints facts about a node, and which of the programs in `TOOLS` are missing.
const FACTS: &str = r#"echo "kernel=$(uname -sr)"; echo "machine=$(uname -m)"; echo "cpus=$(grep -c ^processor /proc/cpuinfo)"
echo "cpu=$(sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -n 1)"
echo "memory_kib=$(sed -n 's/^MemTotal: *\([0-9]*\).*/\1/p' /proc/meminfo)"
grep -q '^flags.* hypervisor' /proc/cpuinfo && echo "virtual=yes" || echo "virtual=no"
echo "flags=$(sed -n -E 's/^(flags|Features)[^:]*: //p' /proc/cpuinfo | head -n 1)"
echo "sockets=$(sort -u /sys/devices/system/cpu/cpu*/topology/physical_package_id 2>/dev/null | wc -l)"
echo "numa_nodes=$(ls /sys/devices/system/node 2>/dev/null | grep -c '^node[0-9]')"
echo "thp=$(sed 's/.*\[\(.*\)\].*/\1/' /sys/kernel/mm/transparent_hugepage/enabled 2>/dev/null)"
echo "clocksource=$(cat /sys/devices/system/clocksource/clocksource0/current_clocksource 2>/dev/null)"
for tool in TOOLS; do command -v "$tool" >/dev/null || echo "missing=$tool"; done"#;

/// Facts that a node reported about itself.
pub(crate) type Facts = IndexMap<String, String>;

/// Connects to all nodes, stores their facts, and starts the profilers.
pub(super) fn prepare(runner: &mut Runner<'_>) -> Result<(), BatchError> {
    let nodes = runner.nodes_of(NO_ARM);
    fail_if_any(&reach(runner, &nodes, Duration::ZERO)?)?;
    let mut facts = facts(runner)?;
    fail_if_any(&missing(&facts))?;
    if runner.experiment.file.overhead.is_some() {
        // None of trimtabd's knobs may be taken for the admin's.
        let pause = runner.hosts().iter().map(|host| (host.name.clone(), knobs::pause_daemon())).collect();
        runner.on_hosts(pause, None)?;
        fail_if_any(&add_facts_from_hosts(runner, &mut facts)?)?;
        add_checkups(runner, &mut facts)?;
    }
    let (batch, nodes) = (runner.batch, runner.experiment.nodes.clone());
    runner.writer.run(move |store| {
        let mut insert = store.prepare_cached("INSERT OR REPLACE INTO node VALUES (?1, ?2, ?3, ?4, ?5)")?;
        for node in nodes {
            let facts = facts.get(&node.name).and_then(|facts| serde_json::to_string(facts).ok());
            let domain = node.host.is_some().then_some(node.domain);
            insert.execute((batch, node.name, node.host, domain, facts))?;
        }
        Ok(())
    });
    profilers(runner.experiment).into_iter().for_each(|job| runner.processes.profile_when_up(job));
    Ok(())
}

/// Asks the hosts about their guests. Returns a line for each guest that its host does not show.
fn add_facts_from_hosts(
    runner: &mut Runner<'_>,
    facts: &mut IndexMap<String, Facts>,
) -> Result<Vec<String>, BatchError> {
    let mut unknown = Vec::new();
    for guest in &runner.experiment.nodes {
        let Some(host) = guest.host.clone().filter(|host| facts.contains_key(host)) else { continue };
        let job = Job {
            node: host.clone(),
            role: Role::Facts,
            run: None,
            tool: None,
            command: overhead::script(guest),
        };
        let told = ask(runner, vec![job])?.swap_remove(&host).unwrap_or_default();
        if !told.contains_key("type") {
            unknown.push(format!(
                "virsh on {host} shows no guest {}: check its `domain`, and that virsh reaches qemu:///system as this user",
                guest.domain
            ));
        }
        facts.entry(guest.name.clone()).or_default().extend(told);
    }
    Ok(unknown)
}

/// Runs `trimtabctl checkup` on the hosts that have it, and gives each guest the findings that concern it.
fn add_checkups(runner: &mut Runner<'_>, facts: &mut IndexMap<String, Facts>) -> Result<(), BatchError> {
    let job = |host: &&Node| {
        let command = overhead::checkup::SCRIPT.to_owned();
        Job { node: host.name.clone(), role: Role::Facts, run: None, tool: None, command }
    };
    let jobs = runner.hosts().iter().map(job).collect();
    for (host, told) in ask(runner, jobs)? {
        let Some(report) = told.get("checkup").and_then(|text| serde_json::from_str(text).ok()) else {
            continue;
        };
        for guest in runner.experiment.nodes.iter().filter(|node| node.host.as_ref() == Some(&host)) {
            let advice = overhead::checkup::advice_for(guest, &report);
            facts.entry(guest.name.clone()).or_default().extend(advice.map(|it| ("advice".to_owned(), it)));
        }
    }
    Ok(())
}

/// A job for each profiler on each of its nodes.
fn profilers(experiment: &Experiment) -> Vec<Job> {
    let mut jobs = Vec::new();
    for (name, profile) in &experiment.file.profile {
        let known = || crate::tools::find(name)?.command(profile.every, &profile.events);
        let command = profile.command.clone().or_else(known).unwrap_or_default();
        let on = profile.on.as_ref().map(|on| experiment.pick(on));
        for node in on.unwrap_or_else(|| experiment.nodes.iter().collect()) {
            let (node, tool) = (node.name.clone(), Some(name.clone()));
            jobs.push(Job { node, role: Role::Profiler, run: None, tool, command: command.clone() });
        }
    }
    jobs
}

/// The programs that nodes lack, a line each.
fn missing(facts: &IndexMap<String, Facts>) -> Vec<String> {
    facts
        .iter()
        .filter_map(|(node, facts)| Some(format!("{node} has no {}", facts.get("missing")?)))
        .collect()
}

/// Connects to nodes, some of which may still be booting.
pub(super) fn bring_up(runner: &mut Runner<'_>, nodes: &[&Node]) -> Result<(), BatchError> {
    fail_if_any(&reach(runner, nodes, RECONNECT_TIMEOUT)?)
}

/// Turns a non-empty list of problems into an error.
pub(super) fn fail_if_any(problems: &[String]) -> Result<(), BatchError> {
    if problems.is_empty() { Ok(()) } else { Err(BatchError::Node(problems.join("\n"))) }
}

/// Connects to the nodes, and returns a message for each one that cannot be reached.
pub(super) fn reach(
    runner: &mut Runner<'_>,
    nodes: &[&Node],
    timeout: Duration,
) -> Result<Vec<String>, Stop> {
    let nodes: Vec<(String, String)> =
        nodes.iter().map(|node| (node.name.clone(), knobs::restore_host())).collect();
    runner.processes.bring_up(&nodes, timeout)
}

/// What would prevent the runs: nodes that do not answer, missing programs.
pub(super) fn problems(runner: &mut Runner<'_>) -> Result<Vec<String>, BatchError> {
    let nodes = runner.nodes_of(NO_ARM);
    let mut problems = reach(runner, &nodes, Duration::ZERO)?;
    let mut facts = facts(runner)?;
    problems.extend(missing(&facts));
    if runner.experiment.file.overhead.is_some() {
        problems.extend(add_facts_from_hosts(runner, &mut facts)?);
    }
    Ok(problems)
}

/// Restores everything on the hosts. A host that cannot be reached is an error, since its state is unknown.
pub(super) fn restore(runner: &mut Runner<'_>) -> Result<(), BatchError> {
    let hosts = runner.hosts();
    let nodes: Vec<(String, String)> = hosts.iter().map(|host| (host.name.clone(), String::new())).collect();
    fail_if_any(&runner.processes.bring_up(&nodes, Duration::ZERO)?)?;
    let scripts = hosts.iter().map(|host| (host.name.clone(), knobs::restore_host())).collect();
    runner.on_hosts(scripts, None)
}

/// Asks every node for its facts.
pub(super) fn facts(runner: &mut Runner<'_>) -> Result<IndexMap<String, Facts>, BatchError> {
    let tools = tools(runner.experiment);
    let job = |node: &Node| {
        let tools: Vec<String> =
            tools.get(&node.name).into_iter().flatten().map(|tool| quote(tool)).collect();
        let command = FACTS.replace("TOOLS", &tools.join(" "));
        Job { node: node.name.clone(), role: Role::Facts, run: None, tool: None, command }
    };
    let is_up = |node: &&Node| runner.processes.remotes.is_up(&node.name);
    let jobs: Vec<Job> = runner.experiment.nodes.iter().filter(is_up).map(job).collect();
    ask(runner, jobs)
}

/// Runs jobs that print facts, at most one on a node.
fn ask(runner: &mut Runner<'_>, jobs: Vec<Job>) -> Result<IndexMap<String, Facts>, BatchError> {
    let processes = runner.processes.run_all(jobs, Duration::from_secs(30))?;
    runner.writer.flush().map_err(|_| BatchError::Stop(Stop::StoreBroken))?;
    let mut facts = IndexMap::new();
    for process in processes {
        let reported =
            read_facts(&runner.store, process.id).map_err(|error| BatchError::Node(error.to_string()))?;
        facts.insert(process.job.node, reported);
    }
    Ok(facts)
}

fn read_facts(store: &rusqlite::Connection, process: i64) -> rusqlite::Result<Facts> {
    let mut facts = Facts::new();
    for (.., line) in crate::records::lines(store, process, 1, i64::MAX)? {
        if let Some((name, value)) = line.split_once('=') {
            let several = facts.entry(name.to_owned()).or_default();
            *several = format!("{several} {value}").trim().to_owned();
        }
    }
    Ok(facts)
}

/// The programs that an experiment needs, by node: the first word of each command.
fn tools(experiment: &Experiment) -> IndexMap<String, IndexSet<String>> {
    let mut tools: IndexMap<String, IndexSet<String>> = IndexMap::new();
    let mut need = |node: &str, command: &str| {
        // Skips `NAME=value` before a command; anything more complicated is not checked.
        let is_plain = |word: &&str| word.chars().all(|c| c.is_ascii_alphanumeric() || "_-+./=".contains(c));
        let mut words = command.split_whitespace().take_while(|word| is_plain(&word.trim_end_matches(';')));
        let first = words.find(|word| !word.contains('=') && *word != "exec" && *word != "while");
        if let Some(first) = first.map(|word| word.trim_end_matches(';')) {
            tools.entry(node.to_owned()).or_default().insert(first.to_owned());
        }
    };
    for arm in plan::arms(experiment) {
        for params in plan::combinations(experiment) {
            for load in
                plan::loads(experiment, arm, &plan::setting(experiment, arm), &params).unwrap_or_default()
            {
                for command in
                    [Some(&load.command), load.before.as_ref(), load.after.as_ref()].into_iter().flatten()
                {
                    // `before` may build a program that is called by its path.
                    if load.before.is_none() || !command.trim_start().starts_with(['/', '.']) {
                        need(&load.node, command);
                    }
                }
            }
        }
    }
    let guests = experiment.nodes.iter().filter_map(|node| node.host.as_deref());
    for host in guests.collect::<IndexSet<_>>() {
        for arm in experiment.file.arms.values() {
            if arm.nodes.is_some() || !arm.knobs.is_empty() || experiment.file.overhead.is_some() {
                need(host, "virsh");
            }
            if arm.trimtabd.is_some() {
                need(host, "trimtabctl");
            }
        }
    }
    profilers(experiment).iter().for_each(|job| need(&job.node, &job.command));
    tools
}

/// The head node's disk is full, or the store failed otherwise.
pub(super) fn store_failure(path: &Path, runner: &Runner<'_>, broken: &Broken) -> Failure {
    let mut text =
        format!("{}: {}; measuring has stopped, and what was stored is whole", path.display(), broken.why);
    if broken.disk_full {
        let each = store::size(path) / u64::try_from(runner.run).unwrap_or(1).max(1);
        let room = trimtab_stats::text::bytes(each.max(1 << 20) * 100);
        text += &format!("\nthe next 100 runs need about {room}");
    }
    let resume = store::command(path, &format!("resume {}", runner.batch));
    Failure::environment(format!("{text}\n`{resume}` goes on when there is room"))
}
