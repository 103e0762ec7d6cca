//! Two hosts in memory, whose tasks ask each other: a guest ends up running once, whoever fails. What libvirt itself does on the way is
//! tested on real hosts (`tests/tests/live_moves.rs`).

use super::*;
use crate::libvirt::fake::{FakeGuest, FakeHypervisor};
use std::sync::atomic::Ordering;
use tokio::time::sleep;
use trimtab_policy::cluster::plan::Guest;
use trimtab_policy::cluster::promise::MoveId;
use trimtab_policy::cluster::transfer::Progress;

const A: HostId = HostId(1);
const B: HostId = HostId(2);
const G: GuestId = GuestId([7; 16]);

fn mark() -> Mark {
    Mark { id: MoveId { host: A, boot: 1, count: 1 }, to: B, autostart: true }
}

fn spec() -> MoveSpec {
    let guest = Guest::new("g", 1.0, 128);
    let needs = Needs { copy: true, must: true, expected_s: 1.0, ..Needs::new_guest(guest) };
    MoveSpec {
        guest: G,
        mark: mark(),
        needs,
        migration: Migration { uri: "b".to_owned(), ..Migration::default() },
        conditions: Conditions::default(),
        target_inspects: false,
    }
}

fn identity(host: HostId) -> Peer {
    Peer { host, boot: 1, rejoins: 0, address: ([10, 0, 0, 1], 1).into() }
}

/// One host: a fake libvirt, the migration tasks and their events.
struct Host {
    libvirt: FakeHypervisor,
    mover: Mover<FakeHypervisor>,
    events: mpsc::UnboundedReceiver<MoveEvent>,
}

impl Host {
    fn new() -> Self {
        let libvirt = FakeHypervisor::new();
        let (emit, events) = mpsc::unbounded_channel();
        let inspector =
            Inspector::new(Arc::new(libvirt.clone()), "/nonexistent".as_ref(), "/nonexistent".into());
        Self { mover: Mover::new(Arc::new(libvirt.clone()), inspector, emit), libvirt, events }
    }

    fn start(&self, host: HostId, task: Task) {
        let mover = self.mover.clone();
        tokio::spawn(async move { mover.run(identity(host), task).await });
    }

    fn activity(&self) -> Option<Activity> {
        self.libvirt.guest(G).map(|guest| guest.activity)
    }
}

/// Two connected hosts; the target starts its handover as soon as the guest appears.
struct World {
    a: Host,
    b: Host,
    /// Questions do not get through.
    cut: bool,
    refuses: bool,
    taken: bool,
    waiting: Vec<oneshot::Sender<Result<Message, String>>>,
    ended: Vec<(HostId, Outcome)>,
    in_doubt: usize,
    /// The source's guest went on after it was copied.
    ran_on: bool,
    /// How often room was asked for.
    reserved: u32,
    waiting_guests: Vec<(HostId, GuestId, Mark)>,
}

impl World {
    fn new() -> Self {
        let (a, b) = (Host::new(), Host::new());
        a.libvirt.connect("b", &b.libvirt);
        a.libvirt.add(G, FakeGuest { persistent: true, autostart: true, ..FakeGuest::new("g", 1, 2) });
        Self {
            a,
            b,
            cut: false,
            refuses: false,
            taken: false,
            waiting: Vec::new(),
            ended: Vec::new(),
            in_doubt: 0,
            ran_on: false,
            reserved: 0,
            waiting_guests: Vec::new(),
        }
    }

