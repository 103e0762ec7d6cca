//! Renders the noisy-neighbour demo as a terminal table and as an HTML page without scripts.

use super::{Arm, DecisionResult, Demo};
use crate::GuestRates;
use crate::demo::timeline::Timeline;
use crate::scenario::arms::{Solo, Tried};
use crate::scenario::course::marks;
use crate::scenario::rig::WEIGHTED;
use std::fmt::Write;
use trimtab_stats::chart::{Axis, Bar, Chart, Group, Line, Panel, Plot};
use trimtab_stats::page::{Block, Page, Table};

/// The before/after table.
pub(super) fn table(arms: &[Arm]) -> String {
    let mut text = format!(
        "{:<12}{:>14}{:>12}{:>12}{:>12}",
        "", "writer MB/s", "burner1 CPU", "burner2 CPU", "objective"
    );
    for arm in arms {
        let [writer, one, two] = [0, 1, 2].map(|i| &arm.guests[i]);
        let _ = write!(
            text,
            "\n{:<12}{:>14.1}{:>12.2}{:>12.2}{:>12.3}",
            arm.name, writer.write_mb_per_s, one.cpu_cores, two.cpu_cores, arm.objective
        );
    }
    text
}

/// Describes the tuned objective relative to the best static configuration.
fn against_oracle(demo: &Demo) -> String {
    format!(
        "the objective reaches {:.2} of the best of {} static configurations ({})",
        demo.objective_vs_oracle, demo.static_settings, demo.oracle_setting
    )
}

/// The summary printed below the table.
pub(super) fn story(demo: &Demo) -> String {
    let kept = demo.decisions.iter().filter(|d| d.decision.verdict == "kept").count();
    let mut text = format!(
        "The writer (weight 2048) writes {:.2} times as fast under Trimtab (median); {}.\n\
         Decisions: {}, of which {kept} kept.",
        demo.writer_gain,
        against_oracle(demo),
        demo.decisions.len()
    );
    if demo.nothing_kept > 0 {
        let _ = write!(
            text,
            "\nRounds measured with nothing kept: {}. What differs in these is luck.",
            demo.nothing_kept
        );
    }
    for DecisionResult { round, decision: d } in &demo.decisions {
        let _ = write!(text, "\n  round {round} #{} {} {}: {}", d.id, d.verdict, d.knob, d.why);
    }
    if let Some(no_gain) = &demo.no_gain {
        let _ = write!(text, "\n\n{no_gain}");
    }
    text
}

/// Renders the HTML report.
pub(super) fn html(demo: &Demo, tried: &[Tried], solo: &Solo) -> String {
    let mut blocks = vec![Block::Text(format!(
        "The writer (weight 2048) writes {:.2} times as fast under Trimtab as untouched (median of the rounds). The objective is \
         the weighted speedup of all three guests against running alone: {}.",
        demo.writer_gain,
        against_oracle(demo)
    ))];
    let arms = &demo.arms;
    blocks.push(Block::Chart(timeline(&demo.timeline, &demo.decisions)));
    blocks.push(bars("writer", "Writer", "MB/s", arms, |a| a.guests[0].write_mb_per_s));
    blocks.push(bars("burners", "Both burners", "CPUs", arms, |a| {
        a.guests[1].cpu_cores + a.guests[2].cpu_cores
    }));
    blocks.push(bars("objective", "Objective", "each guest alone = 1", arms, |a| a.objective));
    blocks.push(Block::Heading("Decisions".to_owned()));
    blocks.push(Block::Table(decisions(&demo.decisions)));
    blocks.push(Block::Heading("Static configurations tried".to_owned()));
    blocks.push(Block::Text(
        "w: CPUs of the writer (vCPU/services), b: CPUs of the burners, * both, *1 half of the vCPUs on 1, x: the writer's CPU \
         shares. floor: what the worst guest got of its floor. The best one is chosen among those in which no guest falls below \
         its floor and below what it had untouched, beyond the noise; these are short windows."
            .to_owned(),
    ));
    blocks.push(Block::Table(configurations(tried, solo)));
    Page { title: "Noisy neighbour: one writer, two CPU burners, two cores".to_owned(), blocks }.html()
}

/// Charts each guest's speed over the whole run, with marks for phases and decisions.
pub(super) fn timeline(timeline: &Timeline, decisions: &[DecisionResult]) -> Chart {
    let line = |guest: usize, speed: fn(&GuestRates) -> f64| Line {
        name: timeline.guests[guest].to_owned(),
        points: timeline.speeds.iter().map(|(at, speeds)| (*at, speed(&speeds[guest]))).collect(),
    };
    let panel = |title: &str, lines| Panel { y: Axis::linear(title), lines };
    Chart {
        name: "timeline".to_owned(),
        title: "Speed of each guest, and each decision from its trial to its verdict".to_owned(),
        plot: Plot::Lines {
            x: Axis::time("time since the guests are up"),
            panels: vec![
                panel("writer, MB/s", vec![line(0, |g| g.write_mb_per_s)]),
                panel("burners, CPUs", vec![line(1, |g| g.cpu_cores), line(2, |g| g.cpu_cores)]),
            ],
            marks: marks(timeline.begun, &timeline.parts, decisions.iter().map(|result| &result.decision)),
        },
    }
}

fn bars(name: &str, title: &str, unit: &str, arms: &[Arm], value: impl Fn(&Arm) -> f64) -> Block {
    let group = |arm: &Arm| Group {
        name: arm.name.to_owned(),
        bars: vec![Some(Bar { value: value(arm), ci95: None })],
    };
    Block::Chart(Chart {
        name: name.to_owned(),
        title: title.to_owned(),
        plot: Plot::Bars {
            value: Axis::linear(unit),
            series: vec![title.to_owned()],
            groups: arms.iter().map(group).collect(),
        },
    })
}

