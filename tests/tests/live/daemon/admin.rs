//! A manual change by the admin always overrides the daemon's, and is reported.

use super::stage::{Ask, Stage, endless_trial, quick};
use trimtab_tests::promise_eq;
use trimtab_tests::trimtab::{Decision, Trimtab};

/// A knob that the daemon has changed, with virsh commands to override and read it.
struct Held {
    guest: String,
    family: &'static str,
    /// The command that overrides the knob.
    set: String,
    /// The command that reads the knob.
    get: String,
}

/// The first knob that the daemon currently has changed.
fn held(trimtab: &Trimtab) -> Held {
    let (guest, original) = trimtab
        .shown()
        .into_iter()
        .find_map(|guest| Some((guest.name, guest.originals.into_iter().next()?)))
        .expect("no knob is turned");
    // Choose a value that is neither Trimtab's nor the original: a single CPU, or shares it never proposes.
    let cpu = if original.set == "0" { "1" } else { "0" };
    let (set, get, family) = match original.knob.split_once('.') {
        Some(("cpu", "shares")) => {
            (format!("schedinfo {guest} --live cpu_shares=777"), format!("schedinfo {guest}"), "priority")
        }
        Some(("emulator", _)) => {
            (format!("emulatorpin {guest} {cpu} --live"), format!("emulatorpin {guest}"), "placement")
        }
        Some((thread, _)) if thread.starts_with("vcpu") => {
            let number = &thread[4..];
            (
                format!("vcpupin {guest} {number} {cpu} --live"),
                format!("vcpupin {guest} {number}"),
                "placement",
            )
        }
        Some((thread, _)) if thread.starts_with("iothread") => {
            let number = &thread[8..];
            (
                format!("iothreadpin {guest} {number} {cpu} --live"),
                format!("iothreadinfo {guest}"),
                "placement",
            )
        }
        other => panic!("{other:?}"),
    };
    Held { guest, family, set, get }
}

impl Held {
    /// Overrides the knob as an admin would, and returns the value that libvirt then reports.
    fn is_set(&self, stage: &Stage) -> String {
        stage.host.virsh(&[&self.set]).unwrap();
        stage.host.virsh(&[&self.get]).unwrap()
    }

    /// Asserts that the admin's value stays and is reported, and that this knob family is no longer tuned for the
    /// guest.
    fn wins(&self, stage: &Stage, trimtab: &Trimtab, value: &str, from: usize) {
        trimtab.says(from, &[&self.guest, "by somebody else", self.family, "is the admin's until"]);
        trimtab.ticks(8);
        promise_eq!(stage.host.virsh(&[&self.get]).unwrap(), value);
        trimtab.leaves_to_admin(&self.guest, self.family);
        let notes = trimtab.ctl(&["notes", "--guest", &self.guest]).unwrap();
        assert!(notes.contains(self.family) && notes.contains("is the admin's until"), "{notes}");
    }
}

#[test]
fn live_the_admins_change_wins_over_a_kept_one() {
    let stage = stage!();
    stage.crowd();
    let pulse = stage.pulse();
    let mut trimtab = stage.daemon(&quick("enforce"));
    trimtab.decision("a kept decision", |decision| decision.verdict == "kept");
    trimtab.quiet();
    let (knob, from) = (held(&trimtab), trimtab.log().len());
    let value = knob.is_set(&stage);
    knob.wins(&stage, &trimtab, &value, from);
    // The override survives a daemon restart.
    trimtab.process_mut().kill().unwrap();
    let trimtab = stage.daemon(&quick("enforce"));
    trimtab.until("three guests", |status| status.guests == 3);
    trimtab.leaves_to_admin(&knob.guest, knob.family);
    // Trimtab keeps tuning other knobs. A restore undoes its own changes but not the admin's.
    trimtab.ticks(8);
    trimtab.quiet();
    trimtab.restore().unwrap();
    promise_eq!(stage.host.virsh(&[&knob.get]).unwrap(), value);
    pulse.beats();
    trimtab.stop().unwrap();
}

#[test]
fn live_the_admins_change_ends_a_trial() {
    let stage = stage!();
    let pulse = stage.pulse();
    let trimtab = stage.daemon(&endless_trial());
    let open = trimtab.open_trial();
    let (knob, from) = (held(&trimtab), trimtab.log().len());
    let value = knob.is_set(&stage);
    knob.wins(&stage, &trimtab, &value, from);
    let closed: Decision = trimtab.decision("its end", |decision| decision.id == open.id);
    assert_eq!(closed.verdict, "reverted", "{closed:?}");
    assert!(closed.outcome.contains("by somebody else"), "{closed:?}");
    pulse.beats();
    trimtab.stop().unwrap();
    promise_eq!(stage.host.virsh(&[&knob.get]).unwrap(), value);
}
