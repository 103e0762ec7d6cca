//! The CPUs for a kernel whose threads must run on different ones.
//!
//! Launchers bind a rank to one core. So the first rank of each node measures on the CPUs of all ranks of that node, while the others
//! sleep. No thread runs on a CPU that the job was not given.

use std::collections::BTreeSet;

use crate::crew::{allowed_cpus, bind, unit_of};
use crate::error::{Error, Result};
use crate::kernel::{Facts, Lap, Param, facts};
use crate::setup::Setup;
use crate::team::Team;

/// The CPUs of this rank's node that a kernel uses.
pub(super) struct Cpus {
    /// The CPU of the thread that is timed.
    pub(super) own: usize,
    /// The nearest come first.
    pub(super) others: Vec<usize>,
    /// Whether this rank measures for its node.
    is_first: bool,
}

impl Cpus {
    /// As many as the parameter `limit` says, if the job has them, and at most `most`. Collective.
    ///
    /// # Errors
    /// The binding leaves one CPU of a machine that has more, and the user has not asked for that.
    pub(super) fn of(setup: &Setup<'_>, limit: Param, most: usize) -> Result<Self> {
        let node = setup.team.node();
        let of_job: BTreeSet<usize> = node.gather(&allowed_cpus()).into_iter().flatten().collect();
        let wanted = setup.get::<usize>(limit.name)?.unwrap_or(most).min(most);
        if wanted == 0 {
            return Err(setup.invalid(limit.name, wanted, "must be at least 1"));
        }
        let mut cpus = nearest_first(&of_job, unit_of).into_iter().take(wanted);
        let unknown = || Error::Environment("cannot find out which CPUs the ranks may use".to_owned());
        let (own, others) = (cpus.next().ok_or_else(unknown)?, Vec::from_iter(cpus));
        // SAFETY: takes a constant, and returns a number or -1.
        if wanted > 1 && others.is_empty() && unsafe { libc::sysconf(libc::_SC_NPROCESSORS_ONLN) } > 1 {
            return Err(setup.unsupported(
                "the job has only one CPU of a node; start two ranks there, use mpirun --bind-to none, or give --param cpus=1",
            ));
        }
        Ok(Self { own, others, is_first: node.is_root() })
    }

    /// Their number, and the numbers of the first two.
    pub(super) fn params(&self) -> Facts {
        let first = Vec::from_iter([&self.own].into_iter().chain(self.others.first()).copied());
        facts! { "cpus": 1 + self.others.len(), "cpu": first }
    }

    /// Has each node measure its times, and keeps the longest of each. Collective.
    pub(super) fn on_each_node<const N: usize>(
        &self,
        team: &Team,
        measure: impl FnOnce() -> Result<[f64; N]>,
    ) -> Result<Lap> {
        let times = if self.is_first { measure() } else { Ok([0.0; N]) };
        team.idle_barrier();
        Ok(Lap(team.agree(times)?.map(|time| team.max(time)).into()))
    }
}

/// Binds the calling thread. A refusal is an error, since the figure would be that of other CPUs.
pub(super) fn move_to(cpu: usize) -> Result<()> {
    bind(&[cpu]);
    match allowed_cpus() == [cpu] {
        true => Ok(()),
        false => Err(Error::Environment(format!(
            "a thread may not run on CPU {cpu} of another rank; start one rank with all the CPUs"
        ))),
    }
}

/// The lowest CPU, and then the others by their distance from it. Second threads of cores come last: a guest's vCPUs may or may not be
/// such siblings, and the figures of a host should not depend on how it numbers them.
fn nearest_first(cpus: &BTreeSet<usize>, unit_of: fn(&str, usize) -> Option<String>) -> Vec<usize> {
    let units = |cpu| ["sockets", "numa_domains", "ll_caches"].map(|kind| unit_of(kind, cpu));
    let (home, mut cores) = (cpus.first().map(|cpu| units(*cpu)).unwrap_or_default(), BTreeSet::new());
    let key = |&cpu: &usize| {
        let is_sibling = unit_of("cores", cpu).is_some_and(|core| !cores.insert(core));
        let units = units(cpu);
        (is_sibling, [0, 1, 2].map(|at| units[at] != home[at]), cpu)
    };
    cpus.iter().map(key).collect::<BTreeSet<_>>().into_iter().map(|(.., cpu)| cpu).collect()
}

#[cfg(test)]
mod tests {
    use super::nearest_first;

    #[test]
    fn the_partner_is_another_core_of_the_same_socket_however_cpus_are_numbered() {
        // Siblings are neighbours, and the cores alternate between two sockets.
        let machine = |kind: &str, cpu: usize| match kind {
            "cores" => Some((cpu / 2).to_string()),
            "sockets" => Some((cpu / 2 % 2).to_string()),
            _ => None,
        };
        assert_eq!(nearest_first(&(0..8).collect(), machine), [0, 4, 2, 6, 1, 5, 3, 7]);
        assert_eq!(nearest_first(&[2, 3].into(), machine), [2, 3]);
        assert_eq!(nearest_first(&[5, 1, 3].into(), |_, _| None), [1, 3, 5]);
    }
}
