//! Three real hosts that see each other, through trimtab-link and the testbed's network.

use serde::Deserialize;
use std::time::Duration;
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
    let said = a.ctl(&["cluster", "init", "--address", "10.77.0.1"]).unwrap();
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
