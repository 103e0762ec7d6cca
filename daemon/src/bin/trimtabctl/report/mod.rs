//! `trimtabctl report`: a one-page summary of Trimtab's changes on this host and their effect.

mod page;

use crate::cli::ReportArgs;
use crate::exit::Failure;
use crate::gains::Gains;
use crate::output::{Output, Style};
use crate::table::{Align, Table};
use crate::text::{local_time, now, or_absent, percent, rfc3339, visible, wrapped};
use crate::{json, power};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io::Write as _;
use trimtab_client::records::states::{Mode, Verdict};
use trimtab_client::records::{DecisionRecord, GuestRecord, NoteRecord, SignRecord, SpeedRecord};
use trimtab_client::{Client, HistoryQuery};
use trimtab_stats::sample::median;

/// Points per guest in the chart, roughly its width in pixels.
const POINTS: u32 = 500;
/// Row limits that keep the report to one page.
const MAX_GUESTS: usize = 15;
const MAX_CHANGES: usize = 10;
const MAX_NOTES: u32 = 5;
/// Line width when the output is not a terminal.
const DEFAULT_WIDTH: usize = 100;
/// Weight assumed for a guest that no longer runs.
const DEFAULT_WEIGHT: u32 = 1024;
/// Decision results in words that need no knowledge of trials.
const RESULTS: [&str; 5] = ["kept", "kept until put back", "taken back", "only advised", "on trial"];

/// The daemon's data for the reporting period.
struct Report {
    host: String,
    mode: String,
    is_observing: bool,
    /// What the journal has lost, or why it is not written.
    journal_fault: Option<String>,
    since: i64,
    until: i64,
    /// Newest first.
    decisions: Vec<DecisionRecord>,
    notes: Vec<NoteRecord>,
    signs: Vec<SignRecord>,
    power: power::Usage,
    speeds: Vec<SpeedRecord>,
    /// Currently active guests, by UUID.
    guests: BTreeMap<String, GuestRecord>,
}

/// One guest's row in the report.
#[derive(Debug, Serialize)]
struct GuestLine<'a> {
    guest: &'a str,
    uuid: &'a str,
    /// Mean speed while busy, relative to running alone, over the time in which it was known.
    mean_speed: Option<f64>,
    /// Current speed; `None` if the guest is idle or gone, or may be spinning.
    speed: Option<f64>,
    /// Number of kept decisions that changed one of its knobs.
    changes_kept: usize,
    bottleneck: Option<&'a str>,
    #[serde(skip)]
    weight: u32,
}

/// Prints the report, and with `--html` also writes it as a web page.
pub(crate) async fn show(client: &Client, output: &Output, args: &ReportArgs) -> Result<(), Failure> {
    let status = client.status().await?;
    let query = |limit| HistoryQuery { guest: None, since: Some(args.since), limit };
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let report = Report {
        power: power::Usage::read(client, &status).await?,
        host: host.trim().to_owned(),
        is_observing: status.mode() == Some(Mode::Observe),
        journal_fault: (!status.is_journal_whole()).then(|| status.store.clone()),
        mode: status.mode,
        signs: status.signs.unwrap_or_default(),
        since: args.since,
        until: status.last_tick.unwrap_or_else(|| now().as_millisecond()),
        decisions: client.all_decisions(args.since).await?,
        notes: client.notes(query(MAX_NOTES)).await?,
        speeds: client.speeds(query(POINTS)).await?,
        guests: client.guests().await?.into_iter().map(|guest| (guest.uuid.clone(), guest)).collect(),
    };
    if let Some(file) = &args.html {
        let failed = |error| Failure::failed(format!("cannot write {}: {error}", file.display()));
        let page = visible(&page::page(&report).html());
        if file.as_os_str() == "-" {
            return std::io::stdout().write_all(page.as_bytes()).map_err(failed);
        }
        std::fs::write(file, page).map_err(failed)?;
    }
    output.print(&report.json(), |output| report.text(output))
}

/// The relative gain of the objective in a decision's trial. It says nothing of the time since, nor of failed trials.
fn measured_gain(decision: &DecisionRecord) -> Option<f64> {
    let before = decision.before.filter(|before| *before > 0.0)?;
    Some(decision.after? / before - 1.0)
}

/// Classifies a decision, as an index into `RESULTS`.
fn result_index(verdict: Option<Verdict>, was_kept: bool) -> usize {
    match verdict {
        Some(Verdict::Kept | Verdict::Accepted) => 0,
        Some(Verdict::Reverted) if was_kept => 1,
        Some(Verdict::Reverted) => 2,
        Some(Verdict::Advised) => 3,
        _ => 4,
    }
}

