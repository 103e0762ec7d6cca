//! Model check of a guest's migration from A to B, with every fault injected at every step.
//!
//! The daemons' part is the code itself. Libvirt's part follows its own recovery (`qemu_migration.c`, `qemu_process.c`): the source pauses the
//! guest, asks the target to finish, and ends its copy only on a yes.

use std::collections::{BTreeMap, VecDeque};
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::promise::MoveId;
use trimtab_policy::cluster::settle::{Instance, SettleStep, Side, State};

/// The migration job in A's libvirtd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    None,
    Copying,
    /// The target was asked to finish.
    Finishing,
    /// It has answered.
    Finished(bool),
}

/// What A's daemon knows of its move. Its journal says no more than that there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Out {
    None,
    /// The move is journalled, and B has been asked for room.
    Asked,
    /// Libvirt was called, or may have been.
    Called,
}

/// An answer in flight, of any age: the instance asked about, and the other host's instance.
type Answer = Option<(Instance, Instance)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    a: State,
    b: State,
    /// Number of the move.
    number: u8,
    /// Copies that libvirt has begun.
    begun: u8,
    job: Job,
    /// A call to finish that A does not wait for any more, and B's libvirtd may still read.
    late: bool,
    link: bool,
    /// The call to migrate is on its way to libvirt.
    queued: bool,
    out: Out,
    promised: bool,
    to_a: Answer,
    to_b: Answer,
    /// Remaining fault budget: network cut, kill of either libvirtd, kill of either daemon.
    faults: [u8; 5],
}

/// Safeguards that can be disabled, to prove that the search then finds a violation.
#[derive(Clone, Copy)]
struct Safeguards {
    /// The target's copy waits until it is resumed.
    handed_over: bool,
    /// An answer counts only for the copy that it was about.
    bound: bool,
}

const MOVES: u8 = 2;

impl World {
    fn new() -> Self {
        Self {
            a: State::Running,
            b: State::Absent,
            number: 0,
            begun: 0,
            job: Job::None,
            late: false,
            link: true,
            queued: false,
            out: Out::None,
            promised: false,
            to_a: None,
            to_b: None,
            faults: [1; 5],
        }
    }

    fn id(&self) -> MoveId {
        MoveId { host: HostId(1), boot: 1, count: u32::from(self.number) }
    }

    fn copy_a(&self) -> Instance {
        let domain = u32::from(self.a != State::Absent);
        // Also for the next daemon: it waits for as long as a call may take to begin.
        let busy = self.job != Job::None || self.queued;
        Instance { id: self.id(), domain, state: self.a, busy, defined: true }
    }

    fn copy_b(&self) -> Instance {
        let domain = if self.b == State::Absent { 0 } else { self.begun.into() };
        Instance { id: self.id(), domain, state: self.b, busy: false, defined: true }
    }

    fn runs_twice(&self) -> bool {
        self.a == State::Running && self.b == State::Running
    }

    /// The next move begins while the target still has a copy of this one: it could run beside one on a third host.
    fn leaves_behind(&self) -> bool {
        self.out == Out::Asked && self.b != State::Absent
    }

    fn is_lost(&self) -> bool {
        self.a == State::Absent && !matches!(self.b, State::Held | State::Running)
    }

    /// One copy runs, and nothing is open.
    fn is_good(&self) -> bool {
        let one =
            matches!((self.a, self.b), (State::Running, State::Absent) | (State::Absent, State::Running));
        one && self.out == Out::None && !self.promised && self.job == Job::None && !self.queued
    }

    /// A named state transition.
    fn with(&self, name: &'static str, change: impl FnOnce(&mut Self)) -> (&'static str, Self) {
        let mut next = *self;
        change(&mut next);
        (name, next)
    }

    fn faults(&self) -> Vec<(&'static str, Self)> {
        let mut all = Vec::new();
        let mut fault = |kind: usize, name, change: &dyn Fn(&mut Self)| {
            if self.faults[kind] > 0 {
                all.push(self.with(name, |next| {
                    next.faults[kind] -= 1;
                    change(next);
                }));
            }
        };
        if self.link {
            fault(0, "CUT the link", &|next| next.link = false);
        }
        match self.job {
            Job::None => {}
            Job::Copying => fault(1, "KILL A's libvirtd, which then cancels the copy", &|next| {
                (next.job, next.a) = (Job::None, State::Running);
            }),
            // It leaves the source paused and says that somebody else has to look.
            Job::Finishing => fault(1, "KILL A's libvirtd while it waits for the answer", &|next| {
                (next.job, next.late) = (Job::None, true);
            }),
            Job::Finished(_) => {
                fault(1, "KILL A's libvirtd before it reads the answer", &|next| next.job = Job::None);
            }
        }
        match (self.b, self.job) {
            (State::Incoming, _) => fault(2, "KILL B's libvirtd, and the incoming copy with it", &|next| {
                (next.b, next.late) = (State::Absent, false);
            }),
            (State::Held, Job::Finished(_)) => {
                fault(2, "KILL B's libvirtd and its held copy before A has the answer", &|next| {
                    (next.b, next.job) = (State::Absent, Job::Finished(false));
                });
                fault(2, "KILL B's libvirtd before A has the answer", &|next| {
                    next.job = Job::Finished(false);
                });
            }
            (State::Running, Job::Finished(_)) => {
                fault(2, "KILL B's libvirtd before A has the answer", &|next| {
                    next.job = Job::Finished(false);
                });
            }
            _ => {}
        }
        fault(3, "KILL A's daemon", &|next| {
            next.to_a = None;
            // Its journal does not say whether libvirt was called.
            if next.out == Out::Asked {
                next.out = Out::Called;
            }
        });
        fault(4, "KILL B's daemon", &|next| (next.to_b, next.promised) = (None, false));
        all
    }

