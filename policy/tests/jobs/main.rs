//! Jobs on several simulated hosts, and guests on a simulated link.
#![expect(clippy::unwrap_used, reason = "a test world may panic: that is how a test fails")]

mod link;
mod site;

use rand::RngExt;
use rand::seq::IteratorRandom;
use site::Site;
use std::sync::Arc;
use trimtab_tuner::control::gang;
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::Name;
use trimtab_tuner::rules::Rule;
use trimtab_tuner::sample::{Definition, Origin};

/// A job on three hosts, beside a burner on the first two.
fn crowded(seed: u64, unaligned: f64) -> Site {
    let mut site = Site::new(3, seed);
    site.job(0..3, unaligned);
    site.guest(0, None);
    site.guest(1, None);
    site
}

fn kept(seed: u64) -> Site {
    let mut site = crowded(seed, 0.55);
    assert!(site.within(120, |site| site.kept(0) == 3), "{}", site.story());
    site
}

fn verdicts(site: &Site, verdict: Verdict) -> usize {
    site.hosts.iter().flat_map(|host| host.decisions.values()).filter(|it| it.verdict == verdict).count()
}

#[test]
fn turns_are_kept_on_all_hosts_and_lifted_together() {
    for seed in 0..5 {
        let mut site = kept(seed);
        assert_eq!(
            (verdicts(&site, Verdict::Kept), site.hosts[2].decisions.len()),
            (2, 0),
            "{}",
            site.story()
        );
        let (done, untouched) = (site.jobs[0].done, site.jobs[0].untouched);
        let (mut lifted, mut apart) = (0, 0);
        for _ in 0..1_800 {
            site.seconds(1);
            let in_turns = site.nodes(0).filter(|(.., guest)| !guest.is_untouched()).count();
            (lifted, apart) = (lifted + u32::from(in_turns == 0), apart + u32::from(in_turns == 1));
        }
        let gain = (site.jobs[0].done - done) / (site.jobs[0].untouched - untouched);
        assert!(gain > 1.6 && site.kept(0) == 3, "{gain} {}", site.story());
        // The hosts' ticks are up to a second apart, at both ends of a lift.
        assert!(
            (10..=54).contains(&lifted) && 2 * apart <= lifted,
            "seed {seed}: {lifted} s lifted, {apart} s on one host"
        );
        let burner = site.hosts[0].guests.values().find(|guest| guest.job.is_none()).unwrap();
        assert!(burner.run_s >= 0.5 * site.second as f64);
    }
}

#[test]
fn the_first_trial_has_turns_on_a_host_that_has_just_lost_cpus() {
    let mut site = Site::new(2, 1);
    site.job(0..2, 0.55);
    site.hosts[0].spare_cpus = 1;
    site.seconds(40);
    site.hosts[0].spare_cpus = 0;
    site.guest(0, None);
    site.guest(1, None);
    assert!(site.within(90, |site| site.kept(0) == 2), "{}", site.story());
    let decisions = site.hosts.iter().flat_map(|host| host.decisions.values());
    let are_halves = decisions.map(|it| (48_000..=52_000).contains(&it.changes[0].to.number().unwrap()));
    assert_eq!(are_halves.collect::<Vec<_>>(), [true; 2], "{}", site.story());
}

#[test]
fn a_trial_begins_anew_for_a_node_that_has_come_to_wait() {
    let mut site = Site::new(2, 1);
    site.job(0..2, 0.55);
    site.guest(0, None);
    assert!(site.within(60, |site| !site.hosts[0].decisions.is_empty()), "{}", site.story());
    site.guest(1, None);
    assert!(
        site.within(90, |site| site.kept(0) == 2 && verdicts(site, Verdict::Kept) == 2),
        "{}",
        site.story()
    );
    let first = &site.hosts[0].decisions.values().next().unwrap().outcome;
    assert!(first.contains("has come to wait for CPUs"), "{first}");
}

#[test]
fn what_does_not_help_is_kept_nowhere_and_seldom_tried() {
    let mut site = crowded(1, 1.0);
    site.seconds(3_600);
    let tried = site.hosts[0].decisions.len();
    assert!(verdicts(&site, Verdict::Kept) == 0 && (1..=7).contains(&tried), "{}", site.story());
    assert!(site.jobs[0].done >= 0.99 * site.jobs[0].untouched);
}

