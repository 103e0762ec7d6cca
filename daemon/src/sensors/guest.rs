//! Finds and samples the host threads of one guest.
//!
//! The link count of `/proc/PID/task` is 2 plus the number of threads, so one `fstat` per tick detects new and exited threads. A failed
//! read and a periodic rescan catch replaced ones. `schedstat` is read at every tick. `stat` costs four times as much, so it is only read
//! if the thread has run since, and, without delay accounting, only every few ticks. A vCPU of KVM needs it at every tick, for its guest time.

use super::Context;
use super::files::{self, Budget, RelPath};
use super::parse::{self, RoleByName};
use super::perf::PerfSensor;
use super::thread::Thread;
use rustix::fs::{Dir, OFlags, fstat};
use rustix::io::Errno;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use trimtab_tuner::sample::{ThreadRole, ThreadSample};

/// Ticks between unconditional rescans, which catch threads that were replaced without changing the count.
const RESCAN_TICKS: u64 = 60;
/// Ages of the guest, in ticks, at which thread names are reread: a thread starts with its parent's name and renames itself later.
const RENAME_AGES: [u64; 3] = [1, 3, 10];

/// One guest's threads.
#[derive(Debug)]
pub(super) struct GuestSensor {
    pid: i32,
    task: OwnedFd,
    threads: Vec<Thread>,
    /// Link count of the task directory at the last scan.
    links: libc::nlink_t,
    age: u64,
    scanned_at: u64,
    /// A thread has exited since the last scan.
    lost: bool,
    /// Whether to read per-thread I/O counters.
    with_io: bool,
    /// Whether we may read `/proc/PID/io`.
    io_readable: bool,
    /// Whether any block I/O delay has been seen. The kernel only accounts it for threads started after task_delayacct was enabled.
    has_delays: bool,
}

impl GuestSensor {
    /// Opens `/proc/PID/task` and finds the threads.
    ///
    /// # Errors
    /// The system's error: no such process, or out of file descriptors.
    pub(super) fn open(proc_root: &Path, pid: i32) -> Result<Self, Errno> {
        let task = files::open(&proc_root.join(format!("{pid}/task")), OFlags::DIRECTORY)?;
        let links = fstat(&task)?.st_nlink;
        let io_readable = files::read_once(&task, &RelPath::of(pid, "io"), &mut [0; 512]).is_ok();
        let mut guest = Self {
            pid,
            task,
            threads: Vec::new(),
            links,
            age: 0,
            scanned_at: 0,
            lost: false,
            with_io: false,
            io_readable,
            has_delays: false,
        };
        guest.scan()?;
        if guest.threads.is_empty() { Err(Errno::SRCH) } else { Ok(guest) }
    }

    /// One reading of all threads in ascending order of id; `None` once the process has ended. `proc_dir` is `/proc`.
    pub(super) fn sample(
        &mut self,
        proc_dir: BorrowedFd<'_>,
        context: &Context,
        perf: &mut PerfSensor,
        budget: &mut Budget,
    ) -> Option<Vec<ThreadSample>> {
        let links = fstat(&self.task).ok()?.st_nlink;
        // 2 means no threads. Less means that the file system does not count links, which forces a scan.
        if links == 2 {
            return None;
        }
        let due = self.age - self.scanned_at >= RESCAN_TICKS || RENAME_AGES.contains(&self.age);
        if links < 2 || links != self.links || self.lost || due {
            self.scan().ok()?;
            self.links = links;
        }
        self.age += 1;
        let mut samples = Vec::with_capacity(self.threads.len());
        let task = self.task.as_fd();
        let is_kvm = self.threads.iter().any(Thread::has_guest_time);
        self.threads.retain_mut(|thread| {
            let dir = if thread.is_kernel_thread { proc_dir } else { task };
            let sample = thread.sample(dir, self.with_io, is_kvm, context, perf, budget);
            self.lost |= sample.is_none();
            let lives = sample.is_some();
            samples.extend(sample);
            lives
        });
        self.has_delays |= samples.iter().any(|sample| sample.blkio_ns.is_some_and(|ns| ns > 0));
        if !self.has_delays {
            samples.iter_mut().for_each(|sample| sample.blkio_ns = None);
        }
        (!samples.is_empty()).then_some(samples)
    }

    /// Enables or disables per-thread I/O counters.
    pub(super) fn set_with_io(&mut self, wanted: bool) {
        self.with_io = wanted && self.io_readable;
    }

    /// Whether I/O counters are unreadable.
    pub(super) fn io_is_denied(&self) -> bool {
        !self.io_readable
    }

    /// Whether no block I/O delay has been seen yet.
    pub(super) fn lacks_delays(&self) -> bool {
        !self.has_delays
    }

