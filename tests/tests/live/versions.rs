//! A host of release 0.1.0 and a host of today form a cluster, exchange guests, and end up with one version, as
//! docs/guide/UPGRADE.md describes.

use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use trimtab_tests::scenario::moves::{Cluster, Disks, moving};
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{install, program, turn_and_leave};
use trimtab_tests::{Guest, GuestSpec, Options, Result, Testbed, can_run, released, skip};

/// The host that begins with the release, and the one that has today's programs throughout.
const OLD: usize = 0;
const NEW: usize = 1;
const TODAY: &str = env!("CARGO_PKG_VERSION");
const SOON: Duration = Duration::from_secs(60);
/// A daemon keeps its knobs when systemd restarts it; these hosts have no systemd. The rule makes a decision without a trial.
const TUNING: &str = "[policy]\non_stop = 'keep'\n[rule.cap]\nguests = 'bare'\ncpu_max = 0.5\n";

/// Prints the daemons' logs if the test fails.
struct Logs(Vec<std::path::PathBuf>);

impl Drop for Logs {
    fn drop(&mut self) {
        for log in self.0.iter().filter(|_| std::thread::panicking()) {
            println!("--- {}\n{}", log.display(), std::fs::read_to_string(log).unwrap_or_default());
        }
    }
}

/// Waits until `trimtabctl --json` on a host prints something that `is_right`, and returns that.
fn until(cluster: &Cluster, at: usize, arguments: &[&str], is_right: impl Fn(&Value) -> bool) -> Value {
    let probe = || match cluster.daemon(at).json(arguments) {
        Ok(shown) if is_right(&shown) => Ok(shown),
        other => Err(format!("{other:?}")),
    };
    wait_for(&format!("another answer to {arguments:?} on host {at}"), SOON, probe).unwrap()
}

/// Waits until a host sees the other as this `admission`, and returns what it knows of it.
fn peer(cluster: &Cluster, at: usize, admission: &str) -> Value {
    let is_right = |peers: &Value| peers[0]["admission"] == admission && peers[1].is_null();
    until(cluster, at, &["cluster", "peers"], is_right)[0].take()
}

/// Runs the released trimtabctl on the host of today.
fn old_ctl(cluster: &Cluster, release: &Path, arguments: &[&str]) -> Result<String> {
    cluster.host(NEW).exec(&[&[release.join("trimtabctl").to_str().unwrap()], arguments].concat())
}

/// Asserts that the guest runs on the host `to` alone, and that both hosts have recorded the same move.
fn has_moved(cluster: &Cluster, guest: &Guest, to: usize) {
    assert_eq!(cluster.settled(guest).unwrap(), to, "{}", guest.name());
    let last = |at| cluster.moves(at).unwrap().into_iter().find(|it| it.guest == guest.name()).unwrap();
    let (left, came) = (last(1 - to), last(to));
    assert_eq!((left.state.as_str(), left.to.as_str()), ("moved", cluster.host(to).name()), "{left}");
    assert_eq!(came.id, left.id, "{came}");
}

/// The new host has joined the old one; now the old one joins the new one.
fn join_each_other(cluster: &Cluster) {
    let versions =
        [OLD, NEW].map(|at| cluster.daemon(at).json::<Value>(&["status"]).unwrap()["version"].take());
    assert!(versions[OLD] == "0.1.0" && versions[NEW].as_str().unwrap().starts_with(TODAY), "{versions:?}");
    cluster.daemon(OLD).ctl(&["cluster", "leave"]).unwrap();
    until(cluster, NEW, &["cluster", "peers"], |peers| peers[0].is_null());
    let key = cluster.host(NEW).dir().join("trimtab-state/cluster.key");
    cluster.daemon(OLD).ctl(&["cluster", "join", "hostb", "--key", key.to_str().unwrap()]).unwrap();
    assert_eq!(peer(cluster, OLD, "open")["name"], "hostb");
    assert_eq!(peer(cluster, NEW, "open")["name"], "hosta");
}

/// Every guest leaves the old host, but only one without disks goes back: that host cannot show that it has the same disks.
fn move_both_ways(cluster: &Cluster, release: &Path, bare: &Guest, with_disk: &Guest) {
    cluster.daemon(OLD).ctl(&["evacuate", "--wait"]).unwrap();
    has_moved(cluster, bare, NEW);
    has_moved(cluster, with_disk, NEW);
    cluster.daemon(OLD).ctl(&["uncordon"]).unwrap();
    peer(cluster, NEW, "open");

    let said = old_ctl(cluster, release, &["evacuate", "--wait"]).unwrap_err().to_string();
    assert!(said.contains("exit status: 6") && said.contains("too old to check it: upgrade it"), "{said}");
    has_moved(cluster, bare, OLD);
    assert_eq!(cluster.settled(with_disk).unwrap(), NEW);
    old_ctl(cluster, release, &["uncordon"]).unwrap();
}

