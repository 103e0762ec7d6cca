//! The admin founds, joins and leaves a cluster, and changes its key.

use crate::common::command;
use trimtab_cluster::command::{ClusterCommand, KeyStep};
use trimtab_cluster::controller::CommandError;
use trimtab_cluster::state::ClusterState;
use trimtab_sim::{Host, Site};

/// Hosts in no cluster.
fn alone(count: usize) -> Site {
    let mut site = Site::new(count, 1);
    site.hosts.iter_mut().for_each(|host| host.disk.member = None);
    site.run_for(1_000);
    site
}

fn init(site: &mut Site) -> Result<String, CommandError> {
    command(site, 0, ClusterCommand::Init { address: site.hosts[0].address })
}

fn keys(site: &Site, host: usize) -> String {
    site.hosts[host].disk.member.as_ref().expect("a member").keys.to_string()
}

/// Has a host join the first one.
fn join(site: &mut Site, host: usize, keys: String) -> Result<String, CommandError> {
    command(
        site,
        host,
        ClusterCommand::Join { to: site.hosts[0].address, address: site.hosts[host].address, keys },
    )
}

fn pair() -> (Site, String) {
    let mut site = alone(2);
    init(&mut site).expect("it founds a cluster");
    let keys = keys(&site, 0);
    join(&mut site, 1, keys.clone()).expect("it joins");
    (site, keys)
}

fn sees(site: &Site) -> Vec<usize> {
    site.hosts.iter().map(Host::peers).collect()
}

fn state(site: &Site, host: usize) -> ClusterState {
    site.view(host).expect("its daemon runs").state
}

#[test]
fn hosts_join_and_leave() {
    let mut site = alone(3);
    assert_eq!(state(&site, 0), ClusterState::Alone);
    let text = init(&mut site).unwrap();
    assert!(text.contains("trimtabctl cluster join 10.0.0.1:7246"), "{text}");
    assert!(matches!(init(&mut site), Err(CommandError::Conflict(_))));
    let keys = keys(&site, 0);
    for host in [1, 2] {
        join(&mut site, host, keys.clone()).unwrap();
    }
    site.run_for(2_000);
    assert_eq!((sees(&site), state(&site, 0)), (vec![2, 2, 2], ClusterState::Ok));
    site.run_for(10_000);
    assert_eq!(site.hosts[0].disk.member.as_ref().unwrap().known.len(), 2, "for the next start");
    command(&mut site, 1, ClusterCommand::Leave).unwrap();
    site.run_for(10);
    assert_eq!((sees(&site), &site.hosts[1].disk.member), (vec![1, 0, 1], &None));
    assert_eq!(site.view(1).unwrap().plan.why.as_deref(), Some("this host is in no cluster"));
    assert!(matches!(command(&mut site, 1, ClusterCommand::Leave), Err(CommandError::Conflict(_))));
}

#[test]
fn who_has_another_key_stays_out_and_is_as_before() {
    let mut site = alone(2);
    init(&mut site).unwrap();
    let error = join(&mut site, 1, "ab".repeat(32)).unwrap_err().to_string();
    assert_eq!(error, "10.0.0.1:7246 does not let this host in: no answer");
    assert_eq!((site.hosts[0].tally.bad_frames, state(&site, 1)), (1, ClusterState::Alone));
    assert!(matches!(join(&mut site, 1, "x".to_owned()), Err(CommandError::InvalidArgs(_))));
    let nobody = ClusterCommand::Join {
        to: ([10, 0, 0, 9], 7246).into(),
        address: site.hosts[1].address,
        keys: keys(&site, 0),
    };
    assert!(matches!(command(&mut site, 1, nobody), Err(CommandError::Failed(_))));
}

#[test]
fn a_member_that_joins_again_in_vain_stays_one() {
    let (mut site, key) = pair();
    site.run_for(2_000);
    let at =
        |site: &Site, address| ClusterCommand::Join { to: site.hosts[0].address, address, keys: key.clone() };
    site.hosts[1].link_fault = Some("cannot listen on 10.0.0.8:7246".to_owned());
    let elsewhere = at(&site, ([10, 0, 0, 8], 7246).into());
    assert!(command(&mut site, 1, elsewhere).is_err());
    site.hosts[1].link_fault = None;
    site.kill_link(1);
    site.run_for(20_000);
    assert_eq!((sees(&site), site.view(1).unwrap().address), (vec![1, 1], Some(site.hosts[1].address)));
    assert_eq!((site.hosts[0].tally.bad_frames, state(&site, 1)), (0, ClusterState::Ok));

    // This host itself, and addresses that nobody else can reach.
    for bad in [site.hosts[0].address, ([127, 0, 0, 1], 7246).into(), ([0, 0, 0, 0], 7246).into()] {
        let join = at(&site, bad);
        assert!(matches!(command(&mut site, 1, join), Err(CommandError::InvalidArgs(_))), "{bad}");
    }
    let foreign = command(&mut site, 1, ClusterCommand::RotateKey(KeyStep::Take("ab".repeat(32))));
    assert!(matches!(foreign, Err(CommandError::InvalidArgs(_))), "{foreign:?}");
    assert_eq!(keys(&site, 1), key);
}

#[test]
fn the_key_changes_while_all_hear_each_other() {
    let (mut site, _) = pair();
    let rotate = |site: &mut Site, host, step| command(site, host, ClusterCommand::RotateKey(step));
    assert!(rotate(&mut site, 0, KeyStep::Make).unwrap().contains("rotate-key --key FILE"));
    let both = keys(&site, 0);
    rotate(&mut site, 0, KeyStep::Make).unwrap();
    assert_eq!(keys(&site, 0), both, "asked twice it neither makes another key nor uses this one");
    site.run_for(6_000);
    let refused = rotate(&mut site, 0, KeyStep::Use);
    assert!(matches!(&refused, Err(CommandError::Conflict(text)) if text.ends_with(": h1")), "{refused:?}");
    rotate(&mut site, 1, KeyStep::Take(both.clone())).unwrap();
    site.run_for(2_000);
    rotate(&mut site, 0, KeyStep::Use).unwrap();
    site.run_for(20_000);
    let new = format!("{}\n", both.lines().nth(1).unwrap());
    assert_eq!((keys(&site, 0), keys(&site, 1)), (new.clone(), new));
    assert_eq!(sees(&site), [1, 1]);
    assert!(site.hosts.iter().all(|host| host.tally.bad_frames == 0));
}

#[test]
fn a_link_that_is_away_is_said_and_ends_a_join() {
    let mut site = alone(1);
    site.hosts[0].link_fault = Some("no socket".to_owned());
    assert_eq!(init(&mut site), Err(CommandError::Failed("no socket".to_owned())));
    assert_eq!(state(&site, 0), ClusterState::Alone);
    // A member that was there before stays one.
    site.hosts[0].link_fault = None;
    init(&mut site).unwrap();
    site.kill_link(0);
    assert_eq!(state(&site, 0), ClusterState::Fault("trimtab-link: has ended".to_owned()));
    site.run_for(2_000);
    assert_eq!(state(&site, 0), ClusterState::Ok);
}

#[test]
fn a_second_host_with_the_same_name_is_refused() {
    let mut site = alone(2);
    site.hosts[1].name = "h0".to_owned();
    site.kill_daemon(1);
    site.start_daemon(1);
    init(&mut site).unwrap();
    let keys = keys(&site, 0);
    let error = join(&mut site, 1, keys).unwrap_err().to_string();
    assert!(error.contains("there is a host h0 already"), "{error}");
    assert_eq!(sees(&site), [0, 0]);
}
