//! Rates of made-up samples.

use super::*;
use std::sync::Arc;
use trimtab_base::topology::Topology;

const GUEST: GuestId = GuestId([1; 16]);

fn thread(tid: i32, role: ThreadRole, counts: PerfEvents, k: u64) -> ThreadSample {
    ThreadSample {
        starved: false,
        tid,
        role,
        run_ns: Some(k * 500_000_000),
        guest_ns: None,
        wait_ns: Some(k * 250_000_000),
        slices: Some(k * 100),
        blkio_ns: Some(k * 125_000_000),
        last_cpu: Some(0),
        read_bytes: Some(k * 10),
        write_bytes: None,
        perf: Some(counts),
    }
}

/// After `k` seconds: two vCPUs of which the second counts no cache misses, and the emulator.
fn sample(k: u64) -> Sample {
    let x = k as f64;
    let counts = |misses: Option<f64>| PerfEvents {
        instructions: Some(1000.0 * x),
        llc_misses: misses,
        context_switches: Some(10.0 * x),
        ..PerfEvents::default()
    };
    let guest = GuestSample {
        pid: Some(7),
        threads: vec![
            thread(1, ThreadRole::Vcpu(0), counts(Some(x)), k),
            thread(2, ThreadRole::Vcpu(1), counts(None), k),
            thread(3, ThreadRole::Emulator, counts(Some(x)), k),
        ],
        psi: PsiSet { io: Some(Psi { some_us: k * 200_000, full_us: None }), ..PsiSet::default() },
        ..GuestSample::default()
    };
    let mut sample = Sample { at: MonoNs(k * 1_000_000_000), ..Sample::default() };
    sample.host.topology = Arc::new(Topology::flat(2));
    sample.guests.insert(GUEST, guest);
    sample
}

#[test]
fn a_counter_is_a_sum_over_all_threads_that_it_is_promised_of_or_absent() {
    let mut tracker = RateTracker::default();
    tracker.next(sample(1), 5_000);
    let rates = tracker.next(sample(2), 5_000);
    let guest = &rates.guests[&GUEST];
    assert_eq!(guest.perf.instructions, Some(2000.0), "of the vCPUs");
    assert_eq!(guest.perf.llc_misses, None, "one vCPU does not count them");
    assert_eq!((guest.perf.cycles, guest.perf.cpu_migrations), (None, None));
    assert_eq!(guest.perf.context_switches, Some(30.0), "of all threads");
    assert_eq!((guest.block_delay, guest.storage_bps), (Some(0.375), None), "written bytes are unknown");
    assert_eq!(guest.pressure, Pressure { io: Some(0.2), ..Pressure::default() });
    assert_eq!((guest.run, guest.wait), (Some(1.5), Some(0.75)));
}

/// 200 of 256 GiB are a pool of huge pages: a host with 40 GiB available is not short.
#[test]
fn huge_pages_are_no_memory_that_could_be_available() {
    let host = HostRates { memory_kib: Some((256, 40)), huge_kib: 200, ..HostRates::default() };
    assert_eq!(host.ordinary_kib(), Some((56, 40)));
    assert_eq!(HostRates { memory_kib: Some((200, 0)), ..host }.ordinary_kib(), None);
}

/// After `k` seconds: a vCPU of KVM that never leaves CPU 0 and spends `in_guest` of that in guest mode, and an emulator that runs 0.1 on
/// CPU 1. KVM's counter of `polling` is read every five seconds.
fn under_kvm(k: u64, in_guest: f64, polling: Option<f64>) -> Sample {
    let ns = |cpus: f64, seconds: u64| (cpus * 1e9) as u64 * seconds;
    let busy = |tid, role, run, last_cpu| ThreadSample {
        run_ns: Some(ns(run, k)),
        wait_ns: Some(0),
        last_cpu: Some(last_cpu),
        ..thread(tid, role, PerfEvents::default(), k)
    };
    let mut sample = sample(k);
    let times = |cpus| CpuTimes { user_ns: ns(cpus, k), ..CpuTimes::default() };
    sample.host.cpus = [(0, times(1.0)), (1, times(0.1))].into();
    let guest = sample.guests.get_mut(&GUEST).unwrap();
    let vcpu = ThreadSample { guest_ns: Some(ns(in_guest, k)), ..busy(1, ThreadRole::Vcpu(0), 1.0, 0) };
    guest.threads = vec![vcpu, busy(3, ThreadRole::Emulator, 0.1, 1)];
    guest.polled = polling.map(|cpus| (MonoNs(ns(1.0, k / 5 * 5)), ns(cpus, k / 5 * 5)));
    sample
}

/// In the guest, in the hypervisor, polling, in I/O threads, in all, and the host's busy time, in hundredths of a CPU.
fn where_time_goes(samples: impl Iterator<Item = Sample>) -> [Option<i64>; 6] {
    let mut tracker = RateTracker::default();
    let Rates { guests, host, .. } = samples.map(|sample| tracker.next(sample, 5_000)).last().unwrap();
    let (g, busy) = (&guests[&GUEST], host.busy.map(|busy| 2.0 * busy));
    [g.in_guest(), g.in_hypervisor(), g.polling, g.in_io_threads(), g.run, busy]
        .map(|cpus| cpus.map(|cpus| (cpus * 100.0).round() as i64))
}

