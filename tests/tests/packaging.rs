//! Static checks that the files in systemd/ and cockpit/ match the code they refer to.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

fn text(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Every substring of `text` between `before` and `after`.
fn between<'a>(text: &'a str, before: &str, after: &str) -> Vec<&'a str> {
    text.split(before).skip(1).filter_map(|rest| rest.split(after).next()).collect()
}

fn pascal(snake: &str) -> String {
    let word = |word: &str| {
        let mut chars = word.chars();
        chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect::<String>()
    };
    snake.split('_').map(word).collect()
}

/// Each service's user may call exactly the methods that its client declares.
#[test]
fn the_bus_policies_allow_what_the_clients_call_and_no_more() {
    let with_moves = ["systemd/org.trimtab1.conf", "systemd/trimtab-moves.conf"];
    policy_is_that_of("daemon/src/libvirt/proxies.rs", &with_moves, "Domain.PinIOThread");
    let nodes = ["systemd/org.trimtab1.vcluster.conf"];
    policy_is_that_of("vcluster/src/host/libvirt.rs", &nodes, "Connect.DomainCreateXML");
}

fn policy_is_that_of(client: &str, policies: &[&str], known: &str) {
    let proxies = text(client);
    let mut called = BTreeSet::new();
    let proxies =
        proxies.split("#[zbus::proxy(").skip(1).map(|rest| rest.split_once("interface = \"").unwrap().1);
    for (interface, body) in proxies.map(|rest| rest.split_once('"').unwrap()) {
        let body = body.split("\n}").next().unwrap();
        let (mut name, mut property) = (None, false);
        for line in body.lines().map(str::trim) {
            property |= line.starts_with("#[zbus(property");
            name = between(line, "#[zbus(name = \"", "\"").first().map(ToString::to_string).or(name);
            let Some(function) = line.strip_prefix("fn ").and_then(|rest| rest.split('(').next()) else {
                continue;
            };
            let method = name.take().unwrap_or_else(|| pascal(function));
            let whole = if property {
                let call = if function.starts_with("set_") { "Set" } else { "Get" };
                format!("org.freedesktop.DBus.Properties.{call}")
            } else {
                format!("{interface}.{method}")
            };
            called.insert(whole);
            property = false;
        }
    }
    assert!(called.contains(&format!("org.libvirt.{known}")), "{called:?}");

    let policy: String = policies.iter().map(|policy| text(policy)).collect();
    let mut allowed = BTreeSet::new();
    for rule in between(&policy, "<allow send_destination=\"org.libvirt\"", "/>") {
        let attribute =
            |name: &str| between(rule, &format!("{name}=\""), "\"").first().copied().unwrap_or("*");
        allowed.insert(format!("{}.{}", attribute("send_interface"), attribute("send_member")));
    }
    assert_eq!(allowed, called);
}

#[test]
fn polkit_knows_every_action_and_lets_the_daemon_ask() {
    let code = text("client/src/auth.rs");
    let asked: BTreeSet<_> = between(&code, "\"org.trimtab1.", "\"").into_iter().collect();
    let policy = text("systemd/org.trimtab1.policy");
    let known: BTreeSet<_> = between(&policy, "<action id=\"org.trimtab1.", "\"").into_iter().collect();
    assert_eq!(known, asked);
    for action in between(&policy, "<action ", "</action>") {
        let owner = "<annotate key=\"org.freedesktop.policykit.owner\">unix-user:trimtab</annotate>";
        assert!(action.contains(owner), "{action}");
        assert!(!action.contains(">yes<"), "{action}");
    }
}

/// Units to check. The first nine run Trimtab's own programs.
const UNITS: [&str; 16] = [
    "trimtab-vcd.service",
    "trimtab-vc-slurm.service",
    "trimtabd.service",
    "trimtab-restore.service",
    "trimtab-exporter@.service",
    "trimtab-link@.service",
    "trimtab-wake@.service",
    "trimtab-probe@.service",
    "trimtab-helper.service",
    "trimtab-helper.socket",
    "trimtab-probe.socket",
    "trimtab-wake.socket",
    "trimtab-link.socket",
    "trimtab-exporter.socket",
    "trimtab-libvirt-dbus.service",
    "trimtab-vc-hugepages.service",
];

#[test]
fn polkit_knows_who_asks_about_virtual_clusters() {
    let (policy, code) = (text("systemd/org.trimtab1.vcluster.policy"), text("vcluster/src/api.rs"));
    let actions = between(&policy, "<action id=\"", "\"");
    assert_eq!(actions, between(&code, ": &str = \"", "\"")[..2]);
    assert!(policy.contains(">unix-user:trimtab-vc</annotate>") && !policy.contains(">yes<"));
}

/// Whether systemd-analyze is there. If not, reports the test as skipped.
fn can_analyze() -> bool {
    let missing = Command::new("systemd-analyze").arg("--version").output().err();
    missing.inspect(|error| trimtab_tests::outcome::skip(&format!("systemd-analyze: {error}"))).is_none()
}

