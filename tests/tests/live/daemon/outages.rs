//! The daemon is killed or stalls, or libvirt or the bus restarts. Trials are closed and the daemon recovers.

use super::stage::{Ask, NONE, Pulse, SOON, Shown, Stage, endless_trial, quick};
use rustix::process::Signal;
use std::time::{Duration, Instant};
use trimtab_tests::Daemon;
use trimtab_tests::promise_eq;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Start, Status, Trimtab};

#[test]
fn live_a_killed_daemon_finds_its_trial_and_closes_it() {
    let stage = stage!();
    let (pulse, untouched) = (stage.pulse(), stage.knobs());
    let mut trimtab = stage.daemon(&endless_trial());
    let open = trimtab.open_trial();
    let turned = stage.knobs();
    assert_ne!(turned, untouched);
    let last = open.changes.last().unwrap().guest.clone();
    trimtab.process_mut().kill().unwrap();
    assert_eq!(stage.unlike(&turned), NONE);
    pulse.beats();

    // The next daemon finds one of the trial's guests hung. It restores the others at once, even in observe mode (an
    // unproven change must not stay by accident), and is killed before it can restore the hung one.
    let (hung, others): (Vec<_>, Vec<_>) = stage.guests().into_iter().partition(|guest| guest.name() == last);
    let healthy = Pulse::of(others.iter().copied().cloned());
    let hung = hung[0];
    hung.stop().unwrap();
    let mut trimtab = stage.daemon(&quick("observe"));
    let mut of_others = untouched.clone();
    of_others.retain(|what, _| !what.starts_with(hung.name()));
    wait_for("the others' knobs back", SOON, || match stage.knobs_of(&others) {
        now if now == of_others => Ok(()),
        now => Err(format!("{now:#?}\n{}", trimtab.log())),
    })
    .unwrap();
    trimtab.process_mut().kill().unwrap();

    let trimtab = stage.daemon(&quick("observe"));
    trimtab.until("three guests", |status| status.guests == 3);
    healthy.beats();
    hung.cont().unwrap();
    trimtab.given_back().unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
    let closed = trimtab.decision("its end", |d| d.id == open.id && d.verdict != "pending");
    assert_eq!(closed.verdict, "reverted", "{closed:?}");
    assert!(closed.outcome.contains("stopped while measuring"), "{closed:?}");
    pulse.beats();
    trimtab.stop().unwrap();
}

#[test]
fn live_a_stop_closes_the_trial() {
    let stage = stage!();
    let (pulse, untouched) = (stage.pulse(), stage.knobs());
    let trimtab = stage.daemon(&endless_trial());
    let open = trimtab.open_trial();
    trimtab.stop().unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
    let trimtab = stage.daemon(&quick("observe"));
    let closed = trimtab.decision("the decision", |decision| decision.id == open.id);
    assert_eq!(
        (closed.verdict.as_str(), closed.outcome.as_str()),
        ("reverted", "reverted: trimtabd is stopping")
    );
    pulse.beats();
    trimtab.stop().unwrap();
}

#[test]
fn live_a_stalled_daemon_is_said_so_and_trusts_no_gap() {
    let stage = stage!();
    let (pulse, untouched) = (stage.pulse(), stage.knobs());
    let trimtab = stage.daemon(&endless_trial());
    let open = trimtab.open_trial();
    let turned = stage.knobs();
    trimtab.process().signal(Signal::STOP).unwrap();
    // trimtabctl times out after 10 s, which exceeds the longest sampling gap that a trial tolerates.
    let error = trimtab.refused(&["status"]);
    assert!(error.contains("did not answer within 10 s") && error.contains("exit status: 3"), "{error}");
    assert!(error.contains("systemctl status trimtabd"), "{error}");
    assert_eq!(stage.unlike(&turned), NONE);
    pulse.beats();
    trimtab.process().signal(Signal::CONT).unwrap();
    let closed = trimtab.decision("its end", |d| d.id == open.id && d.verdict != "pending");
    assert_eq!(closed.verdict, "reverted");
    assert!(closed.outcome.contains("gap"), "{closed:?}");
    trimtab.quiet();
    // After a stall, guests count as unresponsive until their first reply, which delays the restore.
    trimtab.given_back().unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
    trimtab.stop().unwrap();
}

/// A fault to inject into a system service.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The service shuts down cleanly and is started again later.
    Stopped(Daemon),
    /// The service is killed without warning.
    Killed(Daemon),
    /// The bus restarts at once. No D-Bus calls are possible meanwhile.
    BusRestarted,
}

