//! Forbids circles of modules, which cannot be understood, tested or moved separately.
//!
//! The rule holds in every library, program, test and example, and at every level: the modules directly below any module must stand in
//! layers. Each of them counts together with all that is below it, so `a::x` using `b` while `b::y` uses `a` is a circle.
//!
//! A module and those below it are one unit, as they are for Rust's privacy: a child may use what its parent defines, and the parent its
//! children. But a name counts for the module that defines it, so a circle cannot hide behind the parent's imports. A `pub use` that only
//! offers a path is no use. Code under `#[cfg(test)]` is left out, and a method call names no module, so it is not seen.

use crate::imports::{Arrow, Crate};
use crate::{crates, tree};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The lab's agent, which its `build.rs` compiles without cargo.
const AGENT: &str = "lab/agent/main.rs";

fn arrows(root: &Path) -> Vec<Arrow> {
    Crate::load(root, &|file| std::fs::read_to_string(tree::root().join(file)).ok()).arrows()
}

/// The two siblings that an arrow joins; `None` if one end lies within the other.
fn siblings(Arrow { from, to, .. }: &Arrow) -> Option<(&[String], &[String])> {
    let level = from.iter().zip(to).position(|(one, other)| one != other)?;
    Some((&from[..=level], &to[..=level]))
}

/// One line for each pair of siblings that is part of a circle.
fn circles(arrows: &[Arrow]) -> Vec<String> {
    let uses: BTreeMap<_, _> = arrows.iter().filter_map(|it| Some((siblings(it)?, &it.place))).collect();
    let leads_back = |from, to| {
        let (mut open, mut seen) = (vec![to], BTreeSet::new());
        while let Some(at) = open.pop() {
            open.extend(uses.keys().filter(|(one, next)| *one == at && seen.insert(*next)).map(|it| it.1));
        }
        seen.contains(from)
    };
    let found = uses.iter().filter(|((from, to), _)| leads_back(*from, *to));
    found.map(|((from, to), place)| format!("{} uses {} ({place})", from.join("::"), to.join("::"))).collect()
}

#[test]
fn modules_stand_in_layers() {
    let roots = [crates::roots(), vec![PathBuf::from(AGENT)]].concat();
    let (mut findings, mut seen) = (Vec::new(), 0);
    for root in roots {
        let arrows = arrows(&root);
        seen += arrows.len();
        findings.extend(circles(&arrows));
    }
    assert!(seen > 3_000, "only {seen} uses found");
    tree::none(&findings, "circles of modules (xtask/tests/rules/circles.rs)");
}

#[test]
fn the_scripts_of_the_page_stand_in_layers() {
    let mut arrows = Vec::new();
    for (path, text) in tree::files("cockpit", "js") {
        let from = vec![path.trim_start_matches("cockpit/").to_owned()];
        for to in text.split("\"./").skip(1).filter_map(|rest| rest.split('"').next()) {
            arrows.push(Arrow { from: from.clone(), to: vec![to.to_owned()], place: path.clone() });
        }
    }
    assert!(arrows.len() > 10, "only {} imports found", arrows.len());
    tree::none(&circles(&arrows), "circles of scripts (xtask/tests/rules/circles.rs)");
}

/// The number of pairs in circles, in a crate where `a` uses `b::x`, which uses `b::y`. These vary: `b`, `b::y` and `c`.
fn pairs(b: &str, y: &str, c: &str) -> usize {
    let files = BTreeMap::from([
        ("src/lib.rs", "mod a; mod b; #[path = \"../c.rs\"] mod c; pub use a::A as Old;".to_owned()),
        ("src/a.rs", "use crate::b::x::X; pub struct A(X);".to_owned()),
        ("src/b/mod.rs", format!("pub mod x; mod y; struct B; {b}")),
        ("src/b/x.rs", "pub struct X; fn f() { super::y::g(); }".to_owned()),
        ("src/b/y.rs", y.to_owned()),
        ("src/../c.rs", c.to_owned()),
    ]);
    circles(&Crate::load(Path::new("src/lib.rs"), &|file| files.get(file.to_str()?).cloned()).arrows()).len()
}

#[test]
fn a_circle_is_found_at_every_level() {
    assert_eq!(pairs("", "use std::fs;", "use crate::a::A;"), 0);
    assert_eq!(pairs("", "use super::x::X;", ""), 2);
    assert_eq!(pairs("", "fn g(_: crate::a::A) {}", ""), 2);
    assert_eq!(pairs("use crate::c;", "", "use super::{a::{self, A}};"), 3);
    assert_eq!(pairs("", "#[cfg(test)] mod tests { use crate::a::A; }", ""), 0);
}

#[test]
fn a_parent_and_its_children_are_one_unit_that_hides_no_circle() {
    assert_eq!(pairs("use y::g;", "use super::B;", ""), 0);
    assert_eq!(pairs("use x::X as Z;", "use super::Z;", ""), 2);
    assert_eq!(pairs("use x::X;", "use super::*; fn g(_: X) {}", ""), 2);
    assert_eq!(pairs("pub use x::*;", "use super::X;", ""), 2);
}

#[test]
fn a_path_that_is_only_offered_is_no_use() {
    assert_eq!(pairs("pub use crate::a::A;", "", ""), 0);
    assert_eq!(pairs("pub use crate::a::A; fn f(_: A) {}", "", ""), 2);
    assert_eq!(pairs("use crate::Old;", "", ""), 2);
}
