//! Trials that cannot disturb each other run at the same time.

use super::hosts::{self, Shape};
use super::world::World;
use super::world::host::{Constants, Draw, Load};
use std::ops::Range;
use trimtab_base::topology::CpuSet;
use trimtab_tuner::decision::Verdict;

/// Two caches of two cores. The admin has confined a writer and two burners to one, a gang and a burner to the other.
fn two_caches(seed: u64) -> World {
    let shape = Shape { cores_per_cache: 2, ..Shape::flat(4) };
    let mut w = shape.host(Constants::drawn(&mut Draw(seed)), seed);
    let guests = [
        (hosts::start_demo_writer(&mut w, Some(2048)), "0-1"),
        (hosts::start_with(&mut w, Load::Burner, 2, hosts::independent()), "0-1"),
        (hosts::start_with(&mut w, Load::Burner, 2, hosts::independent()), "0-1"),
        (hosts::start_with(&mut w, Load::Ranks, 2, hosts::gang()), "2-3"),
        (hosts::start(&mut w, Load::Burner, 2), "2-3"),
    ];
    for (id, cpus) in guests {
        hosts::pin(&mut w, id, |_| cpus.parse::<CpuSet>().unwrap());
        w.lint.truth.extend(w.host.guests[&id].knobs.iter().map(|(knob, it)| ((id, *knob), it.clone())));
    }
    w
}

/// The percentage of the hosts on which two trials were open at once.
fn overlapping(seeds: Range<u64>) -> f64 {
    hosts::mean(seeds.map(|seed| {
        let mut w = two_caches(seed);
        let mut most = 0;
        for _ in 0..300 {
            w.tick();
            most = most.max(w.count(Verdict::Pending));
        }
        w.assert_clean();
        if most < 2 {
            eprintln!("host {seed}:\n{}", w.story());
        }
        100.0 * f64::from(most >= 2)
    }))
}

#[test]
fn trials_on_guests_that_share_no_cache_run_at_the_same_time() {
    assert_eq!(overlapping(0..2), 100.0);
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_hosts_with_two_caches() {
    hosts::print(&[overlapping(hosts::seeds(10))]);
}
