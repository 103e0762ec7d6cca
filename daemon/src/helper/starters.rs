//! Finds the guests that Proxmox and Incus have started, by cgroups that only root can put a process into.

use super::group::ROOT;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// `None` for a file or a process that does not exist.
pub(super) fn unless_absent<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(error)
            if error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ESRCH) =>
        {
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// The program that has started a guest without libvirt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Starter {
    /// With the guest's number. It has a scope for each guest (`vm_start_nolock` in QemuServer.pm).
    Proxmox(u32),
    /// Its guests stay in the cgroup of its service.
    Incus,
}

/// Those guests by the pids of their qemus.
///
/// # Errors
/// A cgroup exists and cannot be read, so there may be guests.
pub fn guests_without_libvirt() -> io::Result<BTreeMap<i32, Starter>> {
    find(Path::new(ROOT), Path::new("/proc"))
}

fn find(cgroups: &Path, proc_root: &Path) -> io::Result<BTreeMap<i32, Starter>> {
    let mut guests = BTreeMap::new();
    // systemd's tree under cgroup v2, and under v1.
    for tree in [cgroups.to_owned(), cgroups.join("systemd")] {
        let mut groups = vec![(tree.join("system.slice/incus.service"), Starter::Incus)];
        for entry in unless_absent(std::fs::read_dir(tree.join("qemu.slice")))?.into_iter().flatten() {
            let dir = entry?.path();
            let number = dir.file_name().and_then(|name| name.to_str()?.strip_suffix(".scope")?.parse().ok());
            groups.extend(number.map(|number| (dir, Starter::Proxmox(number))));
        }
        for (dir, starter) in groups {
            let members =
                unless_absent(std::fs::read_to_string(dir.join("cgroup.procs")))?.unwrap_or_default();
            let pids = members.lines().filter_map(|pid| pid.parse().ok());
            guests.extend(pids.filter(|pid| is_guest(proc_root, *pid)).map(|pid| (pid, starter)));
        }
    }
    Ok(guests)
}

/// The groups also hold swtpm, virtiofsd, a qemu that Incus probes, and for a moment the parent that `-daemonize` ends. That one has no
/// vCPU, and so at most a second thread, for RCU.
fn is_guest(proc_root: &Path, pid: i32) -> bool {
    let read = |file: &str| std::fs::read(proc_root.join(format!("{pid}/{file}"))).unwrap_or_default();
    let line = String::from_utf8_lossy(&read("cmdline")).into_owned();
    let program = line.split('\0').next().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
    (program == "kvm" || program.starts_with("qemu-system-"))
        && line.contains("\0-daemonize\0")
        && std::fs::read_dir(proc_root.join(format!("{pid}/task"))).is_ok_and(|threads| threads.count() > 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_running_qemus_of_their_cgroups_are_guests() {
        let root = tempfile::tempdir().unwrap();
        let put = |file: String, text: &str| {
            std::fs::create_dir_all(root.path().join(&file).parent().unwrap()).unwrap();
            std::fs::write(root.path().join(file), text).unwrap();
        };
        for (pid, line, threads) in [
            (10, "/usr/bin/kvm -id 100 -daemonize -m 64", 4),
            (11, "/usr/bin/kvm -id 100 -daemonize -m 64", 2),
            (12, "swtpm socket -daemonize x", 4),
            (20, "/usr/bin/qemu-system-x86_64 -S -name web -daemonize -cpu host", 4),
            (21, "/usr/bin/qemu-system-x86_64 -S -nographic -machine q35", 4),
            (30, "/usr/bin/kvm -id 101 -daemonize -m 64", 4),
        ] {
            put(format!("proc/{pid}/cmdline"), &line.replace(' ', "\0"));
            (0..threads).for_each(|tid| put(format!("proc/{pid}/task/{tid}"), ""));
        }
        put("cgroup/qemu.slice/100.scope/cgroup.procs".to_owned(), "11\n10\n12\n99\n");
        put("cgroup/systemd/system.slice/incus.service/cgroup.procs".to_owned(), "20\n21\n");
        put("cgroup/user.slice/qemu.slice/101.scope/cgroup.procs".to_owned(), "30\n");
        let found = || find(&root.path().join("cgroup"), &root.path().join("proc"));
        assert_eq!(found().unwrap(), [(10, Starter::Proxmox(100)), (20, Starter::Incus)].into());
        put("cgroup/qemu.slice/102.scope/cgroup.procs/unreadable".to_owned(), "");
        assert!(found().is_err());
    }
}
