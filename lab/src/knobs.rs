//! Makes shell scripts for hosts that turn knobs of running guests through libvirt, start and stop guests, and pause trimtabd.
//! Each script first saves a script on the host that restores the old state. The agent's keeper runs those when a session ends for
//! whatever reason, and so does `trimtab-lab restore`.

use crate::json::unquoted;
use crate::spec::file::{Arm, Patterns};
use crate::spec::{Experiment, Invalid, Node};
use indexmap::IndexMap;
use serde_json::Value;
use std::fmt::Write as _;
use trimtab_cli::shell::quote;

/// Where the restoring scripts are. Like live settings, they do not survive a reboot.
const DIRECTORY: &str =
    r#"d=/run/trimtab-lab; [ -w /run ] || d=${XDG_RUNTIME_DIR:-/tmp}/trimtab-lab-$(id -u)"#;

/// The knobs, with their smallest value; `None` for those whose value is a list of CPUs.
const KNOBS: [(&str, Option<u64>); 7] = [
    ("vcpus", None),
    ("emulator", None),
    ("iothreads", None),
    ("cpu_shares", Some(2)),
    ("online_vcpus", Some(1)),
    ("memory_mib", Some(1)),
    ("disk_mb_per_s", Some(0)),
];

/// Whether a knob can have this value.
pub(crate) fn check(knob: &str, value: &Value) -> Result<(), Invalid> {
    let is_range = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        matches!((first.parse::<u32>(), last.parse::<u32>()), (Ok(first), Ok(last)) if first <= last)
    };
    let is_cpus = |text: &str| text.split(',').all(is_range);
    let Some((_, least)) = KNOBS.iter().find(|(name, _)| *name == knob) else {
        let names = KNOBS.map(|(name, _)| name).join(", ");
        return Err(format!("is not a known knob; there are {names}").into());
    };
    match (least, value) {
        (Some(least), Value::Number(number)) if number.as_u64().is_some_and(|number| number >= *least) => {
            Ok(())
        }
        (Some(least), _) => Err(format!("needs a whole number from {least} on").into()),
        (None, Value::String(text)) if text == "free" || is_cpus(text) => Ok(()),
        (None, Value::String(text))
            if knob == "vcpus" && matches!(text.as_str(), "spread" | "one-to-one") =>
        {
            Ok(())
        }
        (None, _) if knob == "vcpus" => {
            Err("needs CPUs such as \"0-3,6\", \"free\", \"spread\" or \"one-to-one\"".into())
        }
        (None, _) => Err("needs CPUs such as \"0-3,6\", or \"free\"".into()),
    }
}

/// A knob of a guest, and its value.
pub(crate) type KnobValue<'a> = (&'a Node, &'a str, &'a Value);