fn decisions(decisions: &[DecisionResult]) -> Table {
    let number = |v: Option<f64>| v.map_or_else(|| "-".to_owned(), |v| format!("{v:.3}"));
    let row = |DecisionResult { round, decision: d }: &DecisionResult| {
        vec![
            round.to_string(),
            d.id.to_string(),
            d.knob.clone(),
            d.why.clone(),
            format!("{} → {}", d.from, d.to),
            format!("{:+.0} %", d.expected * 100.0),
            number(d.before),
            number(d.after),
            d.verdict.clone(),
            d.outcome.clone(),
        ]
    };
    let head = ["round", "#", "knob", "why", "change", "expected", "before", "after", "verdict", "because"];
    Table { head: head.map(str::to_owned).into(), rows: decisions.iter().map(row).collect() }
}

fn configurations(tried: &[Tried], solo: &Solo) -> Table {
    let row = |t: &Tried| {
        let rates = t.window.rates();
        vec![
            t.setting.name(),
            format!("{:.1}", rates[0]),
            format!("{:.2}", rates[1]),
            format!("{:.2}", rates[2]),
            format!("{:.3}", solo.objective(WEIGHTED, &t.window)),
            format!("{:.2}", solo.floor(WEIGHTED, &t.window)),
        ]
    };
    let head = ["configuration", "writer MB/s", "burner1", "burner2", "objective", "floor"];
    Table { head: head.map(str::to_owned).into(), rows: tried.iter().map(row).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::shown::NoGain;
    use crate::scenario::rig::NAMES;
    use crate::trimtab::{Decision, HeldBack};

    fn demo() -> Demo {
        let rates = GuestRates { cpu_cores: 0.5, write_mb_per_s: 12.34 };
        let guest = |role| super::super::GuestResult {
            name: "g".into(),
            role,
            write_mb_per_s: 12.34,
            cpu_cores: 0.5,
        };
        let arm = |name| Arm {
            name,
            objective: 0.5,
            guests: vec![guest("writer"), guest("burner"), guest("burner")],
        };
        Demo {
            arms: vec![arm("untouched"), arm("trimtab"), arm("oracle"), arm("solo")],
            writer_gain: 1.7,
            objective_vs_oracle: 0.95,
            decisions: vec![DecisionResult {
                round: 1,
                decision: Decision {
                    id: 1,
                    time: "2026-11-20T09:42:05Z".into(),
                    guest: "writer".into(),
                    knob: "priority".into(),
                    from: "a".into(),
                    to: "b".into(),
                    changes: Vec::new(),
                    why: "a < b".into(),
                    expected: 0.1,
                    before: None,
                    after: Some(0.5),
                    verdict: "kept".into(),
                    outcome: "helped".into(),
                    closed: Some("2026-11-20T09:42:20Z".into()),
                },
            }],
            oracle_setting: "x4".into(),
            static_settings: 12,
            nothing_kept: 2,
            no_gain: None,
            floor_margin: 1.1,
            timeline: Timeline {
                begun: 1_795_167_720.0,
                parts: vec![(1.0, "untouched")],
                guests: NAMES,
                speeds: (0..30).map(|s| (f64::from(s), [rates; 3])).collect(),
            },
        }
    }

    #[test]
    fn page_and_table_show_all_arms_and_escape() {
        let (page, table) =
            (html(&demo(), &[], &Solo { rates: [1.0; 3], cpu: [1.0; 3] }), table(&demo().arms));
        for name in ["untouched", "trimtab", "oracle", "solo"] {
            assert!(page.contains(name) && table.contains(name), "{name}");
        }
        assert!(page.contains("a &lt; b") && page.contains("12"));
        let [timeline, bars] =
            ["Speed of each guest", "Writer"].map(|title| page.find(&format!("aria-label=\"{title}")));
        assert!(timeline.is_some() && timeline < bars, "the timeline comes first");
        assert!(page.contains("#1 kept") && page.contains(">untouched</text>"));
        assert!(table.contains("12.3"));
    }

    #[test]
    fn the_story_says_when_nothing_was_kept() {
        assert!(story(&demo()).contains("nothing kept: 2"));
        assert!(!story(&Demo { nothing_kept: 0, ..demo() }).contains("nothing kept"));
    }

    #[test]
    fn without_a_gain_the_story_says_what_was_seen_and_why_nothing_was_done() {
        let why = "Nothing is done for writer, which waits: Trimtab is paused.".to_owned();
        let seen = vec![HeldBack {
            name: "writer".to_owned(),
            speed: Some(0.25),
            bottleneck: "io-service".to_owned(),
            why_nothing: Some(why.clone()),
        }];
        let no_gain = NoGain::unless(false, "it should be faster".to_owned(), seen, None);
        let story = story(&Demo { no_gain, ..demo() });
        for part in ["No gain: it should be faster.", "writer: bottleneck io-service, 25 %", &why] {
            assert!(story.contains(part), "{story}");
        }
    }

    #[test]
    fn json_has_the_fixed_keys() {
        let json = serde_json::to_value(demo()).unwrap();
        assert_eq!(json["arms"][1]["name"], "trimtab");
        for key in ["name", "role", "write_mb_per_s", "cpu_cores"] {
            assert!(!json["arms"][0]["guests"][0][key].is_null(), "{key}");
        }
        for key in ["writer_gain", "objective_vs_oracle", "decisions"] {
            assert!(!json[key].is_null(), "{key}");
        }
        // The round, and the stable keys of `trimtabctl --json decisions`.
        for key in
            ["round", "id", "time", "guest", "knob", "from", "to", "why", "expected", "after", "verdict"]
        {
            assert!(!json["decisions"][0][key].is_null(), "{key}");
        }
    }
}
