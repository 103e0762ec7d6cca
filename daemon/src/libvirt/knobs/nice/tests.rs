//! Nice values on a real process, and on fixtures of /proc.

use super::*;

/// A process that looks like the qemu of guest `g0`, in a session (and so an autogroup) of its own.
struct Process(std::process::Child);

impl Process {
    fn start(pid_dir: &Path) -> Self {
        let child = std::process::Command::new("setsid")
            // A builtin, for a child of the shell would outlive it.
            .args(["sh", "-c", "read -r _", "-name", "guest=g0,debug-threads=on"])
            .stdin(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        std::fs::write(pid_dir.join("g0.pid"), child.id().to_string()).unwrap();
        let process = Self(child);
        // Not before it is in its own session: until then it shares the session of this test, and so its autogroup.
        while !process.file("cmdline").starts_with("sh\0") {
            std::thread::yield_now();
        }
        process
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(format!("/proc/{}/{name}", self.0.id())).unwrap()
    }

    /// Field 19 of `stat`, counted after the name in brackets.
    fn nice(&self) -> i32 {
        self.file("stat").rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[tokio::test]
async fn nice_is_set_read_back_and_undone_on_a_real_process() {
    let dir = tempfile::tempdir().unwrap();
    let process = Process::start(dir.path());
    let nice = Nice::new("/proc".into(), dir.path().into());
    // An unprivileged run on a kernel without autogroups: then there is no such knob, which is the promise.
    let was = match nice.read("g0") {
        Err(NiceError::NotUndoable(_)) => {
            return eprintln!("SKIPPED nice: only with autogroups or CAP_SYS_NICE");
        }
        read => read.unwrap(),
    };
    assert_eq!(was, process.nice());
    nice.write("g0", 7).await.unwrap();
    let autogroup = process.file("autogroup");
    assert!(process.nice() == 7 || autogroup.trim().ends_with("nice 7"), "{autogroup}");
    assert_eq!(nice.read("g0").unwrap(), 7);
    nice.write("g0", was).await.unwrap();
    assert_eq!((nice.read("g0").unwrap(), process.nice()), (was, was));
    assert!(matches!(nice.read("g1"), Err(NiceError::NoProcess(_))), "a guest without a process");
}

/// Fixture of /proc with one qemu: is nice a knob?
fn nice_of(autogroups: &str, capabilities: &str, limit: &str, leader: &str) -> Result<i32, NiceError> {
    nice_of_user(&geteuid().to_string(), autogroups, capabilities, limit, leader)
}

/// The same with a qemu of this user.
fn nice_of_user(
    user: &str,
    autogroups: &str,
    capabilities: &str,
    limit: &str,
    leader: &str,
) -> Result<i32, NiceError> {
    let dir = tempfile::tempdir().unwrap();
    let put = |path: &str, text: &str| {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    put("g0.pid", "77");
    put("77/cmdline", "qemu\0-name\0guest=g0\0");
    put("77/autogroup", "/autogroup-43 nice 5\n");
    put(
        "77/limits",
        &format!("Limit                     Soft Limit\nMax nice priority         {limit}      {limit}\n"),
    );
    put("77/task/none", "");
    put("77/status", &format!("Name:\tqemu\nUid:\t{user}\t{user}\t{user}\t{user}\n"));
    put("77/stat", &format!("77 (qemu) x) S 1 76 {leader} 0 -1"));
    put("78/stat", "");
    put("self/status", &format!("Name:\tx\nCapEff:\t{capabilities}\n"));
    put("sys/kernel/sched_autogroup_enabled", autogroups);
    Nice::new(dir.path().into(), dir.path().into()).read("g0")
}

#[test]
fn what_could_not_be_undone_is_no_knob() {
    let (none, nice_cap) = ("0000000000000000", "0000000000800000");
    assert_eq!(nice_of("1\n", none, "0", "76").unwrap(), 5);
    assert_eq!(nice_of("1\n", none, "0", "77").unwrap(), 5);
    let shared = nice_of("1\n", none, "0", "78");
    assert!(matches!(shared, Err(NiceError::NotUndoable(_))), "an autogroup with others in it");
    assert!(matches!(nice_of("0\n", none, "0", "76"), Err(NiceError::NotUndoable(guest)) if guest == "g0"));
    assert!(matches!(nice_of("0\n", none, "19", "76"), Err(NiceError::NotUndoable(_))));
    // Undoable by the threads; the fixture has none, which is as good as no process.
    assert!(matches!(nice_of("0\n", none, "20", "76"), Err(NiceError::NoProcess(_))));
    assert!(matches!(nice_of("0\n", nice_cap, "0", "76"), Err(NiceError::NoProcess(_))));
}

/// kubevirt 8233: `cgroup_controllers = []` in qemu.conf leaves system-mode guests without shares, and their qemu is another user's.
#[test]
fn the_nice_value_of_another_users_qemu_is_no_knob() {
    let other = (geteuid().as_raw() + 1).to_string();
    let told = |capabilities| nice_of_user(&other, "1\n", capabilities, "20", "76");
    assert!(matches!(told("0000000000000000"), Err(NiceError::NotUndoable(_))));
    assert!(!matches!(told("0000000000800000"), Err(NiceError::NotUndoable(_))));
}

/// Ubuntu 24.04: systemd gives the session of a user the CPU controller.
#[test]
fn autogroups_decide_nothing_in_a_group_with_a_weight() {
    let host = |groups: &str, weight: &str| {
        let dir = tempfile::tempdir().unwrap();
        let files = [
            ("proc/sys/kernel/sched_autogroup_enabled", "1\n"),
            ("proc/self/status", "CapEff:\t0000000000000000\n"),
            ("proc/self/cgroup", groups),
            (weight, "100\n"),
        ];
        for (name, text) in files {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        can_be_lowered(&dir.path().join("proc"))
    };
    let session = "0::/user.slice/user-1000.slice/user@1000.service/app.slice/libvirtd.service\n";
    assert!(!host(session, "sys/fs/cgroup/user.slice/cpu.weight"));
    assert!(host(session, "sys/fs/cgroup/system.slice/cpu.weight"), "the controller is not handed down");
    assert!(!host("5:cpu,cpuacct:/user.slice\n0::/user.slice\n", "none"));
    assert!(host("5:cpu,cpuacct:/\n0::/user.slice\n", "none"));
}

#[test]
fn nice_is_a_knob_only_where_it_can_be_lowered_again() {
    let host = |autogroups: &str, capabilities: &str, limit: &str| {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("sys/kernel/sched_autogroup_enabled", autogroups.to_owned()),
            ("self/status", format!("Name:\ttrimtabd\nCapEff:\t{capabilities}\n")),
            ("self/limits", format!("Max nice priority         {limit}                    {limit}\n")),
        ] {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        can_be_lowered(dir.path())
    };
    assert!(!host("0\n", "0000000000000000", "0"));
    assert!(!host("0\n", "0000000000000000", "19"));
    assert!(host("0\n", "0000000000000000", "20"));
    assert!(host("0\n", "0000000000800000", "0"));
    assert!(host("1\n", "0000000000000000", "0"));
    assert!(!can_be_lowered(Path::new("/nonexistent")));
}
