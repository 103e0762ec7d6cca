//! The reconciler by itself, for one guest: it puts back what the guest's record names, without samples or controllers.

use crate::control::Families;
use crate::decision::{Batch, Outcome};
use crate::holdings::Holdings;
use crate::knob::{Knob, KnobValue};
use crate::reconcile::{
    Access, ForeignChange, HasKnobs, Knobs, Lifetime, Owner, Reading, Reconciler, Wanted, Wish,
};
use std::collections::BTreeMap;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};

struct Named(String, Knobs);

impl HasKnobs for Named {
    fn name(&self) -> &str {
        &self.0
    }
    fn knobs(&self) -> &Knobs {
        &self.1
    }
    fn knobs_mut(&mut self) -> &mut Knobs {
        &mut self.1
    }
}

/// One guest on its way back to its originals.
pub struct Restoration {
    families: Families,
    usable: CpuSet,
    keeps_lasting: bool,
    reconciler: Reconciler,
    guest: BTreeMap<GuestId, Named>,
}

impl Restoration {
    /// With `keeps_lasting`, the values that may outlive a daemon stay.
    pub fn new(id: GuestId, name: &str, families: Families, usable: CpuSet, keeps_lasting: bool) -> Self {
        let mut reconciler = Reconciler::default();
        reconciler.set_cpus(usable.clone());
        let guest = [(id, Named(name.to_owned(), Knobs::default()))].into();
        Self { families, usable, keeps_lasting, reconciler, guest }
    }

    /// Takes in the guest's values and its record. Returns the changes that someone else has made, which become overrides so that the
    /// next daemon respects them too.
    pub fn read(
        &mut self,
        values: &BTreeMap<Knob, KnobValue>,
        record: &Holdings,
        wall: UnixMs,
    ) -> Vec<ForeignChange> {
        let Self { families, usable, reconciler, .. } = self;
        let Some((&id, Named(_, knobs))) = self.guest.iter_mut().next() else { return Vec::new() };
        let same = &|knob, one: &KnobValue, other: &KnobValue| families.same(knob, one, other, usable);
        let reading =
            Reading { values, record: Some(record), same, is_of_device: &|knob| families.is_of_device(knob) };
        let changes = reconciler.read(id, knobs, reading);
        for (change, family) in changes.iter().filter_map(|change| Some((change, families.of(change.knob)?)))
        {
            reconciler.record_override(id, knobs, family.name, change.to_string(), wall);
        }
        changes
    }

    /// The next batch; `None` if there is nothing more to write. Knobs that only a newer version knows stay as they are.
    pub fn next_batch(&mut self) -> Option<Batch> {
        let (&id, Named(_, knobs)) = self.guest.iter_mut().next()?;
        let unknown = knobs.all_held().filter(|(knob, _)| self.families.of(**knob).is_none());
        let lasting = self.families.lasting(knobs).filter(|_| self.keeps_lasting);
        let mut wanted = Wanted::default();
        for (knob, value) in lasting.chain(unknown.map(|(knob, held)| (*knob, held.lasting()))) {
            let owner =
                Owner { family: self.families.of(knob).map_or(knob, |family| family.name), decision: None };
            wanted.add(id, knob, Wish { value: value.clone(), rank: 1, owner, lifetime: Lifetime::Lasting });
        }
        knobs.set_access(Access::Full);
        knobs.retry_now();
        self.reconciler.want(&mut self.guest, &wanted);
        self.reconciler.next_batches(&mut self.guest, MonoNs(0)).pop()
    }

    /// Takes in the result of that batch.
    pub fn written(&mut self, batch: &Batch, saved: bool, outcomes: &[Outcome]) {
        self.reconciler.written(&mut self.guest, MonoNs(0), batch, saved, outcomes);
    }
}
