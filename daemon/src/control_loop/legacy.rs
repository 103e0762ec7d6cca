//! Upgrade from schema 4, which kept original knob values in the journal and under /run. They are copied into each guest's metadata
//! before the engine may tune that guest, and only then deleted.
//!
//! Stale records are harmless: a record only applies while the knob still has the recorded value.

use super::Work;
use crate::actuators::Written;
use crate::libvirt::held::Saved;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_store::{OriginalRow, OverrideRow};
use trimtab_tuner::decision::{Batch, Decision, Effect, HeldKnob, Holdings, Override};

/// The schema 4 records that are not yet in their guests' metadata.
#[derive(Clone, Debug, Default)]
pub struct Legacy(BTreeMap<GuestId, Holdings>);

/// Parses a JSON column, logging and skipping invalid ones.
fn parse_json<T: DeserializeOwned>(text: &str) -> Option<T> {
    let log = |error: &serde_json::Error| tracing::error!(%error, text, "record of schema 4 not read");
    serde_json::from_str(text).inspect_err(log).ok()
}

impl Legacy {
    /// Converts the journal's rows. Knobs of unfinished trials are marked for restoring to their values before the trial.
    pub fn new(originals: &[OriginalRow], overrides: &[OverrideRow], pending: &[Decision]) -> Self {
        let mut all: BTreeMap<GuestId, Holdings> = BTreeMap::new();
        for row in originals {
            let on_trial = |step: &&trimtab_tuner::decision::Step| {
                (step.guest.to_string(), step.knob.to_string()) == (row.guest.clone(), row.knob.clone())
            };
            let tried = pending.iter().flat_map(|decision| &decision.changes).find(on_trial);
            let restore_to = row
                .restore_to
                .as_deref()
                .and_then(parse_json)
                .or_else(|| tried.map(|step| step.from.clone()));
            let held = || {
                Some(HeldKnob { restore_to, ..HeldKnob::new(parse_json(&row.value)?, parse_json(&row.set)?) })
            };
            if let (Ok(guest), Ok(knob), Some(held)) = (row.guest.parse(), row.knob.parse(), held()) {
                all.entry(guest).or_default().knobs.insert(knob, held);
            }
        }
        for row in overrides {
            if let (Ok(guest), Ok(family)) = (row.guest.parse(), row.family.parse()) {
                let it = Override { why: row.why.clone(), time: UnixMs(row.time_ms) };
                all.entry(guest).or_default().overrides.insert(family, it);
            }
        }
        Self(all)
    }

    /// The records by guest.
    pub fn records(&self) -> &BTreeMap<GuestId, Holdings> {
        &self.0
    }

    /// Copies the guest's old records into its metadata, or drops them if the metadata has newer ones.
    pub(super) fn migrate(&mut self, id: GuestId, name: &str, saved: &Saved) -> Option<Work> {
        let save = Some(self.0.get(&id)?.clone());
        if saved.holdings().is_empty() {
            let batch = Batch { guest: id, guest_name: name.to_owned(), save, ..Batch::default() };
            return Some(Work::Perform(UnixMs(0), vec![Effect::Write(batch)]));
        }
        self.0.remove(&id);
        Some(Work::ForgetLegacy(id))
    }

    /// Drops a guest's old records once they have been written to its metadata.
    pub(super) fn on_saved(&mut self, batch: &Batch, written: &Written) -> Option<Work> {
        let done = written.saved && batch.save.is_some() && self.0.get(&batch.guest) == batch.save.as_ref();
        done.then(|| self.0.remove(&batch.guest)).flatten().map(|_| Work::ForgetLegacy(batch.guest))
    }

    /// Drops the records of stopped guests, whose live knob values are gone anyway.
    pub(super) fn retain(&mut self, runs: impl Fn(&GuestId) -> bool) -> Vec<Work> {
        self.0.extract_if(.., |id, _| !runs(id)).map(|(id, _)| Work::ForgetLegacy(id)).collect()
    }
}
