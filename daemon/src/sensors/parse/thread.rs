//! `/proc/PID/task/TID/{schedstat,stat,io,comm,cgroup}`.

use super::{fields, lines, number, whole_number};
use trimtab_tuner::sample::ThreadRole;

/// `schedstat`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SchedStat {
    /// Time on a CPU, ns.
    pub run_ns: u64,
    /// Time runnable but waiting, ns.
    pub wait_ns: u64,
    /// Times scheduled in.
    pub slices: u64,
}

/// Parses `schedstat`: three numbers.
pub fn sched_stat(text: &[u8]) -> Option<SchedStat> {
    let (run_ns, rest) = number(text)?;
    let (wait_ns, rest) = number(rest.strip_prefix(b" ")?)?;
    let (slices, rest) = number(rest.strip_prefix(b" ")?)?;
    rest.trim_ascii().is_empty().then_some(SchedStat { run_ns, wait_ns, slices })
}

/// The fields of `stat` that are used; times in USER_HZ ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// Field 3 is `R`: running or runnable.
    pub runnable: bool,
    /// Field 14, user time.
    pub utime_ticks: u64,
    /// Field 15, system time.
    pub stime_ticks: u64,
    /// Field 39, CPU last run on.
    pub processor: Option<u32>,
    /// Field 42, time blocked on block I/O; always 0 when delay accounting is off.
    pub blkio_ticks: Option<u64>,
    /// Field 43, time in guest mode. It is part of the user time.
    pub guest_ticks: Option<u64>,
}

/// Parses `stat`. The comm in field 2 may hold spaces and parentheses: fields are counted from the *last* `)`.
pub fn stat(text: &[u8]) -> Option<Stat> {
    let end = text.iter().rposition(|&byte| byte == b')')?;
    // The first field after the comm is number 3.
    let mut rest = fields(&text[end + 1..]);
    let runnable = rest.next()? == b"R";
    let utime_ticks = whole_number(rest.nth(14 - 4)?)?;
    let stime_ticks = whole_number(rest.next()?)?;
    let processor = rest.nth(39 - 16).and_then(whole_number).and_then(|cpu| u32::try_from(cpu).ok());
    let blkio_ticks = rest.nth(42 - 40).and_then(whole_number);
    let guest_ticks = rest.next().and_then(whole_number);
    Some(Stat { runnable, utime_ticks, stime_ticks, processor, blkio_ticks, guest_ticks })
}

/// The scheduler's counts from `sched`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sched {
    /// `se.nr_migrations`.
    pub migrations: Option<u64>,
    /// `nr_switches`.
    pub switches: Option<u64>,
}

/// Parses `sched`, whose lines are a name, a colon and a value (`proc_sched_show_task` in Linux's kernel/sched/debug.c). Before 6.15, the
/// file needs `CONFIG_SCHED_DEBUG`.
pub fn sched(text: &[u8]) -> Sched {
    let value = |name: &[u8]| {
        lines(text).find_map(|line| whole_number(line.strip_prefix(name)?.trim_ascii().strip_prefix(b":")?))
    };
    Sched { migrations: value(b"se.nr_migrations"), switches: value(b"nr_switches") }
}

/// Storage traffic from `io`, bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Io {
    /// `read_bytes`.
    pub read_bytes: Option<u64>,
    /// `write_bytes`.
    pub write_bytes: Option<u64>,
}

/// Parses `io`; lines that it does not know are skipped.
pub fn io(text: &[u8]) -> Io {
    let mut io = Io::default();
    for line in lines(text) {
        if let Some(value) = line.strip_prefix(b"read_bytes:") {
            io.read_bytes = whole_number(value);
        } else if let Some(value) = line.strip_prefix(b"write_bytes:") {
            io.write_bytes = whole_number(value);
        }
    }
    io
}

/// What a thread's name says about its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleByName {
    /// qemu or the kernel uses this name for exactly one role.
    Known(ThreadRole),
    /// A worker of qemu's thread pool. Only its cgroup shows which thread it works for.
    Worker,
    /// Any other name.
    Unknown,
}

/// Reads the role from a comm: "CPU 0/KVM", "CPU 12/TCG", "ALL CPUs/TCG" (one thread for all vCPUs), "IO iothread1",
/// "worker", "vhost-4711".
pub fn comm_role(comm: &[u8]) -> RoleByName {
    let comm = comm.trim_ascii_end();
    if let Some((vcpu, rest)) = comm.strip_prefix(b"CPU ").and_then(number)
        && rest.starts_with(b"/")
    {
        return small(vcpu).map_or(RoleByName::Unknown, |n| RoleByName::Known(ThreadRole::Vcpu(n)));
    }
    if comm.starts_with(b"ALL CPUs/") {
        return RoleByName::Known(ThreadRole::Vcpu(0));
    }
    if let Some(id) = comm.strip_prefix(b"IO iothread").and_then(whole_number) {
        return small(id).map_or(RoleByName::Unknown, |n| RoleByName::Known(ThreadRole::Iothread(n)));
    }
    if vhost_owner(comm).is_some() {
        return RoleByName::Known(ThreadRole::Vhost);
    }
    if comm == b"worker" { RoleByName::Worker } else { RoleByName::Unknown }
}

/// The pid in "vhost-4711": the thread of qemu that owns the vhost device.
pub fn vhost_owner(comm: &[u8]) -> Option<i32> {
    comm.trim_ascii_end()
        .strip_prefix(b"vhost-")
        .and_then(whole_number)
        .and_then(|pid| i32::try_from(pid).ok())
}

/// Reads the role from a thread's `cgroup` file: libvirt puts each thread it knows into `vcpuN`, `iothreadN` or
/// `emulator` below the guest's own group (on v1 only in the cpu, cpuacct and cpuset hierarchies).
pub fn group_role(cgroup: &[u8]) -> Option<ThreadRole> {
    lines(cgroup).find_map(|line| {
        let leaf = &line[line.iter().rposition(|&byte| byte == b'/')? + 1..];
        if leaf == b"emulator" {
            return Some(ThreadRole::Emulator);
        }
        let numbered = |name: &[u8]| leaf.strip_prefix(name).and_then(whole_number).and_then(small);
        numbered(b"vcpu").map(ThreadRole::Vcpu).or_else(|| numbered(b"iothread").map(ThreadRole::Iothread))
    })
}

/// Accepts only plausible vCPU and IOThread numbers.
fn small(n: u64) -> Option<u32> {
    u32::try_from(n).ok().filter(|&n| n <= 65_535)
}
