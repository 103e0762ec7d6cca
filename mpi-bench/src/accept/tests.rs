//! Verdicts on made-up clusters.

use serde_json::json;

use super::{TOLERANCE, charts, judge, junit};
use crate::burn_in::BurnIn;
use crate::document::Document;
use crate::keys::tests::row;
use crate::result::Row;
use crate::spread::{NodeValue, Spread};

/// `nodes` nodes with the speeds that `node` and `link` give, around 1. Each has links to the next 15.
fn cluster(nodes: usize, node: impl Fn(usize) -> f64, link: impl Fn(usize, usize) -> f64) -> Document {
    let spread = |name: &str, metric: &str, speed: &dyn Fn(usize) -> f64| Spread {
        name: name.to_owned(),
        metric: metric.to_owned(),
        unit: "GF/s".to_owned(),
        params: [("n".to_owned(), 8.into())].into(),
        min: 0.0,
        mean: 0.0,
        max: 0.0,
        slowest_rank: 0,
        slowest_node: String::new(),
        nodes: (0..nodes)
            .map(|n| NodeValue {
                node: format!("n{n}"),
                value: 0.0,
                slowest_rank_value: Some(50.0 * speed(n)),
            })
            .collect(),
    };
    let mut results = Vec::new();
    for (a, b) in (0..nodes).flat_map(|a| (a + 1..nodes.min(a + 16)).map(move |b| (a, b))) {
        // One lap of each link was disturbed.
        for (metric, samples) in [("pair", [0.1, link(a, b)]), ("pair_latency", [1.0 / link(a, b), 99.0])] {
            let params =
                [("from_host", a), ("to_host", b)].map(|(key, n)| (key.to_owned(), format!("n{n}").into()));
            results.push(Row {
                name: "net-matrix".to_owned(),
                params: params.into(),
                ..row(metric, 0, &samples)
            });
        }
    }
    let node_meta =
        |n| json!({"name": format!("n{n}"), "memory_kib": 1_000_000 + n, "cpu_features": ["avx2"]});
    Document {
        meta: [("nodes".to_owned(), (0..nodes).map(node_meta).collect())].into(),
        results,
        spreads: vec![spread("dgemm", "gflops", &node), spread("stream", "triad", &|_| 1.0)],
        acceptance: None,
    }
}

fn even(nodes: usize) -> Document {
    cluster(nodes, |_| 1.0, |_, _| 1.0)
}

fn slow_if(condition: bool) -> f64 {
    if condition { 0.85 } else { 1.0 }
}

fn named(run: &Document, stored: Option<&Document>) -> Vec<String> {
    let verdict = judge(run, stored, TOLERANCE, &[]);
    assert_eq!(verdict.passed, verdict.findings.is_empty());
    verdict.findings.iter().map(|finding| format!("{} {}", finding.nodes.join("-"), finding.what)).collect()
}

#[test]
fn a_slow_node_is_named_and_a_fast_one_blames_nobody() {
    for nodes in [2, 3, 4, 16, 2000] {
        assert_eq!(named(&cluster(nodes, |n| slow_if(n == 1), |_, _| 1.0), None), ["n1 compute"]);
    }
    assert!(
        named(&cluster(16, |n| if n == 3 { 2.0 } else { 1.0 - 0.004 * n as f64 }, |_, _| 1.0), None)
            .is_empty()
    );
    let text = judge(&cluster(3, |n| slow_if(n == 1), |_, _| 1.0), None, TOLERANCE, &[]).text(false);
    assert_eq!(
        text,
        "n1: compute 42.5 GF/s, 15 % below its peers (50)\n\
         FAIL: 1 of 3 nodes and 0 of 3 links stand out (tolerance 8 %)\n"
    );
}

