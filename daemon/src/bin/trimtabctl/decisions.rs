//! `trimtabctl decisions` and `trimtabctl explain`.

use crate::exit::Failure;
use crate::history::HistoryArgs;
use crate::json;
use crate::output::{Output, Style};
use crate::table::{Align, Cell, Table};
use crate::text::{ABSENT, ago, gain, is_cpu_limit, knob_value, local_time, now, number, or_absent, wrapped};
use jiff::Timestamp;
use std::fmt::Write;
use trimtab_client::Client;
use trimtab_client::records::states::Verdict;
use trimtab_client::records::{ChangeRecord, DecisionRecord, GuestSpeedRecord};

/// Line width when the output is not a terminal.
const DEFAULT_WIDTH: usize = 100;
/// Without `--json`, `explain` lists at most this many changes and this many guests.
const MAX_LISTED: usize = 24;
const RATIO_ONLY: &str = "A guest without a speed may be spinning, so only its change is shown. If its spinning was not \
    measured, the true change can be much larger.";

/// Prints the table of decisions.
pub(crate) async fn list(client: &Client, output: &Output, args: &HistoryArgs) -> Result<(), Failure> {
    let decisions = args.checked(client.decisions(args.query()).await?);
    let json: Vec<_> = decisions.iter().map(json::decision).collect();
    output.print(&json, |output| {
        if decisions.is_empty() { "No decisions.".to_owned() } else { table(&decisions).render(output) }
    })
}

/// The colour of a verdict.
pub(crate) fn verdict_style(verdict: Option<Verdict>) -> Option<Style> {
    match verdict? {
        Verdict::Kept | Verdict::Accepted => Some(Style::Green),
        Verdict::Reverted => Some(Style::Red),
        Verdict::Pending => Some(Style::Yellow),
        Verdict::Advised => None,
    }
}

/// A table with one row per decision.
pub(crate) fn table(decisions: &[DecisionRecord]) -> Table {
    use Align::{Left, Right};
    let mut table = Table::new(&[
        ("ID", Right),
        ("TIME", Left),
        ("GUEST", Left),
        ("KNOB", Left),
        ("CHANGE", Left),
        ("EXPECTED", Right),
        ("WITHOUT", Right),
        ("WITH", Right),
        ("VERDICT", Left),
    ]);
    for d in decisions {
        table.row(vec![
            d.id.to_string().into(),
            local_time(d.time).into(),
            d.guest_name.as_str().into(),
            d.knob.as_str().into(),
            change_text(d).into(),
            gain(d.expected).into(),
            number(d.before, 3).into(),
            number(d.after, 3).into(),
            Cell::styled(d.verdict.as_str(), verdict_style(d.verdict())),
        ]);
    }
    table
}

/// The changes of the guest that the decision is for, and then those of the others. A limit says more than the shares that go with it.
fn own_first(decision: &DecisionRecord) -> Vec<&ChangeRecord> {
    let mut changes: Vec<_> = decision.changes.iter().collect();
    changes.sort_by_key(|c| (c.guest != decision.guest, !is_cpu_limit(&c.knob)));
    changes
}

/// The main change, and how many more there are. It names a guest only if that is not the one that the decision is for.
pub(crate) fn change_text(decision: &DecisionRecord) -> String {
    let one = |c: &ChangeRecord| {
        let whose = if c.guest == decision.guest { String::new() } else { format!("{}: ", c.guest_name) };
        format!("{whose}{} {} → {}", c.knob, knob_value(&c.knob, &c.from), knob_value(&c.knob, &c.to))
    };
    match own_first(decision).as_slice() {
        [] => "none".to_owned(),
        [only] => one(only),
        [first, rest @ ..] => format!("{} (+{})", one(first), rest.len()),
    }
}

/// Prints the details of one decision.
pub(crate) async fn explain(client: &Client, output: &Output, id: u64) -> Result<(), Failure> {
    let decision = client.read(client.manager().explain(id)).await?;
    let json = json::merge(json::decision(&decision), serde_json::json!({ "guests": decision.guests }));
    output.print(&json, |output| details(&decision, output, now()))
}

