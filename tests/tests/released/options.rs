//! Commands and options, with their defaults and the values that they take.

use crate::lists::{compare, released};
use std::collections::BTreeSet;
use std::process::Command;
use trimtab_tests::outcome::skip;
use trimtab_tests::trimtab::program;

/// Collects a program's commands and options from its help, e.g. `trimtabctl cluster join --key VALUE`.
fn options(path: &[&str], found: &mut BTreeSet<String>) {
    let output = Command::new(program(path[0]).unwrap()).args(&path[1..]).arg("--help").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let name = path.join(" ");
    let mut section = "";
    // The long name of each option, and the lines that describe it.
    let mut described: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        let column = line.trim_start().split("  ").next().unwrap_or_default();
        let indent = line.len() - line.trim_start().len();
        match (section, indent, column.chars().next()) {
            (_, 0, _) => section = line,
            ("Commands:", 2, _) if column != "help" => options(&[path, &[column]].concat(), found),
            ("Commands:", ..) => {}
            (_, 2..=6, Some('-')) => {
                let value = if column.contains('<') { " VALUE" } else { "" };
                let names =
                    column.split(", ").map(|name| name.split([' ', '=', '[']).next().unwrap_or_default());
                found.extend(names.clone().map(|option| format!("{name} {option}{value}")));
                described.extend(names.last().map(|long| (long, vec![line])));
            }
            (_, 2..=6, Some('[' | '<')) => described.push(("ARGUMENT", vec![line])),
            _ => described.last_mut().into_iter().for_each(|(_, lines)| lines.push(line.trim())),
        }
    }
    for (option, lines) in described {
        found.extend(values(&lines).iter().map(|value| format!("{name} {option} {value}")));
    }
    found.insert(name);
}

/// What the description of an option says of its values: `default auto`, `takes never`.
fn values(lines: &[&str]) -> Vec<String> {
    let text = lines.join(" ");
    let noted = |start: &str| Some(text.split_once(start)?.1.split_once(']')?.0);
    let inline = noted("[possible values: ").into_iter().flat_map(|values| values.split(", "));
    let list = lines.iter().skip_while(|line| **line != "Possible values:");
    let listed = list.filter_map(|line| line.strip_prefix("- ")?.split(':').next());
    let taken = inline.chain(listed).map(|value| format!("takes {value}"));
    taken.chain(noted("[default: ").map(|value| format!("default {value}"))).collect()
}

#[test]
fn options_are_still_there() {
    let mut today = BTreeSet::new();
    for name in ["trimtabd", "trimtabctl", "trimtab-lab", "trimtab-vc", "trimtab-vcd", "trimtab-bench"] {
        if name == "trimtab-bench" && program(name).is_err() {
            // It is built only where an MPI library is.
            skip(&"trimtab-bench is not built");
            let all = released("options.txt").1;
            today.extend(all.lines().filter(|line| line.starts_with(name)).map(str::to_owned));
        } else {
            options(&[name], &mut today);
        }
    }
    compare("options.txt", &today);
}
