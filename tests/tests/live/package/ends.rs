//! What happens to changed knobs when the service restarts, stops or fails permanently.

use super::{Machine, SITE, SOON};
use serde_json::Value;
use std::time::Instant;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::turn_and_leave;
use trimtab_tests::{Error, promise_eq};

/// Restarts the service so that it inherits six changed knobs. Returns a snapshot of all knobs.
pub(crate) fn holds(machine: &Machine<'_>) -> String {
    machine.ok(&["systemctl", "stop", "trimtabd"]);
    turn_and_leave(machine.host, &[machine.guest.name(), machine.other.name()]).unwrap();
    let turned = machine.knobs();
    machine.configure("[policy]\nmode = \"enforce\"\n");
    // Reset the start rate limit. This fails harmlessly if systemd has unloaded the stopped unit.
    let _ = machine.run(&["systemctl", "reset-failed", "trimtabd"]);
    machine.ok(&["systemctl", "start", "trimtabd"]);
    still_holds(machine, "its start", &turned);
    turned
}

/// Waits until the service has adopted the six knobs, and asserts that they still match `turned`.
pub(crate) fn still_holds(machine: &Machine<'_>, after: &str, turned: &str) {
    wait_for("six knobs held", SOON, || {
        let guests = machine.ok(&["trimtabctl", "--json", "guests"]);
        let all: Vec<Value> = serde_json::from_str(&guests).map_err(|error| error.to_string())?;
        let held: usize = all.iter().filter_map(|guest| Some(guest["originals"].as_array()?.len())).sum();
        if held == 6 { Ok(()) } else { Err(guests) }
    })
    .unwrap_or_else(|error| panic!("after {after}: {error}\n{}", machine.log()));
    assert_eq!(machine.knobs(), turned, "after {after}: {}", machine.log());
}

/// Waits until every knob is restored and prints how long that took.
pub(crate) fn gave_back(machine: &Machine<'_>, after: &str, since: Instant, untouched: &str) {
    wait_for("every knob back", SOON, || match machine.knobs() {
        now if now == untouched => Ok(()),
        now => Err(now),
    })
    .map_err(Error::broken)
    .unwrap_or_else(|error| panic!("after {after}: {error}\n{}", machine.log()));
    println!("{after}: every knob back after {:.1} s", since.elapsed().as_secs_f64());
}

pub(crate) fn keeps_over_a_restart_and_gives_back_at_a_stop(machine: &Machine<'_>) {
    let untouched = machine.knobs();
    let turned = holds(machine);
    machine.ok(&["systemctl", "restart", "trimtabd"]);
    still_holds(machine, "a restart", &turned);
    let begin = Instant::now();
    machine.ok(&["systemctl", "stop", "trimtabd"]);
    promise_eq!(machine.knobs(), untouched, "{}", machine.log());
    gave_back(machine, "a stop", begin, &untouched);
}

/// Knobs are restored when the service cannot run, after repeated crashes or with an invalid configuration.
pub(crate) fn gives_back_when_it_is_given_up(machine: &Machine<'_>) {
    let untouched = machine.knobs();
    let turned = holds(machine);
    // Lower the unit's limit of 10 starts to keep the test short.
    let drop_in = "/run/systemd/system/trimtabd.service.d/limit.conf";
    machine.ok(&["sh", "-c", &format!("printf '[Unit]\\nStartLimitBurst=3\\n' > {drop_in}")]);
    machine.ok(&["systemctl", "daemon-reload"]);
    machine.ok(&["systemctl", "reset-failed", "trimtabd"]);
    let since = wait_for("systemd to give up", SOON, || {
        let (state, pid) = (machine.property("ActiveState"), machine.property("MainPID"));
        if state == "failed" {
            return Ok(Instant::now());
        }
        if state == "active" {
            assert_eq!(machine.knobs(), turned, "between two crashes");
            // systemd may not have noticed yet that it is dead.
            let _ = machine.run(&["kill", "-KILL", &pid]);
        }
        Err(state)
    });
    let since = since.unwrap_or_else(|error| panic!("{error}\n{}", machine.log()));
    gave_back(machine, "the last crash", since, &untouched);
    machine.ok(&["rm", drop_in]);
    machine.ok(&["systemctl", "daemon-reload"]);

    holds(machine);
    machine.configure("[policy]\nmoode = 1\n");
    assert!(!machine.run(&["systemctl", "restart", "trimtabd"]).status.success());
    gave_back(machine, "a bad configuration", Instant::now(), &untouched);
    machine.ok(&["rm", SITE]);
}
