//! Draws the screen of `top`.

use super::app::{App, HISTORY, Snapshot};
use crate::decisions::{change_text, verdict_style};
use crate::output::Style as Meaning;
use crate::text::{gain, local_time, mb_per_s, number, or_absent, percent, visible};
use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length, Min};
use ratatui::layout::{Alignment, Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Block, Borders, Cell, Paragraph, Row, Table};
use std::collections::VecDeque;
use trimtab_client::records::states::{Bottleneck, GuestState};
use trimtab_client::records::{DecisionRecord, GuestRecord, MigrationRecord};

/// Width of a bar, in cells.
const BAR: usize = 10;
/// Number of snapshots in a guest's sparkline.
const SPARK: usize = 12;
/// Lines of decisions, with their border, if the screen is high enough.
const DECISIONS_HEIGHT: u16 = 10;
/// Maximum number of moves shown. Only one runs in each direction; any others are waiting for an unreachable host.
const MOVES: usize = 4;
/// Maximum number of signs of failure shown.
const SIGNS: usize = 3;
const EIGHTHS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Draws everything.
pub(super) fn draw(frame: &mut Frame<'_>, app: &App) {
    let below = if frame.area().height >= 24 { DECISIONS_HEIGHT } else { frame.area().height / 3 };
    let moves: Vec<Line<'_>> = app.seen.iter().flat_map(|seen| &seen.moves).map(move_line).collect();
    let signs = app.seen.iter().flat_map(|seen| seen.status.signs.iter().flatten());
    let mut signs: Vec<_> = signs.filter(|sign| !sign.silenced).collect();
    signs.sort_by_key(|sign| !sign.strong);
    let signs: Vec<Line<'_>> =
        signs.iter().take(SIGNS).map(|sign| visible(&format!("Failing: {}", sign.text)).into()).collect();
    let [head, signs_area, guests, moves_area, decisions, keys] = Layout::vertical([
        Length(3),
        Length(signs.len() as u16),
        Min(3),
        Length(moves.len().min(MOVES) as u16),
        Length(below),
        Length(1),
    ])
    .areas(frame.area());
    if let Some(seen) = &app.seen {
        frame.render_widget(Paragraph::new(header(app, seen)), head);
        frame.render_widget(Paragraph::new(signs).style(style(app, Some(Meaning::Red))), signs_area);
        draw_guests(frame, app, seen, guests);
        frame.render_widget(Paragraph::new(moves).style(style(app, Some(Meaning::Yellow))), moves_area);
        draw_decisions(frame, app, &seen.decisions, decisions);
    }
    frame.render_widget(footer(app), keys);
}

/// A move's route and progress.
fn move_line(it: &MigrationRecord) -> Line<'static> {
    let expected = it.expected_s.map(|s| format!(" ({s:.0} s expected)")).unwrap_or_default();
    visible(&format!("{} goes from {} to {}: {}{expected}", it.guest, it.from, it.to, it.state)).into()
}

/// The style with this meaning, if colours are on.
fn style(app: &App, meaning: Option<Meaning>) -> Style {
    let plain = Style::default();
    match meaning {
        Some(Meaning::Bold) => plain.add_modifier(Modifier::BOLD),
        _ if !app.color => plain,
        Some(Meaning::Green) => plain.fg(Color::Green),
        Some(Meaning::Red) => plain.fg(Color::Red),
        Some(Meaning::Yellow) => plain.fg(Color::Yellow),
        None => plain,
    }
}

fn header(app: &App, seen: &Snapshot) -> Text<'static> {
    let s = &seen.status;
    let part = |meaning, text: String| Span::styled(visible(&text), style(app, meaning));
    let mode = if s.paused { format!("{}, paused", s.mode) } else { s.mode.clone() };
    let fine = |is_fine| Some(if is_fine { Meaning::Green } else { Meaning::Red });
    let first = vec![
        part(Some(Meaning::Bold), format!("trimtabd {}", s.version)),
        part(None, format!(" on {}  mode ", app.bus)),
        part(Some(if s.is_acting() { Meaning::Green } else { Meaning::Yellow }), mode),
        part(None, "  libvirt ".to_owned()),
        part(fine(!s.lacks_libvirt()), s.libvirt.clone()),
        part(None, "  journal ".to_owned()),
        part(fine(s.is_journal_whole()), s.store.clone()),
    ];
    let busy = format!("{} {:>5} % busy", bar(s.host_busy), percent(s.host_busy));
    let wait = format!("{:>5} % with a task waiting", percent(s.host_pressure));
    let host = format!("CPUs {}  {busy}  {wait}", s.cpus);
    let objective = format!("Objective {:>5} {}", number(s.objective, 3), spark(&app.objective, HISTORY));
    Text::from(vec![Line::from(first), Line::from(host), Line::from(objective)])
}

