//! The meaning of the frames that 6dec2fdc has added: those that check a move, and those of a job.

use super::{ID, RECEIVER, SENDER};
use trimtab_base::job::{Ending, JobKey, Report, Round};
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_cluster::migration::Disks;
use trimtab_cluster::safety::{
    Cpu, Disk, DiskCopy, Found, Inventory, Layer, Mount, Need, Passage, Presence, Request, Response, Role,
    Server, Sight, Source, Stamp, Tie,
};
use trimtab_cluster::wire::Message;

pub(super) fn message(name: &str) -> Option<Message> {
    Some(match name {
        "judge" => Message::Inspect(4, Request::Judge(inventory(Disks::AssumeShared).into())),
        "prepare" => Message::Inspect(5, Request::Prepare(ID, inventory(Disks::Copied).into())),
        "abandon" => Message::Inspect(6, Request::Abandon(ID)),
        "inspected-pending" => Message::Inspected(Response::Pending),
        "inspected-done" => Message::Inspected(Response::Done(passage())),
        "inspected-refused" => Message::Inspected(Response::Refused("no pool".into())),
        "job" => Message::Job(report()),
        _ => return None,
    })
}

/// Every kind of source, and of what a host finds there.
fn layers() -> Vec<Layer> {
    let path = |found| {
        let [kind, number, origin, inner] = ["nfs4", "0:51", "192.0.2.9:/x", "/a"].map(str::to_owned);
        Sight::Path(Mount { kind, number, origin, inner }, found)
    };
    let stamp = Stamp { inode: Some((51, 12)), born_ns: Some(7), changed_ns: 8 };
    let server = Server { address: Some("192.0.2.8".into()), is_own: true, is_loopback: false };
    let all = [
        (Source::File("/a".into()), path(Found::File(stamp))),
        (Source::File("/b".into()), path(Found::Hidden)),
        (Source::Socket("/c".into()), path(Found::Nothing)),
        (Source::Block("/d".into()), Sight::Device { number: "8:0".into(), name: Some("naa.5".into()) }),
        (Source::Volume("pool".into(), "e".into()), Sight::Absent),
        (Source::Network("rbd f".into(), vec!["mon".into()]), Sight::Servers(vec![server])),
        (Source::Other("of type nvme".into()), Sight::Unknown),
    ];
    all.map(|(source, sight)| Layer { source, sight }).into()
}

fn inventory(setting: Disks) -> Inventory {
    let first = Disk {
        name: "vda".into(),
        chain: layers(),
        role: Role::Writable,
        format: "qcow2".into(),
        discards: true,
        capacity_bytes: Some(1 << 40),
        used_bytes: vec![1, 2],
    };
    let others = [Role::ReadOnly, Role::Defined, Role::Special("encrypted".into())];
    let needs = [
        (Need::Network("n".into()), Presence::EndsAtHost("default".into())),
        (Need::Port("p".into()), Presence::Missing),
        (Need::File("/f".into()), Presence::Present),
        (Need::Secret("s".into()), Presence::Present),
        (Need::Filter("t".into()), Presence::Present),
    ];
    Inventory {
        guest: GuestId([7; 16]),
        name: "g".into(),
        allowed: ["cpu".into()].into(),
        setting,
        libvirt: 9_000_000,
        disks: [first].into_iter().chain(others.map(|role| Disk { role, ..Disk::default() })).collect(),
        nvram: layers().into_iter().next(),
        tpm: layers().pop(),
        cpu: Some(Cpu { model: "6 85".into(), flags: ["avx".into()].into() }),
        needs: needs.into(),
        ties: vec![Tie { token: Some("hostdev".into()), why: "tied".into() }],
        ..Inventory::default()
    }
}

fn passage() -> Passage {
    let copy = DiskCopy {
        disk: "vda".into(),
        from: Source::File("/a".into()),
        pool: "images".into(),
        path: "/b".into(),
        is_new: true,
        format: "raw".into(),
        capacity_bytes: 1 << 40,
        data_bytes: 3,
        keeps_holes: false,
    };
    Passage { copies: vec![copy], vouches: true, nvram: Some("/v".into()), ..Passage::default() }
}

fn report() -> Report {
    let round = |start| Round { start: UnixMs(start), block_ms: 2_000 };
    Report {
        job: JobKey::of("lammps"),
        sent: UnixMs(1_766_000_000_000),
        has_nodes: true,
        hosts: vec![SENDER, RECEIVER],
        block_ms: 3_000,
        round: Some(round(2)),
        has_change: false,
        is_for: true,
        check: Some(UnixMs(3)),
        ended: Some(Ending { round: round(1), why: "slower".into(), is_failure: true }),
        ..Report::default()
    }
}
