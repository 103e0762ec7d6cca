//! Wakes hosts that are off.
//!
//! All hosts see the same shortage. The one with the lowest id calls first, and the others only if it lasts. Every host sends magic
//! packets for every call, since the caller may be on another network than the sleeper.

use super::config::SHORT_S;
use super::{Call, PowerConfig, Size, Sleeper, Stage, Survey};
use crate::peer::HostId;
use crate::plan::Guest;
use crate::plan::names::could_match;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::MonoNs;

/// Signals are repeated, because a host that is still shutting down misses them.
const REPEAT_S: f64 = 30.0;
/// A daemon that has just started has not found its peers yet, and would think them all gone.
const WARM_UP_S: f64 = 20.0;
/// Keeps a notice within a frame. Other hosts call the rest.
const MAX_CALLS: usize = 200;
/// Hosts woken in vain for an evacuation before it is left at that. Whether a host helps shows only once it is up.
const MAX_TRIES: usize = 3;
/// The time in which evacuees begin to move to a host that is back, if they can.
const SETTLE_MS: u64 = 60_000;
/// Share of a host's memory that new guests may fill, as in `Memory::fits`.
const USABLE_MEMORY: f64 = 0.9;

/// One host's calls.
#[derive(Debug, Default)]
pub struct Waker {
    /// Lines for the journal, to be drained.
    pub notes: Vec<String>,
    calls: BTreeMap<HostId, (MonoNs, String, Call)>,
    signalled: BTreeMap<HostId, MonoNs>,
    short_since: Option<MonoNs>,
    was_alone: bool,
    /// The hosts woken for evacuees since their number last changed, and that number.
    tried: BTreeSet<HostId>,
    evacuees: usize,
    next_try: MonoNs,
}

impl Waker {
    /// The calls, for this host's notice.
    pub fn calls(&self) -> BTreeMap<HostId, Call> {
        self.calls.iter().map(|(id, (.., call))| (*id, *call)).collect()
    }

    /// Begins to wake a host, for this reason or else at the admin's request.
    pub fn call(&mut self, now: MonoNs, id: HostId, host: &Sleeper, why: Option<&str>) {
        if self.calls.len() < MAX_CALLS {
            let call =
                Call { size: host.size, by_admin: why.is_none(), has_command: false, has_failed: false };
            self.calls.insert(id, (now, host.name.clone(), call));
            self.notes.push(format!("waking {}: {}", host.name, why.unwrap_or("the admin asks for it")));
        }
    }

    /// Wakes enough hosts for `count` new guests of this size, or none if all would not do. Returns whether enough are coming.
    pub fn call_for(&mut self, now: MonoNs, all: &Survey<'_>, guest: Size, count: u32) -> bool {
        let fit = |host: Size| {
            (host.cores / guest.cores).min(host.memory_mib * USABLE_MEMORY / guest.memory_mib) as u32
        };
        let coming = all.calls.values().filter(|call| !call.has_failed);
        let mut missing = coming.fold(count, |missing, call| missing.saturating_sub(fit(call.size)));
        let mut chosen = Vec::new();
        for (id, host) in all.spare() {
            if missing > 0 && fit(host.size) > 0 {
                missing = missing.saturating_sub(fit(host.size));
                chosen.push((id, host));
            }
        }
        for (id, host) in chosen.into_iter().filter(|_| missing == 0) {
            self.call(now, id, &host, Some("guests fit nowhere else"));
        }
        missing == 0
    }

    /// Wakes a host for the guests that an evacuation has left behind and for which the planner has no place. The reserve does not prevent
    /// that: a guest may be large, or bound by constraints. `guests` is empty outside an evacuation.
    pub fn call_for_evacuees(
        &mut self,
        now: MonoNs,
        all: &Survey<'_>,
        guests: &[Guest],
        has_no_place: impl Fn(&Guest) -> bool,
    ) {
        if std::mem::replace(&mut self.evacuees, guests.len()) != guests.len() {
            self.tried.clear();
        }
        if all.calls.values().any(|call| !call.has_failed) {
            self.next_try = now.after_ms(SETTLE_MS);
        }
        if guests.is_empty() || now < self.next_try || self.tried.len() >= MAX_TRIES {
            return;
        }
        let stranded: Vec<_> = guests.iter().filter(|it| !it.rules.is_fixed() && has_no_place(it)).collect();
        let suits = |host: &Sleeper, guest: &Guest| {
            let only = &guest.rules.only;
            guest.memory_mib as f64 <= host.size.memory_mib * USABLE_MEMORY
                && (only.is_empty() || only.iter().any(|name| could_match(name, &host.name)))
        };
        let found = all
            .spare()
            .filter(|(id, _)| !self.tried.contains(id))
            .find_map(|(id, host)| Some((id, stranded.iter().find(|guest| suits(&host, guest))?, host)));
        if let Some((id, guest, host)) = found {
            self.tried.insert(id);
            self.next_try = now.after_ms(SETTLE_MS);
            self.call(now, id, &host, Some(&format!("{} must leave, and fits nowhere else", guest.name)));
        }
    }

