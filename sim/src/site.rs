//! What a test can do with a site: let time pass, act as the admin or as another service, and break things.

use crate::agenda::{Agenda, Input, What};
use crate::guest::Guest;
use crate::host::{Host, address_of};
use crate::network::Network;
use crate::state::{Site, life_of, next_number, wall_of};
use crate::{calls, invariants, libvirt, link, machine, migration, seeds, trimtabd};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_cluster::command::ClusterCommand;
use trimtab_cluster::controller::{Client, Controller, Event, Request, Response, Settings};
use trimtab_cluster::domain::Activity;
use trimtab_cluster::link::LinkEvent;
use trimtab_cluster::machine::MachineEvent;
use trimtab_cluster::member::{Keys, Member};
use trimtab_cluster::peer::HostId;
use trimtab_cluster::state::LibvirtState;
use trimtab_cluster::summary::Admission;
use trimtab_cluster::view::ClusterView;

/// The number of other hosts whose addresses a host knows at first.
const KNOWN: usize = 10;
/// How often [`Site::run_until`] looks.
const LOOK_MS: u64 = 100;

impl Site {
    /// Members of one cluster with default settings. Their daemons start within the first second, so that the hosts can be changed first.
    pub fn new(count: usize, seed: u64) -> Self {
        let mut site = Self {
            hosts: (0..count).map(Host::new).collect(),
            network: Network::default(),
            random: StdRng::seed_from_u64(seed),
            at_finish: None,
            steps: 0,
            agenda: Agenda::default(),
            requests: BTreeMap::new(),
            migrations: BTreeMap::new(),
            responses: BTreeMap::new(),
            harmed: BTreeSet::new(),
            numbers: 0,
            trace: seeds::Trace::from_env(),
        };
        let keys = Keys { used: site.random.random(), next: None };
        for (at, host) in site.hosts.iter_mut().enumerate() {
            // The next host is among them, so that all are one cluster.
            let others = (1..KNOWN).map(|_| site.random.random_range(0..count)).chain([(at + 1) % count]);
            host.disk.member = Some(Member {
                host: HostId(at as u64 + 1),
                name: None,
                boot: 0,
                address: host.address,
                known: others.filter(|other| *other != at).map(address_of).collect(),
                keys: keys.clone(),
                admission: Admission::Open,
                runs_on: BTreeMap::new(),
            });
            site.agenda.after_ms(site.random.random_range(1..1_000), What::StartDaemon(at));
        }
        site
    }

    /// The time since the site was made.
    pub fn now(&self) -> MonoNs {
        self.agenda.now
    }

    /// When something happens next, if nobody interferes.
    pub fn next_event(&self) -> MonoNs {
        self.agenda.first().unwrap_or(MonoNs(u64::MAX))
    }

    /// A host's wall clock.
    pub fn wall(&self, host: usize) -> UnixMs {
        wall_of(self, host)
    }

    /// A host's id in its cluster.
    ///
    /// # Panics
    /// If it is in none.
    pub fn id(&self, host: usize) -> HostId {
        self.hosts[host].disk.member.as_ref().expect("a member").host
    }

    /// The host with this id.
    pub fn index_of(&self, id: HostId) -> Option<usize> {
        self.hosts.iter().position(|host| host.disk.member.as_ref().is_some_and(|it| it.host == id))
    }

    /// The host on which a guest runs.
    pub fn place_of(&self, guest: GuestId) -> Option<usize> {
        self.hosts
            .iter()
            .position(|host| host.domain(guest).is_some_and(|it| it.activity == Activity::Running))
    }

    /// What a host's daemon publishes, while it runs.
    pub fn view(&self, host: usize) -> Option<ClusterView> {
        self.hosts[host].controller().map(Controller::view)
    }

    /// Lets time pass.
    pub fn run_for(&mut self, ms: u64) {
        self.step_until(ms, |_| false);
    }

    /// Runs until all hosts know each other and promise room.
    pub fn warm_up(&mut self) {
        self.run_for(12_000);
    }

    /// Runs until something is true, but for at most this long, and returns whether it is. Looks ten times a second.
    pub fn run_until(&mut self, limit_ms: u64, mut is_done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.now().after_ms(limit_ms);
        while !is_done(self) {
            if self.now() >= end {
                return false;
            }
            self.run_for(LOOK_MS);
        }
        true
    }

    /// The same, but looks after everything that happens.
    pub fn step_until(&mut self, limit_ms: u64, mut is_done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.now().after_ms(limit_ms);
        while !is_done(self) {
            let Some(what) = self.agenda.advance(end) else { return false };
            self.happen(what);
        }
        true
    }

