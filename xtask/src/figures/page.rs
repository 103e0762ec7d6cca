//! Markdown from the recorded results.

use super::PAGE;
use super::results::{Figure, Kind, Results, Section, short};
use anyhow::{Context, Result};

const HEADING: &str = "| what | value | settings | measured |\n|---|---|---|---|\n";

/// The whole page of figures.
pub(super) fn render(results: &Results) -> String {
    let sections: String = results.sections.iter().filter_map(section).collect();
    format!(
        "<!-- Written by `cargo xtask figures` from docs/figures.toml. Make changes there. -->\n# Performance\n\n{}\n{sections}",
        results.text.trim(),
    )
}

/// `None` if all its figures are internal.
fn section(section: &Section) -> Option<String> {
    let (mut rows, mut above) = (String::new(), String::new());
    for figure in section.figures.iter().filter(|figure| !figure.internal) {
        let simulated = if figure.kind == Kind::Simulated { "simulated: " } else { "" };
        let measured = format!("{simulated}`{}`; {}; {}", figure.command, figure.hardware, figure.date);
        rows += &row(figure, if measured == above { "as above" } else { &measured });
        above = measured;
    }
    (!rows.is_empty())
        .then(|| format!("\n## {}\n\n{}\n\n{HEADING}{rows}", section.title, section.text.trim()))
}

fn row(figure: &Figure, measured: &str) -> String {
    let range = figure.range.map(|[low, high]| format!(" ({} to {})", short(low), short(high)));
    let cells = [
        format!("<a id=\"{}\"></a>{}", figure.id, figure.what),
        figure.shown() + &range.unwrap_or_default(),
        figure.settings.clone(),
        measured.to_owned(),
    ];
    format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|").replace('\n', " ")).join(" | "))
}

/// The README with today's value as the text of each link to a figure. Links to sections, whose anchors have no dot, stay as they are.
pub(super) fn with_headlines(readme: &str, results: &Results) -> Result<String> {
    let link = format!("]({PAGE}#");
    let mut parts = readme.split(&link);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        if let Some(id) = rest.split(')').next().filter(|anchor| anchor.contains('.')) {
            text.truncate(text.rfind('[').with_context(|| format!("the link to {id} has no text"))? + 1);
            text += &results.figure(id)?.shown();
        }
        text += &link;
        text += rest;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::FILE;
    use super::*;

    fn page(text: &str) -> String {
        render(&Results::parse(text).unwrap())
    }

    #[test]
    fn a_row_has_its_value_and_range_but_no_bound() {
        let page = page(&(FILE.replace("1.234", "3") + "missed = 'It rains.'\nrange = [2.5, 4]"));
        let row = "| <a id=\"a.b\"></a>in \\| out | 3 s (2.5 to 4) | none | `run`; A CPU; 2026-01-01 |\n";
        assert!(page.ends_with(row), "{page}");
    }

    #[test]
    fn only_the_same_measurement_is_as_above() {
        let second = FILE[FILE.find("[[section.figure]]").unwrap()..].replace("a.b", "a.c");
        assert!(page(&format!("{FILE}{second}")).ends_with("| none | as above |\n"));
        let simulated = page(&format!("{FILE}{}", second.replace("live", "simulated")));
        assert!(simulated.ends_with("| simulated: `run`; A CPU; 2026-01-01 |\n"), "{simulated}");
    }

    #[test]
    fn an_internal_figure_is_left_out_and_so_is_its_empty_section() {
        assert!(page(&format!("{FILE}internal = true")).ends_with("# Performance\n\nOpening.\n"));
    }

    #[test]
    fn a_headline_follows_its_source() {
        let results = Results::parse(FILE).unwrap();
        let readme =
            |value: &str, id: &str| format!("[x](y) takes [{value}]({PAGE}#{id}), [see]({PAGE}#gain).");
        assert_eq!(with_headlines(&readme("9 s", "a.b"), &results).unwrap(), readme("1.23 s", "a.b"));
        assert!(with_headlines(&readme("9 s", "a.c"), &results).is_err());
    }
}
