//! What may move, by what two hosts report: a table of cases, and random pairs of hosts in which the truth is known.

use proptest::prelude::*;
use std::collections::BTreeSet;
use trimtab_cluster::migration::Disks;
use trimtab_cluster::plan::{self, Guest, Host};
use trimtab_cluster::safety::*;

const MIB: u64 = 1 << 20;

fn file(kind: &str, host: &str, origin: &str, inode: u64, changed_ns: i64) -> Sight {
    let mount = Mount { kind: kind.into(), number: host.into(), origin: origin.into(), inner: "/a".into() };
    Sight::Path(mount, Found::File(Stamp { inode: Some((1, inode)), born_ns: None, changed_ns }))
}

fn local(host: &str) -> Sight {
    file("ext4", host, "/dev/sda1", 12, 5)
}

fn nfs(host: &str) -> Sight {
    file("nfs4", host, "nas:/vm", 12, 5)
}

fn nothing() -> Sight {
    Sight::Path(local("b").mount().expect("it is a path").clone(), Found::Nothing)
}

fn cached_nothing() -> Sight {
    Sight::Path(nfs("b").mount().expect("it is a path").clone(), Found::Nothing)
}

fn layer(path: &str, sight: Sight) -> Layer {
    Layer { source: Source::File(path.into()), sight }
}

fn disk(name: &str, chain: Vec<Layer>) -> Disk {
    let (capacity_bytes, used_bytes) = (Some(60 * MIB), vec![MIB; chain.len()]);
    Disk { name: name.into(), chain, format: "qcow2".into(), capacity_bytes, used_bytes, ..Disk::default() }
}

/// A guest with one local disk, and a target with 64 MiB in an empty pool.
fn pair() -> (Inventory, Findings) {
    let disks = vec![disk("vda", vec![layer("/p/a.img", local("a"))])];
    let guest = Inventory {
        name: "g".into(),
        setting: Disks::Copied,
        libvirt: 9_000_000,
        disks,
        ..Inventory::default()
    };
    let pool = Pool {
        name: "p".into(),
        dir: "/p".into(),
        size_bytes: 64 * MIB,
        free_bytes: 64 * MIB,
        ..Pool::default()
    };
    let there = Findings {
        libvirt: 9_000_000,
        pools: vec![pool],
        sights: [(Source::File("/p/a.img".into()), nothing())].into(),
        vacant: file_names("g", "a.img").map(|name| format!("/p/{name}")).collect(),
        ..Findings::default()
    };
    (guest, there)
}

#[test]
fn storage_is_the_same_only_where_that_is_shown() {
    use Likeness::{Distinct, Same, Unknown};
    let device =
        |host: &str, name: Option<&str>| Sight::Device { number: host.into(), name: name.map(Into::into) };
    let server = |address: &str, is_own| {
        Sight::Servers(vec![Server { address: Some(address.into()), is_own, is_loopback: address == "::1" }])
    };
    let hour = 3_600_000_000_000;
    for (case, a, b, expected) in [
        ("cloned hosts", local("a"), local("b"), Distinct),
        ("one kernel", local("a"), local("a"), Same),
        ("one kernel, two files", local("a"), file("ext4", "a", "/dev/sda1", 13, 5), Distinct),
        ("NFS, being written", nfs("a"), file("nfs4", "b", "nas:/vm", 12, 9), Same),
        ("NFS, an old replica", nfs("a"), file("nfs4", "b", "nas:/vm", 12, hour), Unknown),
        ("two servers", nfs("a"), file("nfs4", "b", "other:/vm", 12, 9), Unknown),
        ("one server, two names", nfs("a"), file("nfs4", "b", "10.0.0.9:/vm", 12, 5), Same),
        ("the server itself", local("a"), nfs("b"), Same),
        (
            "each its own server",
            file("nfs", "a", "localhost:/", 12, 5),
            file("nfs", "b", "localhost:/", 12, 9),
            Unknown,
        ),
        ("cloned FUSE", file("fuse.x", "a", "x", 12, 5), file("fuse.x", "b", "x", 12, 5), Unknown),
        ("not mounted", nfs("a"), nothing(), Unknown),
        ("no pool", nfs("a"), Sight::Absent, Unknown),
        ("no mount table", file("", "", "", 12, 5), file("", "", "", 12, 5), Unknown),
        ("no server named", Sight::Servers(Vec::new()), Sight::Servers(Vec::new()), Unknown),
        ("a LUN", device("a", Some("naa.1")), device("b", Some("naa.1")), Same),
        ("local volumes", device("a", Some("naa.1")), device("b", Some("naa.2")), Distinct),
        ("not activated", device("a", Some("naa.1")), Sight::Absent, Unknown),
        ("nameless", device("a", None), device("b", None), Unknown),
        ("served by the source", server("10.0.0.1", true), server("10.0.0.1", false), Same),
        ("each its own address", server("10.0.0.1", true), server("10.0.0.1", true), Unknown),
        ("one name, two addresses", server("10.0.0.1", false), server("10.0.0.2", false), Unknown),
        ("loopback", server("::1", true), server("::1", true), Unknown),
    ] {
        assert_eq!(a.likeness(&b), expected, "{case}");
    }
}

