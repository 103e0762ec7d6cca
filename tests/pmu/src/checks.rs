//! What the perf module has to count and say on the emulated host. A failed check panics, which ends the host.

use crate::files::Budget;
use crate::helper::Helper;
use crate::machine::{Guest, TURN};
use crate::perf::{PerfSensor, Request, ThreadPerf};
use crate::sample::PerfEvents;
use std::path::Path;
use std::{fs, io};

const TURNS: u32 = 8;
/// qemu's clock has 1 GHz, and run.sh gives each instruction 4 ns.
const CYCLES_PER_INSTRUCTION: f64 = 4.0;
/// qemu has no caches, but the event for L2 misses can be opened.
const HARDWARE: &str = "hardware: instructions, cycles; missing: LLC misses, L2 misses";

pub(crate) fn all(guest: &Guest) -> io::Result<()> {
    let mut sensor = PerfSensor::probe(Path::new("/proc"), Path::new("/sys"), &Helper::default(), true);
    the_helpers_capability_lifts_debians_denial(&mut sensor)?;
    the_counts_are_true(&mut sensor, guest)?;
    a_mediated_pmu_is_left_alone(&mut sensor)
}

fn the_helpers_capability_lifts_debians_denial(sensor: &mut PerfSensor) -> io::Result<()> {
    assert_eq!(fs::read_to_string("/proc/sys/kernel/perf_event_paranoid")?, "3\n");
    assert_eq!(status(sensor), HARDWARE);
    Ok(())
}

fn the_counts_are_true(sensor: &mut PerfSensor, guest: &Guest) -> io::Result<()> {
    let (vcpu, outside) = (request(sensor, true), request(sensor, false));
    let in_guest = f64::from(TURNS * TURN);
    for (name, request, groups, instructions, tolerance) in [
        ("in the guest", vcpu, 1, in_guest, 0.001),
        // The kernel's work comes on top.
        ("outside the guest", outside, 1, in_guest / 2.0, 0.05),
        // These need twelve counters, and the PMU has seven.
        ("multiplexed", vcpu, 6, in_guest, 0.05),
    ] {
        for counts in count(sensor, request, groups, guest)? {
            let ratios = [
                counts.instructions.expect("instructions") / instructions,
                counts.cycles.expect("cycles") / (instructions * CYCLES_PER_INSTRUCTION),
            ];
            println!("{name}: instructions and cycles are {ratios:.4?} times the truth");
            assert!(ratios.iter().all(|ratio| (ratio - 1.0).abs() <= tolerance));
            assert_eq!((counts.llc_misses, counts.l2_misses), (None, None));
        }
    }
    assert_eq!(open(sensor, outside).descriptors(), 2, "one for each event that counts");
    Ok(())
}

/// This kernel has no mediated PMU, so only the reaction to the parameter is real.
fn a_mediated_pmu_is_left_alone(sensor: &mut PerfSensor) -> io::Result<()> {
    let parameters = Path::new("/sys/module/kvm_amd/parameters");
    let set = |value| fs::write(parameters.join("enable_mediated_pmu"), value);
    fs::create_dir_all(parameters)?;
    set("Y\n")?;
    assert!(sensor.open((1, 1), request(sensor, true), &mut Budget::new(usize::MAX), 1.0).is_none());
    set("N\n")?;
    assert_eq!(status(sensor), HARDWARE);
    set("Y\n")?;
    assert!(status(sensor).starts_with("software: the PMU is left to the guests"));
    Ok(())
}

fn status(sensor: &mut PerfSensor) -> String {
    sensor.refresh(Path::new("/proc"), true);
    println!("perf: {}", sensor.text());
    sensor.text()
}

fn request(sensor: &PerfSensor, is_kvm_vcpu: bool) -> Request {
    sensor.request(is_kvm_vcpu, None).expect("there is a PMU")
}

fn open(sensor: &mut PerfSensor, request: Request) -> ThreadPerf {
    sensor.open((1, 1), request, &mut Budget::new(usize::MAX), 1.0).expect("the events open")
}

/// Counts the same turns with each of `groups` sets of events.
fn count(
    sensor: &mut PerfSensor,
    request: Request,
    groups: usize,
    guest: &Guest,
) -> io::Result<Vec<PerfEvents>> {
    let mut all: Vec<_> = (0..groups).map(|_| open(sensor, request)).collect();
    for _ in 0..TURNS {
        guest.take_turn()?;
    }
    Ok(all.iter_mut().map(|events| events.read((None, None))).collect())
}
