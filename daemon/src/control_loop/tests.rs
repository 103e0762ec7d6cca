//! The state machine without a host: answers that come, come late, or never come.

mod cluster;
mod figures;
mod lives;
mod polling;
pub(super) mod promise;
mod ranges;
mod tryout;
mod undo;

use super::guests::GuestMetadata;
use super::*;
use crate::handle::{Filter, Request, RequestError};
use crate::libvirt::{GuestRef, GuestStats, LibvirtError};
use crate::sensors::SensorsConfig;
use tokio::sync::oneshot;
use trimtab_base::topology::CpuSet;
use trimtab_tuner::config::PolicyConfig;
use trimtab_tuner::control::placement;
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::decision::{Mode, Outcome, Step, Verdict};
use trimtab_tuner::engine::Start;
use trimtab_tuner::knob::{Knob, KnobValue};

const A: GuestId = GuestId([1; 16]);

struct Rig {
    control: ControlLoop,
    view: watch::Receiver<Arc<View>>,
    now: u64,
}

impl Rig {
    fn new() -> Self {
        Self::in_mode(Mode::Observe)
    }
    fn in_mode(mode: Mode) -> Self {
        let (sender, view) = watch::channel(Arc::new(View::default()));
        let sensors = Sensors::new(SensorsConfig { perf: false, ..SensorsConfig::default() }).unwrap();
        let around = LoopOptions {
            running: |_| Some(Vec::new()),
            pid_dir: "/nonexistent".into(),
            interval_ms: 1_000,
            journal_every_ticks: 2,
            max_queries: 3,
        };
        let config = PolicyConfig { mode, ..PolicyConfig::default() };
        let engine = Engine::new(Start { config, next_decision: 1, ..Start::default() });
        let legacy = Legacy::default();
        let policy = "# policy".to_owned();
        let control = ControlLoop::new(engine, sensors, around, Vec::new(), policy, legacy, sender);
        Self { control, view, now: 0 }
    }
    fn tick(&mut self) -> Vec<Work> {
        self.now += 1_000_000_000;
        self.control.on_tick(MonoNs(self.now), UnixMs(1), "ok".to_owned())
    }
    fn stats(&mut self) -> Vec<Work> {
        let balloon_kib = Some(512);
        let stats = GuestStats { name: "a".to_owned(), id: Some(A), balloon_kib, ..GuestStats::default() };
        self.control
            .on_stats(MonoNs(self.now + 1), Ok(vec![GuestStats { blocks: Some(Vec::new()), ..stats }]))
    }
    fn metadata(&mut self, id: GuestId, answer: Result<GuestMetadata, LibvirtError>) -> Vec<Work> {
        self.control.on_metadata(MonoNs(self.now), UnixMs(1), id, answer)
    }
    /// What the last sample had of it.
    fn balloon_kib(&self) -> Option<u64> {
        self.view.borrow().rates.guests.get(&A)?.balloon_kib
    }
    fn connect(&mut self) {
        assert!(has(&self.control.on_libvirt(MonoNs(0), LibvirtEvent::Connected), |w| matches!(
            w,
            Work::ListGuests
        )));
        let found = Ok(vec![GuestRef { id: A, name: "a".to_owned(), pid: None }]);
        assert_eq!(asked(&self.control.on_guests(found)), GuestQuery::ALL.map(|query| (A, query)));
    }
}

/// Metadata without a word for or of Trimtab.
fn nothing() -> GuestMetadata {
    GuestMetadata::default()
}

fn has(work: &[Work], wanted: impl Fn(&Work) -> bool) -> bool {
    work.iter().any(wanted)
}

/// The queries that the work makes.
fn asked(work: &[Work]) -> Vec<(GuestId, GuestQuery)> {
    let queries = |work: &Work| match *work {
        Work::QueryGuest(id, _, query) => vec![(id, query)],
        Work::ReadGuest(id, _) => vec![(id, GuestQuery::Knobs), (id, GuestQuery::Metadata)],
        _ => Vec::new(),
    };
    work.iter().flat_map(queries).collect()
}

fn alive(work: &[Work]) -> bool {
    has(work, |w| matches!(w, Work::Heartbeat))
}

#[test]
fn what_is_known_is_shown_before_the_first_tick() {
    let mut rig = Rig::new();
    assert_eq!(rig.view.borrow().policy_toml, "");
    rig.control.begin(MonoNs(0), UnixMs(1), "ok".to_owned());
    let view = rig.view.borrow().clone();
    assert_eq!(
        (view.policy_toml.as_str(), view.status.store.as_str(), view.status.ticks),
        ("# policy", "ok", 0)
    );
}

