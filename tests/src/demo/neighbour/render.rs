//! What only the noisy-neighbour demo shows: its four arms, and the static configurations.

use super::{Arm, Demo};
use crate::GuestRates;
use crate::demo::shown::Story;
use crate::demo::timeline::Timeline;
use crate::scenario::arms::{Solo, Tried};
use crate::scenario::course;
use crate::scenario::rig::WEIGHTED;
use crate::trimtab::Decision;
use std::fmt::Write;
use trimtab_stats::chart::{Axis, Chart, Line, Panel};
use trimtab_stats::page::{Block, Table};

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

/// The result in words, and the rest of the page.
pub(super) fn story(demo: &Demo, decisions: &[Decision], tried: &[Tried], solo: &Solo) -> Story {
    let mut text = format!(
        "The writer (weight 2048) writes {:.2} times as fast under Trimtab as untouched (median of the rounds). The objective is the \
         weighted speedup of all three guests against running alone. It reaches {:.2} of the best of {} static configurations ({}).",
        demo.writer_gain, demo.objective_vs_oracle, demo.static_settings, demo.oracle_setting
    );
    if demo.nothing_kept > 0 {
        let _ = write!(
            text,
            " Rounds measured with nothing kept: {}. What differs in these is luck.",
            demo.nothing_kept
        );
    }
    let legend = "w: CPUs of the writer (vCPU/services), b: CPUs of the burners, * both, *1 half of the vCPUs on 1, x: the writer's CPU \
                  shares. floor: what the worst guest got of its floor. The best one is chosen among those in which no guest falls below \
                  its floor and below what it had untouched, beyond the noise; these are short windows.";
    let more = vec![
        Block::Chart(timeline(&demo.timeline, decisions)),
        Block::Code(table(&demo.arms)),
        Block::Heading("Static configurations tried".to_owned()),
        Block::Text(legend.to_owned()),
        Block::Table(configurations(tried, solo)),
    ];
    Story {
        name: "demo",
        title: "A writer with twice the weight beside two busy guests on two cores",
        text,
        more,
    }
}

fn timeline(timeline: &Timeline, decisions: &[Decision]) -> Chart {
    let line = |guest: usize, speed: fn(&GuestRates) -> f64| Line {
        name: timeline.guests[guest].to_owned(),
        points: timeline.speeds.iter().map(|(at, speeds)| (*at, speed(&speeds[guest]))).collect(),
    };
    let panel = |title: &str, lines| Panel { y: Axis::linear(title), lines };
    let panels = vec![
        panel("writer, MB/s", vec![line(0, |g| g.write_mb_per_s)]),
        panel("burners, CPUs", vec![line(1, |g| g.cpu_cores), line(2, |g| g.cpu_cores)]),
    ];
    course::timeline(timeline.begun, &timeline.parts, panels, decisions)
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
    use super::super::DecisionResult;
    use super::*;
    use crate::demo::shown::Shown;
    use crate::scenario::progress::Progress;
    use crate::scenario::rig::NAMES;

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

    fn page(demo: &Demo) -> String {
        let (dir, decisions) = (tempfile::tempdir().unwrap(), vec![demo.decisions[0].decision.clone()]);
        let story = story(demo, &decisions, &[], &Solo { rates: [1.0; 3], cpu: [1.0; 3] });
        let (shown, file) =
            (Shown { guests: Vec::new(), decisions, no_gain: None }, dir.path().join("page.html"));
        shown.tell(&Progress::new(std::time::Duration::ZERO), story, &file).unwrap();
        std::fs::read_to_string(file).unwrap()
    }

    #[test]
    fn the_page_shows_all_arms_and_decisions_and_escapes() {
        let page = page(&demo());
        for part in ["trimtab", "oracle", "solo", "12.3", "a &lt; b", "#1 kept", ">untouched</text>"] {
            assert!(page.contains(part), "{part}");
        }
    }

    #[test]
    fn the_story_says_when_nothing_was_kept() {
        assert!(page(&demo()).contains("nothing kept: 2"));
        assert!(!page(&Demo { nothing_kept: 0, ..demo() }).contains("nothing kept"));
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