impl Report {
    /// The kept decisions, largest gain first.
    fn kept(&self) -> Vec<&DecisionRecord> {
        let mut kept: Vec<_> = self.decisions.iter().filter(|d| d.verdict() == Some(Verdict::Kept)).collect();
        let gain = |decision| measured_gain(decision).unwrap_or(f64::NEG_INFINITY);
        kept.sort_by(|a, b| gain(b).total_cmp(&gain(a)));
        kept
    }

    /// What Trimtab has brought the guests that run now.
    fn gains(&self) -> Gains<'_> {
        Gains::of(self.guests.values())
    }

    fn median_gain(&self) -> Option<f64> {
        median(&self.kept().into_iter().filter_map(measured_gain).collect::<Vec<_>>())
    }

    /// Rows for the guests that were busy: most changes first, then slowest first.
    fn lines<'a>(&'a self) -> Vec<GuestLine<'a>> {
        let mut kept: BTreeMap<&str, usize> = BTreeMap::new();
        for decision in self.kept() {
            let turned: BTreeSet<&str> = decision.changes.iter().map(|c| c.guest.as_str()).collect();
            turned.into_iter().for_each(|guest| *kept.entry(guest).or_default() += 1);
        }
        let mut busy: BTreeMap<&str, (&str, Option<f64>)> =
            self.without_speed().map(|guest| (guest.uuid.as_str(), (guest.name.as_str(), None))).collect();
        for of in self.speeds.iter().filter(|of| !of.speed.is_empty()) {
            let sum: f64 = of.speed.iter().map(|(_, speed)| speed).sum();
            busy.insert(&of.guest, (&of.guest_name, Some(sum / of.speed.len() as f64)));
        }
        let line = |(uuid, (name, mean_speed)): (&'a str, (&'a str, Option<f64>))| {
            let guest = self.guests.get(uuid);
            GuestLine {
                guest: name,
                uuid,
                mean_speed,
                speed: guest.and_then(|guest| guest.speed),
                changes_kept: kept.get(uuid).copied().unwrap_or(0),
                bottleneck: guest.map(|guest| guest.bottleneck.as_str()),
                weight: guest.map_or(DEFAULT_WEIGHT, |guest| guest.weight),
            }
        };
        let mut lines: Vec<_> = busy.into_iter().map(line).collect();
        lines.sort_by(|a, b| {
            let by_speed = a.mean_speed.unwrap_or(0.0).total_cmp(&b.mean_speed.unwrap_or(0.0));
            b.changes_kept.cmp(&a.changes_kept).then(by_speed).then(a.guest.cmp(b.guest))
        });
        lines
    }

    /// The guests that are busy now, and whose speed cannot be known.
    fn without_speed(&self) -> impl Iterator<Item = &GuestRecord> {
        self.guests.values().filter(|guest| guest.is_speed_unknown())
    }

    /// Weighted mean speed of the guests that were busy.
    fn mean_speed(&self) -> Option<f64> {
        let lines = self.lines();
        let known = || lines.iter().filter_map(|line| Some((f64::from(line.weight), line.mean_speed?)));
        let weights: f64 = known().map(|(weight, _)| weight).sum();
        let sum: f64 = known().map(|(weight, speed)| weight * speed).sum();
        (weights > 0.0).then(|| sum / weights)
    }

    /// Number of decisions by verdict.
    fn verdicts(&self) -> BTreeMap<&str, usize> {
        let mut verdicts = BTreeMap::new();
        self.decisions.iter().for_each(|d| *verdicts.entry(d.verdict.as_str()).or_default() += 1);
        verdicts
    }

    fn title(&self) -> String {
        format!("What Trimtab did on {}", self.host)
    }

    /// The summary sentences at the top of the report.
    fn summary(&self) -> Vec<String> {
        let mut counts = [0; RESULTS.len()];
        self.decisions
            .iter()
            .for_each(|decision| counts[result_index(decision.verdict(), decision.was_kept)] += 1);
        let listed = counts.iter().zip(RESULTS).filter(|(count, _)| **count > 0);
        let listed = listed.map(|(count, end)| format!("{count} {end}")).collect::<Vec<_>>().join(", ");
        let first_seen =
            self.speeds.iter().filter_map(|report| report.speed.first()).map(|(time, _)| *time).min();
        let span = format!("{} to {}, mode {}.", local_time(self.since), local_time(self.until), self.mode);
        let unknown = self.without_speed().count();
        let decisions = match self.is_observing {
            _ if !listed.is_empty() => format!("Changes: {listed}."),
            true => "It only watches now, and has decided nothing. In the mode advise it would say what it \
                          would change."
                .to_owned(),
            false => match first_seen {
                Some(time) => format!(
                    "It has seen busy guests since {}, and found nothing worth a change.",
                    local_time(time)
                ),
                None if unknown > 0 => "It has found nothing worth a change.".to_owned(),
                None => "It has seen no busy guest.".to_owned(),
            },
        };
        let gains = self.gains().counts().map(|counts| {
            format!(
                "{counts} A gain covers the time from that guest's first trial until now, whatever the period of \
                 this report. Guests that no longer run are left out."
            )
        });
        let speed = self.mean_speed().map(|speed| {
            format!(
                "While busy, guests reached {:.0} % of the speed that they would have alone.",
                speed * 100.0
            )
        });
        let unknown = (unknown > 0).then(|| {
            format!("Guests whose speed is not known now, since they may be spinning: {unknown}. No mean includes such times.")
        });
        let signs =
            self.signs.iter().map(|it| format!("Failing since {}: {}.", local_time(it.since), it.text));
        let fault = self.journal_fault.as_ref().map(|it| format!("Changes may be missing (journal: {it})."));
        [Some(span), Some(decisions), fault, gains, speed, unknown]
            .into_iter()
            .flatten()
            .chain(signs)
            .chain(self.power.sentences.clone())
            .collect()
    }

    /// Says what the lists leave out to fit on one page.
    fn omitted(&self) -> Option<String> {
        let lists =
            [(MAX_GUESTS, self.lines().len(), "guests"), (MAX_CHANGES, self.kept().len(), "kept changes")];
        let cut = lists
            .iter()
            .filter(|(shown, all, _)| all > shown)
            .map(|(shown, all, what)| format!("{shown} of {all} {what}"));
        Some(format!("Only {} are listed; --json has all.", cut.reduce(|a, b| format!("{a} and {b}"))?))
    }

    fn json(&self) -> serde_json::Value {
        serde_json::json!({
            "host": self.host,
            "since": rfc3339(self.since),
            "until": rfc3339(self.until),
            "mode": self.mode,
            "decisions": self.verdicts(),
            "journal_fault": self.journal_fault,
            "gains": self.gains(),
            "median_gain": self.median_gain(),
            "mean_speed": self.mean_speed(),
            "guests": self.lines(),
            "kept": self.kept().into_iter().map(json::decision).collect::<Vec<_>>(),
            "notes": self.notes,
            "power": self.power,
            "signs": self.signs,
        })
    }

    fn text(&self, output: &Output) -> String {
        let width = output.width.unwrap_or(DEFAULT_WIDTH);
        let mut text = format!("{}\n", output.paint(Style::Bold, &self.title()));
        for line in self.summary() {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{}", wrapped(&line, 0, width));
        }
        text += &self.gains().render(output);
        if !self.lines().is_empty() {
            let _ = write!(text, "\n{}", self.table().render(output));
        }
        for (n, decision) in self.kept().into_iter().take(MAX_CHANGES).enumerate() {
            let heading = if n == 0 { "\nChanges that are kept:\n" } else { "" };
            let head = format!("#{} ", decision.id);
            let _ = writeln!(text, "{heading}{head}{}", wrapped(&decision.why, head.len(), width));
        }
        text.extend(self.omitted().map(|line| format!("\n{line}\n")));
        for (n, note) in self.notes.iter().enumerate() {
            let heading = if n == 0 { "\nLast notes:\n" } else { "" };
            let head = format!("{}  ", local_time(note.time));
            let _ = writeln!(text, "{heading}{head}{}", wrapped(&note.text, head.len(), width));
        }
        text
    }

    fn table(&self) -> Table {
        use Align::{Left, Right};
        let mut table = Table::new(&[
            ("GUEST", Left),
            ("MEAN SPEED %", Right),
            ("NOW %", Right),
            ("CHANGES KEPT", Right),
            ("BOTTLENECK NOW", Left),
        ]);
        self.lines().iter().take(MAX_GUESTS).for_each(|line| table.row(line.cells().map(Into::into).into()));
        table
    }
}

impl GuestLine<'_> {
    /// The row's formatted cells.
    fn cells(&self) -> [String; 5] {
        [
            self.guest.to_owned(),
            percent(self.mean_speed),
            percent(self.speed),
            self.changes_kept.to_string(),
            or_absent(self.bottleneck),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_helped_and_was_put_back_later_is_no_failure() {
        let listed = |verdict, was_kept| RESULTS[result_index(Some(verdict), was_kept)];
        assert_eq!(listed(Verdict::Reverted, false), "taken back");
        assert_eq!(listed(Verdict::Reverted, true), "kept until put back");
        assert_eq!((listed(Verdict::Accepted, false), listed(Verdict::Pending, false)), ("kept", "on trial"));
    }
}
