//! `/proc/stat`, `/proc/cpuinfo`, pressure files.

use super::{fields, lines, number, whole_number};
use trimtab_cluster::summary::hash;
use trimtab_tuner::sample::{CpuTimes, Psi};

/// Calls `each` for every valid `cpuN` line of `/proc/stat`, with times in ns. Returns whether the text continues after those lines, which
/// shows that the buffer was large enough.
pub fn host_stat(text: &[u8], tick_ns: u64, mut each: impl FnMut(u32, CpuTimes)) -> bool {
    for line in lines(text) {
        let Some(rest) = line.strip_prefix(b"cpu") else { return !line.is_empty() };
        if let Some((cpu, times)) = cpu_line(rest, tick_ns) {
            each(cpu, times);
        }
    }
    false
}

/// Parses a line after its `cpu` prefix; `None` for the totals.
fn cpu_line(rest: &[u8], tick_ns: u64) -> Option<(u32, CpuTimes)> {
    let (cpu, rest) = number(rest)?;
    let mut ns = [0u64; 8];
    let mut values = fields(rest);
    for slot in &mut ns {
        *slot = whole_number(values.next()?)?.checked_mul(tick_ns)?;
    }
    let [user, nice, system_ns, idle_ns, iowait_ns, irq, softirq, steal_ns] = ns;
    let times = CpuTimes {
        user_ns: user.checked_add(nice)?,
        system_ns,
        idle_ns,
        iowait_ns,
        irq_ns: irq.checked_add(softirq)?,
        steal_ns,
    };
    Some((u32::try_from(cpu).ok()?, times))
}

/// Hashes the first CPU's vendor and model in `/proc/cpuinfo`; guests can migrate between hosts with equal hashes. Flags are left out
/// because their names vary between kernels.
pub fn cpu_model(text: &[u8]) -> u32 {
    let kind: [&[u8]; 5] = [b"vendor_id", b"cpu family", b"model\t", b"CPU implementer", b"CPU part"];
    let first = lines(text).take_while(|line| !line.is_empty());
    let named = first.filter(|line| kind.iter().any(|name| line.starts_with(name)));
    hash(named.flatten().copied())
}

/// Parses a pressure file; `None` without a `some` line (pressure accounting switched off reads as an error or empty).
pub fn psi(text: &[u8]) -> Option<Psi> {
    let total = |line: &[u8]| fields(line).find_map(|field| whole_number(field.strip_prefix(b"total=")?));
    let mut some_us = None;
    let mut full_us = None;
    for line in lines(text) {
        if line.starts_with(b"some ") {
            some_us = total(line);
        } else if line.starts_with(b"full ") {
            full_us = total(line);
        }
    }
    Some(Psi { some_us: some_us?, full_us })
}
