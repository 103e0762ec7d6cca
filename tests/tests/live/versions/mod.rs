//! A host of an earlier release and a host of today form a site, exchange guests, and end up with one version, as
//! docs/guide/UPGRADE.md describes.

mod disks;
mod jobs;

use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;
use trimtab_tests::outcome::{can_migrate, only_with};
use trimtab_tests::scenario::moves::{SHARED, moving};
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Start, install, program, turn_and_leave};
use trimtab_tests::{Guest, GuestSpec, Result, Site, promise_eq, released};

/// The host that begins with the release, and the one that has today's programs throughout.
const OLD: usize = 0;
const NEW: usize = 1;
const TODAY: &str = env!("CARGO_PKG_VERSION");
const SOON: Duration = Duration::from_secs(60);
/// A daemon keeps its knobs when systemd restarts it; these hosts have no systemd. The rule turns a knob without a trial.
const TUNING: &str = "[policy]\non_stop = 'keep'\n[rule.cap]\nguests = 'bare'\ncpu_max = 0.5\n";

/// The programs of a commit, unless the test has to be skipped.
fn programs(commit: &str) -> Option<PathBuf> {
    let found = can_migrate().then(|| released::programs_of(commit).unwrap())?;
    if found.is_none() {
        only_with(&format!("a clone that has the commit {commit}"));
    }
    found
}

fn today() -> PathBuf {
    program("trimtabd").unwrap().parent().unwrap().to_owned()
}

/// Waits until `trimtabctl --json` on a host prints something that `is_right`, and returns that.
fn until(site: &Site, at: usize, arguments: &[&str], is_right: impl Fn(&Value) -> bool) -> Value {
    let probe = || match site.daemons[at].json(arguments) {
        Ok(shown) if is_right(&shown) => Ok(shown),
        other => Err(format!("{other:?}")),
    };
    wait_for(&format!("another answer to {arguments:?} on host {at}"), SOON, probe).unwrap()
}

/// Waits until a host sees the other as this `admission`, and returns what it knows of it.
fn peer(site: &Site, at: usize, admission: &str) -> Value {
    let is_right = |peers: &Value| peers[0]["admission"] == admission && peers[1].is_null();
    until(site, at, &["cluster", "peers"], is_right)[0].take()
}

/// Runs the released trimtabctl on the host of today.
fn old_ctl(site: &Site, release: &Path, arguments: &[&str]) -> Result<String> {
    site.host(NEW).exec(&[&[release.join("trimtabctl").to_str().unwrap()], arguments].concat())
}

/// Asserts that the guest runs on the host `to` alone, and that both hosts have recorded the same move.
fn has_moved(site: &Site, guest: &Guest, to: usize) {
    assert_eq!(site.settled(guest).unwrap(), to, "{}", guest.name());
    let last = |at: usize| {
        site.daemons[at].moves().unwrap().into_iter().find(|it| it.guest == guest.name()).unwrap()
    };
    let (left, came) = (last(1 - to), last(to));
    assert_eq!((left.state.as_str(), left.to.as_str()), ("moved", site.host(to).name()), "{left}");
    assert_eq!(came.id, left.id, "{came}");
}

/// The new host has joined the old one; now the old one joins the new one.
fn join_each_other(site: &Site, version: &str) {
    let versions =
        [OLD, NEW].map(|at| site.daemons[at].json::<Value>(&["status"]).unwrap()["version"].take());
    assert!(
        versions[OLD].as_str().unwrap().starts_with(version)
            && versions[NEW].as_str().unwrap().starts_with(TODAY),
        "{versions:?}"
    );
    site.daemons[OLD].ctl(&["cluster", "leave"]).unwrap();
    until(site, NEW, &["cluster", "peers"], |peers| peers[0].is_null());
    site.daemons[OLD].join(&site.daemons[NEW]).unwrap();
    assert_eq!(peer(site, OLD, "open")["name"], "hostb");
    assert_eq!(peer(site, NEW, "open")["name"], "hosta");
}

/// The guests leave the old host and go back, except that 0.1.0 gets none with disks: it cannot show that it has the same ones.
fn move_both_ways(site: &Site, release: &Path, bare: &Guest, with_disk: &Guest) {
    site.daemons[OLD].ctl(&["evacuate", "--wait"]).unwrap();
    has_moved(site, bare, NEW);
    has_moved(site, with_disk, NEW);
    ask_with_the_old_ctl(site, release);
    site.daemons[OLD].ctl(&["uncordon"]).unwrap();
    peer(site, NEW, "open");

    let evacuated = old_ctl(site, release, &["evacuate", "--wait"]);
    has_moved(site, bare, OLD);
    if release.ends_with(released::COMMIT) {
        let said = evacuated.unwrap_err().to_string();
        assert!(
            said.contains("exit status: 6") && said.contains("too old to check it: upgrade it"),
            "{said}"
        );
        assert_eq!(site.settled(with_disk).unwrap(), NEW);
    } else {
        evacuated.unwrap();
        has_moved(site, with_disk, OLD);
    }
    old_ctl(site, release, &["uncordon"]).unwrap();
}

/// A script that still calls the released trimtabctl gets the same from today's daemon as today's trimtabctl does.
fn ask_with_the_old_ctl(site: &Site, release: &Path) {
    for (line, field) in [
        ("status", "/version"),
        ("guests", "/0/uuid"),
        ("guest g", "/uuid"),
        ("cluster peers", "/0/id"),
        ("moves", "/0/state"),
        ("policy show", ""),
        ("decisions", ""),
        ("metrics", "/trimtab_cluster_peers"),
    ] {
        let arguments = Vec::from_iter(line.split(' ').chain(["--json"]));
        let old: Value = serde_json::from_str(&old_ctl(site, release, &arguments).unwrap()).unwrap();
        let new: Value = serde_json::from_str(&site.daemons[NEW].ctl(&arguments).unwrap()).unwrap();
        assert!(old.pointer(field).is_some(), "{line}: {old}");
        assert_eq!(old.pointer(field), new.pointer(field), "{line}");
    }
    for command in ["status", "guests", "plan", "notes", "report", "power", "pause", "resume", "reload"] {
        old_ctl(site, release, &[command]).unwrap();
    }
}

