//! Simulates hosts by their steady state, since stepping a scheduler through hours or 128 CPUs would take too long.
//!
//! It follows Linux and the hardware, and uses nothing of the tuner's model. docs/internals/algorithms/simulator.md
//! describes it, and has the source of each constant.

mod cells;
mod constants;
mod counters;
mod fair;
mod period;
mod phases;
mod share;
mod steady;
mod tenant;
mod truth;

pub(crate) use constants::{Constants, Traits};
pub(crate) use phases::{Changes, Phases};
pub(crate) use truth::Truth;

use super::{Guest, Host};
use counters::Noise;
use share::Steady;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use steady::requests;
use tenant::{Setting, Tenant};

/// What a guest has only on a host that is simulated by its steady state.
#[derive(Default)]
pub(crate) struct Program {
    pub(crate) traits: Traits,
    /// Changes its load as time passes.
    pub(crate) phases: Option<Phases>,
    /// The part of the time in which a burner or a writer pauses of its own accord.
    pub(crate) pauses: f64,
    /// The vCPUs on which a burner or a job runs nothing.
    pub(crate) idle_vcpus: u32,
    /// Makes a writer a service, whose clients send so many requests a second. Its speed is its latency alone over its latency.
    pub(crate) clients_per_s: Option<f64>,
    /// The figure that its application reports for a second, given its true speed and its CPU time.
    pub(crate) reports: Option<fn(f64, f64) -> f64>,
    pub(crate) figure: Option<f64>,
    /// What it has really done.
    pub(crate) truth: Truth,
    /// The bytes that it has sent to the network.
    pub(crate) sent: u64,
    /// Its knobs in its first second, which count as untouched.
    untouched: Option<Setting>,
    noise: Noise,
}

/// The constants of a host, and its steady states under the present loads.
pub(crate) struct Large {
    constants: Constants,
    /// The keys of the present loads and knobs.
    keys: (u64, u64),
    /// By the key of the knobs.
    states: BTreeMap<u64, Steady>,
    untouched: Steady,
    /// The speed to which each guest is entitled.
    entitled: Vec<f64>,
}

impl Large {
    /// A typical host with little noise. `unlucky` is [`Constants::unlucky`].
    pub(crate) fn new(unlucky: f64, has_pmu: bool) -> Self {
        Self::with(Constants { unlucky, has_pmu, ..Constants::default() })
    }

    pub(crate) fn with(constants: Constants) -> Self {
        Self {
            constants,
            keys: (0, 0),
            states: BTreeMap::new(),
            untouched: Steady::default(),
            entitled: Vec::new(),
        }
    }

    /// The requests a second of a writer that runs alone and never pauses.
    pub(crate) fn requests_alone(guest: &Guest) -> f64 {
        1.0 / (requests::cpu_s(guest) + requests::device_s(guest))
    }

    /// Lets one second pass.
    pub(crate) fn second(&mut self, host: &mut Host) {
        host.guests.values_mut().for_each(phases::advance);
        let keys = keys(host);
        let earlier = std::mem::replace(&mut self.keys, keys);
        if keys != earlier {
            host.apply_knobs();
            host.guests.values_mut().for_each(tenant::obey_affinities);
            if keys.0 != earlier.0 {
                self.take_loads(host, keys.1);
            }
        }
        self.states.entry(keys.1).or_insert_with(|| {
            let settings: Vec<Setting> = host.guests.values().map(Setting::of).collect();
            period::steady(host, &self.constants, &Tenant::all(host, &settings))
        });
        let is_turned = keys.0 == earlier.0 && keys.1 != earlier.1;
        let turning =
            is_turned.then(|| self.states[&keys.1].after(&self.states[&earlier.1], self.constants.lag));
        let steady = turning.as_ref().unwrap_or(&self.states[&keys.1]);
        counters::add_noise(host, &self.constants);
        truth::count(host, steady, &self.untouched, &self.entitled);
        counters::count(host, &self.constants, steady);
        host.skip_second();
    }

    /// Forgets the states of the former loads, and computes what the new ones would get untouched.
    fn take_loads(&mut self, host: &mut Host, knobs: u64) {
        for guest in host.guests.values_mut().filter(|guest| guest.program.untouched.is_none()) {
            guest.program.untouched = Some(Setting::of(guest));
        }
        let settings = || host.guests.values().filter_map(|guest| guest.program.untouched.as_ref());
        let tenants = Tenant::all(host, settings());
        self.untouched = period::steady(host, &self.constants, &tenants);
        self.entitled = truth::entitled(host, &tenants, &self.untouched);
        self.states.clear();
        if host.guests.values().zip(settings()).all(|(guest, setting)| Setting::of(guest) == *setting) {
            self.states.insert(knobs, self.untouched.clone());
        }
    }
}

/// Hashes of all that a steady state depends on: the loads, and the knobs.
fn keys(host: &Host) -> (u64, u64) {
    let (mut loads, mut knobs) = (DefaultHasher::new(), DefaultHasher::new());
    (host.topology.cpus.len(), host.shared_disk.map(f64::to_bits)).hash(&mut loads);
    for guest in host.guests.values() {
        let Traits { sensitivity, pressure, confined, .. } = guest.program.traits;
        let numbers = [guest.cost, guest.device, guest.program.pauses, sensitivity, pressure, confined];
        (guest.pid, guest.load as u8, numbers.map(f64::to_bits), &guest.memory, guest.card).hash(&mut loads);
        guest.quota.map(f64::to_bits).hash(&mut knobs);
        guest.knobs.values().for_each(|value| value.hash(&mut knobs));
    }
    (loads.finish(), knobs.finish())
}
