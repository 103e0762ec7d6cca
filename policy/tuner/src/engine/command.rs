//! The admin's commands. Each returns at once, with one line per knob that it will change.

use super::Engine;
use crate::config::PolicyConfig;
use crate::decision::{Decision, DecisionId, Effect, Step};
use crate::host::Guest;
use crate::knob::Name;
use crate::reconcile::Access;
use crate::rules::Rules;
use crate::supervise::Blame;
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
    /// A guest of the decision has not been read, so it is not known what is in force.
    #[error("{0} has not been read yet; try again in a moment, or restore the other guests")]
    Unread(String),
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
                self.supervisor.interrupt_all(&mut self.core, "paused by command");
                vec!["control is paused".to_owned()]
            }
            Command::PauseAndRestore => {
                (self.core.paused, self.ignore_changes_until) = (true, MonoNs(u64::MAX));
                self.put_back(None, "paused by command", Blame::Nothing)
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
                self.keep_hands_off([guest]);
                self.restore_when_read(Some(guest), false);
                self.put_back(Some(guest), "a guest goes to another host", Blame::Nothing)
            }
            Command::Reconfigure(config) => {
                let violations = config.violations();
                if !violations.is_empty() {
                    return Err(CommandError::BadConfig(violations));
                }
                let was = std::mem::replace(&mut self.configured_mode, config.mode);
                let mode = if config.mode == was { self.core.host.config.mode } else { config.mode };
                self.core.host.config = PolicyConfig { mode: self.core.host.config.mode, ..*config };
                self.supervisor.replan();
                self.set_mode(mode)
            }
        };
        Ok((self.flush(), Answer { lines }))
    }

    /// Begins shutdown: stops deciding, reverts open trials and restores all knobs. With `keep` (a restart), it
    /// restores only those that must not outlive the daemon.
    ///
    /// Keep calling `written` until `is_busy` is false. That covers only the guests that the engine has read and can reach; all that is
    /// left remains recorded in the guests' metadata.
    pub fn stop(&mut self, now: MonoNs, wall: UnixMs, keep: bool) -> Vec<Effect> {
        self.set_time(now, wall);
        self.core.paused = true;
        self.rules.replace(Rules::new());
        self.rules.release(None);
        self.core.log.effects.push(Effect::Remember(self.habits.habits.clone()));
        self.supervisor.stop(&mut self.core);
        if !keep {
            self.ignore_changes_until = MonoNs(u64::MAX);
            self.put_back(None, "trimtabd was stopped", Blame::Nothing);
        }
        let sampled_at = self.core.host.sampled_at;
        for guest in self
            .core
            .host
            .guests
            .values_mut()
            .filter(|guest| guest.seen_at == sampled_at && !guest.job_active)
        {
            // No further sample will tell that a slow guest answers again.
            guest.knobs.set_access(if guest.obstacle().is_none() { Access::Full } else { Access::BackOnly });
            guest.knobs.retry_now();
        }
        self.flush()
    }

    fn set_mode(&mut self, mode: Mode) -> Vec<String> {
        let was = std::mem::replace(&mut self.core.host.config.mode, mode);
        if mode != Mode::Enforce && was == Mode::Enforce {
            self.put_back(None, "the mode is not enforce any more", Blame::Nothing);
        }
        vec![format!("mode is {mode}")]
    }

    /// Reverts all trials, and ends every wish for one guest or for all. A write that has
    /// failed is repeated at once. Returns a line for each knob that goes back.
    fn put_back(&mut self, only: Option<GuestId>, why: &str, blame: Blame) -> Vec<String> {
        self.supervisor.interrupt_all(&mut self.core, why);
        self.supervisor.release_guests(&mut self.core, only, why, blame);
        self.rules.release(only);
        let mut lines = Vec::new();
        for guest in
            self.core.host.guests.values_mut().filter(|guest| only.is_none_or(|only| only == guest.id))
        {
            guest.knobs.retry_now();
            for (&knob, held) in guest.knobs.all_held().filter(|(_, held)| held.set != held.original) {
                let (from, to) = (held.set.clone(), held.original.clone());
                lines.push(
                    Step { guest: guest.id, guest_name: guest.name.clone(), knob, from, to }.to_string(),
                );
            }
        }
        lines
    }

    fn undo(&mut self, decision: &Decision) -> Result<Vec<String>, CommandError> {
        let mut guests = decision.changes.iter().filter_map(|step| self.core.host.guests.get(&step.guest));
        if let Some(unread) = guests.find(|guest| !guest.knobs.is_known() && decision.verdict.is_in_force()) {
            return Err(CommandError::Unread(unread.name.clone()));
        }
        let changed = |guest: &&mut Guest| decision.changes.iter().any(|step| step.guest == guest.id);
        self.core.host.guests.values_mut().filter(changed).for_each(|guest| guest.knobs.retry_now());
        let (lines, guests) = self.supervisor.undo(&mut self.core, decision).map_err(|lines| {
            let why = if decision.verdict.is_in_force() {
                lines.join("; ")
            } else {
                decision.verdict.as_str().to_owned()
            };
            CommandError::NotInForce(decision.id, why)
        })?;
        self.keep_hands_off(guests);
        Ok(lines)
    }

    fn restore(&mut self, guest: Option<GuestId>) -> Result<Vec<String>, CommandError> {
        if let Some(id) = guest.filter(|id| !self.core.host.guests.contains_key(id)) {
            return Err(CommandError::NoGuest(id));
        }
        self.restore_when_read(guest, true);
        let mut lines = self.put_back(guest, "restored by command", Blame::Veto);
        let wanted: Vec<GuestId> =
            self.core.host.guests.keys().copied().filter(|&id| guest.is_none_or(|only| only == id)).collect();
        let (mut handed_back, mut theirs) = (0, BTreeSet::new());
        for id in &wanted {
            if let Some(guest) = self.core.host.guests.get_mut(id) {
                let overrides = self.reconciler.clear_overrides(*id, &mut guest.knobs);
                handed_back += overrides;
                theirs.extend((overrides > 0).then_some(*id));
            }
        }
        match handed_back {
            0 => {}
            1 => lines.push("1 knob family that the admin had taken over is Trimtab's again".to_owned()),
            n => lines.push(format!("{n} knob families that the admin had taken over are Trimtab's again")),
        }
        // With the overrides cleared, rules apply to those families again too.
        let is_ruled = |guest: &&Guest| {
            let sets = !guest.from_rules.knobs.is_empty() || theirs.contains(&guest.id);
            wanted.contains(&guest.id) && sets && !guest.from_rules.by.is_empty()
        };
        let ruled = self.core.host.guests.values().filter(is_ruled);
        lines.extend(ruled.map(|guest| {
            let (name, rules) =
                (&guest.name, guest.from_rules.by.iter().map(Name::to_string).collect::<Vec<_>>().join(", "));
            let seconds = self.core.host.config.arbiter.after_command_ms / 1000;
            format!("{name}: its knobs are turned again in {seconds} s if these rules still hold: {rules}")
        }));
        self.keep_hands_off(wanted);
        Ok(lines)
    }

    pub(super) fn keep_hands_off(&mut self, guests: impl IntoIterator<Item = GuestId>) {
        let until = self.core.host.now.after_ms(self.core.host.config.arbiter.after_command_ms);
        for id in guests {
            self.core.host.guests.entry(id).and_modify(|guest| guest.hands_off_until = until);
        }
    }
}