/// `share` of a full bar; blank if absent.
fn bar(share: Option<f64>) -> String {
    let eighths = share.map_or(0, |share| (share.clamp(0.0, 1.0) * (BAR * 8) as f64).round() as usize);
    let mut text = "█".repeat(eighths / 8);
    // U+2588 is a full block, each code point after it an eighth narrower.
    if let Some(part) = eighths.checked_rem(8).filter(|part| *part > 0) {
        text.extend(char::from_u32(0x2590 - part as u32));
    }
    let cells = text.chars().count();
    format!("▕{text}{}▏", " ".repeat(BAR.saturating_sub(cells)))
}

/// The newest `width` values of a history of shares; an absent value is a gap.
fn spark(history: &VecDeque<Option<f64>>, width: usize) -> String {
    let level = |share: f64| EIGHTHS[((share.clamp(0.0, 1.0) * 8.0) as usize).min(7)];
    let skip = history.len().saturating_sub(width);
    history.iter().skip(skip).map(|value| value.map_or(' ', level)).collect()
}

/// The guest table's columns: heading, width, alignment, and the minimum screen width at which the column is shown.
const COLUMNS: [(&str, Constraint, Alignment, u16); 15] = [
    ("NAME", Fill(1), Alignment::Left, 0),
    ("STATE", Length(8), Alignment::Left, 130),
    ("CPU", Length(6), Alignment::Right, 0),
    ("OF VCPUS", Length(BAR as u16 + 2), Alignment::Left, 108),
    ("DELAY %", Length(7), Alignment::Right, 0),
    ("WAIT ms", Length(7), Alignment::Right, 70),
    ("P99 ms", Length(6), Alignment::Right, 78),
    ("WAITS FOR", Length(14), Alignment::Left, 96),
    ("SPEED %", Length(7), Alignment::Right, 0),
    ("SPEED SO FAR", Length(SPARK as u16), Alignment::Left, 120),
    ("READ MB/s", Length(9), Alignment::Right, 140),
    ("WRITE MB/s", Length(10), Alignment::Right, 60),
    ("RECV MB/s", Length(9), Alignment::Right, 160),
    ("SEND MB/s", Length(9), Alignment::Right, 150),
    ("BOTTLENECK", Length(12), Alignment::Left, 50),
];

/// A guest's cell for each of `COLUMNS`.
fn guest_cells(app: &App, g: &GuestRecord) -> [Cell<'static>; COLUMNS.len()] {
    let warn_if = |condition: bool| style(app, condition.then_some(Meaning::Yellow));
    let vcpus = g.vcpus.filter(|&vcpus| vcpus > 0);
    let bottleneck = g.not_tuned.as_ref().map_or_else(|| g.bottleneck.clone(), |why| format!("({why})"));
    let is_missed = g.wait_p99_ms.zip(g.latency_target_ms).is_some_and(|(p99, target)| p99 > target);
    // The part comes first, so that a long name does not push it out.
    let cause = g.wait_cause.as_ref().map(|it| format!("{:.0} % {}", 100.0 * it.part, it.guest_name));
    [
        left(&g.name),
        left(&g.state).style(warn_if(g.state() != Some(GuestState::Running))),
        right(number(g.cpu_cores, 2)),
        bar(g.cpu_cores.zip(vcpus).map(|(cores, vcpus)| cores / f64::from(vcpus))).into(),
        right(percent(g.run_delay)),
        right(number(g.wait_per_slice_ms, 2)),
        right(number(g.wait_p99_ms, 2)).style(style(app, is_missed.then_some(Meaning::Red))),
        left(&or_absent(cause)),
        right(percent(g.speed)),
        app.speeds.get(&g.uuid).map(|history| spark(history, SPARK)).unwrap_or_default().into(),
        right(mb_per_s(g.read_bytes_per_s)),
        right(mb_per_s(g.write_bytes_per_s)),
        right(mb_per_s(g.received_bytes_per_s)),
        right(mb_per_s(g.sent_bytes_per_s)),
        left(&bottleneck).style(warn_if(g.bottleneck() != Some(Bottleneck::None))),
    ]
}

