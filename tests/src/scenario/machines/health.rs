//! One of two hosts shows every sign of failure: it is cordoned, silenced and emptied.

use super::stand_ins::Udisks;
use super::{meminfo, put, runs, shows, start};
use crate::browser::{self, Browser};
use crate::scenario::Result;
use crate::testbed::crowd;
use crate::testbed::proc::threads_cpu_s;
use crate::trimtab::Start;
use crate::{Host, Site};
use std::time::{Duration, Instant};

const CONFIG: &str = "[health]\nmode = 'enforce'\nchecks_dir = '/run/ram/checks'\nchecks_every_s = 2";
const DIMM: &str = "DIMM CPU0_A1 (mc0/dimm0)";

/// A file, its ordinary content, its content with the sign, and what `status` then says.
type Overlay = (&'static str, &'static str, &'static str, &'static str);

#[rustfmt::skip]
const WEAK: [Overlay; 9] = [
    ("sys/devices/system/edac/mc/mc0/dimm0/dimm_ce_count", "500", "512", "(mc0/dimm0): 12 corrected errors"),
    ("sys/devices/system/cpu/cpu0/thermal_throttle/package_throttle_total_time_ms", "0", "7000", "throttled for 7 s"),
    ("sys/bus/pci/devices/0000:3b:00.0/aer_dev_correctable", "TOTAL_ERR_COR 0", "RxErr 9\nTOTAL_ERR_COR 2000", "2000 corrected PCIe"),
    ("sys/bus/pci/devices/0000:3b:00.0/aer_dev_nonfatal", "TOTAL_ERR_NONFATAL 0", "TOTAL_ERR_NONFATAL 10", "10 failed PCIe"),
    ("sys/block/md0/md/degraded", "0", "1", "array md0: degraded"),
    ("sys/class/net/eno1/carrier", "1", "0", "port eno1: has lost its link"),
    ("sys/class/net/eno1/carrier_down_count", "1", "7", "port eno1: lost its link 6 times"),
    ("sys/class/net/eno1/statistics/rx_crc_errors", "0", "300", "port eno1: 300 corrupt frames"),
    ("checks/fans", "#!/bin/sh\n", "#!/bin/sh\necho 'fan 2 is slow | rpm=9'; exit 1", "check fans: warns (fan 2 is slow)"),
];
#[rustfmt::skip]
const STRONG: [Overlay; 4] = [
    ("sys/devices/system/edac/mc/mc0/dimm0/dimm_ue_count", "2", "3", "(mc0/dimm0): uncorrectable errors: 1"),
    ("sys/class/nvme/nvme0/state", "live", "dead", "nvme0 (Acme, serial N0): has failed"),
    ("sys/bus/pci/devices/0000:3b:00.0/aer_dev_fatal", "TOTAL_ERR_FATAL 0", "TOTAL_ERR_FATAL 1", "3b:00.0 in slot 4: fatal"),
    ("proc/interrupts", "MCE: 0 0 Machine check exceptions", "MCE: 1 1 Machine check exceptions", "machine checks: 1"),
];
const FIXED: [(&str, &str); 6] = [
    ("sys/devices/system/edac/mc/mc0/dimm0/dimm_label", "CPU0_A1"),
    ("sys/bus/pci/slots/4/address", "0000:3b:00"),
    ("sys/class/nvme/nvme0/transport", "pcie"),
    ("sys/class/nvme/nvme0/model", "Acme"),
    ("sys/class/nvme/nvme0/serial", "N0"),
    ("checks/typo", "#!/bin/sh\nfi"),
];

/// Runs the scenario. Returns the seconds until the last weak sign counted, and from the strong signs until three guests had moved.
pub fn play() -> Result<[f64; 2]> {
    let mut site = start(2)?;
    let host = site.host(0).clone();
    let ordinary = WEAK.iter().chain(&STRONG).map(|(file, text, ..)| (*file, *text));
    ordinary.chain(FIXED).try_for_each(|(file, text)| put(&host, file, text))?;
    start_guests(&host)?;
    let udisks = Udisks::start(&host)?;
    (0..2).try_for_each(|_| site.join(&Start::member(CONFIG)))?;
    shows(&site, 0, "status", &["no sign of failure is known", "check typo gives no result: exit status 2"])?;
    admins_take_part(&site)?;
    shows(
        &site,
        0,
        "metrics",
        &["trimtab_host_link_losses 1\n", "trimtab_host_memory_errors_corrected 500\n"],
    )?;

    let begin = Instant::now();
    put(&host, "proc/meminfo", &meminfo(15, 4))?;
    udisks.warn("spare")?;
    lay(&site, &WEAK)?;
    let disks = ["A1: may fail soon (sdq, SMART", "N1: may fail soon (spare)"];
    shows(&site, 0, "status", &[disks[0], disks[1], "4 KiB taken out of use", "this host is cordoned: "])?;
    let weak_s = begin.elapsed().as_secs_f64();
    runs(&site, 0, 4)?;
    site.daemons[0].ctl(&["uncordon"])?;
    shows(&site, 0, "status", &["no sign calls for action", "1 other host\n"])?;

    // Guests that may have a poisoned page would stay.
    put(&host, "proc/meminfo", &meminfo(15, 0))?;
    let begin = Instant::now();
    lay(&site, &STRONG)?;
    runs(&site, 1, 3)?;
    let strong_s = begin.elapsed().as_secs_f64();
    udisks.warn("readonly")?;
    shows(&site, 0, "status", &["N1: has failed (readonly)"])?;
    names_the_part(&site)?;
    site.daemons[0].restart()?;
    shows(&site, 0, "status", &[STRONG[0].3, "12 corrected errors; silenced", "; this host is "])?;
    site.down()?;
    Ok([weak_s, strong_s])
}

