//! Two sockets of four cores, on which the guests are still mixed.

use trimtab_client::records::{CoreRecord, LayoutRecord};

pub(super) fn record() -> LayoutRecord {
    let now = ["burner", "", "burner writer", "", "", "writer", "", ""];
    let planned = ["", "", "burner", "burner", "", "", "writer", "writer"];
    let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    let core = |n: u32| CoreRecord {
        socket: n / 4,
        node: n / 4,
        cache: n / 4 * 4,
        cpus: vec![n, n + 8],
        now: names(now[n as usize]),
        planned: names(planned[n as usize]),
        sidecore: (4..6).contains(&n),
    };
    LayoutRecord { decision: None, why_none: None, cores: (0..8).map(core).collect() }
}