fn left(text: &str) -> Cell<'static> {
    Cell::from(visible(text))
}

fn right(text: String) -> Cell<'static> {
    Cell::from(Text::from(text).right_aligned())
}

fn draw_guests(frame: &mut Frame<'_>, app: &App, seen: &Snapshot, area: Rect) {
    let columns = || COLUMNS.into_iter().filter(|(.., from)| area.width >= *from);
    let reversed = if app.reverse { ", reversed" } else { "" };
    // The border and the headings take a line each.
    let shown = seen.guests.iter().skip(app.scroll).take(usize::from(area.height.saturating_sub(2)));
    let part = match shown.len() {
        all if all == seen.guests.len() || all == 0 => String::new(),
        some => format!("{}-{} of ", app.scroll + 1, app.scroll + some),
    };
    let title = format!(" {part}{} guests by {}{reversed} ", seen.guests.len(), app.sort.text());
    let cluster_summary = Line::from(format!(" cluster: {} ", seen.cluster_summary));
    let row = |guest: &GuestRecord| {
        let cells = guest_cells(app, guest).into_iter().zip(COLUMNS);
        Row::new(cells.filter_map(|(cell, (.., from))| (area.width >= from).then_some(cell)))
    };
    let headings = columns().map(|(heading, _, alignment, _)| Text::from(heading).alignment(alignment));
    let table = Table::new(shown.map(row), columns().map(|(_, width, ..)| width))
        .header(Row::new(headings).style(style(app, Some(Meaning::Bold))))
        .block(Block::new().borders(Borders::TOP).title(title).title_top(cluster_summary.right_aligned()));
    frame.render_widget(table, area);
}

fn draw_decisions(frame: &mut Frame<'_>, app: &App, decisions: &[DecisionRecord], area: Rect) {
    let widths = [Length(6), Length(8), Length(16), Fill(1), Length(10), Length(9)];
    let rows = decisions.iter().map(|d| {
        // The date is in `trimtabctl decisions`.
        let time = local_time(d.time).split_off(11);
        let verdict = Cell::from(d.verdict.clone()).style(style(app, verdict_style(d.verdict())));
        let id = right(d.id.to_string());
        let (guest, change) = (left(&d.guest_name), left(&change_text(d)));
        Row::new(vec![id, time.into(), guest, change, right(gain(d.expected)), verdict])
    });
    let headings = [
        right("ID".to_owned()),
        left("TIME"),
        left("GUEST"),
        left("CHANGE"),
        right("EXPECTED".to_owned()),
        left("VERDICT"),
    ];
    let table = Table::new(rows, widths)
        .header(Row::new(headings).style(style(app, Some(Meaning::Bold))))
        .block(Block::new().borders(Borders::TOP).title(" Decisions "));
    frame.render_widget(table, area);
}

