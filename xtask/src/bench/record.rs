//! `cargo xtask bench --record`: updates the tables in docs/reference/SPECIFICATION.md, one section per group. Rows are matched by
//! name, and new ones are appended.

use super::columns;
use serde_json::Value;

/// The header of a new table.
const HEADING: &str = "| what | bound | last value | date | met |\n|---|---|---|---|---|\n";

/// Returns the specification with a group's rows updated. A row without a value keeps its old one.
pub(super) fn enter(text: &str, group: &str, rows: &[Value], date: &str) -> String {
    let title = format!("## `cargo xtask bench {group}`\n");
    let mut text = text.to_owned();
    if !text.contains(&title) {
        let by_cpu = rows.iter().any(|row| row["cpu"].is_string());
        text += &format!("\n{title}\n{}", if by_cpu { columns::HEADING } else { HEADING });
    }
    for row in rows.iter().filter(|row| row["value"].is_number()) {
        let begin = text.find(&title).map_or(0, |at| at + title.len());
        let end = text[begin..].find("\n## ").map_or(text.len(), |next| begin + next);
        let name = row["name"].as_str().unwrap_or_default();
        let section = &text[begin..end];
        if let Some(cpu) = row["cpu"].as_str() {
            let entered = columns::enter(section, cpu, name, &columns::cell(row, &measured(row), date));
            text.replace_range(begin..end, &entered);
            continue;
        }
        let line = line(name, row, date);
        let known = section.find(&format!("\n| {name} |")).map(|at| begin + at + 1);
        let (from, to) = match known {
            Some(from) => (from, text[from..].find('\n').map_or(text.len(), |length| from + length + 1)),
            // Append to the table.
            None => {
                let last = section.rfind("\n|").map_or(begin, |at| begin + at + 1);
                let behind = text[last..].find('\n').map_or(text.len(), |length| last + length + 1);
                (behind, behind)
            }
        };
        text.replace_range(from..to, &line);
    }
    text
}

fn line(name: &str, row: &Value, date: &str) -> String {
    let unit = unit(row);
    let bound = row["bound"].as_str().map(|bound| format!("{bound}{unit}"));
    let met = match (&bound, row["pass"].as_bool()) {
        (None, _) => "-",
        (_, Some(true)) => "yes",
        _ => "**no**",
    };
    let bound = bound.as_deref().unwrap_or("reported");
    format!("| {name} | {bound} | {} | {date} | {met} |\n", measured(row))
}

/// The value with its unit and range.
fn measured(row: &Value) -> String {
    let number = |key: &str| row[key].as_f64().map(short);
    let range =
        number("min").zip(number("max")).map_or(String::new(), |(min, max)| format!(" ({min} to {max})"));
    format!("{}{}{range}", number("value").unwrap_or_default(), unit(row))
}

/// The unit with a leading space; empty for ratios.
fn unit(row: &Value) -> String {
    row["unit"].as_str().filter(|unit| *unit != "1").map_or(String::new(), |unit| format!(" {unit}"))
}

/// Formats a value with about three significant digits.
fn short(value: f64) -> String {
    let digits = match value.abs() {
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        _ => 3,
    };
    format!("{value:.digits$}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_known_number_is_replaced_and_a_new_one_added_in_its_group() {
        let text = format!(
            "# S\n\n## `cargo xtask bench loop`\n\n{HEADING}| a | <= 2 s | 1.000 s | 2026-01-01 | yes |\n\nWords.\n\n\
             ## `cargo xtask bench hpcc`\n\n{HEADING}| a | - | 7.000 | 2026-01-01 | - |\n"
        );
        let rows = [
            json!({"name": "a", "value": 3.0, "bound": "<= 2", "unit": "s", "pass": false}),
            json!({"name": "b", "value": 123.4, "bound": null, "unit": "1", "pass": true, "min": 99.0, "max": 200.0}),
            json!({"name": "c", "value": null, "bound": "<= 2", "unit": "s", "pass": false}),
        ];
        let entered = enter(&text, "loop", &rows, "2026-12-18");
        let lines = "| a | <= 2 s | 3.000 s | 2026-12-18 | **no** |\n| b | reported | 123 (99.0 to 200) | 2026-12-18 | - |\n\nWords.";
        assert!(entered.contains(lines), "{entered}");
        assert!(
            entered.ends_with("| a | - | 7.000 | 2026-01-01 | - |\n") && !entered.contains("| c |"),
            "{entered}"
        );
        assert_eq!(enter(&entered, "loop", &rows, "2026-12-18"), entered, "the same again changes nothing");
    }

    #[test]
    fn a_new_group_gets_a_section() {
        let entered = enter("# S\n", "lab", &[json!({"name": "a", "value": 1, "unit": "1"})], "2026-12-18");
        let expected = format!(
            "# S\n\n## `cargo xtask bench lab`\n\n{HEADING}| a | reported | 1.000 | 2026-12-18 | - |\n"
        );
        assert_eq!(entered, expected);
    }
}