    /// Runs until nothing is left of any move: no copy, mark, promise, file, open request or open entry of a journal.
    ///
    /// # Panics
    /// If that takes longer than this.
    pub fn settle(&mut self, limit_ms: u64) {
        let is_settled = self.run_until(limit_ms, |site| invariants::unsettled(site).is_none());
        assert!(is_settled, "after {limit_ms} ms, {}", invariants::unsettled(self).unwrap_or_default());
    }

    fn happen(&mut self, what: What) {
        match what {
            What::Daemon(life, input) => trimtabd::take(self, life, input),
            What::Call(life, ticket, call) => calls::work(self, life, ticket, call),
            What::RequestExpires(request) => link::expire(self, request),
            What::Migration(number) => migration::step(self, number),
            What::Ended(host, id, number) => {
                if self.hosts[host].domain(id).is_some_and(|it| it.number == number) {
                    libvirt::remove(self, host, id);
                }
            }
            What::StartDaemon(host) => self.start_daemon(host),
            What::KillLibvirt(host) => self.kill_libvirt(host),
            What::StartLibvirt(host) => self.start_libvirt(host),
            What::Shutdown(host) => match machine::refusal(self, host) {
                Some(why) => self.tell(host, Event::Machine(MachineEvent::StillOn(why))),
                None => {
                    self.stop_daemon(host);
                    self.agenda.after_ms(2_000, What::PowerOff(host));
                }
            },
            What::PowerOff(host) => self.crash(host),
            What::Boot(host) => self.boot(host),
        }
    }

    fn tell(&mut self, host: usize, event: Event) {
        if let Some(life) = life_of(self, host) {
            trimtabd::take(self, life, Input::Event(event));
        }
    }

    /// Makes a request of a host's daemon, as a client on D-Bus does.
    pub fn request(&mut self, host: usize, request: Request) -> Client {
        let client = Client(next_number(self).into());
        match &mut self.hosts[host].daemon {
            Some(daemon) => drop(daemon.clients.insert(client)),
            None => drop(self.responses.insert(client, Response::Lost)),
        }
        self.tell(host, Event::Request(client, request));
        client
    }

    /// Takes the response to a request, once there is one.
    pub fn response(&mut self, client: Client) -> Option<Response> {
        self.responses.remove(&client)
    }

    /// Makes a request, and runs until it is answered or D-Bus would give up.
    pub fn call(&mut self, host: usize, request: Request) -> Response {
        let client = self.request(host, request);
        self.step_until(60_000, |site| site.responses.contains_key(&client));
        self.response(client).unwrap_or(Response::Lost)
    }

    /// Evacuates, cordons or uncordons a host. Nothing happens if its daemon is down.
    pub fn admit(&mut self, host: usize, admission: Admission) {
        let client = self.request(host, Request::Command(ClusterCommand::Admit(admission, None)));
        self.response(client);
    }

    /// Changes a host's configuration, and has its daemon read it.
    pub fn configure(&mut self, host: usize, change: impl FnOnce(&mut Settings)) {
        change(&mut self.hosts[host].settings);
        self.tell(host, Event::Configure(Box::new(self.hosts[host].settings.clone())));
    }

    /// Starts a guest.
    ///
    /// # Errors
    /// libvirt is away, or the guest is active on this host.
    pub fn start_guest(&mut self, host: usize, guest: Guest, paused: bool) -> Result<(), String> {
        let id = guest.id;
        if self.has_domain(host, id)? {
            return Err(format!("{} is active already", guest.name));
        }
        self.harmed.remove(&id);
        self.hosts[host].defined.extend(guest.is_persistent.then_some(id));
        self.hosts[host].last_start = Some(self.now()).filter(|now| now.0 > 0);
        libvirt::create(self, host, Arc::new(guest), None, true);
        if !paused {
            libvirt::set_activity(self, host, id, Activity::Running);
        }
        Ok(())
    }

    /// Ends this host's copy of a guest.
    ///
    /// # Errors
    /// libvirt is away, or has no such domain.
    pub fn destroy_guest(&mut self, host: usize, id: GuestId) -> Result<(), String> {
        self.find_domain(host, id).map(|()| libvirt::kill(self, host, id))
    }

    /// Pauses a guest that runs.
    ///
    /// # Errors
    /// libvirt is away, or has no such domain.
    pub fn pause_guest(&mut self, host: usize, id: GuestId) -> Result<(), String> {
        self.find_domain(host, id)?;
        if self.place_of(id) == Some(host) {
            libvirt::set_activity(self, host, id, Activity::PausedByUser);
        }
        Ok(())
    }

