//! Decides when a trial may start, and picks the proposal to try.
//!
//! A bottleneck must persist for the hold time. Decisions are separated by a cool-down and limited per minute. A failed
//! recipe backs off, and the required gain grows while its family's trials keep failing. Proposals that would break a
//! floor have already been rejected by `propose`.

use super::rejection::Rejection;
use crate::config::ArbiterConfig;
use crate::control::{Controllers, Families, Proof, home_node};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::knob::Name;
use crate::knob::cpu::SHARES;
use crate::knowledge::Knowledge;
use crate::objective::{Score, Term};
use crate::supervise::propose::{CROWD, MIN_SPEEDUP, Proposal, Proposals};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use trimtab_base::mode::Mode;
use trimtab_base::units::{GuestId, MonoNs};

/// The required gain grows by `min_gain_pct` with this many knob writes for each guest that a plan is for, counting its own and
/// recently wasted ones.
const WRITES_PER_PRICE: f64 = 8.0;
/// The model's worth counts as at most this against a measured one, whose error is fixed.
const WORTH_MAX: f64 = 0.3;
/// A lesson raises it at most this many times: what a recipe has brought, it may not bring a second time.
const LESSON_MAX: f64 = 3.0;
/// Among many guests, a recipe that has helped goes first only if it promises this part of what the best does. A trial for one of them
/// would hold up a plan for all.
const PROVEN_PART: f64 = 0.25;
/// The half-life of the count of wasted writes.
const WASTE_HALF_LIFE_MS: f64 = 3_600_000.0;
/// A plan counts as restoring floors if it returns this many CPUs to guests that have been clearly below theirs for
/// `BELOW_FLOOR_MS`. Shorter dips are noise.
const FLOOR_GAIN_MIN: f64 = 0.02;
const BELOW_FLOOR_MS: u64 = 15_000;
/// A guest is clearly below its floor if it lacks this fraction of it.
const CLEARLY_BELOW: f64 = 0.05;
/// The pause between two looks for guests that run far from their memory, which take milliseconds on a large host.
const STRAYS_MS: u64 = 10_000;
/// A guest that is owed pays for no further trial of a recipe that has failed so often.
const OWED_FAILURES: u32 = 3;

/// The rate limits and the history on which choices depend.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Chooser {
    decided: VecDeque<MonoNs>,
    ready_at: MonoNs,
    /// When to search again after a search that found nothing to do.
    next_search_at: MonoNs,
    /// For each family, the decaying count of knob writes in failed trials, and when it was last updated.
    wasted_by: BTreeMap<String, (f64, MonoNs)>,
    trouble_since: Option<MonoNs>,
    below_since: Option<MonoNs>,
    /// Whether enough guests run far from their memory for a trial, and when to look again.
    strays: (bool, MonoNs),
    /// What was learned of each recipe.
    pub(crate) knowledge: Knowledge,
}

/// The lowest predicted ratio of CPU time to floor, among the guests that are not below their floor already.
fn floor_margin(p: &Proposal, now: &Score) -> f64 {
    let was_below = |t: &&Term| now.term(t.guest).is_some_and(Term::is_below);
    let at_risk = p.prediction.score.terms.iter().filter(|t| t.floor > 0.0 && !was_below(t));
    at_risk.map(|t| t.run / t.floor).fold(f64::INFINITY, f64::min)
}

/// Given (gain, floor margin) pairs, returns the index of the largest margin among those whose gain is within `worth`
/// of the best.
fn safest_of_best(offers: &[(f64, f64)], worth: f64) -> Option<usize> {
    let best = offers.iter().map(|o| o.0).max_by(f64::total_cmp)?;
    let about = offers.iter().enumerate().filter(|(_, o)| o.0 > best - worth);
    let order = |a: &(f64, f64), b: &(f64, f64)| a.1.total_cmp(&b.1).then(a.0.total_cmp(&b.0));
    about.max_by(|(_, a), (_, b)| order(a, b)).map(|(n, _)| n)
}

