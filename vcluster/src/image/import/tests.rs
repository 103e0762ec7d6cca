//! Imports archives that try to reach beyond their root.

use super::*;
use proptest::prelude::*;
use std::process::Command;
use tar::EntryType::{self, Directory, Fifo, Link, Regular, Symlink};

/// Kind, path, mode, and content or target. `OUT` stands for a directory outside.
type Member<'a> = (EntryType, &'a str, u32, &'a str);

/// A directory with a small kit, and with `out`, which no import may touch or read.
struct Host(TempDir);

impl Host {
    fn new() -> Self {
        let host = Self(tempfile::tempdir().unwrap());
        let script = "umask 022; mkdir -p out kit/usr/bin kit/etc/openmpi kit/tmp; chmod 1777 kit/tmp
            for f in passwd rc shells; do echo root:of-the-host > out/$f; echo root:of-the-kit > kit/etc/$f; done
            cd kit; echo kit > usr/bin/busybox; ln -s busybox usr/bin/sh; ln -s busybox usr/bin/ls; ln -s usr/bin bin";
        host.sh(script);
        host
    }

    fn sh(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn outside(&self) -> String {
        self.sh("find out -printf '%p %m %n %s %T@\n' | sort; cat out/*")
    }

    fn import(&self, members: &[Member<'_>], private: Private) -> Result<(Root, Changes)> {
        let (file, out) = (self.0.path().join("root.tar"), self.0.path().join("out"));
        let mut archive = tar::Builder::new(File::create(&file).unwrap());
        for (kind, path, mode, text) in members {
            let [path, text] = [path, text].map(|it| it.replace("OUT", out.to_str().unwrap()));
            let mut header = tar::Header::new_gnu();
            let content = if *kind == Regular { text.as_bytes() } else { b"" };
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_link_name_literal(if *kind == Regular { "" } else { &text }).unwrap();
            header.set_entry_type(*kind);
            header.set_mode(*mode);
            header.set_uid(1236);
            header.set_gid(1236);
            header.set_size(content.len() as u64);
            header.set_cksum();
            archive.append(&header, content).unwrap();
        }
        archive.finish().unwrap();
        let (root, changes) = Root::unpack(&file, self.0.path(), private)?;
        root.add_kit(&self.0.path().join("kit"))?;
        Ok((root, changes))
    }
}

const ETC: Member<'_> = (Directory, "etc", 0o755, "");

#[test]
fn links_of_an_imported_root_lead_where_they_do_in_a_node() {
    let host = Host::new();
    let before = host.outside();
    let members = [
        ETC,
        (Symlink, "etc/shells", 0o777, "OUT/shells"),
        (Symlink, "etc/rc", 0o777, "../../../out/rc"),
        (Symlink, "etc/passwd", 0o777, "OUT/passwd"),
        (Symlink, "etc/openmpi", 0o777, "OUT"),
        (Directory, "opt", 0o755, ""),
        (Regular, "opt/ls", 0o755, "own"),
        (Symlink, "bin", 0o777, "/opt"),
    ];
    let (root, _) = host.import(&members, Private::LeftOut).unwrap();
    assert_eq!(host.outside(), before);
    let texts = ["etc/shells", "etc/rc", "bin/ls", "bin/sh"].map(|path| root.text(path));
    assert_eq!(texts, ["/bin/sh\nof-the-kit\n", "root:of-the-kit\n", "own", "kit\n"]);
    assert!(!root.has("usr/bin/ls"));
}

#[test]
fn an_imported_root_keeps_no_owner_setuid_bit_or_private_file() {
    let host = Host::new();
    let members = [
        ETC,
        (Regular, "etc/shadow", 0o640, "secret"),
        (Regular, "etc/staff", 0o604, "secret"),
        (Regular, "etc/tool", 0o6755, "text"),
        (Fifo, "etc/passwd", 0o644, ""),
        (Directory, "root", 0o700, ""),
        (Regular, "root/key", 0o644, "secret"),
    ];
    let found = |root: &Root| {
        let odd = "-perm /6000 -o ! -uid $(id -u) -o ! -type f,d,l";
        host.sh(&format!(
            "cd {}; stat -c %a ..; find . {odd}; grep -rl secret . | sort",
            root.dir().display()
        ))
    };
    let (root, changes) = host.import(&members, Private::LeftOut).unwrap();
    let private = vec!["etc/shadow".into(), "etc/staff".into(), "root".into()];
    assert_eq!(
        (found(&root).as_str(), changes),
        ("700\n", Changes { private, setuid: vec!["etc/tool".into()] })
    );
    let (root, _) = host.import(&members, Private::Published).unwrap();
    assert_eq!(found(&root), "700\n./etc/shadow\n./etc/staff\n./root/key\n");
    // A directory is treated like an archive.
    let (copy, _) = Root::unpack(&root.dir(), host.0.path(), Private::LeftOut).unwrap();
    assert_eq!((found(&copy).as_str(), copy.text("etc/tool").as_str()), ("700\n", "text"));
}

#[test]
fn what_is_no_usable_root_is_refused_with_the_reason() {
    let why =
        |members: &[Member<'_>]| Host::new().import(members, Private::LeftOut).err().unwrap().to_string();
    assert!(why(&[(Regular, "manifest.json", 0o644, "[]")]).contains("skopeo"));
    assert!(why(&[(Regular, "notes", 0o644, "")]).contains("no root file system"));
    assert!(
        why(&[(Directory, "usr", 0o750, ""), (Regular, "usr/x", 0o644, "")]).contains("--publish-private")
    );
    assert!(why(&[ETC, (Regular, "../../out/rc", 0o644, "")]).contains("cannot be unpacked"));
}

#[test]
fn only_installed_packages_with_plain_names_are_listed() {
    let status = "Package: a\nStatus: install ok installed\nVersion: 1:2\n\n\
                  Package: b\nStatus: deinstall ok config-files\nVersion: 1\n\n\
                  Package: \x1b[2J\nStatus: install ok installed\nVersion: 1\n";
    let (host, members) = (Host::new(), [ETC, (Regular, "var/lib/dpkg/status", 0o644, status)]);
    let (root, _) = host.import(&members, Private::Published).unwrap();
    assert_eq!(root.packages(), BTreeMap::from([("a".to_owned(), "1:2".to_owned())]));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn no_archive_makes_an_import_touch_or_read_the_host(
        members in prop::collection::vec((
            prop::sample::select(vec![Directory, Regular, Symlink, Symlink, Link]),
            prop::sample::select(vec!["etc", "etc/rc", "etc/passwd", "usr", "usr/bin", "bin", "tmp", "a", "a/rc", "OUT/rc"]),
            Just(0o755),
            prop::sample::select(vec!["OUT", "OUT/rc", "OUT/passwd", "../../out", "../../../out/passwd", "a", "a/rc", "/"]),
        ), 1..6),
    ) {
        let host = Host::new();
        let before = host.outside();
        if let Ok((root, _)) = host.import(&[&[ETC], &members[..]].concat(), Private::LeftOut) {
            prop_assert_eq!(host.sh(&format!("grep -rl of-the-host {} || :", root.dir().display())), "");
        }
        prop_assert_eq!(host.outside(), before);
    }
}
