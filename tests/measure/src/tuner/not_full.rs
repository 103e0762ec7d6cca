//! Two writers on a disk that delays each request but is never full, so that a limit on one helps nobody.
//!
//! The second writer begins with requests that are a little larger than the first's, which looks like an unfair share. Then it changes to
//! much larger ones, and a limit that has stayed would cost it most of its throughput.

use super::{Bench, Bound, Sheet};
use std::path::Path;
use std::time::{Duration, Instant};
use trimtab_stats::pairs::{Order, Pairs};
use trimtab_stats::row::Estimate;
use trimtab_tests::scenario::paired::{self, SETTLE, switch_mode};
use trimtab_tests::scenario::{Result, nbd};
use trimtab_tests::trimtab::{Start, Trimtab};
use trimtab_tests::{Guest, GuestSpec, Host};

const NAMES: [&str; 2] = ["steady", "growing"];
/// The sizes of the first writer's requests, and of the second's at first and later.
const STEADY_KIB: u32 = 128;
const SMALL_KIB: u32 = 184;
const LARGE_KIB: u32 = 1024;
const ROUNDS: u32 = 2;
/// The time under `enforce` with small requests, and then with large ones.
const SMALL_FOR: Duration = Duration::from_secs(45);
const LARGE_FOR: Duration = Duration::from_secs(30);
/// The disk's delay is fixed, so a short baseline is enough.
const OBSERVE: Duration = Duration::from_secs(8);

const SMALL: &str = "a disk that is not full: the faster of two writers, enforce / observe";
const LARGE: &str = "the same after it has changed to requests of 1 MiB";

pub(crate) fn sheet() -> Sheet {
    Sheet::default()
        .with(SMALL, Bound::AtLeast(0.95), "1")
        .with(LARGE, Bound::AtLeast(0.95), "1")
        .figure("disk.not-full", LARGE)
}

pub(crate) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let host = bench.rig.host();
    let mut server = nbd::serve(host, "delay", &["wdelay=50ms"])?;
    let guests =
        host.guests(&NAMES.map(|name| GuestSpec::new(name).vcpus(1).disk_on(Path::new(nbd::SOCKET))))?;
    write(&guests[0], STEADY_KIB)?;
    let trimtab = Trimtab::start(host, &Start::mode("observe"))?;
    // A round is two pairs. The second begins under `enforce`, so the requests grow while any limit from the first still holds.
    let pairs = paired::run(
        bench.progress,
        "a disk that is not full",
        Order::Swapped,
        2 * bench.rounds(ROUNDS),
        |phase| {
            let (kib, enforce) =
                if phase.pair % 2 == 1 { (SMALL_KIB, SMALL_FOR) } else { (LARGE_KIB, LARGE_FOR) };
            if phase.is_switch {
                switch_mode(&trimtab, phase)?;
            } else {
                write(&guests[1], kib)?;
            }
            let rate = mb_per_s(host, phase.arm.pick(OBSERVE, enforce))?;
            bench
                .progress
                .say(&format!("  {kib} KiB under {}: {rate:.2} MB/s", phase.arm.pick("observe", "enforce")));
            Ok(rate)
        },
    )?;
    bench.tell(&trimtab.decisions()?);
    for (first, row) in [SMALL, LARGE].into_iter().enumerate() {
        sheet.fill(
            row,
            Estimate::ratio(Pairs::from_iter(pairs.0.iter().copied().skip(first).step_by(2)).mean_ratio()),
        );
    }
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
