//! Evacuations of small random clusters: whatever an exhaustive search finds a place for, the planner does, too.
//!
//! Every plan is replayed by rules of its own.

use crate::members::met;
use crate::places::{Cluster, each_for_itself};
use rand::SeedableRng;
use rand::rngs::StdRng;
use trimtab_policy::cluster::plan;

const CLUSTERS: usize = 10_000;

/// Who is left behind by the planner, and how many others have moved. Fails where one of its moves breaks a rule.
fn planned(cluster: &Cluster) -> (usize, usize) {
    let plan = plan::whole(cluster.hosts(), 0);
    let mut places: Vec<usize> = cluster.guests.iter().map(|row| row.at).collect();
    let mut moves = plan.moves.iter();
    let mut aside = 0;
    while let Some(it) = moves.next() {
        let (guest, to): (usize, usize) =
            (it.guest.parse().expect("a number"), it.to[1..].parse().expect("a number"));
        assert_eq!(it.from, Some(format!("h{}", places[guest])), "{cluster:?}: {:?}", plan.moves);
        // A group goes as a whole.
        let group = cluster.group(guest);
        let going = group.iter().filter(|other| places[**other] != to).count();
        (1..going).for_each(|_| assert!(moves.next().is_some_and(|next| next.to == it.to)));
        aside += usize::from(places[guest] >= cluster.leaving);
        let next = cluster.after(&places, &group, to);
        places = next.unwrap_or_else(|| panic!("{cluster:?}: {it:?} of {:?}", plan.moves));
    }
    (cluster.left(&places), aside)
}

#[test]
fn whoever_can_leave_leaves() {
    let mut random = StdRng::seed_from_u64(1);
    let (mut solvable, mut hard) = (0, 0);
    while solvable < CLUSTERS {
        let cluster = Cluster::random(&mut random);
        let (left, aside) = planned(&cluster);
        if left == 0 {
            solvable += usize::from(cluster.guests.iter().any(|row| row.at < cluster.leaving));
            hard += usize::from(aside > 0);
        } else if cluster.is_solvable() {
            panic!("{left} left behind in {cluster:#?}: {:#?}", plan::whole(cluster.hosts(), 0));
        }
    }
    assert!(hard > CLUSTERS / 20, "others had to move aside in {hard} only");
}

#[test]
fn hosts_that_decide_for_themselves_make_room_for_each_other() {
    met(&each_for_itself(40));
}