    fn libvirt(&self, rules: Safeguards) -> Vec<(&'static str, Self)> {
        let mut all = Vec::new();
        let finish = |next: &mut Self| {
            let finished = next.b == State::Incoming;
            if finished {
                next.b = if rules.handed_over { State::Held } else { State::Running };
            }
            finished
        };
        if !self.link {
            all.push(self.with("the link is back", |next| next.link = true));
        }
        if self.queued && self.job == Job::None {
            if self.a != State::Absent && self.b == State::Absent && self.link && !self.late {
                all.push(self.with("libvirt begins to copy", |next| {
                    (next.queued, next.job, next.b) = (false, Job::Copying, State::Incoming);
                    next.begun += 1;
                }));
            }
            all.push(self.with("libvirt refuses to copy", |next| next.queued = false));
        }
        if self.job == Job::Copying {
            if self.b == State::Incoming && self.link {
                all.push(self.with("all is copied, A's copy paused", |next| {
                    (next.a, next.job) = (State::Held, Job::Finishing);
                }));
            }
            all.push(self.with("the copy fails", |next| (next.a, next.job) = (State::Running, Job::None)));
        }
        if self.job == Job::Finishing && self.link {
            all.push(self.with("B finishes", |next| next.job = Job::Finished(finish(next))));
        }
        if self.late && self.link {
            all.push(self.with("B reads an old call to finish", |next| {
                finish(next);
                next.late = false;
            }));
        }
        if self.b == State::Incoming && (self.job == Job::None || !self.link) {
            all.push(self.with("B's libvirtd sees the connection closed", |next| {
                (next.b, next.late) = (State::Absent, false);
            }));
        }
        if let (Job::Finished(done), true) = (self.job, self.link) {
            all.push(self.with("A reads the answer", |next| {
                (next.a, next.job) = (if done { State::Absent } else { State::Running }, Job::None);
            }));
        }
        if matches!(self.job, Job::Finishing | Job::Finished(_)) && !self.link {
            all.push(self.with("A's libvirtd gives up and lets its copy run", |next| {
                (next.a, next.job, next.late) = (State::Running, Job::None, self.job == Job::Finishing);
            }));
        }
        all
    }

    fn daemons(&self, rules: Safeguards) -> Vec<(&'static str, Self)> {
        let mut all = Vec::new();
        // A guest rests between two moves, for longer than any call waits for libvirt, and longer than that sees a dead connection.
        let rested = self.job == Job::None && !self.queued && !self.late && self.b != State::Incoming;
        if self.out == Out::None && self.number < MOVES && self.a == State::Running && rested {
            all.push(
                self.with("A notes a move", |next| (next.out, next.number) = (Out::Asked, next.number + 1)),
            );
        }
        if self.out == Out::Asked {
            if self.link && !self.promised && self.b == State::Absent {
                all.push(self.with("B promises room", |next| next.promised = true));
            }
            if self.promised {
                all.push(self.with("A calls libvirt", |next| {
                    (next.out, next.queued) = (Out::Called, true);
                }));
            }
            all.push(self.with("A has no answer in time", |next| next.out = Out::None));
        } else if self.promised {
            // A calls within 5 s of asking, B keeps its promise for 10.
            all.push(self.with("the promise ends", |next| next.promised = false));
        }
        if self.b == State::Incoming && !self.promised {
            all.push(self.with("B has no room after all", |next| next.b = State::Absent));
        }
        let (a, b) = (self.copy_a(), self.copy_b());
        if a.in_doubt(self.out == Out::Called) && self.link && self.to_a.is_none() {
            all.push(self.with("A asks B", |next| next.to_a = Some((a, b))));
        }
        if b.in_doubt(false) && self.link && self.to_b.is_none() {
            all.push(self.with("B asks A", |next| next.to_b = Some((b, a))));
        }
        for (end, own, answer) in [(Side::Source, a, self.to_a), (Side::Target, b, self.to_b)] {
            let Some((asked, other)) = answer else { continue };
            let (asked, other) =
                if rules.bound { (asked, other) } else { (own, Instance { id: own.id, ..other }) };
            let step = own.settle(end, &asked, &other);
            let change = |next: &mut Self| next.act(end, step);
            let clear =
                |next: &mut Self| *(if end == Side::Source { &mut next.to_a } else { &mut next.to_b }) = None;
            all.push(self.with("an answer is lost", clear));
            all.push(self.with("an answer comes for the first time of two", change));
            all.push(self.with(name(end, step), |next| {
                change(next);
                clear(next);
            }));
        }
        all
    }