    fn take(&mut self, host: HostId, event: MoveEvent) {
        match event {
            MoveEvent::RestoreKnobs(_, reply) => reply.send(Ok(Vec::new())).unwrap(),
            MoveEvent::Ask(_, _, reply) if self.cut => reply.send(Err("cut".to_owned())).unwrap(),
            MoveEvent::Ask(to, Message::Instance(guest, copy), reply) => {
                self.waiting.push(reply);
                let number = self.waiting.len() as u32 - 1;
                let other = if to == A { &self.a } else { &self.b };
                other.start(to, Task::Answer(host, number, guest, copy, self.ran_on && to == A));
            }
            MoveEvent::Ask(_, question, reply) => {
                self.reserved += u32::from(matches!(question, Message::Ask(Question::Reserve(..))));
                let id = mark().id;
                let answer =
                    if self.refuses { Answer::Refused(id, "full".to_owned()) } else { Answer::Promised(id) };
                drop(reply.send(Ok(Message::Answer(answer))));
            }
            MoveEvent::Reply(_, number, answer) => {
                let waits = std::mem::replace(&mut self.waiting[number as usize], oneshot::channel().0);
                let _ = waits.send(answer.ok_or_else(|| "no answer".to_owned()));
            }
            MoveEvent::Stage(_, Stage::InDoubt) => self.in_doubt += 1,
            MoveEvent::Stage(..) | MoveEvent::MayReceive(_) | MoveEvent::Note(_) => {}
            MoveEvent::Inspected(..) | MoveEvent::Leftovers(_) => panic!("nobody has asked"),
            MoveEvent::Waiting(guest, mark) => self.waiting_guests.push((host, guest, mark)),
            MoveEvent::KeptRunning(..) => self.ran_on = true,
            MoveEvent::SplitBrain(_) => panic!("it runs twice"),
            MoveEvent::Ended(_, outcome) => self.ended.push((host, outcome)),
        }
        if !self.taken && self.b.libvirt.guest(G).is_some_and(|guest| guest.metadata.mark.is_some()) {
            self.taken = true;
            self.b.start(B, Task::Settle(G, mark(), Arc::default()));
        }
    }

