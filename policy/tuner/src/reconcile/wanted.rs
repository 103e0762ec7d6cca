//! Merges all wishes for knobs into one target for each.
//!
//! A rule goes before any decision, and among decisions the newest wish wins. The admin's own changes go before both, which is why nobody
//! may wish for a knob of a family that the admin has taken over.

use crate::decision::DecisionId;
use crate::knob::{FamilyName, Knob, KnobValue};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

/// Who wants a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The family of the controller, which need not be that of the knob.
    pub family: FamilyName,
    /// `None` if the value belongs to no decision of this host.
    pub decision: Option<DecisionId>,
}

/// How long a wish lasts unless it is withdrawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// For a block of a trial or check.
    Block,
    /// Until the daemon exits.
    Daemon,
    /// Beyond a restart of the daemon.
    Lasting,
}

/// A value that a decision wants for a knob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    /// The value.
    pub value: KnobValue,
    /// Counts up from 1 with each new wish.
    pub rank: u64,
    /// Who wants it.
    pub owner: Owner,
    /// For how long.
    pub lifetime: Lifetime,
}

/// What is wanted for one knob. The default is its original.
#[derive(Clone, Debug, Default)]
pub(super) struct Target {
    /// `None` for the original.
    pub(super) value: Option<KnobValue>,
    pub(super) rank: u64,
    /// `None` for a rule.
    pub(super) owner: Option<Owner>,
    /// Whether it is a kept decision's.
    pub(super) is_kept: bool,
    /// The rank and the value of the newest wish that outlasts the daemon.
    pub(super) lasting: Option<(u64, KnobValue)>,
}

/// The targets of all knobs that are not to have their originals, or that some decision has a claim on.
#[derive(Clone, Debug, Default)]
pub struct Wanted(BTreeMap<GuestId, BTreeMap<Knob, Target>>);

impl Wanted {
    fn target(&mut self, guest: GuestId, knob: Knob) -> &mut Target {
        self.0.entry(guest).or_default().entry(knob).or_default()
    }

    /// Adds a decision's wish.
    pub fn add(&mut self, guest: GuestId, knob: Knob, wish: Wish) {
        let target = self.target(guest, knob);
        let is_newest = target.lasting.as_ref().is_none_or(|(rank, _)| *rank < wish.rank);
        if wish.lifetime == Lifetime::Lasting && is_newest {
            target.lasting = Some((wish.rank, wish.value.clone()));
        }
        if wish.rank > target.rank {
            (target.value, target.rank, target.owner) = (Some(wish.value), wish.rank, Some(wish.owner));
            target.is_kept = wish.lifetime != Lifetime::Block;
        }
    }

    /// Wants the original in place of all wishes so far, for a block of a check. A daemon that dies meanwhile leaves it there.
    pub(crate) fn lift(&mut self, guest: GuestId, knob: Knob) {
        let target = self.target(guest, knob);
        *target = Target { owner: target.owner, ..Target::default() };
    }

    /// Wants a rule's value in place of all wishes. It never outlasts the daemon.
    pub(crate) fn rule(&mut self, guest: GuestId, knob: Knob, value: KnobValue) {
        *self.target(guest, knob) = Target { value: Some(value), rank: u64::MAX, ..Target::default() };
    }

    pub(super) fn of(&self, guest: GuestId) -> &BTreeMap<Knob, Target> {
        static NONE: BTreeMap<Knob, Target> = BTreeMap::new();
        self.0.get(&guest).unwrap_or(&NONE)
    }
}