type Change = fn(&mut Inventory, &mut Findings);

fn add(there: &mut Findings, path: &str, here: Sight, other: Sight) -> Layer {
    there.sights.insert(Source::File(path.into()), other);
    layer(path, here)
}

#[test]
fn only_a_local_cd_that_is_missing_on_local_storage_is_ejected() {
    let ejects = |here, other, is_removable| {
        let (mut guest, mut there) = pair();
        let image = add(&mut there, "/cd", here, other);
        guest
            .media
            .insert(image.source.clone(), Medium { is_removable, is_optional: true, ..Medium::default() });
        guest.disks.push(Disk { role: Role::ReadOnly, ..disk("sda", vec![image]) });
        judge(&guest, &there).ok().map(|passage| passage.ejected.len())
    };
    assert_eq!([ejects(local("a"), nothing(), true), ejects(nfs("a"), nfs("b"), true)], [Some(1), Some(0)]);
    assert_eq!(ejects(local("a"), nothing(), false), None);
    for (here, other) in [(nfs("a"), nothing()), (local("a"), cached_nothing()), (local("a"), local("b"))] {
        assert_eq!(ejects(here, other, true), None);
    }
}

#[test]
fn a_guest_stays_with_its_reason() {
    let cases: [(Change, &str); 13] = [
        (|g, _| g.setting = Disks::AssumeShared, "cluster.disks = \"copied\""),
        (|g, _| g.disks[0].role = Role::Defined, "only in its definition"),
        (|g, _| g.disks[0].role = Role::ReadOnly, "eject it"),
        (|g, _| g.disks[0].role = Role::Special("encrypted".into()), "is encrypted"),
        (|g, _| g.disks[0].format = "raw".into(), "they need 60 MiB, 64 MiB are free"),
        (|_, t| t.pools.clear(), "no storage pool for /p"),
        (|_, t| t.claimed = t.vacant.clone(), "all names"),
        (|_, t| t.twin = Some(Twin::Saved), "managed save"),
        (|g, t| g.tpm = Some(add(t, "/tpm", local("a"), local("a"))), "TPM state"),
        (|g, t| g.tpm = Some(add(t, "/tpm", nfs("a"), nfs("b"))), "TPM state"),
        (
            |g, t| {
                g.nvram = Some(add(t, "/g_VARS.fd", local("a"), local("b")));
                t.claimed = [format!("/{}_VARS.fd", g.guest)].into();
            },
            "UEFI",
        ),
        (
            |g, t| {
                (g.cpu, t.cpu) = (
                    Some(Cpu::parse("model : 85\nflags : sse avx512_vnni hwp")),
                    Cpu::parse("model : 85\nflags : sse"),
                );
            },
            "lacks avx512_vnni:",
        ),
        (
            |g, t| {
                (g.needs, t.needs) = [Presence::Present, Presence::Missing]
                    .map(|it| [(Need::Port("br0".into()), it)].into())
                    .into();
            },
            "br0 is missing",
        ),
    ];
    for (change, expected) in cases {
        let (mut guest, mut there) = pair();
        assert!(judge(&guest, &there).is_ok());
        change(&mut guest, &mut there);
        let why = judge(&guest, &there).unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
}

/// The verdict on a guest whose disk the hosts see like this, without and with `<allow>disk:vda</allow>`.
fn verdicts(here: Sight, other: Sight) -> [Result<Passage, String>; 2] {
    let (mut guest, mut there) = pair();
    guest.disks[0].chain = vec![add(&mut there, "/p/a.img", here, other)];
    let allowed = Inventory { allowed: ["disk:vda".to_owned()].into(), ..guest.clone() };
    [guest, allowed].map(|guest| judge(&guest, &there))
}

#[test]
fn nothing_is_copied_under_an_empty_mount_point() {
    for other in [nothing(), Sight::Absent, file("ext4", "b", "/dev/sda1", 13, 5)] {
        for verdict in verdicts(nfs("a"), other) {
            assert!(verdict.unwrap_err().contains("nfs4 here"));
        }
    }
}

#[test]
fn nothing_is_copied_onto_a_share_that_seems_to_lack_the_file() {
    for here in [nfs("a"), local("a")] {
        for verdict in verdicts(here, cached_nothing()) {
            assert!(verdict.unwrap_err().contains("nfs4 there"));
        }
    }
}

#[test]
fn a_guest_that_returns_gets_a_new_file_and_needs_room_for_it() {
    let (guest, mut there) = pair();
    let (disk, path, format) = ("vda".into(), "/p/a.img".to_owned(), "qcow2".into());
    there.vacant.remove(&path);
    add(&mut there, &path, local("a"), local("b"));
    there.old_copies.push(OldCopy { disk, path, format, capacity_bytes: 60 * MIB, used_bytes: 9 * MIB });
    let copy = judge(&guest, &there).unwrap().copies.remove(0);
    assert_eq!(copy.path, "/p/a-g.img");
    there.pools[0].free_bytes = 0;
    assert!(judge(&guest, &there).unwrap_err().contains("old copies there take 9 MiB"));
}

#[test]
fn nobody_is_advised_to_vouch_for_a_device() {
    let device = |host: &str| Sight::Device { number: host.into(), name: None };
    let [plain, vouched] = verdicts(device("a"), device("b"));
    assert!(!plain.unwrap_err().contains("allow") && vouched.unwrap().copies.is_empty());
}

#[test]
fn variables_never_meet_a_file_that_may_be_another_guests() {
    let hidden = |sight: Sight| Sight::Path(sight.mount().unwrap().clone(), Found::Hidden);
    let own = format!("/n/{}_VARS.fd", pair().0.guest);
    for (case, here, other, expected) in [
        ("vacant", local("a"), nothing(), Ok(Some("/n/g_VARS.fd"))),
        ("left by a namesake", local("a"), local("b"), Ok(Some(own.as_str()))),
        ("closed", hidden(local("a")), hidden(local("b")), Ok(Some(own.as_str()))),
        ("not mounted", nfs("a"), nothing(), Err(true)),
        ("cached as missing", nfs("a"), cached_nothing(), Err(true)),
        ("closed and shared", hidden(nfs("a")), hidden(nfs("b")), Ok(None)),
        ("closed, perhaps shared", hidden(local("a")), hidden(nfs("b")), Err(true)),
    ] {
        let (mut guest, mut there) = pair();
        there.vacant.extend((other == nothing()).then(|| "/n/g_VARS.fd".to_owned()));
        guest.nvram = Some(add(&mut there, "/n/g_VARS.fd", here, other));
        let verdict = judge(&guest, &there);
        let found = verdict.as_ref().map(|it| it.nvram.as_deref()).map_err(|why| why.contains("UEFI"));
        assert_eq!(found, expected, "{case}");
    }
}

#[test]
fn a_name_does_not_grow_with_every_move() {
    let names = |file| file_names("my web", file).take(3).collect::<Vec<_>>();
    assert_eq!(names("a.b.img"), ["a.b.img", "a.b-my_web.img", "a.b-my_web-2.img"]);
    assert_eq!(names("a-my_web-2"), ["a-my_web-2", "a-my_web", "a-my_web-2"]);
}

#[test]
fn the_plan_goes_around_obstacles_and_names_them() {
    let plan = |barred: &[&str], evacuates| {
        let mut guest = Guest::new("g", 1.0, 1024);
        guest.rules.obstacles.at =
            barred.iter().map(|host| ((*host).to_owned(), "no pool".to_owned())).collect();
        let mut hosts = ["a", "b", "c"].map(|name| Host::new(name.into(), Some(8.0), Some(8192), Vec::new()));
        hosts[0].guests.push(guest.clone());
        if evacuates {
            hosts[0].evacuate();
        }
        plan::whole(hosts.into(), 0).with_obstacles(&[guest])
    };
    assert_eq!([plan(&["b"], true), plan(&["c"], true)].map(|it| it.moves[0].to.clone()), ["c", "b"]);
    assert_eq!(plan(&["b", "c"], true).rejected[0].why, "b, c: no pool");
    assert_eq!(
        plan(&["b"], false).rejected[0].why,
        "its host is not short of CPU; it could not move to b: no pool"
    );
}

#[test]
fn the_plan_of_an_idle_host_names_the_guests_that_an_evacuation_would_leave() {
    let mut guests = ["own", "managed"].map(|name| Guest::new(name, 1.0, 1024));
    (guests[0].rules.stay, guests[1].rules.manager) = (true, Some("Nova"));
    let plan =
        plan::MovePlan::nothing(&guests, "all is well").with_obstacles(&guests).with_obstacles(&guests);
    assert_eq!(plan.rejected[0].why, "all is well; it is to stay where it is");
    assert_eq!(
        plan.rejected[1].why,
        "all is well; it belongs to Nova, which moves it (cluster.move_managed)"
    );
}

proptest! {
    /// Each image is shared (0), local (1), or local with another guest's file under its path on the target (2).
    #[test]
    fn only_what_is_not_shared_is_copied_and_only_into_vacant_files(
        chains in prop::collection::vec(prop::collection::vec(0..3u8, 1..4), 1..4),
        setting in prop::sample::select(vec![Disks::Shared, Disks::AssumeShared, Disks::Copied]),
        claimed in prop::collection::btree_set(0..40usize, 0..8),
    ) {
        let (mut guest, mut there) = pair();
        (guest.setting, guest.disks, there.vacant) = (setting, Vec::new(), BTreeSet::new());
        let mut taken = BTreeSet::new();
        for (at, chain) in chains.iter().enumerate() {
            // The disks' names are those that the first one's copy would get.
            let name = file_names("g", "a.img").nth(at).unwrap();
            there.vacant.extend(file_names("g", &name).map(|name| format!("/p/{name}")));
            let mut layers = Vec::new();
            for (depth, kind) in chain.iter().enumerate() {
                let path = format!("/p/{name}{}", ".base".repeat(depth));
                let (here, other) = [(nfs("a"), nfs("b")), (local("a"), nothing()), (local("a"), local("b"))][*kind as usize].clone();
                layers.push(add(&mut there, &path, here, other));
                taken.extend((*kind != 1).then_some(path));
            }
            guest.disks.push(disk(&at.to_string(), layers));
        }
        there.vacant = &there.vacant - &taken;
        there.claimed = claimed.iter().filter_map(|at| there.vacant.iter().nth(at * 3).cloned()).collect();
        let unshared = chains.iter().enumerate().filter(|(_, chain)| chain.iter().any(|kind| *kind != 0));
        let unshared: Vec<String> = unshared.map(|(at, _)| at.to_string()).collect();
        let verdict = judge(&guest, &there);
        let tops_are_local = chains.iter().all(|chain| chain[0] != 0 || chain.iter().all(|kind| *kind == 0));
        prop_assert_eq!(verdict.is_ok(), unshared.is_empty() || setting == Disks::Copied && tops_are_local, "{:?}", verdict);
        if let Ok(Passage { copies, .. }) = verdict {
            prop_assert_eq!(copies.iter().map(|it| it.disk.clone()).collect::<Vec<_>>(), unshared);
            let paths: BTreeSet<String> = copies.iter().map(|it| it.path.clone()).collect();
            prop_assert!(paths.len() == copies.len() && paths.is_disjoint(&taken) && paths.is_disjoint(&there.claimed));
        }
    }
}
