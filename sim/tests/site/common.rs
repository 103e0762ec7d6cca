//! What the tests of several parts do.

use rand::RngExt;
use trimtab_base::units::GuestId;
use trimtab_cluster::command::ClusterCommand;
use trimtab_cluster::controller::{CommandError, Request, Response};
use trimtab_cluster::domain::Activity;
use trimtab_cluster::state::MoveState;
use trimtab_cluster::summary::Admission;
use trimtab_sim::bench::enforcing;
use trimtab_sim::{Guest, Site};
use trimtab_stats::row::Row;

/// The hosts of [`pair`].
pub(crate) const SOURCE: usize = 0;
pub(crate) const TARGET: usize = 1;
/// Long enough for a restarted daemon to wait out its predecessor's calls, and then for a sweep.
pub(crate) const SETTLED_MS: u64 = 240_000;

/// Fails with the rows that miss their bound.
pub(crate) fn met(rows: &[Row]) {
    let missed: Vec<_> = rows.iter().filter(|row| !row.passes()).collect();
    assert!(!rows.is_empty() && missed.is_empty(), "{missed:#?}");
}

pub(crate) fn start(site: &mut Site, host: usize, guest: Guest) -> GuestId {
    let id = guest.id;
    site.start_guest(host, guest, false).expect("it starts");
    id
}

/// Two hosts whose daemons have yet to start. The first has the guest "g", which starts with it and whose knobs are turned.
pub(crate) fn pair(seed: u64) -> (Site, GuestId) {
    let mut site = Site::new(2, seed);
    let id =
        start(&mut site, SOURCE, Guest { is_persistent: true, disks_mib: 5, ..Guest::new("g", 1.0, 1024) });
    let domain = site.hosts[SOURCE].domain_mut(id).expect("it has started");
    (domain.autostart, domain.is_tuned) = (true, true);
    (site, id)
}

/// Hosts of these sizes that move guests by themselves, with guests of these sizes; all in GiB. Their daemons have yet to start.
pub(crate) fn filled(hosts: &[(u64, &[u64])], seed: u64) -> (Site, Vec<GuestId>) {
    let (mut site, mut ids) = (enforcing(hosts.len(), 32, 0, seed), Vec::new());
    for (at, (gib, guests)) in hosts.iter().enumerate() {
        site.hosts[at].memory_mib = gib << 10;
        for gib in *guests {
            ids.push(start(&mut site, at, Guest::new(format!("g{}", ids.len()), 1.0, gib << 10)));
        }
    }
    (site, ids)
}

/// Where each guest runs.
pub(crate) fn places(site: &Site, ids: &[GuestId]) -> Vec<usize> {
    ids.iter().map(|id| site.place_of(*id).expect("it runs")).collect()
}

pub(crate) fn moved(site: &Site) -> u32 {
    site.hosts.iter().map(|host| host.tally.moved).sum()
}

pub(crate) fn activity(site: &Site, host: usize, id: GuestId) -> Option<Activity> {
    site.hosts[host].domain(id).map(|it| it.activity)
}

/// Evacuates the source, and runs until it has opened a move.
pub(crate) fn begin_move(site: &mut Site) {
    let before = site.hosts[SOURCE].disk.moves.len();
    site.admit(SOURCE, Admission::Evacuating);
    assert!(site.step_until(600_000, |site| site.hosts[SOURCE].disk.moves.len() > before), "no move begins");
}

/// Runs until the source's last move has ended, and returns how.
pub(crate) fn end_of_move(site: &mut Site, limit_ms: u64) -> MoveState {
    let last = |site: &Site| {
        site.hosts[SOURCE].disk.moves.last().filter(|it| it.seconds.is_some()).map(|it| it.state.clone())
    };
    site.step_until(limit_ms, |site| {
        site.hosts[SOURCE].disk.moves.last().is_some_and(|it| it.seconds.is_some())
    });
    last(site).expect("the move ends")
}

/// Runs for up to this many calls and steps of migrations, but not for long.
pub(crate) fn run_some_steps(site: &mut Site, most: u64) {
    let end = site.steps + site.random.random_range(0..=most);
    site.step_until(4_000, |site| site.steps >= end);
}

pub(crate) fn run_up_to(site: &mut Site, most_ms: u64) {
    let ms = site.random.random_range(0..=most_ms);
    site.run_for(ms);
}

/// Kills a daemon, and starts it again within five seconds.
pub(crate) fn restart(site: &mut Site, host: usize) {
    site.kill_daemon(host);
    run_up_to(site, 5_000);
    site.start_daemon(host);
}

/// Runs a command of the admin's.
pub(crate) fn command(site: &mut Site, host: usize, command: ClusterCommand) -> Result<String, CommandError> {
    match site.call(host, Request::Command(command)) {
        Response::Text(text) => Ok(text),
        Response::Refused(error) => Err(error),
        other => panic!("{other:?}"),
    }
}