#[test]
fn a_bad_card_names_its_node_and_a_bad_cable_its_link() {
    for nodes in [3, 4, 5, 16] {
        let with = |link: &dyn Fn(usize, usize) -> f64| named(&cluster(nodes, |_| 1.0, link), None);
        assert_eq!(with(&|a, b| slow_if(a == 2 || b == 2)), ["n2 link bandwidth"], "{nodes} nodes");
        assert_eq!(with(&|a, b| slow_if((a, b) == (0, 2))), ["n0-n2 link bandwidth"], "{nodes} nodes");
        assert_eq!(
            with(&|a, b| if (a, b) == (0, 1) { 0.4 } else { 1.0 }),
            ["n0-n1 link bandwidth", "n0-n1 link latency"]
        );
    }
}

#[test]
fn several_bad_cards_are_named_although_they_have_most_of_the_links() {
    for (nodes, bad) in [(5, 2), (6, 2), (7, 3), (16, 5), (16, 7)] {
        let run = cluster(nodes, |_| 1.0, |a, b| slow_if(a < bad || b < bad));
        let expected: Vec<_> = (0..bad).map(|n| format!("n{n} link bandwidth")).collect();
        assert_eq!(named(&run, None), expected, "{bad} of {nodes}");
    }
}

#[test]
fn a_link_is_as_good_as_its_worst_pair_of_ranks() {
    let mut run = cluster(4, |_| 1.0, |a, b| slow_if((a, b) == (0, 2)));
    run.results.extend(even(4).results);
    assert_eq!(named(&run, None), ["n0-n2 link bandwidth"]);
}

#[test]
fn a_stored_run_shows_what_peers_cannot() {
    let all_slower = cluster(2, |_| 0.85, |_, _| 0.85);
    assert!(named(&all_slower, None).is_empty());
    assert_eq!(named(&all_slower, Some(&even(2))), ["n0 compute", "n1 compute", "n0-n1 link bandwidth"]);
    let was_fast = cluster(3, |n| if n == 2 { 1.2 } else { 1.0 }, |_, _| 1.0);
    assert_eq!(named(&even(4), Some(&was_fast)), ["n2 compute"], "the new n3 is held to the median");
    let mut other_size = even(2);
    other_size.spreads[0].params.insert("n".to_owned(), 9.into());
    assert_eq!(named(&even(2), Some(&other_size)), [" compute"]);
}

#[test]
fn missing_memory_instructions_or_figures_fail() {
    let mut run = even(3);
    let nodes = run.meta.get_mut("nodes").unwrap();
    (nodes[0]["cpu_features"], nodes[2]["memory_kib"]) = (json!([]), json!(940_000));
    nodes[1]["governor"] = json!("powersave");
    assert_eq!(named(&run, None), ["n0 cpu_features", "n2 memory_kib"]);
    assert!(judge(&run, None, TOLERANCE, &[]).notes[0].starts_with("n1: governor"));
    let no_links = Document { results: Vec::new(), ..even(3) };
    assert_eq!(named(&no_links, None), [" link bandwidth", " link latency"]);
    assert_eq!(named(&even(3), Some(&no_links)), [" link bandwidth", " link latency"]);
    assert!(!judge(&even(3), None, TOLERANCE, &["x".to_owned()]).passed);
}

#[test]
fn missing_nodes_fail_unless_a_limit_says_how_many_are_enough() {
    let enough = |nodes| with(even(nodes), "limits", json!({"min_nodes": nodes}));
    assert_eq!(named(&even(3), Some(&even(5))), ["n3 node", "n4 node"]);
    assert!(named(&enough(3), Some(&even(5))).is_empty());
    assert_eq!(named(&even(1), None), [" nodes"], "a launcher without its list of hosts");
    assert!(named(&enough(1), None).is_empty() && named(&even(1), Some(&even(1))).is_empty());
}

#[test]
fn the_charts_of_many_nodes_stay_small_and_show_the_slow_one() {
    let mut run = cluster(2000, |n| slow_if(n == 1234), |_, _| 1.0);
    run.acceptance = Some(judge(&run, None, TOLERANCE, &[]));
    let drawn: Vec<String> = charts(&run).iter().map(trimtab_stats::svg::file).collect();
    assert!(drawn.len() == 6 && drawn.iter().all(|svg| svg.len() < 200_000));
    assert!(
        drawn[0].contains(">n1234<") && drawn[0].contains("stands out") && !drawn[1].contains("stands out")
    );
}

