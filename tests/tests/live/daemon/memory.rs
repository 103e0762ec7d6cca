//! Ballooning reclaims memory from a real guest and returns it on demand.

use super::stage::{Ask, QUICK, SHARES, SOON, VERDICT};
use trimtab_tests::GuestSpec;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::Start;

/// The guest must shrink to this size (KiB) before its allocation burst, which needs more.
const SQUEEZED: u64 = 160 << 10;

#[test]
fn live_a_guest_lends_memory_until_it_needs_it() {
    let stage = stage!();
    let pulse = stage.pulse();
    let mem_mib = 256;
    let spec = GuestSpec {
        mem_mib,
        max_mem_mib: mem_mib,
        lends: true,
        shares: Some(SHARES),
        disk: None,
        net: false,
        ..GuestSpec::new("lender")
    };
    let guest = stage.host.guest(&spec).unwrap();
    guest.booted().unwrap();
    let config = format!("{QUICK}[policy.memory]\nreclaim = true\ntake_below_pct = 100.0\n");
    let trimtab = stage.daemon(Start { config, ..Start::mode("enforce") });
    trimtab.until("four guests", |status| status.guests == 4);
    // The balloon target, if Trimtab has set one.
    let left = || {
        let shown = trimtab.shown_one("lender");
        shown
            .originals
            .iter()
            .find(|knob| knob.knob == "memory.kib")
            .map(|knob| knob.set.parse::<u64>().unwrap())
    };
    // Lending has to wait for trials among the other guests.
    wait_for("memory that the guest lends", VERDICT, || match left() {
        Some(kib) if kib < SQUEEZED => Ok(()),
        other => Err(format!("it has {other:?} KiB")),
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", trimtab.ctl(&["decisions"]).unwrap()));
    guest.load("mem:120").unwrap();
    wait_for("all of it back", SOON, || match left() {
        None => Ok(()),
        Some(kib) => Err(format!("it has {kib} KiB")),
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", trimtab.ctl(&["decisions"]).unwrap()));
    // No OOM kill: the allocating process and the guest are still running.
    assert!(guest.shell("ps | grep -c '[d]d if=/dev/urandom'").unwrap().trim().parse::<u32>().unwrap() > 0);
    guest.wait_ticks(2).unwrap();
    pulse.beats();
    trimtab.stop().unwrap();
    stage.host.virsh(&["destroy lender", "undefine lender"]).unwrap();
}
