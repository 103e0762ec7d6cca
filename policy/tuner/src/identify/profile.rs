//! The workload profile: a coarse, stable name for the mix of guests, under which lessons are stored.
//!
//! It counts active guests by role, vCPUs and weight. It omits names, rates and knob values, so that the same mix is
//! recognised on another day. Counts above 4 are rounded up to a power of two: what helped with 33 busy guests is worth
//! trying with 40. Among many guests some always begin or end their work, so there only the roles count.

use super::GuestRole;
use std::collections::BTreeMap;

/// With more active guests than this, their sizes and weights are left out.
const FEW: usize = 8;

/// The key of these guests, each with its role, vCPUs online if known, and weight: for example
/// `2cpu cpu:2v:w1024*2 io:2v:w2048*1`, or `2cpu idle` when nothing is active.
pub fn key(cpus: usize, guests: impl IntoIterator<Item = (GuestRole, Option<u32>, u32)>) -> String {
    let mut counts: BTreeMap<(GuestRole, Option<u32>, u32), usize> = BTreeMap::new();
    for (role, vcpus, weight) in guests.into_iter().filter(|(role, ..)| role.is_active()) {
        // Mixed differs from io only by how saturated a vCPU is, which contention itself changes.
        let role = if role == GuestRole::Mixed { GuestRole::Io } else { role };
        *counts.entry((role, vcpus, weight)).or_default() += 1;
    }
    let mut key = format!("{cpus}cpu");
    if counts.is_empty() {
        key.push_str(" idle");
    }
    if counts.values().sum::<usize>() > FEW {
        for role in [GuestRole::Cpu, GuestRole::Io] {
            let count: usize = counts.iter().filter(|(of, _)| of.0 == role).map(|(_, count)| count).sum();
            key.extend((count > 0).then(|| format!(" {role}*{}", coarse(count))));
        }
        return key;
    }
    for ((role, vcpus, weight), count) in counts {
        let vcpus = vcpus.map_or_else(|| "?".to_owned(), |vcpus| vcpus.to_string());
        key.push_str(&format!(" {role}:{vcpus}v:w{weight}*{}", coarse(count)));
    }
    key
}

fn coarse(count: usize) -> usize {
    if count <= 4 { count } else { count.next_power_of_two() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_mix_same_key_in_any_order() {
        let burner = (GuestRole::Cpu, Some(2), 1024);
        let writer = (GuestRole::Io, Some(2), 2048);
        let idle = (GuestRole::Idle, Some(4), 1024);
        let expected = "2cpu cpu:2v:w1024*2 io:2v:w2048*1";
        assert_eq!(key(2, [writer, burner, idle, burner]), expected);
        assert_eq!(key(2, [burner, burner, (GuestRole::Mixed, Some(2), 2048)]), expected);
        assert_eq!(key(4, [idle]), "4cpu idle");
        assert_eq!(key(8, [burner; 6]), key(8, [burner; 8]));
        assert_eq!(key(64, [[burner; 20], [writer; 20]].concat()), "64cpu cpu*32 io*32");
        assert_eq!(key(2, [(GuestRole::Cpu, None, 1024)]), "2cpu cpu:?v:w1024*1", "not known is not none");
    }
}
