//! What an answer is about: wishes that are known, unknown again, and processes that came after each other.

use super::*;
use std::process::{Child, Command, Stdio};

/// A process that looks like the qemu of guest `a`.
struct Qemu(Child);

impl Qemu {
    /// It runs, and `dir` has its pid.
    fn start(dir: &Path) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", "read line", "sh", "-name", "guest=a"]).stdin(Stdio::piped());
        let qemu = Self(command.spawn().unwrap());
        std::fs::write(dir.join("a.pid"), qemu.0.id().to_string()).unwrap();
        // A process that was just started has no command line yet.
        for _ in 0..1000 {
            if crate::libvirt::qemu_pid(dir, "a").is_some() {
                return qemu;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("{command:?} is not there");
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn present() -> Result<Vec<GuestRef>, LibvirtError> {
    Ok(vec![GuestRef { id: A, name: "a".to_owned(), pid: None }])
}

fn shares(shares: i64) -> Result<BTreeMap<Knob, KnobValue>, LibvirtError> {
    Ok([(SHARES, KnobValue::Number(shares))].into())
}

fn queries(work: &[Work], wanted: GuestQuery) -> bool {
    asked(work).contains(&(A, wanted))
}

impl Rig {
    /// Two ticks: what was read back before the first is in the sample of the second.
    pub(super) fn ticks(&mut self) -> Vec<Work> {
        let mut work = Vec::new();
        for _ in 0..2 {
            work.extend(self.tick());
            work.extend(self.stats());
        }
        work
    }
    fn not_tuned(&self) -> Option<String> {
        self.view.borrow().guests[&A].not_tuned.clone()
    }
    /// Everything that is asked after a start is answered.
    pub(super) fn answer_all(&mut self) {
        self.metadata(A, Ok(nothing()));
        self.control.on_knobs(A, shares(1024));
        self.control.on_job(A, &Ok(false));
    }
}

#[test]
fn wishes_stay_known_when_an_answer_is_late_and_not_when_it_is_refused() {
    let mut rig = Rig::new();
    rig.connect();
    rig.answer_all();
    rig.ticks();
    assert_eq!(rig.not_tuned(), None);
    let (call, subject) = ("GetXMLDesc", "a".to_owned());
    rig.metadata(A, Err(LibvirtError::NoSlot { call, subject: subject.clone(), waited_ms: 1 }));
    assert!(queries(&rig.ticks(), GuestQuery::Metadata), "asked again");
    assert_eq!(rig.not_tuned(), None, "control goes on");
    rig.metadata(A, Err(LibvirtError::Refused { call, subject, text: "no".to_owned() }));
    let asked: Vec<Work> = (0..3).flat_map(|_| rig.ticks()).collect();
    assert_eq!(rig.not_tuned().as_deref(), Some(view::UNREAD), "it may have become <off/>");
    assert!(queries(&asked, GuestQuery::Metadata), "asked now and then");
    rig.metadata(A, Ok(nothing()));
    rig.ticks();
    assert_eq!(rig.not_tuned(), None);
}

#[test]
fn an_answer_about_the_process_before_is_not_taken_for_this_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut rig = Rig::new();
    rig.control.options.pid_dir = dir.path().to_owned();
    let first = Qemu::start(dir.path());
    rig.connect();
    rig.answer_all();
    rig.ticks();
    assert_eq!(rig.not_tuned(), None);
    // Out when it is restarted.
    assert!(queries(&rig.control.on_libvirt(MonoNs(0), LibvirtEvent::Tunable(A)), GuestQuery::Knobs));
    assert!(queries(&rig.control.on_libvirt(MonoNs(0), LibvirtEvent::Metadata(A)), GuestQuery::Metadata));
    drop(first);
    let _second = Qemu::start(dir.path());
    let asked = rig.control.on_guests(present());
    assert!(matches!(asked[..], [Work::QueryGuest(A, _, GuestQuery::Job)]), "each is out once: {asked:?}");
    assert!(queries(&rig.control.on_knobs(A, shares(2048)), GuestQuery::Knobs), "of the new one");
    assert!(queries(&rig.metadata(A, Ok(nothing())), GuestQuery::Metadata), "of the new one");
    rig.ticks();
    assert!(rig.knobs().is_empty());
    assert_eq!(rig.not_tuned().as_deref(), Some(view::UNREAD), "its wishes are not known yet");
    rig.answer_all();
    rig.ticks();
    assert_eq!(rig.knobs()[&SHARES], KnobValue::Number(1024));
    assert_eq!(rig.not_tuned(), None);
}

#[test]
fn an_answer_about_the_next_process_is_not_taken_for_the_one_before() {
    let dir = tempfile::tempdir().unwrap();
    let mut rig = Rig::new();
    rig.control.options.pid_dir = dir.path().to_owned();
    let first = Qemu::start(dir.path());
    rig.connect();
    rig.answer_all();
    rig.ticks();
    drop(first);
    // It is being started again, and has no pid file yet.
    rig.control.on_libvirt(MonoNs(0), LibvirtEvent::Lifecycle(A));
    rig.control.on_guests(present());
    let _second = Qemu::start(dir.path());
    rig.control.on_knobs(A, shares(2048));
    rig.ticks();
    assert_eq!(rig.knobs()[&SHARES], KnobValue::Number(1024));
    rig.control.on_job(A, &Ok(false));
    rig.control.on_guests(present());
    rig.metadata(A, Ok(nothing()));
    rig.control.on_knobs(A, shares(2048));
    rig.ticks();
    assert_eq!(rig.knobs()[&SHARES], KnobValue::Number(2048));
}

#[test]
fn an_answer_about_a_guest_that_was_gone_meanwhile_is_not_taken() {
    let mut rig = Rig::new();
    rig.connect();
    rig.tick();
    rig.control.on_guests(Ok(Vec::new()));
    assert!(rig.control.on_guests(present()).is_empty(), "what is out comes back first");
    assert!(queries(&rig.control.on_knobs(A, shares(2048)), GuestQuery::Knobs));
    rig.metadata(A, Ok(nothing()));
    rig.ticks();
    assert!(rig.knobs().is_empty());
    assert_eq!(rig.not_tuned().as_deref(), Some(view::UNREAD));
    rig.answer_all();
    rig.ticks();
    assert_eq!(rig.knobs()[&SHARES], KnobValue::Number(1024));
}
