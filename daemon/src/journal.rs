//! Converts the policy's records to journal rows and back. Bodies are JSON, so the store needs no policy types and the rows are readable
//! in an SQLite shell.

use crate::handle::MoveView;
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_store::{DecisionRow, LessonRow, MoveRow, NoteRow, Store};
use trimtab_tuner::decision::{Decision, Effect, Lesson};
use trimtab_tuner::gain::Gain;
use trimtab_tuner::identify::habits::Habits;

/// The host's workload baselines are stored as a lesson with this recipe and an empty profile.
const HABITS: &str = "habits";
/// Likewise the guests' gains, by UUID.
const GAINS: &str = "gains";

fn is_special(row: &LessonRow, recipe: &str) -> bool {
    row.profile.is_empty() && row.recipe == recipe
}

/// Decodes the lessons and workload baselines. Unreadable rows are logged and skipped.
pub fn decode_lessons(rows: &[LessonRow]) -> (Vec<Lesson>, Habits) {
    let (habits, lessons): (Vec<&LessonRow>, Vec<&LessonRow>) =
        rows.iter().filter(|row| !is_special(row, GAINS)).partition(|row| is_special(row, HABITS));
    let habits = habits.first().and_then(|row| lesson(row));
    (lessons.into_iter().filter_map(lesson).collect(), habits.unwrap_or_default())
}

/// Decodes the guests' gains among the lessons. If they are unreadable, that is logged and there are none.
pub fn decode_gains(rows: &[LessonRow]) -> BTreeMap<GuestId, Gain> {
    rows.iter().find(|row| is_special(row, GAINS)).and_then(lesson).unwrap_or_default()
}

/// The guests' gains as a row.
pub fn gains_row(gains: &BTreeMap<GuestId, Gain>) -> LessonRow {
    let body = serde_json::to_string(gains).unwrap_or_default();
    LessonRow { profile: String::new(), recipe: GAINS.to_owned(), body }
}

/// Queues an effect for the journal, without blocking.
pub fn write(store: &Store, wall: UnixMs, effect: Effect) {
    match effect {
        Effect::Record(decision) => store.record(decision_row(&decision)),
        Effect::Learn(lesson) => store.learn(lesson_row(&lesson)),
        Effect::Note { guest, text } => {
            tracing::info!(guest = guest.map(|g| g.to_string()), "{text}");
            store.note(NoteRow { time_ms: wall.0, guest: guest.map(|g| g.to_string()), text });
        }
        Effect::Remember(habits) => {
            let body = serde_json::to_string(&habits).unwrap_or_default();
            store.learn(LessonRow { profile: String::new(), recipe: HABITS.to_owned(), body });
        }
        // The actuator handles knob changes.
        Effect::Write(_) => {}
    }
}

/// A decision as a row.
pub fn decision_row(d: &Decision) -> DecisionRow {
    // Plain data with string keys cannot fail to serialize.
    let body = serde_json::to_string(d).unwrap_or_default();
    let verdict = d.verdict.as_str().to_owned();
    DecisionRow { id: d.id, time_ms: d.time.0, guest: d.guest.to_string(), verdict, body }
}

/// Decodes a decision.
///
/// # Errors
/// The body is invalid; the message names the row.
pub fn decode_decision(row: &DecisionRow) -> Result<Decision, String> {
    let body = without_figures(&row.body);
    let read: Decision =
        serde_json::from_str(&body).map_err(|error| format!("journal: decision {}: {error}", row.id))?;
    // 0.3.0 has stored this only in words.
    Ok(Decision { was_kept: read.was_kept || read.outcome.contains("; before that, "), ..read })
}

/// Removes the values from `web 12.50 -> 9.00 ms by its own figure`, which 0.3.0 has stored. Every user may read decisions and notes.
pub(crate) fn without_figures(text: &str) -> String {
    const END: &str = " by its own figure";
    let shortened = |piece: &str| {
        let rest = piece.strip_suffix(END)?;
        let (start, _) =
            rest.strip_suffix(" ms").or_else(|| rest.strip_suffix(" a second"))?.rsplit_once(" -> ")?;
        Some(format!("{} as judged{END}", start.rsplit_once(' ')?.0))
    };
    text.split_inclusive(END).map(|piece| shortened(piece).unwrap_or_else(|| piece.to_owned())).collect()
}

/// A move as a row.
pub fn move_row(it: &MoveView) -> MoveRow {
    let body = serde_json::to_string(it).unwrap_or_default();
    MoveRow { id: it.id.clone(), time_ms: it.began.0, guest: it.uuid.to_string(), body }
}

/// Decodes a move.
///
/// # Errors
/// The body is invalid; the message names the row.
pub fn decode_move(row: &MoveRow) -> Result<MoveView, String> {
    serde_json::from_str(&row.body).map_err(|error| format!("journal: move {}: {error}", row.id))
}

/// A lesson as a row.
fn lesson_row(l: &Lesson) -> LessonRow {
    let body = serde_json::to_string(l).unwrap_or_default();
    LessonRow { profile: l.profile.clone(), recipe: l.recipe.clone(), body }
}

/// Decodes a row of the lessons table, or logs why it cannot.
fn lesson<T: serde::de::DeserializeOwned>(row: &LessonRow) -> Option<T> {
    let warn = |error| tracing::warn!("journal: lesson {} under {}: {error}", row.recipe, row.profile);
    serde_json::from_str(&row.body).map_err(warn).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gains_are_read_back_and_are_no_lesson() {
        let gain =
            Gain { mean: 0.25, low: -0.5, high: 1.0, since: UnixMs(7), seconds: 60.0, range_only: true };
        let gains = [(GuestId([3; 16]), gain)].into();
        let rows = [gains_row(&gains)];
        assert_eq!(decode_gains(&rows), gains);
        assert_eq!(decode_lessons(&rows), (Vec::new(), Habits::default()));
    }

    #[test]
    fn stored_figures_are_not_shown() {
        let stored = "kept: a 1.0 -> 2.5 a second by its own figure, b 3.0 -> 4.0 MB/s, c d 5.00 -> 6.00 ms by its own figure, \
            e +7 % by its own figure.";
        let shown = "kept: a as judged by its own figure, b 3.0 -> 4.0 MB/s, c d as judged by its own figure, e +7 % by its own figure.";
        assert_eq!(without_figures(stored), shown);
    }

    #[test]
    fn a_damaged_row_is_named_not_guessed() {
        let row = DecisionRow { id: 12, body: "{}".to_owned(), ..DecisionRow::default() };
        assert!(decode_decision(&row).unwrap_err().starts_with("journal: decision 12: missing field"));
        let row = |body: &str| LessonRow {
            recipe: HABITS.to_owned(),
            body: body.to_owned(),
            ..LessonRow::default()
        };
        assert_eq!(decode_lessons(&[row("[]")]), (Vec::new(), Habits::default()));
        assert_eq!(decode_lessons(&[row("{"), LessonRow::default()]), (Vec::new(), Habits::default()));
    }
}