#[test]
fn a_link_that_stands_out_gets_more_laps_until_it_recovers_or_is_believed() {
    let lap =
        |last: f64| [30.0, 31.0, last].map(|us| crate::kernel::Reading::new("pair_latency", us)).to_vec();
    let is_clear = |laps: &[Vec<_>]| super::links_are_clear(laps, 0.08);
    assert!(!is_clear(&vec![lap(70.0); 14]) && is_clear(&vec![lap(70.0); 15]));
    assert!(is_clear(&[lap(70.0), lap(33.0), lap(90.0)]));
}

/// Two racks of four nodes, with this rate between them.
fn racks(across: f64) -> Document {
    cluster(8, |_| 1.0, |a, b| if a / 4 == b / 4 { 1.0 } else { across })
}

/// `loaded`, whose links reach the rates of `alone` when they are tested again.
fn retested(mut loaded: Document, alone: Document) -> Document {
    let rates = alone.results.into_iter().filter(|row| row.metric == "pair");
    loaded.results.extend(rates.map(|row| Row { metric: "pair_best".to_owned(), ..row }));
    loaded
}

#[test]
fn a_bad_uplink_names_the_groups_and_no_node_but_hides_no_bad_card() {
    let text = judge(&racks(0.14), None, TOLERANCE, &[]).text(false);
    assert!(text.starts_with("[n0 n1 n2 n3] - [n4 n5 n6 n7]: link bandwidth 0.14 "), "{text}");
    for rack in [2, 4, 8] {
        let link = |a, b| slow_if((a < rack) != (b < rack));
        assert_eq!(named(&cluster(16, |_| 1.0, link), Some(&even(16))), [" link bandwidth"]);
        let with_card = cluster(16, |_| 1.0, |a, b| link(a, b).min(slow_if(b == 15)));
        assert_eq!(named(&with_card, None), [" link bandwidth", "n15 link bandwidth"]);
    }
    let mut guests = racks(0.14);
    guests.meta.insert(super::IN_TURNS.to_owned(), true.into());
    let verdict = judge(&guests, None, TOLERANCE, &[]);
    assert!(verdict.passed && verdict.notes[0].starts_with("[n0 n1 n2 n3] - "), "{verdict:?}");
}

#[test]
fn oversubscription_is_noted_and_fails_only_if_it_has_grown() {
    let run = retested(racks(0.5), even(8));
    let verdict = judge(&run, Some(&run), TOLERANCE, &[]);
    let note = "between the groups [n0 n1 n2 n3] [n4 n5 n6 n7]: 16 links have about 50 %";
    assert!(verdict.passed && verdict.notes[0].contains(note), "{verdict:?}");
    assert_eq!(named(&run, Some(&retested(racks(0.7), even(8)))), [" link bandwidth"]);
    assert!(named(&run, Some(&racks(0.5))).is_empty(), "a stored run without pair_best");
    let bad_card = cluster(8, |_| 1.0, |_, b| slow_if(b == 7));
    assert_eq!(named(&retested(racks(0.5), bad_card), None), ["n7 link bandwidth"]);
}

#[test]
fn the_node_that_the_others_wait_for_fails_unless_the_tolerance_is_wide() {
    let mut run = even(3);
    run.results.extend(crate::straggler::tests::rows(&[(0.1, 2.0), (0.1, 3.0), (2.0, 35.0)]));
    assert_eq!(named(&run, None), ["n2 noise"]);
    assert!(judge(&run, None, 0.5, &[]).passed);
}

