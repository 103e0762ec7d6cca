//! Has the kernel swap cold memory first: the working sets of the guests at work are protected, and shared by weight if they do not fit.
//!
//! The needs that are known to fit come first, and guests that have grown share the rest. So a neighbour that reads all of its memory gets
//! what the others leave. Guests that rest come last, or one that wakes up would pay for them, as it does not under the kernel alone.

use super::{
    FAMILY, PROTECTED, STEP_MIN, STEP_MS, is_pinned, needed_kib, reading, surplus_kib, swapped_kib,
    whole_mib, why_swap_is_needless,
};
use crate::control::{Controller, Plan, Situation, Want, names, step};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::footprint::{RESIDENT, lost_to_swap};
use crate::identify::{Bottleneck, GuestRole};
use crate::knob::KnobValue;
use crate::rates::Rates;
use crate::share::divide;
use trimtab_base::units::{GuestId, MonoNs};

pub(super) const RECIPE: &str = "protect-memory";

/// At most this part of the guests' memory is protected. Without a rest, the kernel would turn on the host's own processes.
const PROTECTED_PART: f64 = 0.9;
/// A protection follows its share once they differ by this part, which is less than the margin of a need.
const REFIT_PART: f64 = 0.1;

#[derive(Default)]
pub(super) struct Protection {
    /// The guests' sizes are read at different times, so the shares waver while one of them grows.
    next_refit_at: MonoNs,
}

impl Controller for Protection {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let is_overcommitted = surplus_kib(host, 0.0).is_some_and(|surplus| surplus < swapped_kib(host));
        let is_new = host.present().all(|guest| guest.knobs.held(PROTECTED).is_none());
        if !is_overcommitted || !is_new || why_off(host).is_some() {
            return Vec::new();
        }
        let steps: Vec<Step> = refits(host).take(host.max_changes()).collect();
        let what = format!(
            "The host is short of memory: the working sets of {} go to its swap last.",
            names(steps.iter().filter_map(|step| host.guests.get(&step.guest)))
        );
        let first = steps.first().map(|step| step.guest);
        first.map(|guest| Plan::new(FAMILY.name, RECIPE, guest, steps, what)).into_iter().collect()
    }

    fn want(&mut self, host: &mut Host, situation: &Situation<'_>) -> Vec<Want> {
        let Some(decision) = situation.kept.first().or(situation.tried.first()) else { return Vec::new() };
        if let Some(why) = why_off(host) {
            return vec![Want::end(decision, why)];
        }
        let steps: Vec<Step> = refits(host).collect();
        let begins_or_ends = |step: &Step| [&step.from, &step.to].contains(&&KnobValue::Number(0));
        if steps.is_empty() || (host.now < self.next_refit_at && !steps.iter().any(begins_or_ends)) {
            return Vec::new();
        }
        self.next_refit_at = host.now.after_ms(STEP_MS);
        let want = |step: Step| match step.to.number() {
            Some(0) => Some(Want::release(step.guest, PROTECTED, "its guests are idle")),
            _ => (!situation.is_paused).then_some(Want::Value(step)),
        };
        steps.into_iter().filter_map(want).collect()
    }

    fn observe(&self, host: &mut Host, _: &Rates) {
        let (now, contention_pct) = (host.now, host.config.identify.contention_pct);
        for guest in host.guests.values_mut() {
            let works = guest.finding.role != GuestRole::Idle || guest.serves();
            let stalls = loss(guest, contention_pct).is_some();
            guest.need.update(now, &guest.readings, works, stalls);
        }
    }

    fn bottlenecks(&self, host: &Host) -> Vec<(GuestId, Bottleneck, f64)> {
        let found = |guest: &Guest| {
            Some((guest.id, Bottleneck::Swap, loss(guest, host.config.identify.contention_pct)?))
        };
        host.present().filter_map(found).collect()
    }
}

/// Why no more is done for a guest that waits for the host's swap.
pub(crate) fn why_waiting_for_swap(host: &Host, guest: &Guest) -> String {
    match (guest.knobs.number(PROTECTED).filter(|kib| *kib > 0), why_off(host)) {
        (Some(kib), _) => {
            format!("{} MiB of its memory are protected, and the rest has to come from the swap", kib / 1024)
        }
        (None, Some(why)) => format!("no memory is protected, since {why}"),
        (None, None) => "its memory is not protected yet".to_owned(),
    }
}

/// The part of its time that the guest loses to the swap, if that is a bottleneck.
fn loss(guest: &Guest, contention_pct: f64) -> Option<f64> {
    Some(lost_to_swap(&guest.readings, &guest.finding.features)).filter(|lost| lost * 100.0 >= contention_pct)
}

/// The guests whose memory the kernel can swap.
fn swappable(host: &Host) -> impl Iterator<Item = &Guest> {
    host.present().filter(|guest| !is_pinned(guest))
}

/// The kernel takes from the others what it spares a protected guest. So all guests at work are protected, or none.
fn why_off(host: &Host) -> Option<String> {
    let would_pay = |guest: &Guest| {
        let why = match guest.knobs.original(PROTECTED).and_then(KnobValue::number) {
            Some(0) => host.why_forbidden(guest, FAMILY.name)?,
            Some(_) => return None,
            None => "it has no memory cgroup of its own under cgroup v2".to_owned(),
        };
        Some(format!("{} would pay for that ({why})", guest.name))
    };
    let is_measured = host.present().any(|guest| guest.need.is_measured());
    let why = why_swap_is_needless(host).or((!is_measured).then_some("no working set is measured"));
    let at_work = swappable(host).filter(|guest| guest.knobs.is_known() && guest.need.is_at_work(host.now));
    why.map(str::to_owned).or_else(|| at_work.into_iter().find_map(would_pay))
}

/// The steps for the guests whose protection is far from their share. A protection of the admin's stays as it is.
fn refits(host: &Host) -> impl Iterator<Item = Step> {
    let guests: Vec<&Guest> = swappable(host).collect();
    let resident: f64 = guests.iter().map(|guest| reading(guest, RESIDENT)).sum();
    let capacity = PROTECTED_PART * (resident + host.memory_kib.map_or(0, |(_, available)| available) as f64);
    let mut shares = vec![0.0; guests.len()];
    for (serves_resting, need) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let claim = |(guest, has): (&&Guest, &f64)| {
            let kib = match guest.knobs.original(PROTECTED).and_then(KnobValue::number) {
                Some(admins @ 1..) => reading(guest, RESIDENT).min(admins as f64),
                _ if guest.need.is_at_work(host.now) && guest.need.rests() == serves_resting => {
                    needed_kib(guest)[need]
                }
                _ => 0.0,
            };
            ((kib - has).max(0.0), f64::from(guest.weight()))
        };
        let (left, claims) = (capacity - shares.iter().sum::<f64>(), guests.iter().zip(&shares).map(claim));
        let parts = divide(left, &Vec::from_iter(claims));
        shares.iter_mut().zip(parts).for_each(|(share, part)| *share += part);
    }
    guests.into_iter().zip(shares).filter_map(|(guest, share)| {
        let (now, share) = (guest.knobs.number(PROTECTED)?, whole_mib(share));
        let is_far = share == 0 || (share - now).abs() >= STEP_MIN.max((REFIT_PART * now as f64) as i64);
        let is_ours = guest.knobs.original(PROTECTED) == Some(&KnobValue::Number(0));
        (is_far && is_ours && host.may_tune(guest, FAMILY.name))
            .then(|| step(guest, PROTECTED, KnobValue::Number(share)))?
    })
}
