//! The actuator over a fake libvirt.

use super::*;
use crate::libvirt::fake::FakeHypervisor;
use trimtab_tuner::control::gang::{NO_LIMIT, QUOTA};
use trimtab_tuner::control::placement::{EMULATOR, iothread, vcpu};
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::decision::{HeldKnob, Holdings};

struct Bench {
    fake: FakeHypervisor,
    actuator: Actuator<FakeHypervisor>,
    id: GuestId,
    _sys: tempfile::TempDir,
}

/// A host with CPUs 0-3 online and one guest of two vCPUs.
fn bench() -> Bench {
    let sys = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(sys.path().join("devices/system/cpu")).unwrap();
    std::fs::write(sys.path().join("devices/system/cpu/online"), "0-3\n").unwrap();
    let fake = FakeHypervisor::with_guests(1, 2, 4);
    let actuator = Actuator::new(Arc::new(fake.clone()), sys.path().into());
    Bench { fake, actuator, id: FakeHypervisor::id(0), _sys: sys }
}

fn cpus(list: &str) -> KnobValue {
    KnobValue::Cpus(list.parse().unwrap())
}

impl Bench {
    /// Steps with the record that belongs to them.
    fn batch(&self, steps: &[(Knob, KnobValue, KnobValue)]) -> Batch {
        let held = |(knob, from, to): &(Knob, KnobValue, KnobValue)| {
            (*knob, HeldKnob { restore_to: Some(from.clone()), ..HeldKnob::new(from.clone(), to.clone()) })
        };
        let save = Holdings { knobs: steps.iter().map(held).collect(), ..Holdings::default() };
        let step = |(knob, from, to): &(Knob, KnobValue, KnobValue)| Step {
            guest: self.id,
            guest_name: "g0".to_owned(),
            knob: *knob,
            from: from.clone(),
            to: to.clone(),
        };
        let steps = steps.iter().map(step).collect();
        Batch { guest: self.id, guest_name: "g0".to_owned(), save: Some(save), steps, ..Batch::default() }
    }

    fn pin(&self) -> Batch {
        self.batch(&[(vcpu(1), cpus("0-3"), cpus("2"))])
    }

    fn present(&self, knob: Knob) -> KnobValue {
        self.fake.guest(self.id).unwrap().knobs[&knob].clone()
    }

    async fn refused(&self, batch: &Batch) -> String {
        let before = self.fake.writes();
        let written = self.actuator.write(batch).await;
        assert_eq!(self.fake.writes(), before, "refused, but written");
        match &written.outcomes[..] {
            [Outcome::Refused(why)] => why.clone(),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn the_knobs_of_a_guest_are_set_together_and_a_second_time_they_are_so_already() {
    let b = bench();
    let all = cpus("0-3");
    let steps = [
        (vcpu(0), all.clone(), cpus("1")),
        (EMULATOR, all.clone(), cpus("0,2")),
        (iothread(1), all, cpus("3")),
        (SHARES, KnobValue::Number(1024), KnobValue::Number(4096)),
    ];
    let batch = b.batch(&steps);
    assert_eq!(b.actuator.write(&batch).await, Written { saved: true, outcomes: vec![Outcome::Done; 4] });
    assert!(steps.iter().all(|(knob, _, to)| b.present(*knob) == *to));
    assert_eq!(b.actuator.write(&batch).await.outcomes, vec![Outcome::AlreadySo; 4]);
    let mut back = batch.clone();
    (back.save, back.steps) =
        (None, batch.steps.iter().cloned().map(|s| Step { from: s.to, to: s.from, ..s }).collect());
    assert_eq!(b.actuator.write(&back).await, Written { saved: true, outcomes: vec![Outcome::Done; 4] });
    assert!(steps.iter().all(|(knob, from, _)| b.present(*knob) == *from));
}

#[tokio::test]
async fn a_knob_is_left_alone_if_the_one_that_it_needs_has_failed() {
    let (b, n) = (bench(), KnobValue::Number);
    let steps = [(QUOTA, n(NO_LIMIT), n(90_000)), (SHARES, n(1024), n(8192))];
    let batch = Batch { needs: [(SHARES, QUOTA)].into(), ..b.batch(&steps) };
    b.fake.admin_sets(b.id, QUOTA, n(50_000));
    let outcomes = b.actuator.write(&batch).await.outcomes;
    assert_eq!(outcomes[1], Outcome::Refused("cpu.quota has to be set first".to_owned()));
    assert_eq!(b.present(SHARES), n(1024));
    b.fake.admin_sets(b.id, QUOTA, n(NO_LIMIT));
    assert_eq!(b.actuator.write(&batch).await.outcomes, vec![Outcome::Done; 2]);
}

#[tokio::test]
async fn no_knob_is_turned_whose_original_the_guest_does_not_carry() {
    let b = bench();
    let unsaved = Batch { save: None, ..b.pin() };
    assert_eq!(b.refused(&unsaved).await, "its original could not be saved, so it could not be undone");
    b.fake.edit(b.id, |guest| guest.refuse_writes = Some("read-only".to_owned()));
    assert_eq!(b.refused(&b.pin()).await, "its original could not be saved, so it could not be undone");
}

#[tokio::test]
async fn somebody_who_moved_the_knob_wins() {
    let b = bench();
    b.fake.admin_sets(b.id, vcpu(1), cpus("1"));
    assert_eq!(b.refused(&b.pin()).await, "somebody moved it: it is 1 and not 0-3");
    assert_eq!(b.present(vcpu(1)), cpus("1"));
}

#[tokio::test]
async fn a_guest_with_a_job_or_a_hung_one_or_none_is_not_tuned() {
    let b = bench();
    b.fake.edit(b.id, |guest| guest.job = true);
    assert!(b.refused(&b.pin()).await.contains("job"));
    b.fake.edit(b.id, |guest| (guest.job, guest.hung) = (false, true));
    assert!(b.refused(&b.pin()).await.contains("no answer within"));
    b.fake.remove(b.id);
    assert!(b.refused(&b.pin()).await.ends_with("is gone"));
}

#[tokio::test]
async fn what_is_impossible_on_this_host_or_guest_is_refused() {
    let b = bench();
    let offline = b.batch(&[(vcpu(0), cpus("0-3"), cpus("4-5"))]);
    assert_eq!(b.refused(&offline).await, "CPU 4-5 is not online");
    let missing = b.batch(&[(vcpu(9), cpus("0-3"), cpus("1"))]);
    assert_eq!(b.refused(&missing).await, "the guest has no such knob");
}

/// libvirt answers everything but the writes, which time out: what counts is what is read back.
#[tokio::test]
async fn after_a_lost_answer_the_value_read_back_counts() {
    for lands in [true, false] {
        let b = bench();
        let batch = b.pin();
        b.actuator.write(&Batch { steps: Vec::new(), ..batch.clone() }).await;
        b.fake.edit(b.id, |guest| (guest.lose_writes, guest.writes_land) = (true, lands));
        let outcome = b.actuator.write(&Batch { save: None, ..batch }).await.outcomes.remove(0);
        match outcome {
            Outcome::Done => assert!(lands),
            Outcome::Unknown(why) => {
                assert!(
                    !lands && why.contains("no answer within") && why.ends_with("reads back as 0-3"),
                    "{why}"
                );
            }
            other => panic!("{other:?}"),
        }
    }
}
