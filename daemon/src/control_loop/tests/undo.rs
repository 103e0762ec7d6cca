//! Restore and revert: who is kept waiting, for what, for how long, and what he is told.

use super::*;
use crate::libvirt::Metadata;
use trimtab_tuner::control::placement::vcpu;
use trimtab_tuner::sample::CpuGroups;

const B: GuestId = GuestId([2; 16]);

type Answer = Result<Vec<String>, RequestError>;

/// Guests `a` and `b`, so many vCPUs of each pinned by Trimtab.
struct Pinned {
    rig: Rig,
    /// Turns that were asked for.
    out: Vec<Batch>,
}

impl Pinned {
    fn new(each: u32) -> Self {
        let mut two = Self { rig: Rig::in_mode(Mode::Enforce), out: Vec::new() };
        let named = [(A, "a"), (B, "b")].map(|(id, name)| GuestRef { id, name: name.to_owned(), pid: None });
        two.rig.control.on_libvirt(MonoNs(0), LibvirtEvent::Connected);
        two.rig.control.on_guests(Ok(named.into()));
        let held = |n| format!("<knob name=\"vcpu{n}.affinity\" original=\"cpus:0-1\" set=\"cpus:0\"/>");
        let xml = format!("<held>{}</held>", (0..each).map(held).collect::<String>());
        for id in [A, B] {
            let (saved, problems) = crate::libvirt::held::parse(id, &xml, &CpuSet::first(2), CpuGroups::None);
            assert_eq!(problems, [""; 0]);
            two.rig.metadata(id, Ok((Metadata::default(), saved)));
            let knobs = (0..each).map(|n| (vcpu(n), KnobValue::Cpus(CpuSet::one(0)))).collect();
            two.rig.control.on_knobs(id, Ok(knobs));
        }
        two.tick();
        two
    }
    fn take(&mut self, work: Vec<Work>) {
        for item in work {
            let Work::Perform(_, effects) = item else { continue };
            let turns = effects
                .into_iter()
                .filter_map(|effect| if let Effect::Write(batch) = effect { Some(batch) } else { None });
            self.out.extend(turns);
        }
    }
    /// A tick with statistics of both.
    fn tick(&mut self) {
        let stats = [(A, "a"), (B, "b")].map(|(id, name)| GuestStats {
            name: name.to_owned(),
            id: Some(id),
            blocks: Some(Vec::new()),
            ..GuestStats::default()
        });
        let mut work = self.rig.tick();
        work.extend(self.rig.control.on_stats(MonoNs(self.rig.now + 1), Ok(stats.into())));
        self.take(work);
    }
    /// A tick in which `a` does not answer.
    fn hung(&mut self) {
        let late = LibvirtError::Timeout { call: "GetJobStats", subject: "a".to_owned(), timeout_ms: 1 };
        self.rig.control.on_job(A, &Err(late));
        self.tick();
    }
    fn restore(&mut self, guest: Option<GuestId>) -> oneshot::Receiver<Answer> {
        let (reply, answer) = oneshot::channel();
        let request = Request::Restore(guest, reply);
        let work = self.rig.control.on_request(MonoNs(self.rig.now), UnixMs(1), request);
        self.take(work);
        answer
    }
    /// Makes the turns that were asked for. True if there were any.
    fn perform(&mut self) -> bool {
        let turns = std::mem::take(&mut self.out);
        for batch in &turns {
            let written = Written { saved: true, outcomes: vec![Outcome::Done; batch.steps.len()] };
            let work = self.rig.control.on_written(MonoNs(self.rig.now), UnixMs(1), batch, &written);
            self.take(work);
        }
        !turns.is_empty()
    }
}