#[test]
fn polling_is_neither_the_guests_work_nor_the_hosts() {
    let of = |in_guest, polling| where_time_goes((1..9).map(|k| under_kvm(k, in_guest, polling)));
    assert_eq!(of(0.02, Some(0.95)), [2, 3, 95, 10, 15, 15].map(Some), "idle, with a timer each 50 us");
    assert_eq!(of(0.5, Some(0.48)), [50, 2, 48, 10, 62, 62].map(Some), "at work half of the time");
    assert_eq!(of(0.3, Some(0.0)), [30, 70, 0, 10, 110, 110].map(Some), "page faults");
    assert_eq!(of(0.9, Some(0.5)), [90, 0, 10, 10, 100, 100].map(Some), "it polled more a moment ago");
    assert_eq!(of(0.5, None), [Some(50), Some(50), None, Some(10), Some(110), Some(110)], "not read");
}

#[test]
fn an_old_rate_of_polling_does_not_count() {
    let stuck = |k: u64| {
        let mut sample = under_kvm(k, 0.3, None);
        sample.guests.get_mut(&GUEST).unwrap().polled =
            under_kvm(k.min(5), 0.3, Some(0.6)).guests[&GUEST].polled;
        sample
    };
    assert_eq!(where_time_goes((1..=20).map(stuck))[2], Some(60));
    assert_eq!(where_time_goes((1..=21).map(stuck))[2], None);
}

#[test]
fn polling_is_taken_off_the_cpus_that_a_vcpu_has_left() {
    let moved = |k: u64| {
        let mut sample = under_kvm(k, 0.1, Some(0.9));
        sample.guests.get_mut(&GUEST).unwrap().threads[0].last_cpu = Some(1);
        sample
    };
    assert_eq!(where_time_goes((1..9).map(moved))[5], Some(20));
}

#[test]
fn an_emulated_guest_has_no_guest_time() {
    let seen = where_time_goes((1..3).map(sample));
    assert_eq!(seen[..5], [None, None, None, Some(50), Some(150)]);
}

#[test]
fn only_a_guest_that_may_poll_is_asked() {
    let may_poll = |in_guest, wait| {
        let vcpu = RoleRates { run: 0.5, in_guest, wait, ..RoleRates::new(ThreadRole::Vcpu(0)) };
        GuestRates { roles: vec![vcpu], run: Some(0.5), ..GuestRates::default() }.may_poll()
    };
    assert!(may_poll(Some(0.1), 0.01));
    assert_eq!([may_poll(Some(0.48), 0.0), may_poll(Some(0.1), 0.5), may_poll(None, 0.0)], [false; 3]);
}

/// iopsystems/rezolus 1038 (kind): 137 s of waiting are booked in one second.
#[test]
fn a_wait_that_cannot_be_is_absent() {
    let mut tracker = RateTracker::default();
    tracker.next(sample(1), 5_000);
    let mut jumped = sample(2);
    jumped.guests.get_mut(&GUEST).unwrap().threads[0].wait_ns = Some(137_700_000_000);
    let guest = &tracker.next(jumped, 5_000).guests[&GUEST];
    assert_eq!((guest.run, guest.wait), (None, None));
}

#[test]
fn a_wait_that_began_in_the_interval_before_is_a_whole_one() {
    let mut tracker = RateTracker::default();
    tracker.next(sample(1), 5_000);
    let mut late = sample(2);
    for thread in &mut late.guests.get_mut(&GUEST).unwrap().threads {
        thread.wait_ns = Some(250_000_000 + 1_900_000_000);
    }
    let guest = &tracker.next(late, 5_000).guests[&GUEST];
    assert_eq!((guest.run, guest.wait), (Some(1.5), Some(3.0)));
}

/// Tinkoff/libvirt-exporter 35: interfaces passed through by SR-IOV have neither names nor counters.
#[test]
fn interfaces_without_names_are_not_mixed_up() {
    let net = |name: &str, bytes| NetSample {
        name: name.to_owned(),
        rx_bytes: bytes,
        tx_bytes: bytes,
        ..NetSample::default()
    };
    let nets = |bytes| [net("", None), net("", None), net("vnet0", Some(bytes))];
    let card = CardRates { bps: [10.0; 2], ..CardRates::default() };
    assert_eq!(network::cards(&nets(10), &nets(30), 2.0), [("vnet0".to_owned(), card)].into());
    assert!(network::cards(&nets(10)[..2], &nets(30)[..2], 2.0).is_empty());
}

#[test]
fn what_a_thread_has_missed_is_what_it_would_do_alone() {
    let missed = |role, run, wait| {
        let rates = RoleRates { run, wait, ..RoleRates::new(role) };
        (rates.missed() * 100.0).round() / 100.0
    };
    let vcpu = ThreadRole::Vcpu(0);
    assert_eq!((missed(vcpu, 0.25, 0.75), missed(vcpu, 0.0, 1.0), missed(vcpu, 0.5, 0.0)), (0.75, 1.0, 0.0));
    // It sleeps a quarter of the time, and would sleep twice as long for each stretch of work.
    assert_eq!(missed(vcpu, 0.25, 0.5), 0.25);
    assert_eq!(missed(ThreadRole::Emulator, 0.01, 0.7), 0.01);
}
