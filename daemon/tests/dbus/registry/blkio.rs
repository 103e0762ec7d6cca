//! The policy half of the example family: block I/O weights.

use trimtab_tuner::family::{Family, Kind, Plan, Spec, Tried, Undo, neediest, step};
use trimtab_tuner::host::{Guest, Host};
use trimtab_tuner::knob::{Knob, KnobValue, Name};

pub(super) const WEIGHT: Knob = Name::new("blkio.weight");

static SPEC: Spec = Spec::new("blkio", "disk", Undo::AtEveryExit, Kind::Tried(&Blkio));

pub(super) struct Blkio;

impl Family for Blkio {
    fn spec(&self) -> &'static Spec {
        &SPEC
    }

    fn owns(&self, knob: Knob) -> bool {
        knob == WEIGHT
    }

    fn addresses(&self, guest: &Guest) -> bool {
        guest.name == "g0"
    }
}

impl Tried for Blkio {
    fn plans(&self, host: &Host) -> Vec<Plan> {
        let candidates =
            host.present().filter(|guest| host.may_tune(guest, SPEC.name) && self.addresses(guest));
        let plan = |guest: &Guest| {
            let steps = vec![step(guest, WEIGHT, KnobValue::Number(800))?];
            Some(Plan::new(&SPEC, "blkio-heavier", guest.id, steps, "a heavier weight".to_owned()))
        };
        neediest(candidates).and_then(plan).into_iter().collect()
    }

    /// The CPU model knows nothing about this knob.
    fn expected_gain(&self, _: &Host, _: &Plan, _: f64) -> f64 {
        0.2
    }
}
