//! Starts trials, and explains why nothing is done for a guest that is held back.
//!
//! The explanation comes from the code that decides: each stage gives a reason when it rejects a plan, and the reasons
//! of the last search are kept.

use super::Engine;
use super::assessment::stable_since;
use super::measure::Baseline;
use super::rejection::Rejection;
use super::trials::Trial;
use crate::mode::Mode;
use crate::tuner::decision::{Effect, Verdict};
use crate::tuner::family::Family;
use crate::tuner::host::Guest;
use crate::tuner::identify::Bottleneck;
use crate::tuner::propose::{MIN_SPEEDUP, Proposal, propose};
use crate::tuner::reason::cause;
use crate::tuner::trial::{adjust_for_transients, can_detect};
use crate::units::GuestId;

/// The pause after a fruitless search, since making proposals is expensive.
const SEARCH_INTERVAL_MS: u64 = 3_000;
/// The minimum time before the same advice is repeated.
const ADVICE_INTERVAL_MS: u64 = 600_000;

impl Engine {
    /// Searches for proposals and acts on at most one.
    pub(super) fn decide(&mut self) {
        let now = self.host.now;
        if self.why_waiting().is_some() || !self.chooser.is_search_due(now) {
            return;
        }
        let proposals = propose(&self.host, self.families, &self.trials.resources());
        let (taken, mut rejected) = self.chooser.pick(proposals, &self.host);
        let mut started = false;
        if let Some(proposal) = taken {
            let advises = self.host.config.mode == Mode::Advise;
            let answer = if advises { Err(self.advise(&proposal)) } else { self.start_trial(&proposal) };
            started = answer.is_ok();
            rejected.extend(answer.err().map(|why| (proposal, Rejection::Because(why.to_owned()))));
        }
        self.rejected = rejected;
        if !started {
            self.chooser.defer_search(now, SEARCH_INTERVAL_MS);
        }
    }

