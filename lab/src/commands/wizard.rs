//! `plot` without arguments on a terminal: a few questions, then the picture, and the command and the section that draw it again.

use crate::failure::Failure;
use crate::measure;
use crate::spec::Experiment;
use crate::spec::file::{Patterns, Plot};
use inquire::{InquireError, MultiSelect, Select, Text};
use std::fmt::Write as _;
use trimtab_cli::shell::quote;

/// Asks the user which charts to draw. The first choice is always those of the experiment file.
pub(super) fn ask(experiment: &Experiment, batch: i64, usual: Vec<Plot>) -> Result<Vec<Plot>, Failure> {
    prompt(experiment, batch, usual).map_err(|error| match error {
        InquireError::OperationCanceled | InquireError::OperationInterrupted => {
            Failure::environment("nothing was drawn")
        }
        error => Failure::environment(error.to_string()),
    })
}

fn prompt(experiment: &Experiment, batch: i64, usual: Vec<Plot>) -> Result<Vec<Plot>, InquireError> {
    const USUAL: &str = "as the experiment file says";
    let groups: Vec<String> = experiment.file.factors.keys().cloned().chain(arm(experiment)).collect();
    let mut over = vec![USUAL.to_owned()];
    over.extend(groups.clone());
    over.push("time".to_owned());
    let x = Select::new("Draw what over what?", over).prompt()?;
    if x == USUAL {
        return Ok(usual);
    }
    let measures: Vec<String> = measure::measures(experiment).into_keys().collect();
    let y = if x == "time" {
        let tables = experiment.tables.iter().filter(|(name, _)| experiment.file.profile.contains_key(*name));
        let columns = tables.flat_map(|(name, table)| {
            table.columns().into_iter().map(move |column| format!("{name}.{column}"))
        });
        let columns: Vec<String> = columns.collect();
        match columns.is_empty() {
            true => {
                vec![Text::new("Which column?").with_help_message("such as perf.context-switches").prompt()?]
            }
            false => MultiSelect::new("Which columns?", columns).prompt()?,
        }
    } else {
        MultiSelect::new("Which measures?", measures).with_default(&[0]).prompt()?
    };
    let others: Vec<String> = groups.into_iter().filter(|group| *group != x).collect();
    let line = if x == "time" || others.is_empty() {
        None
    } else {
        let none = "all together".to_owned();
        let choices = std::iter::once(none.clone()).chain(others).collect();
        Some(Select::new("A line for each value of?", choices).prompt()?).filter(|line| *line != none)
    };
    let plot = Plot { x, y: Patterns(y), line, title: None };
    eprintln!("\n{}", how_to_repeat(&plot, batch));
    Ok(vec![plot])
}

fn arm(experiment: &Experiment) -> Option<String> {
    (!experiment.file.arms.is_empty()).then(|| "arm".to_owned())
}

/// What draws the same picture next time: the command, and the section for the file.
fn how_to_repeat(plot: &Plot, batch: i64) -> String {
    let y = plot.y.0.iter().map(|metric| quote(metric)).collect::<Vec<_>>().join(",");
    let mut text = format!("trimtab-lab plot {batch} --x {} --y {y}", plot.x);
    let mut section = format!("[[plot]]\nx = {:?}\ny = {:?}\n", plot.x, plot.y.0);
    if let Some(line) = &plot.line {
        // Writing to a String cannot fail.
        let _ = write!(text, " --line {line}");
        let _ = writeln!(section, "line = {line:?}");
    }
    format!("{text}\n\n{section}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_and_the_section_say_the_same() {
        let y = Patterns(vec!["write".to_owned(), "cs".to_owned()]);
        let plot = Plot { x: "size".to_owned(), y, line: Some("arm".to_owned()), title: None };
        let text = how_to_repeat(&plot, 3);
        assert!(text.starts_with("trimtab-lab plot 3 --x size --y write,cs --line arm\n"), "{text}");
        assert!(
            text.ends_with("[[plot]]\nx = \"size\"\ny = [\"write\", \"cs\"]\nline = \"arm\"\n"),
            "{text}"
        );
    }
}