#[test]
fn without_libvirt_the_loop_is_alive_and_says_why() {
    let mut rig = Rig::new();
    let work = rig.tick();
    assert!(alive(&work) && !has(&work, |w| matches!(w, Work::BulkStats)));
    rig.connect();
    rig.control.on_libvirt(MonoNs(0), LibvirtEvent::Disconnected("bus is gone".to_owned()));
    assert!(alive(&rig.tick()));
    assert_eq!(rig.view.borrow().status.libvirt, "bus is gone");
}

#[test]
fn the_status_names_other_tuners_and_the_families_that_they_disable() {
    let root = tempfile::tempdir().unwrap();
    for (file, text) in [
        ("sys/kernel/sched_ext/state", "enabled"),
        ("sys/kernel/sched_ext/switch_all", "1"),
        ("sys/kernel/sched_ext/root/ops", "lavd"),
        ("run/numad.pid", "40"),
        ("proc/40/comm", "numad"),
    ] {
        let file = root.path().join(file);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    let [proc_root, sys_root, root] = ["proc", "sys", ""].map(|dir| root.path().join(dir));
    let config = SensorsConfig { proc_root, sys_root, root, perf: false, ..SensorsConfig::default() };
    let mut rig = Rig::new();
    rig.control.sensors = Sensors::new(config).unwrap();
    rig.connect();
    rig.ticks();
    let sensors = &rig.view.borrow().status.sensors;
    for (name, text) in [
        ("others", "the scheduler lavd, numad"),
        ("priority", "off: the scheduler lavd ignores weights"),
        ("gang", "off: the scheduler lavd ignores weights"),
        ("placement", "off: numad says where threads run"),
    ] {
        assert_eq!(sensors.get(name).map(String::as_str), Some(text), "{sensors:?}");
    }
}

#[test]
fn who_wants_which_cpu_is_told_when_asked_for() {
    let mut rig = Rig::new();
    rig.connect();
    for _ in 0..2 {
        rig.tick();
        rig.stats();
    }
    let (reply, mut answer) = oneshot::channel();
    rig.control.on_request(MonoNs(1), UnixMs(1), Request::CpuUses(reply));
    let uses = answer.try_recv().unwrap().unwrap();
    let cpus: CpuSet = uses.iter().map(|of| of.load.cpu).collect();
    assert_eq!(cpus.to_string(), rig.view.borrow().status.cpus);
}

#[test]
fn a_sample_is_complete_with_its_statistics_and_not_before() {
    let mut rig = Rig::new();
    rig.connect();
    let work = rig.tick();
    assert!(has(&work, |w| matches!(w, Work::BulkStats)) && !alive(&work));
    rig.control.publish(UnixMs(1));
    assert_eq!(rig.balloon_kib(), None, "not told yet is not none");
    assert!(alive(&rig.stats()));
    assert_eq!(rig.balloon_kib(), Some(512));
}

#[test]
fn a_hung_libvirt_costs_a_sample_its_statistics_not_the_rhythm() {
    let mut rig = Rig::new();
    rig.connect();
    rig.tick();
    assert!(alive(&rig.control.on_deadline(1)));
    // The question is still out: it is not asked twice, and the next sample goes through all the same.
    let work = rig.tick();
    assert!(!has(&work, |w| matches!(w, Work::BulkStats)));
    assert!(!alive(&rig.control.on_deadline(1)), "a deadline of the tick before");
    assert!(alive(&rig.control.on_deadline(2)));
    // What comes late is used by the next sample. It took a second, so libvirt has one to itself before the next question.
    assert!(!alive(&rig.stats()));
    let work = rig.tick();
    assert!(alive(&work) && !has(&work, |w| matches!(w, Work::BulkStats)));
    assert_eq!(rig.balloon_kib(), Some(512));
    assert!(has(&rig.tick(), |w| matches!(w, Work::BulkStats)));
}

#[test]
fn a_guest_is_not_tuned_until_its_wishes_are_known() {
    let mut rig = Rig::new();
    rig.connect();
    rig.tick();
    rig.stats();
    assert_eq!(rig.view.borrow().guests[&A].not_tuned.as_deref(), Some(view::UNREAD));
    rig.answer_all();
    rig.control.publish(UnixMs(1));
    assert_eq!(
        rig.view.borrow().guests[&A].not_tuned.as_deref(),
        Some(view::UNREAD),
        "the engine has yet to hear of it"
    );
    rig.ticks();
    assert_eq!(rig.view.borrow().guests[&A].not_tuned, None);
}

#[test]
fn an_unanswered_question_marks_the_guest_and_is_asked_again() {
    let mut rig = Rig::new();
    rig.connect();
    rig.metadata(A, Ok(nothing()));
    let late = LibvirtError::Timeout { call: "GetVcpuPinInfo", subject: "a".to_owned(), timeout_ms: 1 };
    rig.control.on_knobs(A, Err(late));
    let work = rig.tick();
    assert!(has(&work, |w| matches!(w, Work::QueryGuest(A, _, GuestQuery::Knobs))));
    rig.stats();
    assert_eq!(rig.view.borrow().guests[&A].not_tuned.as_deref(), Some("does not answer"));
}

#[test]
fn a_question_that_was_not_made_is_asked_again_and_marks_nobody() {
    let mut rig = Rig::new();
    rig.connect();
    rig.answer_all();
    rig.ticks();
    let (call, subject) = ("GetVcpuPinInfo", "a".to_owned());
    for not_made in [
        LibvirtError::NoSlot { call, subject: subject.clone(), waited_ms: 1 },
        LibvirtError::Busy { call, subject: subject.clone() },
    ] {
        rig.control.on_knobs(A, Err(not_made));
        let work = rig.tick();
        assert!(has(&work, |w| matches!(w, Work::QueryGuest(A, _, GuestQuery::Knobs))));
        rig.stats();
        assert_eq!(rig.view.borrow().guests[&A].not_tuned, None);
    }
}

#[test]
fn what_is_read_back_is_never_newer_than_the_host_of_its_sample() {
    let mut rig = Rig::new();
    rig.connect();
    rig.metadata(A, Ok(nothing()));
    rig.tick();
    // The tick has read the host; CPUs that vanish now are missing in this answer, but not in that host.
    rig.control.on_knobs(A, Ok([(SHARES, KnobValue::Number(1024))].into()));
    rig.stats();
    assert!(rig.knobs().is_empty());
    rig.tick();
    rig.stats();
    assert_eq!(rig.knobs().len(), 1);
}

#[test]
fn what_was_read_back_before_our_change_is_not_taken_for_an_admins() {
    let mut rig = Rig::new();
    rig.connect();
    rig.metadata(A, Ok(nothing()));
    let value = |shares| Ok([(SHARES, KnobValue::Number(shares))].into());
    let batch = Batch { guest: A, guest_name: "a".to_owned(), ..Batch::default() };
    // An answer that waits for its tick, and one that is on its way while the change is made.
    rig.control.on_knobs(A, value(1024));
    rig.control.on_tick(MonoNs(1), UnixMs(1), "ok".to_owned());
    let mut work = Vec::new();
    rig.control.enqueue(A, GuestQuery::Knobs, &mut work);
    let written = Written { saved: true, outcomes: Vec::new() };
    rig.control.on_written(MonoNs(2), UnixMs(1), &batch, &written);
    rig.control.on_knobs(A, value(1024));
    rig.tick();
    rig.stats();
    assert!(rig.knobs().is_empty());
    // Asked again, and now it counts.
    rig.metadata(A, Ok(nothing()));
    rig.control.on_knobs(A, value(2048));
    rig.tick();
    rig.stats();
    assert_eq!(rig.knobs()[&SHARES], KnobValue::Number(2048));
}

#[test]
fn a_guest_that_is_gone_is_gone_from_the_view() {
    let mut rig = Rig::new();
    rig.connect();
    rig.tick();
    rig.stats();
    assert_eq!(rig.view.borrow().guests[&A].state, "running");
    rig.control.on_guests(Ok(Vec::new()));
    rig.tick();
    rig.control.on_deadline(2);
    assert!(rig.view.borrow().guests.is_empty());
}

#[test]
fn requests_are_answered() {
    let mut rig = Rig::new();
    let (reply, mut answer) = oneshot::channel();
    rig.control.on_request(MonoNs(1), UnixMs(1), Request::SetMode(Mode::Advise, reply));
    assert_eq!(answer.try_recv(), Ok(Ok(())));
    assert_eq!(rig.view.borrow().status.mode, "advise");
    let (reply, mut answer) = oneshot::channel();
    rig.control.on_request(MonoNs(1), UnixMs(1), Request::Restore(Some(A), reply));
    assert!(matches!(answer.try_recv(), Ok(Err(RequestError::NotFound(_)))));
    let (reply, mut answer) = oneshot::channel();
    rig.control.on_request(MonoNs(1), UnixMs(1), Request::Restore(None, reply));
    assert_eq!(answer.try_recv(), Ok(Ok(Vec::new())));
    // A decision that is not among the newest is looked for in the journal.
    let (reply, _answer) = oneshot::channel();
    let work = rig.control.on_request(MonoNs(1), UnixMs(1), Request::Revert(7, reply));
    assert!(has(&work, |w| matches!(w, Work::QueryJournal(JournalQuery::ToRevert(7, _)))));
}

#[test]
fn a_crowd_is_read_guest_by_guest() {
    let mut rig = Rig::new();
    rig.control.on_libvirt(MonoNs(0), LibvirtEvent::Connected);
    let crowd =
        (0..50).map(|n| GuestRef { id: GuestId([n; 16]), name: format!("g{n}"), pid: None }).collect();
    let (mut out, mut order) = (rig.control.on_guests(Ok(crowd)), Vec::new());
    while !out.is_empty() {
        assert!(out.len() <= 3, "{out:?}");
        match out.remove(0) {
            Work::ReadGuest(id, _) => {
                order.push(id.0[0]);
                out.extend(rig.metadata(id, Ok(nothing())));
                out.extend(rig.control.on_knobs(id, Ok(BTreeMap::new())));
            }
            // Not answered: asked again at the next tick, and not before.
            Work::QueryGuest(id, _, GuestQuery::Job) => {
                order.push(id.0[0]);
                let error = LibvirtError::BackedOff { subject: "g".to_owned(), retry_in_ms: 1 };
                out.extend(rig.control.on_job(id, &Err(error)));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(order, Vec::from_iter((0..50).flat_map(|n| [n, n])));
    assert!(has(&rig.tick(), |w| matches!(w, Work::QueryGuest(_, _, GuestQuery::Job))));
}

#[test]
fn who_wants_much_stands_in_line_and_who_is_gone_keeps_a_place() {
    let mut rig = Rig::new();
    rig.connect();
    let b = GuestId([2; 16]);
    let named = |id, name: &str| GuestRef { id, name: name.to_owned(), pid: None };
    assert!(rig.control.on_guests(Ok(vec![named(A, "a"), named(b, "b")])).is_empty(), "three are out");
    assert!(rig.control.on_libvirt(MonoNs(0), LibvirtEvent::Tunable(A)).is_empty());
    let next = rig.control.on_knobs(A, Ok(BTreeMap::new()));
    assert!(matches!(next[..], [Work::ReadGuest(id, _)] if id == b), "{next:?}");
    // Two questions about A are out whether or not it is there.
    assert!(rig.control.on_guests(Ok(vec![named(b, "b")])).is_empty());
    assert!(rig.metadata(A, Err(LibvirtError::Gone("a".to_owned()))).is_empty());
    let next = rig.control.on_job(A, &Err(LibvirtError::Gone("a".to_owned())));
    assert!(matches!(next[..], [Work::QueryGuest(id, _, _)] if id == b), "{next:?}");
}

/// A kept decision for `a`.
fn decision(id: u64) -> Decision {
    Decision {
        id,
        time: UnixMs(1),
        guest: A,
        guest_name: "a".to_owned(),
        knob: placement::FAMILY.name,
        changes: Vec::new(),
        why: String::new(),
        guests: Vec::new(),
        profile: String::new(),
        recipe: String::new(),
        expected: 0.1,
        before: None,
        after: None,
        verdict: Verdict::Kept,
        outcome: String::new(),
        was_kept: false,
        closed: None,
    }
}

#[test]
fn the_newest_decisions_need_no_journal() {
    let mut rig = Rig::new();
    rig.control.decisions = vec![Arc::new(decision(2)), Arc::new(decision(1))];
    let (reply, mut answer) = oneshot::channel();
    rig.control.on_request(MonoNs(1), UnixMs(1), Request::Decision(2, reply));
    assert_eq!(answer.try_recv().unwrap().unwrap().id, 2);
    assert_eq!(rig.at_hand(None, 1), [2]);
}

impl Rig {
    /// Knob values that the engine has taken over.
    fn knobs(&self) -> BTreeMap<Knob, KnobValue> {
        self.control.engine.host().guests.get(&A).map(|guest| guest.knobs.values.clone()).unwrap_or_default()
    }

    /// Decisions that are shown if the journal cannot be asked.
    fn at_hand(&mut self, guest: Option<GuestId>, limit: u32) -> Vec<u64> {
        let (reply, _answer) = oneshot::channel();
        let request = Request::Decisions(Filter { guest, since: None, before: None, limit }, reply);
        let work = self.control.on_request(MonoNs(1), UnixMs(1), request);
        let Some(Work::QueryJournal(JournalQuery::Decisions(_, at_hand, _))) = work.first() else {
            panic!("{work:?}")
        };
        at_hand.iter().map(|d| d.id).collect()
    }
}

#[test]
fn without_a_journal_a_guests_decisions_are_also_those_that_turned_its_knobs_for_another() {
    let mut rig = Rig::new();
    let (b, c) = (GuestId([2; 16]), GuestId([3; 16]));
    let change = Step {
        guest: b,
        guest_name: "b".to_owned(),
        knob: SHARES,
        from: KnobValue::Number(1024),
        to: KnobValue::Number(2048),
    };
    let for_a = Decision { changes: vec![change], ..decision(2) };
    rig.control.decisions = vec![Arc::new(for_a), Arc::new(decision(1))];
    assert_eq!((rig.at_hand(Some(A), 9), rig.at_hand(Some(b), 9)), (vec![2, 1], vec![2]));
    assert_eq!(rig.at_hand(Some(c), 9), [0; 0]);
}
