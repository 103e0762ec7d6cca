//! Detects ranks that have to share CPUs, from their affinity masks.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// One message per oversubscribed host. `ranks` is the result file's `meta.ranks`.
#[must_use]
pub fn shared_cpus(ranks: &[Value]) -> Vec<String> {
    let mut hosts: BTreeMap<&str, Vec<BTreeSet<u32>>> = BTreeMap::new();
    for rank in ranks {
        let Some((host, cpus)) = rank["host"].as_str().zip(rank["affinity"].as_str().and_then(cpus)) else {
            continue;
        };
        hosts.entry(host).or_default().push(cpus);
    }
    hosts.iter().filter_map(|(host, ranks)| Some(format!("{host}: {}", crowded(ranks)?))).collect()
}

/// Describes the first CPU set that has more ranks confined to it than CPUs.
fn crowded(ranks: &[BTreeSet<u32>]) -> Option<String> {
    let all: BTreeSet<u32> = ranks.iter().flatten().copied().collect();
    let mut seen = BTreeSet::new();
    ranks.iter().chain([&all]).filter(|cpus| seen.insert(*cpus)).find_map(|cpus| {
        let confined = ranks.iter().filter(|other| other.is_subset(cpus)).count();
        let words = if cpus.len() == 1 { "1 CPU".to_owned() } else { format!("{} CPUs", cpus.len()) };
        (confined > cpus.len()).then(|| format!("{confined} ranks on {words}"))
    })
}

/// Parses a CPU list such as `0-3,8`; `None` if it is malformed.
pub(crate) fn cpus(list: &str) -> Option<BTreeSet<u32>> {
    let mut cpus = BTreeSet::new();
    for part in list.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (u32, u32) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        cpus.extend(first..=last);
    }
    Some(cpus)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::shared_cpus;

    #[test]
    fn ranks_that_share_a_cpu_are_found() {
        let ranks = |lists: &[(&str, &str)]| -> Vec<String> {
            let ranks: Vec<_> =
                lists.iter().map(|(host, list)| json!({"host": host, "affinity": list})).collect();
            shared_cpus(&ranks)
        };
        assert!(ranks(&[("a", "0"), ("a", "1"), ("b", "0")]).is_empty());
        assert!(ranks(&[("a", "0-1"), ("a", "0-1")]).is_empty());
        assert_eq!(ranks(&[("a", "0-1"), ("a", "0-1"), ("a", "0-1")]), ["a: 3 ranks on 2 CPUs"]);
        assert_eq!(ranks(&[("a", "0-3"), ("a", "2"), ("a", "2"), ("b", "0")]), ["a: 2 ranks on 1 CPU"]);
        assert_eq!(ranks(&[("a", "0"), ("a", "0-1"), ("a", "1")]), ["a: 3 ranks on 2 CPUs"]);
    }
}