fn details(d: &DecisionRecord, output: &Output, now: Timestamp) -> String {
    const INDENT: usize = 12;
    let width = output.width.unwrap_or(DEFAULT_WIDTH);
    let verdict =
        verdict_style(d.verdict()).map_or_else(|| d.verdict.clone(), |s| output.paint(s, &d.verdict));
    let title = format!("Decision {}: {} for guest {}", d.id, d.knob, d.guest_name);
    let mut text = format!("{}, {verdict}\n\n", output.paint(Style::Bold, &title));
    let _ = writeln!(text, "{}\n", wrapped(&d.why, 0, width));
    if !d.guests.is_empty() {
        let _ = writeln!(
            text,
            "Speed without and with the change, in per cent of running alone:\n{}",
            speeds(d).render(output)
        );
    }
    if d.guests.iter().any(is_ratio_only) {
        let _ = writeln!(text, "{}\n", wrapped(RATIO_ONLY, 0, width));
    }
    let mut line = |name: &str, value: &str| {
        // Writing to a String cannot fail.
        let colon = if name.is_empty() { ' ' } else { ':' };
        let _ = writeln!(text, "{name:>10}{colon} {}", wrapped(value, INDENT, width));
    };
    line("Made", &format!("{} ({})", local_time(d.time), ago(d.time, now)));
    line("Guest", &format!("{} {}", d.guest_name, d.guest));
    let verb = if d.verdict() == Some(Verdict::Advised) { "Would do" } else { "Changed" };
    for (i, c) in own_first(d).into_iter().take(MAX_LISTED).enumerate() {
        let [from, to] = [&c.from, &c.to].map(|value| knob_value(&c.knob, value));
        let change = format!("{} {} from {from} to {to}", c.guest_name, c.knob);
        line(if i == 0 { verb } else { "" }, &change);
    }
    if d.changes.len() > MAX_LISTED {
        line("", &format!("and {} more, which --json lists", d.changes.len() - MAX_LISTED));
    }
    line("Expected", &format!("{} of the objective", gain(d.expected)));
    line("Measured", &measured(d));
    let closed = d.closed.map(|at| format!(", {} ({})", local_time(at), ago(at, now))).unwrap_or_default();
    // The outcome repeats the verdict as a prefix.
    let outcome = d.outcome.strip_prefix(&d.verdict).unwrap_or(&d.outcome).trim_start_matches(": ");
    let outcome = if outcome.is_empty() { String::new() } else { format!(": {outcome}") };
    line("Verdict", &format!("{}{closed}{outcome}", d.verdict));
    line("Undo", &undo_hint(d));
    text
}

fn is_ratio_only(guest: &GuestSpeedRecord) -> bool {
    guest.ratio_only == Some(true)
}

/// A table of each guest's speed without and with the change, in percent of running alone.
fn speeds(d: &DecisionRecord) -> Table {
    use Align::{Left, Right};
    let mut table = Table::new(&[("GUEST", Left), ("WITHOUT", Right), ("EXPECTED", Right), ("WITH", Right)]);
    let speed = |speed: Option<f64>| {
        speed.map_or_else(|| ABSENT.to_owned(), |speed| format!("{:.0} %", speed * 100.0))
    };
    let mut guests: Vec<_> = d.guests.iter().collect();
    if guests.len() > MAX_LISTED {
        // Keep only the guests that lose the most and those that gain the most.
        guests.sort_by(|a, b| {
            (a.after.unwrap_or(a.expected) - a.before).total_cmp(&(b.after.unwrap_or(b.expected) - b.before))
        });
        guests.drain(MAX_LISTED / 2..d.guests.len() - MAX_LISTED / 2);
    }
    for (n, guest) in guests.into_iter().enumerate() {
        if n == MAX_LISTED / 2 && d.guests.len() > MAX_LISTED {
            let more = format!("({} more)", d.guests.len() - MAX_LISTED);
            table.row(vec![more.into(), "".into(), "".into(), "".into()]);
        }
        let change = |to: Option<f64>| or_absent(to.map(|to| gain(to / guest.before.max(0.001) - 1.0)));
        let speeds = if is_ratio_only(guest) {
            [speed(None), change(Some(guest.expected)), change(guest.after)]
        } else {
            [Some(guest.before), Some(guest.expected), guest.after].map(speed)
        };
        let name = Cell::from(guest.guest_name.as_str());
        table.row(std::iter::once(name).chain(speeds.map(Cell::from)).collect());
    }
    table
}

