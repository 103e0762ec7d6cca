//! A node's results are unpacked as they are, and only inside their place. Also runs that fuzz target on stable Rust.

#[path = "../../../fuzz/bodies/vcluster_archive.rs"]
mod vcluster_archive;

use proptest::prelude::*;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;
use tar::EntryType::{self, Char, Directory, Fifo, GNULongName, Link, Regular, Symlink};
use trimtab_vc::archive::{Bookmark, Place, Unpacked};

/// Kind, path, mode, and content or target.
type Member<'a> = (EntryType, &'a str, u32, &'a str);

fn header((kind, path, mode, text): Member<'_>, size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.as_old_mut().linkname[..text.len()].copy_from_slice(text.as_bytes());
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(1236);
    header.set_mtime(1_000_000);
    header.set_size(size);
    header.set_cksum();
    header
}

fn archive(members: &[Member<'_>]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for member in members {
        let content = if member.0 == Regular { member.3.as_bytes() } else { b"" };
        archive.append(&header(*member, content.len() as u64), content).expect("memory");
    }
    archive.into_inner().expect("memory")
}

#[test]
fn results_choose_no_path_outside_no_owner_and_no_special_mode_bit() {
    let members = [
        (Directory, "./", 0o7777, ""),
        (Directory, "./d/", 0o3500, ""),
        (Regular, "./d/tool", 0o6700, "text"),
        (Symlink, "./d/near", 0o777, "../d/tool"),
        (Link, "./same", 0o644, "./d/tool"),
        (Regular, "old/file", 0o644, "new"),
        (Regular, "../outside/file", 0o644, "new"),
        (Symlink, "far", 0o777, "../outside"),
        (Symlink, "root", 0o777, "/"),
        (Link, "near", 0o777, "d/near"),
        (Char, "null", 0o666, ""),
    ];
    vcluster_archive::run(&archive(&members));
    let (dir, mut left_out) = (tempfile::tempdir().unwrap(), Vec::new());
    let report = |it: Unpacked| left_out.extend(it.left_out.map(|_| it.path));
    Place::open(dir.path()).unwrap().unpack(&archive(&members)[..], report).unwrap();
    assert_eq!(left_out, ["../outside/file", "far", "root", "near", "null"].map(Path::new));
    let tool = dir.path().join("d/near").metadata().unwrap();
    assert_eq!((tool.mode() & 0o7777, tool.mtime(), tool.nlink(), tool.len()), (0o700, 1_000_000, 2, 4));
}

#[test]
fn a_file_that_is_cut_short_replaces_nothing() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("state"), "old").unwrap();
    let cut = &archive(&[(Regular, "state", 0o644, "newer")])[..514];
    let why = Place::open(dir.path()).unwrap().unpack(cut, drop).unwrap_err();
    assert_eq!(why.to_string(), "\"state\": it was cut short");
    assert_eq!(fs::read(dir.path().join("state")).unwrap(), b"old");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn an_entry_that_cannot_be_written_costs_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let members = [(Regular, "result", 0o644, "new"), (Regular, "log", 0o644, "done")];
    // No file system takes this name.
    let mut long = tar::Builder::new(Vec::new());
    long.append_data(&mut header(members[0], 0), "n".repeat(300), io::empty()).unwrap();
    let both = [long.into_inner().unwrap(), archive(&members)].concat();
    let why = Place::open(dir.path()).unwrap().unpack(&both[..], drop).unwrap_err();
    assert!(why.to_string().starts_with("\"nnn"), "{why}");
    assert_eq!(fs::read(dir.path().join("log")).unwrap(), b"done");
}

#[test]
fn a_directory_of_an_earlier_run_makes_way_for_a_file() {
    let dir = tempfile::tempdir().unwrap();
    ["result/new", "result.~1~/old"].iter().for_each(|it| fs::create_dir_all(dir.path().join(it)).unwrap());
    Place::open(dir.path()).unwrap().unpack(&archive(&[(Regular, "result", 0o644, "x")])[..], drop).unwrap();
    assert!(["result", "result.~1~/old", "result.~2~/new"].iter().all(|it| dir.path().join(it).exists()));
    assert!(dir.path().join("result").is_file());
}

