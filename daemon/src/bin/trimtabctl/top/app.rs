//! The state of `top` and its key bindings.

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use trimtab_client::records::{DecisionRecord, GuestRecord, ManagerRecord, MigrationRecord};

/// Number of snapshots kept for the sparklines.
pub(super) const HISTORY: usize = 60;
/// Guests that the page keys scroll by. A screen of 24 lines shows as many.
const PAGE: usize = 8;

/// The daemon's state at one update.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) status: ManagerRecord,
    pub(super) guests: Vec<GuestRecord>,
    pub(super) decisions: Vec<DecisionRecord>,
    /// One-line summary of the cluster.
    pub(super) cluster_summary: String,
    /// Moves in progress.
    pub(super) moves: Vec<MigrationRecord>,
}

/// What the guests are sorted by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Sort {
    #[default]
    Name,
    Cpu,
    RunDelay,
    Speed,
    Write,
    Wait,
}

impl Sort {
    /// The order in which the `s` key cycles.
    const ALL: [Self; 6] = [Self::Name, Self::Cpu, Self::RunDelay, Self::Speed, Self::Write, Self::Wait];

    /// For the title of the table.
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Cpu => "CPU",
            Self::RunDelay => "run delay",
            Self::Speed => "speed",
            Self::Write => "write rate",
            Self::Wait => "wait per time slice",
        }
    }

    /// The most interesting first: high rates and delays, low speeds, absent values last.
    fn order(self, a: &GuestRecord, b: &GuestRecord) -> Ordering {
        let high = |a: Option<f64>, b: Option<f64>| match (a, b) {
            (Some(a), Some(b)) => b.total_cmp(&a),
            (a, b) => b.is_some().cmp(&a.is_some()),
        };
        let by = match self {
            Self::Name => Ordering::Equal,
            Self::Cpu => high(a.cpu_cores, b.cpu_cores),
            Self::RunDelay => high(a.run_delay, b.run_delay),
            Self::Speed => high(a.speed.map(|s| -s), b.speed.map(|s| -s)),
            Self::Write => high(a.write_bytes_per_s, b.write_bytes_per_s),
            Self::Wait => high(a.wait_per_slice_ms, b.wait_per_slice_ms),
        };
        by.then_with(|| (&a.name, &a.uuid).cmp(&(&b.name, &b.uuid)))
    }
}

/// An action that a key press triggers outside of `App`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Quit,
    /// Pause (true) or resume (false) control.
    Pause(bool),
}

/// Everything that is drawn.
#[derive(Debug, Default)]
pub(super) struct App {
    /// Description of the bus, e.g. `the system bus`.
    pub(super) bus: String,
    pub(super) color: bool,
    pub(super) seen: Option<Box<Snapshot>>,
    /// Why the last update failed, in which case the display is stale.
    pub(super) stale: Option<String>,
    /// Result of the last key press.
    pub(super) message: String,
    pub(super) sort: Sort,
    pub(super) reverse: bool,
    /// First guest shown.
    pub(super) scroll: usize,
    /// Speed by UUID, oldest first.
    pub(super) speeds: BTreeMap<String, VecDeque<Option<f64>>>,
    /// Objective, oldest first.
    pub(super) objective: VecDeque<Option<f64>>,
}

impl App {
    pub(super) fn new(bus: String, color: bool) -> Self {
        Self { bus, color, ..Self::default() }
    }

    /// Applies a new snapshot, or records why fetching it failed.
    pub(super) fn update(&mut self, result: Result<Box<Snapshot>, String>) {
        match result {
            Err(why) => self.stale = Some(why),
            Ok(mut snapshot) => {
                self.stale = None;
                push(&mut self.objective, snapshot.status.objective);
                let present: BTreeSet<&String> = snapshot.guests.iter().map(|g| &g.uuid).collect();
                self.speeds.retain(|uuid, _| present.contains(uuid));
                for guest in &snapshot.guests {
                    push(self.speeds.entry(guest.uuid.clone()).or_default(), guest.speed);
                }
                sort(&mut snapshot.guests, self.sort, self.reverse);
                self.scroll = self.scroll.min(snapshot.guests.len().saturating_sub(1));
                self.seen = Some(snapshot);
            }
        }
    }

    /// Handles a key press. Returns the action that the caller has to perform, if any.
    pub(super) fn key(&mut self, key: KeyEvent) -> Option<Action> {
        let guests = self.seen.as_ref().map_or(0, |seen| seen.guests.len());
        match key.code {
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Some(Action::Quit),
            KeyCode::Char('q') | KeyCode::Esc => return Some(Action::Quit),
            KeyCode::Char('p') => return self.seen.as_ref().map(|seen| Action::Pause(!seen.status.paused)),
            KeyCode::Char('s') => {
                let next = Sort::ALL.iter().position(|s| *s == self.sort).map_or(0, |at| at + 1);
                self.sort = Sort::ALL[next % Sort::ALL.len()];
                self.resort();
            }
            KeyCode::Char('r') => {
                self.reverse = !self.reverse;
                self.resort();
            }
            KeyCode::Up => self.scroll = self.scroll.saturating_sub(1),
            KeyCode::Down => self.scroll = (self.scroll + 1).min(guests.saturating_sub(1)),
            KeyCode::PageUp => self.scroll = self.scroll.saturating_sub(PAGE),
            KeyCode::PageDown => self.scroll = (self.scroll + PAGE).min(guests.saturating_sub(1)),
            KeyCode::Home => self.scroll = 0,
            KeyCode::End => self.scroll = guests.saturating_sub(1),
            _ => {}
        }
        None
    }

