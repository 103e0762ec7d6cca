//! Provides pure cgroup v2 on a machine that also mounts v1 hierarchies.
//!
//! A controller is available in v2 only if no v1 hierarchy has it, so those that Trimtab uses are unmounted while the
//! command runs. If any has child groups, it is in use and nothing is changed. Others (memory, devices) stay mounted
//! but hidden from the command.

use crate::cmd;
use anyhow::{Context, Result, bail};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

const ROOT: &str = "/sys/fs/cgroup";
/// The controllers that Trimtab, libvirt or systemd use, as (v1 name, v2 name).
const CONTROLLERS: [(&str, &str); 5] =
    [("cpu", "cpu"), ("cpuacct", "cpu"), ("cpuset", "cpuset"), ("blkio", "io"), ("pids", "pids")];
/// Retry limit. Controllers move between v1 and v2 asynchronously, and deleted groups release them late.
const TRIES: u32 = 100;
/// The same for mounting again. A loop device keeps the groups that have used it for a minute (`LOOP_IDLE_WORKER_TIMEOUT` in
/// drivers/block/loop.c).
const MOUNT_TRIES: u32 = 1500;
const EVERY: Duration = Duration::from_millis(100);
/// How often the hierarchies are unmounted before giving up. Together the tries outlast that minute, which may follow a test on v1.
const UNMOUNTS: u32 = 15;

/// The unmounted v1 hierarchies, to be remounted later.
#[derive(Debug)]
pub(super) struct Taken {
    /// Mount points with their controllers.
    hierarchies: Vec<(PathBuf, String)>,
    /// The mount point of cgroup v2.
    v2: PathBuf,
}

/// Unmounts the v1 hierarchies. Does nothing on a pure v2 system.
///
/// A hierarchy outlives its unmount if a deleted group has not been freed yet (`cgroup_kill_sb` in kernel/cgroup/cgroup.c).
/// Only another mount and unmount ends it then.
pub(super) fn take() -> Result<Taken> {
    for _ in 0..UNMOUNTS {
        let taken = unmount()?;
        if taken.has_arrived() {
            return Ok(taken);
        }
        taken.put_back()?;
    }
    bail!(
        "cgroup v2 did not get the controllers of v1: another mount namespace still has them mounted (see `lsns -t mnt`)"
    )
}

fn unmount() -> Result<Taken> {
    let mounts = fs::read_to_string("/proc/self/mounts").context("cannot read /proc/self/mounts")?;
    let Some((v2, v1)) = hierarchies(&mounts) else { bail!("no cgroup v2 is mounted below {ROOT}") };
    for (at, _) in &v1 {
        let mut entries = fs::read_dir(at).with_context(|| format!("cannot list {}", at.display()))?;
        if entries.any(|entry| entry.is_ok_and(|entry| entry.path().is_dir())) {
            bail!("{} has groups, so somebody uses cgroup v1 here: nothing was changed", at.display());
        }
    }
    let mut taken = Taken { hierarchies: Vec::new(), v2 };
    for (at, controllers) in v1 {
        let unmounted = cmd::output(Command::new("umount").arg(&at));
        if let Err(error) = unmounted {
            taken.put_back()?;
            return Err(error);
        }
        taken.hierarchies.push((at, controllers));
    }
    Ok(taken)
}

/// Finds the v2 mount point, and each v1 mount that has one of [`CONTROLLERS`], with its full controller list.
fn hierarchies(mounts: &str) -> Option<(PathBuf, Vec<(PathBuf, String)>)> {
    let below = mounts.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split(' ').collect();
        let &[_, at, kind, options, ..] = fields.as_slice() else { return None };
        at.starts_with(ROOT).then_some((at, kind, options))
    });
    let (mut v2, mut v1) = (None, Vec::new());
    for (at, kind, options) in below {
        let wanted = |option: &&str| CONTROLLERS.iter().any(|(name, _)| name == option);
        match kind {
            "cgroup2" => v2 = Some(PathBuf::from(at)),
            "cgroup" if options.split(',').any(|option| wanted(&option)) => {
                let controllers: Vec<&str> = options.split(',').filter(wanted).collect();
                v1.push((PathBuf::from(at), controllers.join(",")));
            }
            _ => {}
        }
    }
    Some((v2?, v1))
}

