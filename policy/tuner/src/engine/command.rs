//! The admin's commands. Each returns at once, with one line per knob that it will change.

use super::Engine;
use super::log::describe;
use super::trials::{Blame, Closing, End};
use crate::config::PolicyConfig;
use crate::decision::{BEFORE_THAT, Decision, DecisionId, Effect, Step, Verdict};
use crate::host::Guest;
use crate::knob::Name;
use std::collections::BTreeSet;
use trimtab_base::mode::Mode;
use trimtab_base::section::Violation;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};

/// A command to the engine.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Change the mode. Leaving `enforce` restores every held knob.
    SetMode(Mode),
    /// Stop making decisions and revert open trials. Kept decisions stay.
    Pause,
    /// Pause and restore every knob, so that other tools can measure or tune the host until [`Command::Resume`]. This
    /// causes no back-off.
    PauseAndRestore,
    /// Resume making decisions.
    Resume,
    /// Undo a decision from the journal.
    Revert(Box<Decision>),
    /// Restore the knobs of one guest or of all, and clear the admin's overrides.
    Restore(Option<GuestId>),
    /// Restore a guest's knobs before it migrates. The admin's overrides migrate with it.
    LetGo(GuestId),
    /// Apply a new configuration. Its mode applies only if it differs from the previous configuration's, so that a mode
    /// set by command survives unrelated edits.
    Reconfigure(Box<PolicyConfig>),
}

/// For this long, or three ticks, after [`Command::Resume`], outside changes to knobs do not count as overrides.
const RESUME_GRACE_MS: u64 = 3_000;

/// A description of what a command has started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// One line per knob or fact.
    pub lines: Vec<String>,
}

/// Why a command was not carried out. Nothing was changed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CommandError {
    /// There is no such guest.
    #[error("no guest {0} is known")]
    NoGuest(GuestId),
    /// The decision is not in force.
    #[error("decision {0} is not in force: {1}")]
    NotInForce(DecisionId, String),
    /// The configuration has bad values; the old one stays.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    BadConfig(Vec<Violation>),
}

impl Engine {
    /// Executes a command at the given monotonic and wall time.
    ///
    /// # Errors
    /// See [`CommandError`]. Nothing has been changed.
    pub fn command(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        command: Command,
    ) -> Result<(Vec<Effect>, Answer), CommandError> {
        self.set_time(now, wall);
        let lines = match command {
            Command::SetMode(mode) => self.set_mode(mode),
            Command::Pause => {
                self.core.paused = true;
                self.abort_trials("paused by command");
                vec!["control is paused".to_owned()]
            }
            Command::PauseAndRestore => {
                (self.core.paused, self.ignore_changes_until) = (true, MonoNs(u64::MAX));
                self.abort_trials("paused by command");
                let steps = self.core.ledger.restore(&mut self.core.host, None, |_, _| true);
                self.close_kept(|_| true, "reverted: paused by command", false);
                self.trials.finish_closing(&mut self.core);
                steps.iter().map(describe).collect()
            }
            Command::Resume => {
                self.core.paused = false;
                // A sample that is already in progress may still show the other tool's values.
                let grace_ms = RESUME_GRACE_MS.max(3 * self.core.host.tick_ms());
                self.ignore_changes_until = self.ignore_changes_until.min(now.after_ms(grace_ms));
                vec!["control is resumed".to_owned()]
            }
            Command::Revert(decision) => self.undo(&decision)?,
            Command::Restore(guest) => self.restore(guest)?,
            Command::LetGo(guest) => {
                self.abort_trials("a guest goes to another host");
                let steps = self.core.ledger.restore(&mut self.core.host, Some(guest), |_, _| true);
                self.close_kept(|id| id == guest, "reverted: the guest goes to another host", false);
                self.keep_hands_off([guest]);
                self.trials.finish_closing(&mut self.core);
                steps.iter().map(describe).collect()
            }
            Command::Reconfigure(config) => {
                let violations = config.violations();
                if !violations.is_empty() {
                    return Err(CommandError::BadConfig(violations));
                }
                let was = std::mem::replace(&mut self.configured_mode, config.mode);
                let mode = if config.mode == was { self.core.host.config.mode } else { config.mode };
                self.core.host.config = PolicyConfig { mode: self.core.host.config.mode, ..*config };
                self.probations.replan();
                self.layouts.replan();
                self.set_mode(mode)
            }
        };
        Ok((self.flush(), Answer { lines }))
    }