    fn resort(&mut self) {
        if let Some(seen) = &mut self.seen {
            sort(&mut seen.guests, self.sort, self.reverse);
        }
    }
}

fn sort(guests: &mut [GuestRecord], by: Sort, reverse: bool) {
    guests.sort_by(|a, b| by.order(a, b));
    if reverse {
        guests.reverse();
    }
}

fn push(history: &mut VecDeque<Option<f64>>, value: Option<f64>) {
    if history.len() == HISTORY {
        history.pop_front();
    }
    history.push_back(value);
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A guest with these figures, the rest absent or plain.
    pub(crate) fn guest(name: &str, cores: Option<f64>, speed: Option<f64>) -> GuestRecord {
        GuestRecord {
            uuid: format!("uuid-{name}"),
            name: name.to_owned(),
            state: "running".to_owned(),
            vcpus: Some(2),
            weight: 1024,
            cpu_cores: cores,
            speed,
            bottleneck: "none".to_owned(),
            profile: "p".to_owned(),
            ..GuestRecord::default()
        }
    }

    /// A look at these guests.
    pub(crate) fn snapshot(guests: Vec<GuestRecord>) -> Box<Snapshot> {
        let status = ManagerRecord {
            version: "0.1.0".to_owned(),
            mode: "enforce".to_owned(),
            paused: false,
            libvirt: "connected".to_owned(),
            store: "ok".to_owned(),
            awaits_restart: None,
            sensors: BTreeMap::new(),
            cpus: "0-1".to_owned(),
            host_busy: Some(0.53),
            host_pressure: None,
            objective: Some(0.7),
            guest_count: 0,
            ticks: 1,
            signs: Some(vec![trimtab_client::records::SignRecord {
                text: "port eno1: has lost its link".to_owned(),
                ..Default::default()
            }]),
            ..ManagerRecord::default()
        };
        let (decisions, moves, cluster_summary) = (Vec::new(), Vec::new(), "2 other hosts".to_owned());
        Box::new(Snapshot { status, guests, decisions, cluster_summary, moves })
    }

    fn names(app: &App) -> Vec<&str> {
        app.seen.as_ref().unwrap().guests.iter().map(|g| g.name.as_str()).collect()
    }

    fn press(app: &mut App, code: KeyCode) -> Option<Action> {
        app.key(KeyEvent::from(code))
    }

    #[test]
    fn sorting_puts_absent_values_last() {
        let mut app = App::new("the system bus".to_owned(), false);
        let guests =
            vec![guest("c", None, Some(0.9)), guest("a", Some(0.5), None), guest("b", Some(1.5), Some(0.2))];
        app.update(Ok(snapshot(guests)));
        assert_eq!(names(&app), ["a", "b", "c"]);
        press(&mut app, KeyCode::Char('s'));
        assert_eq!((app.sort, names(&app)), (Sort::Cpu, vec!["b", "a", "c"]));
        press(&mut app, KeyCode::Char('s'));
        press(&mut app, KeyCode::Char('s'));
        assert_eq!((app.sort, names(&app)), (Sort::Speed, vec!["b", "c", "a"]));
        press(&mut app, KeyCode::Char('r'));
        assert_eq!(names(&app), ["a", "c", "b"]);
    }

    #[test]
    fn keys_ask_for_what_they_say() {
        let mut app = App::new("the system bus".to_owned(), false);
        assert_eq!(press(&mut app, KeyCode::Char('p')), None, "nothing seen yet");
        app.update(Ok(snapshot(vec![guest("a", None, None), guest("b", None, None)])));
        assert_eq!(press(&mut app, KeyCode::Char('p')), Some(Action::Pause(true)));
        let mut paused = snapshot(vec![]);
        paused.status.paused = true;
        app.update(Ok(paused));
        assert_eq!(press(&mut app, KeyCode::Char('p')), Some(Action::Pause(false)));
        assert_eq!(press(&mut app, KeyCode::Char('q')), Some(Action::Quit));
        assert_eq!(app.key(KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL)), Some(Action::Quit));
        assert_eq!(press(&mut app, KeyCode::Char('c')), None);
    }

    #[test]
    fn scrolling_stays_within_the_guests() {
        let mut app = App::new("the system bus".to_owned(), false);
        press(&mut app, KeyCode::Down);
        assert_eq!(app.scroll, 0);
        app.update(Ok(snapshot(vec![guest("a", None, None), guest("b", None, None)])));
        for _ in 0..5 {
            press(&mut app, KeyCode::Down);
        }
        assert_eq!(app.scroll, 1);
        app.update(Ok(snapshot(vec![guest("a", None, None)])));
        assert_eq!(app.scroll, 0);
    }

    #[test]
    fn a_failed_look_keeps_what_was_seen_and_says_so() {
        let mut app = App::new("the system bus".to_owned(), false);
        app.update(Ok(snapshot(vec![guest("a", None, None)])));
        app.update(Err("away".to_owned()));
        assert_eq!((app.stale.as_deref(), names(&app).len()), (Some("away"), 1));
        app.update(Ok(snapshot(vec![])));
        assert_eq!((app.stale, app.speeds.len()), (None, 0));
    }
}
