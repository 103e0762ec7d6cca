//! Three real hosts that see each other, through trimtab-link and the testbed's network.

use serde::Deserialize;
use std::time::Duration;
use trimtab_cluster::member::Keys;
use trimtab_cluster::peer::{self, HostId};
use trimtab_cluster::wire::{Frame, Message};
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Start, Trimtab, link};
use trimtab_tests::{Process, Site, live};

/// Far more than it takes; how long it takes is measured by `cargo xtask bench cluster --part live`.
const SOON: Duration = Duration::from_secs(60);

#[derive(Debug, Deserialize)]
struct Peer {
    name: Option<String>,
    cpus: Option<f64>,
    version: Option<String>,
}

/// Waits until a host sees these others, each with what it says of itself.
fn sees(trimtab: &Trimtab, others: &[&str]) {
    wait_for(&format!("others: {others:?}"), SOON, || {
        let peers: Vec<Peer> = trimtab.json(&["cluster", "peers"]).map_err(|error| error.to_string())?;
        let names: Vec<&str> = peers.iter().filter_map(|peer| peer.name.as_deref()).collect();
        let has_told =
            |peer: &Peer| peer.cpus.is_some() && peer.version.as_deref() == Some(env!("CARGO_PKG_VERSION"));
        if names == others && peers.iter().all(has_told) {
            return Ok(());
        }
        Err(format!("{peers:?}"))
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", trimtab.log()));
}

#[test]
fn live_three_hosts_see_each_other() {
    let site = live!(Site::of(3));
    let _links: Vec<Process> = site.hosts().iter().map(|host| link(host).unwrap()).collect();
    let start = |index: usize| Trimtab::start(site.host(index), &Start::mode("observe")).unwrap();
    let [a, b, c] = [0, 1, 2].map(start);
    // It has no default route.
    let said = a.ctl(&["cluster", "init"]).unwrap();
    assert!(said.contains("trimtabctl cluster join 10.77.0.1:7246"), "{said}");
    b.join(&a).unwrap();
    c.join(&a).unwrap();
    sees(&a, &["hostb", "hostc"]);
    sees(&b, &["hosta", "hostc"]);
    sees(&c, &["hosta", "hostb"]);

    let file = |index: usize| site.host(index).dir().join("trimtab-state/cluster.toml");
    let backup = std::fs::read_to_string(file(1)).unwrap();
    let again = |mut old: Trimtab, index: usize| {
        old.process_mut().kill().unwrap();
        start(index)
    };
    let mut killed = again(again(b, 1), 1);
    sees(&killed, &["hosta", "hostc"]);
    killed.process_mut().kill().unwrap();
    site.host(2).cut().unwrap();
    sees(&a, &[]);
    sees(&c, &[]);
    // It comes back by itself, also with files from before its last starts, and so does the one that was cut off.
    std::fs::write(file(1), &backup).unwrap();
    let b = start(1);
    sees(&a, &["hostb"]);
    site.host(2).mend().unwrap();
    sees(&a, &["hostb", "hostc"]);
    sees(&b, &["hosta", "hostc"]);

    // The last host is started from an image of the second one.
    std::fs::write(file(2), &backup).unwrap();
    let c = again(c, 2);
    sees(&c, &["hosta", "hostb"]);
    sees(&a, &["hostb", "hostc"]);

    // Somebody without the key: a PUSH socket's greeting, then frames that no key opens.
    let stranger = r"trap '' PIPE; exec 3<>/dev/tcp/hosta/7246; printf '\0SP\0\0\x50\0\0' >&3
        for n in {1..50}; do printf '\0\0\0\0\0\0\0\x03bad' >&3 || exit 0; sleep 0.02; done; exit 1";
    site.host(2).exec(&["bash", "-c", stranger]).expect("it is cut off");
    assert!(a.log().contains("10.77.0.3 sends frames that no key of this cluster opens"), "{}", a.log());
}

#[test]
fn live_a_host_of_another_version_is_named_and_not_blocked() {
    let site = live!(Site::of(2));
    let _link = link(site.host(0)).unwrap();
    let a = Trimtab::start(site.host(0), &Start::mode("observe")).unwrap();
    a.ctl(&["cluster", "init", "--address", "10.77.0.1"]).unwrap();
    let keys = std::fs::read_to_string(site.host(0).dir().join("trimtab-state/cluster.key")).unwrap();
    let keys = keys.parse::<Keys>().unwrap().ciphers();
    let old = peer::Peer { host: HostId(7), boot: 1, rejoins: 0, address: ([10, 77, 0, 2], 7246).into() };
    // A PUSH socket's greeting, and then three times as many frames of 0.3.0 as get a stranger blocked.
    let mut stream = b"\0SP\0\0\x50\0\0".to_vec();
    for count in 1..=30 {
        let message = Message::Join(old, if count < 30 { "early" } else { "hostb" }.to_owned());
        let plain = Frame { from: old.host, boot: 1, count, to: None, message }.encode();
        let frame = keys.encrypt(1, &plain, [count as u8; 24]);
        stream.extend((frame.len() as u64).to_be_bytes().into_iter().chain(frame));
    }
    let file = site.work().join("frames");
    std::fs::write(&file, stream).unwrap();
    let send = format!("exec 3<>/dev/tcp/hosta/7246; cat {} >&3; sleep 2", file.display());
    site.host(1).exec(&["bash", "-c", &send]).unwrap();

    let why = "runs another version of Trimtab (protocol 1 there";
    wait_for("its name", SOON, || {
        let shown = a.ctl(&["cluster", "peers"]).unwrap();
        if shown.contains(&format!("hostb: it {why}")) { Ok(()) } else { Err(shown) }
    })
    .unwrap();
    let (status, log) = (a.ctl(&["status"]).unwrap(), a.log());
    assert!(status.contains("no other host takes part; another version runs on hostb"), "{status}");
    assert!(log.contains(&format!("hostb {why}")) && !log.contains("no key of this cluster"), "{log}");
    assert!(a.ctl(&["metrics"]).unwrap().contains("trimtab_cluster_peers 0"));
}
