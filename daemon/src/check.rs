//! Validates a rules file without a daemon, and replays the journal to show when its rules would have applied.
//!
//! The journal is opened read-only, so a daemon may be writing to it.

use crate::config;
use crate::local_time::utc_offset_s;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_store::{SampleRow, samples_since};
use trimtab_tuner::knob::Name;
use trimtab_tuner::rules::{Condition, Moment, Rules, Watch};

/// A longer gap between samples means that the daemon was down, so no rule applied, unless the gap before was as long.
const MAX_GAP_MS: i64 = 60_000;
/// The longest `store.sample_every_s`.
const MAX_STEP_MS: i64 = 3_600_000;

/// A metric's name and how to get it from a journal sample.
type JournalMetric = (&'static str, fn(&SampleRow) -> Option<f64>);

/// Metrics that the journal keeps.
const JOURNAL_METRICS: [JournalMetric; 5] = [
    ("cpu_cores", |row| row.cpu_cores),
    ("run_delay", |row| row.run_delay),
    ("disk_read_bytes_per_s", |row| row.read_bytes_per_s),
    ("disk_written_bytes_per_s", |row| row.write_bytes_per_s),
    ("speed", |row| row.speed),
];

/// The result of checking a rules file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// Names of its rules.
    pub rules: Vec<String>,
    /// When the rules would have applied.
    pub held: Vec<ActivePeriod>,
    /// Rules that cannot be replayed, each with the metrics that the journal lacks.
    pub unknown: Vec<(String, Vec<&'static str>)>,
}

/// A period in which a rule would have applied to a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActivePeriod {
    /// The rule.
    pub rule: String,
    /// Name of the guest.
    pub guest: String,
    /// Start, in ms since the Unix epoch.
    pub from_ms: i64,
    /// End, in ms since the Unix epoch.
    pub to_ms: i64,
}

/// Validates `file` on top of the installed rules, including the user's if `session` is set. Given a start time (ms since the Unix epoch)
/// and a state directory, also replays that journal.
///
/// # Errors
/// One line per error in the file, or why the journal cannot be read.
pub fn rules(file: &Path, session: bool, since: Option<(i64, &Path)>) -> Result<Checked, String> {
    check_rules(file, &config::directories(session), since)
}

fn check_rules(file: &Path, dirs: &[PathBuf], since: Option<(i64, &Path)>) -> Result<Checked, String> {
    let bytes = trimtab_cli::file::read(file, config::MAX_BYTES)
        .map_err(|error| format!("{}: {error}", file.display()))?;
    let mut rules = config::rules_from_bytes(file, bytes, dirs).map_err(|errors| errors.to_string())?;
    let mut checked =
        Checked { rules: rules.keys().map(ToString::to_string).collect(), ..Checked::default() };
    let Some((since_ms, state_dir)) = since else { return Ok(checked) };
    rules.retain(|name, rule| {
        let is_kept = |when: &&Condition| JOURNAL_METRICS.iter().any(|(kept, _)| *kept == when.metric().name);
        let lacks: Vec<_> = rule.when.iter().filter(|when| !is_kept(when)).map(|w| w.metric().name).collect();
        let can_replay = lacks.is_empty();
        if !can_replay {
            checked.unknown.push((name.to_string(), lacks));
        }
        can_replay
    });
    let mut replay = Replay::new(&rules);
    samples_since(state_dir, since_ms, |row| replay.take(row)).map_err(|error| error.to_string())?;
    replay.evaluate();
    replay.close_periods();
    checked.held = replay.held;
    Ok(checked)
}

/// Evaluates rules against recorded samples.
struct Replay<'r> {
    rules: &'r Rules,
    watch: Watch,
    /// The samples collected for the current timestamp.
    now: Vec<(GuestId, SampleRow)>,
    last_ms: i64,
    /// The time between the last two samples.
    step_ms: i64,
    open: BTreeMap<(Name, GuestId), ActivePeriod>,
    held: Vec<ActivePeriod>,
}

impl<'r> Replay<'r> {
    fn new(rules: &'r Rules) -> Self {
        let (watch, now, open, held) = Default::default();
        Self { rules, watch, now, last_ms: 0, step_ms: 0, open, held }
    }

    fn take(&mut self, row: SampleRow) {
        if self.now.first().is_some_and(|(_, first)| first.time_ms != row.time_ms) {
            self.evaluate();
        }
        // The daemon only writes valid UUIDs.
        let id = row.guest.parse();
        self.now.extend(id.ok().map(|id| (id, row)));
    }

