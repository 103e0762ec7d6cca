//! `[overhead]` from the file to the page. Host and guests are this machine, and virsh and trimtabctl print what a host would.

use crate::rig::Rig;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;

const FILE: &str = r#"
[nodes]
host = { command = "sh enter host" }
good = { command = "sh enter good", on = "host" }
slow = { command = "sh enter slow", on = "host", domain = "slow one" }
[[run]]
command = "case {{ node }} in host) echo 100 2 1;; good) echo 50 1 1;; slow) echo 100 8 10.9;; esac"
record = "^([0-9]+) ([0-9]+) ([0-9.]+)$"
columns = ["rate", "seconds", "lost"]
[measure]
rate = { metric = "output.rate", better = "higher" }
seconds = { metric = "output.seconds", better = "lower" }
lost = { metric = "output.lost", better = "lower" }
[overhead]
compute = "rate"
disk = "seconds"
noise = "lost"
"#;

/// Shortened from what libvirt 11.3 prints.
const VIRSH: &str = r#"#!/bin/sh
case "$2 $4" in
    "dumpxml good") bus=virtio ;;
    "dumpxml slow one") bus=sata ;;
    schedinfo*) printf 'vcpu_period    : 100000\nvcpu_quota     : 17592186044415\nglobal_quota   : -1\n'; exit ;;
    *) exit 1 ;;
esac
cat <<END
<domain type='kvm' id='1'>
  <devices>
    <disk type='file' device='cdrom'>
      <target dev='sdb' bus='sata'/>
    </disk>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2' discard='unmap'/>
      <target dev='sda' bus='$bus'/>
    </disk>
  </devices>
</domain>
END
"#;

const TRIMTABCTL: &str = r#"#!/bin/sh
[ "$2" = checkup ] || exit 3
cat <<END
{"losses": [
  {"kind": "emulated-disk", "guest": "slow one", "reason": "It is emulated.", "cure": "Mind the driver.",
   "xml": "<target dev='vda' bus='virtio'/>", "commands": []},
  {"kind": "ksm", "guest": "another", "reason": "It scans.", "cure": "Stop it.", "xml": "", "commands": []},
  {"kind": "halt-polling", "guest": null, "reason": "Polling is off.", "cure": "Turn it on.", "xml": "",
   "commands": ["echo 200000 > halt_poll_ns"]}
]}
END
"#;

fn rig(file: &str) -> Rig {
    let rig = Rig::new(file);
    // Each node needs a lock of its own.
    let enter = "mkdir -p \"$1\" && TRIMTAB_LAB_LOCK_DIR=$PWD/$1 PATH=$PWD:$PATH exec sh";
    for (name, text) in [("enter", enter), ("virsh", VIRSH), ("trimtabctl", TRIMTABCTL)] {
        std::fs::write(rig.path(name), text).expect("written");
        std::fs::set_permissions(rig.path(name), std::fs::Permissions::from_mode(0o755)).expect("executable");
    }
    rig
}

#[test]
fn each_loss_has_its_cause_and_advice_or_says_that_none_is_known() {
    let rig = rig(FILE);
    rig.run(0);
    let document: Value = serde_json::from_str(&rig.lab(&["overhead", "--json"]).1).expect("JSON");
    let percent = |value: &Value| (100.0 * value["delivers"].as_f64().expect("a figure")).round();
    let [good, slow] = [0, 1].map(|at| &document["guests"][at]);
    assert_eq!([0, 1, 2].map(|at| percent(&good["measures"][at])), [50.0, 200.0, 100.0]);
    assert_eq!([0, 1, 2].map(|at| percent(&slow["measures"][at])), [100.0, 25.0, 90.0]);
    assert_eq!([good, slow].map(percent), [79.0, 61.0], "what is faster counts as 100 %");
    let cause = &slow["measures"][1]["causes"][0];
    assert_eq!(cause["cause"], "its disk sda is emulated (sata)");
    assert_eq!(cause["advice"]["xml"], "<target dev='vda' bus='virtio'/>");
    assert_eq!(
        (&good["measures"][0]["verdict"], &good["measures"][0]["causes"]),
        (&json!("loss"), &json!([]))
    );
    assert_eq!(rig.lab(&["report"]).0, 0);
    let page = std::fs::read_to_string(rig.path("report.html")).expect("a page");
    for text in [rig.lab(&["overhead"]).1, page] {
        for said in [
            "The worst loss: slow delivers 25 % of host (seconds)",
            "no cause is known",
            "attach the disk as virtio",
            "The checkup says: It is emulated. Mind the driver.",
            "raise the sizes",
        ] {
            assert!(text.contains(said), "{said}: {text}");
        }
    }
}

