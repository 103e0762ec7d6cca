//! Checks the dependencies between the daemon's modules.

use crate::{paths, tree};

/// A top-level module of the daemon and the others it may name. `None`: the loop and what puts the parts together see everything.
/// `libvirt` alone means the trait and its types; a module below it is named with it. A new module needs a line here.
const MAY_SEE: &[(&str, Option<&[&str]>)] = &[
    ("", None),
    ("setup", None),
    ("run", None),
    ("control_loop", None),
    ("restore", None),
    ("sweep", None),
    // Neither the actuators nor the client that could write.
    (
        "checkup",
        Some(&[
            "control_loop",
            "libvirt",
            "libvirt::held",
            "libvirt::knobs",
            "libvirt::metadata",
            "libvirt::virsh",
            "qemu",
            "recording",
            "records",
            "sensors",
        ]),
    ),
    ("absent", Some(&[])),
    ("journal", Some(&["handle"])),
    ("cli", Some(&[])),
    ("config", Some(&[])),
    ("check", Some(&["config", "local_time"])),
    ("local_time", Some(&[])),
    ("cluster", Some(&[])),
    ("stops", Some(&["cluster"])),
    ("machine", Some(&["cluster"])),
    ("recording", Some(&["config"])),
    ("figures", Some(&[])),
    ("handle", Some(&[])),
    ("helper", Some(&[])),
    ("libvirt", Some(&["absent", "helper"])),
    ("qemu", Some(&["libvirt", "libvirt::metadata"])),
    (
        "host",
        Some(&["absent", "helper", "libvirt", "libvirt::knobs", "libvirt::metadata", "qemu", "sensors"]),
    ),
    (
        "backends",
        Some(&[
            "helper",
            "host",
            "libvirt",
            "libvirt::events",
            "libvirt::held",
            "libvirt::knobs",
            "libvirt::lookups",
            "libvirt::moving",
            "qemu",
        ]),
    ),
    ("sensors", Some(&["absent", "helper", "libvirt"])),
    ("actuators", Some(&["libvirt", "libvirt::held"])),
    ("turns", Some(&["libvirt"])),
    ("inspection", Some(&["cluster", "libvirt", "libvirt::disks", "libvirt::lookups", "libvirt::metadata"])),
    ("moves", Some(&["handle", "inspection", "libvirt", "libvirt::lookups", "libvirt::moving"])),
    ("dbus", Some(&["handle"])),
];

/// The parts of this workspace that trimtabctl may use: besides trimtab-client, the planner, the rule checker, recordings
/// and the checkup, which need no daemon.
const CONTROL_PROGRAM: [&[&str]; 4] = [
    &["trimtab_cluster", "plan"],
    &["trimtabd", "check", "rules"],
    &["trimtabd", "recording"],
    &["trimtabd", "checkup"],
];

/// Lists the forbidden dependencies of one file. `below_libvirt` names the submodules of `libvirt`.
fn check(file: &str, text: &str, below_libvirt: &[String]) -> Vec<String> {
    let module = paths::module_of(file);
    let top = module.first().map_or("", String::as_str);
    let visible = match MAY_SEE.iter().find(|(name, _)| *name == top) {
        Some((_, Some(visible))) => visible,
        Some((_, None)) => return Vec::new(),
        None => return vec![format!("{file}: module {top} has no line in MAY_SEE")],
    };
    let mut findings = Vec::new();
    for named in paths::named(text, &module) {
        let [krate, other, rest @ ..] = named.path.as_slice() else { continue };
        if krate != "crate" || other == top {
            continue;
        }
        let part = rest.first().filter(|name| other == "libvirt" && below_libvirt.contains(name));
        let whole = part.map_or_else(|| other.clone(), |part| format!("{other}::{part}"));
        if !visible.contains(&whole.as_str()) {
            findings.push(format!("{file}:{}: {top} must not see {}", named.line, named.path.join("::")));
        }
    }
    findings
}

fn check_control_program(file: &str, text: &str) -> Vec<String> {
    let mut findings = Vec::new();
    for named in paths::named(text, &["main".to_owned()]) {
        let internal = named.path.first().is_some_and(|name| {
            matches!(
                name.as_str(),
                "trimtabd" | "trimtab_base" | "trimtab_cluster" | "trimtab_tuner" | "trimtab_store"
            )
        });
        let allowed = CONTROL_PROGRAM.iter().any(|path| named.path.iter().take(path.len()).eq(*path));
        if internal && !allowed {
            findings.push(format!(
                "{file}:{}: trimtabctl must not see {}",
                named.line,
                named.path.join("::")
            ));
        }
    }
    findings
}