#[test]
fn a_link_is_no_place_and_a_name_has_an_end() {
    let dir = tempfile::tempdir().unwrap();
    symlink(dir.path(), dir.path().join("link")).unwrap();
    assert!(Place::open(&dir.path().join("link")).is_err());
    let long = header((GNULongName, "././@LongLink", 0, ""), 1 << 24);
    let why = Place::open(dir.path()).unwrap().unpack(long.as_bytes().chain(io::repeat(b'a')), drop);
    assert_eq!(why.unwrap_err().to_string(), "a header of the archive is too long");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn no_archive_of_results_reaches_outside(
        members in prop::collection::vec((
            prop::sample::select(vec![Directory, Regular, Symlink, Symlink, Link, Fifo]),
            "((a|b|old|\\.\\.)/){0,2}(a|b|old|file)",
            0..0o10000_u32,
            "((a|b|\\.|\\.\\.|\\.\\.)/){0,3}(a|\\.|\\.\\.|outside|outside/file)",
        ), 0..8),
        wound in any::<Option<(prop::sample::Index, u8)>>(),
    ) {
        let members: Vec<_> = members.iter().map(|(kind, path, mode, text)| (*kind, &**path, *mode, &**text)).collect();
        let mut bytes = archive(&members);
        if let Some((place, byte)) = wound {
            *place.get_mut(&mut bytes) = byte;
        }
        vcluster_archive::run(&bytes);
    }
}

/// Unpacks the first `end` bytes of an archive into DIR/node. Returns the offset that it went on from.
fn resume(dir: &Path, archive: &[u8], end: usize, version: &str) -> io::Result<usize> {
    fs::create_dir_all(dir.join("node"))?;
    let place = Place::open(&dir.join("node"))?;
    // A child that another test is starting shares the last lock for a moment.
    let bookmark = loop {
        match Bookmark::open(&dir.join("mark"), &place, version) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            opened => break opened?,
        }
    };
    let offset = bookmark.offset() as usize;
    let done = place.resume(&archive[offset..end.max(offset)], Some(bookmark), drop);
    if end == archive.len() { done.map(|()| offset) } else { Ok(offset) }
}

const RESULTS: [Member<'_>; 5] = [
    (Regular, "./a", 0o644, "first"),
    (Regular, "./d/b", 0o400, "0123456789"),
    (Link, "./c", 0o644, "./a"),
    (Regular, "./d/empty", 0o644, ""),
    (Regular, "./z", 0o644, "last"),
];

fn check_results(dir: &Path) -> io::Result<()> {
    let dir = dir.join("node");
    for (path, text) in
        [("a", "first"), ("d/b", "0123456789"), ("c", "first"), ("d/empty", ""), ("z", "last")]
    {
        assert_eq!(fs::read_to_string(dir.join(path))?, text);
    }
    let b = dir.join("d/b").metadata()?;
    assert_eq!((b.mode() & 0o777, b.mtime()), (0o400, 1_000_000));
    assert_eq!((dir.read_dir()?.count(), dir.join("d").read_dir()?.count()), (4, 2), "no part is left");
    Ok(())
}

#[test]
fn a_fetch_goes_on_from_the_last_byte_unless_either_side_has_changed() {
    let (archive, cut) = (archive(&RESULTS), 3 * 512 + 4);
    for (version, deleted, offset) in [("1", "", cut), ("2", "", 0), ("1", "a", 0)] {
        let dir = tempfile::tempdir().unwrap();
        resume(dir.path(), &archive, cut, "1").unwrap();
        assert!(!dir.path().join("node/d/b").exists());
        drop(fs::remove_file(dir.path().join("node").join(deleted)));
        assert_eq!(resume(dir.path(), &archive, archive.len(), version).unwrap(), offset);
        check_results(dir.path()).unwrap();
    }
}

proptest! {
    #[test]
    fn a_fetch_may_be_cut_anywhere(cuts in proptest::collection::vec((0..9_usize, 0..12_usize), 0..6)) {
        let (archive, dir) = (archive(&RESULTS), tempfile::tempdir().unwrap());
        for end in cuts.iter().map(|(block, byte)| 512 * block + byte).chain([archive.len()]) {
            resume(dir.path(), &archive, end, "1").unwrap();
        }
        check_results(dir.path()).unwrap();
    }
}
