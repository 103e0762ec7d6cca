//! A measured figure stands once, in docs/figures.toml. Only the page that is written from it and the README show its value.

use crate::tree;
use std::process::Command;
use toml::{Table, Value};

const PAGE: &str = "docs/reference/PERFORMANCE.md";

fn recorded() -> Vec<Value> {
    let text = std::fs::read_to_string(tree::root().join("docs/figures.toml")).expect("the recorded results");
    let file: Table = text.parse().expect("TOML");
    let sections = file["section"].as_array().expect("sections").iter();
    sections.flat_map(|section| section["figure"].as_array().expect("figures").clone()).collect()
}

fn text<'a>(figure: &'a Value, key: &str) -> &'a str {
    figure.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// The README without the text of its links to figures, which `cargo xtask figures` keeps current.
fn without_headlines(readme: &str) -> String {
    let parts = readme.split_inclusive(']').zip(readme.split(']').skip(1).chain([""]));
    let is_headline = |next: &str| {
        next.strip_prefix(&format!("({PAGE}#"))
            .and_then(|it| it.split(')').next())
            .is_some_and(|id| id.contains('.'))
    };
    parts
        .map(
            |(part, next)| {
                if is_headline(next) { part.rsplit_once('[').map_or(part, |it| it.0) } else { part }
            },
        )
        .collect()
}

/// The number in a paragraph that is `value`, as it stands or rounded, followed by `unit`. Two digits match too much by chance, so they count
/// only with a decimal point, and where the paragraph speaks of a measurement.
fn repetition<'a>(paragraph: &'a str, value: f64, unit: &str) -> Option<&'a str> {
    let is_about_a_measurement =
        ["measured at", "PERFORMANCE.md"].iter().any(|word| paragraph.contains(word));
    let words: Vec<&str> = paragraph
        .split_whitespace()
        .map(|word| word.trim_matches(|c: char| "*[](),.;:|".contains(c)))
        .collect();
    let unit = unit.split(' ').next().unwrap_or_default();
    let is_it = |at: &usize| {
        let number = words[*at];
        let decimals = number.split_once('.').map_or(0, |(_, decimals)| decimals.len());
        let digits = number.replace('.', "").trim_matches('0').len();
        let next = words.get(at + 1).and_then(|next| next.split(']').next()).unwrap_or_default();
        let has_unit =
            if unit.is_empty() { !["%", "s", "ms", "MB", "MiB"].contains(&next) } else { next == unit };
        has_unit
            && digits >= if is_about_a_measurement && decimals > 0 { 2 } else { 3 }
            && number == format!("{value:.decimals$}")
    };
    (0..words.len()).find(is_it).map(|at| words[at])
}

#[test]
fn the_page_the_headlines_and_the_picture_are_those_of_the_recorded_results() {
    let check = Command::new(env!("CARGO_BIN_EXE_xtask"))
        .args(["figures", "--check"])
        .output()
        .expect("xtask starts");
    assert!(check.status.success(), "{}", String::from_utf8_lossy(&check.stderr));
}

#[test]
fn no_other_page_repeats_a_figure() {
    let (figures, mut findings) = (recorded(), Vec::new());
    for (path, page) in
        tree::files(".", "md").into_iter().filter(|(path, _)| path != PAGE && !tree::is_test(path))
    {
        let page = if path == "README.md" { without_headlines(&page) } else { page };
        // Code shows examples, not results.
        for paragraph in page.split("```").step_by(2).flat_map(|prose| prose.split("\n\n")) {
            for figure in &figures {
                let value = figure["value"].to_string().parse().expect("a number");
                let found = repetition(paragraph, value, text(figure, "unit"));
                findings.extend(found.map(|number| format!("{path}: {number} is {}", text(figure, "id"))));
            }
        }
    }
    tree::none(&findings, "repeated figures: link to PERFORMANCE.md#ID instead");
}

/// Otherwise `--record` would leave a figure as it is, and nobody would notice.
#[test]
fn a_benchmark_reports_each_figure_that_names_it() {
    /// Their ids are put together from the names that the original programs use.
    const COMPOSED: [&str; 8] =
        ["apps.", "hpcc.", "npb.", "io.", "libraries.", "ranks.messages.", "ranks.bytes.", "ranks.growth."];
    let sources: String = tree::files(".", "rs").into_iter().map(|(_, text)| text).collect();
    let figures = recorded();
    let ids = figures
        .iter()
        .filter(|it| text(it, "command").starts_with("cargo xtask bench"))
        .map(|it| text(it, "id"));
    let unknown = ids.filter(|id| {
        !COMPOSED.iter().any(|it| id.starts_with(it)) && !sources.contains(&format!("\"{id}\""))
    });
    tree::none(&unknown.map(str::to_owned).collect::<Vec<_>>(), "ids that no benchmark reports");
}

#[test]
fn what_is_looked_for_is_found() {
    assert_eq!(repetition("It is 2.16 times as fast.", 2.164, ""), Some("2.16"));
    assert_eq!(repetition("It was measured at 9.7 %.", 9.687, "% of a core"), Some("9.7"));
    assert_eq!(repetition("It takes [244 ms](x).", 244.0, "ms"), Some("244"));
    for other in ["It needs 244 MiB.", "Wait for 240 ms.", "It takes 1244 ms."] {
        assert_eq!(repetition(other, 244.0, "ms"), None, "{other}");
    }
    let readme = format!("[1.23]({PAGE}#a.b) and [4.56]({PAGE}#cpu) and 7.89");
    assert_eq!(without_headlines(&readme), readme.replace("[1.23]", ""));
}