    fn act(&mut self, end: Side, step: SettleStep) {
        let own = if end == Side::Source { &mut self.a } else { &mut self.b };
        match step {
            SettleStep::Wait | SettleStep::Alarm | SettleStep::Gone => {}
            SettleStep::Resume => *own = State::Running,
            SettleStep::Destroy => {
                assert_ne!(*own, State::Running, "a copy that runs is never ended");
                *own = State::Absent;
            }
            SettleStep::Moved | SettleStep::Failed if end == Side::Source => self.out = Out::None,
            SettleStep::Moved | SettleStep::Failed => {}
        }
    }
}

fn name(end: Side, step: SettleStep) -> &'static str {
    match (end, step) {
        (_, SettleStep::Wait) => "an answer changes nothing",
        (Side::Source, SettleStep::Resume) => "A resumes its copy",
        (Side::Source, SettleStep::Destroy) => "A ends its copy",
        (Side::Source, _) => "A closes the move",
        (Side::Target, SettleStep::Resume) => "B resumes its copy",
        (Side::Target, SettleStep::Destroy) => "B ends its copy",
        (Side::Target, _) => "B closes the move",
    }
}

/// The violations found, each with the trace that leads to it.
#[derive(Debug, Default)]
struct Found {
    states: usize,
    twice: Option<String>,
    lost: Option<String>,
    left_behind: Option<String>,
    /// A state from which no good end is reachable, even without further faults.
    stuck: Option<String>,
}

fn search(rules: Safeguards) -> Found {
    let mut number = BTreeMap::from([(World::new(), 0)]);
    let mut worlds = vec![(World::new(), 0, "begin")];
    let mut before: Vec<Vec<usize>> = vec![Vec::new()];
    let mut open = VecDeque::from([0]);
    while let Some(at) = open.pop_front() {
        let world = worlds[at].0;
        let faults = world.faults().into_iter().map(|step| (true, step));
        let steps =
            [world.libvirt(rules), world.daemons(rules)].concat().into_iter().map(|step| (false, step));
        for (fault, (name, next)) in faults.chain(steps) {
            let to = *number.entry(next).or_insert_with(|| {
                worlds.push((next, at, name));
                before.push(Vec::new());
                open.push_back(worlds.len() - 1);
                worlds.len() - 1
            });
            if !fault {
                before[to].push(at);
            }
        }
    }
    // Backwards from all good ends.
    let mut ends: Vec<usize> = (0..worlds.len()).filter(|&at| worlds[at].0.is_good()).collect();
    let mut fine = vec![false; worlds.len()];
    ends.iter().for_each(|&at| fine[at] = true);
    while let Some(at) = ends.pop() {
        for &from in &before[at] {
            if !std::mem::replace(&mut fine[from], true) {
                ends.push(from);
            }
        }
    }
    let way = |mut at: usize| {
        let end = worlds[at].0;
        let mut steps = Vec::new();
        while at != 0 {
            steps.push(worlds[at].2);
            at = worlds[at].1;
        }
        steps.reverse();
        format!("{}\n{end:?}", steps.join("\n"))
    };
    let first = |bad: &dyn Fn(&World) -> bool| worlds.iter().position(|(world, ..)| bad(world)).map(way);
    Found {
        states: worlds.len(),
        twice: first(&World::runs_twice),
        lost: first(&World::is_lost),
        left_behind: first(&World::leaves_behind),
        stuck: fine.iter().position(|fine| !fine).map(way),
    }
}

#[test]
fn a_guest_never_runs_twice_is_never_lost_and_always_runs_in_the_end() {
    let found = search(Safeguards { handed_over: true, bound: true });
    println!("{} states", found.states);
    assert!(found.states > 10_000);
    let ways = [
        ("runs twice", &found.twice),
        ("is lost", &found.lost),
        ("leaves a copy behind", &found.left_behind),
        ("is stuck", &found.stuck),
    ];
    for (what, way) in ways {
        assert!(way.is_none(), "the guest {what}:\n{}", way.as_deref().unwrap_or_default());
    }
}

#[test]
fn the_search_finds_what_the_rules_prevent() {
    let found = search(Safeguards { handed_over: false, bound: true });
    assert!(found.twice.is_some(), "without the hand-over: {found:?}");
    let found = search(Safeguards { handed_over: true, bound: false });
    assert!(found.twice.is_some() || found.lost.is_some(), "with answers about anything: {found:?}");
}