#[test]
fn a_job_without_neighbours_or_without_messages_is_left_alone() {
    let mut alone = Site::new(2, 1);
    alone.job(0..2, 0.5);
    let mut mute = crowded(1, 0.5);
    mute.jobs[0].sends = false;
    for site in [&mut alone, &mut mute] {
        site.seconds(300);
        assert!(site.hosts.iter().all(|host| host.decisions.is_empty()), "{}", site.story());
    }
    let (host, node, _) = mute.nodes(0).next().unwrap();
    let why = host.engine.why_nothing(node).unwrap();
    assert!(why.contains("too few packets"), "{why}");
}

#[test]
fn turns_end_everywhere_when_they_no_longer_help() {
    let mut site = kept(2);
    site.jobs[0].unaligned = 1.0;
    assert!(site.within(1_200, |site| site.kept(0) == 0 && site.is_untouched()), "{}", site.story());
}

#[test]
fn after_any_fault_all_guests_have_their_weights_within_5_s() {
    type Fault = fn(&mut Site, usize);
    let faults: [(&str, Fault); 6] = [
        ("killed", Site::kill),
        ("cut off", |site, host| site.hosts[host].is_cut_off = true),
        ("clock ahead", |site, host| site.hosts[host].ahead_ms = 1_000),
        ("clock behind", |site, host| site.hosts[host].ahead_ms = -1_000),
        ("clock drifts", |site, host| site.hosts[host].ahead_ms = 30),
        ("node moves", |site, host| {
            let node = *site.hosts[host].guests.iter().find(|(_, it)| it.job.is_some()).unwrap().0;
            site.command(host, Command::LetGo(node));
            let guest = site.hosts[host].guests.remove(&node).unwrap();
            site.hosts[(host + 1) % 3].guests.insert(node, guest);
        }),
    ];
    for (name, fault) in faults {
        for seed in 0..30 {
            let mut site = crowded(seed, 0.55);
            let (seconds, host) = (site.random.random_range(8..90), site.random.random_range(0..3));
            site.seconds(seconds);
            fault(&mut site, host);
            site.seconds(5);
            assert!(
                site.is_untouched() && site.kept(0) == 0,
                "{name} on {host}, seed {seed}, {}",
                site.story()
            );
            let stays_so = name == "node moves" || !site.within(120, |site| !site.is_untouched());
            assert!(stays_so, "{name} on {host}, seed {seed}, {}", site.story());
        }
    }
}

#[test]
fn a_daemon_that_is_back_takes_part_again() {
    let mut site = kept(3);
    site.kill(1);
    site.seconds(3);
    site.hosts[1].is_dead = false;
    assert!(site.within(5, |site| site.kept(0) == 0), "{}", site.story());
    assert!(site.within(150, |site| site.kept(0) == 3), "{}", site.story());
}

#[test]
fn what_the_admin_undoes_on_one_host_ends_on_all_and_no_other_brings_it_back() {
    let mut site = kept(4);
    let decision = site.hosts[1].decisions.values().last().unwrap().clone();
    site.command(1, Command::Revert(Box::new(decision)));
    site.seconds(3);
    assert!(site.is_untouched(), "{}", site.story());
    let outcome = &site.hosts[0].decisions.values().last().unwrap().outcome;
    assert!(outcome.contains("all hosts of job job0 go back: on host1: reverted by command"), "{outcome}");
    assert!(!site.within(400, |site| site.kept(0) > 0), "{}", site.story());
    assert!(site.hosts[1].decisions.len() == 1 && site.is_untouched(), "{}", site.story());
}

#[test]
fn no_turns_are_tried_while_a_crowded_node_cannot_take_them() {
    for is_observing in [true, false] {
        let mut site = crowded(5, 0.55);
        if is_observing {
            site.command(1, Command::SetMode(Mode::Observe));
        } else {
            let node = site.hosts[1].guests.values_mut().find(|it| it.job.is_some()).unwrap();
            Arc::make_mut(&mut node.meta).excluded_knobs.insert(gang::FAMILY.name);
        }
        site.seconds(600);
        let mut decisions = site.hosts.iter().flat_map(|host| host.decisions.values());
        assert!(decisions.all(|it| it.recipe != gang::JOB_TURNS), "{}", site.story());
        assert!(!is_observing || site.hosts[1].decisions.is_empty());
        let says_so = |site: &Site| {
            let (host, node, _) = site.nodes(0).next().unwrap();
            host.engine.why_nothing(node).is_some_and(|why| why.contains("may not take turns"))
        };
        assert!(site.within(60, says_so), "{}", site.story());
    }
}