/// Whether `help` protects services for which the `other` proposal does nothing. Its trial costs the others next to nothing,
/// whereas theirs would set the services' tail latency for as long as it lasts.
fn is_left_out(help: &Proposal, other: &Proposal, host: &Host) -> bool {
    let raises_a_service = |step: &Step| {
        step.knob == SHARES && step.to > step.from && host.guests.get(&step.guest).is_some_and(Guest::serves)
    };
    let is_included = |step: &Step| other.plan.steps.iter().any(|theirs| theirs.key() == step.key());
    help.plan.steps.iter().all(|step| raises_a_service(step) && !is_included(step))
}

/// The guests whose bottleneck was found by a family that offers a plan for them, with that family. The CPU model does not know such a
/// bottleneck, and would promise these guests gains that they cannot have.
fn cures(offers: &[Proposal], host: &Host, controllers: &Controllers) -> BTreeMap<GuestId, Name> {
    let mut cures = BTreeMap::new();
    for Proposal { plan, .. } in offers {
        let own = controllers.iter().filter(|(kind, _)| kind.family.name == plan.family);
        for (id, bottleneck, _) in own.flat_map(|(_, controller)| controller.bottlenecks(host)) {
            let is_covered = plan.beneficiary == id || plan.steps.iter().any(|step| step.guest == id);
            if is_covered && host.guests.get(&id).is_some_and(|guest| guest.finding.bottleneck == bottleneck)
            {
                cures.insert(id, plan.family);
            }
        }
    }
    cures
}

impl Chooser {
    /// Tracks how long any guest has been held back or far from its memory, and how long any has been clearly below its floor.
    pub(crate) fn update(&mut self, host: &Host) {
        let since = |was: Option<MonoNs>, is: bool| if is { was.or(Some(host.now)) } else { None };
        let trouble = host
            .present()
            .any(|guest| guest.is_held_back() || host.score.term(guest.id).is_some_and(Term::is_below));
        if host.now >= self.strays.1 {
            let may = host.config.mode != Mode::Observe
                && !host.has_layout
                && self.knowledge.backoff_until(&host.profile, home_node::RECIPE, host.now).is_none();
            self.strays = (may && home_node::is_worthwhile(host), host.now.after_ms(STRAYS_MS));
        }
        self.trouble_since = since(self.trouble_since, trouble || self.strays.0);
        let clearly = |t: &Term| t.missing() > CLEARLY_BELOW * t.floor;
        self.below_since = since(self.below_since, host.score.below().any(clearly));
    }

    /// Whether guests have long been below their floors.
    pub(super) fn is_long_below(&self, now: MonoNs) -> bool {
        self.below_since.is_some_and(|t| now >= t.after_ms(BELOW_FLOOR_MS))
    }

    /// Whether the proposal helps guests that have long been below their floors.
    pub(super) fn restores_floors(&self, p: &Proposal, host: &Host) -> bool {
        self.is_long_below(host.now)
            && self.floor_gain(p, host) * host.capacity() >= FLOOR_GAIN_MIN
            && p.expected >= -0.02
    }

    /// How much the proposal reduces the total shortfall against the floors, as a fraction of the host's capacity.
    fn floor_gain(&self, p: &Proposal, host: &Host) -> f64 {
        let missing: f64 = host.score.terms.iter().map(Term::missing).sum();
        (missing - p.prediction.missing()) / host.capacity().max(1e-9)
    }

    /// Whether a bottleneck has lasted for the hold time.
    pub(super) fn has_trouble(&self, now: MonoNs, config: &ArbiterConfig) -> bool {
        self.trouble_since.is_some_and(|t| now >= t.after_ms(config.hold_ms))
    }