/// Stops the old host's daemon with the signal that systemd sends.
fn stop(site: &Site) {
    let process = site.daemons[OLD].process();
    process.signal(Signal::TERM).unwrap();
    wait_for("the daemon's end", SOON, || if process.running() { Err(process.output()) } else { Ok(()) })
        .unwrap();
}

/// What an upgrade must keep: the held knobs of `bare`, the journal's first note of its rule, the moves, and the host's place in the cluster.
fn state(site: &Site) -> Value {
    // A knob is on record before it is turned, and shows its original value until libvirt has answered.
    let is_capped = |held: &Value| held["knob"] == "cpu.quota" && held["set"] != held["original"];
    let guest = until(site, OLD, &["guest", "bare"], |guest| is_capped(&guest["originals"][0]));
    // The rule takes the shares back.
    let originals = guest["originals"].as_array().unwrap().iter().filter(|it| it["knob"] != "cpu.shares");
    let knobs = Vec::from_iter(originals.map(|it| json!([it["knob"], it["original"], it["set"]])));
    assert_eq!(knobs.len(), 3, "{guest}");
    let of_the_rule = |notes: &Value| {
        let notes = notes.as_array()?.iter().filter(|it| it["text"] == "rule cap holds for bare (always)");
        notes.min_by_key(|it| it["time"].as_str()).cloned()
    };
    let note = of_the_rule(&until(site, OLD, &["notes"], |notes| of_the_rule(notes).is_some()));
    let moves = Vec::from_iter(
        site.daemons[OLD].moves().unwrap().into_iter().map(|it| (it.to_string(), it.id, it.began)),
    );
    let peer = peer(site, NEW, "cordoned");
    let metrics = site.daemons[OLD].ctl(&["metrics"]).unwrap();
    assert!(metrics.contains("trimtab_cordon_info{reason=\"upgrade\"} 1"), "{metrics}");
    json!({
        "knobs": knobs,
        "note": note,
        "moves": moves,
        "member": [peer["id"], peer["address"]],
    })
}

fn upgrade_in_place(site: &mut Site) {
    let knobs = |site: &Site| site.host(OLD).virsh(&["vcpupin bare", "emulatorpin bare", "schedinfo bare"]);
    let tuning = Start { mode: Some("enforce".to_owned()), ..Start::member(&[SHARED, TUNING].concat()) };
    let untouched = knobs(site).unwrap();
    // The old daemon adopts three knobs, and writes their record anew when its rule adds a fourth. Paused, it tries nothing.
    stop(site);
    turn_and_leave(site.host(OLD), &["bare"]).unwrap();
    site.daemons[OLD].restart_with(&tuning).unwrap();
    site.ctl(OLD, &["pause"]).unwrap();
    site.daemons[OLD].ctl(&["cordon", "--because", "upgrade"]).unwrap();
    let before = state(site);

    stop(site);
    install(site.host(OLD), &today()).unwrap();
    site.daemons[OLD].restart_with(&tuning).unwrap();
    site.ctl(OLD, &["pause"]).unwrap();
    until(site, NEW, &["cluster", "peers"], |peers| peers[0]["version"] == TODAY);
    promise_eq!(state(site), before);
    assert_eq!(site.daemons[OLD].status().unwrap().store, "ok");

    // Outside the mode `enforce` every knob goes back, the rule's too.
    site.daemons[OLD].ctl(&["mode", "observe"]).unwrap();
    site.daemons[OLD].given_back().unwrap();
    let [now, then] = [knobs(site).unwrap(), untouched].map(|text| {
        // libvirt has several numbers for "no limit".
        Vec::from_iter(text.lines().filter(|line| !line.contains("_quota")).map(str::to_owned))
    });
    promise_eq!(now, then);
}

#[test]
fn live_two_releases_form_a_cluster_until_the_older_is_upgraded() {
    form_a_cluster(released::COMMIT, "0.1.0");
}

#[test]
fn live_the_last_release_does_so_too() {
    form_a_cluster(released::LATE_0_2, "0.2.0");
}

fn form_a_cluster(commit: &str, version: &str) {
    let Some(release) = programs(commit) else { return };
    let mut site = Site::of(2).calm().start().unwrap();
    install(site.host(OLD), &release).unwrap();
    for _ in [OLD, NEW] {
        site.join(&Start::member(SHARED)).unwrap();
    }
    site.meet().unwrap();
    let spec = GuestSpec { host_cpu: false, ..moving("idle") };
    let bare = GuestSpec { name: "bare".to_owned(), disk: None, ..spec.clone() };
    let [bare, with_disk] = site.host(OLD).guests(&[bare, spec]).unwrap().try_into().unwrap();

    join_each_other(&site, version);
    move_both_ways(&site, &release, &bare, &with_disk);
    upgrade_in_place(&mut site);

    // The upgraded host takes any guest that it could not check before.
    site.daemons[OLD].ctl(&["uncordon"]).unwrap();
    peer(&site, NEW, "open");
    site.daemons[NEW].ctl(&["evacuate", "--wait"]).unwrap();
    has_moved(&site, &with_disk, OLD);
    site.down().unwrap();
}
