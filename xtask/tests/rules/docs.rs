//! Checks that the `cargo xtask` commands, flags and configuration keys in the documentation exist.

use crate::tree;
use std::collections::BTreeSet;
use std::process::Command;

fn documents() -> Vec<(String, String)> {
    tree::files(".", "md")
}

/// Words of every `cargo xtask ...` in code: up to the end of the code span, the line or a comment.
fn commands(text: &str) -> Vec<Vec<String>> {
    let mentions = text.split("cargo xtask ").skip(1);
    let ends = |c: char| matches!(c, '`' | '\n' | '#' | '|' | ';' | ',' | '"' | ')' | '\\');
    let line = |rest: &str| rest.split(ends).next().unwrap_or_default().to_owned();
    let words = |line: String| {
        line.split_whitespace().map(|word| word.trim_matches(['[', ']', '.']).to_owned()).collect()
    };
    mentions.map(line).map(words).filter(|words: &Vec<String>| !words.is_empty()).collect()
}

fn help(command: &str) -> Option<String> {
    let out =
        Command::new(env!("CARGO_BIN_EXE_xtask")).args([command, "--help"]).output().expect("xtask starts");
    out.status.success().then(|| String::from_utf8_lossy(&out.stdout).into_owned())
}

/// The sections and keys of a packaged configuration file, by their full names. Tests of the services keep these files true to the code.
fn keys(file: &str) -> Vec<String> {
    let (mut section, mut keys) = ("", Vec::new());
    for line in file.lines().map(|line| line.trim_start_matches('#')).filter(|line| !line.starts_with(' ')) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name;
            keys.push(name.to_owned());
        } else if let Some((key, _)) = line.split_once(" = ").filter(|_| !section.is_empty()) {
            keys.push(format!("{section}.{key}"));
        }
    }
    keys
}

/// The code spans that begin like a key of one of the sections, but are neither a key nor a file's name.
fn unknown_keys<'a>(text: &'a str, known: &BTreeSet<String>) -> Vec<&'a str> {
    let spans = text.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2));
    let is_unknown = |name: &&str| {
        name.split_once('.').is_some_and(|(section, rest)| {
            known.contains(section)
                && rest.chars().all(|c| c.is_ascii_lowercase() || "._".contains(c))
                && !["toml", "key", "json", "conf", "rs", "txt", "d"].contains(&rest)
                && !known.contains(*name)
        })
    };
    spans.filter_map(|span| span.split(' ').next()).filter(is_unknown).collect()
}

#[test]
fn keys_in_documents_exist() {
    let known = tree::files("systemd", "toml").iter().flat_map(|(_, file)| keys(file)).collect();
    let mut findings = Vec::new();
    // The changelog also names the keys that are gone.
    for (path, text) in documents().into_iter().filter(|(path, _)| path != "CHANGELOG.md") {
        findings.extend(unknown_keys(&text, &known).iter().map(|key| format!("{path}: {key}")));
    }
    tree::none(&findings, "keys that neither systemd/trimtab.toml nor systemd/vcluster.toml has");
}

#[test]
fn commands_in_documents_exist() {
    let mut findings = Vec::new();
    for (path, text) in documents() {
        for words in commands(&text) {
            let Some(help) = help(&words[0]) else {
                findings.push(format!("{path}: cargo xtask {}", words[0]));
                continue;
            };
            // After a lone `--` come another program's flags.
            let flags = words.iter().take_while(|word| *word != "--").filter(|word| word.starts_with("--"));
            for flag in flags.filter(|flag| !help.contains(flag.split('=').next().unwrap_or_default())) {
                findings.push(format!("{path}: cargo xtask {} has no {flag}", words[0]));
            }
        }
    }
    tree::none(&findings, "commands that do not exist");
}

#[test]
fn what_is_looked_for_is_found() {
    let text = "run `cargo xtask test --require-live`, or\n    cargo xtask bench [NAME]  # all\n";
    assert_eq!(commands(text), [vec!["test", "--require-live"], vec!["bench", "NAME"]]);
    let known = keys("# About a = b.\n[a]\n#b = 1\n#[c]\n#d = []\n").into_iter().collect();
    assert_eq!(
        unknown_keys("`a.b = 2`, `a.x = 2`, `c.d`, `c.b`, `c.toml`, `e.f`, a.g", &known),
        ["a.x", "c.b"]
    );
    assert!(help("nonsense").is_none());
}