    /// Lets a paused guest run.
    ///
    /// # Errors
    /// libvirt is away, has no such domain, or is migrating it.
    pub fn resume_guest(&mut self, host: usize, id: GuestId) -> Result<(), String> {
        self.find_domain(host, id)?;
        let is_held =
            self.hosts[host].domain(id).is_some_and(|it| it.activity == Activity::PausedByMigration);
        if self.hosts[host].domain(id).is_some_and(|it| !it.is_complete)
            || is_held && migration::progress(self, host, id).is_some()
        {
            return Err("cannot acquire state change lock".to_owned());
        }
        libvirt::set_activity(self, host, id, Activity::Running);
        Ok(())
    }

    /// Changes a guest's metadata.
    ///
    /// # Errors
    /// libvirt is away, or has no such domain.
    pub fn edit_guest(
        &mut self,
        host: usize,
        id: GuestId,
        change: impl FnOnce(&mut Guest),
    ) -> Result<(), String> {
        self.find_domain(host, id)?;
        self.hosts[host].domains.entry(id).and_modify(|it| change(Arc::make_mut(&mut it.guest)));
        libvirt::announce(self, host, Event::Changed(id));
        Ok(())
    }

    /// Begins `virsh migrate`.
    ///
    /// # Errors
    /// libvirt is away, has no such domain, or is busy with it.
    pub fn migrate_by_hand(&mut self, from: usize, to: usize, id: GuestId) -> Result<(), String> {
        self.find_domain(from, id)?;
        migration::begin(self, (from, to), id, None)
    }

    fn has_domain(&self, host: usize, id: GuestId) -> Result<bool, String> {
        let host = &self.hosts[host];
        host.has_libvirt().then(|| host.domain(id).is_some()).ok_or_else(|| "libvirt is away".to_owned())
    }

    fn find_domain(&self, host: usize, id: GuestId) -> Result<(), String> {
        self.has_domain(host, id)?.then_some(()).ok_or_else(|| format!("{id} is gone"))
    }

    /// Starts trimtabd, unless it runs.
    pub fn start_daemon(&mut self, host: usize) {
        trimtabd::start(self, host);
    }

    /// SIGKILL for trimtabd.
    pub fn kill_daemon(&mut self, host: usize) {
        trimtabd::kill(self, host);
    }

    /// SIGTERM for trimtabd, which may take ten seconds to end.
    pub fn stop_daemon(&mut self, host: usize) {
        trimtabd::stop(self, host);
    }

    /// Holds trimtabd up, after which its monotonic clock has jumped.
    pub fn freeze_daemon(&mut self, host: usize, ms: u64) {
        let until = self.now().after_ms(ms);
        self.hosts[host].daemon.iter_mut().for_each(|daemon| daemon.frozen_until = until);
    }

    /// Kills trimtab-link, which is back after a second.
    pub fn kill_link(&mut self, host: usize) {
        if let Some(life) = life_of(self, host) {
            link::disconnect(self, life);
            self.tell(host, Event::Link(LinkEvent::Disconnected("trimtab-link: has ended".to_owned())));
            link::connect(self, life, 1_000);
        }
    }

    /// Kills libvirt-dbus. Migrations go on.
    pub fn kill_bridge(&mut self, host: usize) {
        let it = &mut self.hosts[host];
        it.has_bridge = false;
        it.daemon
            .iter_mut()
            .for_each(|daemon| daemon.libvirt = LibvirtState::Away("it has ended".to_owned()));
        migration::disconnect(self, host);
    }

    /// Kills libvirtd. Guests run on.
    pub fn kill_libvirt(&mut self, host: usize) {
        self.kill_bridge(host);
        self.hosts[host].has_libvirtd = false;
        migration::interrupt(self, host);
    }

    /// Starts libvirtd and libvirt-dbus, unless they run.
    pub fn start_libvirt(&mut self, host: usize) {
        let it = &mut self.hosts[host];
        if it.is_on && !it.has_libvirt() {
            (it.has_libvirtd, it.has_bridge) = (true, true);
            if let Some(life) = life_of(self, host) {
                self.agenda
                    .after_ms(self.random.random_range(10..1_000), What::Daemon(life, Input::Connected));
            }
        }
    }

    /// Takes a host's power away, which ends its guests.
    pub fn crash(&mut self, host: usize) {
        self.kill_daemon(host);
        for id in Vec::from_iter(self.hosts[host].domains.keys().copied()) {
            libvirt::kill(self, host, id);
        }
        self.kill_libvirt(host);
        self.hosts[host].is_on = false;
    }

    /// Starts a host that is off, with libvirt and trimtabd.
    pub fn boot(&mut self, host: usize) {
        let it = &mut self.hosts[host];
        if !it.is_on {
            (it.is_on, it.is_booting, it.boots) = (true, false, it.boots + 1);
            self.start_libvirt(host);
            self.start_daemon(host);
        }
    }
}
