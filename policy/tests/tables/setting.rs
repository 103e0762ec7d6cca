//! A builder for hosts with given loads and knobs, as the controllers and the model see them.

use std::collections::BTreeMap;
use std::sync::Arc;
use trimtab_base::topology::Topology;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_tuner::config::PolicyConfig;
use trimtab_tuner::control::gang::QUOTA;
use trimtab_tuner::control::placement::{EMULATOR, vcpu};
use trimtab_tuner::control::priority::{NICE, SHARES};
use trimtab_tuner::control::{Controllers, Families, Family, Plan};
use trimtab_tuner::decision::{Mode, Outcome};
use trimtab_tuner::host::{Guest, Host};
use trimtab_tuner::identify::features::{Features, RoleLoad};
use trimtab_tuner::identify::{Finding, GuestRole};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::objective::score;
use trimtab_tuner::reconcile::{Access, Knobs, Lifetime, Owner, Reconciler, Wanted, Wish};
use trimtab_tuner::sample::{CpuGroups, Definition, GuestMeta, ThreadRole};

/// Means over five ticks: (run, wait) of each vCPU and of the emulator, and disk requests a second.
pub(crate) fn features(vcpus: &[(f64, f64)], service: (f64, f64), ops: Option<f64>) -> Features {
    let load = |role, &(run, wait): &(f64, f64)| RoleLoad { role, run, wait };
    let mut roles: Vec<RoleLoad> = vcpus.iter().zip(0..).map(|(l, n)| load(ThreadRole::Vcpu(n), l)).collect();
    roles.push(load(ThreadRole::Emulator, &service));
    Features {
        points: 5,
        run: roles.iter().map(|r| r.run).sum(),
        wait: roles.iter().map(|r| r.wait).sum(),
        roles,
        disk_bps: ops.map(|ops| ops * 65_536.0),
        ops_per_s: ops,
        in_flight: None,
        ..Features::default()
    }
}

/// What a guest does.
#[derive(Clone, Copy)]
pub(crate) enum Does {
    /// Burns on so many vCPUs, each of which runs for this part of the time and waits for the rest.
    Burns(u32, f64),
    /// Writes: one vCPU and the emulator that each run 0.2 and wait so long.
    Writes(f64),
    /// Nothing, with one vCPU.
    Sleeps,
}

/// How priority can be turned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priorities {
    CgroupV1,
    CgroupV2,
    Nice,
    Nothing,
}

/// A host under construction.
#[derive(Clone)]
pub(crate) struct Setting {
    host: Host,
    priorities: Priorities,
    wanted: Wanted,
    /// The rank of the newest wish.
    rank: u64,
}

impl Setting {
    pub(crate) fn new(topology: Topology, priorities: Priorities) -> Self {
        let cpu_groups = match priorities {
            Priorities::CgroupV1 => CpuGroups::V1,
            Priorities::CgroupV2 => CpuGroups::V2,
            Priorities::Nice | Priorities::Nothing => CpuGroups::None,
        };
        let config = PolicyConfig { mode: Mode::Enforce, ..PolicyConfig::default() };
        let host = Host { topology: Arc::new(topology), cpu_groups, config, ..Host::default() };
        Self { host, priorities, wanted: Wanted::default(), rank: 0 }
    }

    pub(crate) fn flat(cpus: u32) -> Self {
        Self::new(Topology::flat(cpus), Priorities::CgroupV1)
    }

    /// The noisy neighbour: a writer twice as heavy as each of two burners.
    pub(crate) fn neighbours(priorities: Priorities) -> Self {
        Self::new(Topology::flat(2), priorities)
            .guest("w", 2048, Does::Writes(0.25))
            .guest("a", 1024, Does::Burns(2, 0.4))
            .guest("b", 1024, Does::Burns(2, 0.4))
    }

    pub(crate) fn guest(mut self, name: &str, weight: u32, does: Does) -> Self {
        let id = id(name);
        let (features, was) = match does {
            Does::Burns(vcpus, run) => {
                (features(&vec![(run, 1.0 - run); vcpus as usize], (0.0, 0.0), Some(0.0)), GuestRole::Cpu)
            }
            Does::Sleeps => (features(&[(0.0, 0.0)], (0.0, 0.0), Some(0.0)), GuestRole::Idle),
            Does::Writes(wait) => (features(&[(0.2, wait)], (0.2, wait), Some(1_000.0)), GuestRole::Io),
        };
        let vcpus = features.roles.len() as u32 - 1;
        let finding =
            Finding::of(features, was, self.host.topology.cpus.len(), |_| 0.0, &self.host.config.identify);
        let all = KnobValue::Cpus(self.host.cpus());
        let mut knobs: BTreeMap<Knob, KnobValue> = (0..vcpus).map(|n| (vcpu(n), all.clone())).collect();
        knobs.insert(EMULATOR, all);
        knobs.extend(match self.priorities {
            Priorities::CgroupV1 => Some((SHARES, KnobValue::Number(1024))),
            Priorities::CgroupV2 => Some((SHARES, KnobValue::Number(100))),
            Priorities::Nice => Some((NICE, KnobValue::Number(0))),
            Priorities::Nothing => None,
        });
        let (name, vcpus, knobs) = (name.to_owned(), Some(vcpus), Knobs::untouched(knobs));
        let meta = Arc::new(GuestMeta { weight: Some(weight), independent: true, ..GuestMeta::default() });
        self.host.guests.insert(id, Guest { id, name, vcpus, meta, finding, knobs, ..Guest::default() });
        self
    }