fn measured(d: &DecisionRecord) -> String {
    match (d.before, d.after) {
        (Some(before), Some(after)) if before > 0.0 => {
            format!(
                "objective {before:.3} without the change, {after:.3} with it ({})",
                gain(after / before - 1.0)
            )
        }
        (before, after) => match (before, after, d.verdict()) {
            (None, None, _) => "nothing".to_owned(),
            (before, None, Some(Verdict::Pending)) => {
                format!("objective {} without the change, not yet with it", number(before, 3))
            }
            _ => format!("objective {} without the change, {} with it", number(before, 3), number(after, 3)),
        },
    }
}

fn undo_hint(d: &DecisionRecord) -> String {
    match d.verdict() {
        Some(Verdict::Kept | Verdict::Accepted) => format!("trimtabctl revert {}", d.id),
        Some(Verdict::Pending) => format!("the trial is running; trimtabctl revert {} ends it at once", d.id),
        Some(Verdict::Advised) => "nothing was changed; Trimtab acts only in mode enforce".to_owned(),
        _ => "nothing to undo: the values of before are back".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_are_shown_by_the_limit_of_the_job_and_by_its_change_in_speed() {
        let change = |[guest, knob, from, to]: [&str; 4]| {
            let [guest, knob, from, to] = [guest, knob, from, to].map(str::to_owned);
            ChangeRecord { guest_name: guest.clone(), guest, knob, from, to }
        };
        let turns = |knob, to| DecisionRecord {
            guest: "job".to_owned(),
            changes: [
                ["cache", "cpu.quota", "-1", "300000"],
                ["job", "cpu.shares", "100", "3200"],
                ["job", knob, "-1", to],
            ]
            .map(change)
            .into(),
            guests: vec![GuestSpeedRecord {
                guest_name: "job".to_owned(),
                before: 0.45,
                expected: 0.54,
                after: Some(0.9),
                ratio_only: Some(true),
                ..GuestSpeedRecord::default()
            }],
            ..DecisionRecord::default()
        };
        assert_eq!(change_text(&turns("cpu.quota", "62000")), "cpu.quota none → 0.62 CPUs (+2)");
        let reserved = turns("cpu.reservation", "3700");
        assert_eq!(change_text(&reserved), "cpu.reservation none → 3.7 of 8 ms (+2)");
        let text = details(&reserved, &Output::new(false, crate::cli::ColorWhen::Never), now());
        for part in [
            "-   +20.0 %  +100.0 %",
            "Changed: job cpu.reservation from none to 3.7 of 8 ms",
            "may be spinning",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn a_decision_on_500_guests_is_explained_by_its_extremes() {
        let speed = |n: u32| GuestSpeedRecord {
            guest_name: format!("g{n:03}"),
            guest: String::new(),
            before: 0.5,
            expected: 0.5,
            after: Some(f64::from((n + 250) % 500) / 500.0),
            ratio_only: None,
        };
        let change = |n: u32| ChangeRecord {
            guest: String::new(),
            guest_name: "g".to_owned(),
            knob: format!("vcpu{n}.affinity"),
            from: "0-255".to_owned(),
            to: "8-255".to_owned(),
        };
        let decision = DecisionRecord {
            id: 1,
            time: 0,
            guest: String::new(),
            guest_name: "g".to_owned(),
            knob: "placement".to_owned(),
            changes: (0..4000).map(change).collect(),
            why: String::new(),
            guests: (0..500).map(speed).collect(),
            profile: String::new(),
            expected: 0.1,
            before: None,
            after: None,
            verdict: "kept".to_owned(),
            outcome: String::new(),
            was_kept: false,
            closed: None,
        };
        let text = details(&decision, &Output::new(false, crate::cli::ColorWhen::Never), now());
        assert!(text.lines().count() < 70, "{text}");
        for part in ["g250", "g249", "(476 more)", "and 3976 more"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
