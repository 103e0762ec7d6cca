//! Prints every decision on many random hosts, so that two versions of the tuner can be compared with `diff`.
//!
//! ```sh
//! FIRST_SEED=0 cargo test -p trimtab-policy --test closed_loop -- --ignored --nocapture decisions_of_many_hosts
//! ```

use super::world::World;
use super::world::host::{Changes, Draw, Guest, Load};
use super::{hosts, hours, large, layout, sixty, small};

/// Runs a host of the kind that the seed selects.
fn simulate(seed: u64) -> (&'static str, World) {
    let (kind, mut world, seconds) = match seed % 20 {
        0 => ("sixty", sixty::sixty(seed), 300),
        1 => {
            let (mut world, phases) = large::random_host(seed);
            for loads in &phases[..2] {
                world.host.guests.values_mut().zip(loads).for_each(|(guest, load)| guest.load = *load);
                world.seconds(120);
            }
            world.host.guests.values_mut().for_each(|guest| guest.load = Load::Idle);
            ("service cores", world, 30)
        }
        2..5 => {
            let mut world = layout::hosts::Site::random(seed).w;
            hosts::give_phases(&mut world, Changes::Idling, &mut Draw(seed));
            ("layout", world, 600)
        }
        5..12 => ("unmarked", small::unmarked(seed, seed.is_multiple_of(2)), 1800),
        _ => ("phases", hours::random_host(seed), 1800),
    };
    world.seconds(seconds);
    (kind, world)
}

#[test]
#[ignore = "only prints, for a comparison of two versions"]
fn decisions_of_many_hosts() {
    for seed in hosts::seeds(5) {
        let (kind, mut world) = simulate(seed);
        world.stop(false);
        for decision in world.decisions() {
            let (id, at, recipe, verdict) =
                (decision.id, decision.time.0, &decision.recipe, decision.verdict);
            println!("{seed} #{id} at {at} {recipe} {verdict:?}: {}", decision.outcome);
        }
        let truths = hosts::truths(&world);
        let harmed = truths.iter().filter(|truth| truth.is_harmed()).count();
        let (gain, guests, writes) = (hosts::host_gain(&world, &truths), truths.len(), world.writes);
        println!("{seed} = {kind}: gain {gain:.5}, {harmed} of {guests} harmed, {writes} writes");
        for guest in world.host.guests.values().filter(|guest| guest.program.truth.is_harmed()) {
            println!("{seed} ! {} ({:?}) is harmed: {:.0?}", guest.name, guest.load, guest.program.truth);
        }
        let serves = |guest: &&Guest| guest.program.is_asked || guest.program.clients_per_s.is_some();
        for guest in
            world.host.guests.values().filter(serves).filter(|guest| guest.program.truth.has_longer_tail())
        {
            println!("{seed} ! {} has a longer tail: {:?}", guest.name, guest.program.truth.tails);
        }
        world.lint.violations.iter().for_each(|violation| println!("{seed} ! {violation}"));
        assert!(world.at_originals(), "host {seed}: {}", world.differences());
    }
}