#[test]
fn junit_has_a_case_for_each_node_and_keeps_text_as_text() {
    let mut run = cluster(4, |n| slow_if(n == 1), |a, b| slow_if((a, b) == (0, 2)));
    run.acceptance = Some(judge(&run, None, TOLERANCE, &["<a> & \"b\"\x1b".to_owned()]));
    let xml = String::from_utf8(junit(&run).unwrap()).unwrap();
    let xml = roxmltree::Document::parse(&xml).unwrap();
    let cases = xml.descendants().filter(|it| it.has_tag_name("testcase"));
    let cases: Vec<_> = cases.map(|it| (it.attribute("name").unwrap(), it.first_element_child())).collect();
    let kinds: Vec<_> = cases
        .iter()
        .map(|(name, it)| (*name, it.and_then(|it| it.attribute("type")).unwrap_or("")))
        .collect();
    let nodes = [("n0", ""), ("n1", "compute"), ("n2", ""), ("n3", "")];
    assert_eq!(kinds, [&[("cluster", "kernel"), ("links", "link bandwidth")], &nodes[..]].concat());
    assert_eq!(cases[0].1.unwrap().attribute("message"), Some("<a> & \"b\"\u{fffd}"));
    assert_eq!(["tests", "failures"].map(|key| xml.root_element().attribute(key)), [Some("6"), Some("3")]);
}

#[test]
fn a_node_without_a_figure_fails() {
    let mut run = even(3);
    run.spreads[1].nodes.remove(1);
    assert_eq!(named(&run, None), ["n1 memory bandwidth"]);
}

fn with(mut run: Document, key: &str, value: serde_json::Value) -> Document {
    run.meta.insert(key.to_owned(), value);
    run
}

#[test]
fn a_cluster_that_is_slow_everywhere_misses_its_limits() {
    let node = |name| json!({"name": name, "ranks": 4, "memory_kib": 1 << 20});
    let run = with(even(2), "nodes", json!([node("n0"), node("n1")]));
    for (key, met, missed, found) in [
        ("min_dgemm_gflops", json!(200), json!(201), "n0 compute,n1 compute"),
        ("min_triad_gbytes_s", json!(200), json!(201), "n0 memory bandwidth,n1 memory bandwidth"),
        ("min_link_gbytes_s", json!(1), json!(1.01), "n0-n1 link bandwidth"),
        ("max_link_latency_us", json!(1), json!(0.99), "n0-n1 link latency"),
        ("min_memory_gib", json!(1), json!(1.01), "n0 memory,n1 memory"),
        ("min_nodes", json!(2), json!(3), " nodes"),
        ("min_hpl_gflops", json!(null), json!(1), " HPL"),
    ] {
        let named = |limit| named(&with(run.clone(), "limits", json!({key: limit})), None).join(",");
        assert_eq!([met, missed].map(named), ["", found], "{key}");
    }
}

#[test]
fn a_single_node_fails_limits_on_links_and_says_what_only_the_stored_run_has() {
    assert_eq!(named(&with(even(1), "limits", json!({"min_link_gbytes_s": 1})), None), [" links"]);
    let verdict = judge(&even(1), Some(&even(2)), TOLERANCE, &[]);
    assert!(verdict.notes.contains(&"only the stored run has link bandwidth".to_owned()), "{verdict:?}");
}

#[test]
fn a_burn_in_names_what_slows_down_errs_or_cannot_be_checked() {
    let healthy = |n| BurnIn { node: format!("n{n}"), gflops: Some(100.0), ..BurnIn::default() };
    let mut nodes = [0, 1, 2].map(healthy);
    let found = |nodes: &[BurnIn], limits| {
        named(&with(with(even(3), "burn_in", json!(nodes)), "limits", limits), None).join(",")
    };
    assert_eq!(found(&nodes, json!({})), "");
    assert_eq!(found(&nodes[..2], json!({})), "n2 sustained HPL");
    (nodes[0].health.corrected_errors, nodes[1].health.corrected_errors) = (Some(2), Some(0));
    assert_eq!(found(&nodes, json!({"max_corrected_errors": 2})), "n2 corrected errors");
    (nodes[1].health.uncorrected_errors, nodes[2].health.throttle_events) = (Some(1), Some(1));
    nodes[2].gflops = Some(90.0);
    assert_eq!(found(&nodes, json!({})), "n0 corrected errors,n1 uncorrected errors,n2 sustained HPL");
    let is_hot = |most| found(&nodes, json!({"max_throttle_events": most})).contains("n2 throttle");
    assert!(is_hot(0) && !is_hot(1));
}
