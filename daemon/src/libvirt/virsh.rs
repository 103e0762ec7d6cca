//! Reads libvirt through `virsh --readonly`, which needs neither libvirt-dbus nor a library that a static program could not load.

use super::{GuestStats, stats};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::process::Stdio;
use std::time::Duration;
use trimtab_base::units::GuestId;

/// The time for a call that does not involve qemu.
const LIMIT: Duration = Duration::from_secs(20);
/// The time for the statistics, which wait for a hung qemu for ever. Samples that are further apart than 5 s have no rates.
const STATS_LIMIT: Duration = Duration::from_millis(2_500);
/// So many commands stay well below the kernel's 128 KiB for one argument.
const COMMANDS_PER_CALL: usize = 500;

/// The output of commands, or why there is none. virsh goes on after a command that has failed.
async fn run(commands: &str, limit: Duration) -> Result<String, &'static str> {
    let mut virsh = tokio::process::Command::new("virsh");
    virsh.args(["--readonly", "--quiet", "--connect", "qemu:///system", commands]);
    // Messages are not translated, but names keep their encoding.
    virsh.env("LC_ALL", "C.UTF-8").env_remove("LANGUAGE").stdin(Stdio::null()).kill_on_drop(true);
    match tokio::time::timeout(limit, virsh.output()).await {
        Err(_) => Err("libvirt does not answer"),
        Ok(Err(_)) => Err("virsh is not installed"),
        Ok(Ok(said)) if said.stdout.trim_ascii().is_empty() && !said.status.success() => {
            Err("virsh --readonly fails for this user")
        }
        Ok(Ok(said)) => Ok(String::from_utf8_lossy(&said.stdout).into_owned()),
    }
}

/// The versions of the running libvirt and of its qemu.
pub(crate) async fn versions() -> Result<String, &'static str> {
    let said = run("version --daemon", LIMIT).await?;
    let of = |(name, label): (&str, &str)| {
        Some(format!("{name} {}", said.lines().find_map(|it| it.strip_prefix(label))?))
    };
    let labels = [("libvirt", "Running against daemon: "), ("qemu", "Running hypervisor: QEMU ")];
    Ok(Vec::from_iter(labels.into_iter().filter_map(of)).join(", "))
}

/// The name and the live XML of those of these guests that libvirt runs.
pub(crate) async fn domains(ids: &[impl Display]) -> BTreeMap<GuestId, (String, String)> {
    dump(ids, true).await
}

/// The same with the XML of their next start.
pub(crate) async fn stored_domains(ids: &[impl Display]) -> BTreeMap<GuestId, (String, String)> {
    dump(ids, false).await
}

async fn dump(ids: &[impl Display], is_live: bool) -> BTreeMap<GuestId, (String, String)> {
    let option = if is_live { "" } else { " --inactive" };
    let named = |xml: &str| {
        let document = roxmltree::Document::parse(xml).ok()?;
        let domain = Some(document.root_element()).filter(|it| it.has_attribute("id") == is_live)?;
        let text = |name| super::child(domain, name)?.text();
        Some((text("uuid")?.parse().ok()?, (text("name")?.to_owned(), xml.to_owned())))
    };
    let mut all = BTreeMap::new();
    for ids in ids.chunks(COMMANDS_PER_CALL) {
        let commands = Vec::from_iter(ids.iter().map(|id| format!("dumpxml {id}{option}"))).join("; ");
        all.extend(
            run(&commands, LIMIT).await.unwrap_or_default().split_inclusive("\n</domain>").filter_map(named),
        );
    }
    all
}

/// The statistics of all guests. Those of vCPUs are left out, since reading them interrupts each vCPU in qemu 7.1 to 8.0.
pub(crate) async fn bulk_stats() -> Option<Vec<GuestStats>> {
    let said =
        run("domstats --raw --nowait --list-active --state --balloon --interface --block", STATS_LIMIT).await;
    said.ok().map(|text| stats::from_text(&text))
}
