//! Which hosts go off, who wakes them, and faults on the way. A host goes off only when it is empty and two others know how to wake it.

use crate::common::{SETTLED_MS, command, met, restart, run_up_to, start};
use rand::RngExt;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;
use trimtab_cluster::command::{ClusterCommand, PowerCommand};
use trimtab_cluster::controller::Request;
use trimtab_cluster::migration::Disks;
use trimtab_cluster::power::{Size, Stage};
use trimtab_cluster::state::OffState;
use trimtab_cluster::summary::Admission;
use trimtab_cluster::view::MachineView;
use trimtab_cluster::wire::Message;
use trimtab_sim::bench::{Office, enforcing, office};
use trimtab_sim::{Guest, Site};

/// The host of [`three`] that may go off.
const SLEEPER: usize = 2;

/// Idle hosts that have proved that they wake, and that decide quickly.
fn proven(hosts: usize, seed: u64) -> Site {
    let mut site = enforcing(hosts, 8, 16, seed);
    for host in &mut site.hosts {
        let power = &mut host.settings.power;
        (power.mode, power.window_s, power.reserve_hosts, power.wake_timeout_s) = (Mode::Enforce, 15, 0, 60);
        host.disk.saved.power.proven = Some(vec![host.mac]);
    }
    site
}

/// Three hosts, of which the admin keeps two. The third has a guest.
fn three(seed: u64) -> (Site, GuestId) {
    let mut site = proven(3, seed);
    site.hosts[..SLEEPER].iter_mut().for_each(|host| host.settings.power.keep = true);
    let id = start(&mut site, SLEEPER, Guest::new("g", 0.5, 1024));
    (site, id)
}

fn stage(site: &Site, host: usize) -> Option<&Stage> {
    Some(&site.hosts[host].controller()?.node()?.board().own().power.stage)
}

fn machine(site: &Site, host: usize) -> MachineView<'_> {
    site.hosts[host].controller().expect("its daemon runs").machine_view(false)
}

fn says(site: &Site, host: usize, text: &str) -> bool {
    machine(site, host).power.is_some_and(|it| it.contains(text))
}

fn off(site: &Site) -> Vec<usize> {
    (0..site.hosts.len()).filter(|host| !site.hosts[*host].is_on()).collect()
}

fn run_until_leaving(site: &mut Site) {
    assert!(site.run_until(120_000, |site| stage(site, SLEEPER).is_some_and(Stage::is_going)));
}

fn run_until_off(site: &mut Site) {
    assert!(site.run_until(300_000, |site| !site.hosts[SLEEPER].is_on()), "{:?}", machine(site, SLEEPER));
}

/// Fills the hosts that are kept, and checks that the third then is on and takes guests.
fn load_comes(site: &mut Site) {
    for host in 0..SLEEPER {
        start(site, host, Guest::new(format!("load{host}"), 0.5, 14 << 10));
    }
    site.run_for(12_000);
    let is_open =
        |site: &Site| site.hosts[SLEEPER].peers() == 2 && !stage(site, SLEEPER).is_some_and(Stage::is_going);
    assert!(site.run_until(420_000, is_open), "{:?}", machine(site, 0));
}

fn power(site: &mut Site, host: usize, what: PowerCommand) {
    command(site, host, ClusterCommand::Power(what)).expect("it is accepted");
}

/// Plays a fault at any moment of the way off.
fn on_the_way_off(fault: impl Fn(&mut Site)) -> impl Fn(u64) {
    move |seed| {
        let (mut site, id) = three(seed);
        run_until_leaving(&mut site);
        run_up_to(&mut site, 9_000);
        fault(&mut site);
        run_up_to(&mut site, 10_000);
        load_comes(&mut site);
        site.settle(SETTLED_MS);
        assert!(site.place_of(id).is_some());
    }
}

/// Plays a fault while the host is off.
fn while_off(fault: impl Fn(&mut Site)) -> impl Fn(u64) {
    move |seed| {
        let (mut site, _) = three(seed);
        run_until_off(&mut site);
        run_up_to(&mut site, 5_000);
        fault(&mut site);
    }
}

fn cut(site: &mut Site, host: usize) {
    site.network.cut(host);
    run_up_to(site, 20_000);
    site.network.mend();
}

