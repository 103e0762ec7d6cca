//! A CPU list that parses gives the same set after printing and parsing it again.

use trimtab_base::topology::CpuSet;

pub(crate) fn run(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(set) = text.parse::<CpuSet>() {
        assert_eq!(set.to_string().parse(), Ok(set));
    }
}
