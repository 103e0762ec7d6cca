//! Result files of trimtab-bench.

use crate::lists::{parsed, path, released, run};
use serde_json::Value;
use trimtab_stats::text::significant;
use trimtab_tests::outcome::skip;
use trimtab_tests::trimtab::program;

/// A value as it is shown.
fn word(value: &Value) -> String {
    value.as_f64().map_or_else(|| value.as_str().unwrap().to_owned(), significant)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Asserts that the line has these values in this order.
fn assert_shows<'a>(line: &str, values: impl IntoIterator<Item = &'a Value>) {
    values.into_iter().map(word).fold(line, |rest, word| {
        rest.split_once(&word).unwrap_or_else(|| panic!("{word} is missing in: {line}")).1
    });
}

#[test]
fn every_figure_and_the_verdict_of_a_result_file_are_shown() {
    if program("trimtab-bench").is_err() {
        return skip(&"trimtab-bench is not built");
    }
    let name = "accept.json";
    let file = parsed(released(&format!("49c0351c/{name}")).1);
    let shown = run(&path("49c0351c"), &format!("trimtab-bench show --verbose {name}"));
    let mut lines = shown.lines();
    for row in file["results"].as_array().unwrap() {
        let values = ["name", "variant", "metric", "value", "unit"].map(|key| &row[key]);
        assert_shows(lines.next().unwrap(), values.into_iter().chain(list(&row["ci95"])));
    }
    let spreads = list(&file["spreads"]).iter().filter(|it| it["min"] != it["max"]);
    let spreads = spreads.flat_map(|it| ["name", "metric", "min", "mean", "max"].map(|key| &it[key]));
    let verdict = &file["acceptance"];
    let findings = list(&verdict["findings"]).iter().map(|it| &it["text"]);
    let rest = Vec::from_iter(lines).join(" ");
    assert_shows(&rest, spreads.chain(list(&verdict["notes"])).chain(findings));
    assert_eq!(rest.contains("FAIL: "), verdict["passed"] == false, "{rest}");
}
