//! The processes and threads that the helper may touch.
//!
//! An open directory of /proc stays bound to its process or thread, even if the number is used again. So a thread is always found through
//! the directory of its guest, and that was opened before the process was checked.

use super::group::{self, CpuGroup};
use super::memory::MemoryGroup;
use super::starters::{guests_without_libvirt, unless_absent};
use super::wire::Setting;
use rustix::fs::{Access, AtFlags, CWD, Dir, Mode, OFlags, accessat, openat};
use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, PidfdGetfdFlags, getpriority_process, pidfd_getfd, pidfd_open, setpriority_process,
};
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use trimtab_base::topology::CpuSet;

fn open_dir(parent: impl AsFd, path: &str) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    openat(parent, path, flags, Mode::empty()).map_err(|errno| match errno {
        Errno::NOENT => io::Error::from_raw_os_error(libc::ESRCH),
        other => other.into(),
    })
}

/// The text of a file; empty once its process or thread has ended.
fn read(dir: &OwnedFd, name: &str) -> String {
    let mut bytes = Vec::new();
    if let Ok(file) = openat(dir, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()) {
        drop(File::from(file).read_to_end(&mut bytes));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn exists(dir: &OwnedFd) -> bool {
    accessat(dir, "stat", Access::EXISTS, AtFlags::empty()).is_ok()
}

/// The guests that have been found. By default, every process is one.
#[derive(Debug, Default)]
pub(super) struct Guests {
    pid_dir: Option<PathBuf>,
    known: BTreeMap<i32, Arc<Guest>>,
}

impl Guests {
    /// Those that libvirt's pid files name, and those of Proxmox and Incus.
    pub(super) fn of_libvirt(pid_dir: &Path) -> Self {
        Self { pid_dir: Some(pid_dir.to_owned()), known: BTreeMap::new() }
    }

    /// A pid file may be stale, and libvirt keeps its own among them. So the process must also have been started as a guest.
    ///
    /// # Errors
    /// The directory or a pid file exists and cannot be read, so there may be guests.
    pub(super) fn find(pid_dir: &Path) -> io::Result<BTreeMap<i32, Arc<Guest>>> {
        let guest = |pid: Vec<u8>| {
            let guest = Guest::open(str::from_utf8(&pid).ok()?.trim().parse().ok()?).ok()?;
            read(&guest.dir, "cmdline").contains("\0-name\0guest=").then(|| (guest.pid, Arc::new(guest)))
        };
        let mut guests = BTreeMap::new();
        for entry in unless_absent(std::fs::read_dir(pid_dir))?.into_iter().flatten() {
            let file = entry?.path();
            if file.extension().is_some_and(|extension| extension == "pid") {
                guests.extend(unless_absent(std::fs::read(file))?.and_then(guest));
            }
        }
        // They are listed again once they are open, so that no number can have gone to another process in between.
        let opened: Vec<_> =
            guests_without_libvirt()?.into_keys().filter_map(|pid| Guest::open(pid).ok()).collect();
        let still = guests_without_libvirt()?;
        let others = opened.into_iter().filter(|guest| still.contains_key(&guest.pid));
        guests.extend(others.map(|guest| (guest.pid, Arc::new(guest))));
        Ok(guests)
    }

    pub(super) fn get(&mut self, pid: i32) -> io::Result<Arc<Guest>> {
        let Some(pid_dir) = &self.pid_dir else { return Guest::open(pid).map(Arc::new) };
        if !self.known.get(&pid).is_some_and(|guest| exists(&guest.dir)) {
            self.known = Self::find(pid_dir)?;
        }
        let no_guest = || io::Error::new(io::ErrorKind::NotFound, format!("process {pid} is no guest"));
        self.known.get(&pid).cloned().ok_or_else(no_guest)
    }
}

/// A qemu process.
#[derive(Debug)]
pub(super) struct Guest {
    pub(super) pid: i32,
    dir: OwnedFd,
}

impl Guest {
    fn open(pid: i32) -> io::Result<Self> {
        Ok(Self { pid, dir: open_dir(CWD, &format!("/proc/{pid}"))? })
    }

    pub(super) fn thread(&self, tid: i32) -> io::Result<Thread> {
        Ok(Thread { tid, dir: open_dir(&self.dir, &format!("task/{tid}"))? })
    }

    /// Its threads, the oldest first.
    pub(super) fn threads(&self) -> impl Iterator<Item = Thread> {
        let entries = open_dir(&self.dir, "task").ok().and_then(|dir| Dir::new(dir).ok());
        let entries = entries.into_iter().flatten().map_while(Result::ok);
        entries.filter_map(|entry| self.thread(entry.file_name().to_str().ok()?.parse().ok()?).ok())
    }

    /// The threads of its vCPUs. A thread that a vCPU has just started still has the name of that vCPU.
    pub(super) fn vcpus(&self) -> Vec<Thread> {
        let mut names = BTreeSet::new();
        let is_vcpu = |thread: &Thread| {
            let name = read(&thread.dir, "comm");
            name.starts_with("CPU ") && names.insert(name)
        };
        self.threads().filter(is_vcpu).collect()
    }

    pub(super) fn set(&self, setting: &Setting) -> io::Result<()> {
        let group = || CpuGroup::of(&read(&self.dir, "cgroup")).ok_or_else(group::none);
        let memory = || MemoryGroup::of(&read(&self.dir, "cgroup")).ok_or_else(group::none);
        match setting {
            Setting::Protection(kib) => memory()?.protect(*kib),
            Setting::Offload(kib) => memory()?.offload(*kib),
            Setting::Shares(shares) => group()?.set_shares(*shares),
            Setting::Quota(us) => group()?.set_quota(*us),
            Setting::Nice { from, to } => {
                let renice = |tid| match getpriority_process(Pid::from_raw(tid))? {
                    nice if nice == *from => Ok(setpriority_process(Pid::from_raw(tid), *to)?),
                    _ => Ok(()),
                };
                // The daemon does not read the main thread, so that must never be the only one that is nicer.
                let mut threads: Vec<Thread> = self.threads().collect();
                if to > from {
                    threads.reverse();
                }
                threads.iter().try_for_each(|thread| thread.change(renice))
            }
            Setting::Pin(vcpu, cpus) => {
                let mut mask = rustix::thread::CpuSet::new();
                let cpus = cpus.iter().map(|cpu| *cpu as usize);
                cpus.filter(|cpu| *cpu < rustix::thread::CpuSet::MAX_CPU).for_each(|cpu| mask.set(cpu));
                let is_it = |thread: &Thread| read(&thread.dir, "comm").starts_with(&format!("CPU {vcpu}/"));
                let thread =
                    self.threads().find(is_it).ok_or_else(|| io::Error::other("it has no such vCPU"))?;
                thread.change(|tid| Ok(sched_setaffinity(Pid::from_raw(tid), &mask)?))
            }
        }
    }

    /// Its `/proc/PID/maps`.
    pub(super) fn maps(&self) -> String {
        read(&self.dir, "maps")
    }

    /// The numbers of the descriptors whose `fdinfo` has this key, each with its value.
    pub(super) fn descriptors(&self, key: &str) -> impl Iterator<Item = (RawFd, String)> {
        let dir = open_dir(&self.dir, "fdinfo").ok();
        let entries = dir.as_ref().and_then(|dir| Dir::read_from(dir).ok());
        entries.into_iter().flatten().map_while(Result::ok).filter_map(move |entry| {
            let number = entry.file_name().to_str().ok()?;
            let text = read(dir.as_ref()?, number);
            let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(":\t"))?;
            Some((number.parse().ok()?, value.to_owned()))
        })
    }

    /// The kernel names a tap device in the `fdinfo` of each of its queues (`tun_chr_show_fdinfo`).
    pub(super) fn taps(&self) -> Vec<String> {
        let names = self.descriptors("iff").map(|(_, name)| name).filter(|name| !name.is_empty());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The kernel's tables of the TCP sockets in its network namespace.
    pub(super) fn tcp_sockets(&self) -> String {
        read(&self.dir, "net/tcp") + &read(&self.dir, "net/tcp6")
    }

    /// A copy of one of its descriptors.
    pub(super) fn duplicate(&self, number: RawFd) -> io::Result<OwnedFd> {
        let open = |pid| Ok(pidfd_open(Pid::from_raw(pid).ok_or(Errno::SRCH)?, PidfdFlags::empty())?);
        Ok(pidfd_getfd(self.thread(self.pid)?.open(open)?, number, PidfdGetfdFlags::empty())?)
    }

    /// libvirt sets the affinity of only the main thread, and leaves the other threads of its cgroup to the cpuset. But since Linux 6.2 a
    /// thread that began under a pin keeps that when the cpuset widens (`dup_user_cpus_ptr` in kernel/sched/core.c).
    pub(super) fn follow_main_thread(&self, before: &CpuSet) -> io::Result<()> {
        let main = self.thread(self.pid)?;
        let (group, now) = (read(&main.dir, "cgroup"), main.cpus()?);
        let mask = sched_getaffinity(Pid::from_raw(self.pid))?;
        let stuck = before.and(&now);
        for thread in self.threads() {
            let name = read(&thread.dir, "comm");
            // Any other affinity is the admin's.
            let is_stuck = thread.cpus().is_ok_and(|cpus| cpus != now && (cpus == stuck || cpus == *before));
            let has_own_pin = name.starts_with("CPU ") || name.starts_with("IO iothread");
            if is_stuck && !has_own_pin && read(&thread.dir, "cgroup") == group {
                thread.change(|tid| Ok(sched_setaffinity(Pid::from_raw(tid), &mask)?))?;
            }
        }
        Ok(())
    }
}

/// A thread of a guest.
#[derive(Debug)]
pub(super) struct Thread {
    pub(super) tid: i32,
    dir: OwnedFd,
}

impl Thread {
    pub(super) fn exists(&self) -> bool {
        exists(&self.dir)
    }

    /// Opens something by the thread's number, and keeps it only if the number has been this thread's all the time.
    pub(super) fn open<T>(&self, open: impl FnOnce(i32) -> io::Result<T>) -> io::Result<T> {
        let opened = open(self.tid)?;
        if self.exists() { Ok(opened) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
    }

    /// Changes the thread, unless it has ended. The scheduler's calls take only numbers, so the check can only come just before.
    pub(super) fn change(&self, change: impl FnOnce(i32) -> io::Result<()>) -> io::Result<()> {
        match self.exists().then(|| change(self.tid)) {
            Some(Err(error)) if error.raw_os_error() != Some(libc::ESRCH) => Err(error),
            _ => Ok(()),
        }
    }

    /// The CPUs that it may run on.
    pub(super) fn cpus(&self) -> io::Result<CpuSet> {
        let mask = sched_getaffinity(Pid::from_raw(self.tid))?;
        let all = (0..rustix::thread::CpuSet::MAX_CPU).filter(|cpu| mask.is_set(*cpu));
        Ok(all.filter_map(|cpu| u32::try_from(cpu).ok()).collect())
    }

    /// Whether it runs or waits for a CPU.
    pub(super) fn is_runnable(&self) -> bool {
        read(&self.dir, "stat").rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('R'))
    }

    /// Its run time, where the kernel counts that.
    pub(super) fn run_ns(&self) -> Option<u64> {
        read(&self.dir, "schedstat").split(' ').next()?.parse().ok().filter(|ns| *ns > 0)
    }
}
