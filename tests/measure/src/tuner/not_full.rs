//! Two writers on a disk that delays each request but is never full, so that a limit on one helps nobody.
//!
//! The second writer begins with requests that are a little larger than the first's, which looks like an unfair share. Then it changes to
//! much larger ones, and a limit that has stayed would cost it most of its throughput.

use super::{Bench, Bound, Sheet};
use std::path::Path;
use std::time::{Duration, Instant};
use trimtab_stats::sample::paired_ratio;
use trimtab_tests::scenario::arms::{SETTLE, observe};
use trimtab_tests::scenario::{Result, nbd};
use trimtab_tests::trimtab::{Start, Trimtab};
use trimtab_tests::{Guest, GuestSpec, Host};

const NAMES: [&str; 2] = ["steady", "growing"];
/// The sizes of the first writer's requests, and of the second's at first and later.
const STEADY_KIB: u32 = 128;
const SMALL_KIB: u32 = 184;
const LARGE_KIB: u32 = 1024;
const ROUNDS: usize = 2;
/// The time under `enforce` with small requests, and then with large ones.
const SMALL_FOR: Duration = Duration::from_secs(45);
const LARGE_FOR: Duration = Duration::from_secs(30);
/// The disk's delay is fixed, so a short baseline is enough.
const OBSERVE: Duration = Duration::from_secs(8);

const SMALL: &str = "a disk that is not full: the faster of two writers, enforce / observe";
const LARGE: &str = "the same after it has changed to requests of 1 MiB";

pub(super) fn sheet() -> Sheet {
    Sheet::default()
        .with(SMALL, Bound::AtLeast(0.95), "1")
        .with(LARGE, Bound::AtLeast(0.95), "1")
        .figure("disk.not-full", LARGE)
}

pub(super) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let host = bench.rig.host();
    let mut server = nbd::serve(host, "delay", &["wdelay=50ms"])?;
    let guests =
        host.guests(&NAMES.map(|name| GuestSpec::new(name).vcpus(1).disk_on(Path::new(nbd::SOCKET))))?;
    write(&guests[0], STEADY_KIB)?;
    let trimtab = Trimtab::start(host, &Start::mode("observe"))?;
    let (mut small, mut large) = (Vec::new(), Vec::new());
    for round in 1..=bench.rounds(ROUNDS) {
        bench.progress.step(format!("a disk that is not full, round {round}"));
        write(&guests[1], SMALL_KIB)?;
        let small_observed = mb_per_s(host, OBSERVE)?;
        trimtab.ctl(&["mode", "enforce"])?;
        let small_enforced = mb_per_s(host, SMALL_FOR)?;
        write(&guests[1], LARGE_KIB)?;
        let large_enforced = mb_per_s(host, LARGE_FOR)?;
        observe(&trimtab)?;
        let large_observed = mb_per_s(host, OBSERVE)?;
        bench.progress.say(&format!(
            "  MB/s, observe -> enforce: {small_observed:.2} -> {small_enforced:.2}, then {large_observed:.2} -> {large_enforced:.2}"
        ));
        small.push((small_enforced, small_observed));
        large.push((large_enforced, large_observed));
    }
    bench.tell(&trimtab.decisions()?);
    sheet.fill(SMALL, paired_ratio(&small).map(|ratio| ratio.value));
    sheet.fill(LARGE, paired_ratio(&large).map(|ratio| ratio.value));
    trimtab.stop()?;
    host.virsh(&NAMES.map(|name| format!("destroy {name}")).each_ref().map(String::as_str))?;
    server.stop()?;
    Ok(())
}

/// Has the guest write one request of this size after the other.
fn write(guest: &Guest, kib: u32) -> Result<()> {
    let dd = format!("dd if=/dev/zero of=/dev/vda bs={kib}k oflag=direct conv=notrunc");
    guest.load("idle")?;
    guest.shell(&format!(
        "setsid sh -c 'while :; do {dd}; done' > /dev/null 2>&1 & echo $! >> /tmp/work.pids"
    ))?;
    std::thread::sleep(SETTLE);
    Ok(())
}

/// Measures the second writer.
fn mb_per_s(host: &Host, length: Duration) -> Result<f64> {
    let ([before], start) = (nbd::written(host, [NAMES[1]])?, Instant::now());
    std::thread::sleep(length);
    let [after] = nbd::written(host, [NAMES[1]])?;
    Ok((after - before) / start.elapsed().as_secs_f64())
}
