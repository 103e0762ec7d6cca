//! Signs of failure: what is none, how they end, and how hosts take turns.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use trimtab_base::units::{MonoNs, UnixMs};
use trimtab_cluster::health::Stage::{Cordoned, Emptied, Emptying, Open, Queued};
use trimtab_cluster::health::{HealthNotice, Kind, Reading, Response, Signs, Stage};
use trimtab_cluster::peer::HostId;

const DAY: u64 = 86_400;

fn at(s: u64) -> MonoNs {
    MonoNs(0).after_ms(s * 1000)
}

/// Adds a reading, and returns whether a sign is active.
fn read(signs: &mut Signs, s: u64, kind: Kind, value: u64) -> bool {
    signs.observe(at(s), UnixMs(0), &[Reading::new(kind, "part", value)]);
    signs.worst().is_some()
}

#[test]
fn thirty_days_of_ordinary_counters_raise_no_alarm() {
    // Events per day on healthy hardware.
    let ordinary = [
        (Kind::MemoryRetired, 0.0),
        (Kind::MemoryCorrected, 1.0),
        (Kind::MemoryUncorrected, 0.0),
        (Kind::MachineCheck, 0.0),
        (Kind::Throttled, 5.0),
        (Kind::PcieCorrected, 500.0),
        (Kind::PcieNonFatal, 0.5),
        (Kind::PcieFatal, 0.0),
        (Kind::LinkFlaps, 0.5),
        (Kind::LinkCorrupts, 50.0),
    ];
    let mut random = StdRng::seed_from_u64(1);
    let mut happens = |per_day: f64| random.random_bool(per_day * 10.0 / DAY as f64);
    for (kind, per_day) in ordinary {
        let (mut signs, mut value, mut loads_at) = (Signs::default(), 5_000, 0);
        for s in (0..30 * DAY).step_by(10) {
            if happens(0.3) {
                // A reboot. The driver loads late, and finds errors that the firmware has logged.
                (signs, value, loads_at) = (Signs::default(), 2_000, s + 600);
            }
            value = if happens(0.2) { 0 } else { value + u64::from(happens(per_day)) };
            let shown = if s > loads_at && happens(0.5) { 0 } else { value };
            assert!(s < loads_at || !read(&mut signs, s, kind, shown), "{:?} at {s} s", signs.all());
        }
        assert!(read(&mut signs, 30 * DAY, kind, value + 1_000), "{kind:?} is still watched");
    }
}

#[test]
fn a_counter_at_zero_is_no_metric() {
    let mut signs = Signs::default();
    read(&mut signs, 0, Kind::MemoryCorrected, 0);
    read(&mut signs, 0, Kind::PcieCorrected, 3);
    assert_eq!(signs.totals(), [(Kind::PcieCorrected, 3.0)].into());
}

#[test]
fn a_link_counts_as_lost_only_if_it_was_up_and_stays_down() {
    let mut signs = Signs::default();
    let seen = [1, 1, 0, 1, 0, 1, 1, 0].map(|down| u8::from(read(&mut signs, 0, Kind::LinkDown, down)));
    assert_eq!(seen, [0, 0, 0, 0, 0, 0, 1, 0]);
}

#[test]
fn a_silenced_sign_returns_when_it_grows_and_only_a_weak_one_fades() {
    for (kind, step, fades) in
        [(Kind::MemoryCorrected, 10, true), (Kind::ArrayDegraded, 1, true), (Kind::MachineCheck, 1, false)]
    {
        let mut signs = Signs::default();
        assert!(!read(&mut signs, 0, kind, 0) && read(&mut signs, 10, kind, step));
        signs.silence();
        signs = Signs::new(serde_json::from_value(serde_json::json!(signs.all())).unwrap());
        assert!(!read(&mut signs, 20, kind, step) && read(&mut signs, 30, kind, 2 * step), "{kind:?}");
        signs.observe(at(2 * DAY), UnixMs(0), &[]);
        assert_eq!(signs.all().is_empty(), fades, "{kind:?}");
    }
}

/// The stages of four hosts after `seconds`. Each gets a sign of this kind at this time. Emptying takes until a full minute.
fn stages(onsets: [(Kind, u64); 4], seconds: u64) -> [Stage; 4] {
    stages_with(|s| onsets.map(|(kind, onset)| (kind, u64::from(s >= onset))), seconds)
}

/// The same, given what the hosts read in each second.
fn stages_with(readings: impl Fn(u64) -> [(Kind, u64); 4], seconds: u64) -> [Stage; 4] {
    let mut hosts: [(Signs, Response, HealthNotice); 4] = Default::default();
    for s in 0..seconds {
        let heard = hosts.each_ref().map(|(.., notice)| notice.clone());
        for ((own, (signs, response, notice)), (kind, value)) in
            (0..).map(HostId).zip(&mut hosts).zip(readings(s))
        {
            read(signs, s, kind, value);
            let peers: Vec<_> = (0..).map(HostId).zip(&heard).filter(|(id, _)| *id != own).collect();
            response.enforces = true;
            *notice = response.step(at(s), signs, own, &peers, 4, s % 60 == 0 || notice.stage == Emptied);
        }
        assert!(heard.iter().filter(|notice| notice.stage == Emptying).count() <= 1, "at {s} s");
    }
    hosts.map(|(.., notice)| notice.stage)
}

#[test]
fn hosts_are_emptied_in_turn_and_never_more_than_half() {
    let onsets =
        [(Kind::MachineCheck, 1), (Kind::PcieFatal, 1), (Kind::DiskFailed, 1), (Kind::DiskWarning, 9)];
    assert_eq!(stages(onsets, 30), [Emptying, Queued, Queued, Open]);
    assert_eq!(stages(onsets, 300), [Emptied, Emptied, Queued, Open]);
}

#[test]
fn the_same_sign_within_minutes_is_only_reported() {
    let onsets = [
        (Kind::MachineCheck, 1),
        (Kind::MachineCheck, 200),
        (Kind::MachineCheck, 900),
        (Kind::DiskWarning, 1),
    ];
    assert_eq!(stages(onsets, 1000), [Open, Open, Emptied, Cordoned]);
}

#[test]
fn weak_signs_never_close_more_than_half_and_yield_to_strong_ones() {
    let weak = [Kind::DiskWarning, Kind::ArrayDegraded, Kind::CheckWarning, Kind::MemoryRetired];
    assert_eq!(stages(weak.map(|kind| (kind, 1)), 30), [Cordoned, Cordoned, Open, Open]);
    let onsets = [(weak[0], 1), (weak[1], 1), (Kind::MachineCheck, 20), (weak[3], 999)];
    assert_eq!(stages(onsets, 40), [Cordoned, Open, Emptying, Open]);
}

#[test]
fn a_widespread_sign_counts_again_once_it_grows_on_one_host_only() {
    let errors =
        |s: u64| [s / 60, (s.min(3_000) + 30) / 60, 0, 0].map(|count| (Kind::MemoryUncorrected, count));
    assert!((600..3_500).step_by(47).all(|s| stages_with(errors, s) == [Open; 4]));
    assert_eq!(stages_with(errors, 4_000), [Emptied, Open, Open, Open]);
}
