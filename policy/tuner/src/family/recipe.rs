//! What the engine has to know about a kind of plan.

use crate::host::Guest;
use crate::knob::Knob;

/// The special rules of one recipe. A family lists those that have any in its `Spec`.
#[derive(Clone, Copy)]
pub struct Recipe {
    /// The name in plans, decisions and lessons.
    pub name: &'static str,
    /// Whether it is for a guest that it changes, whatever the model expects.
    pub is_for: fn(&Guest) -> bool,
    /// Whether the CPU model can tell who gains by it.
    pub is_modelled: bool,
    /// Whether it is planned for the whole host, and never for a part of it or for a job.
    pub spans_host: bool,
    /// Whether it takes guests nearer to their memory. That is slow to show, and they then need less CPU time.
    pub goes_home: bool,
    /// Whether its values follow the load, although those of its family do not.
    pub is_fitted: bool,
    /// Whether it follows from the topology, and so has neither a trial nor a probation.
    pub is_computed: bool,
    /// Whether its trial takes so much from some guest that a failure must also count for other loads.
    pub is_costly: bool,
    /// Whether it saves energy rather than time.
    pub saves_energy: bool,
    /// Whether it protects services, and so goes before any plan that leaves them out.
    pub protects: bool,
    /// The knob that has to be held on every crowded node of a job, on all hosts, or on none.
    pub on_all_nodes: Option<Knob>,
}

impl Recipe {
    /// A recipe without special rules.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            is_for: |_| false,
            is_modelled: true,
            spans_host: false,
            goes_home: false,
            is_fitted: false,
            is_computed: false,
            is_costly: false,
            saves_energy: false,
            protects: false,
            on_all_nodes: None,
        }
    }
}