#[test]
fn a_finding_of_the_checkup_explains_the_losses_of_its_guests_in_its_areas() {
    let rig = rig(&FILE.replace("compute =", "first_touch =").replace("disk =", "wake_ups ="));
    rig.run(0);
    let document: Value = serde_json::from_str(&rig.lab(&["overhead", "--json"]).1).expect("JSON");
    let [good, slow] = [0, 1].map(|at| &document["guests"][at]["measures"]);
    assert_eq!((&good[0]["verdict"], &good[0]["causes"]), (&json!("loss"), &json!([])), "another's finding");
    assert_eq!((&slow[2]["verdict"], &slow[2]["causes"]), (&json!("loss"), &json!([])), "another area");
    assert_eq!(slow[1]["causes"][0]["kind"], "halt-polling");
    let text = rig.lab(&["overhead"]).1;
    let said = "(1) [halt-polling] Polling is off: Turn it on\n      echo 200000 > halt_poll_ns\n";
    assert!(text.ends_with(said), "{text}");
    assert!(rig.lab(&["overhead", "--csv"]).1.contains(",Polling is off,Turn it on,halt-polling"));

    std::fs::write(rig.path("trimtabctl"), "#!/bin/sh\nexit 3").expect("written");
    rig.run(0);
    assert!(rig.lab(&["overhead"]).1.contains("`trimtabctl checkup` gave no report on host"));
}

#[test]
fn the_network_counts_only_against_that_between_hosts() {
    let one_host = FILE
        .replace("disk =", "network =")
        .replace("\"case ", "\"echo {{ node }} to {{ peer }} >> peers; case ");
    let two_hosts =
        one_host.replace("\"host\", domain", "\"far\", domain").replace("host) echo", "host|far) echo");
    let two_hosts = two_hosts
        .replace("[[run]]", "far = { command = \"sh enter far\" }\n[factors]\nvcpus = [9999]\n[[run]]");
    for (file, of_host, worst, note) in [
        (
            one_host,
            "localhost",
            "good delivers 50 % of host (rate)",
            "to good is compared with messages within their host",
        ),
        (two_hosts, "far", "slow delivers 25 % of far (seconds)", "but was loaded with 9999 ranks"),
    ] {
        let rig = rig(&file);
        rig.run(0);
        let peers = std::fs::read_to_string(rig.path("peers")).expect("written");
        assert!(peers.starts_with(&format!("host to {of_host}\ngood to slow\nslow to good\n")), "{peers}");
        let text = rig.lab(&["overhead"]).1;
        assert!(text.starts_with(&format!("The worst loss: {worst}\n")) && text.contains(note), "{text}");
    }
}

#[test]
fn the_headline_does_not_deny_a_loss_that_does_not_count() {
    let rig = rig(&FILE.replace("disk =", "network =").replace("echo 50", "echo 100").replace("10.9", "1"));
    rig.run(0);
    let text = rig.lab(&["overhead"]).1;
    assert!(text.starts_with("No guest is shown to lose more than 5 %, except on the network"), "{text}");
    assert!(text.contains("good on host: no loss of more than 5 % is shown\n"), "{text}");
}

#[test]
fn a_guest_that_its_host_does_not_show_stops_the_study_before_it_measures() {
    let rig = rig(&FILE.replace("slow one", "other"));
    assert!(rig.lab(&["check", "x.toml"]).1.contains("virsh on host shows no guest other"));
    assert!(rig.run(3).contains("virsh on host shows no guest other"));
    assert_eq!(rig.number("SELECT count(*) FROM run"), 0);
}

#[test]
fn mistakes_in_the_section_are_named() {
    for (good, bad, said) in [
        ("disk = \"seconds\"", "disk = \"second\"", "overhead: there is no measure second"),
        ("disk =", "disks =", "x.toml:16:1: overhead.disks: unknown variant"),
        (", on = \"host\"", "", "overhead: needs a guest"),
        ("[measure]", "[arms.a]\n[measure]", "overhead: makes an arm of each node"),
    ] {
        let errors = Rig::new(&FILE.replace(good, bad)).run(2);
        assert!(errors.contains(said), "{errors}");
    }
}
