//! What can be observed of a layout's effect, for the outcome of its decision. None of it is a speed.

use super::demand::Layout;
use crate::host::{Guest, Host};
use crate::locality::local_memory;
use crate::trial::mean;
use std::collections::{BTreeMap, VecDeque};
use trimtab_base::units::{GuestId, MonoNs};

/// The minutes after which the guests are compared with what they showed before. Memory may take until the second.
const AFTER_MIN: [u64; 2] = [1, 10];
/// Changes of cores are averaged over so many looks.
const LOOKS: usize = 5;
/// The name and the unit of each figure.
const FIGURES: [(&str, &str); 4] = [
    ("local memory (estimated)", "%"),
    ("time on shared cores (estimated)", "%"),
    ("vCPUs on another core than at the look before", "%"),
    ("cache misses", "per million instructions"),
];

type Figures = [Option<f64>; FIGURES.len()];

#[derive(Default)]
pub(super) struct Evidence {
    /// The CPU on which each vCPU of the layout's guests was last seen.
    cpus: BTreeMap<GuestId, BTreeMap<u32, u32>>,
    /// The part of them that had changed cores, at the last looks.
    changed: VecDeque<f64>,
    /// When the layout was set, the figures then, and the comparisons made since. It is forgotten when other guests are busy.
    before: Option<(MonoNs, Figures, usize)>,
}

impl Evidence {
    /// Looks at the guests of this layout, which need not be in force.
    pub(super) fn look(&mut self, host: &Host, layout: &Layout) {
        let now = BTreeMap::from_iter(
            layout.keys().filter_map(|id| Some((*id, host.guests.get(id)?.last_cpus.clone()))),
        );
        if now.keys().ne(self.cpus.keys()) {
            *self = Self::default();
        }
        let core =
            |cpu: &u32| host.topology.cpus.iter().find(|known| known.cpu == *cpu).map(|known| known.core);
        let pairs =
            now.values().zip(self.cpus.values()).flat_map(|(now, then)| now.values().zip(then.values()));
        self.changed.extend(mean(pairs.map(|(now, then)| f64::from(now != then && core(now) != core(then)))));
        self.changed.drain(..self.changed.len().saturating_sub(LOOKS));
        self.cpus = now;
    }

    /// Notes that the layout is being set.
    pub(super) fn begin(&mut self, host: &Host) {
        self.before = Some((host.now, self.figures(host), 0));
    }

    /// The figures before and now, if a comparison is due.
    pub(super) fn comparison(&mut self, host: &Host) -> Option<String> {
        let (since, before, done) = self.before?;
        let minutes = AFTER_MIN.get(done).filter(|minutes| host.now.ms_since(since) >= 60_000 * **minutes)?;
        self.before = Some((since, before, done + 1));
        let each = FIGURES.iter().zip(before).zip(self.figures(host));
        let known = each.filter_map(|(((name, unit), then), now)| {
            Some(format!("{name} {:.0} -> {:.0} {unit}", then?, now?))
        });
        Some(format!("after {minutes} min, {}", Vec::from_iter(known).join(", ")))
    }

    /// The means over all vCPUs.
    fn figures(&self, host: &Host) -> Figures {
        let of = |scale: f64, figure: &dyn Fn(&Guest) -> Option<f64>| {
            let guests = self.cpus.keys().filter_map(|id| host.guests.get(id));
            let of_vcpus = |guest: &Guest| std::iter::repeat_n(figure(guest), guest.known_vcpus() as usize);
            mean(guests.flat_map(of_vcpus).flatten()).map(|average| scale * average)
        };
        [
            of(100.0, &|guest| local_memory(host, guest)),
            of(100.0, &|guest| Some(guest.finding.features.shared_cores)),
            mean(self.changed.iter().map(|part| 100.0 * part)),
            of(1e6, &|guest| {
                let features = &guest.finding.features;
                Some(features.misses_per_s? / features.instructions_per_s?.max(1.0))
            }),
        ]
    }
}
