//! The sensor of failing hardware on machines made of files.

use super::*;
use proptest::prelude::*;
use tempfile::TempDir;

fn machine() -> (TempDir, Hardware) {
    let root = tempfile::tempdir().unwrap();
    let hardware = Hardware::new(root.path(), root.path());
    (root, hardware)
}

fn put(root: &TempDir, path: &str, text: &str) {
    let path = root.path().join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

/// The values of one kind in the next round.
fn values(hardware: &mut Hardware, kind: Kind) -> Vec<u64> {
    hardware.read().iter().filter(|it| it.kind == kind).map(|it| it.value).collect()
}

#[test]
fn a_late_driver_is_found_and_an_array_knows_its_disks() {
    let (root, mut hardware) = machine();
    let put = |path, text| put(&root, path, text);
    assert_eq!(hardware.read(), []);
    put("block/md0/md/degraded", "1\n");
    put("block/md0/md/dev-sdb1/state", "faulty\n");
    put("block/md0/slaves/sda/dev", "8:0\n");
    put("block/sdb/sdb1/partition", "1\n");
    std::os::unix::fs::symlink("../../sdb/sdb1", root.path().join("block/md0/slaves/sdb1")).unwrap();
    let found: Vec<_> = (0..SCAN_EVERY).flat_map(|_| hardware.read()).collect();
    let (detail, disks) = ("sdb1 faulty".to_owned(), vec!["sda".to_owned(), "sdb".to_owned()]);
    assert_eq!(found, [Reading { detail, disks, ..Reading::new(Kind::ArrayDegraded, "array md0", 1) }]);
    assert_eq!(["nvme0n2", "nvme0c11n2"].map(namespace), ["nvme0n2"; 2]);
}

#[test]
fn what_is_not_watched_is_said() {
    let (root, mut hardware) = machine();
    put(&root, "interrupts", " MCE: 0 0 Machine check exceptions\n");
    put(&root, "bus/pci/devices/0000:00:01.0/aer_dev_fatal", "TOTAL_ERR_FATAL 0\n");
    hardware.read();
    assert_eq!(hardware.status(), "not watched: memory errors (no EDAC driver); throttling by heat");
}

#[test]
fn a_drive_that_is_pulled_from_its_slot_is_no_fatal_error() {
    let (root, mut hardware) = machine();
    for (port, bus) in [("0000:3a:00.0", "59"), ("0000:3a:01.0", "60")] {
        put(&root, &format!("bus/pci/devices/{port}/secondary_bus_number"), bus);
        put(&root, &format!("bus/pci/devices/{port}/aer_dev_fatal"), "DLP 1\nSDES 2\nTOTAL_ERR_FATAL 3\n");
    }
    put(&root, "bus/pci/slots/4/address", "0000:3b:00\n");
    put(&root, "bus/pci/slots/4/adapter", "0\n");
    put(&root, "bus/pci/slots/5/address", "0000:3c:00\n");
    assert_eq!(values(&mut hardware, Kind::PcieFatal), [1, 3]);
}

#[test]
fn a_controller_that_loses_its_driver_is_a_warning_unless_that_is_meant() {
    let (root, mut hardware) = machine();
    let device = root.path().join("devices/0000:3b:00.0");
    put(&root, "devices/0000:3b:00.0/driver", "");
    put(&root, "devices/0000:3b:00.0/driver_override", "(null)\n");
    put(&root, "class/nvme/nvme0/transport", "pcie\n");
    std::os::unix::fs::symlink(&device, root.path().join("class/nvme/nvme0/device")).unwrap();
    assert_eq!(values(&mut hardware, Kind::DiskWarning), [0]);
    std::fs::remove_dir_all(root.path().join("class/nvme/nvme0")).unwrap();
    std::fs::remove_file(device.join("driver")).unwrap();
    assert!((0..2 * SCAN_EVERY).all(|_| values(&mut hardware, Kind::DiskWarning) == [1]));
    put(&root, "devices/0000:3b:00.0/driver_override", "vfio-pci\n");
    assert_eq!(values(&mut hardware, Kind::DiskWarning), [0]);
    std::fs::remove_dir_all(device).unwrap();
    assert_eq!(values(&mut hardware, Kind::DiskWarning), [0; 0], "it was pulled");
}

#[test]
fn throttling_counts_before_it_ends() {
    let (root, mut hardware) = machine();
    let cpu = |file: &str, text| put(&root, &format!("devices/system/cpu/cpu0/{file}"), text);
    let sensor =
        |file: &str, text| put(&root, &format!("devices/platform/coretemp.0/hwmon/hwmon2/{file}"), text);
    cpu("topology/physical_package_id", "0\n");
    cpu("thermal_throttle/package_throttle_total_time_ms", "4000\n");
    cpu("thermal_throttle/package_throttle_count", "1\n");
    sensor("temp1_label", "Package id 0\n");
    sensor("temp1_crit", "100000\n");
    let mut rounds = |degrees, n| {
        sensor("temp1_input", degrees);
        (0..n).flat_map(|_| values(&mut hardware, Kind::Throttled)).collect::<Vec<_>>()
    };
    assert_eq!(rounds("90000\n", 2), [4, 4]);
    assert_eq!(rounds("99000\n", 3), [4, 14, 24]);
    cpu("thermal_throttle/package_throttle_total_time_ms", "31000\n");
    assert_eq!(rounds("80000\n", 2), [31, 31], "the kernel's own figure, not both");
}

proptest! {
    #[test]
    fn counters_are_found_after_any_text(noise in "\\PC*", a: u64, b: u64) {
        let _ = (last_number(&noise), retired_kib(&noise), machine_checks(&noise), namespace(&noise));
        assert_eq!(last_number(&format!("{noise}\nTOTAL_ERR_COR {a}\n")), Some(a));
        assert_eq!(retired_kib(&format!("{noise}\nHardwareCorrupted: {a} kB\nHugetlb: {b} kB")), Some(a));
        let table = format!("{noise}\n MCE: {a} {b} Machine check exceptions\n MCP: {}", u64::MAX);
        assert_eq!(machine_checks(&table), Some(a.max(b)));
    }
}
