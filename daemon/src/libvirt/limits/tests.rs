//! Guests that do not answer, and what that costs others.

use super::*;

const A: GuestId = GuestId([1; 16]);
const B: GuestId = GuestId([2; 16]);

fn admit(limits: &Limits, id: GuestId) -> Result<(), u64> {
    limits.admit(Subject::Guest(id), || "a".to_owned()).map_err(|e| match e {
        LibvirtError::BackedOff { retry_in_ms, .. } => retry_in_ms,
        other => panic!("{other}"),
    })
}

/// A call that is out.
fn call(limits: &Limits, subject: Subject) -> (Arc<Ticket>, Permit) {
    let slot = limits.slots.clone().try_acquire_owned().unwrap();
    (Limits::ticket(subject), Permit { slot, _guest_lock: None })
}

fn give_up(limits: &Limits, subject: Subject) -> (Arc<Ticket>, Permit) {
    let (ticket, permit) = call(limits, subject);
    limits.timed_out(&ticket);
    (ticket, permit)
}

/// A guest's part is missing for as long as it takes.
async fn hang(limits: &Limits, id: GuestId) {
    assert_eq!(limits.mark_incomplete(id), Diagnosis::Busy);
    tokio::time::advance(BUSY_MAX).await;
    assert_eq!(limits.mark_incomplete(id), Diagnosis::Hung { is_new: true });
}

fn release(limits: &Limits, (ticket, permit): (Arc<Ticket>, Permit), answered: bool) -> bool {
    limits.release(&ticket, permit, answered)
}

#[tokio::test(start_paused = true)]
async fn back_off_grows_for_one_guest_and_leaves_the_others_alone() {
    let limits = Limits::new(3);
    let mut waits = Vec::new();
    for _ in 0..7 {
        let stuck = give_up(&limits, Subject::Guest(A));
        let wait = admit(&limits, A).unwrap_err();
        release(&limits, stuck, false);
        waits.push(wait);
        assert_eq!(admit(&limits, B), Ok(()));
        tokio::time::advance(Duration::from_millis(wait)).await;
        assert_eq!(admit(&limits, A), Ok(()));
    }
    assert_eq!(waits, [2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]);
    release(&limits, call(&limits, Subject::Guest(A)), true);
    give_up(&limits, Subject::Guest(A));
    assert_eq!(admit(&limits, A), Err(2_000), "an answer resets the back-off");
}

#[tokio::test(start_paused = true)]
async fn a_stuck_call_keeps_the_guest_backed_off_until_it_comes_back() {
    let limits = Limits::new(3);
    let stuck = give_up(&limits, Subject::Guest(A));
    tokio::time::advance(Duration::from_secs(1000)).await;
    assert!(admit(&limits, A).is_err());
    release(&limits, stuck, true);
    assert_eq!(admit(&limits, A), Ok(()));
}

#[test]
fn a_nudge_takes_no_slot_of_the_calls() {
    let limits = Limits::new(3);
    let nudge = limits.nudge_slot().unwrap();
    assert_eq!(limits.slots.available_permits(), 3);
    assert!(limits.nudge_slot().is_none(), "one at a time, also while slots are free");
    drop(nudge);
    assert!(limits.nudge_slot().is_some());
}

