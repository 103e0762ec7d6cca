//! What the loop asks libvirt about a guest whose vCPU polls, and what it shows before libvirt has answered.

use super::{A, Rig, has};
use crate::control_loop::Work;
use crate::control_loop::guests::GuestQuery;
use crate::sensors::{Sensors, SensorsConfig};
use trimtab_base::units::{MonoNs, UnixMs};

/// Twenty seconds of a vCPU on CPU 1 that is in guest mode for a tenth of the time and polls for 0.8. Returns the polling that is shown.
fn polling(isolated: &str) -> Option<f64> {
    let root = tempfile::tempdir().unwrap();
    let put = |file: &str, text: String| {
        let file = root.path().join(file);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    };
    put("proc/self/schedstat", "1 1 1\n".to_owned());
    put("proc/7/task/7/comm", "CPU 0/KVM\n".to_owned());
    put("sys/devices/system/cpu/isolated", isolated.to_owned());
    let [proc_root, sys_root] = ["proc", "sys"].map(|dir| root.path().join(dir));
    let mut rig = Rig::new();
    rig.control.sensors =
        Sensors::new(SensorsConfig { proc_root, sys_root, perf: false, ..SensorsConfig::default() }).unwrap();
    rig.connect();
    rig.control.options.max_queries = 4;
    rig.control.guests.get_mut(&A).unwrap().next.pid = Some(7);
    for second in 1..=20_u64 {
        let mut fields = vec!["1".to_owned(); 49];
        fields[43 - 4] = (second * rustix::param::clock_ticks_per_second() / 10).to_string();
        put("proc/7/task/7/stat", format!("7 (CPU 0/KVM) R {}\n", fields.join(" ")));
        put("proc/7/task/7/schedstat", format!("{} 0 5\n", second * 1_000_000_000));
        if has(&rig.tick(), |work| matches!(work, Work::QueryGuest(A, _, GuestQuery::Polling))) {
            rig.control.on_polling(MonoNs(rig.now), A, &Ok(Some(second * 800_000_000)));
        }
        rig.stats();
    }
    rig.view.borrow().rates.guests[&A].polling
}

#[test]
fn halt_polling_is_read_unless_that_could_interrupt_an_isolated_cpu() {
    assert!(polling("").is_some_and(|cpus| (cpus - 0.8).abs() < 1e-9));
    assert_eq!(polling("1"), None);
}

#[test]
fn a_guest_is_not_called_running_before_libvirt_has_said_so() {
    let mut rig = Rig::new();
    rig.connect();
    rig.control.publish(UnixMs(1));
    assert_eq!(rig.view.borrow().guests[&A].state, "unknown");
    rig.tick();
    rig.stats();
    assert_eq!(rig.view.borrow().guests[&A].state, "running");
}
