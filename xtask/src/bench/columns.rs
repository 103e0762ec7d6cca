//! The tables in docs/reference/SPECIFICATION.md that have one column per CPU. Each cell holds the value, that CPU's bound and the
//! date.

use serde_json::Value;

/// The header of a table without CPU columns.
pub(super) const HEADING: &str = "| what |\n|---|\n";

/// Sets the cell for `name` and `cpu` in the section, adding the row or column if needed.
pub(super) fn enter(section: &str, cpu: &str, name: &str, cell: &str) -> String {
    let begin = section.find("| what |").unwrap_or(section.len());
    let end = section[begin..].find("\n\n").map_or(section.len(), |at| begin + at + 1);
    let mut table: Vec<Vec<String>> = section[begin..end].lines().map(cells).collect();
    let column = table.first().and_then(|heading| heading.iter().position(|title| title == cpu));
    let column = column.unwrap_or_else(|| {
        for (at, line) in table.iter_mut().enumerate() {
            line.push([cpu, "---"].get(at).copied().unwrap_or_default().to_owned());
        }
        table.first().map_or(0, |heading| heading.len() - 1)
    });
    let line = table.iter().position(|line| line.first().is_some_and(|first| first == name));
    let line = line.unwrap_or_else(|| {
        let width = table.first().map_or(0, Vec::len);
        table.push(std::iter::once(name.to_owned()).chain(vec![String::new(); width - 1]).collect());
        table.len() - 1
    });
    cell.clone_into(&mut table[line][column]);
    let table: String = table.iter().map(|line| text(line)).collect();
    format!("{}{table}{}", &section[..begin], &section[end..])
}

fn cells(line: &str) -> Vec<String> {
    line.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect()
}

fn text(cells: &[String]) -> String {
    if cells.iter().all(|cell| cell == "---") {
        return format!("|{}|\n", cells.join("|"));
    }
    format!("| {} |\n", cells.join(" | "))
}

/// Formats a cell, in bold if the bound is missed.
pub(super) fn cell(row: &Value, value: &str, date: &str) -> String {
    let bound = row["bound"].as_str();
    let text = bound.map_or_else(|| value.to_owned(), |bound| format!("{value}, {bound}"));
    match bound.is_some() && row["pass"] == false {
        true => format!("**{text}**, {date}"),
        false => format!("{text}, {date}"),
    }
}

#[cfg(test)]
mod tests {
    use super::{HEADING, cell, enter};
    use serde_json::json;

    #[test]
    fn each_cpu_has_its_column() {
        let section = format!("\n{HEADING}\nWords.\n");
        let one = enter(&section, "A, AVX2", "hpl", "1.1");
        assert_eq!(one, "\n| what | A, AVX2 |\n|---|---|\n| hpl | 1.1 |\n\nWords.\n");
        let two = enter(&enter(&one, "B, SSE2", "fft", "2"), "A, AVX2", "hpl", "1.2");
        let table = "| what | A, AVX2 | B, SSE2 |\n|---|---|---|\n| hpl | 1.2 |  |\n| fft |  | 2 |\n";
        assert_eq!(two, format!("\n{table}\nWords.\n"));
        assert_eq!(enter(&two, "B, SSE2", "fft", "2"), two, "the same again changes nothing");
    }

    #[test]
    fn a_missed_bound_is_seen() {
        let row = |pass: bool| json!({"bound": ">= 1.050", "pass": pass});
        assert_eq!(cell(&row(true), "1.1 (1 to 2)", "2026-12-23"), "1.1 (1 to 2), >= 1.050, 2026-12-23");
        assert_eq!(cell(&row(false), "1.0", "2026-12-23"), "**1.0, >= 1.050**, 2026-12-23");
        assert_eq!(cell(&json!({"bound": null, "pass": true}), "1.0", "2026-12-23"), "1.0, 2026-12-23");
    }
}
