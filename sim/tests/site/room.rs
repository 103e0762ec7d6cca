//! Hosts make room for an evacuee, with lost messages, killed daemons and a third party that wants the same room. The evacuee gets its
//! place once nothing more goes wrong, no host takes more than it has, and no room stays set aside.

use crate::common::{SETTLED_MS, filled, places, restart, run_up_to};
use rand::RngExt;
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::Request;
use trimtab_cluster::plan;
use trimtab_cluster::summary::Admission;
use trimtab_sim::Site;

/// Long enough for a search that has failed to pause and begin again, twice.
const PLACED_MS: u64 = 1_800_000;

/// A site, its guests with the evacuee first, and where they run in the end.
type Case = (Site, Vec<GuestId>, Vec<usize>);

/// The evacuee fits on the second host once that has given two guests to the third.
fn two_move_aside(seed: u64) -> Case {
    let (mut site, ids) = filled(&[(8, &[6]), (10, &[4, 2, 2]), (5, &[])], seed);
    site.edit_guest(1, ids[1], |guest| guest.rules.stay = true).expect("libvirt runs");
    (site, ids, vec![1, 1, 2, 2])
}

/// The evacuee fits only after the other two hosts have exchanged a guest each.
fn exchange(seed: u64) -> Case {
    let (mut site, ids) = filled(&[(70, &[65]), (45, &[35]), (100, &[40])], seed);
    site.hosts.iter_mut().for_each(|host| host.mib_per_s = 20_000.0);
    (site, ids, vec![2, 2, 1])
}

fn play(make: fn(u64) -> Case, fault: fn(&mut Site)) -> impl Fn(u64) {
    move |seed| {
        let (mut site, ids, expected) = make(seed);
        site.warm_up();
        site.admit(0, Admission::Evacuating);
        run_up_to(&mut site, 60_000);
        fault(&mut site);
        assert!(
            site.run_until(PLACED_MS, |site| site.place_of(ids[0]) == Some(expected[0])),
            "{:?}",
            site.view(0)
        );
        site.settle(SETTLED_MS);
        assert_eq!(places(&site, &ids), expected);
    }
}

fn lose_messages(site: &mut Site) {
    site.network.loss = 0.3;
    run_up_to(site, 30_000);
    site.network.loss = 0.0;
}

fn restart_any(site: &mut Site) {
    let host = site.random.random_range(0..site.hosts.len());
    restart(site, host);
}

fn everything(site: &mut Site) {
    restart_any(site);
    drop(site.call(1, Request::Reserve(plan::Guest::new("third", 0.1, 1 << 10))));
    lose_messages(site);
    restart_any(site);
}

faults! {
    room_is_made_whatever_went_wrong: play(two_move_aside, everything);
    an_exchange_survives_lost_messages: play(exchange, lose_messages);
    an_exchange_survives_a_restart: play(exchange, restart_any);
}
