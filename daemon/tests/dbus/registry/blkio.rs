//! The policy half of the example family: block I/O weights.

use trimtab_tuner::control::{Controller, Family, Gain, Plan, Proof, Resource, Spec, Undo, neediest, step};
use trimtab_tuner::host::{Guest, Host};
use trimtab_tuner::knob::{Knob, KnobValue, Name};

pub(super) const WEIGHT: Knob = Name::new("blkio.weight");

pub(super) static FAMILY: Family = Family {
    controllers: &[Spec::new::<Blkio>(Proof::Work)],
    owns: |knob| knob == WEIGHT,
    addresses: |guest| guest.name == "g0",
    ..Family::new("blkio", Resource::Cpu, Undo::AtEveryExit)
};

#[derive(Default)]
struct Blkio;

impl Controller for Blkio {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let candidates =
            host.present().filter(|guest| host.may_tune(guest, FAMILY.name) && (FAMILY.addresses)(guest));
        let plan = |guest: &Guest| {
            let steps = vec![step(guest, WEIGHT, KnobValue::Number(800))?];
            let plan =
                Plan::new(FAMILY.name, "blkio-heavier", guest.id, steps, "a heavier weight".to_owned());
            // The CPU model knows nothing about this knob.
            Some(plan.gaining(Gain::Estimated(0.2 * host.worth(guest.id))))
        };
        neediest(candidates).and_then(plan).into_iter().collect()
    }
}
