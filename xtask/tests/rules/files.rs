//! Every source file must start with a module doc comment, and be short.

use crate::tree;

#[test]
fn every_source_file_opens_with_its_purpose() {
    let files = tree::files(".", "rs");
    assert!(files.len() > 20, "only {} files found", files.len());
    let bare = files.iter().filter(|(_, text)| !text.starts_with("//!"));
    let findings: Vec<String> = bare.map(|(path, _)| path.clone()).collect();
    tree::none(&findings, "files without `//!` on their first line");
}

#[test]
fn no_source_file_has_more_than_500_lines() {
    let long = tree::files(".", "rs").into_iter().filter(|(_, text)| text.lines().count() > 500);
    tree::none(&long.map(|(path, _)| path).collect::<Vec<_>>(), "files of more than 500 lines");
}
