//! Ballooning reclaims memory from a real guest and returns it on demand, whatever happens to the guest meanwhile.

use super::stage::{QUICK, SOON, VERDICT};
use std::time::Duration;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Start, Trimtab};
use trimtab_tests::{Error, Guest, GuestSpec, Site, live, promise_eq};

const MIB: u64 = 256;
/// The guest must shrink to this size before its allocation burst, which needs more.
const SQUEEZED_MIB: u64 = 140;
/// Allocates 120 MiB in /tmp, a tmpfs whose default limit is half of the memory.
const BURST: &str =
    "mount -o remount,size=90% /tmp; dd if=/dev/zero of=/tmp/m bs=1M count=120 2>/dev/null; echo $?";

/// Waits until the guest's memory in MiB satisfies `fits`.
fn until(guest: &Guest, what: &str, fits: impl Fn(u64) -> bool) -> trimtab_tests::Result<()> {
    wait_for(what, VERDICT, || {
        let told = guest.host().virsh(&["dommemstat lender"]).map_err(|error| error.to_string())?;
        let kib = told.lines().find_map(|line| line.strip_prefix("actual ")?.parse::<u64>().ok());
        if kib.is_some_and(|kib| fits(kib >> 10)) { Ok(()) } else { Err(told) }
    })
}

/// Lets a guest lend memory, and then need it. `before` happens to it just before that, and `after` just after.
fn lends_until_it_needs(before: fn(&Guest), after: fn(&Guest)) {
    let site = live!(Site::of(1));
    let spec = GuestSpec { mem_mib: MIB, max_mem_mib: MIB, lends: true, ..GuestSpec::new("lender").vcpus(1) };
    let guest = site.host(0).guests(&[spec]).unwrap().remove(0);
    let config = format!("{QUICK}[policy.memory]\nreclaim = true\ntake_below_pct = 100.0\n");
    let trimtab =
        Trimtab::start(site.host(0), &Start { config: config.clone(), ..Start::mode("enforce") }).unwrap();
    until(&guest, "memory that the guest lends", |mib| mib <= SQUEEZED_MIB).unwrap();
    // Otherwise the guest would rightly lend again, 10 s after it has its memory back.
    let patient = config
        .replace("backoff_first_ms = 1000", "backoff_first_ms = 600000")
        .replace("backoff_max_ms = 2000", "backoff_max_ms = 600000");
    std::fs::write(site.host(0).dir().join("trimtab/trimtab.toml"), patient).unwrap();
    trimtab.ctl(&["reload"]).unwrap();
    before(&guest);
    promise_eq!(guest.shell(BURST).unwrap(), "0\n", "a process did not get its memory");
    after(&guest);
    // Twice, because a balloon whose target has stayed low takes a moment to fill again.
    for _ in 0..2 {
        until(&guest, "all of it back", |mib| mib >= MIB - 1).map_err(Error::broken).unwrap();
        guest.wait_ticks(3).unwrap();
    }
    // The daemon must also recognise that all memory is back.
    trimtab.restore().unwrap();
    trimtab.stop().unwrap();
}

#[test]
fn live_a_guest_lends_memory_until_it_needs_it() {
    lends_until_it_needs(|_| {}, |_| {});
}

#[test]
fn live_a_guest_that_lends_memory_is_paused() {
    let pause = |guest: &Guest| {
        guest.host().virsh(&["suspend lender"]).unwrap();
        std::thread::sleep(Duration::from_secs(8));
        guest.host().virsh(&["resume lender"]).unwrap();
    };
    lends_until_it_needs(pause, |_| {});
}

#[test]
fn live_a_guest_that_lends_memory_reboots() {
    let reboot = |guest: &Guest| {
        guest.host().virsh(&["reset lender"]).unwrap();
        wait_for("another boot", SOON, || if guest.boots() == 2 { Ok(()) } else { Err(guest.console()) })
            .unwrap();
        // The tick count starts again, and by then the shell is up.
        std::thread::sleep(Duration::from_secs(1));
        guest.wait_ticks(1).unwrap();
    };
    lends_until_it_needs(reboot, |_| {});
}

#[test]
fn live_a_guest_that_lends_memory_loses_its_balloon_driver() {
    let load = |guest: &Guest| {
        // Time for the daemon to see the empty balloon. The reloaded driver inflates to whatever target it finds.
        std::thread::sleep(Duration::from_secs(5));
        guest.shell("insmod /mod/virtio_balloon.ko").unwrap();
    };
    lends_until_it_needs(|guest| drop(guest.shell("rmmod virtio_balloon").unwrap()), load);
}
