//! `OMP_PLACES` and `OMP_PROC_BIND`: which CPUs each thread of a process is bound to.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{read_dir, read_to_string};

use rustix::thread::CpuSet;

type Place = BTreeSet<i64>;

/// The largest number in a list, and the most places.
const MOST: i64 = CpuSet::MAX_CPU as i64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Policy {
    Free,
    /// OpenMP leaves the choice to the program.
    Bound,
    Close,
    Spread,
    Primary,
}

/// What the two variables ask for, within the CPUs that the process may use.
#[derive(Debug)]
pub(crate) struct Binding {
    policy: Option<Policy>,
    /// Empty if the threads get equal parts of `cpus`.
    places: Vec<Place>,
    /// In the order of their cores.
    cpus: Vec<usize>,
    /// What cannot be obeyed.
    pub(crate) warnings: Vec<String>,
}

impl Binding {
    /// Call it while the thread is not bound yet.
    pub(crate) fn from_environment() -> Self {
        let [places, policy] =
            ["OMP_PLACES", "OMP_PROC_BIND"].map(|it| std::env::var(it).unwrap_or_default());
        let mut cpus = super::allowed_cpus();
        let id = |cpu, name| sysfs(cpu, name)?.trim().parse::<i64>().ok();
        cpus.sort_by_cached_key(|&cpu| {
            (id(cpu, "topology/physical_package_id"), id(cpu, "topology/core_id"))
        });
        Self::new(&places, &policy, cpus, unit_of)
    }

    fn new(list: &str, policy: &str, cpus: Vec<usize>, unit_of: fn(&str, usize) -> Option<String>) -> Self {
        let [list, policy] = [list, policy].map(|it| it.trim().to_lowercase());
        let mut warnings = Vec::new();
        // Further values are for nested loops.
        let policy = match policy.split(',').next().unwrap_or_default().trim() {
            "" => None,
            "false" => Some(Policy::Free),
            "true" => Some(Policy::Bound),
            "close" => Some(Policy::Close),
            "spread" => Some(Policy::Spread),
            "primary" | "master" => Some(Policy::Primary),
            _ => {
                warnings.push(format!(
                    "OMP_PROC_BIND={policy:?} is ignored: it is not true, false, close, spread or primary"
                ));
                None
            }
        };
        let mut places = named(&list, &cpus, unit_of).or_else(|| listed(&list)).unwrap_or_default();
        let asked = places.clone();
        places.iter_mut().for_each(|place| place.retain(|cpu| cpus.contains(&(*cpu as usize))));
        places.retain(|place| !place.is_empty());
        if places.is_empty() && !list.is_empty() {
            warnings.push(format!(
                "OMP_PLACES={list:?} is ignored: it is no list of places that this process may use"
            ));
        } else if places != asked {
            warnings.push(format!("OMP_PLACES={list:?}: CPUs that this process may not use are left out"));
        }
        if places.is_empty() && matches!(policy, Some(Policy::Close | Policy::Spread | Policy::Primary)) {
            places = ["cores", "threads"].iter().find_map(|it| named(it, &cpus, unit_of)).unwrap_or_default();
        }
        Self { policy, places, cpus, warnings }
    }

    /// Whether either variable has a usable value.
    pub(crate) fn is_asked(&self) -> bool {
        self.policy.is_some() || !self.places.is_empty()
    }

    /// The CPUs of one of `threads` threads; none if it stays free.
    pub(crate) fn of(&self, thread: usize, threads: usize) -> Vec<usize> {
        let (cpus, places) = (self.cpus.len(), self.places.len());
        let at = match self.policy {
            Some(Policy::Free) => return Vec::new(),
            None if places == 0 && cpus < threads => return Vec::new(),
            // Parts rather than single CPUs leave room for other ranks with the same CPUs.
            _ if places == 0 => {
                let [from, to] = [thread, thread + 1].map(|it| it * cpus / threads);
                return self.cpus.iter().copied().take(to.max(from + 1)).skip(from).collect();
            }
            Some(Policy::Primary) => 0,
            Some(Policy::Spread) => thread * places / threads,
            _ => thread * places.min(threads) / threads,
        };
        self.places[at].iter().map(|cpu| *cpu as usize).collect()
    }
}

fn sysfs(cpu: usize, name: &str) -> Option<String> {
    read_to_string(format!("/sys/devices/system/cpu/cpu{cpu}/{name}")).ok()
}

/// A text that is the same for the CPUs of one core, socket and so on.
pub(crate) fn unit_of(kind: &str, cpu: usize) -> Option<String> {
    match kind {
        "threads" => Some(cpu.to_string()),
        "cores" => sysfs(cpu, "topology/thread_siblings_list"),
        "sockets" => sysfs(cpu, "topology/physical_package_id"),
        "ll_caches" => (0..8).rev().find_map(|at| sysfs(cpu, &format!("cache/index{at}/shared_cpu_list"))),
        "numa_domains" => {
            let entries = read_dir(format!("/sys/devices/system/cpu/cpu{cpu}")).ok()?.flatten();
            entries.filter_map(|it| it.file_name().into_string().ok()).find(|name| name.starts_with("node"))
        }
        _ => None,
    }
}

