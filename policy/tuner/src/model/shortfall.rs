//! Whether a change leaves a guest too little. Unlike a prediction, this rests on no measurement of the guest's CPU time, which on a full
//! host scatters by more than it may lose.

use super::spread::Spread;
use super::{Baseline, Class, Raw, evaluate, is_elastic};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::locality::REMOTE_COST;
use crate::reach;
use std::collections::BTreeMap;

/// A guest that keeps this part of its work does not pay for a change.
const UNCHANGED: f64 = 0.99;
/// A loss of nearness counts this many times. In simulations, unpinned guests were pushed further than `spread` expects.
const DISPLACED: f64 = 2.0;

impl Baseline {
    /// An elastic guest that these steps would take below `part` of its entitlement.
    pub fn shortchanged<'h>(&self, host: &'h Host, steps: &[Step], part: f64) -> Option<&'h Guest> {
        let then = self.evaluate(host, steps);
        self.short(host, &self.raw, &then, |guest| if is_elastic(guest) { part } else { 0.0 })
    }

    /// A guest that gets too little by the changes which the steps `back` would undo. An elastic one may go down to its floor, since
    /// its entitlement moves with every phase of the others. Any other was pinned in order to gain.
    pub(crate) fn kept_short<'h>(&self, host: &'h Host, back: &[Step]) -> Option<&'h Guest> {
        let (config, vcpu) = (&host.config.arbiter, reach::vcpu(0));
        let is_pinned = |guest: &Guest| back.iter().any(|it| (it.guest, it.knob) == (guest.id, vcpu));
        let part = |guest: &Guest| match guest {
            _ if is_elastic(guest) => config.floor_pct / 100.0,
            _ if is_pinned(guest) => config.kept_part(),
            _ => 0.0,
        };
        self.short(host, &self.evaluate(host, back), &self.raw, part)
    }

    /// Small losses add up, so each counts against what the guest would get without any of Trimtab's changes.
    fn short<'h>(
        &self,
        host: &'h Host,
        without: &[Raw],
        with: &[Raw],
        part: impl Fn(&Guest) -> f64,
    ) -> Option<&'h Guest> {
        let originals = host
            .present()
            .flat_map(|guest| guest.knobs.all_held().map(|(knob, held)| ((guest.id, *knob), &held.original)));
        let (untouched, _) = evaluate(host, &originals.collect(), Some(&self.competition));
        let scale = host.capacity() / host.cpus().len() as f64;
        let is_short = |&(n, guest): &(usize, &Guest)| {
            let work = |raw: &Raw| {
                let nearer = raw.nearness - untouched[n].nearness;
                raw.run * (1.0 + REMOTE_COST * nearer.min(DISPLACED * nearer))
            };
            let due = host.score.term(guest.id).map_or(0.0, |term| term.due(host.score.level)) / scale;
            let had = work(&without[n]);
            work(&with[n]) < (UNCHANGED * had).min(part(guest) * had.max(untouched[n].run).min(due))
        };
        host.present().enumerate().find(is_short).map(|(_, guest)| guest)
    }
}

/// For each class, how near to its guest's memory it runs. Pins that fill a node push the unpinned guests to the others.
pub(super) fn nearness(host: &Host, guests: &[&Guest], classes: &[Class], spread: &Spread) -> Vec<f64> {
    let node_of: BTreeMap<u32, u32> = host.topology.cpus.iter().map(|it| (it.cpu, it.node)).collect();
    let by_node = |cpus: &Vec<u32>| {
        let mut parts: BTreeMap<u32, f64> = BTreeMap::new();
        for node in cpus.iter().filter_map(|cpu| node_of.get(cpu)) {
            *parts.entry(*node).or_default() += 1.0 / cpus.len() as f64;
        }
        parts
    };
    let groups: Vec<_> = spread.groups.iter().map(by_node).collect();
    let on = |class: &Class, group: usize| -> f64 {
        groups[group].iter().map(|(node, part)| part * guests[class.guest].nearness(*node)).sum()
    };
    let classes = classes.iter().zip(&spread.parts);
    classes.map(|(class, parts)| parts.iter().map(|&(group, part)| part * on(class, group)).sum()).collect()
}
