//! The checkup's cures for three settings of the host, each judged by the kernel of trimtab-bench that it should make faster in a guest.

use super::guest::{APPS_DISK, BENCH};
use super::host::Host;
use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;
use std::path::Path;
use trimtab_stats::pairs::{Order, Runner};
use trimtab_stats::row::Bound;

const PAIRS: u32 = 5;
/// The least factor by which a cure must make its kernel faster.
const GAIN: f64 = 1.2;
const DISK: &str = "/var/lib/libvirt/images/bench";
const CLOCK: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
const THP: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
const HALT_POLL: &str = "/sys/module/kvm/parameters/halt_poll_ns";
/// Starts it without mpirun and its daemon, which would take the guest seconds.
const RUN: &str = "HOME=/tmp PATH=/usr/bin:/bin OMPI_MCA_ess_singleton_isolated=1 /bin/chroot /image /tmp/bench run \
    < /dev/null 2> /dev/null --variant single,mpi --json -";

/// A fault of the host, and the figure that shows it.
struct Case {
    /// The checkup's name for it.
    kind: &'static str,
    /// The file of the setting, and its bad value.
    fault: (&'static str, &'static str),
    /// The kernel with its options.
    kernel: &'static str,
    metric: &'static str,
    is_rate: bool,
    /// What the guest does before each run.
    before: &'static str,
}

const CASES: [Case; 3] = [
    Case {
        kind: "halt-polling",
        fault: (HALT_POLL, "0"),
        kernel: "wake-up --param seconds=1",
        metric: "latency",
        is_rate: false,
        before: ":",
    },
    Case {
        kind: "clock-source",
        fault: (CLOCK, "hpet"),
        kernel: "clock",
        metric: "read",
        is_rate: false,
        before: ":",
    },
    // The guest keeps what it has used, so that each run gets memory that the host has yet to supply, as after a restart.
    Case {
        kind: "huge-pages",
        fault: (THP, "never"),
        kernel: "first-touch --param bytes=16MiB",
        metric: "huge_pages",
        is_rate: true,
        before: "dd if=/dev/zero bs=1M count=40 2> /dev/null >> /image/tmp/used",
    },
];

pub(super) fn run(host: &Host, packages: &Path) -> Result<()> {
    host.machine.send(&packages.join("trimtab-bench"))?;
    let running =
        host.run(&format!("truncate -s %512 trimtab-bench; mv trimtab-bench {DISK}; virsh list --name"))?;
    BENCH.define_with(&host.machine, &format!("{APPS_DISK} --disk {DISK},format=raw,readonly=on"))?;
    let usual = host.run(&format!("cat {HALT_POLL}; sed 's/.*\\[//; s/].*//' {THP}"))?;
    let (polling, huge_pages) = usual.split_once('\n').context("the host's settings cannot be read")?;
    // Nothing else may want the two CPUs.
    let others = |verb| String::from_iter(running.lines().map(|guest| format!("; virsh {verb} {guest}")));
    let result =
        host.run(&format!("systemctl stop trimtabd{}", others("suspend"))).and_then(|_| compare(host));
    let clean_up = format!(
        "echo tsc > {CLOCK}; echo {polling} > {HALT_POLL}; echo {huge_pages} > {THP}; systemctl start trimtabd{}; \
         virsh destroy bench; virsh undefine bench --storage vda; rm {DISK}",
        others("resume")
    );
    result.and(host.run(&clean_up).map(drop))
}

fn compare(host: &Host) -> Result<()> {
    host.start_guests(&[BENCH])?;
    BENCH.run(&host.machine, "cp /dev/vdc /image/tmp/bench; chmod +x /image/tmp/bench")?;
    let fault = |case: &Case| format!("echo {} > {}", case.fault.1, case.fault.0);
    host.run(&CASES.each_ref().map(fault).join("; "))?;
    let report: Value = host.ctl("checkup --for 1s")?;
    let cures = CASES.iter().map(|case| cure(case, &report)).collect::<Result<Vec<_>>>()?;
    host.run(&cures.join("; "))?;
    for (case, cure) in CASES.iter().zip(cures) {
        println!("  {}: {cure}", case.kind);
        let pairs = Runner::new(Order::Swapped, PAIRS).run(|phase| {
            if phase.is_switch || phase.pair == 1 {
                host.run(phase.arm.pick(&fault(case), &cure))?;
            }
            let (value, unit) = measure(host, case)?;
            println!("  {phase}: {} {value:.4} {unit}", phase.arm.pick("with the fault", "cured"));
            anyhow::Ok(if case.is_rate { value } else { 1.0 / value })
        })?;
        host.run(&cure)?;
        let name = format!("{}: the speed of its kernel, cured over faulty", case.kind);
        host.figure(&name, pairs.median_ratio().value, Bound::AtLeast(GAIN), "1");
    }
    Ok(())
}

/// The script that cures a fault, which the checkup must have found.
fn cure(case: &Case, report: &Value) -> Result<String> {
    let mut losses = report["losses"].as_array().into_iter().flatten();
    let loss = losses.find(|loss| loss["kind"] == case.kind);
    let loss = loss.with_context(|| format!("the checkup misses {}: {report}", case.kind))?;
    // This cure has no command, since it takes a reboot. KVM makes a guest's clock stable again when that is set, as on resuming.
    if case.fault.0 == CLOCK {
        return Ok(format!("echo tsc > {CLOCK}; virsh suspend bench; virsh resume bench"));
    }
    Ok(Vec::<String>::deserialize(&loss["commands"])?.join("; "))
}

/// The figure of one run, and its unit.
fn measure(host: &Host, case: &Case) -> Result<(f64, String)> {
    let said = BENCH.run(&host.machine, &format!("{}; {RUN} {}", case.before, case.kernel))?;
    let document: Value =
        serde_json::from_str(&said).with_context(|| format!("trimtab-bench says {said}"))?;
    let row = document["results"].as_array().into_iter().flatten().find(|row| row["metric"] == case.metric);
    let figure = row.and_then(|row| Some((row["value"].as_f64()?, row["unit"].as_str()?.to_owned())));
    figure.with_context(|| format!("{} has no verified figure: {said}", case.kernel))
}
