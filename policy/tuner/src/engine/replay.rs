//! Runs a recording through an engine, which assesses every tick and says what it would try in the mode `enforce`.
//!
//! The samples cannot show what such a trial would have brought, so it is dropped as soon as it has begun.

use super::recording::{Control, Found, Lessons, State, found};
use super::{Engine, Start};
use crate::config::PolicyConfig;
use crate::control::{Kind, Proof};
use crate::decision::{Decision, Effect, Verdict};
use crate::host::Host;
use crate::reconcile::Access;
use crate::rules::Rules;
use crate::sample::Sample;
use std::collections::BTreeMap;
use trimtab_base::mode::Mode;
use trimtab_base::units::{GuestId, MonoNs};

/// Since no trial changes the load, the same one comes up again and again. It is reported once in this time.
const REPEAT_MS: u64 = 600_000;

/// What a replay made of one tick.
#[derive(Clone, Debug, Default)]
pub struct Replayed {
    /// The finding of each guest.
    pub found: BTreeMap<GuestId, Found>,
    /// The trials that would begin, with the verdict `advised`.
    pub would_try: Vec<Decision>,
}

/// An engine that follows a recording.
pub struct Replay {
    engine: Engine,
    /// Whether the engine's rules apply, rather than what the recorded engine's rules had set.
    has_own_rules: bool,
    /// When each recipe was last reported, by workload profile.
    reported: BTreeMap<(String, String), MonoNs>,
}

impl Default for Replay {
    fn default() -> Self {
        let config = PolicyConfig { mode: Mode::Enforce, ..PolicyConfig::default() };
        let engine = Engine::new(Start { config, ..Start::default() });
        Self { engine, has_own_rules: false, reported: BTreeMap::new() }
    }
}

impl Replay {
    /// Sets the configuration, which must be valid, apart from its mode. Without `rules`, guests get what the recorded
    /// engine's rules gave them.
    pub fn configure(&mut self, config: PolicyConfig, rules: Option<Rules>) {
        self.engine.core.host.config = PolicyConfig { mode: Mode::Enforce, ..config };
        self.has_own_rules = rules.is_some();
        self.engine.set_rules(rules.unwrap_or_default());
    }

    /// Takes over what the recorded engine remembered. Without it, the first findings take a window to settle.
    pub fn resume(&mut self, state: State) {
        let engine = &mut self.engine;
        engine.core.host = Host { config: engine.core.host.config.clone(), ..state.host };
        (engine.core.observer, engine.habits.habits, engine.habits.at) =
            (state.assessment, state.habits, state.habits_at);
    }

    /// Takes over what the recorded engine had learned.
    pub fn learn(&mut self, lessons: Lessons) {
        (self.engine.core.chooser, self.engine.stored_lessons) = (lessons.0, None);
    }

    /// Assesses one tick; `None` if it is not newer than the last.
    pub fn tick(&mut self, mut sample: Sample, control: Control) -> Option<Replayed> {
        if self.engine.core.observer.last().is_some_and(|last| sample.at <= last) {
            return None;
        }
        // `control` has them, as the recorded engine took them.
        sample.guests.values_mut().for_each(|guest| guest.knobs = None);
        self.engine.follow(&sample);
        let is_trying = control.is_trying;
        self.impose(control);
        let engine = &mut self.engine;
        let rates = engine.assess(sample, is_trying, self.has_own_rules);
        if !is_trying {
            // The others would only miss their decisions, of which a replay has none.
            let computes = |kind: &Kind| matches!(kind.spec.proof, Proof::Computed(_));
            engine.supervisor.follow_controllers(&mut engine.core, &rates, computes);
            engine.supervisor.decide(&mut engine.core);
        }
        Some(Replayed { would_try: self.drop_trials(), found: found(&self.engine.core.host) })
    }

    fn impose(&mut self, control: Control) {
        self.engine.core.observer.busy_until = control.busy_until;
        let host = &mut self.engine.core.host;
        (host.now, host.service_cpus) = (host.now.max(control.now), control.service_cpus);
        for (id, recorded) in control.guests {
            let Some(guest) = host.guests.get_mut(&id) else { continue };
            (guest.knobs, guest.is_owed) = (recorded.knobs, recorded.is_owed);
            // No write is ever made, so none may hold a trial back.
            guest.knobs.set_access(Access::None);
            (guest.is_node, guest.takes_turns) = (recorded.is_node, recorded.takes_turns);
            (guest.stable_since, guest.hands_off_until) = (recorded.stable_since, recorded.hands_off_until);
            if !self.has_own_rules {
                guest.from_rules = recorded.from_rules;
            }
        }
    }

    /// Ends the trials that have just begun, and returns those that were not reported lately.
    fn drop_trials(&mut self) -> Vec<Decision> {
        let engine = &mut self.engine;
        engine.supervisor.forget_decisions();
        let (now, PolicyConfig { trial, arbiter, .. }) = (engine.core.host.now, &engine.core.host.config);
        self.reported.retain(|_, at| now.ms_since(*at) < REPEAT_MS);
        let mut new = Vec::new();
        for effect in std::mem::take(&mut engine.core.log.effects) {
            let Effect::Record(decision) = effect else { continue };
            engine.core.chooser.closed(now, 2 * (trial.settle_ms + trial.after_ms) + arbiter.cool_down_ms);
            let key = (decision.profile.clone(), decision.recipe.clone());
            if *self.reported.entry(key).or_insert(now) == now {
                new.push(Decision { verdict: Verdict::Advised, ..decision });
            }
        }
        new
    }

    /// The engine after the last tick.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// The host and its guests after the last tick.
    pub fn host(&self) -> &Host {
        &self.engine.core.host
    }

    /// Why nothing would be done about a guest's bottleneck after the last tick.
    pub fn why_nothing(&self, guest: GuestId) -> Option<String> {
        self.engine.why_nothing(guest)
    }
}