/// A wrapper command that runs its arguments with only cgroup v2 at /sys/fs/cgroup.
pub(super) fn command() -> Command {
    let mut command = Command::new("unshare");
    let script = "umount -R /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec \"$@\"";
    command.args(["--mount", "sh", "-c", script, "sh"]);
    command
}

impl Taken {
    /// Wait until v2 has the controllers: the kernel hands them over some time after the unmount.
    fn has_arrived(&self) -> bool {
        let taken =
            |name: &str| self.hierarchies.iter().any(|(_, all)| all.split(',').any(|one| one == name));
        (0..TRIES).any(|_| {
            let have = fs::read_to_string(self.v2.join("cgroup.controllers")).unwrap_or_default();
            let has = |name: &str| have.split_whitespace().any(|one| one == name);
            let done = CONTROLLERS.iter().all(|(name, in_v2)| !taken(name) || has(in_v2));
            if !done {
                sleep(EVERY);
            }
            done
        })
    }

    /// Remounts the v1 hierarchies.
    pub(super) fn put_back(self) -> Result<()> {
        // After long tests, deleted groups can keep their controllers until the file systems are synced.
        if !self.hierarchies.is_empty() {
            drop(cmd::capture(&mut Command::new("sync")));
        }
        let left: Vec<String> = self
            .hierarchies
            .iter()
            .filter(|(at, controllers)| !mount(at, controllers, &self.v2))
            .map(|(at, _)| at.display().to_string())
            .collect();
        if left.is_empty() {
            return Ok(());
        }
        bail!("not mounted again, because groups of cgroup v2 still use them: {}", left.join(", "))
    }
}

fn mount(at: &Path, controllers: &str, v2: &Path) -> bool {
    (0..MOUNT_TRIES).any(|_| {
        for (name, in_v2) in CONTROLLERS {
            if controllers.split(',').any(|one| one == name) {
                // Fails if a child group still uses the controller, or if it is already disabled.
                let _ = fs::write(v2.join("cgroup.subtree_control"), format!("-{in_v2}"));
            }
        }
        let mut mount = Command::new("mount");
        mount.args(["-t", "cgroup", "-o", controllers, "cgroup"]).arg(at);
        let done = cmd::capture(&mut mount).is_ok_and(|said| said.ok);
        if !done {
            sleep(EVERY);
        }
        done
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hierarchies_that_trimtab_uses_are_taken() {
        let mounts = "tmpfs /sys/fs/cgroup tmpfs rw,mode=755 0 0\n\
            cgroup2 /sys/fs/cgroup/unified cgroup2 rw,nsdelegate 0 0\n\
            cgroup /sys/fs/cgroup/systemd cgroup rw,xattr,name=systemd 0 0\n\
            cgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,relatime,cpu,cpuacct 0 0\n\
            cgroup /sys/fs/cgroup/memory cgroup rw,relatime,memory 0 0\n";
        let (v2, v1) = hierarchies(mounts).expect("v2 is there");
        assert_eq!(v2, Path::new("/sys/fs/cgroup/unified"));
        assert_eq!(v1, [(PathBuf::from("/sys/fs/cgroup/cpu,cpuacct"), "cpu,cpuacct".to_owned())]);
        let alone = "cgroup2 /sys/fs/cgroup cgroup2 rw 0 0\n";
        assert_eq!(hierarchies(alone), Some((PathBuf::from(ROOT), Vec::new())));
        assert_eq!(hierarchies("proc /proc proc rw 0 0\n"), None);
    }
}
