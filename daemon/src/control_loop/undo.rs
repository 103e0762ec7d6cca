//! Revert and restore requests. The client gets its reply when the knobs are restored, or else a list of those that are not.
//!
//! Each request only waits for its own knobs, so a hung guest does not delay requests about others.

use super::{ControlLoop, Work};
use crate::handle::{Reply, RequestError};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_cluster::state::LibvirtState;
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::Knob;

/// A request stops waiting after this long without progress. A responsive guest is far quicker.
const STALL_TIMEOUT_MS: u64 = 10_000;
/// Limit on the total wait. Shorter than the D-Bus timeout, whose error could not list the remaining knobs.
const TOTAL_TIMEOUT_MS: u64 = 50_000;

/// A client waiting for knobs to be restored.
#[derive(Debug)]
pub(super) struct RestoreWaiter {
    since: MonoNs,
    /// When one of its knobs was last restored.
    progress: MonoNs,
    /// Total number of knobs to restore.
    count: usize,
    /// Knobs that are not restored yet.
    left: BTreeSet<(GuestId, Knob)>,
    lines: Vec<String>,
    reply: Reply<Vec<String>>,
}

impl RestoreWaiter {
    /// The first moment at which it has waited for too long.
    pub(super) fn deadline(&self) -> MonoNs {
        self.progress.after_ms(STALL_TIMEOUT_MS).min(self.since.after_ms(TOTAL_TIMEOUT_MS)).after_ms(1)
    }
}

impl ControlLoop {
    /// Runs a command that restores knobs, and defers the reply until they are restored.
    pub(super) fn undo(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        command: &Command,
        reply: Reply<Vec<String>>,
        work: &mut Vec<Work>,
    ) {
        match self.engine.command(now, wall, command.clone()) {
            Ok((effects, answer)) => {
                self.perform(wall, effects, work);
                let guests = self.engine.host().guests.values();
                let back =
                    guests.flat_map(|guest| guest.knobs.going_back().map(|(knob, _)| (guest.id, knob)));
                let left: BTreeSet<_> =
                    back.filter(|(guest, knob)| concerns(command, *guest, *knob)).collect();
                let (count, lines) = (left.len(), answer.lines);
                self.restore_waiters.push(RestoreWaiter {
                    since: now,
                    progress: now,
                    count,
                    left,
                    lines,
                    reply,
                });
                self.answer_restore_waiters(now);
            }
            // The client may have timed out.
            Err(error) => drop(reply.send(Err(error.into()))),
        }
    }

    /// Replies to the clients whose knobs are restored or whose wait has timed out.
    pub(super) fn answer_restore_waiters(&mut self, now: MonoNs) {
        for mut waiter in std::mem::take(&mut self.restore_waiters) {
            let before = waiter.left.len();
            waiter.left.retain(|&(guest, knob)| self.is_being_restored(guest, knob));
            if waiter.left.len() < before {
                waiter.progress = now;
            }
            let waits = now < waiter.deadline();
            let answer = match waiter.left.is_empty() {
                true => Ok(waiter.lines),
                false if waits => {
                    self.restore_waiters.push(waiter);
                    continue;
                }
                false => Err(RequestError::Unfinished(self.describe_remaining(&waiter))),
            };
            // The client may have timed out.
            let _ = waiter.reply.send(answer);
        }
    }

    fn is_being_restored(&self, guest: GuestId, knob: Knob) -> bool {
        let guest = self.engine.host().guests.get(&guest);
        guest.is_some_and(|guest| guest.knobs.going_back().any(|(back, _)| back == knob))
    }

    /// `2 of 5 knobs are not back yet ...: cpu.shares, vcpu0.affinity of db1 (does not answer)`.
    fn describe_remaining(&self, waiter: &RestoreWaiter) -> String {
        let mut by_guest: BTreeMap<GuestId, Vec<String>> = BTreeMap::new();
        for (guest, knob) in &waiter.left {
            by_guest.entry(*guest).or_default().push(knob.to_string());
        }
        let of_guest = |(id, knobs): (GuestId, Vec<String>)| {
            let name = self.engine.host().guests.get(&id).map(|guest| guest.name.clone()).unwrap_or_default();
            format!("{} of {name} ({})", knobs.join(", "), self.obstacle(id))
        };
        let knobs: Vec<String> = by_guest.into_iter().map(of_guest).collect();
        let (left, count) = (waiter.left.len(), waiter.count);
        format!("{left} of {count} knobs are not back yet; trimtabd goes on trying: {}", knobs.join("; "))
    }

    /// The likely reason why a guest's knobs are not restored yet.
    fn obstacle(&self, id: GuestId) -> &'static str {
        match self.guests.get(&id) {
            _ if self.libvirt != LibvirtState::Connected => "libvirt is away",
            None => "libvirt does not list it",
            Some(guest) if guest.next.unresponsive => "does not answer",
            Some(guest) if guest.next.job_active => "a libvirt job is active",
            Some(_) => "under way, or refused by libvirt: see the log",
        }
    }
}

/// Whether the knob is one that the command puts back.
fn concerns(command: &Command, guest: GuestId, knob: Knob) -> bool {
    match command {
        Command::Revert(decision) => decision.changes.iter().any(|c| (c.guest, c.knob) == (guest, knob)),
        Command::Restore(only) => only.is_none_or(|only| only == guest),
        Command::LetGo(only) => *only == guest,
        Command::PauseAndRestore => true,
        _ => false,
    }
}