    /// Number of open file descriptors.
    pub(super) fn descriptors(&self) -> usize {
        1 + self.threads.iter().map(Thread::descriptors).sum::<usize>()
    }

    /// Number of threads whose files are reopened for each read because the descriptor budget is exhausted.
    pub(super) fn reopened(&self) -> usize {
        self.threads.iter().filter(|thread| thread.is_reopened()).count()
    }

    /// Whether `tid` is one of its threads (which a vhost worker names as its owner).
    pub(super) fn owns(&self, tid: i32) -> bool {
        tid == self.pid || self.position(tid).is_ok()
    }

    /// Adds a vhost kernel thread to the guest, unless it is already known.
    pub(super) fn adopt_vhost(&mut self, tid: i32) {
        if let Err(at) = self.position(tid) {
            let mut thread = Thread::new(self.pid, tid, ThreadRole::Vhost, true);
            thread.count_events();
            self.threads.insert(at, thread);
        }
    }

    fn position(&self, tid: i32) -> Result<usize, usize> {
        self.threads.binary_search_by_key(&tid, |thread| thread.tid)
    }

    /// Rescans the task directory: drops exited threads, adds new ones and retries unidentified ones.
    fn scan(&mut self) -> Result<(), Errno> {
        let mut tids = Vec::with_capacity(self.threads.len() + 4);
        for entry in Dir::read_from(&self.task)? {
            let entry = entry?;
            let tid = parse::whole_number(entry.file_name().to_bytes());
            tids.extend(tid.and_then(|tid| i32::try_from(tid).ok()));
        }
        tids.sort_unstable();
        self.threads.retain(|thread| thread.is_kernel_thread || tids.binary_search(&thread.tid).is_ok());
        for tid in tids {
            let (at, role) = match self.position(tid) {
                // The role is settled, or this is the main thread.
                Ok(at) if self.threads[at].role != ThreadRole::Emulator || tid == self.pid => continue,
                Ok(at) => (at, self.role(tid)),
                Err(at) => {
                    self.threads.insert(at, Thread::new(self.pid, tid, ThreadRole::Emulator, false));
                    (at, self.role(tid))
                }
            };
            let thread = &mut self.threads[at];
            thread.role = role.0;
            if role.1 || tid == self.pid {
                thread.count_events();
            }
        }
        self.roles_from_groups();
        self.roles_from_guest_time();
        self.scanned_at = self.age;
        self.lost = false;
        Ok(())
    }

    /// The thread's role, and whether it is long-lived. A pool worker gets the role of the cgroup that it inherited, because pinning an
    /// IOThread moves that whole group.
    fn role(&self, tid: i32) -> (ThreadRole, bool) {
        let mut buf = [0; 64];
        let comm = files::read_once(&self.task, &RelPath::of(tid, "comm"), &mut buf).unwrap_or_default();
        match parse::comm_role(comm) {
            RoleByName::Known(role) => (role, true),
            RoleByName::Worker => (self.group_role(tid).unwrap_or(ThreadRole::Emulator), false),
            RoleByName::Unknown => (ThreadRole::Emulator, false),
        }
    }

    /// Identifies threads by their libvirt cgroups when qemu does not name them (no `debug-threads=on`).
    fn roles_from_groups(&mut self) {
        if self.threads.iter().any(|thread| matches!(thread.role, ThreadRole::Vcpu(_))) {
            return;
        }
        for at in 0..self.threads.len() {
            let thread = &self.threads[at];
            if thread.role == ThreadRole::Emulator
                && !thread.is_kernel_thread
                && let Some(role) = self.group_role(thread.tid)
            {
                self.threads[at].role = role;
                if role != ThreadRole::Emulator {
                    self.threads[at].count_events();
                }
            }
        }
    }

    /// Finds the vCPUs of a qemu that has neither names nor cgroups for them, as under Incus: only they have time in guest mode.
    fn roles_from_guest_time(&mut self) {
        if self.threads.iter().any(|thread| !thread.role.is_service()) {
            return;
        }
        let has_run_guest = |thread: &&mut Thread| {
            let mut buf = [0; 1024];
            let stat = files::read_once(&self.task, &RelPath::of(thread.tid, "stat"), &mut buf);
            stat.ok().and_then(parse::stat).is_some_and(|it| it.guest_ticks > Some(0))
        };
        for (n, thread) in (0..).zip(self.threads.iter_mut().filter(has_run_guest)) {
            thread.role = ThreadRole::Vcpu(n);
        }
    }

    fn group_role(&self, tid: i32) -> Option<ThreadRole> {
        let mut buf = [0; 4096];
        files::read_once(&self.task, &RelPath::of(tid, "cgroup"), &mut buf).ok().and_then(parse::group_role)
    }
}
