//! A reconciler with one mock guest, whose knobs are told as `cpu.shares=1024 cpu.quota=-1`.

use super::setting::{id, value};
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_tuner::control::Families;
use trimtab_tuner::decision::{Batch, Holdings, Outcome, Step};
use trimtab_tuner::host::Guest;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::reconcile::{Access, Knobs, Lifetime, Owner, Reading, Reconciler, Wanted, Wish};

pub(crate) fn values(text: &str) -> BTreeMap<Knob, KnobValue> {
    let pairs = text.split_whitespace().map(|word| word.split_once('=').unwrap());
    pairs.map(|(knob, text)| (Knob::new(knob), value(Knob::new(knob), text))).collect()
}

/// Adds the wishes of one decision of a family.
pub(crate) fn wish(wanted: &mut Wanted, guest: GuestId, family: &str, rank: u64, of: (Lifetime, &str)) {
    let (owner, (lifetime, text)) = (Owner { family: family.parse().unwrap(), decision: Some(rank) }, of);
    for (knob, value) in values(text) {
        wanted.add(guest, knob, Wish { value, rank, owner, lifetime });
    }
}

/// What goes wrong with the write of a knob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Refused,
    /// It is neither carried out nor answered.
    Lost,
    /// It is carried out, but not answered.
    Unanswered,
}

#[derive(Default)]
pub(crate) struct Rig {
    pub(crate) reconciler: Reconciler,
    pub(crate) guests: BTreeMap<GuestId, Guest>,
    /// The values that the guest really has.
    pub(crate) live: BTreeMap<Knob, KnobValue>,
    /// The record in its metadata.
    pub(crate) record: Holdings,
    pub(crate) now: MonoNs,
    wanted: Wanted,
}

impl Rig {
    /// An untouched guest that has been read.
    pub(crate) fn new(text: &str) -> Self {
        let mut rig = Self::unread(values(text), Holdings::default());
        assert!(rig.read().is_empty());
        rig
    }

    /// A guest as a new daemon finds it.
    pub(crate) fn unread(live: BTreeMap<Knob, KnobValue>, record: Holdings) -> Self {
        let mut guest = Guest { id: id("g"), name: "g".to_owned(), ..Guest::default() };
        guest.knobs.set_access(Access::Full);
        Self { guests: [(guest.id, guest)].into(), live, record, ..Self::default() }
    }

    pub(crate) fn knobs(&mut self) -> &mut Knobs {
        &mut self.guests.get_mut(&id("g")).unwrap().knobs
    }

    /// Wants the values of these decisions of a family, oldest first, and nothing else.
    pub(crate) fn want(&mut self, family: &str, decisions: &[(Lifetime, &str)]) {
        self.wanted = Wanted::default();
        for (rank, decision) in (1..).zip(decisions) {
            wish(&mut self.wanted, id("g"), family, rank, *decision);
        }
    }

    pub(crate) fn want_nothing(&mut self) {
        self.wanted = Wanted::default();
    }

    /// Somebody else changes these settings.
    pub(crate) fn change(&mut self, text: &str) {
        self.live.extend(values(text));
    }

    /// Reads the guest, and tells the changes of others.
    pub(crate) fn read(&mut self) -> Vec<String> {
        let reading = Reading {
            values: &self.live,
            record: Some(&self.record),
            same: &|_, one, other| one == other,
            is_of_device: &|knob| Families::default().is_of_device(knob),
        };
        let knobs = &mut self.guests.get_mut(&id("g")).unwrap().knobs;
        self.reconciler.read(id("g"), knobs, reading).iter().map(ToString::to_string).collect()
    }

    pub(crate) fn begin(&mut self) -> Option<Batch> {
        self.reconciler.want(&mut self.guests, &self.wanted);
        self.reconciler.next_batches(&mut self.guests, self.now).pop()
    }

    /// Carries out batches until none is ready, and tells the writes that were tried.
    pub(crate) fn write(&mut self) -> String {
        self.write_with(&[])
    }

    /// The same, while writes to these knobs fail.
    pub(crate) fn write_with(&mut self, faults: &[(Knob, Fault)]) -> String {
        let mut tried = Vec::new();
        for _ in 0..10 {
            let Some(batch) = self.begin() else { return tried.join(" ") };
            self.record = batch.save.clone().unwrap_or_else(|| self.record.clone());
            let (mut outcomes, mut done) = (Vec::new(), Vec::new());
            for step in &batch.steps {
                let outcome = if batch.needs.get(&step.knob).is_some_and(|first| !done.contains(first)) {
                    Outcome::Refused("an earlier write failed".to_owned())
                } else {
                    tried.push(format!("{}={}", step.knob, step.to));
                    self.apply(
                        step,
                        faults.iter().find(|(knob, _)| *knob == step.knob).map(|(_, fault)| *fault),
                    )
                };
                done.extend(outcome.failure().is_none().then_some(step.knob));
                outcomes.push(outcome);
            }
            self.reconciler.written(&mut self.guests, self.now, &batch, true, &outcomes);
        }
        unreachable!("the batches do not end: {tried:?}")
    }

    /// Like the actuator, it writes only over the value that the step starts from.
    fn apply(&mut self, step: &Step, fault: Option<Fault>) -> Outcome {
        let entry = &self.record.knobs[&step.knob];
        let named = [&entry.set].into_iter().chain(&entry.restore_to).chain(&entry.or).collect::<Vec<_>>();
        assert!(named.contains(&&step.from) && named.contains(&&step.to), "{step} is not in {entry:?}");
        let live = self.live.get_mut(&step.knob).unwrap();
        match fault {
            Some(Fault::Refused) => Outcome::Refused("no".to_owned()),
            Some(Fault::Lost) => Outcome::Unknown("no answer".to_owned()),
            None if *live == step.to => Outcome::AlreadySo,
            _ if *live != step.from && *live != step.to => Outcome::Refused("another value".to_owned()),
            _ => {
                live.clone_from(&step.to);
                fault.map_or(Outcome::Done, |_| Outcome::Unknown("no answer".to_owned()))
            }
        }
    }

    /// Lets any back-off pass.
    pub(crate) fn wait(&mut self) {
        self.now = self.now.after_ms(3_600_000);
    }

    /// Whether the guest has just these values, and no trace of Trimtab.
    pub(crate) fn is_clean(&mut self, text: &str) -> bool {
        self.live == values(text) && self.record.is_empty() && !self.knobs().holds_any()
    }
}
