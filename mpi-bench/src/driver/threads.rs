//! Gives the kernels of a run the threads that OMP_NUM_THREADS asks for, and says where that cannot be done.

use std::collections::BTreeSet;

use super::Item;
use crate::crew::{self, Binding, MAX_THREADS, THREADS};
use crate::setup::param_text;
use crate::team::Team;

const MORE_CPUS: &str =
    "give each rank more with mpirun --map-by slot:PE=N or --bind-to none, or srun --cpus-per-task";

/// The items with their threads, and the warnings. All ranks get the same number, also those that the launcher has not passed the
/// variable to. Collective.
pub(super) fn assign(world: &Team, items: &[Item]) -> (Vec<Item>, Vec<String>) {
    let (mut items, mut warnings) = (items.to_vec(), Vec::new());
    let asked = crew::from_environment().map_err(|why| warnings.push(why)).unwrap_or_default();
    let asked = world.max_u64(asked.unwrap_or(1) as u64);
    let (with, without): (Vec<&mut Item>, Vec<&mut Item>) =
        items.iter_mut().partition(|item| item.entry.spec.params.iter().any(|it| it.name == THREADS.name));
    let given = |item: &Item| {
        param_text(&item.params, item.entry.spec, THREADS.name).map(|text| text.parse::<u64>().unwrap_or(1))
    };
    let left_alone = without.iter().filter(|item| given(item).unwrap_or(asked) > 1);
    let names: BTreeSet<&str> = left_alone.map(|item| item.entry.spec.name).collect();
    if !names.is_empty() {
        let names = names.into_iter().collect::<Vec<_>>().join(", ");
        warnings
            .push(format!("threads are asked for, but these kernels have only one in each rank: {names}"));
    }
    let most = with.iter().map(|item| given(item).unwrap_or(asked)).max().unwrap_or(1);
    if !with.is_empty() {
        warnings.extend(binding_warnings(world, most.clamp(1, MAX_THREADS as u64) as usize));
    }
    if most > 1 {
        let cpus = world.min_u64(cpus_of_rank(world));
        if with.iter().any(|item| given(item).is_some_and(|threads| threads > cpus)) {
            warnings.push(format!("warning: threads share CPUs, for a rank has only {cpus}; {MORE_CPUS}"));
        }
        let unset: Vec<&mut Item> = with.into_iter().filter(|item| given(item).is_none()).collect();
        if asked > cpus && !unset.is_empty() {
            warnings.push(format!(
                "OMP_NUM_THREADS={asked} is taken as {cpus}, for a rank has no more CPUs; {MORE_CPUS}"
            ));
        }
        for item in unset {
            item.params.insert(THREADS.name.to_owned(), asked.min(cpus).to_string());
        }
    }
    (items, warnings)
}

/// The warnings about OMP_PLACES and OMP_PROC_BIND of the lowest rank that has any. Collective.
fn binding_warnings(world: &Team, threads: usize) -> Vec<String> {
    let mut binding = Binding::from_environment();
    if world.any(binding.is_asked()) {
        let first = binding.of(0, threads);
        let sharing = world.node().gather(&first).iter().filter(|theirs| **theirs == first).count();
        if (1..sharing).contains(&first.len()) {
            binding.warnings.push(format!(
                "warning: OMP_PLACES or OMP_PROC_BIND binds {sharing} ranks to the same CPUs; have the launcher bind the ranks"
            ));
        }
    }
    world.first(Some(&binding.warnings).filter(|all| !all.is_empty())).unwrap_or_default()
}

/// The CPUs of this rank, divided by the ranks of its node that may use any of them; at least 1. Collective.
fn cpus_of_rank(world: &Team) -> u64 {
    let mine: BTreeSet<usize> = crew::allowed_cpus().into_iter().collect();
    let sharing = world.node().gather(&mine).iter().filter(|theirs| !theirs.is_disjoint(&mine)).count();
    mine.len().checked_div(sharing).map_or(MAX_THREADS, |cpus| cpus.max(1)) as u64
}