fn footer(app: &App) -> Paragraph<'static> {
    let keys = "q quit  p pause/resume  s sort  r reverse  ↑↓ scroll";
    match &app.stale {
        Some(why) => {
            let text = format!("Old: {}", visible(why.lines().next().unwrap_or_default()));
            Paragraph::new(text).style(style(app, Some(Meaning::Red)))
        }
        None if app.message.is_empty() => Paragraph::new(keys),
        None => Paragraph::new(format!("{keys}  [{}]", visible(&app.message))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::app::tests::{guest, snapshot};
    use super::*;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use trimtab_client::records::CauseRecord;

    fn screen(app: &App, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| draw(frame, app)).unwrap();
        terminal.backend().to_string()
    }

    fn app() -> App {
        let mut app = App::new("the system bus".to_owned(), false);
        for step in 0..12 {
            let share = f64::from(step) / 12.0;
            let mut burner = guest("burner", Some(2.0), Some(1.0 - share));
            burner.run_delay = Some(0.25);
            burner.wait_per_slice_ms = Some(1.5);
            let mut writer = guest("writer", Some(0.3), (step != 5).then_some(share));
            writer.write_bytes_per_s = Some(12_345_678.0);
            writer.wait_p99_ms = Some(28.6);
            writer.wait_cause =
                Some(CauseRecord { guest_name: "burner".to_owned(), part: 0.82, ..CauseRecord::default() });
            writer.bottleneck = "io-service".to_owned();
            let mut idle = guest("idle", None, None);
            idle.state = "paused".to_owned();
            idle.not_tuned = Some("paused".to_owned());
            let mut seen = snapshot(vec![burner, writer, idle]);
            seen.status.objective = Some(share);
            seen.decisions = vec![DecisionRecord {
                id: 42,
                time: 0,
                guest: "uuid-writer".to_owned(),
                guest_name: "writer".to_owned(),
                knob: "placement".to_owned(),
                changes: Vec::new(),
                why: String::new(),
                guests: Vec::new(),
                profile: String::new(),
                expected: 0.12,
                before: None,
                after: None,
                verdict: "kept".to_owned(),
                outcome: String::new(),
                was_kept: false,
                closed: None,
            }];
            seen.moves = vec![MigrationRecord {
                guest: "burner".to_owned(),
                from: "hosta".to_owned(),
                to: "hostb".to_owned(),
                state: "copying, 120 MiB left".to_owned(),
                expected_s: Some(3.2),
                ..MigrationRecord::default()
            }];
            app.update(Ok(seen));
        }
        app
    }

    #[test]
    fn a_wide_screen_shows_everything() {
        let text = screen(&app(), 120, 24);
        // The time of day is local.
        let text = text.replace(&local_time(0)[11..], "HH:MM:SS");
        crate::golden::check("top-120x24.txt", &text);
        let text = screen(&app(), 80, 24).replace(&local_time(0)[11..], "HH:MM:SS");
        crate::golden::check("top-80x24.txt", &text);
    }

    #[test]
    fn names_are_written_out_as_everywhere_else() {
        let mut app = app();
        let mut seen = app.seen.clone().unwrap();
        seen.guests = vec![guest("a\u{202e}b\u{9b}", None, None)];
        seen.decisions[0].guest_name = "d\u{202e}".to_owned();
        app.update(Ok(seen));
        let text = screen(&app, 120, 24);
        assert!(text.contains(r"a\u{202e}b\u{9b}") && text.contains(r"d\u{202e}"), "{text}");
    }

    #[test]
    fn a_narrow_screen_and_a_lost_daemon_are_drawn_too() {
        let mut app = app();
        app.update(Err("trimtabd does not answer on the system bus; is it running?\nTry".to_owned()));
        let text = screen(&app, 60, 12);
        assert!(text.contains("Old: trimtabd does not answer"), "{text}");
        screen(&app, 1, 1);
    }

    #[test]
    fn of_500_guests_it_says_which_are_shown() {
        let mut app = app();
        app.update(Ok(snapshot((1..=500).map(|n| guest(&format!("g{n:03}"), None, None)).collect())));
        // One line goes to the sign of failure.
        assert!(screen(&app, 80, 25).contains(" 1-8 of 500 guests by name "));
        app.key(ratatui::crossterm::event::KeyCode::PageDown.into());
        let text = screen(&app, 80, 25);
        assert!(text.contains(" 9-16 of 500 ") && text.contains("g009") && text.contains("g016"), "{text}");
    }

    #[test]
    fn bars_have_one_width_and_eighths() {
        assert_eq!(bar(None), "▕          ▏");
        assert_eq!(bar(Some(0.0)), "▕          ▏");
        assert_eq!(bar(Some(0.5)), "▕█████     ▏");
        assert_eq!(bar(Some(0.55)), "▕█████▌    ▏");
        assert_eq!(bar(Some(7.0)), "▕██████████▏");
    }

    #[test]
    fn sparks_leave_a_gap_for_the_absent() {
        let history = VecDeque::from([Some(0.0), None, Some(0.5), Some(1.0)]);
        assert_eq!(spark(&history, 10), "▁ ▅█");
        assert_eq!(spark(&history, 2), "▅█");
    }
}
