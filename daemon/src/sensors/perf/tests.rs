//! Which events are chosen and what the status says, without a real PMU.

use super::*;
use crate::helper::perf::{CpuModel, llc_misses};
use std::fs;

fn amd(family: u32, model: u32) -> CpuModel {
    CpuModel { vendor: "AuthenticAMD".into(), family, model, is_arm64: false }
}

/// The events of a Zen 3 that refuses the `absent` ones, and counts nothing for the `dead` ones.
fn found(absent: &[Event], dead: &[Event]) -> io::Result<Vec<Event>> {
    pmu::events(&amd(0x19, 1), |events| {
        let mut counts = PerfEvents::default();
        for event in events {
            if absent.contains(event) {
                return Err(io::Error::from_raw_os_error(libc::ENOENT));
            }
            *event.slot(&mut counts) = Some(if dead.contains(event) { 0.0 } else { 64.0 });
        }
        Ok(counts)
    })
}

fn with_pmu(root: &Path) -> PerfSensor {
    PerfSensor { level: Level::Hardware, ..PerfSensor::probe(root, root, &Helper::default(), false) }
}

#[test]
fn a_vcpu_of_kvm_is_counted_in_guest_mode_unless_it_is_isolated() {
    let sensor = PerfSensor { isolated: "2-3".parse().unwrap(), ..with_pmu(Path::new("/")) };
    assert_eq!(sensor.request(true, Some(1)), Some(Request { guest_only: true }));
    assert_eq!(sensor.request(false, None), Some(Request { guest_only: false }));
    assert_eq!(sensor.request(true, Some(2)), None);
    assert_eq!(PerfSensor { level: Level::Software, ..sensor }.request(true, Some(1)), None);
}

#[test]
fn each_zen_has_its_own_sources_of_misses() {
    for (name, family, model, code) in [
        ("Naples", 0x17, 0x01, None),
        ("Rome", 0x17, 0x31, Some(0x5843)),
        ("Milan", 0x19, 0x01, Some(0x5c43)),
        ("Genoa", 0x19, 0x11, Some(0xdc43)),
        ("Bergamo", 0x19, 0xa0, Some(0xdc43)),
        ("Turin", 0x1a, 0x02, Some(0xdc43)),
        ("an unknown family", 0x1b, 0x00, None),
    ] {
        assert_eq!(llc_misses(&amd(family, model)), code, "{name}");
    }
    assert_eq!(llc_misses(&CpuModel { vendor: "GenuineIntel".into(), ..amd(0x19, 1) }), None);
}

#[test]
fn amds_event_stands_in_only_where_the_generic_one_fails() {
    let with = |llc| [Event::Instructions, Event::Cycles, llc, Event::L2Misses(0x0964)];
    assert_eq!(found(&[], &[]).unwrap(), with(Event::LlcMisses));
    assert_eq!(found(&[Event::LlcMisses], &[]).unwrap(), with(Event::RawLlcMisses(0x5c43)));
    assert_eq!(found(&[], &[Event::LlcMisses]).unwrap(), with(Event::RawLlcMisses(0x5c43)));
}

#[test]
fn an_event_that_counts_nothing_is_missing() {
    let text = |dead| pmu::describe(&found(&[Event::LlcMisses], dead).unwrap());
    assert_eq!(text(&[]), "instructions, cycles, LLC misses, L2 misses");
    assert_eq!(text(&[Event::L2Misses(0x0964)]), "instructions, cycles, LLC misses; missing: L2 misses");
    assert_eq!(
        text(&[Event::Cycles, Event::RawLlcMisses(0x5c43)]),
        "instructions, L2 misses; missing: cycles, LLC misses"
    );
    assert_eq!(found(&[], &[Event::Instructions]).unwrap_err().raw_os_error(), Some(libc::EOPNOTSUPP));
}

#[test]
fn a_mediated_pmu_is_left_to_the_guests_even_if_kvm_is_loaded_late() {
    for (module, value, level) in [
        ("kvm_intel", "Y\n", Level::Software),
        ("kvm_amd", "Y\n", Level::Software),
        ("kvm_amd", "N\n", Level::Hardware),
    ] {
        let root = tempfile::tempdir().unwrap();
        let mut sensor = with_pmu(root.path());
        let parameters = root.path().join(format!("module/{module}/parameters"));
        fs::create_dir_all(&parameters).unwrap();
        fs::write(parameters.join("enable_mediated_pmu"), value).unwrap();
        sensor.open((0, 0), sensor.request(true, None).unwrap(), &mut Budget::new(0), 1.0);
        assert_eq!(sensor.level(None), level, "{module}");
        assert_eq!(sensor.text().contains("enable_mediated_pmu"), level == Level::Software);
    }
}

#[test]
fn only_the_hardware_events_of_kvm_vcpus_include_guest_mode() {
    let excludes = |event: Event, guest_only| event.builder(0, guest_only).attrs().exclude_guest() == 1;
    assert!(excludes(Event::Instructions, false));
    assert!(!excludes(Event::Instructions, true));
}

#[test]
fn a_denial_says_what_is_lost_and_what_helps() {
    let text = |errno, paranoid| probe_levels(|_| Err(io::Error::from_raw_os_error(errno)), Some(paranoid)).1;
    assert_eq!(
        text(libc::EACCES, 3),
        "off: perf_event_paranoid=3 (EACCES); spinning cannot be told from work, and trials see no instructions or cache misses; \
         the helper of `systemctl start trimtabd` may open them"
    );
    assert!(text(libc::EACCES, 2).contains("helper"));
    assert_eq!(text(libc::EPERM, 1), "off: perf_event_paranoid=1 (EPERM)");
    assert!(!text(libc::ENOSYS, 3).contains("helper"));
}