fn names_charts(text: &str) -> bool {
    paths::named(text, &[]).iter().any(|named| named.path.first().is_some_and(|name| name == "trimtab_stats"))
}

#[test]
fn modules_of_the_daemon_see_only_what_they_may() {
    let mut findings = Vec::new();
    let files = tree::files("daemon/src", "rs");
    let below = files.iter().filter_map(|(path, _)| path.strip_prefix("daemon/src/libvirt/"));
    let below: Vec<String> =
        below.filter_map(|rest| rest.split(['/', '.']).next()).map(str::to_owned).collect();
    for (path, text) in files {
        let file = path.strip_prefix("daemon/src/").expect("below daemon/src");
        if file.starts_with("bin/trimtabctl") {
            findings.extend(check_control_program(&path, &text));
            continue;
        }
        if names_charts(&text) {
            findings.push(format!("{path}: only trimtabctl makes reports"));
        }
        if !tree::is_test(&path) {
            findings.extend(check(file, &text, &below));
        }
    }
    tree::none(&findings, "modules of the daemon (xtask/tests/rules/modules.rs)");
}

#[test]
fn a_forbidden_view_is_found() {
    let see = |file: &str, text: &str| check(file, text, &["client".to_owned(), "held".to_owned()]);
    assert_eq!(see("dbus/guest.rs", "use crate::handle::Handle;"), Vec::<String>::new());
    assert_eq!(see("dbus/guest.rs", "use super::super::libvirt::Hypervisor;").len(), 1);
    assert_eq!(see("sensors/mod.rs", "use crate::libvirt::{GuestRef, Hypervisor};"), Vec::<String>::new());
    assert_eq!(see("sensors/mod.rs", "use crate::libvirt::qemu_pid_in;"), Vec::<String>::new());
    assert_eq!(see("sensors/mod.rs", "use crate::libvirt::client::Client;").len(), 1);
    assert_eq!(see("sensors/mod.rs", "use crate::libvirt::held::Change;").len(), 1);
    assert_eq!(see("actuators/mod.rs", "use crate::libvirt::held::Change;"), Vec::<String>::new());
    assert_eq!(see("sensors/mod.rs", "fn f() { crate::actuators::set(); }").len(), 1);
    assert_eq!(see("newcomer.rs", "").len(), 1);
    assert!(names_charts("use trimtab_stats::page::Page;") && !names_charts("use crate::handle::View;"));
    assert_eq!(see("control_loop/mod.rs", "use crate::libvirt::client::Client;"), Vec::<String>::new());
    assert_eq!(
        check_control_program("main.rs", "use trimtab_client::proxy::ManagerProxy;"),
        Vec::<String>::new()
    );
    assert_eq!(
        check_control_program("main.rs", "use trimtab_cluster::plan::MovePlan;"),
        Vec::<String>::new()
    );
    assert_eq!(check_control_program("main.rs", "use trimtabd::handle::View;").len(), 1);
    assert_eq!(check_control_program("main.rs", "use trimtab_base::units;").len(), 1);
}

/// Knob families that only a few files may name: their own, the fake libvirt, the translation of shares between cgroup versions, and the
/// advice.
const FAMILIES: [&str; 2] = ["placement", "priority"];
const NAME_FAMILIES: [&str; 8] = [
    "daemon/src/host/knobs.rs",
    "policy/tuner/src/advice/",
    "policy/tuner/src/control/",
    "daemon/src/libvirt/knobs/",
    "daemon/src/libvirt/fake.rs",
    "daemon/src/libvirt/held.rs",
    "daemon/src/libvirt/moving.rs",
    "daemon/src/libvirt/remains.rs",
];

fn families_named(text: &str) -> Vec<(usize, String)> {
    let of_family = |path: &[String]| {
        path.windows(2).any(|two| two[0] == "control" && FAMILIES.contains(&two[1].as_str()))
    };
    let found = paths::named(text, &[]).into_iter().filter(|named| of_family(&named.path));
    found.map(|named| (named.line, named.path.join("::"))).collect()
}

#[test]
fn only_a_familys_own_files_name_it() {
    let mut findings = Vec::new();
    for (path, text) in
        ["policy/tuner/src", "client/src", "daemon/src"].map(|dir| tree::files(dir, "rs")).concat()
    {
        if !tree::is_test(&path) && !NAME_FAMILIES.iter().any(|own| path.starts_with(own)) {
            findings
                .extend(families_named(&text).iter().map(|(line, what)| format!("{path}:{line}: {what}")));
        }
    }
    tree::none(
        &findings,
        "families of knobs are named by their own files alone (xtask/tests/rules/modules.rs)",
    );
    assert_eq!(families_named("use trimtab_tuner::control::{FAMILIES, placement::EMULATOR};").len(), 1);
}