faults! {
    no_fault: on_the_way_off(|_| {});
    sleeper_cut_off: on_the_way_off(|site| cut(site, SLEEPER));
    waker_cut_off: on_the_way_off(|site| cut(site, 0));
    messages_lost: on_the_way_off(|site| {
        site.network.loss = 0.3;
        run_up_to(site, 20_000);
        site.network.loss = 0.0;
    });
    sleeper_killed: on_the_way_off(|site| {
        if !site.hosts[SLEEPER].has_noted("switches itself off") {
            restart(site, SLEEPER);
        }
    });
    waker_killed: on_the_way_off(|site| restart(site, 0));
    libvirt_away: on_the_way_off(|site| {
        site.kill_libvirt(SLEEPER);
        run_up_to(site, 10_000);
        site.start_libvirt(SLEEPER);
    });
    clocks_jump: on_the_way_off(|site| {
        for host in &mut site.hosts {
            host.clock_ms = site.random.random_range(-86_400_000..86_400_000);
        }
    });
    a_guest_starts: on_the_way_off(|site| {
        let mut late = Guest::new("late", 0.1, 512);
        late.rules.stay = true;
        if site.hosts[SLEEPER].has_daemon() {
            let id = start(site, SLEEPER, late);
            site.run_for(30_000);
            assert_eq!(site.place_of(id), Some(SLEEPER));
        }
    });
    logind_refuses: on_the_way_off(|site| {
        if site.hosts[SLEEPER].has_daemon() {
            site.hosts[SLEEPER].inhibitor = Some("backup inhibits shutdown".to_owned());
            assert!(site.run_until(60_000, |site| says(site, SLEEPER, "backup inhibits shutdown")));
        }
    });
    a_sleeper_is_remembered_by_a_host_that_comes_back_alone: while_off(|site| {
        (0..SLEEPER).for_each(|host| site.kill_daemon(host));
        site.start_daemon(0);
        site.run_for(1_000);
        assert_eq!(machine(site, 0).hosts_off[0].name, "h2");
        power(site, 0, PowerCommand::WakeFor(Size { cores: 1.0, memory_mib: 8192.0 }, 1));
        assert!(site.run_until(60_000, |site| stage(site, SLEEPER) == Some(&Stage::Woken)));
    });
    signals_lost: while_off(|site| {
        site.network.cut(SLEEPER);
        power(site, 0, PowerCommand::Wake("h2".to_owned()));
        run_up_to(site, 20_000);
        site.network.mend();
        assert!(site.run_until(60_000, |site| site.hosts[SLEEPER].is_on()));
    });
    a_host_that_wakes_with_another_version_is_not_woken_again: while_off(|site| {
        site.hosts[SLEEPER].release = 1;
        power(site, 0, PowerCommand::Wake("h2".to_owned()));
        site.run_for(200_000);
        assert!(site.hosts[0].has_noted("h2 is back, but runs another version"));
        assert!(!site.hosts[0].has_noted("does not wake") && machine(site, 1).hosts_off.is_empty());
    });
    a_host_that_never_wakes_is_reported: while_off(|site| {
        site.hosts[SLEEPER].wake_ms = None;
        power(site, 1, PowerCommand::Wake("h2".to_owned()));
        site.run_for(65_000);
        assert!(site.hosts[1].has_noted("h2 does not wake"));
        assert_eq!(machine(site, 0).hosts_off[0].state, OffState::DoesNotWake);
    });
}

#[test]
fn a_morning_of_office_load_is_met_although_a_host_does_not_wake() {
    met(&office(Office { hosts: 8, minutes: 11 * 60, broken: 1 }, "a morning"));
}

#[test]
fn only_a_proven_host_that_nobody_holds_goes_off_and_a_person_wins() {
    let mut site = proven(6, 1);
    site.hosts[0].settings.power.keep = true;
    site.hosts[1].settings.power.mode = Mode::Advise;
    site.hosts[2].disk.saved.power.proven = None;
    site.hosts[3].disk.saved.power.proven = Some(vec![[2; 6]]);
    site.run_for(2_000);
    site.admit(4, Admission::Open);
    site.run_for(10_000);
    assert!(says(&site, 5, "long enough"));
    site.run_for(300_000);
    assert_eq!(off(&site), [5]);
    assert_eq!(site.hosts[1].disk.notes, ["the cluster could do without this host"]);
    site.boot(5);
    site.run_for(300_000);
    assert!(says(&site, 5, "a person has started"));
}

#[test]
fn no_host_goes_off_while_one_runs_another_version() {
    let mut site = proven(5, 1);
    site.hosts[4].release = 1;
    site.run_for(300_000);
    assert!(off(&site).is_empty() && says(&site, 0, "not all hosts run the same version"));
    site.kill_daemon(4);
    site.hosts[4].release = 0;
    site.start_daemon(4);
    assert!(site.run_until(300_000, |site| !off(site).is_empty()));
}

