//! The sentinel values that libvirt, the kernel and systemd use for "unlimited", "unset" and "unknown".
//!
//! They are turned into `None` here, so that no other module has to know them.

/// libvirt's `VIR_CGROUP_CPU_QUOTA_MAX` (src/util/vircgroup.h, from the kernel's `MAX_BW`). libvirt reports it when `cpu.max` is `max` on
/// cgroup v2; on v1 it is an unreachable limit. -1 also means unlimited.
const CPU_QUOTA_MAX: i64 = 17_592_186_044_415;
/// libvirt's `VIR_CGROUP_CPU_PERIOD_MAX`, in multiples of the 100 ms to which the quota knob is scaled.
const CPU_PERIODS_MAX: i64 = 10;

/// Interprets a CPU quota in microseconds per period, from libvirt or `cpu.cfs_quota_us`.
pub(crate) fn cpu_quota(us: i64) -> Option<i64> {
    (1..CPU_QUOTA_MAX).contains(&us).then_some(us)
}

/// Interprets a quota saved in a guest's metadata, in microseconds per 100 ms. Earlier versions mistook [`CPU_QUOTA_MAX`] for a real limit
/// and saved it scaled.
pub(crate) fn cpu_quota_held(us: i64) -> Option<i64> {
    cpu_quota(us).filter(|us| *us < CPU_QUOTA_MAX / CPU_PERIODS_MAX)
}

/// Whether `cpu.cfs_quota_us` (control groups v1; -1 is none) or `cpu.max` (v2; `max` is none) has a limit.
pub(crate) fn has_cpu_limit(text: &str) -> bool {
    let first = text.split_ascii_whitespace().next().and_then(|first| first.parse().ok());
    first.and_then(cpu_quota).is_some()
}

/// Parses a sysfs number such as `numa_node`, which is -1 if the firmware does not provide it.
pub(crate) fn sysfs_number(text: &str) -> Option<u32> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_is_none_in_every_language() {
        assert_eq!([-1, 0, CPU_QUOTA_MAX, i64::MAX / 1000].map(cpu_quota), [None; 4]);
        assert_eq!((cpu_quota(50_000), cpu_quota_held(CPU_QUOTA_MAX / 10)), (Some(50_000), None));
        assert!(has_cpu_limit("50000 100000\n") && has_cpu_limit("50000\n"));
        assert!(!has_cpu_limit("max 100000\n") && !has_cpu_limit("-1\n"));
        assert_eq!((sysfs_number("0"), sysfs_number("-1")), (Some(0), None));
    }
}
