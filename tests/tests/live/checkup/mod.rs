//! `trimtabctl checkup` as `nobody` beside real guests, and its cures as they are printed.

use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;
use trimtab_tests::testbed::{Accel, Guest, GuestSpec, run};
use trimtab_tests::trimtab::PROGRAMS;
use trimtab_tests::{Host, Site, live};

/// Losses that come from the machine on which the test runs, or from its other tests.
const OF_THE_MACHINE: [&str; 4] = ["emulation", "waiting", "shared-cores", "cpu-model"];

/// Makes the first two CPUs look like the whole host, and like two NUMA nodes.
const TWO_NODES: &str = "cd /sys/devices/system; mount -t tmpfs none cpu; mount -t tmpfs none node; \
    echo 0-1 | tee cpu/online > node/online; for n in 0 1; do mkdir -p cpu/cpu$n/topology node/node$n; \
    echo $n | tee cpu/cpu$n/topology/core_cpus_list cpu/cpu$n/topology/physical_package_id > node/node$n/cpulist; done";

const SLOW_DISKS: &str = "<controller type='scsi' model='virtio-scsi'/>\
    <disk type='file'><driver type='raw'/><source file='/run/ram/a'/><target dev='hda' bus='ide'/></disk>\
    <disk type='file'><driver type='raw'/><source file='/run/ram/b'/><target dev='sda' bus='scsi'/></disk>\
    <disk type='file'><driver type='raw' cache='writethrough' queues='1'/><source file='/run/ram/c'/><target dev='vdb' bus='virtio'/></disk>";

/// The command that runs a checkup as `nobody`.
fn as_nobody(arguments: &str) -> String {
    format!("setpriv --reuid nobody --regid nogroup --clear-groups {PROGRAMS}/trimtabctl checkup {arguments}")
}

fn shell(host: &Host, script: &str) -> String {
    host.exec(&["unshare", "--mount", "bash", "-ec", script]).unwrap()
}

/// The losses of the guests, after a script has prepared what the checkup sees.
fn losses(host: &Host, view: &str) -> Vec<Value> {
    let report: Value =
        serde_json::from_str(&shell(host, &format!("{view}\n{}", as_nobody("--json --for 8s")))).unwrap();
    println!("{report:#}");
    own(&report["losses"])
}

fn own(losses: &Value) -> Vec<Value> {
    let is_own =
        |it: &&Value| it["guest"].is_string() && !OF_THE_MACHINE.iter().any(|kind| it["kind"] == *kind);
    losses.as_array().unwrap().iter().filter(is_own).cloned().collect()
}

fn kinds(losses: &[Value]) -> BTreeSet<&str> {
    losses.iter().map(|it| it["kind"].as_str().unwrap()).collect()
}

fn commands(losses: &[Value]) -> String {
    let all = losses.iter().flat_map(|it| it["commands"].as_array().unwrap());
    Vec::from_iter(all.map(|it| it.as_str().unwrap())).join("\n")
}

fn cure(guest: &Guest, script: &str) {
    shell(guest.host(), &format!("{script}\nvirsh destroy {}", guest.uuid()));
    guest.empty_console().unwrap();
    shell(guest.host(), &format!("virsh start {}", guest.uuid()));
    guest.booted().unwrap();
}

fn one_socket(name: &str) -> GuestSpec {
    GuestSpec {
        cpu: Some("<cpu><topology sockets='1' cores='2' threads='1'/></cpu>".to_owned()),
        ..GuestSpec::new(name)
    }
}

fn slow(host: &Host) -> GuestSpec {
    shell(host, "truncate -s 8M /run/ram/{a,b,c}");
    GuestSpec {
        devices: SLOW_DISKS.to_owned(),
        card: "e1000",
        iothreads: 0,
        vcpu_quota_us: Some(90_000),
        ..one_socket("slow")
    }
}

#[test]
fn live_a_guest_boots_after_its_cures_and_the_daemon_advises_the_same() {
    let site = live!(Site::of(1).cluster(""));
    let guest = site.host(0).guests(&[slow(site.host(0))]).unwrap().remove(0);
    let found = losses(site.host(0), "");
    let made = ["cache-mode", "disk-queues", "emulated-disk", "emulated-nic", "iothreads", "quota"].into();
    assert!(kinds(&found).is_superset(&made));
    let advised = own(&serde_json::from_str(&site.ctl(0, &["--json", "advice", "slow"]).unwrap()).unwrap());
    assert_eq!(BTreeSet::from_iter(commands(&advised).lines()), commands(&found).lines().collect());

    shell(site.host(0), "virsh dumpxml --inactive slow > /run/slow.xml; virsh setmaxmem slow 1G --config");
    assert_eq!(commands(&losses(site.host(0), "")), "", "a change waits for the next start");
    assert!(!site.ctl(0, &["advice", "slow"]).unwrap().contains("virt-xml"));
    shell(site.host(0), "virsh define /run/slow.xml");

    cure(&guest, &commands(&found));
    assert_eq!(guest.shell("echo /dev/vd?").unwrap().trim(), "/dev/vda /dev/vdb /dev/vdc");
    assert_eq!(kinds(&losses(site.host(0), "")), [].into());
    site.down().unwrap();
}

