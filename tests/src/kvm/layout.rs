//! A layout on a host with two NUMA nodes, checked against /proc.

use super::families::configure;
use super::guest::{BURNER, Guest, JOB};
use super::host::Host;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use trimtab_base::topology::CpuSet;
use trimtab_stats::row::Bound;

const GUESTS: [Guest; 2] = [JOB, BURNER];
/// The CPUs of each node, without the idle first core.
const CPUS: [&str; 2] = ["2-5", "6-11"];
/// The memory that each guest keeps using, as a job does. The kernel moves only pages that are used, and not those of the guest's boot.
const USED_MIB: u32 = 380;
const PAGES_PER_MIB: f64 = 256.0;
/// A look keeps an emulated CPU busy for seconds. On a machine with two cores, the guests wait for the emulator meanwhile.
const BETWEEN_LOOKS: Duration = Duration::from_secs(20);
/// Trimtab waits three minutes before it lets memory follow, and this host's kernel has taken seven more to move it.
const PLACED_S: u64 = 900;

/// The output of `trimtabctl layout`.
#[derive(Deserialize)]
struct Layout {
    cores: Vec<Core>,
}

#[derive(Deserialize)]
struct Core {
    node: u32,
    cpus: Vec<u32>,
    planned: Vec<String>,
}

/// Runs a script in the guest's directory under /proc.
fn in_proc(host: &Host, guest: Guest, script: &str) -> Result<String> {
    host.run(&format!("cd /proc/$(< /run/libvirt/qemu/{}.pid); {script}", guest.name))
}

/// The affinities of the threads whose names begin like this.
fn affinities(host: &Host, guest: Guest, name: &str) -> Result<BTreeSet<CpuSet>> {
    let script = format!("sed -n 's/^Cpus_allowed_list:.//p' $(grep -l '^Name:.{name}' task/*/status)");
    in_proc(host, guest, &script)?.lines().map(|list| Ok(list.parse()?)).collect()
}

/// The MiB of the guest's RAM, which is qemu's largest mapping, on this node and on all.
fn memory(host: &Host, guest: Guest, node: u32) -> Result<[f64; 2]> {
    let pages =
        |line: &str, key: &str| line.split(' ').find_map(|it| it.strip_prefix(key)?.parse::<u32>().ok());
    let maps = in_proc(host, guest, "cat numa_maps")?;
    let (all, ram) =
        maps.lines().filter_map(|line| Some((pages(line, "anon=")?, line))).max().context("no RAM")?;
    Ok([pages(ram, &format!("N{node}=")).unwrap_or(0), all].map(|it| f64::from(it) / PAGES_PER_MIB))
}

/// The guest's node, if each of its vCPUs is on one of the cores that are planned for it there.
fn place(host: &Host, guest: Guest) -> Result<Option<u32>> {
    let mut layout: Layout = host.ctl("layout")?;
    layout.cores.retain(|core| core.planned == [guest.name]);
    let [first, second] = &layout.cores[..] else { return Ok(None) };
    ensure!(first.cpus.len() == 2, "the host has no SMT");
    let is_there = affinities(host, guest, "CPU ")?
        == [first, second].map(|it| it.cpus.iter().copied().collect::<CpuSet>()).into();
    Ok((is_there && first.node == second.node).then_some(first.node))
}

/// Whether the node holds as much of the guest's memory as that uses. If so, returns its part of all in percent.
fn local_pct(host: &Host, guest: Guest, node: u32) -> Result<Option<f64>> {
    let [local, all] = memory(host, guest, node)?;
    Ok((local >= 0.95 * f64::from(USED_MIB)).then_some(100.0 * local / all))
}

/// Lets the guests work with their memory on these nodes, and without pins. The kernel alone would choose other nodes in each run.
/// The daemon is stopped meanwhile, or it would take these pins for the admin's. It starts again with `settings`.
fn begin_on(host: &Host, nodes: [u32; 2], settings: &str) -> Result<()> {
    // A change of cpuset.mems moves the pages of all processes in the group (the kernel's cgroup-v2.rst).
    let confine = |guest, cpus: &str, nodes: &str| {
        let mems = "/sys/fs/cgroup$(grep -o '/.*[.]scope' cgroup)/cpuset.mems";
        in_proc(host, guest, &format!("taskset -apc {cpus} ${{PWD##*/}}; echo {nodes} > \"{mems}\""))
    };
    // The kernel moves no page to a node that is full of cached files.
    host.run("systemctl stop trimtabd; sync; echo 1 > /proc/sys/vm/drop_caches")?;
    for (guest, node) in GUESTS.into_iter().zip(nodes) {
        confine(guest, CPUS[node as usize], &node.to_string())?;
        guest.work(&host.machine, &[&format!("dd if=/dev/zero of=/dev/null bs={USED_MIB}M")])?;
    }
    for (guest, node) in GUESTS.into_iter().zip(nodes) {
        let what = format!("the memory of {} is on node {node}", guest.name);
        host.wait_for(&what, 400, || local_pct(host, guest, node))?;
    }
    GUESTS.iter().try_for_each(|guest| confine(*guest, &CPUS.join(","), "0-1").map(drop))?;
    configure(host, settings, "systemctl start trimtabd")
}

/// Each guest's vCPUs get whole cores of one node, that node holds as much as the guest uses, and `observe` undoes the pins.
fn set_and_undo(host: &Host, case: &str, local_bound: Bound) -> Result<()> {
    let all = || GUESTS.iter().map(|guest| affinities(host, *guest, "")).collect::<Result<Vec<_>>>();
    let before = all()?;
    host.run("trimtabctl mode enforce")?;
    let placed: Result<()> = GUESTS.into_iter().try_for_each(|guest| {
        let what = format!("{} is where it is planned, with its memory", guest.name);
        let local = host.wait_for(&what, PLACED_S, || {
            std::thread::sleep(BETWEEN_LOOKS);
            place(host, guest)?.map_or(Ok(None), |node| local_pct(host, guest, node))
        })?;
        host.figure(&format!("local memory of {}, {case}", guest.name), Some(local), local_bound, "%");
        Ok(())
    });
    println!("{}", host.run("trimtabctl layout; trimtabctl notes")?);
    placed?;
    host.run("trimtabctl mode observe")?;
    host.wait_for("all affinities are as before", 60, || Ok((all()? == before).then_some(())))
}

/// Guests on different nodes get a layout by default. If both are on one, it takes the permission to move memory.
pub(super) fn layout(host: &Host) -> Result<()> {
    begin_on(host, [0, 1], "")?;
    set_and_undo(host, "from different nodes", Bound::AtLeast(95.0))?;
    begin_on(host, [1, 1], "[policy.placement]\nmove_memory = true")?;
    // The pages that a guest does not use stay behind.
    set_and_undo(host, "from the same node", Bound::Reported)?;
    host.run("trimtabctl reload").map(drop)
}