/// The text of the refusal.
fn unfinished(answer: &mut oneshot::Receiver<Answer>) -> String {
    match answer.try_recv() {
        Ok(Err(RequestError::Unfinished(text))) => text,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_hung_guest_keeps_nobody_waiting_who_asks_for_another() {
    let mut two = Pinned::new(1);
    two.hung();
    let mut of_hung = two.restore(Some(A));
    assert!(!two.perform(), "it cannot be reached");
    let mut of_other = two.restore(Some(B));
    assert!(of_other.try_recv().is_err(), "its knob is on its way");
    assert!(two.perform());
    assert_eq!(of_other.try_recv().unwrap().unwrap(), ["vcpu0.affinity of b: 0 -> 0-1"]);
    assert!(of_hung.try_recv().is_err(), "this one still has time");
}

#[test]
fn what_does_not_come_back_is_named_and_no_success() {
    let mut two = Pinned::new(2);
    two.hung();
    let mut all = two.restore(None);
    while two.perform() {}
    for _ in 0..10 {
        assert!(all.try_recv().is_err());
        two.hung();
    }
    two.hung();
    let text = unfinished(&mut all);
    let left = "2 of 4 knobs are not back yet; trimtabd goes on trying: vcpu0.affinity, vcpu1.affinity of a (does not answer)";
    assert_eq!(text, left);
    // They go back as soon as it answers; who asks again then is told so.
    two.rig.control.on_job(A, &Ok(false));
    two.tick();
    let mut again = two.restore(Some(A));
    while two.perform() {}
    assert_eq!(again.try_recv().unwrap().unwrap().len(), 2);
}

#[test]
fn who_waits_for_an_answer_of_libvirt_is_told_so_after_ten_seconds() {
    let mut two = Pinned::new(2);
    let mut answer = two.restore(Some(B));
    for _ in 0..10 {
        assert!(answer.try_recv().is_err());
        two.tick();
    }
    two.tick();
    let text = unfinished(&mut answer);
    assert!(text.starts_with("2 of 2 knobs") && text.contains("vcpu1.affinity of b (under way"), "{text}");
}

#[test]
fn a_slow_libvirt_is_asked_less_often_for_the_knobs_that_are_held() {
    let mut two = Pinned::new(1);
    two.rig.control.options.max_queries = 100;
    let mut reads_in_a_minute = |took_ms: u64| {
        (0..10).for_each(|_| two.rig.control.note_readback_time(Duration::from_millis(took_ms)));
        let is_read = |_: &u32| {
            let mut work =
                two.rig.control.on_knobs(A, Ok([(vcpu(0), KnobValue::Cpus(CpuSet::one(0)))].into()));
            work.extend(two.rig.tick());
            has(&work, |it| matches!(it, Work::QueryGuest(A, _, GuestQuery::Knobs)))
        };
        (0..60).filter(is_read).count()
    };
    assert_eq!([20, 500, 20].map(&mut reads_in_a_minute), [12, 2, 12]);
}

#[test]
fn without_libvirt_guests_that_cannot_be_known_fail_a_restore_and_a_stop() {
    let mut host = Pinned { rig: Rig::in_mode(Mode::Enforce), out: Vec::new() };
    host.rig.control.options.running = |_| None;
    let mut answer = host.restore(None);
    (0..11).for_each(|_| drop(host.rig.tick()));
    assert!(unfinished(&mut answer).ends_with("whatever any guest may carry (libvirt is away)"));
    assert_eq!(Vec::from_iter(host.rig.control.leftovers().names), ["any guest"]);
}

#[test]
fn while_knobs_are_written_only_guests_that_are_unknown_are_read() {
    let mut two = Pinned::new(1);
    let (control, new) = (&mut two.rig.control, GuestId([3; 16]));
    control.options.max_queries = 100;
    let named =
        [(A, "a"), (B, "b"), (new, "c")].map(|(id, name)| GuestRef { id, name: name.to_owned(), pid: None });
    control.on_guests(Ok(named.into()));
    two.tick();
    let _answer = two.restore(None);
    let (control, batch) = (&mut two.rig.control, two.out.remove(0));
    let written = Written { saved: true, outcomes: vec![Outcome::Done] };
    let mut work = control.on_written(MonoNs(two.rig.now), UnixMs(1), &batch, &written);
    work.extend(control.on_libvirt(MonoNs(0), LibvirtEvent::Tunable(batch.guest)));
    work.extend(control.on_libvirt(MonoNs(0), LibvirtEvent::Metadata(new)));
    work.extend(two.rig.metadata(new, Ok(nothing())));
    assert_eq!(asked(&work), [(new, GuestQuery::Metadata)]);
    two.take(work);
    let mut later = Vec::new();
    while let Some(next) = two.out.pop() {
        let written = Written { saved: true, outcomes: vec![Outcome::Done; next.steps.len()] };
        let work = two.rig.control.on_written(MonoNs(two.rig.now), UnixMs(1), &next, &written);
        later.extend(asked(&work));
        two.take(work);
    }
    later.retain(|(_, query)| *query == GuestQuery::Knobs);
    later.sort();
    assert_eq!(later, [A, B].map(|id| (id, GuestQuery::Knobs)), "each once");
}
