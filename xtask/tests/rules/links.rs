//! Every link in the documents leads to a file and a heading, in the source tree and in each package.

use crate::tree;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Files and directories by the path at which a reader finds them, each with its source.
type Layout = BTreeMap<String, PathBuf>;

/// The lines outside fenced code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}

/// The targets of links and pictures that do not leave the machine.
fn links(text: &str) -> Vec<&str> {
    let targets = prose(text).flat_map(|line| line.split("](").skip(1));
    targets
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains("://"))
        .collect()
}

/// The anchors of headings, as GitHub and GitLab make them, and of `<a id>`.
fn anchors(text: &str) -> BTreeSet<String> {
    let slug = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    };
    let ids = text.split("<a id=\"").skip(1).filter_map(|rest| rest.split('"').next()).map(str::to_owned);
    prose(text).filter(|line| line.starts_with('#')).map(slug).chain(ids).collect()
}

/// Where `link` leads from `page`; `None` if that is above the layout's root.
fn resolve(page: &str, link: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.split('/').collect();
    if !link.is_empty() {
        parts.pop();
    }
    for part in link.split('/').filter(|part| !["", "."].contains(part)) {
        match part {
            ".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default()
}

fn pages(layout: &Layout) -> impl Iterator<Item = (&String, &PathBuf)> {
    layout.iter().filter(|(_, source)| source.extension().is_some_and(|extension| extension == "md"))
}

fn dead_links(layout: &Layout) -> Vec<String> {
    let mut findings = Vec::new();
    for (page, source) in pages(layout) {
        for link in links(&read(source)) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = resolve(page, path).and_then(|path| layout.get(&path));
            if !target.is_some_and(|target| anchor.is_empty() || anchors(&read(target)).contains(anchor)) {
                findings.push(format!("{page}: {link}"));
            }
        }
    }
    findings
}

/// Adds a file, or a directory with all that it holds, to the directory `to`.
fn add(layout: &mut Layout, source: &Path, to: &str) {
    let name = source.file_name().unwrap_or_default().to_string_lossy();
    if name.starts_with("target") || name.starts_with('.') || name == "node_modules" || source.is_symlink() {
        return;
    }
    let path = format!("{to}/{name}");
    entries(source).for_each(|entry| add(layout, &entry, &path));
    layout.entry(to.to_owned()).or_default();
    layout.insert(path, source.to_owned());
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// What dh_install takes from the source tree by a list. A file name may have one `*`.
fn installed(list: &str) -> Layout {
    let mut layout = Layout::new();
    for (sources, to) in
        list.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '))
    {
        for pattern in sources.split(' ').filter_map(|source| source.strip_prefix("src/")) {
            let (dir, wanted) = pattern.rsplit_once('/').unwrap_or(("", pattern));
            let matches = |name: &str| match wanted.split_once('*') {
                Some((begin, end)) => name.starts_with(begin) && name.ends_with(end),
                None => name == wanted,
            };
            let found = entries(&tree::root().join(dir));
            let found = found.filter(|file| matches(&file.file_name().unwrap_or_default().to_string_lossy()));
            found.for_each(|file| add(&mut layout, &file, to));
        }
    }
    layout
}

#[test]
fn links_lead_somewhere_in_the_tree() {
    let mut layout = Layout::new();
    entries(&tree::root()).for_each(|entry| add(&mut layout, &entry, "tree"));
    assert!(pages(&layout).count() > 20);
    tree::none(&dead_links(&layout), "links that lead nowhere");
}

#[test]
fn links_lead_somewhere_in_each_package_alone() {
    let packages: Vec<Layout> =
        tree::files("systemd/debian", "install").iter().map(|(_, list)| installed(list)).collect();
    assert_eq!(
        packages.iter().filter(|package| pages(package).count() > 20).count(),
        3,
        "packages with the manual"
    );
    assert!(packages.iter().flat_map(Layout::keys).all(|path| !path.ends_with("docs/figures.toml")));
    let findings: Vec<String> = packages.iter().flat_map(dead_links).collect();
    tree::none(&findings, "links to what systemd/debian/*.install leaves out");
}

#[test]
fn the_index_leads_to_every_page() {
    const INDEX: &str = "docs/README.md";
    let index = read(&tree::root().join(INDEX));
    let listed: Vec<String> = links(&index).iter().filter_map(|link| resolve(INDEX, link)).collect();
    let pages = tree::files("docs", "md").into_iter().map(|(path, _)| path).filter(|path| path != INDEX);
    let missing = pages.filter(|page| !listed.iter().any(|listed| Path::new(page).starts_with(listed)));
    tree::none(&missing.collect::<Vec<_>>(), "pages that docs/README.md does not list");
}

#[test]
fn every_picture_is_shown() {
    let pages = tree::files(".", "md");
    let shown: Vec<String> = pages
        .iter()
        .flat_map(|(page, text)| links(text).into_iter().filter_map(|link| resolve(page, link)))
        .collect();
    let pictures = entries(&tree::root().join("docs/images"))
        .map(|file| format!("docs/images/{}", file.file_name().unwrap_or_default().display()));
    tree::none(
        &pictures.filter(|picture| !shown.contains(picture)).collect::<Vec<_>>(),
        "pictures that no page shows",
    );
}

#[test]
fn what_is_looked_for_is_found() {
    let text = "# The `a_b` part: one\n[a](b.md#c) ![d](e/f.svg) [g](https://h)\n```\n# no [i](j)\n```\n<a id=\"k.l\"></a>";
    assert_eq!(links(text), ["b.md#c", "e/f.svg"]);
    assert_eq!(anchors(text), ["k.l".to_owned(), "the-a_b-part-one".to_owned()].into());
    assert_eq!(resolve("a/b/c.md", "../d/").as_deref(), Some("a/d"));
    assert_eq!((resolve("a/b.md", "").as_deref(), resolve("a/b.md", "../../c")), (Some("a/b.md"), None));
    let flattened = dead_links(&installed("src/README.md src/docs/guide/* doc"));
    assert!(flattened.contains(&"doc/README.md: docs/guide/USE.md".to_owned()), "{flattened:?}");
    let mut renamed = installed("src/README.md src/docs doc");
    renamed.insert("doc/docs/guide/USE.md".to_owned(), tree::root().join("SECURITY.md"));
    assert!(dead_links(&renamed).contains(&"doc/README.md: docs/guide/USE.md#turn-tuning-on".to_owned()));
}
