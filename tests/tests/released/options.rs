//! Commands and options.

use crate::lists::{compare, released};
use std::collections::BTreeSet;
use std::process::Command;
use trimtab_tests::skip;
use trimtab_tests::trimtab::program;

/// Collects a program's commands and options from its help, e.g. `trimtabctl cluster join --key VALUE`.
fn options(path: &[&str], found: &mut BTreeSet<String>) {
    let output = Command::new(program(path[0]).unwrap()).args(&path[1..]).arg("--help").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let name = path.join(" ");
    let mut lists_commands = false;
    for line in text.lines() {
        let column = line.trim_start().split("  ").next().unwrap_or_default();
        let indent = line.len() - line.trim_start().len();
        if line.is_empty() || indent == 0 {
            lists_commands = line == "Commands:";
        } else if lists_commands && indent == 2 && column != "help" {
            options(&[path, &[column]].concat(), found);
        } else if !lists_commands && (2..=6).contains(&indent) && column.starts_with('-') {
            let value = if column.contains('<') { " VALUE" } else { "" };
            let names = column.split(", ").map(|name| name.split([' ', '=', '[']).next().unwrap_or_default());
            found.extend(names.map(|option| format!("{name} {option}{value}")));
        }
    }
    found.insert(name);
}

#[test]
fn options_are_still_there() {
    let mut today = BTreeSet::new();
    for name in ["trimtabd", "trimtabctl", "trimtab-lab", "trimtab-vc", "trimtab-bench"] {
        if name == "trimtab-bench" && program(name).is_err() {
            // It is built only where an MPI library is.
            skip("the options of trimtab-bench", &"not built");
            let all = released("options.txt").1;
            today.extend(all.lines().filter(|line| line.starts_with(name)).map(str::to_owned));
        } else {
            options(&[name], &mut today);
        }
    }
    compare("options.txt", &today);
}