    /// Runs until this many tasks have ended, or for one minute.
    async fn run(&mut self, ends: usize) {
        let end = Instant::now() + Duration::from_secs(60);
        while self.ended.len() < ends && Instant::now() < end {
            let (host, event) = tokio::select! {
                Some(event) = self.a.events.recv() => (A, event),
                Some(event) = self.b.events.recv() => (B, event),
                () = sleep(Duration::from_secs(1)) => continue,
            };
            self.take(host, event);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_guest_moves_and_nothing_is_left_of_the_move() {
    let mut world = World::new();
    world.a.start(A, Task::Migrate(Box::new(spec()), Arc::default()));
    world.run(2).await;
    assert_eq!((world.a.activity(), world.b.activity()), (None, Some(Activity::Running)));
    let there = world.b.libvirt.guest(G).unwrap();
    assert_eq!((there.metadata.mark, there.persistent, there.autostart), (None, true, true));
    assert!(world.ended.iter().all(|(_, outcome)| *outcome == Outcome::Moved), "{:?}", world.ended);
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_may_not_come_stays_as_it_was() {
    let mut world = World::new();
    world.refuses = true;
    world.a.start(A, Task::Migrate(Box::new(spec()), Arc::default()));
    world.run(1).await;
    assert_eq!(world.ended, [(A, Outcome::Refused("full".to_owned()))]);
    assert_eq!(world.a.libvirt.guest(G).unwrap().metadata.mark, None);
    assert_eq!(world.a.activity(), Some(Activity::Running));
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_is_paused_while_it_is_copied_stays() {
    let mut world = World::new();
    world.a.libvirt.edit(G, |guest| guest.copying = Duration::from_secs(10));
    world.a.start(A, Task::Migrate(Box::new(spec()), Arc::default()));
    let libvirt = world.a.libvirt.clone();
    tokio::spawn(async move {
        sleep(Duration::from_secs(3)).await;
        libvirt.edit(G, |guest| guest.activity = Activity::PausedByUser);
    });
    world.run(1).await;
    assert_eq!(world.ended, [(A, Outcome::Stayed("given up: it was paused".to_owned()))]);
    assert_eq!((world.a.activity(), world.b.activity()), (Some(Activity::PausedByUser), None));
}

/// Starts a move whose copy would take this long.
fn copying(seconds: u64, progress: Progress, limits: Limits) -> (World, Arc<Signals>) {
    let (world, signals, mut spec) = (World::new(), Arc::new(Signals::default()), spec());
    world
        .a
        .libvirt
        .edit(G, |guest| (guest.copying, guest.progress) = (Duration::from_secs(seconds), progress));
    spec.migration.limits = limits;
    world.a.start(A, Task::Migrate(Box::new(spec), signals.clone()));
    (world, signals)
}

#[tokio::test(start_paused = true)]
async fn a_move_that_costs_too_much_is_given_up_and_its_guest_runs_on() {
    let limits = Limits { deadline_s_per_gib: 10, ..Limits::default() };
    for (throttle, key) in [(0, "deadline of 20 s"), (90, "max_throttle_percent")] {
        let progress = Progress { copied: Some(1), throttle_percent: Some(throttle), ..Progress::default() };
        let (mut world, _) = copying(3_600, progress, limits);
        world.run(1).await;
        assert!(
            matches!(&world.ended[..], [(A, Outcome::GivenUp(why))] if why.contains(key)),
            "{:?}",
            world.ended
        );
        assert_eq!((world.a.activity(), world.b.activity()), (Some(Activity::Running), None));
        assert_eq!(world.a.libvirt.guest(G).unwrap().metadata.mark, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_target_that_has_not_noticed_its_paused_guest_learns_of_it_from_the_source() {
    let (mut world, _) = copying(1, Progress::default(), Limits::default());
    world.taken = true;
    world.run(1).await;
    assert_eq!(world.waiting_guests.first(), Some(&(B, G, mark())));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_move_ends_at_once() {
    let (mut world, signals) = copying(3_600, Progress::default(), Limits::default());
    world.run(1).await;
    let cancelled = Instant::now();
    signals.stop(Stop::Cancel);
    world.run(1).await;
    assert_eq!(world.ended, [(A, Outcome::GivenUp("cancelled".to_owned()))]);
    assert!(cancelled.elapsed() < Duration::from_millis(300), "{:?}", cancelled.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_slow_to_start_qemu_keeps_its_promise_and_gets_the_guest() {
    let (mut world, _) = copying(55, Progress { copied: Some(0), ..Progress::default() }, Limits::default());
    world.run(2).await;
    assert_eq!(world.b.activity(), Some(Activity::Running));
    assert!(world.reserved > 55 / 5, "{}", world.reserved);
}

#[tokio::test(start_paused = true)]
async fn a_move_keeps_its_deadline_when_its_daemon_is_killed() {
    let mut world = World::new();
    world.a.libvirt.edit(G, |guest| {
        (guest.job, guest.copying, guest.metadata.mark) = (true, Duration::from_secs(3_600), Some(mark()));
        guest.progress = Progress { elapsed_ms: Some(41_000), total: Some(4 << 30), ..Progress::default() };
    });
    let signals = Signals::new(Limits { deadline_s_per_gib: 10, ..Limits::default() });
    world.a.start(A, Task::Settle(G, mark(), Arc::new(signals)));
    world.run(1).await;
    let is_late =
        matches!(&world.ended[..], [(A, Outcome::GivenUp(why))] if why.contains("deadline of 40 s"));
    assert!(is_late, "{:?}", world.ended);
}

#[tokio::test(start_paused = true)]
async fn a_copy_waits_for_a_host_that_does_not_answer_until_it_is_adopted() {
    let mut world = World::new();
    (world.cut, world.taken) = (true, true);
    let mut copy = FakeGuest { activity: Activity::PausedByUser, ..FakeGuest::new("g", 1, 2) };
    copy.metadata.mark = Some(mark());
    world.b.libvirt.add(G, copy);
    let signals = Arc::new(Signals::default());
    world.b.start(B, Task::Settle(G, mark(), signals.clone()));
    world.run(1).await;
    assert_eq!((world.b.activity(), world.in_doubt), (Some(Activity::PausedByUser), 1));
    signals.adopt.store(true, Ordering::Relaxed);
    world.run(1).await;
    assert_eq!((world.b.activity(), &world.ended[..]), (Some(Activity::Running), &[(B, Outcome::Moved)][..]));
}

#[tokio::test(start_paused = true)]
async fn a_daemon_that_was_killed_goes_on_where_it_was() {
    // libvirtd of the source had died, too: its copy is paused for ever, and the target's waits.
    let mut world = World::new();
    world.taken = true;
    let paused = |activity| {
        let mut guest = FakeGuest { activity, ..FakeGuest::new("g", 1, 2) };
        guest.metadata.mark = Some(mark());
        guest
    };
    world.a.libvirt.add(G, paused(Activity::PausedByMigration));
    world.b.libvirt.add(G, paused(Activity::PausedByUser));
    world.a.start(A, Task::Settle(G, mark(), Arc::default()));
    world.b.start(B, Task::Settle(G, mark(), Arc::default()));
    world.run(2).await;
    assert_eq!((world.a.activity(), world.b.activity()), (Some(Activity::Running), None));
    assert!(world.ended.contains(&(B, Outcome::Gone)), "{:?}", world.ended);
}

#[tokio::test(start_paused = true)]
async fn the_last_copy_of_a_guest_is_not_ended_for_one_that_is_about_to_vanish() {
    // The target has ended its copy, and libvirt has not forgotten it yet: it has no mark any more, and does not run.
    let mut world = World::new();
    world.taken = true;
    let mut guest = FakeGuest { activity: Activity::PausedByMigration, ..FakeGuest::new("g", 1, 2) };
    guest.metadata.mark = Some(mark());
    world.a.libvirt.add(G, guest);
    world.b.libvirt.add(G, FakeGuest { activity: Activity::Changing, ..FakeGuest::new("g", 1, 2) });
    world.a.start(A, Task::Settle(G, mark(), Arc::default()));
    world.run(1).await;
    assert_eq!((world.a.activity(), &world.ended[..]), (Some(Activity::PausedByMigration), &[][..]));
    world.b.libvirt.remove(G);
    world.run(1).await;
    assert_eq!(world.a.activity(), Some(Activity::Running));
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_is_older_than_its_disks_never_runs() {
    // The last answer of the copying was lost, the source's guest ran on, and was shut down before the hosts could talk.
    let mut world = World::new();
    (world.taken, world.ran_on) = (true, true);
    world.a.libvirt.remove(G);
    let mut copy = FakeGuest { activity: Activity::PausedByUser, ..FakeGuest::new("g", 1, 2) };
    copy.metadata.mark = Some(mark());
    world.b.libvirt.add(G, copy);
    world.b.start(B, Task::Settle(G, mark(), Arc::default()));
    world.run(1).await;
    assert_eq!((world.b.activity(), &world.ended[..]), (None, &[(B, Outcome::Gone)][..]));
}

#[tokio::test(start_paused = true)]
async fn a_request_is_answered_as_soon_as_libvirt_can_say_or_else_dropped() {
    let mut host = Host::new();
    host.libvirt.set_away(Some("it restarts"));
    let state = trimtab_policy::cluster::settle::State::Running;
    let theirs = Instance { id: mark().id, domain: 1, state, busy: false, defined: false };
    host.start(B, Task::Answer(A, 3, G, theirs, false));
    let event = timeout(Duration::from_secs(4), host.events.recv()).await;
    assert!(matches!(event, Ok(Some(MoveEvent::Reply(A, 3, None)))));
    host.start(B, Task::Answer(A, 3, G, theirs, false));
    sleep(Duration::from_millis(10)).await;
    host.libvirt.set_away(None);
    let event = timeout(Duration::from_millis(100), host.events.recv()).await;
    assert!(matches!(event, Ok(Some(MoveEvent::Reply(A, 3, Some(_))))));
}