/// `cores` or `cores(4)`.
fn named(text: &str, cpus: &[usize], unit_of: fn(&str, usize) -> Option<String>) -> Option<Vec<Place>> {
    let (kind, count) = match text.split_once('(') {
        Some((kind, count)) => (kind.trim(), count.strip_suffix(')')?.trim().parse().ok()?),
        None => (text, usize::MAX),
    };
    let mut units: BTreeMap<String, (usize, Place)> = BTreeMap::new();
    for (at, &cpu) in cpus.iter().enumerate() {
        units.entry(unit_of(kind, cpu)?).or_insert((at, Place::new())).1.insert(cpu as i64);
    }
    Some(units.into_values().collect::<BTreeMap<_, _>>().into_values().take(count).collect())
}

/// `{0,1},{2:2}`, `{0:4}:8:4,!{4:4}` or `0:16:2`.
fn listed(text: &str) -> Option<Vec<Place>> {
    let mut is_inside = false;
    let items = text.split(|c| {
        is_inside = c == '{' || (is_inside && c != '}');
        c == ',' && !is_inside
    });
    let (mut places, mut left_out) = (Vec::new(), Vec::new());
    for item in items.map(str::trim) {
        let (into, item) =
            item.strip_prefix('!').map_or((&mut places, item), |it| (&mut left_out, it.trim()));
        let (first, rest): (Place, _) = match item.strip_prefix('{') {
            // What stands in braces has the same form, without braces.
            Some(inner) => {
                let (inner, rest) = inner.split_once('}')?;
                (listed(inner)?.into_iter().flatten().collect(), rest)
            }
            None => {
                let (cpu, rest) = item.split_at(item.find(':').unwrap_or(item.len()));
                ([number(cpu)?].into(), rest)
            }
        };
        let (count, stride) = match rest.trim().split(':').collect::<Vec<_>>()[..] {
            [""] => (1, 1),
            ["", count] => (number(count)?, 1),
            ["", count, stride] => (number(count)?, number(stride)?),
            _ => return None,
        };
        if count < 1 || into.len() as i64 + count > MOST {
            return None;
        }
        into.extend((0..count).map(|step| first.iter().map(|cpu| cpu + step * stride).collect::<Place>()));
    }
    places.retain(|place| !left_out.contains(place));
    Some(places)
}

fn number(text: &str) -> Option<i64> {
    text.trim().parse().ok().filter(|number| (-MOST..=MOST).contains(number))
}

#[cfg(test)]
mod tests {
    use super::Binding;

    /// Each thread's CPUs on two sockets of two cores with two CPUs each, and the number of warnings.
    fn bound(places: &str, policy: &str, threads: usize) -> (String, usize) {
        let binding = Binding::new(places, policy, vec![0, 4, 1, 5, 2, 6, 3, 7], |kind, cpu| {
            let units = [("threads", cpu), ("cores", cpu % 4), ("sockets", cpu % 4 / 2)];
            units.iter().find(|unit| unit.0 == kind).map(|unit| unit.1.to_string())
        });
        let cpus = |thread| binding.of(thread, threads).iter().map(usize::to_string).collect::<String>();
        ((0..threads).map(cpus).collect::<Vec<_>>().join("|"), binding.warnings.len())
    }

    #[test]
    fn threads_go_where_openmp_puts_them() {
        for (places, policy, expected, warnings) in [
            ("", "", "04|152|637", 0),
            ("", "", "||||||||", 0),
            ("", "TRUE", "0|0|4|1|5|2|6|3|7", 0),
            ("", "close", "04|15", 0),
            ("cores", "false", "|", 0),
            ("cores", "spread,close", "04|26", 0),
            ("cores(2)", "close", "04|04|15|15", 0),
            ("threads", "", "0|4|1", 0),
            ("sockets", "master", "0145|0145", 0),
            ("{3}, {1,2}", "true", "3|12", 0),
            ("{0:2}:4:2,!{2,3}", "", "01|45|67", 0),
            ("{0:4:2,!2}", "", "046", 0),
            ("7:3:-2", "", "7|5|3", 0),
            ("{9},{7:2}", "", "7|7", 1),
            ("{9}", "", "0415|2637", 1),
            ("{0", "tight", "0415|2637", 2),
        ] {
            let threads = expected.split('|').count();
            assert_eq!(bound(places, policy, threads), (expected.to_owned(), warnings), "{places} {policy}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_list_leaves_each_thread_a_cpu(places in "(cores|[-{}(),:! 0-9é]){0,12}") {
            assert!(bound(&places, "spread", 3).0.split('|').all(|cpus| !cpus.is_empty()));
        }
    }
}
