//! Answers API queries about the past from the journal, without blocking.

use super::Event;
use crate::control_loop::JournalQuery;
use crate::handle::{Filter, MoveView, RequestError};
use crate::journal;
use crate::records::{NoteRecord, SpeedRecord};
use tokio::sync::mpsc;
use trimtab_store::{DecisionFilter, DecisionRow, MoveRow, NoteRow, SpeedRow, Store, StoreError};
use trimtab_tuner::decision::{Decision, DecisionId};

/// Runs a query on the journal's thread, which replies to the client.
pub(super) fn answer(store: &Store, query: JournalQuery, answers: mpsc::UnboundedSender<Event>) {
    match query {
        JournalQuery::Decisions(Filter { guest, since, before, limit }, cached, reply) => {
            let guest = guest.map(|g| g.to_string());
            let filter = DecisionFilter { guest, since_ms: since, before, limit, verdict: None };
            let done = move |rows: Result<Vec<DecisionRow>, StoreError>| {
                let answer = match rows {
                    Ok(rows) => rows.iter().map(read_row).collect(),
                    // Recent decisions must stay visible while the journal is down; the status reports the failure.
                    Err(error) => {
                        tracing::debug!(%error, "the newest decisions only");
                        Ok(cached)
                    }
                };
                drop(reply.send(answer));
            };
            store.read(move |reader| reader.decisions(&filter), done);
        }
        JournalQuery::Decision(id, reply) => {
            load_decision(store, id, move |decision| drop(reply.send(decision)));
        }
        JournalQuery::Notes(Filter { guest, limit, .. }, reply) => {
            let guest = guest.map(|g| g.to_string());
            let note = |row: NoteRow| NoteRecord {
                time: row.time_ms,
                guest: row.guest,
                text: journal::without_figures(&row.text),
            };
            let done = move |rows: Result<Vec<NoteRow>, StoreError>| {
                let answer = rows.map(|rows| rows.into_iter().map(note).collect());
                drop(reply.send(answer.map_err(|error| RequestError::Failed(error.to_string()))));
            };
            store.read(move |reader| reader.notes(guest.as_deref(), limit), done);
        }
        JournalQuery::Moves { guest, since, limit, open, reply } => {
            // The guest filter is applied after decoding, so the query cannot be limited.
            let most = if guest.is_some() { u32::MAX } else { limit };
            let done = move |rows: Result<Vec<MoveRow>, StoreError>| {
                // Moves in progress must stay visible while the journal is down.
                let rows = rows.inspect_err(|error| tracing::debug!(%error, "only guests on their way"));
                let read =
                    |row: &MoveRow| journal::decode_move(row).inspect_err(|error| tracing::warn!("{error}"));
                let past = rows.iter().flatten().filter_map(|row| read(row).ok());
                let past = past.filter(|it| open.iter().all(|now| now.id != it.id));
                let is_wanted = |it: &MoveView| {
                    it.began >= since
                        && guest
                            .as_ref()
                            .is_none_or(|guest| it.guest == *guest || it.uuid.to_string() == *guest)
                };
                let all = open.iter().cloned().chain(past).filter(is_wanted);
                drop(reply.send(Ok(all.take(limit as usize).collect())));
            };
            store.read(move |reader| reader.moves(since.0, most), done);
        }
        JournalQuery::Speeds(Filter { guest, since, limit, .. }, until, reply) => {
            let guest = guest.map(|g| g.to_string());
            let line = |row: SpeedRow| SpeedRecord {
                guest: row.guest,
                guest_name: row.guest_name,
                speed: row.points,
            };
            let done = move |rows: Result<Vec<SpeedRow>, StoreError>| {
                let answer = rows.map(|rows| rows.into_iter().map(line).collect());
                drop(reply.send(answer.map_err(|error| RequestError::Failed(error.to_string()))));
            };
            let within = since.unwrap_or(0)..until.0;
            store.read(move |reader| reader.speeds(guest.as_deref(), within, limit), done);
        }
        JournalQuery::ToRevert(id, reply) => load_decision(store, id, move |decision| {
            drop(answers.send(Event::ToRevert(decision, reply)));
        }),
    }
}

fn load_decision(
    store: &Store,
    id: DecisionId,
    done: impl FnOnce(Result<Decision, RequestError>) + Send + 'static,
) {
    let answer = move |row: Result<Option<DecisionRow>, StoreError>| {
        let row = row.map_err(|error| RequestError::Failed(error.to_string()));
        let missing = || RequestError::NotFound(format!("there is no decision {id}"));
        done(row.and_then(|row| row.ok_or_else(missing)).and_then(|row| read_row(&row)));
    };
    store.read(move |reader| reader.decision(id), answer);
}

fn read_row(row: &DecisionRow) -> Result<Decision, RequestError> {
    journal::decode_decision(row).map_err(RequestError::Failed)
}
