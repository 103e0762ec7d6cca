//! The list of all kernels. Families add their entries here; nothing else in the crate names a kernel.

use crate::entry::{Entry, entry};
use crate::spec::Family;
use crate::{io, kernels};

/// Every kernel, in the order of `list`.
#[must_use]
pub fn all() -> Vec<Entry> {
    let mut entries = kernels::hpcc::entries();
    entries.extend(kernels::npb::entries());
    entries.extend(kernels::osu::entries());
    entries.extend(io::entries());
    entries.extend(kernels::micro::entries());
    entries.push(entry::<kernels::hpcg::Hpcg>());
    entries.extend(kernels::micro::exits::entries());
    entries
}

/// The kernel of that name.
#[must_use]
pub fn find(name: &str) -> Option<Entry> {
    all().into_iter().find(|e| e.spec.name == name)
}

/// The kernels of a family.
#[must_use]
pub fn family(family: Family) -> Vec<Entry> {
    all().into_iter().filter(|e| e.spec.family == family).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique_and_specs_complete() {
        let mut names = BTreeSet::new();
        for entry in super::all() {
            let spec = entry.spec;
            assert!(names.insert(spec.name), "{} twice", spec.name);
            assert!(spec.name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-'));
            assert!(
                !spec.metrics.is_empty() && !spec.variants.is_empty() && spec.min_ranks >= 1,
                "{}",
                spec.name
            );
            assert!(!spec.source.is_empty() && !spec.summary.is_empty(), "{}", spec.name);
        }
    }
}
