//! Moves the open trials on: tick by tick, when their knobs are written, and when the hosts of a job have voted.

use super::Core;
use super::blocks::Arm;
use super::decisions::Decisions;
use super::trial::{End, Next, Trial};
use crate::decision::DecisionId;
use crate::observe::mark_disturbed;

impl Decisions {
    /// Advances the open trials by one tick.
    pub(super) fn step_trials(&mut self, core: &mut Core, gap: bool) {
        let step = |trial: &mut Trial| match trial.step(&core.host, &core.observer, gap) {
            Next::Nothing => None,
            Next::Switch(arm) => Some((trial.decision.id, trial.switch(core, arm).err()?)),
            Next::End(end) => Some((trial.decision.id, end)),
        };
        for (id, end) in self.open.iter_mut().filter_map(step).collect::<Vec<_>>() {
            self.end_trials(core, |trial| trial.decision.id == id, &end);
        }
    }

    /// Keeps a change that all hosts of its job have voted for, as soon as it is on. `agreed` ends its summary.
    pub(super) fn carry(&mut self, core: &mut Core, id: DecisionId, agreed: &str) {
        let is_open = |trial: &&mut Trial| trial.decision.id == id && trial.proved.is_none();
        let Some(trial) = self.open.iter_mut().find(is_open) else { return };
        trial.proved = trial.vote.as_ref().map(|summary| format!("{summary}{agreed}"));
        if let Err(end) = trial.switch(core, Arm::On) {
            self.end_trials(core, |trial| trial.decision.id == id, &end);
        }
    }

    /// Starts to measure the blocks whose knobs are all written, and keeps the changes that only waited for that. Returns whether there
    /// were any.
    pub(super) fn start_blocks(&mut self, core: &mut Core) -> bool {
        let mut proved = Vec::new();
        for trial in &mut self.open {
            if trial.blocks.is_switching() && trial.is_applied(&core.host) {
                let settled = trial.blocks.written(core.host.now);
                mark_disturbed(&mut core.host, Some(&trial.affects), settled);
            }
            if !trial.blocks.is_switching() {
                proved.extend(trial.proved.clone().map(|summary| (trial.decision.id, End::Keep(summary))));
            }
        }
        proved.iter().for_each(|(id, end)| self.end_trials(core, |trial| trial.decision.id == *id, end));
        !proved.is_empty()
    }
}
