//! The words, numbers and lists that the kernel's text files are made of, and `meminfo`.
//!
//! Malformed input yields `None` or a skipped line, never a panic; fuzz/ checks that.

use trimtab_base::topology::CpuSet;

/// Splits leading decimal digits off; `None` without any or if they overflow.
#[inline]
pub fn number(text: &[u8]) -> Option<(u64, &[u8])> {
    let digits = text.iter().take_while(|b| b.is_ascii_digit()).count();
    let mut value = 0u64;
    for digit in &text[..digits] {
        value = value.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
    }
    (digits > 0).then_some((value, &text[digits..]))
}

/// The text as one whole decimal number, spaces around it allowed.
#[inline]
pub fn whole_number(text: &[u8]) -> Option<u64> {
    let (value, rest) = number(text.trim_ascii())?;
    rest.is_empty().then_some(value)
}

/// Non-empty fields between spaces, tabs and line ends.
#[inline]
pub fn fields(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty())
}

/// Lines without their end.
#[inline]
pub fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|&byte| byte == b'\n')
}

/// Parses a kernel CPU list. `None` if it is invalid or empty, as in a cpuset that was never set.
pub fn cpu_list(text: &[u8]) -> Option<CpuSet> {
    let set: CpuSet = std::str::from_utf8(text).ok()?.parse().ok()?;
    (!set.is_empty()).then_some(set)
}

/// Memory of the host or of a NUMA node, KiB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemInfo {
    /// `MemTotal`.
    pub total_kib: Option<u64>,
    /// `MemFree`.
    pub free_kib: Option<u64>,
    /// `MemAvailable` (not in a node's file).
    pub available_kib: Option<u64>,
    /// `Hugetlb`: huge pages, used or not (not in a node's file).
    pub huge_kib: Option<u64>,
    /// `SwapTotal` (not in a node's file).
    pub swap_kib: Option<u64>,
    /// `SwapFree` (not in a node's file).
    pub swap_free_kib: Option<u64>,
}

/// Parses `/proc/meminfo` or `/sys/devices/system/node/nodeN/meminfo` (whose lines begin with `Node N `).
pub fn mem_info(text: &[u8]) -> MemInfo {
    let mut info = MemInfo::default();
    for line in lines(text) {
        let mut words = fields(line).skip_while(|word| !word.ends_with(b":"));
        let (Some(key), Some(value)) = (words.next(), words.next()) else { continue };
        let slot = match key {
            b"MemTotal:" => &mut info.total_kib,
            b"MemFree:" => &mut info.free_kib,
            b"MemAvailable:" => &mut info.available_kib,
            b"Hugetlb:" => &mut info.huge_kib,
            b"SwapTotal:" => &mut info.swap_kib,
            b"SwapFree:" => &mut info.swap_free_kib,
            _ => continue,
        };
        if words.next() == Some(b"kB") {
            *slot = whole_number(value);
        }
    }
    info
}

impl MemInfo {
    /// With the reclaimable part of the ZFS ARC as available, which `MemAvailable` leaves out. `arc_stats` is the text of [`ARC_STATS`].
    #[must_use]
    pub fn with_arc(self, arc_stats: Option<&[u8]>) -> Self {
        let cache_kib = arc_stats.and_then(arc_reclaimable).unwrap_or(0) / 1024;
        Self { available_kib: self.available_kib.map(|kib| kib.saturating_add(cache_kib)), ..self }
    }
}

/// The statistics of ZFS, below /proc.
pub const ARC_STATS: &str = "spl/kstat/zfs/arcstats";

/// Reclaimable bytes of the ZFS ARC: `size` minus `c_min` in `arcstats`, whose lines are `NAME TYPE VALUE`.
fn arc_reclaimable(text: &[u8]) -> Option<u64> {
    let value = |name: &[u8]| {
        let mut of_line = lines(text).map(fields).filter_map(|mut words| {
            (words.next()? == name).then(|| words.nth(1).and_then(whole_number)).flatten()
        });
        of_line.next()
    };
    Some(value(b"size")?.saturating_sub(value(b"c_min")?))
}