    /// The reason why the cool-down or the per-minute limit forbids a decision now, if either does.
    pub(super) fn why_rate_limited(&self, now: MonoNs, config: &ArbiterConfig) -> Option<&'static str> {
        let lately = self.decided.iter().filter(|&&t| now.ms_since(t) < 60_000).count();
        if now < self.ready_at {
            Some("it is too early: what the last change did is being watched")
        } else if lately >= config.decisions_per_min as usize {
            Some("it is too early: enough was tried within the last minute")
        } else {
            None
        }
    }

    /// Whether it is time to search for proposals.
    pub(super) fn is_search_due(&self, now: MonoNs) -> bool {
        now >= self.next_search_at
    }

    /// Postpones the next search by `ms`.
    pub(super) fn defer_search(&mut self, now: MonoNs, ms: u64) {
        self.next_search_at = now.after_ms(ms);
    }

    /// Counts a decision against the per-minute limit.
    pub(super) fn decided(&mut self, now: MonoNs) {
        self.decided.retain(|&t| now.ms_since(t) < 60_000);
        self.decided.push_back(now);
    }

    /// Starts the cool-down after a trial.
    pub(crate) fn closed(&mut self, now: MonoNs, cool_down_ms: u64) {
        self.ready_at = self.ready_at.max(now.after_ms(cool_down_ms));
    }

    /// Counts the `writes` of a failed trial, for each guest that it was for. They count twice with their reverts, and at most so much that
    /// one failure does not bar the family's other recipes.
    pub(super) fn waste(&mut self, family: &str, now: MonoNs, writes: f64) {
        let wasted = self.wasted(family, now) + 2.0 * writes.min(WRITES_PER_PRICE);
        self.wasted_by.insert(family.to_owned(), (wasted, now));
    }

    fn wasted(&self, family: &str, now: MonoNs) -> f64 {
        let (wasted, then) = self.wasted_by.get(family).copied().unwrap_or_default();
        wasted * 0.5f64.powf(now.ms_since(then) as f64 / WASTE_HALF_LIFE_MS)
    }

    /// Picks a proposal and returns it together with the rejected ones.
    ///
    /// Among proposals of about the best gain, the one furthest from any floor wins: predictions are rough, and a
    /// broken floor hurts a guest.
    pub(super) fn pick(
        &self,
        proposals: Proposals,
        host: &Host,
        controllers: &Controllers,
    ) -> (Option<Proposal>, Vec<(Proposal, Rejection)>) {
        let Proposals { safe, rejected } = proposals;
        let mut rejected: Vec<_> = rejected
            .into_iter()
            .map(|rejected| (rejected.proposal, Rejection::Because(rejected.why)))
            .collect();
        let mut offers = Vec::new();
        for proposal in safe {
            match self.why_rejected(&proposal, host, controllers.families) {
                Some(why) => rejected.push((proposal, Rejection::Because(why))),
                None => offers.push(proposal),
            }
        }
        let later = |proposal| (proposal, Rejection::NotTheBest);
        let cures = cures(&offers, host, controllers);
        let is_beside_the_point =
            |p: &mut Proposal| cures.get(&p.plan.beneficiary).is_some_and(|family| *family != p.plan.family);
        rejected.extend(offers.extract_if(.., is_beside_the_point).map(later));
        let promise = |p: &Proposal| self.worth(p, host) * p.gainers.1;
        let best = offers.iter().map(promise).fold(0.0, f64::max);
        let is_minor = |p: &Proposal| host.score.terms.len() >= CROWD && promise(p) < PROVEN_PART * best;
        let proven = |p: &Proposal| self.knowledge.is_proven(&p.profile, &p.plan.recipe) && !is_minor(p);
        let serves = |p: &Proposal| host.guests.get(&p.plan.beneficiary).is_some_and(Guest::serves);
        // A service waits for the plans for other guests only if one of them includes what it needs.
        let steps = offers.iter().filter(|p| !serves(p)).flat_map(|p| &p.plan.steps);
        let included: BTreeSet<_> = steps.map(|step| (step.guest, step.knob)).collect();
        let waits = |p: &Proposal| {
            serves(p) && p.plan.steps.iter().any(|step| included.contains(&(step.guest, step.knob)))
        };
        let kind = |p: &Proposal| (self.restores_floors(p, host), !waits(p), proven(p));
        let first = offers.iter().map(kind).max();
        let (mut offers, mut others): (Vec<_>, Vec<_>) =
            offers.into_iter().partition(|p| Some(kind(p)) == first);
        let promises: Vec<_> = offers.iter().map(|p| (promise(p), floor_margin(p, &host.score))).collect();
        let share = offers.iter().map(|p| p.gainers.1).fold(0.0, f64::max);
        let taken = safest_of_best(&promises, share * host.config.arbiter.min_gain_pct / 100.0);
        let mut taken = taken.map(|taken| offers.swap_remove(taken));
        others.append(&mut offers);
        if let Some(taken) =
            taken.as_mut().filter(|taken| !serves(taken) && !self.restores_floors(taken, host))
            && let Some(help) = others.iter_mut().find(|other| is_left_out(other, taken, host))
        {
            std::mem::swap(taken, help);
        }
        rejected.extend(others.into_iter().map(later));
        (taken, rejected)
    }

    /// What the proposal is worth, corrected by the results of earlier trials.
    fn worth(&self, p: &Proposal, host: &Host) -> f64 {
        let (modelled, counted) = (p.worth(), p.worth().min(WORTH_MAX));
        let estimate = self.knowledge.estimate_gain(&p.profile, &p.plan.recipe, counted, host.now);
        if modelled > counted {
            estimate.min(counted) * modelled / counted
        } else {
            estimate.min(LESSON_MAX * modelled.max(0.0))
        }
    }

    /// What the proposal has to be worth. Large plans, and those of a family whose trials keep failing, must promise more.
    fn price(&self, p: &Proposal, host: &Host) -> f64 {
        let writes =
            p.plan.steps.len() as f64 / p.gainers.0 as f64 + self.wasted(p.plan.family.as_str(), host.now);
        host.config.arbiter.min_gain_pct / 100.0 * (1.0 + writes / WRITES_PER_PRICE)
    }

    /// An owed guest that would pay for yet another trial. The back-off is short at first, and the model does not know what a limit on
    /// a disk costs.
    fn pays_in_vain<'h>(&self, p: &Proposal, host: &'h Host) -> Option<&'h Guest> {
        let gains = |id| {
            let speeds = host.score.term(id).zip(p.prediction.score.term(id));
            id == p.plan.beneficiary
                || speeds.is_some_and(|(now, then)| then.speed >= now.speed + MIN_SPEEDUP)
        };
        let mut changed = p.plan.steps.iter().filter_map(|step| host.guests.get(&step.guest));
        let guest = changed.find(|guest| {
            guest.is_owed && guest.finding.role.does_io() && !gains(guest.id) && !p.plan.undoes
        })?;
        let failures =
            self.knowledge.recent_failures(&p.plan.recipe, host.now, host.config.arbiter.backoff_max_ms);
        (failures >= OWED_FAILURES).then_some(guest)
    }

    /// Why the proposal is not worth trying now, if it is not.
    fn why_rejected(&self, p: &Proposal, host: &Host, families: Families) -> Option<String> {
        let own = self.knowledge.backoff_until(&p.profile, &p.plan.recipe, host.now);
        let shared = self.knowledge.shared_backoff_until(&p.profile, &p.plan.recipe, host.now);
        // A trial of limits takes so much from some guest that a failure also counts for other loads.
        let is_costly = families
            .kind(p.plan.family, &p.plan.recipe)
            .is_some_and(|kind| matches!(kind.spec.proof, Proof::Shares(_)));
        if let Some(until) = own.max(shared.filter(|_| is_costly)) {
            return Some(format!("was tried and taken back, and rests until {}", host.time_of(until)));
        }
        if let Some(Guest { name, .. }) = self.pays_in_vain(p, host) {
            return Some(format!(
                "has failed several times, and may cost {name}, which has paid enough for others"
            ));
        }
        let least = self.price(p, host);
        let worth = self.worth(p, host);
        let cures = self.restores_floors(p, host) && worth + self.floor_gain(p, host) / p.gainers.1 >= least;
        let is_worth_it = worth >= least || cures;
        let gain = |gain: f64| 100.0 * gain.max(0.0);
        (!is_worth_it).then(|| format!("promises {:.1} % where {:.1} % is asked", gain(worth), gain(least)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_that_promise_about_the_same_the_gentler_is_taken() {
        let (most, gentler, little) = ((0.125, 1.04), (0.11, 1.17), (0.045, 1.3));
        assert_eq!(safest_of_best(&[most, gentler, little], 0.03), Some(1));
        assert_eq!(
            safest_of_best(&[(0.18, 1.04), gentler, little], 0.03),
            Some(0),
            "worth a trial of its own"
        );
        assert_eq!(safest_of_best(&[(0.1, f64::INFINITY), (0.12, f64::INFINITY)], 0.03), Some(1));
        assert_eq!(safest_of_best(&[], 0.03), None);
    }
}