/// Injects `fault` during a trial. The trial's changes may stay or be reverted, but no guest is lost, no other knob
/// changes, and the daemon recovers unaided.
fn outage(stage: &Stage, trimtab: &Trimtab, fault: Fault) {
    let pulse = stage.pulse();
    let before = trimtab.until("connected", |status| status.libvirt == "connected" && status.guests == 3);
    let from = trimtab.log().len();
    match fault {
        Fault::BusRestarted => stage.host.restart(Daemon::Bus).unwrap(),
        Fault::Stopped(daemon) | Fault::Killed(daemon) => {
            match fault {
                Fault::Killed(_) => stage.host.signal(daemon, Signal::KILL).unwrap(),
                _ => stage.host.stop(daemon).unwrap(),
            }
            let away = trimtab.until("word of it", |status| status.libvirt != "connected");
            trimtab.ticks(4);
            pulse.beats();
            println!("{fault:?}: {}", away.libvirt);
            stage.host.start_daemon(daemon).unwrap();
        }
    }
    trimtab.says(from, &["libvirt is away"]);
    trimtab.says(from, &["libvirt is connected"]);
    let after = trimtab.until("all found again", |status| {
        status.libvirt == "connected" && status.guests == 3 && status.ticks > before.ticks
    });
    assert_eq!(after.store, "ok");
    whole(trimtab);
    pulse.beats();
}

/// Waits until the daemon reports knobs and metrics for all guests.
fn whole(trimtab: &Trimtab) {
    trimtab.until_shown("knobs and figures of all", |shown| {
        let whole = |guest: &Shown| !guest.knobs.is_empty() && guest.cpu_cores.is_some();
        shown.len() == 3 && shown.iter().all(whole)
    });
}

/// Freezes libvirtd, so that it accepts calls but never replies. The daemon must report this and recover afterwards,
/// and neither it nor a guest may stall.
fn hang(stage: &Stage, trimtab: &Trimtab) {
    let pulse = stage.pulse();
    trimtab.until("connected", |status| status.libvirt == "connected" && status.guests == 3);
    stage.host.signal(Daemon::Libvirtd, Signal::STOP).unwrap();
    let begin = Instant::now();
    let said = within(HANG, trimtab, |status| status.libvirt != "connected");
    println!("said after {:.1} s: {}", begin.elapsed().as_secs_f64(), said.libvirt);
    pulse.beats();
    std::thread::sleep(Duration::from_secs(8).saturating_sub(begin.elapsed()));
    stage.host.signal(Daemon::Libvirtd, Signal::CONT).unwrap();
    let begin = Instant::now();
    within(HANG, trimtab, |status| status.libvirt == "connected" && status.guests == 3);
    println!("connected {:.1} s after it went on", begin.elapsed().as_secs_f64());
    whole(trimtab);
    pulse.beats();
}

/// Time allowed to detect that libvirtd has hung or recovered: 10 s plus a margin for a loaded machine.
const HANG: Duration = Duration::from_secs(15);

fn within(limit: Duration, trimtab: &Trimtab, fits: impl Fn(&Status) -> bool) -> Status {
    wait_for("libvirt's state", limit, || match trimtab.status() {
        Ok(status) if fits(&status) => Ok(status),
        other => Err(format!("{other:?}")),
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", trimtab.log()))
}

#[test]
fn live_libvirt_and_the_bus_may_restart() {
    let stage = stage!();
    let untouched = stage.knobs();
    let trimtab = stage.daemon(&endless_trial());
    for fault in [Fault::Stopped(Daemon::LibvirtDbus), Fault::Killed(Daemon::Libvirtd), Fault::BusRestarted] {
        let open = trimtab.open_trial();
        outage(&stage, &trimtab, fault);
        // Check that knobs can be set again: revert the trial, unless the outage has already ended it.
        let now = trimtab.decision("the decision", |decision| decision.id == open.id);
        if now.verdict == "pending"
            && let Err(error) = trimtab.ctl(&["revert", &open.id.to_string()])
        {
            // The trial ended just before the command.
            assert!(error.to_string().contains("not in force"), "{error}");
        }
        trimtab.quiet();
        // Calls that libvirtd rejected while reconnecting to its guests are retried.
        trimtab.given_back().unwrap();
        promise_eq!(stage.unlike(&untouched), NONE, "after {fault:?}");
        trimtab.ctl(&["resume"]).unwrap();
    }
    trimtab.quiet();
    hang(&stage, &trimtab);
    trimtab.stop().unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
}

#[test]
fn live_a_daemon_before_its_bus_and_libvirt_finds_them() {
    let stage = stage!();
    let pulse = stage.pulse();
    stage.host.stop(Daemon::Libvirtd).unwrap();
    let trimtab = stage.daemon(&quick("enforce"));
    let status = trimtab.ticks(3);
    assert!(status.libvirt != "connected" && status.guests == 0, "{status:?}");
    stage.host.start_daemon(Daemon::Libvirtd).unwrap();
    trimtab.until("the guests", |status| status.libvirt == "connected" && status.guests == 3);
    outage(&stage, &trimtab, Fault::Stopped(Daemon::Libvirtd));
    trimtab.stop().unwrap();

    // The daemon starts without a bus and becomes reachable once the bus is up.
    stage.host.stop(Daemon::Bus).unwrap();
    let start = Start::mode("observe");
    let mut trimtab = Trimtab::spawn(&stage.host, &start).unwrap();
    std::thread::sleep(Duration::from_secs(2));
    assert!(trimtab.process().running(), "{}", trimtab.log());
    stage.host.restart(Daemon::Bus).unwrap();
    trimtab.wait_up().unwrap();
    trimtab.until("the guests", |status| status.libvirt == "connected" && status.guests == 3);
    pulse.beats();
    trimtab.process_mut().stop().unwrap();
}