#[test]
fn loaded_a_guest_gets_idle_cpus_and_then_cells() {
    let site = live!(Site::of(1));
    let spec = GuestSpec { mem_mib: 256, ..one_socket("wide").load("cpu:2") };
    let guest = site.host(0).guests(&[spec]).unwrap().remove(0);
    shell(site.host(0), "for n in 0 1; do virsh vcpupin wide $n 0 --live --config; done");
    let found = losses(site.host(0), "");
    assert!(found[0]["kind"] == "pinned-in" && (45..70).contains(&found[0]["percent"].as_u64().unwrap()));
    cure(&guest, &commands(&found));

    let found = losses(site.host(0), TWO_NODES);
    assert_eq!(kinds(&found), ["numa-cells"].into());
    // The second node has no real memory.
    cure(&guest, &commands(&found).replace("nodeset=1", "nodeset=0"));
    assert_eq!(guest.shell("cat /sys/devices/system/node/node1/cpulist").unwrap().trim(), "1");
    assert_eq!(kinds(&losses(site.host(0), TWO_NODES)), ["remote-memory"].into());
    site.down().unwrap();
}

#[test]
fn loaded_root_is_shown_spinning_and_the_tail_of_the_waits() {
    let site = live!(Site::of(1));
    let specs = [one_socket("job").load("ranks:2"), one_socket("batch").load("cpu:1")];
    site.host(0).guests(&specs).unwrap();
    let checkup = || {
        let text = shell(site.host(0), &format!("{PROGRAMS}/trimtabctl checkup --for 30s"));
        println!("{text}");
        Vec::from_iter(text.split_whitespace()).join(" ")
    };
    // The kernel may give each guest a CPU of its own. The vCPUs then never run together, and the report has to admit what it lacks.
    let text = checkup();
    assert!(text.contains("measured to spin for") || text.contains("Spinning in the vCPUs of job"));
    assert!(text.contains("give way"));
    site.host(0).virsh(&["vcpupin job 0 0 --live", "vcpupin job 1 1 --live"]).unwrap();
    let text = checkup();
    for words in ["measured to spin for", "Make its threads give way", "One request in 100", "behind batch"] {
        assert!(text.contains(words), "{words}");
    }
    site.down().unwrap();
}

#[test]
fn live_nova_makes_of_the_advised_properties_what_is_meant() {
    let site = live!(Site::of(1));
    let metadata = "<n:instance xmlns:n='http://openstack.org/xmlns/libvirt/nova/1.1'/>".to_owned();
    site.host(0).guest(&GuestSpec { metadata, linux: false, ..slow(site.host(0)) }).unwrap();
    let through_nova = |commands: &str| {
        let said =
            run(Command::new("/usr/bin/python3").args(["-c", include_str!("nova.py"), commands])).unwrap();
        said.trim().to_owned()
    };
    assert_eq!(through_nova(""), "cells=[] sockets=2 disk=ide nic=e1000 quota=90000");
    let cures = commands(&losses(site.host(0), TWO_NODES));
    assert_eq!(through_nova(&cures), "cells=[[0], [1]] sockets=2 disk=virtio nic=virtio quota=None");
    site.down().unwrap();
}

#[test]
fn live_a_report_says_what_the_command_lines_do_not() {
    let site = live!(Site::of(1));
    let qemu = "qemu-system-x86_64 -S -display none -m 16 -nodefaults -name twin,debug-threads=on -readconfig /run/ram/conf";
    let script = format!(
        "printf '[machine]\\naccel = \"tcg\"\\n' > /run/ram/conf; chmod 600 /run/ram/conf
         {qemu} -daemonize -pidfile /run/ram/pid; {qemu} -daemonize
         (sleep 6; kill $(cat /run/ram/pid)) & {}",
        as_nobody("--json --for 12s")
    );
    let report: Value = serde_json::from_str(&shell(site.host(0), &script)).unwrap();
    assert!(kinds(report["losses"].as_array().unwrap()).contains("emulation"), "{report:#}");
    assert!(report["guests"][1].is_string() && report["guests"][0] != report["guests"][1], "{report:#}");
    let unseen = report["unseen"].to_string();
    assert!(unseen.contains("-readconfig") && unseen.contains("qemu ended"), "{unseen}");
    site.down().unwrap();
}