    /// Evaluates the rules once all samples of a timestamp are collected.
    fn evaluate(&mut self) {
        let mut rows = std::mem::take(&mut self.now);
        let Some(at_ms) = rows.first().map(|(_, row)| row.time_ms) else { return };
        let step_ms = at_ms - self.last_ms;
        if step_ms > MAX_GAP_MS.max(self.step_ms.min(MAX_STEP_MS) * 3 / 2) {
            self.close_periods();
        }
        (self.last_ms, self.step_ms) = (at_ms, step_ms);
        rows.sort_by_key(|(id, _)| *id);
        let guests: Vec<(GuestId, &str)> =
            rows.iter().map(|(id, row)| (*id, row.guest_name.as_str())).collect();
        let row = |id: GuestId| Some(&rows.get(rows.binary_search_by_key(&id, |(id, _)| *id).ok()?)?.1);
        let value = |guest: Option<GuestId>, when: &Condition| {
            let (_, get) = JOURNAL_METRICS.iter().find(|(name, _)| *name == when.metric().name)?;
            get(row(guest?)?)
        };
        let minute = UnixMs(at_ms).minute_of_day(utc_offset_s(UnixMs(at_ms)));
        let at = MonoNs(u64::try_from(at_ms).unwrap_or_default().saturating_mul(1_000_000));
        let holding = self.watch.update(self.rules, &Moment { at, minute, guests: &guests, value: &value });
        let mut still = BTreeMap::new();
        for (name, id) in holding.iter().flat_map(|(name, ids)| ids.iter().map(|id| (*name, *id))) {
            let guest = row(id).map(|row| row.guest_name.clone()).unwrap_or_default();
            let new = ActivePeriod { rule: name.to_string(), guest, from_ms: at_ms, to_ms: at_ms };
            still.insert(
                (name, id),
                ActivePeriod { to_ms: at_ms, ..self.open.remove(&(name, id)).unwrap_or(new) },
            );
        }
        self.held.extend(std::mem::replace(&mut self.open, still).into_values());
    }

    /// Closes all open periods, as a daemon shutdown would.
    fn close_periods(&mut self) {
        self.held.extend(std::mem::take(&mut self.open).into_values());
        self.watch = Watch::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_store::{Options, Store};

    #[test]
    fn rules_are_played_over_the_journal() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("rules.toml");
        let text = "[rule.slow]\nwhen = [\"speed < 0.5\"]\nfor_s = 10\nguests = \"db*\"\nweight = 2048\n\
                    [rule.full]\nwhen = [\"host_busy > 0.5\"]\nguests = \"*\"\nweight = 1\n";
        std::fs::write(&file, text).unwrap();
        let (store, _) = Store::open(Options { samples_days: 40_000, ..Options::new(dir.path()) }).unwrap();
        let row = |s: i64| SampleRow {
            time_ms: s * 1000,
            guest: GuestId([7; 16]).to_string(),
            guest_name: "db1".to_owned(),
            speed: Some(if (20..60).contains(&s) { 0.3 } else { 0.9 }),
            ..SampleRow::default()
        };
        store.samples((0..30).chain(500..505).map(|n| row(n * 5)).collect());
        store.flush().unwrap();
        let checked = check_rules(&file, &[], Some((0, dir.path()))).unwrap();
        assert_eq!(checked.rules, ["full", "slow"]);
        assert_eq!(checked.unknown, [("full".to_owned(), vec!["host_busy"])]);
        let held =
            ActivePeriod { rule: "slow".to_owned(), guest: "db1".to_owned(), from_ms: 30_000, to_ms: 65_000 };
        assert_eq!(checked.held, [held]);

        let seldom = |n: i64| SampleRow { speed: Some(0.3), ..row(10_000 + n * 300) };
        store.samples((0..4).map(seldom).collect());
        store.flush().unwrap();
        let held = check_rules(&file, &[], Some((10_000_000, dir.path()))).unwrap().held;
        assert_eq!(
            held.iter().map(|it| it.to_ms - it.from_ms).collect::<Vec<_>>(),
            [600_000],
            "sample_every_s = 300"
        );

        std::fs::write(&file, "[rule.slow]\nguests = 7\n").unwrap();
        let error = check_rules(&file, &[], None).unwrap_err();
        assert!(error.contains("rules.toml:2:10: rule.slow.guests: "), "{error}");
    }
}
