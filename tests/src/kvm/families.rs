//! The families `memory` and `vcpus` on a KVM guest, seen from inside it.

use super::guest::{BURN, BURNER, JOB, WRITER};
use super::host::{Host, sleep_s};
use anyhow::{Context, Result};
use trimtab_stats::row::Bound;

/// The host counts as short of memory whatever it has.
const RECLAIM: &str = "[policy.memory]\nreclaim = true\ntake_below_pct = 100.0";
/// Watching three emulated guests every second takes half a CPU, and a vCPU is only added where one is free.
const SELDOM: &str = "[sensors]\ninterval_ms = 4000";
const RESTART: &str = "systemctl restart trimtabd";
/// Time for a trial at that interval, in which the test asks nothing.
const UNDISTURBED_S: u64 = 90;
/// The least that an idle guest has to lend.
const LENT_MIB: f64 = 10.0;

/// Adds settings with the command `apply`. They hold until it is run again.
pub(super) fn configure(host: &Host, settings: &str, apply: &str) -> Result<()> {
    let file = "/etc/trimtab/config.d/60-test.toml";
    host.run(&format!("echo '{settings}' > {file}; {apply}; rm {file}")).map(drop)
}

/// An idle guest lends memory, and has it back when tuning ends.
pub(super) fn memory(host: &Host) -> Result<()> {
    // MemFree would miss the pages that have come back to a CPU's own list.
    let lent_mib = || {
        let pages = "while read k v; do case $k in balloon_inflate) i=$v;; balloon_deflate) echo $((i - v));; esac; done < /proc/vmstat";
        let said = WRITER.run(&host.machine, pages)?;
        said.parse()
            .map(|pages: f64| pages / 256.0)
            .with_context(|| format!("the balloon has {said:?} pages"))
    };
    let last = host.last_decision()?;
    configure(host, RECLAIM, "trimtabctl reload")?;
    host.run("trimtabctl mode enforce")?;
    host.wait_for("a loan of memory is accepted", 120, || {
        Ok(host.decisions_after(last)?.into_iter().find(|it| it.knob == "memory" && it.verdict == "accepted"))
    })?;
    host.figure(
        "memory that an idle guest of 256 MiB has lent",
        Some(lent_mib()?),
        Bound::AtLeast(LENT_MIB),
        "MiB",
    );
    host.run("trimtabctl mode observe; trimtabctl reload")?;
    host.wait_for("the guest has its memory back", 60, || Ok((lent_mib()? <= 0.0).then_some(())))
}

/// A guest with work for two vCPUs gets its second, uses it, and loses it when tuning ends.
pub(super) fn vcpus(host: &Host) -> Result<()> {
    let last = host.last_decision()?;
    // Even idle guests take from the CPU that has to be free.
    host.run(&format!("virsh 'suspend {}; suspend {}'", JOB.name, BURNER.name))?;
    host.mark(WRITER, "<vcpus max=\"2\"/>")?;
    // Stands in for the udev rule by which distributions bring new CPUs online.
    let online = "until echo 1 > /sys/devices/system/cpu/cpu1/online; do sleep 1; done";
    WRITER.work(&host.machine, &[BURN, BURN, online])?;
    configure(host, SELDOM, RESTART)?;
    host.run("trimtabctl mode enforce")?;
    sleep_s(UNDISTURBED_S);
    let has = |count: &str| Ok((WRITER.run(&host.machine, "nproc")? == count).then_some(()));
    host.wait_for("a second vCPU is kept", 180, || {
        Ok(host.decisions_after(last)?.into_iter().find(|it| it.knob == "vcpus" && it.verdict == "kept"))
    })?;
    host.wait_for("the guest has two vCPUs", 30, || has("2"))?;
    host.run("trimtabctl mode observe")?;
    host.wait_for("the guest has one vCPU again", 90, || has("1"))?;
    host.run(RESTART)?;
    host.mark(WRITER, "")
}
