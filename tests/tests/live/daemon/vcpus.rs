//! A vCPU is hot-plugged into a real guest. After a revert, the guest gets no more CPU time than before.

use super::counters::Counters;
use super::stage::{Ask, CPUS, SOON, endless_trial};
use trimtab_tests::outcome::can_hot_plug;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::Trimtab;
use trimtab_tests::{Error, GuestSpec, Site, live};

#[test]
fn live_a_busy_guest_gets_a_vcpu_and_does_no_more_once_that_is_undone() {
    let site = live!(Site::of(1).cpus(&CPUS));
    let others = ["placement", "priority"].map(|family| format!("<t:exclude>{family}</t:exclude>")).concat();
    let spec = GuestSpec {
        vcpus: 1,
        disk: None,
        net: false,
        metadata: format!("<t:guest xmlns:t='urn:trimtab:guest:1'><t:vcpus max='2'/>{others}</t:guest>"),
        ..GuestSpec::new("narrow")
    };
    let guest = site.host(0).guest(&spec).unwrap();
    guest.booted().unwrap();
    if !can_hot_plug(&guest) {
        return;
    }
    let _counters = Counters::start(site.host(0), &[&guest], &CPUS);
    let trimtab = Trimtab::start(site.host(0), &endless_trial()).unwrap();
    let plugged = trimtab.open_trial();
    assert_eq!((plugged.knob.as_str(), plugged.guest.as_str()), ("vcpus", guest.name()), "{plugged:?}");
    wait_for("the second CPU in the guest", SOON, || {
        let cpus = guest.shell("cat /sys/devices/system/cpu/online").map_err(|error| error.to_string())?;
        if cpus.trim() == "0-1" { Ok(()) } else { Err(cpus) }
    })
    .unwrap();

    trimtab.ctl(&["pause"]).unwrap();
    let knobs = |wanted: [[&str; 2]; 2]| {
        trimtab.until_shown(&format!("{wanted:?}"), |shown| {
            let narrow = shown.iter().find(|shown| shown.name == "narrow").unwrap();
            let now =
                ["vcpus.online", "cpu.quota"].map(|knob| narrow.knobs.get(knob).map_or("", String::as_str));
            wanted.contains(&now)
        });
    };
    // Without KVM the vCPU cannot be unplugged.
    knobs([["2", "100000"], ["1", "-1"]]);
    trimtab.ctl(&["restore", "narrow"]).unwrap();
    wait_for("the quota's end", SOON, || match trimtab.shown_one("narrow").knobs.get("cpu.quota") {
        Some(quota) if quota == "-1" => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .map_err(Error::broken)
    .unwrap();
    knobs([["2", "-1"], ["1", "-1"]]);
    trimtab.ticks(4);
    knobs([["2", "-1"], ["1", "-1"]]);
    guest.wait_ticks(2).unwrap();
    trimtab.stop().unwrap();
}