#[test]
fn a_host_that_only_observes_ends_the_turns_when_its_node_comes_to_wait() {
    let mut site = crowded(5, 0.55);
    site.command(2, Command::SetMode(Mode::Observe));
    assert!(site.within(120, |site| site.kept(0) == 3), "{}", site.story());
    site.guest(2, None);
    assert!(site.within(30, Site::is_untouched), "{}", site.story());
    assert!(
        site.story().contains("may not take turns") && site.hosts[2].decisions.is_empty(),
        "{}",
        site.story()
    );
}

#[test]
fn turns_are_not_tried_at_the_cost_of_a_job_that_runs_elsewhere_too() {
    let mut site = Site::new(3, 1);
    site.job(0..2, 0.55);
    site.job(1..3, 0.55);
    site.guest(0, None);
    site.seconds(600);
    assert!(site.hosts.iter().all(|host| host.decisions.is_empty()), "{}", site.story());
    let (host, node, _) = site.nodes(0).nth(1).unwrap();
    let why = host.engine.why_nothing(node).unwrap();
    assert!(why.contains("would stall job job1"), "{why}");
}

#[test]
fn a_rule_marks_the_nodes() {
    let mut site = crowded(6, 0.55);
    let rule =
        Rule { guests: "g*".parse().unwrap(), job: Some("all".to_owned()), for_s: 1, ..Rule::default() };
    site.hosts[0].engine.set_rules([(Name::new("mark"), rule)].into());
    site.seconds(5);
    let engine = &site.hosts[0].engine;
    assert!(engine.host().present().all(|guest| guest.job() == Some("all") && guest.is_node));
}

#[test]
fn a_guest_that_may_be_a_node_is_told_how_to_be_marked() {
    let mut site = crowded(7, 0.55);
    site.seconds(5);
    let mut guests = site.hosts[0].engine.host().present().cloned();
    let (mut node, burner) = (guests.next().unwrap(), guests.next().unwrap());
    assert_eq!([&node, &burner].map(trimtab_tuner::advice::may_be_job), [None, None]);
    node.meta = Default::default();
    let hint = trimtab_tuner::advice::may_be_job(&node).unwrap();
    assert!(hint.ends_with("--live --config --set '<guest><job>NAME</job></guest>'"), "{hint}");
    node.definition = Some(Definition { origin: Origin::Other, ..Definition::default() }.into());
    let hint = trimtab_tuner::advice::may_be_job(&node).unwrap();
    assert!(hint.contains("in a rule") && !hint.contains("virsh"), "{hint}");
}

/// The job that turns do not help.
const UNHELPED: usize = 3;

/// Half an hour of 64 hosts with 8 jobs of 4 to 32 nodes, each beside a burner. If they `overlap`, all but the first two share
/// hosts at random. Returns each job's work relative to untouched.
fn sixty_four_hosts(seed: u64, overlap: bool) -> Vec<f64> {
    let mut site = Site::new(64, seed);
    site.loss = 0.002;
    let sizes = if overlap { [4, 4, 4, 6, 8, 12, 16, 32] } else { [4, 4, 4, 4, 4, 4, 8, 32] };
    for (number, nodes) in sizes.into_iter().enumerate() {
        let first: usize = sizes[..number].iter().sum();
        let hosts = match number {
            2.. if overlap => (8..64).sample(&mut site.random, nodes),
            _ => Vec::from_iter(first..first + nodes),
        };
        let unaligned = if number == UNHELPED { 1.0 } else { site.random.random_range(0.4..0.7) };
        site.job(hosts, unaligned);
    }
    for host in 0..64 {
        site.guest(host, None);
    }
    let mut split_s = [0; 8];
    for _ in 0..1_800 {
        site.seconds(1);
        for (job, split_s) in split_s.iter_mut().enumerate() {
            let is_one = [0, site.nodes(job).count()].contains(&site.kept(job));
            *split_s = if is_one { 0 } else { *split_s + 1 };
            assert!(*split_s <= 5, "seed {seed}: the hosts of job {job} disagree {}", site.story());
        }
    }
    assert!(site.most_letters <= 200, "{} letters a second", site.most_letters);
    site.jobs.iter().map(|job| job.done / job.untouched).collect()
}

#[test]
fn on_64_hosts_every_job_has_one_verdict_and_none_is_slower() {
    for overlap in [false, true] {
        let gains = sixty_four_hosts(u64::from(overlap), overlap);
        println!("{gains:.3?}");
        for (job, gain) in gains.iter().enumerate() {
            let least = match job {
                // It pays for the trials that find this out.
                UNHELPED => 0.99,
                2.. if overlap => 0.9999,
                _ => 1.2,
            };
            assert!(*gain >= least, "job {job}: {gains:?}");
        }
    }
}