#[test]
fn an_answer_that_raced_with_the_time_out_is_not_stuck() {
    let limits = Limits::new(1);
    let (ticket, permit) = call(&limits, Subject::Guest(A));
    limits.release(&ticket, permit, true);
    limits.timed_out(&ticket);
    assert_eq!(admit(&limits, A), Ok(()));
    assert_eq!(limits.slots.available_permits(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_guest_has_one_call_out_however_much_is_wanted_of_it() {
    let limits = Limits::new(3);
    let first = limits.acquire(Subject::Guest(A)).await.unwrap();
    let second = tokio::time::timeout(Duration::from_secs(60), limits.acquire(Subject::Guest(A)));
    assert!(second.await.is_err());
    assert_eq!(limits.slots.available_permits(), 2, "who waits for a guest holds no slot");
    let other = limits.acquire(Subject::Guest(B)).await.unwrap();
    drop(first);
    let again = limits.acquire(Subject::Guest(A)).await.unwrap();
    drop((other, again));
    limits.guest_lock(B);
    assert_eq!(limits.lock().guest_locks.len(), 1, "only who waits or is out is remembered");
}

#[tokio::test(start_paused = true)]
async fn once_all_are_stuck_there_is_one_more_for_who_has_not_failed() {
    let limits = Limits::new(3);
    release(&limits, give_up(&limits, Subject::Guest(B)), false);
    tokio::time::advance(LONGEST_BACKOFF).await;
    assert_eq!(admit(&limits, B), Ok(()));
    let one = give_up(&limits, Subject::Bulk);
    let two = give_up(&limits, Subject::Bulk);
    assert!(limits.bulk_may_ask_monitors() && limits.bulk_is_stuck());
    assert_eq!(limits.slots.available_permits(), 1);
    let three = give_up(&limits, Subject::Guest(A));
    assert!(!limits.bulk_may_ask_monitors() && !limits.all_stuck());
    assert_eq!(limits.slots.available_permits(), 1, "the reserve");
    assert!(limits.admit(Subject::Host, String::new).is_ok());
    assert_eq!(admit(&limits, GuestId([3; 16])), Ok(()));
    assert!(admit(&limits, B).is_err(), "it failed before: not with the reserve");
    let four = give_up(&limits, Subject::Host);
    assert!(limits.all_stuck());
    assert!(matches!(limits.admit(Subject::Host, String::new), Err(LibvirtError::Away(_))));
    // They come back in any order, and in the end there are as many slots as in the beginning.
    for (stuck, free, is_new) in [(two, 1, true), (four, 1, false), (one, 2, false), (three, 3, false)] {
        assert_eq!(release(&limits, stuck, true), is_new);
        assert!(limits.admit(Subject::Host, String::new).is_ok());
        assert_eq!(limits.slots.available_permits(), free);
    }
}

#[tokio::test(start_paused = true)]
async fn who_answers_late_hangs_less_than_who_does_not_answer() {
    let limits = Limits::new(3);
    // Both calls were overdue; one waited behind others, the other was given up by libvirt.
    let (late, failed) = (give_up(&limits, Subject::Guest(A)), give_up(&limits, Subject::Guest(B)));
    release(&limits, failed, false);
    let _stuck = [give_up(&limits, Subject::Bulk), give_up(&limits, Subject::Bulk)];
    tokio::time::advance(LONGEST_BACKOFF).await;
    assert!(!limits.bulk_may_ask_monitors() && admit(&limits, A).is_err());
    release(&limits, late, true);
    let _third = give_up(&limits, Subject::Bulk);
    assert!(!limits.bulk_may_ask_monitors());
    assert_eq!(admit(&limits, A), Ok(()), "it may use the reserve");
    assert!(admit(&limits, B).is_err(), "it may not");
}

#[tokio::test(start_paused = true)]
async fn who_was_taken_for_hung_is_looked_at_again_also_with_the_reserve() {
    let limits = Limits::new(3);
    let _stuck = [(); 3].map(|()| give_up(&limits, Subject::Bulk));
    // It was busy for long when it was looked at.
    hang(&limits, A).await;
    assert!(admit(&limits, A).is_err());
    tokio::time::advance(PROBE_INTERVAL).await;
    assert_eq!(admit(&limits, A), Ok(()));
    assert!(limits.may_hang(A), "but carefully");
    assert_eq!(limits.mark_incomplete(A), Diagnosis::Hung { is_new: false });
    assert!(admit(&limits, A).is_err());
    tokio::time::advance(PROBE_INTERVAL).await;
    assert!(limits.mark_complete(A), "answers again");
    assert_eq!(admit(&limits, A), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn who_is_busy_for_a_moment_is_not_hung() {
    let limits = Limits::new(3);
    let bulk = give_up(&limits, Subject::Bulk);
    for _ in 0..3 {
        assert_eq!(limits.mark_incomplete(A), Diagnosis::Busy);
        tokio::time::advance(BUSY_MAX / 2).await;
        assert_eq!(limits.mark_incomplete(A), Diagnosis::Busy, "two looks in one moment are one");
        assert_eq!(admit(&limits, A), Ok(()));
        assert!(limits.may_hang(A), "it is looked at before it is called");
        tokio::time::advance(BUSY_MAX / 2 - Duration::from_millis(1)).await;
        assert!(!limits.mark_complete(A), "nothing was said");
    }
    // A guest that stays incomplete for longer is hung, even though the calls themselves succeed and other guests recover.
    release(&limits, call(&limits, Subject::Guest(A)), true);
    assert_eq!(limits.mark_incomplete(A), Diagnosis::Busy);
    assert!(!limits.mark_complete(B));
    tokio::time::advance(BUSY_MAX).await;
    release(&limits, call(&limits, Subject::Guest(A)), true);
    assert_eq!(limits.mark_incomplete(A), Diagnosis::Hung { is_new: true });
    assert!(admit(&limits, A).is_err());
    // Another stuck call is another moment.
    assert_eq!(limits.mark_incomplete(B), Diagnosis::Busy);
    release(&limits, bulk, true);
    let _bulk = give_up(&limits, Subject::Bulk);
    tokio::time::advance(BUSY_MAX).await;
    assert_eq!(limits.mark_incomplete(B), Diagnosis::Busy);
}

#[tokio::test(start_paused = true)]
async fn statistics_mark_and_clear_a_hung_guest() {
    let limits = Limits::new(3);
    let bulk = give_up(&limits, Subject::Bulk);
    assert!(limits.may_hang(A) && limits.may_hang(B));
    hang(&limits, A).await;
    assert_eq!(limits.mark_incomplete(A), Diagnosis::Hung { is_new: false });
    assert!(limits.may_hang(A) && !limits.may_hang(B));
    assert!(admit(&limits, A).is_err());
    assert!(limits.mark_complete(A) && !limits.mark_complete(A));
    assert_eq!(admit(&limits, A), Ok(()));
    // The bulk call that it held up has come back: it may be asked, and its answer is news.
    hang(&limits, A).await;
    release(&limits, bulk, true);
    assert_eq!(admit(&limits, A), Ok(()));
    assert!(limits.mark_complete(A));
}
