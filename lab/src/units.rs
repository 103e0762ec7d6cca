//! Units as people and programs write them, and their conversion.

/// Groups of convertible units: names of each, and its size in the first unit of the group.
const UNITS: [&[(&str, f64)]; 7] = [
    &[
        ("B/s B/sec bytes/s bytes/sec Bytes/sec", 1.0),
        ("kB/s KB/s kB/sec KB/sec KBytes/sec", 1e3),
        ("MB/s MB/sec MBytes/sec", 1e6),
        ("GB/s GB/sec GBytes/sec", 1e9),
        ("KiB/s KiB/sec", 1024.0),
        ("MiB/s MiB/sec", 1_048_576.0),
        ("GiB/s GiB/sec", 1_073_741_824.0),
        ("bit/s bits/s bits/sec bps", 0.125),
        ("kbit/s Kbit/s Kbits/sec kbps Kbps", 125.0),
        ("Mbit/s Mbits/sec Mbps", 125e3),
        ("Gbit/s Gbits/sec Gbps", 125e6),
        ("Tbits/sec", 125e9),
    ],
    &[
        ("B bytes Bytes", 1.0),
        ("kB KB KBytes", 1e3),
        ("MB MBytes", 1e6),
        ("GB GBytes", 1e9),
        ("KiB", 1024.0),
        ("MiB", 1_048_576.0),
        ("GiB", 1_073_741_824.0),
    ],
    &[
        ("s sec secs second seconds", 1.0),
        ("ms msec msecs millisecond milliseconds", 1e-3),
        ("us µs μs usec usecs microsecond microseconds", 1e-6),
        ("ns nsec nsecs nanosecond nanoseconds", 1e-9),
        ("min mins minute minutes", 60.0),
        ("h hr hrs hour hours", 3600.0),
        ("day days", 86_400.0),
    ],
    &[
        ("1/s /s ops/s ops/sec IO/s IOPS Messages/s", 1.0),
        ("kIOPS kops/s kops/sec", 1e3),
        ("Mop/s Mops/s Mops/sec", 1e6),
    ],
    &[("flop/s", 1.0), ("MF/s", 1e6), ("GF/s", 1e9), ("TF/s", 1e12)],
    &[("1 count", 1.0), ("%", 0.01)],
    &[("GUP/s", 1.0)],
];

fn size(family: &[(&str, f64)], unit: &str) -> Option<f64> {
    let is_match = |(names, _): &&(&str, f64)| names.split(' ').any(|name| name == unit);
    family.iter().find(is_match).map(|(_, size)| *size)
}

/// Whether there is such a unit.
pub(crate) fn known(unit: &str) -> bool {
    UNITS.iter().any(|family| size(family, unit).is_some())
}

/// Strips a prefix such as `k` or `Mi`.
pub(crate) fn without_prefix(unit: &str) -> &str {
    unit.strip_prefix(['k', 'K', 'M', 'G', 'T']).map_or(unit, |rest| rest.strip_prefix('i').unwrap_or(rest))
}

/// Whether a word only scales the number before it.
pub(crate) fn is_multiplier(word: &str) -> bool {
    without_prefix(word).is_empty() || matches!(word, "thousand" | "million" | "billion")
}

/// Whether a word is a unit of time. `m` and `d` may be, but are too ambiguous to convert.
pub(crate) fn may_be_time(word: &str) -> bool {
    matches!(word, "m" | "d") || factor(word, "s").is_some()
}

/// Whether the word after a number is recognisable as a unit, even if it cannot be converted.
pub(crate) fn looks_like_unit(word: &str) -> bool {
    word.contains('/') || known(word)
}

/// The names of all units that measure the same quantity as this one.
pub(crate) fn convertible(unit: &str) -> Option<Vec<&'static str>> {
    let family = UNITS.iter().find(|family| size(family, unit).is_some())?;
    Some(family.iter().flat_map(|(names, _)| names.split(' ')).collect())
}

/// Factor to convert `from` to `to`; `None` if they measure different things.
pub(crate) fn factor(from: &str, to: &str) -> Option<f64> {
    UNITS.iter().find_map(|family| Some(size(family, from)? / size(family, to)?))
}

/// Like [`factor`], for a unit that a program has printed. `KB` and `MBytes` mean powers of 1000 to some programs and of 1024 to others,
/// so they are not converted. But the file may say which it is, with `unit = "KiB"` for example.
pub(crate) fn printed_factor(from: &str, to: &str) -> Option<f64> {
    let is_vague =
        |unit: &str| unit.starts_with("KB") || unit.starts_with(['M', 'G']) && unit.contains("Bytes");
    let factor = if from == to { 1.0 } else { factor(from, to)? };
    match is_vague(from) || is_vague(to) {
        true => (0.9..1.1).contains(&factor).then_some(1.0),
        false => Some(factor),
    }
}

/// The unit of a counter's rate, and the factor to convert to it.
pub(crate) fn rate(unit: &str) -> (&'static str, f64) {
    let size = |of: &str| factor(unit, of);
    match (size("s"), size("B")) {
        (Some(seconds), _) => ("1", seconds),
        (_, Some(bytes)) => ("B/s", bytes),
        _ => ("", 1.0),
    }
}

/// Parses a size such as `64k`, `1MiB` or `8g`, with powers of 1024 as in dd and iozone.
pub(crate) fn bytes(text: &str) -> Option<f64> {
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let power = match unit.to_ascii_lowercase().trim_end_matches("ib").trim_end_matches('b') {
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        "" if !unit.is_empty() => 0,
        _ => return None,
    };
    Some(number.parse::<f64>().ok()? * 1024f64.powi(power))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_change_into_one_another_or_not() {
        assert_eq!(factor("MiB/s", "KiB/s"), Some(1024.0));
        assert_eq!(factor("%", "1"), Some(0.01));
        assert_eq!(factor("MiB/s", "s"), None);
        assert_eq!([rate("ns"), rate("KiB"), rate("")], [("1", 1e-9), ("B/s", 1024.0), ("", 1.0)]);
        assert!(known("GF/s") && !known("furlong"));
    }

    #[test]
    fn sizes_are_told_from_other_texts() {
        assert_eq!(bytes("64k"), Some(65536.0));
        assert_eq!(bytes("1.5MiB"), Some(1_572_864.0));
        assert_eq!(bytes("512B"), Some(512.0));
        for other in ["64", "n1", "", "k", "4x"] {
            assert_eq!(bytes(other), None, "{other}");
        }
    }
}