    /// Advances by one tick. Returns the hosts to signal now, each with whether this host runs its wake command for it.
    pub fn step<'a>(
        &mut self,
        now: MonoNs,
        config: &PowerConfig,
        all: &Survey<'a>,
        own: HostId,
    ) -> Vec<(&'a Sleeper, bool)> {
        self.follow_calls(now, config, all);
        let (wanted, would_do) = wanted(config, all);
        self.short_since = (!wanted.is_empty()).then(|| self.short_since.unwrap_or(now));
        if let Some(since) = self.short_since {
            let takes_part = all.up.get(&own).is_some_and(|it| it.notice.takes_part);
            let before = all.up.iter().filter(|(id, it)| it.notice.takes_part && (**id < own || !takes_part));
            let wait_s = SHORT_S * (1 + before.count()) as f64;
            if now.secs_since(since) >= wait_s && now.secs_since(MonoNs(0)) >= WARM_UP_S {
                for (id, host) in wanted {
                    let why = if host.is_test { "it is being tested" } else { "the reserve is in use" };
                    self.call(now, id, host, Some(why));
                }
            }
        }
        let pause_s = |id| if all.is_called(id) { REPEAT_S } else { f64::from(config.wake_timeout_s) };
        self.signalled.retain(|id, at| all.off.contains_key(id) && now.secs_since(*at) < pause_s(*id));
        let has_command = !config.wake_command.is_empty();
        self.calls.values_mut().for_each(|(.., call)| call.has_command = has_command);
        let mut due = Vec::new();
        // A host that did not wake is the last resort: the fault may have been a switch's or a BMC's.
        for (id, call) in all.calls.iter().filter(|(_, call)| !call.has_failed || !would_do) {
            if let Some(host) = all.off.get(id).filter(|_| !self.signalled.contains_key(id)) {
                self.signalled.insert(*id, now);
                due.push((*host, has_command && (self.calls.contains_key(id) || !call.has_command)));
            }
        }
        due
    }

    /// Ends the calls that have been answered, and reports those that take too long.
    fn follow_calls(&mut self, now: MonoNs, config: &PowerConfig, all: &Survey<'_>) {
        let is_alone = all.up.len() == 1;
        let has_rejoined = std::mem::replace(&mut self.was_alone, is_alone) && !is_alone;
        self.calls.retain(|id, (since, name, call)| {
            if all.outsiders.contains(id) {
                self.notes.push(format!("{name} is back, but runs another version"));
                return false;
            }
            let up = all.up.get(id);
            // This host may have been cut off, so that its signals reached nobody.
            if has_rejoined && up.is_none() {
                *since = now;
                return !call.has_failed;
            }
            let seconds = now.secs_since(*since);
            let has_heard =
                up.is_some_and(|it| !it.notice.stage.is_going() && it.notice.stage != Stage::Starting);
            if has_heard && up.and_then(|it| Size::of(it.summary?)).is_some() {
                self.notes.push(format!("{name} is back after {seconds:.0} s"));
                return false;
            }
            if seconds >= f64::from(config.wake_timeout_s) && !std::mem::replace(&mut call.has_failed, true) {
                self.notes.push(format!("{name} does not wake: no answer for {seconds:.0} s"));
            }
            // The admin may have had the cluster forget it.
            !call.has_failed || up.is_some() || all.off.contains_key(id)
        });
    }
}

/// The hosts that should be woken, and that nobody calls yet; and whether they would restore the reserve.
fn wanted<'a>(config: &PowerConfig, all: &Survey<'a>) -> (Vec<(HostId, &'a Sleeper)>, bool) {
    let coming = all.calls.iter().filter(|(id, call)| !call.has_failed && !all.open.contains_key(id));
    let mut pool = coming.fold(all.pool, |pool, (_, call)| pool.with(call.size));
    pool = (0..all.unheard).fold(pool, |pool, _| pool.with(pool.largest));
    let mut wanted = Vec::new();
    for (id, host) in &all.off {
        if (host.is_test || !pool.carries(all.load, config)) && !all.calls.contains_key(id) {
            pool = pool.with(host.size);
            wanted.push((*id, *host));
        }
    }
    (wanted, pool.carries(all.load, config))
}
