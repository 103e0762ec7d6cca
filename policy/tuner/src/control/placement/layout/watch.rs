//! Watches the guests of a layout: whether they wait for CPUs, and whether their memory follows them.

use super::demand::is_placed;
use super::pages::Pages;
use crate::host::{Guest, Host};
use crate::knowledge::backoff_ms;
use crate::layout::HOME;
use crate::locality::reached_memory;
use crate::sample::ThreadRole;
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs};

/// A guest is set free if one of its vCPUs waits for this part of the time, since a job advances with its slowest rank.
const WAITING: f64 = 0.03;
/// Threads that do I/O also wait for each other, so they must wait for this part of their run time as well.
const SERVICE_WAITING: f64 = 0.25;
/// Waits count once they have added up to this many seconds beyond the limits above, since a moment's disturbance costs less than a minute
/// without pins. A thread that sleeps also waits for its CPU to wake, now briefly and now for long, with or without pins.
const EXCESS_S: f64 = 0.25;
const SLEEPING_EXCESS_S: f64 = 2.0;
/// Freedom helps only if this many CPUs are idle.
const IDLE_CPUS: f64 = 0.5;
/// Until a guest is at home on the nodes of its vCPUs, its part of memory there has to grow by `PROGRESS` in each `PATIENCE_MS`.
const PROGRESS: f64 = 0.02;
const PATIENCE_MS: u64 = 180_000;

/// What has been seen of one guest.
#[derive(Default)]
struct Seen {
    pid: Option<i32>,
    moved_at: MonoNs,
    /// For each thread, the time that it has waited beyond its limit. It shrinks while the thread stays below that.
    excess_s: BTreeMap<ThreadRole, f64>,
    /// How often it was set free, and until when.
    loose: (u32, MonoNs),
    /// Its local memory when that last grew, and the time.
    local: Option<(f64, MonoNs)>,
}

#[derive(Default)]
pub(super) struct Watch {
    guests: BTreeMap<GuestId, Seen>,
    looked_at: MonoNs,
    followed_at: MonoNs,
    pub(super) pages: BTreeMap<GuestId, Pages>,
}

impl Watch {
    /// Whether the guest goes without pins for now. Its cores stay free for it.
    pub(super) fn is_loose(&self, host: &Host, id: GuestId) -> bool {
        self.guests.get(&id).is_some_and(|seen| host.now < seen.loose.1)
    }

    /// Notes that the guest's pins change, so that its waits so far say nothing about the new ones.
    pub(super) fn moved(&mut self, host: &Host, id: GuestId) {
        if let Some(guest) = host.guests.get(&id) {
            self.of(guest).moved_at = host.now;
            self.pages.entry(id).or_insert_with(|| Pages::of(host, guest));
        }
    }

    fn of(&mut self, guest: &Guest) -> &mut Seen {
        self.guests.entry(guest.id).or_insert_with(|| Seen { pid: guest.pid, ..Seen::default() })
    }

    /// Forgets the guests that have ended or been restarted, and follows the others' pages.
    pub(super) fn follow(&mut self, host: &Host) {
        self.guests.retain(|id, seen| host.guests.get(id).is_some_and(|guest| guest.pid == seen.pid));
        self.pages.retain(|id, _| self.guests.contains_key(id));
        let elapsed_ms = host.now.ms_since(std::mem::replace(&mut self.followed_at, host.now));
        self.pages.iter_mut().for_each(|(id, pages)| pages.follow(host, &host.guests[id], elapsed_ms));
    }

    /// Looks at each pinned guest, and returns notes for the journal.
    pub(super) fn look(&mut self, host: &Host) -> Vec<(GuestId, String)> {
        let idle = host.idle_cpus();
        let elapsed_s = host.now.ms_since(self.looked_at).min(host.config.identify.window_ms) as f64 / 1e3;
        self.looked_at = host.now;
        let mut notes = Vec::new();
        for guest in host.present() {
            let (name, is_loose) = (&guest.name, self.is_loose(host, guest.id));
            let seen = self.of(guest);
            if is_loose || !guest.finding.role.is_active() || !is_placed(guest) {
                seen.local = None;
                seen.excess_s.clear();
                continue;
            }
            let is_settled =
                host.now.ms_since(seen.moved_at) > host.config.identify.window_ms + host.tick_ms();
            if is_settled
                && idle >= IDLE_CPUS
                && let Some(wait) = seen.longest_wait(guest, elapsed_s)
            {
                let config = &host.config.arbiter;
                let is_forgiven = host.now.ms_since(seen.loose.1) > config.backoff_max_ms;
                let times = if is_forgiven { 1 } else { seen.loose.0 + 1 };
                seen.loose = (times, host.now.after_ms(backoff_ms(times, config)));
                let (wait, until) = (100.0 * wait, host.time_of(seen.loose.1));
                notes.push((guest.id, format!(
                    "a thread of {name} waits {wait:.0} % of the time while {idle:.1} CPUs are idle, so it goes without pins until {until}"
                )));
            }
            if seen.is_stuck(host, guest)
                && !std::mem::replace(
                    &mut self.pages.entry(guest.id).or_insert_with(|| Pages::of(host, guest)).are_stuck,
                    true,
                )
            {
                notes.push((
                    guest.id,
                    format!("the memory of {name} does not follow its vCPUs, so they follow it"),
                ));
            }
        }
        notes
    }
}

impl Seen {
    fn is_stuck(&mut self, host: &Host, guest: &Guest) -> bool {
        let local =
            host.numa.balances.then(|| reached_memory(host, guest)).flatten().filter(|part| *part < HOME);
        self.local = local.map(|now| {
            self.local.filter(|(then, _)| (now - then).abs() < PROGRESS).unwrap_or((now, host.now))
        });
        self.local.is_some_and(|(_, since)| host.now.ms_since(since) >= PATIENCE_MS)
    }

    /// The longest wait of the guest's threads, if it is too long. A quota shows as waiting, but no other CPU would end that.
    fn longest_wait(&mut self, guest: &Guest, elapsed_s: f64) -> Option<f64> {
        let features = &guest.finding.features;
        let too_long = features.roles.iter().filter(|load| {
            let sleeps = load.wanted() <= 0.9;
            let mut limit = WAITING + features.throttled * load.run / features.run.max(1e-9);
            if sleeps && (load.role.is_service() || guest.finding.role.does_io()) {
                limit = limit.max(SERVICE_WAITING * load.run);
            }
            let excess_s = self.excess_s.entry(load.role).or_default();
            *excess_s = (*excess_s + (load.wait - limit) * elapsed_s).max(0.0);
            load.wait >= limit && *excess_s >= if sleeps { SLEEPING_EXCESS_S } else { EXCESS_S }
        });
        too_long.map(|load| load.wait).max_by(f64::total_cmp)
    }
}