/// Whether a line of `strace -y` changes something outside its process and its output.
fn changes_something(line: &str) -> bool {
    const HARMLESS: &str = "access arch_prctl brk capget clock_gettime clock_nanosleep clone clone3 close close_range dup2 epoll_create1 \
        epoll_ctl epoll_pwait epoll_wait eventfd2 execve exit exit_group faccessat2 fcntl fstat fstatfs futex get_mempolicy getcwd \
        getdents64 getegid geteuid getgid getpeername getpid getrandom getsockname getsockopt gettid getuid lseek madvise mmap mprotect \
        mremap munmap newfstatat perf_event_open pidfd_open pipe2 poll ppoll prctl pread64 read readlink recvfrom restart_syscall rseq rt_sigaction \
        rt_sigprocmask rt_sigreturn sched_getaffinity sched_getattr set_mempolicy set_robust_list set_tid_address sigaltstack socket \
        socketpair statfs statx sysinfo uname vfork wait4 waitid";
    let Some((call, arguments)) = line.split_once('(') else { return false };
    let has = |words: &[&str]| words.iter().any(|word| arguments.contains(word));
    match call {
        "open" | "openat" => has(&["O_WRONLY", "O_RDWR", "O_CREAT"]) && !has(&["\"/dev/tty\""]),
        "write" | "sendto" => !has(&["<pipe:", "<socket:", "<anon_inode:"]),
        "connect" => !has(&["sock-ro\"", "/nscd/"]),
        "ioctl" => !has(&["TCGETS", "TIOCGWINSZ", "FIONBIO", "PERF_EVENT_IOC_"]),
        "prlimit64" | "sched_setattr" => !arguments.starts_with("0,"),
        _ => !HARMLESS.split_whitespace().any(|it| it == call),
    }
}

#[test]
fn live_a_checkup_changes_nothing_and_gives_no_secret_away() {
    let site = live!(Site::of(1));
    let host = site.host(0);
    let metadata = "<x:key xmlns:x='urn:x'>hunter2</x:key>".to_owned();
    host.guest(&GuestSpec { metadata, linux: false, ..slow(host) }).unwrap();
    let accel = if host.accel() == Accel::Kvm { "kvm" } else { "tcg" };
    shell(
        host,
        &format!(
            "install -d -m 777 /run/out; truncate -s 1M /run/ram/hunter2; qemu-system-x86_64 -accel {accel} -daemonize -display none -m 16 \
         -nodefaults -name '<b>byhand,debug-threads=on' -object secret,id=s,data=hunter2 -drive file=/run/ram/hunter2,format=raw"
        ),
    );
    let text =
        shell(host, &format!("strace -ff -y -o /run/out/trace {PROGRAMS}/trimtabctl checkup --for 6s"));
    let trace = shell(host, "cat /run/out/trace.*");
    assert!(text.contains("<b>byhand: emulated-disk") && trace.contains("libvirt-sock-ro"), "{text}");
    assert_eq!(Vec::from_iter(trace.lines().filter(|it| changes_something(it))), [""; 0]);

    let json = shell(host, &as_nobody("--json --for 6s --html /run/out/page --record /run/out/rec"));
    let (page, recording) =
        (shell(host, "cat /run/out/page"), shell(host, "zcat < /run/out/rec | tr -cd ' -~'"));
    assert!([&text, &json, &page, &recording].iter().all(|it| !it.contains("hunter2")));
    assert!(
        page.contains("&lt;b&gt;byhand") && !recording.contains("byhand") && !recording.contains(host.name())
    );
    let [here, elsewhere] = [json, shell(host, &as_nobody("--json --from /run/out/rec"))].map(|json| {
        let report: Value = serde_json::from_str(&json).unwrap();
        let sized = |it: &Value| ["kind", "percent", "cpus", "xml"].map(|key| it[key].clone());
        (report["system"].clone(), Vec::from_iter(report["losses"].as_array().unwrap().iter().map(sized)))
    });
    assert_eq!(here, elsewhere);
    let text = shell(host, &as_nobody("--from /run/out/rec"));
    assert!(text.contains("emulated-disk") && !text.contains("virt-xml"), "{text}");
    site.down().unwrap();
}
