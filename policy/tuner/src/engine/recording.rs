//! What a recording holds, and how it is taken from a running engine.
//!
//! A finding depends on more than the samples: on the engine's history and habits, and on what it has done to the
//! guests. So a recording opens with that [`State`], and each tick carries the engine's [`Control`] as a fact. A later
//! version, which would have decided otherwise, can then still assess every tick.
//!
//! These types are stored by field name for good: a field may be added, with a default, but never renamed.

use super::{Engine, Tick};
use crate::config::PolicyConfig;
use crate::decision::{Decision, Effect};
use crate::host::{Guest, Host};
use crate::identify::habits::Habits;
use crate::identify::{Bottleneck, GuestRole};
use crate::observe::Observer;
use crate::reconcile::Knobs;
use crate::rules::RuleSettings;
use crate::sample::{GuestSample, Sample};
use crate::supervise::Chooser;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, MonoNs};

/// One entry of a recording.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Entry {
    /// The configuration and the mode from here on.
    Config(Box<PolicyConfig>),
    /// What the engine remembered when the recording began.
    State(Box<State>),
    /// What it has learned of its recipes, and how long it has to wait. Repeated after each decision.
    Lessons(Box<Lessons>),
    /// One sample, and what the engine made of it.
    Tick(Box<RecordedTick>),
    /// A decision was made, or got its verdict.
    Decision(Box<Decision>),
}

/// The engine's memory of earlier samples.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    pub(super) host: Host,
    pub(super) assessment: Observer,
    pub(super) habits: Habits,
    pub(super) habits_at: (MonoNs, MonoNs),
}

impl State {
    /// The host and its guests.
    pub fn host(&self) -> &Host {
        &self.host
    }
}

/// The history on which the choice of the next trial depends.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lessons(pub(super) Chooser);

/// One tick of a recording.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordedTick {
    /// What was sensed.
    pub sample: Sample,
    /// What the engine had done to the guests when it assessed them.
    pub control: Control,
    /// What it found.
    pub found: BTreeMap<GuestId, Found>,
}

/// The results of the engine's own actions, which no sample shows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Control {
    /// The engine's time, which is after the sample's if a write ended while the sample waited for libvirt.
    pub(super) now: MonoNs,
    /// Whether a trial or a check was open, or knobs were being written.
    pub(super) is_trying: bool,
    /// Until when the samples show the work of setting the last quota.
    pub(super) busy_until: MonoNs,
    pub(super) service_cpus: CpuSet,
    pub(super) guests: BTreeMap<GuestId, GuestControl>,
}

impl Control {
    /// For a sample that no engine has acted on. The guests' metadata says which of their knobs a daemon holds.
    pub fn read_only(sample: &Sample) -> Self {
        let of = |(id, guest): (&GuestId, &GuestSample)| {
            let knobs = Knobs::recorded(guest.knobs.as_ref()?, &guest.holdings.clone().unwrap_or_default());
            Some((*id, GuestControl { knobs, ..GuestControl::default() }))
        };
        Self { guests: sample.guests.iter().filter_map(of).collect(), ..Self::default() }
    }
}

/// The fields of a [`Guest`] that follow from actions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GuestControl {
    pub(super) knobs: Knobs,
    pub(super) stable_since: MonoNs,
    pub(super) hands_off_until: MonoNs,
    pub(super) from_rules: RuleSettings,
    pub(super) is_owed: bool,
    pub(super) is_node: bool,
    pub(super) takes_turns: bool,
}

/// The conclusions of a guest's finding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Found {
    /// What it does.
    pub role: GuestRole,
    /// Where it loses time.
    pub bottleneck: Bottleneck,
    /// Its speed relative to running alone; absent unless active.
    pub speed: Option<f64>,
}

impl Found {
    /// Whether both say the same, but for rounding that differs between processors.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let same_speed = match (self.speed, other.speed) {
            (Some(one), Some(other)) => (one - other).abs() < 1e-9,
            (one, other) => one == other,
        };
        (self.role, self.bottleneck) == (other.role, other.bottleneck) && same_speed
    }
}

/// The findings of the last sample.
pub(super) fn found(host: &Host) -> BTreeMap<GuestId, Found> {
    let of = |Guest { id, finding, .. }: &Guest| {
        (*id, Found { role: finding.role, bottleneck: finding.bottleneck, speed: finding.speed })
    };
    host.present().map(of).collect()
}

/// Turns what an engine sees and does into entries.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    /// The configuration of the last entry.
    config: Option<PolicyConfig>,
    has_decided: bool,
}

impl Recorder {
    /// The first entries of a recording that begins after the engine's last sample.
    pub fn opening(engine: &Engine) -> [Entry; 3] {
        let state = State {
            host: engine.core.host.clone(),
            assessment: engine.core.observer.clone(),
            habits: engine.habits.habits.clone(),
            habits_at: engine.habits.at,
        };
        [
            Entry::Config(Box::new(engine.core.host.config.clone())),
            Entry::State(Box::new(state)),
            lessons(engine),
        ]
    }

    /// Passes a sample to the engine, as [`Engine::observe`] does, and returns its entries as well.
    pub fn observe(&mut self, engine: &mut Engine, sample: Sample) -> (Tick, Vec<Entry>) {
        let mut entries = Vec::new();
        if self.config.as_ref() != Some(&engine.core.host.config) {
            self.config = Some(engine.core.host.config.clone());
            entries.push(Entry::Config(Box::new(engine.core.host.config.clone())));
        }
        if std::mem::take(&mut self.has_decided) {
            entries.push(lessons(engine));
        }
        let mut seen = None;
        let tick = engine.observe_with(sample.clone(), |engine| seen = Some(control(engine)));
        let recorded = seen.map(|control| RecordedTick { sample, control, found: found(&engine.core.host) });
        entries.extend(recorded.map(|recorded| Entry::Tick(Box::new(recorded))));
        (tick, entries)
    }

    /// The entries for effects that the engine has returned, from whichever call.
    pub fn note(&mut self, effects: &[Effect]) -> Vec<Entry> {
        self.has_decided |= effects.iter().any(|it| matches!(it, Effect::Record(_) | Effect::Learn(_)));
        let entry = |effect: &Effect| match effect {
            Effect::Record(decision) => Some(Entry::Decision(Box::new(decision.clone()))),
            _ => None,
        };
        effects.iter().filter_map(entry).collect()
    }
}

fn lessons(engine: &Engine) -> Entry {
    Entry::Lessons(Box::new(Lessons(engine.core.chooser.clone())))
}

fn control(engine: &Engine) -> Control {
    let host = &engine.core.host;
    let of = |guest: &Guest| GuestControl {
        knobs: guest.knobs.clone(),
        stable_since: guest.stable_since,
        hands_off_until: guest.hands_off_until,
        from_rules: guest.from_rules.clone(),
        is_owed: guest.is_owed,
        is_node: guest.is_node,
        takes_turns: guest.takes_turns,
    };
    Control {
        now: host.now,
        is_trying: !engine.supervisor.is_quiet(host),
        busy_until: engine.core.observer.busy_until,
        service_cpus: host.service_cpus.clone(),
        guests: host.guests.values().map(|guest| (guest.id, of(guest))).collect(),
    }
}