    /// Why no trial of any kind may start now.
    fn why_waiting(&self) -> Option<&'static str> {
        let host = &self.host;
        let taken = self.trials.resources();
        let known_since = stable_since(host).max(self.assessment.profile_since);
        if host.config.mode == Mode::Observe {
            Some("the mode is observe, in which nothing is changed")
        } else if self.paused {
            Some("Trimtab is paused")
        } else if self.families.specs().all(|spec| taken.contains(&spec.resource)) {
            Some("other changes are being tried")
        } else if !self.trials.closing.is_empty() || self.ledger.is_turning(host) {
            Some("knobs are being turned")
        } else if host.now.ms_since(known_since) < host.config.trial.before_ms {
            Some("it is too early: what the guests do, or a knob, has just changed")
        } else if !self.chooser.has_trouble(host.now, &host.config.arbiter) {
            Some("it is too early: that may pass by itself")
        } else {
            self.chooser.why_rate_limited(host.now, &host.config.arbiter)
        }
    }

    /// Records the proposal as advice, and returns the reason why it is not applied.
    fn advise(&mut self, proposal: &Proposal) -> &'static str {
        let (now, why) = (self.host.now, "would help, but the mode is advise, in which nothing is changed");
        let key = (self.host.profile.clone(), proposal.plan.recipe.clone());
        self.advised.retain(|_, until| *until > now);
        if self.advised.insert(key, now.after_ms(ADVICE_INTERVAL_MS)).is_some() {
            return why;
        }
        let mut decision = self.log.decide(&self.host, proposal);
        decision.verdict = Verdict::Advised;
        decision.before = self.host.score.value;
        decision.closed = Some(self.log.wall);
        "advised: the mode is advise, nothing was changed".clone_into(&mut decision.outcome);
        self.chooser.decided(now);
        self.log.effects.push(Effect::Record(decision));
        why
    }

    /// Starts a trial, or returns why it has to wait.
    fn start_trial(&mut self, proposal: &Proposal) -> Result<(), &'static str> {
        let host = &self.host;
        let unknown = "is not known to this version";
        let family = self.families.named(proposal.plan.family).ok_or(unknown)?.spec();
        let affects = family.tried().ok_or(unknown)?.affected_guests(host, &proposal.plan);
        if self.trials.affect_any(&affects) {
            return Err("waits for the end of another trial");
        }
        let trial = &host.config.trial;
        let start = host
            .now
            .before_ms(trial.before_max_ms)
            .max(stable_since(host))
            .max(self.assessment.profile_since);
        let before = Baseline::measure(host, &self.assessment, start, &affects);
        if before.ticks.len() < 2 || host.now.ms_since(start) < trial.before_ms {
            return Err("waits until there is enough to compare with");
        }
        let restores_floors = self.chooser.restores_floors(proposal, host);
        let undoes = proposal.plan.undoes;
        // Once the baseline has its maximum length, waiting cannot reduce the noise, so try anyway.
        let after_ticks = (trial.after_max_ms / host.tick_ms()) as usize;
        let confidence = trial.confidence_pct / 100.0;
        let [samples, _] = adjust_for_transients(&before.ticks, &[]);
        // Its own guest has to gain, too. A busy libvirt reports that guest's I/O only every few ticks.
        let id = proposal.plan.beneficiary;
        let speeds = proposal.prediction.score.term(id).zip(host.score.term(id));
        let own_gain = speeds.map_or(0.0, |(then, now)| then.speed / now.speed - 1.0).max(proposal.expected);
        let own = before.own_work(&self.assessment, id, host.now, host.now);
        let own_ticks = |own: &[f64]| after_ticks * own.len() / samples.len();
        let detectable = host.now.ms_since(start) >= trial.before_max_ms
            || (can_detect(&samples, proposal.expected, after_ticks, confidence)
                && own.is_none_or(|[own, _]| can_detect(&own, own_gain, own_ticks(&own), confidence)));
        if !restores_floors && !undoes && !detectable {
            return Err("waits until its gain could be told from the noise");
        }
        let decision = self.log.decide(host, proposal);
        let trial = Trial::new(decision, family, affects, before, host.now);
        self.open(Trial { undoes, restores_floors, ..trial });
        Ok(())
    }

    pub(super) fn open(&mut self, trial: Trial) {
        self.log.effects.push(Effect::Record(trial.decision.clone()));
        self.chooser.decided(self.host.now);
        self.ledger.start(&mut self.host, &trial.decision.changes);
        self.trials.open.push(trial);
    }

    /// One sentence on why nothing is done about a guest's bottleneck; `None` if it has none or a trial for it is open.
    pub fn why_nothing(&self, guest: GuestId) -> Option<String> {
        let guest = self.host.guests.get(&guest).filter(|guest| self.host.is_present(guest))?;
        let bottleneck = guest.finding.bottleneck;
        let is_known = !matches!(bottleneck, Bottleneck::None | Bottleneck::Unknown);
        let is_helped = self.trials.open.iter().any(|trial| trial.decision.guest == guest.id);
        if !guest.finding.role.is_active() || !is_known || is_helped {
            return None;
        }
        let more = if guest.knobs.holds_any() { "Nothing more" } else { "Nothing" };
        let (cause, why) = (cause(&self.host, guest, bottleneck), self.explain_inaction(guest));
        Some(format!("{more} is done for {}, which {cause}: {why}.", guest.name))
    }

    fn explain_inaction(&self, guest: &Guest) -> String {
        let host = &self.host;
        let bottleneck = guest.finding.bottleneck;
        let families: Vec<&dyn Family> =
            self.families.0.iter().filter(|family| family.addresses(guest)).copied().collect();
        let blocked: Vec<String> =
            families.iter().filter_map(|family| family.why_blocked(host, guest)).collect();
        if let [first, ..] = &blocked[..]
            && blocked.len() == families.len()
            && blocked.iter().all(|why| why == first)
        {
            return format!("it is left alone ({first})");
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
            Bottleneck::Quota | Bottleneck::DiskLimit => "that limit is not Trimtab's to lift".to_owned(),
            Bottleneck::PinnedIn => "it is its admin who has pinned it".to_owned(),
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
        if let Some(why) = family.why_blocked(&self.host, guest) {
            return Some(Rejection::Because(format!("is off for it ({why})")));
        }
        if !spec.modes.contains(&self.host.config.mode) {
            return Some(Rejection::Because(format!(
                "changes nothing in the mode {}",
                self.host.config.mode
            )));
        }
        if let Some(open) = self.trials.open.iter().find(|t| t.family.resource == spec.resource) {
            return Some(Rejection::Because(format!("waits for the end of decision {}", open.decision.id)));
        }
        let now = self.host.score.term(guest.id).map_or(0.0, |term| term.speed);
        let helps = |(proposal, _): &&(Proposal, Rejection)| {
            let Proposal { plan, prediction, .. } = proposal;
            let then = prediction.score.term(guest.id).map_or(0.0, |term| term.speed);
            plan.family == spec.name
                && !plan.undoes
                && (plan.beneficiary == guest.id || then >= now + MIN_SPEEDUP)
        };
        let rejected = self.rejected.iter().filter(helps);
        let (_, why) = rejected.max_by(|(a, _), (b, _)| a.expected.total_cmp(&b.expected))?;
        Some(why.clone())
    }
}
