//! A layout on a host with two NUMA nodes, checked against /proc.

use super::guest::{BURNER, Guest, JOB};
use super::host::Host;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use trimtab_policy::topology::CpuSet;
use trimtab_stats::row::Bound;

/// The memory that each guest keeps using, as a job does. The kernel moves only pages that are used, and not those of the guest's boot.
const USED_MIB: u32 = 380;
const PAGES_PER_MIB: f64 = 256.0;
/// A look keeps an emulated CPU busy for seconds. On a machine with two cores, the guests wait for the emulator meanwhile.
const BETWEEN_LOOKS: Duration = Duration::from_secs(20);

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

/// Each guest's vCPUs get whole cores of one node, that node holds as much as the guest uses, and `observe` undoes the pins.
pub(super) fn layout(host: &Host) -> Result<()> {
    let guests = [JOB, BURNER];
    let all = || guests.iter().map(|guest| affinities(host, *guest, "")).collect::<Result<Vec<_>>>();
    let before = all()?;
    let load = format!("dd if=/dev/zero of=/dev/null bs={USED_MIB}M");
    guests.iter().try_for_each(|guest| guest.work(&host.machine, &[&load]))?;
    host.run("trimtabctl mode enforce")?;
    for guest in guests {
        let [local, all] =
            host.wait_for(&format!("{} is where it is planned, with its memory", guest.name), 400, || {
                std::thread::sleep(BETWEEN_LOOKS);
                let found = place(host, guest)?.map(|node| memory(host, guest, node)).transpose()?;
                Ok(found.filter(|[local, _]| *local >= 0.95 * f64::from(USED_MIB)))
            })?;
        host.figure(
            &format!("local memory of {}", guest.name),
            Some(100.0 * local / all),
            Bound::Reported,
            "%",
        );
    }
    println!("{}", host.run("trimtabctl layout; trimtabctl notes")?);
    host.run("trimtabctl mode observe")?;
    host.wait_for("all affinities are as before", 60, || Ok((all()? == before).then_some(())))
}