/// Turns knobs of guests that run on one host.
pub(crate) fn turn(settings: &[KnobValue<'_>]) -> String {
    let mut script = format!("set -e\n{DIRECTORY}\n{}", include_str!("knobs/save.sh"));
    for (guest, knob, value) in settings {
        let domain = quote(&guest.domain);
        let turned = match (*knob, unquoted(value)) {
            // A shell function, since the CPUs depend on the guests before this one.
            ("vcpus", value) => format!("vcpus {domain} {value}"),
            (knob, value) => command(&domain, knob, &value, "--live"),
        };
        // Writing to a String cannot fail.
        let _ = writeln!(script, "save {domain} {knob}\n{turned}");
    }
    script
}

/// The command that sets a knob of a guest: for now (`--live`), or permanently (`--live --config`).
fn command(domain: &str, knob: &str, value: &str, when: &str) -> String {
    // For libvirt, `r` means all CPUs of the host.
    let cpus = if value == "free" { "r" } else { value };
    match knob {
        "vcpus" => format!(
            "for vcpu in $(seq 0 $(($(virsh vcpucount {domain} --live) - 1))); do virsh vcpupin {domain} $vcpu {cpus} {when}; done"
        ),
        "emulator" => format!("virsh -q emulatorpin {domain} {cpus} {when}"),
        "iothreads" => format!(
            "for id in $(virsh -q iothreadinfo {domain} --live | awk '{{ print $1 }}'); do virsh -q iothreadpin {domain} $id {cpus} {when}; done"
        ),
        "online_vcpus" => format!("virsh -q setvcpus {domain} {value} {when}"),
        "memory_mib" => format!("virsh -q setmem {domain} {value}M {when}"),
        "disk_mb_per_s" => format!(
            "for disk in $(virsh -q domblklist {domain} | awk '$2 != \"-\" {{ print $1 }}'); do virsh -q blkdeviotune {domain} $disk --total-bytes-sec {value}000000 {when}; done"
        ),
        _ => format!("virsh -q schedinfo {domain} {when} cpu_shares={value} >/dev/null"),
    }
}

/// The commands that make permanent what [`turn`] does on one host. Each stands alone, and a default value needs none.
pub(crate) fn persistent_commands(settings: &[KnobValue<'_>]) -> Vec<String> {
    let cpu = |before: &str| format!("$((({before}vcpu) % $(grep -c ^processor /proc/cpuinfo)))");
    let (mut commands, mut spread) = (Vec::new(), String::new());
    for (guest, knob, value) in settings {
        let domain = quote(&guest.domain);
        let value = match unquoted(value).as_str() {
            "free" => continue,
            "one-to-one" => cpu(""),
            "spread" => {
                let own = cpu(&spread);
                // Writing to a String cannot fail.
                let _ = write!(spread, "$(virsh vcpucount {domain} --live) + ");
                own
            }
            value => value.to_owned(),
        };
        commands.push(command(&domain, knob, &value, "--live --config"));
    }
    commands
}

/// The knobs that an arm sets, by host, in the order in which they are turned.
pub(crate) fn by_host<'a>(experiment: &'a Experiment, arm: &'a Arm) -> IndexMap<String, Vec<KnobValue<'a>>> {
    let mut by_host: IndexMap<String, Vec<KnobValue<'_>>> = IndexMap::new();
    for (guests, knobs) in &arm.knobs {
        for guest in experiment.pick(&Patterns(vec![guests.clone()])) {
            let settings = by_host.entry(guest.host.clone().unwrap_or_default()).or_default();
            settings.extend(knobs.iter().map(|(knob, value)| (guest, knob.as_str(), value)));
        }
    }
    by_host
}

/// Puts back the knobs of all guests on a host.
pub(crate) fn restore_knobs() -> String {
    format!("{DIRECTORY}\n{}", include_str!("knobs/put_back.sh").replace("WHAT", "guest-*"))
}

/// Puts back everything on a host: knobs, then trimtabd, then which guests run.
pub(crate) fn restore_host() -> String {
    format!("{DIRECTORY}\n{}", include_str!("knobs/put_back.sh").replace("WHAT", "*"))
}

/// Pauses trimtabd, if it runs, and lets it restore its own knobs. Needed for every arm that does not measure trimtabd.
pub(crate) fn pause_daemon() -> String {
    format!("{DIRECTORY}\n{}", include_str!("knobs/pause.sh"))
}

/// Lets trimtabd decide.
pub(crate) const RESUME_DAEMON: &str = "trimtabctl mode enforce && trimtabctl resume";

/// Runs scripts one after the other until one fails. Not with `&&`, because a shell ignores `set -e` on its left side.
pub(crate) fn in_order(scripts: &[String]) -> String {
    scripts.iter().fold("set -e".to_owned(), |all, script| format!("{all}\n({script}\n)"))
}

/// Starts these guests of a host and shuts those down.
pub(crate) fn power(on: &[&Node], off: &[&Node]) -> String {
    let names =
        |nodes: &[&Node]| quote(&nodes.iter().map(|node| node.domain.as_str()).collect::<Vec<_>>().join(" "));
    format!("{DIRECTORY}\non={} off={}\n{}", names(on), names(off), include_str!("knobs/power.sh"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    /// Keeps each guest's state in a file of its name. Like libvirt, it neither starts nor shuts down a paused guest.
    const VIRSH: &str = r#"#!/bin/sh
case $2 in
    domstate) cat "$3" ;;
    start) grep -q "shut off" "$3" && echo running > "$3" ;;
    shutdown) grep -q running "$3" && echo "shut off" > "$3" ;;
    destroy) echo "shut off" > "$3" ;;
esac
"#;

    /// Runs a script after shell functions that stand in for the host's programs.
    fn run_with(functions: &str, script: &str) -> std::process::Output {
        std::process::Command::new("sh").arg("-c").arg(format!("{functions}\n{script}")).output().unwrap()
    }

    #[test]
    fn permanent_pins_are_those_that_were_measured() {
        let guest = |name: &str| Node {
            name: name.to_owned(),
            command: Vec::new(),
            address: String::new(),
            host: None,
            domain: name.to_owned(),
        };
        let host = r#"grep() { echo 3; }; virsh() { [ $1 = vcpucount ] && echo 2 || printf '%s ' "$2:$4"; }"#;
        let (a, b) = (guest("a"), guest("b"));
        for (value, pins) in
            [("spread", "a:0 a:1 b:2 b:0 "), ("one-to-one", "a:0 a:1 b:0 b:1 "), ("free", "")]
        {
            let value = Value::from(value);
            let commands = persistent_commands(&[(&a, "vcpus", &value), (&b, "vcpus", &value)]);
            assert_eq!(String::from_utf8_lossy(&run_with(host, &commands.join("\n")).stdout), pins);
        }
    }

    #[test]
    fn a_daemon_that_cannot_be_asked_is_not_taken_for_absent() {
        let ended = [3, 4].map(|status| {
            let output = run_with(&format!("trimtabctl() {{ echo no; return {status}; }}"), &pause_daemon());
            (output.status.success(), String::from_utf8(output.stderr).unwrap())
        });
        assert_eq!(ended, [(true, String::new()), (false, "cannot pause trimtabd: no\n".to_owned())]);
    }

    /// Lets the lab start the guests `on` and shut down those `off`, pauses `a`, and puts the host back. Both guests begin in `state`.
    /// Returns their states in the end, how the undo has ended, and whether it is kept for a later session.
    fn undo_with_a_paused(state: &str, on: &str, off: &str) -> ([String; 2], std::process::Output, bool) {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for (name, text) in [("virsh", VIRSH), ("sleep", "#!/bin/sh\n"), ("a", state), ("b", state)] {
            std::fs::write(at(name), text).unwrap();
            std::fs::set_permissions(at(name), std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        let sh = |script: &str| {
            let script = script.replace(DIRECTORY, "");
            let script = format!("PATH=$PWD:$PATH d=saved on='{on}' off='{off}'\n{script}");
            std::process::Command::new("sh").arg("-c").arg(script).current_dir(dir.path()).output().unwrap()
        };
        assert!(sh(include_str!("knobs/power.sh")).status.success());
        std::fs::write(at("a"), "paused\n").unwrap();
        let undone = sh(&restore_host());
        let states = ["a", "b"].map(|guest| std::fs::read_to_string(at(guest)).unwrap());
        (states, undone, at("saved/x-power").exists())
    }

    #[test]
    fn a_guest_that_was_paused_since_its_start_is_not_switched_off() {
        let (states, undone, is_kept) = undo_with_a_paused("shut off\n", "a b", "");
        let said = String::from_utf8_lossy(&undone.stderr);
        assert_eq!(states, ["paused\n", "shut off\n"], "{said}");
        assert!(!undone.status.success() && said.contains("a is paused"), "{said}");
        assert!(!is_kept, "a later session would shut it down");
    }

    #[test]
    fn a_paused_guest_keeps_no_other_from_being_started_again() {
        let (states, undone, is_kept) = undo_with_a_paused("running\n", "a", "b");
        assert_eq!(states, ["paused\n", "running\n"], "{undone:?}");
        assert!(undone.status.success() && !is_kept, "{undone:?}");
    }

    #[test]
    fn values_are_checked_before_they_reach_a_shell() {
        for (knob, value, is) in [
            ("vcpus", Value::from("0-3,6"), true),
            ("vcpus", Value::from("spread"), true),
            ("emulator", Value::from("spread"), false),
            ("vcpus", Value::from("0; reboot"), false),
            ("vcpus", Value::from("0-1-2"), false),
            ("vcpus", Value::from("3-1"), false),
            ("cpu_shares", Value::from(512), true),
            ("cpu_shares", Value::from("512"), false),
            ("disk_mb_per_s", Value::from(0), true),
            ("memory_mib", Value::from(0.5), false),
            ("colour", Value::from(1), false),
        ] {
            assert_eq!(check(knob, &value).is_ok(), is, "{knob} {value}");
        }
    }
}
