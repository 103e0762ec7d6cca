//! Starts trials, and explains why nothing is done for a guest that is held back.
//!
//! The explanation comes from the code that decides: each stage gives a reason when it rejects a plan, and the reasons
//! of the last search are kept.

use super::Engine;
use super::rejection::Rejection;
use crate::decision::{Effect, Verdict};
use crate::family::Family;
use crate::host::Guest;
use crate::identify::Bottleneck;
use crate::propose::{MIN_SPEEDUP, Proposal, Rejected, may_spin, propose};
use crate::reason::cause;
use crate::spin::Coupling;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;

/// The pause after a fruitless search, since making proposals is expensive: this part of the time for which nothing has happened,
/// within these limits.
const SEARCH_PART: u64 = 8;
const SEARCH_MIN_MS: u64 = 3_000;
const SEARCH_MAX_MS: u64 = 15_000;
/// The minimum time before the same advice is repeated.
const ADVICE_INTERVAL_MS: u64 = 600_000;

impl Engine {
    /// Searches for proposals and acts on at most one.
    pub(super) fn decide(&mut self) {
        let now = self.core.host.now;
        if self.why_waiting().is_some() || !self.core.chooser.is_search_due(now) {
            return;
        }
        let taken: Vec<GuestId> = self.taken().collect();
        let mut proposals = propose(&self.core.host, self.core.families, &taken);
        proposals.safe.retain(|it| {
            !it.plan.undoes
                || !it.plan.steps.iter().any(|step| self.probations.covers(&self.core, &self.trials, step))
        });
        for proposal in std::mem::take(&mut proposals.safe) {
            match self.jobs.why_no_round(&self.core, &proposal) {
                Some(why) => proposals.rejected.push(Rejected { proposal, why }),
                None => proposals.safe.push(proposal),
            }
        }
        let (picked, mut rejected) = self.core.chooser.pick(proposals, &self.core.host, self.core.families);
        let mut started = false;
        if let Some(proposal) = picked {
            let answer = match self.jobs.job_of_proposal(&self.core, &proposal) {
                _ if self.core.host.config.mode == Mode::Advise => Err(self.advise(&proposal)),
                Some(job) => {
                    let (jobs, mut local) = self.jobs();
                    jobs.call_round(&mut local, job);
                    Err("waits for the other hosts of its job")
                }
                None => self.trials.start(&mut self.core, &proposal, None, &taken),
            };
            started = answer.is_ok();
            rejected.extend(answer.err().map(|why| (proposal, Rejection::Waits(why))));
        }
        self.rejected = rejected;
        if !started {
            let latest =
                self.core.host.present().map(|guest| guest.stable_since.max(guest.hands_off_until)).max();
            let calm_ms = now.ms_since(self.core.assessment.profile_since.max(latest.unwrap_or_default()));
            self.core.chooser.defer_search(now, (calm_ms / SEARCH_PART).clamp(SEARCH_MIN_MS, SEARCH_MAX_MS));
        }
    }