/// A script that still calls the released trimtabctl gets the same from today's daemon as today's trimtabctl does.
fn ask_with_the_old_ctl(cluster: &Cluster, release: &Path) {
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
        let old: Value = serde_json::from_str(&old_ctl(cluster, release, &arguments).unwrap()).unwrap();
        let new: Value = serde_json::from_str(&cluster.daemon(NEW).ctl(&arguments).unwrap()).unwrap();
        assert!(old.pointer(field).is_some(), "{line}: {old}");
        assert_eq!(old.pointer(field), new.pointer(field), "{line}");
    }
    for command in ["status", "guests", "plan", "notes", "report", "power", "pause", "resume", "reload"] {
        old_ctl(cluster, release, &[command]).unwrap();
    }
}

/// Stops the old host's daemon with the signal that systemd sends.
fn stop(cluster: &Cluster) {
    let process = cluster.daemon(OLD).process();
    process.signal(Signal::TERM).unwrap();
    wait_for("the daemon's end", SOON, || if process.running() { Err(process.output()) } else { Ok(()) })
        .unwrap();
}

/// What an upgrade must keep: the held knobs of `bare`, its rule's first decision, the moves, and the host's place in the cluster.
fn state(cluster: &Cluster) -> Value {
    let guest = until(cluster, OLD, &["guest", "bare"], |guest| guest["originals"][3].is_object());
    let originals = guest["originals"].as_array().unwrap().iter();
    let knobs = Vec::from_iter(originals.map(|it| json!([it["knob"], it["original"], it["set"]])));
    let decisions = until(cluster, OLD, &["decisions"], |decisions| decisions[0].is_object());
    let first = decisions.as_array().unwrap().last().unwrap();
    let moves =
        Vec::from_iter(cluster.moves(OLD).unwrap().into_iter().map(|it| (it.to_string(), it.id, it.began)));
    let peer = peer(cluster, NEW, "cordoned");
    let metrics = cluster.daemon(OLD).ctl(&["metrics"]).unwrap();
    assert!(metrics.contains("trimtab_cordon_info{reason=\"upgrade\"} 1"), "{metrics}");
    json!({
        "knobs": knobs,
        "decision": [first["id"], first["time"], first["changes"]],
        "moves": moves,
        "member": [peer["id"], peer["address"]],
    })
}

fn upgrade_in_place(cluster: &mut Cluster) {
    let knobs =
        |cluster: &Cluster| cluster.host(OLD).virsh(&["vcpupin bare", "emulatorpin bare", "schedinfo bare"]);
    let untouched = knobs(cluster).unwrap();
    // The old daemon adopts three knobs, and writes their record anew when its rule adds a fourth.
    stop(cluster);
    turn_and_leave(cluster.host(OLD), &["bare"]).unwrap();
    cluster.enforce(OLD, TUNING).unwrap();
    cluster.daemon(OLD).ctl(&["cordon", "--because", "upgrade"]).unwrap();
    let before = state(cluster);

    stop(cluster);
    let today = program("trimtabd").unwrap();
    install(cluster.host(OLD), today.parent().unwrap()).unwrap();
    cluster.enforce(OLD, TUNING).unwrap();
    until(cluster, NEW, &["cluster", "peers"], |peers| peers[0]["version"] == TODAY);
    assert_eq!(state(cluster), before);
    assert_eq!(cluster.daemon(OLD).status().unwrap().store, "ok");

    // Outside the mode `enforce` every knob goes back, the rule's too.
    cluster.daemon(OLD).ctl(&["mode", "observe"]).unwrap();
    cluster.daemon(OLD).given_back().unwrap();
    let [now, then] = [knobs(cluster).unwrap(), untouched].map(|text| {
        // libvirt has several numbers for "no limit".
        Vec::from_iter(text.lines().filter(|line| !line.contains("_quota")).map(str::to_owned))
    });
    assert_eq!(now, then);
}

#[test]
fn live_two_releases_form_a_cluster_until_the_older_is_upgraded() {
    let test = "live_two_releases_form_a_cluster_until_the_older_is_upgraded";
    if !can_run(test) {
        return;
    }
    let Some(release) = released::programs().unwrap() else {
        return skip(test, &format_args!("needs git, and a clone with the commit {}", released::COMMIT));
    };
    let testbed = Testbed::new(Options::plain(2)).unwrap();
    install(testbed.host(OLD), &release).unwrap();
    let mut cluster = Cluster::on(testbed, Disks::Shared, "").unwrap();
    let _logs = Logs([OLD, NEW].map(|at| cluster.daemon(at).process().log().to_owned()).into());
    let spec = GuestSpec { host_cpu: false, ..moving("idle") };
    let bare = GuestSpec { name: "bare".to_owned(), disk: None, ..spec.clone() };
    let [bare, with_disk] = cluster.host(OLD).guests(&[bare, spec]).unwrap().try_into().unwrap();

    join_each_other(&cluster);
    move_both_ways(&cluster, &release, &bare, &with_disk);
    ask_with_the_old_ctl(&cluster, &release);
    upgrade_in_place(&mut cluster);

    // The upgraded host takes the guest that it could not check before.
    cluster.daemon(OLD).ctl(&["uncordon"]).unwrap();
    peer(&cluster, NEW, "open");
    cluster.daemon(NEW).ctl(&["evacuate", "--wait"]).unwrap();
    has_moved(&cluster, &with_disk, OLD);
    cluster.down().unwrap();
}
