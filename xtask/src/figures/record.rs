//! Enters a benchmark's rows into the recorded results. A row counts only if its `id` is that of a figure; its wording does not matter.

use super::results::{Figure, Results};
use crate::machine::Run;
use serde_json::Value;

/// Stands until somebody has looked into a bound that is newly missed.
const UNKNOWN: &str = "The reason is not known.";

/// Returns a line for each figure that was updated. One whose row has no value keeps the old one. Of several rows with one id, such as
/// those of several instruction sets, the first counts.
pub(super) fn enter(results: &mut Results, rows: &[Value], run: &Run) -> Vec<String> {
    let figures = results.sections.iter_mut().flat_map(|section| &mut section.figures);
    let update = |figure: &mut Figure| {
        let row = rows.iter().find(|row| row["id"] == figure.id.as_str())?;
        let rounded = |key: &str| row[key].as_f64().map(|value| (value * 1e6).round() / 1e6);
        figure.value = rounded("value")?;
        figure.range = rounded("min").zip(rounded("max")).map(<[f64; 2]>::from);
        figure.bound = row["bound"].as_str().map(str::to_owned);
        figure.hardware = format!("{}, {} cores", row["cpu"].as_str().unwrap_or(&run.cpu), run.cores);
        figure.date.clone_from(&run.date);
        let why = figure.missed.take().unwrap_or_else(|| UNKNOWN.to_owned());
        figure.missed = figure.is_missed().unwrap_or(true).then_some(why);
        let missed = figure.missed.as_ref().map(|why| format!("; missed. Is this the reason? {why}"));
        Some(format!("{}: {}{}", figure.id, figure.shown(), missed.unwrap_or_default()))
    };
    figures.filter_map(update).collect()
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::FILE;
    use super::*;
    use serde_json::json;

    fn entered(results: &mut Results, row: Value) -> usize {
        enter(results, &[row], &Run { cpu: "B".to_owned(), cores: 4, date: "2027-01-01".to_owned() }).len()
    }

    #[test]
    fn only_a_value_with_a_known_id_is_entered() {
        let mut results = Results::parse(FILE).unwrap();
        assert_eq!(entered(&mut results, json!({"name": "in | out", "value": 7})), 0);
        assert_eq!(entered(&mut results, json!({"id": "a.c", "value": 7})), 0);
        assert_eq!(entered(&mut results, json!({"id": "a.b", "value": null})), 0);
        assert_eq!(results, Results::parse(FILE).unwrap());
    }

    #[test]
    fn a_reason_lasts_as_long_as_its_bound_is_missed() {
        let mut results = Results::parse(FILE).unwrap();
        for (value, missed) in [(3.0, Some(UNKNOWN)), (4.0, Some("It rains.")), (1.0, None)] {
            let row = json!({"id": "a.b", "name": "reworded", "value": value, "bound": "<= 2"});
            assert_eq!(entered(&mut results, row), 1);
            results = Results::parse(&results.to_toml().unwrap()).unwrap();
            let figure = &mut results.sections[0].figures[0];
            assert_eq!((figure.value, figure.missed.as_deref()), (value, missed));
            assert_eq!(
                [&figure.what, &figure.hardware, &figure.date],
                ["in | out", "B, 4 cores", "2027-01-01"]
            );
            figure.missed = Some("It rains.".to_owned());
        }
    }
}