#[test]
fn the_last_two_stay_on() {
    for (hosts, expected) in [(2, 0), (3, 1)] {
        let mut site = proven(hosts, 1);
        site.run_for(600_000);
        assert_eq!(off(&site).len(), expected);
    }
}

#[test]
fn a_request_keeps_a_host_on_that_is_on_its_way_off() {
    let (mut site, _) = three(1);
    site.hosts[SLEEPER].mib_per_s = 100.0;
    run_until_leaving(&mut site);
    site.run_for(3_000);
    power(&mut site, 0, PowerCommand::WakeFor(Size { cores: 1.0, memory_mib: 500.0 }, 1));
    site.run_for(20_000);
    assert!(says(&site, SLEEPER, "guests wait for its room"), "{:?}", machine(&site, SLEEPER));
    assert!(site.hosts[0].has_noted("h2 is back"));
}

#[test]
fn a_proof_holds_for_one_wake_command_and_until_the_next_test() {
    let (mut site, _) = three(1);
    site.hosts.iter_mut().for_each(|host| host.settings.power.wake_command = vec!["ipmitool".to_owned()]);
    site.run_for(120_000);
    assert!(says(&site, SLEEPER, "has not proved"));
    power(&mut site, SLEEPER, PowerCommand::Test);
    assert!(site.run_until(300_000, |site| stage(site, SLEEPER) == Some(&Stage::Woken)));
    run_until_off(&mut site);

    let (mut site, _) = three(1);
    site.hosts[..SLEEPER].iter_mut().for_each(|host| host.interval_ms = 5_000);
    site.run_for(2_000);
    power(&mut site, SLEEPER, PowerCommand::Test);
    run_until_off(&mut site);
    site.boot(SLEEPER);
    site.run_for(120_000);
    assert_eq!(site.hosts[SLEEPER].disk.saved.power.proven, None, "nobody has woken it");
}

#[test]
fn a_host_does_not_switch_off_once_the_others_are_gone() {
    let (mut site, _) = three(1);
    assert!(site.step_until(120_000, |site| matches!(stage(site, SLEEPER), Some(Stage::Off(_)))));
    (0..SLEEPER).for_each(|host| site.stop_daemon(host));
    site.run_for(600_000);
    assert!(site.hosts[SLEEPER].has_noted("stays on after all") && site.hosts[SLEEPER].is_on());
}

#[test]
fn a_host_that_looks_after_a_virtual_cluster_stays_on() {
    let (mut site, _) = three(1);
    site.run_for(5_000);
    site.call(SLEEPER, Request::Ask(site.id(0), Box::new(Message::Order(Vec::new()))));
    site.run_for(280_000);
    assert!(says(&site, SLEEPER, "virtual cluster"));
    run_until_off(&mut site);
}

/// Starts a guest whose move off the host that wants to sleep will fail, and returns how that move has ended.
fn stays_on_sleeper(site: &mut Site, guest: Guest) -> String {
    let id = start(site, SLEEPER, guest);
    run_until_leaving(site);
    let ended = |site: &Site| site.hosts[SLEEPER].disk.moves.iter().find(|it| it.seconds.is_some()).cloned();
    assert!(site.step_until(3_000_000, |site| ended(site).is_some()));
    assert_eq!(site.place_of(id), Some(SLEEPER));
    ended(site).expect("it has ended").state.to_string()
}

#[test]
fn no_guest_is_paused_to_save_power() {
    let mut site = proven(3, 1);
    site.hosts[..SLEEPER].iter_mut().for_each(|host| host.settings.power.keep = true);
    site.hosts[SLEEPER].settings.cluster.max_pause_s = 600;
    let dirty_mib_per_s = 1000.0 * site.hosts[SLEEPER].mib_per_s;
    let state = stays_on_sleeper(&mut site, Guest { dirty_mib_per_s, ..Guest::new("g", 1.0, 2048) });
    assert!(state.contains("max_throttle") && !site.hosts[SLEEPER].has_noted("paused"), "{state}");
}

#[test]
fn no_guests_writes_wait_to_save_power() {
    let mut site = proven(3, 1);
    site.hosts[..SLEEPER].iter_mut().for_each(|host| host.settings.power.keep = true);
    site.hosts.iter_mut().for_each(|host| host.settings.cluster.disks = Disks::Copied);
    let guest = Guest { outruns_copy: true, disks_mib: 5, ..Guest::new("g", 1.0, 2048) };
    let state = stays_on_sleeper(&mut site, guest);
    assert!(state.contains("only an evacuation slows its writes"), "{state}");
}