    /// Makes a guest part of an MPI job.
    pub(crate) fn mpi(mut self, name: &str) -> Self {
        Arc::make_mut(&mut self.host.guests.get_mut(&id(name)).unwrap().meta).job = Some("job".to_owned());
        self
    }

    /// The parts of a guest's memory by NUMA node. Its instructions are counted, so a trial could see remote memory.
    pub(crate) fn memory(mut self, name: &str, parts: &[(u32, f64)]) -> Self {
        let guest = self.host.guests.get_mut(&id(name)).unwrap();
        guest.memory = parts.iter().copied().collect();
        guest.finding.features.counts_instructions = true;
        self
    }

    pub(crate) fn defined(mut self, name: &str, definition: Definition) -> Self {
        self.host.guests.get_mut(&id(name)).unwrap().definition = Some(Arc::new(definition));
        self
    }

    /// How much of its time a CPU is busy.
    pub(crate) fn busy(mut self, cpu: u32, share: f64) -> Self {
        self.host.busy.insert(cpu, share);
        self
    }

    /// A knob that a kept decision of its own family has set; `text` is its value in words.
    pub(crate) fn turned(mut self, name: &str, knob: &str, text: &str) -> Self {
        let (guests, knob, now) = (&mut self.host.guests, knob.parse().unwrap(), MonoNs(0));
        let owner = Owner { family: Families::default().of(knob).unwrap().name, decision: None };
        self.rank += 1;
        let wish = Wish { value: value(knob, text), rank: self.rank, owner, lifetime: Lifetime::Lasting };
        self.wanted.add(id(name), knob, wish);
        guests.get_mut(&id(name)).unwrap().knobs.set_access(Access::Full);
        let mut reconciler = Reconciler::default();
        reconciler.want(guests, &self.wanted);
        while let Some(batch) = reconciler.next_batches(guests, now).pop() {
            reconciler.written(guests, now, &batch, true, &vec![Outcome::Done; batch.steps.len()]);
        }
        assert_eq!(guests[&id(name)].knobs.values[&knob], value(knob, text));
        self
    }

    /// A knob that the admin had set before Trimtab came.
    pub(crate) fn was(mut self, name: &str, knob: &str, text: &str) -> Self {
        let knob = knob.parse().unwrap();
        let old = self.host.guests.get_mut(&id(name)).unwrap().knobs.values.insert(knob, value(knob, text));
        // Guests are built without a quota.
        assert!(old.is_some() || knob == QUOTA, "{name} has no {knob}");
        self
    }

    pub(crate) fn host(mut self) -> Host {
        let terms = self.host.guests.values().filter_map(Guest::term).collect();
        self.host.score =
            score(terms, self.host.topology.cpus.len() as f64, self.host.config.arbiter.floor_pct);
        self.host
    }
}

pub(crate) fn value(knob: Knob, text: &str) -> KnobValue {
    if knob.as_str().ends_with(".affinity") {
        KnobValue::Cpus(text.parse().unwrap())
    } else {
        KnobValue::Number(text.parse().unwrap())
    }
}

pub(crate) fn id(name: &str) -> GuestId {
    GuestId([name.as_bytes()[0]; 16])
}

/// The plans of all controllers of a family.
pub(crate) fn plans(family: &Family, host: &Host) -> Vec<Plan> {
    let controllers = Controllers::default();
    let of_family = controllers.iter().filter(|(kind, _)| kind.family.name == family.name);
    of_family.flat_map(|(_, controller)| controller.propose(host)).collect()
}

/// The steps that a family plans under this name as `guest.knob=value`, vCPUs first; empty if there is no such plan.
pub(crate) fn planned(family: &Family, host: &Host, recipe: &str) -> String {
    told(&plans(family, host), recipe)
}

pub(crate) fn told(plans: &[Plan], recipe: &str) -> String {
    let steps = plans.iter().filter(|plan| plan.recipe == recipe).flat_map(|plan| &plan.steps);
    let mut words: Vec<(String, bool, String)> = steps
        .map(|s| {
            let knob = s.knob.to_string();
            let short = knob.trim_end_matches(".affinity").trim_start_matches("cpu.");
            (s.guest_name.clone(), !short.starts_with("vcpu"), format!("{}.{short}={}", s.guest_name, s.to))
        })
        .collect();
    // Guests in the order of the plan.
    let order: Vec<String> = words.iter().map(|(guest, ..)| guest.clone()).collect();
    words.sort_by_key(|(guest, service, _)| (order.iter().position(|o| o == guest), *service));
    words.into_iter().map(|(.., text)| text).collect::<Vec<_>>().join(" ")
}
