//! Markdown from the recorded results.

use super::PAGE;
use super::results::{Figure, Kind, Results, Section, short};
use anyhow::{Context, Result};

const HEADING: &str =
    "| what | value | bound | settings | kind | command | hardware, date |\n|---|---|---|---|---|---|---|\n";

/// The whole page of figures.
pub(super) fn render(results: &Results) -> String {
    let missed = results.figures().filter(|figure| figure.missed.is_some()).count();
    let sections: String = results.sections.iter().map(section).collect();
    format!(
        "<!-- Written by `cargo xtask figures` from docs/figures.toml. Make changes there. -->\n# Performance\n\n{}\n\n\
         Of the {} figures, {missed} miss their bound. They are in bold, with the reason.\n{sections}",
        results.text.trim(),
        results.figures().count(),
    )
}

fn section(section: &Section) -> String {
    let rows: String = section.figures.iter().map(row).collect();
    format!("\n## {}\n\n{}\n\n{HEADING}{rows}", section.title, section.text.trim())
}

fn row(figure: &Figure) -> String {
    let (what, value) = match &figure.missed {
        Some(why) => (format!("{}. **Missed:** {why}", figure.what), format!("**{}**", figure.shown())),
        None => (figure.what.clone(), figure.shown()),
    };
    let range = figure.range.map(|[low, high]| format!(" ({} to {})", short(low), short(high)));
    let cells = [
        format!("<a id=\"{}\"></a>{what}", figure.id),
        value + &range.unwrap_or_default(),
        figure.bound.as_ref().map_or_else(|| "-".to_owned(), |bound| figure.in_unit(bound)),
        figure.settings.clone(),
        if figure.kind == Kind::Live { "live" } else { "simulated" }.to_owned(),
        format!("`{}`", figure.command),
        format!("{}, {}", figure.hardware, figure.date),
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
            let figure = results
                .figures()
                .find(|it| it.id == id)
                .with_context(|| format!("there is no figure {id}"))?;
            text.truncate(text.rfind('[').with_context(|| format!("the link to {id} has no text"))? + 1);
            text += &figure.shown();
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

    #[test]
    fn a_missed_bound_is_bold_and_has_its_reason() {
        let page = |text: &str| render(&Results::parse(text).unwrap());
        let met =
            "| <a id=\"a.b\"></a>in \\| out | 1.23 s | <= 2 s | none | live | `run` | A CPU, 2026-01-01 |\n";
        assert!(page(FILE).ends_with(met), "{}", page(FILE));
        let missed = page(&(FILE.replace("1.234", "3") + "missed = 'It rains.'\nrange = [2.5, 4]"));
        assert!(missed.contains("out. **Missed:** It rains. | **3 s** (2.5 to 4) | <= 2 s |"), "{missed}");
        assert!(missed.contains("Of the 1 figures, 1 miss"), "{missed}");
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