#[test]
fn the_services_are_sandboxed() {
    if !can_analyze() {
        return;
    }
    for unit in &UNITS[..9] {
        let mut analyze = Command::new("systemd-analyze");
        analyze.args(["security", "--offline=true", "--no-pager", "--threshold=25"]);
        let said = analyze.arg(root().join("systemd").join(unit)).output().unwrap();
        let overall = String::from_utf8_lossy(&said.stdout);
        assert!(said.status.success(), "exposure above 2.5:\n{overall}");
        // The name that systemd-analyze gives a template's instance depends on its version.
        let name = unit.trim_end_matches(".service");
        assert!(overall.contains(&format!("Overall exposure level for {name}")), "{overall}");
    }
}

/// `systemd-analyze verify` exits 0 on unknown keys, so check its stderr.
#[test]
fn systemd_knows_every_key() {
    if !can_analyze() {
        return;
    }
    let mut verify = Command::new("systemd-analyze");
    let units = UNITS.map(|unit| root().join("systemd").join(unit));
    let said = verify.args(["verify", "--man=no"]).args(&units).output().unwrap();
    let said = String::from_utf8_lossy(&said.stderr).into_owned();
    // The programs are not installed where this runs.
    let named = |line: &&str| line.contains("trimtab") && !line.contains("not executable");
    let of_trimtab = |line: &&str| named(line) && !line.contains("'RestartMode'"); // since 254
    assert_eq!(said.lines().filter(of_trimtab).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn the_watchdog_is_fed_more_often_than_it_bites() {
    let unit = text("systemd/trimtabd.service");
    let seconds: u64 = between(&unit, "\nWatchdogSec=", "\n")[0].parse().unwrap();
    let slowest_tick_s = 10; // upper bound of sensors.interval_ms
    assert!(seconds >= 2 * slowest_tick_s);
}

#[test]
fn the_man_pages_have_every_option() {
    for (page, cli) in [
        ("systemd/trimtabd.8", "daemon/src/cli.rs"),
        ("systemd/trimtab-vcd.8", "vcluster/src/bin/trimtab-vcd.rs"),
    ] {
        let (manual, cli) = (text(page).replace("\\-", "-"), text(cli));
        let fields = between(&cli, "struct Cli {", "\n}")[0].lines().filter(|line| line.ends_with(','));
        let fields = fields.filter_map(|line| line.trim().trim_start_matches("pub ").split_once(": "));
        let options: Vec<String> = fields.map(|(name, _)| format!("--{}", name.replace('_', "-"))).collect();
        assert!(options.len() > 3, "{options:?}");
        for option in options {
            assert!(manual.contains(&option), "{option} is not in {page}");
        }
    }
}

#[test]
fn the_page_has_words_for_all_that_holds_a_guest_back() {
    let code = text("policy/tuner/src/identify/mod.rs");
    let shown = between(&code, "fmt::Display for Bottleneck", "\n}")[0];
    let known: BTreeSet<_> = between(shown, "=> \"", "\"").into_iter().collect();
    let page = text("cockpit/text.js");
    let told: BTreeSet<_> = between(&page, "case \"", "\"").into_iter().collect();
    assert!(known.len() > 6 && known == told, "{known:?} {told:?}");
}

#[test]
fn maintainer_scripts_are_shell() {
    let scripts = ["postinst", "prerm", "postrm"];
    for script in
        scripts.map(str::to_owned).into_iter().chain(scripts.map(|name| format!("trimtab-vc.{name}")))
    {
        let path = root().join("systemd/debian").join(&script);
        let said = Command::new("sh").arg("-n").arg(&path).output().unwrap();
        assert!(said.status.success(), "{script}: {}", String::from_utf8_lossy(&said.stderr));
    }
}

/// Runs prerm against stub commands, with `restore` as the body of the trimtabd stub. Returns the calls made and
/// prerm's messages.
fn prerm(argument: &str, restore: &str) -> (String, String) {
    let root = tempfile::tempdir().unwrap();
    let path = |inside: &str| root.path().join(inside).display().to_string();
    fs::create_dir_all(path("run/systemd/system")).unwrap();
    let noted = format!("echo \"$*\" >> {}", path("calls"));
    for (name, text) in [("trimtabd", format!("{noted}\n{restore}")), ("deb-systemd-invoke", noted.clone())] {
        fs::write(path(name), format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(path(name), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    }
    let script = text("systemd/debian/prerm").replace("/run/", &path("run/"));
    let said = Command::new("sh")
        .args(["-c", &script, "prerm", argument])
        .env("PATH", format!("{}:/usr/bin:/bin", root.path().display()))
        .output()
        .unwrap();
    assert!(said.status.success(), "{said:?}");
    (fs::read_to_string(path("calls")).unwrap_or_default(), String::from_utf8(said.stderr).unwrap())
}

#[test]
fn removal_stops_restores_and_says_what_stays_turned() {
    let calls = "stop trimtab-exporter.socket trimtab-link.socket trimtab-probe.socket trimtab-wake.socket trimtabd.service\n\
                 stop trimtab-restore.service\n--restore\nstop trimtab-helper.socket trimtab-libvirt-dbus.service\n";
    assert_eq!(prerm("remove", "exit 0"), (calls.to_owned(), String::new()));
    let (called, said) = prerm("remove", "echo 'not back yet: web (does not answer)' >&2; exit 1");
    assert_eq!(called, calls);
    assert!(said.contains("WARNING") && said.contains("\nnot back yet: web (does not answer)\n"), "{said}");
    assert_eq!(prerm("upgrade", "exit 1"), (String::new(), String::new()));
}
