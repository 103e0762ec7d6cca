//! The cluster that the scripted loop shows.

use super::NOON;
use std::sync::Arc;
use trimtab_base::units::UnixMs;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::plan::{self, Constraints, Guest, Host};
use trimtab_cluster::summary::{Admission, Summary};
use trimtab_cluster::version::Version;
use trimtabd::handle::{ClusterView, MoveView, PeerView};

/// One other host, and a guest that should go there.
pub(super) fn cluster() -> ClusterView {
    let guest = |name: &str| Guest {
        name: name.to_owned(),
        cores: 1.5,
        memory_mib: 512,
        used_mib: None,
        disks_mib: 0,
        rules: Constraints { stay: name == "writer", ..Constraints::default() },
        hold: None,
    };
    let own =
        Host::new("hosta".to_owned(), Some(2.0), Some(16 << 10), vec![guest("burner"), guest("writer")]);
    let other = Host::new("hostb".to_owned(), Some(8.0), Some(64 << 10), Vec::new());
    let peer = PeerView {
        address: ([10, 0, 0, 2], 7246).into(),
        summary: Some(Summary { version: Some(Version(0, 1, 0)), ..other.summary.clone() }),
        reason: None,
        outsider: None,
    };
    ClusterView {
        copy_mib_per_s: None,
        state: "ok".into(),
        address: Some(([10, 0, 0, 1], 7246).into()),
        peers: [(HostId(0xb), peer)].into(),
        plan: Arc::new(plan::whole(vec![own, other], 0)),
        admission: Admission::Open,
        moves: moves(),
        ..ClusterView::default()
    }
}

/// One under way, and one that is over.
pub(super) fn moves() -> Vec<MoveView> {
    vec![
        MoveView {
            state: "copying, 120 MiB left".into(),
            why: "hosta is short of CPU: 2.5 cores wanted of 2".to_owned(),
            expected_s: Some(3.2),
            ..moved("1-1-2", "burner", "hosta", "hostb")
        },
        MoveView {
            state: "moved".into(),
            seconds: Some(1.25),
            downtime_s: Some(0.31),
            ..moved("b-4-1", "writer", "hostb", "hosta")
        },
    ]
}

fn moved(id: &str, guest: &str, from: &str, to: &str) -> MoveView {
    let [id, guest, from, to] = [id, guest, from, to].map(str::to_owned);
    MoveView { id, guest, from, to, began: UnixMs(NOON), ..MoveView::default() }
}
