//! Simulates hosts by their steady state, since stepping a scheduler through hours or 128 CPUs would take too long.
//!
//! It follows Linux and the hardware, and uses nothing of the tuner's model. docs/internals/METHODS.md says what it leaves out, and
//! `constants.rs` has the source of each constant.

mod cells;
mod constants;
mod counters;
mod fair;
mod mask;
pub(crate) mod numa;
mod period;
mod phases;
mod share;
mod stalls;
mod steady;
mod tenant;
mod truth;

pub(crate) use constants::{Constants, Traits};
pub(crate) use phases::{Changes, Phases};
pub(crate) use truth::Truth;

use super::{Guest, Host, Load};
use counters::Noise;
use share::Steady;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use steady::requests;
use tenant::{Setting, Tenant};
use trimtab_base::topology::CpuSet;
use trimtab_tuner::stalls::Tail;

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
    /// The small packets that it sends each second whatever its speed, and their sum.
    pub(crate) packets_per_s: u64,
    pub(crate) packets: u64,
    /// Whether those answer requests. Otherwise they are log lines, which are only acknowledged.
    pub(crate) is_asked: bool,
    /// The tail of its waits in the last second, if anybody could mind it.
    pub(crate) tail: Option<Tail>,
    /// Others' turns stall it for this many more times their length at once, as if the kernel ran several in a row.
    pub(crate) turns_stall_longer: f64,
    /// The memory of each of its NUMA cells, if it has any, and the threads of each of its cores.
    pub(crate) cells: Vec<numa::Memory>,
    pub(crate) threads_per_core: Option<u32>,
    /// The node that each cell prefers, if its admin has named any.
    pub(crate) preferred: Vec<u32>,
    /// The memory of its cells, once pins have made the kernel move some.
    pub(crate) moved: Option<Vec<numa::Memory>>,
    /// The CPUs on which its threads run, which may be fewer than they are allowed.
    places: Vec<CpuSet>,
    /// Its knobs in its first second, which count as untouched.
    untouched: Option<Setting>,
    noise: Noise,
}

/// The constants of a host, and its steady states under the present loads.
pub(crate) struct Large {
    pub(crate) constants: Constants,
    /// The keys of the present loads and knobs.
    keys: (u64, u64),
    /// By the keys of the knobs and of the threads' places, and the present one of these.
    states: BTreeMap<(u64, u64), Steady>,
    state: (u64, u64),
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
            state: (0, 0),
            states: BTreeMap::new(),
            untouched: Steady::default(),
            entitled: Vec::new(),
        }
    }

    /// The requests a second of a writer that runs alone and never pauses.
    pub(crate) fn requests_alone(guest: &Guest) -> f64 {
        1.0 / (requests::cpu_s(guest) + requests::device_s(guest))
    }

    /// The speed of each guest under the present loads, without noise and with its first knobs.
    pub(crate) fn untouched_speeds(&self) -> Vec<f64> {
        self.untouched.guests.iter().map(|it| it.speed).collect()
    }

    /// Lets one second pass.
    pub(crate) fn second(&mut self, host: &mut Host) {
        host.guests.values_mut().for_each(phases::advance);
        numa::move_pages(host, &self.constants);
        let keys = keys(host);
        let (earlier, before) = (std::mem::replace(&mut self.keys, keys), self.state);
        if keys != earlier {
            host.apply_knobs();
            if keys.0 != earlier.0 {
                self.take_loads(host);
            }
            self.place_threads(host);
        }
        let now = &self.states[&self.state];
        let is_turned = keys.0 == earlier.0 && self.state != before;
        let turning = is_turned.then(|| now.after(&self.states[&before], self.constants.lag));
        let steady = turning.as_ref().unwrap_or(now);
        counters::add_noise(host, &self.constants);
        truth::count(host, &self.constants, steady, &self.untouched, &self.entitled);
        counters::count(host, &self.constants, steady);
        host.skip_second();
    }

    /// Forgets the states of the former loads, and computes what the new ones would get untouched. Threads lose their places.
    fn take_loads(&mut self, host: &mut Host) {
        let cpus = host.topology.cpus.len();
        let first = |guest: &mut Guest| {
            guest.program.places.clear();
            let now = Setting::of(guest, cpus);
            guest.program.untouched.get_or_insert(now).clone()
        };
        let mut settings: Vec<Setting> = host.guests.values_mut().map(first).collect();
        numa::settle(host, &self.constants, &mut settings, true);
        let tenants = Tenant::all(host, &settings);
        self.untouched = period::steady(host, &self.constants, &tenants);
        self.entitled = truth::entitled(host, &tenants, &self.untouched);
        self.states.clear();
    }

    /// Finds the state under the present knobs. A vCPU that never sleeps stays where it is when its pin is widened, unless threads
    /// then wait or share cores needlessly (Linux: `affine_move_task`).
    fn place_threads(&mut self, host: &mut Host) {
        let free: Vec<Setting> =
            host.guests.values().map(|it| Setting::of(it, host.topology.cpus.len())).collect();
        let mut settings = free.clone();
        for (guest, setting) in host.guests.values().zip(&mut settings) {
            let never_sleeps = guest.load != Load::Writer && guest.program.pauses == 0.0;
            for ((role, cpus), place) in setting.threads.iter_mut().zip(&guest.program.places) {
                if never_sleeps && !role.is_service() && place.is_subset(cpus) {
                    cpus.clone_from(place);
                }
            }
        }
        if self.enter(host, settings.clone()).is_unbalanced(host) && settings != free {
            self.enter(host, free);
        }
    }

    fn enter(&mut self, host: &mut Host, mut settings: Vec<Setting>) -> &Steady {
        let mut places = DefaultHasher::new();
        for (guest, setting) in host.guests.values_mut().zip(&settings) {
            guest.program.places = setting.threads.iter().map(|(_, cpus)| cpus.clone()).collect();
            guest.program.places.hash(&mut places);
        }
        numa::settle(host, &self.constants, &mut settings, false);
        host.guests.values_mut().zip(&settings).for_each(|(guest, it)| tenant::obey_affinities(guest, it));
        self.state = (self.keys.1, places.finish());
        let solve = || period::steady(host, &self.constants, &Tenant::all(host, &settings));
        self.states.entry(self.state).or_insert_with(solve)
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
        (guest.quota.map(f64::to_bits), &guest.program.moved).hash(&mut knobs);
        guest.knobs.values().for_each(|value| value.hash(&mut knobs));
    }
    (loads.finish(), knobs.finish())
}