    /// Why no trial of any kind may start now.
    fn why_waiting(&self) -> Option<&'static str> {
        let host = &self.core.host;
        let free = host.present().filter(|guest| guest.is_counted() && !self.is_taken(guest.id));
        let known_since = free.map(|guest| guest.stable_since.max(self.core.assessment.profile_since)).min();
        if host.config.mode == Mode::Observe {
            Some("the mode is observe, in which nothing is changed")
        } else if self.core.paused {
            Some("Trimtab is paused")
        } else if known_since.is_none() && self.taken().next().is_some() {
            let is_check = self.trials.open.is_empty() && self.jobs.reserved().next().is_none();
            Some(if is_check { "a kept change is being checked" } else { "other changes are being tried" })
        } else if !self.trials.closing.is_empty() || self.core.ledger.is_turning(host) {
            Some("knobs are being turned")
        } else if known_since.is_some_and(|since| host.now.ms_since(since) < host.config.trial.before_ms) {
            Some("it is too early: what the guests do, or a knob, has just changed")
        } else if !self.core.chooser.has_trouble(host.now, &host.config.arbiter) {
            Some("it is too early: that may pass by itself")
        } else {
            self.core.chooser.why_rate_limited(host.now, &host.config.arbiter)
        }
    }

    /// Records the proposal as advice, and returns the reason why it is not applied.
    pub(super) fn advise(&mut self, proposal: &Proposal) -> &'static str {
        let (now, why) =
            (self.core.host.now, "would help, but the mode is advise, in which nothing is changed");
        let key = (proposal.profile.clone(), proposal.plan.recipe.clone());
        self.advised.retain(|_, until| *until > now);
        if self.advised.insert(key, now.after_ms(ADVICE_INTERVAL_MS)).is_some() {
            return why;
        }
        let mut decision = self.core.log.decide(&self.core.host, proposal);
        decision.verdict = Verdict::Advised;
        decision.before = self.core.host.score.value;
        decision.closed = Some(self.core.log.wall);
        "advised: the mode is advise, nothing was changed".clone_into(&mut decision.outcome);
        self.core.chooser.decided(now);
        self.core.log.effects.push(Effect::Record(decision));
        why
    }

    /// One sentence on why nothing is done about a guest's bottleneck; `None` if it has none or a trial for it is open.
    pub fn why_nothing(&self, guest: GuestId) -> Option<String> {
        let guest = self.core.host.guests.get(&guest).filter(|guest| self.core.host.is_present(guest))?;
        let bottleneck = guest.finding.bottleneck;
        let is_known = !matches!(bottleneck, Bottleneck::None | Bottleneck::Unknown);
        let is_helped = self.trials.open.iter().any(|trial| trial.decision.guest == guest.id);
        if !guest.finding.role.is_active() || !is_known || is_helped {
            return None;
        }
        let more = if guest.knobs.holds_any() { "Nothing more" } else { "Nothing" };
        let (cause, why) = (cause(&self.core.host, guest, bottleneck), self.explain_inaction(guest));
        Some(format!("{more} is done for {}, which {cause}: {why}.", guest.name))
    }

    fn explain_inaction(&self, guest: &Guest) -> String {
        let host = &self.core.host;
        let bottleneck = guest.finding.bottleneck;
        let families: Vec<&dyn Family> =
            self.core.families.0.iter().filter(|family| family.addresses(guest)).copied().collect();
        let blocked: Vec<String> =
            families.iter().filter_map(|family| family.why_blocked(host, guest)).collect();
        if let [first, ..] = &blocked[..]
            && blocked.len() == families.len()
            && blocked.iter().all(|why| why == first)
        {
            return format!("it is left alone ({first})");
        }
        if let Some(why) = self.jobs.why_reserved(guest.id) {
            return why;
        }
        if blocked.len() < families.len()
            && let Some(why) = self.why_waiting().filter(|_| guest.is_held_back())
        {
            return why.to_owned();
        }
        let explained =
            |family: &&dyn Family| Some((family.spec().name, self.explain_family(*family, guest)?));
        let mut rejected: Vec<_> = families.iter().filter_map(explained).collect();
        if rejected.iter().any(|(_, why)| *why != Rejection::NotTheBest) {
            rejected.retain(|(_, why)| *why != Rejection::NotTheBest);
        }
        if !rejected.is_empty() {
            return rejected.iter().map(|(name, why)| format!("{name} {why}")).collect::<Vec<_>>().join(", ");
        }
        match bottleneck {
            Bottleneck::Cpu if guest.takes_turns => "its job takes turns with the others".to_owned(),
            Bottleneck::DiskLimit if guest.limited => "it is limited while others gain by that".to_owned(),
            Bottleneck::Cache if !guest.finding.features.counts_instructions => {
                "without a PMU no trial could show a gain".to_owned()
            }
            Bottleneck::Quota | Bottleneck::DiskLimit => "that limit is not Trimtab's to lift".to_owned(),
            Bottleneck::Network if !guest.is_held_back() => "that limit is not Trimtab's to lift".to_owned(),
            Bottleneck::PinnedIn => "it is its admin who has pinned it".to_owned(),
            _ if guest.may_spin() && guest.coupling() == Coupling::Unknown && !host.can_sample() => {
                format!("its vCPUs {}", may_spin(host, guest))
            }
            _ if host.score.term(guest.id).is_some_and(|term| !term.is_below()) => {
                "it gets the part that its weight stands for, and nothing that Trimtab can turn would help"
                    .to_owned()
            }
            _ => "nothing that Trimtab can turn would help".to_owned(),
        }
    }

    /// Why a family that addresses the guest's bottleneck is not acting on it.
    fn explain_family(&self, family: &dyn Family, guest: &Guest) -> Option<Rejection> {
        let spec = family.spec();
        if let Some(why) = family.why_blocked(&self.core.host, guest) {
            return Some(Rejection::Because(format!("is off for it ({why})")));
        }
        if !spec.modes.contains(&self.core.host.config.mode) {
            return Some(Rejection::Because(format!(
                "changes nothing in the mode {}",
                self.core.host.config.mode
            )));
        }
        if let Some(open) = self.trials.open.iter().find(|trial| trial.affects.contains(&guest.id)) {
            return Some(Rejection::Because(format!("waits for the end of decision {}", open.decision.id)));
        }
        let now = self.core.host.score.term(guest.id).map_or(0.0, |term| term.speed);
        let helps = |(proposal, _): &&(Proposal, Rejection)| {
            let Proposal { plan, prediction, .. } = proposal;
            let then = prediction.score.term(guest.id).map_or(0.0, |term| term.speed);
            plan.family == spec.name
                && !plan.undoes
                && if self.core.families.recipe(&plan.recipe).is_modelled {
                    plan.beneficiary == guest.id || then >= now + MIN_SPEEDUP
                } else {
                    plan.steps.iter().any(|step| step.guest == guest.id)
                }
        };
        let rejected = self.rejected.iter().filter(helps);
        let is_best = |why: &Rejection| matches!(why, Rejection::Waits(_));
        let (_, why) = rejected
            .max_by(|a, b| is_best(&a.1).cmp(&is_best(&b.1)).then(a.0.expected.total_cmp(&b.0.expected)))?;
        Some(why.clone())
    }
}
