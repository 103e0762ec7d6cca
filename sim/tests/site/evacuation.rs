//! Evacuations: when they end, what holds a guest back, and that the planner finds a place wherever an exhaustive search does.

use crate::common::{SOURCE, TARGET, command, met, pair};
use rand::SeedableRng;
use rand::rngs::StdRng;
use trimtab_cluster::command::ClusterCommand;
use trimtab_cluster::plan;
use trimtab_cluster::summary::Admission;
use trimtab_cluster::view::EvacuationView;
use trimtab_sim::Site;
use trimtab_sim::bench::places::{Cluster, each_for_itself};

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

/// Runs until the source's evacuation has ended.
fn end(site: &mut Site) -> EvacuationView {
    let view = |site: &Site| site.view(SOURCE).and_then(|it| it.evacuation).expect("it is being evacuated");
    assert!(site.run_until(120_000, |site| view(site).ended), "{:?}", view(site));
    view(site)
}

#[test]
fn the_daemon_reports_the_end_of_an_evacuation() {
    let (mut site, id) = pair(1);
    (site.hosts[SOURCE].mib_per_s, site.hosts[SOURCE].disk.leftovers) = (10.0, vec!["b is saved".to_owned()]);
    site.kill_bridge(SOURCE);
    site.warm_up();
    site.admit(SOURCE, Admission::Evacuating);
    assert!(end(&mut site).error.is_some(), "without libvirt the host only looks empty");
    site.start_libvirt(SOURCE);
    assert!(site.run_until(30_000, |site| !site.hosts[SOURCE].disk.moves.is_empty()));
    let done = end(&mut site);
    assert_eq!(site.place_of(id), Some(TARGET), "it does not end while a guest is moving");
    assert_eq!(
        (done.remaining.len(), done.error, done.left_behind),
        (0, None, vec!["b is saved".to_owned()])
    );
    assert!(site.hosts[SOURCE].has_noted("left on this host: b is saved"));
}

#[test]
fn an_evacuation_is_blocked_only_after_two_plans_and_a_reason_keeps_its_back_offs_when_it_is_repeated() {
    let (mut site, _) = pair(1);
    site.hosts[SOURCE].knobs_are_stuck = true;
    site.warm_up();
    for (because, moves) in [(Some("fan"), 1), (Some("fans"), 1), (None, 2)] {
        let began = site.now();
        command(&mut site, SOURCE, ClusterCommand::Admit(Admission::Evacuating, because.map(str::to_owned)))
            .unwrap();
        let remaining = end(&mut site).remaining;
        assert_eq!(remaining, [("g".to_owned(), "1 of 1 knobs are not back yet".to_owned())]);
        assert_eq!(site.hosts[SOURCE].disk.moves.len(), moves, "{because:?}");
        assert_eq!(site.now().ms_since(began) > 20_000, because != Some("fans"), "{because:?}");
    }
}

#[test]
fn a_guest_moves_only_once_it_is_checked_and_that_of_another_manager_only_with_move_managed() {
    let evacuated = |move_managed, obstacle: Option<&str>| {
        let (mut site, id) = pair(1);
        site.edit_guest(SOURCE, id, |guest| guest.rules.manager = Some("OpenStack Nova")).unwrap();
        site.hosts[SOURCE].settings.cluster.move_managed = move_managed;
        (site.hosts[TARGET].obstacle, site.hosts[TARGET].check_ms) = (obstacle.map(str::to_owned), 15_000);
        site.warm_up();
        site.admit(SOURCE, Admission::Evacuating);
        let why = end(&mut site).remaining.pop().map(|(_, why)| why);
        (site.hosts[SOURCE].disk.moves.len(), why)
    };
    assert!(matches!(evacuated(false, None), (0, Some(why)) if why.contains("belongs to OpenStack Nova")));
    assert_eq!(evacuated(true, Some("no pool")), (0, Some("h1: no pool".to_owned())));
    assert_eq!(evacuated(true, None), (1, None));
}