    /// Begins shutdown: stops deciding, reverts open trials and restores all knobs. With `keep` (a restart), it
    /// restores only those that must not outlive the daemon.
    ///
    /// Keep calling `turned` and `wake` until `is_busy` is false or a timeout expires. Anything still held remains
    /// recorded in the guests' metadata.
    pub fn stop(&mut self, now: MonoNs, wall: UnixMs, keep: bool) -> Vec<Effect> {
        self.set_time(now, wall);
        self.core.paused = true;
        self.rules.clear();
        self.core.log.effects.push(Effect::Remember(self.habits.clone()));
        let (jobs, mut local) = self.jobs();
        jobs.leave_rounds(&mut local, "trimtabd is stopping");
        self.abort_trials("trimtabd is stopping");
        self.scatter("trimtabd exits");
        self.end_service_cores("trimtabd exits");
        self.core.ledger.restore_on_exit(&mut self.core.host, self.core.families, !keep);
        if !keep {
            // No further sample will tell that a slow guest answers again.
            self.core.host.guests.values_mut().for_each(|guest| guest.unresponsive_since = None);
            self.close_kept(|_| true, "reverted: trimtabd was stopped", false);
        }
        self.flush()
    }

    fn set_mode(&mut self, mode: Mode) -> Vec<String> {
        let was = std::mem::replace(&mut self.core.host.config.mode, mode);
        if mode != Mode::Enforce && was == Mode::Enforce {
            self.abort_trials("the mode is not enforce any more");
            self.core.ledger.restore_on_exit(&mut self.core.host, self.core.families, true);
            self.close_kept(|_| true, "reverted: the mode is not enforce any more", false);
        }
        vec![format!("mode is {mode}")]
    }

    /// Reverts all open trials, and puts what is lifted back in force.
    fn abort_trials(&mut self, why: &str) {
        self.probations.end_checks(&mut self.core);
        self.trials.end_all(&mut self.core, &End::interrupted(why));
    }

    fn undo(&mut self, decision: &Decision) -> Result<Vec<String>, CommandError> {
        let id = decision.id;
        let line =
            |step: &Step| format!("{} of {}: {} -> {}", step.knob, step.guest_name, step.to, step.from);
        if self.trials.open.iter().any(|trial| trial.decision.id == id) {
            self.veto(decision);
            self.trials.end(&mut self.core, |trial| trial.decision.id == id, &End::interrupted("by command"));
            self.keep_hands_off(decision.changes.iter().map(|step| step.guest));
            return Ok(decision.changes.iter().rev().map(line).collect());
        }
        if !decision.verdict.is_in_force() {
            return Err(CommandError::NotInForce(id, format!("{:?}", decision.verdict).to_lowercase()));
        }
        let (mut lines, mut in_force) = (Vec::new(), false);
        for step in decision.changes.iter().rev() {
            match self.core.host.lasting(step) {
                Some(value) if *value == step.to || self.core.families.is_fitted(decision) => {
                    in_force = true;
                    lines.push(line(step));
                }
                Some(value) => {
                    lines.push(format!(
                        "{} of {}: left, turned again, to {value}",
                        step.knob, step.guest_name
                    ));
                }
                None => {
                    lines.push(format!("{} of {}: left, not Trimtab's any more", step.knob, step.guest_name));
                }
            }
        }
        if !in_force {
            return Err(CommandError::NotInForce(id, lines.join("; ")));
        }
        self.abort_trials("an earlier decision was reverted by command");
        // A fitted decision may have grown since the caller read it.
        let decision = &self.trials.kept.remove(&id).unwrap_or_else(|| decision.clone());
        self.veto(decision);
        let outcome = format!("reverted by command{BEFORE_THAT}{}", decision.outcome);
        self.trials.revert(&mut self.core, decision.clone(), &outcome, Blame::Nothing, None);
        self.keep_hands_off(decision.changes.iter().map(|step| step.guest));
        self.trials.finish_closing(&mut self.core);
        Ok(lines)
    }

