//! A real Nova with two compute hosts works on a job's guest while the tuner holds its knobs. The second host has its libvirt in a
//! container, and no libvirt-dbus.

use super::stage::{VERDICT, endless_trial, quick};
use trimtab_tests::managers::{Nova, put_libvirt_in_a_container};
use trimtab_tests::outcome::can_migrate;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Start, Trimtab};
use trimtab_tests::{Guest, GuestSpec, Site, live, promise_eq};

/// Each with whether it takes the guest to the other host. There are five, so that each meets both hosts, in a trial and after one.
const OPERATIONS: [(&str, bool); 5] = [
    ("server migrate --live-migration --wait job", true),
    ("server image create --wait job", false),
    ("server resize --flavor $OTHER --wait job && openstack server resize confirm job", true),
    ("server reboot --hard --wait job", false),
    ("server migrate --live-migration --wait job", true),
];

/// What the kernel has for the guest: its shares and quota, and its threads' policies, nice values and CPUs.
fn values(guest: &Guest) -> String {
    let script = "virsh schedinfo $0; qemu=$(pgrep -f \"[-]uuid $0\"); ps -Lo cls=,ni= $qemu | sort -u
        grep -h Cpus_allowed_list /proc/$qemu/task/*/status | sort -u";
    guest.host().exec(&["sh", "-c", script, guest.uuid()]).unwrap()
}

/// The lines of its live and its stored definition that Trimtab could have written.
fn defined(guest: &Guest) -> Vec<String> {
    let both = ["", "--inactive"].map(|option| format!("dumpxml {} {option}", guest.uuid()));
    let xml = guest.host().virsh(&[&both[0], &both[1]]).unwrap();
    let is_suspect = |line: &&str| ["cputune", "sched", "urn:trimtab"].iter().any(|word| line.contains(word));
    xml.lines().filter(is_suspect).map(str::to_owned).collect()
}

/// Starts a daemon that remembers nothing, and waits until it has changed the job's guest, in a trial or for good.
fn tune(job: &Guest, untouched: &str, is_kept: bool, round: usize) -> Trimtab {
    let state_dir = Some(job.host().dir().join(format!("state-{round}")));
    let start = Start { state_dir, ..if is_kept { quick("enforce") } else { endless_trial() } };
    let trimtab = Trimtab::start(job.host(), &start).unwrap();
    wait_for("a change", 2 * VERDICT, || {
        let decisions = trimtab.decisions().unwrap();
        let is_due =
            decisions.iter().any(|it| if is_kept { it.is_in_force() } else { it.verdict == "pending" });
        if is_due && values(job) != untouched {
            return Ok(());
        }
        std::thread::sleep(std::time::Duration::from_secs(1));
        Err(trimtab.log())
    })
    .unwrap();
    trimtab
}

#[test]
fn long_no_operation_of_nova_fails_or_takes_a_value_along() {
    let site = live!(can_migrate(), Site::of(2).each(|host| host.knows_shared = true));
    put_libvirt_in_a_container(site.host(1)).unwrap();
    let nova = Nova::start(site.hosts()).unwrap();
    let start = |host, spec| nova.guest(site.host(host), &GuestSpec { mem_mib: 128, ..spec }).unwrap();
    let burners = [0, 1].map(|host| start(host, GuestSpec::new(&format!("burner{host}"))));
    let mut job = start(0, GuestSpec::new("job").load("ranks:2"));
    nova.openstack("flavor create --vcpus 2 --ram 160 larger").unwrap();
    burners.iter().chain([&job]).for_each(|guest| guest.booted().unwrap());
    let (untouched, mut at, mut flavors) = (values(&job), 0, ["larger", "job"].into_iter().cycle());

    for (round, (operation, moves)) in OPERATIONS.into_iter().cycle().take(30).enumerate() {
        let is_kept = round % 4 >= 2;
        burners[at].load("cpu:2").unwrap();
        let trimtab = tune(&job, &untouched, is_kept, round);
        promise_eq!(defined(&job), [""; 0]);
        let flavor = if operation.contains("$OTHER") { flavors.next().unwrap() } else { "" };
        let operation = operation.replace("$OTHER", flavor);
        println!("{round}: {operation}, kept: {is_kept}, with {}", trimtab.decisions().unwrap()[0].to);
        nova.openstack(&operation).unwrap();
        burners[at].load("idle").unwrap();
        at ^= usize::from(moves);
        job = nova.settled(&job, site.host(at)).unwrap();
        promise_eq!(defined(&job), [""; 0], "after {operation}");
        // The target has no daemon that could put anything right.
        if moves {
            promise_eq!(values(&job), untouched, "after {operation}");
        }
        trimtab.stop().unwrap();
        promise_eq!(values(&job), untouched, "after {operation} and a stop");
        job.empty_console().unwrap();
        job.wait_ticks(1).unwrap();
    }
    site.down().unwrap();
}