/// Starts three guests without disks, and one whose disk is on the array.
fn start_guests(host: &Host) -> Result<()> {
    crowd(host, 3, &[])?;
    let disk = "<disk type='file'><source file='/run/ram/disk'/><target dev='vda'/></disk>";
    let script = format!(
        "truncate -s 1M /run/ram/disk; chmod 666 /run/ram/disk; mkdir -p /sys/block/md0/slaves/$(mountpoint -d /run/ram)
         sed \"s,idle-0,local,; s,isapc,pc,; s,</devices>,{disk}&,\" {}/shared/crowd/0.xml >/run/local.xml",
        host.work().display()
    );
    host.exec(&["sh", "-ec", &script])?;
    host.virsh(&[&format!("create {}/run/local.xml", host.dir().display())])?;
    Ok(())
}

/// A cordon's reason reaches the other host, and a check that fails on both is only reported.
fn admins_take_part(site: &Site) -> Result<()> {
    site.daemons[1].ctl(&["cordon", "--because", "power supply 2"])?;
    shows(site, 0, "cluster peers", &["\nhostb: power supply 2"])?;
    site.hosts().iter().try_for_each(|host| put(host, "checks/bios", "#!/bin/sh\nexit 2"))?;
    for host in 0..2 {
        shows(
            site,
            host,
            "status",
            &["check bios: is critical; began on several", "no sign calls for action"],
        )?;
    }
    site.daemons[1].ctl(&["uncordon"])?;
    Ok(())
}

/// Lays signs over the first host, and waits until it shows them all.
fn lay(site: &Site, signs: &[Overlay]) -> Result<()> {
    signs.iter().try_for_each(|(file, _, text, _)| put(site.host(0), file, text))?;
    shows(site, 0, "status", &signs.iter().map(|(.., shown)| *shown).collect::<Vec<_>>())
}

fn names_the_part(site: &Site) -> Result<()> {
    shows(site, 0, "--json plan", &["its disk vda is on the failing array md0"])?;
    shows(site, 0, "--json notes --guest local", &["local stays on this host"])?;
    shows(site, 0, "--json moves", &["hosta is being evacuated: "])?;
    shows(site, 0, "metrics", &[&format!("part=\"{DIMM}\",severity=\"strong\"}} 1")])?;
    shows(site, 0, "report", &[DIMM])?;
    if browser::missing().is_none() {
        Browser::open(site.host(0), "root")?.reads(&[DIMM, "A strong sign of failure", "Reason: "])?;
    }
    Ok(())
}

/// Runs two idle hosts side by side. Returns the percentage of a core that the one which watches its hardware uses more.
pub fn cost_percent(length: Duration) -> Result<Option<f64>> {
    let mut site = start(2)?;
    for (file, text, ..) in WEAK.iter().chain(&STRONG) {
        for n in 0..32 {
            let file = file.replace("dimm0", &format!("dimm{}", n % 24)).replace("3b", &format!("{n:02x}"));
            put(site.host(0), &file, text)?;
        }
    }
    site.join(&Start::member(""))?;
    site.join(&Start::member("[sensors]\nhealth = false"))?;
    shows(&site, 0, "metrics", &["trimtab_host_link_losses"])?;
    let cpu_s = |host: usize| threads_cpu_s(site.daemons[host].process().pid());
    let more_s = || Some(cpu_s(0)? - cpu_s(1)?);
    let before = more_s();
    std::thread::sleep(length);
    let percent = more_s().zip(before).map(|(now, before)| 100.0 * (now - before) / length.as_secs_f64());
    site.down()?;
    Ok(percent)
}