    fn restore(&mut self, guest: Option<GuestId>) -> Result<Vec<String>, CommandError> {
        if let Some(id) = guest.filter(|id| !self.core.host.guests.contains_key(id)) {
            return Err(CommandError::NoGuest(id));
        }
        self.abort_trials("restored by command");
        let steps = self.core.ledger.restore(&mut self.core.host, guest, |_, _| true);
        let mut lines: Vec<String> = steps.iter().map(describe).collect();
        self.close_kept(|id| guest.is_none_or(|only| only == id), "reverted: restored by command", true);
        let wanted: Vec<GuestId> =
            self.core.host.guests.keys().copied().filter(|&id| guest.is_none_or(|only| only == id)).collect();
        let (mut handed_back, mut theirs) = (0, BTreeSet::new());
        for id in &wanted {
            if let Some(guest) = self.core.host.guests.get_mut(id) {
                let overrides = std::mem::take(&mut guest.knobs.overrides).len();
                handed_back += overrides;
                theirs.extend((overrides > 0).then_some(*id));
                self.core.ledger.enqueue(*id);
            }
        }
        match handed_back {
            0 => {}
            1 => lines.push("1 knob family that the admin had taken over is Trimtab's again".to_owned()),
            n => lines.push(format!("{n} knob families that the admin had taken over are Trimtab's again")),
        }
        // With the overrides cleared, rules apply to those families again too.
        let is_ruled = |guest: &&Guest| {
            let turns = !guest.from_rules.knobs.is_empty() || theirs.contains(&guest.id);
            wanted.contains(&guest.id) && turns && !guest.from_rules.by.is_empty()
        };
        let ruled = self.core.host.guests.values().filter(is_ruled);
        lines.extend(ruled.map(|guest| {
            let (name, rules) =
                (&guest.name, guest.from_rules.by.iter().map(Name::to_string).collect::<Vec<_>>().join(", "));
            let seconds = self.core.host.config.arbiter.after_command_ms / 1000;
            format!("{name}: its knobs are turned again in {seconds} s if these rules still hold: {rules}")
        }));
        self.keep_hands_off(wanted);
        self.trials.finish_closing(&mut self.core);
        if lines.is_empty() {
            lines.push("nothing to restore: Trimtab holds no knob of a running guest".to_owned());
        }
        Ok(lines)
    }

    /// Closes the kept decisions whose guests were all `restored`, and annotates partly restored ones. With `veto`, the
    /// recipes of closed decisions back off.
    fn close_kept(&mut self, restored: impl Fn(GuestId) -> bool, why: &str, veto: bool) {
        for (id, mut decision) in std::mem::take(&mut self.trials.kept) {
            let held = |step: &&Step| self.core.host.held(step).is_some();
            let (back, left): (Vec<&Step>, Vec<&Step>) =
                decision.changes.iter().filter(held).partition(|step| restored(step.guest));
            match (back.first(), left.is_empty()) {
                (None, true) => {} // Not held any more: the guest is gone, or the admin took over.
                (Some(_), true) => {
                    if veto {
                        self.veto(&decision);
                    }
                    decision.verdict = Verdict::Reverted;
                    decision.outcome = format!("{why}{BEFORE_THAT}{}", decision.outcome);
                    self.trials.closing.push(Closing { decision, blame: Blame::Nothing, worth: None });
                }
                (None, false) => drop(self.trials.kept.insert(id, decision)),
                (Some(some), false) => {
                    let what = format!("; the knobs of {} were restored by command", some.guest_name);
                    if !decision.outcome.contains(&what) {
                        decision.outcome.push_str(&what);
                        self.core.log.effects.push(Effect::Record(decision.clone()));
                    }
                    self.trials.kept.insert(id, decision);
                }
            }
        }
    }

    /// Makes the recipe of a decision that the admin undid back off for a long time.
    fn veto(&mut self, decision: &Decision) {
        if decision.recipe.is_empty() {
            return;
        }
        let now = (self.core.host.now, self.core.log.wall);
        let knowledge = &mut self.core.chooser.knowledge;
        let lesson = knowledge.veto(&decision.profile, &decision.recipe, now, &self.core.host.config.arbiter);
        self.core.log.effects.push(Effect::Learn(lesson));
    }

    fn keep_hands_off(&mut self, guests: impl IntoIterator<Item = GuestId>) {
        let until = self.core.host.now.after_ms(self.core.host.config.arbiter.after_command_ms);
        for id in guests {
            self.core.host.guests.entry(id).and_modify(|guest| guest.hands_off_until = until);
        }
    }
}
