//! The messages between hosts keep their form until the protocol's version is raised.
//!
//! Their form is read from the sources: the definitions of the types that the messages are made of, without comments. A new meaning, or a
//! `Serialize` written by hand, escapes this.

use crate::tree::{files, is_test, root};
use std::collections::{BTreeMap, BTreeSet};

/// The version, and the fingerprint of its messages.
const RECORDED: (u8, u64) = (3, 13_302_910_019_592_914_203);

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// The definitions that derive `Serialize` below these directories, by name.
fn definitions(dirs: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (_, text) in dirs.iter().flat_map(|dir| files(dir, "rs")).filter(|(path, _)| !is_test(path)) {
        for item in text.split("\n#[derive(").skip(1) {
            let (derived, rest) = item.split_once(")]").expect("a derive ends");
            let item = rest.split("\n\n").next().unwrap_or(rest);
            let lines = item.lines().map(str::trim).filter(|line| !line.starts_with("//"));
            let code: String = lines.filter(|line| !line.starts_with("#[expect")).collect();
            let name = words(&code).skip_while(|word| !["struct", "enum"].contains(word)).nth(1);
            if let Some(name) = name.filter(|_| derived.contains("Serialize")) {
                all.entry(name.to_owned()).or_default().insert(code.clone());
            }
        }
    }
    all
}

/// The definitions of these types and of all that they name.
fn form(dirs: &[&str], roots: &[&str]) -> String {
    let all = definitions(dirs);
    assert!(roots.iter().all(|name| all.contains_key(*name)), "{roots:?} are not all found");
    let (mut open, mut found) = (roots.to_vec(), BTreeSet::new());
    while let Some(name) = open.pop() {
        for code in all.get(name).into_iter().flatten().filter(|code| found.insert(code.as_str())) {
            open.extend(words(code));
        }
    }
    found.into_iter().collect()
}

#[test]
fn messages_between_hosts_change_only_with_the_protocols_version() {
    let read = |path| std::fs::read_to_string(root().join(path)).expect("a readable file");
    let after = |text: &str, start| Some(words(text.split_once(start)?.1).next()?.to_owned());
    let version = after(&read("policy/cluster/src/protocol.rs"), "const VERSION: u8 = ").unwrap();
    let forms = [
        form(&["policy/cluster/src", "policy/base/src"], &["Frame"]),
        form(&["vcluster/src"], &["Order", "Answer"]),
        // The packets of the membership protocol are this crate's.
        after(&read("Cargo.lock"), "name = \"foca\"\nversion = ").unwrap(),
    ];
    // The standard library's hasher may change with the compiler.
    let mix = |hash: u64, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
    assert_eq!(
        (version.parse().unwrap(), forms.concat().bytes().fold(0, mix)),
        RECORDED,
        "A message between hosts has changed. Raise VERSION in policy/cluster/src/protocol.rs, unless that has been done since the last \
         release or the bytes stay the same. Then record the pair on the left."
    );
}
