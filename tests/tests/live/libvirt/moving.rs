//! Knobs during and after live migration.

use super::{PATIENCE, allowed, client, cpus, id, run, write};
use std::time::{Duration, Instant};
use trimtab_tests::outcome::can_migrate;
use trimtab_tests::trimtab::{Start, command};
use trimtab_tests::{GuestSpec, Site, live};
use trimtab_tuner::control::placement::vcpu;
use trimtab_tuner::decision::Outcome;
use trimtabd::actuators::Actuator;
use trimtabd::libvirt::Hypervisor;

#[test]
fn live_a_migrating_guest_is_not_tuned() {
    let site = live!(can_migrate(), Site::of(2).each(|spec| spec.libvirt_dbus_threads = 4));
    let (from, to) = (site.host(0).clone(), site.host(1).clone());
    let spec = GuestSpec { disk: None, iothreads: 0, ..GuestSpec::new("a").load("mem:32") };
    let a = from.guest(&spec).unwrap();
    run(async {
        let libvirt = client(&from).await;
        let actuator = Actuator::new(libvirt.clone(), "/sys".into());
        let knobs = libvirt.knobs(id(&a)).await.unwrap();
        let first = cpus("0");
        let pin = || write(&actuator, &a, vcpu(0), &knobs[&vcpu(0)], &first);
        assert!(!libvirt.job_active(id(&a)).await.unwrap());
        let migrate = format!("migrate a --live --p2p --bandwidth 1 qemu+tcp://{}/system", to.name());
        let migration = tokio::task::spawn_blocking({
            let from = from.clone();
            move || from.virsh(&[&migrate])
        });
        tokio::time::timeout(PATIENCE, async {
            while !libvirt.job_active(id(&a)).await.unwrap() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await
        .unwrap();
        let asked = Instant::now();
        let Outcome::Refused(why) = pin().await else { panic!() };
        assert!(why.contains("job"), "{why}");
        assert!(libvirt.bulk_stats().await.unwrap().len() == 1 && asked.elapsed() < Duration::from_secs(5));
        from.virsh(&["domjobabort a"]).unwrap();
        assert!(migration.await.unwrap().is_err());
        tokio::time::timeout(PATIENCE, async {
            while libvirt.job_active(id(&a)).await.unwrap() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await
        .unwrap();
        assert_eq!(pin().await, Outcome::Done);
    });
    a.wait_ticks(1).unwrap();

    // The original value migrates with the guest and is restored on the destination.
    from.virsh(&[&format!("migrate a --live --p2p qemu+tcp://{}/system", to.name())]).unwrap();
    let a = a.on(&to);
    assert_eq!(allowed(&a, "CPU 0/"), "0");
    let out = command(&to, &Start::mode("enforce")).unwrap().arg("--restore").output().unwrap();
    assert!(out.status.success(), "{out:?}");
    trimtab_tests::promise_eq!(allowed(&a, "CPU 0/"), allowed(&a, "CPU 1/"));
    a.wait_ticks(1).unwrap();
}
